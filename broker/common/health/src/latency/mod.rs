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
mod standstill;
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
