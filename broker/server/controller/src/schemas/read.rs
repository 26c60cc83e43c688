//! Answers the queries that need no parser from one image. `sees` says which subjects the client may describe.

use std::sync::Arc;

use coreline_metadata::schemas::{SchemaImage, VersionEntry};
use coreline_registry::{
    Code, Config, Deleted, Guid, Listing, Mode, PAGE_BYTES, RegistryError, SchemaId, Settings, Status, Subject, SubjectVersion, Version,
    VersionKey, VersionPage,
};

use super::{Outcome, contract, subject_not_found, version_not_found};

/// Whether the client may describe a subject.
pub type Sees<'a> = &'a dyn Fn(&str) -> bool;

/// A version that has this id. That of the preferred subject comes first, then a live one.
pub fn by_id(image: &SchemaImage, id: SchemaId, preferred: Option<&str>, sees: Sees<'_>) -> Outcome<SubjectVersion> {
    image.schema(id).ok_or_else(|| schema_not_found(id))?;
    let own = preferred.filter(|subject| image.holds(subject, id) && sees(subject));
    let own = own.and_then(|subject| Some((subject, image.versions(subject).rfind(|(_, entry)| entry.id == id)?.0)));
    let other = |deleted: Deleted| {
        let mut all = image.versions_of_id(id);
        all.find(|(subject, _, entry)| deleted.admits(entry.is_deleted) && sees(subject)).map(|(subject, number, _)| (&**subject, number))
    };
    let (subject, number) = own.or_else(|| other(Deleted::Hidden)).or_else(|| other(Deleted::Only)).ok_or_else(|| hidden(id))?;
    image.describe(subject, number).ok_or_else(|| schema_not_found(id))
}

/// The ids that have a GUID and that the client may see; at least one.
pub fn ids_of_guid(image: &SchemaImage, guid: Guid, sees: Sees<'_>) -> Outcome<Vec<SchemaId>> {
    image.ids_of_guid(&guid).next().ok_or_else(|| schema_not_found(guid))?;
    let ids: Vec<_> = image.ids_of_guid(&guid).filter(|id| image.versions_of_id(*id).any(|(subject, ..)| sees(subject))).collect();
    if ids.is_empty() { Err(hidden(guid)) } else { Ok(ids) }
}

/// The versions that have an id.
pub fn versions_of_id(image: &SchemaImage, id: SchemaId, deleted: Deleted, sees: Sees<'_>) -> Outcome<Vec<VersionKey>> {
    image.schema(id).ok_or_else(|| schema_not_found(id))?;
    let mut seen = image.versions_of_id(id).filter(|(subject, ..)| sees(subject)).peekable();
    seen.peek().ok_or_else(|| hidden(id))?;
    let admitted = seen.filter(|(_, _, entry)| deleted.admits(entry.is_deleted));
    Ok(admitted.map(|(subject, version, _)| VersionKey { subject: subject.to_string(), version }).collect())
}

/// The names of the subjects with this prefix that are not below `from`, sorted. It visits all subjects.
pub fn sorted_names(image: &SchemaImage, prefix: &str, from: &str) -> Vec<Arc<str>> {
    let mut names: Vec<_> = image.subjects().filter(|name| name.starts_with(prefix) && ***name >= *from).cloned().collect();
    names.sort_unstable();
    names
}

/// A subject's entry in a list; `None` if it does not count.
pub fn subject(image: &SchemaImage, name: &str, deleted: Deleted) -> Option<Subject> {
    let is_deleted = image.live_versions(name).next().is_none();
    let counted = || image.versions(name).filter(|(_, entry)| entry.is_deleted == is_deleted);
    let (latest_version, latest) = counted().next_back().filter(|_| deleted.admits(is_deleted))?;
    Some(Subject {
        name: name.to_owned(),
        is_deleted,
        version_count: counted().count() as u32,
        latest_version,
        latest_id: latest.id,
        schema_type: image.schema(latest.id)?.schema.schema_type,
        compatibility: image.config(Some(name)).compatibility.unwrap_or_default(),
    })
}

/// A page of a listing that is being filled, subject by subject.
#[derive(Debug, Default)]
pub struct Pager {
    /// The page so far. Once it has more, it takes no further subject.
    pub page: VersionPage,
    bytes: usize,
}

impl Pager {
    /// Adds the versions of a subject that come after `after`.
    pub fn add(&mut self, image: &SchemaImage, subject: &str, listing: &Listing, after: Option<&VersionKey>) {
        let first = if listing.latest_only { admitted(image, subject, listing.deleted).next_back().map_or(0, |(last, _)| last) } else { 0 };
        let is_new = |number: i32| number >= first && after.is_none_or(|after| (subject, number) > (after.subject.as_str(), after.version));
        for (number, entry) in admitted(image, subject, listing.deleted).filter(|(number, _)| is_new(*number)) {
            let rule_set = image.schema(entry.id).and_then(|stored| stored.schema.rule_set.as_deref());
            if listing.rule_type.as_ref().is_some_and(|rule_type| !contract::has_rule(rule_set, rule_type)) {
                continue;
            }
            if self.bytes >= PAGE_BYTES {
                self.page.has_more = true;
                return;
            }
            let version = image.describe(subject, number);
            self.bytes += version.as_ref().map_or(0, SubjectVersion::size_bytes);
            self.page.versions.extend(version);
        }
    }
}

