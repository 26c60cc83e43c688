//! A run as one HTML file: verdict, percentiles, time lines, stages, cost, host, settings, raw data.

use std::collections::BTreeMap;

use super::nodes::{self, Table};
use super::page::{escape, flat, page, pairs};
use super::plot::{self, Line, Marks};
use super::{assignments, cost_rows, metric_name, number, terminal, utc};
use crate::objective::{Figure, Objective, Term, percent, show_time};
use crate::report::host_line;
use crate::result::{Metric, RunResult, Window};
use crate::stages::StageReport;

/// The report of a run.
pub fn run(result: &RunResult) -> String {
    let mut body = String::new();
    head(
        &mut body,
        &result.title,
        &format!("{}: {}; {}", result.scenario, terminal::described(&result.target).trim_end(), result.durability),
    );
    let facts = terminal::in_force(&result.target).map_or(String::new(), |line| format!("Topic: {line}. "));
    let began = (result.started_unix_ms > 0).then(|| utc(result.started_unix_ms, "Run on %F at %T UTC."));
    body.push_str(&format!("<p class=\"soft\">{}{}</p>", escape(&facts), began.unwrap_or_default()));
    body.extend(result.objective.iter().map(super::conclusion::html));
    changed(&mut body, &result.overrides);
    if let Some(host) = &result.host {
        let whose = if result.target.is_elsewhere() { "Load host" } else { "Host" };
        body.push_str(&format!("<p class=\"soft\">{whose}: {}</p>", escape(&host_line(host))));
    }
    verdict(&mut body, result.verdict.valid, result.interrupted, &result.verdict.reasons, &result.verdict.notes);
    body.push_str(&figures(result));
    if !result.load_hosts.is_empty() {
        body.push_str(&section("Load hosts", &super::load_hosts::html(&result.load_hosts)));
    }
    let items =
        |lines: Vec<String>| format!("<ul>{}</ul>", lines.iter().map(|line| format!("<li>{}</li>", escape(line))).collect::<String>());
    if let Some(failure) = &result.failure {
        let table = Table::of_failure(failure).map(|table| table.html()).unwrap_or_default();
        body.push_str(&section("The failure of a node", &(items(nodes::failure_lines(result, failure)) + &table)));
    }
    if nodes::loss_lines(result).next().is_some() {
        body.push_str(&section("Lost records", &items(nodes::loss_lines(result).collect())));
    }
    body.push_str(&latency(result));
    body.extend(Table::by_node(result).map(|table| section("Latency by node", &table.html())));
    body.extend(Table::by_stream(result).map(|table| section("Latency by stream", &table.html())));
    let objective = result.objective.as_ref().map(|conclusion| conclusion.objective.as_str());
    body.push_str(&time_lines(result, "Over time (grey: warm-up and drain, not measured; times of day are UTC)", "", marks(result)));
    for (name, own) in &result.streams {
        let marks = Marks { limits: limits(objective, |term| term.covers(name)), start_unix_ms: result.schedule_unix_ms };
        body.push_str(&time_lines(own, &format!("Stream {name}"), &items(terminal::stream_lines(own)), marks));
    }
    if let Some(stages) = &result.stages {
        body.push_str(&stage_shares(stages));
    }
    if let Some(cost) = crate::result::figures::server_cost(result) {
        body.push_str(&section("Cost", &pairs(cost_rows::rows(&cost))));
    }
    let floors = terminal::floor_lines(result);
    if !floors.is_empty() {
        let rows = floors.into_iter().map(|(label, figure, distance)| (format!("{label}: {figure}"), distance));
        body.push_str(&section("Distance from the floors", &pairs(rows)));
    }
    if !result.unused.is_empty() {
        body.push_str(&section("Not used as written", &items(result.unused.clone())));
    }
    let delivery = serde_json::to_value(&result.delivery).unwrap_or_default();
    let generator = serde_json::to_value(&result.generator).unwrap_or_default();
    body.push_str(&folded("Delivery", &pairs(flat(&delivery))));
    body.push_str(&folded("Load generator", &pairs(flat(&generator).into_iter().map(|(key, value)| (generator_label(&key), value)))));
    body.push_str(&around(result.disk.as_ref(), result.host.as_ref()));
    body.push_str(&folded("Scenario", &pairs(result.settings.clone())));
    body.push_str(&folded("As text", &format!("<pre>{}</pre>", escape(&terminal::run(result)))));
    page(
        &format!("{}: {}", result.scenario, terminal::described(&result.target).trim_end()),
        &body,
        result,
        &format!("{}.json", result.scenario),
    )
}

