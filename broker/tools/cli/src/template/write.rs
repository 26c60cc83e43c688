//! Writes fetched records with a format.

use std::io::Write;

use super::read::BASE64_OBJECT;
use crate::client::records::Fetched;
use crate::coding;
use crate::moment::show_time;
use crate::template::{Coding, Field, Piece};

/// Output settings.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    /// The format.
    pub(crate) pieces: Vec<Piece>,
    /// Text for a null key, value or header value.
    pub(crate) null: Vec<u8>,
    /// Escape control characters in keys, values and headers.
    pub(crate) harmless: bool,
}

impl Writer {
    /// Appends a record; `count` is its number in this run.
    pub(crate) fn write(&self, record: &Fetched<'_>, count: u64, out: &mut Vec<u8>) {
        // After a length of -1, the field is empty.
        let (mut key_sized, mut value_sized) = (false, false);
        for (i, piece) in self.pieces.iter().enumerate() {
            let (field, coding) = match piece {
                Piece::Field(field, coding) => (field, coding),
                Piece::Literal(bytes) => {
                    out.extend_from_slice(bytes);
                    continue;
                }
            };
            match field {
                Field::KeyBytes => key_sized = true,
                Field::ValueBytes => value_sized = true,
                Field::Key if key_sized && *coding == Coding::Plain && record.key.is_none() => continue,
                Field::Value if value_sized && *coding == Coding::Plain && record.value.is_none() => continue,
                Field::Headers => {
                    self.headers(record, *coding, self.pieces.get(i + 1), out);
                    continue;
                }
                _ => {}
            }
            self.field(*field, *coding, record, count, out);
        }
    }

    fn field(&self, field: Field, coding: Coding, record: &Fetched<'_>, count: u64, out: &mut Vec<u8>) {
        let len = |bytes: Option<&[u8]>| bytes.map_or(-1, |b| b.len() as i64);
        let number = match field {
            Field::Topic => return self.bytes(Some(record.topic.as_bytes()), coding, out),
            Field::Key => return self.bytes(record.key, coding, out),
            Field::Value => return self.bytes(record.value, coding, out),
            Field::Date => return self.bytes(Some(show_time(record.timestamp).as_bytes()), coding, out),
            Field::Partition => i64::from(record.partition),
            Field::Offset => record.offset,
            Field::KeyBytes => len(record.key),
            Field::ValueBytes => len(record.value),
            Field::Headers | Field::HeaderCount => record.headers.len() as i64,
            Field::Timestamp => record.timestamp,
            Field::LeaderEpoch => i64::from(record.leader_epoch),
            Field::ProducerId => record.producer_id,
            Field::ProducerEpoch => i64::from(record.producer_epoch),
            Field::Count => count as i64,
        };
        match coding {
            Coding::Big(bytes) => out.extend_from_slice(&number.to_be_bytes()[8 - bytes..]),
            Coding::Little(bytes) => out.extend_from_slice(&number.to_le_bytes()[..bytes]),
            _ => {
                // Writing to memory cannot fail.
                let _ = write!(out, "{number}");
            }
        }
    }

    /// Writes headers as `NAME=VALUE,...`. For a null value, only the name or the text for null. Names and values with special characters
    /// are written as JSON strings.
    fn headers(&self, record: &Fetched<'_>, coding: Coding, behind: Option<&Piece>, out: &mut Vec<u8>) {
        let signs = |text: &[u8]| {
            let found = |piece: Option<&Piece>| matches!(piece, Some(Piece::Literal(l)) if text.windows(l.len()).any(|w| w == l));
            text.contains(&b',') || text.starts_with(b"\"") || text.starts_with(BASE64_OBJECT) || found(behind) || found(self.pieces.last())
        };
        for (i, (name, value)) in record.headers.iter().enumerate() {
            if i > 0 {
                out.push(b',');
            }
            let name = name.as_bytes();
            self.bytes(Some(name), if name.is_empty() || signs(name) || name.contains(&b'=') { Coding::Json } else { Coding::Plain }, out);
            match value {
                None if self.null.is_empty() && coding != Coding::Json => continue,
                Some(value) if coding == Coding::Plain && (signs(value) || (!self.null.is_empty() && *value == self.null)) => {
                    out.push(b'=');
                    self.bytes(Some(value), Coding::Json, out);
                }
                value => {
                    out.push(b'=');
                    self.bytes(*value, coding, out);
                }
            }
        }
    }

