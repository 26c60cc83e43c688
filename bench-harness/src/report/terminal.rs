//! Tables for the terminal: a run, a search, a comparison.

use std::collections::BTreeMap;
use std::fmt::Write;

use coreline_text::figures::list;

use super::nodes::{self, Table};
use super::{assignments, harmless_lines};
use crate::cost::ServerCost;
use crate::number::{number, rounded};
use crate::objective::{percent, share_percent, show_time};
use crate::report::{host_line, metric_name};
use crate::result::comparison::{CompareResult, Levels};
use crate::result::disk::DiskProbes;
use crate::result::distance::raw_rate;
use crate::result::figures::server_cost;
use crate::result::floor::{Distance, StoringFloor};
use crate::result::search::{SloResult, Sure};
use crate::result::{Metric, RunResult, TargetInfo};
use crate::stages::{Pauses, StageReport};
use crate::stats::quiet::Quiet;
use crate::stats::{Better, Ratio, Winner};

const QUANTILES: [(f64, &str); 5] = [(0.5, "p50"), (0.9, "p90"), (0.99, "p99"), (0.999, "p99.9"), (0.9999, "p99.99")];

pub(super) const ABOUT_ROWS: &str = "A percentile is that of all records of a side. Other figures are geometric means of its blocks.";

const DISK: &str = "disk        ";
const OWN_DISK: &str = "load host   its own disk, not the target's: ";

/// The time for creating topics says something only if they have many partitions, and the failure of a node has its own lines.
pub(super) fn is_main_figure(result: &RunResult, name: &str) -> bool {
    let is_quick_set_up = name.starts_with("create_topics_s") && result.figures.get(name).is_some_and(|seconds| *seconds < 1.0);
    !is_quick_set_up && !name.starts_with("failure.")
}

/// The replicas and settings of the run's topics, and the nodes that led them.
pub(super) fn in_force(target: &TargetInfo) -> Option<String> {
    let leaders: Vec<i32> = target.leaders.iter().filter(|(_, led)| **led > 0).map(|(node, _)| *node).collect();
    let nodes = if leaders.len() == 1 { "node" } else { "nodes" };
    let settings = assignments(&target.promise);
    (!settings.is_empty()).then(|| format!("{settings}; led by {nodes} {} in a cluster of {}", list(&leaders), target.leaders.len()))
}

/// All that a latency must be quoted with, in one line.
pub(crate) fn promise(result: &RunResult) -> String {
    let more = in_force(&result.target).into_iter().chain(result.target.version.clone()).chain(io_mode(&result.target));
    std::iter::once(result.durability.clone()).chain(more).collect::<Vec<_>>().join("; ")
}

/// The rate on the wire, if batches are compressed.
pub(super) fn compressed(result: &RunResult) -> Option<String> {
    let (codec, counts) = (result.settings.get("producers.compression").filter(|codec| *codec != "none")?, result.measured.counts);
    let rate = number(counts.wire_bytes as f64 / 1e6 / result.measured.seconds);
    // A server that is behind has not acknowledged all that was sent.
    let sent_bytes = counts.acked_bytes as f64 * counts.sent as f64 / counts.acked as f64;
    let share = number(100.0 * counts.wire_bytes as f64 / sent_bytes);
    (counts.wire_bytes > 0 && sent_bytes > 0.0).then(|| format!("{rate} MB/s were sent with {codec}, {share} % of the keys and values"))
}

/// What a stream is, and what it reached.
pub(super) fn stream_lines(own: &RunResult) -> Vec<String> {
    let [rate, megabytes] = [own.acked_per_s(), own.acked_bytes_per_s() / 1e6].map(number);
    let reached = format!("{rate} records/s acknowledged ({megabytes} MB/s); {}", super::promise::words(&own.target.promise));
    [own.title.clone(), reached].into_iter().chain(compressed(own)).collect()
}

