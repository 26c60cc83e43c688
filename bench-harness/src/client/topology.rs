//! `Topology`: the topics of a run and the leaders of their partitions. Replaced as a whole by changes; nodes keep their index.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use coreline_wire::TopicId;

use super::stream::Tls;
use super::versions::Versions;

/// A partition counted over all topics of the run: `topic * partitions + partition`.
pub type PartitionNumber = u32;

/// A topic of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicRef<'a> {
    /// By name, up to version 12 of Produce and Fetch.
    Name(&'a [u8]),
    /// By id, from version 13 on.
    Id(TopicId),
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its id.
    pub id: i32,
    /// Its address.
    pub address: SocketAddr,
}

/// Topics, partitions, leaders.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// Brokers; one that has left keeps its index.
    pub nodes: Vec<Node>,
    /// Names of the topics of this run.
    pub topics: Vec<String>,
    /// Their ids, in the same order; zero if the server has none.
    pub ids: Vec<TopicId>,
    /// Partitions of each topic; of the largest, if they differ.
    pub partitions: u32,
    /// Partitions of each topic where they may differ, otherwise empty. The numbers that a smaller topic leaves have no leader.
    pub counts: Vec<u32>,
    /// Index into `nodes` of each partition's leader.
    pub leaders: Vec<Option<u16>>,
    /// How often it was replaced in this run.
    pub changes: u64,
    /// API versions.
    pub versions: Versions,
    /// How the nodes are reached, if they have TLS or SASL.
    pub tls: Option<Tls>,
    /// The advertised host of each node, by its id.
    pub hosts: BTreeMap<i32, String>,
    /// The brokers whose advertised name did not resolve at the last look, with the error.
    pub unresolved: BTreeMap<i32, String>,
    /// The brokers that could not be reached at the set-up. They get no connection while they lead nothing.
    pub avoided: BTreeSet<i32>,
    /// Finds a topic among many. Without it they are searched one by one.
    pub index: Option<Arc<TopicIndex>>,
}

/// The place of each topic in `Topology::topics`.
#[derive(Debug)]
pub struct TopicIndex {
    by_name: BTreeMap<Vec<u8>, usize>,
    by_id: BTreeMap<[u8; 16], usize>,
}

impl TopicIndex {
    /// With no more topics than these, a search is faster.
    const FEW: usize = 32;

    /// `None` for a few topics.
    pub(crate) fn of(names: &[String], ids: &[TopicId]) -> Option<TopicIndex> {
        (names.len() > TopicIndex::FEW).then(|| TopicIndex {
            by_name: names.iter().map(|name| name.as_bytes().to_vec()).zip(0..).collect(),
            by_id: ids.iter().map(|id| id.0).zip(0..).collect(),
        })
    }

    fn find(&self, topic: TopicRef<'_>) -> Option<usize> {
        match topic {
            TopicRef::Name(name) => self.by_name.get(name).copied(),
            TopicRef::Id(id) => self.by_id.get(&id.0).copied(),
        }
    }
}

impl Topology {
    /// The topics of several streams, to list them and to count their leaders. Its partitions have no numbers.
    pub(crate) fn joined(all: &[Topology]) -> Topology {
        let mut joined = all.first().cloned().unwrap_or_default();
        if all.len() > 1 {
            (joined.topics, joined.counts) = all.iter().flat_map(Topology::counted_topics).unzip();
            (joined.ids, joined.index) = (Vec::new(), None);
        }
        for other in all.iter().skip(1) {
            let index = |leader: u16| joined.nodes.iter().position(|node| node.id == other.nodes[usize::from(leader)].id);
            let leaders: Vec<_> = other.leaders.iter().map(|leader| Some(index((*leader)?)? as u16)).collect();
            joined.leaders.extend(leaders);
        }
        joined
    }

    /// How one node is reached, if it has TLS or SASL.
    pub fn access(&self, node: &Node) -> Option<Tls> {
        self.tls.as_ref().map(|access| self.hosts.get(&node.id).map_or_else(|| access.clone(), |host| access.to(host)))
    }

    /// All partitions.
    pub fn count(&self) -> u32 {
        self.topics.len() as u32 * self.partitions
    }

    /// Partitions of a topic, by its index.
    pub fn partitions_of(&self, topic: usize) -> u32 {
        self.counts.get(topic).copied().unwrap_or(self.partitions)
    }

    /// Each topic with its number of partitions.
    pub(crate) fn counted_topics(&self) -> Vec<(String, u32)> {
        self.topics.iter().enumerate().map(|(index, topic)| (topic.clone(), self.partitions_of(index))).collect()
    }

    /// Whether a number stands for a partition.
    pub fn exists(&self, number: PartitionNumber) -> bool {
        self.counts.is_empty() || number % self.partitions < self.partitions_of(self.split(number).0)
    }

    /// Topic index and partition of a number.
    pub fn split(&self, number: PartitionNumber) -> (usize, i32) {
        ((number / self.partitions) as usize, (number % self.partitions) as i32)
    }

    /// The id of a topic by index; zero if the server has none.
    pub fn id(&self, topic: usize) -> TopicId {
        self.ids.get(topic).copied().unwrap_or_default()
    }

    /// The number of a partition of a topic, if it is one of this run's. `hint` is the index of the topic to check first.
    pub fn number(&self, topic: TopicRef<'_>, partition: i32, hint: usize) -> Option<PartitionNumber> {
        let partition = u32::try_from(partition).ok().filter(|p| *p < self.partitions)?;
        let is = |i: usize| match topic {
            TopicRef::Name(name) => self.topics.get(i).is_some_and(|t| t.as_bytes() == name),
            TopicRef::Id(id) => self.ids.get(i).is_some_and(|known| *known == id),
        };
        let index = match &self.index {
            _ if is(hint) => hint,
            Some(index) => index.find(topic)?,
            None => (0..self.topics.len()).find(|i| is(*i))?,
        };
        (partition < self.partitions_of(index)).then_some(index as u32 * self.partitions + partition)
    }

    /// How many partitions each node leads, by its id.
    pub(crate) fn led(&self) -> BTreeMap<i32, u32> {
        let mut led = vec![0; self.nodes.len()];
        self.leaders.iter().flatten().for_each(|index| led[usize::from(*index)] += 1);
        self.nodes.iter().map(|node| node.id).zip(led).collect()
    }

    /// The leader's index of a partition.
    pub fn leader(&self, number: PartitionNumber) -> Option<u16> {
        self.leaders.get(number as usize).copied().flatten()
    }
}
