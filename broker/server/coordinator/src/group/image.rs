//! The durable image of one partition of `__consumer_offsets`: the state after a restart. Changed only by what is in the log.

use std::collections::BTreeMap;

use coreline_wire::ids::ProducerId;

use super::consumer::ConsumerState;
use super::pending::Pending;
use crate::group::record::{GroupValue, OffsetValue, Record};
use crate::group::roster::Roster;
use crate::group::share::Share;
use crate::group::streams::Streams;

/// The groups and committed offsets in the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Image {
    /// Classic groups by id.
    pub groups: BTreeMap<String, GroupValue>,
    /// Consumer groups by id, without empty entries.
    pub consumer: BTreeMap<String, ConsumerState>,
    /// Share groups by id, without empty entries.
    pub share: BTreeMap<String, Roster<Share>>,
    /// Streams groups by id, without empty entries.
    pub streams: BTreeMap<String, Roster<Streams>>,
    /// Committed offsets by group, topic and partition, without empty maps.
    pub offsets: BTreeMap<String, BTreeMap<String, BTreeMap<i32, OffsetValue>>>,
    /// Offsets of open transactions.
    pub pending: Pending,
}

impl Image {
    /// Applies one record, both at start-up and after an append. Cannot fail.
    pub fn replay(&mut self, record: &Record) {
        if let Record::Offset { group, topic, partition, value } = record {
            if let Some(value) = value {
                self.pending.make_way(group, (topic, *partition), value.topic_id);
            }
            self.pending.supersede(group, topic, *partition, value.is_none());
        }
        match record {
            Record::Group { group, value: Some(value) } => {
                self.groups.insert(group.clone(), value.clone());
            }
            Record::Group { group, value: None } => {
                self.groups.remove(group);
            }
            Record::Offset { group, topic, partition, value: Some(value) } => {
                let topics = self.offsets.entry(group.clone()).or_default();
                topics.entry(topic.clone()).or_default().insert(*partition, value.clone());
            }
            Record::Share(record) => Roster::replay(&mut self.share, record),
            Record::Streams(record) => Roster::replay(&mut self.streams, record),
            Record::Consumer(record) => Roster::replay(&mut self.consumer, record),
            Record::Offset { group, topic, partition, value: None } => self.forget_offset(group, topic, *partition),
        }
    }

    /// Applies the marker of a transaction.
    pub(super) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        for (group, (topic, partition), value) in self.pending.end(producer, committed) {
            self.offsets.entry(group).or_default().entry(topic).or_default().insert(partition, value);
        }
    }

    /// The committed offset of one partition.
    pub fn offset(&self, group: &str, topic: &str, partition: i32) -> Option<&OffsetValue> {
        self.offsets.get(group)?.get(topic)?.get(&partition)
    }

    /// Whether the log has any record of the group.
    pub fn knows(&self, group: &str) -> bool {
        self.groups.contains_key(group)
            || self.offsets.contains_key(group)
            || self.consumer.contains_key(group)
            || self.share.contains_key(group)
            || self.streams.contains_key(group)
            || self.pending.has_group(group)
    }

    /// Whether the members of a consumer group or a streams group read this topic.
    pub(super) fn subscribes(&self, group: &str, topic: &str) -> bool {
        self.consumer.get(group).is_some_and(|state| state.subscribes(topic))
            || self.streams.get(group).is_some_and(|roster| roster.subscribes(topic))
    }

    fn forget_offset(&mut self, group: &str, topic: &str, partition: i32) {
        let Some(topics) = self.offsets.get_mut(group) else { return };
        if let Some(partitions) = topics.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                topics.remove(topic);
            }
        }
        if topics.is_empty() {
            self.offsets.remove(group);
        }
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::{LeaderEpoch, Offset};

    use super::*;

    fn offset(partition: i32, value: Option<i64>) -> Record {
        let value = value.map(|offset| OffsetValue {
            offset: Offset::new(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
            commit_timestamp_ms: 0,
            expire_timestamp_ms: -1,
            topic_id: coreline_wire::TopicId::ZERO,
            first_partitions: None,
            interruption: None,
        });
        Record::Offset { group: "g".into(), topic: "t".into(), partition, value }
    }

    #[test]
    fn the_last_record_of_a_key_counts_and_a_tombstone_leaves_nothing_behind() {
        let mut image = Image::default();
        for record in [offset(0, Some(1)), offset(0, Some(2)), offset(1, Some(9))] {
            image.replay(&record);
        }
        assert_eq!(image.offset("g", "t", 0).map(|value| value.offset.get()), Some(2));
        for record in [offset(0, None), offset(1, None), offset(7, None)] {
            image.replay(&record);
        }
        assert_eq!(image, Image::default());
        assert!(!image.knows("g"));
    }
}
