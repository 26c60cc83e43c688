//! The times that a test has measured. They are always printed, and judged only in the measured trials, which have a quiet host.

use std::io::Write;
use std::time::Duration;

use crate::seeds::number;

/// Whether times are judged. `.ci/long` asks for that with `CORELINE_TIME_FACTOR`, which multiplies each limit.
pub fn is_judged() -> bool {
    factor().is_some()
}

/// Prints the median and the worst time. In a measured trial, the worst must be within `limit`.
#[track_caller]
pub fn judge(what: &str, mut times: Vec<Duration>, limit: Duration) {
    times.sort();
    let median = (times[(times.len() - 1) / 2] + times[times.len() / 2]) / 2;
    let worst = times[times.len() - 1];
    let _ = writeln!(std::io::stderr(), "{what}: median {} ms, worst {} ms of {}", median.as_millis(), worst.as_millis(), times.len());
    if let Some(factor) = factor() {
        assert!(worst <= limit * factor, "{what}: {worst:?}, but the limit is {:?}", limit * factor);
    }
}

/// The limits are Coreline's, so a run against Apache Kafka has none.
fn factor() -> Option<u32> {
    if std::env::var("CORELINE_INTEROP_TARGET").as_deref() == Ok("kafka") {
        return None;
    }
    number("CORELINE_TIME_FACTOR").map(|factor| factor as u32)
}
