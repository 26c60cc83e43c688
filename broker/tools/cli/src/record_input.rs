//! Reads a record from a JSON object: as `consume --json`, kcat or rpk print it, or as a person or a script writes it. Pure.
//!
//! An error names the field, what it holds and what it may hold. JSON that is given as a key or a value keeps the spelling of its
//! numbers and the order of its keys.

use std::borrow::Cow;

use coreline_schema::json::Raw;

use coreline_reports::receipt::Writer;
use coreline_text::dates::CalendarTime;

use crate::client::produce::NewRecord;
use crate::coding;
use crate::moment::{parse_time, zone_note};
use crate::template::read::Described;

/// Parses one object.
pub(crate) fn read(text: &[u8], now_ms: i64) -> Result<Described, String> {
    if !text.starts_with(b"{") {
        return Err(r#"not a record; write an object such as {"key":"a","value":"b"}, without comments"#.into());
    }
    let given = Fields::of(checked(text)?, RECORD_FIELDS)?;
    // rpk prints no value for a tombstone.
    let is_printed = ["topic", "partition", "offset", "timestamp"].iter().all(|name| given.set(name).is_some());
    if given.get("value").is_none() && given.set("value_base64").is_none() && !is_printed {
        return Err("\"value\" is missing; use \"value\": null for a record that deletes its key".into());
    }
    let headers = given.set("headers").map(headers).transpose()?.unwrap_or_default();
    let record = NewRecord { key: given.bytes("key")?, value: given.bytes("value")?, headers, timestamp: 0 };
    let topic = given.set("topic").map(|topic| string(topic, "\"topic\"")).transpose()?;
    let topic_id = given.set("topic_id").map(|id| string(id, "\"topic_id\"")).transpose()?;
    let partition =
        given.set("partition").map(|index| index.text().parse().map_err(|_| wrong(index, "\"partition\"", "a whole number, such as 0")));
    let time = time(&given, now_ms)?;
    let offset = given.set("offset").filter(|_| topic_id.is_some()).and_then(|offset| offset.text().parse().ok()).filter(|at| *at >= 0);
    let (partition, writer) = (partition.transpose()?, given.set("writer").and_then(|writer| Writer::parse(&writer.string()?)));
    let were_encoded = ["key_schema_id", "value_schema_id"].map(|name| given.set(name).is_some_and(|id| id.text() != "-1"));
    Ok(Described { record, topic, topic_id, partition, offset, writer, timestamp: time.ms, time_note: time.note, were_encoded, place: 0 })
}

#[derive(Default)]
struct Time {
    ms: Option<i64>,
    note: Option<&'static str>,
}

fn time(given: &Fields<'_>, now_ms: i64) -> Result<Time, String> {
    let Some(timestamp) = given.set("timestamp") else {
        let unread = Time { ms: None, note: Some("\"time\" is not a time and is ignored; use \"timestamp\"") };
        return Ok(given.set("time").map_or_else(Time::default, |time| written_time(time, now_ms).unwrap_or(unread)));
    };
    match timestamp.text().parse() {
        // A tool has printed this record, so the number is in milliseconds, however odd. A copy must keep it.
        Ok(ms) if given.get("timestamp_type").is_some() => Ok(Time { ms: Some(ms), note: None }),
        _ => written_time(timestamp, now_ms),
    }
}

fn written_time(time: Raw<'_>, now_ms: i64) -> Result<Time, String> {
    let text = time.string().unwrap_or(Cow::Borrowed(time.text()));
    let text = text.trim();
    let Some(number) = text.parse::<f64>().ok().filter(|number| number.is_finite()) else {
        let forms = "milliseconds or seconds since 1970, or a string such as \"2026-11-22T10:00:00Z\" or \"-2h\"";
        // A time in the right form can fail by its zone.
        let cause =
            |why| if CalendarTime::parse(text).is_some() { format!("\"timestamp\": {why}") } else { wrong(time, "\"timestamp\"", forms) };
        let ms = if text == "now" { now_ms } else { parse_time(text, now_ms).map_err(cause)? };
        let note = zone_note(text).map(|_| "times without a zone are read as UTC; append a zone such as Z or +01:00");
        return Ok(Time { ms: Some(ms), note });
    };
    if number >= MILLISECONDS_MAX as f64 {
        return Err(format!("\"timestamp\" is {text}, which looks like micro- or nanoseconds; use milliseconds or seconds since 1970"));
    }
    if (SECONDS_MIN as f64..MILLISECONDS_MIN as f64).contains(&number) {
        return Ok(Time {
            ms: Some((number * 1_000.0).round() as i64),
            note: Some("timestamps of 9 or 10 digits are read as seconds since 1970"),
        });
    }
    let ms = number.round() as i64;
    Ok(Time { ms: Some(ms), note: odd_time_note(ms) })
}

/// The warning for milliseconds that were probably meant in another unit.
pub(crate) fn odd_time_note(ms: i64) -> Option<&'static str> {
    match ms {
        0..MILLISECONDS_MIN => Some("a timestamp is read as milliseconds and lies in 1970; --timestamp now replaces it"),
        MILLISECONDS_MAX.. => Some("a timestamp is read as milliseconds and lies thousands of years ahead; --timestamp now replaces it"),
        _ => None,
    }
}

