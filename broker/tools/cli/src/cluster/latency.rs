//! `coreline cluster latency`: prints the reports as text or JSON.

use std::cmp::Reverse;
use std::path::PathBuf;

use clap::Args;
use coreline_reports::explain::log::Question;
use coreline_reports::explain::{self, Explanation};
use coreline_reports::latency::{
    Api, INTERVAL_MS, KEPT_MS, Missing, NotKnown, Report, SLOWEST_MAX, Scope, ShardRow, SlowRow, Stack, StageShare, Window, analyze, fetch,
    not_known_note, scope_note, show_share, show_us,
};
use serde::Serialize;

use crate::failure::Failure;
use crate::moment::{parse_duration, parse_past_time, show_time};
use crate::out::{Out, Row};
use crate::remote::Remote;
use crate::topic::show::count;

#[derive(Args, Debug)]
pub(crate) struct LatencyArgs {
    /// Only these requests [default: both, the slower first].
    #[arg(long, value_enum, ignore_case = true)]
    api: Option<Api>,
    /// How far to look back, at most 15m. Nodes count in intervals of 5s.
    #[arg(long, value_name = "DURATION", default_value = "5m", alias = "since")]
    last: String,
    /// Look back from this time instead of now, such as -3h or 10:32:07. Beyond 15m, nodes know only their slow requests.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    until: Option<String>,
    /// Only the requests to this node.
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// Only the requests for this topic. Nodes count them apart from the first such command on, which waits 5s for that.
    #[arg(short = 't', long, value_name = "TOPIC")]
    topic: Option<String>,
    /// The same for the requests with this client id.
    #[arg(long, value_name = "ID", alias = "client-id")]
    client: Option<String>,
    /// How many of the slowest shards and requests the text lists.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(..=SLOWEST_MAX as i64))]
    top: u8,
    /// Ask only the broker that runs on this data directory, without a login. For the broker's user and root.
    #[arg(long, value_name = "DATA_DIR", help_heading = crate::remote::HEADING)]
    local: Option<PathBuf>,
}

#[derive(Serialize)]
struct Printed<'a> {
    /// The time that the reports cover.
    from_ms: i64,
    until_ms: i64,
    reports: &'a [Report],
    missing: &'a [Missing],
    not_known: &'a [NotKnown],
    /// With --topic or --client, if the nodes have not counted for the whole time.
    #[serde(skip_serializing_if = "Option::is_none")]
    counted_since_ms: Option<i64>,
    /// What the logs of slow requests say, if samples are not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    logged: Option<&'a Explanation>,
}

