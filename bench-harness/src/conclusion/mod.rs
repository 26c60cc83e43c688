//! Concludes whether a run met its objective, missed it or cannot tell, and why.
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

pub(crate) use decide::{DELIVERED_MIN, backlog_slope, decide};

use crate::objective::Objective;
use crate::result::RunResult;
use crate::result::conclusion::Conclusion;
use crate::stages::sampled::{Sampled, Unsampled};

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
