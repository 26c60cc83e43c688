//! What the nodes of a cluster have reported of their disks, and what that means for the ISR.
//!
//! It is stored as two settings of each node that only the controller writes, so that Kafka's tools show it.

use std::collections::BTreeSet;

use coreline_wire::ids::{BrokerId, TopicPartition};

use super::image::{ConfigResource, MetadataImage};

/// The setting that is `true` while a node refuses records for lack of room.
pub const FULL_KEY: &str = "broker.disk.full";
/// The setting that lists the replicas of a node that cannot be read completely, as `TOPIC:PARTITION,...`.
pub const DAMAGED_KEY: &str = "broker.damaged.replicas";

/// The full disks and damaged replicas of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disks {
    /// Nodes whose disk is full.
    pub full: BTreeSet<BrokerId>,
    /// Replicas that cannot be read completely.
    pub damaged: BTreeSet<(BrokerId, TopicPartition)>,
}

impl Disks {
    /// Reads the settings of all nodes. Replicas of topics that no longer exist are left out.
    pub fn of(image: &MetadataImage) -> Disks {
        let mut disks = Disks::default();
        for id in image.brokers().map(|broker| broker.id) {
            let Some(settings) = image.config(&ConfigResource::broker(id)) else { continue };
            disks.full.extend(settings.contains_key(FULL_KEY).then_some(id));
            let replica = |name: &str| {
                let (topic, partition) = name.split_once(':')?;
                Some((id, TopicPartition { topic: image.topic_id(topic)?, partition: partition.parse().ok()? }))
            };
            disks.damaged.extend(settings.get(DAMAGED_KEY).into_iter().flat_map(|list| list.split(',')).filter_map(replica));
        }
        disks
    }

    /// True if no node has reported anything.
    pub fn are_well(&self) -> bool {
        self.full.is_empty() && self.damaged.is_empty()
    }

    /// The damaged replicas of one node.
    pub fn damaged_on(&self, id: BrokerId) -> impl Iterator<Item = TopicPartition> {
        self.damaged.iter().filter(move |(node, _)| *node == id).map(|(_, tp)| *tp)
    }

    /// True if a replica has to stay out of this ISR because its disk is full: one member with room is enough to go on without it.
    /// `needed` is higher for a log that may use the reserve of a full disk, which then keeps working.
    pub fn lacks_room(&self, id: BrokerId, isr: &[BrokerId], needed: usize) -> bool {
        self.full.contains(&id) && isr.iter().filter(|member| !self.full.contains(member)).count() >= needed
    }
}