pub(crate) fn latency(remote: &Remote, args: &LatencyArgs) -> Result<(), Failure> {
    let asked = window(args, crate::now_ms()).map_err(Failure::Usage)?;
    let mut session = remote.through(args.local.clone()).open()?;
    let scope = Scope { topic: args.topic.clone(), client: args.client.clone() };
    let mut samples = fetch(&mut session.cluster, asked, &scope)?;
    if asked.until_ms.is_none() && samples.nodes.iter().filter_map(|node| node.scoped.as_ref()).any(|scoped| scoped.is_new) {
        note!("the nodes have begun to count these requests apart; measuring for 5s");
        #[allow(clippy::disallowed_methods, reason = "a command, not a shard")]
        std::thread::sleep(std::time::Duration::from_millis(INTERVAL_MS.unsigned_abs()));
        samples = fetch(&mut session.cluster, asked, &scope)?;
    }
    let from_ms = samples.nodes.iter().map(|node| node.from_ms).min().unwrap_or_default();
    let until_ms = samples.nodes.iter().map(|node| node.until_ms).max().unwrap_or_default();
    let question = Question { from_ms, until_ms, scope: scope.clone(), ..Question::default() };
    // Older releases have no log.
    let mut logs = explain::fetch(&mut session.cluster, &question).unwrap_or_default();
    if let Some(id) = args.node {
        samples.nodes.retain(|node| node.node == id);
        samples.missing.retain(|node| node.node == id);
        logs.keep_node(id);
        if samples.nodes.is_empty() {
            let why = samples.missing.first().map_or("it is not in this cluster; see `coreline cluster nodes`", |missing| &missing.why);
            return Err(Failure::Failed(format!("node {id}: {why}")));
        }
    }
    let is_wanted = |api: Api| args.api.is_none_or(|wanted| wanted == api);
    logs.nodes.iter_mut().for_each(|log| log.entries.retain(|entry| is_wanted(entry.slowest.api)));
    let mut reports: Vec<Report> = Api::ALL.into_iter().filter(|api| is_wanted(*api)).map(|api| analyze(&samples, api)).collect();
    reports.iter_mut().for_each(|report| report.add_logged(&logs, from_ms..=until_ms, &scope));
    reports.sort_by_key(|report| Reverse(report.verdict.as_ref().map(|verdict| verdict.mean_us)));
    let not_known = samples.not_known();
    let is_counted = not_known.iter().filter(|node| node.is_whole).count() < samples.nodes.len();
    let logged = (!not_known.is_empty() && !logs.nodes.is_empty()).then(|| explain::of_time(&question, None, &logs));
    // A node that has just been set up need not say that it knows nothing of the minutes before.
    let logged = logged.filter(|logged| asked.until_ms.is_some() || logged.cause.is_some());
    let out = &mut session.out;
    if out.json {
        let (missing, counted_since_ms, logged) = (&samples.missing, samples.counted_since_ms(), logged.as_ref());
        let printed = Printed { from_ms, until_ms, reports: &reports, missing, not_known: &not_known, counted_since_ms, logged };
        if is_counted {
            return out.value(&printed);
        }
        let mut printed = serde_json::json!(printed);
        printed["reports"].as_array_mut().into_iter().flatten().for_each(|report| report["requests"] = serde_json::Value::Null);
        return out.value(&printed);
    }
    for Missing { node, why } in &samples.missing {
        out.line(&format!("left out: node {node}: {why}"))?;
    }
    for node in &samples.nodes {
        for (shard, _) in node.shards.iter().enumerate().filter(|(_, shard)| shard.silent) {
            out.line(&format!("left out: the newest requests of node {}, shard {shard}: it does not respond", node.node))?;
        }
    }
    let mut when = covered(args, asked, (from_ms, until_ms), samples.counted_since_ms());
    for (noun, name) in [("for topic", &scope.topic), ("from client", &scope.client)] {
        when.extend(name.as_ref().map(|name| format!(" {noun} '{name}'")));
    }
    let first_note = scope_note(&samples);
    if let Some(note) = &first_note {
        out.line(&format!("note: {note}"))?;
    }
    for (place, report) in reports.into_iter().enumerate() {
        if place > 0 {
            out.line("")?;
        }
        print(out, report, is_counted, &when, args.top.into())?;
    }
    let last_note = not_known_note(&not_known).filter(|_| first_note.is_none()).map(|note| format!("note: {note}"));
    for (place, line) in last_note.into_iter().chain(logged.into_iter().flat_map(|logged| logged.sentences)).enumerate() {
        if place == 0 {
            out.line("")?;
        }
        out.line(&line)?;
    }
    out.flush()
}

fn window(args: &LatencyArgs, now_ms: i64) -> Result<Window, String> {
    let last_ms = i64::try_from(parse_duration(&args.last)?.as_millis()).ok().filter(|ms| (1..=KEPT_MS).contains(ms));
    let too_long = || format!("--last {} must be above 0 and at most 15m; `coreline explain --within` searches longer times", args.last);
    let last_ms = last_ms.ok_or_else(too_long)?;
    match args.until.as_deref().map(|text| parse_past_time(text, now_ms)).transpose()? {
        Some(ms) if ms >= now_ms + last_ms => Err(format!("--until {} is in the future", show_time(ms))),
        until_ms => Ok(Window { last_ms, until_ms }),
    }
}

