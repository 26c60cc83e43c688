//! One run of the model: random steps with faults, then without, and the invariants after each of them.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use coreline_testkit::random::Random;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};
use coreline_wire::{TopicId, TopicPartition};

use super::metadata::{MIN_ISR, Metadata, NODES};
use super::node::{Log, Node, Record};
use crate::controller::IsrChange;
use crate::partition::isr::LagLimit;
use crate::partition::replica::divergence::{LogShape, Repair};
use crate::partition::replica::leader::Refusal;
use crate::partition::role::{FollowerState, Role};
use crate::replication::fetcher_state::FetcherState;
use crate::replication::messages::{Fetch, News, Records};
use crate::replication::session_state::{SessionState, Step};

const ID: TopicPartition = TopicPartition { topic: TopicId::ZERO, partition: 0 };
const STEPS_WITH_FAULTS: usize = 3000;
const STEPS_TO_REST: usize = 20_000;
const LAG_MAX_US: u64 = 1_500_000;
/// So large that a few records fill an answer.
const RECORD_BYTES: u32 = 400_000;

#[derive(Clone, Copy)]
enum Fault {
    Crash,
    Fence,
    Elect,
    /// The lead returns to a node that has not noticed its loss.
    ElectAgain,
    Disconnect,
    DeleteRecords,
    Stall,
    StallMetadata,
    Resume,
}

const FAULTS: [Fault; 9] = {
    use Fault::*;
    [Crash, Fence, Elect, ElectAgain, Disconnect, DeleteRecords, Stall, StallMetadata, Resume]
};

type Checked = Result<(), String>;

/// What a run has exercised.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) committed: u64,
    pub(super) truncations: u64,
    pub(super) resets: u64,
    pub(super) isr_changes: u64,
}

impl Seen {
    pub(super) fn add(&mut self, other: &Seen) {
        self.committed += other.committed;
        self.truncations += other.truncations;
        self.resets += other.resets;
        self.isr_changes += other.isr_changes;
    }
}

/// Each end goes on with what is on its way after the other one has closed.
struct Connection {
    leader: usize,
    follower: usize,
    session: Option<SessionState>,
    is_fetching: bool,
    fetches: VecDeque<Fetch>,
    answers: VecDeque<Vec<(News, Vec<Record>)>>,
}

struct Process {
    node: Node,
    is_up: bool,
    /// Its disk is lost, and the controller does not know it yet.
    is_wiped: bool,
    broker_epoch: i64,
    /// Index of its image in the metadata log.
    applied: usize,
    /// One for each leader.
    fetchers: [FetcherState; 3],
    /// Its leader epoch and high watermark after the previous step.
    checked: (LeaderEpoch, Offset),
    /// The kinds of steps that it leaves out for now, as bits.
    stalled: u64,
}

struct World {
    random: Random,
    now_us: Rc<Cell<u64>>,
    metadata: Metadata,
    processes: [Process; 3],
    connections: Vec<Connection>,
    sessions: u64,
    requests: Vec<IsrChange>,
    /// Every record that has been below a leader's high watermark, and so may be acknowledged.
    committed: Vec<Record>,
    /// Records below this offset were deleted on request.
    deleted: Offset,
    seen: Seen,
}

