//! The schema registry in a backup. It is read after the records, so that it has every id that they carry, and restored before them.

use coreline_client::Cluster;
use coreline_client::schemas::{Dump, references_first};
use coreline_registry::{Code, Deleted, Listing, Mode};
use coreline_reports::failure::Failure;
use coreline_reports::schema::contents::Contents;
use coreline_text::visible::harmless;
use serde_json::Value;

use super::manifest::Manifest;
use crate::refusal;
use crate::schemas::copy::RegistryCopy;
use crate::schemas::{NO_REGISTRY, failure};

/// `None` if the cluster has no registry, or has never used it.
pub(super) fn read(cluster: &mut Cluster) -> Result<Option<Value>, Failure> {
    if !cluster.serves_schemas()? {
        return Ok(None);
    }
    let mut schemas = cluster.schemas();
    let dump = match schemas.dump() {
        // A user who may back up some topics needs no right to the others.
        Err(error) if error.code() == Some(Code::Forbidden) => {
            note!("warning: the backup has only the schemas of the subjects that this user may describe, and no settings of the registry");
            let versions = schemas.list(&Listing { deleted: Deleted::Included, ..Listing::default() }, 0, usize::MAX).map_err(failure)?;
            // The records may carry the ids of hidden schemas, which a restored registry must not give out.
            Dump { versions: references_first(versions), status: schemas.status().map_err(failure)?, ..Dump::default() }
        }
        dump => dump.map_err(|error| Failure::Failed(format!("cannot read the schemas: {error}")))?,
    };
    Ok(Some(Contents::of(dump)).filter(|contents| !contents.is_empty()).map(|contents| contents.to_json()))
}

/// The schemas of a backup, checked against the cluster's.
pub(super) struct Restore {
    copy: RegistryCopy<'static>,
    mode: Mode,
}

impl Restore {
    /// Changes nothing. `None` if the backup has no schemas.
    pub(super) fn check(cluster: &mut Cluster, manifest: &Manifest, is_own_cluster: bool) -> Result<Option<Restore>, Failure> {
        let Some(json) = &manifest.schemas else { return Ok(None) };
        let refused = |why: &str| refusal(format!("the backup's schemas cannot be restored: {why}; --no-schemas leaves them out"));
        let contents = Contents::from_json(json).map_err(|why| refused(&why))?;
        if !cluster.has_schemas()? {
            return Err(refused(NO_REGISTRY));
        }
        let mut copy = RegistryCopy::prepare(cluster, &contents, &[]).map_err(|error| refused(&error.to_string()))?;
        if !copy.plan.is_takeover {
            let present = cluster.schemas().dump().map_err(failure)?.versions;
            let states: std::collections::BTreeMap<_, _> = present.iter().map(|version| (version.key(), version.is_deleted)).collect();
            for version in &mut copy.plan.versions {
                // What the backup's own cluster lacks was deleted on purpose. Its id must resolve, but it must not be listed again.
                version.is_deleted = states.get(&version.key()).copied().unwrap_or(version.is_deleted || is_own_cluster);
            }
            copy.plan.settings.retain(|_| !is_own_cluster);
        }
        copy.validate(cluster).map_err(|error| refused(&error.to_string()))?;
        if !copy.plan.problems.is_empty() {
            copy.plan.problems.iter().take(20).for_each(|problem| note!("{}: {}", harmless(&problem.name), harmless(&problem.why)));
            return Err(refused("their ids or versions mean something else here, so records would be misread"));
        }
        let global = contents.settings.iter().find(|settings| settings.subject.is_none());
        Ok(Some(Restore { copy, mode: global.and_then(|settings| settings.mode).unwrap_or_default() }))
    }

    /// How many versions the cluster lacks.
    pub(super) fn count(&self) -> usize {
        self.copy.plan.versions.len()
    }

    pub(super) fn write(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        let failed = |why: String| Failure::Failed(format!("cannot restore the schemas: {why}; the same command continues"));
        self.copy.write(cluster).map_err(|error| failed(error.to_string()))?;
        // Somebody has registered a schema since the check.
        if let Some(problem) = self.copy.plan.problems.first() {
            return Err(failed(format!("{}: {}", problem.name, problem.why)));
        }
        self.copy.end(cluster, self.mode).map(drop).map_err(|error| failed(error.to_string()))
    }
}
