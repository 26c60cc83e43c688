//! Runs the load after the set-up: starts the load threads, then warm-up, measured phase and drain, and stops them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use super::backlog::{BacklogWatch, Reading};
use super::failure::Failing;
use super::flow::{Flow, Flowed, Prepared};
use super::neighbour::{NeighbourLoad, Reached};
use super::pauses::Pausing;
use super::setup;
use super::timeline::Timeline;
use super::{Cues, Progress, SecondSeen};
use crate::admin::Admin;
use crate::client::topology::Topology;
use crate::clock::{now_ns, own_cpu_seconds, unix_ms};
use crate::cost::{HostCounts, steal_ticks};
use crate::cpus;
use crate::error::BenchError;
use crate::guard::DiskWatch;
use crate::interrupt::{self, Flag};
use crate::load::shared::Shared;
use crate::result::validity::of_stream;
use crate::result::{NodeFailure, Phase};
use crate::scenario::{Acks, Restart, Scenario};
use crate::stats::quiet::Sieve;
use crate::stats::steady::{self, is_steady};
use crate::target::Target;

const SECOND: u64 = 1_000_000_000;
/// How often the main thread checks the run.
const LOOK: Duration = Duration::from_millis(50);
/// Longest wait until readers and idle connections are connected.
const STAND_NS: u64 = 60 * SECOND;
/// That wait is longer by this for each consumer, because a coordinator writes down every group.
const STAND_EACH_NS: u64 = SECOND / 10;
/// Seconds after which a run ends if all its records were refused.
const REFUSED_FOR_S: u32 = 3;
/// Nanoseconds from the last preparation to the first record.
const LEAD_NS: u64 = 100_000_000;

/// How a run went.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Empty if no load threads ran.
    pub(super) streams: Vec<Flowed>,
    /// Of all streams together.
    pub(super) timeline: Timeline,
    pub(super) schedule_unix_ms: Option<i64>,
    pub(super) phases: Vec<Phase>,
    /// First second of the measured phase and the one after its last.
    pub(super) measured: (u32, u32),
    pub(super) interrupted: bool,
    pub(super) died: Option<String>,
    /// CPU seconds of the generator in the measured phase.
    pub(super) cpu_s: f64,
    /// Seconds of it that each load thread ran, and waited for a CPU.
    pub(super) threads: Vec<(f64, f64)>,
    /// Steal time in it, CPU seconds.
    pub(super) steal_s: Option<f64>,
    /// Steal counter of the load threads' CPUs at the beginning of each second.
    pub(super) sieve: Sieve,
    pub(super) down_ns: u64,
    pub(super) first_ack_ns: u64,
    pub(super) ended_ns: u64,
    pub(super) notes: Vec<String>,
    /// Errors of the preload by kind: a repeated batch may be after later ones in the log.
    pub(super) preload_errors: BTreeMap<String, u64>,
    pub(super) backlog: Option<BacklogWatch>,
    pub(super) neighbour: Option<Reached>,
    pub(super) failure: Option<NodeFailure>,
}

/// Time in the drain after which the steal of the last second is counted, nanoseconds.
const NEIGHBOUR_NS: u64 = 50_000_000;

/// When a run ends.
#[derive(Clone, Copy, Debug)]
pub(super) enum Length {
    /// By the scenario's phases.
    Phases,
    /// Until every producer has sent its records.
    Records,
}

/// The main thread's side of a run.
pub(super) struct Conductor<'a> {
    scenario: &'a Scenario,
    /// One for each stream.
    flows: Vec<Flow>,
    pub(super) target: &'a mut dyn Target,
    pub(super) flag: &'a Flag,
    pub(super) progress: &'a mut dyn FnMut(Progress<'_>),
    /// Set if other load hosts take part.
    pub(super) cues: Option<&'a Cues>,
    pub(super) disks: Arc<DiskWatch>,
    /// Set if the scenario has one.
    pub(super) neighbour: Option<NeighbourLoad>,
    /// Set if one node is to go down.
    pub(super) failing: Option<Failing>,
    pub(super) pausing: Option<Pausing>,
    /// The index of the node that has named the leaders last.
    informant: Cell<usize>,
    out: Outcome,
    shown: u32,
    phase: &'static str,
}

