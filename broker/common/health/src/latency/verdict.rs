//! `Verdict`: what the slowest requests waited for, where, and whose they were. Pure.
//!
//! Cause, stage, node and shard come from the bands, which hold every request. Topic, client and follower come from the slowest requests.
//! A standstill that explains them, or that clients felt more than them, comes first.

use serde::Serialize;

use super::bands::{Counts, Ranked, Stack, StageShare, ranked};
use super::report::SlowRow;
use super::samples::{Api, Band, NodeSamples, Saturated, ShardSamples, StandstillCause};
use super::standstill::StandstillRow;
use super::{show_share, show_us};

/// What a stage points to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The node's own disk.
    SlowDisk,
    /// A follower, or the network to it.
    SlowFollower,
    /// A shard's work, or other threads on its CPU.
    BusyShard,
    /// A client quota.
    Quota,
    /// A client that does not take its responses.
    SlowReader,
    /// A client whose requests arrive slowly.
    SlowSender,
    /// The coordinator of a transaction.
    Coordinator,
    /// Requests that came first.
    EarlierRequests,
    /// A stage of a newer release.
    Other,
    /// A process that did not run: stopped, frozen, out of its CPU quota, or without its virtual CPU.
    Standstill,
    /// A transaction that keeps records from readers of committed records.
    OpenTransaction,
}

impl Cause {
    /// The cause of a stage.
    pub fn of(stage: &str) -> Cause {
        match stage {
            "journal_wait" | "device_write" | "flush" | "disk_read" => Cause::SlowDisk,
            "replica_wait" => Cause::SlowFollower,
            "shard_wait" | "decode" | "shard_hop" | "validate" | "send" => Cause::BusyShard,
            "throttle" => Cause::Quota,
            "reader_wait" => Cause::SlowReader,
            "receive" => Cause::SlowSender,
            "coordinator_wait" => Cause::Coordinator,
            "order_wait" => Cause::EarlierRequests,
            "socket_wait" => Cause::Standstill,
            "transaction_wait" => Cause::OpenTransaction,
            _ => Cause::Other,
        }
    }

    /// What a request waits for: `the disk`.
    pub fn words(self) -> &'static str {
        match self {
            Cause::SlowDisk => "the disk",
            Cause::SlowFollower => "a follower",
            Cause::BusyShard => "a busy shard",
            Cause::Quota => "a quota",
            Cause::SlowReader => "a slow reader",
            Cause::SlowSender => "a slow sender",
            Cause::Coordinator => "the transaction coordinator",
            Cause::EarlierRequests => "earlier requests",
            Cause::Other => "something that this release does not know",
            Cause::Standstill => "a node that stood still",
            Cause::OpenTransaction => "an open transaction",
        }
    }
}

/// Why the slowest 1 % were slow.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Verdict {
    /// What they waited for most.
    pub cause: Cause,
    /// Its share of their time, 0 to 1.
    pub share: f64,
    /// Its largest stage.
    pub stage: String,
    /// Their mean latency.
    pub mean_us: u64,
    /// The node whose requests lost most time to it.
    pub node: i32,
    /// The same among that node's shards.
    pub shard: u16,
    /// The slow follower.
    pub follower: Option<i32>,
    /// The topic that lost most time to it on that node.
    pub topic: Option<String>,
    /// The same among that topic's clients.
    pub client: Option<String>,
    /// The standstill that is named first. If few requests show it, `share` and `stage` are those of the other requests' cause.
    pub standstill: Option<StandstillRow>,
    /// All that in words. It holds the client id, which is untrusted text.
    pub sentence: String,
    /// What to look at next.
    pub next: String,
}

/// Waiting for earlier requests mostly repeats their cause, so it has to be twenty times as long to outweigh it.
const EARLIER_WEIGHT: f64 = 0.05;
/// A node or shard with this share of the time stands out.
const MOSTLY: f64 = 0.6;
/// Requests below this are not called slow.
const SLOW_US: u64 = 1_000;
/// A shard that waits for its CPU for this share of the time does not have it to itself.
const SHARED_CPU: f64 = 0.1;
/// A disk that is saturated for this share of the time has the slowest 1 % of the requests then.
const SATURATED: f64 = 0.05;

