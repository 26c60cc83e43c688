//! Runs a job on the right format, and keeps recently used schemas parsed.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::avro::Avro;
use crate::job::{
    Answer, Checked, Difference, Direction, Error, Fingerprint, Format, Incompatibility, Job, Keys, Message, Payload, Schema, Style,
    TWO_READINGS,
};
use crate::json::{Json, shorten};
use crate::json_schema::JsonSchema;
use crate::protobuf::Protobuf;

/// The state of a parser process.
#[derive(Default)]
pub(crate) struct Engine {
    /// The most recently used comes first.
    cache: VecDeque<(Schema, Arc<Parsed>)>,
}

enum Parsed {
    Avro(Avro),
    Protobuf(Box<Protobuf>),
    Json(Box<JsonSchema>),
}

impl Engine {
    pub(crate) fn run(&mut self, job: &Job<'_>) -> Result<Answer, Error> {
        // The libraries panic on some malformed input. The cache only ever holds whole entries.
        let answer = catch_unwind(AssertUnwindSafe(|| self.answer(job)));
        answer.unwrap_or_else(|_| Err("the parser failed on this schema".into())).map_err(|why| Error::Invalid(brief(why)))
    }

    fn answer(&mut self, job: &Job<'_>) -> Result<Answer, String> {
        Ok(match job {
            Job::Check(schema) => Answer::Checked(self.parsed(schema)?.check(schema)),
            Job::Keys(schema) => Answer::Keys(Box::new(self.parsed(schema)?.keys(schema.format))),
            Job::Compare { new, older, direction } => Answer::Compared(self.compare(new, older, *direction)?),
            Job::Descriptor(schema) => Answer::Text(match &*self.parsed(schema)? {
                Parsed::Protobuf(protobuf) => protobuf.descriptor(),
                _ => schema.text.clone(),
            }),
            Job::Inline(schema) => Answer::Text(match &*self.parsed(schema)? {
                Parsed::Avro(avro) => avro.inlined_text(),
                _ => schema.text.clone(),
            }),
            Job::Decode { schema, payloads, style, is_frugal } => {
                Answer::Decoded(self.parsed(schema)?.decode_some(payloads, *style, *is_frugal))
            }
            Job::Encode { schema, message, texts, style } => {
                let parsed = self.parsed(schema)?;
                Answer::Encoded(texts.iter().map(|text| parsed.encode(message, text, *style).map_err(brief)).collect())
            }
        })
    }

    fn compare(&mut self, new: &Schema, older: &[Schema], direction: Direction) -> Result<Vec<Incompatibility>, String> {
        let new = self.parsed(new)?;
        for (index, old) in older.iter().enumerate() {
            let mut found = Vec::new();
            let mut report = |differences: Vec<Difference>, reader: &str, writer: &str| {
                found.extend(differences.into_iter().take(DIFFERENCES_MAX).map(|difference| Incompatibility {
                    older: index,
                    kind: difference.kind.to_string(),
                    path: difference.path,
                    reason: brief(difference.reason.replace("{reader}", reader).replace("{writer}", writer)),
                }));
            };
            match self.parsed(old) {
                Ok(old) => {
                    if direction != Direction::Forward {
                        report(new.differences_from_writer(&old), "new", "old");
                    }
                    if direction != Direction::Backward {
                        report(old.differences_from_writer(&new), "old", "new");
                    }
                }
                Err(why) => {
                    let reason = format!("The old schema cannot be parsed, so nothing can be compared with it: {why}");
                    report(vec![Difference { kind: "INVALID_OLD_SCHEMA", path: "/".into(), reason }], "new", "old");
                }
            }
            if !found.is_empty() {
                return Ok(found);
            }
        }
        Ok(Vec::new())
    }

    fn parsed(&mut self, schema: &Schema) -> Result<Arc<Parsed>, String> {
        let position = self.cache.iter().position(|(cached, _)| cached == schema);
        let entry = match position.and_then(|position| self.cache.remove(position)) {
            Some(entry) => entry,
            None => (schema.clone(), Arc::new(Parsed::new(schema)?)),
        };
        let parsed = Arc::clone(&entry.1);
        self.cache.push_front(entry);
        let mut bytes = 0;
        let fits = |(schema, _): &&(Schema, Arc<Parsed>)| {
            bytes += schema.text.len() + schema.references.iter().map(|reference| reference.text.len()).sum::<usize>();
            bytes <= CACHED_TEXT_BYTES_MAX
        };
        let kept = self.cache.iter().take(CACHED_SCHEMAS_MAX).take_while(fits).count();
        self.cache.truncate(kept.max(1));
        Ok(parsed)
    }
}

impl Parsed {
    fn new(schema: &Schema) -> Result<Parsed, String> {
        Ok(match schema.format {
            Format::Avro => Parsed::Avro(Avro::parse(schema)?),
            Format::Protobuf => Parsed::Protobuf(Box::new(Protobuf::parse(schema)?)),
            Format::Json => Parsed::Json(Box::new(JsonSchema::parse(schema)?)),
        })
    }

