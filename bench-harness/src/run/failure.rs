//! `Failing`: takes one node of a cluster down during a run and brings it back, and what that cost.
//!
//! It waits for nothing, because the run must follow the new leaders meanwhile.

use std::net::SocketAddr;

use super::timeline::Timeline;
use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::result::{Metric, NodeFailure, Window};
use crate::scenario::Restart;
use crate::target::Target;

const SECOND: u64 = 1_000_000_000;
/// The node fails so far into its second, so that the records of the second before have their answers.
const INTO_SECOND_NS: u64 = 200_000_000;

#[derive(Debug)]
pub(super) struct Failing {
    restart: Restart,
    node: i32,
    address: SocketAddr,
    /// Both from the start of the schedule.
    down_ns: Option<u64>,
    back_ns: Option<u64>,
}

impl Failing {
    /// `None` unless only one node is to go down.
    pub(super) fn of(restart: Option<Restart>, topology: &Topology) -> Result<Option<Failing>, BenchError> {
        let Some((restart, node)) = restart.and_then(|restart| Some((restart, restart.node?))) else { return Ok(None) };
        let Some(found) = topology.nodes.iter().find(|found| found.id == node) else {
            let ids: Vec<i32> = topology.led().into_keys().collect();
            return Err(BenchError::Config(format!("restart.node: there is no node {node}, only {}", coreline_text::figures::list(&ids))));
        };
        Ok(Some(Failing { restart, node, address: found.address, down_ns: None, back_ns: None }))
    }

    /// Does what is due so long after the start of the schedule. The measured phase began with the second `from_s`.
    pub(super) fn step(&mut self, target: &mut dyn Target, from_s: u32, now_ns: u64) -> Result<(), BenchError> {
        match (self.down_ns, self.back_ns) {
            (None, _) if now_ns >= u64::from(from_s + self.restart.at_s) * SECOND + INTO_SECOND_NS => {
                target.fail_node(self.address, self.restart.signal())?;
                self.down_ns = Some(now_ns);
            }
            (Some(down_ns), None) if now_ns >= down_ns + u64::from(self.restart.down_ms) * 1_000_000 => {
                self.back_ns = target.revive_node(self.address, self.restart.signal())?.then_some(now_ns);
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn has_down(&self, node: i32) -> bool {
        node == self.node && self.down_ns.is_some() && self.back_ns.is_none()
    }

    /// Brings a node back that is still down, because the cluster may serve further runs.
    pub(super) fn end(&self, target: &mut dyn Target) -> Result<(), BenchError> {
        if self.down_ns.is_some() && self.back_ns.is_none() {
            target.revive_node(self.address, self.restart.signal())?;
        }
        Ok(())
    }

    /// `None` if the run ended before the failure. Pure.
    pub(super) fn report(&self, timeline: &Timeline, (from_s, to_s): (u32, u32)) -> Option<NodeFailure> {
        let at_s = ((self.down_ns? / SECOND) as u32).clamp(from_s, to_s);
        let back_s = self.back_ns.map(|ns| (ns / SECOND) as u32);
        let longest = |metric| timeline.each(metric, at_s, to_s).filter_map(|(second, latency)| Some((latency.max()?, second))).max();
        let [written, read] = [Metric::ProduceResponse, Metric::E2eResponse].map(longest);
        let over_s = [written, read].into_iter().flatten().map(|(ns, second)| second + (ns / SECOND) as u32 + 1);
        let until_s = (over_s.chain(back_s).fold(at_s, u32::max) + 1).min(to_s);
        let window = |from_s: u32, to_s: u32| {
            let all = timeline.between(from_s, to_s);
            Window { from_s, seconds: to_s - from_s, counts: all.counts, latency: all.latency }
        };
        Some(NodeFailure {
            node: self.node,
            signal: self.restart.signal().to_string(),
            at_s,
            back_s,
            pause_s: written.map(|(ns, _)| ns as f64 / 1e9),
            read_pause_s: read.map(|(ns, _)| ns as f64 / 1e9),
            before: window(from_s, at_s),
            during: window(at_s, until_s),
            after: window(until_s, to_s),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::cells::Part;
    use crate::stats::latency::Recorder;

    #[test]
    fn the_failure_lasts_until_the_node_is_back_and_the_longest_wait_is_over() {
        let mut timeline = Timeline::default();
        for second in 0..30 {
            let mut recorder = Recorder::default();
            recorder.record([(1, 9 * SECOND), (10, 3_500_000_000)].iter().find(|(at, _)| *at == second).map_or(1_000, |slow| slow.1), 1);
            timeline.add(&Part { second, latency: vec![(Metric::ProduceResponse, recorder.take().unwrap())], ..Part::default() });
        }
        let restart = Restart { at_s: 5, kill: true, freeze: false, node: Some(1), down_ms: 0 };
        for (back_s, seconds) in [(None, [5, 5, 15]), (Some(11), [5, 5, 15]), (Some(20), [5, 11, 9]), (Some(40), [5, 20, 0])] {
            let (down_ns, back_ns) = (Some(10 * SECOND + 9), back_s.map(|s| s * SECOND));
            let failing = Failing { restart, node: 1, address: ([127, 0, 0, 1], 1).into(), down_ns, back_ns };
            let report = failing.report(&timeline, (5, 30)).unwrap();
            assert_eq!([report.before, report.during, report.after].map(|window| window.seconds), seconds);
            assert_eq!((report.pause_s.map(|s| (s * 10.0).round()), report.read_pause_s), (Some(35.0), None));
        }
    }
}
