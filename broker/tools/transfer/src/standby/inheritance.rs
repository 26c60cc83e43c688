//! Makes the defaults that a standby's topics inherit those of its source, and names the other settings in which the sites differ.

use std::collections::BTreeSet;

use coreline_client::configs::{self, ConfigRow, Resource};
use coreline_client::metadata::Topics;
use coreline_client::{ClientError, Cluster};
use coreline_reports::rights::MODE_KEY;
use coreline_text::visible::harmless;

use super::following::{Following, Seen};
use crate::copy::clusters::Clusters;
use crate::copy::trouble::{OnSide, Outcome, Trouble};
use crate::defaults::{self, Change, keys};
use crate::rules::is_withheld;
use crate::settings::{self, Defaults, Values};
use crate::topics;

/// Topics that are asked for what they inherit, where the source does not tell the settings of its brokers.
const SAMPLES_MAX: usize = 50;
/// What a site may have from its files, and what its clients would miss on the other one.
const NOT_FOLLOWED: [&str; 11] = [
    "latency.objective.ms",
    "replica.slow.return.ms",
    "min.insync.racks",
    "leader.racks",
    "balance.mode",
    "auto.create.topics.enable",
    "delete.topic.enable",
    "num.partitions",
    "offsets.retention.minutes",
    "producer.id.expiration.ms",
    "transaction.max.timeout.ms",
];

/// What a command remembers of the defaults.
#[derive(Default)]
pub(super) struct Inheritance {
    /// The digests of both sites, and the numbers of replicas that topics have.
    seen: Seen<([u64; 2], Vec<usize>)>,
    /// The standby is known to keep all that its source keeps.
    keeps_all: bool,
}

impl Following<'_> {
    /// Fails if the standby could still keep less than its source.
    pub(super) fn follow_defaults(&mut self) -> Outcome<()> {
        let all = self.survey.source.topics.iter().chain(&self.survey.target.topics).filter(|topic| !topic.internal);
        let replicas = Vec::from_iter(BTreeSet::from_iter(all.map(topics::replicas)));
        let digests = self.digests().map(|both| (both.map(|digest| digest.defaults), replicas.clone()));
        if self.inheritance.seen.is_due(&digests) {
            self.inheritance.keeps_all = false;
            self.copy_defaults(&replicas)?;
            self.inheritance.keeps_all = true;
            self.inheritance.seen.note(digests);
        }
        Ok(())
    }

    /// The same whatever the digests say.
    pub(super) fn follow_defaults_now(&mut self) -> Outcome<()> {
        self.inheritance.seen = Seen::default();
        self.follow_defaults()
    }

    /// Whether the standby may compact.
    pub(super) fn keeps_all(&self) -> bool {
        self.inheritance.keeps_all && self.copy.shortfall().is_none()
    }

    fn copy_defaults(&mut self, replicas: &[usize]) -> Outcome<()> {
        let (is_coreline, names) = (self.is_coreline, self.survey.names());
        let wanted = self.copy.clusters.briefly(|clusters| of_source(&mut clusters.source, is_coreline, &names)).on_source()?;
        let nodes = defaults::of_target(&mut self.copy.clusters.target).on_target()?;
        let (lower, others): (Vec<_>, Vec<_>) = nodes.to_follow(&wanted, replicas).into_iter().partition(|change| nodes.keeps_less(change));
        let mut made = self.change_defaults(others)?;
        if !lower.is_empty() {
            // The source may have given a topic a value of its own in order to spare it.
            self.copy.sync_settings(&self.copy.survey.names())?;
            made.extend(self.change_defaults(lower)?);
        }
        nodes
            .shortfall(&wanted, &made)
            .map_or(Ok(()), |why| Err(Trouble::failed(format!("the standby would keep less than its source: {why}"))))
    }

    /// Returns the changes that the standby has taken.
    fn change_defaults(&mut self, mut changes: Vec<Change>) -> Outcome<Vec<Change>> {
        if !changes.is_empty() {
            self.confirm()?;
            let refused = defaults::apply(&mut self.copy.clusters.target, &mut changes, false).on_target()?;
            refused.into_iter().for_each(|what| self.copy.say_once(format!("not supported by the target: {what}")));
        }
        for change in &changes {
            self.copy.meter.end();
            note!("as on the source: {}", harmless(&change.to_string()));
        }
        Ok(changes)
    }
}

