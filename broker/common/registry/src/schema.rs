//! A schema with its references and its GUID, and a version of a subject.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{Code, RegistryError, SCHEMA_BYTES_MAX};

/// The number by which records name a schema.
pub type SchemaId = i32;

/// The format of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SchemaType {
    /// Avro, which is meant if no type is given.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaType {
    /// All types, in the order of `GET /schemas/types`.
    pub const ALL: [SchemaType; 3] = [SchemaType::Json, SchemaType::Protobuf, SchemaType::Avro];

    /// Its name in `schemaType`.
    pub const fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Protobuf => "PROTOBUF",
            SchemaType::Json => "JSON",
        }
    }
}

impl FromStr for SchemaType {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<SchemaType, RegistryError> {
        let found = SchemaType::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| Code::InvalidSchema.because(format!("Invalid schema type {text}: the types are AVRO, PROTOBUF and JSON")))
    }
}

impl fmt::Display for SchemaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A version that a schema needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// What the schema calls it: the full name of an Avro type, the file of a Protobuf import, or the URL in a `$ref`.
    pub name: String,
    /// Its subject.
    pub subject: String,
    /// Its version. In a [`Proposal`], -1 stands for the latest.
    pub version: i32,
}

/// Everything that an id stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The format.
    pub schema_type: SchemaType,
    /// The text. In a [`Proposal`] that has metadata or rules, an empty text stands for that of the latest version.
    pub text: String,
    /// The versions that it names directly.
    pub references: Vec<Reference>,
    /// The JSON object `metadata`, as text. The node sorts its keys and drops its nulls.
    pub metadata: Option<String>,
    /// The JSON object `ruleSet`, likewise.
    pub rule_set: Option<String>,
}

impl Schema {
    /// A schema without references, metadata and rules.
    pub fn new(schema_type: SchemaType, text: impl Into<String>) -> Schema {
        Schema { schema_type, text: text.into(), ..Schema::default() }
    }

    /// The bytes that count towards [`SCHEMA_BYTES_MAX`].
    pub fn size_bytes(&self) -> usize {
        let references: usize = self.references.iter().map(|reference| reference.name.len() + reference.subject.len() + 4).sum();
        let contract: usize = [&self.metadata, &self.rule_set].into_iter().flatten().map(String::len).sum();
        self.text.len() + references + contract
    }

    /// Refuses a schema that is too large.
    pub fn check_size(&self) -> Result<(), RegistryError> {
        match self.size_bytes() {
            ..=SCHEMA_BYTES_MAX => Ok(()),
            bytes => Err(Code::TooLarge.because(format!("The schema has {bytes} bytes, and the limit is {SCHEMA_BYTES_MAX}"))),
        }
    }
}

/// The body of a request that registers, looks up or tests a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The subject in the path.
    pub subject: String,
    /// The schema.
    pub schema: Schema,
    /// The parameter `normalize`. If it is false, the setting of that name decides.
    pub normalize: bool,
    /// The field `id`, which needs the mode IMPORT. A negative one counts as none.
    pub id: Option<SchemaId>,
    /// The field `version`: any in the mode IMPORT, else the next one. Zero and negative ones count as none.
    pub version: Option<i32>,
}

impl Proposal {
    /// A proposal that leaves the id and the version to the registry.
    pub fn new(subject: impl Into<String>, schema: Schema) -> Proposal {
        Proposal { subject: subject.into(), schema, ..Proposal::default() }
    }
}

/// A version of a subject, with its schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectVersion {
    /// The subject.
    pub subject: String,
    /// The number of the version, from 1.
    pub version: i32,
    /// The id of the schema.
    pub id: SchemaId,
    /// The GUID of the schema. Answers always have one; an import without one gets a computed one.
    pub guid: Option<Guid>,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
    /// When it was registered, in milliseconds since 1970; 0 if unknown.
    pub registered_ms: i64,
    /// The schema.
    pub schema: Schema,
}

impl SubjectVersion {
    /// Its subject and number.
    pub fn key(&self) -> VersionKey {
        VersionKey { subject: self.subject.clone(), version: self.version }
    }

    /// About the bytes that it takes in a message.
    pub fn size_bytes(&self) -> usize {
        self.subject.len() + self.schema.size_bytes() + 48
    }
}

/// Names a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionKey {
    /// The subject.
    pub subject: String,
    /// The number of the version.
    pub version: i32,
}

/// A version as a path names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Version {
    /// `latest` or -1.
    Latest,
    /// A number from 1.
    Number(i32),
}

impl FromStr for Version {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Version, RegistryError> {
        match text.trim().parse::<i32>() {
            Ok(-1) => Ok(Version::Latest),
            Ok(number) if number > 0 => Ok(Version::Number(number)),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Version::Latest),
            _ => Err(Code::InvalidVersion.because(format!(
                "The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and the string \"latest\""
            ))),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Version::Latest => f.write_str("latest"),
            Version::Number(number) => write!(f, "{number}"),
        }
    }
}

/// The 16 bytes by which a record's header names a schema. As text it has the form of a UUID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Guid(pub [u8; 16]);

impl FromStr for Guid {
    type Err = RegistryError;

    /// A text that is no GUID names no schema, so the error is [`Code::SchemaNotFound`].
    fn from_str(text: &str) -> Result<Guid, RegistryError> {
        let digits = text.replace('-', "");
        let is_hex = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        match u128::from_str_radix(&digits, 16) {
            Ok(number) if is_hex => Ok(Guid(number.to_be_bytes())),
            _ => Err(Code::SchemaNotFound.because(format!("Schema {text} not found: a GUID has 32 hexadecimal digits"))),
        }
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            let dash = if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" };
            write!(f, "{dash}{byte:02x}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guid_has_the_form_of_a_uuid() {
        let text = "00112233-4455-6677-8899-aabbccddeeff";
        assert_eq!(text.parse::<Guid>().unwrap().to_string(), text);
        for wrong in ["", "0011", "+0112233-4455-6677-8899-aabbccddeeff"] {
            assert_eq!(wrong.parse::<Guid>().unwrap_err().code, Code::SchemaNotFound, "{wrong}");
        }
    }

    #[test]
    fn a_version_is_positive_or_the_latest() {
        assert_eq!("7".parse(), Ok(Version::Number(7)));
        assert_eq!("-1".parse(), Ok(Version::Latest));
        assert_eq!("latest".parse(), Ok(Version::Latest));
        for wrong in ["0", "-2", "2147483648", "first"] {
            assert_eq!(wrong.parse::<Version>().unwrap_err().code, Code::InvalidVersion, "{wrong}");
        }
    }
}
