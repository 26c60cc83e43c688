//! `Forecast`: the load of every shard, disk and replica once the running moves, and those planned so far, are done.
//!
//! A plan that saw only the present would send every round's replicas to the same empty node.

use std::collections::BTreeMap;
use std::ops::Range;

use coreline_wire::{TopicId, TopicPartition};

use super::cluster::{Assignment, Metadata, index_of};
use super::levels::Levels;
use super::report::{LoadReport, REQUEST_WORK};
use super::step::Obstacle;

/// No request takes a shard longer than this. So a shard that is busy with something else does not blame its idle partitions.
const REQUEST_US_MAX: f64 = 10_000.0;

/// A partition.
pub(super) struct Row<'a> {
    pub(super) assignment: Assignment<'a>,
    /// Its topic, counted from 0.
    pub(super) topic: usize,
    /// Its part of [`Forecast::replicas`].
    pub(super) replicas: Range<usize>,
    /// Why it must stay as it is.
    pub(super) obstacle: Option<Obstacle>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Replica {
    pub(super) row: usize,
    pub(super) node: usize,
    pub(super) shard: usize,
    /// `None` if its node has not reported it.
    pub(super) disk: Option<usize>,
    pub(super) size_bytes: u64,
    /// Its share of its shard's time.
    pub(super) busy: f64,
    work: u64,
}

/// Nodes, shards, disks, rows and replicas are named by their indexes.
pub(super) struct Forecast<'a> {
    pub(super) levels: Levels,
    pub(super) rows: Vec<Row<'a>>,
    pub(super) replicas: Vec<Replica>,
    /// The rows of each topic.
    topics: BTreeMap<TopicId, Range<usize>>,
    /// The replicas of each shard and of each disk, as reported.
    pub(super) on_shard: Vec<Vec<usize>>,
    pub(super) on_disk: Vec<Vec<usize>>,
    /// The rows of which each node will have a replica, and those that will prefer it as leader.
    pub(super) held: Vec<Vec<usize>>,
    pub(super) led: Vec<Vec<usize>>,
    /// The copies and the changes of leader that each node takes part in.
    pub(super) copies: Vec<usize>,
    pub(super) lead_changes: Vec<usize>,
    /// The moves between the shards of each node.
    pub(super) shard_changes: Vec<usize>,
}