pub(super) fn run(seed: u64) -> Result<Seen, String> {
    let now_us = Rc::new(Cell::new(0));
    let process = |id| Process {
        node: Node::start(id, Log::default(), Offset::ZERO, Rc::clone(&now_us)),
        is_up: true,
        is_wiped: false,
        broker_epoch: 0,
        applied: 0,
        fetchers: Default::default(),
        checked: (LeaderEpoch::NONE, Offset::ZERO),
        stalled: 0,
    };
    let (processes, metadata) = (NODES.map(process), Metadata::new());
    let (connections, requests, committed) = Default::default();
    let mut world = World {
        random: Random::new(seed),
        now_us,
        metadata,
        processes,
        connections,
        sessions: 0,
        requests,
        committed,
        deleted: Offset::ZERO,
        seen: Seen::default(),
    };
    (0..3).for_each(|n| world.apply(n, 0));
    // Each run has its own mix, so that rare sequences of a few kinds of faults are frequent in some runs.
    let (steps_per_fault, mix) = (8 << world.below(3), FAULTS.map(|fault| vec![fault; world.below(3).pow(2)]).concat());
    let mix = [mix, vec![Fault::Resume; 2]].concat();
    for step in 0..STEPS_WITH_FAULTS {
        if world.below(steps_per_fault) == 0 {
            let fault = mix[world.below(mix.len())];
            world.fault(fault);
        }
        world.step(true).and_then(|()| world.check()).map_err(|violation| format!("step {step}: {violation}"))?;
    }
    world.processes.iter_mut().for_each(|process| process.stalled = 0);
    for _ in 0..STEPS_TO_REST {
        world.step(false).and_then(|()| world.check()).map_err(|violation| format!("after the faults: {violation}"))?;
        if world.is_at_rest() {
            return Ok(Seen { committed: world.committed.len() as u64, ..world.seen });
        }
    }
    Err(format!("not at rest: {:?}", world.metadata.newest().partition))
}

impl World {
    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn between(&mut self, low: Offset, high: Offset) -> Offset {
        low + self.below((high - low).max(0) as usize + 1) as i64
    }

    fn fault(&mut self, fault: Fault) {
        let n = self.below(3);
        match fault {
            Fault::Crash => self.crash(n),
            Fault::Fence => self.metadata.fence(n),
            Fault::Elect => self.metadata.elect(n),
            Fault::ElectAgain if self.processes[n].node.role.borrow().leader().is_none() => {}
            Fault::ElectAgain => {
                self.metadata.elect(n);
                self.apply(n, self.metadata.0.len() - 1);
            }
            Fault::Disconnect => {
                self.connections.iter_mut().for_each(|connection| connection.is_fetching &= connection.follower != n);
                self.processes[n].fetchers.iter_mut().for_each(FetcherState::disconnected);
            }
            Fault::DeleteRecords => {
                let node = &self.processes[n].node;
                if self.processes[n].is_up && node.role.borrow().leader().is_some() {
                    let start = self.between(self.processes[n].node.log.start, self.processes[n].node.high_watermark.get());
                    self.deleted = self.deleted.max(start);
                    self.processes[n].node.log.move_start(start);
                    self.processes[n].node.tell_watchers();
                }
            }
            Fault::StallMetadata => self.processes[n].stalled |= 1,
            Fault::Stall => self.processes[n].stalled |= 1 << self.below(8),
            Fault::Resume => self.processes[n].stalled = 0,
        }
    }

    fn crash(&mut self, n: usize) {
        let is_dispensable =
            self.metadata.eligible().iter().any(|id| *id != NODES[n]) && self.processes.iter().all(|other| !other.is_wiped);
        let mut log = std::mem::take(&mut self.processes[n].node.log);
        if self.below(2) == 0 && is_dispensable {
            (log, self.processes[n].is_wiped) = (Log::default(), true);
        }
        log.ack_end = self.between(log.ack_end, log.end);
        if log.ack_end < log.end {
            // A log ends with a record, also after a gap.
            log.repair(Repair::Truncate(log.records.range(..log.ack_end).next_back().map_or(log.start, |(last, _)| last.next())));
        }
        let high_watermark = self.between(log.start, self.processes[n].node.high_watermark.get().min(log.end));
        let process = &mut self.processes[n];
        (process.node, process.is_up) = (Node::start(NODES[n], log, high_watermark, Rc::clone(&self.now_us)), false);
        (process.fetchers, process.checked) = (Default::default(), (LeaderEpoch::NONE, Offset::ZERO));
        for connection in &mut self.connections {
            connection.session.take_if(|_| connection.leader == n);
            connection.is_fetching &= connection.follower != n;
        }
    }

