//! The one driver of `backup restore` and `tier restore`: it creates closed topics, has them filled, and opens all of them at once.
//!
//! The progress is the ends of the closed logs, so a command that is run again goes on there.
//!
//! | file | owns |
//! |---|---|
//! | `estimate` | the disk space that the records need, and whether retention would delete them at once |
//! | `filler` | appending records and markers to the closed partitions |
//! | `retired_producers` | keeping the producers of several restores apart |

pub(crate) mod estimate;
pub(crate) mod filler;
mod retired_producers;

use coreline_client::Cluster;
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_text::visible::harmless;
use coreline_wire::ids::TopicId;
use coreline_wire::message::import::{Begin, ClosedTopic, Control, Producers};

use self::filler::Filler;
use crate::capacity::{self, Share};
use crate::defaults::{self, Change};
use crate::migrate::inheritance::REMEDY;
use crate::selection::Selection;
use crate::settings::{Defaults, Settings, Values};
use crate::{import, refusal, some_of, tiering, unfinished};

/// What both restores are asked for.
#[derive(Debug)]
pub struct Options {
    /// Which topics.
    pub selection: Selection,
    /// The name that the one chosen topic gets.
    pub name: Option<String>,
    /// Replicas of each partition.
    pub replicas: Option<i16>,
    /// Settings that replace those of the topics.
    pub configs: Vec<(String, String)>,
    /// Go on although retention will delete restored records at once.
    pub allow_expired: bool,
    /// Leave out the settings of tiered storage.
    pub keep_local: bool,
    /// Make an inherited value a topic's own where the cluster's default keeps less.
    pub pin_retention: bool,
    /// Go on even if more users can use the restored topics than the originals.
    pub no_acls: bool,
    /// Make all checks, and change nothing.
    pub dry_run: bool,
}

impl Options {
    /// The defaults that restored topics will inherit, and the changes for that. `coming` are those of their old cluster, unless this one
    /// has topics of its own. Changes nothing.
    pub(crate) fn defaults(&self, cluster: &mut Cluster, coming: Option<Values>) -> Result<(Defaults, Vec<Change>), Failure> {
        let mut defaults = Defaults::of(cluster)?;
        let (changes, refused) = coming.map(|wanted| defaults.expect(cluster, &wanted)).transpose()?.unwrap_or_default();
        refused.iter().for_each(|what| note!("warning: this cluster cannot have {}", harmless(what)));
        Ok((defaults, changes))
    }

    /// Makes those changes, after all checks.
    pub(crate) fn bring(&self, cluster: &mut Cluster, mut changes: Vec<Change>) -> Result<(), Failure> {
        let verb = if self.dry_run { "would" } else { "will" };
        changes.iter().for_each(|change| note!("{verb} {}, as the topics had it", harmless(&change.to_string())));
        let refused = if self.dry_run { Vec::new() } else { defaults::apply(cluster, &mut changes, false)? };
        refused.first().map_or(Ok(()), |what| Err(Failure::Failed(format!("this cluster cannot have {what}"))))
    }

    /// What a restored topic sets to behave as `wanted` says. It is refused if the copy would keep less, or if `original` is tiered and the
    /// copy would not be. There is no `original` once the restore has begun.
    pub(crate) fn settings(
        &self,
        cluster: &mut Cluster,
        defaults: &mut Defaults,
        name: &str,
        wanted: &Settings,
        original: Option<&Settings>,
    ) -> Result<Values, Failure> {
        let mut fitted = tiering::fit(defaults, cluster, wanted, self.keep_local)?;
        if let Some(why) = original.and_then(|original| tiering::obstacle(name, original, &fitted)) {
            return Err(refusal(why));
        }
        fitted.pin(|_| self.pin_retention || original.is_none());
        if let Some(why) = fitted.shortfall(&defaults.values) {
            return Err(refusal(format!("topic '{name}' would keep less than it did: {why}; {REMEDY}")));
        }
        fitted.unsupported.iter().for_each(|what| note!("warning: topic '{}' cannot have {}", harmless(name), harmless(what)));
        fitted.values.extend(self.configs.iter().cloned());
        Ok(fitted.values)
    }

    /// Deletes these topics of an unfinished restore, and returns their names.
    pub(crate) fn cancel<'a>(&self, cluster: &mut Cluster, topics: impl Iterator<Item = &'a ClosedTopic>) -> Result<Vec<String>, Failure> {
        let mut names = Vec::new();
        for topic in topics {
            if !self.dry_run {
                cluster.import_control(&Control::Cancel { run: topic.state.run, topics: vec![topic.id] })?;
            }
            names.push(topic.name.clone());
        }
        Ok(names)
    }
}

/// Fails if other topics have these names of restored ones.
pub(crate) fn check_names(taken: &[&String]) -> Result<(), Failure> {
    if taken.is_empty() {
        return Ok(());
    }
    Err(refusal(format!(
        "these topics exist already: {}; use --exclude, or --topic with --as, or stop their clients and delete them. With \
         auto.create.topics.enable, a client that still runs creates a deleted topic again",
        some_of(taken)
    )))
}

/// Fails unless the cluster can have the topics of these requests, each with this note.
pub(crate) fn check_capacity(cluster: &mut Cluster, requests: &[Begin], note: &str) -> Result<(), Failure> {
    let topics = requests.iter().flat_map(|request| request.topics.iter().map(|topic| (topic, request.source.len() + note.len())));
    let shares = topics.map(|(topic, text_bytes)| (topic.name.clone(), Share { partitions: topic.leader_epochs.len(), text_bytes }));
    capacity::check(cluster, shares.collect())
}

/// Creates the topics of these requests or takes them over, and opens them once `fill` has succeeded.
///
/// `fill` gets their ids in the order of the requests, and has about `total` bytes to copy.
pub(crate) fn carry_out<T>(
    cluster: &mut Cluster,
    requests: Vec<Begin>,
    total: u64,
    fill: impl FnOnce(&mut Filler<'_>, &[TopicId]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    const NEXT: &str = "the topics stay locked: the same command continues, and --cancel deletes them";
    interrupt::catch(cluster.stop())?;
    steps(cluster, requests, total, fill).map_err(|failure| unfinished(cluster.stop(), &failure, NEXT))
}

fn steps<T>(
    cluster: &mut Cluster,
    requests: Vec<Begin>,
    total: u64,
    fill: impl FnOnce(&mut Filler<'_>, &[TopicId]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let wanted: usize = requests.iter().map(|request| request.topics.len()).sum();
    let retires_producers = requests.iter().any(|request| request.producers == Producers::Retire);
    let (mut run, mut ids) = (None, Vec::new());
    for request in requests {
        let begun = import::begin(cluster, Begin { run, validate_only: false, ..request })?;
        run = Some(begun.run);
        ids.extend(begun.topics.iter().map(|topic| topic.id));
    }
    let Some(run) = run.filter(|_| ids.len() == wanted) else {
        return Err(Failure::Failed("the cluster has not created all topics".into()));
    };
    let filled = fill(&mut Filler::new(cluster, run, retires_producers, total), &ids)?;
    if !ids.is_empty() {
        cluster.import_control(&Control::Promote { run, topics: ids })?;
    }
    Ok(filled)
}