fn headers(given: Raw<'_>) -> Result<Vec<(String, Option<Vec<u8>>)>, String> {
    let forms = r#"{"NAME":"VALUE"}, [{"name":"NAME","value":"VALUE"}] or ["NAME","VALUE"]"#;
    let pair = |pair: &[Raw<'_>]| match pair {
        [name, value] => Ok((string(*name, "the name of a header")?, content(*value, "headers")?)),
        _ => Err("\"headers\" must be alternating names and values".to_owned()),
    };
    let named = |header: Raw<'_>| {
        let fields = Fields::of(header, HEADER_FIELDS)?;
        Ok((string(fields.get("name").ok_or("\"name\" is missing")?, "\"name\"")?, fields.bytes("value")?))
    };
    let parts = Vec::from_iter(given.elements().or(given.names_and_values()).ok_or_else(|| wrong(given, "\"headers\"", forms))?);
    if parts.first().is_some_and(|first| first.text().starts_with('"')) {
        return parts.chunks(2).map(pair).collect();
    }
    let header = |(number, header): (usize, Raw<'_>)| match header.elements() {
        Some(elements) => pair(&Vec::from_iter(elements)),
        None if header.members().is_some() => named(header).map_err(|why: String| format!("header {number} of \"headers\": {why}")),
        None => Err(wrong(header, "an element of \"headers\"", forms)),
    };
    (1..).zip(parts).map(header).collect()
}

/// The members of an object, by our names for them.
struct Fields<'a>(Vec<(&'static str, Raw<'a>)>);

impl<'a> Fields<'a> {
    /// An unknown field is an error, because it may be a misspelt `value`.
    fn of(object: Raw<'a>, known: &[&[&'static str]]) -> Result<Fields<'a>, String> {
        let mut fields = Fields(Vec::new());
        for (name, value) in object.members().into_iter().flatten() {
            let Some(own) = known.iter().find(|names| names.contains(&&*name)).map(|names| names[0]) else {
                let all = known.iter().map(|names| names[0]).collect::<Vec<_>>().join(", ");
                return Err(format!("unknown field `{name:.40}`; the fields are {all}. To send each line as a value, leave out -f json"));
            };
            if fields.get(own).is_some() {
                return Err(format!("\"{own}\" is given twice"));
            }
            fields.0.push((own, value));
        }
        Ok(fields)
    }

    fn get(&self, name: &str) -> Option<Raw<'a>> {
        self.0.iter().find(|(own, _)| *own == name).map(|(_, json)| *json)
    }

    /// The same, but null counts as missing.
    fn set(&self, name: &str) -> Option<Raw<'a>> {
        self.get(name).filter(|json| !json.is_null())
    }

    /// The bytes of a field, or of its base64 form.
    fn bytes(&self, name: &str) -> Result<Option<Vec<u8>>, String> {
        let coded_name = if name == "key" { "key_base64" } else { "value_base64" };
        match (self.set(name), self.set(coded_name)) {
            (Some(_), Some(_)) => Err(format!("both \"{name}\" and \"{coded_name}\" are set; use one of them")),
            (plain, None) => plain.map_or(Ok(None), |plain| content(plain, name)),
            (None, Some(coded)) => {
                let bytes = coded.string().and_then(|text| coding::from_base64(text.as_bytes()));
                bytes.map(Some).ok_or_else(|| format!("\"{coded_name}\" is not base64 in a string"))
            }
        }
    }
}

