//! Output formats: tables for the terminal, an HTML file, JSON of OpenMessaging Benchmark, HdrHistogram logs, OpenMetrics, results over
//! time.

pub(crate) mod conclusion;
mod cost_rows;
mod first_screen;
mod gate;
pub mod hdr;
pub mod history;
pub mod html;
pub mod html_compare;
mod load_hosts;
mod names;
pub(crate) mod neighbours;
mod nodes;
pub mod omb;
mod opening;
pub mod openmetrics;
mod page;
mod plot;
mod promise;
pub(crate) mod summary;
pub mod terminal;

use std::collections::BTreeMap;

use serde_json::Value;

use crate::number::number;
use crate::result::Metric;

/// A metric's name for people.
pub(crate) fn metric_name(metric: Metric) -> &'static str {
    match metric {
        Metric::ProduceResponse => "produce, response",
        Metric::ProduceService => "produce, service",
        Metric::E2eResponse => "end to end, response",
        Metric::E2eService => "end to end, service",
        Metric::Lateness => "generator's lateness",
        Metric::LatenessOwn => "  own part",
    }
}

/// A report for a terminal. Titles and settings come from files that others may have written.
pub(crate) fn harmless_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(coreline_text::visible::harmless)).join("\n")
}

/// A time as UTC, in a format of `strftime`.
pub(crate) fn utc(unix_ms: i64, format: &str) -> String {
    coreline_text::dates::utc(unix_ms, format).unwrap_or_default()
}

/// The host in one line: CPU, number of CPUs, memory, kernel, virtualisation.
pub(crate) fn host_line(host: &Value) -> String {
    let text = |name: &str| host.get(name).and_then(Value::as_str);
    let mut parts: Vec<String> = Vec::new();
    parts.extend(text("cpu_model").map(str::to_string));
    parts.extend(text("cpus_online").map(|cpus| format!("CPUs {cpus}")));
    parts.extend(host.get("memory_bytes").and_then(Value::as_f64).map(|bytes| format!("{:.0} GiB", bytes / (1u64 << 30) as f64)));
    parts.extend(text("kernel_release").map(|release| format!("Linux {release}")));
    parts.extend(host.get("platform").and_then(|p| p.get("kind")).and_then(Value::as_str).map(str::to_string));
    if parts.is_empty() { "unknown host".into() } else { parts.join(", ") }
}

/// Such as `a=1, b=2`.
pub(crate) fn assignments(settings: &BTreeMap<String, String>) -> String {
    settings.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}
