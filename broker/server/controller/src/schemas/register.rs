//! Decides new versions, registered or imported: their ids and their numbers.

use std::sync::Arc;

use coreline_metadata::planted::planted;
use coreline_metadata::schemas::{Digest, SchemaImage, SchemaRecord, StoredSchema, VersionEntry, digest};
use coreline_registry::{Changed, Code, ID_JUMP, Imported, Mode, Reference, SchemaId};

use super::check::Likeness;
use super::{Draft, ImportedVersion, Outcome, Registration, check_writable, references};

/// The digest of all that the check of a new version reads. An id never changes its meaning, so ids stand for their schemas.
pub(super) fn basis(image: &SchemaImage, subject: &str, references: &[Reference]) -> Digest {
    let versions: Vec<_> = image.versions(subject).collect();
    let referenced: Vec<_> = references::closure(image, references).into_iter().map(|(_, entry)| entry).collect();
    digest(&(versions, referenced, image.config(Some(subject)), image.mode(Some(subject))))
}

pub(super) fn is_stale(image: &SchemaImage, registration: &Registration) -> bool {
    !planted!(StaleSubjectAccepted) && registration.basis != basis(image, &registration.subject, &registration.schema.schema.references)
}

/// Refuses a new version that the subject's mode forbids.
pub(super) fn check_mode(image: &SchemaImage, subject: &str, has_id: bool) -> Outcome<()> {
    check_writable(image, Some(subject))?;
    match (image.mode(Some(subject)), has_id) {
        (Mode::Import, false) => {
            Err(Code::NotPermitted.because(format!("Subject {subject} is in import mode, so a new version needs an id")))
        }
        (Mode::ReadWrite, true) => Err(Code::NotPermitted.because(format!("Subject {subject} is not in import mode"))),
        _ => Ok(()),
    }
}

/// The number of the subject's next version. Those of soft-deleted versions are not used again.
pub(super) fn next_version(image: &SchemaImage, subject: &str) -> Outcome<i32> {
    let next = image.versions(subject).next_back().map_or(Some(1), |(last, _)| last.checked_add(1));
    next.ok_or_else(|| Code::NotPermitted.because(format!("Subject {subject} has used up its version numbers")))
}

