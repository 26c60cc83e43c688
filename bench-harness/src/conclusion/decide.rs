//! Decides whether a run met an objective, missed it or cannot tell. Pure.
//!
//! A late load generator only adds to the measured times. So it cannot fake "met", and it leaves a miss open only if it can account for it.

use std::collections::BTreeSet;

use super::{asked, behind, coverage};
use crate::number::number;
use crate::objective::{Comparison, Figure, Figures, Latency, Objective, Outcome, Term, share_percent, show_time};
use crate::result::conclusion::{Conclusion, Holds};
use crate::result::figures::metric;
use crate::result::validity::{LATE, NOTE_ON_PART, UNSENT, is_late, of_stream};
use crate::result::{Metric, RunResult, is_bound};
use crate::stats::latency::{Latency as Histogram, SAMPLES_BEYOND};

/// Share of the schedule that a run must deliver.
pub(crate) const DELIVERED_MIN: f64 = 0.995;
/// A generator without its CPU delays a record twice: when it sends it, and when it reads the answer.
const DELAYS_PER_RECORD: f64 = 2.0;
/// A lateness below this share of a term's limit casts no doubt on a miss.
const NEGLIGIBLE: f64 = 0.1;
const ON_TIME: &str =
    "Run it on a host or CPU of its own (--set generator.cpus=N), or at a real-time priority (--set generator.realtime=50)";

/// A conclusion that has no explanation yet.
pub(crate) struct Decision {
    pub(crate) conclusion: Conclusion,
    /// One latency of each stream, and of all together (`None`), that may be too high.
    pub(super) high: Vec<Term>,
    /// Those of them that explain a miss.
    pub(super) missed_streams: BTreeSet<Option<String>>,
}

/// What speaks against "met", in sentences.
#[derive(Clone, Debug, Default)]
pub(super) struct Findings {
    pub(super) faults: Vec<String>,
    pub(super) doubts: Vec<String>,
}

pub(crate) fn decide(result: &RunResult, objective: &Objective) -> Decision {
    weigh(result, objective, of_load(result, objective))
}

fn is_complete(result: &RunResult) -> bool {
    !result.interrupted && result.target.died.is_none()
}

/// What a run shows whatever the terms' values are: whether every stream was taken, kept and read.
pub(super) fn of_load(result: &RunResult, objective: &Objective) -> Findings {
    let (mut faults, mut doubts) = (Vec::new(), Vec::new());
    if !is_complete(result) {
        let why = result.target.died.as_ref().map_or("it was interrupted".to_owned(), |why| format!("the target died: {why}"));
        return Findings { faults, doubts: vec![format!("the run is incomplete, because {why}")] };
    }
    let is_harm = |reason: &&String| !reason.starts_with(LATE) && !reason.contains(UNSENT);
    faults.extend(result.verdict.reasons.iter().filter(is_harm).cloned());
    for (name, stream) in result.parts() {
        let shortfalls = shortfalls(stream, objective);
        match generator_fell_behind(stream, is_late(&result.verdict)).filter(|_| !shortfalls.is_empty()) {
            Some(why) => doubts.push(of_stream(name, &why)),
            None => faults.extend(shortfalls.iter().map(|why| of_stream(name, why))),
        }
        match consumers_behind(stream, name, objective) {
            Some(behind) if may_have_held_up(stream, behind.seconds) => {
                doubts.push(of_stream(name, &format!("{}, but the load generator may have held them up. {ON_TIME}", behind.sentence)));
            }
            behind => faults.extend(behind.map(|behind| of_stream(name, &behind.sentence))),
        }
    }
    doubts.extend(result.verdict.notes.iter().filter(|note| note.contains(NOTE_ON_PART)).cloned());
    doubts.extend(coverage::doubt(result));
    Findings { faults, doubts }
}

