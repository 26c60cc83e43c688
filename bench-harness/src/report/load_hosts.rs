//! The load hosts of a run, as lines for the terminal and as a table for the browser.

use super::number;
use super::page::escape;
use crate::objective::show_time;
use crate::report::host_line;
use crate::result::Metric;
use crate::result::load_host::LoadHost;

const LATENCIES: [(Metric, &str); 3] =
    [(Metric::ProduceResponse, "produce p99"), (Metric::E2eResponse, "e2e p99"), (Metric::Lateness, "lateness p99")];

/// One line for each host.
pub(super) fn text(hosts: &[LoadHost]) -> String {
    let line = |host: &LoadHost| {
        let mut parts = vec![format!("{} of the load", share(host)), acknowledged(host)];
        parts.extend(LATENCIES.iter().filter_map(|(metric, name)| Some(format!("{name} {}", p99(host, *metric)?))));
        parts.extend(clock(host).map(|clock| format!("clock {clock}")));
        format!("load host   {}: {}\n", host.name, parts.join(", "))
    };
    hosts.iter().map(line).collect()
}

pub(super) fn html(hosts: &[LoadHost]) -> String {
    let heads = ["host", "share", "acknowledged"].into_iter().chain(LATENCIES.map(|(_, name)| name)).chain(["clock"]);
    let mut table = format!("<table><tr>{}</tr>", heads.map(|head| format!("<th>{head}</th>")).collect::<String>());
    for host in hosts {
        let known = LATENCIES.iter().map(|(metric, _)| p99(host, *metric)).chain([clock(host)]);
        let cells = [host.name.clone(), share(host), acknowledged(host)].into_iter().chain(known.map(|cell| cell.unwrap_or("-".into())));
        table.push_str(&format!("<tr>{}</tr>", cells.map(|cell| format!("<td>{}</td>", escape(&cell))).collect::<String>()));
    }
    table.push_str("</table><p class=\"soft\">A clock is compared with that of the host that led the run. No latency depends on it.");
    for host in hosts {
        table.extend(host.host.iter().map(|facts| format!("<br>{}: {}", escape(&host.name), escape(&host_line(facts)))));
    }
    table + "</p>"
}

fn share(host: &LoadHost) -> String {
    format!("{:.0} %", 100.0 * host.share)
}

fn acknowledged(host: &LoadHost) -> String {
    host.acked_per_s.map_or("MISSING".to_owned(), |rate| format!("{} records/s", number(rate)))
}

fn p99(host: &LoadHost, metric: Metric) -> Option<String> {
    host.p99_ns.get(&metric).map(|ns| show_time(*ns as f64))
}

fn clock(host: &LoadHost) -> Option<String> {
    host.clock.map(|clock| format!("{:+.2} ms (within {:.2} ms)", clock.offset_ms, clock.error_ms))
}
