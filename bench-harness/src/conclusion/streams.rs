//! What several streams add to the explanation of a missed latency: whose records were slow, and whether in a burst. Pure.

use std::collections::BTreeMap;

use crate::number::number;
use crate::objective::{Figures, Term};
use crate::result::figures::metric;
use crate::result::{Metric, RunResult, Window};
use crate::stats::latency::Latency;

/// A rate of so many times the mean is a burst.
const BURST: f64 = 1.5;
/// So much of the slow records is most of them.
const MOST: f64 = 0.75;

/// The records among these that miss a term.
fn slow(latency: &BTreeMap<Metric, Latency>, term: &Term) -> u64 {
    term.figure.latency().and_then(|which| latency.get(&metric(which))).map_or(0, |times| times.count_above(term.value as u64))
}

/// The result that explains a term: that of its stream, or of the stream with most of the slow records, which a sentence then names.
pub(super) fn subject<'a>(result: &'a RunResult, term: &Term) -> (&'a RunResult, Option<String>) {
    let worst = result.streams.iter().filter(|_| term.stream.is_none()).max_by_key(|(_, own)| slow(&own.measured.latency, term));
    let Some((name, own)) = worst else { return (result.part(term.stream.as_deref()), None) };
    let share = slow(&own.measured.latency, term) as f64 / slow(&result.measured.latency, term).max(1) as f64;
    let sentence = format!("The stream {name} has {:.0} % of the slow records.", 100.0 * share);
    (if own.figure(term.figure).is_ok() { own } else { result }, (result.streams.len() > 1).then_some(sentence))
}

/// Names the stream in whose bursts most of the slow records were due, if most of the others were not.
pub(super) fn bursts(result: &RunResult, term: &Term) -> Option<String> {
    let judged = result.part(term.stream.as_deref());
    let of_stream = |(name, stream): (&String, &RunResult)| {
        let rate = |window: &Window| window.counts.scheduled as f64 / f64::from(window.seconds.max(1));
        let mean = stream.measured.counts.scheduled as f64 / stream.measured.seconds;
        let bursts: Vec<&Window> = stream.measured_windows().filter(|window| rate(window) > BURST * mean).collect();
        let during = || judged.measured_windows().filter(|own| bursts.binary_search_by_key(&own.from_s, |burst| burst.from_s).is_ok());
        let slow_share = during().map(|own| slow(&own.latency, term)).sum::<u64>() as f64 / slow(&judged.measured.latency, term) as f64;
        let share = during().map(|own| own.counts.scheduled).sum::<u64>() as f64 / judged.measured.counts.scheduled as f64;
        let sentence = format!(
            "{:.0} % of the slow records, but only {:.0} % of all, were due in bursts of the stream {name}, of up to {} records/s.",
            100.0 * slow_share,
            100.0 * share,
            number(bursts.iter().map(|burst| rate(burst)).fold(0.0, f64::max))
        );
        (slow_share >= MOST && 1.0 - slow_share < (1.0 - share) / 3.0).then_some((slow_share - share, sentence))
    };
    result.streams.iter().filter_map(of_stream).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, sentence)| sentence)
}

#[cfg(test)]
mod tests {
    use super::super::decide::tests::histogram;
    use crate::conclusion::conclude;
    use crate::objective::Objective;
    use crate::result::conclusion::Holds;
    use crate::result::merge::add_histograms;
    use crate::result::{Counts, Metric, Phase, RunResult, Window};
    use crate::stages::sampled::Unsampled;

    /// Each second has so many records of so many microseconds.
    fn stream(seconds: [(u64, u64); 5]) -> RunResult {
        let mut result =
            RunResult { phases: vec![Phase { name: "measured".into(), from_s: 0, to_s: 5, steady: None }], ..Default::default() };
        for (from_s, (records, us)) in (0..).zip(seconds) {
            let counts = Counts { scheduled: records, acked: records, ..Counts::default() };
            let latency = [(Metric::E2eResponse, histogram(&[(records, us)]))].into();
            result.measured.seconds += 1.0;
            result.measured.counts.add(&counts);
            add_histograms(&mut result.measured.latency, &latency);
            result.timeline.push(Window { from_s, seconds: 1, counts, latency });
        }
        result
    }

    #[test]
    fn a_stream_that_is_slow_in_the_burst_of_another_misses_alone() {
        let orders = stream([(200, 900), (200, 900), (200, 9_000), (200, 900), (200, 900)]);
        let mut result = stream([(10_000, 500), (10_000, 500), (90_000, 500), (10_000, 500), (10_000, 500)]);
        result.streams.insert("clicks".into(), result.clone());
        add_histograms(&mut result.measured.latency, &orders.measured.latency);
        result.streams.insert("orders".into(), orders);
        let concluded = |text| conclude(&result, &Objective::parse(text).unwrap(), &Err(Unsampled::NotKept));
        assert_eq!(concluded("p99(e2e, clicks) < 2ms").holds, Holds::Met);
        let together = concluded("p99(e2e) < 2ms");
        assert!(together.holds == Holds::Met && together.notes[0].contains("the stream orders have 9"), "{together:?}");
        let alone = concluded("p99(e2e, orders) < 2ms");
        assert!(alone.holds == Holds::Missed && alone.time.iter().any(|line| line.contains("bursts of the stream clicks")), "{alone:?}");
        assert!(concluded("max(e2e) < 2ms").time[0].contains("The stream orders has 100 %"));
    }
}