impl Draft<'_> {
    pub(super) fn register(&mut self, registration: &Registration) -> Outcome<Changed> {
        let Registration { subject, schema, .. } = registration;
        check_mode(&self.image, subject, registration.id.is_some())?;
        let number = registration.version.map_or_else(|| next_version(&self.image, subject), Ok)?;
        let id = match registration.id.or_else(|| self.known_id(registration)) {
            Some(id) => id,
            None => self.new_id()?,
        };
        // With `normalize`, the id's own text stays.
        let known = self.image.schema(id).filter(|_| registration.id.is_none()).cloned();
        let entry = VersionEntry { id, is_deleted: false, registered_ms: registration.now_ms };
        self.put(subject, number, entry, known.as_deref().unwrap_or(schema))?;
        self.drop_predecessors(subject, number, id);
        let version = self.image.describe(subject, number).ok_or_else(|| Code::Internal.because("The version was not stored"))?;
        Ok(Changed::Version(Box::new(version)))
    }

    pub(super) fn import(&mut self, versions: &[ImportedVersion]) -> Outcome<Changed> {
        check_writable(&self.image, None)?;
        let outcomes = versions.iter().map(|version| self.import_one(version).map(|is_changed| Imported { is_changed, unparsed: None }));
        Ok(Changed::Imported(outcomes.collect()))
    }

    pub(super) fn end_import(&mut self, highest_of_source: SchemaId, mode: Option<Mode>) -> Outcome<SchemaId> {
        let above_all = self.image.highest_id().max(highest_of_source).saturating_add(ID_JUMP);
        let id = self.image.next_id(self.cluster_id).max(above_all);
        self.write(SchemaRecord::NextId { id, cluster_id: self.cluster_id.to_owned() });
        self.adopt();
        if let Some(mode) = mode {
            self.set_mode(None, mode, true)?;
        }
        Ok(id)
    }

    fn import_one(&mut self, version: &ImportedVersion) -> Outcome<bool> {
        let ImportedVersion { subject, number, entry, schema, has_own_guid } = version;
        let known = self.image.schema(entry.id).filter(|known| known.means_the_same(schema));
        if let Some(known) = known.filter(|known| *has_own_guid && known.guid != schema.guid) {
            let why = format!("Schema {} has the GUID {} here, and {} in the source", entry.id, known.guid, schema.guid);
            return Err(Code::NotPermitted.because(why));
        }
        self.put(subject, *number, *entry, schema)
    }

    /// The id that has this schema in any subject. One with the same text as parsed is preferred.
    fn known_id(&self, registration: &Registration) -> Option<SchemaId> {
        let find = |likeness: Likeness| {
            let mut alike = self.image.ids_like(&registration.schema.normalized_fingerprint);
            alike.find(|id| self.image.schema(*id).is_some_and(|known| likeness.is_identical(known, &registration.schema)))
        };
        find(Likeness::Parsed).or_else(|| find(Likeness::Normalized).filter(|_| registration.normalize))
    }

    fn new_id(&mut self) -> Outcome<SchemaId> {
        let id = self.image.next_id(self.cluster_id);
        if planted!(SchemaIdUsedAgain) {
            return Ok((1..id).find(|id| self.image.schema(*id).is_none()).unwrap_or(id));
        }
        if id == SchemaId::MAX {
            return Err(Code::NotPermitted.because("The registry has used up its schema ids"));
        }
        self.write(SchemaRecord::NextId { id: id + 1, cluster_id: self.cluster_id.to_owned() });
        Ok(id)
    }

    /// Stores a version, and its schema if the id has none. False if nothing changes. A refusal writes nothing.
    fn put(&mut self, subject: &str, number: i32, entry: VersionEntry, schema: &StoredSchema) -> Outcome<bool> {
        let id = entry.id;
        if !self.image.may_mean(id, schema) && !planted!(SchemaIdUsedAgain) {
            let why = format!("Overwrite new schema with id {id} is not permitted: that id has or had another schema.");
            return Err(Code::NotPermitted.because(why));
        }
        let version = |entry| SchemaRecord::Version { subject: subject.to_owned(), number, entry };
        match self.image.version(subject, number) {
            Some(known) if known.id != id => {
                Err(Code::NotPermitted.because(format!("Version {number} of subject {subject} has the id {}, not {id}", known.id)))
            }
            Some(known) if known.is_deleted == entry.is_deleted => Ok(false),
            Some(known) => {
                self.write(version(VersionEntry { is_deleted: entry.is_deleted, ..known }));
                Ok(true)
            }
            None => {
                let mut records = Vec::new();
                if self.image.schema(id).is_none() {
                    self.check_guid(schema)?;
                    records.push(SchemaRecord::Schema { id, schema: Arc::new(schema.clone()) });
                }
                records.push(version(entry));
                self.check_room(records.iter().map(SchemaRecord::size_bytes).sum())?;
                records.into_iter().for_each(|record| self.write(record));
                Ok(true)
            }
        }
    }

    fn check_guid(&self, schema: &StoredSchema) -> Outcome<()> {
        match self.image.ids_of_guid(&schema.guid).find(|other| !self.image.may_mean(*other, schema)) {
            Some(other) => {
                Err(Code::NotPermitted.because(format!("The GUID {} belongs to another schema, with the id {other}", schema.guid)))
            }
            None => Ok(()),
        }
    }

    /// As at Confluent, a schema that is registered again replaces its soft-deleted versions. One that is referenced stays.
    fn drop_predecessors(&mut self, subject: &str, number: i32, id: SchemaId) {
        let earlier = self.image.versions(subject).filter(|(earlier, entry)| *earlier < number && entry.id == id && entry.is_deleted);
        let unreferenced = earlier.map(|(earlier, _)| earlier).filter(|earlier| self.image.referrers(subject, *earlier).next().is_none());
        for number in unreferenced.collect::<Vec<_>>() {
            self.write(SchemaRecord::RemoveVersion { subject: subject.to_owned(), number });
        }
    }
}
