//! The records of the schema registry, their effect on its image, and the image as records for a snapshot.

use std::sync::Arc;

use coreline_registry::{SchemaId, Settings};
use serde::{Deserialize, Serialize};

use super::{Digest, Index, SchemaImage, StoredSchema, VersionEntry};
use crate::shared_map::BucketKey;

/// A change of the registry. It needs `schema.version` 1. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SchemaRecord {
    /// An id gets its schema. A `Version` with that id follows in the same entry.
    Schema {
        /// The id.
        id: SchemaId,
        /// The schema, which the log in memory and the image share.
        schema: Arc<StoredSchema>,
    },
    /// A version is added, soft-deleted, or brought back by an import. Its id never changes.
    Version {
        /// The subject.
        subject: String,
        /// The number of the version.
        number: i32,
        /// Its state.
        entry: VersionEntry,
    },
    /// A version is hard-deleted. The schema goes with its last version, and its id is retired.
    RemoveVersion {
        /// The subject.
        subject: String,
        /// The number of the version.
        number: i32,
    },
    /// Replaces the settings and the mode of a subject, or the global ones.
    Settings(Box<Settings>),
    /// No new id is below this one.
    NextId {
        /// The id.
        id: SchemaId,
        /// The cluster that gives out ids from here on.
        cluster_id: String,
    },
    /// See [`SchemaImage::is_adopted`].
    Adopted,
    /// An id whose schema is gone. Only in snapshots.
    Retired {
        /// The id.
        id: SchemaId,
        /// See [`StoredSchema::meaning`].
        meaning: Digest,
    },
}

impl SchemaRecord {
    /// About the bytes that it takes, and the most that it adds to [`SchemaImage::used_bytes`].
    pub fn size_bytes(&self) -> usize {
        match self {
            SchemaRecord::Schema { schema, .. } => schema.size_bytes(),
            SchemaRecord::Version { subject, .. } | SchemaRecord::RemoveVersion { subject, .. } => ENTRY_BYTES + subject.len(),
            SchemaRecord::Settings(settings) => settings_bytes(settings),
            SchemaRecord::NextId { .. } | SchemaRecord::Adopted | SchemaRecord::Retired { .. } => ENTRY_BYTES,
        }
    }
}

impl SchemaImage {
    /// Applies a record. An invalid one is logged and ignored.
    pub fn replay(&mut self, record: &SchemaRecord) {
        // The log keeps this record, so the registry counts as used also when a later one undoes it. No id is below 1.
        self.id_floor = self.id_floor.max(1);
        match record {
            SchemaRecord::Schema { id, schema } => self.add_schema(*id, schema),
            SchemaRecord::Version { subject, number, entry } => self.set_version(subject, *number, *entry),
            SchemaRecord::RemoveVersion { subject, number } => self.remove_version(subject, *number),
            SchemaRecord::Settings(settings) => self.set_settings(settings),
            SchemaRecord::NextId { id, cluster_id } => {
                // Never reuse ids, whatever the record says.
                self.id_floor = self.id_floor.max(*id);
                self.issuer = Arc::from(cluster_id.as_str());
            }
            SchemaRecord::Adopted => self.is_adopted = true,
            SchemaRecord::Retired { id, meaning } => self.retire(*id, *meaning),
        }
    }

    /// The records that build this image from an empty one. Equal images give equal records.
    pub fn records(&self) -> Vec<SchemaRecord> {
        if self.is_unused() {
            return Vec::new();
        }
        let mut records = vec![SchemaRecord::NextId { id: self.id_floor, cluster_id: self.issuer.to_string() }];
        records.extend(self.is_adopted.then_some(SchemaRecord::Adopted));
        records.extend(self.retired.iter().map(|(id, meaning)| SchemaRecord::Retired { id: *id, meaning: *meaning }));
        records.extend(self.schemas.iter().map(|(id, schema)| SchemaRecord::Schema { id: *id, schema: Arc::clone(schema) }));
        for subject in self.subjects() {
            let versions = self.versions(subject);
            records.extend(versions.map(|(number, entry)| SchemaRecord::Version { subject: subject.to_string(), number, entry }));
        }
        let settings = self.settings.iter().map(|(_, settings)| settings).chain([&self.global]);
        records.extend(settings.map(|settings| SchemaRecord::Settings(Box::new(Settings::clone(settings)))));
        records
    }

