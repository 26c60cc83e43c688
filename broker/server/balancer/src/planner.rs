//! `Planner`: the steps of one round. It has the checks that every step passes; `by_load` and `by_count` search for the steps.
//!
//! Load goes before counts. A step for load may make the counts uneven, but a step for counts leaves its target below the stop marks
//! of load. So neither undoes the other.

use coreline_wire::TopicPartition;

use super::balancer::{Mode, Settings};
use super::cluster::{Metadata, Standing, index_of, racks_of};
use super::forecast::Forecast;
use super::levels::{BUSY_START, BUSY_STOP, FULL_START, START_RATIO, TARGET_FULL_MAX};
use super::report::LoadReport;
use super::step::{Kind, Location, Obstacle, Obstacles, Step};
use super::watch::{Subject, Watch};

/// Most copies, and most changes of leader, that a node takes part in at a time.
pub(super) const COPIES_PER_NODE_MAX: usize = 2;
pub(super) const LEAD_CHANGES_PER_NODE_MAX: usize = 50;
/// Most moves between the shards of a node at a time. Each takes a checkpoint, and its partition waits for that.
pub(super) const SHARD_CHANGES_PER_NODE_MAX: usize = 4;

/// A step for counts leaves its target at most this far above the mean.
const COUNTS_RATIO: f64 = 1.05;
/// A target that was too busy has to fall to this share of its ceiling. Otherwise one of many later plans would find it below by chance.
const WARY_SHARE: f64 = 0.85;
/// A replica with less than this share of a shard counts as idle, and one with fewer bytes as empty.
const IDLE_BUSY: f64 = 1e-4;
const EMPTY_BYTES: u64 = 1 << 20;

/// Something uneven for which there is no step.
#[derive(Clone, Debug)]
pub(super) struct Stuck {
    pub(super) subject: Subject,
    /// What is uneven, with its figures.
    pub(super) finding: String,
    pub(super) obstacles: Obstacles,
    /// A partition that is too busy for any other shard, with its share of a shard's time.
    pub(super) hot: Option<(TopicPartition, f64)>,
}

/// The steps that may run together.
#[derive(Debug, Default)]
#[must_use]
pub(super) struct Batch {
    pub(super) steps: Vec<(Subject, Step)>,
    pub(super) stuck: Vec<Stuck>,
}

/// How busy and how full a step may leave its target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ceiling {
    pub(super) busy: f64,
    pub(super) full: f64,
}

/// Where a replica would go.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target {
    pub(super) node: usize,
    pub(super) shard: usize,
    pub(super) disk: usize,
}

pub(super) struct Planner<'a, M> {
    pub(super) metadata: &'a M,
    pub(super) forecast: Forecast<'a>,
    pub(super) standings: &'a [Standing],
    pub(super) reports: &'a [LoadReport],
    pub(super) racks: Vec<usize>,
    pub(super) batch: Batch,
    settings: Settings,
    /// The subject that is being planned has had no step before, because its targets were too busy.
    is_wary: bool,
}

