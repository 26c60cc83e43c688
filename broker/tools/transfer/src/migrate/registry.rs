//! The source's schema registry, followed like its topics: that of `--from-registry`, or for a standby the source's own.
//!
//! Hard deletes are not followed, because copied records may still carry those ids.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_client::schemas::{SchemaError, references_first};
use coreline_client::world;
use coreline_client::{Cluster, Stop};
use coreline_http::Registry;
use coreline_registry::{Code, Mode, Status, Version};
use coreline_reports::pattern::Pattern;
use coreline_reports::schema::contents::Contents;
use coreline_text::visible::harmless;

use super::Options;
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::schemas::copy::RegistryCopy;
use crate::schemas::plan::version_name;
use crate::schemas::{NO_REGISTRY, rest_source};

const SKIP: &str = "--skip-schema";

/// A source's own registry is read after this time even if it has no new schema, for its deletions and settings.
const READ_EVERY: Duration = Duration::from_secs(10);

enum Origin {
    Rest(Arc<Registry>),
    /// With its status at the last read, and the time of that.
    Cluster(Box<Cluster>, Option<(Status, Instant)>),
}

pub(crate) struct Follower {
    origin: Origin,
    /// The versions that the source lacks are deleted, as a standby has to.
    is_exact: bool,
    skips: Vec<Pattern>,
    stop: Stop,
    /// What the source had at the last round.
    source: Contents,
    /// Whether the target has been given that.
    is_written: bool,
    /// Whether all of it could be copied.
    pub(crate) is_whole: bool,
    /// A large registry is read less often, so that the migration's other chores get their turns.
    due: Instant,
}

impl Follower {
    /// Neither reads the source nor changes anything. `None` without `--from-registry`.
    pub(crate) fn new(args: &Options, target: &mut Cluster, stop: &Stop) -> Outcome<Option<Follower>> {
        let has_schemas = target.serves_schemas().on_target()?;
        let Some(registry) = &args.from_registry else {
            let mut is_importing = || target.schemas().mode(None, true).is_ok_and(|mode| mode == Mode::Import);
            if args.cutover && has_schemas && is_importing() {
                return Err(Trouble::failed(
                    "nothing was changed, because the target's schema registry is in IMPORT mode and may lack schemas; \
                     add --from-registry, or finish `coreline schema import`",
                ));
            }
            return Ok(None);
        };
        if !has_schemas {
            return Err(Trouble::failed(NO_REGISTRY));
        }
        Ok(Some(Follower::of(Origin::Rest(Arc::clone(registry)), Pattern::parse_all(&args.skip_schema, false)?, stop)))
    }

    /// `None` if the source has no registry.
    pub(crate) fn for_standby(args: &Options, clusters: &mut Clusters) -> Outcome<Option<Follower>> {
        let origin = match &args.from_registry {
            Some(registry) => Origin::Rest(Arc::clone(registry)),
            None if clusters.source.has_schemas().on_source()? => Origin::Cluster(Box::new(clusters.source.sibling()), None),
            None => return Ok(None),
        };
        Ok(Some(Follower { is_exact: true, ..Follower::of(origin, Vec::new(), &clusters.from.stop) }))
    }

    fn of(origin: Origin, skips: Vec<Pattern>, stop: &Stop) -> Follower {
        let (stop, source, due) = (stop.clone(), Contents::default(), world::now());
        Follower { origin, is_exact: false, skips, stop, source, is_written: false, is_whole: true, due }
    }

    /// Changes nothing. A command that is meant to end fails here if it would fail after all its work.
    pub(crate) fn check(&mut self, args: &Options, target: &mut Cluster) -> Outcome<()> {
        self.source = self.read(true)?;
        let mut copy = RegistryCopy::prepare(target, &self.source, &self.skips).map_err(of_target)?;
        copy.validate(target).map_err(of_target)?;
        let is_refused = !copy.plan.problems.is_empty() && (args.once || args.cutover || args.dry_run);
        if args.dry_run || is_refused {
            copy.remarks(SKIP).iter().for_each(|remark| note!("{remark}"));
        }
        let (has, lacks) = (self.source.versions.len(), copy.plan.versions.len());
        if let Origin::Rest(registry) = &self.origin {
            note!("the registry at {registry} has {has} versions, of which the target lacks {lacks}");
        }
        if is_refused { Err(Trouble::failed("nothing was changed")) } else { Ok(()) }
    }

    pub(crate) fn is_due(&self) -> bool {
        self.due <= world::now()
    }

    /// Copies what is new, and returns what the operator should know. With `afresh` it also notices a version that was replaced.
    pub(crate) fn sync(&mut self, target: &mut Cluster, afresh: bool) -> Outcome<Vec<String>> {
        let began = world::now();
        let read = self.read(afresh);
        self.due = world::now() + (world::since(began) * 4).min(Duration::from_secs(120));
        let source = read?;
        if self.is_written && self.is_whole && source == self.source && !afresh {
            return Ok(Vec::new());
        }
        self.source = source;
        self.is_written = false;
        // A registry without any schema is that of a source that was founded anew, or has nothing to be like.
        if self.is_exact && !self.source.versions.is_empty() {
            remove_surplus(target, &self.source).map_err(of_target)?;
        }
        let mut copy = RegistryCopy::prepare(target, &self.source, &self.skips).map_err(of_target)?;
        copy.write(target).map_err(of_target)?;
        self.is_written = true;
        self.is_whole = copy.plan.problems.is_empty();
        Ok(copy.remarks(SKIP))
    }

