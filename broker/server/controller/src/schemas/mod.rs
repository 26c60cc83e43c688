//! The rules of the schema registry, for the controller and for the node that receives a request. All of it is pure.
//!
//! | file | runs on | owns |
//! |---|---|---|
//! | `subject` | the node | valid names of subjects, aliases, and the rights that a request needs |
//! | `read` | the node | queries that need no parser |
//! | `check` | the node | parses, looks up and compares a proposed schema |
//! | `reprinted` | the node | finds a version that a client has parsed and printed again |
//! | `served` | the node | the text that clients get |
//! | `references`, `contract` | the node | resolves references; the JSON of metadata and rules |
//! | `register`, `delete`, `settings` | the controller | the records of each change |
//!
//! The controller never parses. The node sends the digest of everything that its check has read, and checks again if that has changed.

pub mod check;
mod contract;
mod delete;
#[cfg(test)]
mod model_tests;
pub mod read;
pub mod references;
mod register;
mod reprinted;
pub mod served;
mod settings;
pub mod subject;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use coreline_metadata::MetadataImage;
use coreline_metadata::planted::planted;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::schemas::{Digest, SchemaImage, SchemaRecord, StoredSchema};
use coreline_registry::{Change, Changed, Code, FEATURE, RegistryError, SchemaId};
use serde::{Deserialize, Serialize};

use super::decision::{ControllerLimits, Decision};

/// A request about schemas to the controller. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SchemaRequest {
    /// Changes nothing. When it is answered, the node has everything that was committed before it was sent.
    CatchUp,
    /// Adds a version that the node has checked.
    Register(Box<Registration>),
    /// Stores versions as they are.
    Import {
        /// The versions, parsed by the node.
        versions: Vec<ImportedVersion>,
        /// Decide and answer, but change nothing.
        validate_only: bool,
    },
    /// Any change that brings no schema.
    Change(Change),
}

/// A new version that a node has checked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Registration {
    /// The subject.
    pub subject: String,
    /// The schema as it is to be stored, unless an id has it already.
    pub schema: StoredSchema,
    /// Whether an id has it already if the normalised forms are equal.
    pub normalize: bool,
    /// The chosen id.
    pub id: Option<SchemaId>,
    /// The chosen number.
    pub version: Option<i32>,
    /// The node's time.
    pub now_ms: i64,
    /// The digest of what the check has read.
    pub basis: Digest,
}

/// A version of an import.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImportedVersion {
    /// The subject.
    pub subject: String,
    /// The number of the version.
    pub number: i32,
    /// Its id and state.
    pub entry: coreline_metadata::schemas::VersionEntry,
    /// The schema.
    pub schema: StoredSchema,
    /// Whether the source gave the GUID.
    pub has_own_guid: bool,
}

/// The answer to a [`SchemaRequest`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SchemaResponse {
    /// The outcome for the client.
    Decided(Outcome<Changed>),
    /// The subject, its references or its settings have changed since the node's check. Nothing was done.
    Stale,
}

/// A result with an error for the client.
pub type Outcome<T> = Result<T, RegistryError>;

/// Refuses while a node may be unable to read requests and records about schemas.
pub fn check_feature(image: &MetadataImage) -> Outcome<()> {
    let why = "The schema registry needs the feature schema.version, which comes on once every node is upgraded and running";
    if image.has_level(FEATURE, 1) { Ok(()) } else { Err(Code::Unavailable.because(why)) }
}

/// The records for metadata that may lack its last entries: new ids leave out those that the lost entries may have given out.
pub fn after_loss(image: &MetadataImage) -> Vec<MetadataRecord> {
    // Such a cluster has given out no id, and some of its nodes could not read the record.
    let is_before_registry = image.is_cluster() && check_feature(image).is_err() && image.schemas.is_unused();
    if is_before_registry || planted!(SchemaIdsNotJumped) {
        return Vec::new();
    }
    vec![MetadataRecord::Schema(image.schemas.jump(&image.cluster_id))]
}

