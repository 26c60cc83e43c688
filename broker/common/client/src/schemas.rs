//! Sends Coreline's own requests for schemas. `coreline_registry` says what they mean.
//!
//! A lost connection is retried, except for deletions. [`Code::Unavailable`] is not: the node has waited already.
//! A schema that is too large is refused here, which spares the node the request.

use std::collections::{BTreeMap, BTreeSet};

use coreline_registry::{
    Answer, Change, Changed, Code, Config, Deleted, FEATURE, Guid, Imported, Listing, Mode, PAGE_BYTES, Proposal, Query, Reference,
    RegistryError, SchemaId, Settings, Status, Subject, SubjectVersion, TextFormat, Version, VersionKey, VersionPage,
};
use coreline_wire::ApiKey;
use coreline_wire::message::import::encode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::import_api::Body;
use super::{ClientError, Cluster, To};

const DESCRIBE: i16 = ApiKey::DescribeSchemas.code();
const ALTER: i16 = ApiKey::AlterSchemas.code();

/// Why a request about schemas failed.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// The registry refuses it.
    #[error(transparent)]
    Refused(#[from] RegistryError),
    /// The registry was not reached.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl SchemaError {
    /// The kind of the refusal, if it is one.
    pub fn code(&self) -> Option<Code> {
        match self {
            SchemaError::Refused(error) => Some(error.code),
            SchemaError::Client(_) => None,
        }
    }
}

/// Everything in a registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dump {
    /// All versions, also the soft-deleted ones, each after those that it references.
    pub versions: Vec<SubjectVersion>,
    /// The global settings, then those of the subjects.
    pub settings: Vec<Settings>,
    /// The state after the versions were read.
    pub status: Status,
}

/// The schema registry of a cluster.
#[derive(Debug)]
pub struct Schemas<'a> {
    cluster: &'a mut Cluster,
}

/// The content of the one variant that answers a request.
macro_rules! expect {
    ($answer:expr, $variant:path) => {
        match $answer? {
            $variant(content) => Ok(content),
            _ => Err(wrong_answer()),
        }
    };
}

impl Cluster {
    /// Whether the cluster has the APIs for schemas.
    pub fn has_schemas(&mut self) -> Result<bool, ClientError> {
        let about = self.retry(|cluster| cluster.about(&To::Any))?;
        Ok(about.supported_features.iter().any(|feature| feature.name.as_str() == FEATURE))
    }

    /// Whether its registry is on. During an upgrade it is not yet, and then it has never been used.
    pub fn serves_schemas(&mut self) -> Result<bool, ClientError> {
        Ok(self.has_feature(FEATURE)? && self.has_feature("coreline.version")?)
    }

    /// Its schema registry.
    pub fn schemas(&mut self) -> Schemas<'_> {
        Schemas { cluster: self }
    }
}

