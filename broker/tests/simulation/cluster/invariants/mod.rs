//! `Watch`: looks into a node after each turn of one of its tasks, and panics if something that must always hold does not.
//!
//! `images.rs` has the rules for the metadata, `logs.rs` those for the replicas of a partition, `votes.rs` those for the quorum.

mod images;
mod logs;
mod votes;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use coreline_broker::start::simulated::SimulatedBroker;
use coreline_dataplane::partition::Partition;
use coreline_dataplane::runtime::simulation::Node;
use coreline_metadata::MetadataImage;
use coreline_storage::io::SimDisk;
use coreline_wire::TopicPartition;

use super::load::Load;
use super::moments::Moment;
use super::nodes::Nodes;
use images::Images;
use logs::{Logs, Look};
use votes::Votes;
pub(super) use votes::check_vote_on_disk;

/// What was last seen of a running node.
#[derive(Default)]
struct View {
    life: u64,
    /// For each core its image and its number of partitions.
    cores: Vec<(Arc<MetadataImage>, usize)>,
    replicas: Vec<(Rc<Partition<SimDisk>>, Option<Look>)>,
}

pub(super) struct Watch {
    nodes: Nodes,
    views: Vec<View>,
    images: Images,
    votes: Votes,
    partitions: BTreeMap<TopicPartition, Logs>,
    checks_owners: bool,
}

impl Watch {
    pub(super) fn new(nodes: &Nodes, weak: &Arc<Load>) -> Watch {
        let (views, images) = (nodes.all().map(|_| View::default()).collect(), Images::new(nodes, weak));
        Watch { nodes: nodes.clone(), views, images, votes: Votes::new(nodes), partitions: BTreeMap::new(), checks_owners: false }
    }

    /// Also checks that no log has two owners.
    pub(super) fn with_owners(self) -> Watch {
        Watch { checks_owners: true, ..self }
    }

    pub(super) fn look(&mut self, number: Node) {
        let Some(node) = (number as usize).checked_sub(1) else { return };
        let Some(broker) = self.nodes.broker(node) else { return };
        if self.views[node].life != self.nodes.life(node) {
            self.views[node] = View { life: self.nodes.life(node), ..View::default() };
        }
        self.votes.look(node, &broker, self.images.newest().map_or(0, |image| image.position.index));
        for &id in self.partitions.keys().filter(|_| self.checks_owners) {
            let owners = broker.cores().filter(|core| core.partitions.stores().each().any(|(_, store)| store.log(id).is_some())).count();
            assert!(owners <= 1, "n{number}: the log of {id} is open on {owners} shards");
        }
        let mut known = self.views[node].cores.iter();
        let is_known = broker.cores().all(|core| {
            known.next().is_some_and(|(image, count)| *count == core.partitions.len() && Arc::ptr_eq(image, &core.partitions.image()))
        });
        if !is_known || self.views[node].replicas.iter().any(|(partition, _)| partition.high_watermark.is_closed()) {
            self.look_at_cores(node, &broker);
        }
        for (partition, before) in &mut self.views[node].replicas {
            let look = Look::at(partition);
            if *before != Some(look)
                && let Some(logs) = self.partitions.get_mut(&partition.id)
            {
                logs.replica_changed(&self.nodes, node, partition, look);
                *before = Some(look);
            }
        }
    }

    fn look_at_cores(&mut self, node: usize, broker: &SimulatedBroker) {
        let view = &mut self.views[node];
        if view.cores.is_empty() {
            self.nodes.moments().note(Moment::Opened, node);
        }
        let before = std::mem::take(&mut view.cores);
        for core in broker.cores() {
            let image = core.partitions.image();
            if !before.iter().chain(&view.cores).any(|(known, _)| Arc::ptr_eq(known, &image)) && self.images.check(&image) {
                self.partitions.retain(|id, _| image.partition(*id).is_some());
                for (id, partition) in image.partitions() {
                    let name = || format!("{}-{}", image.topic_name(id.topic).unwrap(), id.partition);
                    self.partitions.entry(id).or_insert_with(|| Logs::new(name(), partition)).metadata_changed(&self.nodes, partition);
                }
            }
            view.cores.push((image, core.partitions.len()));
        }
        let mut before = std::mem::take(&mut view.replicas);
        for partition in broker.cores().flat_map(|core| core.partitions.all()) {
            let known = before.iter().position(|(known, _)| Rc::ptr_eq(known, &partition));
            view.replicas.push(known.map_or((partition, None), |at| before.swap_remove(at)));
        }
        for (partition, _) in before {
            self.partitions.get_mut(&partition.id).into_iter().for_each(|logs| logs.replica_removed(node));
        }
    }
}
