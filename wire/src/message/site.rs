//! What a live site remembers of its promotions and its standbys, and what any site tells the commands of a standby about itself.
//!
//! The requests are those of [`standby`](super::standby) that need [`FEATURE`].

use serde::{Deserialize, Serialize};

use super::import::ClosedTopic;
use crate::ids::TopicId;
use crate::record::crc32c::crc32c;

/// Level 1: the metadata may hold a [`Site`].
pub const FEATURE: &str = "standby.version";
/// Most standbys that a live site remembers.
pub const STANDBYS_MAX: usize = 8;
/// The settings of topics have so many digests, so that a change makes a standby read only those of a few topics.
pub const BUCKETS: usize = 32;

/// Tells which of two sites is the newer one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The first producer id of the site that was live first, which has drawn it at random. It is 0 for Kafka.
    pub id: i64,
    /// The switches and takeovers since then.
    pub promotions: u32,
}

/// The metadata log stores this.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// How it has last become the live site.
    pub origin: Origin,
    /// The newest report comes last.
    pub standbys: Vec<Watch>,
}

/// How a site has become the live one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// It has always been, or was promoted before it could store that.
    #[default]
    Founded,
    /// By a command that counts no promotions.
    Uncounted,
    /// By a switch or a takeover.
    Promoted(Promotion),
}

/// A switch or a takeover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// With this one counted.
    pub lineage: Lineage,
    /// The bootstrap addresses of the site that it has replaced.
    pub from: Vec<String>,
    /// That site was locked, and all its records were copied.
    pub is_switch: bool,
}

/// The last report about a standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The id of its own topic. A report takes the place of those with its id or its address.
    pub id: TopicId,
    /// Its bootstrap addresses.
    pub address: String,
    /// When the report came. The broker that is asked fills this in.
    pub at_ms: i64,
    /// What a takeover would have lost then; `None` during its first copy.
    pub age_ms: Option<i64>,
    /// What held it up.
    pub hold: Option<String>,
}

/// A site at one moment, as the broker that is asked knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Look {
    /// That moment.
    pub now_ms: i64,
    /// Its `standby.age.max.ms`.
    pub age_max_ms: i64,
    /// What it remembers.
    pub site: Site,
    /// The topic that a standby has.
    pub own: Option<ClosedTopic>,
    /// As in [`Imports`](super::import::Imports).
    pub first_producer_id: Option<i64>,
    /// What it has.
    pub digest: Digest,
}

/// Checksums of the metadata. While one stays the same, its part need not be read again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// Nodes, topics, their leaders and their closures, but for the note of a standby's own topic.
    pub topics: u64,
    /// Users, ACLs, quotas and the settings of groups.
    pub rules: u64,
    /// The settings of the nodes, on which all else may depend.
    pub defaults: u64,
    /// The settings of topics, by [`bucket`].
    pub settings: [u32; BUCKETS],
}

/// The place of a topic in [`Digest::settings`].
pub fn bucket(topic: &str) -> usize {
    crc32c(topic.as_bytes()) as usize % BUCKETS
}

impl Site {
    /// The promotions that it has counted.
    pub fn promotions(&self) -> u32 {
        if let Origin::Promoted(promotion) = &self.origin { promotion.lineage.promotions } else { 0 }
    }
}
