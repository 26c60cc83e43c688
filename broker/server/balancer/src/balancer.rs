//! `Balancer`: the rounds of one controller. It decides when to measure, to plan, to wait and to cancel; its driver asks and acts.
//!
//! While nothing is uneven, a round reads only the totals of shards and disks, and no partition. Otherwise it has the nodes list their
//! replicas twice, and plans on the difference. Nothing of it is stored: a new controller begins by watching a whole window.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coreline_text::figures::count;
use coreline_wire::TopicPartition;
use coreline_wire::ids::BrokerId;

use super::cluster::{Assignment, Census, Member, Metadata, Standing, index_of};
use super::forecast::Forecast;
use super::levels::{CANCEL_FULL, Levels};
use super::planner::{Batch, Planner, Stuck};
use super::report::LoadReport;
use super::status::{DiskStatus, MoveStatus, NodeStatus, Note, Status, percent};
use super::step::{Kind, Location, Obstacle, Step};
use super::watch::{SAMPLES_PER_WINDOW, Subject, Watch};

/// A partition stays for so many windows after a move.
const REST_WINDOWS: u32 = 6;
/// Steps for load are planned on so many samples in which no step began or ended.
const SETTLED_SAMPLES: u32 = 2;
/// Most reassignments that a new balancer takes for those of its predecessor.
const INHERITED_MAX: usize = 1_000;
/// Most moves of each state, and most notes, in the status.
const SHOWN_MAX: usize = 100;
/// Most moves that have ended in the status.
const ENDED_SHOWN_MAX: usize = 20;

/// `balance.mode`, unless it is `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Plans as `All` does, and moves nothing.
    Advise,
    /// Copies no records.
    Leaders,
    /// Moves leaders, replicas and logs.
    All,
}

/// The settings of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `balance.mode`.
    pub mode: Mode,
    /// `balance.window.ms`.
    pub window: Duration,
    /// `auto.leader.rebalance.enable`. Without it, a new order of replicas moves no lead.
    pub leaders_return: bool,
}

impl Settings {
    /// The time between two samples.
    pub fn interval(&self) -> Duration {
        self.window / SAMPLES_PER_WINDOW
    }
}

/// What to ask the nodes for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Their shards and disks.
    Totals,
    /// Their replicas too.
    Replicas,
}

/// The input of a round.
#[derive(Debug)]
pub struct Round<'a, M> {
    /// When the nodes were asked, on any monotonic clock.
    pub now: Duration,
    /// The settings in `metadata`.
    pub settings: Settings,
    /// The image from before the nodes were asked.
    pub metadata: &'a M,
    /// What they were asked for.
    pub asked: Ask,
    /// The report of each member, or why there is none.
    pub reports: Vec<Result<LoadReport, String>>,
}

/// The result of a round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Orders {
    /// Moves to begin. They count as running, unless [`Balancer::refused`] is told otherwise.
    pub start: Vec<Step>,
    /// Moves to take back, with the present partition epoch and the reason for that.
    pub cancel: Vec<Step>,
}

#[derive(Debug)]
struct Running {
    step: Step,
    since: Duration,
    is_cancelled: bool,
}

/// A time without plans, after one that had nothing to begin.
#[derive(Clone, Debug)]
struct Pause {
    until: Duration,
    /// Other metadata end it, and so does anything else that becomes uneven.
    version: u64,
    uneven: Vec<Subject>,
}

/// What holds only for one set of running nodes.
#[derive(Debug, Default)]
struct Observation {
    runs: Vec<(BrokerId, i64)>,
    watch: Watch,
    /// The totals of the last sample, and the levels that it gave.
    sample: Vec<LoadReport>,
    levels: Option<Levels>,
    /// The earlier of the two reports with replicas that a plan needs, and its time.
    base: Option<(Duration, Vec<LoadReport>)>,
    pause: Option<Pause>,
    /// Until then counts need not wait for measurements of load, because the last ones gave no step.
    load_stuck_until: Duration,
    next: Vec<MoveStatus>,
    notes: Vec<Note>,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Balancer {
    sampled_at: Option<Duration>,
    /// With the version of the metadata that it counts.
    census: Option<(u64, Census)>,
    seen: Observation,
    running: Vec<Running>,
    /// When a step last began or ended.
    changed_at: Duration,
    /// Until when partitions rest.
    resting: BTreeMap<TopicPartition, Duration>,
    ended: VecDeque<MoveStatus>,
    status: Status,
}

impl Balancer {
    /// Whether a round is due. It reads no more partitions than are moving.
    pub fn due(&self, now: Duration, settings: Settings, metadata: &impl Metadata) -> Option<Ask> {
        if self.is_sample_due(now, settings) {
            let uneven = self.seen.watch.uneven();
            let holds = |pause: &Pause| now < pause.until && pause.version == metadata.version() && pause.uneven == uneven;
            let wants_plan = !uneven.is_empty() && !self.seen.pause.as_ref().is_some_and(holds);
            return Some(if wants_plan || !self.running.is_empty() { Ask::Replicas } else { Ask::Totals });
        }
        // Two copies for each sample would take days to fill a new node with small partitions.
        let has_ended = |one: &Running| one.step.kind == Kind::Replica && end_in_metadata(&one.step, metadata).is_some();
        self.running.iter().any(has_ended).then_some(Ask::Replicas)
    }

