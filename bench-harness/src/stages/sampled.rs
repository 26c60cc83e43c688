//! `Sampled`: what the nodes of a cluster say about the latency of a run's own requests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use coreline_health::latency::Samples;
use serde::{Deserialize, Serialize};

/// What the nodes of a cluster say about the measured phase. A load host sends its leader only what holds on another host.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sampled {
    pub(crate) samples: Samples,
    /// They have slow requests of other clients too, so their stages prove nothing about the run.
    pub(crate) is_mixed: bool,
    /// By node, the time of a request that it answers at once: the shorter of one before and one after.
    #[serde(skip)]
    pub(crate) round_trips: BTreeMap<i32, Duration>,
    /// By leader, the nodes in the ISRs of its partitions. Only of a run with one topic.
    #[serde(skip)]
    pub(crate) in_sync: BTreeMap<i32, BTreeSet<i32>>,
    /// The data directories without a replica of the run's topic, on nodes that have one.
    #[serde(skip)]
    pub(crate) unused_dirs: Vec<(i32, String)>,
    /// The nodes that run on this host.
    #[serde(skip)]
    pub(crate) here: Vec<NodeHere>,
    /// Sentences on the nodes whose samples cover other seconds than the measured ones.
    #[serde(skip)]
    pub(crate) inexact: Vec<String>,
    /// The same for the requests of some streams alone, by name.
    #[serde(skip)]
    pub(crate) streams: BTreeMap<String, Sampled>,
}

/// A node whose address and data directory are both on this host.
#[derive(Clone, Debug)]
pub(crate) struct NodeHere {
    pub(crate) node: i32,
    pub(crate) data_dir: PathBuf,
}

/// Why a run has no samples.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Unsampled {
    /// The server is not Coreline, or an early release of it.
    NotKept,
    /// It has refused or not answered.
    Failed(String),
}
