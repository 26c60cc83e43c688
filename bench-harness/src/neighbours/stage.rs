//! `Stage`: what a neighbour starts from.

use std::collections::BTreeMap;
use std::io;

use super::Plan;
use super::crew::Crew;
use super::site::{Endpoint, Site};
use crate::client::topology::Topology;

/// Partitions of a neighbour's topic, so that on a small broker it meets the quiet client on whatever core that is.
pub(super) const PARTITIONS: u32 = 8;

/// What a neighbour starts from.
pub(super) struct Stage<'a> {
    pub(super) site: &'a mut Site,
    pub(super) crew: &'a mut Crew,
    /// The node that leads the quiet client's partition. The neighbour loads that node.
    pub(super) node: &'a Endpoint,
    pub(super) plan: &'a Plan,
    pub(super) brokers: u32,
}

impl Stage<'_> {
    /// Creates the neighbour's topic. Returns it with its partitions on [`Stage::node`], which are at least one.
    pub(super) fn create_topic(&mut self, config: &BTreeMap<String, String>) -> io::Result<(Topology, Vec<u32>)> {
        let topology = self.site.create_topics(&[self.site.name("neighbour")], PARTITIONS.max(self.brokers), config)?;
        let is_near = |partition: &u32| leader(&topology, *partition).is_ok_and(|leader| leader.address == self.node.address);
        let near: Vec<u32> = (0..topology.partitions).filter(is_near).collect();
        if near.is_empty() {
            return Err(io::Error::other("the quiet client's node leads none of its partitions"));
        }
        Ok((topology, near))
    }
}

pub(super) fn leader(topology: &Topology, partition: u32) -> io::Result<Endpoint> {
    let node = topology.leader(partition).and_then(|index| topology.nodes.get(usize::from(index)));
    node.map(|node| Endpoint::of(node, topology)).ok_or_else(|| io::Error::other("a partition has no leader"))
}