/// Judges the terms, and decides with what else was found.
pub(super) fn weigh(whole: &RunResult, objective: &Objective, found: Findings) -> Decision {
    let terms = objective.judge(whole);
    let (mut faults, mut doubts, mut missed) = (Vec::new(), Vec::new(), Vec::new());
    let needs_rate = |(term, outcome): &(&Term, &Outcome)| {
        let is_open = matches!(term.figure, Figure::Quantile(..)) || outcome.met && term.figure.latency().is_some();
        is_open && whole.is_closed_loop()
    };
    let judged = || objective.terms.iter().zip(&terms).filter(|_| is_complete(whole));
    doubts.extend(judged().find(needs_rate).map(|(term, _)| without_rate(whole, term)));
    for (term, outcome) in judged().filter(|pair| !pair.1.met && !needs_rate(pair)) {
        let result = whole.part(term.stream.as_deref());
        match outcome.measured {
            None => doubts.push(too_few(result, term).unwrap_or_else(|| format!("{} was {}", term.subject(), outcome.shown))),
            Some(measured) if was_not_offered(result, term) => {
                let option = if whole.streams.is_empty() { "--rate" } else { "--scale" };
                let why = format!("the server took all that the run offered, which is only {}. Use a higher {option}", outcome.shown);
                // A run at just the rate that is asked for falls short by the records that are on their way at its end.
                let is_at_limit = measured >= term.value * (DELIVERED_MIN - asked::undue_share(result));
                if is_at_limit { &mut doubts } else { &mut faults }.push(why);
            }
            Some(_) => match excusing_lateness(result, term) {
                Some(sum) => doubts.push(format!("{} is {}, but {sum}. {ON_TIME}", term.subject(), outcome.shown)),
                None => missed.push(term),
            },
        }
    }
    faults.extend(found.faults);
    doubts.extend(found.doubts);
    let (holds, reasons) = match () {
        () if !missed.is_empty() || !faults.is_empty() => (Holds::Missed, faults),
        () if !doubts.is_empty() => (Holds::CannotTell, doubts),
        () if is_late(&whole.verdict) => {
            (Holds::Met, vec!["the load generator was late, so the times are too high to quote; the objective holds even so".to_owned()])
        }
        () => (Holds::Met, Vec::new()),
    };
    // Records that never came, or a short run, can leave too few for a percentile. Those that came may still show why.
    let slowest = |(term, _): (&Term, &Outcome)| {
        let max = Figure::Max(term.figure.latency()?);
        whole.part(term.stream.as_deref()).figure(max).is_ok_and(|ns| ns > term.value).then(|| Term { figure: max, ..term.clone() })
    };
    let unmet = || judged().filter(|(term, outcome)| is_latency_limit(term) && !outcome.met);
    let mut high: Vec<Term> = missed.into_iter().filter(|term| is_latency_limit(term)).cloned().collect();
    high.extend(unmet().filter(|(_, outcome)| outcome.measured.is_none()).filter_map(slowest));
    let missed_streams = high.iter().filter(|_| holds == Holds::Missed).map(|term| term.stream.clone()).collect();
    high.extend(unmet().filter(|(_, outcome)| outcome.measured.is_some()).map(|(term, _)| term.clone()));
    let mut seen = BTreeSet::new();
    high.retain(|term| seen.insert(term.stream.clone()));
    let notes = coverage::notes(whole, objective, &terms);
    let (objective, time, hosts, explained) = (objective.text.clone(), Vec::new(), Vec::new(), Vec::new());
    let conclusion = Conclusion { objective, holds, terms, reasons, time, hosts, cause: None, node: None, notes, explained };
    Decision { conclusion, high, missed_streams }
}

fn is_latency_limit(term: &Term) -> bool {
    term.figure.latency().is_some() && matches!(term.comparison, Comparison::AtMost | Comparison::Below)
}

/// A closed loop sends nothing while the server stands still, so it lacks just the records that would have been slow.
fn without_rate(result: &RunResult, term: &Term) -> String {
    let reached = result.acked_per_s();
    let unit = 10f64.powf((reached / 2.0).max(1.0).log10().floor());
    format!(
        "{} needs a rate: at full speed no record is due while the server is slow. This run reached {reached:.0} records/s; try --rate {:.0}",
        term.figure,
        (reached / 2.0 / unit).floor().max(1.0) * unit
    )
}

