//! `Decoder`: keys and values as text for people, for `consume --decode` and the console. `encode` is the way back.
//!
//! | file | owns |
//! |---|---|
//! | `plan` | what a key or value seems to be; pure |
//! | `catalog`, `cache` | schemas from this cluster's registry or from another one, and how long they are remembered |
//! | `file` | schemas from files |
//! | `internal`, `layouts` | the records of Kafka's internal topics; pure |
//! | `waiting` | records that are collected to be decoded together |
//! | `encode` | JSON to records, for `produce --schema` |
//!
//! A decoder never fails as a whole: each key and value gets a [`Reading`], which may be the reason why it stays bytes.

mod cache;
mod catalog;
pub mod encode;
mod file;
mod internal;
mod layouts;
mod plan;
mod waiting;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use coreline_registry::Guid;
use coreline_schema::frame::{self, Framed};
use coreline_schema::{Error, Format, Message, Parsers, Payload, Style};

pub use self::cache::Cache;
use self::catalog::Unresolved;
pub use self::catalog::registry_of;
pub use self::catalog::{Catalog, other_registry};
pub use self::file::SchemaFile;
use self::plan::Plan;
pub use self::plan::{Form, is_binary};
pub use self::waiting::Waiting;
use crate::client::records::Fetched;
pub use coreline_schema::frame::SchemaId;

/// One child process for all decoders and encoders of this program. It starts at the first record with a schema.
static PARSERS: Parsers = Parsers::new();

/// The key or the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// Both, in the order of [`Readings`].
    pub const ALL: [Part; 2] = [Part::Key, Part::Value];

    /// `key` or `value`.
    pub fn name(self) -> &'static str {
        ["key", "value"][self as usize]
    }

    /// The header that may name its schema.
    pub fn header(self) -> &'static str {
        [frame::KEY_HEADER, frame::VALUE_HEADER][self as usize]
    }

    /// Its bytes in a record.
    pub fn of<'a>(self, record: &Fetched<'a>) -> Option<&'a [u8]> {
        [record.key, record.value][self as usize]
    }
}

/// What has become of a key or a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Reading {
    /// It is null or text, or bytes were asked for.
    #[default]
    Stored,
    /// It is binary, and nothing says what it is.
    Unknown,
    /// It is readable.
    Decoded {
        /// JSON on one line.
        text: String,
        /// What it was read as.
        source: Source,
    },
    /// It stays bytes.
    Failed {
        /// The reason, which names the schema if there is one. It may quote untrusted text.
        why: String,
        /// The schema that it names.
        schema: Option<SchemaId>,
        /// Another try may succeed.
        is_passing: bool,
    },
}

/// Those of a record's key and value.
pub type Readings = [Reading; 2];

/// What a key or value was read as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A record of a registry's schema.
    Registry(Format, SchemaId),
    /// A record of the schema in a file.
    File(Format),
    /// The same, although it names another schema, with which it could not be read. Its fields may be mixed up.
    FileInsteadOf(Format, SchemaId),
    /// A number of this kind, such as `64-bit integer`.
    Number(&'static str),
    /// A 64-bit integer, although it begins like a record with a schema; that failed for this reason.
    NumberOrRecord(String),
    /// A record of an internal topic.
    Internal,
}

impl Reading {
    /// The text, if it is decoded.
    pub fn text(&self) -> Option<&str> {
        if let Reading::Decoded { text, .. } = self { Some(text) } else { None }
    }

    /// The schema that the record names.
    pub fn schema(&self) -> Option<SchemaId> {
        match self {
            Reading::Decoded { source: Source::Registry(_, id), .. } => Some(*id),
            Reading::Failed { schema, .. } => *schema,
            _ => None,
        }
    }

    /// Why the record may hold more than is shown, if it names a schema or should have one.
    pub fn doubt(&self) -> Option<&str> {
        match self {
            Reading::Failed { why, .. } | Reading::Decoded { source: Source::NumberOrRecord(why), .. } => Some(why),
            _ => None,
        }
    }

    fn failed(why: impl Into<String>) -> Reading {
        Reading::Failed { why: why.into(), schema: None, is_passing: false }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = |format: &Format| match format {
            Format::Avro => "Avro",
            Format::Protobuf => "Protobuf",
            Format::Json => "JSON Schema",
        };
        match self {
            Source::Registry(format, _) => f.write_str(title(format)),
            Source::File(format) => write!(f, "{}, by a schema file", title(format)),
            Source::FileInsteadOf(format, id) => write!(f, "{}, by a schema file instead of {}", title(format), show_schema(*id)),
            Source::Number(kind) => f.write_str(kind),
            Source::NumberOrRecord(_) => f.write_str("probably a 64-bit integer"),
            Source::Internal => f.write_str("Kafka's internal format"),
        }
    }
}

/// `schema id 7`, or `schema` and a GUID.
pub fn show_schema(id: SchemaId) -> String {
    match id {
        SchemaId::Id(number) => format!("schema id {number}"),
        SchemaId::Guid(guid) => format!("schema {}", Guid(guid)),
    }
}