/// A run's table. Writing to a `String` cannot fail.
pub fn run(result: &RunResult) -> String {
    let mut out = String::new();
    let measured = &result.measured;
    let _ = writeln!(out, "\n{}: {}", result.scenario, result.title);
    let _ = writeln!(out, "target      {}{}, {}", result.target.name, version(&result.target), result.durability);
    out.extend(in_force(&result.target).map(|line| format!("topic       {line}\n")));
    if !result.target.settings.is_empty() {
        let _ = writeln!(out, "            {}", assignments(&result.target.settings));
    }
    changed(&mut out, &result.overrides);
    for line in &result.unused {
        let _ = writeln!(out, "not used    {line}");
    }
    if let Some(host) = &result.host {
        let _ = writeln!(out, "{:<12}{}", if result.target.is_elsewhere() { "load host" } else { "host" }, host_line(host));
    }
    out.push_str(&super::load_hosts::text(&result.load_hosts));
    let counts = &measured.counts;
    let _ = writeln!(
        out,
        "measured    {} s: {} records/s acknowledged ({} MB/s), {} records/s received ({} MB/s), {} errors",
        number(measured.seconds),
        number(result.acked_per_s()),
        number(result.acked_bytes_per_s() / 1e6),
        number(result.received_per_s()),
        number(result.received_bytes_per_s() / 1e6),
        counts.errors
    );
    out.extend(compressed(result).map(|line| format!("compressed  {line}\n")));
    for (name, own) in &result.streams {
        let _ = writeln!(out, "stream      {name}: {}", stream_lines(own).join("\n            "));
    }
    latencies(&mut out, result);
    out.extend(Table::by_stream(result).map(|table| table.text()));
    out.extend(Table::by_node(result).map(|table| table.text()));
    if let Some(failure) = &result.failure {
        let _ = writeln!(out, "failure     {}", nodes::failure_lines(result, failure).join("\n            "));
        out.extend(Table::of_failure(failure).map(|table| table.text()));
    }
    for (name, value) in result.figures.iter().filter(|(name, _)| is_main_figure(result, name)) {
        let _ = writeln!(out, "{name:<32} {}", number(*value));
    }
    delivery(&mut out, result);
    if let Some(cost) = server_cost(result) {
        cost_lines(&mut out, &cost);
    }
    let generator = &result.generator;
    let late = match generator.late_carried {
        Some((q, us)) => format!("late: p{} {} us (limit {} us)", percent(q), number(us), number(generator.late_limit_us)),
        None if generator.late_max_us.is_some() => "lateness unknown (too few records)".to_string(),
        None => "closed loop".to_string(),
    };
    let cost = cpu_per(generator.cpu_s_per_gb, generator.cpu_s_per_million);
    let _ = writeln!(out, "generator   {late}, {} % of the schedule sent{cost}", share_percent(generator.sent_share));
    if let (Some(busiest), Some(waited)) = (generator.busiest_thread, generator.waited_for_cpu_s) {
        let threads =
            if generator.threads == 1 { "its thread".to_string() } else { format!("the busiest of its {} threads", generator.threads) };
        let _ = writeln!(
            out,
            "            {threads} was busy {:.0} % of the time; {} s waiting for a CPU{}",
            busiest * 100.0,
            number(waited),
            generator.steal_s.map_or(String::new(), |s| format!(", {} CPU-s steal", number(s)))
        );
    }
    if let Some(quiet) = &generator.quiet {
        let _ = writeln!(out, "            {}", quiet_line(quiet, result.settings.get("generator.cpus").map_or("", String::as_str)));
    }
    if let Some(stages) = result.stages.clone().and_then(|value| serde_json::from_value::<StageReport>(value).ok()) {
        stage_lines(&mut out, &stages);
    }
    if let Some(disk) = result.disk.clone().and_then(|value| serde_json::from_value::<DiskProbes>(value).ok()) {
        disk_line(&mut out, if result.target.is_elsewhere() { OWN_DISK } else { DISK }, &disk);
    }
    if let Some(limit) = &result.limit {
        let _ = writeln!(out, "limit       {}", limit.line());
    }
    for (label, figure, distance) in floor_lines(result) {
        let _ = writeln!(out, "{label:<12}{figure}: {distance}");
    }
    verdict(&mut out, result);
    if let Some(conclusion) = &result.objective {
        let _ = write!(out, "\n{}", super::conclusion::text(conclusion));
    }
    harmless_lines(&out)
}

/// A run's distances from the floors: the kind of floor, the figure, and its value with the distance.
pub(super) fn floor_lines(result: &RunResult) -> Vec<(&'static str, String, String)> {
    let line = |(label, figure, one): (_, _, &Distance)| (label, figure, format!("{}, distance {:.2}", number(one.floor), one.times));
    distances(&result.floor, &result.storing_floor).map(line).collect()
}