/// A closed loop promises no rate, unless the objective names one.
fn consumers_behind(result: &RunResult, stream: &str, objective: &Objective) -> Option<behind::Behind> {
    let has_throughput = objective.terms.iter().any(|term| matches!(term.figure, Figure::RecordsPerSecond | Figure::BytesPerSecond));
    let is_timed =
        objective.terms.iter().any(|term| term.covers(stream) && is_latency_limit(term) && term.figure.latency() == Some(Latency::E2e));
    behind::consumers(result, is_timed).filter(|_| has_throughput || !result.is_closed_loop())
}

/// Whether the load generator can account for consumers that are so many seconds behind.
fn may_have_held_up(result: &RunResult, seconds: f64) -> bool {
    is_bound(&result.generator) || result.generator.late_max_us.is_some_and(|us| DELAYS_PER_RECORD * us / 1e6 >= seconds)
}

/// Whether a term asks for more throughput than a server that kept up has got.
fn was_not_offered(result: &RunResult, term: &Term) -> bool {
    let is_throughput = matches!(term.figure, Figure::RecordsPerSecond | Figure::BytesPerSecond);
    let has_rate = result.is_paced();
    let has_kept_up = result.figure(Figure::Delivered).is_ok_and(|share| share + asked::undue_share(result) >= DELIVERED_MIN);
    is_throughput && matches!(term.comparison, Comparison::AtLeast | Comparison::Above) && has_rate && has_kept_up
}

/// How long a run would have to be for a quantile that has too few records.
fn too_few(result: &RunResult, term: &Term) -> Option<String> {
    let Figure::Quantile(latency, quantile) = term.figure else { return None };
    let records = result.latency(metric(latency)).map(Histogram::count).filter(|records| *records > 0)?;
    let needed = (SAMPLES_BEYOND / (1.0 - quantile)).round();
    // A tenth more, because the number of records varies a little.
    let seconds = (1.1 * needed / records as f64 * result.measured.seconds).ceil();
    Some(format!("{} needs {needed} records, and the run has {records}. Use --duration {seconds} or a higher rate", term.subject()))
}

/// The sum by which the term might have held without the generator's lateness, if there is one.
fn excusing_lateness(result: &RunResult, term: &Term) -> Option<String> {
    let measured = result.latency(metric(term.figure.latency().filter(|_| is_latency_limit(term))?))?;
    let lateness = result.latency(Metric::Lateness)?;
    let late_ns = match term.figure {
        Figure::Quantile(_, quantile) => lateness.quantile(quantile).or(lateness.max())? as f64,
        Figure::Mean(_) => lateness.mean()?,
        _ => lateness.max()? as f64,
    };
    let late = show_time(late_ns);
    let (is_sure, how_late, rest_ns) = match term.figure {
        Figure::Quantile(_, quantile) => {
            let later = share_above(lateness, late_ns);
            let rest_ns = measured.at_rank(quantile - later)? as f64;
            let how_late = match show_time(rest_ns) {
                rest if later > 0.0 => {
                    format!("over {late} late with {} % of the records. Without those it is {rest}", number(100.0 * later))
                }
                _ => format!("up to {late} late"),
            };
            (misses_anyway(measured, lateness, quantile, term.value), how_late, rest_ns)
        }
        figure => {
            let ns = result.figure(figure).ok()?;
            (ns - DELAYS_PER_RECORD * late_ns > term.value, format!("{late} late"), ns)
        }
    };
    let least = show_time((rest_ns - DELAYS_PER_RECORD * late_ns).max(0.0));
    let sum = format!("the load generator was {how_late}. {late} less for sending and again for reading leaves {least}");
    (!is_sure && late_ns >= NEGLIGIBLE * term.value).then(|| format!("{sum}, and the limit is {}", show_time(term.value)))
}