impl Schemas<'_> {
    /// Sends any query.
    pub fn query(&mut self, query: &Query) -> Result<Answer, SchemaError> {
        self.send::<DESCRIBE, _>(query, true)
    }

    /// Sends any change.
    pub fn change(&mut self, change: &Change) -> Result<Changed, SchemaError> {
        // A second deletion would fail, or take the next `latest`.
        let is_deletion = matches!(
            change,
            Change::DeleteSubject { .. } | Change::DeleteVersion { .. } | Change::DeleteConfig { .. } | Change::DeleteMode { .. }
        );
        self.send::<ALTER, _>(change, !is_deletion)
    }

    /// A version that has this id, if possible one of `subject`.
    pub fn by_id(&mut self, id: SchemaId, subject: Option<&str>, format: TextFormat) -> Result<SubjectVersion, SchemaError> {
        self.one(&Query::ById { id, subject: subject.map(str::to_owned), format })
    }

    /// A version that has this GUID.
    pub fn by_guid(&mut self, guid: Guid, format: TextFormat) -> Result<SubjectVersion, SchemaError> {
        self.one(&Query::ByGuid { guid, format })
    }

    /// The ids that have this GUID.
    pub fn ids_of_guid(&mut self, guid: Guid) -> Result<Vec<SchemaId>, SchemaError> {
        expect!(self.query(&Query::IdsOfGuid(guid)), Answer::Numbers)
    }

    /// The versions that have this id.
    pub fn versions_of_id(&mut self, id: SchemaId, deleted: Deleted) -> Result<Vec<VersionKey>, SchemaError> {
        expect!(self.query(&Query::VersionsOfId { id, deleted }), Answer::Keys)
    }

    /// One page of versions.
    pub fn page(&mut self, listing: &Listing, after: Option<VersionKey>) -> Result<VersionPage, SchemaError> {
        expect!(self.query(&Query::Schemas { listing: listing.clone(), after }), Answer::Page)
    }

    /// At most `limit` versions, after the first `offset` ones.
    pub fn list(&mut self, listing: &Listing, mut offset: usize, limit: usize) -> Result<Vec<SubjectVersion>, SchemaError> {
        let mut versions = Vec::new();
        let mut after = None;
        loop {
            let page = self.page(listing, after)?;
            after = page.versions.last().map(SubjectVersion::key);
            let skipped = offset.min(page.versions.len());
            offset -= skipped;
            versions.extend(page.versions.into_iter().skip(skipped).take(limit - versions.len()));
            if !page.has_more || after.is_none() || versions.len() == limit {
                return Ok(versions);
            }
        }
    }

    /// The subjects whose names begin with `prefix`.
    pub fn subjects(&mut self, prefix: &str, deleted: Deleted) -> Result<Vec<Subject>, SchemaError> {
        expect!(self.query(&Query::Subjects { prefix: prefix.to_owned(), deleted }), Answer::Subjects)
    }

    /// The numbers of a subject's versions.
    pub fn versions(&mut self, subject: &str, deleted: Deleted) -> Result<Vec<i32>, SchemaError> {
        expect!(self.query(&Query::Versions { subject: subject.to_owned(), deleted }), Answer::Numbers)
    }

    /// A version of a subject.
    pub fn version(
        &mut self,
        subject: &str,
        version: Version,
        deleted: Deleted,
        format: TextFormat,
    ) -> Result<SubjectVersion, SchemaError> {
        self.one(&Query::Version { subject: subject.to_owned(), version, deleted, format })
    }

    /// The versions that these references name, directly or not, each with the name that it is referenced by and after those that it needs.
    pub fn resolve(&mut self, references: &[Reference]) -> Result<Vec<(String, SubjectVersion)>, SchemaError> {
        let mut seen = BTreeSet::new();
        let mut resolved = Vec::new();
        // A reference comes up twice: to fetch it, and again, with its version, when all that it needs is in place.
        let mut stack: Vec<(Reference, Option<SubjectVersion>)> = references.iter().rev().map(|each| (each.clone(), None)).collect();
        while let Some((reference, fetched)) = stack.pop() {
            if let Some(version) = fetched {
                resolved.push((reference.name, version));
            } else if seen.insert(reference.clone()) {
                let version =
                    self.version(&reference.subject, Version::Number(reference.version), Deleted::Included, TextFormat::Stored)?;
                let needed = version.schema.references.clone();
                stack.push((reference, Some(version)));
                stack.extend(needed.into_iter().rev().map(|each| (each, None)));
            }
        }
        Ok(resolved)
    }

    /// The ids of the live versions that reference a version.
    pub fn referenced_by(&mut self, subject: &str, version: Version) -> Result<Vec<SchemaId>, SchemaError> {
        expect!(self.query(&Query::ReferencedBy { subject: subject.to_owned(), version }), Answer::Numbers)
    }

    /// The latest version whose metadata has all these properties.
    pub fn with_metadata(
        &mut self,
        subject: &str,
        properties: Vec<(String, String)>,
        deleted: Deleted,
        format: TextFormat,
    ) -> Result<SubjectVersion, SchemaError> {
        self.one(&Query::WithMetadata { subject: subject.to_owned(), properties, deleted, format })
    }

    /// The version of the subject that has this schema.
    pub fn lookup(&mut self, proposal: Proposal, deleted: Deleted, format: TextFormat) -> Result<SubjectVersion, SchemaError> {
        proposal.schema.check_size()?;
        self.one(&Query::Lookup { proposal, deleted, format })
    }

    /// The reasons why a schema is incompatible; none if it is compatible.
    pub fn test(&mut self, proposal: Proposal, against: Option<Version>) -> Result<Vec<String>, SchemaError> {
        proposal.schema.check_size()?;
        expect!(self.query(&Query::Test { proposal, against }), Answer::Incompatibilities)
    }

    /// The settings of a subject, or the global ones.
    pub fn config(&mut self, subject: Option<&str>, default_to_global: bool) -> Result<Config, SchemaError> {
        expect!(self.query(&Query::Config { subject: subject.map(str::to_owned), default_to_global }), Answer::Config)
    }

    /// The mode of a subject, or the global one.
    pub fn mode(&mut self, subject: Option<&str>, default_to_global: bool) -> Result<Mode, SchemaError> {
        expect!(self.query(&Query::Mode { subject: subject.map(str::to_owned), default_to_global }), Answer::Mode)
    }

    /// The global settings, then those of each subject that has any.
    pub fn settings(&mut self) -> Result<Vec<Settings>, SchemaError> {
        expect!(self.query(&Query::Settings), Answer::Settings)
    }

    /// The registry as a whole.
    pub fn status(&mut self) -> Result<Status, SchemaError> {
        expect!(self.query(&Query::Status), Answer::Status)
    }

    /// Everything that the registry had when the call began. It fails if the client may not describe all of it.
    pub fn dump(&mut self) -> Result<Dump, SchemaError> {
        let listing = Listing { deleted: Deleted::Included, must_be_whole: true, ..Listing::default() };
        let listed = self.list(&listing, 0, usize::MAX)?;
        let mut versions: BTreeMap<VersionKey, SubjectVersion> = listed.into_iter().map(|version| (version.key(), version)).collect();
        // A version on a late page may reference one that was registered after its own page was read.
        let mut needed: Vec<VersionKey> = versions.values().flat_map(referenced_keys).collect();
        while let Some(key) = needed.pop() {
            if versions.contains_key(&key) {
                continue;
            }
            match self.version(&key.subject, Version::Number(key.version), Deleted::Included, TextFormat::Stored) {
                Ok(version) => {
                    needed.extend(referenced_keys(&version));
                    versions.insert(key, version);
                }
                // An import may have brought a reference to nothing.
                Err(error) if error.code().is_some_and(|code| matches!(code.http_status(), 404 | 422)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Dump { versions: references_first(versions.into_values().collect()), settings: self.settings()?, status: self.status()? })
    }

    /// Registers a schema, or finds the version that has it.
    pub fn register(&mut self, proposal: Proposal) -> Result<SubjectVersion, SchemaError> {
        proposal.schema.check_size()?;
        expect!(self.change(&Change::Register(proposal)), Changed::Version).map(|version| *version)
    }

    /// Deletes a subject; returns the numbers of its versions.
    pub fn delete_subject(&mut self, subject: &str, permanent: bool) -> Result<Vec<i32>, SchemaError> {
        expect!(self.change(&Change::DeleteSubject { subject: subject.to_owned(), permanent }), Changed::Deleted)
    }

    /// Deletes a version; returns its number.
    pub fn delete_version(&mut self, subject: &str, version: Version, permanent: bool) -> Result<i32, SchemaError> {
        let numbers = expect!(self.change(&Change::DeleteVersion { subject: subject.to_owned(), version, permanent }), Changed::Deleted)?;
        numbers.first().copied().ok_or_else(wrong_answer)
    }

    /// Changes the fields that are set in `config`, and returns them.
    pub fn set_config(&mut self, subject: Option<&str>, config: Config) -> Result<Config, SchemaError> {
        expect!(self.change(&Change::SetConfig { subject: subject.map(str::to_owned), config }), Changed::Config)
    }

    /// Removes the settings of a subject, or the global ones, and returns them.
    pub fn delete_config(&mut self, subject: Option<&str>) -> Result<Config, SchemaError> {
        expect!(self.change(&Change::DeleteConfig { subject: subject.map(str::to_owned) }), Changed::Config)
    }

    /// Sets a mode, and returns it.
    pub fn set_mode(&mut self, subject: Option<&str>, mode: Mode, force: bool) -> Result<Mode, SchemaError> {
        expect!(self.change(&Change::SetMode { subject: subject.map(str::to_owned), mode, force }), Changed::Mode)
    }

    /// Removes a mode, and returns it.
    pub fn delete_mode(&mut self, subject: Option<&str>) -> Result<Mode, SchemaError> {
        expect!(self.change(&Change::DeleteMode { subject: subject.map(str::to_owned) }), Changed::Mode)
    }

    /// Imports any number of versions in their order (see [`references_first`]); returns the outcome for each.
    pub fn import(
        &mut self,
        versions: &[SubjectVersion],
        validate_only: bool,
    ) -> Result<Vec<Result<Imported, RegistryError>>, SchemaError> {
        let mut outcomes = Vec::with_capacity(versions.len());
        while let Some(first) = versions.get(outcomes.len()) {
            if let Err(error) = first.schema.check_size() {
                outcomes.push(Err(error));
                continue;
            }
            let mut part = Vec::new();
            let mut bytes = 0;
            for version in versions[outcomes.len()..].iter().take(IMPORT_VERSIONS_MAX) {
                if bytes >= PAGE_BYTES || version.schema.check_size().is_err() {
                    break;
                }
                bytes += version.size_bytes();
                part.push(version.clone());
            }
            let sent = part.len();
            let answered = expect!(self.change(&Change::Import { versions: part, validate_only }), Changed::Imported)?;
            if answered.len() != sent {
                return Err(wrong_answer());
            }
            outcomes.extend(answered);
        }
        Ok(outcomes)
    }

    /// Replaces the settings and modes of these subjects. An entry without a subject replaces the global ones, with the mode.
    pub fn import_settings(&mut self, settings: &[Settings]) -> Result<(), SchemaError> {
        settings.chunks(IMPORT_VERSIONS_MAX).try_for_each(|part| self.change(&Change::ImportSettings(part.to_vec())).map(drop))
    }

    /// Ends an import; returns the id of the next new schema. See [`Change::EndImport`].
    pub fn end_import(&mut self, highest_id: SchemaId, mode: Option<Mode>) -> Result<SchemaId, SchemaError> {
        expect!(self.change(&Change::EndImport { highest_id, mode }), Changed::NextId)
    }

    fn one(&mut self, query: &Query) -> Result<SubjectVersion, SchemaError> {
        expect!(self.query(query), Answer::Version).map(|version| *version)
    }

    fn send<const KEY: i16, T: DeserializeOwned>(&mut self, request: &impl Serialize, may_repeat: bool) -> Result<T, SchemaError> {
        let body = encode(request);
        let call = |cluster: &mut Cluster| cluster.call(&To::Any, |_| Body::<KEY, 1>(vec![body.clone()]))?.read();
        let outcome: Result<T, RegistryError> = if may_repeat { self.cluster.retry(call)? } else { call(self.cluster)? };
        Ok(outcome?)
    }
}

/// Sorts versions by subject and number, except that each comes after those that it references.
pub fn references_first(mut versions: Vec<SubjectVersion>) -> Vec<SubjectVersion> {
    versions.sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
    let index_of: BTreeMap<VersionKey, usize> = versions.iter().enumerate().map(|(index, version)| (version.key(), index)).collect();
    let mut waiting: Vec<Option<SubjectVersion>> = versions.into_iter().map(Some).collect();
    let mut is_visited = vec![false; waiting.len()];
    let mut sorted = Vec::with_capacity(waiting.len());
    // An index comes up twice: to push what it references, and again to take its place.
    let mut stack: Vec<(usize, bool)> = (0..waiting.len()).rev().map(|index| (index, false)).collect();
    while let Some((index, is_ready)) = stack.pop() {
        if is_ready {
            sorted.extend(waiting[index].take());
        } else if !std::mem::replace(&mut is_visited[index], true) {
            stack.push((index, true));
            let referenced = waiting[index].iter().flat_map(referenced_keys);
            stack.extend(referenced.filter_map(|key| Some((*index_of.get(&key)?, false))));
        }
    }
    sorted
}

fn referenced_keys(version: &SubjectVersion) -> impl Iterator<Item = VersionKey> {
    version.schema.references.iter().map(|reference| VersionKey { subject: reference.subject.clone(), version: reference.version })
}

fn wrong_answer() -> SchemaError {
    ClientError::Protocol { at: "the schema registry".to_owned(), why: "the answer does not fit the request".to_owned() }.into()
}

/// Most versions in one request of an import. The node parses each before it answers.
const IMPORT_VERSIONS_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_comes_after_those_that_it_references() {
        let version = |subject: &str, needs: &[&str]| {
            let mut version = SubjectVersion { subject: subject.to_owned(), version: 1, ..SubjectVersion::default() };
            let reference = |subject: &&str| Reference { name: "n".to_owned(), subject: (*subject).to_owned(), version: 1 };
            version.schema.references = needs.iter().map(reference).collect();
            version
        };
        let versions =
            vec![version("a", &["c", "missing"]), version("b", &[]), version("c", &["d"]), version("d", &[]), version("e", &["e"])];
        let subjects: Vec<String> = references_first(versions).into_iter().map(|version| version.subject).collect();
        assert_eq!(subjects, ["d", "c", "a", "b", "e"]);
    }
}