fn checked(text: &[u8]) -> Result<Raw<'_>, String> {
    let text = str::from_utf8(text).map_err(|_| "it is not UTF-8; save the file as UTF-8, or use \"value_base64\" for bytes")?;
    Raw::parse(text).map_err(|error| {
        let why = error.to_string();
        let line = if error.line() > 1 { format!("line {} of the record, ", error.line()) } else { String::new() };
        format!("not a record in JSON: {} at {line}column {}", why.split(" at line ").next().unwrap_or(&why), error.column())
    })
}

fn string(json: Raw<'_>, what: &str) -> Result<String, String> {
    json.string().map(Cow::into_owned).ok_or_else(|| wrong(json, what, "a string"))
}

/// The content of a string, and other JSON without the white space between its tokens.
fn content(json: Raw<'_>, name: &str) -> Result<Option<Vec<u8>>, String> {
    if !json.text().starts_with('"') {
        return Ok((!json.is_null()).then(|| json.compact()));
    }
    let text = json.string().ok_or_else(|| format!("\"{name}\" has half of a surrogate pair in a \\u escape"))?;
    Ok(Some(text.into_owned().into_bytes()))
}

fn wrong(json: Raw<'_>, what: &str, forms: &str) -> String {
    let kind = match json.text().as_bytes() {
        [b'{', ..] => "an object".to_owned(),
        [b'[', ..] => "an array".to_owned(),
        [b'"', ..] => format!("the string {:.40}", json.text()),
        _ => format!("{:.40}", json.text()),
    };
    format!("{what} is {kind}; use {forms}")
}

/// Our name first, then those of other tools.
const RECORD_FIELDS: &[&[&str]] = &[
    &["key"],
    &["value", "payload"],
    &["headers"],
    &["timestamp", "ts"],
    &["topic"],
    &["topic_id"],
    &["partition"],
    &["key_base64"],
    &["value_base64"],
    &["time"],
    &["offset"],
    &["writer"],
    &["timestamp_type", "tstype"],
    &["leader_epoch", "broker"],
    &["key_decoded"],
    &["key_schema"],
    &["key_error"],
    &["value_decoded"],
    &["value_schema"],
    &["value_error"],
    &["key_schema_id"],
    &["value_schema_id"],
];
const HEADER_FIELDS: &[&[&str]] = &[&["name", "key"], &["value"], &["value_base64"]];