    fn step(&mut self, produces: bool) -> Checked {
        self.now_us.set(self.now_us.get() + 2_000);
        let (n, kind) = (self.below(3), self.below(9));
        if !self.processes[n].is_up {
            if self.below(10) == 0 {
                let process = &mut self.processes[n];
                (process.broker_epoch, process.is_up) = (self.metadata.register(n, std::mem::take(&mut process.is_wiped)), true);
                self.apply(n, self.metadata.0.len() - 1);
            }
            return Ok(());
        }
        match kind {
            _ if self.processes[n].stalled & (1 << kind) != 0 => {}
            0 => {
                let (applied, newest) = (self.processes[n].applied, self.metadata.0.len() - 1);
                let index = if self.below(2) == 0 { newest } else { newest.min(applied + 1) };
                if index > applied {
                    self.apply(n, index);
                }
            }
            1 => self.flush(n),
            2 => self.send_fetches(n),
            3 => return self.take_answer(n),
            4 => return self.take_fetch(n),
            5 => self.send_answers(n),
            6 => self.keep_isr(n),
            7 => self.control(n),
            _ if produces && self.below(2) == 0 => self.produce(n),
            _ => {}
        }
        Ok(())
    }

    fn apply(&mut self, n: usize, index: usize) {
        let (process, image) = (&mut self.processes[n], &self.metadata.0[index]);
        process.applied = index;
        process.node.apply(image);
        for (leader, fetcher) in process.fetchers.iter_mut().enumerate() {
            if leader != n && NODES[leader] == image.partition.leader {
                fetcher.follow(ID, image.partition.leader_epoch)
            } else {
                fetcher.unfollow(ID)
            }
        }
    }

    fn produce(&mut self, n: usize) {
        let (node, now_us) = (&mut self.processes[n].node, self.now_us.get());
        let Some(epoch) = node.lead(|leader| leader.epoch()) else { return };
        let offset = node.log.end;
        node.log.append(offset, Record { epoch, value: now_us });
        node.lead(|leader| leader.appended(offset, offset.next(), now_us));
        node.tell_watchers();
    }

    fn flush(&mut self, n: usize) {
        let (from, to) = (self.processes[n].node.log.ack_end, self.processes[n].node.log.end);
        let at_least = self.between(from, to);
        let node = &mut self.processes[n].node;
        node.log.ack_end = node.log.records.range(at_least..).next().map_or(to, |(offset, _)| offset.next());
        node.move_high_watermark();
        let role = node.role.borrow().clone();
        if let Role::Follower(leader) = role {
            if leader.log_start <= node.high_watermark.get() && leader.log_start > node.log.start {
                node.log.move_start(leader.log_start);
            }
            node.tell_watchers();
        }
    }

    fn send_fetches(&mut self, n: usize) {
        let now_us = self.now_us.get();
        self.connections.retain(|connection| connection.is_fetching || connection.session.is_some());
        for leader in 0..3 {
            let is_reachable = self.processes[leader].is_up;
            let Process { node, fetchers, broker_epoch, .. } = &mut self.processes[n];
            match self.connections.iter_mut().find(|known| known.is_fetching && (known.follower, known.leader) == (n, leader)) {
                Some(connection) if fetchers[leader].fetch_due_us() <= now_us => {
                    connection.fetches.extend(fetchers[leader].fetch(node, 0, now_us))
                }
                None if is_reachable && !fetchers[leader].is_empty() => {
                    self.sessions += 1;
                    let (session, (fetches, answers)) =
                        (Some(SessionState::new(NODES[n], *broker_epoch, self.sessions, now_us)), Default::default());
                    self.connections.push(Connection { leader, follower: n, session, is_fetching: true, fetches, answers });
                }
                _ => {}
            }
        }
    }

