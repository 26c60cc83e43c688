//! `Report`: the latency of one API over all nodes, with heat map, stacks, shards and the slowest requests. Pure.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::Samples;
use super::bands::{Counts, Percentiles, Stack, StageShare, shares};
use super::notes::{self, HeldBack, NOTABLE_US};
use super::objective;
use super::samples::{Api, BANDS, BOUNDS_US, Band, INTERVAL_MS, KEPT_MS, NodeSamples, Pause, Scope, SlowRequest};
use super::standstill::{self, StandstillRow};
use super::verdict::{self, Verdict};
use crate::explain::Logs;
use crate::explain::log::{Entry, Kind};

/// The latency of one API.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// The API.
    pub api: Api,
    /// Requests that ended in the window.
    pub requests: u64,
    /// Their percentiles.
    #[serde(flatten)]
    pub percentiles: Percentiles,
    /// `latency.objective.ms`, for Produce.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objective_us: Option<u64>,
    /// Why the slowest 1 % were slow; `None` without requests.
    pub verdict: Option<Verdict>,
    /// The times that nodes stood still, the worst first.
    pub standstills: Vec<StandstillRow>,
    /// Set if the p99 of the requests is no answer to what clients saw.
    pub held_back: Option<HeldBack>,
    /// What to know beside the verdict, in sentences.
    pub notes: Vec<String>,
    /// All requests; from 100 on also the slowest 1 %, and from 1,000 on the slowest 0.1 %.
    pub stacks: Vec<Stack>,
    /// Every shard, by node and number.
    pub shards: Vec<ShardRow>,
    /// At most 50, the slowest first, but those that a quota has delayed after all others of 50 ms or more.
    pub slowest: Vec<SlowRow>,
    /// Time against latency.
    pub heat_map: HeatMap,
}

/// Requests by time and latency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HeatMap {
    /// The upper bound of each row, from the lowest band with requests to the highest. `None` is above a minute.
    pub bounds_us: Vec<Option<u64>>,
    /// Every interval of the window, the oldest first.
    pub columns: Vec<Column>,
}

/// One interval of a heat map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Column {
    /// Its start, in milliseconds since 1970.
    pub at_ms: i64,
    /// Requests in each row.
    pub requests: Vec<u64>,
    /// A node has started since, so its requests of that time are not known.
    pub gap: bool,
}

/// One shard of one node.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ShardRow {
    /// The node.
    pub node: i32,
    /// The shard.
    pub shard: u16,
    /// Requests that count on it.
    pub requests: u64,
    /// The same per second.
    pub rate: f64,
    /// Their percentiles.
    #[serde(flatten)]
    pub percentiles: Percentiles,
    /// The largest stage of its slowest 1 %.
    pub largest: Option<StageShare>,
    /// The share of the time in which it had tasks to run, 0 to 1.
    pub busy: f64,
    /// The share of the time in which it waited for its CPU.
    pub cpu_wait: f64,
    /// The longest first.
    pub pauses: Vec<Pause>,
    /// It has not answered.
    pub silent: bool,
}

/// One of the slowest requests.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct SlowRow {
    /// The node that served it.
    pub node: i32,
    /// The request.
    #[serde(flatten)]
    pub request: SlowRequest,
    /// Its stages, the largest first.
    #[serde(skip)]
    pub stages: Vec<StageShare>,
    /// The first and the last offset in its partition, if the log of slow requests has it. Those of all, if it is the slowest of several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offsets: Option<[i64; 2]>,
    /// The number of those several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slowest_of: Option<u32>,
}

impl SlowRow {
    fn new(node: i32, request: &SlowRequest) -> SlowRow {
        let stages = shares(request.stage_us.iter().map(|(stage, us)| (stage.as_str(), *us as f64)), 1);
        SlowRow { node, request: request.clone(), stages, offsets: None, slowest_of: None }
    }

    /// The slowest request of an entry. If the answer has the records of another partition, it stands for that one.
    pub(crate) fn logged(node: i32, entry: &Entry) -> SlowRow {
        let mut row = SlowRow { slowest_of: Some(entry.requests).filter(|all| *all > 1), ..SlowRow::new(node, &entry.slowest) };
        if let Some((topic, first)) = entry.topics.iter().find_map(|topic| Some((topic, topic.spans.first()?))) {
            let spans = || topic.spans.iter().filter(|span| span.partition == first.partition && !span.is_refused());
            (row.request.topic, row.request.partition) = (Some(topic.name.clone()), Some(first.partition));
            row.offsets = spans().map(|span| span.from).min().zip(spans().map(|span| span.end.saturating_sub(1)).max()).map(Into::into);
        }
        row
    }
}

impl Report {
    /// Adds the requests from the nodes' logs that ended in this time to the slowest, and gives those that are there their offsets.
    pub fn add_logged(&mut self, logs: &Logs, time: RangeInclusive<i64>, scope: &Scope) {
        for (node, entry) in logs.entries().filter(|(_, entry)| entry.kind == Kind::Slow) {
            let request = &entry.slowest;
            let has_topic = scope.topic.as_ref().is_none_or(|topic| entry.spans(topic, None).next().is_some());
            if request.api != self.api || !time.contains(&request.at_ms) || !has_topic || !scope.has_client(request.client.as_deref()) {
                continue;
            }
            // Samples and log each work out the time of day.
            let is_same = |row: &&mut SlowRow| {
                let own = &row.request;
                row.node == node && own.address == request.address && own.at_ms.abs_diff(request.at_ms) <= 2 && row.offsets.is_none()
            };
            let logged = SlowRow::logged(node, entry);
            match self.slowest.iter_mut().filter(is_same).min_by_key(|row| row.request.total_us.abs_diff(request.total_us)) {
                Some(row) if (&row.request.topic, row.request.partition) == (&logged.request.topic, logged.request.partition) => {
                    (row.offsets, row.slowest_of) = (logged.offsets, logged.slowest_of);
                }
                Some(_) => {}
                None => self.slowest.push(logged),
            }
        }
        keep_slowest(&mut self.slowest);
    }
}

