//! The questions to a node about tiered storage, and its answer. Both are JSON in a tagged field of DescribeCluster. Pure.

use serde::{Deserialize, Serialize};

use crate::entry::Entry;
use crate::name::Id;
use crate::newer::Newer;

/// The tag of that field.
pub const TAG: i32 = 17_257;
/// Most offsets of [`Question::Check`] that a node takes.
pub const SUSPECTS_MAX: usize = 1_024;

/// What a node is asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Its report. Needs Describe on the cluster.
    Status,
    /// To make this cluster the owner of the store, and then report. Needs Alter on the cluster.
    Claim,
    /// The same for a store that has lost the cluster's packs.
    ClaimEmpty,
    /// To read the packs with these offsets itself, since the client has found them damaged, and then report. Needs Describe on the
    /// cluster.
    Check(Vec<Suspect>),
    /// Its report with [`Report::newer`]. Needs Describe on the cluster.
    Newer,
    /// To remove the newer packs of these topics, and then report. Needs Alter on the cluster.
    DiscardNewer(Vec<String>),
}

/// An offset that could not be read from the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspect {
    /// Its topic.
    pub topic: String,
    /// Its partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

/// What one node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Its id.
    pub node: i32,
    /// `remote.log.storage.url`; `None` if it has no store.
    pub url: Option<String>,
    /// `remote.log.storage.endpoint`.
    pub endpoint: Option<String>,
    /// Why it cannot use the store, or must only read it.
    pub outage: Option<String>,
    /// False while it only watches the marker after a start, and if it is a copy.
    pub may_remove: bool,
    /// The tiered topics of the metadata that the client may describe.
    pub topics: Vec<TieredTopic>,
    /// There are others.
    pub hides_topics: bool,
    /// The tiers of deleted topics whose folders are still to be emptied.
    pub dropped: Vec<Id>,
    /// The partitions of those topics that this node is elected to lead.
    pub led: Vec<LedPartition>,
    /// If it was asked for them, and does not own the store.
    pub newer: Vec<Newer>,
}

/// A topic with a tier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TieredTopic {
    /// Its name.
    pub name: String,
    /// It is deleted and kept, so no partition has a leader at work.
    pub is_deleted: bool,
    /// Its tier.
    pub tier: Id,
    /// What is committed for each partition, by number.
    pub entries: Vec<Entry>,
}

/// A partition as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LedPartition {
    /// Its topic.
    pub topic: String,
    /// Its number.
    pub partition: i32,
    /// The first offset in either tier.
    pub log_start: i64,
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The offset after the last uploaded record.
    pub tier_end: i64,
    /// The high watermark.
    pub high_watermark: i64,
    /// Bytes in the tier.
    pub tier_bytes: u64,
    /// Bytes on the leader's disk.
    pub local_bytes: u64,
    /// About so many of them are not uploaded.
    pub pending_bytes: u64,
    /// What is wrong with it.
    pub trouble: Option<String>,
}
