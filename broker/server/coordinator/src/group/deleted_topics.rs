//! Removes the offsets of deleted topics, and never one of a topic that has taken the name or the id since.
//!
//! Offsets carry a topic id, but their records are keyed by name, so a tombstone takes every offset of its key: the committed one, those
//! of open transactions, and those in flight. A key that also has an offset of the successor is left until its transactions and writes
//! have ended. Meanwhile OffsetFetch hides the offset of the deleted topic.

use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_wire::TopicId;

use super::admin::{append_in_parts, tombstone};
use super::write::{PendingWrite, Removal};
use super::{Action, Context, DeletedTopic, GroupCoordinator, Slot, SlotState, Timer};
use crate::Now;
use crate::cluster::Cluster;
use crate::group::record::{OffsetValue, Record};

/// Wait before another attempt to remove the offsets of a deleted topic, milliseconds.
const REMOVAL_RETRY_MS: i64 = 10_000;

/// A deleted topic whose offsets have to go.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Deletion {
    pub(super) topic: DeletedTopic,
    /// Wall clock at which this coordinator learned of it; `None` if an earlier coordinator did.
    pub(super) seen_ms: Option<i64>,
}

impl Deletion {
    /// Whether an offset under the topic's name is provably one of the deleted topic.
    fn covers(&self, value: &OffsetValue, cluster: &Cluster) -> bool {
        let has_successor = match value.topic_id {
            // Commits with a retention of their own store no id.
            TopicId::ZERO => cluster.topic(&self.topic.name).is_some(),
            // A restore or a migration can bring an id back.
            id if id == self.topic.id => cluster.name(id).is_some(),
            _ => return false,
        };
        !has_successor || self.seen_ms.is_some_and(|seen_ms| value.commit_timestamp_ms < seen_ms)
    }
}

/// The key of an offset's records.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key<'a> {
    group: &'a str,
    topic: &'a str,
    partition: i32,
}

/// What a tombstone of one key would remove.
#[derive(Default)]
struct Found {
    of_deleted: bool,
    of_successor: bool,
}

impl GroupCoordinator {
    /// Removes the offsets of deleted topics in this partition, and moves those of renamed ones.
    /// While the partition is being loaded, the topics are remembered.
    pub(super) fn topics_deleted(&mut self, partition: i32, topics: &[DeletedTopic], now: Now) -> Vec<Action> {
        let Some((slot, mut ctx)) = self.open(partition, now) else { return Vec::new() };
        let deletions = topics.iter().map(|topic| Deletion { topic: topic.clone(), seen_ms: Some(now.wall_ms) });
        match slot.state {
            SlotState::Loaded => {
                slot.forget_topics(&mut ctx, deletions.collect());
                slot.follow_renamed(&mut ctx);
            }
            SlotState::Loading | SlotState::Unreadable => slot.deleted_topics.extend(deletions),
            SlotState::Elsewhere => {}
        }
        ctx.actions
    }
}

impl Slot {
    /// Writes tombstones for the offsets of deleted topics, including commits in flight.
    pub(super) fn forget_topics(&mut self, ctx: &mut Context<'_>, topics: Rc<[Deletion]>) {
        if topics.is_empty() {
            return;
        }
        let mut tombstones: BTreeMap<String, Vec<Record>> = BTreeMap::new();
        let mut must_return = false;
        for (key, found) in self.keys_under_names(ctx, &topics).into_iter().filter(|(_, found)| found.of_deleted) {
            if found.of_successor {
                must_return = true;
            } else {
                tombstones.entry(key.group.to_owned()).or_default().push(tombstone(key.group, key.topic, key.partition));
            }
        }
        if ctx.writes.len() + tombstones.len() > ctx.config.max_pending_writes {
            tracing::warn!(topics = topics.len(), "too many writes wait; offsets of deleted topics are removed later");
            return self.forget_later(ctx, topics.iter().cloned());
        }
        for records in tombstones.into_values() {
            append_in_parts(ctx, records, PendingWrite::Offsets(Removal { topics: topics.clone(), parts: Rc::default() }));
        }
        if must_return {
            self.forget_later(ctx, topics.iter().cloned());
        }
    }

    /// Every key with the name of one of these topics, and whose offsets it has.
    fn keys_under_names<'a>(&'a self, ctx: &'a Context<'_>, topics: &[Deletion]) -> BTreeMap<Key<'a>, Found> {
        let mut by_name: BTreeMap<&str, Vec<&Deletion>> = BTreeMap::new();
        for deletion in topics {
            by_name.entry(&deletion.topic.name).or_default().push(deletion);
        }
        let mut keys: BTreeMap<Key<'a>, Found> = BTreeMap::new();
        let mut note = |key: Key<'a>, value: &OffsetValue| {
            let Some(deletions) = by_name.get(key.topic) else { return };
            let found = keys.entry(key).or_default();
            if deletions.iter().any(|deletion| deletion.covers(value, ctx.cluster)) {
                found.of_deleted = true;
            } else {
                found.of_successor = true;
            }
        };
        for (group, by_topic) in &self.image.offsets {
            for (topic, partitions) in by_topic.iter().filter(|(topic, _)| by_name.contains_key(topic.as_str())) {
                partitions.iter().for_each(|(partition, value)| note(Key { group, topic, partition: *partition }, value));
            }
        }
        for group in self.image.pending.groups() {
            self.image.pending.of(group).for_each(|(topic, partition, value)| note(Key { group, topic, partition }, value));
        }
        for record in ctx.writes.records_of_partition(ctx.partition) {
            if let Record::Offset { group, topic, partition, value: Some(value) } = record {
                note(Key { group, topic, partition: *partition }, value);
            }
        }
        keys
    }

    /// Schedules another attempt to remove the offsets of these topics.
    pub(super) fn forget_later(&mut self, ctx: &mut Context<'_>, topics: impl Iterator<Item = Deletion>) {
        let known = self.deleted_topics.len();
        self.deleted_topics.extend(topics);
        // Only for the first failure; otherwise each failed write of a group would delay the attempt further.
        if known == 0 && !self.deleted_topics.is_empty() {
            look_again_soon(ctx);
        }
    }
}

/// Brings the next check of retention forward, which also removes and moves what is left.
pub(super) fn look_again_soon(ctx: &mut Context<'_>) {
    let after_ms = REMOVAL_RETRY_MS.min(ctx.config.retention_check_interval_ms);
    let at_ms = ctx.now.ticks_ms.saturating_add(after_ms);
    ctx.actions.push(Action::SetTimer { partition: ctx.partition, timer: Timer::Retention(ctx.partition), at_ms });
}
