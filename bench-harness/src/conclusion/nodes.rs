//! The nodes whose records made a latency, and the evidence that their time went on the way to them. Pure.

use std::collections::BTreeMap;

use coreline_health::latency::{Api, BOUNDS_US, Cause, NodeSamples, Samples};
use coreline_text::figures::list;

use crate::objective::{Figure, show_time};
use crate::result::figures::metric;
use crate::result::{Metric, RunResult};
use crate::stages::measured::bands;
use crate::stages::sampled::Sampled;
use crate::stats::latency::Latency as Histogram;

/// A node is slow if it has slow records at least this often, compared with the worst node.
const AS_OFTEN: f64 = 0.25;
/// A node is far if a round trip to it takes so many times that to any other.
const FURTHER: f64 = 3.0;
/// A round trip below this share of a figure is not worth a sentence.
const COUNTS_FROM: f64 = 0.05;

/// `node 3` or `nodes 1,2`.
pub(super) fn named(nodes: &[i32]) -> String {
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, list(nodes))
}

/// A figure of some of the records. A quantile that they are too few for is the time of the record at its rank.
pub(super) fn figure_of(times: &Histogram, figure: Figure) -> Option<f64> {
    match figure {
        Figure::Quantile(_, quantile) => times.at_rank(quantile).map(|ns| ns as f64),
        Figure::Mean(_) => times.mean(),
        _ => times.max().map(|ns| ns as f64),
    }
}

/// The nodes that have the slow records, if others have next to none.
pub(super) struct Slow {
    /// The worst first.
    pub(super) nodes: Vec<i32>,
    pub(super) sentence: String,
}

impl Slow {
    /// The only slow leader, if every node has every partition. A slow follower would hold up the other leaders too.
    pub(super) fn cut_off(&self, result: &RunResult) -> Option<i32> {
        let [leader] = self.nodes[..] else { return None };
        let is_everywhere = result.target.promise.get("replicas") == Some(&result.target.brokers.to_string());
        (is_everywhere && result.target.brokers > 2).then_some(leader)
    }
}

/// `ns` is the figure of all records.
pub(super) fn slow(result: &RunResult, figure: Figure, ns: f64) -> Option<Slow> {
    let which = metric(figure.latency()?);
    let all = || result.measured.nodes.iter().filter_map(|(node, latency)| Some((*node, latency.get(&which)?)));
    let mut shares: Vec<(i32, f64)> = all().map(|(node, own)| (node, own.count_above(ns as u64 / 2) as f64 / own.count() as f64)).collect();
    shares.sort_by(|a, b| b.1.total_cmp(&a.1));
    let worst = shares.first()?.1;
    let nodes: Vec<i32> = shares.iter().filter(|(_, share)| *share >= AS_OFTEN * worst).map(|(node, _)| *node).collect();
    let most = |is_slow: bool| {
        all().filter(|(node, _)| nodes.contains(node) == is_slow).filter_map(|(_, own)| figure_of(own, figure)).reduce(f64::max)
    };
    let (own, others) = (show_time(most(true)?), show_time(most(false)?));
    Some(Slow {
        sentence: format!("The slow records are those of {}, with a {figure} of {own}; the others have at most {others}.", named(&nodes)),
        nodes,
    })
}

/// The node that the requests have waited for most, of all that have this cause. For a slow follower it is that follower.
pub(super) fn most_waited_for(samples: &Samples, is_cause: impl Fn(Cause) -> bool) -> Option<i32> {
    let mut waits: BTreeMap<i32, u64> = BTreeMap::new();
    for node in &samples.nodes {
        let bands = node.shards.iter().flat_map(|shard| &shard.bands).flat_map(|band| &band.stage_us);
        let own = bands.filter(|(stage, _)| is_cause(Cause::of(stage)) && Cause::of(stage) != Cause::SlowFollower);
        *waits.entry(node.node).or_default() += own.map(|(_, us)| *us).sum::<u64>();
        for (follower, us) in follower_waits(node).filter(|_| is_cause(Cause::SlowFollower)) {
            *waits.entry(follower).or_default() += us;
        }
    }
    waits.into_iter().filter(|(_, us)| *us > 0).max_by_key(|(_, us)| *us).map(|(node, _)| node)
}

/// 0 if the node has had none, or does not tell.
pub(super) fn longest_standstill_ns(samples: &Samples, node: i32) -> f64 {
    let standstills = samples.nodes.iter().filter(|it| it.node == node).flat_map(|it| it.standstills.iter().flatten());
    standstills.map(|standstill| standstill.longest_us).max().unwrap_or(0) as f64 * 1e3
}