fn keep_slowest(rows: &mut Vec<SlowRow>) {
    rows.sort_by_key(|row| (row.request.is_mostly_throttled() || row.request.total_us < NOTABLE_US, Reverse(row.request.total_us)));
    rows.truncate(SLOWEST_MAX);
}

/// Most of the slowest requests that a report has.
pub const SLOWEST_MAX: usize = 50;

/// The report on one API.
pub fn analyze(samples: &Samples, api: Api) -> Report {
    let nodes = &samples.nodes;
    let bands: Vec<&Band> = nodes.iter().flat_map(|node| &node.shards).flat_map(|shard| &shard.bands).filter(|b| b.api == api).collect();
    let counts = Counts::of(&bands);
    let requests = counts.requests();
    let stacks = [("all", 1), ("slowest 1 %", 100), ("slowest 0.1 %", 1_000)].into_iter().filter(|(_, one_in)| requests >= *one_in);
    let mut slowest: Vec<SlowRow> = nodes.iter().flat_map(|node| slow_rows(node.node, &node.slowest, api)).collect();
    slowest.sort_by_key(|row| Reverse(row.request.total_us));
    let standstills = standstill::rows(nodes, api);
    let verdict = verdict::judge(nodes, api, &bands, &slowest, &standstills);
    let held_back = notes::held_back(nodes, api, counts.percentiles(), &standstills);
    // After the verdict, which is about the requests that are counted.
    slowest.extend(nodes.iter().filter_map(|node| Some(slow_rows(node.node, &node.scoped.as_ref()?.earlier, api))).flatten());
    keep_slowest(&mut slowest);
    let mut notes = verdict.as_ref().map_or_else(Vec::new, |verdict| notes::notes(nodes, verdict, held_back.as_ref(), &standstills));
    notes.extend(verdict.as_ref().and_then(|verdict| notes::beside_quota(verdict, &slowest)));
    let objective_us =
        nodes.iter().find_map(|node| Some(node.objective.as_ref()?.objective_us).filter(|us| *us > 0)).filter(|_| api == Api::Produce);
    if api == Api::Produce {
        notes.extend(objective::notes(nodes));
    }
    Report {
        api,
        objective_us,
        requests,
        percentiles: counts.percentiles(),
        notes,
        verdict,
        standstills,
        held_back,
        stacks: stacks.map(|(name, one_in)| counts.tail(one_in).stack(name, &bands)).collect(),
        shards: nodes.iter().flat_map(|node| shard_rows(node, api)).collect(),
        slowest,
        heat_map: heat_map(nodes, api),
    }
}

fn slow_rows(node: i32, requests: &[SlowRequest], api: Api) -> impl Iterator<Item = SlowRow> {
    requests.iter().filter(move |request| request.api == api).map(move |request| SlowRow::new(node, request))
}

fn shard_rows(node: &NodeSamples, api: Api) -> impl Iterator<Item = ShardRow> {
    let seconds = node.until_ms.saturating_sub(node.from_ms.max(node.started_ms)).max(1) as f64 / 1e3;
    (0..=u16::MAX).zip(&node.shards).map(move |(shard, samples)| {
        let bands: Vec<&Band> = samples.bands.iter().filter(|band| band.api == api).collect();
        let (counts, mut pauses) = (Counts::of(&bands), samples.pauses.clone());
        pauses.extend(node.standstills.iter().flatten().filter(|one| one.shard == shard).map(|one| Pause {
            task: format!("standstill: {}", one.cause.name()),
            cause: "host".to_owned(),
            count: one.count,
            longest_us: one.longest_us,
        }));
        pauses.sort_by_key(|pause| Reverse(pause.longest_us));
        ShardRow {
            node: node.node,
            shard,
            requests: counts.requests(),
            rate: counts.requests() as f64 / seconds,
            percentiles: counts.percentiles(),
            largest: counts.tail(100).stack("", &bands).stages.into_iter().next(),
            busy: samples.busy,
            cpu_wait: samples.cpu_wait,
            pauses,
            silent: samples.silent,
        }
    })
}

fn heat_map(nodes: &[NodeSamples], api: Api) -> HeatMap {
    let Some(newest) = nodes.iter().max_by_key(|node| node.until_ms) else { return HeatMap::default() };
    let intervals = || nodes.iter().flat_map(|node| &node.intervals).filter(|interval| interval.api == api);
    let is_used = |band: &usize| intervals().any(|interval| interval.requests.get(*band).is_some_and(|requests| *requests > 0));
    let rows = (0..BANDS).find(is_used).unwrap_or(0)..(0..BANDS).rfind(is_used).map_or(0, |last| last + 1);
    let column = |at_ms: i64| {
        let gap = nodes.iter().any(|node| node.started_ms >= at_ms.saturating_add(INTERVAL_MS));
        let mut requests = vec![0; rows.len()];
        for interval in intervals().filter(|interval| interval.at_ms == at_ms) {
            requests.iter_mut().zip(interval.requests.iter().skip(rows.start)).for_each(|(sum, more)| *sum += u64::from(*more));
        }
        Column { at_ms, requests, gap }
    };
    let starts = (newest.from_ms..newest.until_ms).step_by(INTERVAL_MS as usize).take((KEPT_MS / INTERVAL_MS) as usize + 1);
    HeatMap { columns: starts.map(column).collect(), bounds_us: rows.map(|band| BOUNDS_US.get(band).copied()).collect() }
}
