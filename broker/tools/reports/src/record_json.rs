//! Writes records as JSON, one object each, for `consume --json` and `-f json`. `produce` reads them back without loss.
//!
//! For bytes that are not UTF-8, `key` or `value` is null, and `key_base64` or `value_base64` has the bytes. Nothing of a record is copied,
//! because the console streams large ones.

use std::borrow::Cow;
use std::io::{self, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};

use crate::client::records::Fetched;
use crate::decode::{Part, Reading, Readings, SchemaId};
use crate::moment::show_time;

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
    key_base64: Option<Base64<'a>>,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<Base64<'a>>,
    headers: Headers<'a>,
}

#[derive(Serialize)]
struct HeaderRow<'a> {
    name: &'a str,
    value: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<Base64<'a>>,
}

struct Headers<'a>(&'a [(Cow<'a, str>, Option<&'a [u8]>)]);

impl Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|(name, value)| {
            let (value, value_base64) = text(*value);
            HeaderRow { name, value, value_base64 }
        }))
    }
}

struct Base64<'a>(&'a [u8]);

impl Serialize for Base64<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}

/// Bytes as text, or as base64 if they are not UTF-8.
fn text(bytes: Option<&[u8]>) -> (Option<&str>, Option<Base64<'_>>) {
    match bytes.map(|b| (b, std::str::from_utf8(b))) {
        None => (None, None),
        Some((_, Ok(text))) => (Some(text), None),
        Some((bytes, Err(_))) => (None, Some(Base64(bytes))),
    }
}

fn row<'a>(record: &'a Fetched<'a>) -> RecordRow<'a> {
    let (key, key_base64) = text(record.key);
    let (value, value_base64) = text(record.value);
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
        headers: Headers(&record.headers),
    }
}

/// A record as a line of JSON.
pub fn write(record: &Fetched<'_>, out: &mut impl Write) -> Result<(), String> {
    let written = serde_json::to_writer(&mut *out, &row(record)).map_err(io::Error::from).and_then(|()| out.write_all(b"\n"));
    written.map_err(|e| format!("cannot write JSON: {e}"))
}

/// The same line with more fields for key and value: `*_decoded`, `*_schema` and `*_error`. The stored bytes stay, so it copies exactly.
pub fn write_decoded(record: &Fetched<'_>, readings: &Readings, line: &mut Vec<u8>) -> Result<(), String> {
    write(record, line)?;
    line.truncate(line.len() - "}\n".len());
    for (part, reading) in Part::ALL.into_iter().zip(readings) {
        let schema = reading.schema().map(|id| match id {
            SchemaId::Id(number) => number.to_string(),
            SchemaId::Guid(guid) => format!("\"{}\"", coreline_registry::Guid(guid)),
        });
        let error = match reading {
            Reading::Unknown => Some("it is binary and names no schema"),
            reading => reading.doubt(),
        };
        let error = error.map(|why| serde_json::Value::from(why).to_string());
        for (field, json) in [("decoded", reading.text()), ("schema", schema.as_deref()), ("error", error.as_deref())] {
            line.extend(json.map(|json| format!(",\"{}_{field}\":{json}", part.name())).unwrap_or_default().as_bytes());
        }
    }
    line.extend(b"}\n");
    Ok(())
}

/// The array that is `headers` in that line.
pub fn write_headers(record: &Fetched<'_>, out: &mut impl Write) -> io::Result<()> {
    Ok(serde_json::to_writer(out, &Headers(&record.headers))?)
}
