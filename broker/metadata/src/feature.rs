//! The features that hold back new records and messages until every node can read them. `controller/src/features.rs` sets their levels.

use crate::MetadataImage;

/// Level 1: every node speaks version 3 of the protocol between nodes, and reads the records that came with it.
pub const CORELINE: &str = "coreline.version";
/// Level 1: share groups (KIP-932). Level 2: their dead-letter topics (KIP-1191).
pub const SHARE: &str = "share.version";
/// Level 1: streams groups (KIP-1071).
pub const STREAMS: &str = "streams.version";
/// Level 1: every node speaks version 4 of the protocol between nodes, and the metadata may hold schemas.
pub const SCHEMA: &str = coreline_registry::FEATURE;
/// Level 1: every node speaks version 5 of the protocol between nodes: planned changes of leader, slow nodes, repair and balancing.
pub const BALANCE: &str = "balance.version";

/// Level 1: every node speaks version 5 of the protocol between nodes, and the metadata may hold tiers.
pub const TIER: &str = "tier.version";
/// Level 1: every node speaks version 6 of the protocol between nodes, and follows moves of partitions between the shards of a node.
pub const SHARD: &str = "shard.version";
/// Level 1: every node speaks version 9 of the protocol between nodes, and hides the deleted topics that are kept.
pub const DELETION: &str = coreline_wire::message::deleted_topics::FEATURE;
/// Level 1: every node speaks version 11 of the protocol between nodes, and obeys `min.insync.racks` and `leader.racks`.
pub const RACK: &str = "rack.version";
/// Level 1: every node speaks version 12 of the protocol between nodes, and reads the records and messages of release 0.3.0.
pub const SAFETY: &str = "safety.version";
/// The features that a node which runs alone has at level 1 without a record. An older release would keep such a record, also when it
/// grows into a cluster of nodes that lack the feature.
pub const UNSTORED_ALONE: &[&str] = &[BALANCE, DELETION, RACK, SAFETY, SCHEMA, SHARD, TIER];

impl MetadataImage {
    /// The level of a feature, stored or [implied](UNSTORED_ALONE).
    pub fn level(&self, name: &str) -> Option<i16> {
        let is_implied = || UNSTORED_ALONE.contains(&name) && self.feature(CORELINE).is_some() && !self.is_cluster();
        self.feature(name).or_else(|| is_implied().then_some(1))
    }

    /// True if one of these features is finalized at `level` or above. None counts while older nodes are admitted.
    pub fn has_level(&self, name: &str, level: i16) -> bool {
        self.feature(CORELINE) >= Some(1) && self.level(name) >= Some(level)
    }
}