/// How to read the keys, or the values.
#[derive(Clone, Debug, Default)]
pub struct Rule {
    /// The form that they have.
    pub form: Form,
    /// With [`Form::Auto`]: their schema, unless they name one that the registry has; or why its file cannot be used.
    pub file: Option<Result<Arc<SchemaFile>, String>>,
}

/// See the head of the file.
#[derive(Debug)]
pub struct Decoder {
    rules: [Rule; 2],
    catalog: Catalog,
    /// A longer key or value is not given to a parser.
    bytes_max: usize,
    /// Very long texts are refused, and a parser that has exceeded its limits is not asked again.
    is_bounded: bool,
    killed: Option<Error>,
}

/// The keys or the values that have one schema, each with the index of its record.
type Alike<T> = Vec<(usize, T)>;

impl Decoder {
    /// With the rules for keys and for values.
    pub fn new(rules: [Rule; 2], catalog: Catalog) -> Decoder {
        Decoder { rules, catalog, bytes_max: usize::MAX, is_bounded: false, killed: None }
    }

    /// For a page, which must end soon and in little memory.
    pub fn bounded(self, bytes_max: usize) -> Decoder {
        Decoder { bytes_max, is_bounded: true, ..self }
    }

    /// Whether the record may take a call to a parser. Such records are decoded much faster together than one by one.
    pub fn needs_parser(&self, record: &Fetched<'_>) -> bool {
        Part::ALL.into_iter().any(|part| plan::may_have_schema(record, part, &self.rules[part as usize]))
    }

    /// Whether a schema file was given for this part.
    pub fn has_file(&self, part: Part) -> bool {
        self.rules[part as usize].file.is_some()
    }

    /// Decodes one record.
    pub fn one(&mut self, record: &Fetched<'_>) -> Readings {
        self.all(std::slice::from_ref(record)).pop().unwrap_or_default()
    }

