//! `Changes`: collects what one decision does to partitions, and turns it into records.

use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_metadata::config::promise::Promise;
use coreline_metadata::planted::planted;
use coreline_metadata::racks::RackRules;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::ids::{TopicId, TopicPartition};

use super::repair_notes::{self, Spared};
use super::replica_state::{Nodes, ReplicaState};

/// The partitions that a decision has changed so far.
pub(super) struct Changes<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) nodes: &'a Nodes,
    changed: BTreeMap<TopicPartition, PartitionImage>,
    /// Of the topic that was changed last.
    promise: Option<(TopicId, Promise, Rc<RackRules>)>,
    records: Vec<MetadataRecord>,
    /// The replicas that are absent during the unclean elections of this decision.
    spared: Spared,
}

impl<'a> Changes<'a> {
    pub(super) fn new(image: &'a MetadataImage, nodes: &'a Nodes) -> Changes<'a> {
        Changes { image, nodes, changed: BTreeMap::new(), promise: None, records: Vec::new(), spared: Spared::new() }
    }

    /// A partition with the changes of this decision.
    pub(super) fn get(&self, tp: TopicPartition) -> Option<&PartitionImage> {
        self.changed.get(&tp).or_else(|| self.image.partition(tp))
    }

    /// Changes a partition. Returns the result of `change`, or `None` if the partition does not exist. No change writes no record.
    pub(super) fn edit<T>(&mut self, tp: TopicPartition, change: impl FnOnce(&mut ReplicaState<'_>) -> T) -> Option<T> {
        let (promise, racks) = self.rules(tp.topic)?;
        let before = self.get(tp)?;
        let mut state = ReplicaState::new(tp, before, (promise, &racks), self.nodes);
        let result = change(&mut state);
        let after = state.finish();
        if after != *before {
            check(tp, before, &after);
            let after = PartitionImage { partition_epoch: before.partition_epoch + 1, ..after };
            let was_unclean = after.unclean_epoch != before.unclean_epoch;
            self.records.push(record(tp, before, &after));
            if was_unclean && self.image.has_balance() && !planted!(RepairAfterUncleanElection) {
                self.spared.extend(after.replicas.iter().filter(|id| !self.nodes.can_lead(tp, **id)).map(|id| (tp, *id)));
            }
            self.changed.insert(tp, after);
        }
        Some(result)
    }

    /// What the settings of a topic ask for.
    pub(super) fn rules(&mut self, topic: TopicId) -> Option<(Promise, Rc<RackRules>)> {
        if self.promise.as_ref().is_none_or(|(known, ..)| *known != topic) {
            let name = self.image.topic_name(topic)?;
            self.promise = Some((topic, Promise::of(self.image, name), Rc::new(RackRules::of(self.image, name))));
        }
        self.promise.as_ref().map(|(_, promise, racks)| (*promise, Rc::clone(racks)))
    }

    /// Changes all partitions that pass a test.
    pub(super) fn edit_where(&mut self, test: impl Fn(&PartitionImage) -> bool, change: impl Fn(TopicPartition, &mut ReplicaState<'_>)) {
        for (tp, _) in self.image.partitions().filter(|(_, partition)| test(partition)) {
            self.edit(tp, |state| change(tp, state));
        }
    }

    /// Number of records so far.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn into_records(mut self) -> Vec<MetadataRecord> {
        if !self.spared.is_empty() {
            self.spared.extend(&self.nodes.spared);
            self.records.extend(repair_notes::store_spared(self.image, &self.spared));
        }
        self.records.extend(super::former::follow(self.image, &self.changed));
        self.records
    }
}

/// The standing relations of a partition. A decision must keep those that held before it, whoever has written the earlier state.
fn check(tp: TopicPartition, before: &PartitionImage, after: &PartitionImage) {
    let holds = |holds: bool, rule: &str| assert!(holds, "partition {tp}: {rule}, but {before:?} becomes {after:?}");
    holds(after.leader == before.leader || after.leader_epoch != before.leader_epoch, "a leader epoch has one leader");
    holds([before.leader_epoch, before.leader_epoch.next()].contains(&after.leader_epoch), "leader epochs are counted up");
    if let (None, Some(rule)) = (broken_rule(before), broken_rule(after)) {
        holds(false, rule);
    }
}

fn broken_rule(partition: &PartitionImage) -> Option<&'static str> {
    let PartitionImage { replicas, isr, elr, leader, .. } = partition;
    let rules = [
        (leader.get() < 0 || isr.contains(leader), "the leader is in the ISR"),
        (isr.iter().chain(&**elr).all(|id| replicas.contains(id)), "the ISR and the ELR are within the replicas"),
        (elr.iter().all(|id| !isr.contains(id)), "no replica is in both the ISR and the ELR"),
        (partition.adding.iter().chain(&*partition.removing).all(|id| replicas.contains(id)), "only replicas are added or removed"),
        (partition.unclean_epoch <= partition.leader_epoch, "the last unclean election is not in the future"),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, rule)| rule)
}

/// The short record if it can express the change. It always can for a node that runs alone.
fn record(tp: TopicPartition, before: &PartitionImage, after: &PartitionImage) -> MetadataRecord {
    let (replicas, isr) = (before.replicas.clone(), before.isr.clone());
    let (leader, leader_epoch, partition_epoch) = (before.leader, before.leader_epoch, before.partition_epoch);
    if (PartitionImage { replicas, isr, leader, leader_epoch, partition_epoch, ..after.clone() }) != *before {
        return MetadataRecord::partition_state(tp, after.clone());
    }
    MetadataRecord::PartitionChange {
        topic: tp.topic.0,
        partition: tp.partition,
        leader: (after.leader_epoch != before.leader_epoch).then_some(after.leader),
        isr: (after.isr != before.isr).then(|| after.isr.to_vec()),
        replicas: (after.replicas != before.replicas).then(|| after.replicas.to_vec()),
    }
}
