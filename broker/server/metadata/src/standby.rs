//! What the metadata know of a cluster that is or was a standby. `coreline_wire::message::standby` has the requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_wire::ids::TopicId;
use coreline_wire::message::import::Closure;
use coreline_wire::message::site::Origin;
use coreline_wire::message::standby::{Cut, Fork, SOURCE, TOPIC};
use serde::{Deserialize, Serialize};

use crate::MetadataImage;

/// For so long after its topics were closed, a cluster tells all clients to bootstrap again. Java keeps an address for 30 s.
const SENDS_AWAY_MS: i64 = 60_000;

/// Snapshots store its fields in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyImage {
    /// When open topics were last closed; 0 for never.
    pub locked_ms: i64,
    /// By topic.
    pub bounds: BTreeMap<TopicId, Arc<Bounds>>,
}

/// The offsets of one topic that a standby's command has named, by partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    /// They outlast the opening of the topic, because a replica may return much later.
    pub cuts: BTreeMap<i32, Cut>,
    /// No cut will be below these. They count only while the topic is closed.
    pub settled: BTreeMap<i32, i64>,
    /// They outlast it too, for the rejoin of the old site.
    pub forks: BTreeMap<i32, Fork>,
}

/// Whether a topic with this closure belongs to a standby.
pub fn is_of_standby(closure: &Closure) -> bool {
    closure.source.starts_with(SOURCE)
}

/// Whether a standby that was locked at this time still tells all clients to bootstrap again.
pub fn sends_away(locked_ms: i64, now_ms: i64) -> bool {
    now_ms.saturating_sub(locked_ms).saturating_abs() < SENDS_AWAY_MS
}

impl MetadataImage {
    /// The closure of [`TOPIC`]; `None` unless the cluster is a standby.
    pub fn standby(&self) -> Option<&Closure> {
        if self.imports.closed.is_empty() {
            return None;
        }
        self.closure(self.topic_id(TOPIC)?).filter(|closure| is_of_standby(closure))
    }

    /// True while a standby may still have clients from its time as the live site.
    pub fn has_just_become_standby(&self, now_ms: i64) -> bool {
        self.standby().is_some() && sends_away(self.imports.standby.locked_ms, now_ms)
    }

    /// True if a takeover has made this the live site, so its logs may lack batches that producers have sent.
    pub fn has_taken_over(&self) -> bool {
        matches!(&self.imports.site.origin, Origin::Promoted(promotion) if !promotion.is_switch)
    }
}