pub(super) fn judge(
    nodes: &[NodeSamples],
    api: Api,
    bands: &[&Band],
    slowest: &[SlowRow],
    standstills: &[StandstillRow],
) -> Option<Verdict> {
    let counts = Counts::of(bands);
    let tail = counts.tail(100);
    let Stack { mean_us, stages, .. } = tail.stack("", bands);
    let cause = main_cause(&stages)?;
    let stages: Vec<_> = stages.iter().filter(|stage| stage.cause == cause).collect();

    let lost_on = |shard: &ShardSamples| -> f64 {
        let times = shard.bands.iter().filter(|band| band.api == api).flat_map(|band| tail.times(band));
        times.filter(|(stage, _)| Cause::of(stage) == cause).map(|(_, us)| us).sum()
    };
    let worst = first(nodes.iter().map(|node| node.shards.iter().map(lost_on).sum()).enumerate())?;
    let node = &nodes[worst.key];
    let shard = first((0..=u16::MAX).zip(node.shards.iter().map(lost_on)))?;

    let lost_by = |row: &SlowRow| -> f64 { row.stages.iter().filter(|s| s.cause == cause).map(|s| s.mean_us as f64).sum() };
    let here = || slowest.iter().filter(|row| row.node == node.node);
    let topic = first(here().map(|row| (&row.request.topic, lost_by(row)))).and_then(|topic| topic.key.clone());
    let client = first(here().filter(|row| row.request.topic == topic).map(|row| (&row.request.client, lost_by(row))));
    let follower = first(slowest.iter().filter_map(|row| Some((row.request.follower?, lost_by(row)))));
    let mut verdict = Verdict {
        cause,
        share: stages.iter().map(|stage| stage.share).sum(),
        stage: stages.first()?.stage.clone(),
        mean_us,
        node: node.node,
        shard: shard.key,
        follower: follower.filter(|_| cause == Cause::SlowFollower).map(|follower| follower.key),
        topic,
        client: client.and_then(|client| client.key.clone()),
        standstill: None,
        sentence: String::new(),
        next: String::new(),
    };
    let place = match (worst.share >= MOSTLY, shard.share >= MOSTLY) {
        (true, true) => format!("mostly on node {}, shard {}", node.node, shard.key),
        (true, false) => format!("mostly on node {}, on several shards (most on shard {})", node.node, shard.key),
        (false, _) => format!("on several nodes (most on node {}, shard {})", node.node, shard.key),
    };
    let explaining = standstills.iter().find(|row| row.is_behind(&verdict));
    if cause == Cause::BusyShard && explaining.is_some_and(|row| row.times.cause != StandstillCause::OtherProgram) {
        verdict.cause = Cause::Standstill;
    }
    verdict.sentence = sentence(&verdict, counts.requests(), &place);
    // A few hiccups can hide a lasting cause.
    let behind = counts.tail(10).without(&tail).stack("", bands);
    if let Some(other) = main_cause(&behind.stages).filter(|other| *other != cause && behind.mean_us >= SLOW_US.max(mean_us / 20)) {
        verdict.sentence +=
            &format!(" The rest of the slowest 10 % took {}, mostly waiting for {}.", show_us(behind.mean_us), other.words());
    }
    if let Some(disk) = saturated(&verdict, &node.shards[usize::from(shard.key)]) {
        verdict.sentence += &format!(
            " The bandwidth of that node's disk was used up {} of the time: it took {:.0} MB/s, {:.2} bytes for each byte of records.",
            show_share(disk.share),
            disk.bytes_per_s / 1e6,
            disk.amplification
        );
    }
    verdict.next = next(&verdict, &node.shards[usize::from(shard.key)]);
    if let Some(row) = standstills.iter().find(|row| Some(*row) == explaining || row.outweighs(&verdict)) {
        lead_with(&mut verdict, row, Some(row) == explaining);
    }
    Some(verdict)
}

