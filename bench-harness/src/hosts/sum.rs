//! One result from those of load hosts that were started together, with what is missing. Pure.
//!
//! Their time lines have the same second 0, so windows are added by their number, and histograms bucket by bucket. Unlike `merge`, this
//! keeps every measured record: a host that measures longer than the others may have the very records that miss an objective.

use std::collections::BTreeMap;

use coreline_text::visible::harmless;

use super::clocks::Reading;
use super::lead_state::Outcome;
use super::share::{self, Share};
use crate::conclusion;
use crate::objective::Objective;
use crate::result::conclusion::Conclusion;
use crate::result::load_host::LoadHost;
use crate::result::merge::{self, Part, add_histograms};
use crate::result::{Measured, Metric, NEIGHBOUR_MB_PER_S, NEIGHBOUR_RECORDS_PER_S, RunResult, SCHEMA, Validity, Window};
use crate::scenario::Scenario;
use crate::stages::sampled::{Sampled, Unsampled};

/// The figures that add up. The others are given for each host.
const COUNTED: [&str; 6] =
    ["transactions.committed", "transactions.aborted", "transactions.failed", "group.rejoins", NEIGHBOUR_MB_PER_S, NEIGHBOUR_RECORDS_PER_S];
const UNASKED: &str = "the load host that asks the nodes is missing";

/// One host and how it went.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) run_id: u32,
    pub(super) outcome: Outcome,
}

pub(super) fn sum(scenario: &Scenario, shares: &[Share], members: Vec<Member>, objective: Option<&Objective>) -> RunResult {
    let load_hosts: Vec<LoadHost> = members.iter().zip(shares).map(|(member, share)| describe(member, share)).collect();
    let mut sampled = Err(Unsampled::Failed(UNASKED.to_owned()));
    let mut parts = Vec::new();
    for (host, Member { name, outcome, .. }) in members.into_iter().enumerate() {
        let Ok(done) = outcome.end else { continue };
        if host == 0 {
            sampled = done.sampled;
        }
        parts.push(Part { name, result: done.result });
    }
    let partitions = parts.first().and_then(|part| part.result.settings.get("topic.partitions")?.parse().ok());
    let scenario =
        &partitions.filter(|_| scenario.stream().topic.may_spread).map_or_else(|| scenario.clone(), |count| scenario.spread_over(count));
    let mut result = add_up(scenario, &parts);
    result.verdict.notes.extend(scenario.notes.iter().cloned());
    result.title = title(scenario, shares);
    if share::has_common_topics(scenario, shares.len() as u32) && !scenario.stream().consumers.is_empty() {
        let times = shares.len();
        result.verdict.notes.push(format!("each host also reads the records of the others, so the cluster serves {times} times the reads"));
    }
    let missing: Vec<String> = load_hosts.iter().filter_map(absence).collect();
    result.objective = objective.map(|objective| judge(&result, scenario, objective, &sampled, &missing));
    result.verdict.valid &= missing.is_empty();
    result.verdict.reasons.splice(..0, missing);
    for host in load_hosts.iter().filter(|host| host.missing.is_some()) {
        result.verdict.notes.push(format!(
            "{} stops its load by itself, but may have left topics and groups whose names begin with coreline-bench-{:08x}",
            host.name, host.run_id
        ));
    }
    result.load_hosts = load_hosts;
    result
}

fn judge(
    present: &RunResult,
    scenario: &Scenario,
    objective: &Objective,
    sampled: &Result<Sampled, Unsampled>,
    missing: &[String],
) -> Conclusion {
    let of_present = conclusion::conclude(present, objective, sampled);
    if missing.is_empty() { of_present } else { super::partial::of_part(of_present, present, scenario, objective, missing) }
}

fn describe(member: &Member, share: &Share) -> LoadHost {
    let result = member.outcome.end.as_ref().ok().map(|done| &done.result);
    let p99 = |metric: Metric| Some((metric, result?.latency(metric)?.quantile(0.99)?));
    LoadHost {
        name: member.name.clone(),
        run_id: member.run_id,
        share: share.part,
        clock: member.outcome.clock.map(Reading::offset),
        missing: member.outcome.end.as_ref().err().map(|failure| harmless(&failure.why).to_string()),
        acked_per_s: result.map(RunResult::acked_per_s),
        p99_ns: [Metric::ProduceResponse, Metric::E2eResponse, Metric::Lateness].into_iter().filter_map(p99).collect(),
        host: result.and_then(|result| result.host.clone()),
    }
}

fn absence(host: &LoadHost) -> Option<String> {
    let why = host.missing.as_ref()?;
    Some(format!("the records of {}, {:.0} % of the load, are missing: {why}", host.name, 100.0 * host.share))
}