/// Each with the kind of its floor and the name of its figure.
fn distances<'a>(floor: &'a [Distance], storing: &'a [StoringFloor]) -> impl Iterator<Item = (&'static str, String, &'a Distance)> {
    let stored = storing.iter().flat_map(|own| own.distances.iter().map(|one| ("storing", format!("{}, {}", own.name(), one.figure), one)));
    floor.iter().map(|one| ("floor", one.figure.clone(), one)).chain(stored)
}

/// The generator's lateness in the windows without steal.
fn quiet_line(quiet: &Quiet, cpus: &str) -> String {
    let whose = if cpus.is_empty() { "any CPU".to_string() } else { format!("CPU {cpus}") };
    let each = if quiet.window_ms == 1_000 { "seconds".to_string() } else { format!("windows of {} ms", quiet.window_ms) };
    let late = [(quiet.p50_us, "p50"), (quiet.p99_us, "p99"), (quiet.p999_us, "p99.9")];
    let late: Vec<String> = late.iter().filter_map(|(us, name)| us.map(|us| format!("{name} {} us", number(us)))).collect();
    let late = if late.is_empty() { "lateness unknown (too few records)".to_string() } else { format!("late: {}", late.join(", ")) };
    format!("without steal from {whose} ({} of {} {each}): {late}", quiet.windows, quiet.of)
}

/// Changes by the command line.
fn changed(out: &mut String, overrides: &BTreeMap<String, String>) {
    if !overrides.is_empty() {
        let _ = writeln!(out, "changed     {}", assignments(overrides));
    }
}

fn latencies(out: &mut String, result: &RunResult) {
    if result.measured.latency.is_empty() {
        return;
    }
    let _ = write!(out, "\n{:<22}", "latency");
    for (_, label) in QUANTILES {
        let _ = write!(out, "{label:>11}");
    }
    let _ = writeln!(out, "{:>11}{:>12}", "max", "samples");
    for metric in Metric::ALL {
        let Some(latency) = result.latency(metric).filter(|latency| latency.count() > 0) else { continue };
        let _ = write!(out, "{:<22}", metric_name(metric));
        for (q, _) in QUANTILES {
            // Quantiles with too few samples are not shown.
            let _ = write!(out, "{:>11}", latency.quantile(q).map_or("-".into(), |ns| show_time(ns as f64)));
        }
        let _ = writeln!(out, "{:>11}{:>12}", latency.max().map_or("-".into(), |ns| show_time(ns as f64)), number(latency.count() as f64));
    }
    out.push('\n');
}

fn delivery(out: &mut String, result: &RunResult) {
    let delivery = &result.delivery;
    if delivery.consumers.is_empty() {
        let how = if result.measured.counts.received > 0 { "only counted" } else { "not checked (no consumers)" };
        let _ = writeln!(out, "delivery    {how}; {} of {} records acknowledged", delivery.acked, delivery.produced);
    }
    for consumer in &delivery.consumers {
        let _ = writeln!(
            out,
            "delivery    {}: {} of {} received, {} lost, {} duplicates, {} reordered, {} corrupt",
            consumer.name, consumer.received, consumer.expected, consumer.lost, consumer.duplicates, consumer.reordered, consumer.corrupt
        );
    }
    out.extend(nodes::loss_lines(result).map(|line| format!("lost        {line}\n")));
    for (kind, count) in &result.errors {
        let _ = writeln!(out, "errors      {kind}: {count}");
    }
}

fn cpu_per(gb: Option<f64>, million: Option<f64>) -> String {
    let gb = gb.map_or(String::new(), |s| format!(", {} CPU-s/GB", number(s)));
    gb + &million.map_or(String::new(), |s| format!(", {} CPU-s/M records", number(s)))
}