    fn is_sample_due(&self, now: Duration, settings: Settings) -> bool {
        self.sampled_at.is_none_or(|at| now >= at + settings.interval())
    }

    /// Takes the reports of the nodes, and says what to do.
    pub fn round<M: Metadata>(&mut self, mut round: Round<'_, M>) -> Orders {
        let (metadata, members) = (round.metadata, round.metadata.members());
        assert_eq!(members.len(), round.reports.len(), "each node has a report or a reason");
        let runs: Vec<(BrokerId, i64)> = members.iter().map(|member| (member.id, member.epoch)).collect();
        if self.seen.runs != runs || awaited(members).is_some() {
            self.seen = Observation { runs, ..Observation::default() };
        }
        let census = match self.census.take() {
            Some((version, census)) if version == metadata.version() => census,
            _ => Census::of(metadata),
        };
        let standings = census.standings(members);
        if self.sampled_at.is_none() && round.settings.mode == Mode::All {
            let inherited = metadata.assignments().filter_map(|assignment| inherited(members, &assignment));
            self.running.extend(inherited.take(INHERITED_MAX).map(|step| Running { step, since: round.now, is_cancelled: false }));
        }
        self.check_reports(&mut round);
        self.follow_moves(&round);
        let mut orders = Orders { start: Vec::new(), cancel: self.cancel_moves(&round) };
        let mut nodes = describe_nodes(members, &standings, &census, &round.reports);
        let summary = self.advance(round, &census, &standings, &mut orders.start);
        for level in self.seen.levels.iter().flat_map(|levels| &levels.shards) {
            nodes[level.node].busy.push(level.busy);
        }
        let running = self.running.iter().take(SHOWN_MAX).map(|one| MoveStatus::of(metadata, &one.step, "running"));
        let moves = running.chain(self.seen.next.iter().cloned()).chain(self.ended.iter().cloned()).collect();
        let uneven = self.seen.watch.uneven().len();
        self.status = Status { summary, uneven, nodes, moves, notes: self.seen.notes.clone(), ..Status::default() };
        self.census = Some((metadata.version(), census));
        orders
    }

    /// Notes that a step of the last round did not begin. Its partition rests for one window, so that the next plan tries another.
    pub fn refused(&mut self, partition: TopicPartition, settings: Settings) {
        for one in self.running.extract_if(.., |one| one.step.partition == partition) {
            self.resting.insert(partition, one.since + settings.window);
        }
    }

    /// As of the last round, without the settings.
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// The number of its moves that have not ended.
    pub fn running(&self) -> usize {
        self.running.len()
    }

    fn check_reports<M>(&mut self, round: &mut Round<'_, M>) {
        for (node, report) in round.reports.iter_mut().enumerate() {
            if let Ok(Err(why)) = report.as_ref().map(|report| report.check(self.seen.sample.get(node))) {
                *report = Err(format!("its report cannot be right: {why}"));
                // The earlier report may have been the wrong one.
                self.seen = Observation { runs: std::mem::take(&mut self.seen.runs), ..Observation::default() };
            }
        }
    }

    /// Notes the moves that have ended, and lets their partitions rest.
    fn follow_moves<M: Metadata>(&mut self, round: &Round<'_, M>) {
        self.resting.retain(|_, until| *until > round.now);
        for one in std::mem::take(&mut self.running) {
            let has_arrived = match one.step.kind {
                Kind::Disk => end_on_node(&one.step, round),
                Kind::Shard => end_on_shard(&one.step, round).or((round.now >= one.since + round.settings.window).then_some(false)),
                // The old leader keeps the lead while its successor cannot catch up.
                Kind::Leader if round.now >= one.since + round.settings.window => {
                    end_in_metadata(&one.step, round.metadata).or(Some(false))
                }
                Kind::Leader | Kind::Replica => end_in_metadata(&one.step, round.metadata),
            };
            let state = match has_arrived {
                None => {
                    self.running.push(one);
                    continue;
                }
                Some(true) => "done",
                Some(false) if one.is_cancelled => "cancelled",
                Some(false) => "abandoned",
            };
            self.changed_at = round.now;
            self.resting.insert(one.step.partition, round.now + round.settings.window * REST_WINDOWS);
            self.ended.push_front(MoveStatus::of(round.metadata, &one.step, state));
            self.ended.truncate(ENDED_SHOWN_MAX);
        }
    }

