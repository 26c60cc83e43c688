//! Why a record was late, from the nodes' logs of slow requests: [`of_record`], and [`of_time`] for a time and a client. Pure.
//!
//! | file | owns |
//! |---|---|
//! | `log` | the entries of a log, the question to a node and its answer |
//! | `blame` | what one entry has waited for, and on which node |
//! | `coverage` | whether the logs would have a slow request of some time |
//! | `record`, `time` | the two explanations |

mod blame;
mod coverage;
pub mod log;
mod record;
#[cfg(test)]
mod tests;
mod time;

use serde::Serialize;

pub use record::{Record, of_record};
pub use time::of_time;

use self::blame::Blame;
use self::log::{Entry, NodeLog};
use crate::latency::{Cause, Missing, SlowRow};

/// What the nodes of a cluster have answered.
#[derive(Clone, Debug, Default)]
pub struct Logs {
    /// The nodes that have answered.
    pub nodes: Vec<NodeLog>,
    /// The others.
    pub missing: Vec<Missing>,
    /// Sentences on waits that no log can have.
    pub unlogged: Vec<String>,
}

impl Logs {
    /// All entries, each with its node.
    pub fn entries(&self) -> impl Iterator<Item = (i32, &Entry)> {
        self.nodes.iter().flat_map(|log| log.entries.iter().map(move |entry| (log.node, entry)))
    }

    /// Makes them those of a cluster of one node.
    pub fn keep_node(&mut self, node: i32) {
        self.nodes.retain(|log| log.node == node);
        self.missing.retain(|missing| missing.node == node);
        self.nodes.iter_mut().flat_map(|log| &mut log.periods).for_each(|period| period.nodes = vec![node]);
    }
}

/// Where the time went.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Explanation {
    /// How much is known.
    pub outcome: Outcome,
    /// What it waited for most, if that is found or likely.
    pub cause: Option<Cause>,
    /// The node that is at fault. `None` also if a client is.
    pub node: Option<i32>,
    /// Where on its way it waited for that.
    pub part: Option<Part>,
    /// All that in words, the verdict first. They hold client ids, which are untrusted text.
    pub sentences: Vec<String>,
    /// The requests that the sentences speak of.
    pub requests: Vec<SlowRow>,
}

/// How much is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// One of its own requests was slow.
    Found,
    /// Something was slow at that time that it has probably waited for.
    Likely,
    /// The logs are complete, and have nothing that explains a delay.
    Outside,
    /// They have nothing that explains it, but may lack something.
    NotKnown,
}

/// A part of a record's way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// Before the request that stored it reached its node.
    BeforeArrival,
    /// In that request.
    Produce,
    /// On a follower.
    Replica,
    /// Until a consumer had it.
    Fetch,
}

impl Explanation {
    fn blaming(blame: &Blame, sentences: Vec<String>, requests: Vec<SlowRow>) -> Explanation {
        let outcome = if blame.is_sure { Outcome::Found } else { Outcome::Likely };
        Explanation { outcome, cause: Some(blame.cause), node: blame.node, part: Some(blame.part), sentences, requests }
    }

    fn without_cause(outcome: Outcome, sentences: Vec<String>, requests: Vec<SlowRow>) -> Explanation {
        Explanation { outcome, cause: None, node: None, part: None, sentences, requests }
    }
}

/// The time from one moment to another in microseconds; 0 if that one is earlier.
fn us_between(from_ms: i64, until_ms: i64) -> u64 {
    until_ms.saturating_sub(from_ms).max(0).unsigned_abs().saturating_mul(1_000)
}