/// Puts a standstill before the verdict on the requests. One that does not explain them takes the place of their cause.
fn lead_with(verdict: &mut Verdict, row: &StandstillRow, explains: bool) {
    verdict.sentence = format!("{} {}", row.sentence, verdict.sentence);
    verdict.standstill = Some(row.clone());
    let is_shared_cpu = row.times.cause == StandstillCause::OtherProgram;
    verdict.next = match is_shared_cpu && row.share >= SHARED_CPU {
        true => format!("the shard waited for its CPU {} of the time; {}", show_share(row.share), row.next),
        false => row.next.clone(),
    };
    if !explains {
        verdict.cause = if is_shared_cpu { Cause::BusyShard } else { Cause::Standstill };
        verdict.node = row.node;
        verdict.shard = row.times.shard;
        verdict.follower = None;
    }
}

fn main_cause(stages: &[StageShare]) -> Option<Cause> {
    let weight = |stage: &StageShare| stage.share * if stage.cause == Cause::EarlierRequests { EARLIER_WEIGHT } else { 1.0 };
    first(stages.iter().map(|stage| (stage.cause, weight(stage)))).map(|cause| cause.key)
}

fn first<K: Ord>(weights: impl Iterator<Item = (K, f64)>) -> Option<Ranked<K>> {
    ranked(weights).into_iter().next()
}

fn sentence(verdict: &Verdict, requests: u64, place: &str) -> String {
    let who = if requests >= 100 { "The slowest 1 %" } else { "The slowest request" };
    let doing = match verdict.follower {
        Some(follower) => format!("waiting for the follower on node {follower}"),
        None if verdict.cause == Cause::BusyShard && verdict.mean_us < SLOW_US => "being processed".to_owned(),
        None => format!("waiting for {}", verdict.cause.words()),
    };
    let names = [("topic", &verdict.topic), ("client", &verdict.client)];
    let names: Vec<String> = names.iter().filter_map(|(kind, name)| Some(format!("{kind} '{}'", name.as_ref()?))).collect();
    let names = if names.is_empty() { String::new() } else { format!(" Most affected: {}.", names.join(", ")) };
    format!("{who} took {} and spent {} {doing} ({}), {place}.{names}", show_us(verdict.mean_us), show_share(verdict.share), verdict.stage)
}

/// The times in which the disk's bandwidth was used up, if they explain the verdict.
fn saturated(verdict: &Verdict, shard: &ShardSamples) -> Option<Saturated> {
    shard.saturated.filter(|disk| verdict.cause == Cause::SlowDisk && disk.share >= SATURATED)
}

fn next(verdict: &Verdict, shard: &ShardSamples) -> String {
    let node = verdict.node;
    match verdict.cause {
        _ if verdict.mean_us < SLOW_US => "if clients see much more, check their batching and the network".into(),
        Cause::SlowDisk if saturated(verdict, shard).is_some() => {
            format!(
                "let producers compress, or add disks or nodes; if the disk of node {node} should be faster, check its cap and what else uses it"
            )
        }
        Cause::SlowDisk => format!("check the disk of node {node} and what else uses it, for example with `iostat -x 1`"),
        Cause::SlowFollower => "check the follower's disk and CPU and the network to it, and run `coreline cluster health`".into(),
        Cause::BusyShard if shard.cpu_wait >= SHARED_CPU => {
            format!(
                "the shard waited for its CPU {} of the time; keep other programs off it, or raise the CPU limit",
                show_share(shard.cpu_wait)
            )
        }
        Cause::BusyShard => {
            format!("the shard was busy {} of the time; look at its pauses, use larger batches, or add partitions", show_share(shard.busy))
        }
        Cause::Quota => "`coreline quota list` shows the limit".into(),
        Cause::SlowReader | Cause::SlowSender => "check that client and the network to it".into(),
        Cause::Coordinator => "`coreline transaction list` shows the coordinators; check their disks and followers".into(),
        Cause::EarlierRequests => "responses keep their order, so give long polls a connection of their own, or send fewer at once".into(),
        Cause::Standstill => format!("check whether the process or the virtual machine of node {node} was paused"),
        Cause::OpenTransaction => "`coreline transaction list` shows the open transactions; let their producers commit sooner".into(),
        Cause::Other => "use the `coreline` program of the newest node".into(),
    }
}