fn share_above(histogram: &Histogram, ns: f64) -> f64 {
    histogram.count_above(ns as u64) as f64 / histogram.count().max(1) as f64
}

/// Whether too many records are above the limit even if the latest ones are left out and all others are granted their lateness.
fn misses_anyway(measured: &Histogram, lateness: &Histogram, quantile: f64, limit_ns: f64) -> bool {
    let grants = [0.1, 0.25, quantile].into_iter().filter_map(|low| lateness.quantile(low));
    let grants = grants.chain(lateness.quantiles().into_iter().map(|(_, ns)| ns)).chain(lateness.max());
    grants
        .map(|ns| ns as f64)
        .any(|grant| share_above(measured, limit_ns + DELAYS_PER_RECORD * grant) - share_above(lateness, grant) > 1.0 - quantile)
}

/// The ways in which the run did not keep its schedule.
fn shortfalls(result: &RunResult, objective: &Objective) -> Vec<String> {
    let mut all: Vec<String> = result.verdict.reasons.iter().filter(|reason| reason.contains(UNSENT)).cloned().collect();
    if result.is_closed_loop() {
        return all;
    }
    let delivered = result.figure(Figure::Delivered).unwrap_or(0.0);
    // Records that are on their way at the end are in the histograms, so a limit of latency judges them already.
    if delivered + asked::undue_share(result) < DELIVERED_MIN && !objective.terms.iter().any(is_latency_limit) {
        let required = share_percent(DELIVERED_MIN);
        all.push(format!("only {} % of the schedule was delivered, {required} % are required", share_percent(delivered)));
    }
    if let Some((slope, half)) = backlog_slope(result)
        && slope - half > 0.0
        && slope * result.measured.seconds > (1.0 - DELIVERED_MIN) * result.measured.counts.scheduled as f64
    {
        all.push(format!("the backlog grows by {slope:.0} records/s"));
    }
    all
}

/// Why a shortfall may be the load generator's own.
fn generator_fell_behind(result: &RunResult, was_late: bool) -> Option<String> {
    if is_bound(&result.generator) {
        return Some("the rate was not kept, and a load thread was always busy. Raise generator.threads and producers.count".to_owned());
    }
    let behind_s = (1.0 - result.figure(Figure::Delivered).ok()?) * result.measured.seconds;
    let late_us = result.generator.late_max_us.filter(|us| was_late && DELAYS_PER_RECORD * us / 1e6 >= behind_s)?;
    Some(format!("the rate was not kept, and the load generator was late by up to {}. {ON_TIME}", show_time(late_us * 1e3)))
}

