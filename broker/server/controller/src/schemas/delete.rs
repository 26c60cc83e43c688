//! Decides soft and hard deletions of versions and subjects.

use coreline_metadata::schemas::{SchemaRecord, VersionEntry};
use coreline_registry::{Code, Settings, Version};

use super::{Draft, Outcome, check_writable, subject_not_found, version_not_found};

impl Draft<'_> {
    pub(super) fn delete_subject(&mut self, subject: &str, permanent: bool) -> Outcome<Vec<i32>> {
        if self.image.versions(subject).next().is_none() {
            return Err(subject_not_found(subject));
        }
        let live: Vec<_> = self.image.live_versions(subject).collect();
        if !permanent && live.is_empty() {
            let why = format!("Subject '{subject}' was soft deleted.Set permanent=true to delete permanently");
            return Err(Code::SubjectSoftDeleted.because(why));
        }
        check_writable(&self.image, Some(subject))?;
        if permanent && !live.is_empty() {
            let why = format!("Subject '{subject}' was not deleted first before being permanently deleted");
            return Err(Code::SubjectNotSoftDeleted.because(why));
        }
        let versions = if permanent { self.image.versions(subject).collect() } else { live };
        self.delete(subject, &versions, permanent)
    }

    pub(super) fn delete_version(&mut self, subject: &str, version: Version, permanent: bool) -> Outcome<Vec<i32>> {
        let last = self.image.versions(subject).next_back().ok_or_else(|| subject_not_found(subject))?;
        let (number, entry) = match version {
            Version::Number(number) => (number, self.image.version(subject, number).ok_or_else(|| version_not_found(number))?),
            Version::Latest => self.image.live_versions(subject).next_back().unwrap_or(last),
        };
        if entry.is_deleted && !permanent {
            let why = format!("Subject '{subject}' Version {number} was soft deleted.Set permanent=true to delete permanently");
            return Err(Code::VersionSoftDeleted.because(why));
        }
        check_writable(&self.image, Some(subject))?;
        if !entry.is_deleted && permanent {
            let why = format!("Subject '{subject}' Version {number} was not deleted first before being permanently deleted");
            return Err(Code::VersionNotSoftDeleted.because(why));
        }
        self.delete(subject, &[(number, entry)], permanent)
    }

    fn delete(&mut self, subject: &str, versions: &[(i32, VersionEntry)], permanent: bool) -> Outcome<Vec<i32>> {
        versions.iter().try_for_each(|(number, _)| self.check_unreferenced(subject, *number, versions, permanent))?;
        for &(number, entry) in versions {
            let subject = subject.to_owned();
            self.write(if permanent {
                SchemaRecord::RemoveVersion { subject, number }
            } else {
                SchemaRecord::Version { subject, number, entry: VersionEntry { is_deleted: true, ..entry } }
            });
        }
        // As at Confluent, the settings of a subject go with its last live version.
        if !permanent && self.image.live_versions(subject).next().is_none() {
            self.replace_settings(Settings { subject: Some(subject.to_owned()), ..Settings::default() })?;
        }
        Ok(versions.iter().map(|(number, _)| *number).collect())
    }

    /// A soft-deleted schema still resolves by its id, so what it references must stay, if only soft-deleted.
    fn check_unreferenced(&self, subject: &str, number: i32, deleted: &[(i32, VersionEntry)], permanent: bool) -> Outcome<()> {
        let goes_too =
            |other: &str, version: i32| other == subject && deleted.binary_search_by_key(&version, |(number, _)| *number).is_ok();
        let blocks = |id: i32| {
            let mut others = self.image.versions_of_id(id).filter(|(other, version, _)| !goes_too(other, *version));
            others.any(|(_, _, entry)| permanent || !entry.is_deleted)
        };
        if !self.image.referrers(subject, number).any(blocks) {
            return Ok(());
        }
        // Clients compare the whole sentence with Confluent's. The path `referencedby` lists the referrers.
        let why = format!("One or more references exist to the schema {{magic=1,keytype=SCHEMA,subject={subject},version={number}}}.");
        Err(Code::ReferenceExists.because(why))
    }
}
