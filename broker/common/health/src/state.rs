//! `State`: the nodes, partitions and reassignments of a cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};

use coreline_text::figures::count;

/// A topic and a partition of it.
pub type Partition = (String, i32);

/// A registered node.
#[derive(Clone, Debug, Default)]
pub struct Node {
    /// Its id.
    pub id: i32,
    /// Where clients reach it.
    pub address: String,
    /// Its rack.
    pub rack: Option<String>,
    /// It is down or starting.
    pub fenced: bool,
    /// Leaders are kept off it.
    pub drained: bool,
    /// It is being decommissioned.
    pub leaving: bool,
    /// Its disk takes no records.
    pub full: bool,
    /// All its data directories are in `cordoned.log.dirs`.
    pub cordoned: bool,
    /// As `TOPIC:PARTITION`.
    pub damaged: BTreeSet<String>,
}

impl Node {
    /// True if replicas may be moved to it.
    pub fn takes_replicas(&self) -> bool {
        !self.fenced && !self.leaving
    }
}

/// A partition.
#[derive(Clone, Debug, Default)]
pub struct Placed {
    /// Topic and number.
    pub name: Partition,
    /// Its topic is internal.
    pub internal: bool,
    /// Its leader.
    pub leader: Option<i32>,
    /// The replicas, without those that a reassignment adds.
    pub replicas: Vec<i32>,
    /// The ISR.
    pub in_sync: Vec<i32>,
    /// The replicas after its reassignment, if it has one.
    pub moving_to: Option<Vec<i32>>,
}

impl Placed {
    /// The replicas when no reassignment is left.
    pub fn target(&self) -> &[i32] {
        self.moving_to.as_deref().unwrap_or(&self.replicas)
    }

    /// True if the node has a replica or is getting one.
    pub fn is_on(&self, node: i32) -> bool {
        self.replicas.contains(&node) || self.target().contains(&node)
    }

    /// `TOPIC:PARTITION`, as commands accept it.
    pub fn label(&self) -> String {
        format!("{}:{}", self.name.0, self.name.1)
    }
}

/// A cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The controller.
    pub controller: Option<i32>,
    /// False for other implementations of the Kafka protocol.
    pub is_coreline: bool,
    /// Sorted by id.
    pub nodes: Vec<Node>,
    /// Sorted by name.
    pub partitions: Vec<Placed>,
    /// `leader.racks` of the topics that have it. It is read only for a plan.
    pub leader_racks: BTreeMap<String, Vec<String>>,
}

impl State {
    /// The node with this id.
    pub fn find(&self, id: i32) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// True if the node is registered and not fenced.
    pub fn is_live(&self, id: i32) -> bool {
        self.find(id).is_some_and(|node| !node.fenced)
    }

    /// The place of a node's rack in the `leader.racks` of a partition's topic. All other nodes share the last place.
    pub fn leader_rank(&self, partition: &Placed, id: i32) -> usize {
        let Some(racks) = self.leader_racks.get(&partition.name.0) else { return 0 };
        let rack = self.find(id).and_then(|node| node.rack.as_ref());
        racks.iter().position(|name| Some(name) == rack).unwrap_or(racks.len())
    }

    /// Live nodes from 1 in these racks, and the topic `t` with these replicas, all in sync; for tests.
    pub fn sample(racks: &[&str], replicas: &[&[i32]]) -> State {
        let node = |(id, rack): (i32, &&str)| Node { id, rack: Some(rack.to_string()).filter(|rack| !rack.is_empty()), ..Node::default() };
        let placed = |(index, on): (i32, &&[i32])| Placed {
            name: ("t".into(), index),
            leader: on.first().copied(),
            replicas: on.to_vec(),
            in_sync: on.to_vec(),
            ..Placed::default()
        };
        let (nodes, partitions) = ((1..).zip(racks).map(node).collect(), (0..).zip(replicas).map(placed).collect());
        State { controller: Some(1), is_coreline: true, nodes, partitions, leader_racks: BTreeMap::new() }
    }
}

/// The number of partitions, with the first few of them.
pub fn some_of(partitions: &[&Placed]) -> String {
    some_labelled(partitions, Placed::label)
}

/// The same with other labels.
pub(crate) fn some_labelled(partitions: &[&Placed], label: impl Fn(&Placed) -> String) -> String {
    let named: Vec<String> = partitions.iter().take(3).map(|p| label(p)).collect();
    let more = if partitions.len() > named.len() { ", ..." } else { "" };
    format!("{} ({}{more})", count(partitions.len(), "partition"), named.join(", "))
}