    fn check(&self, schema: &Schema) -> Checked {
        let (identities, record_names) = match self {
            Parsed::Avro(avro) => (avro.identities(), avro.record_names()),
            Parsed::Protobuf(protobuf) => (protobuf.identities(), protobuf.record_names()),
            Parsed::Json(json) => (json.identities(), json.record_names()),
        };
        let [plain, normalized] = identities.each_ref().map(|text| fingerprint(schema.format, text));
        let [compact, normalized_text] = identities;
        let (text, normalized_text) = match self {
            // Java cannot read a byte order mark, and only Java can read comments in JSON.
            Parsed::Protobuf(protobuf) => {
                (protobuf.printed().unwrap_or(schema.text.trim_start_matches('\u{feff}')).to_string(), protobuf.normalized_text())
            }
            Parsed::Avro(_) if Json::parse(&schema.text).is_err() => (compact, normalized_text),
            _ => (schema.text.clone(), normalized_text),
        };
        Checked {
            text,
            normalized_text,
            fingerprint: plain,
            normalized_fingerprint: normalized,
            record_names,
            invalid_default: if let Parsed::Avro(avro) = self { avro.invalid_default().map(brief) } else { None },
        }
    }

    fn keys(&self, format: Format) -> Keys {
        let (texts, numberings) = match self {
            Parsed::Avro(avro) => (avro.key_texts(), Default::default()),
            Parsed::Protobuf(protobuf) => (protobuf.key_texts(), protobuf.numberings()),
            Parsed::Json(json) => (json.key_texts(), Default::default()),
        };
        let [parsed, normalized, loose] = texts.map(|text| fingerprint(format, &text));
        let [numbering, normalized_numbering, compiled_numbering] = numberings.map(|text| fingerprint(format, &text));
        let has_two_numberings = matches!(self, Parsed::Protobuf(protobuf) if protobuf.has_two_numberings);
        Keys { parsed, normalized, loose, numbering, normalized_numbering, compiled_numbering, has_two_numberings }
    }

    /// Why this schema cannot read the records of `writer`.
    fn differences_from_writer(&self, writer: &Parsed) -> Vec<Difference> {
        match (self, writer) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.differences_from_writer(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.differences_from_writer(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.differences_from_writer(writer),
            _ => {
                let reason = "Incompatible because of different schema type".to_string();
                vec![Difference { kind: "SCHEMA_TYPE_CHANGED", path: "/".into(), reason }]
            }
        }
    }

    /// Decodes payloads until the answer is full.
    fn decode_some(&self, payloads: &[Payload], style: Style, is_frugal: bool) -> Vec<Result<String, String>> {
        let mut texts = Vec::new();
        let mut bytes = 0;
        for payload in payloads {
            let text = match self {
                Parsed::Avro(avro) => avro.decode(&payload.bytes, style),
                Parsed::Protobuf(protobuf) => protobuf.decode(payload, style),
                Parsed::Json(_) => JsonSchema::decode(&payload.bytes),
            };
            // A record may have been refused for the size of its text, which takes time too.
            bytes += text.as_ref().map_or(ANSWER_BYTES / 512, String::len);
            let text = match text {
                Ok(text) if is_frugal && text.len() > frugal_bytes_max(payload.bytes.len()) => {
                    Err(format!("its {} bytes take {} as JSON, which is too much to show here", payload.bytes.len(), text.len()))
                }
                text => text,
            };
            texts.push(text.map_err(brief));
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        texts
    }

    fn encode(&self, message: &Message, text: &str, style: Style) -> Result<Payload, String> {
        let record = Json::parse(text)?;
        if let Some((name, [one, other])) = record.contradiction() {
            return Err(format!("the member \"{name}\" {TWO_READINGS}: it is given as {} and as {}", one.excerpt(), other.excerpt()));
        }
        let bytes = match self {
            Parsed::Avro(avro) => avro.encode(&record, style)?,
            Parsed::Protobuf(protobuf) => return protobuf.encode(message, record),
            Parsed::Json(json) => json.encode(&record)?,
        };
        Ok(Payload { message: Message::First, bytes })
    }
}

/// The metadata keeps these, so neither the hash nor the texts of `identities` may change without a feature level.
fn fingerprint(format: Format, text: &str) -> Fingerprint {
    Sha256::new().chain_update(format.name()).chain_update([0]).chain_update(text).finalize().into()
}

/// Names of fields and their defaults make a text much longer than its payload, but seldom this much.
fn frugal_bytes_max(payload_bytes: usize) -> usize {
    ((16 << 10) + 32 * payload_bytes).min(4 << 20)
}

/// Libraries quote whole schemas and records in their errors.
fn brief(why: String) -> String {
    shorten(why, 800)
}

const DIFFERENCES_MAX: usize = 20;
const CACHED_SCHEMAS_MAX: usize = 128;
/// A parsed schema takes up to 50 times its text.
const CACHED_TEXT_BYTES_MAX: usize = 3 << 20;
const ANSWER_BYTES: usize = 8 << 20;