/// Decides one request.
pub fn decide(image: &MetadataImage, request: &SchemaRequest, limits: &ControllerLimits) -> Decision<SchemaResponse> {
    if let SchemaRequest::Register(registration) = request
        && register::is_stale(&image.schemas, registration)
    {
        return Decision { records: Vec::new(), answer: SchemaResponse::Stale };
    }
    let mut draft =
        Draft { image: Arc::clone(&image.schemas), records: Vec::new(), cluster_id: &image.cluster_id, bytes_max: limits.schema_bytes_max };
    let outcome = check_feature(image).and_then(|()| draft.decide(request));
    let is_kept = outcome.is_ok() && !matches!(request, SchemaRequest::Import { validate_only: true, .. });
    let records = if is_kept { draft.records.into_iter().map(MetadataRecord::Schema).collect() } else { Vec::new() };
    Decision { records, answer: SchemaResponse::Decided(outcome) }
}

/// The records of a decision so far, and the registry with them.
struct Draft<'a> {
    image: Arc<SchemaImage>,
    records: Vec<SchemaRecord>,
    cluster_id: &'a str,
    bytes_max: usize,
}

impl Draft<'_> {
    fn decide(&mut self, request: &SchemaRequest) -> Outcome<Changed> {
        let change = match request {
            SchemaRequest::CatchUp => return Ok(Changed::Done),
            SchemaRequest::Register(registration) => return self.register(registration),
            SchemaRequest::Import { versions, .. } => return self.import(versions),
            SchemaRequest::Change(change) => change,
        };
        match change {
            Change::DeleteSubject { subject, permanent } => self.delete_subject(subject, *permanent).map(Changed::Deleted),
            Change::DeleteVersion { subject, version, permanent } => {
                self.delete_version(subject, *version, *permanent).map(Changed::Deleted)
            }
            Change::SetConfig { subject, config } => self.set_config(subject.as_deref(), config).map(Changed::Config),
            Change::DeleteConfig { subject } => self.delete_config(subject.as_deref()).map(Changed::Config),
            Change::SetMode { subject, mode, force } => self.set_mode(subject.as_deref(), *mode, *force).map(Changed::Mode),
            Change::DeleteMode { subject } => self.delete_mode(subject.as_deref()).map(Changed::Mode),
            Change::ImportSettings(all) => {
                all.iter().try_for_each(|settings| self.replace_settings(settings.clone())).map(|()| Changed::Done)
            }
            Change::EndImport { highest_id, mode } => self.end_import(*highest_id, *mode).map(Changed::NextId),
            Change::Register(_) | Change::Import { .. } => Err(Code::Internal.because("The node has not checked the schema")),
        }
    }

    fn write(&mut self, record: SchemaRecord) {
        Arc::make_mut(&mut self.image).replay(&record);
        self.records.push(record);
    }

    /// Refuses to grow beyond the limit. What takes no more room works also above it.
    fn check_room(&self, more_bytes: usize) -> Outcome<()> {
        let (used, limit) = (self.image.used_bytes(), self.bytes_max);
        if more_bytes == 0 || used + more_bytes <= limit {
            return Ok(());
        }
        Err(Code::NotPermitted.because(format!(
            "The registry is full: it holds {used} bytes, and schema.registry.max.bytes is {limit}. Delete subjects permanently, or raise it"
        )))
    }
}

/// Refuses a change of a subject, or of the global settings, in a read-only mode.
fn check_writable(image: &SchemaImage, subject: Option<&str>) -> Outcome<()> {
    match subject {
        _ if !image.mode(subject).is_read_only() => Ok(()),
        Some(subject) => Err(Code::NotPermitted.because(format!("Subject {subject} is in read-only mode"))),
        None => Err(Code::NotPermitted.because("The registry is in read-only mode")),
    }
}

fn subject_not_found(subject: &str) -> RegistryError {
    Code::SubjectNotFound.because(format!("Subject '{subject}' not found."))
}

fn version_not_found(version: impl std::fmt::Display) -> RegistryError {
    Code::VersionNotFound.because(format!("Version {version} not found."))
}
