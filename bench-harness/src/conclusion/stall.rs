//! The longest stall of a run: how long the server held a record up. A percentile of a long run does not show a single one. Pure.

use super::asked;
use crate::objective::Latency;
use crate::result::figures::metric;
use crate::result::{Metric, RunResult};

/// Seconds from which a wait counts as a stall. Sound servers on shared hosts have shorter ones.
pub(crate) const STALL_S_MIN: f64 = 0.2;

/// Seconds that the slowest record of any stream took, without its usual time and without the load generator's longest lateness.
pub(crate) fn longest_stall_s(result: &RunResult) -> Option<f64> {
    let late_ns = result.latency(Metric::Lateness).and_then(|lateness| lateness.max()).unwrap_or(0) as f64;
    let of = |own: &RunResult, latency: Latency| {
        let times = own.latency(metric(latency))?;
        let asked_ns = asked::longest(own, latency, f64::INFINITY).map_or(0.0, |wait| wait.ns);
        Some((times.max()? as f64 - asked_ns.max(times.at_rank(0.5)? as f64) - late_ns).max(0.0) / 1e9)
    };
    result.parts().flat_map(|(_, own)| [Latency::Produce, Latency::E2e].map(|latency| of(own, latency))).flatten().reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use super::super::decide::tests::run;
    use super::*;

    #[test]
    fn only_a_wait_that_neither_the_generator_nor_the_settings_explain_is_a_stall() {
        let is_stall = |result: &RunResult| longest_stall_s(result).unwrap() >= STALL_S_MIN;
        let times = [(9_990, 900), (10, 1_000_000)];
        let mut result = run(&times, &[(9_000, 20), (1_000, 5_000)]);
        assert!(is_stall(&result));
        result.settings.insert("producers.linger_ms".into(), "900".into());
        assert!(!is_stall(&result) && !is_stall(&run(&times, &[(9_990, 20), (10, 990_000)])));
    }
}
