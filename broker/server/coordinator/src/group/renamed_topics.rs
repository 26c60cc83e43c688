//! Lets offsets follow a topic to its hidden name when it is deleted, and to its name when it is brought back.
//!
//! Records of offsets are keyed by name, so a new topic with the old name would overwrite them. A move is a copy and a tombstone in one
//! write. It waits while a transaction has an offset for one of the two keys, because either record would void that offset. Until a slot
//! is known to have nothing left to move, a commit first moves the offsets of its group, and a fetch looks for them by topic id.

use std::collections::BTreeMap;

use coreline_metadata::deleted::is_hidden_name;

use super::admin::{append_in_parts, tombstone};
use super::write::{PendingWrite, Removal};
use super::{Context, Slot};
use crate::cluster::Cluster;
use crate::group::record::{OffsetValue, Record};

/// The offsets of one group, by topic and partition.
type Offsets = BTreeMap<String, BTreeMap<i32, OffsetValue>>;
/// Topic and partition.
type Key<'a> = (&'a str, i32);

/// The present name of the topic of an offset, if that is not the one that it is stored under.
fn new_name<'a>(cluster: &'a Cluster, stored_as: &str, value: &OffsetValue) -> Option<&'a str> {
    cluster.renamed(stored_as, value.topic_id, value.commit_timestamp_ms).map(|(name, _)| name)
}

/// Whether an offset that moves takes the place of the one that has its key.
fn replaces(moving: &OffsetValue, present: Option<&OffsetValue>) -> bool {
    let age = |value: &OffsetValue| (value.commit_timestamp_ms, value.offset);
    present.is_none_or(|present| present.topic_id != moving.topic_id || age(moving) > age(present))
}

/// The offset as it belongs under the present name of its topic, with that name.
fn moved<'a>(cluster: &'a Cluster, stored_as: &str, value: &OffsetValue) -> Option<(&'a str, OffsetValue)> {
    let (name, topic_id) = cluster.renamed(stored_as, value.topic_id, value.commit_timestamp_ms)?;
    Some((name, OffsetValue { topic_id, ..value.clone() }))
}

impl Slot {
    /// Moves the offsets of all groups, and looks again later if there were any.
    pub(super) fn follow_renamed(&mut self, ctx: &mut Context<'_>) {
        if !self.may_have_misplaced {
            return;
        }
        let cluster = ctx.cluster;
        let mut groups = std::collections::BTreeSet::new();
        for (group, topics) in &self.image.offsets {
            let mut all = topics.iter().flat_map(|(name, partitions)| partitions.values().map(move |value| (name, value)));
            groups.extend(all.any(|(name, value)| new_name(cluster, name, value).is_some()).then(|| group.clone()));
        }
        for group in self.image.pending.groups() {
            groups.extend(
                self.image.pending.of(group).any(|(name, _, value)| new_name(cluster, name, value).is_some()).then(|| group.clone()),
            );
        }
        for record in ctx.writes.records_of_partition(ctx.partition) {
            if let Record::Offset { group, topic, value: Some(value), .. } = record {
                groups.extend(new_name(cluster, topic, value).map(|_| group.clone()));
            }
        }
        groups.extend(self.readers.iter().filter(|(_, readers)| !readers.due.is_empty()).map(|(group, _)| group.clone()));
        self.may_have_misplaced = !groups.is_empty();
        for group in &groups {
            if ctx.writes.len() >= ctx.config.max_pending_writes / 2 {
                break;
            }
            self.move_offsets(ctx, group);
        }
        if self.may_have_misplaced {
            super::deleted_topics::look_again_soon(ctx);
        }
    }

    /// Moves those offsets of one group that can move now, and stores its places that are due.
    pub(super) fn move_offsets(&mut self, ctx: &mut Context<'_>, group: &str) {
        let records = self.moves(ctx, group);
        self.readers.get_mut(group).into_iter().for_each(|readers| readers.due.clear());
        if !records.is_empty() {
            append_in_parts(ctx, records, PendingWrite::Offsets(Removal::default()));
        }
    }

