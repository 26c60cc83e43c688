//! The schema registry in the image: schemas by id, subjects with their versions, settings, and the indexes over them.
//!
//! Every map shares its unchanged parts with the image before, so a change costs about the same with 20,000 schemas as with ten. `record`
//! changes the image, and `controller/src/schemas/` decides the records.

mod record;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_registry::{Config, Guid, ID_JUMP, Mode, SchemaId, Settings, SubjectVersion};
use serde::{Deserialize, Serialize};

pub use record::SchemaRecord;
pub use stored::{Digest, Fingerprint, StoredSchema, digest};

use crate::shared_map::{BucketKey, SharedMap, fnv1a};

/// The registry at one position of the metadata log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SchemaImage {
    schemas: SharedMap<SchemaId, Arc<StoredSchema>>,
    /// What each hard-deleted id meant. It may come back only with that meaning.
    retired: SharedMap<SchemaId, Digest>,
    subjects: SharedMap<Arc<str>, Arc<Versions>>,
    settings: SharedMap<Arc<str>, Arc<Settings>>,
    global: Arc<Settings>,
    /// The subjects that have each id, also in soft-deleted versions.
    holders: Index<SchemaId, Arc<str>>,
    /// By the normalised fingerprint, which is equal if the other one is.
    by_fingerprint: Index<Fingerprint, SchemaId>,
    by_guid: Index<Guid, SchemaId>,
    /// The schemas that reference each version.
    referrers: Index<(Arc<str>, i32), SchemaId>,
    highest_id: SchemaId,
    /// No new id is below this one.
    id_floor: SchemaId,
    /// The cluster that gave out the last id; empty before the first.
    issuer: Arc<str>,
    is_adopted: bool,
    used_bytes: usize,
}

/// The versions of a subject by number; never empty.
pub type Versions = BTreeMap<i32, VersionEntry>;

/// A version of a subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionEntry {
    /// Its schema.
    pub id: SchemaId,
    /// Whether it is soft-deleted.
    pub is_deleted: bool,
    /// When it was registered, in milliseconds since 1970; 0 if unknown.
    pub registered_ms: i64,
}

/// A set for each key; empty sets are removed.
type Index<K, T> = SharedMap<K, Arc<BTreeSet<T>>>;

impl SchemaImage {
    /// True until the first record. So long, older releases can read the metadata.
    pub fn is_unused(&self) -> bool {
        self.used_bytes == 0 && self.id_floor == 0 && !self.is_adopted && *self.global == Settings::default()
    }

    /// The schema of an id.
    pub fn schema(&self, id: SchemaId) -> Option<&Arc<StoredSchema>> {
        self.schemas.get(&id)
    }

    /// How many ids have a schema.
    pub fn schema_count(&self) -> usize {
        self.schemas.len()
    }

    /// Whether an id may stand for this schema: it does, it did, or it was never used.
    pub fn may_mean(&self, id: SchemaId, schema: &StoredSchema) -> bool {
        match self.schema(id) {
            Some(known) => known.means_the_same(schema),
            None => self.retired.get(&id).is_none_or(|meaning| *meaning == schema.meaning()),
        }
    }

    /// The ids of the schemas with this normalised fingerprint, ascending.
    pub fn ids_like(&self, normalized: &Fingerprint) -> impl Iterator<Item = SchemaId> {
        members(self.by_fingerprint.get(normalized))
    }

    /// The ids that have this GUID, ascending.
    pub fn ids_of_guid(&self, guid: &Guid) -> impl Iterator<Item = SchemaId> {
        members(self.by_guid.get(guid))
    }

    /// The ids of the schemas that reference a version, ascending.
    pub fn referrers(&self, subject: &str, version: i32) -> impl Iterator<Item = SchemaId> {
        members(self.referrers.get(&(Arc::from(subject), version)))
    }

    /// Whether a version of the subject has this id, soft-deleted or not. Allocates nothing.
    pub fn holds(&self, subject: &str, id: SchemaId) -> bool {
        self.holders.get(&id).is_some_and(|subjects| subjects.contains(subject))
    }

    /// The versions that have an id, by subject and number.
    pub fn versions_of_id(&self, id: SchemaId) -> impl Iterator<Item = (&Arc<str>, i32, VersionEntry)> {
        let subjects = self.holders.get(&id).into_iter().flat_map(|subjects| subjects.iter());
        let versions = subjects.flat_map(|subject| self.versions(subject).map(move |(number, entry)| (subject, number, entry)));
        versions.filter(move |(_, _, entry)| entry.id == id)
    }