/// The numbers of a subject's versions.
pub fn versions(image: &SchemaImage, subject: &str, deleted: Deleted) -> Outcome<Vec<i32>> {
    check_exists(image, subject, deleted)?;
    Ok(admitted(image, subject, deleted).map(|(number, _)| number).collect())
}

/// One version of a subject.
pub fn version(image: &SchemaImage, subject: &str, version: Version, deleted: Deleted) -> Outcome<SubjectVersion> {
    check_exists(image, subject, deleted)?;
    let number = match version {
        Version::Latest => admitted(image, subject, deleted).next_back().map(|(number, _)| number),
        Version::Number(number) => image.version(subject, number).filter(|entry| deleted.admits(entry.is_deleted)).map(|_| number),
    };
    number.and_then(|number| image.describe(subject, number)).ok_or_else(|| version_not_found(version))
}

/// The ids of the live versions that reference a version.
pub fn referenced_by(image: &SchemaImage, subject: &str, wanted: Version, sees: Sees<'_>) -> Outcome<Vec<SchemaId>> {
    let deleted = if wanted == Version::Latest { Deleted::Hidden } else { Deleted::Included };
    let number = version(image, subject, wanted, deleted)?.version;
    let is_live = |id: &SchemaId| image.versions_of_id(*id).any(|(subject, _, entry)| !entry.is_deleted && sees(subject));
    Ok(image.referrers(subject, number).filter(is_live).collect())
}

/// The latest version whose metadata has all these properties.
pub fn with_metadata(image: &SchemaImage, subject: &str, properties: &[(String, String)], deleted: Deleted) -> Outcome<SubjectVersion> {
    check_exists(image, subject, deleted)?;
    let has_all = |entry: &VersionEntry| {
        let metadata = image.schema(entry.id).and_then(|stored| stored.schema.metadata.as_deref());
        metadata.is_some_and(|metadata| contract::has_properties(metadata, properties))
    };
    let found = admitted(image, subject, deleted).rfind(|(_, entry)| has_all(entry));
    found.and_then(|(number, _)| image.describe(subject, number)).ok_or_else(|| Code::SchemaNotFound.because("Schema not found"))
}

/// The settings of a subject, or the global ones. They always have a level, because clients read it without looking.
pub fn config(image: &SchemaImage, subject: Option<&str>, default_to_global: bool) -> Outcome<Config> {
    let effective = image.config(subject);
    let Some(name) = subject.filter(|_| !default_to_global) else { return Ok(effective) };
    let own = image.settings(subject).config;
    if own.is_empty() {
        return Err(Code::ConfigNotSet.because(format!("Subject '{name}' does not have subject-level compatibility configured")));
    }
    Ok(Config { compatibility: effective.compatibility, ..own })
}

/// The mode of a subject, or the global one.
pub fn mode(image: &SchemaImage, subject: Option<&str>, default_to_global: bool) -> Outcome<Mode> {
    let Some(name) = subject.filter(|_| !default_to_global) else { return Ok(image.mode(subject)) };
    let unset = || Code::ModeNotSet.because(format!("Subject '{name}' does not have subject-level mode configured"));
    image.settings(subject).mode.ok_or_else(unset)
}

/// The global settings, then those of the subjects by name.
pub fn settings(image: &SchemaImage, sees: Sees<'_>) -> Vec<Settings> {
    let seen = image.subject_settings().filter(|(subject, _)| sees(subject));
    let mut all: Vec<Settings> = seen.map(|(_, settings)| Settings::clone(settings)).chain([image.settings(None)]).collect();
    all.sort_unstable_by(|a, b| a.subject.cmp(&b.subject));
    all
}

/// The registry as a whole.
pub fn status(image: &SchemaImage, cluster_id: &str) -> Status {
    Status {
        highest_id: image.highest_id(),
        next_id: image.next_id(cluster_id),
        schema_count: image.schema_count() as u64,
        used_bytes: image.used_bytes() as u64,
        mode: image.mode(None),
    }
}

fn admitted<'a>(image: &'a SchemaImage, subject: &str, deleted: Deleted) -> impl DoubleEndedIterator<Item = (i32, VersionEntry)> + use<'a> {
    image.versions(subject).filter(move |(_, entry)| deleted.admits(entry.is_deleted))
}

/// A subject whose versions are all soft-deleted exists only for a query that asks for those.
fn check_exists(image: &SchemaImage, subject: &str, deleted: Deleted) -> Outcome<()> {
    let exists = image.versions(subject).any(|(_, entry)| !entry.is_deleted || deleted != Deleted::Hidden);
    if exists { Ok(()) } else { Err(subject_not_found(subject)) }
}

fn schema_not_found(name: impl std::fmt::Display) -> RegistryError {
    Code::SchemaNotFound.because(format!("Schema {name} not found"))
}

fn hidden(name: impl std::fmt::Display) -> RegistryError {
    Code::Forbidden.because(format!("Schema {name} needs the permission Describe on one of its subjects"))
}
