//! What the image knows about the nodes of a cluster, beyond what a broker that runs alone has.

use coreline_storage::config::DurabilityClass;
use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

use super::image::{ConfigResource, MetadataImage};

/// The setting of a node that keeps leaders off it.
pub const DRAINED_KEY: &str = "broker.drained";
/// The setting of a node that empties it and takes it out of the cluster.
pub const DECOMMISSION_KEY: &str = "broker.leaving";

/// The setting of all nodes that asks for five voters in the metadata quorum instead of three.
pub const VOTERS_KEY: &str = "cluster.voters";

/// The directory, machine and address of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFacts {
    /// Its member id in the metadata quorum.
    pub member: u64,
    /// Random id of its data directory.
    pub directory: [u8; 16],
    /// Id of the current boot of its machine, which also changes when the node loses its shared memory; zero if unknown.
    pub boot_id: [u8; 16],
    /// Where other nodes reach it, `HOST:PORT`.
    pub address: String,
    /// Its number of shards.
    pub shards: u16,
}

/// The broker epochs that tell how old a node's data directory is, and how new it must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryEpochs {
    /// The epoch of the directory's first registration.
    pub first: i64,
    /// The last epoch in which it was unfenced; -1 if it never was. A directory that has saved an older one is a restored copy.
    pub served: i64,
}

impl DirectoryEpochs {
    /// Of a broker that runs alone.
    pub const NONE: DirectoryEpochs = DirectoryEpochs { first: -1, served: -1 };
}

/// A weaker durability class that a topic had. A node that ran at the time may still hold records that only this class protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerDurability {
    /// The class was `memory`; otherwise `replicated`.
    pub was_memory: bool,
    /// It counts for registrations up to this broker epoch.
    pub until_epoch: i64,
}

impl FormerDurability {
    /// The class that the topic had.
    pub fn class(&self) -> DurabilityClass {
        if self.was_memory { DurabilityClass::Memory } else { DurabilityClass::Replicated }
    }
}

impl MetadataImage {
    /// True once a node has registered as part of a cluster, even if it is the only one.
    pub fn is_cluster(&self) -> bool {
        self.highest_node_id.is_some()
    }

    /// True if the node may enter an ISR and be elected: it is registered, and neither fenced nor stopping.
    pub fn is_active(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| broker.is_active())
    }

    /// True if the node leads only where no other replica can: it is drained or being decommissioned.
    pub fn is_drained(&self, id: BrokerId) -> bool {
        self.is_set(id, DRAINED_KEY) || self.is_decommissioning(id)
    }

    /// True if the node is being emptied to leave the cluster for good.
    pub fn is_decommissioning(&self, id: BrokerId) -> bool {
        self.is_set(id, DECOMMISSION_KEY)
    }

    /// The number of voters that the metadata quorum has if there are as many nodes.
    pub fn wanted_voters(&self) -> usize {
        let asked = self.config(&ConfigResource::broker_default()).and_then(|settings| settings.get(VOTERS_KEY));
        if asked.is_some_and(|value| &**value == "5") { 5 } else { 3 }
    }

    /// True if the node has reported that its disk is full.
    pub fn is_full(&self, id: BrokerId) -> bool {
        self.is_set(id, super::disks::FULL_KEY)
    }

    /// True if the node runs, and gives up its leads because its disk is slow.
    pub fn is_slow(&self, id: BrokerId) -> bool {
        self.is_set(id, super::disks::SLOW_KEY) && self.is_active(id)
    }

    pub(crate) fn is_set(&self, id: BrokerId, key: &str) -> bool {
        self.config(&ConfigResource::broker(id)).and_then(|settings| settings.get(key)).is_some_and(|value| &**value == "true")
    }
}
