//! DescribeSchemas (Coreline's own, v0): a [`Query`] to any node, and `Result<Answer, RegistryError>` back, both in postcard.
//!
//! The node first catches up with the controller, unless it has the id or GUID that is asked for. Without a quorum it answers from what it
//! has, and what it lacks is [`crate::Code::Unavailable`]. Lists hold only what the client may describe, in ascending order. Their
//! parameters `offset` and `limit` are left to the caller.

use serde::{Deserialize, Serialize};

use crate::{Compatibility, Config, Guid, Mode, Proposal, SchemaId, Settings, SubjectVersion, Version, VersionKey};

/// A request that changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// `GET /schemas/ids/ID`, also if soft-deleted. Gives [`Answer::Version`]: one of the versions that have the id.
    ById {
        /// The id.
        id: SchemaId,
        /// The subject whose version is preferred.
        subject: Option<String>,
        /// The form of the text.
        format: TextFormat,
    },
    /// `GET /schemas/guids/GUID`. Gives [`Answer::Version`].
    ByGuid {
        /// The GUID.
        guid: Guid,
        /// The form of the text.
        format: TextFormat,
    },
    /// `GET /schemas/guids/GUID/ids`. Gives [`Answer::Numbers`].
    IdsOfGuid(Guid),
    /// `GET /schemas/ids/ID/versions` and `/subjects`. Gives [`Answer::Keys`].
    VersionsOfId {
        /// The id.
        id: SchemaId,
        /// Whether soft-deleted versions count.
        deleted: Deleted,
    },
    /// `GET /schemas`. Gives [`Answer::Page`].
    Schemas {
        /// Which versions.
        listing: Listing,
        /// The last version of the page before.
        after: Option<VersionKey>,
    },
    /// `GET /subjects`. Gives [`Answer::Subjects`].
    Subjects {
        /// The parameter `subjectPrefix`; empty for all.
        prefix: String,
        /// Whether subjects count whose versions are all soft-deleted.
        deleted: Deleted,
    },
    /// `GET /subjects/S/versions`. Gives [`Answer::Numbers`].
    Versions {
        /// The subject.
        subject: String,
        /// Whether soft-deleted versions count.
        deleted: Deleted,
    },
    /// `GET /subjects/S/versions/V` and its `/schema`. Gives [`Answer::Version`].
    Version {
        /// The subject.
        subject: String,
        /// The version.
        version: Version,
        /// Whether soft-deleted versions count.
        deleted: Deleted,
        /// The form of the text.
        format: TextFormat,
    },
    /// `GET /subjects/S/versions/V/referencedby`. Gives [`Answer::Numbers`]: the ids of the live versions that reference it.
    ReferencedBy {
        /// The subject.
        subject: String,
        /// The version.
        version: Version,
    },
    /// `GET /subjects/S/metadata`. Gives [`Answer::Version`]: the latest whose metadata has all these properties.
    WithMetadata {
        /// The subject.
        subject: String,
        /// The pairs of the parameters `key` and `value`.
        properties: Vec<(String, String)>,
        /// Whether soft-deleted versions count.
        deleted: Deleted,
        /// The form of the text.
        format: TextFormat,
    },
    /// `POST /subjects/S`. Gives [`Answer::Version`].
    Lookup {
        /// The schema and its subject.
        proposal: Proposal,
        /// Whether soft-deleted versions count.
        deleted: Deleted,
        /// The form of the text.
        format: TextFormat,
    },
    /// `POST /compatibility/subjects/S/versions[/V]`. Gives [`Answer::Incompatibilities`].
    Test {
        /// The schema and its subject.
        proposal: Proposal,
        /// The version to compare with; `None` for those that a registration would be compared with.
        against: Option<Version>,
    },
    /// `GET /config[/S]`. Gives [`Answer::Config`]; the global one always has a level.
    Config {
        /// `None` for the global settings.
        subject: Option<String>,
        /// The parameter `defaultToGlobal`.
        default_to_global: bool,
    },
    /// `GET /mode[/S]`. Gives [`Answer::Mode`].
    Mode {
        /// `None` for the global mode.
        subject: Option<String>,
        /// The parameter `defaultToGlobal`.
        default_to_global: bool,
    },
    /// Gives [`Answer::Settings`]: the global ones first, then those of each subject that has any. It needs a quorum.
    Settings,
    /// Gives [`Answer::Status`]. It needs a quorum.
    Status,
}

