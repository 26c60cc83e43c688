//! Prints the times that a trial has measured, and judges them with a factor for busy machines.

use std::time::Duration;

use coreline_testkit::nodes::{number, report};

/// How often a trial repeats its fault: `CORELINE_ROUNDS`, or `default`.
pub(crate) fn rounds(default: u64) -> u64 {
    number("CORELINE_ROUNDS").unwrap_or(default)
}

/// Prints the median and the worst time. The worst must be below `limit` times `CORELINE_TIME_FACTOR`, which is 5 by default.
#[track_caller]
pub(crate) fn judge(what: &str, mut times: Vec<Duration>, limit: Duration) {
    times.sort();
    let (median, worst) = ((times[(times.len() - 1) / 2] + times[times.len() / 2]) / 2, times[times.len() - 1]);
    report(&format!("{what}: median {} ms, worst {} ms of {}", median.as_millis(), worst.as_millis(), times.len()));
    let limit = limit * number("CORELINE_TIME_FACTOR").unwrap_or(5) as u32;
    assert!(worst <= limit || coreline_testkit::kafka::is_target(), "{what}: {worst:?}, but the limit is {limit:?}");
}
