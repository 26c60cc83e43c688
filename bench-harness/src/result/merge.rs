//! Adds up the results of load hosts that ran at the same time. Pure.
//!
//! Only the windows count in which all hosts measured, so that no figure comes from a smaller load. Histograms are added bucket by bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::result::{
    ByNode, ConsumerDelivery, Delivery, GeneratorCheck, Measured, Metric, NEIGHBOUR_MB_PER_S, NEIGHBOUR_RECORDS_PER_S, Phase, RunResult,
    SCHEMA, Validity, Window,
};
use crate::stats::latency::Latency;

/// Settings whose values add up over the hosts.
const SUMMED: [&str; 5] = ["load.rate", "producers.count", "topic.count", "background.connections", "neighbour.rate"];

/// The result of one load host.
#[derive(Clone, Debug)]
pub struct Part {
    /// Its name in messages.
    pub name: String,
    /// What it measured.
    pub result: RunResult,
}

/// One result for all hosts. The error names the part that does not fit.
pub fn merge(parts: &[Part]) -> Result<RunResult, String> {
    let first = &parts.first().ok_or("no results")?.result;
    check(parts)?;
    let (from_unix_ms, timeline) = common_windows(parts)?;
    let mut measured = Measured::default();
    for window in &timeline {
        measured.seconds += f64::from(window.seconds);
        measured.counts.add(&window.counts);
        add_histograms(&mut measured.latency, &window.latency);
    }
    let own = || parts.iter().map(|part| &part.result);
    measured.generator_cpu_s = own().map(|own| own.measured.generator_cpu_s / own.measured.seconds * measured.seconds).sum();
    let mut errors = BTreeMap::new();
    own().flat_map(|own| &own.errors).for_each(|(kind, count)| *errors.entry(kind.clone()).or_default() += count);
    let (mut settings, mut overrides) = (first.settings.clone(), first.overrides.clone());
    // Producers that are counted per topic grow with the topics.
    let is_per_topic = first.settings.get("producers.per_topic").is_some_and(|flag| flag == "true");
    for key in SUMMED.into_iter().filter(|key| !(is_per_topic && *key == "producers.count")) {
        let sum: Option<f64> = own().map(|own| own.settings.get(key)?.parse::<f64>().ok()).sum();
        if let Some(sum) = sum.filter(|sum| *sum > 0.0) {
            settings.insert(key.to_owned(), sum.to_string());
            overrides.insert(key.to_owned(), sum.to_string());
        }
    }
    let mut figures = BTreeMap::new();
    for name in [NEIGHBOUR_MB_PER_S, NEIGHBOUR_RECORDS_PER_S] {
        let sum = own().filter_map(|own| own.figures.get(name).copied()).reduce(|sum, rate| sum + rate);
        figures.extend(sum.map(|sum| (name.to_owned(), sum)));
    }
    Ok(RunResult {
        schema: SCHEMA,
        tool_version: env!("CARGO_PKG_VERSION").to_owned(),
        scenario: first.scenario.clone(),
        title: format!("{}; from each of {} load hosts", first.title, parts.len()),
        settings,
        overrides,
        unused: first.unused.clone(),
        started_unix_ms: from_unix_ms,
        target: first.target.clone(),
        durability: first.durability.clone(),
        interrupted: own().any(|own| own.interrupted),
        verdict: verdict(parts, measured.seconds),
        phases: vec![Phase { name: "measured".into(), from_s: 0, to_s: measured.seconds as u32, steady: None }],
        generator: generator(parts, &measured),
        delivery: delivery(parts),
        measured,
        timeline,
        errors,
        figures,
        ..RunResult::default()
    })
}

fn check(parts: &[Part]) -> Result<(), String> {
    let must_agree = |result: &RunResult| {
        [
            format!("the scenario {}", result.scenario),
            result.durability.clone(),
            format!("window_s={}", result.settings.get("window_s").map_or("1", String::as_str)),
            if result.is_paced() { "a fixed rate" } else { "the rate max" }.to_owned(),
        ]
    };
    for (i, Part { name, result }) in parts.iter().enumerate() {
        let is_same = |other: &&Part| (other.result.run_id, other.result.started_unix_ms) == (result.run_id, result.started_unix_ms);
        if let Some(twin) = parts[..i].iter().find(is_same) {
            return Err(format!("{} and {name} are the same run", twin.name));
        }
        if result.target.pid.is_some() {
            return Err(format!("{name}: this run started its own server; give every host the same --target HOST:PORT"));
        }
        if let Some((first, own)) = must_agree(&parts[0].result).iter().zip(must_agree(result)).find(|(first, own)| *first != own) {
            return Err(format!("{name} has {own}, but {} has {first}", parts[0].name));
        }
    }
    Ok(())
}

