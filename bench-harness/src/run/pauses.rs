//! `Pausing`: stops the followers of a run's partitions in turn, each for a moment, as disks and hosts do now and then.

use std::net::SocketAddr;

use nix::sys::signal::Signal;

use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::scenario::Pauses;
use crate::target::Target;

#[derive(Debug)]
pub(super) struct Pausing {
    pauses: Pauses,
    /// The nodes that led none of the run's partitions at its start.
    followers: Vec<SocketAddr>,
    stopped: Option<SocketAddr>,
}

impl Pausing {
    pub(super) fn new(pauses: Pauses, topology: &Topology, target: &dyn Target) -> Result<Pausing, BenchError> {
        let led = topology.led();
        let followers = Vec::from_iter(topology.nodes.iter().filter(|node| led[&node.id] == 0).map(|node| node.address));
        if followers.is_empty() || target.pid().is_none() {
            let why = "pauses.ms needs a node that leads nothing: choose a target such as coreline,nodes=3, and one partition";
            return Err(BenchError::Config(why.to_owned()));
        }
        Ok(Pausing { pauses, followers, stopped: None })
    }

    /// Does what is due so long after the start of the schedule; without a time, lets all nodes run.
    pub(super) fn step(&mut self, target: &mut dyn Target, now_ns: Option<u64>) -> Result<(), BenchError> {
        let (every_ms, lasts_ms) = (u64::from(self.pauses.every_ms), u64::from(self.pauses.ms));
        let turn = now_ns.map(|ns| ns / 1_000_000).filter(|ms| ms % every_ms < lasts_ms).map(|ms| (ms / every_ms) as usize);
        let due = turn.map(|turn| self.followers[turn % self.followers.len()]);
        if let Some(address) = self.stopped.take_if(|address| Some(*address) != due) {
            target.revive_node(address, Signal::SIGSTOP)?;
        }
        if let Some(address) = due.filter(|_| self.stopped.is_none()) {
            target.fail_node(address, Signal::SIGSTOP)?;
            self.stopped = due;
        }
        Ok(())
    }
}
