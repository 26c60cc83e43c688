//! The parts of a run's report about single nodes and streams: the client's latency for each, and the failure of a node.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::number;
use super::page::escape;
use crate::objective::show_time;
use crate::result::{Metric, NodeFailure, RunResult};
use crate::stats::latency::Latency;

const COLUMNS: [&str; 5] = ["p50", "p90", "p99", "max", "samples"];

/// Latencies of some parts of the records, each with its label.
pub(super) struct Table {
    title: &'static str,
    rows: Vec<(String, [String; COLUMNS.len()])>,
}

impl Table {
    /// `None` for a single node.
    pub(super) fn by_node(result: &RunResult) -> Option<Table> {
        let all = result.measured.nodes.iter().map(|(node, latency)| (format!("node {node}"), latency));
        Table::of("latency by leader", all).filter(|_| result.target.brokers > 1)
    }

    pub(super) fn by_stream(result: &RunResult) -> Option<Table> {
        Table::of("latency by stream", result.streams.iter().map(|(name, own)| (name.clone(), &own.measured.latency)))
    }

    pub(super) fn of_failure(failure: &NodeFailure) -> Option<Table> {
        let all = [("before", &failure.before), ("during", &failure.during), ("after", &failure.after)];
        Table::of("latency", all.into_iter().map(|(name, window)| (format!("{name} ({} s)", window.seconds), &window.latency)))
    }

    fn of<'a>(title: &'static str, parts: impl Iterator<Item = (String, &'a BTreeMap<Metric, Latency>)> + Clone) -> Option<Table> {
        let mut rows = Vec::new();
        for (metric, name) in [(Metric::ProduceResponse, "produce"), (Metric::E2eResponse, "e2e")] {
            for (label, latency) in parts.clone().filter_map(|(label, all)| Some((label, all.get(&metric)?))) {
                let times = [latency.quantile(0.5), latency.quantile(0.9), latency.quantile(0.99), latency.max()];
                let [p50, p90, p99, max] = times.map(|ns| ns.map_or("-".into(), |ns| show_time(ns as f64)));
                rows.push((format!("{name}, {label}"), [p50, p90, p99, max, number(latency.count() as f64)]));
            }
        }
        (!rows.is_empty()).then_some(Table { title, rows })
    }

    pub(super) fn text(&self) -> String {
        let mut out = String::new();
        let width = self.rows.iter().map(|(label, _)| label.len()).fold(24, usize::max);
        for (label, cells) in [(self.title.to_owned(), COLUMNS.map(String::from))].iter().chain(&self.rows) {
            let _ = writeln!(out, "{label:<width$}{}", cells.iter().map(|cell| format!("{cell:>12}")).collect::<String>());
        }
        out + "\n"
    }

    pub(super) fn html(&self) -> String {
        let mut out = format!("<table><tr><th>{}</th><th>{}</th></tr>", self.title, COLUMNS.join("</th><th>"));
        for (label, cells) in &self.rows {
            let _ = write!(out, "<tr><td>{}</td><td>{}</td></tr>", escape(label), cells.join("</td><td>"));
        }
        out + "</table>"
    }
}

/// What happened, the pause, and the losses.
pub(super) fn failure_lines(result: &RunResult, failure: &NodeFailure) -> Vec<String> {
    let NodeFailure { node, signal, at_s, .. } = failure;
    let back = failure.back_s.map_or("stayed down".to_owned(), |second| format!("was brought back in second {second}"));
    let led = result.target.leaders.get(node).copied().unwrap_or(0);
    let all: u32 = result.target.leaders.values().sum();
    let pauses = [("for their acknowledgement", failure.pause_s), ("for their consumer", failure.read_pause_s)];
    let pauses: Vec<String> = pauses.iter().filter_map(|(what, s)| Some(format!("up to {} {what}", show_time((*s)? * 1e9)))).collect();
    let lost = match result.delivery.consumers.iter().map(|set| set.lost).max() {
        Some(lost) if result.delivery.verified => format!("{lost} acknowledged records are lost"),
        _ => "losses are not known, because no consumer read to the end".to_owned(),
    };
    vec![
        format!("node {node}, which led {led} of {all} partitions, got {signal} in second {at_s} and {back}"),
        format!("pause: records waited {}", if pauses.is_empty() { "for an unknown time".to_owned() } else { pauses.join(", and ") }),
        format!("{lost}; {} were given up", result.delivery.failed),
    ]
}

/// Every loss, with the consumers that found it.
pub(super) fn loss_lines(result: &RunResult) -> impl Iterator<Item = String> {
    result.delivery.consumers.iter().flat_map(|set| set.losses.iter().map(move |loss| format!("{}: {loss}", set.name)))
}