/// The sums of the windows in which all hosts measured, and the time of day of the first.
fn common_windows(parts: &[Part]) -> Result<(i64, Vec<Window>), String> {
    let origin_ms = parts[0].result.schedule_unix_ms.unwrap_or_default();
    // In seconds of the first host: where a time line begins, and its measured phase.
    let place = |Part { name, result }: &Part| -> Result<(i64, Range<i64>), String> {
        let phase = result.measured_phase().ok_or(format!("{name}: no load was measured"))?;
        let start_ms = result.schedule_unix_ms.ok_or(format!("{name}: it is merged already, or from a release that cannot be merged"))?;
        let shift = start_ms.saturating_sub(origin_ms).saturating_add(500).div_euclid(1000);
        Ok((shift, shift + i64::from(phase.from_s)..shift + i64::from(phase.to_s)))
    };
    let places = parts.iter().map(place).collect::<Result<Vec<_>, _>>()?;
    let common = places.iter().fold(i64::MIN..i64::MAX, |all, (_, own)| all.start.max(own.start)..all.end.min(own.end));
    let is_inside = |from: i64, seconds: u32| from >= common.start && from + i64::from(seconds) <= common.end;
    let mut sums: Option<Vec<Window>> = None;
    for (part, (shift, _)) in parts.iter().zip(&places) {
        let own: Vec<_> = part.result.timeline.iter().filter(|own| is_inside(shift + i64::from(own.from_s), own.seconds)).collect();
        let sums = sums.get_or_insert_with(|| vec![Window::default(); own.len()]);
        sums.truncate(own.len());
        for (sum, window) in sums.iter_mut().zip(&own) {
            (sum.from_s, sum.seconds) = (window.from_s.saturating_sub(own[0].from_s), window.seconds);
            sum.counts.add(&window.counts);
            add_histograms(&mut sum.latency, &window.latency);
        }
    }
    let sums = sums.filter(|sums| !sums.is_empty()).ok_or_else(|| {
        let spans: Vec<_> =
            parts.iter().zip(&places).map(|(part, (_, own))| format!("{} {} to {} s", part.name, own.start, own.end)).collect();
        format!("the hosts did not measure at the same time ({}): start them together, and check their clocks", spans.join(", "))
    })?;
    Ok((origin_ms.saturating_add(common.start * 1000), sums))
}

pub(crate) fn add_histograms(sums: &mut BTreeMap<Metric, Latency>, more: &BTreeMap<Metric, Latency>) {
    more.iter().for_each(|(metric, latency)| sums.entry(*metric).or_default().merge(latency));
}

pub(crate) fn add_nodes(sums: &mut ByNode, more: &ByNode) {
    more.iter().for_each(|(node, latency)| add_histograms(sums.entry(*node).or_default(), latency));
}

fn verdict(parts: &[Part], seconds: f64) -> Validity {
    let named = |of: fn(&Validity) -> &Vec<String>| -> Vec<String> {
        parts.iter().flat_map(|part| of(&part.result.verdict).iter().map(|text| format!("{}: {text}", part.name))).collect()
    };
    let (first, mut notes) = (&parts[0].result, named(|verdict| &verdict.notes));
    let longest = parts.iter().map(|part| part.result.measured.seconds).fold(0.0, f64::max);
    if seconds < longest {
        notes.push(format!("only {seconds} of {longest} s count: in the others not all hosts measured"));
    }
    let all = parts.iter().flat_map(|part| part.result.settings.keys()).filter(|key| !SUMMED.contains(&key.as_str()));
    let differs = |key: &&String| parts.iter().any(|part| part.result.settings.get(*key) != first.settings.get(*key));
    let mut unequal: BTreeSet<&str> = all.filter(differs).map(String::as_str).collect();
    unequal.extend(parts.iter().any(|part| part.result.target.name != first.target.name).then_some("--target"));
    if !unequal.is_empty() {
        notes.push(format!("the hosts differ in {}; shown are those of {}", Vec::from_iter(unequal).join(", "), parts[0].name));
    }
    Validity { valid: parts.iter().all(|part| part.result.verdict.valid), reasons: named(|verdict| &verdict.reasons), notes }
}

pub(crate) fn delivery(parts: &[Part]) -> Delivery {
    let mut all = Delivery { verified: true, ..Delivery::default() };
    for Part { name, result: RunResult { delivery: own, .. } } in parts {
        all.verified &= own.verified;
        all.produced += own.produced;
        all.acked += own.acked;
        all.failed += own.failed;
        all.unanswered += own.unanswered;
        all.consumers.extend(own.consumers.iter().map(|set| ConsumerDelivery { name: format!("{name} {}", set.name), ..set.clone() }));
    }
    all
}

