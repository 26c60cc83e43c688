//! `Conclusion`: whether a run met its objective, missed it or cannot tell, and why.
//!
//! | file | owns |
//! |---|---|
//! | `decide` | met, missed or cannot tell |
//! | `explain` | where the time of a missed latency went |
//! | `behind` | whether the consumers kept up |
//! | `coverage` | the nodes, shards and disks that an answer says nothing about |
//! | `nodes` | the nodes whose records made a latency, and the evidence against the way to them |
//! | `asked` | the waits that the run's settings ask for |
//! | `hosts` | the findings of the host check that bear on it |

mod asked;
mod behind;
mod coverage;
mod decide;
mod explain;
mod hosts;
mod nodes;

use serde::{Deserialize, Serialize};

pub(crate) use decide::{DELIVERED_MIN, backlog_slope, decide};

use crate::admin::node_samples::{Sampled, Unsampled};
use crate::objective::{Objective, Outcome};
use crate::result::RunResult;

/// The answer to "does it hold?".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Holds {
    /// Every term held, and the server kept up.
    Met,
    /// A term did not hold, or the server lost records or fell behind.
    Missed,
    /// The run proves neither.
    CannotTell,
}

impl Holds {
    /// For people.
    pub fn words(self) -> &'static str {
        match self {
            Holds::Met => "met",
            Holds::Missed => "missed",
            Holds::CannotTell => "cannot tell",
        }
    }
}

/// What a run says about an objective.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Conclusion {
    /// The text of the objective.
    pub objective: String,
    /// The answer.
    pub holds: Holds,
    /// Each term with its measured value.
    pub terms: Vec<Outcome>,
    /// What else made it miss, or what keeps the run from telling and what would make it tell.
    pub reasons: Vec<String>,
    /// Where the time of a missed latency went, in sentences.
    pub time: Vec<String>,
    /// What is known of the nodes' hosts and bears on that, in sentences.
    pub hosts: Vec<String>,
    /// The cause in `time` as one word: one of `coreline cluster latency --json`, or `settings`, `slow_consumers`, `outside` or
    /// `not_explained`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The node that it points to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<i32>,
    /// What the answer does not cover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// Judges a run and explains a missed latency. For that it checks this host, if older nodes run here.
pub(crate) fn conclude(result: &RunResult, objective: &Objective, sampled: &Result<Sampled, Unsampled>) -> Conclusion {
    let decision = decide(result, objective);
    let mut conclusion = decision.conclusion;
    conclusion.notes.extend(sampled.iter().flat_map(|sampled| coverage::of_samples(result, sampled)));
    if let Some(figure) = decision.missed_latency {
        let explanation = explain::explain(result, figure, sampled);
        (conclusion.time, conclusion.cause, conclusion.node) = (explanation.sentences, Some(explanation.cause), explanation.node);
        if let Ok(sampled) = sampled {
            conclusion.hosts = hosts::sentences(sampled, explanation.groups, hosts::check);
        }
    }
    conclusion
}
