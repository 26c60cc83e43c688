//! Decides whether the consumers kept up with the acknowledged records in the measured phase, whatever they read in the drain. Pure.

use super::{DELIVERED_MIN, asked};
use crate::number::number;
use crate::result::{Counts, RunResult};
use crate::stats;

/// Consumers that end the phase so many seconds further behind have not kept up, also if that came suddenly.
const SUDDEN_S: f64 = 1.0;
/// So many records may always be on their way.
const UNDER_WAY: f64 = 10.0;

/// Consumers that have not kept up.
pub(super) struct Behind {
    /// The seconds of records that they have lost.
    pub(super) seconds: f64,
    pub(super) sentence: String,
}

/// With `is_timed` the objective limits the end-to-end latency, which judges a passing delay already.
pub(super) fn consumers(result: &RunResult, is_timed: bool) -> Option<Behind> {
    let (Counts { awaited, arrived, .. }, seconds) = (result.measured.counts, result.measured.seconds);
    let (rate, grown) = (awaited as f64 / seconds, awaited as f64 - arrived as f64);
    let allowed = (1.0 - DELIVERED_MIN) * awaited as f64 + asked::unread_s(result) * rate + UNDER_WAY;
    let growth = growth(result, |counts| counts.awaited as f64 - counts.arrived as f64);
    let is_steady = growth.is_some_and(|(slope, half)| slope > half && slope * seconds > allowed);
    // A run may end in a burst.
    let last = result.measured_windows().last().map_or(0.0, |last| last.counts.awaited as f64 / f64::from(last.seconds.max(1)));
    let is_sudden = !is_timed && grown > allowed + SUDDEN_S * rate.max(last);
    (grown > allowed && (is_steady || is_sudden)).then(|| Behind {
        seconds: grown / rate,
        sentence: format!("the consumers fall behind: they got {} of {} records/s", number(arrived as f64 / seconds), number(rate)),
    })
}

/// By how much a backlog grows per second of the measured phase, with half its interval. `more` is what a window adds to it.
pub(super) fn growth(result: &RunResult, more: impl Fn(&Counts) -> f64) -> Option<(f64, f64)> {
    let mut backlog = 0.0;
    let points: Vec<(f64, f64)> = result
        .measured_windows()
        .map(|window| {
            backlog += more(&window.counts);
            (f64::from(window.from_s + window.seconds), backlog)
        })
        .collect();
    stats::slope(&points)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::{Phase, Window};

    /// 200 records are acknowledged in each second, and the consumers get these.
    fn run(arrived: &[u64]) -> RunResult {
        let mut result = RunResult::default();
        for (from_s, &arrived) in (0..).zip(arrived) {
            let counts = Counts { scheduled: 200, acked: 200, awaited: 200, arrived, ..Counts::default() };
            result.measured.counts.add(&counts);
            result.timeline.push(Window { from_s, seconds: 1, counts, ..Window::default() });
        }
        result.measured.seconds = arrived.len() as f64;
        result.phases.push(Phase { name: "measured".into(), from_s: 0, to_s: arrived.len() as u32, steady: None });
        result
    }

    #[test]
    fn a_backlog_that_grows_counts_and_one_that_passes_does_not() {
        let cases: [(&[u64], [bool; 2]); 6] = [
            (&[101; 10], [true, true]),
            (&[196; 30], [true, true]),
            (&[140, 200, 200, 200, 200, 200], [false, false]),
            (&[200, 200, 0, 0, 600, 200], [false, false]),
            (&[200, 200, 200, 200, 200, 150], [false, false]),
            (&[20, 20], [true, false]),
        ];
        for (arrived, wanted) in cases {
            assert_eq!([false, true].map(|is_timed| consumers(&run(arrived), is_timed).is_some()), wanted, "{arrived:?}");
        }
    }

    #[test]
    fn records_that_wait_for_the_commit_of_the_runs_own_transaction_are_no_backlog() {
        let mut result = run(&[0; 4]);
        assert!(consumers(&result, false).is_some());
        result.settings.extend([("producers.count", "1"), ("producers.transaction_ms", "5000")].map(|(k, v)| (k.to_owned(), v.to_owned())));
        assert!(consumers(&result, false).is_none());
    }
}
