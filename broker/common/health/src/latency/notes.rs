//! What a report's figures leave out: records that clients held back, standstills beside the verdict, and older nodes. Pure.

use serde::Serialize;

use super::bands::Percentiles;
use super::report::SlowRow;
use super::samples::{Api, NodeSamples};
use super::standstill::{StandstillRow, TAIL_SHARE, served_us};
use super::verdict::{Cause, Verdict};
use super::{show_share, show_us};

/// A node was slow for a much larger share of the time than of its requests.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HeldBack {
    /// The node.
    pub node: i32,
    /// The share of the time in which a new request would have taken well above the p99, at least.
    pub share: f64,
    /// The longest of those times.
    pub longest_us: u64,
    /// All that in words.
    pub sentence: String,
}

/// A time is well above the p99 from this many times on.
const WELL_ABOVE: f64 = 1.5;

/// Fewer than 1 % of the requests are above the p99. If they cover more of the time than that, clients sent less meanwhile.
pub(super) fn held_back(nodes: &[NodeSamples], api: Api, all: Percentiles, standstills: &[StandstillRow]) -> Option<HeldBack> {
    let limit_us = (all.p99_us? as f64 * WELL_ABOVE) as u64;
    let of_standstill = |row: &StandstillRow| {
        let beyond = 1.0 - limit_us as f64 / row.mean_us().max(1) as f64;
        (row.node, row.share * beyond, row.times.longest_us)
    };
    let candidates = nodes.iter().filter_map(|node| of_requests(node, api, limit_us)).chain(standstills.iter().map(of_standstill));
    let (node, share, longest_us) = candidates.filter(|(_, share, _)| *share >= TAIL_SHARE).max_by(|a, b| a.1.total_cmp(&b.1))?;
    let sentence = format!(
        "Few requests stand for many: node {node} was slow {} of the time in which it had requests, but for under 1 % of the requests, because clients hold records \
         back while they wait. Their p99 may be up to {}.",
        show_share(share),
        show_us(longest_us)
    );
    Some(HeldBack { node, share, longest_us, sentence })
}

/// The node, the share of the time in which one of its slowest requests had more than the limit still to go, and the longest of them.
fn of_requests(node: &NodeSamples, api: Api, limit_us: u64) -> Option<(i32, f64, u64)> {
    let slow = || node.slowest.iter().filter(|request| request.api == api && request.total_us > limit_us);
    let mut times: Vec<(f64, f64)> = slow()
        .map(|request| (request.at_ms as f64 * 1e3, request.total_us as f64))
        .map(|(ended_us, took_us)| (ended_us - took_us, ended_us - limit_us as f64))
        .collect();
    times.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut covered_us = 0.0;
    let mut reached_us = f64::MIN;
    for (from_us, to_us) in times {
        covered_us += (to_us - from_us.max(reached_us)).max(0.0);
        reached_us = reached_us.max(to_us);
    }
    let served_us = Some(served_us(node, api)).filter(|us| *us > 0)?;
    Some((node.node, (covered_us / served_us as f64).min(1.0), slow().map(|request| request.total_us).max()?))
}

/// The sentences that follow a verdict.
pub(super) fn notes(nodes: &[NodeSamples], verdict: &Verdict, held_back: Option<&HeldBack>, standstills: &[StandstillRow]) -> Vec<String> {
    let is_notable =
        |row: &&StandstillRow| verdict.standstill.as_ref() != Some(row) && row.times.longest_us >= verdict.mean_us.max(NOTABLE_US);
    let others = standstills.iter().filter(is_notable).take(NOTABLE_MAX).map(|row| row.sentence.clone());
    held_back.map(|held| held.sentence.clone()).into_iter().chain(others).chain(older_nodes(nodes)).collect()
}

/// Delays that a quota intends are often the longest, so the slowest of the other requests gets a sentence.
pub(super) fn beside_quota(verdict: &Verdict, slowest: &[SlowRow]) -> Option<String> {
    let other = slowest.iter().find(|row| !row.request.is_mostly_throttled() && row.request.total_us >= NOTABLE_US);
    let other = other.filter(|_| verdict.cause == Cause::Quota)?;
    let (took, cause) = (show_us(other.request.total_us), other.stages.first()?.cause.words());
    Some(format!("Apart from quotas, the slowest request took {took} on node {}, mostly waiting for {cause}.", other.node))
}

/// A shorter standstill that is not the verdict is only in the JSON.
pub(super) const NOTABLE_US: u64 = 50_000;
const NOTABLE_MAX: usize = 3;

/// A sentence on the nodes that lack the newer figures, if there are any.
pub fn older_nodes(nodes: &[NodeSamples]) -> Option<String> {
    let older: Vec<String> = nodes.iter().filter(|node| node.standstills.is_none()).map(|node| node.node.to_string()).collect();
    let who = match &older[..] {
        [] => return None,
        [one] => format!("Node {one} runs"),
        several => format!("Nodes {} run", several.join(", ")),
    };
    Some(format!("{who} an older release, which does not notice when it stands still, nor how long requests lie in its sockets meanwhile."))
}