/// What a field of the generator's check means.
fn generator_label(key: &str) -> String {
    let label = match key {
        "late_limit_us" => "allowed lateness, µs",
        "late_p99_us" => "lateness, p99, µs",
        "late_carried" => "the quantile of lateness that is judged, and its µs",
        "late_own_p99_us" => "lateness without waits for a CPU, p99, µs",
        "late_max_us" => "longest lateness, µs",
        "sent_share" => "share of the schedule that was sent",
        "cpu_user_s" => "CPU seconds in the program",
        "cpu_system_s" => "CPU seconds in the kernel",
        "cpu_s_per_gb" => "CPU seconds per GB",
        "cpu_s_per_million" => "CPU seconds per million records",
        "spin_us" => "busy waiting before each record, µs",
        "busiest_thread" => "share of the time that the busiest thread ran",
        "waited_for_cpu_s" => "seconds that threads waited for a CPU",
        "steal_s" => "CPU seconds that the hypervisor took",
        _ => return key.replace("quiet.", "without steal: ").replace("_us", ", µs").replace('_', " "),
    };
    label.to_owned()
}

pub(super) fn head(body: &mut String, title: &str, line: &str) {
    body.push_str(&format!("<h1>{}</h1><p class=\"soft\">{}</p>", escape(title), escape(line)));
}

/// Changes of the scenario by the command line.
pub(super) fn changed(body: &mut String, overrides: &BTreeMap<String, String>) {
    if !overrides.is_empty() {
        body.push_str(&format!("<p>Changed on the command line: {}</p>", escape(&assignments(overrides))));
    }
}

pub(super) fn verdict(body: &mut String, valid: bool, interrupted: bool, reasons: &[String], notes: &[String]) {
    let text = match (interrupted, valid) {
        (true, _) => "Interrupted: the result is incomplete.".to_string(),
        (false, true) => "Valid.".to_string(),
        (false, false) => format!("Invalid, do not quote: {}", reasons.join("; ")),
    };
    let class = if valid && !interrupted { "verdict" } else { "verdict bad" };
    let notes: String = notes.iter().map(|note| format!("<br>Note: {}", escape(note))).collect();
    body.push_str(&format!("<div class=\"{class}\" id=\"verdict\">{}{notes}</div>", escape(&text)));
}

pub(super) fn section(title: &str, html: &str) -> String {
    format!("<h2>{}</h2><div class=\"wide\">{html}</div>", escape(title))
}

pub(super) fn folded(title: &str, html: &str) -> String {
    format!("<details><summary>{}</summary><div class=\"wide\">{html}</div></details>", escape(title))
}

pub(super) fn around(disk: Option<&serde_json::Value>, host: Option<&serde_json::Value>) -> String {
    let disk =
        disk.map_or(String::new(), |disk| folded("The load tester's host: its disk before and after, microseconds", &pairs(flat(disk))));
    disk + &host.map_or(String::new(), |host| folded("The load tester's host", &pairs(flat(host))))
}

fn figures(result: &RunResult) -> String {
    let mut rows = vec![
        (
            "acknowledged".to_string(),
            format!("{} records/s, {} MB/s", number(result.acked_per_s()), number(result.acked_bytes_per_s() / 1e6)),
        ),
        (
            "received".to_string(),
            format!("{} records/s, {} MB/s", number(result.received_per_s()), number(result.received_bytes_per_s() / 1e6)),
        ),
        ("errors".to_string(), result.error_count().to_string()),
    ];
    rows.extend(terminal::compressed(result).map(|line| ("compressed".to_owned(), line)));
    rows.extend(
        crate::result::figures::comparable(result)
            .into_iter()
            .filter(|f| terminal::is_main_figure(result, &f.name))
            .filter(|f| f.unit != "us" && !f.name.starts_with("acknowledged") && !f.name.starts_with("received"))
            .map(|f| (f.name, format!("{} {}", number(f.value), f.unit))),
    );
    section(&format!("Measured for {} s", number(result.measured.seconds)), &pairs(rows))
}

fn latency(result: &RunResult) -> String {
    let present: Vec<_> = Metric::ALL.into_iter().filter_map(|m| Some((m, result.latency(m)?))).filter(|(_, l)| l.count() > 0).collect();
    if present.is_empty() {
        return String::new();
    }
    let mut table =
        "<table><tr><th>latency</th><th>p50</th><th>p90</th><th>p99</th><th>p99.9</th><th>p99.99</th><th>max</th><th>samples</th></tr>"
            .to_string();
    for (metric, latency) in &present {
        let cell = |ns: Option<u64>| format!("<td>{}</td>", ns.map_or("-".into(), |ns| show_time(ns as f64)));
        table.push_str(&format!("<tr><td>{}</td>", metric_name(*metric)));
        [0.5, 0.9, 0.99, 0.999, 0.9999].iter().for_each(|q| table.push_str(&cell(latency.quantile(*q))));
        table.push_str(&format!("{}<td>{}</td></tr>", cell(latency.max()), number(latency.count() as f64)));
    }
    table.push_str("</table>");
    // The generator's lateness is a thousand times smaller and would compress the other lines.
    let series: Vec<_> = present
        .iter()
        .filter(|(metric, _)| !matches!(metric, Metric::Lateness | Metric::LatenessOwn))
        .map(|(metric, latency)| (metric_name(*metric).to_string(), *latency))
        .collect();
    let note = "<p class=\"soft\">Response time counts from when a record was due, service time from when it was sent. Quantiles with too few samples are not shown.</p>";
    section("Latency by percentile", &(table + note + &plot::percentiles("Latency by percentile", &series, &marks(result))))
}