    /// Decodes records. It blocks while it asks a registry or the parser.
    pub fn all(&mut self, records: &[Fetched<'_>]) -> Vec<Readings> {
        let mut readings = vec![Readings::default(); records.len()];
        for part in Part::ALL {
            for (index, reading) in self.parts(records, part) {
                readings[index][part as usize] = plan::second_guess(&records[index], part, reading);
            }
        }
        readings
    }

    fn parts(&mut self, records: &[Fetched<'_>], part: Part) -> Alike<Reading> {
        let mut done = Vec::with_capacity(records.len());
        let mut by_schema: BTreeMap<SchemaId, Alike<Framed<'_>>> = BTreeMap::new();
        let mut by_file = Vec::new();
        for (index, record) in records.iter().enumerate() {
            let too_large = |schema: Option<SchemaId>| {
                let named = schema.map(|id| format!("{}: ", show_schema(id))).unwrap_or_default();
                let why = format!("{named}it is too large to decode here; use `coreline consume --decode`");
                (index, Reading::Failed { why, schema, is_passing: false })
            };
            let is_too_large = part.of(record).is_some_and(|bytes| bytes.len() > self.bytes_max);
            match plan::plan(record, part, &self.rules[part as usize]) {
                Plan::Done(reading) => done.push((index, reading)),
                Plan::Registry(framed) if is_too_large => done.push(too_large(Some(framed.id))),
                Plan::File(..) if is_too_large => done.push(too_large(None)),
                Plan::Registry(framed) => by_schema.entry(framed.id).or_default().push((index, framed)),
                Plan::File(data, header) => by_file.push((index, (data, header))),
            }
        }
        for (id, alike) in by_schema {
            done.extend(self.by_registry(id, part, alike));
        }
        if let Some(Ok(file)) = self.rules[part as usize].file.clone().filter(|_| !by_file.is_empty()) {
            done.extend(self.by_id_or_file(&file, part, by_file));
        }
        done
    }

    fn by_registry(&mut self, id: SchemaId, part: Part, alike: Alike<Framed<'_>>) -> Alike<Reading> {
        let failed =
            |Unresolved { why, is_passing }| Reading::Failed { why: format!("{}: {why}", show_schema(id)), schema: Some(id), is_passing };
        let schema = match self.catalog.by_id(id, part) {
            Ok(schema) => schema,
            Err(unresolved) => return alike.iter().map(|(index, _)| (*index, failed(unresolved.clone()))).collect(),
        };
        let payloads = alike.into_iter().map(|(index, framed)| (index, framed.payload(schema.format))).collect();
        let decoded = |text| Reading::Decoded { text, source: Source::Registry(schema.format, id) };
        self.parse(&schema, payloads).into_iter().map(|(index, text)| (index, text.map_or_else(failed, decoded))).collect()
    }

    /// Only the writer's schema reads a record rightly. The file may be another version, with the same fields in another order.
    fn by_id_or_file(&mut self, file: &SchemaFile, part: Part, mut alike: Alike<(&[u8], Option<&[u8]>)>) -> Alike<Reading> {
        let mut by_schema: BTreeMap<SchemaId, Alike<Framed<'_>>> = BTreeMap::new();
        for &(index, (data, header)) in &alike {
            if let Some(framed) = frame::split(data, header).ok().filter(|_| header.is_some() || data.starts_with(&[0, 0])) {
                by_schema.entry(framed.id).or_default().push((index, framed));
            }
        }
        // An id of another registry may mean anything in this one.
        let is_read = |reading: &Reading| matches!(reading, Reading::Decoded { source: Source::Registry(format, _), .. } if *format == file.schema.format);
        let mut done = BTreeMap::new();
        for (id, framed) in by_schema {
            done.extend(self.by_registry(id, part, framed).into_iter().filter(|(_, reading)| is_read(reading)));
        }
        alike.retain(|(index, _)| !done.contains_key(index));
        done.into_iter().chain(if alike.is_empty() { Vec::new() } else { self.by_file(file, alike) }).collect()
    }

    /// Producers without a registry write the bare payload, the others put an id before it. Bare Avro may begin like an id: try both.
    fn by_file(&mut self, file: &SchemaFile, alike: Alike<(&[u8], Option<&[u8]>)>) -> Alike<Reading> {
        let format = file.schema.format;
        let framed = |data: &[u8], header: Option<&[u8]>| {
            let framed = frame::split(data, header).ok()?;
            Some((framed.payload(format).ok()?, Source::FileInsteadOf(format, framed.id)))
        };
        let bare = |data: &[u8]| (Payload { message: file.message.clone(), bytes: data.to_vec() }, Source::File(format));
        // Ids are small numbers, and a bare payload seldom begins with two zeros.
        let tries = |&(data, header): &(&[u8], Option<&[u8]>)| match framed(data, header) {
            Some(payload) if header.is_some() => (payload, None),
            Some(payload) if data.starts_with(&[0, 0]) => (payload, Some(bare(data))),
            payload => (bare(data), payload),
        };
        let mut second = BTreeMap::new();
        let mut first = BTreeMap::new();
        for (index, given) in &alike {
            let (likely, other) = tries(given);
            first.insert(*index, likely);
            second.extend(other.map(|other| (*index, other)));
        }
        let mut readings = self.with_file(file, first);
        second.retain(|index, _| readings[index].text().is_none());
        readings.extend(self.with_file(file, second).into_iter().filter(|(_, reading)| reading.text().is_some()));
        readings.into_iter().collect()
    }

    fn with_file(&mut self, file: &SchemaFile, tries: BTreeMap<usize, (Payload, Source)>) -> BTreeMap<usize, Reading> {
        let (payloads, sources): (Vec<_>, BTreeMap<_, _>) =
            tries.into_iter().map(|(index, (payload, source))| ((index, Ok(payload)), (index, source))).unzip();
        let failed = |Unresolved { why, is_passing }| Reading::Failed { why: format!("{}: {why}", file.name), schema: None, is_passing };
        let reading = |(index, text): (usize, Result<String, Unresolved>)| {
            (index, text.map_or_else(failed, |text| Reading::Decoded { text, source: sources[&index].clone() }))
        };
        self.parse(&file.schema, payloads).into_iter().map(reading).collect()
    }

    fn parse(&mut self, schema: &coreline_schema::Schema, alike: Alike<Result<Payload, &str>>) -> Alike<Result<String, Unresolved>> {
        let mut results = Vec::new();
        let mut indexes = Vec::new();
        let mut payloads = Vec::new();
        for (index, payload) in alike {
            match payload {
                Ok(payload) => {
                    indexes.push(index);
                    payloads.push(payload);
                }
                Err(why) => results.push((index, Err(Unresolved::lasting(why)))),
            }
        }
        let decode = if self.is_bounded { Parsers::decode_frugally } else { Parsers::decode };
        match self.killed.clone().map_or_else(|| decode(&PARSERS, schema, &payloads, Style::Readable), Err) {
            Ok(texts) => results.extend(indexes.into_iter().zip(texts.into_iter().map(|text| text.map_err(Unresolved::lasting)))),
            // One record has ended the parser, and the others must not be blamed for it.
            Err(Error::Killed(_)) if !self.is_bounded && payloads.len() > 1 => {
                results.extend(indexes.into_iter().zip(payloads).flat_map(|(index, one)| self.parse(schema, vec![(index, Ok(one))])));
            }
            Err(error) => {
                let unresolved = Unresolved { why: error.to_string(), is_passing: !matches!(error, Error::Invalid(_)) };
                self.killed = Some(error).filter(|_| self.is_bounded && unresolved.is_passing);
                results.extend(indexes.into_iter().map(|index| (index, Err(unresolved.clone()))));
            }
        }
        results
    }
}

/// The message of a Protobuf schema that an option names.
fn message_named(name: Option<&str>) -> Message {
    name.map_or(Message::First, |name| Message::Name(name.to_owned()))
}
