//! `MovedShards`: the partitions that the balancer has given another shard than that of their node's layout. Pure.
//!
//! Like the layout, they hold for one run of the node. Every change comes with a new leader epoch of its partition, so that no two shards
//! act in one epoch, and so that followers look for their leader's shard again. Needs `shard.version` 1.

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, TopicId};

use crate::placement::{ShardId, run};
use crate::{ConfigResource, MetadataImage, feature};

/// The setting of a node. Its value is `run=RUN,TOPIC:PARTITION=SHARD,...`.
pub const MOVED_SHARDS_KEY: &str = "broker.shard.moved";
/// Most moved partitions of one node. Those of deleted topics count too, because their ids may return.
pub const MOVED_SHARDS_MAX: usize = 256;

/// The moved partitions of one node, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MovedShards(Vec<(TopicPartition, ShardId)>);

impl MovedShards {
    /// The shard of a partition, if it has moved.
    #[inline]
    pub fn get(&self, partition: TopicPartition) -> Option<ShardId> {
        if self.0.is_empty() { None } else { self.find(partition).ok().map(|at| self.0[at].1) }
    }

    /// Gives a partition a shard, or with `None` that of the layout.
    pub fn set(&mut self, partition: TopicPartition, shard: Option<ShardId>) {
        match (self.find(partition), shard) {
            (Ok(at), Some(shard)) => self.0[at].1 = shard,
            (Ok(at), None) => drop(self.0.remove(at)),
            (Err(at), Some(shard)) => self.0.insert(at, (partition, shard)),
            (Err(_), None) => {}
        }
    }

    /// How many more partitions may move.
    pub fn room(&self) -> usize {
        MOVED_SHARDS_MAX.saturating_sub(self.0.len())
    }

    /// The partitions that have moved.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.0.iter().map(|(partition, _)| *partition)
    }

    /// The value of [`MOVED_SHARDS_KEY`] for one run of a node, if it needs one.
    pub fn setting(&self, incarnation: [u8; 16]) -> Option<String> {
        let entries: String = self.0.iter().map(|(partition, shard)| format!("{}{shard}", key(*partition))).collect();
        (!entries.is_empty()).then(|| format!("run={}{entries}", run(incarnation)))
    }

    fn find(&self, partition: TopicPartition) -> Result<usize, usize> {
        self.0.binary_search_by_key(&partition, |(known, _)| *known)
    }
}

impl MetadataImage {
    /// True in a cluster whose nodes all follow moves between shards.
    pub fn has_shard_moves(&self) -> bool {
        self.is_cluster() && self.has_level(feature::SHARD, 1)
    }

    /// The moved partitions of the last run of a node.
    pub fn moved_shards(&self, id: BrokerId) -> MovedShards {
        let parse = |entry: &str| {
            let ((topic, partition), shard) = entry.split_once('=').and_then(|(key, shard)| key.split_once(':').zip(Some(shard)))?;
            Some((TopicPartition { topic: TopicId::parse(topic)?, partition: partition.parse().ok()? }, ShardId(shard.parse().ok()?)))
        };
        let mut moved = MovedShards::default();
        for (partition, shard) in self.moved_entries(id).into_iter().flat_map(|text| text.split(',')).filter_map(parse) {
            moved.set(partition, Some(shard));
        }
        moved
    }

    /// The shard of a node that has a partition, or would get it. For many partitions of one node, [`Self::moved_shards`] is faster.
    pub fn shard_of(&self, id: BrokerId, partition: TopicPartition) -> Option<ShardId> {
        let moved = || self.moved_entries(id)?.split_once(&key(partition))?.1.split(',').next()?.parse().ok().map(ShardId);
        moved().or_else(|| Some(self.layout(id)?.owner(partition)))
    }

    /// The setting from its first comma on. An older controller leaves the value of an earlier run in place.
    fn moved_entries(&self, id: BrokerId) -> Option<&str> {
        let text = self.config(&ConfigResource::broker(id))?.get(MOVED_SHARDS_KEY)?.strip_prefix("run=")?;
        let (of_run, entries) = text.split_at(text.find(',')?);
        (of_run.parse() == Ok(run(self.broker(id)?.incarnation))).then_some(entries)
    }
}

/// What precedes the shard of a partition in the setting.
fn key(partition: TopicPartition) -> String {
    format!(",{}:{}=", partition.topic, partition.partition)
}