/// The limits of the objective, and the time of day.
fn marks(result: &RunResult) -> Marks {
    let objective = result.objective.as_ref().map(|conclusion| conclusion.objective.as_str());
    Marks { limits: limits(objective, |term| term.stream.is_none()), start_unix_ms: result.schedule_unix_ms }
}

/// The limits of latency among some terms of an objective.
pub(super) fn limits(objective: Option<&str>, is_shown: impl Fn(&Term) -> bool) -> Vec<plot::Limit> {
    let terms = objective.and_then(|text| Objective::parse(text).ok()).map(|objective| objective.terms).unwrap_or_default();
    let limit = |term: &Term| plot::Limit {
        label: format!("objective: {term}"),
        ns: term.value,
        quantile: if let Figure::Quantile(_, quantile) = term.figure { Some(quantile) } else { None },
    };
    terms.iter().filter(|term| term.figure.latency().is_some() && is_shown(term)).map(limit).collect()
}

/// `about` is HTML that goes before the plots.
fn time_lines(result: &RunResult, title: &str, about: &str, marks: Marks) -> String {
    if result.timeline.len() < 2 {
        return String::new();
    }
    let at = |w: &Window| f64::from(w.from_s) + f64::from(w.seconds) / 2.0;
    let series = |label: &str, of: &dyn Fn(&Window) -> Option<f64>| Line {
        label: label.into(),
        points: result.timeline.iter().filter_map(|w| Some((at(w), of(w)?))).collect(),
    };
    let rate = |of: fn(&Window) -> u64| move |w: &Window| Some(of(w) as f64 / f64::from(w.seconds.max(1)));
    let rates: Vec<Line> = [
        series("scheduled", &rate(|w| w.counts.scheduled)),
        series("acknowledged", &rate(|w| w.counts.acked)),
        series("received", &rate(|w| w.counts.received)),
        series("errors", &rate(|w| w.counts.errors)),
    ]
    .into_iter()
    .filter(|line| line.points.iter().any(|p| p.1 > 0.0))
    .collect();
    let mut shaded: Vec<(f64, f64)> =
        result.phases.iter().filter(|p| p.name != "measured").map(|p| (f64::from(p.from_s), f64::from(p.to_s))).collect();
    // No width: both plots end with the last window.
    shaded.extend(result.timeline.last().map(|w| (at(w), at(w))));
    let quantile = |metric: Metric, q: f64| move |w: &Window| w.latency.get(&metric)?.quantile(q).map(|ns| ns as f64);
    let mut latencies: Vec<Line> = Vec::new();
    for (metric, name) in [(Metric::ProduceResponse, "produce"), (Metric::E2eResponse, "e2e")] {
        for (q, label) in [(0.5, "p50"), (0.99, "p99")] {
            latencies.push(series(&format!("{name} {label}"), &quantile(metric, q)));
        }
        latencies.push(series(&format!("{name} max"), &|w| w.latency.get(&metric)?.max().map(|ns| ns as f64)));
    }
    latencies.retain(|line| !line.points.is_empty());
    let clock = Marks { limits: Vec::new(), start_unix_ms: marks.start_unix_ms };
    let mut html = about.to_owned() + &plot::over_time("records per second by seconds of the run", &rates, &shaded, &clock, false, number);
    if !latencies.is_empty() {
        html.push_str(&plot::over_time(
            "time (logarithmic) by seconds of the run in which records were due",
            &latencies,
            &shaded,
            &marks,
            true,
            show_time,
        ));
    }
    section(title, &html)
}

/// Shares of the stages of a result.
pub(super) fn stage_shares(stages: &serde_json::Value) -> String {
    let Ok(report) = serde_json::from_value::<StageReport>(stages.clone()) else { return String::new() };
    let mut rows = Vec::new();
    for api in &report.apis {
        for at in &api.quantiles {
            let reach = if at.quantile > 0.5 { "and beyond" } else { "" };
            let label = format!("{} p{} {reach} (n {})", api.api, percent(at.quantile), number(at.requests as f64));
            rows.push((label, at.stages.iter().map(|stage| (stage.stage.clone(), stage.share)).collect()));
        }
    }
    if rows.is_empty() {
        return String::new();
    }
    let note =
        "<p class=\"soft\">Share of each stage in the server's time for requests around the median, beyond p99 and beyond p99.9.</p>";
    section("Stages of slow requests", &(note.to_string() + &plot::shares("Shares of the stages", &rows)))
}