    fn take_fetch(&mut self, n: usize) -> Checked {
        // An old connection is served rarely, so that its messages come late.
        let serves_old = self.below(8) == 0;
        let node = &self.processes[n].node;
        for connection in self.connections.iter_mut().filter(|connection| connection.leader == n && (connection.is_fetching || serves_old))
        {
            let Some(session) = &mut connection.session else { continue };
            if let Some(fetch) = connection.fetches.pop_front() {
                session.confirm(fetch.taken, fetch.pause_us, self.now_us.get())?;
                fetch.changes.into_iter().try_for_each(|change| session.change(change, node))?;
            } else if !connection.is_fetching && self.now_us.get().is_multiple_of(8_000) {
                while session.end_one(node) {}
                connection.session = None;
            }
        }
        Ok(())
    }

    fn send_answers(&mut self, n: usize) {
        let (node, now_us) = (&self.processes[n].node, self.now_us.get());
        for connection in self.connections.iter_mut().filter(|connection| connection.leader == n) {
            let Some(session) = connection.session.as_mut().filter(|session| session.answer_due_us(0).is_some_and(|due| due <= now_us))
            else {
                continue;
            };
            session.begin_answer(0, now_us);
            let mut answer = Vec::new();
            while let Some(step) = session.step(node) {
                answer.push(match step {
                    Step::Tell(news) => (news, Vec::new()),
                    Step::Read(read) => {
                        let count = (read.max_bytes / RECORD_BYTES).max(1) as usize;
                        let records: Vec<Record> = node.log.records.range(read.from..).take(count).map(|(_, record)| *record).collect();
                        let found = (read.from + records.len() as i64, records.len() as u32 * RECORD_BYTES);
                        (session.have_read(&read, Some(found), node), records)
                    }
                });
            }
            connection.answers.extend(session.end_answer().then_some(answer));
        }
    }

    fn take_answer(&mut self, n: usize) -> Checked {
        let Process { node, fetchers, .. } = &mut self.processes[n];
        for connection in self.connections.iter_mut().filter(|connection| connection.follower == n && connection.is_fetching) {
            let fetcher = &mut fetchers[connection.leader];
            let Some(answer) = connection.answers.pop_front() else {
                if connection.session.is_none() {
                    connection.is_fetching = false;
                    fetcher.disconnected();
                }
                continue;
            };
            fetcher.took_answer(answer.iter().map(|(_, records)| records.len() * RECORD_BYTES as usize).sum());
            for (news, records) in answer {
                take_news(node, fetcher, news, &records, self.now_us.get(), &mut self.seen)?;
            }
        }
        Ok(())
    }

    fn keep_isr(&mut self, n: usize) {
        let Process { node, applied, .. } = &self.processes[n];
        let (nodes, limit) = (self.metadata.0[*applied].nodes, LagLimit { now_us: self.now_us.get(), max_us: LAG_MAX_US });
        let change = node.lead(|leader| leader.isr_change(ID, node.log.end, limit, |id: BrokerId| Some(nodes[id.get() as usize])));
        self.requests.extend(change.flatten().filter(|change| !self.requests.contains(change)));
    }

    fn control(&mut self, n: usize) {
        if !self.metadata.newest().nodes[n].may_join {
            self.metadata.unfence(n);
        } else if !self.requests.is_empty() && self.below(3) == 0 {
            let at = self.below(self.requests.len());
            self.seen.isr_changes += u64::from(self.metadata.alter(&self.requests.swap_remove(at)));
        }
    }