    fn moves(&self, ctx: &Context<'_>, group: &str) -> Vec<Record> {
        // What the log will have before this write.
        let mut latest: BTreeMap<Key<'_>, &OffsetValue> = BTreeMap::new();
        for (topic, partitions) in self.image.offsets.get(group).into_iter().flatten() {
            latest.extend(partitions.iter().map(|(partition, value)| ((topic.as_str(), *partition), value)));
        }
        let mut in_transactions = Vec::from_iter(self.image.pending.of(group).map(|(topic, partition, _)| (topic.as_str(), partition)));
        for (record, is_transactional) in ctx.writes.offsets_of_group(group) {
            let Record::Offset { topic, partition, value, .. } = record else { continue };
            match value {
                _ if is_transactional => in_transactions.push((topic, *partition)),
                Some(value) => _ = latest.insert((topic, *partition), value),
                None => _ = latest.remove(&(topic.as_str(), *partition)),
            }
        }
        in_transactions.sort_unstable();
        let is_in_transaction = |key: &Key<'_>| in_transactions.binary_search(key).is_ok();
        let mut copies: BTreeMap<Key<'_>, OffsetValue> = BTreeMap::new();
        let mut vacated = Vec::new();
        for (from, value) in &latest {
            let Some((name, value)) = moved(ctx.cluster, from.0, value) else { continue };
            let to = (name, from.1);
            if is_in_transaction(&to) {
                continue;
            }
            if replaces(&value, copies.get(&to).or(latest.get(&to).copied())) {
                copies.insert(to, value);
            }
            vacated.extend(Some(*from).filter(|from| !is_in_transaction(from)));
        }
        let in_flight = ctx.writes.offsets_of_group(group).filter_map(|(record, _)| match record {
            Record::Offset { partition, value, .. } => Some((*partition, value.as_ref()?)),
            _ => None,
        });
        let pending = self.image.pending.of(group).map(|(_, partition, value)| (partition, value));
        let known = latest.iter().map(|(key, value)| (key.1, *value)).chain(pending).chain(in_flight);
        for (key, place) in self.due_places(ctx, group, known).into_iter().filter(|(key, _)| !is_in_transaction(key)) {
            copies.entry(key).or_insert(place);
        }
        // One topic may get the name that another one has just lost.
        vacated.retain(|key| !copies.contains_key(key));
        let copy = |((topic, partition), value): (Key<'_>, OffsetValue)| Record::Offset {
            group: group.to_owned(),
            topic: topic.to_owned(),
            partition,
            value: Some(value),
        };
        copies.into_iter().map(copy).chain(vacated.into_iter().map(|(topic, partition)| tombstone(group, topic, partition))).collect()
    }

    /// The durable offsets of a group under the present names of their topics; `None` if they are known to be stored that way.
    pub(super) fn offsets_after_moves(&self, cluster: &Cluster, group: &str) -> Option<Offsets> {
        let stored = self.image.offsets.get(group).filter(|_| self.may_have_misplaced)?;
        let all =
            || stored.iter().flat_map(|(name, partitions)| partitions.iter().map(move |(partition, value)| (name, *partition, value)));
        let mut offsets = Offsets::new();
        for (name, partition, value) in all().filter(|(name, _, value)| new_name(cluster, name, value).is_none()) {
            offsets.entry(name.clone()).or_default().insert(partition, value.clone());
        }
        for (name, partition, value) in all() {
            let Some((name, value)) = moved(cluster, name, value).filter(|(name, _)| !is_hidden_name(name)) else { continue };
            let partitions = offsets.entry(name.to_owned()).or_default();
            if replaces(&value, partitions.get(&partition)) {
                partitions.insert(partition, value);
            }
        }
        Some(offsets)
    }

    /// Whether an open transaction has an offset for this partition, under any name that its topic had.
    pub(super) fn is_unstable(&self, cluster: &Cluster, group: &str, (topic, partition): Key<'_>) -> bool {
        if !self.may_have_misplaced {
            return self.image.pending.has(group, topic, partition);
        }
        let mut pending = self.image.pending.of(group);
        pending.any(|(name, index, value)| index == partition && new_name(cluster, name, value).unwrap_or(name) == topic)
    }
}
