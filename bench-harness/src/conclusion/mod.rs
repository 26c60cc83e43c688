//! Concludes whether a run met its objective, missed it or cannot tell, and why.
//!
//! | file | owns |
//! |---|---|
//! | `decide` | met, missed or cannot tell |
//! | `explain` | where the time of a missed latency went |
//! | `behind` | whether the consumers kept up |
//! | `coverage` | the nodes, shards and disks that an answer says nothing about |
//! | `nodes` | the nodes whose records made a latency, and the evidence against the way to them |
//! | `streams` | the stream whose records or bursts made it |
//! | `pool` | the answer of several runs together |
//! | `stall` | how long the server held a record up |
//! | `asked` | the waits that the run's settings ask for |
//! | `hosts` | the findings of the host check that bear on it |

mod asked;
mod behind;
mod coverage;
mod decide;
mod explain;
mod hosts;
mod nodes;
mod pool;
mod stall;
mod streams;

pub(crate) use decide::{DELIVERED_MIN, backlog_slope, decide};
pub(crate) use pool::Pool;
pub(crate) use stall::{STALL_S_MIN, longest_stall_s};

use crate::objective::{Figures, Objective, Term};
use crate::result::RunResult;
use crate::result::conclusion::{Conclusion, Explained};
use crate::stages::sampled::{Sampled, Unsampled};

/// Judges a run and explains a missed latency. For that it checks this host, if older nodes run here.
pub(crate) fn conclude(result: &RunResult, objective: &Objective, sampled: &Result<Sampled, Unsampled>) -> Conclusion {
    let decision = decide(result, objective);
    let mut conclusion = decision.conclusion;
    conclusion.notes.extend(sampled.iter().flat_map(|sampled| coverage::of_samples(result, sampled)));
    let explained: Vec<Explained> = decision.high.iter().map(|term| explain_term(result, term, sampled)).collect();
    explained.iter().filter(|one| decision.missed_streams.contains(&one.stream)).for_each(|one| conclusion.add(one));
    Conclusion { explained, ..conclusion }
}

fn explain_term(result: &RunResult, term: &Term, sampled: &Result<Sampled, Unsampled>) -> Explained {
    let (subject, whose) = streams::subject(result, term);
    let of_stream = sampled.as_ref().ok().and_then(|sampled| sampled.streams.get(term.stream.as_ref()?)).cloned().map(Ok);
    let explanation = explain::explain(subject, term.figure, of_stream.as_ref().unwrap_or(sampled));
    let mut time: Vec<String> = whose.into_iter().chain(streams::bursts(result, term)).chain(explanation.sentences).collect();
    if let Some(first) = time.first_mut().filter(|_| !result.streams.is_empty()) {
        *first = format!("{}: {first}", term.subject());
    }
    let is_of_all = sampled.is_ok() && of_stream.is_none() && result.streams.len() > 1;
    time.extend(is_of_all.then(|| "The broker's figures are those of all streams.".to_owned()));
    Explained {
        stream: term.stream.clone(),
        excess: result.part(term.stream.as_deref()).figure(term.figure).unwrap_or_default() / term.value,
        time,
        hosts: sampled.as_ref().map(|sampled| hosts::sentences(sampled, explanation.groups, hosts::check)).unwrap_or_default(),
        cause: explanation.cause,
        node: explanation.node,
    }
}
