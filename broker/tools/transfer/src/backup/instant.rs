//! `Instant`: the log ends and group offsets of a cluster at a moment when no transaction is ending.
//!
//! A transaction's markers reach its partitions one by one, and the logs do not tell which of them belong together. So the ends are read
//! between two listings of all transactions, and count only if none can have ended in between. Each transaction then has all its markers
//! below the ends and its offsets among those of the groups, or none of either. A busy cluster has no such moment by itself, so its
//! brokers are asked to hold up EndTxn meanwhile. Group offsets are read before the ends, and so lie at or below them.
//!
//! The offsets of all groups are read before that, and only those that transactions have changed are read again in the pause.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use coreline_client::metadata::{Topic, Topics};
use coreline_client::offsets::{EARLIEST, LATEST};
use coreline_client::transactions::Transaction;
use coreline_client::world;
use coreline_client::{ClientError, Cluster, Partition};
use coreline_wire::ErrorCode;
use coreline_wire::message::import::{Control, PAUSE_MS_MAX};
use uuid::Uuid;

use super::closed_topics;
use super::group_offsets::GroupOffsets;
use crate::groups::Groups;
use crate::topics::{self, log_ends};
use crate::{pause, some_of};

pub(crate) type Filter<'a> = &'a dyn Fn(&str) -> bool;

pub(crate) struct Instant {
    pub(crate) time_ms: i64,
    pub(super) nodes: usize,
    pub(crate) topics: Vec<Topic>,
    /// From the log start to the high watermark.
    pub(crate) offsets: BTreeMap<Partition, Range<i64>>,
    pub(crate) groups: Groups,
}

/// What is read before the moment, because it may take long.
struct Prelude<'a> {
    is_chosen: Filter<'a>,
    /// The ids that the names had before the offsets were read.
    ids: BTreeMap<String, Uuid>,
    importing: BTreeSet<String>,
    offsets: GroupOffsets,
    /// The offsets may not be those of the present topics.
    is_stale: bool,
}

impl Instant {
    /// With whole transactions. Topics that are being imported are left out.
    pub(crate) fn take(cluster: &mut Cluster, is_chosen: Filter<'_>) -> Result<Instant, ClientError> {
        let mut prelude = Prelude::read(cluster, is_chosen)?;
        let (mut ms, mut may_pause) = (PAUSE_MS_MAX / 8, cluster.can_import()?);
        let instant = cluster.retry(|cluster| {
            prelude.renew(cluster)?;
            let (coordinators, mut pauses) = (cluster.coordinator_epochs()?, BTreeMap::new());
            let mut attempt = || {
                if may_pause && !coordinators.is_empty() {
                    // Nobody is held up for a backup that is waiting for an election.
                    prelude.ends(cluster)?;
                    if prelude.offsets.follows_transactions() {
                        prelude.refresh(cluster)?;
                    }
                    may_pause = pause_commits(cluster, &coordinators, ms, &mut pauses)?;
                }
                between_listings(cluster, &mut prelude, may_pause && !pauses.is_empty())
            };
            let taken = attempt();
            let resumed =
                Vec::from_iter(pauses.into_iter().map(|(node, pause)| cluster.import_control_at(node, &Control::ResumeCommits { pause })));
            if let Some(error) = resumed.into_iter().find_map(Result::err) {
                ms = (2 * ms).min(PAUSE_MS_MAX);
                if error.is_retriable() && !prelude.offsets.follows_transactions() {
                    return Err(busy(&format!("{error}; with Read on topic __consumer_offsets, the pause need not cover all groups")));
                }
                return Err(error);
            }
            if cluster.coordinator_epochs()? == coordinators { taken } else { Err(busy("the coordinators keep moving")) }
        })?;
        Ok(Instant { groups: prelude.offsets.groups, ..instant })
    }

    /// Without regard to transactions.
    pub(super) fn read(cluster: &mut Cluster, is_chosen: Filter<'_>) -> Result<Instant, ClientError> {
        let mut prelude = Prelude::read(cluster, is_chosen)?;
        let instant = cluster.retry(|cluster| {
            prelude.renew(cluster)?;
            prelude.ends(cluster)
        })?;
        Ok(Instant { groups: prelude.offsets.groups, ..instant })
    }
}

