//! Twins in seconds of the metrics that were released in other units. Prometheus' tools expect base units.

use std::fmt::Write;

use super::registry::{CERTIFICATE_DAYS, Counter, Gauge, MetricSpec};

/// Each released metric with the name of its twin, and its units per second.
fn twins() -> [(MetricSpec, &'static str, f64); 8] {
    [
        (Counter::ThrottleTime.spec(), "coreline_throttle_seconds_total", 1e3),
        (Gauge::OldestTransaction.spec(), "coreline_oldest_open_transaction_seconds", 1e3),
        (Gauge::LongestTurn.spec(), "coreline_longest_turn_seconds", 1e6),
        (Gauge::ReplicatedCostP50.spec(), "coreline_class_replicated_p50_seconds", 1e9),
        (Gauge::ReplicatedCostP99.spec(), "coreline_class_replicated_p99_seconds", 1e9),
        (Gauge::DurableCostP50.spec(), "coreline_class_durable_p50_seconds", 1e9),
        (Gauge::DurableCostP99.spec(), "coreline_class_durable_p99_seconds", 1e9),
        (CERTIFICATE_DAYS, "coreline_tls_certificate_left_seconds", 1.0 / 86_400.0),
    ]
}

/// The declarations of the twins.
pub(super) fn declared() -> [MetricSpec; 8] {
    twins().map(|(released, name, _)| MetricSpec { name, ..released })
}

/// Metrics in the text format, followed by their twins.
pub fn with_twins(text: &str, keeps_released: bool) -> String {
    let mut kept = String::with_capacity(text.len());
    let added = twins_of(text, |line, has_twin| kept.extend((keeps_released || !has_twin).then_some(line)));
    kept + &added
}

/// The same with the released metrics, and without a copy of the text.
pub(super) fn append_twins(text: String) -> String {
    let added = twins_of(&text, |_, _| {});
    text + &added
}

/// The twins of the metrics in a text. `each` sees every line, and whether its metric has a twin.
fn twins_of(text: &str, mut each: impl FnMut(&str, bool)) -> String {
    let (twins, mut added) = (twins(), String::new());
    let mut twin = None;
    for line in text.split_inclusive('\n') {
        if let Some((name, _)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            twin = twins.iter().find(|(released, ..)| released.name == name);
            twin.inspect(|(released, name, _)| MetricSpec { name, ..*released }.append_head(&mut added));
        } else if let Some((released, name, per_second)) = twin
            && let Some((labels, value)) = line.strip_prefix(released.name).and_then(|rest| rest.trim_end().rsplit_once(' '))
            && let Ok(value) = value.parse::<f64>()
        {
            let _ = writeln!(added, "{name}{labels} {}", value / per_second);
        }
        each(line, twin.is_some());
    }
    added
}