    /// Lets the target register schemas, with ids far above the source's.
    pub(crate) fn end(&self, target: &mut Cluster) -> Outcome<()> {
        self.end_with(target, Mode::ReadWrite)
    }

    pub(crate) fn end_with(&self, target: &mut Cluster, mode: Mode) -> Outcome<()> {
        let copy = RegistryCopy::prepare(target, &self.source, &self.skips).map_err(of_target)?;
        copy.end(target, mode).map(drop).map_err(of_target)
    }

    /// For a migration that has no topics left to copy, or whose source is lost. The registry of a lost cluster may still answer.
    pub(crate) fn finish_alone(&mut self, target: &mut Cluster, is_source_lost: bool) -> Outcome<()> {
        let is_importing = target.schemas().mode(None, true).map_err(of_target)? == Mode::Import;
        match self.sync(target, true) {
            Ok(remarks) => remarks.iter().for_each(|remark| note!("{remark}")),
            Err(Trouble::Passing(why)) if is_source_lost || !is_importing => {
                note!("{}; the target keeps the schemas that it has", harmless(&why));
                return if is_importing { self.end(target) } else { Ok(()) };
            }
            Err(trouble) => return Err(trouble),
        }
        if !self.is_whole {
            return Err(Trouble::failed("the copy of the schema registry is incomplete for the reasons above"));
        }
        self.end(target)
    }

    /// Fails unless the target has all that the source has. The modes of subjects come only with the cutover.
    pub(crate) fn verify(&mut self, target: &mut Cluster) -> Outcome<()> {
        let mut source = self.read(true)?;
        if target.schemas().mode(None, true).map_err(of_target)? == Mode::Import {
            source.settings.iter_mut().for_each(|settings| settings.mode = None);
        }
        let mut copy = RegistryCopy::prepare(target, &source, &self.skips).map_err(of_target)?;
        copy.validate(target).map_err(of_target)?;
        let differences = copy.differences();
        differences.iter().take(50).for_each(|difference| note!("{}", harmless(difference)));
        if differences.is_empty() { Ok(()) } else { Err(Trouble::failed("the target's schema registry lacks part of the source's")) }
    }

    fn read(&mut self, afresh: bool) -> Outcome<Contents> {
        let (cluster, last) = match &mut self.origin {
            Origin::Cluster(cluster, last) => (cluster, last),
            Origin::Rest(registry) => {
                let known = if afresh { &[][..] } else { &self.source.versions };
                let read = rest_source::read(registry, known, &self.stop);
                return read
                    .map_err(|error| if error.is_passing() { Trouble::Passing(error.message) } else { Trouble::failed(error.message) });
            }
        };
        let of_source = |error: SchemaError| Trouble::Passing(format!("source: cannot read the schemas: {error}"));
        let status = cluster.schemas().status().map_err(of_source)?;
        if !afresh && last.as_ref().is_some_and(|(known, at)| *known == status && world::since(*at) < READ_EVERY) {
            return Ok(self.source.clone());
        }
        let contents = Contents::of(cluster.schemas().dump().map_err(of_source)?);
        *last = Some((status, world::now()));
        Ok(contents)
    }
}

/// The subjects in which a standby would delete a version.
pub(crate) fn surplus_subjects(args: &Options, clusters: &mut Clusters) -> Outcome<Vec<String>> {
    let follower = if clusters.target.has_schemas().on_target()? { Follower::for_standby(args, clusters)? } else { None };
    let Some(mut follower) = follower else { return Ok(Vec::new()) };
    let present = clusters.target.schemas().dump().map_err(of_target)?.versions;
    let source = if present.is_empty() { Contents::default() } else { follower.read(true)? };
    let ids = BTreeMap::from_iter(source.versions.iter().map(|version| (version.key(), version.id)));
    Ok(present.iter().filter(|own| !own.is_deleted && ids.get(&own.key()) != Some(&own.id)).map(|own| own.subject.to_string()).collect())
}

/// Soft-deletes the versions that the source lacks, since records may carry their ids. One whose number the source has given to another
/// schema has to go for good.
fn remove_surplus(target: &mut Cluster, source: &Contents) -> Result<(), SchemaError> {
    let ids = BTreeMap::from_iter(source.versions.iter().map(|version| (version.key(), version.id)));
    let dump = target.schemas().dump()?;
    let surplus =
        dump.versions.into_iter().filter(|version| dump.status.mode == Mode::Import && ids.get(&version.key()) != Some(&version.id));
    for version in references_first(surplus.collect()).iter().rev() {
        let number = Version::Number(version.version);
        let (name, id) = (version_name(&version.subject, version.version), version.id);
        if !version.is_deleted {
            note!("{}", harmless(&format!("deleting {name}, which the source lacks; here it was id {id}: {}", version.schema.text)));
            target.schemas().delete_version(&version.subject, number, false)?;
        }
        if ids.contains_key(&version.key()) {
            note!("{}", harmless(&format!("{name} is another schema on the source; here it was id {id}: {}", version.schema.text)));
            target.schemas().delete_version(&version.subject, number, true)?;
        }
    }
    Ok(())
}

pub(crate) fn of_target(error: SchemaError) -> Trouble {
    match error {
        SchemaError::Client(error) => Trouble::of(error, |why| format!("target: {why}")),
        SchemaError::Refused(refusal) if refusal.code == Code::Unavailable => Trouble::Passing(format!("target: {refusal}")),
        SchemaError::Refused(refusal) => Trouble::failed(format!("target: {refusal}")),
    }
}