impl<'a> Prelude<'a> {
    /// In this order, a shrink has either moved its group offsets before they are read, or gives its topic another id than `ids` has.
    fn read(cluster: &mut Cluster, is_chosen: Filter<'a>) -> Result<Prelude<'a>, ClientError> {
        let ids = topics::all(cluster)?.topics.into_iter().map(|topic| (topic.name, topic.id)).collect();
        let importing = match closed_topics::importing(cluster, is_chosen)? {
            Some(importing) => importing,
            // No leader names the end of a topic that is being filled.
            None => cluster.retry(|cluster| log_ends(cluster, is_chosen)).map(|_| BTreeSet::new())?,
        };
        let offsets = GroupOffsets::read(cluster, &|name| is_chosen(name) && !importing.contains(name))?;
        Ok(Prelude { is_chosen, ids, importing, offsets, is_stale: false })
    }

    fn renew(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        if self.is_stale {
            *self = Prelude::read(cluster, self.is_chosen)?;
        }
        Ok(())
    }

    fn refresh(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        self.offsets.refresh(cluster, &|name| (self.is_chosen)(name) && !self.importing.contains(name))
    }

    /// The instant without its groups.
    fn ends(&mut self, cluster: &mut Cluster) -> Result<Instant, ClientError> {
        let time_ms = coreline_reports::now_ms();
        let mut metadata = cluster.metadata(Topics::All)?;
        metadata.topics.retain(|topic| !topic.internal && (self.is_chosen)(&topic.name) && !self.importing.contains(&topic.name));
        for topic in &metadata.topics {
            ClientError::check(topic.error.code(), None, || format!("topic '{}'", topic.name))?;
            if is_replaced(topic, &self.ids) {
                self.is_stale = true;
                return Err(busy(&format!("topic '{}' keeps being replaced", topic.name)));
            }
        }
        let all = topics::partitions(&metadata.topics);
        let starts = cluster.offsets_at(&all, EARLIEST, false).map_err(retriable)?;
        let ends = cluster.offsets_at(&all, LATEST, false).map_err(retriable)?;
        let range = |p: &Partition| Some((p.clone(), starts.get(p)?.offset.min(ends.get(p)?.offset)..ends.get(p)?.offset));
        let offsets = all.iter().map(range).collect::<Option<_>>().ok_or_else(|| busy("a leader has left out a partition"))?;
        Ok(Instant { time_ms, nodes: metadata.brokers.len(), topics: metadata.topics, offsets, groups: Groups::new() })
    }
}

/// Whether the topic has come with a past since its name had one of these ids: by a shrink, or by an import, which raises leader epochs.
fn is_replaced(topic: &Topic, ids: &BTreeMap<String, Uuid>) -> bool {
    match ids.get(&topic.name) {
        Some(id) => *id != topic.id,
        None => topic.partitions.iter().any(|partition| partition.leader_epoch > 0),
    }
}

/// False if the user or a node is not able to.
fn pause_commits(
    cluster: &mut Cluster,
    coordinators: &BTreeMap<i32, (i32, i32)>,
    ms: u32,
    pauses: &mut BTreeMap<i32, u64>,
) -> Result<bool, ClientError> {
    for node in coordinators.values().map(|(node, _)| *node).collect::<BTreeSet<_>>() {
        match cluster.import_control_at(node, &Control::PauseCommits { ms }) {
            Ok(answer) => _ = pauses.insert(node, answer.run),
            Err(ClientError::Unsupported { .. } | ClientError::Kafka { code: ErrorCode::ClusterAuthorizationFailed, .. }) => {
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

/// The instant without its groups, which `prelude` then has.
fn between_listings(cluster: &mut Cluster, prelude: &mut Prelude<'_>, is_paused: bool) -> Result<Instant, ClientError> {
    let unquiet = |id: &str| {
        let advice = if is_paused { "" } else { "; pausing commits takes Alter on the cluster, and all nodes upgraded" };
        busy(&format!("those of '{id}' keep ending{advice}"))
    };
    // Commits that are under way get time to finish. A transaction is known by the millisecond of its start, which must have passed too.
    let (mut before, mut waits) = (cluster.transactions(|_| true)?, [2, 4, 8, 16, 32, 64, 128, 256].into_iter());
    while let Some(ms) = waits.next().filter(|_| !before.is_empty()) {
        pause(Duration::from_millis(ms));
        let earlier = std::mem::replace(&mut before, cluster.transactions(|_| true)?);
        match may_have_ended(&earlier, &before, is_paused) {
            None => break,
            Some(id) if waits.len() == 0 || !is_paused => return Err(unquiet(id)),
            Some(_) => {}
        }
    }
    prelude.refresh(cluster)?;
    let instant = prelude.ends(cluster)?;
    may_have_ended(&before, &cluster.transactions(|_| true)?, is_paused).map_or(Ok(instant), |id| Err(unquiet(id)))
}

/// A transactional id that may have had markers written between two sorted listings. In a pause, none that begins can commit.
fn may_have_ended<'a>(before: &[Transaction], after: &'a [Transaction], is_paused: bool) -> Option<&'a str> {
    all_that_may_have_ended(before, after, is_paused).first().copied()
}

/// All such ids.
pub(crate) fn all_that_may_have_ended<'a>(before: &[Transaction], after: &'a [Transaction], is_paused: bool) -> Vec<&'a str> {
    let key = |it: &Transaction| (it.producer_id, it.producer_epoch, it.last_started_ms, it.started_ms);
    let has_ended = |now: &&Transaction| match before.binary_search_by(|it| it.id.cmp(&now.id)).map(|at| &before[at]) {
        _ if now.state == "PrepareCommit" => true,
        Ok(was) if was.started_ms.is_some() || !is_paused => key(was) != key(now),
        _ => !is_paused,
    };
    after.iter().filter(has_ended).map(|it| it.id.as_str()).collect()
}

/// Waits until the leaders' logs, as they are now, can be read to their ends. `acks=1` acknowledges records above the high watermark.
pub(super) fn await_replication(cluster: &mut Cluster, is_wanted: Filter<'_>) -> Result<(), ClientError> {
    let mut ends = cluster.retry(|cluster| log_ends(cluster, is_wanted))?;
    let deadline = world::now() + cluster.timeout();
    while !ends.is_empty() && world::now() < deadline {
        match cluster.offsets_at(&Vec::from_iter(ends.keys().cloned()), LATEST, false) {
            Ok(readable) => ends.retain(|partition, end| readable.get(partition).is_some_and(|at| at.offset < *end)),
            Err(ClientError::NoTopic { topic }) => ends.retain(|partition, _| partition.0 != topic),
            Err(error) => return Err(error),
        }
        pause(Duration::from_millis(if ends.is_empty() { 0 } else { 50 }));
    }
    if !ends.is_empty() {
        let names = Vec::from_iter(ends.keys().map(|(topic, index)| format!("{topic}-{index}")));
        note!("warning: {} have too few replicas in sync; the backup lacks their newest acks=1 records", some_of(&names));
    }
    Ok(())
}

/// The next listing has no topic that was deleted meanwhile.
fn retriable(error: ClientError) -> ClientError {
    if matches!(error, ClientError::NoTopic { .. }) { busy(&error.to_string()) } else { error }
}

fn busy(why: &str) -> ClientError {
    ClientError::kafka(ErrorCode::RequestTimedOut.code(), Some(why), "found no moment at which all transactions are whole".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coreline_client::metadata::TopicPartition;

    #[test]
    fn offsets_that_were_read_before_a_shrink_or_an_import_do_not_count() {
        let topic = |name: &str, id, leader_epoch| {
            let partition = TopicPartition { index: 0, leader: 1, leader_epoch, replicas: vec![1], in_sync: vec![1], offline: Vec::new() };
            Topic { name: name.into(), id: Uuid::from_u128(id), internal: false, error: ErrorCode::None, partitions: vec![partition] }
        };
        let ids = [("jobs".to_owned(), Uuid::from_u128(7))].into();
        assert!(!is_replaced(&topic("jobs", 7, 3), &ids));
        assert!(is_replaced(&topic("jobs", 8, 1003), &ids));
        assert!(!is_replaced(&topic("created", 9, 0), &ids));
        assert!(is_replaced(&topic("restored", 9, 1000), &ids));
    }

    #[test]
    fn only_listings_between_which_nothing_can_have_committed_agree() {
        let listing = |(state, start): (&str, i64)| {
            let started_ms = (!state.starts_with("Complete")).then_some(start);
            let (id, state, partitions) = ("a".into(), state.to_owned(), Vec::new());
            [Transaction {
                id,
                state,
                coordinator: 1,
                producer_id: 1,
                producer_epoch: 0,
                timeout_ms: 1,
                started_ms,
                last_started_ms: start,
                partitions,
            }]
        };
        for (before, after, agree) in [
            (("Ongoing", 1), ("Ongoing", 1), [true, true]),
            (("CompleteCommit", 1), ("CompleteCommit", 1), [true, true]),
            (("CompleteCommit", 1), ("Ongoing", 5), [false, true]),
            (("Ongoing", 1), ("Ongoing", 5), [false, false]),
            (("Ongoing", 1), ("CompleteCommit", 1), [false, false]),
            (("PrepareCommit", 1), ("PrepareCommit", 1), [false, false]),
            (("PrepareCommit", 1), ("CompleteCommit", 1), [false, false]),
        ] {
            let found = [false, true].map(|is_paused| may_have_ended(&listing(before), &listing(after), is_paused).is_none());
            assert_eq!(found, agree, "{before:?} {after:?}");
        }
        assert!(may_have_ended(&[], &listing(("CompleteCommit", 1)), false).is_some());
    }
}
