//! `LoadReport`: what a node tells the controller of its shards, disks and replicas.
//!
//! Times and work are totals, so a report that is lost takes nothing away, and the node keeps nothing for the one who asks.

use coreline_wire::TopicPartition;
use serde::{Deserialize, Serialize};

/// The work of a client's request to a partition, beside its bytes. Work is counted in bytes that take as long.
pub const REQUEST_WORK: u64 = 16 << 10;
/// The work of a batch that a follower appends, beside its bytes. Many of them come in one message.
pub const COPIED_BATCH_WORK: u64 = REQUEST_WORK / 4;

/// A shard may have worked this long before its node's clock began.
const BUSY_BEFORE_START_US: u64 = 60_000_000;

/// The load of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadReport {
    /// By number.
    pub shards: Vec<ShardLoad>,
    /// By their index on the node.
    pub disks: Vec<DiskLoad>,
}

/// The load of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLoad {
    /// The node's monotonic clock.
    pub at_us: u64,
    /// The time that the shard has spent in tasks.
    pub busy_us: u64,
    /// False for the metadata shard of a large node.
    pub carries_data: bool,
    /// Empty unless the controller has asked for them.
    pub replicas: Vec<ReplicaLoad>,
}

/// The load of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLoad {
    /// Its partition.
    pub partition: TopicPartition,
    /// The disk that has it.
    pub disk: usize,
    /// The disk that it is moving to.
    pub moving_to: Option<usize>,
    /// An operator has chosen its disk within the last day.
    pub is_placed: bool,
    /// The size of its log.
    pub size_bytes: u64,
    /// Its bytes and requests since it was opened; see [`REQUEST_WORK`].
    pub work: u64,
}

/// The file system of one data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLoad {
    /// The directory.
    pub path: String,
    /// 0 while the disk is offline or hangs.
    pub total_bytes: u64,
    /// What the node can still use.
    pub free_bytes: u64,
    /// It is in `cordoned.log.dirs`.
    pub is_cordoned: bool,
}

impl DiskLoad {
    /// The share that is in use; `None` if the disk does not work.
    pub(super) fn fullness(&self) -> Option<f64> {
        (self.total_bytes > 0).then(|| self.total_bytes.saturating_sub(self.free_bytes) as f64 / self.total_bytes as f64)
    }
}

impl LoadReport {
    /// Says what cannot be true of it. `before` is an earlier report of the same run of the node.
    pub(super) fn check(&self, before: Option<&LoadReport>) -> Result<(), &'static str> {
        let is_unknown = |disk: usize| disk >= self.disks.len();
        let follows = |before: &LoadReport| {
            before.shards.len() == self.shards.len() && before.shards.iter().zip(&self.shards).all(|(then, now)| then.at_us <= now.at_us)
        };
        if self.shards.is_empty() || self.disks.is_empty() {
            Err("it has no shard or no disk")
        } else if self.disks.iter().any(|disk| disk.free_bytes > disk.total_bytes) {
            Err("a disk has more free space than its size")
        } else if self.shards.iter().any(|shard| shard.busy_us > shard.at_us.saturating_add(BUSY_BEFORE_START_US)) {
            Err("a shard has worked for longer than it has run")
        } else if self.replicas().any(|replica| is_unknown(replica.disk) || replica.moving_to.is_some_and(is_unknown)) {
            Err("a replica is on a disk that the node does not have")
        } else if !before.is_none_or(follows) {
            Err("it does not follow from the report before")
        } else {
            Ok(())
        }
    }

    /// The replicas of all shards.
    pub(super) fn replicas(&self) -> impl Iterator<Item = &ReplicaLoad> {
        self.shards.iter().flat_map(|shard| &shard.replicas)
    }

    /// A copy without the replicas.
    pub(super) fn summary(&self) -> LoadReport {
        let shards = self.shards.iter().map(|shard| ShardLoad { replicas: Vec::new(), ..*shard });
        LoadReport { shards: shards.collect(), disks: self.disks.clone() }
    }
}
