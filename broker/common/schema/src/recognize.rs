//! Tells the format of a schema from its text. It parses no schema, so it is safe to call anywhere.

use crate::job::Format;
use crate::json::Json;

const AVRO_TYPES: [&str; 10] = ["record", "error", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"];
const AVRO_MEMBERS: [&str; 3] = ["fields", "symbols", "logicalType"];
const JSON_TYPES: [&str; 3] = ["object", "integer", "number"];
const JSON_KEYWORDS: [&str; 14] = [
    "$schema",
    "$id",
    "$ref",
    "$defs",
    "definitions",
    "properties",
    "patternProperties",
    "additionalProperties",
    "required",
    "allOf",
    "anyOf",
    "oneOf",
    "enum",
    "const",
];

impl Format {
    /// The format that a text can only have. `None` if it may have several, as `{"type": "string"}` does, or none.
    pub fn of_text(text: &str) -> Option<Format> {
        match Json::parse_with_comments(text) {
            Ok(Json::Bool(_)) => Some(Format::Json),
            Ok(json) => of_json(&json),
            Err(_) => crate::protobuf::begins_like_file(text).then_some(Format::Protobuf),
        }
    }
}

fn of_json(json: &Json) -> Option<Format> {
    let has_any = |names: &[&str]| names.iter().any(|name| json.get(name).is_some());
    let kind = json.get("type").and_then(Json::as_str).unwrap_or_default();
    match json {
        Json::String(_) | Json::Array(_) => Some(Format::Avro),
        _ if AVRO_TYPES.contains(&kind) => Some(Format::Avro),
        _ if JSON_TYPES.contains(&kind) || has_any(&JSON_KEYWORDS) => Some(Format::Json),
        _ if has_any(&AVRO_MEMBERS) => Some(Format::Avro),
        _ if json.get("type").is_some_and(|kinds| kinds.as_array().is_some()) => Some(Format::Json),
        // An array of Avro has a union there, and one of JSON Schema a schema for each place.
        _ => match json.get("items")? {
            Json::Array(items) => items.iter().find_map(of_json),
            items => of_json(items),
        },
    }
}
