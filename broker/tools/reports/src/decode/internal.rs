//! Writes the keys and values of Kafka's internal topics as JSON, by the tables in `layouts`. Pure.

use std::fmt::Write;

use coreline_wire::TopicId;
use coreline_wire::decode::Decoder;
use serde_json::Value;

use super::Part;
use super::layouts::{Field, Kind, layouts_of};
use crate::client::records::Fetched;
use crate::coding::{base64, hex};

/// `None` unless the record is of an internal topic.
pub(super) fn read(record: &Fetched<'_>, part: Part) -> Option<Result<String, String>> {
    let layouts = layouts_of(record.topic)?;
    let leading = |bytes: Option<&[u8]>| bytes?.first_chunk().copied().map(i16::from_be_bytes);
    let Some((number, version)) = leading(record.key).zip(leading(part.of(record))) else {
        return Some(Err(format!("it is too short for a record of {}", record.topic)));
    };
    let Some(layout) = layouts.iter().find(|layout| layout.numbers.contains(&number)) else {
        return Some(Err(format!("records of type {number} in {} are not known", record.topic)));
    };
    if part == Part::Value && !(0..=layout.newest).contains(&version) {
        return Some(Err(format!("version {version} of a record of type {} is not known", layout.name)));
    }
    let is_flexible = part == Part::Value && version >= layout.flexible_from;
    let mut walk = Walk { bytes: Decoder::new(&part.of(record)?[2..]), version, is_flexible, json: String::from("{") };
    let fields = match part {
        Part::Key => {
            walk.json.push_str(&format!("\"type\":\"{}\"", layout.name));
            layout.key
        }
        Part::Value => layout.value,
    };
    Some(match walk.fields(fields) {
        Some(()) => Ok(walk.json + "}"),
        None => Err(format!("it is no valid record of type {}, at byte {}", layout.name, walk.bytes.position() + 2)),
    })
}

struct Walk<'a> {
    bytes: Decoder<'a>,
    version: i16,
    is_flexible: bool,
    json: String,
}

