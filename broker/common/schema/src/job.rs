//! The plain values that go to the parsers and come back from them.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers, `proto2` or `proto3`.
    Protobuf,
    /// JSON Schema, drafts 4 to 2020-12.
    Json,
}

impl Format {
    /// The `schemaType` of the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }

    /// The format of a `schemaType`, in any case.
    pub fn from_name(name: &str) -> Option<Format> {
        [Format::Avro, Format::Protobuf, Format::Json].into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

/// A schema with all that is needed to parse it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// Its language, which is also that of its references.
    pub format: Format,
    /// Its text. For Protobuf this may also be a file descriptor in base64.
    pub text: String,
    /// Its references, their references and so on, in any order. Of two with one name the first counts.
    pub references: Vec<Reference>,
}

impl Schema {
    /// A schema without references.
    pub fn new(format: Format, text: impl Into<String>) -> Schema {
        Schema { format, text: text.into(), references: Vec::new() }
    }
}

/// A schema that another one uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The full name of an Avro type, the path of a Protobuf import, or the URL of a JSON Schema's `$ref`.
    pub name: String,
    /// Its text.
    pub text: String,
}

/// Whether a Protobuf schema can import this path without a reference.
pub fn is_built_in_import(path: &str) -> bool {
    crate::protobuf::is_built_in(path)
}

/// SHA-256 of a schema's format and text. References, metadata and rules are not in it: the registry adds those to the identity.
pub type Fingerprint = [u8; 32];

/// What the registry keeps of a valid schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// The text to store and serve: the sender's own, unless that is a descriptor, or Avro with comments.
    pub text: String,
    /// The text to store if the request said `normalize`. Check it again for its own fingerprints.
    pub normalized_text: String,
    /// Of the text without its layout and comments.
    pub fingerprint: Fingerprint,
    /// Of the same with everything sorted whose order has no meaning.
    pub normalized_fingerprint: Fingerprint,
    /// The names that a serializer's record name strategy can use: the full name of an Avro type or of each branch of a union, the full
    /// names of all Protobuf messages in the file's order, or the title of a JSON Schema.
    pub record_names: Vec<String>,
    /// The first Avro default that does not fit its field. Confluent's registry refuses such a schema only with `normalize`.
    pub invalid_default: Option<String>,
}

/// Finds the same schema after a client has parsed and printed it. Unlike fingerprints these are never stored, so they can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// Equal whatever the spelling of numbers and options, the place of maps, and whether Avro's references are written out.
    pub parsed: Fingerprint,
    /// Also equal whatever `normalize` sorts.
    pub normalized: Fingerprint,
    /// Also equal with or without the hints that Java's code generator adds to an Avro schema.
    pub loose: Fingerprint,
    /// Of the indexes that records have for the messages of a Protobuf schema. The keys above leave these out.
    pub numbering: Fingerprint,
    /// The same for a client that normalizes.
    pub normalized_numbering: Fingerprint,
    /// The same for a client that counts the entry of every map.
    pub compiled_numbering: Fingerprint,
    /// See [`crate::has_two_numberings`].
    pub has_two_numberings: bool,
}

/// Every refusal of a record that could mean two things has these words.
pub const TWO_READINGS: &str = "has two readings";

/// Who must be able to read whose records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Direction {
    /// The new schema reads records of the older ones.
    Backward,
    /// The older schemas read records of the new one.
    Forward,
    /// Both.
    Full,
}

/// One reason why a schema cannot read the records of another. It prints as an entry of the REST API's `messages`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incompatibility {
    /// The index of the older schema in the list that was checked.
    pub older: usize,
    /// Confluent's `errorType`, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: String,
    /// Where in the schema.
    pub path: String,
    /// A sentence that has the path too.
    pub reason: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{errorType:'{}', description:'{}'}}", self.kind, self.reason)
    }
}

/// Which message of a Protobuf file a record is. The other formats ignore it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The file's first message.
    #[default]
    First,
    /// Its index in the file, then in each enclosing message.
    Indexes(Vec<u32>),
    /// Its name, with or without the package.
    Name(String),
}

/// A key or value without its framing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payload {
    /// For Protobuf. An encoded payload has `Indexes`; one of another format has `First`.
    pub message: Message,
    /// The encoded record.
    pub bytes: Vec<u8>,
}

/// How a record is written as JSON. Numbers keep every digit in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Style {
    /// For people. Avro: unions without their wrapper where the value tells the branch, decimals as numbers. Protobuf: fields under their
    /// declared names, and 64-bit integers as numbers.
    Readable,
    /// The format's own JSON encoding, as in Confluent's REST proxy.
    Standard,
}

/// Why a job has no answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Error {
    /// The schema or one of its references is invalid or missing.
    Invalid(String),
    /// The job exceeded the parser's time, memory or stack. The next job gets a new process.
    Killed(String),
    /// The child process cannot be started. This says nothing about the schema.
    Unavailable(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Error::Invalid(why) | Error::Killed(why) | Error::Unavailable(why)) = self;
        f.write_str(why)
    }
}

impl std::error::Error for Error {}

/// What a format's comparison finds. In `reason`, `{reader}` and `{writer}` stand for "new" and "old", whichever way round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) kind: &'static str,
    pub(crate) path: String,
    pub(crate) reason: String,
}

/// A request to the child. It borrows, so that the caller's schemas are not copied before they are sent.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Job<'a> {
    Check(Cow<'a, Schema>),
    Keys(Cow<'a, Schema>),
    Compare { new: Cow<'a, Schema>, older: Cow<'a, [Schema]>, direction: Direction },
    Descriptor(Cow<'a, Schema>),
    Inline(Cow<'a, Schema>),
    Decode { schema: Cow<'a, Schema>, payloads: Cow<'a, [Payload]>, style: Style, is_frugal: bool },
    Encode { schema: Cow<'a, Schema>, message: Cow<'a, Message>, texts: Cow<'a, [String]>, style: Style },
}

/// The child's answer to a job.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Checked(Checked),
    Keys(Box<Keys>),
    Compared(Vec<Incompatibility>),
    Text(String),
    /// May be shorter than the job, if the texts are large.
    Decoded(Vec<Result<String, String>>),
    Encoded(Vec<Result<Payload, String>>),
}
