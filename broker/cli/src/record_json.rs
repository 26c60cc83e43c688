//! Records as JSON, one object each: written by `consume --json` and `-f json`, read back by `produce -f json` without loss.
//!
//! For bytes that are not UTF-8, `key` or `value` is null, and `key_base64` or `value_base64` has the bytes. The output of kcat and rpk can
//! be read too.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer, Serialize};

use crate::client::produce::NewRecord;
use crate::client::records::Fetched;
use crate::coding;
use crate::moment::show_time;
use crate::template::read::Described;

#[derive(Serialize)]
struct RecordRow<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    /// The timestamp as date and time.
    time: String,
    /// `create` or `append`.
    timestamp_type: &'static str,
    leader_epoch: i32,
    /// Null if it is null or not UTF-8.
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    headers: Vec<HeaderRow<'a>>,
}

#[derive(Serialize)]
struct HeaderRow<'a> {
    name: Cow<'a, str>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

/// Bytes as text, or as base64 if they are not UTF-8.
fn text(bytes: Option<&[u8]>) -> (Option<&str>, Option<String>) {
    match bytes.map(|b| (b, std::str::from_utf8(b))) {
        None => (None, None),
        Some((_, Ok(text))) => (Some(text), None),
        Some((bytes, Err(_))) => (None, Some(coding::base64(bytes))),
    }
}

fn row<'a>(record: &Fetched<'a>) -> RecordRow<'a> {
    let (key, key_base64) = text(record.key);
    let (value, value_base64) = text(record.value);
    let header = |(name, value): &(Cow<'a, str>, Option<&'a [u8]>)| {
        let (name, (value, value_base64)) = (name.clone(), text(*value));
        HeaderRow { name, value, value_base64 }
    };
    RecordRow {
        topic: record.topic,
        partition: record.partition,
        offset: record.offset,
        timestamp: record.timestamp,
        time: show_time(record.timestamp),
        timestamp_type: if record.append_time { "append" } else { "create" },
        leader_epoch: record.leader_epoch,
        key,
        key_base64,
        value,
        value_base64,
        headers: record.headers.iter().map(header).collect(),
    }
}

/// A record as a line of JSON.
pub fn write(record: &Fetched<'_>, out: &mut Vec<u8>) -> Result<(), String> {
    serde_json::to_writer(&mut *out, &row(record)).map_err(|e| format!("cannot write JSON: {e}"))?;
    out.push(b'\n');
    Ok(())
}

/// A record as input. Fields that the broker sets are ignored. Unknown fields are an error, because one may be a misspelt `value`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenRecord {
    #[serde(default)]
    topic: Option<String>,
    #[serde(default)]
    partition: Option<i32>,
    #[serde(default, alias = "ts")]
    timestamp: Option<i64>,
    #[serde(default)]
    key: Option<String>,
    #[serde(default)]
    key_base64: Option<String>,
    #[serde(default, alias = "payload", deserialize_with = "given")]
    value: Option<Option<String>>,
    #[serde(default)]
    value_base64: Option<String>,
    #[serde(default)]
    headers: Option<GivenHeaders>,
    #[serde(default, rename = "offset")]
    _offset: serde::de::IgnoredAny,
    #[serde(default, rename = "time")]
    _time: serde::de::IgnoredAny,
    #[serde(default, rename = "timestamp_type", alias = "tstype")]
    _timestamp_type: serde::de::IgnoredAny,
    #[serde(default, rename = "leader_epoch", alias = "broker")]
    _leader_epoch: serde::de::IgnoredAny,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum GivenHeaders {
    Named(Vec<GivenHeader>),
    /// Alternating names and values, as kcat prints them.
    Flat(Vec<Option<String>>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GivenHeader {
    #[serde(alias = "key")]
    name: String,
    #[serde(default)]
    value: Option<String>,
    #[serde(default)]
    value_base64: Option<String>,
}

/// Distinguishes null from a missing field.
fn given<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

/// The bytes of a text, or of its base64 form.
fn bytes(text: Option<String>, base64: Option<String>, what: &str) -> Result<Option<Vec<u8>>, String> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(format!("both \"{what}\" and \"{what}_base64\" are set; use one of them")),
        (text, None) => Ok(text.map(String::into_bytes)),
        (None, Some(base64)) => coding::from_base64(base64.as_bytes()).map(Some).ok_or_else(|| format!("\"{what}_base64\" is not base64")),
    }
}