fn title(scenario: &Scenario, shares: &[Share]) -> String {
    match (shares.len(), share::growth(scenario, shares)) {
        (1, _) => format!("{}; from 1 load host", scenario.title),
        (hosts, None) => format!("{}; shared by {hosts} load hosts", scenario.title),
        (hosts, Some(growth)) => format!("{}; shared by {hosts} load hosts, which makes {growth} in all", scenario.title),
    }
}

fn add_up(scenario: &Scenario, parts: &[Part]) -> RunResult {
    let mut all = RunResult {
        schema: SCHEMA,
        tool_version: env!("CARGO_PKG_VERSION").to_owned(),
        scenario: scenario.name.clone(),
        settings: scenario.settings.clone(),
        overrides: scenario.overrides.clone(),
        unused: scenario.unused.clone(),
        ..RunResult::default()
    };
    let results = || parts.iter().map(|part| &part.result);
    let Some(longest) = results().max_by(|a, b| a.measured.seconds.total_cmp(&b.measured.seconds)) else { return all };
    all.target = longest.target.clone();
    all.target.leaders.clear();
    // Only the host that asks the nodes may know it.
    all.target.version = results().find_map(|own| own.target.version.clone());
    all.target.io = results().find_map(|own| own.target.io.clone());
    all.target.died = results().find_map(|own| own.target.died.clone());
    all.durability.clone_from(&longest.durability);
    all.phases.clone_from(&longest.phases);
    all.interrupted = results().any(|own| own.interrupted);
    all.measured = Measured { seconds: longest.measured.seconds, ..Measured::default() };
    let mut windows: BTreeMap<u32, Window> = BTreeMap::new();
    for Part { name, result: own } in parts {
        all.measured.counts.add(&own.measured.counts);
        all.measured.generator_cpu_s += own.measured.generator_cpu_s;
        add_histograms(&mut all.measured.latency, &own.measured.latency);
        merge::add_nodes(&mut all.measured.nodes, &own.measured.nodes);
        own.target.leaders.iter().for_each(|(node, led)| *all.target.leaders.entry(*node).or_default() += led);
        for window in &own.timeline {
            let sum =
                windows.entry(window.from_s).or_insert(Window { from_s: window.from_s, seconds: window.seconds, ..Window::default() });
            sum.counts.add(&window.counts);
            add_histograms(&mut sum.latency, &window.latency);
        }
        for (kind, count) in &own.errors {
            *all.errors.entry(kind.clone()).or_default() += count;
        }
        for (figure, value) in &own.figures {
            let key = if COUNTED.contains(&figure.as_str()) { figure.clone() } else { format!("{figure} on {name}") };
            *all.figures.entry(key).or_default() += value;
        }
    }
    all.timeline = windows.into_values().collect();
    all.stages = results().find_map(|own| own.stages.clone());
    all.delivery = merge::delivery(parts);
    all.generator = merge::generator(parts, &all.measured);
    all.verdict = verdict(parts);
    all
}

fn verdict(parts: &[Part]) -> Validity {
    // The hosts come last, because a reason is known by its beginning.
    let named = |of: fn(&Validity) -> &Vec<String>| -> Vec<String> {
        let all = parts.iter().flat_map(|part| of(&part.result.verdict).iter().map(|text| (part.name.as_str(), text.as_str())));
        by_text(all).into_iter().map(|(text, names)| format!("{text} (on {})", names.join(", "))).collect()
    };
    let mut notes = named(|verdict| &verdict.notes);
    let span = |part: &Part| part.result.measured_phase().map(|phase| (phase.from_s, phase.to_s));
    if parts.iter().any(|part| span(part) != span(&parts[0])) {
        let spans = parts.iter().filter_map(|part| span(part).map(|(from_s, to_s)| format!("{} {from_s} to {to_s} s", part.name)));
        notes.push(format!(
            "the hosts measured in different seconds ({}); rates are per longest phase",
            spans.collect::<Vec<_>>().join(", ")
        ));
    }
    Validity { valid: parts.iter().all(|part| part.result.verdict.valid), reasons: named(|verdict| &verdict.reasons), notes }
}