    /// The names of the subjects that have versions, in unspecified order.
    pub fn subjects(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subjects.iter().map(|(name, _)| name)
    }

    /// How many subjects have versions.
    pub fn subject_count(&self) -> usize {
        self.subjects.len()
    }

    /// The versions of a subject, ascending, also the soft-deleted ones.
    pub fn versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = (i32, VersionEntry)> + use<'a> {
        self.subjects.get(subject).into_iter().flat_map(|versions| versions.iter()).map(|(number, entry)| (*number, *entry))
    }

    /// The versions of a subject that are not soft-deleted, ascending.
    pub fn live_versions<'a>(&'a self, subject: &str) -> impl DoubleEndedIterator<Item = (i32, VersionEntry)> + use<'a> {
        self.versions(subject).filter(|(_, entry)| !entry.is_deleted)
    }

    /// One version, soft-deleted or not.
    pub fn version(&self, subject: &str, number: i32) -> Option<VersionEntry> {
        self.subjects.get(subject)?.get(&number).copied()
    }

    /// One version with its schema.
    pub fn describe(&self, subject: &str, number: i32) -> Option<SubjectVersion> {
        let VersionEntry { id, is_deleted, registered_ms } = self.version(subject, number)?;
        let stored = self.schema(id)?;
        let schema = stored.schema.clone();
        Some(SubjectVersion {
            subject: subject.to_owned(),
            version: number,
            id,
            guid: Some(stored.guid),
            is_deleted,
            registered_ms,
            schema,
        })
    }

    /// What is set for a subject, or globally.
    pub fn settings(&self, subject: Option<&str>) -> Settings {
        let found = subject.map_or(Some(&self.global), |subject| self.settings.get(subject));
        found.map_or_else(|| Settings { subject: subject.map(str::to_owned), ..Settings::default() }, |found| Settings::clone(found))
    }

    /// The settings of the subjects that have any, in unspecified order.
    pub fn subject_settings(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<Settings>)> {
        self.settings.iter()
    }

    /// The settings that apply to a subject, or globally. They always have a level.
    pub fn config(&self, subject: Option<&str>) -> Config {
        let global = self.global.config.or(&Config::level(Default::default()));
        match subject {
            None => global,
            Some(_) => self.settings(subject).config.or(&Config { alias: None, ..global }),
        }
    }

    /// The mode that applies to a subject, or globally.
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        let own = subject.and_then(|subject| self.settings.get(subject)?.mode);
        match self.global.mode {
            Some(Mode::ReadOnlyOverride) => Mode::ReadOnlyOverride,
            global => own.or(global).unwrap_or_default(),
        }
    }

    /// The highest id that a schema has or had; 0 before the first.
    pub fn highest_id(&self) -> SchemaId {
        self.highest_id
    }

    /// The id of the next new schema in this cluster. `SchemaId::MAX` means that none is left.
    pub fn next_id(&self, cluster_id: &str) -> SchemaId {
        let next = self.id_floor.max(self.highest_id.saturating_add(1));
        // A clone has another cluster id. Its original may have given out more ids after the copy was made.
        let is_clone = !self.issuer.is_empty() && *self.issuer != *cluster_id;
        if is_clone { next.saturating_add(ID_JUMP) } else { next }
    }

    /// The record that leaves out the ids which lost entries of the log may have given out.
    pub fn jump(&self, cluster_id: &str) -> SchemaRecord {
        SchemaRecord::NextId { id: self.next_id(cluster_id).saturating_add(ID_JUMP), cluster_id: cluster_id.to_owned() }
    }

    /// Whether an import has ended or the operator has set a global mode. Until then another registry's topic may hold the real schemas.
    pub fn is_adopted(&self) -> bool {
        self.is_adopted
    }

    /// The bytes that count towards `schema.registry.max.bytes`.
    pub fn used_bytes(&self) -> usize {
        self.used_bytes
    }
}

fn members(set: Option<&Arc<BTreeSet<SchemaId>>>) -> impl Iterator<Item = SchemaId> {
    set.into_iter().flat_map(|set| set.iter().copied())
}

impl BucketKey for SchemaId {
    fn bucket_hash(&self) -> u64 {
        self.unsigned_abs().into()
    }
}

impl BucketKey for Fingerprint {
    fn bucket_hash(&self) -> u64 {
        self[0].into()
    }
}

impl BucketKey for Guid {
    fn bucket_hash(&self) -> u64 {
        fnv1a(&self.0)
    }
}

impl BucketKey for (Arc<str>, i32) {
    fn bucket_hash(&self) -> u64 {
        fnv1a(self.0.as_bytes())
    }
}
