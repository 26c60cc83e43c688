//! What the nodes of a cluster have reported of their disks, and what that means for the ISR.
//!
//! It is stored as settings of each node that only the controller writes. Kafka's tools show those that are short.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::{BrokerId, TopicPartition};

use super::image::{ConfigResource, MetadataImage};

/// The setting that is `true` while a node refuses records for lack of room.
pub const FULL_KEY: &str = "broker.disk.full";
/// The setting that is `true` while a node's own disk makes its producers miss the latency objective.
pub const SLOW_KEY: &str = "broker.disk.slow";
/// The setting that lists the replicas of a node that cannot be read completely, as `TOPIC:PARTITION,...`.
pub const DAMAGED_KEY: &str = "broker.damaged.replicas";

/// Why a replica on one of the several disks of a node takes no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Hindrance {
    /// Its disk is full or hangs. It is treated like a replica of a full node.
    Blocked,
    /// Its disk has failed or is missing. It keeps its place in the ELR, but is neither in sync nor elected.
    Offline,
}

impl Hindrance {
    /// Both.
    pub const ALL: [Hindrance; 2] = [Hindrance::Blocked, Hindrance::Offline];

    /// The setting that lists such replicas of a node, as `TOPIC:PARTITION+PARTITION,...`.
    pub const fn key(self) -> &'static str {
        match self {
            Hindrance::Blocked => "broker.blocked.replicas",
            Hindrance::Offline => "broker.offline.replicas",
        }
    }

    /// The value of that setting, from partitions in order.
    pub fn list(image: &MetadataImage, partitions: &[TopicPartition]) -> Option<String> {
        let topic = |some: &[TopicPartition]| {
            let numbers: Vec<String> = some.iter().map(|tp| tp.partition.to_string()).collect();
            Some(format!("{}:{}", image.topic_name(some[0].topic)?, numbers.join("+")))
        };
        Some(partitions.chunk_by(|a, b| a.topic == b.topic).filter_map(topic).collect::<Vec<_>>().join(",")).filter(|list| !list.is_empty())
    }
}

/// The full disks and damaged replicas of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disks {
    /// Nodes whose disk is full.
    pub full: BTreeSet<BrokerId>,
    /// Replicas that cannot be read completely.
    pub damaged: BTreeSet<(BrokerId, TopicPartition)>,
    /// Replicas on one of several disks that does not work.
    pub hindered: BTreeMap<(BrokerId, TopicPartition), Hindrance>,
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
            for hindrance in Hindrance::ALL {
                let topics =
                    settings.get(hindrance.key()).into_iter().flat_map(|list| list.split(',')).filter_map(|item| item.split_once(':'));
                for (topic, numbers) in topics.filter_map(|(name, numbers)| Some((image.topic_id(name)?, numbers))) {
                    let numbers = numbers.split('+').filter_map(|number| number.parse().ok());
                    disks.hindered.extend(numbers.map(|partition| ((id, TopicPartition { topic, partition }), hindrance)));
                }
            }
        }
        disks
    }

    /// True if no node has reported anything.
    pub fn are_well(&self) -> bool {
        self.full.is_empty() && self.damaged.is_empty() && self.hindered.is_empty()
    }

    /// The damaged replicas of one node.
    pub fn damaged_on(&self, id: BrokerId) -> impl Iterator<Item = TopicPartition> {
        self.damaged.iter().filter(move |(node, _)| *node == id).map(|(_, tp)| *tp)
    }

    /// True if a replica has to stay out of this ISR because its disk is full: one member with room is enough to go on without it.
    /// `needed` is higher for a log that may use the reserve of a full disk, which then keeps working.
    /// A replica on a disk that is offline always stays out.
    pub fn stays_out(&self, (id, tp): (BrokerId, TopicPartition), isr: &[BrokerId], needed: usize) -> bool {
        self.is_offline(id, tp) || self.refuses(id, tp) && isr.iter().filter(|member| !self.refuses(**member, tp)).count() >= needed
    }

    /// True if a replica takes no records, because of its node or its own disk.
    pub fn refuses(&self, id: BrokerId, tp: TopicPartition) -> bool {
        self.full.contains(&id) || self.hindered.contains_key(&(id, tp))
    }

    /// True if the disk of a replica has failed or is missing.
    pub fn is_offline(&self, id: BrokerId, tp: TopicPartition) -> bool {
        self.hindered.get(&(id, tp)) == Some(&Hindrance::Offline)
    }

    /// The hindered replicas of one node.
    pub fn hindered_on(&self, id: BrokerId) -> impl Iterator<Item = (TopicPartition, Hindrance)> {
        self.hindered.iter().filter(move |((node, _), _)| *node == id).map(|((_, tp), hindrance)| (*tp, *hindrance))
    }
}
