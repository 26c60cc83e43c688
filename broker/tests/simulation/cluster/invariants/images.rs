//! `Images`: the rules for the metadata that nodes act on.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::ids::{BrokerId, LeaderEpoch};

use super::super::WEAK;
use super::super::load::Load;
use super::super::nodes::{Loss, Nodes};
use super::super::operator::SHORT_LIVED;

pub(super) struct Images {
    nodes: Nodes,
    weak: Arc<Load>,
    by_index: BTreeMap<u64, Arc<MetadataImage>>,
}

impl Images {
    pub(super) fn new(nodes: &Nodes, weak: &Arc<Load>) -> Images {
        Images { nodes: nodes.clone(), weak: Arc::clone(weak), by_index: BTreeMap::new() }
    }

    pub(super) fn newest(&self) -> Option<&Arc<MetadataImage>> {
        self.by_index.values().next_back()
    }

    /// Checks an image against the others. Returns whether it is newer than all of them.
    pub(super) fn check(&mut self, image: &Arc<MetadataImage>) -> bool {
        let index = image.position.index;
        if let Some(other) = self.by_index.get(&index) {
            let mut own = MetadataImage::clone(image);
            own.controller_id = other.controller_id;
            assert!(own == **other, "two images at index {index} differ: {own:?} and {other:?}");
            return false;
        }
        let before = self.by_index.range(..index).next_back().map(|(_, before)| (before, image));
        let after = self.by_index.range(index..).next().map(|(_, after)| (image, after));
        for (older, newer) in before.into_iter().chain(after) {
            assert!(older.position.quorum_epoch <= newer.position.quorum_epoch, "entry {:?} was not committed", older.position);
            for (id, was, is) in older.partitions().filter_map(|(id, was)| Some((id, was, newer.partition(id)?))) {
                assert!(may_follow(was, is), "partition {id} changes against the rules, from {was:?} to {is:?}");
            }
        }
        let is_newest = after.is_none();
        if is_newest {
            self.check_elections(image);
            self.nodes.all().for_each(|node| self.check_return(image, node));
        }
        self.by_index.insert(index, Arc::clone(image));
        is_newest
    }

    /// No election is unclean, except after faults that the topic does not survive.
    fn check_elections(&self, image: &MetadataImage) {
        for (id, partition) in image.partitions().filter(|(_, partition)| partition.unclean_epoch != LeaderEpoch::NONE) {
            let topic = &**image.topic_name(id.topic).unwrap();
            let is_excused = topic.starts_with(SHORT_LIVED) || topic == WEAK && self.weak.history().is_excused();
            assert!(is_excused, "topic {topic} had an unclean election: {partition:?}");
        }
    }

    /// A node that registers after a loss is in no ISR or ELR of what it may have lost, and a lost metadata log does not vote again.
    fn check_return(&self, image: &MetadataImage, node: usize) {
        let Some((broker, loss, lost_member)) = image.brokers().find_map(|broker| {
            let facts = broker.node.as_ref()?;
            let (loss, member) = self.nodes.take_loss(node, facts.boot_id, facts.member)?;
            Some((broker, loss, member))
        }) else {
            return;
        };
        let member = broker.node.as_ref().map(|facts| facts.member);
        assert!(loss != Loss::Disk || member != lost_member, "node {} has lost its metadata log, but keeps its member id", broker.id);
        // Once it has served, it may have caught up.
        for (id, partition) in image.partitions().filter(|_| broker.directory_epochs.served < broker.epoch) {
            let topic = &**image.topic_name(id.topic).unwrap();
            let is_lost = loss == Loss::Disk || topic == WEAK;
            assert!(!(is_lost && is_eligible(partition, broker.id)), "node {} has lost its {loss:?}, but may lead {topic}", broker.id);
        }
    }
}

fn is_eligible(partition: &PartitionImage, id: BrokerId) -> bool {
    partition.isr.contains(&id) || partition.elr.contains(&id)
}

/// Epochs never go back, a leader epoch has one leader, and a clean election takes it from the ISR or the ELR.
fn may_follow(was: &PartitionImage, is: &PartitionImage) -> bool {
    // One change may admit a replica and complete the move that makes it the leader.
    let is_election = is.partition_epoch == was.partition_epoch + 1 && is.leader != was.leader && !was.is_moving();
    // A leader may name a follower that has more than itself. `Logs` checks that it has all committed records.
    let is_handover = was.leader != BrokerId::NONE && *is.isr == [is.leader];
    let is_clean = is.leader != BrokerId::NONE && is.unclean_epoch == was.unclean_epoch;
    was.leader_epoch <= is.leader_epoch
        && was.partition_epoch <= is.partition_epoch
        && (was.leader_epoch < is.leader_epoch || was.leader == is.leader)
        && (!is_election || !is_clean || is_eligible(was, is.leader) || is_handover)
}
