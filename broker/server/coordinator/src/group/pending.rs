//! `Pending`: the offsets that open transactions have committed in one partition of `__consumer_offsets`. Part of its image.
//!
//! Of two offsets for one key the later *record* counts, whichever transaction ends first, because that is the record which compaction
//! keeps (KAFKA-5247).

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::deleted::hidden_name_of;
use coreline_metadata::planted::planted;
use coreline_wire::TopicId;
use coreline_wire::ids::ProducerId;

use crate::group::record::{OffsetValue, Record};

/// Topic and partition.
type Key = (String, i32);

/// The offset of one transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Candidate {
    producer: ProducerId,
    value: OffsetValue,
    /// A later record counts already.
    is_superseded: bool,
}

/// See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Pending {
    /// By group, in the order of their records. Without empty entries.
    offsets: BTreeMap<String, BTreeMap<Key, Vec<Candidate>>>,
    /// The groups in which a producer may have some.
    groups: BTreeMap<ProducerId, BTreeSet<String>>,
}

impl Pending {
    /// Adds the record of a transaction.
    pub(super) fn add(&mut self, producer: ProducerId, record: &Record) {
        let Record::Offset { group, topic, partition, value: Some(value) } = record else { return };
        self.make_way(group, (topic, *partition), value.topic_id);
        let candidates = self.offsets.entry(group.clone()).or_default().entry((topic.clone(), *partition)).or_default();
        candidates.retain(|candidate| candidate.producer != producer);
        candidates.push(Candidate { producer, value: value.clone(), is_superseded: false });
        self.groups.entry(producer).or_default().insert(group.clone());
    }

    /// Comes before an offset of the topic with this id. Those of a deleted topic with the same name go to its hidden name, where they
    /// still count if their transactions commit.
    pub(super) fn make_way(&mut self, group: &str, (topic, partition): (&str, i32), id: TopicId) {
        let Some(keys) = self.offsets.get_mut(group).filter(|_| id != TopicId::ZERO) else { return };
        let key = (topic.to_owned(), partition);
        for candidate in keys.remove(&key).unwrap_or_default() {
            let own_id = candidate.value.topic_id;
            let name = if own_id == id || own_id == TopicId::ZERO { topic.to_owned() } else { hidden_name_of(topic, own_id) };
            let candidates = keys.entry((name, partition)).or_default();
            candidates.retain(|earlier| earlier.producer != candidate.producer);
            candidates.push(candidate);
        }
    }

    /// Notes a record outside of transactions. A tombstone removes the pending offsets too.
    pub(super) fn supersede(&mut self, group: &str, topic: &str, partition: i32, is_tombstone: bool) {
        let Some(keys) = self.offsets.get_mut(group) else { return };
        let key = (topic.to_owned(), partition);
        if is_tombstone {
            keys.remove(&key);
        }
        keys.get_mut(&key).into_iter().flatten().for_each(|candidate| candidate.is_superseded = !planted!(PendingOffsetOrderedByMarker));
        if keys.is_empty() {
            self.offsets.remove(group);
        }
    }

    /// Ends a transaction. Returns the offsets that count from now on, with their groups.
    pub(super) fn end(&mut self, producer: ProducerId, committed: bool) -> Vec<(String, Key, OffsetValue)> {
        let mut counting = Vec::new();
        for group in self.groups.remove(&producer).unwrap_or_default() {
            let Some(keys) = self.offsets.get_mut(&group) else { continue };
            keys.retain(|key, candidates| {
                if let Some(at) = candidates.iter().position(|candidate| candidate.producer == producer) {
                    let own = candidates.remove(at);
                    if committed && !own.is_superseded {
                        candidates[..at].iter_mut().for_each(|earlier| earlier.is_superseded = true);
                        counting.push((group.clone(), key.clone(), own.value));
                    }
                }
                !candidates.is_empty()
            });
            if keys.is_empty() {
                self.offsets.remove(&group);
            }
        }
        counting
    }

    /// Whether a transaction has an offset for this partition.
    pub(super) fn has(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.offsets.get(group).is_some_and(|keys| keys.contains_key(&(topic.to_owned(), partition)))
    }

    /// Whether a transaction has any offset of this group.
    pub(super) fn has_group(&self, group: &str) -> bool {
        self.offsets.contains_key(group)
    }

    /// The groups that have some.
    pub(super) fn groups(&self) -> impl Iterator<Item = &String> {
        self.offsets.keys()
    }

    /// Topic, partition and value of those of a group.
    pub(super) fn of(&self, group: &str) -> impl Iterator<Item = (&String, i32, &OffsetValue)> {
        let keys = self.offsets.get(group).into_iter().flatten();
        keys.flat_map(|((topic, partition), candidates)| candidates.iter().map(move |candidate| (topic, *partition, &candidate.value)))
    }
}