fn of_source(source: &mut Cluster, is_coreline: bool, names: &[String]) -> Result<Values, ClientError> {
    let mut wanted = defaults::of_source(source)?;
    if wanted.is_empty() {
        return Ok(defaults::of_topics(settings::read(source, &names[..names.len().min(SAMPLES_MAX)])?.values()));
    }
    // In a Coreline, a node that is down may be the one that keeps most. Only the settings of a topic show that.
    match is_coreline.then(|| Defaults::of(source)) {
        Some(Ok(mut of_topic)) => {
            of_topic.values.retain(|name, _| wanted.contains_key(name));
            keys::widen(&mut wanted, &of_topic.values);
        }
        Some(Err(error)) if error.is_retriable() => return Err(error),
        // The user need not be allowed to create topics. Then the check of each topic holds the copy up.
        Some(Err(_)) | None => {}
    }
    Ok(wanted)
}

/// A warning if the live site has settings for the whole cluster that are not followed, and that the standby lacks.
pub(super) fn differences(clusters: &mut Clusters) -> Outcome<Option<String>> {
    let (theirs, ours) = (of_a_node(&mut clusters.source).on_source()?, of_a_node(&mut clusters.target).on_target()?);
    let lacking = lacking(&theirs, &ours);
    let next = "set them here with `coreline config set broker all`, or in the nodes' files";
    Ok((!lacking.is_empty()).then(|| format!("warning: this cluster lacks settings of the live site: {}; {next}", lacking.join(", "))))
}

fn of_a_node(cluster: &mut Cluster) -> Result<Vec<ConfigRow>, ClientError> {
    let node = cluster.retry(|cluster| cluster.metadata(Topics::None))?.brokers.first().map(|broker| broker.id);
    match configs::describe(cluster, &node.map_or(Resource::Brokers, Resource::Broker), None) {
        Err(error) if is_withheld(&error) => Ok(Vec::new()),
        rows => rows,
    }
}

fn lacking(theirs: &[ConfigRow], ours: &[ConfigRow]) -> Vec<String> {
    let is_meant = |row: &&ConfigRow| match NOT_FOLLOWED.contains(&row.name.as_str()) {
        true => row.source != "default",
        false => row.source == "brokers" && !row.read_only && row.name != MODE_KEY && keys::of_brokers(&row.name).is_none(),
    };
    let is_lacking = |row: &&ConfigRow| !ours.iter().any(|own| (&own.name, &own.value) == (&row.name, &row.value));
    theirs.iter().filter(is_meant).filter(is_lacking).filter_map(|row| Some(format!("{}={}", row.name, row.value.as_ref()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_names_the_settings_that_are_neither_followed_nor_equal() {
        let row = |name: &str, value: &str, source| ConfigRow {
            name: name.into(),
            value: Some(value.into()),
            source,
            kind: "long",
            read_only: false,
            sensitive: false,
        };
        let theirs = [
            row("latency.objective.ms", "20", "file"),
            row("slow.request.ms", "5", "brokers"),
            row("num.partitions", "6", "file"),
            row("log.retention.ms", "9", "brokers"),
            row("log.dirs", "/data", "file"),
            row("balance.mode", "off", "default"),
        ];
        assert_eq!(lacking(&theirs, &[row("num.partitions", "6", "brokers")]), ["latency.objective.ms=20", "slow.request.ms=5"]);
    }
}
