//! Judges a run that lacks the records of a load host. Pure.
//!
//! Such a run meets nothing. It misses an objective only if the best case does: every record that the whole run would have had beyond the
//! measured ones takes no time, and has no error.

use crate::conclusion::decide;
use crate::objective::{Comparison, Figure, Objective, Term};
use crate::result::conclusion::{Conclusion, Holds};
use crate::result::{ConsumerDelivery, Metric, RunResult, Validity};
use crate::scenario::{Scenario, Shape};
use crate::stats::latency::Recorder;

/// `of_present` is the conclusion from the hosts that are there, and `missing` says which are not.
pub(super) fn of_part(
    of_present: Conclusion,
    present: &RunResult,
    scenario: &Scenario,
    objective: &Objective,
    missing: &[String],
) -> Conclusion {
    let mut conclusion = of_present;
    if conclusion.holds == Holds::Missed && is_surely_missed(present, scenario, objective) {
        conclusion.reasons.extend(missing.iter().map(|what| format!("{what}. They could not have changed the answer")));
    } else {
        conclusion.holds = Holds::CannotTell;
        conclusion.reasons = missing.iter().map(|what| format!("{what}. Run it again with all hosts")).collect();
        conclusion.time.clear();
        conclusion.hosts.clear();
        (conclusion.cause, conclusion.node) = (None, None);
    }
    conclusion
}

fn is_surely_missed(present: &RunResult, scenario: &Scenario, objective: &Objective) -> bool {
    let is_harmed = |set: &ConsumerDelivery| set.lost + set.corrupt + set.aborted > 0 || set.duplicates > 0 && !set.duplicates_expected;
    if present.delivery.consumers.iter().any(is_harmed) || present.delivery.failed > 0 {
        return true;
    }
    let planned = planned_records(scenario);
    let terms = objective.terms.iter().filter(|term| has_best_case(term, planned.is_some())).cloned().collect();
    let best = best_case(present, scenario, planned.unwrap_or(0));
    decide(&best, &Objective { text: objective.text.clone(), terms }).conclusion.holds == Holds::Missed
}

/// The records of the whole measured phase, if the scenario says how many they are.
fn planned_records(scenario: &Scenario) -> Option<u64> {
    let rate = scenario.stream().load.rate.filter(|_| scenario.stream().load.shape == Shape::Constant && scenario.backlog.is_none())?;
    Some((rate * f64::from(scenario.duration_s)).ceil() as u64)
}

/// Whether records without time and errors are the best that can happen to a term.
fn has_best_case(term: &Term, is_planned: bool) -> bool {
    let is_limit = matches!(term.comparison, Comparison::AtMost | Comparison::Below);
    match term.figure {
        Figure::Quantile(..) | Figure::Mean(_) => is_limit && is_planned,
        Figure::Max(_) => is_limit,
        Figure::Errors | Figure::Loss | Figure::Duplicates | Figure::Reordered => {
            is_limit || term.comparison == Comparison::Equals && term.value == 0.0
        }
        Figure::RecordsPerSecond | Figure::BytesPerSecond | Figure::Delivered | Figure::Share(_) => false,
    }
}

fn best_case(present: &RunResult, scenario: &Scenario, planned: u64) -> RunResult {
    let mut measured = present.measured.clone();
    // Each set of consumers times each record.
    let timed_sets: u64 = scenario.stream().consumers.iter().filter(|set| set.latency).map(|set| u64::from(set.copies)).sum();
    for (metric, latency) in &mut measured.latency {
        let samples = if matches!(metric, Metric::E2eResponse | Metric::E2eService) { planned * timed_sets } else { planned };
        let mut instant = Recorder::default();
        instant.record(0, samples.saturating_sub(latency.count()));
        instant.take().iter().for_each(|more| latency.merge(more));
    }
    // A schedule that was behind might have caught up.
    measured.counts.scheduled = measured.counts.scheduled.max(1);
    measured.counts.acked = measured.counts.scheduled;
    RunResult {
        interrupted: present.interrupted,
        target: present.target.clone(),
        verdict: Validity { valid: true, ..Validity::default() },
        delivery: present.delivery.clone(),
        measured,
        ..RunResult::default()
    }
}
