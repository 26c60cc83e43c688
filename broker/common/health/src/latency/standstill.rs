//! `StandstillRow`: the times that a node stood still, in words, and whether they explain the slowest requests. Pure.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;

use super::notes::NOTABLE_US;
use super::samples::{Api, INTERVAL_MS, NodeSamples, Standstill, StandstillCause};
use super::verdict::{Cause, Verdict};
use super::{show_share, show_us};

/// The standstills of one node with one cause, as the shard that lost most has counted them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct StandstillRow {
    /// The node.
    pub node: i32,
    /// The shard, the cause and the times.
    #[serde(flatten)]
    pub times: Standstill,
    /// Their share of the time in which the node served these requests, 0 to 1; 0 if it served none.
    pub share: f64,
    /// All that in words.
    pub sentence: String,
    /// What to look at next.
    pub next: String,
}

/// With this share of the time they hold up as many records as the p99 leaves out.
pub(super) const TAIL_SHARE: f64 = 0.01;
/// With this share even short ones add up in a request.
const LARGE_SHARE: f64 = 0.1;

/// Those that have delayed records most come first: one long pause weighs more than many short ones of the same sum.
pub(super) fn rows(nodes: &[NodeSamples], api: Api) -> Vec<StandstillRow> {
    let mut rows = Vec::new();
    for node in nodes {
        let has_requests = |shard: u16| node.shards.get(usize::from(shard)).is_some_and(|shard| shard.bands.iter().any(|b| b.api == api));
        let mut by_cause: BTreeMap<StandstillCause, Vec<&Standstill>> = BTreeMap::new();
        node.standstills.iter().flatten().filter(|one| one.count > 0).for_each(|one| by_cause.entry(one.cause).or_default().push(one));
        let served_us = served_us(node, api);
        for times in by_cause.into_values().filter_map(|all| all.into_iter().max_by_key(|one| (has_requests(one.shard), one.total_us))) {
            // A pause long after the last such request has delayed none.
            let felt = node.felt_standstills.as_ref().and_then(|felt| felt.get(&api));
            let felt = felt.map(|felt| felt.iter().find(|one| (one.shard, one.cause) == (times.shard, times.cause)));
            let served_us = if felt == Some(None) { 0 } else { served_us };
            let times = felt.flatten().filter(|felt| felt.total_us < times.total_us).unwrap_or(times);
            let share = if served_us > 0 { (times.total_us as f64 / served_us as f64).min(1.0) } else { 0.0 };
            let sentence = sentence(node.node, times, share);
            rows.push(StandstillRow { node: node.node, times: *times, share, sentence, next: next(node.node, times.cause) });
        }
    }
    rows.sort_by_key(|row| Reverse(row.times.total_us.saturating_mul(row.mean_us())));
    rows
}

/// The part of the window that lies in intervals with such requests.
pub(super) fn served_us(node: &NodeSamples, api: Api) -> u64 {
    let from_ms = node.from_ms.max(node.started_ms);
    let within = |at_ms: i64| at_ms.saturating_add(INTERVAL_MS).min(node.until_ms).saturating_sub(at_ms.max(from_ms)).max(0).unsigned_abs();
    node.intervals.iter().filter(|interval| interval.api == api).map(|interval| 1000 * within(interval.at_ms)).sum()
}

impl StandstillRow {
    /// Whether the time that the verdict blames on its cause went into these standstills.
    pub(super) fn is_behind(&self, verdict: &Verdict) -> bool {
        let is_long = 2.0 * self.times.longest_us as f64 >= verdict.mean_us as f64 * verdict.share;
        // Every shard waits for its CPU now and then, so that needs more than a fitting length.
        let is_usual = self.times.cause == StandstillCause::OtherProgram;
        // Without a share, it came close to no such request of its node.
        let is_here = self.node == verdict.node && self.share > 0.0;
        match verdict.cause {
            Cause::Standstill => is_here && !is_usual,
            Cause::BusyShard if is_usual => is_here && (self.share >= LARGE_SHARE || is_long && self.share >= TAIL_SHARE / 2.0),
            Cause::BusyShard => is_here && (self.share >= LARGE_SHARE || is_long),
            Cause::SlowFollower => verdict.follower == Some(self.node) && is_long && (!is_usual || self.mean_us() >= verdict.mean_us / 4),
            Cause::Coordinator => is_long && !is_usual,
            _ => false,
        }
    }

    /// Whether they make the p99 of records that are due at a steady rate, although too few requests show them.
    pub(super) fn outweighs(&self, verdict: &Verdict) -> bool {
        // What a quota intends hides no pause of the whole process, however much longer it is.
        let is_beside_quota = verdict.cause == Cause::Quota && self.times.cause != StandstillCause::OtherProgram;
        self.share >= TAIL_SHARE && (self.mean_us() >= verdict.mean_us || is_beside_quota && self.mean_us() >= NOTABLE_US)
    }

    /// Their mean length.
    pub fn mean_us(&self) -> u64 {
        self.times.total_us / u64::from(self.times.count.max(1))
    }
}

pub(crate) fn sentence(node: i32, times: &Standstill, share: f64) -> String {
    let who = match times.cause {
        StandstillCause::OtherProgram | StandstillCause::Hypervisor => format!("Shard {} of node {node}", times.shard),
        _ => format!("Node {node}"),
    };
    let longest = show_us(times.longest_us);
    let pauses = match times.count {
        1 => format!("in a pause of {longest}"),
        count if share >= TAIL_SHARE => format!("in {count} pauses of up to {longest}, {} of the time", show_share(share)),
        count => format!("in {count} pauses of up to {longest}"),
    };
    let why = match times.cause {
        StandstillCause::Stop => "a signal had stopped its process",
        StandstillCause::CpuQuota => "it had used up its CPU quota",
        StandstillCause::Hypervisor => "the hypervisor had taken its CPU",
        StandstillCause::OtherProgram => "another program or thread had its CPU",
        StandstillCause::Unknown => "the kernel does not tell why",
    };
    format!("{who} stood still {pauses}: {why}.")
}

fn next(node: i32, cause: StandstillCause) -> String {
    match cause {
        StandstillCause::Stop => format!("find out what sends SIGSTOP or SIGTSTP to node {node}"),
        StandstillCause::CpuQuota => {
            format!("raise or remove the CPU limit of node {node}'s container or service, or give it fewer shards")
        }
        StandstillCause::Hypervisor => format!("give node {node} a machine with dedicated CPUs; `top` shows the loss as `st`"),
        StandstillCause::OtherProgram => format!("keep other programs off the CPUs of node {node}'s shards"),
        StandstillCause::Unknown => format!("check whether node {node}'s container was frozen, its virtual machine paused, or it swaps"),
    }
}