/// Each text once, in the order of its first mention, with the names that have it.
pub(super) fn by_text<'a>(all: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, Vec<&'a str>)> {
    let mut texts: Vec<(&str, Vec<&str>)> = Vec::new();
    for (name, text) in all {
        match texts.iter_mut().find(|(known, _)| *known == text) {
            Some((_, names)) => names.push(name),
            None => texts.push((text, vec![name])),
        }
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::messages::{Done, Failure};
    use crate::result::conclusion::Holds;
    use crate::result::validity::LATE;
    use crate::scenario::{self, Overrides};
    use crate::stats::latency::Recorder;

    /// A host of a run of 10 s at 2,000 records/s, which has measured so many seconds. Some of its records took 50 ms, the others 1 ms.
    fn measured(seconds: u64, slow: u64) -> Result<Box<Done>, Failure> {
        let mut done = Box::new(Done { result: RunResult::default(), sampled: Err(Unsampled::NotKept) });
        let mut recorder = Recorder::default();
        recorder.record(1_000_000, seconds * 1_000 - slow);
        (0..slow).for_each(|_| recorder.record(50_000_000, 1));
        let measured = &mut done.result.measured;
        measured.latency.insert(Metric::E2eResponse, recorder.take().unwrap());
        measured.seconds = seconds as f64;
        measured.counts.scheduled = seconds * 1_000;
        measured.counts.acked = seconds * 1_000;
        done.result.verdict.valid = true;
        Ok(done)
    }

    fn lost() -> Result<Box<Done>, Failure> {
        Err(Failure { why: "its connection has ended".into(), is_usage: false })
    }

    fn summed(rate: &str, objective: &str, ends: [Result<Box<Done>, Failure>; 2]) -> (RunResult, Holds) {
        let overrides = Overrides { duration_s: Some(10), rate: Some(rate.into()), ..Overrides::default() };
        let whole = scenario::load("end-to-end", &overrides).unwrap();
        let member = |(name, end): (&str, _)| Member { name: name.into(), run_id: 1, outcome: Outcome { clock: None, end } };
        let members = ["a", "b"].into_iter().zip(ends).map(member).collect();
        let result = sum(&whole, &share::shares(&whole, 2), members, Some(&Objective::parse(objective).unwrap()));
        let holds = result.objective.as_ref().unwrap().holds;
        (result, holds)
    }

    #[test]
    fn a_percentile_is_that_of_all_records_whatever_each_host_has() {
        let (result, holds) = summed("2000", "p99(e2e) < 5ms", [measured(10, 0), measured(10, 190)]);
        assert!(result.load_hosts[1].p99_ns[&Metric::E2eResponse] > 40_000_000);
        assert_eq!((holds, result.acked_per_s(), result.verdict.valid), (Holds::Met, 2_000.0, true));
        assert_eq!(summed("2000", "p99(e2e) < 5ms", [measured(10, 0), measured(10, 210)]).1, Holds::Missed);
    }

    #[test]
    fn a_late_generator_on_one_host_is_no_fault_of_the_server() {
        let mut late = measured(10, 0).unwrap();
        late.result.verdict = Validity { valid: false, reasons: vec![LATE.to_owned()], notes: Vec::new() };
        let (result, holds) = summed("2000", "p99(e2e) < 5ms", [measured(10, 0), Ok(late)]);
        assert_eq!((holds, result.verdict.valid, result.verdict.reasons), (Holds::Met, false, vec![format!("{LATE} (on b)")]));
    }

    #[test]
    fn without_a_host_an_objective_is_missed_only_if_no_missing_record_could_save_it() {
        // The whole run would have had 20,000 records, of which 200 may be slow.
        for (rate, objective, slow, wanted) in [
            ("2000", "p99(e2e) < 5ms", 0, Holds::CannotTell),
            ("2000", "p99(e2e) < 5ms", 190, Holds::CannotTell),
            ("2000", "p99(e2e) < 5ms", 210, Holds::Missed),
            ("2000", "mean(e2e) < 1ms", 190, Holds::CannotTell),
            ("2000", "throughput > 1500/s", 0, Holds::CannotTell),
            ("2000", "p50(e2e) > 5ms", 0, Holds::CannotTell),
            ("max", "p99(e2e) < 5ms", 3_000, Holds::CannotTell),
            ("max", "max(e2e) < 5ms", 1, Holds::Missed),
        ] {
            let (result, holds) = summed(rate, objective, [measured(4, slow), lost()]);
            assert_eq!(holds, wanted, "{objective} with {slow} slow records");
            assert!(!result.verdict.valid && result.verdict.reasons[0].starts_with("the records of b, 50 % of the load, are missing"));
            assert!(result.objective.unwrap().reasons.concat().contains("the records of b"));
        }
        let mut lossy = measured(4, 0).unwrap();
        lossy.result.delivery.consumers.push(crate::result::ConsumerDelivery { lost: 1, ..Default::default() });
        lossy.result.verdict.reasons.push("tail: 1 acknowledged records are lost".into());
        assert_eq!(summed("2000", "p99(e2e) < 5ms", [Ok(lossy), lost()]).1, Holds::Missed);
        assert_eq!(summed("2000", "errors == 0", [lost(), lost()]).1, Holds::CannotTell);
    }
}
