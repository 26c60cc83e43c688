//! Released public items that the broker itself no longer calls. Each is exported at its released path.

use coreline_wire::TopicPartition;

use crate::placement::{Layout, ShardId};

/// The owner shard of `partition` in [`Layout::round_robin`].
#[deprecated(note = "large and unequal nodes have other layouts: use `Layout::owner`")]
pub fn owner_shard(partition: TopicPartition, shards: u16) -> ShardId {
    Layout::round_robin(shards).owner(partition)
}
