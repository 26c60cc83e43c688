//! `Spread`: chooses nodes for replicas, so that racks, replicas and leaders are evenly used. Pure and without randomness.
//!
//! A topic is spread over the nodes first, and the load of other topics breaks ties: first on the shard that would own the replica, then
//! on the whole node. Otherwise a node that has just joined would get every partition of the next topics. The topic id breaks the
//! remaining ties, so that topics do not all start at the same node.

use std::sync::Arc;

use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};

use coreline_metadata::MetadataImage;
use coreline_metadata::placement::Layout;

/// The nodes that take new replicas, by id, with their load.
pub(super) struct Spread {
    nodes: Vec<Load>,
    /// Where ties are broken for the current topic.
    start: usize,
}

struct Load {
    id: BrokerId,
    rack: Option<Arc<str>>,
    active: bool,
    full: bool,
    /// All its directories are cordoned, so it is never chosen.
    cordoned: bool,
    layout: Layout,
    /// Replicas of the current topic, and of all topics.
    replicas: [usize; 2],
    /// Partitions that prefer it as leader, of the current topic and of all topics.
    leaders: [usize; 2],
    /// Replicas and leaders of all topics on each of its shards.
    shards: Vec<(usize, usize)>,
}

impl Load {
    fn shard(&self, tp: TopicPartition) -> usize {
        self.layout.owner(tp).index()
    }

    fn add(&mut self, tp: TopicPartition, leads: bool, levels: std::ops::Range<usize>) {
        if levels.contains(&1) {
            let shard = self.shard(tp);
            self.shards[shard].0 += 1;
            self.shards[shard].1 += usize::from(leads);
        }
        for level in levels {
            self.replicas[level] += 1;
            self.leaders[level] += usize::from(leads);
        }
    }
}

impl Spread {
    /// Counts the load of all nodes that are not being decommissioned.
    pub(super) fn of(image: &MetadataImage) -> Spread {
        let staying = image.brokers().filter(|broker| !image.is_decommissioning(broker.id));
        let nodes = staying.map(|broker| Load {
            id: broker.id,
            rack: broker.rack.clone(),
            active: broker.is_active(),
            full: image.is_full(broker.id),
            cordoned: image.is_cordoned(broker.id),
            layout: image.layout(broker.id).unwrap_or(Layout::round_robin(1)),
            replicas: [0; 2],
            leaders: [0; 2],
            shards: vec![(0, 0); broker.node.as_ref().map_or(1, |node| node.shards.max(1).into())],
        });
        let mut spread = Spread { nodes: nodes.collect(), start: 0 };
        if spread.nodes.len() > 1 {
            image.partitions().for_each(|(tp, partition)| spread.count(tp, partition.target(), 1..2));
        }
        spread
    }

    /// Number of nodes, including fenced ones.
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Number of those that take no new replicas.
    pub(super) fn cordoned(&self) -> usize {
        self.nodes.iter().filter(|node| node.cordoned).count()
    }

    /// Turns to a topic, which may be new.
    pub(super) fn begin(&mut self, image: &MetadataImage, topic: TopicId) {
        self.start = usize::from(u16::from_le_bytes([topic.0[0], topic.0[1]]));
        self.nodes.iter_mut().for_each(|node| (node.replicas[0], node.leaders[0]) = (0, 0));
        if let Some(topic) = image.topic(topic).filter(|_| self.nodes.len() > 1) {
            for (partition, state) in (0..).zip(&topic.partitions) {
                self.count(TopicPartition { topic: topic.id, partition }, state.target(), 0..1);
            }
        }
    }

    /// The replicas of a new partition, at most one per node. Fenced nodes come last. Returns `None` if no node is active.
    pub(super) fn partition(&mut self, tp: TopicPartition, factor: usize) -> Option<Vec<BrokerId>> {
        let active = self.in_turn(self.start).filter(|node| node.active);
        let leader =
            active.min_by_key(|node| (node.full, node.leaders[0], node.replicas[0], node.shards[node.shard(tp)].1, node.leaders[1]))?;
        let (mut replicas, round) = (vec![leader.id], leader.leaders[1]);
        while replicas.len() < factor
            && let Some(next) = self.best(tp, &replicas, self.start + round, |_| true)
        {
            replicas.push(next.id);
        }
        // The second replica leads after a failure: vary it, so that the partitions of a failed node go to all others.
        let followers = replicas[1..].iter().filter(|id| self.find(**id).is_some_and(|at| self.nodes[at].active)).count();
        replicas[1..=followers].sort_unstable();
        replicas[1..=followers].rotate_left(round % followers.max(1));
        self.count(tp, &replicas, 0..2);
        Some(replicas)
    }

    /// An active node for one more replica of an existing partition.
    pub(super) fn one_more(&mut self, tp: TopicPartition, replicas: &[BrokerId]) -> Option<BrokerId> {
        self.one_more_of(tp, replicas, |_| true)
    }

    /// The same among the nodes that pass a test.
    pub(super) fn one_more_of(
        &mut self,
        tp: TopicPartition,
        replicas: &[BrokerId],
        is_able: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        let id = self.best(tp, replicas, self.start, is_able).filter(|node| node.active)?.id;
        let at = self.find(id)?;
        self.nodes[at].add(tp, false, 0..2);
        Some(id)
    }

    fn best(&self, tp: TopicPartition, taken: &[BrokerId], start: usize, is_able: impl Fn(BrokerId) -> bool) -> Option<&Load> {
        let racks: Vec<&Arc<str>> = taken.iter().filter_map(|id| self.nodes[self.find(*id)?].rack.as_ref()).collect();
        let in_rack = |node: &Load| racks.iter().filter(|rack| Some(**rack) == node.rack.as_ref()).count();
        self.in_turn(start)
            .filter(|node| !taken.contains(&node.id) && is_able(node.id))
            .min_by_key(|node| (!node.active, in_rack(node), node.full, node.replicas[0], node.shards[node.shard(tp)].0, node.replicas[1]))
    }

    fn in_turn(&self, start: usize) -> impl Iterator<Item = &Load> {
        let (before, from) = self.nodes.split_at(start % self.nodes.len().max(1));
        from.iter().chain(before).filter(|node| !node.cordoned)
    }

    fn find(&self, id: BrokerId) -> Option<usize> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }

    fn count(&mut self, tp: TopicPartition, replicas: &[BrokerId], levels: std::ops::Range<usize>) {
        for (place, id) in replicas.iter().enumerate() {
            let Some(at) = self.find(*id) else { continue };
            self.nodes[at].add(tp, place == 0, levels.clone());
        }
    }
}