    /// The copies whose target is gone or nearly full. They are asked for again in each round until they have ended.
    fn cancel_moves<M: Metadata>(&mut self, round: &Round<'_, M>) -> Vec<Step> {
        let members = round.metadata.members();
        let cancel = |one: &mut Running| {
            let (to, assignment) = (&one.step.to, round.metadata.assignment(one.step.partition)?);
            let node = index_of(members, to.node)?;
            let reason = if members[node].standing == Standing::Absent && one.step.kind == Kind::Replica {
                format!("node {} is down", to.node)
            } else {
                let report = round.reports[node].as_ref().ok().filter(|_| round.asked == Ask::Replicas)?;
                // A node places a new replica by itself if it has lost the wish for a disk.
                let arrived = report.replicas().find(|load| load.partition == assignment.id && one.step.kind == Kind::Replica);
                let full = report.disks.get(arrived.map_or(to.disk, |load| load.disk))?.fullness().filter(|full| *full >= CANCEL_FULL)?;
                format!("the disk of {to} is {} full", percent(full))
            };
            one.is_cancelled = true;
            one.step = Step { partition_epoch: assignment.epoch, reason, ..one.step.clone() };
            Some(one.step.clone())
        };
        self.running.iter_mut().filter(|one| matches!(one.step.kind, Kind::Disk | Kind::Replica)).filter_map(cancel).collect()
    }

    /// Takes the sample and plans, as far as either is due. Returns the summary of the status.
    fn advance<M: Metadata>(&mut self, mut round: Round<'_, M>, census: &Census, standings: &[Standing], start: &mut Vec<Step>) -> String {
        let is_sample = self.is_sample_due(round.now, round.settings);
        if is_sample {
            self.sampled_at = Some(round.now);
        }
        let members = round.metadata.members();
        if let Some(why) = awaited(members) {
            return why;
        }
        let named = |(report, member): (Result<LoadReport, String>, &Member)| report.map_err(|why| (member.id, why));
        let reports = match std::mem::take(&mut round.reports).into_iter().zip(members).map(named).collect::<Result<Vec<_>, _>>() {
            Ok(reports) => reports,
            Err((id, why)) => return format!("Balancing waits, because the load of node {id} is not known: {why}."),
        };
        let seen = &mut self.seen;
        if is_sample {
            seen.levels = (!seen.sample.is_empty()).then(|| Levels::between(&seen.sample, &reports, standings));
            seen.levels.iter().for_each(|levels| seen.watch.add(levels, census, standings));
            seen.sample = reports.iter().map(LoadReport::summary).collect();
        }
        let uneven = seen.watch.uneven();
        if uneven.is_empty() {
            seen.base = None;
            seen.pause = None;
            seen.next.clear();
            seen.notes.clear();
        } else if round.asked == Ask::Replicas {
            *start = self.plan(&round, reports, standings, uneven);
        }
        self.summary(round.settings)
    }

    /// Plans if the measurements allow it, and otherwise keeps what the next plan needs.
    fn plan<M: Metadata>(
        &mut self,
        round: &Round<'_, M>,
        reports: Vec<LoadReport>,
        standings: &[Standing],
        all: Vec<Subject>,
    ) -> Vec<Step> {
        let (now, settings) = (round.now, round.settings);
        self.seen.pause = None;
        let Some((base_at, base)) = self.seen.base.take() else {
            self.seen.base = Some((now, reports));
            return Vec::new();
        };
        let is_undisturbed = base_at >= self.changed_at;
        let is_settled = is_undisturbed && now >= base_at + settings.interval() * SETTLED_SAMPLES;
        if !is_settled && all.iter().any(|subject| subject.is_load()) && now >= self.seen.load_stuck_until {
            self.seen.base = Some(if is_undisturbed { (base_at, base) } else { (now, reports) });
            return Vec::new();
        }
        let subjects: Vec<Subject> = all.iter().copied().filter(|subject| is_settled || !subject.is_load()).collect();
        let forecast = self.forecast(round.metadata, Levels::between(&base, &reports, standings), &base, &reports);
        let mut planner = Planner::new(round.metadata, forecast, standings, &reports, settings);
        let Batch { mut steps, stuck } = planner.plan(&subjects, &self.seen.watch);
        let (state, next) = if settings.mode == Mode::Advise {
            ("advised", std::mem::take(&mut steps))
        } else if steps.is_empty() && self.running.is_empty() {
            ("next", Vec::new())
        } else {
            planner.look_ahead();
            ("next", planner.plan(&subjects, &self.seen.watch).steps)
        };
        self.seen.next = next.iter().take(SHOWN_MAX).map(|(_, step)| MoveStatus::of(round.metadata, step, state)).collect();
        let is_idle = steps.is_empty() && self.running.is_empty();
        self.note_stuck(round.metadata, &stuck, is_idle && next.is_empty());
        if is_settled && !steps.iter().any(|(subject, _)| subject.is_load()) {
            self.seen.load_stuck_until = now + settings.window;
        }
        if is_idle {
            self.pause(round);
        } else {
            self.seen.base = Some((now, reports));
        }
        steps.into_iter().map(|(subject, step)| self.begin(now, subject, step)).collect()
    }