impl Walk<'_> {
    /// The members of an object. Bytes after the last field are ignored, as Kafka does.
    fn fields(&mut self, fields: &[Field]) -> Option<()> {
        let version = self.version;
        for field in fields.iter().filter(|field| field.tag.is_none() && field.versions.contains(&version)) {
            self.name(field.name);
            self.value(&field.kind)?;
        }
        let tags = if self.is_flexible { self.bytes.unsigned_varint().ok()? } else { 0 };
        for _ in 0..tags {
            let tag = self.bytes.unsigned_varint().ok()?;
            let length = self.bytes.unsigned_varint().ok()?;
            let content = self.bytes.bytes(length as usize).ok()?;
            match fields.iter().find(|field| field.tag == Some(tag)) {
                Some(field) => {
                    self.name(field.name);
                    let outer = std::mem::replace(&mut self.bytes, Decoder::new(content));
                    let read = self.value(&field.kind);
                    self.bytes = outer;
                    read?;
                }
                None => {
                    self.name(&format!("tag_{tag}_hex"));
                    self.put(hex(content));
                }
            }
        }
        Some(())
    }

    fn name(&mut self, name: &str) {
        let comma = if self.json.ends_with('{') { "" } else { "," };
        self.json.extend([comma, "\"", name, "\":"]);
    }

    fn put(&mut self, value: impl Into<Value>) {
        // Writing to a string cannot fail.
        let _ = write!(self.json, "{}", value.into());
    }

    fn value(&mut self, kind: &Kind) -> Option<()> {
        let value: Value = match kind {
            Kind::I16 => self.bytes.i16().ok()?.into(),
            Kind::U16 => self.bytes.i16().ok()?.cast_unsigned().into(),
            Kind::I32 => self.bytes.i32().ok()?.into(),
            Kind::I64 => self.bytes.i64().ok()?.into(),
            Kind::Uuid => TopicId(self.bytes.uuid().ok()?).to_string().into(),
            Kind::State(names) => {
                let code = self.bytes.i8().ok()?;
                let name = usize::try_from(code).ok().and_then(|code| names.get(code)).filter(|name| !name.is_empty());
                name.map_or(code.into(), |name| (*name).into())
            }
            Kind::Text | Kind::Blob => match self.length(matches!(kind, Kind::Text))? {
                None => Value::Null,
                Some(length) if matches!(kind, Kind::Text) => str::from_utf8(self.bytes.bytes(length).ok()?).ok()?.into(),
                Some(length) => base64(self.bytes.bytes(length).ok()?).into(),
            },
            Kind::List(element) => match self.length(false)? {
                None => Value::Null,
                Some(count) => return self.list(element, count),
            },
            Kind::Optional(_) if self.bytes.i8().ok()? < 0 => Value::Null,
            Kind::Object(fields) | Kind::Optional(fields) => {
                self.json.push('{');
                self.fields(fields)?;
                self.json.push('}');
                return Some(());
            }
        };
        self.put(value);
        Some(())
    }

    /// Every element takes a byte at least, so a wrong count ends with the bytes.
    fn list(&mut self, element: &Kind, count: usize) -> Option<()> {
        self.json.push('[');
        for index in 0..count {
            self.json.push_str(if index > 0 { "," } else { "" });
            self.value(element)?;
        }
        self.json.push(']');
        Some(())
    }

    /// The inner `None` is null.
    fn length(&mut self, is_short: bool) -> Option<Option<usize>> {
        let length = match (self.is_flexible, is_short) {
            (true, _) => i64::from(self.bytes.unsigned_varint().ok()?) - 1,
            (false, true) => self.bytes.i16().ok()?.into(),
            (false, false) => self.bytes.i32().ok()?.into(),
        };
        Some(usize::try_from(length).ok())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::plan::tests::record;
    use super::*;

    const KEY: &[u8] = b"\0\x01\0\x02g\"\0\x01t\0\0\0\x03";

    #[test]
    fn an_offset_is_read_in_its_old_and_new_versions() {
        let read = |value: &[u8], part| read(&record("__consumer_offsets", KEY, Some(value)), part).unwrap();
        assert_eq!(read(b"", Part::Key).unwrap(), r#"{"type":"offset","group":"g\"","topic":"t","partition":3}"#);
        let (offset, time) = (42i64.to_be_bytes(), 7i64.to_be_bytes());
        let old = [&b"\0\x01"[..], &offset, b"\0\x01m", &time, &time].concat();
        assert_eq!(read(&old, Part::Value).unwrap(), r#"{"offset":42,"metadata":"m","commit_timestamp":7,"expire_timestamp":7}"#);
        let new = [&b"\0\x04"[..], &offset, b"\0\0\0\x05\x01", &time, b"\x01\x09\x01\xab"].concat();
        let expected = r#"{"offset":42,"leader_epoch":5,"metadata":"","commit_timestamp":7,"tag_9_hex":"ab"}"#;
        assert_eq!(read(&new, Part::Value).unwrap(), expected);
        assert_eq!(read(&old[..12], Part::Value).unwrap_err(), "it is no valid record of type offset, at byte 12");
        assert_eq!(read(b"\0\x09", Part::Value).unwrap_err(), "version 9 of a record of type offset is not known");
    }

    #[test]
    fn records_that_only_kafka_writes_are_read() {
        let value = |topic, key: &[u8], value: &[u8]| read(&record(topic, key, Some(value)), Part::Value).unwrap().unwrap();
        let [first, last] = [5i64, 6].map(i64::to_be_bytes);
        let update = [&b"\0\0\0\0\0\x01\0\0\0\x02"[..], &first, b"\x02", &first, &last, b"\x02\0\x01\0\0"].concat();
        let range = r#"{"first_offset":5,"last_offset":6,"state":"Acknowledged","deliveries":1}"#;
        let expected = format!(r#"{{"snapshot_epoch":1,"leader_epoch":2,"start_offset":5,"ranges":[{range}]}}"#);
        assert_eq!(value("__share_group_state", b"\0\x01", &update), expected);
        let topics = [&b"\0\0\x02"[..], &[0; 16], b"\x02t\0\0\0\x03\x01\0\0"].concat();
        assert!(value("__consumer_offsets", b"\0\x04", &topics).ends_with(r#""topic":"t","partition_count":3,"partitions":[]}]}"#));
        let fencing = [&b"\0\x01"[..], &[0; 14], b"\x07\0", &[0; 16], b"\x01\x03\x02\0\x09"].concat();
        let transaction = value("__transaction_state", b"\0\0", &fencing);
        assert!(transaction.contains("PrepareEpochFence") && transaction.ends_with(r#""next_producer_epoch":9}"#), "{transaction}");
    }

    proptest! {
        #[test]
        fn any_bytes_give_json_or_a_reason(
            topic in prop::sample::select(&["__consumer_offsets", "__transaction_state", "__share_group_state"][..]),
            number in 0..25u8,
            version in 0..5u8,
            rest in prop::collection::vec(prop::sample::select(&[0, 0, 0, 1, 1, 2, 0x7f, 0xff][..]), 0..90),
        ) {
            let (key, value) = ([&[0, number], &rest[..]].concat(), [&[0, version], &rest[..]].concat());
            for part in Part::ALL {
                if let Ok(json) = read(&record(topic, &key, Some(&value)), part).unwrap() {
                    prop_assert!(serde_json::from_str::<Value>(&json).is_ok(), "{json}");
                }
            }
        }
    }
}
