//! The waits that the run's own settings ask for: linger, open transactions and `fetch.min.bytes`. No server can shorten them. Pure.

use crate::objective::{Latency, show_time};
use crate::result::RunResult;

/// One such wait.
pub(super) struct Wait {
    /// How long the record that waits longest waits, about.
    pub(super) ns: f64,
    pub(super) sentence: String,
}

/// The longest one that is part of this latency. `unsent_ns` is how long records waited before they were sent.
pub(super) fn longest(result: &RunResult, latency: Latency, unsent_ns: f64) -> Option<Wait> {
    let mut waits = Vec::new();
    // A batch that is full does not linger.
    let linger_ns = number(result, "producers.linger_ms").map(|ms| ms * 1e6).filter(|_| latency != Latency::Service);
    waits.extend(linger_ns.map(|ns| Wait { ns: ns.min(unsent_ns), ..wait(ns, "for their batch", "linger.ms (producers.linger_ms)") }));
    let sets = result.settings.keys().filter_map(|key| key.strip_prefix("consumers.")?.strip_suffix(".latency"));
    let setting = |set: &str, key: &str| result.settings.get(&format!("consumers.{set}.{key}")).map(String::as_str);
    for set in sets.filter(|set| latency == Latency::E2e && setting(set, "latency") == Some("true")) {
        if setting(set, "isolation") == Some("read_committed") {
            let keys = "producers.transaction_ms or producers.transaction_records";
            waits.extend(transaction_ns(result).map(|ns| wait(ns, "for the commit of their transaction", keys)));
        }
        waits.extend(fetch_ns(result, set).map(|ns| wait(ns, "until a fetch has fetch.min.bytes", "that, or fetch.max.wait.ms")));
    }
    waits.into_iter().max_by(|a, b| a.ns.total_cmp(&b.ns))
}

/// The longest time for which the settings keep acknowledged records from the consumers, seconds.
pub(super) fn unread_s(result: &RunResult) -> f64 {
    let sets = result.settings.keys().filter_map(|key| key.strip_prefix("consumers.")?.strip_suffix(".latency"));
    (transaction_ns(result).unwrap_or(0.0) + sets.filter_map(|set| fetch_ns(result, set)).fold(0.0, f64::max)) / 1e9
}

/// The share of the measured seconds whose records no server can have acknowledged by their end.
pub(super) fn undue_share(result: &RunResult) -> f64 {
    number(result, "producers.linger_ms").unwrap_or(0.0) / 1e3 / result.measured.seconds
}

/// Whether nobody writes transactions to its topics.
pub(super) fn has_no_transactions(result: &RunResult) -> bool {
    let keys = [("topic.existing", ""), ("producers.transaction_records", "0"), ("producers.transaction_ms", "0")];
    keys.iter().all(|(key, none)| result.settings.get(*key).is_some_and(|value| value == none))
}

fn wait(ns: f64, reason: &str, keys: &str) -> Wait {
    Wait { ns, sentence: format!("The run's own settings make records wait up to {} {reason}. Lower {keys}.", show_time(ns)) }
}

/// A setting that is above zero.
fn number(result: &RunResult, key: &str) -> Option<f64> {
    result.settings.get(key)?.parse().ok().filter(|number| *number > 0.0)
}

fn transaction_ns(result: &RunResult) -> Option<f64> {
    let of_producer = result.measured.counts.scheduled as f64 / result.measured.seconds / number(result, "producers.count")?;
    let at_once = number(result, "producers.records_at_once").unwrap_or(1.0);
    let by_number = number(result, "producers.transaction_records").map(|records| (records - at_once).max(0.0) / of_producer * 1e9);
    let by_time = number(result, "producers.transaction_ms").map(|ms| ms * 1e6);
    by_number.into_iter().chain(by_time).reduce(f64::min)
}

/// A lower bound, because a fetch gets only a part of all bytes.
fn fetch_ns(result: &RunResult, set: &str) -> Option<f64> {
    let bytes_per_s = result.measured.counts.acked_bytes as f64 / result.measured.seconds;
    let bytes_per_record = result.measured.counts.acked_bytes as f64 / result.measured.counts.acked.max(1) as f64;
    let lacking = number(result, &format!("consumers.{set}.min_bytes"))? - bytes_per_record;
    let longest_ns = number(result, &format!("consumers.{set}.max_wait_ms"))? * 1e6;
    (lacking > 0.0 && bytes_per_s > 0.0).then(|| longest_ns.min(lacking / bytes_per_s * 1e9))
}
