//! The nodes whose records made a latency, and the evidence that their time went on the way to them. Pure.

use coreline_status::latency::{Api, BOUNDS_US, Samples};
use coreline_text::figures::list;

use crate::figures::metric;
use crate::latency::Latency as Histogram;
use crate::objective::{Figure, show_time};
use crate::result::{Metric, RunResult};
use crate::stages::measured::bands;
use crate::stages::nodes::Sampled;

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
        Figure::Quantile(_, quantile) => {
            let (rank, mut seen) = ((quantile * times.count() as f64).ceil() as u64, 0);
            times.buckets().find_map(|(_, high, count)| {
                seen += count;
                (seen >= rank).then_some(high as f64)
            })
        }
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
}

/// The largest gaps among the nodes that have requests in `samples`.
pub(super) fn gap(result: &RunResult, sampled: &Sampled, samples: &Samples, figure: Figure) -> Gap {
    let mut gap = Gap { usual_ns: 0.0, at_figure_ns: 0.0, round_trip_ns: 0.0 };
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
        gap.usual_ns = gap.usual_ns.max(at(0.5).unwrap_or(round_trip_ns));
        let quantile = match figure {
            Figure::Quantile(_, quantile) => quantile,
            Figure::Mean(_) => 0.5,
            _ => 1.0,
        };
        gap.at_figure_ns = gap.at_figure_ns.max(at(quantile).unwrap_or(0.0));
    }
    gap
}
