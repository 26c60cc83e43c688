//! AlterSchemas (Coreline's own, v0): a [`Change`] to any node, and `Result<Changed, RegistryError>` back, both in postcard.
//!
//! A change is one entry of the metadata log. When the answer comes, every node finds its effect. All but deletions can be repeated.
//!
//! An import is `SetMode` to IMPORT, `Import` in parts with referenced versions first, `ImportSettings`, and `EndImport`.

use serde::{Deserialize, Serialize};

use crate::{Config, Mode, Proposal, RegistryError, SchemaId, Settings, SubjectVersion, Version};

/// A request that changes the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// `POST /subjects/S/versions`. Gives [`Changed::Version`]: the new version, or the one that has this schema already.
    Register(Proposal),
    /// `DELETE /subjects/S`. Gives [`Changed::Deleted`].
    DeleteSubject {
        /// The subject.
        subject: String,
        /// The parameter `permanent`: a hard delete.
        permanent: bool,
    },
    /// `DELETE /subjects/S/versions/V`. Gives [`Changed::Deleted`] with one number.
    DeleteVersion {
        /// The subject.
        subject: String,
        /// The version.
        version: Version,
        /// The parameter `permanent`: a hard delete.
        permanent: bool,
    },
    /// `PUT /config[/S]`: fields that are not set stay as they are. Gives [`Changed::Config`] with the request's fields.
    SetConfig {
        /// `None` for the global settings.
        subject: Option<String>,
        /// The fields to change.
        config: Config,
    },
    /// `DELETE /config[/S]`. Gives [`Changed::Config`] with the settings before.
    DeleteConfig {
        /// `None` for the global settings.
        subject: Option<String>,
    },
    /// `PUT /mode[/S]`. Gives [`Changed::Mode`] with the new mode. Any mode lifts the guard for a `_schemas` topic that was not imported.
    SetMode {
        /// `None` for the global mode.
        subject: Option<String>,
        /// The mode.
        mode: Mode,
        /// The parameter `force`: allows IMPORT although there are live versions.
        force: bool,
    },
    /// `DELETE /mode[/S]`. Gives [`Changed::Mode`] with the mode before.
    DeleteMode {
        /// `None` for the global mode.
        subject: Option<String>,
    },
    /// Stores versions as they are, in any mode but a global read-only one, and without a check of compatibility. A text that cannot be
    /// parsed is stored too. Gives [`Changed::Imported`]; a version that is refused does not hold up the others.
    Import {
        /// The versions, each after those that it references. A version that is there already takes over `is_deleted`.
        versions: Vec<SubjectVersion>,
        /// Only says what would happen.
        validate_only: bool,
    },
    /// Replaces the settings and the modes of these subjects, in any mode. Gives [`Changed::Done`].
    ImportSettings(Vec<Settings>),
    /// Lets new ids begin [`crate::ID_JUMP`] above the highest, and lifts the guard for a `_schemas` topic. Gives [`Changed::NextId`].
    EndImport {
        /// The highest id that the source may have given out, if that is above those that were imported; else 0.
        highest_id: SchemaId,
        /// The global mode from now on; `None` leaves it as it is.
        mode: Option<Mode>,
    },
}

/// What a [`Change`] gives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Changed {
    /// A version with its schema as stored.
    Version(Box<SubjectVersion>),
    /// The numbers of the deleted versions.
    Deleted(Vec<i32>),
    /// The fields of `/config`.
    Config(Config),
    /// A mode.
    Mode(Mode),
    /// The outcome for each version, in the order of the request.
    Imported(Vec<Result<Imported, RegistryError>>),
    /// The id of the next new schema.
    NextId(SchemaId),
    /// Nothing to say.
    Done,
}

/// What an import did with a version. It is refused with [`crate::Code::NotPermitted`] if its id, GUID or number means something else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    /// False if the registry had it already, in the same state.
    pub is_changed: bool,
    /// Why the parser refuses the text. It is stored and served all the same, and a lookup finds it by its exact text.
    pub unparsed: Option<String>,
}
