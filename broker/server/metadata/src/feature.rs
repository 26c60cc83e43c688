//! The features that hold back new records and messages until every node can read them. `controller/src/features.rs` sets their levels.
//!
//! Every node that is admitted has all of them but [`SAFETY`] and [`STANDBY`].
//! Their levels can still be low: at the first start of an old cluster, or
//! after `kafka-features downgrade`. Nodes of 0.2.0 obey a low level, and earlier releases may get the data back. So a level is asked
//! before a record is stored, and wherever all nodes must act alike. A message alone needs no level but [`SAFETY`].

use crate::MetadataImage;

/// Level 1: the metadata may hold imports and shrinks. Below it, no other feature of this file counts.
pub const CORELINE: &str = "coreline.version";
/// Level 1: share groups (KIP-932). Level 2: their dead-letter topics (KIP-1191).
pub const SHARE: &str = "share.version";
/// Level 1: streams groups (KIP-1071).
pub const STREAMS: &str = "streams.version";
/// Level 1: the metadata may hold schemas.
pub const SCHEMA: &str = coreline_registry::FEATURE;
/// Level 1: planned changes of leader, slow nodes, repair and balancing.
pub const BALANCE: &str = "balance.version";
/// Level 1: the metadata may hold tiers.
pub const TIER: &str = "tier.version";
/// Level 1: every node follows moves of partitions between the shards of a node.
pub const SHARD: &str = "shard.version";
/// Level 1: every node hides the deleted topics that are kept.
pub const DELETION: &str = coreline_wire::message::deleted_topics::FEATURE;
/// Level 1: every node obeys `min.insync.racks` and `leader.racks`.
pub const RACK: &str = "rack.version";
/// Level 1: every node speaks version 12 of the protocol between nodes, and reads the records and messages of release 0.3.0.
pub const SAFETY: &str = "safety.version";
/// Level 1: every node speaks version 13 of the protocol between nodes, and reads what a live site remembers of its standbys.
pub const STANDBY: &str = coreline_wire::message::site::FEATURE;
/// The features that a node which runs alone has at level 1 without a record. An older release would keep such a record, also when it
/// grows into a cluster of nodes that lack the feature.
pub const UNSTORED_ALONE: &[&str] = &[BALANCE, DELETION, RACK, SAFETY, SCHEMA, SHARD, STANDBY, TIER];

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