fn cost_lines(out: &mut String, cost: &ServerCost) {
    if let Some(server) = &cost.server {
        let _ = writeln!(
            out,
            "server      {} CPU-s ({} % of a core, by {}){}",
            number(server.cpu_s),
            number(server.cpu_percent),
            server.cpu_source,
            cpu_per(cost.server_cpu_s_per_gb, cost.server_cpu_s_per_million)
        );
        let calls = match (&server.system_calls, &server.system_calls_missing) {
            (Some(calls), _) => number(*calls as f64),
            (None, why) => format!("not counted ({})", why.as_deref().unwrap_or("?")),
        };
        let _ = writeln!(
            out,
            "            RSS {} MB (peak {}), {} threads, {} waits, {} preemptions, disk {} MB read, {} MB written, system calls: {calls}",
            number(server.rss_bytes as f64 / 1e6),
            number(server.rss_peak_bytes as f64 / 1e6),
            server.threads,
            number(server.voluntary_switches as f64),
            number(server.involuntary_switches as f64),
            number(server.disk_read_bytes as f64 / 1e6),
            number(server.disk_written_bytes as f64 / 1e6)
        );
    }
    let host = &cost.host;
    let shown = |value: Option<f64>| value.map_or("?".to_string(), number);
    let _ = writeln!(
        out,
        "whole host  {} CPU-s{}; steal {} s; pressure: CPU {} %, I/O {} %, memory {} %",
        shown(host.busy_cpu_s),
        cpu_per(cost.host_cpu_s_per_gb, cost.host_cpu_s_per_million),
        shown(host.steal_s),
        shown(host.cpu_pressure_percent),
        shown(host.io_pressure_percent),
        shown(host.memory_pressure_percent)
    );
}

fn stage_lines(out: &mut String, report: &StageReport) {
    for api in report.apis.iter().filter(|api| !api.quantiles.is_empty()) {
        let _ = writeln!(
            out,
            "\nstages of {} requests in the server ({} requests, without waiting for data):",
            api.api,
            number(api.requests as f64)
        );
        for at in &api.quantiles {
            let which = if at.quantile > 0.5 { "and beyond" } else { "and around" };
            let to = at.to_s.map_or("more".to_string(), |to| show_time(to * 1e9));
            let _ = write!(out, "  p{:<5} {which}, {} to {to}:", percent(at.quantile), show_time(at.from_s * 1e9));
            for stage in at.stages.iter().filter(|stage| stage.share >= 0.01) {
                let _ = write!(out, "  {} {:.0} %", stage.stage, stage.share * 100.0);
            }
            out.push('\n');
        }
    }
    if let Some(longest_s) = report.longest_pause_s {
        let _ = writeln!(out, "\nlongest pause of a shard: at most {}", show_time(longest_s * 1e9));
    }
    for Pauses { task, cause, count, longest_s } in &report.pauses {
        let _ = writeln!(out, "  {task} ({cause}): {count} of 1 ms to {}", show_time(longest_s * 1e9));
    }
}

fn disk_line(out: &mut String, whose: &str, disk: &DiskProbes) {
    let spread = |label: &str, probe: &crate::result::disk::DiskProbe| {
        let p99 = probe.write_flush_4kib.p99.map_or(String::new(), |us| format!(", p99 {} us", number(us)));
        let paced = probe.write_flush_4kib_paced.map_or(String::new(), |paced| format!(" (p50 {} us with pauses)", number(paced.p50)));
        let flushed = probe.flushed_mb_per_s.map_or(String::new(), |rate| format!(", {} MB/s flushed", number(rate)));
        format!(
            "{label} 4 KiB write+flush p50 {} us{p99}{paced}, 1 MiB write p50 {} us{flushed}",
            number(probe.write_flush_4kib.p50),
            number(probe.write_1mib.p50)
        )
    };
    let after = disk.after.as_ref().map_or(String::new(), |probe| format!("; {}", spread("after", probe)));
    let cached = if disk.before.is_direct { "" } else { " (page cache: no direct I/O on this file system)" };
    let _ = writeln!(out, "{whose}{}{after}{cached}", spread("before", &disk.before));
}

fn verdict(out: &mut String, result: &RunResult) {
    for note in &result.verdict.notes {
        let _ = writeln!(out, "note        {note}");
    }
    if result.interrupted {
        let _ = writeln!(out, "INTERRUPTED: the result is incomplete");
    }
    match result.verdict.valid {
        true => out.push_str("valid\n"),
        false => {
            let _ = writeln!(out, "INVALID, do not quote: {}", result.verdict.reasons.join("; "));
        }
    }
}

/// The result of a search.
pub fn slo(result: &SloResult) -> String {
    let mut out = slo_answer(result);
    if let Some(unmet) = &result.lowest_unmet {
        let _ = write!(out, "\nat {} records/s:\n{}", number(unmet.rate), super::conclusion::text(&unmet.conclusion));
    }
    harmless_lines(&out)
}

