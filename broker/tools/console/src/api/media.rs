//! Media types: which a request may have, which its response gets, and the format of records that they name. Pure.

use super::answer::{Refusal, shown};

/// How a key or a value is written in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Binary,
    Json,
    /// UTF-8 text. It has no media type.
    String,
    Avro,
    Protobuf,
    JsonSchema,
}

const FORMATS: [(&str, Format); 6] = [
    ("binary", Format::Binary),
    ("json", Format::Json),
    ("string", Format::String),
    ("avro", Format::Avro),
    ("protobuf", Format::Protobuf),
    ("jsonschema", Format::JsonSchema),
];

/// The first of each list is the default.
pub(super) const OF_SCHEMAS: &[&str] =
    &["application/vnd.schemaregistry.v1+json", "application/vnd.schemaregistry+json", "application/json"];
pub(super) const OF_TOPICS: &[&str] = &[
    "application/vnd.kafka.v2+json",
    "application/vnd.kafka+json",
    "application/json",
    "application/vnd.kafka.binary.v2+json",
    "application/vnd.kafka.json.v2+json",
    "application/vnd.kafka.avro.v2+json",
    "application/vnd.kafka.protobuf.v2+json",
    "application/vnd.kafka.jsonschema.v2+json",
];

impl Format {
    pub(super) fn named(name: &str) -> Result<Format, Refusal> {
        let found = FORMATS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, format)| *format);
        found.ok_or_else(|| Refusal::new(400, format!("'{}' is no format; use {}.", shown(name), FORMATS.map(|(name, _)| name).join(", "))))
    }

    /// A type that names no format means binary, as at Confluent.
    pub(super) fn of_media(media: &str) -> Format {
        let name = media.strip_prefix("application/vnd.kafka.").and_then(|rest| rest.strip_suffix(".v2+json"));
        name.and_then(|name| Format::named(name).ok()).unwrap_or(Format::Binary)
    }
}

/// The type of a body. A web page can send forms and plain text to any port without asking, so those are never taken.
pub(super) fn of_body(content_type: &str, offered: &[&'static str]) -> Result<&'static str, Refusal> {
    let given = content_type.split(';').next().unwrap_or_default().trim();
    if given.is_empty() || given.eq_ignore_ascii_case("application/octet-stream") {
        return Ok(offered[0]);
    }
    let wrong = || Refusal::new(415, format!("HTTP 415 Unsupported Media Type: {}. Use one of {}.", shown(given), offered.join(", ")));
    offered.iter().copied().find(|media| media.eq_ignore_ascii_case(given)).ok_or_else(wrong)
}

/// The type of the response: the one of highest quality, and among equals the first that is named in full (RFC 9110, 12.5.1).
pub(super) fn of_response(accept: &str, offered: &[&'static str]) -> Result<&'static str, Refusal> {
    if accept.trim().is_empty() {
        return Ok(offered[0]);
    }
    let mut best: Option<((f32, bool), &'static str)> = None;
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let wanted = parts.next().unwrap_or_default();
        let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0);
        let named = offered.iter().copied().find(|media| media.eq_ignore_ascii_case(wanted));
        let rank = (quality, named.is_some());
        let is_wildcard = matches!(wanted, "*" | "application/*") || wanted.starts_with("*/");
        if let Some(media) = named.or(is_wildcard.then_some(offered[0]))
            && quality > 0.0
            && best.is_none_or(|(so_far, _)| rank > so_far)
        {
            best = Some((rank, media));
        }
    }
    let wrong = || Refusal::new(406, format!("HTTP 406 Not Acceptable: the header Accept must allow one of {}.", offered.join(", ")));
    best.map(|(_, media)| media).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_response_has_the_type_that_the_client_likes_best() {
        let chosen = |accept| of_response(accept, OF_SCHEMAS).map_err(|refusal| refusal.code);
        // The second is the default of Java's HttpURLConnection.
        for accept in ["", "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2", "application/json;q=0.5, application/*", "*/json"] {
            assert_eq!(chosen(accept), Ok(OF_SCHEMAS[0]), "{accept}");
        }
        assert_eq!(chosen("*/*, Application/JSON"), Ok("application/json"));
        assert_eq!(["application/vnd.schemaregistry.v2+json", "application/json;q=0"].map(chosen), [Err(406); 2]);
    }

    #[test]
    fn the_type_of_a_body_names_its_format() {
        let format = |given| of_body(given, OF_TOPICS).map(Format::of_media).map_err(|refusal| refusal.code);
        assert_eq!(format("application/vnd.kafka.JSON.v2+json; charset=utf-8"), Ok(Format::Json));
        assert_eq!(["", "application/json"].map(format), [Ok(Format::Binary); 2]);
        assert_eq!(["text/plain", "multipart/form-data; boundary=x", "application/vnd.kafka.json.v1+json"].map(format), [Err(415); 3]);
    }
}
