//! Why the registry refuses a request: Confluent's error codes with their HTTP status.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A refusal, as the body of an HTTP error has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryError {
    /// The kind.
    pub code: Code,
    /// The field `message`.
    pub message: String,
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for RegistryError {}

/// The kind of a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    /// The subject has no version that the request may see.
    SubjectNotFound,
    /// The subject lacks this version.
    VersionNotFound,
    /// No such id or GUID, or the subject lacks this schema.
    SchemaNotFound,
    /// The subject is soft-deleted already.
    SubjectSoftDeleted,
    /// A hard delete of a subject needs a soft one first.
    SubjectNotSoftDeleted,
    /// The version is soft-deleted already.
    VersionSoftDeleted,
    /// A hard delete of a version needs a soft one first.
    VersionNotSoftDeleted,
    /// The subject has no settings of its own.
    ConfigNotSet,
    /// The subject has no mode of its own.
    ModeNotSet,
    /// The compatibility level forbids the schema.
    Incompatible,
    /// The schema cannot be parsed, or a reference is missing.
    InvalidSchema,
    /// The version is neither a positive number nor `latest`.
    InvalidVersion,
    /// No such compatibility level, or another setting is invalid.
    InvalidCompatibility,
    /// No such mode.
    InvalidMode,
    /// The mode forbids it, the id or version is taken, or the registry is full.
    NotPermitted,
    /// Another schema references the version.
    ReferenceExists,
    /// The name of the subject is not allowed.
    InvalidSubject,
    /// The rule set has the wrong shape.
    InvalidRuleSet,
    /// The schema or the request is too large.
    TooLarge,
    /// The ACLs do not allow it.
    Forbidden,
    /// The node failed, for example to start its parser.
    Internal,
    /// The node cannot answer now: it has no quorum, is busy, or the cluster is not upgraded yet. A retry may succeed.
    Unavailable,
}

impl Code {
    /// The field `error_code`.
    pub const fn number(self) -> u32 {
        match self {
            Code::SubjectNotFound => 40401,
            Code::VersionNotFound => 40402,
            Code::SchemaNotFound => 40403,
            Code::SubjectSoftDeleted => 40404,
            Code::SubjectNotSoftDeleted => 40405,
            Code::VersionSoftDeleted => 40406,
            Code::VersionNotSoftDeleted => 40407,
            Code::ConfigNotSet => 40408,
            Code::ModeNotSet => 40409,
            Code::Incompatible => 409,
            Code::InvalidSchema => 42201,
            Code::InvalidVersion => 42202,
            Code::InvalidCompatibility => 42203,
            Code::InvalidMode => 42204,
            Code::NotPermitted => 42205,
            Code::ReferenceExists => 42206,
            Code::InvalidSubject => 42208,
            Code::InvalidRuleSet => 42210,
            Code::TooLarge => 413,
            Code::Forbidden => 40301,
            Code::Internal => 50001,
            Code::Unavailable => 50301,
        }
    }

    /// The HTTP status: the first three digits of the number.
    pub const fn http_status(self) -> u16 {
        let number = self.number();
        (if number < 1000 { number } else { number / 100 }) as u16
    }

    /// A refusal of this kind.
    pub fn because(self, message: impl Into<String>) -> RegistryError {
        RegistryError { code: self, message: message.into() }
    }
}