/// The rate that a search found, and how sure it is.
pub(super) fn slo_answer(result: &SloResult) -> String {
    let mut out = String::new();
    let _ = writeln!(out, "\n{}: {}", result.scenario, result.title);
    let _ = writeln!(out, "target      {}, {}", result.target, result.durability);
    let _ = writeln!(out, "objective   {}", result.objective);
    let _ = match result.answer.rate {
        Some(rate) => writeln!(out, "rate        {} records/s", number(rate)),
        None => writeln!(out, "rate        none"),
    };
    if let Some((factor, base)) = result.factor.zip(result.base_rate) {
        let _ = writeln!(out, "factor      {} times the scenario's {} records/s", number(factor), number(base));
    }
    let sure = match result.answer.sure {
        Sure::Confirmed => "confirmed",
        Sure::LowerBound => "a lower bound",
        Sure::Unsteady => "not sure",
        Sure::Never => "never met",
    };
    let _ = writeln!(out, "confidence  {sure}: {}", result.answer.why);
    for (share, met, trials) in &result.answer.confirmed {
        let _ = writeln!(out, "            at {:.0} %: {met} of {trials} trials met the objective", share * 100.0);
    }
    if result.interrupted {
        let _ = writeln!(out, "INTERRUPTED");
    }
    if let Some(why) = &result.ended {
        let _ = writeln!(out, "ENDED: {why}");
    }
    out
}

/// A comparison's table.
pub fn compare(result: &CompareResult) -> String {
    let mut out = String::new();
    let _ = writeln!(out, "\n{}: {}", result.scenario, result.title);
    out.push_str(&super::opening::text(result));
    for (side, target) in result.sides() {
        let _ = writeln!(out, "{side}           {}", described(target));
    }
    let _ = writeln!(out, "durability  {}", result.durability);
    for course in result.streams.iter().filter(|course| !course.stream.is_empty()) {
        let _ = writeln!(out, "stream      {}: {}", course.stream, course.title);
    }
    changed(&mut out, &result.overrides);
    let is_elsewhere = result.a.is_elsewhere() || result.b.is_elsewhere();
    let _ = writeln!(out, "{:<12}{}", if is_elsewhere { "load host" } else { "host" }, host_line(&result.host));
    if let Some(levels) = &result.levels {
        let _ = writeln!(out, "levels      {}", capacity_line(levels));
    }
    let _ = writeln!(out, "blocks      {}; seed {}\n\n{ABOUT_ROWS}", blocks_line(result), result.seed);
    let width = result.rows.iter().map(|row| row.name().len()).fold(34, usize::max);
    let _ = writeln!(out, "{:<width$}{:>12}{:>12}   {:<26}{:<18}verdict", "figure", "A", "B", "B/A [95 % interval]", "noise");
    let mut level = None;
    for row in &result.rows {
        if row.level != level {
            level = row.level;
            out.push_str(&level_line(result.levels.as_ref(), level).map_or(String::new(), |line| format!("{line}\n")));
        }
        let shown = |value: Option<f64>| value.map_or("-".to_string(), rounded);
        let _ = writeln!(
            out,
            "{:<width$}{:>12}{:>12}   {:<26}{:<18}{}",
            row.name(),
            shown(row.a),
            shown(row.b),
            row.ratio.map_or("-".into(), interval),
            row.noise.map_or("-".into(), |noise| number(noise.point)),
            verdict_text(row.verdict, row.better)
        );
    }
    if let Some(disk) = &result.disk {
        disk_line(&mut out, if is_elsewhere { OWN_DISK } else { DISK }, disk);
    }
    for (label, line) in limit_lines(result) {
        let _ = writeln!(out, "{label:<12}{line}");
    }
    for remark in result.remarks() {
        let _ = writeln!(out, "block       {remark}");
    }
    for note in &result.notes {
        let _ = writeln!(out, "note        {note}");
    }
    if result.interrupted {
        let _ = writeln!(out, "INTERRUPTED: the result is incomplete");
    }
    for complaint in &result.complaints {
        let _ = writeln!(out, "INVALID, do not quote: {complaint}");
    }
    out.extend(result.gate.as_ref().map(|gate| super::gate::text(gate, "B", "A")));
    harmless_lines(&out)
}