/// Growth of the backlog (scheduled but not acknowledged) in the measured phase, with half its interval, records per second.
pub(crate) fn backlog_slope(result: &RunResult) -> Option<(f64, f64)> {
    behind::growth(result, |counts| counts.scheduled as f64 - counts.acked as f64 - counts.failed as f64)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::stats::latency::Recorder;

    /// Records and their time in microseconds.
    type Times<'a> = &'a [(u64, u64)];

    pub(in crate::conclusion) fn histogram(times: Times<'_>) -> Histogram {
        let mut recorder = Recorder::default();
        times.iter().for_each(|(records, us)| recorder.record(us * 1_000, *records));
        recorder.take().unwrap()
    }

    /// Ten seconds in which the schedule was kept.
    pub(in crate::conclusion) fn run(e2e: Times<'_>, late: Times<'_>) -> RunResult {
        let mut result = RunResult::default();
        let lateness = histogram(late);
        result.measured.seconds = 10.0;
        result.measured.counts.scheduled = lateness.count();
        result.measured.counts.acked = lateness.count();
        result.generator.late_max_us = lateness.max().map(|ns| ns as f64 / 1e3);
        result.verdict.reasons.extend((lateness.quantile(0.99) > Some(1_000_000)).then(|| LATE.to_owned()));
        result.measured.latency = [(Metric::E2eResponse, histogram(e2e)), (Metric::Lateness, lateness)].into();
        result
    }

    fn concluded(result: &RunResult, objective: &str) -> Conclusion {
        decide(result, &Objective::parse(objective).unwrap()).conclusion
    }

    const PUNCTUAL: Times<'static> = &[(10_000, 20)];
    const OFTEN_LATE: Times<'static> = &[(9_000, 20), (1_000, 15_000)];

    #[test]
    fn lateness_leaves_a_miss_open_only_if_it_can_account_for_it() {
        let cases: [(Times<'_>, Times<'_>, &str, Holds); 11] = [
            (&[(10_000, 900)], PUNCTUAL, "p99(e2e) < 5ms", Holds::Met),
            (&[(9_800, 900), (200, 5_020)], PUNCTUAL, "p99(e2e) < 5ms", Holds::Missed),
            (&[(9_000, 900), (1_000, 16_800)], OFTEN_LATE, "p99(e2e) < 1s", Holds::Met),
            (&[(9_000, 900), (1_000, 16_800)], OFTEN_LATE, "p99(e2e) < 5ms", Holds::CannotTell),
            (&[(9_000, 900), (1_000, 16_800)], OFTEN_LATE, "max(e2e) < 5ms", Holds::CannotTell),
            (&[(9_000, 900), (1_000, 16_800)], OFTEN_LATE, "mean(e2e) < 2ms", Holds::CannotTell),
            // The records that were sent in time miss it too.
            (&[(9_000, 8_000), (1_000, 23_000)], OFTEN_LATE, "p99(e2e) < 5ms", Holds::Missed),
            (&[(9_000, 900), (1_000, 455_000)], OFTEN_LATE, "p99(e2e) < 5ms", Holds::Missed),
            // A run can be valid and still too late for a tight limit, or for a higher quantile.
            (&[(9_000, 100), (1_000, 900)], &[(9_000, 20), (1_000, 800)], "p99(e2e) < 500us", Holds::CannotTell),
            (&[(9_950, 100), (50, 9_000)], &[(9_950, 20), (50, 8_900)], "p99.9(e2e) < 5ms", Holds::CannotTell),
            // One sure miss decides.
            (&[(9_000, 900), (1_000, 16_800)], OFTEN_LATE, "p99(e2e) < 5ms and throughput > 2000/s", Holds::Missed),
        ];
        for (e2e, late, objective, wanted) in cases {
            let conclusion = concluded(&run(e2e, late), objective);
            assert_eq!(conclusion.holds, wanted, "{objective} with {e2e:?}");
            assert!(wanted != Holds::CannotTell || conclusion.reasons[0].contains("generator.cpus"), "{conclusion:?}");
        }
    }

    #[test]
    fn the_sum_by_which_lateness_excuses_a_miss_can_be_followed() {
        let result = run(&[(9_800, 900), (90, 60_000), (110, 76_000)], &[(9_800, 20), (120, 12_700), (80, 30_000)]);
        let sum = "p99(e2e) is 76 ms, but the load generator was over 12.7 ms late with 0.8 % of the records. Without those it is 60 ms. \
                   12.7 ms less for sending and again for reading leaves 34.6 ms, and the limit is 50 ms. ";
        assert_eq!(concluded(&result, "p99(e2e) < 50ms").reasons, [format!("{sum}{ON_TIME}")]);
    }

    #[test]
    fn too_few_records_name_the_duration_that_would_do() {
        let conclusion = concluded(&run(&[(3_000, 900)], &[(3_000, 20)]), "p99.9(e2e) < 5ms");
        assert_eq!(conclusion.holds, Holds::CannotTell);
        assert_eq!(conclusion.reasons, ["p99.9(e2e) needs 10000 records, and the run has 3000. Use --duration 37 or a higher rate"]);
    }

    #[test]
    fn good_times_of_a_bad_run_meet_nothing() {
        let holds = |late, change: fn(&mut RunResult)| {
            let mut result = run(&[(10_000, 900)], late);
            change(&mut result);
            concluded(&result, "p99(e2e) < 1s").holds
        };
        assert_eq!(holds(PUNCTUAL, |run| run.verdict.reasons.push("tail: 3 acknowledged records are lost".into())), Holds::Missed);
        assert_eq!(holds(PUNCTUAL, |run| run.verdict.notes.push(format!("stream a: {NOTE_ON_PART}have none"))), Holds::CannotTell);
        assert_eq!(holds(PUNCTUAL, |run| run.interrupted = true), Holds::CannotTell);
        assert_eq!(holds(PUNCTUAL, |run| run.target.died = Some("killed".into())), Holds::CannotTell);
        assert_eq!(holds(OFTEN_LATE, |run| leave_unsent(run, 1_000)), Holds::Missed, "15 ms do not explain a second");
        assert_eq!(holds(&[(9_000, 20), (1_000, 90_000)], |run| leave_unsent(run, 100)), Holds::CannotTell);
        assert_eq!(holds(PUNCTUAL, |run| run.measured.counts.acked = 9_900), Holds::Met, "the last answers came in the drain");
    }

    #[test]
    fn a_closed_loop_proves_no_percentile_and_names_a_rate() {
        let mut result = run(&[(10_000, 900)], PUNCTUAL);
        result.settings.insert("load.rate".into(), "max".into());
        for (objective, wanted) in [
            ("p99(e2e) < 1s", Holds::CannotTell),
            ("p50(e2e) < 5us", Holds::CannotTell),
            ("mean(e2e) < 1s", Holds::CannotTell),
            ("max(e2e) < 500us", Holds::Missed),
            ("throughput > 900/s", Holds::Met),
        ] {
            let conclusion = concluded(&result, objective);
            assert_eq!(conclusion.holds, wanted, "{objective}");
            assert!(wanted != Holds::CannotTell || conclusion.reasons[0].ends_with("try --rate 500"), "{conclusion:?}");
        }
    }

    #[test]
    fn consumers_that_fall_behind_miss_an_objective_of_the_producers() {
        let mut result = run(&[(10_000, 900)], PUNCTUAL);
        (result.measured.counts.awaited, result.measured.counts.arrived) = (10_000, 5_000);
        assert_eq!(concluded(&result, "throughput > 900/s").reasons, ["the consumers fall behind: they got 500 of 1,000 records/s"]);
        result.generator.busiest_thread = Some(0.99);
        assert_eq!(concluded(&result, "throughput > 900/s").holds, Holds::CannotTell);
    }

    #[test]
    fn an_answer_names_the_nodes_that_it_does_not_cover_or_that_miss_alone() {
        let mut result = run(&[(7_000, 900), (3_000, 200_000)], PUNCTUAL);
        let of_node = |times| [(Metric::E2eResponse, histogram(times))].into();
        result.measured.nodes = [(1, of_node(&[(7_000, 900)])), (2, of_node(&[(3_000, 200_000)]))].into();
        result.target.leaders = [(1, 2), (2, 1), (3, 0)].into();
        let met = concluded(&result, "p50(e2e) < 5ms");
        assert!(
            met.holds == Holds::Met && met.notes[0].contains("not cover node 3") && met.notes[1].contains("node 2 have 200"),
            "{met:?}"
        );
        result.target.leaders.insert(3, 1);
        assert_eq!(concluded(&result, "p50(e2e) < 5ms").holds, Holds::CannotTell);
    }

    #[test]
    fn errors_in_percent_are_those_of_the_requests() {
        let mut result = run(&[(10_000, 900)], PUNCTUAL);
        (result.measured.counts.produce_requests, result.measured.counts.errors) = (10_000, 5);
        assert_eq!(["errors < 0.1%", "errors < 0.01 %"].map(|text| concluded(&result, text).holds), [Holds::Met, Holds::Missed]);
    }

    fn leave_unsent(run: &mut RunResult, records: u64) {
        run.measured.counts.acked -= records;
        run.verdict.reasons.push(format!("too little {UNSENT}"));
    }
}