    fn bytes(&self, bytes: Option<&[u8]>, coding: Coding, out: &mut Vec<u8>) {
        let Some(bytes) = bytes else {
            out.extend_from_slice(if coding == Coding::Json { b"null" } else { &self.null });
            return;
        };
        match coding {
            Coding::Hex => out.extend_from_slice(coding::hex(bytes).as_bytes()),
            Coding::Base64 => out.extend_from_slice(coding::base64(bytes).as_bytes()),
            Coding::Json => match std::str::from_utf8(bytes) {
                Ok(text) => out.extend_from_slice(serde_json::Value::from(text).to_string().as_bytes()),
                Err(_) => out.extend([BASE64_OBJECT, b"\"", coding::base64(bytes).as_bytes(), b"\"}"].concat()),
            },
            _ if self.harmless => harmless(bytes, out),
            _ => out.extend_from_slice(bytes),
        }
    }
}

/// Escapes control characters; bytes that are not UTF-8 or could control a terminal become `\xHH`.
fn harmless(bytes: &[u8], out: &mut Vec<u8>) {
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() && c != '\n' && c != '\t' {
                out.extend_from_slice(format!("\\x{:02x}", c as u32).as_bytes());
            } else {
                out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        chunk.invalid().iter().for_each(|b| out.extend_from_slice(format!("\\x{b:02x}").as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::parse;

    fn record() -> Fetched<'static> {
        Fetched {
            topic: "t",
            partition: 3,
            offset: 42,
            timestamp: 1_763_805_600_000,
            append_time: false,
            leader_epoch: 5,
            producer_id: -1,
            producer_epoch: -1,
            key: Some(b"\x01k"),
            value: None,
            headers: vec![("a".into(), Some(b"x")), ("b".into(), None)],
        }
    }

    fn written(format: &str, harmless: bool) -> Vec<u8> {
        let writer = Writer { pieces: parse(format).expect("a format"), null: b"NULL".to_vec(), harmless };
        let mut out = Vec::new();
        writer.write(&record(), 7, &mut out);
        out
    }

    #[test]
    fn every_field_is_written() {
        assert_eq!(written("%t %p %o %K %V %H %T %e %x %y %i", false), b"t 3 42 2 -1 2 1763805600000 5 -1 -1 7");
        assert_eq!(
            written("%k{hex}|%k{base64}|%k{json}|%v|%v{json}|%h|%d", false),
            b"016b|AWs=|\"\\u0001k\"|NULL|null|a=x,b=NULL|2025-11-22T10:00:00.000Z"
        );
        assert_eq!(written("%p{big16}%o{little32}%V{big8}", false), [0, 3, 42, 0, 0, 0, 0xff]);
        assert_eq!(written("%k", false), b"\x01k");
    }

    #[test]
    fn what_holds_a_sign_of_the_format_stands_as_json() {
        let headers = vec![("a=b".into(), Some(&b"1,2"[..])), ("c".into(), Some(b"x|y")), ("d".into(), Some(b"\xff,")), ("e".into(), None)];
        let record = Fetched { headers, value: Some(b"\xff"), ..record() };
        let writer = Writer { pieces: parse("%h|%v{json}").expect("a format"), null: Vec::new(), harmless: false };
        let mut out = Vec::new();
        writer.write(&record, 1, &mut out);
        assert_eq!(String::from_utf8_lossy(&out), r#""a=b"="1,2",c="x|y",d={"base64":"/yw="},e|{"base64":"/w=="}"#);
    }

    #[test]
    fn a_terminal_is_not_steered() {
        assert_eq!(written("%k\n", true), b"\\x01k\n");
        let mut out = Vec::new();
        harmless(b"\xff\x1b[2J \xc3\xa4\n", &mut out);
        assert_eq!(out, "\\xff\\x1b[2J ä\n".as_bytes());
    }
}