pub(crate) fn generator(parts: &[Part], measured: &Measured) -> GeneratorCheck {
    let own = || parts.iter().map(|part| &part.result.generator);
    GeneratorCheck {
        late_limit_us: own().map(|own| own.late_limit_us).fold(0.0, f64::max),
        sent_share: own().map(|own| own.sent_share).fold(1.0, f64::min),
        cpu_user_s: own().map(|own| own.cpu_user_s).sum(),
        cpu_system_s: own().map(|own| own.cpu_system_s).sum(),
        threads: own().map(|own| own.threads).sum(),
        spin_us: own().map(|own| own.spin_us).max().unwrap_or_default(),
        busiest_thread: own().filter_map(|own| own.busiest_thread).reduce(f64::max),
        waited_for_cpu_s: own().map(|own| own.waited_for_cpu_s).sum(),
        ..GeneratorCheck::of_lateness(measured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::Counts;
    use crate::stats::latency::Recorder;

    /// Two seconds of warm-up, ten that are measured, and one of drain. A record of second `s` takes `base_ns + s`.
    fn host(name: &str, start_ms: i64, rate: u64, base_ns: u64) -> Part {
        let window = |from_s: u32| {
            let mut recorder = Recorder::default();
            recorder.record(base_ns + u64::from(from_s), rate);
            let latency = [(Metric::ProduceResponse, recorder.take().expect("samples"))].into();
            Window { from_s, seconds: 1, counts: Counts { acked: rate, ..Counts::default() }, latency }
        };
        let result = RunResult {
            started_unix_ms: start_ms,
            schedule_unix_ms: Some(start_ms),
            settings: [("load.rate".into(), rate.to_string())].into(),
            verdict: Validity { valid: true, ..Validity::default() },
            phases: vec![Phase { name: "measured".into(), from_s: 2, to_s: 12, steady: None }],
            measured: Measured { seconds: 10.0, ..Measured::default() },
            timeline: (0..13).map(window).collect(),
            ..RunResult::default()
        };
        Part { name: name.into(), result }
    }

    #[test]
    fn quantiles_are_those_of_all_records_in_the_common_seconds() {
        let (fast, slow) = (host("fast", 50_000, 980, 100), host("slow", 52_900, 20, 1_000));
        for parts in [[fast.clone(), slow.clone()], [slow, fast]] {
            let merged = merge(&parts).expect("they overlap");
            let latency = merged.latency(Metric::ProduceResponse).expect("samples");
            assert_eq!((merged.measured.seconds, merged.acked_per_s(), &*merged.settings["load.rate"]), (7.0, 1000.0, "1000"));
            assert_eq!([latency.min(), latency.quantile(0.5), latency.quantile(0.99), latency.max()], [105, 108, 1_005, 1_008].map(Some));
            assert!(merged.verdict.valid && merged.verdict.notes[0].starts_with("only 7 of 10 s"), "{:?}", merged.verdict);
        }
    }

    #[test]
    fn one_invalid_host_makes_the_sum_invalid() {
        let mut lossy = host("b", 100, 10, 1);
        lossy.result.verdict = Validity { valid: false, reasons: vec!["3 records lost".into()], notes: Vec::new() };
        let verdict = merge(&[host("a", 0, 10, 1), lossy]).expect("they overlap").verdict;
        assert_eq!((verdict.valid, verdict.reasons), (false, vec!["b: 3 records lost".to_owned()]));
    }

    #[test]
    fn results_that_do_not_belong_together_are_refused() {
        let refused = |change: fn(&mut RunResult), why: &str| {
            let mut other = host("b", 100, 10, 1);
            change(&mut other.result);
            let said = merge(&[host("a", 0, 10, 1), other]).expect_err(why);
            assert!(said.contains(why), "{said}");
        };
        refused(|result| result.schedule_unix_ms = Some(10_000), "(a 2 to 12 s, b 12 to 22 s)");
        refused(|result| result.schedule_unix_ms = Some(i64::MIN), "not measure at the same time");
        refused(|result| result.schedule_unix_ms = None, "b: it is merged already");
        refused(|result| result.started_unix_ms = 0, "a and b are the same run");
        refused(|result| result.durability = "acks=0".into(), "b has acks=0");
        refused(|result| result.settings.clear(), "b has the rate max, but a has a fixed rate");
        refused(|result| result.target.pid = Some(1), "its own server");
        refused(|result| result.phases.clear(), "b: no load was measured");
    }
}