/// For whom and how long each of a leader's slowest requests has waited.
fn follower_waits(leader: &NodeSamples) -> impl Iterator<Item = (i32, u64)> {
    leader.slowest.iter().filter_map(|request| Some((request.follower?, *request.stage_us.get("replica_wait")?)))
}

/// The only leader that waits for a follower, if that keeps up with another leader or is quick as a leader itself.
pub(super) fn lone_accuser(result: &RunResult, sampled: &Sampled, follower: i32, slow: Option<&Slow>) -> Option<i32> {
    let longest_us = |leader: &NodeSamples| follower_waits(leader).filter(|(node, _)| *node == follower).map(|(_, us)| us).max();
    let worst_us = sampled.samples.nodes.iter().filter_map(longest_us).max()?;
    let waits = |leader: &&NodeSamples| longest_us(leader).is_some_and(|us| us as f64 >= AS_OFTEN * worst_us as f64);
    let [leader] = Vec::from_iter(sampled.samples.nodes.iter().filter(waits).map(|leader| leader.node))[..] else { return None };
    let leads =
        |node: &i32| result.measured.nodes.contains_key(node) && sampled.in_sync.get(node).is_some_and(|isr| isr.contains(&follower));
    let has_witness = sampled.in_sync.keys().any(|other| ![leader, follower].contains(other) && leads(other));
    let is_quick = leads(&follower) && slow.is_some_and(|slow| !slow.nodes.contains(&follower));
    (has_witness || is_quick).then_some(leader)
}

/// The node that is much further away than the others, if that counts beside a figure of `ns`. It may be a second cause.
pub(super) fn farthest(sampled: &Sampled, ns: f64) -> Option<(i32, String)> {
    let mut trips: Vec<(f64, i32)> = sampled.round_trips.iter().map(|(node, time)| (time.as_nanos() as f64, *node)).collect();
    trips.sort_by(|a, b| b.0.total_cmp(&a.0));
    let [(own, node), (next, _), ..] = trips[..] else { return None };
    let sentence = format!("A round trip to node {node} takes {}, and to the others at most {}.", show_time(own), show_time(next));
    (own > FURTHER * next && own >= COUNTS_FROM * ns).then_some((node, sentence))
}

/// For how much longer the client waited for a node's answers than the node took for them.
pub(super) struct Gap {
    /// For the usual request.
    pub(super) usual_ns: f64,
    /// For those at the figure.
    pub(super) at_figure_ns: f64,
    /// For a request that takes the node no time. Unlike the others, it has no share of a standstill's wait.
    pub(super) round_trip_ns: f64,
    /// The node with the largest gap for the usual request.
    pub(super) widest: Option<i32>,
}

/// The largest gaps among the nodes that have requests in `samples`.
pub(super) fn gap(result: &RunResult, sampled: &Sampled, samples: &Samples, figure: Figure) -> Gap {
    let mut gap = Gap { usual_ns: 0.0, at_figure_ns: 0.0, round_trip_ns: 0.0, widest: None };
    for node in samples.nodes.iter().filter(|node| node.shards.iter().any(|shard| !shard.bands.is_empty())) {
        let inside = bands(&Samples { nodes: vec![node.clone()], missing: Vec::new() }, Api::Produce);
        let waited = result.measured.nodes.get(&node.node).and_then(|latency| latency.get(&Metric::ProduceService));
        let at = |quantile: f64| {
            let (rank, mut seen) = ((quantile * inside.iter().map(|band| band.requests).sum::<f64>()).ceil().max(1.0), 0.0);
            let place = inside.iter().position(|band| {
                seen += band.requests;
                seen >= rank
            })?;
            let outside = figure_of(waited.filter(|_| !sampled.is_mixed)?, Figure::Quantile(figure.latency()?, quantile))?;
            Some(outside - *BOUNDS_US.get(place)? as f64 * 1e3)
        };
        // With acks=0 nothing else shows the way there and back.
        let round_trip_ns = sampled.round_trips.get(&node.node).map_or(0.0, |time| time.as_nanos() as f64);
        gap.round_trip_ns = gap.round_trip_ns.max(round_trip_ns);
        let usual_ns = at(0.5).unwrap_or(round_trip_ns);
        if usual_ns > gap.usual_ns {
            gap.usual_ns = usual_ns;
            gap.widest = Some(node.node);
        }
        let quantile = match figure {
            Figure::Quantile(_, quantile) => quantile,
            Figure::Mean(_) => 0.5,
            _ => 1.0,
        };
        gap.at_figure_ns = gap.at_figure_ns.max(at(quantile).unwrap_or(0.0));
    }
    gap
}
