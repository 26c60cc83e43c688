//! `coreline cluster latency`: prints the reports as text or JSON.

use std::cmp::Reverse;
use std::path::PathBuf;

use clap::Args;
use coreline_reports::latency::{
    Api, INTERVAL_MS, KEPT_MS, Missing, Report, SLOWEST_MAX, Scope, ShardRow, SlowRow, Stack, StageShare, Window, analyze, fetch,
    scope_note, show_share, show_us,
};
use serde::Serialize;

use crate::failure::Failure;
use crate::moment::{parse_duration, parse_time, say_zone, show_time};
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
    /// Look back from this time instead of now, such as -3m or 2026-11-22T10:00:00Z.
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
    reports: &'a [Report],
    missing: &'a [Missing],
    /// With --topic or --client, if the nodes have not counted for the whole time.
    #[serde(skip_serializing_if = "Option::is_none")]
    counted_since_ms: Option<i64>,
}

pub(crate) fn latency(remote: &Remote, args: &LatencyArgs) -> Result<(), Failure> {
    let window = window(args, crate::now_ms()).map_err(Failure::Usage)?;
    args.until.as_deref().into_iter().for_each(say_zone);
    let mut session = remote.through(args.local.clone()).open()?;
    let scope = Scope { topic: args.topic.clone(), client: args.client.clone() };
    let mut samples = fetch(&mut session.cluster, window, &scope)?;
    if window.until_ms.is_none() && samples.nodes.iter().filter_map(|node| node.scoped.as_ref()).any(|scoped| scoped.is_new) {
        note!("the nodes have begun to count these requests apart; measuring for 5s");
        #[allow(clippy::disallowed_methods, reason = "a command, not a shard")]
        std::thread::sleep(std::time::Duration::from_millis(INTERVAL_MS.unsigned_abs()));
        samples = fetch(&mut session.cluster, window, &scope)?;
    }
    if let Some(id) = args.node {
        samples.nodes.retain(|node| node.node == id);
        samples.missing.retain(|node| node.node == id);
        if samples.nodes.is_empty() {
            let why = samples.missing.first().map_or("it is not in this cluster; see `coreline cluster nodes`", |missing| &missing.why);
            return Err(Failure::Failed(format!("node {id}: {why}")));
        }
    }
    let apis = Api::ALL.into_iter().filter(|api| args.api.is_none_or(|wanted| wanted == *api));
    let mut reports: Vec<Report> = apis.map(|api| analyze(&samples, api)).collect();
    reports.sort_by_key(|report| Reverse(report.verdict.as_ref().map(|verdict| verdict.mean_us)));
    let out = &mut session.out;
    if out.json {
        return out.value(&Printed { reports: &reports, missing: &samples.missing, counted_since_ms: samples.counted_since_ms() });
    }
    for Missing { node, why } in &samples.missing {
        out.line(&format!("left out: node {node}: {why}"))?;
    }
    for node in &samples.nodes {
        for (shard, _) in node.shards.iter().enumerate().filter(|(_, shard)| shard.silent) {
            out.line(&format!("left out: the newest requests of node {}, shard {shard}: it does not respond", node.node))?;
        }
    }
    let when =
        window.until_ms.map_or_else(|| format!("the last {}", args.last), |ms| format!("the {} before {}", args.last, show_time(ms)));
    let since = samples.counted_since_ms().filter(|_| window.until_ms.is_none());
    let mut when = since.map_or(when, |ms| format!("the time since {}", show_time(ms)));
    for (noun, name) in [("for topic", &scope.topic), ("from client", &scope.client)] {
        when.extend(name.as_ref().map(|name| format!(" {noun} '{name}'")));
    }
    if let Some(note) = scope_note(&samples) {
        out.line(&format!("note: {note}"))?;
    }
    for (place, report) in reports.into_iter().enumerate() {
        if place > 0 {
            out.line("")?;
        }
        print(out, report, &when, args.top.into())?;
    }
    out.flush()
}

fn window(args: &LatencyArgs, now_ms: i64) -> Result<Window, String> {
    let last_ms = i64::try_from(parse_duration(&args.last)?.as_millis()).ok().filter(|ms| (1..=KEPT_MS).contains(ms));
    let last_ms = last_ms.ok_or_else(|| format!("--last {} must be above 0 and at most 15m, which is what nodes keep", args.last))?;
    match args.until.as_deref().map(|text| parse_time(text, now_ms)).transpose()? {
        Some(ms) if !(now_ms - KEPT_MS..now_ms + last_ms).contains(&ms) => {
            Err(format!("--until {} is not within the last 15 minutes, which is what nodes keep", show_time(ms)))
        }
        until_ms => Ok(Window { last_ms, until_ms }),
    }
}

fn print(out: &mut Out, mut report: Report, when: &str, top: usize) -> Result<(), Failure> {
    let all = report.percentiles;
    let figures = [("p50", all.p50_us), ("p99", all.p99_us), ("p99.9", all.p999_us)];
    let figures: String = figures.iter().filter_map(|(name, us)| Some(format!(", {name} <= {}", show_us((*us)?)))).collect();
    let objective = report.objective_us.map(|us| format!(" (objective: p99 <= {})", show_us(us))).unwrap_or_default();
    out.title(&format!("{}: {} in {when}{figures}{objective}", report.api.name(), count(report.requests as usize, "request")))?;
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
    const HEAD: &'static [&'static str] = &["ENDED", "TOOK", "NODE", "SHARD", "PARTITION", "CLIENT", "ADDRESS", "STAGES"];
    fn cells(&self) -> Vec<String> {
        let request = &self.request;
        let (ended, took) = (show_time(request.at_ms), show_us(request.total_us));
        let partition = request.topic.as_ref().zip(request.partition).map(|(topic, partition)| format!("{topic}:{partition}"));
        cells![ended, took, self.node, request.shard, partition, request.client, request.address, show_stages(&self.stages)]
    }
}