    fn add_schema(&mut self, id: SchemaId, schema: &Arc<StoredSchema>) {
        if self.schema(id).is_some() {
            tracing::error!(id, "ignored Schema record: the id has a schema");
            return;
        }
        if self.retired.remove(&id).is_some() {
            self.used_bytes -= ENTRY_BYTES;
        }
        self.schemas.insert(id, Arc::clone(schema));
        add(&mut self.by_fingerprint, schema.normalized_fingerprint, id);
        add(&mut self.by_guid, schema.guid, id);
        for reference in &schema.schema.references {
            add(&mut self.referrers, (Arc::from(reference.subject.as_str()), reference.version), id);
        }
        self.highest_id = self.highest_id.max(id);
        self.used_bytes += schema.size_bytes();
    }

    fn remove_schema(&mut self, id: SchemaId) {
        let Some(schema) = self.schemas.remove(&id) else { return };
        remove(&mut self.by_fingerprint, &schema.normalized_fingerprint, &id);
        remove(&mut self.by_guid, &schema.guid, &id);
        for reference in &schema.schema.references {
            remove(&mut self.referrers, &(Arc::from(reference.subject.as_str()), reference.version), &id);
        }
        self.used_bytes -= schema.size_bytes();
        self.retire(id, schema.meaning());
    }

    fn retire(&mut self, id: SchemaId, meaning: Digest) {
        if self.retired.insert(id, meaning).is_none() {
            self.used_bytes += ENTRY_BYTES;
        }
        self.highest_id = self.highest_id.max(id);
    }

    fn set_version(&mut self, subject: &str, number: i32, entry: VersionEntry) {
        let before = self.version(subject, number);
        if self.schema(entry.id).is_none() || before.is_some_and(|before| before.id != entry.id) {
            tracing::error!(subject, number, id = entry.id, "ignored Version record: the id has no schema, or the version has another id");
            return;
        }
        let name: Arc<str> = Arc::from(subject);
        if let Some(versions) = self.subjects.get_mut(subject) {
            Arc::make_mut(versions).insert(number, entry);
        } else {
            self.subjects.insert(Arc::clone(&name), Arc::new([(number, entry)].into()));
        }
        if before.is_none() {
            add(&mut self.holders, entry.id, name);
            self.used_bytes += ENTRY_BYTES + subject.len();
        }
    }

    fn remove_version(&mut self, subject: &str, number: i32) {
        let Some(entry) = self.subjects.get_mut(subject).and_then(|versions| Arc::make_mut(versions).remove(&number)) else {
            tracing::error!(subject, number, "ignored RemoveVersion record: the version does not exist");
            return;
        };
        self.used_bytes -= ENTRY_BYTES + subject.len();
        if self.versions(subject).next().is_none() {
            self.subjects.remove(subject);
        }
        if self.versions(subject).all(|(_, other)| other.id != entry.id) {
            remove(&mut self.holders, &entry.id, &Arc::from(subject));
        }
        if self.holders.get(&entry.id).is_none() {
            self.remove_schema(entry.id);
        }
    }

    fn set_settings(&mut self, settings: &Settings) {
        let Some(subject) = settings.subject.as_deref() else {
            self.global = Arc::new(settings.clone());
            return;
        };
        if let Some(before) = self.settings.remove(subject) {
            self.used_bytes -= settings_bytes(&before);
        }
        if !settings.config.is_empty() || settings.mode.is_some() {
            self.settings.insert(Arc::from(subject), Arc::new(settings.clone()));
            self.used_bytes += settings_bytes(settings);
        }
    }
}

fn add<K: BucketKey + Clone, T: Ord + Clone>(index: &mut Index<K, T>, key: K, member: T) {
    if let Some(set) = index.get_mut(&key) {
        Arc::make_mut(set).insert(member);
    } else {
        index.insert(key, Arc::new([member].into()));
    }
}

fn remove<K: BucketKey + Clone, T: Ord + Clone>(index: &mut Index<K, T>, key: &K, member: &T) {
    let Some(set) = index.get_mut(key) else { return };
    Arc::make_mut(set).remove(member);
    if set.is_empty() {
        index.remove(key);
    }
}

fn settings_bytes(settings: &Settings) -> usize {
    ENTRY_BYTES + settings.subject.as_ref().map_or(0, String::len) + settings.config.size_bytes()
}

/// What a version, a retired id or the settings of a subject count without their texts.
const ENTRY_BYTES: usize = 32;
