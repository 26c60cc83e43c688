//! `Owners`: which shard of this node serves a partition, and whether this shard has its log.
//!
//! The metadata name the owner, and requests go there. The log follows a moment later (`lifecycle/shard_move.rs`). A
//! [`Partition`](super::Partition) exists only on a shard that is the owner and has the log.

use std::cell::RefCell;
use std::collections::BTreeMap;

use coreline_wire::TopicPartition;

use crate::metadata::moved_shards::MovedShards;
use crate::runtime::ShardId;
use crate::runtime::placement::Layout;

/// Where a partition's log is, as one shard sees it. It also counts while the node has no replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stay {
    Here,
    /// This shard is giving it to another.
    Leaving,
    Elsewhere,
    /// This shard is opening it.
    Arriving,
}

/// The owners as one shard knows them.
#[derive(Debug)]
pub struct Owners {
    shard: ShardId,
    layout: Layout,
    moved: RefCell<MovedShards>,
    /// Those that differ from what the layout says: the moved partitions, and those on their way.
    stays: RefCell<BTreeMap<TopicPartition, Stay>>,
}

impl Owners {
    pub(crate) fn new(shard: ShardId, layout: Layout) -> Owners {
        Owners { shard, layout, moved: RefCell::default(), stays: RefCell::default() }
    }

    /// The shard to which the requests for a partition go.
    #[inline]
    pub fn of(&self, partition: TopicPartition) -> ShardId {
        // Another process may have registered as this node, with more shards.
        let moved = self.moved.borrow().get(partition).filter(|shard| shard.0 < self.layout.shards());
        moved.unwrap_or_else(|| self.layout.owner(partition))
    }

    /// True if this shard answers for the log of a partition.
    pub fn holds(&self, partition: TopicPartition) -> bool {
        self.stay(partition) == Stay::Here
    }

    /// True if this shard is the owner and has the log.
    pub(super) fn serves(&self, partition: TopicPartition) -> bool {
        self.holds(partition) && self.of(partition) == self.shard
    }

    pub(super) fn follow(&self, moved: MovedShards) {
        self.moved.replace(moved);
    }

    pub(super) fn stay(&self, partition: TopicPartition) -> Stay {
        self.stays.borrow().get(&partition).copied().unwrap_or_else(|| self.by_layout(partition))
    }

    pub(super) fn set_stay(&self, partition: TopicPartition, stay: Stay) {
        let mut stays = self.stays.borrow_mut();
        if stay == self.by_layout(partition) {
            stays.remove(&partition);
        } else {
            stays.insert(partition, stay);
        }
    }

    fn by_layout(&self, partition: TopicPartition) -> Stay {
        if self.layout.owner(partition) == self.shard { Stay::Here } else { Stay::Elsewhere }
    }
}