/// The time of the figures in words. It is longer than the one that was asked for, unless that consists of whole intervals.
fn covered(args: &LatencyArgs, asked: Window, (from_ms, until_ms): (i64, i64), counted_since_ms: Option<i64>) -> String {
    let length_ms = until_ms - from_ms;
    let is_close = 10 * length_ms.abs_diff(asked.last_ms) <= asked.last_ms.unsigned_abs();
    let length = if is_close { args.last.clone() } else { format!("{}s", (length_ms as f64 / 100.0).round() / 10.0) };
    match (asked.until_ms, counted_since_ms) {
        (Some(_), _) => format!("the {length} before {}", show_time(until_ms)),
        (None, Some(ms)) => format!("the time since {}", show_time(ms)),
        (None, None) => format!("the last {length}"),
    }
}

fn print(out: &mut Out, mut report: Report, is_counted: bool, when: &str, top: usize) -> Result<(), Failure> {
    let all = report.percentiles;
    let figures = [("p50", all.p50_us), ("p99", all.p99_us), ("p99.9", all.p999_us)];
    let figures: String = figures.iter().filter_map(|(name, us)| Some(format!(", {name} <= {}", show_us((*us)?)))).collect();
    let objective = report.objective_us.map(|us| format!(" (objective: p99 <= {})", show_us(us))).unwrap_or_default();
    out.title(&match is_counted {
        true => format!("{}: {} in {when}{figures}{objective}", report.api.name(), count(report.requests as usize, "request")),
        false => format!("{}: the number of requests in {when} is not known", report.api.name()),
    })?;
    report.slowest.truncate(top);
    let Some(verdict) = &report.verdict else { return out.next_table(&report.slowest) };
    out.line(&verdict.sentence)?;
    out.line(&format!("  next: {}", verdict.next))?;
    for note in &report.notes {
        out.line(&format!("  note: {note}"))?;
    }
    report.shards.retain(|shard| shard.requests > 0);
    report.shards.sort_by_key(|shard| Reverse(shard.largest.as_ref().map(|stage| stage.mean_us)));
    report.shards.truncate(top);
    out.next_table(&report.stacks)?;
    out.next_table(&report.shards)?;
    out.next_table(&report.slowest)
}

/// The stages that matter.
fn show_stages(stages: &[StageShare]) -> String {
    let large = stages.iter().take(3).filter(|stage| stage.share >= 0.05);
    large.map(|stage| format!("{} {}", stage.stage, show_share(stage.share))).collect::<Vec<_>>().join(", ")
}

impl Row for Stack {
    const HEAD: &'static [&'static str] = &["REQUESTS", "COUNT", "MEAN", "STAGES"];
    fn cells(&self) -> Vec<String> {
        cells![self.name, self.requests, show_us(self.mean_us), show_stages(&self.stages)]
    }
}

impl Row for ShardRow {
    const HEAD: &'static [&'static str] = &["NODE", "SHARD", "PER-SECOND", "P99", "LARGEST-STAGE", "BUSY", "CPU-WAIT", "LONGEST-PAUSE"];
    fn cells(&self) -> Vec<String> {
        let (rate, p99) = (format!("{:.1}", self.rate), self.percentiles.p99_us.map(show_us));
        let [busy, cpu_wait] = [self.busy, self.cpu_wait].map(show_share);
        let pause = self.pauses.first().map(|pause| format!("{} in {} ({})", show_us(pause.longest_us), pause.task, pause.cause));
        cells![self.node, self.shard, rate, p99, show_stages(self.largest.as_slice()), busy, cpu_wait, pause]
    }
}

impl Row for SlowRow {
    const HEAD: &'static [&'static str] =
        &["ENDED", "TOOK", "NODE", "SHARD", "PARTITION", "OFFSETS", "CLIENT", "USER", "ADDRESS", "STAGES"];
    fn cells(&self) -> Vec<String> {
        let request = &self.request;
        let (ended, took) = (show_time(request.at_ms), show_us(request.total_us));
        let partition = request.topic.as_ref().zip(request.partition).map(|(topic, partition)| format!("{topic}:{partition}"));
        let offsets = self.offsets.map(|[first, last]| if first == last { first.to_string() } else { format!("{first}-{last}") });
        let offsets = offsets.map(|offsets| offsets + &self.slowest_of.map_or_else(String::new, |all| format!(" in {all} requests")));
        let stages = show_stages(&self.stages);
        cells![ended, took, self.node, request.shard, partition, offsets, request.client, request.user, request.address, stages]
    }
}
