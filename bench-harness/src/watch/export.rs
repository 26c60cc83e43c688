//! The metrics of `watch` in Prometheus' text format, and the listener that serves them.
//!
//! The text is written here. `prometheus-client` cannot take buckets that are counted already, and omits a metric without series.

use std::fmt::{Display, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coreline_health::latency::BOUNDS_US;
use coreline_http::server::{self, Connection, Handler, Limits, Pending, Request};

use super::ledger::{Ledger, WINDOWS};

/// A client has so long for its request, and again for the response.
const PATIENCE: Duration = Duration::from_secs(5);
const REQUEST_BYTES_MAX: usize = 8 << 10;
/// Clients that are served at once. Further connections are closed.
const CLIENTS_MAX: usize = 16;
/// No record is quicker, so lower bounds are left out.
const BOUND_US_MIN: u64 = 200;

/// Returns only if it cannot begin.
pub(super) fn serve(listener: TcpListener, ledger: Arc<Mutex<Ledger>>) -> std::io::Result<()> {
    server::serve(listener, Limits::for_probes(CLIENTS_MAX, PATIENCE, REQUEST_BYTES_MAX), Arc::new(Exporter(ledger)))
}

struct Exporter(Arc<Mutex<Ledger>>);

impl Handler for Exporter {
    fn respond<'a>(&'a self, request: Request, connection: &'a Connection) -> Pending<'a> {
        let (status, body) = match (request.method().as_str(), request.uri().path()) {
            ("GET", "/metrics") => (200, text(&super::locked(&self.0))),
            _ => (404, "The metrics are at /metrics.\n".to_owned()),
        };
        connection.deadline.set(PATIENCE);
        let response = server::response(status, [("content-type", "text/plain; version=0.0.4; charset=utf-8")], body.into());
        Box::pin(std::future::ready(Some(response)))
    }
}

/// The text being written. Labels are numbers, names of errors and terms, which need no escaping.
#[derive(Default)]
struct Text(String);

impl Text {
    fn family<V: Display>(&mut self, name: &str, kind: &str, help: &str, samples: impl IntoIterator<Item = (String, V)>) {
        let _ = writeln!(self.0, "# HELP coreline_watch_{name} {help}\n# TYPE coreline_watch_{name} {kind}");
        samples.into_iter().for_each(|(labels, value)| self.sample(name, &labels, value));
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let _ = writeln!(self.0, "coreline_watch_{name}{labels} {value}");
    }
}

fn label(name: &str, value: impl Display) -> String {
    format!("{name}=\"{value}\"")
}

/// Pure.
fn text(ledger: &Ledger) -> String {
    let mut out = Text::default();
    let nodes = || ledger.nodes.iter().map(|(node, totals)| (label("node", node), totals));
    let help = "1 if the node has answered within 4 s, and the cluster lists it as up.";
    out.family("node_up", "gauge", help, nodes().map(|(node, totals)| (node, u8::from(totals.is_up))));
    let help = "1 for a node that the watcher gives no partition, by why: drained, sick or emptied.";
    out.family(
        "node_spared",
        "gauge",
        help,
        nodes().filter_map(|(node, totals)| Some((format!("{node},{}", label("why", totals.spare?)), 1))),
    );
    let obstacles = ledger.obstacles.iter().map(|(obstacle, node)| {
        let node = node.map_or(String::new(), |node| format!(",{}", label("node", node)));
        (label("cause", obstacle) + &node, 1)
    });
    out.family("obstacle", "gauge", "1 for each error of the watcher's own, by cause: login, certificate, rights or name.", obstacles);
    let help = "Partitions of the watcher's topic that the node leads. Without one it gets no records.";
    out.family("node_partitions", "gauge", help, nodes().map(|(node, totals)| (node, totals.partitions)));
    let help = "Time from when a record was due until its acknowledgement (produce) or until it was read (e2e), by its leader.";
    out.family::<u64>("latency_seconds", "histogram", help, []);
    for (node, totals) in nodes() {
        for (path, buckets) in ["produce", "e2e"].into_iter().zip(&totals.times) {
            let labels = format!("{node},{}", label("path", path));
            let below = |band: usize| buckets.records.range(..=band).map(|(_, records)| records).sum::<u64>();
            for (band, us) in BOUNDS_US.into_iter().enumerate().filter(|(_, us)| *us >= BOUND_US_MIN) {
                out.sample("latency_seconds_bucket", &format!("{labels},{}", label("le", us as f64 / 1e6)), below(band));
            }
            out.sample("latency_seconds_bucket", &format!("{labels},le=\"+Inf\""), below(BOUNDS_US.len()));
            out.sample("latency_seconds_sum", &labels, buckets.sum_s);
            out.sample("latency_seconds_count", &labels, below(BOUNDS_US.len()));
        }
    }
    let states = ["due", "acknowledged", "received"].map(|state| label("state", state));
    let help = "Records that were due, and those of them that were acknowledged and received within the timeout.";
    out.family("records_total", "counter", help, states.into_iter().zip(ledger.records));
    let help = "Records that were given up, by the leader of their partition.";
    out.family("failed_records_total", "counter", help, nodes().map(|(node, totals)| (node, totals.failed)));
    out.family("lost_records_total", "counter", "Acknowledged records that are not in the log.", [(String::new(), ledger.lost)]);
    let errors = ledger.errors.iter().map(|(kind, count)| (label("kind", kind), count));
    out.family("errors_total", "counter", "Errors of requests and connections, also those that a retry has mended.", errors);
    let shares = WINDOWS.into_iter().filter_map(|(name, seconds)| Some((label("window", name), ledger.availability(seconds)?)));
    out.family("availability_ratio", "gauge", "Share of the due records that were received within the timeout.", shares);
    let budgets = || ledger.budgets.iter().map(|budget| (label("term", &budget.term), budget));
    let limits = budgets().map(|(term, budget)| (term, budget.term.value / 1e9));
    out.family("objective_seconds", "gauge", "The limit of each percentile in the objective.", limits);
    let help = "Due records that were above that limit, or failed.";
    out.family("slow_records_total", "counter", help, budgets().map(|(term, budget)| (term, budget.slow)));
    let rates = budgets().flat_map(|(term, budget)| {
        WINDOWS
            .into_iter()
            .filter_map(move |(name, seconds)| Some((format!("{term},{}", label("window", name)), ledger.burn_rate(budget, seconds)?)))
    });
    out.family("burn_rate", "gauge", "The share of slow records over the share that the percentile allows; above 1 it is missed.", rates);
    let answers = ["met", "missed", "cannot_tell"].map(|answer| label("answer", answer));
    out.family("periods_total", "counter", "Periods by their answer.", answers.into_iter().zip(ledger.periods));
    out.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::ledger::tests::{ledger, part};

    #[test]
    fn the_metrics_have_each_node_and_all_that_alerts_dashboard_and_manual_name() {
        let mut ledger = ledger();
        ledger.add(part(0, 1, 90, 2));
        ledger.add(part(0, 2, 10, 80));
        ledger.settle(1);
        ledger.set_up(2, false, None);
        let text = text(&ledger);
        for line in [
            r#"node_up{node="2"} 0"#,
            r#"latency_seconds_bucket{node="2",path="e2e",le="0.07"} 0"#,
            r#"latency_seconds_bucket{node="2",path="e2e",le="0.1"} 10"#,
            r#"slow_records_total{term="p99(e2e) < 50 ms"} 10"#,
            r#"availability_ratio{window="1h"} 1"#,
        ] {
            assert!(text.contains(&format!("coreline_watch_{line}\n")), "{line}:\n{text}");
        }
        let manual = include_str!("../../watch.md");
        let files = [
            include_str!("../../../broker/package/monitoring/alerts.yml"),
            include_str!("../../../broker/package/monitoring/dashboard.json"),
            manual,
        ];
        for file in files {
            let names: Vec<&str> =
                file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| word.starts_with("coreline_watch_")).collect();
            assert!(!names.is_empty() && names.iter().all(|name| text.contains(name)), "{names:?}");
        }
        let mut declared = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
        assert_eq!(declared.find(|name| !manual.contains(name)), None);
    }
}