    fn check(&mut self) -> Checked {
        for process in self.processes.iter_mut().filter(|process| process.is_up) {
            let (node, role) = (&process.node, process.node.role.borrow());
            let (id, high_watermark) = (node.id, node.high_watermark.get());
            let before = std::mem::replace(&mut process.checked, (role.epoch(), high_watermark));
            if high_watermark > node.log.ack_end || (before.0 == role.epoch() && high_watermark < before.1) {
                return Err(format!("node {id}: high watermark {high_watermark} after {before:?}, acknowledged end {}", node.log.ack_end));
            }
            if role.leader().is_none() {
                continue;
            }
            if before.0 != LeaderEpoch::NONE && high_watermark > before.1 && self.metadata.0[process.applied].partition.isr.len() < MIN_ISR
            {
                return Err(format!("node {id}: the high watermark has moved below the minimum of in-sync replicas"));
            }
            let from = Offset::new(self.committed.len() as i64).min(high_watermark);
            self.committed.extend(node.log.records.range(from..high_watermark).map(|(_, record)| *record));
        }
        let (eligible, end) = (self.metadata.eligible(), Offset::new(self.committed.len() as i64));
        for Process { node, .. } in self.processes.iter().filter(|process| !process.is_wiped) {
            let (id, high_watermark) = (node.id, node.high_watermark.get());
            let needed = if eligible.contains(&id) { end.max(high_watermark) } else { high_watermark };
            // Equal records of one epoch have equal predecessors, unless a bug breaks that: the end of the run compares them all.
            let differs =
                |offset: Offset| offset >= self.deleted && node.log.records.get(&offset) != self.committed.get(offset.get() as usize);
            if needed > end || needed > node.log.ack_end || (1..=3).any(|back| differs(needed + -back)) {
                return Err(format!("node {id} lacks acknowledged records below {needed}: {:?}, {end} are committed", node.log.position()));
            }
        }
        Ok(())
    }

    fn is_at_rest(&self) -> bool {
        let kept = || self.committed.iter().skip(self.deleted.get() as usize);
        let is_complete = |Process { node, is_up, .. }: &Process| {
            let has_all = node.high_watermark.get() == node.log.end && node.log.end.get() == self.committed.len() as i64;
            *is_up && has_all && node.log.records.range(self.deleted..).map(|(_, record)| record).eq(kept())
        };
        self.metadata.newest().partition.isr.len() == 3 && self.processes.iter().all(is_complete)
    }
}

/// What `fetcher.rs` and `repairs.rs` do.
fn take_news(node: &mut Node, fetcher: &mut FetcherState, news: News, records: &[Record], now_us: u64, seen: &mut Seen) -> Checked {
    let (News::Ended { number, .. }
    | News::Producers { number, .. }
    | News::Lone { number, .. }
    | News::Records(Records { number, .. })
    | News::Proven(Records { number, .. }, _)) = news
    else {
        return Ok(());
    };
    let Some((_, epoch)) = fetcher.resolve(number) else { return Ok(()) };
    match news {
        News::Records(told) | News::Proven(told, _) => {
            if told.from < node.log.end || (told.from > node.log.end && node.log.start < node.log.end) {
                return Err(format!("node {}: records from {} for a log that ends at {}", node.id, told.from, node.log.end));
            }
            records.iter().zip(0..).for_each(|(record, index)| node.log.append(told.from + index, *record));
            *node.role.borrow_mut() =
                Role::Follower(FollowerState { epoch, high_watermark: told.high_watermark, log_start: told.log_start });
            node.move_high_watermark();
            node.tell_watchers();
            fetcher.succeeded(number);
        }
        News::Ended { why: Refusal::Mismatch(mismatch), .. } => {
            let high_watermark = node.high_watermark.get();
            let repair = Repair::of(&node.log, epoch, high_watermark, mismatch);
            if repair.loses_records(node.log.position(), high_watermark) {
                return Err(format!("node {}: {repair:?} below the high watermark {high_watermark}", node.id));
            }
            *(if matches!(repair, Repair::Reset(_)) { &mut seen.resets } else { &mut seen.truncations }) += 1;
            node.log.repair(repair);
            node.high_watermark.set(high_watermark.min(node.log.ack_end).max(node.log.start));
            *node.role.borrow_mut() = Role::follower(epoch);
            fetcher.failed(number, now_us);
        }
        News::Producers { .. } | News::Lone { .. } | News::Arrived { .. } => {}
        News::Ended { .. } => fetcher.failed(number, now_us),
    }
    Ok(())
}
