//! Tells which partitions were added to a topic after a group's first offset in it. The group starts those at their first record.
//!
//! Each offset carries the number of partitions that its topic had at that moment, and hands it on to the next commit. So the answer needs
//! no clock, and no coordinator has to see the topic grow. An offset that is deleted there is stored as -1, which says that it is none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coreline_wire::TopicId;
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::admin::append_in_parts;
use super::deleted_topics::look_again_soon;
use super::write::{PendingWrite, Removal};
use super::{Context, Slot};
use crate::cluster::Cluster;
use crate::group::record::{OffsetValue, Record};

/// The offsets of one group in one topic.
pub(super) type Stored = BTreeMap<i32, OffsetValue>;

/// Offsets of a deleted topic with the same name do not count, and -1 is how clients commit none.
fn is_place_in(value: &OffsetValue, id: TopicId) -> bool {
    value.topic_id == id && value.offset >= Offset::ZERO
}

fn carried(stored: &Stored, id: TopicId) -> Option<i32> {
    stored.values().filter(|value| is_place_in(value, id)).find_map(|value| value.first_partitions)
}

/// The number for a commit in the topic with this name and id.
pub(super) fn first_partitions(cluster: &Cluster, (name, id): (&str, TopicId), topics: Option<&BTreeMap<String, Stored>>) -> Option<i32> {
    let present = || cluster.topic(name).filter(|(live, _)| *live == id).map(|(_, count)| count);
    // Just after a topic's return, its offsets may still be stored under its hidden name.
    let under_other_name = || topics.filter(|_| cluster.has_returned(id))?.values().find_map(|stored| carried(stored, id));
    topics.and_then(|topics| carried(topics.get(name)?, id)).or_else(under_other_name).or_else(present)
}

/// The partitions that a topic has got since the first of these offsets.
pub(super) fn added(cluster: &Cluster, name: &str, stored: &Stored) -> Range<i32> {
    cluster.topic(name).and_then(|(id, count)| Some(carried(stored, id)?..count)).unwrap_or_default()
}

/// Whether a stored -1 only keeps the group from getting a place in this partition. It is not listed.
pub(super) fn is_deletion(partition: i32, value: &OffsetValue) -> bool {
    value.offset < Offset::ZERO && value.interruption.is_none() && value.first_partitions.is_some_and(|first| partition >= first)
}

/// The records that say so for these deleted offsets of a topic, as far as the offsets that stay would give them a place.
pub(super) fn deletions(ctx: &Context<'_>, (group, topic): (&str, &str), stored: &Stored, deleted: &BTreeSet<i32>) -> Vec<Record> {
    let Some((id, count)) = ctx.cluster.topic(topic) else { return Vec::new() };
    let staying = stored.iter().filter(|(partition, value)| !deleted.contains(partition) && is_place_in(value, id)).map(|(_, value)| value);
    let Some(model) = staying.max_by_key(|value| value.first_partitions.is_some()) else {
        return Vec::new();
    };
    let (offset, leader_epoch, commit_timestamp_ms) = (Offset::NONE, LeaderEpoch::NONE, ctx.now.wall_ms);
    let none = OffsetValue { offset, leader_epoch, metadata: String::new(), commit_timestamp_ms, ..model.clone() };
    let record = |partition: &i32| Record::Offset {
        group: group.to_owned(),
        topic: topic.to_owned(),
        partition: *partition,
        value: Some(none.clone()),
    };
    deleted.iter().filter(|partition| (0..count).contains(*partition) && is_deletion(**partition, &none)).map(record).collect()
}

impl Slot {
    /// Writes one offset of each topic again if earlier releases have stored all of them. A stopped group would never commit the number.
    pub(super) fn count_partitions(&self, ctx: &mut Context<'_>) {
        let cluster = ctx.cluster;
        for (group, topics) in &self.image.offsets {
            let counted = |(topic, stored): (&String, &Stored)| {
                let (id, count) = cluster.topic(topic).filter(|(id, _)| carried(stored, *id).is_none())?;
                let (partition, value) = stored.iter().find(|(_, value)| is_place_in(value, id))?;
                let value = Some(OffsetValue { first_partitions: Some(count), ..value.clone() });
                Some(Record::Offset { group: group.clone(), topic: topic.clone(), partition: *partition, value })
            };
            let records = Vec::from_iter(topics.iter().filter_map(counted));
            // The record would take the place of a newer one.
            if records.is_empty() || self.is_in_use(ctx, group) {
                continue;
            }
            if ctx.writes.len() >= ctx.config.max_pending_writes / 2 {
                return look_again_soon(ctx);
            }
            append_in_parts(ctx, records, PendingWrite::Offsets(Removal::default()));
        }
    }
}