    /// Keeps what cannot be helped for the status. What only waits for its turn is shown if the moves before it are somebody else's.
    fn note_stuck(&mut self, metadata: &impl Metadata, stuck: &[Stuck], shows_waiting: bool) {
        self.seen.notes.clear();
        for one in stuck {
            let is_waiting = one.obstacles.has(Obstacle::Turn);
            if !is_waiting {
                self.seen.watch.give_up(one.subject, one.obstacles.has(Obstacle::TooBusy));
            }
            if (shows_waiting || !is_waiting) && self.seen.notes.len() < SHOWN_MAX {
                self.seen.notes.push(Note::of(metadata, one));
            }
        }
    }

    /// The forecast, with what only this balancer knows: its changes of leader, and the partitions that rest.
    fn forecast<'a>(&self, metadata: &'a impl Metadata, levels: Levels, base: &[LoadReport], reports: &[LoadReport]) -> Forecast<'a> {
        let mut forecast = Forecast::new(metadata, levels, base, reports);
        for Running { step, .. } in &self.running {
            let Some(row) = forecast.row_of(step.partition) else { continue };
            forecast.hold(row, Obstacle::Unsettled);
            if let (Kind::Shard, Some(node)) = (step.kind, index_of(metadata.members(), step.to.node)) {
                forecast.shard_changes[node] += 1;
            }
            let replica = |id: BrokerId| forecast.replica_on(row, index_of(metadata.members(), id)?);
            if let (Kind::Leader, Some(from), Some(to)) = (step.kind, replica(step.from.node), replica(step.to.node)) {
                forecast.shift_lead(from, to);
            }
        }
        for partition in self.resting.keys() {
            forecast.row_of(*partition).into_iter().for_each(|row| forecast.hold(row, Obstacle::Resting));
        }
        forecast
    }

    /// Puts off the next plan. Counts change only with the metadata, so an idle cluster that cannot be evened out plans rarely.
    fn pause<M: Metadata>(&mut self, round: &Round<'_, M>) {
        let uneven = self.seen.watch.uneven();
        let is_starting = round.metadata.members().iter().any(|member| member.standing == Standing::Returned);
        let windows = if uneven.iter().any(|subject| subject.is_load()) { 1 } else { REST_WINDOWS };
        let longest = round.now + if is_starting { round.settings.interval() } else { round.settings.window * windows };
        // Rests end one by one, and a plan for each would be too many.
        let first_rested = self.resting.values().min().map(|until| (*until).max(round.now + round.settings.window / 2));
        let until = first_rested.map_or(longest, |rested| rested.min(longest));
        self.seen.pause = Some(Pause { until, version: round.metadata.version(), uneven });
        self.seen.load_stuck_until = Duration::ZERO;
    }

    fn begin(&mut self, now: Duration, subject: Subject, step: Step) -> Step {
        self.seen.watch.acted_on(subject);
        // The reports of this round are from just before the step.
        self.changed_at = now + Duration::from_nanos(1);
        self.running.push(Running { step: step.clone(), since: now, is_cancelled: false });
        step
    }

    fn summary(&self, settings: Settings) -> String {
        let Observation { watch, next, notes, .. } = &self.seen;
        if !self.running.is_empty() {
            format!("Balancing: {} running.", count(self.running.len(), "move"))
        } else if watch.missing() > 0 {
            let left = (settings.interval() * watch.missing()).as_secs().max(1);
            format!("Nothing moves yet: the controller watches the nodes for a whole window, {left} s more.")
        } else if watch.uneven().is_empty() && watch.is_any_over() {
            "Nothing moves yet: the cluster has not been uneven for long enough.".to_owned()
        } else if watch.uneven().is_empty() {
            "Nothing moves: no shard, disk or count is far enough from the mean.".to_owned()
        } else if settings.mode == Mode::Advise && !next.is_empty() {
            "Nothing moves, because balance.mode is advise. `coreline config set broker all balance.mode=all` allows these moves."
                .to_owned()
        } else if !notes.is_empty() {
            "The cluster is uneven, but no move is possible.".to_owned()
        } else {
            "The cluster is uneven: the controller measures the load of each replica.".to_owned()
        }
    }
}