impl<'a, M: Metadata> Planner<'a, M> {
    pub(super) fn new(
        metadata: &'a M,
        mut forecast: Forecast<'a>,
        standings: &'a [Standing],
        reports: &'a [LoadReport],
        settings: Settings,
    ) -> Planner<'a, M> {
        for row in (0..forecast.rows.len()).filter(|_| settings.leaders_return) {
            // Its lead is about to move, or is kept off its node: what was measured will not last.
            let assignment = forecast.rows[row].assignment;
            if assignment.target.first() != Some(&assignment.leader) {
                forecast.hold(row, Obstacle::Unsettled);
            }
        }
        Planner {
            metadata,
            forecast,
            standings,
            reports,
            racks: racks_of(metadata.members()),
            batch: Batch::default(),
            settings,
            is_wary: false,
        }
    }

    /// Plans as many steps as may run together, the worst shard and disk first.
    pub(super) fn plan(&mut self, uneven: &[Subject], watch: &Watch) -> Batch {
        let levels = &self.forecast.levels;
        let rank = |subject: &Subject| match *subject {
            Subject::Shard(shard) => 2.0 + levels.shards[shard].busy,
            Subject::Disk(disk) => levels.disks[disk].fullness(),
            Subject::Racks | Subject::Replicas | Subject::Leaders => f64::MIN,
        };
        let mut subjects = uneven.to_vec();
        subjects.sort_by(|a, b| rank(b).total_cmp(&rank(a)).then(a.cmp(b)));
        for subject in subjects {
            let before = self.batch.steps.len();
            self.is_wary = watch.was_too_busy(subject);
            let stuck = match subject {
                Subject::Shard(shard) => self.relieve_shard(shard),
                Subject::Disk(disk) => self.relieve_disk(disk),
                Subject::Racks => self.spread_over_racks(),
                Subject::Replicas => self.even_replicas(),
                Subject::Leaders => self.even_leaders(),
            };
            self.batch.stuck.extend(stuck.filter(|_| self.batch.steps.len() == before));
        }
        std::mem::take(&mut self.batch)
    }

    /// Takes all steps so far as ended, so that the next plan shows what follows them.
    pub(super) fn look_ahead(&mut self) {
        self.forecast.copies.fill(0);
        self.forecast.lead_changes.fill(0);
        self.forecast.shard_changes.fill(0);
    }

    /// For a step that relieves a shard or a disk, or gains a rack: the start marks.
    pub(super) fn ceiling_for_load(&self) -> Ceiling {
        let levels = &self.forecast.levels;
        Ceiling { busy: BUSY_START.max(START_RATIO * levels.busy_mean), full: FULL_START.max(START_RATIO * levels.full_mean) }
    }

    /// For a step that only evens out numbers, and moves this much. It stays below the stop marks, or it would give a node back the load
    /// that was just taken from it. An idle or empty replica gives nothing back.
    pub(super) fn ceiling_for_counts(&self, busy: f64, bytes: u64) -> Ceiling {
        let (levels, for_load) = (&self.forecast.levels, self.ceiling_for_load());
        Ceiling {
            busy: if busy < IDLE_BUSY { for_load.busy } else { BUSY_STOP.max(COUNTS_RATIO * levels.busy_mean) },
            full: if bytes < EMPTY_BYTES { for_load.full } else { (FULL_START / 2.0).max(COUNTS_RATIO * levels.full_mean) },
        }
    }

    pub(super) fn check_row(&self, row: usize) -> Result<(), Obstacle> {
        self.forecast.rows[row].obstacle.map_or(Ok(()), Err)
    }

    pub(super) fn check_standing(&self, node: usize) -> Result<(), Obstacle> {
        require(self.standings[node] == Standing::Ready, Obstacle::NoTarget)
    }

    /// Whether a node may take part in one more change of leader.
    pub(super) fn check_lead_turn(&self, node: usize) -> Result<(), Obstacle> {
        require(self.settings.leaders_return, Obstacle::NoReturnOfLeaders)?;
        require(self.forecast.lead_changes[node] < LEAD_CHANGES_PER_NODE_MAX, Obstacle::Turn)
    }

    /// Whether a node may take part in one more copy.
    pub(super) fn check_copy_turn(&self, node: usize) -> Result<(), Obstacle> {
        require(self.settings.mode != Mode::Leaders, Obstacle::Mode)?;
        require(self.forecast.copies[node] < COPIES_PER_NODE_MAX, Obstacle::Turn)
    }

    /// Whether one more replica of a node may get another shard.
    pub(super) fn check_shard_turn(&self, node: usize) -> Result<(), Obstacle> {
        require(self.settings.mode != Mode::Leaders, Obstacle::Mode)?;
        self.check_standing(node)?;
        require(self.forecast.shard_changes[node] < SHARD_CHANGES_PER_NODE_MAX, Obstacle::Turn)
    }

    /// Whether the replica `to` may take the lead from the replica `from`.
    pub(super) fn check_lead(&self, from: usize, to: usize, ceiling: Ceiling) -> Result<(), Obstacle> {
        self.check_leader_rack(from, self.forecast.replicas[to].node)?;
        let (from, to) = (&self.forecast.replicas[from], &self.forecast.replicas[to]);
        self.check_standing(to.node)?;
        self.check_time(to.shard, (from.busy - to.busy).max(0.0), ceiling)?;
        self.check_lead_turn(to.node)
    }

    /// Whether a node may take the place of a replica, as far as that is the preferred leader.
    fn check_leader_rack(&self, at: usize, node: usize) -> Result<(), Obstacle> {
        let replica = &self.forecast.replicas[at];
        let rank = |node: usize| self.metadata.leader_rank(node, self.forecast.rows[replica.row].assignment.id);
        require(!self.is_first(at) || rank(node) <= rank(replica.node), Obstacle::LeaderRacks)
    }

    /// Whether a shard may get so much more to do.
    pub(super) fn check_time(&self, shard: usize, busy: f64, ceiling: Ceiling) -> Result<(), Obstacle> {
        let share = if self.is_wary && busy >= IDLE_BUSY { WARY_SHARE } else { 1.0 };
        require(self.forecast.levels.shards[shard].busy + busy <= share * ceiling.busy, Obstacle::TooBusy)
    }

    /// Whether a disk may get so many more bytes.
    pub(super) fn check_room(&self, disk: usize, bytes: u64, ceiling: Ceiling) -> Result<(), Obstacle> {
        require(self.forecast.levels.disks[disk].with(bytes as f64) < ceiling.full.min(TARGET_FULL_MAX), Obstacle::NoRoom)
    }

    /// Whether a replica may move to a node that has none of its partition.
    pub(super) fn check_copy(&self, at: usize, node: usize, ceiling: Ceiling) -> Result<Target, Obstacle> {
        let replica = &self.forecast.replicas[at];
        let assignment = &self.forecast.rows[replica.row].assignment;
        self.check_standing(node)?;
        require(self.in_rack(at, node) <= self.in_rack(at, replica.node), Obstacle::Racks)?;
        self.check_leader_rack(at, node)?;
        let disk = self.forecast.levels.emptiest(node).ok_or(Obstacle::NoTarget)?;
        self.check_room(disk, replica.size_bytes, ceiling)?;
        let shard = self.forecast.shard_for(self.metadata, node, assignment.id);
        self.check_time(shard, replica.busy, ceiling)?;
        self.check_copy_turn(node)?;
        // The leader sends the records.
        index_of(self.metadata.members(), assignment.leader).map_or(Err(Obstacle::Unsettled), |leader| self.check_copy_turn(leader))?;
        Ok(Target { node, shard, disk })
    }

    /// How many of the other replicas of this one's partition are in a node's rack.
    pub(super) fn in_rack(&self, at: usize, node: usize) -> usize {
        let others = self.forecast.rows[self.forecast.replicas[at].row].replicas.clone().filter(|other| *other != at);
        others.filter(|other| self.racks[self.forecast.replicas[*other].node] == self.racks[node]).count()
    }

    /// The nodes that have no replica of this one's partition.
    pub(super) fn other_nodes(&self, at: usize) -> impl Iterator<Item = usize> {
        let row = self.forecast.replicas[at].row;
        (0..self.standings.len()).filter(move |node| self.forecast.replica_on(row, *node).is_none())
    }

    /// True for the replica of the preferred leader.
    pub(super) fn is_first(&self, at: usize) -> bool {
        self.forecast.rows[self.forecast.replicas[at].row].replicas.start == at
    }

    /// Plans that the replica `to` and the preferred leader `from` change places.
    pub(super) fn move_lead(&mut self, subject: Subject, from: usize, to: usize, reason: String) {
        let (old, new) = (self.forecast.replicas[from], self.forecast.replicas[to]);
        let place = |node: usize| Location { node: self.metadata.members()[node].id, disk: 0, path: None, shard: None };
        let mut step = self.step(Kind::Leader, from, place(old.node), place(new.node), reason);
        step.replicas.swap(0, to - from);
        step.size_bytes = 0;
        self.forecast.shift_lead(from, to);
        pass_on(&mut self.forecast.led, old.row, old.node, new.node);
        self.add(subject, old.row, step);
    }

    /// Plans that a replica moves to another node, which takes its place in the order of the replicas.
    pub(super) fn move_replica(&mut self, subject: Subject, at: usize, target: Target, reason: String) {
        let old = self.forecast.replicas[at];
        let Some(disk) = old.disk else { return };
        let mut step = self.step(Kind::Replica, at, self.place(disk), self.place(target.disk), reason);
        step.replicas[at - self.forecast.rows[old.row].replicas.start] = step.to.node;
        let leader = index_of(self.metadata.members(), self.forecast.rows[old.row].assignment.leader);
        self.forecast.count_copy([Some(target.node), Some(old.node), leader]);
        self.forecast.shift_bytes(Some(disk), Some(target.disk), old.size_bytes);
        self.forecast.shift_busy(old.shard, target.shard, old.busy);
        pass_on(&mut self.forecast.held, old.row, old.node, target.node);
        if self.is_first(at) {
            pass_on(&mut self.forecast.led, old.row, old.node, target.node);
        }
        self.add(subject, old.row, step);
    }

    /// Plans that a log moves to another disk of its node.
    pub(super) fn move_log(&mut self, subject: Subject, at: usize, target: usize, reason: String) {
        let old = self.forecast.replicas[at];
        let Some(disk) = old.disk else { return };
        let step = self.step(Kind::Disk, at, self.place(disk), self.place(target), reason);
        self.forecast.copies[old.node] += 1;
        self.forecast.shift_bytes(Some(disk), Some(target), old.size_bytes);
        self.add(subject, old.row, step);
    }

    /// Plans that a replica moves to another shard of its node.
    pub(super) fn move_shard(&mut self, subject: Subject, at: usize, target: usize, reason: String) {
        let old = self.forecast.replicas[at];
        let (node, shards) = (self.metadata.members()[old.node].id, &self.forecast.levels.shards);
        let place = |shard: usize| Location { node, disk: 0, path: None, shard: Some(shards[shard].number) };
        let step = Step { size_bytes: 0, ..self.step(Kind::Shard, at, place(old.shard), place(target), reason) };
        self.forecast.shard_changes[old.node] += 1;
        self.forecast.shift_busy(old.shard, target, old.busy);
        self.add(subject, old.row, step);
    }

    fn step(&self, kind: Kind, at: usize, from: Location, to: Location, reason: String) -> Step {
        let replica = &self.forecast.replicas[at];
        let assignment = &self.forecast.rows[replica.row].assignment;
        let replicas = assignment.replicas.to_vec();
        Step {
            partition: assignment.id,
            partition_epoch: assignment.epoch,
            kind,
            from,
            to,
            replicas,
            size_bytes: replica.size_bytes,
            reason,
        }
    }

    fn add(&mut self, subject: Subject, row: usize, step: Step) {
        assert_eq!(self.check_row(row), Ok(()), "{step:?} moves a partition that has to stay");
        self.forecast.hold(row, Obstacle::Resting);
        self.batch.steps.push((subject, step));
    }

    pub(super) fn place(&self, disk: usize) -> Location {
        let level = &self.forecast.levels.disks[disk];
        let all = &self.reports[level.node].disks;
        Location {
            node: self.metadata.members()[level.node].id,
            disk: level.number,
            path: (all.len() > 1).then(|| all[level.number].path.clone()),
            shard: None,
        }
    }
}

pub(super) fn require(holds: bool, otherwise: Obstacle) -> Result<(), Obstacle> {
    if holds { Ok(()) } else { Err(otherwise) }
}

/// Moves a row from the list of one node to that of another.
fn pass_on(lists: &mut [Vec<usize>], row: usize, from: usize, to: usize) {
    lists[from].retain(|other| *other != row);
    lists[to].push(row);
}
