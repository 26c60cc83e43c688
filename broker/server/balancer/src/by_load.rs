//! The search for steps that relieve a busy shard or a full disk. The cheapest kind of step that helps is taken.
//!
//! A step must lower the worse of its two ends by at least half of what it moves. So one hot partition is never passed around.

use super::cluster::Metadata;
use super::levels::{FULL_START, Mark, START_RATIO, STOP_RATIO};
use super::planner::{Ceiling, Planner, Stuck, Target, require};
use super::status::percent;
use super::step::{Obstacle, Obstacles};
use super::watch::Subject;

/// A replica with less than this share of the average one beside it is not worth a move.
const WORTHWHILE_SHARE: f64 = 0.25;
/// A shard whose replicas explain less than this share of its time, or a disk of its size, gains nothing by losing them.
const EXPLAINED_SHARE_MIN: f64 = 0.02;
/// Measurements that differ by less than this share count as equal.
const NOISE_SHARE: f64 = 0.06;
/// A copy costs as much as this many bytes, however small the log is.
const COPY_OVERHEAD_BYTES: f64 = 1e6;

impl<M: Metadata> Planner<'_, M> {
    /// Moves leads off a shard, then replicas to other shards of its node. Replicas are copied only in a round without such steps.
    pub(super) fn relieve_shard(&mut self, shard: usize) -> Option<Stuck> {
        let (subject, finding) = (Subject::Shard(shard), self.describe_shard(shard));
        let on_shard = &self.forecast.on_shard[shard];
        let explained: f64 = on_shard.iter().map(|at| self.forecast.replicas[*at].busy).sum();
        let least = WORTHWHILE_SHARE * explained / on_shard.len().max(1) as f64;
        let is_open = |planner: &Self| planner.forecast.levels.shard_mark(shard) != Mark::Within;
        let (mut obstacles, before) = (Obstacles::default(), self.batch.steps.len());
        if obstacles.pass(require(explained >= EXPLAINED_SHARE_MIN, Obstacle::OtherWork)).is_some() {
            // If a lead weighs more than its estimate, the forecast would send all of them away. So one round moves no larger share of the
            // shard's work than the share of its time that is above the mean, and the next round measures again.
            let levels = &self.forecast.levels;
            let mut allowance = explained * (1.0 - levels.busy_mean / levels.shards[shard].busy);
            while allowance > 0.0
                && is_open(self)
                && let Some((from, to)) = self.find_lead(shard, least, &mut obstacles)
            {
                allowance -= self.forecast.replicas[from].busy;
                self.move_lead(subject, from, to, finding.clone());
            }
            while allowance > 0.0
                && is_open(self)
                && !obstacles.has(Obstacle::Turn)
                && let Some((at, target)) = self.find_shard(shard, least, &mut obstacles)
            {
                allowance -= self.forecast.replicas[at].busy;
                self.move_shard(subject, at, target, finding.clone());
            }
            let may_copy = self.batch.steps.len() == before && !obstacles.has(Obstacle::Turn);
            while may_copy
                && is_open(self)
                && let Some((at, target)) = self.find_busy_replica(shard, least, &mut obstacles)
            {
                self.move_replica(subject, at, target, finding.clone());
            }
        }
        let busiest = self.forecast.on_shard[shard].iter().map(|at| &self.forecast.replicas[*at]).max_by(|a, b| a.busy.total_cmp(&b.busy));
        let hot = busiest.filter(|replica| replica.busy > self.forecast.levels.shards[shard].busy / 3.0);
        let hot = hot.map(|replica| (self.forecast.rows[replica.row].assignment.id, replica.busy));
        is_open(self).then_some(Stuck { subject, finding, obstacles, hot })
    }

    fn describe_shard(&self, shard: usize) -> String {
        let levels = &self.forecast.levels;
        let level = levels.shards[shard];
        let (node, busy, mean) = (self.metadata.members()[level.node].id, percent(level.busy), percent(levels.busy_mean));
        format!("shard {} of node {node} is {busy} busy, the mean is {mean}", level.number)
    }

    /// The ceiling under which a shard can take `busy` from this one.
    fn ceiling_below(&self, shard: usize, busy: f64) -> Ceiling {
        let ceiling = self.ceiling_for_load();
        let source = self.forecast.levels.shards[shard].busy;
        Ceiling { busy: ceiling.busy.min(source - (busy / 2.0).max(NOISE_SHARE * source)), ..ceiling }
    }

    /// The leader on this shard and its follower whose exchange evens out the most.
    fn find_lead(&self, shard: usize, least: f64, obstacles: &mut Obstacles) -> Option<(usize, usize)> {
        let (replicas, shards) = (&self.forecast.replicas, &self.forecast.levels.shards);
        obstacles.pass(self.check_lead_turn(shards[shard].node))?;
        let mut best: Option<(f64, usize, usize)> = None;
        for &from in self.forecast.on_shard[shard].iter().filter(|at| replicas[**at].busy >= least && self.is_first(**at)) {
            let row = replicas[from].row;
            if obstacles.pass(self.check_row(row)).is_none() {
                continue;
            }
            for to in self.forecast.rows[row].replicas.clone().skip(1) {
                let moved = replicas[from].busy - replicas[to].busy;
                if moved < least || obstacles.pass(self.check_lead(from, to, self.ceiling_below(shard, moved))).is_none() {
                    continue;
                }
                // Half of what the sum of the squared loads falls by.
                let gain = moved * (shards[shard].busy - shards[replicas[to].shard].busy - moved);
                if best.is_none_or(|(most, ..)| gain > most) {
                    best = Some((gain, from, to));
                }
            }
        }
        best.map(|(_, from, to)| (from, to))
    }

    /// The idlest other shard of this one's node, and the replica whose move there evens out the most.
    fn find_shard(&self, shard: usize, least: f64, obstacles: &mut Obstacles) -> Option<(usize, usize)> {
        let (replicas, shards) = (&self.forecast.replicas, &self.forecast.levels.shards);
        let node = shards[shard].node;
        let takes_replicas = |other: &usize| *other != shard && self.reports[node].shards[shards[*other].number].carries_data;
        let others = self.forecast.levels.shards_of[node].clone().filter(takes_replicas);
        let target = others.min_by(|a, b| shards[*a].busy.total_cmp(&shards[*b].busy))?;
        let may_move = |at: &usize| {
            let (replica, row) = (&replicas[*at], &self.forecast.rows[replicas[*at].row]);
            let check = || {
                self.check_row(replica.row)?;
                self.check_time(target, replica.busy, self.ceiling_below(shard, replica.busy))?;
                self.check_shard_turn(node)
            };
            replica.busy >= least && self.metadata.may_change_shard(node, row.assignment.id) && obstacles.pass(check()).is_some()
        };
        let gain = |at: usize| replicas[at].busy * (shards[shard].busy - shards[target].busy - replicas[at].busy);
        self.forecast.on_shard[shard].iter().copied().filter(may_move).max_by(|a, b| gain(*a).total_cmp(&gain(*b))).map(|at| (at, target))
    }

    /// The replica on this shard that takes the most load away for its bytes, with the idlest shard that can take it.
    fn find_busy_replica(&self, shard: usize, least: f64, obstacles: &mut Obstacles) -> Option<(usize, Target)> {
        let (replicas, levels) = (&self.forecast.replicas, &self.forecast.levels);
        obstacles.pass(self.check_copy_turn(levels.shards[shard].node))?;
        let excess = levels.shards[shard].busy - levels.busy_mean;
        let price = |at: usize| (replicas[at].size_bytes as f64 + COPY_OVERHEAD_BYTES) / replicas[at].busy.min(excess);
        let worthwhile = self.forecast.on_shard[shard].iter().copied().filter(|at| replicas[*at].busy >= least);
        self.movable(worthwhile, price, obstacles).into_iter().find_map(|at| {
            let ceiling = self.ceiling_below(shard, replicas[at].busy);
            let targets = self.other_nodes(at).filter_map(|node| obstacles.pass(self.check_copy(at, node, ceiling)));
            Some((at, targets.min_by(|a, b| levels.shards[a.shard].busy.total_cmp(&levels.shards[b.shard].busy))?))
        })
    }

    /// Those of the replicas that may move, the cheapest first.
    fn movable(&self, replicas: impl Iterator<Item = usize>, price: impl Fn(usize) -> f64, obstacles: &mut Obstacles) -> Vec<usize> {
        let mut all: Vec<usize> = replicas.filter(|at| obstacles.pass(self.check_row(self.forecast.replicas[*at].row)).is_some()).collect();
        all.sort_by(|a, b| price(*a).total_cmp(&price(*b)));
        all
    }

    /// Moves logs off a disk: to the other disks of its node, and to other nodes if those do not help.
    pub(super) fn relieve_disk(&mut self, disk: usize) -> Option<Stuck> {
        let (subject, finding) = (Subject::Disk(disk), self.describe_disk(disk));
        let on_disk = &self.forecast.on_disk[disk];
        let explained: f64 = on_disk.iter().map(|at| self.forecast.replicas[*at].size_bytes as f64).sum();
        let least = WORTHWHILE_SHARE * explained / on_disk.len().max(1) as f64;
        let level = self.forecast.levels.disks[disk];
        let is_open = |planner: &Self| planner.forecast.levels.disk_mark(disk) != Mark::Within;
        let mut obstacles = Obstacles::default();
        if obstacles.pass(require(explained >= EXPLAINED_SHARE_MIN * level.total_bytes, Obstacle::OtherFiles)).is_some() {
            while is_open(self) && obstacles.pass(self.check_copy_turn(level.node)).is_some() {
                if let Some((at, target)) = self.find_log(disk, least, &mut obstacles) {
                    self.move_log(subject, at, target, finding.clone());
                } else if let Some((at, target)) = self.find_large_replica(disk, least, &mut obstacles) {
                    self.move_replica(subject, at, target, finding.clone());
                } else {
                    break;
                }
            }
        }
        is_open(self).then_some(Stuck { subject, finding, obstacles, hot: None })
    }

    fn describe_disk(&self, disk: usize) -> String {
        let levels = &self.forecast.levels;
        let (full, mean) = (percent(levels.disks[disk].fullness()), percent(levels.disk_mean(disk)));
        format!("the disk of {} is {full} full, the mean is {mean}", self.place(disk))
    }

    /// The replicas that may leave a disk which is more than a tenth above `mean`. The one that comes closest to that mark is first.
    fn closest_to_excess(&self, disk: usize, mean: f64, least: f64, obstacles: &mut Obstacles) -> Vec<usize> {
        let level = &self.forecast.levels.disks[disk];
        let excess = level.used_bytes - STOP_RATIO * mean * level.total_bytes;
        let size = |at: usize| self.forecast.replicas[at].size_bytes as f64;
        let worthwhile = self.forecast.on_disk[disk].iter().copied().filter(|at| excess > 0.0 && size(*at) >= least);
        self.movable(worthwhile, |at| (size(at) - excess).abs(), obstacles)
    }

    /// `ceiling`, lowered so that a disk which takes this replica stays below the one that gives it.
    fn ceiling_below_disk(&self, disk: usize, at: usize, ceiling: Ceiling) -> Ceiling {
        let halfway = self.forecast.levels.disks[disk].with(-(self.forecast.replicas[at].size_bytes as f64) / 2.0);
        Ceiling { full: ceiling.full.min(halfway), ..ceiling }
    }

    fn find_log(&self, disk: usize, least: f64, obstacles: &mut Obstacles) -> Option<(usize, usize)> {
        let levels = &self.forecast.levels;
        let node = levels.disks[disk].node;
        let target = levels.emptiest(node).filter(|target| *target != disk)?;
        // The target has to stay below its own start mark, which the lower of the two means sets.
        let ceiling = Ceiling { full: FULL_START.max(START_RATIO * levels.disk_mean(disk)), ..self.ceiling_for_load() };
        let candidates = self.closest_to_excess(disk, levels.node_mean(node), least, obstacles);
        let fits = |at: usize| self.check_room(target, self.forecast.replicas[at].size_bytes, self.ceiling_below_disk(disk, at, ceiling));
        candidates.into_iter().find(|at| obstacles.pass(fits(*at)).is_some()).map(|at| (at, target))
    }

    fn find_large_replica(&self, disk: usize, least: f64, obstacles: &mut Obstacles) -> Option<(usize, Target)> {
        let levels = &self.forecast.levels;
        self.closest_to_excess(disk, levels.full_mean, least, obstacles).into_iter().find_map(|at| {
            let ceiling = self.ceiling_below_disk(disk, at, self.ceiling_for_load());
            let targets = self.other_nodes(at).filter_map(|node| obstacles.pass(self.check_copy(at, node, ceiling)));
            Some((at, targets.min_by(|a, b| levels.disks[a.disk].fullness().total_cmp(&levels.disks[b.disk].fullness()))?))
        })
    }
}