/// Why nothing can be planned for these nodes, if so.
fn awaited(members: &[Member]) -> Option<String> {
    members.iter().find_map(|member| match member.standing {
        Standing::Absent => Some(format!("Balancing waits until node {} is back or decommissioned.", member.id)),
        Standing::Leaving => Some(format!("Balancing waits until the decommission of node {} has ended.", member.id)),
        _ => None,
    })
}

/// The step that a reassignment is, if an earlier balancer may have begun it. Somebody has to cancel it if its target fails.
///
/// An operator's reassignment is pinned, a repair replaces a replica that is out of sync, and a decommission one on a leaving node.
fn inherited(members: &[Member], now: &Assignment<'_>) -> Option<Step> {
    let (&[to], &[from]) = (now.adding, now.replicas.strip_prefix(now.target)?) else { return None };
    let is_whole = now.replicas.iter().all(|id| *id == to || now.isr.contains(id));
    let is_leaving = members[index_of(members, from)?].standing == Standing::Leaving;
    let place = |node: BrokerId| Location { node, disk: 0, path: None, shard: None };
    (is_whole && !is_leaving && !now.is_pinned && now.target.contains(&to)).then(|| Step {
        partition: now.id,
        partition_epoch: now.epoch,
        kind: Kind::Replica,
        from: place(from),
        to: place(to),
        replicas: now.target.to_vec(),
        size_bytes: 0,
        reason: "an earlier controller has begun it".to_owned(),
    })
}

/// Whether a leader or a replica has arrived; `None` while it is on its way.
fn end_in_metadata(step: &Step, metadata: &impl Metadata) -> Option<bool> {
    // Other replicas mean that the move was cancelled, or that an operator or a repair has replaced it.
    let Some(now) = metadata.assignment(step.partition).filter(|now| now.target == step.replicas) else { return Some(false) };
    let has_arrived = if step.kind == Kind::Leader { now.leader == step.to.node } else { !now.is_moving };
    has_arrived.then_some(true)
}

/// The same for a log that moves between disks.
fn end_on_node<M: Metadata>(step: &Step, round: &Round<'_, M>) -> Option<bool> {
    let Some(node) = index_of(round.metadata.members(), step.to.node) else { return Some(false) };
    let report = round.reports[node].as_ref().ok().filter(|_| round.asked == Ask::Replicas)?;
    match report.replicas().find(|load| load.partition == step.partition) {
        Some(load) if load.moving_to == Some(step.to.disk) && !load.is_placed => None,
        found => Some(found.is_some_and(|load| load.disk == step.to.disk)),
    }
}

/// The same for a replica that moves between shards. It has arrived when its new shard reports it.
fn end_on_shard<M: Metadata>(step: &Step, round: &Round<'_, M>) -> Option<bool> {
    let is_named = |node: &usize| Some(round.metadata.shard_of(*node, step.partition)) == step.to.shard;
    let Some(node) = index_of(round.metadata.members(), step.to.node).filter(is_named) else { return Some(false) };
    let shard = round.reports[node].as_ref().ok()?.shards.get(step.to.shard?)?;
    shard.replicas.iter().any(|load| load.partition == step.partition).then_some(true)
}

fn describe_nodes(members: &[Member], standings: &[Standing], census: &Census, reports: &[Result<LoadReport, String>]) -> Vec<NodeStatus> {
    let describe = |(node, member): (usize, &Member)| {
        let disks = reports[node].iter().flat_map(|report| &report.disks).map(|disk| DiskStatus {
            path: disk.path.clone(),
            full: disk.fullness(),
            total_bytes: disk.total_bytes,
            cordoned: disk.is_cordoned,
        });
        NodeStatus {
            node: member.id.get(),
            state: standings[node].to_string(),
            replicas: census.replicas[node],
            leaders: census.leaders[node],
            busy: Vec::new(),
            disks: disks.collect(),
        }
    };
    members.iter().enumerate().map(describe).collect()
}