/// Seconds from 1973 on. Smaller numbers are a time in the early 1970s in either unit, and stay milliseconds.
const SECONDS_MIN: i64 = 100_000_000;
/// Eleven digits, as in the options that take a time.
const MILLISECONDS_MIN: i64 = 10_000_000_000;
/// In the year 5138.
const MILLISECONDS_MAX: i64 = 100_000_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_763_805_600_000;

    fn record(fields: &str) -> Result<Described, String> {
        read(format!("{{{fields}}}").as_bytes(), NOW)
    }

    #[test]
    fn a_timestamp_has_the_forms_of_the_options() {
        for (fields, ms, is_noted) in [
            (r#""timestamp":1763805600000"#, NOW, false),
            (r#""timestamp":1763805600"#, NOW, true),
            (r#""ts":"1763805600""#, NOW, true),
            (r#""timestamp":1763805600.25"#, NOW + 250, true),
            (r#""timestamp":1.7638056e12"#, NOW, false),
            (r#""timestamp":"2025-11-22T11:00:00+01:00""#, NOW, false),
            (r#""timestamp":"2025-11-22 10:00""#, NOW, true),
            (r#""timestamp":"-1h""#, NOW - 3_600_000, false),
            (r#""timestamp":"now""#, NOW, false),
            (r#""time":"2025-11-22T10:00:00Z""#, NOW, false),
            (r#""timestamp":20251122"#, 20_251_122, true),
            (r#""timestamp":-1"#, -1, false),
            (r#""timestamp":1763805600,"timestamp_type":"create""#, 1_763_805_600, false),
        ] {
            let read = record(&format!(r#""value":"v",{fields}"#)).unwrap();
            assert_eq!((read.timestamp, read.time_note.is_some()), (Some(ms), is_noted), "{fields}");
        }
    }

    #[test]
    fn json_as_a_key_or_value_keeps_its_numbers_and_its_order() {
        let read =
            record("\"key\" : 7 , \"value\": {\"z\": 9007199254740993, \"a b\": [1.10, \"\\\\\", \"\\\" }\"],\r\n \"e\": {}}").unwrap();
        assert_eq!(read.record.key.as_deref(), Some(&b"7"[..]));
        assert_eq!(read.record.value.as_deref(), Some(&br#"{"z":9007199254740993,"a b":[1.10,"\\","\" }"],"e":{}}"#[..]));
    }

    #[test]
    fn headers_have_several_forms() {
        let wanted = vec![("z".to_owned(), Some(b"1".to_vec())), ("a".to_owned(), None), ("z".to_owned(), Some(b"2".to_vec()))];
        for headers in [
            r#"{"z":"1","a":null,"z":2}"#,
            r#"["z","1","a",null,"z","2"]"#,
            r#"[["z","1"],["a",null],["z",2]]"#,
            r#"[{"name":"z","value":1},{"key":"a"},{"name":"z","value_base64":"Mg=="}]"#,
        ] {
            assert_eq!(record(&format!(r#""value":"v","headers":{headers}"#)).unwrap().record.headers, wanted, "{headers}");
        }
        for headers in ["{ }", "[]", "null"] {
            assert_eq!(record(&format!(r#""value":"v","headers":{headers}"#)).unwrap().record.headers, [], "{headers}");
        }
    }

    #[test]
    fn an_error_names_the_field_and_its_form() {
        for (fields, words) in [
            (r#""headers":"a=1""#, r#""headers" is the string "a=1"; use {"NAME":"VALUE"}"#),
            (r#""headers":[1]"#, r#"an element of "headers" is 1; use"#),
            (r#""headers":["a"]"#, "alternating"),
            (r#""headers":[{"name":"a"},{"value":"1"}]"#, r#"header 2 of "headers": "name" is missing"#),
            (r#""partition":"1""#, r#""partition" is the string "1"; use a whole number"#),
            (r#""topic":["t"]"#, r#""topic" is an array; use a string"#),
            (r#""timestamp":"22.11.2025""#, r#""timestamp" is the string "22.11.2025"; use milliseconds"#),
            (r#""timestamp":true"#, r#""timestamp" is true"#),
            (r#""timestamp":1763805600000000"#, "micro- or nanoseconds"),
            (r#""payload":"w""#, r#""value" is given twice"#),
            (r#""key":'k'"#, "expected value at column 20"),
            (r#""key":"\ud83d""#, r#""key" has half of a"#),
        ] {
            let why = record(&format!(r#""value":"v",{fields}"#)).unwrap_err();
            assert!(why.contains(words), "{fields}: {why}");
        }
    }

    #[test]
    fn only_a_record_that_a_tool_has_printed_may_lack_its_value() {
        let printed = record(r#""topic":"t","key":"k","timestamp":1763805600000,"partition":0,"offset":7"#).unwrap();
        assert_eq!((printed.record.key.as_deref(), printed.record.value), (Some(&b"k"[..]), None));
        assert!(record(r#""topic":"t","key":"k""#).unwrap_err().contains("\"value\" is missing"));
    }

    #[test]
    fn kcat_names_the_schema_of_what_it_has_decoded() {
        assert_eq!(record(r#""key_schema_id":-1,"value_schema_id":7,"payload":{"a":1}"#).unwrap().were_encoded, [false, true]);
    }
}
