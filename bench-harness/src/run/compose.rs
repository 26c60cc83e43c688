//! Makes the result of a run from what its streams have done. Each named stream gets a result of its own inside it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::backlog::BacklogWatch;
use super::conduct::Outcome;
use super::flow::Flowed;
use super::neighbour::Reached;
use super::timeline::Timeline;
use super::verdict;
use crate::load::delivery::Sent;
use crate::load::reader::ReaderSet;
use crate::result::validity::of_stream;
use crate::result::{Measured, RunResult, SCHEMA, merge};
use crate::scenario::{Scenario, Stream};

/// `preload` has the records that were written before the load.
pub(super) fn compose(scenario: &Scenario, outcome: &mut Outcome, preload: Vec<Sent>) -> RunResult {
    let quiet = verdict::quiet(outcome);
    let outcome = &*outcome;
    let mut result = match scenario.has_named_streams() {
        true => of_named_streams(scenario, outcome),
        false => of_one(scenario, scenario.stream(), outcome, outcome.streams.first(), preload),
    };
    let mut whole = verdict::of_run(outcome, &result.generator);
    whole.reasons.append(&mut result.verdict.reasons);
    whole.notes.append(&mut result.verdict.notes);
    whole.notes.extend(scenario.note_on_aim());
    if scenario.start_up.is_some() || scenario.is_counted() {
        // There was no schedule to judge.
        whole.reasons.retain(|r| r.contains("interrupted") || r.contains("died"));
    }
    whole.valid = whole.reasons.is_empty();
    result.verdict = whole;
    result.generator.quiet = quiet;
    result.figures.extend(figures_of_run(outcome));
    RunResult {
        title: scenario.title.clone(),
        settings: scenario.settings.clone(),
        overrides: scenario.overrides.clone(),
        unused: scenario.unused.clone(),
        failure: outcome.failure.clone(),
        ..result
    }
}

/// The parts of a result that follow from a time line.
fn of_timeline(scenario: &Scenario, stream: &Stream, outcome: &Outcome, timeline: &Timeline) -> RunResult {
    let (from, to) = outcome.measured;
    let measured = Measured { generator_cpu_s: outcome.cpu_s, nodes: timeline.nodes.clone(), ..timeline.between(from, to) };
    let sent_share = verdict::sent_share(stream, &measured, to, timeline.counts(to.saturating_sub(1), to).scheduled);
    RunResult {
        schema: SCHEMA,
        tool_version: env!("CARGO_PKG_VERSION").to_string(),
        scenario: scenario.name.clone(),
        interrupted: outcome.interrupted,
        schedule_unix_ms: outcome.schedule_unix_ms,
        phases: outcome.phases.clone(),
        generator: verdict::generator(scenario, &measured, sent_share, outcome),
        measured,
        timeline: timeline.windows(scenario.window_s),
        ..RunResult::default()
    }
}

/// Of one stream, without what concerns the whole run. It has not `flowed` if no load thread ran.
fn of_one(scenario: &Scenario, stream: &Stream, outcome: &Outcome, flowed: Option<&Flowed>, preload: Vec<Sent>) -> RunResult {
    let timeline = flowed.filter(|_| scenario.has_named_streams()).map_or(&outcome.timeline, |flowed| &flowed.timeline);
    let mut result = RunResult {
        title: stream.heading(),
        settings: scenario.settings_of(stream),
        durability: verdict::durability(stream),
        delivery: flowed.map(|flowed| verdict::delivery(flowed, preload)).unwrap_or_default(),
        errors: verdict::errors(outcome, flowed.map(std::slice::from_ref).unwrap_or_default()),
        figures: flowed.map(|flowed| figures_of_stream(flowed, outcome.ended_ns)).unwrap_or_default(),
        ..of_timeline(scenario, stream, outcome, timeline)
    };
    result.verdict = verdict::of_stream(scenario, stream, &result);
    result.verdict.valid = result.verdict.reasons.is_empty();
    if let Some(Flowed { plan, shared, .. }) = flowed {
        let refusal = shared.refusal.get().map(|why| format!("the server refused records with {why}"));
        let part = stream.note_on_part(outcome.measured.0..outcome.measured.1, result.measured.counts.scheduled);
        result.verdict.notes.splice(..0, refusal.into_iter().chain(plan.note.clone()).chain(part));
        result.run_id = plan.run_id;
    }
    result
}