/// What a [`Query`] gives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// One version with its schema.
    Version(Box<SubjectVersion>),
    /// Ids, or numbers of versions.
    Numbers(Vec<i32>),
    /// Versions without their schemas.
    Keys(Vec<VersionKey>),
    /// Versions with their schemas.
    Page(VersionPage),
    /// Subjects.
    Subjects(Vec<Subject>),
    /// The reasons why a schema is incompatible; none if it is compatible.
    Incompatibilities(Vec<String>),
    /// The fields of `/config`.
    Config(Config),
    /// A mode.
    Mode(Mode),
    /// Everything that is set.
    Settings(Vec<Settings>),
    /// The registry as a whole.
    Status(Status),
}

/// The parameters `deleted` and `deletedOnly`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deleted {
    /// Only what is live.
    #[default]
    Hidden,
    /// Also what is soft-deleted.
    Included,
    /// Only what is soft-deleted.
    Only,
}

impl Deleted {
    /// From the two parameters; the second overrides the first.
    pub const fn from_flags(deleted: bool, deleted_only: bool) -> Deleted {
        match (deleted, deleted_only) {
            (_, true) => Deleted::Only,
            (true, false) => Deleted::Included,
            (false, false) => Deleted::Hidden,
        }
    }

    /// Whether something counts that is soft-deleted or not.
    pub const fn admits(self, is_deleted: bool) -> bool {
        match self {
            Deleted::Hidden => !is_deleted,
            Deleted::Included => true,
            Deleted::Only => is_deleted,
        }
    }
}

/// The parameter `format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextFormat {
    /// The text as it is stored.
    #[default]
    Stored,
    /// `serialized`: for Protobuf, the file descriptor in base64. Other types come as stored.
    Serialized,
    /// `resolved`: for Avro, with the referenced types written out. Other types come as stored.
    Resolved,
}

impl TextFormat {
    /// From the parameter. Unknown values give the stored text.
    pub fn from_parameter(format: &str) -> TextFormat {
        match format.to_ascii_lowercase().as_str() {
            "serialized" => TextFormat::Serialized,
            "resolved" => TextFormat::Resolved,
            _ => TextFormat::Stored,
        }
    }

    /// Whether a schema of this type has another text in this form.
    pub const fn changes(self, schema_type: crate::SchemaType) -> bool {
        matches!(
            (self, schema_type),
            (TextFormat::Serialized, crate::SchemaType::Protobuf) | (TextFormat::Resolved, crate::SchemaType::Avro)
        )
    }
}

/// Which versions [`Query::Schemas`] lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The parameter `subjectPrefix`; empty for all.
    pub prefix: String,
    /// Whether soft-deleted versions count.
    pub deleted: Deleted,
    /// The parameter `latestOnly`.
    pub latest_only: bool,
    /// The parameter `ruleType`: only schemas with a rule of this type.
    pub rule_type: Option<String>,
    /// For exports and backups: the query fails without a quorum, and if the client may not describe one of the subjects.
    pub must_be_whole: bool,
}

/// Versions in the order of subject and number, about [`crate::PAGE_BYTES`] of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionPage {
    /// The versions.
    pub versions: Vec<SubjectVersion>,
    /// Whether another page follows.
    pub has_more: bool,
}

/// A subject in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    /// Its name.
    pub name: String,
    /// Whether all its versions are soft-deleted. Then the fields below describe those, else the live ones.
    pub is_deleted: bool,
    /// How many versions it has.
    pub version_count: u32,
    /// The number of the latest version.
    pub latest_version: i32,
    /// The id of the latest version.
    pub latest_id: SchemaId,
    /// The format of the latest version.
    pub schema_type: crate::SchemaType,
    /// The level that applies to it.
    pub compatibility: Compatibility,
}

/// The registry as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The highest id that a schema has or had; 0 before the first. This is `maxId` of `fetchMaxId`.
    pub highest_id: SchemaId,
    /// The id of the next new schema.
    pub next_id: SchemaId,
    /// How many ids have a schema.
    pub schema_count: u64,
    /// The bytes that count towards the limit.
    pub used_bytes: u64,
    /// The global mode.
    pub mode: Mode,
}
