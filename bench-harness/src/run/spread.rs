//! Creates the topic of a run whose scenario names no number of partitions, so that every node leads some.

use std::time::{Duration, Instant};

use coreline_health::latency::Scope;

use super::{Run, setup};
use crate::admin::Admin;
use crate::admin::samples::NOW;
use crate::client::topology::Topology;
use crate::error::BenchError;
use crate::interrupt;
use crate::scenario::Scenario;
use crate::target::contact;

/// Most partitions for each node, however many shards or disks it has.
const PER_NODE_MAX: usize = 64;
/// Time limit until all nodes that were started have joined their cluster.
const JOIN_WAIT: Duration = Duration::from_secs(120);

/// What gets a partition to lead, if the scenario leaves that open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Spread {
    /// There is one partition, so that two targets get the same load.
    Not,
    Nodes,
    /// Each node leads as many as it has shards or disks.
    Shards,
}

impl Run<'_> {
    /// Waits until the server lists all nodes that were started for it.
    pub(super) fn await_nodes(&self, admin: &mut Admin) -> Result<(), BenchError> {
        let (begun, wanted) = (Instant::now(), self.target.nodes());
        while wanted > 1 && self.count_nodes(admin)? < wanted {
            if begun.elapsed() > JOIN_WAIT {
                return Err(BenchError::target(self.target.name(), format!("not all of its {wanted} nodes have joined")));
            }
            interrupt::pause(interrupt::LOOK, self.flag)?;
        }
        Ok(())
    }

    fn count_nodes(&self, admin: &mut Admin) -> Result<usize, BenchError> {
        let topology = admin.leaders(&[], 1, &Topology::default());
        Ok(topology.map_err(|error| contact::failed(&self.target.bootstrap(), self.flag, error))?.nodes.len())
    }

    /// Creates the topics of each stream, and returns the scenario too if they have more partitions than it says.
    pub(super) fn create_topics(&mut self, admin: &mut Admin, spread: Spread) -> Result<(Vec<Topology>, Option<Scenario>), BenchError> {
        let reach = setup::Reach::of(admin, self.target, self.flag)?;
        self.found
            .notes
            .extend(reach.others.iter().map(|(node, why)| format!("node {node} is left out, because it cannot be reached: {why}")));
        let s = self.scenario;
        let (mut topologies, scenario) = if spread == Spread::Not || !s.stream().topic.may_spread || s.is_counted() || s.start_up.is_some()
        {
            ((0..s.streams.len()).map(|number| self.create(admin, s, number, &reach)).collect::<Result<_, _>>()?, None)
        } else {
            self.create_spread(admin, spread, &reach).map(|(topology, scenario)| (vec![topology], Some(scenario)))?
        };
        topologies.iter_mut().for_each(|topology: &mut Topology| topology.avoided = reach.others.keys().copied().collect());
        Ok((topologies, scenario))
    }

    fn create(&mut self, admin: &mut Admin, scenario: &Scenario, number: usize, reach: &setup::Reach) -> Result<Topology, BenchError> {
        let wanted = (&scenario.streams[number], if number == 0 { scenario.background.partitions } else { 0 });
        setup::create_topics(admin, wanted, reach, self.run_id, &mut self.found.topics, &self.target.bootstrap(), self.flag)
    }

    fn create_spread(&mut self, admin: &mut Admin, spread: Spread, reach: &setup::Reach) -> Result<(Topology, Scenario), BenchError> {
        let (name, s) = (self.target.bootstrap(), self.scenario);
        let per_node = if spread == Spread::Shards { shards_or_disks(admin).clamp(1, PER_NODE_MAX) } else { 1 };
        let mut s = s.spread_over((self.count_nodes(admin)?.saturating_sub(reach.others.len()).max(1) * per_node) as u32);
        let mut topology = self.create(admin, &s, 0, reach)?;
        // A drained node would not lead its partition, which would only double the load of another.
        let spared = admin.members().map(|members| members.spared).unwrap_or_default();
        let is_wanted = |node: &i32| !reach.others.contains_key(node) && !spared.drained.contains(node) && !spared.sick.contains(node);
        // A server that evens out all its topics may give some nodes nothing of this one.
        for (node, _) in topology.led().into_iter().filter(|(node, led)| *led == 0 && is_wanted(node)) {
            let topic = &topology.topics[0];
            match admin.layout(topic).and_then(|layout| admin.add_partition(topic, &layout, node)) {
                Ok(()) => s = s.spread_over(s.stream().topic.partitions + 1),
                Err(error) => self.found.notes.push(format!("node {node} got no partition to lead: {error}")),
            }
            topology = setup::await_leaders(admin, &topology.topics, &s.stream().topic, &name, self.flag)?;
        }
        Ok((topology, s))
    }
}

/// Of the node that is asked; 0 if it does not tell.
fn shards_or_disks(admin: &mut Admin) -> usize {
    let shards = admin.latency_samples(NOW, &Scope::default()).ok().flatten().map_or(0, |described| described.samples.shards.len());
    shards.max(admin.log_dirs().map_or(0, |dirs| dirs.len()))
}
