//! `Reading`: the topics that a group reads and its offsets in them, for the metrics of lag. Share groups keep their offsets elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use coreline_wire::TopicId;
use coreline_wire::ids::Offset;

use super::record::OffsetValue;
use super::{Group, GroupCoordinator, Slot, embedded};
use crate::cluster::Cluster;

/// A group in one topic that exists, in which it has an offset or a member has a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reading {
    /// The topic's name.
    pub topic: String,
    /// Its id.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
    /// Those with a committed offset, in order.
    pub offsets: Vec<(i32, Offset)>,
}

impl GroupCoordinator {
    /// The groups of one partition of `__consumer_offsets` in the order of their names, each with what it reads. A topic is left out
    /// once the retention of all its offsets is over at `now_ms`, so that an idle group fires no alert.
    pub fn readings<'a>(&'a self, partition: usize, after: Option<&'a str>, now_ms: i64) -> impl Iterator<Item = (&'a str, Vec<Reading>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let retention_ms = self.cluster.offsets_retention(&self.config).ms;
        self.slots.get(partition).into_iter().flat_map(move |slot| {
            let groups = slot.groups.range::<str, _>((from, Bound::Unbounded));
            groups.map(move |(id, group)| {
                (&**id, slot.readings(id, group, &self.cluster, |value| group.is_overdue(value, now_ms, retention_ms)))
            })
        })
    }
}

impl Slot {
    fn readings(&self, group_id: &str, group: &Group, cluster: &Cluster, is_overdue: impl Fn(&OffsetValue) -> bool) -> Vec<Reading> {
        let assigned = self.assigned_topics(group_id, group, cluster);
        let committed = self.image.offsets.get(group_id);
        let topics: BTreeSet<&String> = assigned.iter().chain(committed.into_iter().flat_map(BTreeMap::keys)).collect();
        let reading = |topic: &String| {
            let (id, partitions) = cluster.topic(topic)?;
            let stored = committed.and_then(|topics| topics.get(topic));
            // Offsets of a deleted topic with the same name do not apply, and -1 is how clients commit none.
            let applies = |value: &OffsetValue| [id, TopicId::ZERO].contains(&value.topic_id) && value.offset >= Offset::ZERO;
            let valid = stored.into_iter().flatten().filter(|(partition, value)| (0..partitions).contains(*partition) && applies(value));
            let offsets = Vec::from_iter(valid.map(|(partition, value)| (*partition, value.offset)));
            let is_idle = !group.reads(&self.image, group_id, topic) && stored.into_iter().flat_map(BTreeMap::values).all(&is_overdue);
            (assigned.contains(topic) || !is_idle && !offsets.is_empty()).then(|| Reading { topic: topic.clone(), id, partitions, offsets })
        };
        topics.into_iter().filter_map(reading).collect()
    }

    /// The topics of the partitions that the description of the group shows for its members.
    fn assigned_topics(&self, group_id: &str, group: &Group, cluster: &Cluster) -> BTreeSet<String> {
        match group {
            Group::Classic(group) if group.is_of_consumers() => {
                let assignments = group.members.values().filter_map(|member| embedded::assignment(&member.assignment).ok());
                assignments.flatten().filter(|(_, partitions)| !partitions.is_empty()).map(|(topic, _)| topic).collect()
            }
            Group::Consumer(_) => {
                let owned = self.image.consumer.get(group_id).into_iter().flat_map(|state| state.owned_topics());
                owned.filter_map(|id| cluster.name(id)).map(str::to_owned).collect()
            }
            Group::Streams(_) => self.image.streams.get(group_id).into_iter().flat_map(|roster| roster.active_sources()).cloned().collect(),
            Group::Classic(_) | Group::Share(_) => BTreeSet::new(),
        }
    }
}