fn of_named_streams(scenario: &Scenario, outcome: &Outcome) -> RunResult {
    let part = |flowed: &Flowed| merge::Part {
        name: flowed.plan.stream.name.clone(),
        result: of_one(scenario, &flowed.plan.stream, outcome, Some(flowed), Vec::new()),
    };
    let parts: Vec<merge::Part> = outcome.streams.iter().map(part).collect();
    let mut result = of_timeline(scenario, scenario.stream(), outcome, &outcome.timeline);
    result.generator.sent_share = parts.iter().map(|part| part.result.generator.sent_share).fold(1.0, f64::min);
    result.errors = verdict::errors(outcome, &outcome.streams);
    result.delivery = merge::delivery(&parts);
    // A stream that nobody reads has a note.
    result.delivery.verified = parts.iter().any(|part| part.result.delivery.verified);
    let acks: BTreeSet<&str> = parts.iter().filter_map(|part| part.result.durability.split(':').next()).collect();
    result.durability = format!("{}, as each stream says", Vec::from_iter(acks).join(" or "));
    for merge::Part { name, result: own } in parts {
        result.verdict.reasons.extend(own.verdict.reasons.iter().map(|reason| of_stream(&name, reason)));
        result.verdict.notes.extend(own.verdict.notes.iter().map(|note| of_stream(&name, note)));
        result.figures.extend(own.figures.iter().map(|(figure, value)| (format!("{name}: {figure}"), *value)));
        result.streams.insert(name, own);
    }
    result
}

fn figures_of_run(outcome: &Outcome) -> BTreeMap<String, f64> {
    let mut figures = Vec::new();
    if outcome.down_ns > 0 && outcome.first_ack_ns > 0 {
        figures.push(("restart.first_ack_s", (outcome.first_ack_ns - outcome.down_ns) as f64 / 1e9));
    }
    figures.extend(outcome.backlog.iter().flat_map(BacklogWatch::figures));
    figures.extend(outcome.neighbour.iter().flat_map(Reached::figures));
    if let Some(failure) = &outcome.failure {
        figures.extend(failure.pause_s.map(|seconds| ("failure.pause_s", seconds)));
        figures.extend(failure.read_pause_s.map(|seconds| ("failure.read_pause_s", seconds)));
    }
    figures.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn figures_of_stream(flowed: &Flowed, ended_ns: u64) -> BTreeMap<String, f64> {
    let mut figures = BTreeMap::new();
    if flowed.plan.stream.producers.transactions.is_some() {
        let counts = &flowed.shared.transactions;
        for (name, count) in [("committed", &counts.committed), ("aborted", &counts.aborted), ("failed", &counts.failed)] {
            figures.insert(format!("transactions.{name}"), count.load(Ordering::Relaxed) as f64);
        }
        if let Some(mean_ns) = counts.commit_ns.load(Ordering::Relaxed).checked_div(counts.committed.load(Ordering::Relaxed)) {
            figures.insert("transactions.mean_commit_ms".to_owned(), mean_ns as f64 / 1e6);
        }
    }
    let rebalances: u64 = flowed.reports.iter().map(|r| r.rebalances).sum();
    if rebalances > 0 {
        figures.insert("group.rejoins".to_string(), rebalances as f64);
    }
    for (name, parts) in verdict::sets(flowed) {
        for (figure, value) in parts.iter().flat_map(|part| part.share_figures()) {
            figures.insert(format!("consumer.{name}.{figure}"), value);
        }
        let Some((rate, seconds)) = ReaderSet::backlog(&parts, ended_ns) else { continue };
        figures.insert(format!("consumer.{name}.mb_per_s"), rate);
        figures.extend(seconds.map(|seconds| (format!("consumer.{name}.backlog_s"), seconds)));
    }
    figures
}