/// The raw disk, what held each target back, and their distances from the floor: label and text.
pub(super) fn limit_lines(result: &CompareResult) -> Vec<(&'static str, String)> {
    let (a, b) = (&result.a, &result.b);
    let raw = raw_rate(b, result.disk.as_ref()).map(|rate| ("raw disk", format!("{} MB/s", number(rate / 1e6))));
    let limits = [("limit of A", a), ("limit of B", b)].map(|(label, target)| Some((label, target.limit.as_ref()?.line())));
    let mut floors: BTreeMap<(&str, String), String> = BTreeMap::new();
    for (side, target) in [("A", a), ("B", b)] {
        for (label, figure, one) in distances(&target.floor, &target.storing_floor) {
            let line = floors.entry((label, figure.clone())).or_insert_with(|| format!("{figure}: {}", number(one.floor)));
            let _ = write!(line, ", distance of {side} {:.2}", one.times);
        }
    }
    raw.into_iter().chain(limits.into_iter().flatten()).chain(floors.into_iter().map(|((label, _), line)| (label, line))).collect()
}

/// Which blocks there were, and how long the warm-up took.
pub(super) fn blocks_line(result: &CompareResult) -> String {
    let noise = result.blocks.iter().filter(|measured| measured.block.noise).count();
    let kept = match result.sides().map(|(_, target)| result.kept || target.is_elsewhere()) {
        [true, true] => "both servers ran during all blocks",
        [true, false] => "A ran during all blocks, and B was started for each",
        [false, true] => "B ran during all blocks, and A was started for each",
        [false, false] => "a new server for each block",
    };
    let warm_up: String = result.warm_up.iter().map(|warm_up| format!("; {warm_up}")).collect();
    format!("{} alternating, {noise} of one target against itself; {kept}{warm_up}", result.blocks.len() - noise)
}

/// What the levels are percentages of.
pub(super) fn capacity_line(levels: &Levels) -> String {
    let Some(([a, b], slower)) = levels.capacity.zip(levels.slower) else { return "percentages of the scenario's load".to_owned() };
    format!("percentages of the capacity of {slower}; A has {}, and B {} records/s", rounded(a), rounded(b))
}

/// The heading of a level.
pub(super) fn level_line(levels: Option<&Levels>, percent: Option<u32>) -> Option<String> {
    let level = levels?.at.iter().find(|level| Some(level.percent) == percent)?;
    Some(format!("at {} %, {} records/s", level.percent, number(level.rate)))
}

fn io_mode(target: &TargetInfo) -> Option<String> {
    target.io.as_ref().map(|mode| format!("I/O mode {mode}"))
}

/// Its version and the checksum of the executable.
pub(super) fn version(target: &TargetInfo) -> String {
    let sum = target.sha256.as_ref().map(|digits| format!("sha256 {digits}"));
    let parts: Vec<String> = target.version.iter().chain(&target.commit).cloned().chain(io_mode(target)).chain(sum).collect();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) }
}

/// Its name, version and settings. Without settings it ends in a space.
pub(super) fn described(target: &TargetInfo) -> String {
    format!("{}{} {}", target.name, version(target), assignments(&target.settings))
}

/// A ratio with its interval.
pub(super) fn interval(ratio: Ratio) -> String {
    match ratio.high.is_finite() {
        true => format!("{} [{}, {}]", rounded(ratio.point), rounded(ratio.low), rounded(ratio.high)),
        false => format!("{} [one pair]", rounded(ratio.point)),
    }
}

/// What a verdict says, in words.
pub(super) fn verdict_text(verdict: Winner, better: Better) -> &'static str {
    match (verdict, better) {
        (Winner::A, Better::Lower) => "A is lower (better)",
        (Winner::A, Better::Higher) => "A is higher (better)",
        (Winner::B, Better::Lower) => "B is lower (better)",
        (Winner::B, Better::Higher) => "B is higher (better)",
        (Winner::CoversOne, _) => "no winner: covers 1",
        (Winner::WithinNoise, _) => "no winner: within noise",
        (Winner::TooFewPairs, _) => "no verdict: too few pairs",
        (Winner::Stolen, _) => "cannot tell: steal on one side",
        (Winner::Invalid, _) => "no winner: invalid",
        (Winner::NotMeasured, _) => "not measured on both",
    }
}