/// Parses one object.
pub(crate) fn read(text: &[u8]) -> Result<Described, String> {
    let given: GivenRecord = serde_json::from_slice(text).map_err(|e| {
        // The column inside the object is of no use in the message.
        let why = e.to_string();
        format!("not a record as `coreline consume --json` prints it: {}", why.split(" at line ").next().unwrap_or(&why))
    })?;
    if given.value.is_none() && given.value_base64.is_none() {
        return Err("\"value\" is missing; use \"value\": null for a record that deletes its key".into());
    }
    let mut headers = Vec::new();
    match given.headers {
        None => {}
        Some(GivenHeaders::Named(all)) => {
            for header in all {
                headers.push((header.name, bytes(header.value, header.value_base64, "value")?));
            }
        }
        Some(GivenHeaders::Flat(all)) => {
            for pair in all.chunks(2) {
                let [Some(name), value] = pair else { return Err("\"headers\" must be alternating names and values".into()) };
                headers.push((name.clone(), value.clone().map(String::into_bytes)));
            }
        }
    }
    let record = NewRecord {
        key: bytes(given.key, given.key_base64, "key")?,
        value: bytes(given.value.flatten(), given.value_base64, "value")?,
        headers,
        timestamp: 0,
    };
    Ok(Described { record, topic: given.topic, partition: given.partition, timestamp: given.timestamp, place: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn fetched<'a>(key: Option<&'a [u8]>, value: Option<&'a [u8]>, headers: Vec<(Cow<'a, str>, Option<&'a [u8]>)>) -> Fetched<'a> {
        Fetched {
            topic: "t",
            partition: 1,
            offset: 2,
            timestamp: 0,
            append_time: true,
            leader_epoch: 3,
            producer_id: -1,
            producer_epoch: -1,
            key,
            value,
            headers,
        }
    }

    #[test]
    fn bytes_that_are_no_text_are_kept() {
        let mut out = Vec::new();
        write(&fetched(None, Some(b"\xff"), vec![("h".into(), Some(b"x"))]), &mut out).expect("JSON");
        assert_eq!(
            String::from_utf8_lossy(&out),
            r#"{"topic":"t","partition":1,"offset":2,"timestamp":0,"time":"1970-01-01T00:00:00.000Z","timestamp_type":"append","leader_epoch":3,"key":null,"value":null,"value_base64":"/w==","headers":[{"name":"h","value":"x"}]}"#
                .to_string()
                + "\n"
        );
    }

    #[test]
    fn what_other_tools_print_is_read() {
        let kcat = r#"{"topic":"t","partition":0,"offset":3,"tstype":"create","ts":5,"broker":1,"headers":["a","1","b",null],"key":"k","payload":"v"}"#;
        let rpk =
            r#"{"topic":"t","key":"k","value":"v","timestamp":5,"partition":0,"offset":3,"headers":[{"key":"a","value":"1"},{"key":"b"}]}"#;
        assert_eq!(read(kcat.as_bytes()), read(rpk.as_bytes()));
        assert_eq!(read(kcat.as_bytes()).map(|d| d.record.headers.len()), Ok(2));
    }

    #[test]
    fn mistakes_are_named() {
        let why = |text: &str| read(text.as_bytes()).expect_err("refused");
        assert!(why(r#"{"key":"k"}"#).contains("\"value\": null"));
        assert!(why(r#"{"key":"k","vaule":"v"}"#).contains("unknown field `vaule`"));
        assert!(why(r#"{"value":{"a":1}}"#).contains("expected a string"));
        assert!(why(r#"{"value":"a","value_base64":"YQ=="}"#).contains("one of them"));
        assert!(why(r#"{"value_base64":"*"}"#).contains("is not base64"));
        assert!(why("hello").starts_with("not a record"));
    }

    proptest! {
        #[test]
        fn what_is_written_reads_back(
            key in prop::option::of(prop::collection::vec(any::<u8>(), 0..9)),
            value in prop::option::of(prop::collection::vec(any::<u8>(), 0..9)),
            headers in prop::collection::vec((any::<String>(), prop::option::of(prop::collection::vec(any::<u8>(), 0..9))), 0..3),
        ) {
            let all = headers.iter().map(|(n, v)| (Cow::from(n.as_str()), v.as_deref())).collect();
            let mut out = Vec::new();
            write(&fetched(key.as_deref(), value.as_deref(), all), &mut out).map_err(TestCaseError::fail)?;
            let read = read(&out).map_err(TestCaseError::fail)?;
            prop_assert_eq!((read.record.key, read.record.value, read.record.headers), (key, value, headers));
            prop_assert_eq!((read.partition, read.timestamp), (Some(1), Some(0)));
        }
    }
}