impl<'a> Conductor<'a> {
    /// Starts the load threads of all streams; they wait for the start.
    pub(super) fn new(
        scenario: &'a Scenario,
        streams: Vec<Prepared>,
        target: &'a mut dyn Target,
        flag: &'a Flag,
        progress: &'a mut dyn FnMut(Progress<'_>),
    ) -> Result<Conductor<'a>, BenchError> {
        let start = |(number, stream): (usize, Prepared)| Flow::start(stream, number * scenario.generator.threads as usize);
        Ok(Conductor {
            scenario,
            flows: streams.into_iter().enumerate().map(start).collect::<Result<_, _>>()?,
            target,
            flag,
            progress,
            cues: None,
            disks: Arc::default(),
            neighbour: None,
            failing: None,
            pausing: None,
            informant: Cell::new(0),
            out: Outcome::default(),
            shown: 0,
            phase: "",
        })
    }

    /// The state of each stream. All have the same schedule.
    fn all(&self) -> impl Iterator<Item = &Shared> {
        self.flows.iter().map(|flow| &*flow.shared)
    }

    fn first(&self) -> &Shared {
        &self.flows[0].shared
    }

    /// Sets a time for all streams.
    fn tell(&self, which: fn(&Shared) -> &AtomicU64, ns: u64) {
        self.all().for_each(|shared| which(shared).store(ns, Ordering::Relaxed));
    }

    /// Whether any stream has some of these.
    fn has_any(&self, count: fn(&Shared) -> &AtomicUsize) -> bool {
        self.all().any(|shared| count(shared).load(Ordering::Acquire) > 0)
    }

    /// Runs until the end.
    pub(super) fn run(mut self, length: Length) -> Result<Outcome, BenchError> {
        let done = self.stand().and_then(|()| match length {
            Length::Phases => self.phases(),
            Length::Records => self.until_sent(),
        });
        self.all().for_each(|shared| shared.stop.store(true, Ordering::Relaxed));
        self.out.ended_ns = now_ns();
        self.out.down_ns = self.first().down_ns.load(Ordering::Relaxed);
        for flow in self.flows.drain(..) {
            self.out.streams.push(flow.end(&mut self.out.timeline)?);
        }
        let reached = self.neighbour.take().map(|neighbour| neighbour.end(self.out.measured)).transpose();
        self.out.neighbour = reached.map_err(|e| BenchError::host("the neighbour's load thread", e))?;
        if let Some(failing) = &self.failing {
            self.out.failure = failing.report(&self.out.timeline, self.out.measured);
            self.out.notes.extend(failing.end(self.target).err().map(|error| error.to_string()));
        }
        let first_acks = self.out.streams.iter().map(|stream| stream.shared.first_ack_ns.load(Ordering::Relaxed));
        self.out.first_ack_ns = first_acks.filter(|ns| *ns > 0).min().unwrap_or(0);
        match done {
            Err(BenchError::Target { target, reason }) => {
                let errors: Vec<String> =
                    super::verdict::errors(&self.out, &self.out.streams).iter().map(|(kind, n)| format!("{kind} {n}")).collect();
                let reason = if errors.is_empty() { reason } else { format!("{reason} (errors: {})", errors.join(", ")) };
                Err(BenchError::Target { target, reason })
            }
            done => done.map(|()| self.out),
        }
    }

    /// What the load threads ran and waited so far; empty where the kernel does not count it.
    fn thread_times(&self) -> Vec<(u64, u64)> {
        let threads = self.all().flat_map(|shared| shared.threads.lock().unwrap_or_else(PoisonError::into_inner).clone());
        threads.map(cpus::times).collect::<Option<_>>().unwrap_or_default()
    }

    /// Waits until readers and idle connections are ready, then sets the start.
    fn stand(&mut self) -> Result<(), BenchError> {
        let begun = now_ns();
        let patience_ns = STAND_NS + STAND_EACH_NS * self.scenario.consumer_count();
        while self.has_any(|shared| &shared.unready) {
            self.look();
            if interrupt::is_raised(self.flag) {
                break;
            }
            if let Some(status) = self.target.unasked_end() {
                return Err(BenchError::target(self.target.name(), format!("the server exited ({status})")));
            }
            if now_ns() - begun > patience_ns || self.flows.iter().any(Flow::has_failed) {
                let hint = match self.scenario.background.connections {
                    0 => String::new(),
                    n => format!(" ({n} of them idle); the server may limit its connections or open files"),
                };
                let why = format!("not all connections were ready after {} s{hint}", patience_ns / SECOND);
                return Err(BenchError::target(self.target.bootstrap(), why));
            }
        }
        let cued_ns = self.cues.and_then(|cues| self.await_start(cues));
        self.out.sieve.reading(steal_ticks(&self.scenario.generator.cpus));
        let start_ns = cued_ns.unwrap_or_else(|| now_ns() + LEAD_NS);
        self.all().for_each(|shared| shared.start_at(start_ns));
        self.out.schedule_unix_ms = Some(unix_ms() + (start_ns as i64 - now_ns() as i64) / 1_000_000);
        self.tell(|shared| &shared.answered_ns, start_ns);
        Ok(())
    }

    /// Waits until the start of all load hosts is near, and returns it; `None` after an interruption.
    fn await_start(&mut self, cues: &Cues) -> Option<u64> {
        cues.is_ready.store(true, Ordering::Relaxed);
        while !interrupt::is_raised(self.flag) {
            match cues.start_ns.get() {
                Some(start_ns) if now_ns() + LEAD_NS >= *start_ns => return Some(*start_ns),
                _ => self.look(),
            }
        }
        None
    }

    /// The first measured second of a run that is warm; `None` while another load host is not.
    fn first_measured_second(&self) -> Option<u32> {
        let own = (self.second_now() + 1).max(self.scenario.warmup_s);
        let Some(cues) = self.cues else { return Some(own) };
        cues.is_warm.store(true, Ordering::Relaxed);
        cues.measure_from_s.get().map(|second| own.max(*second))
    }

    /// Receives the data of the load threads for a moment.
    fn look(&mut self) {
        #[allow(clippy::disallowed_methods)] // Not a shard, and the load threads signal nothing.
        std::thread::sleep(LOOK);
        self.flows.iter_mut().for_each(|flow| flow.collect(&mut self.out.timeline));
    }

    /// Checks the run; false if it must end immediately.
    fn turn(&mut self) -> bool {
        if let Some(neighbour) = &mut self.neighbour {
            neighbour.follow(&self.flows[0].shared);
        }
        self.look();
        let now = now_ns();
        let start = self.first().start_ns();
        let second = (now.saturating_sub(start) / SECOND) as u32;
        if now >= start {
            self.read_steal(second, (now - start) % SECOND);
        }
        // A second is shown a moment after its end, when the threads have sent their data.
        while self.shown < second && now > start + u64::from(self.shown + 1) * SECOND + SECOND / 10 {
            let (counts, latency) = self.out.timeline.second(self.shown);
            let seen = SecondSeen { second: self.shown, phase: self.phase, counts, latency: &latency };
            (self.progress)(Progress::Second(&seen));
            self.shown += 1;
        }
        if interrupt::is_raised(self.flag) || self.disks.alarm().is_some() {
            self.out.interrupted = true;
            return false;
        }
        if self.flows.iter().any(Flow::has_failed) || self.neighbour.as_ref().is_some_and(NeighbourLoad::has_failed) {
            self.out.died = Some("a load thread ended".to_string());
            return false;
        }
        if let Some(status) = self.target.unasked_end() {
            self.out.died = Some(format!("the server exited ({status})"));
            return false;
        }
        for shared in self.all().chain(self.neighbour.as_ref().map(|neighbour| &*neighbour.shared)) {
            if shared.stale.swap(false, Ordering::Relaxed) {
                self.refresh(shared);
            }
        }
        // Nobody asks the server anything while the consumers pause.
        let is_paused = self.scenario.stream().producers.acks == Acks::None && self.first().builds_backlog.load(Ordering::Relaxed);
        if is_paused || !self.flows.iter().any(Flow::expects_answers) {
            self.tell(|shared| &shared.answered_ns, now);
        }
        let silent = now.saturating_sub(self.all().map(|shared| shared.answered_ns.load(Ordering::Relaxed)).max().unwrap_or(now));
        if silent > u64::from(self.scenario.generator.dead_after_s) * SECOND {
            self.out.died = Some(format!("no response for {} s", silent / SECOND));
            return false;
        }
        true
    }

    /// Reads the steal counter at the beginning of each second (`into_ns` ago); late readings are skipped. The very first reading is before
    /// the first second.
    fn read_steal(&mut self, second: u32, into_ns: u64) {
        let sieve = &mut self.out.sieve;
        while sieve.readings() <= second as usize + 1 {
            let in_time = sieve.readings() == second as usize + 1 && into_ns < SECOND / 2;
            sieve.reading(if in_time { steal_ticks(&self.scenario.generator.cpus) } else { None });
        }
    }

    /// Requests the leaders again. A failure does no harm, because a thread that misses a leader asks again.
    fn refresh(&self, shared: &Shared) {
        let (before, _) = shared.topology();
        let connect = if before.nodes.len() > 1 { Admin::connect_briefly } else { Admin::connect };
        let in_turn = before.nodes.iter().enumerate().cycle().skip(self.informant.get()).take(before.nodes.len());
        // The wait for a node that stands still would be measured as a part of the pause.
        for (index, node) in in_turn.filter(|(_, node)| !self.failing.as_ref().is_some_and(|failing| failing.has_down(node.id))) {
            let Ok(mut admin) = connect(node.address, before.access(node).as_ref(), self.flag) else { continue };
            if let Ok(Some(next)) = admin.topology(&before.topics, before.partitions, &before)
                // New brokers would need new connections; the run uses only the brokers from its beginning.
                && next.nodes.len() == before.nodes.len()
            {
                self.informant.set(index);
                if next.leaders != before.leaders || next.nodes != before.nodes {
                    shared.set_topology(Topology { changes: before.changes + 1, ..next });
                }
                return;
            }
        }
    }

    fn enter(&mut self, phase: &'static str, from_s: u32) {
        if !self.phase.is_empty() {
            (self.progress)(Progress::PhaseEnded(self.phase));
            if let Some(last) = self.out.phases.last_mut() {
                last.to_s = from_s;
            }
        }
        self.phase = phase;
        if !phase.is_empty() {
            self.out.phases.push(Phase { name: phase.to_string(), from_s, to_s: from_s, steady: None });
            (self.progress)(Progress::PhaseStarted(phase));
        }
    }

    fn second_now(&self) -> u32 {
        (now_ns().saturating_sub(self.first().start_ns()) / SECOND) as u32
    }

    fn until_sent(&mut self) -> Result<(), BenchError> {
        while self.turn() && self.has_any(|shared| &shared.producers_busy) {}
        Ok(())
    }

    fn phases(&mut self) -> Result<(), BenchError> {
        let s = self.scenario;
        let start = self.first().start_ns();
        let at = |second: u32| start + u64::from(second) * SECOND;
        // A backlog that is drained earlier shortens this again.
        let longest_s = s.backlog.map_or(s.duration_s, |backlog| backlog.longest_s.max(s.duration_s));
        let copies = s.stream().consumers.iter().map(|set| u64::from(set.copies)).sum();
        self.out.backlog = s.backlog.map(|backlog| BacklogWatch::new(backlog, copies));
        self.first().builds_backlog.store(s.backlog.is_some(), Ordering::Relaxed);
        let set = |conductor: &Self, from: u32| {
            conductor.tell(|shared| &shared.end_ns, at(from + longest_s));
            conductor.tell(|shared| &shared.measured_ns, at(from));
        };
        let mut from = s.warmup_s;
        let mut waits = s.warmup_max_s > s.warmup_s;
        if !waits {
            set(self, from);
        }
        let mut steady = None;
        let mut go_on = true;
        if s.warmup_max_s > 0 {
            self.enter("warmup", 0);
            while go_on && now_ns() < at(from) {
                self.check_refusal()?;
                go_on = self.turn();
                // Decided a second early, so that the measured phase begins with a whole second.
                if waits && steady.is_none() && self.shown + 1 >= from {
                    let (throughput, p99) = self.out.timeline.recent(self.shown, steady::SECONDS);
                    let calm = is_steady(&throughput) && (p99.len() < steady::SECONDS || is_steady(&p99));
                    if calm || self.shown + 2 >= s.warmup_max_s {
                        steady = Some(calm);
                    } else {
                        from = self.shown + 2;
                    }
                }
                if waits && steady.is_some() {
                    let first = self.first_measured_second();
                    from = first.unwrap_or(self.second_now() + 2);
                    if first.is_some() {
                        waits = false;
                        set(self, from);
                    }
                }
            }
            if let Some(phase) = self.out.phases.last_mut() {
                phase.steady = steady;
            }
        }
        let mut to = from + longest_s;
        if go_on {
            self.out.timeline.measured_from = Some(from);
            self.enter("measured", from);
            let cpu_at = own_cpu();
            let threads_at = self.thread_times();
            let host_at = HostCounts::read();
            let mut restart = s.restart.filter(|r| r.node.is_none());
            while go_on && now_ns() < at(to) {
                if let Some(r) = restart.take_if(|r| now_ns() >= at(from + r.at_s)) {
                    self.restart(r)?;
                }
                if let Some(failing) = &mut self.failing {
                    failing.step(self.target, from, now_ns().saturating_sub(start))?;
                }
                self.check_refusal()?;
                self.pausing.iter_mut().try_for_each(|pausing| pausing.step(self.target, Some(now_ns().saturating_sub(start))))?;
                let shown_before = self.shown;
                go_on = self.turn();
                if self.shown > shown_before.max(from) && self.has_just_drained(from) {
                    to = (self.second_now() + 1).max(from + s.duration_s).min(to);
                    self.tell(|shared| &shared.end_ns, at(to));
                }
                if self.cues.is_some_and(|cues| cues.ends_early.load(Ordering::Relaxed)) {
                    to = to.min(self.second_now() + 1);
                    self.tell(|shared| &shared.end_ns, at(to));
                }
            }
            self.pausing.iter_mut().try_for_each(|pausing| pausing.step(self.target, None))?;
            self.first().builds_backlog.store(false, Ordering::Relaxed);
            self.out.cpu_s = own_cpu() - cpu_at;
            self.out.steal_s = HostCounts::read().since(&host_at, 0.0).steal_s;
            let between = |((ran, waited), (ran_at, waited_at)): (&(u64, u64), &(u64, u64))| {
                (ran.saturating_sub(*ran_at) as f64 / 1e9, waited.saturating_sub(*waited_at) as f64 / 1e9)
            };
            self.out.threads = self.thread_times().iter().zip(&threads_at).map(between).collect();
            self.out.measured = (from, if go_on { to } else { self.second_now().min(to) });
        }
        let now = self.second_now();
        self.enter(if go_on { "drain" } else { "" }, if go_on { to } else { now });
        if go_on {
            let deadline = at(to) + u64::from(s.drain_s) * SECOND;
            self.drain(deadline);
            self.drain_neighbour(deadline);
            if self.out.sieve.readings() == to as usize + 2 && now_ns() >= at(to) + NEIGHBOUR_NS {
                // The steal of the last second is counted by now.
                self.out.sieve.reading(steal_ticks(&s.generator.cpus));
            }
            let now = self.second_now();
            self.enter("", now.max(to));
        }
        Ok(())
    }

    /// Ends a run whose server has taken no record of a stream in its first seconds, and says why.
    fn check_refusal(&self) -> Result<(), BenchError> {
        let mut unserved = self.flows.iter().filter(|flow| self.shown == REFUSED_FOR_S && flow.timeline.total.acked == 0);
        let Some((flow, why)) = unserved.find_map(|flow| Some((flow, flow.shared.refusal.get()?))) else { return Ok(()) };
        Err(BenchError::target(self.target.bootstrap(), of_stream(&flow.plan.stream.name, &format!("it refuses every record with {why}"))))
    }

    /// Follows the backlog after another second of the measured phase, which began at `from`.
    fn has_just_drained(&mut self, from: u32) -> bool {
        let Some(watch) = self.out.backlog.as_mut().filter(|watch| !watch.is_drained()) else { return false };
        let timeline = &self.out.timeline;
        watch.see(Reading {
            seconds: self.shown - from,
            of_run: timeline.counts(0, self.shown),
            of_measured: timeline.counts(from, self.shown),
            of_last_second: timeline.counts(self.shown - 1, self.shown),
        });
        self.flows[0].shared.builds_backlog.store(!watch.is_built(), Ordering::Relaxed);
        watch.is_drained()
    }

    /// Waits for responses, then until the readers reach the end.
    fn drain(&mut self, deadline: u64) {
        while self.has_any(|shared| &shared.producers_busy) && now_ns() < deadline {
            if !self.turn() {
                return;
            }
        }
        if self.scenario.consumer_count() == 0 {
            return;
        }
        // The readers need the rest of the time.
        let stored_by = deadline - deadline.saturating_sub(now_ns()) / 4;
        let lacks_ends = |flow: &Flow| !flow.plan.stream.consumers.is_empty() && flow.shared.end_offsets.get().is_none();
        loop {
            for flow in self.flows.iter().filter(|flow| lacks_ends(flow)) {
                if let Ok(ends) = setup::offsets(&flow.shared.topology().0, -1, self.flag)
                    && (now_ns() >= stored_by || flow.has_all_arrived(&ends))
                {
                    let _ = flow.shared.end_offsets.set(ends);
                }
            }
            if !self.flows.iter().any(lacks_ends) {
                break;
            }
            if now_ns() >= deadline || !self.turn() {
                return;
            }
        }
        // The threads read the offsets at their next tick.
        self.look();
        while self.has_any(|shared| &shared.readers_busy) && now_ns() < deadline && self.turn() {}
    }

    /// Its last requests would otherwise meet the deletion of their topic, or the next block of a comparison.
    fn drain_neighbour(&mut self, deadline: u64) {
        while self.neighbour.as_ref().is_some_and(NeighbourLoad::is_busy) && now_ns() < deadline && self.out.died.is_none() && self.turn() {
        }
    }

    fn restart(&mut self, r: Restart) -> Result<(), BenchError> {
        (self.progress)(Progress::SettingUp(if r.kill { "killing the server" } else { "stopping the server" }));
        self.tell(|shared| &shared.down_ns, now_ns());
        if r.kill {
            self.target.kill()?
        } else {
            self.target.stop()?
        }
        if interrupt::pause(Duration::from_millis(u64::from(r.down_ms)), self.flag).is_err() {
            // The next check ends the run with the data so far.
            return Ok(());
        }
        (self.progress)(Progress::SettingUp("restarting the server"));
        self.target.start()
    }
}

fn own_cpu() -> f64 {
    let (user, system) = own_cpu_seconds();
    user + system
}
