//! `Spread`: chooses nodes for replicas, so that racks, replicas and leaders are evenly used. Pure and without randomness.
//!
//! A topic is spread over the nodes first, and the load of other topics breaks ties: first on the shard that would own the replica, then
//! on the whole node. Otherwise a node that has just joined would get every partition of the next topics. The topic id breaks the
//! remaining ties, so that topics do not all start at the same node.
//!
//! | a node that is | gets a new partition | gets a copy, by repair, the balancer, a decommission or a coordinator's growth |
//! |---|---|---|
//! | down or drained | if no other is left | never |
//! | full, or without room by `room.rs` | if no other is left in a rack that is as free | never |
//! | cordoned or being decommissioned | never | never |
//!
//! The racks that `min.insync.racks` asks for come before all that: a partition without them could never take a record.

use std::sync::Arc;

use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};

use coreline_metadata::MetadataImage;
use coreline_metadata::placement::Layout;
use coreline_metadata::racks::RackRules;

use crate::room::{Budget, DiskChoice, Room};

/// The nodes that take new replicas, by id, with their load.
pub(super) struct Spread {
    nodes: Vec<Load>,
    /// Where ties are broken for the current topic.
    start: usize,
    room: Arc<Room>,
}

/// Why no node gets a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    NoNode,
    /// A node could take it if it had the room.
    NoRoom,
}

struct Load {
    id: BrokerId,
    rack: Option<Arc<str>>,
    active: bool,
    drained: bool,
    full: bool,
    budget: Budget,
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
    fn is_short(&self) -> (bool, bool) {
        (self.full, self.budget.is_short())
    }

    fn takes_copies(&self) -> bool {
        self.active && !self.drained && !self.cordoned
    }

    fn has_room(&self, bytes: u64, choice: DiskChoice) -> bool {
        !self.full && self.budget.fits(bytes, choice)
    }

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
    pub(super) fn of(image: &MetadataImage, room: &Arc<Room>) -> Spread {
        let staying = image.brokers().filter(|broker| !image.is_decommissioning(broker.id));
        let nodes = staying.map(|broker| Load {
            id: broker.id,
            rack: broker.rack.clone(),
            active: broker.is_active(),
            drained: image.is_drained(broker.id),
            full: image.is_full(broker.id),
            budget: room.budget(broker.id),
            cordoned: image.is_cordoned(broker.id),
            layout: image.layout(broker.id).unwrap_or(Layout::round_robin(1)),
            replicas: [0; 2],
            leaders: [0; 2],
            shards: vec![(0, 0); broker.node.as_ref().map_or(1, |node| node.shards.max(1).into())],
        });
        let mut spread = Spread { nodes: nodes.collect(), start: 0, room: Arc::clone(room) };
        if spread.nodes.len() > 1 {
            image.partitions().for_each(|(tp, partition)| spread.count(tp, partition.target(), 1..2));
        }
        for (tp, partition) in image.partitions().take_while(|_| room.has_replicas()) {
            for &id in partition.replicas.iter().chain(partition.planned.iter().filter(|id| !partition.replicas.contains(id))) {
                spread.find(id).into_iter().for_each(|at| spread.nodes[at].budget.take(room.to_come(tp, id)));
            }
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
    pub(super) fn partition(&mut self, tp: TopicPartition, factor: usize, rules: &RackRules) -> Option<Vec<BrokerId>> {
        let active = self.in_turn(self.start).filter(|node| node.active && (rules.min() == 1 || node.rack.is_some()));
        let leader = active.min_by_key(|node| {
            let load = (node.leaders[0], node.replicas[0], node.shards[node.shard(tp)].1, node.leaders[1]);
            (rules.rank(node.id), node.drained, node.is_short(), load)
        })?;
        let (mut replicas, round) = (vec![leader.id], leader.leaders[1]);
        while replicas.len() < factor {
            let (taken, lacks_rack) = (self.racks_of(&replicas), !rules.are_met_by(&replicas));
            let is_able = |node: &Load| !lacks_rack || node.rack.as_ref().is_some_and(|rack| !taken.contains(&rack));
            let Some(next) = self.best(tp, &replicas, self.start + round, is_able) else { break };
            replicas.push(next.id);
        }
        let is_active = |id: &BrokerId| self.find(*id).is_some_and(|at| self.nodes[at].active);
        replicas.sort_by_key(|id| !is_active(id));
        // The second replica leads after a failure: vary it, so that the partitions of a failed node go to all others.
        let followers = replicas[1..].iter().filter(|id| is_active(id)).count();
        replicas[1..=followers].sort_unstable();
        replicas[1..=followers].rotate_left(round % followers.max(1));
        self.count(tp, &replicas, 0..2);
        Some(replicas)
    }

    /// A node for a copy of an existing partition beside the replicas that stay. It is none of those that the partition has.
    pub(super) fn one_more(&mut self, tp: TopicPartition, staying: &[BrokerId], present: &[BrokerId]) -> Result<BrokerId, Obstacle> {
        let is_free = |node: &Load| node.takes_copies() && !present.contains(&node.id);
        self.best(tp, staying, self.start, is_free).ok_or(Obstacle::NoNode)?;
        let bytes = self.room.size_of(tp).ok_or(Obstacle::NoRoom)?;
        let has_room = |node: &Load| is_free(node) && node.has_room(bytes, DiskChoice::ByNode);
        let id = self.best(tp, staying, self.start, has_room).ok_or(Obstacle::NoRoom)?.id;
        let at = self.find(id).ok_or(Obstacle::NoNode)?;
        self.nodes[at].add(tp, false, 0..2);
        self.nodes[at].budget.take(bytes);
        Ok(id)
    }

    /// Whether the balancer may copy a partition to the nodes that it has chosen. The copies are counted if so.
    pub(super) fn admit(&mut self, tp: TopicPartition, present: &[BrokerId], target: &[BrokerId]) -> bool {
        let added: Option<Vec<usize>> = target.iter().filter(|id| !present.contains(id)).map(|id| self.find(*id)).collect();
        let (Some(added), Some(bytes)) = (added, self.room.size_of(tp)) else { return false };
        let is_able = |at: &usize| self.nodes[*at].takes_copies() && self.nodes[*at].has_room(bytes, DiskChoice::Named);
        if !added.iter().all(is_able) || self.pairs_in_a_rack(target) > self.pairs_in_a_rack(present) {
            return false;
        }
        added.into_iter().for_each(|at| self.nodes[at].budget.take(bytes));
        true
    }

    fn pairs_in_a_rack(&self, replicas: &[BrokerId]) -> usize {
        let racks = self.racks_of(replicas);
        racks.iter().enumerate().map(|(at, rack)| racks[..at].iter().filter(|other| *other == rack).count()).sum()
    }

    fn racks_of(&self, replicas: &[BrokerId]) -> Vec<&Arc<str>> {
        replicas.iter().filter_map(|id| self.nodes[self.find(*id)?].rack.as_ref()).collect()
    }

    fn best(&self, tp: TopicPartition, taken: &[BrokerId], start: usize, is_able: impl Fn(&Load) -> bool) -> Option<&Load> {
        let racks = self.racks_of(taken);
        let in_rack = |node: &Load| racks.iter().filter(|rack| Some(**rack) == node.rack.as_ref()).count();
        self.in_turn(start).filter(|node| !taken.contains(&node.id) && is_able(node)).min_by_key(|node| {
            (!node.active, node.drained, in_rack(node), node.is_short(), node.replicas[0], node.shards[node.shard(tp)].0, node.replicas[1])
        })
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
