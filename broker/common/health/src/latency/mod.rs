//! Why requests are slow: [`analyze`] turns the samples of all nodes into a [`Report`].
//!
//! | file | owns |
//! |---|---|
//! | `samples` | the question to a node and its answer |
//! | `bands` | percentiles and stacks of stages from bands of latency |
//! | `report` | the report and its parts |
//! | `verdict` | the cause, its place, and the sentence |
//! | `standstill` | the times that a node stood still |
//! | `objective` | what the nodes do for the latency objective |
//! | `notes` | what the figures leave out |

mod bands;
mod notes;
mod objective;
mod report;
pub mod samples;
pub(crate) mod standstill;
#[cfg(test)]
mod tests;
mod verdict;

use serde::{Deserialize, Serialize};

pub use bands::{Percentiles, Stack, StageShare};
pub use notes::{HeldBack, older_nodes};
pub use report::{Column, HeatMap, Report, SLOWEST_MAX, ShardRow, SlowRow, analyze};
pub use samples::{Api, BOUNDS_US, INTERVAL_MS, KEPT_MS, NodeSamples, Pause, Scope, Window};
pub use standstill::StandstillRow;
pub use verdict::{Cause, Verdict};

/// The samples of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Samples {
    /// The nodes that have answered.
    pub nodes: Vec<NodeSamples>,
    /// The others. Their requests are in no figure.
    pub missing: Vec<Missing>,
}

impl Samples {
    /// For samples of a [`Scope`] that do not cover their whole window: the time from which all nodes have counted.
    pub fn counted_since_ms(&self) -> Option<i64> {
        self.nodes.iter().filter(|node| node.scoped.is_some() && node.started_ms > node.from_ms).map(|node| node.started_ms).max()
    }

    /// The nodes whose samples begin after the start of the window.
    pub fn not_known(&self) -> Vec<NotKnown> {
        let late = self.nodes.iter().filter(|node| node.started_ms > node.from_ms);
        late.map(|node| NotKnown { node: node.node, before_ms: node.started_ms, is_whole: node.started_ms >= node.until_ms }).collect()
    }

    /// A node answers for the oldest time that it has, if it was asked for an older one. This takes that back.
    pub fn keep_to(&mut self, from_ms: i64, until_ms: i64) {
        for node in &mut self.nodes {
            node.started_ms = node.started_ms.max(if node.from_ms > from_ms { node.from_ms } else { i64::MIN });
            node.from_ms = from_ms;
            if node.started_ms >= until_ms {
                (node.until_ms, node.intervals, node.shards, node.slowest) = (until_ms, Vec::new(), Vec::new(), Vec::new());
                node.standstills.iter_mut().for_each(Vec::clear);
                node.scoped.iter_mut().for_each(|scoped| scoped.earlier.retain(|request| request.at_ms < until_ms));
            }
        }
    }
}

/// A node that has no samples of the start of a window: it has started since, has let them go, or did not count that scope yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct NotKnown {
    /// Its id.
    pub node: i32,
    /// Where its samples begin.
    pub before_ms: i64,
    /// That is after the window.
    #[serde(skip)]
    pub is_whole: bool,
}

/// A node without samples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// Its id.
    pub node: i32,
    /// The reason.
    pub why: String,
}

/// A readable time: `70 us`, `1.5 ms`, `200 ms`, `2 s`.
pub fn show_us(us: u64) -> String {
    let (value, unit) = match us {
        0..1_000 => (us as f64, "us"),
        1_000..1_000_000 => (us as f64 / 1e3, "ms"),
        _ => (us as f64 / 1e6, "s"),
    };
    format!("{} {unit}", if value < 10.0 { (value * 10.0).round() / 10.0 } else { value.round() })
}

/// A share from 0 to 1 as `71 %`.
pub fn show_share(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}