impl<'a> Forecast<'a> {
    /// `levels` are those between the two reports of each node.
    pub(super) fn new(metadata: &'a impl Metadata, levels: Levels, before: &[LoadReport], after: &[LoadReport]) -> Forecast<'a> {
        let nodes = metadata.members().len();
        let mut forecast = Forecast {
            rows: Vec::new(),
            replicas: Vec::new(),
            topics: BTreeMap::new(),
            on_shard: vec![Vec::new(); levels.shards.len()],
            on_disk: vec![Vec::new(); levels.disks.len()],
            held: vec![Vec::new(); nodes],
            led: vec![Vec::new(); nodes],
            copies: vec![0; nodes],
            lead_changes: vec![0; nodes],
            shard_changes: vec![0; nodes],
            levels,
        };
        metadata.assignments().for_each(|assignment| forecast.add_row(metadata, assignment));
        for (node, (before, after)) in before.iter().zip(after).enumerate() {
            forecast.add_reports(node, before, after);
        }
        (0..forecast.on_shard.len()).for_each(|shard| forecast.divide_time(shard));
        for row in 0..forecast.rows.len() {
            if forecast.rows[row].assignment.is_moving {
                forecast.finish_reassignment(metadata, row);
            }
            if forecast.replicas[forecast.rows[row].replicas.clone()].iter().any(|replica| replica.disk.is_none()) {
                forecast.hold(row, Obstacle::Unsettled);
            }
        }
        forecast
    }

    fn add_row(&mut self, metadata: &impl Metadata, assignment: Assignment<'a>) {
        let (members, row, first) = (metadata.members(), self.rows.len(), self.replicas.len());
        self.topics.entry(assignment.id.topic).or_insert(row..row).end += 1;
        for node in assignment.replicas.iter().filter_map(|id| index_of(members, *id)) {
            let shard = self.shard_for(metadata, node, assignment.id);
            self.replicas.push(Replica { row, node, shard, disk: None, size_bytes: 0, busy: 0.0, work: 0 });
        }
        for (place, node) in assignment.target.iter().filter_map(|id| index_of(members, *id)).enumerate() {
            self.held[node].push(row);
            self.led[node].extend((place == 0).then_some(row));
        }
        let is_whole = assignment.isr.len() == assignment.replicas.len() && assignment.isr.contains(&assignment.leader);
        let obstacle = match assignment {
            Assignment { is_pinned: true, .. } => Some(Obstacle::Pinned),
            Assignment { is_moving, .. } => (is_moving || !is_whole).then_some(Obstacle::Unsettled),
        };
        self.rows.push(Row { assignment, topic: self.topics.len() - 1, replicas: first..self.replicas.len(), obstacle });
    }

    fn add_reports(&mut self, node: usize, before: &LoadReport, after: &LoadReport) {
        let first_disk = self.levels.disks_of[node].start;
        for load in after.replicas() {
            let Some(at) = self.row_of(load.partition).and_then(|row| self.replica_on(row, node)) else { continue };
            let disk = first_disk + load.disk;
            self.replicas[at] = Replica { disk: Some(disk), size_bytes: load.size_bytes, work: load.work, ..self.replicas[at] };
            let Replica { row, shard, .. } = self.replicas[at];
            self.on_shard[shard].push(at);
            self.on_disk[disk].push(at);
            if load.is_placed {
                self.hold(row, Obstacle::Pinned);
            }
            if let Some(target) = load.moving_to {
                // What has arrived already counts twice, which errs towards more room.
                self.shift_bytes(Some(disk), Some(first_disk + target), load.size_bytes);
                self.copies[node] += 1;
                self.hold(row, Obstacle::Unsettled);
            }
        }
        for load in before.replicas() {
            let Some(at) = self.row_of(load.partition).and_then(|row| self.replica_on(row, node)) else { continue };
            // A replica that was opened again has counted from 0.
            let work = &mut self.replicas[at].work;
            *work = work.checked_sub(load.work).unwrap_or(*work);
        }
    }

    /// Divides a shard's time among its replicas by their work.
    fn divide_time(&mut self, shard: usize) {
        let level = self.levels.shards[shard];
        let work: f64 = self.on_shard[shard].iter().map(|at| self.replicas[*at].work as f64).sum();
        let busy_per_work = (level.busy / work.max(1.0)).min(REQUEST_US_MAX / REQUEST_WORK as f64 / level.span_us as f64);
        for at in &self.on_shard[shard] {
            self.replicas[*at].busy = self.replicas[*at].work as f64 * busy_per_work;
        }
    }

    /// Counts a reassignment as done, whoever has started it.
    fn finish_reassignment(&mut self, metadata: &impl Metadata, row: usize) {
        let (members, assignment) = (metadata.members(), self.rows[row].assignment);
        let present = self.replicas[self.rows[row].replicas.clone()].to_vec();
        let size_bytes = present.iter().map(|replica| replica.size_bytes).max().unwrap_or(0);
        let mut leaving = present.iter().filter(|replica| !assignment.target.contains(&members[replica.node].id));
        let coming = assignment.target.iter().filter(|id| assignment.adding.contains(id) || !assignment.replicas.contains(id));
        for node in coming.filter_map(|id| index_of(members, *id)) {
            let arrived = present.iter().find(|replica| replica.node == node);
            let disk = arrived.and_then(|replica| replica.disk).or(self.levels.emptiest(node));
            self.shift_bytes(None, disk, size_bytes - arrived.map_or(0, |replica| replica.size_bytes));
            let replaced = leaving.next();
            if let Some(old) = replaced {
                self.shift_bytes(old.disk, None, old.size_bytes);
                self.shift_busy(old.shard, self.shard_for(metadata, node, assignment.id), old.busy);
            }
            self.count_copy([Some(node), replaced.map(|old| old.node), index_of(members, assignment.leader)]);
        }
        leaving.for_each(|old| self.shift_bytes(old.disk, None, old.size_bytes));
    }

    /// Counts a change of leader between two replicas of a partition as done.
    pub(super) fn shift_lead(&mut self, from: usize, to: usize) {
        let (from, to) = (self.replicas[from], self.replicas[to]);
        self.shift_busy(from.shard, to.shard, (from.busy - to.busy).max(0.0));
        self.lead_changes[from.node] += 1;
        self.lead_changes[to.node] += 1;
    }

    pub(super) fn shift_busy(&mut self, from: usize, to: usize, busy: f64) {
        self.levels.shards[from].busy -= busy;
        self.levels.shards[to].busy += busy;
    }

    pub(super) fn shift_bytes(&mut self, from: Option<usize>, to: Option<usize>, bytes: u64) {
        from.into_iter().for_each(|disk| self.levels.disks[disk].used_bytes -= bytes as f64);
        to.into_iter().for_each(|disk| self.levels.disks[disk].used_bytes += bytes as f64);
    }

    /// Counts one copy for each of these nodes, also if it is named twice.
    pub(super) fn count_copy(&mut self, nodes: [Option<usize>; 3]) {
        for (place, node) in nodes.iter().enumerate() {
            if let Some(node) = node.filter(|_| !nodes[..place].contains(node)) {
                self.copies[node] += 1;
            }
        }
    }

    /// Keeps a partition where it is. The first reason stays.
    pub(super) fn hold(&mut self, row: usize, obstacle: Obstacle) {
        self.rows[row].obstacle.get_or_insert(obstacle);
    }

    pub(super) fn topic_count(&self) -> usize {
        self.topics.len()
    }

    pub(super) fn row_of(&self, partition: TopicPartition) -> Option<usize> {
        self.topics.get(&partition.topic)?.clone().nth(usize::try_from(partition.partition).ok()?)
    }

    pub(super) fn replica_on(&self, row: usize, node: usize) -> Option<usize> {
        self.rows[row].replicas.clone().find(|at| self.replicas[*at].node == node)
    }

    /// The shard that a partition has on a node, or would get.
    pub(super) fn shard_for(&self, metadata: &impl Metadata, node: usize, partition: TopicPartition) -> usize {
        let shards = &self.levels.shards_of[node];
        shards.start + metadata.shard_of(node, partition).min(shards.len() - 1)
    }
}
