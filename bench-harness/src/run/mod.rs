//! `run`: one run of one scenario against one target, from set-up to verdict.

mod backlog;
mod conduct;
mod counted;
mod cues;
mod failure;
mod lasting;
mod neighbour;
mod pauses;
pub mod session;
pub(crate) mod setup;
mod spread;
mod start_up;
mod timeline;
mod verdict;

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conduct::{Conductor, Length, Outcome, ReaderStart};

use crate::admin::Admin;
use crate::admin::promise::CLEANUP;
use crate::client::topology::Topology;
use crate::clock::{now_ns, unix_ms};
use crate::error::BenchError;
use crate::guard::{DiskWatch, Extent};
use crate::interrupt::{self, Flag};
use crate::load::delivery::Sent;
use crate::load::reader::ReaderSet;
use crate::load::shared::{Plan, TransactionCounts};
use crate::result::{Counts, Metric, RunResult, SCHEMA, TargetInfo};
use crate::scenario::{Acks, Preload, Scenario, Shape};
use crate::stats::latency::Latency;
use crate::target::{Target, contact};

pub(crate) use cues::Cues;
pub(crate) use spread::Spread;

/// How long an interrupted run waits for each answer while it deletes its topics.
const CLEAN_WAIT: Duration = Duration::from_millis(300);

/// Progress of a run, for the caller.
#[derive(Debug)]
pub enum Progress<'a> {
    /// A step of the set-up, for people.
    SettingUp(&'a str),
    /// The topics exist, and have these leaders.
    TopicsReady(&'a Topology),
    /// A phase begins: `warmup`, `measured`, `drain`. Server-side cost is sampled here, and at [`Progress::PhaseEnded`].
    PhaseStarted(&'static str),
    /// A phase has ended.
    PhaseEnded(&'static str),
    /// The load has ended. Its topics still exist.
    LoadEnded,
    /// A second has passed. Its pending records are missing.
    Second(&'a SecondSeen<'a>),
}

/// The data of a second that has just passed.
#[derive(Debug)]
pub struct SecondSeen<'a> {
    /// Seconds from the start of the schedule.
    pub second: u32,
    /// Phase it belongs to.
    pub phase: &'static str,
    /// What happened in it.
    pub counts: Counts,
    /// Latencies completed so far of records intended in it.
    pub latency: &'a BTreeMap<Metric, Latency>,
}

/// Runs `scenario` against `target`, which must be running (except for scenarios that start it). Raising `flag` ends the run within a
/// second with an incomplete result. Also returns invalid results; see the verdict.
pub fn run(
    scenario: &Scenario,
    target: &mut dyn Target,
    flag: &Flag,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<RunResult, BenchError> {
    run_on_cue(scenario, target, flag, None, Spread::Not, progress)
}

/// An odd number that no recent run is likely to have had.
pub(crate) fn new_run_id() -> u32 {
    (now_ns() ^ (u64::from(std::process::id()) << 20)) as u32 | 1
}

/// The same as [`run`], in step with other load hosts if there are `cues`.
pub(crate) fn run_on_cue(
    scenario: &Scenario,
    target: &mut dyn Target,
    flag: &Flag,
    cues: Option<&Cues>,
    spread: Spread,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<RunResult, BenchError> {
    let started_unix_ms = unix_ms();
    let run_id = cues.and_then(|cues| cues.run_id.get().copied()).unwrap_or_else(new_run_id);
    setup::raise_file_limit(open_files(scenario, 1))?;

    if scenario.restart.is_some() && target.pid().is_none() {
        let why = "the scenario restarts the server: choose a target that this program starts, such as coreline or kafka";
        return Err(BenchError::target(target.bootstrap(), why));
    }
    if scenario.restart.is_some_and(|restart| restart.node.is_some()) && target.nodes() < 2 {
        let why = "one node of a cluster fails here: choose a target such as coreline,nodes=3 or kafka,nodes=3";
        return Err(BenchError::Config(format!("{}: {why}", scenario.name)));
    }
    counted::check(scenario, target)?;
    let fitted = if scenario.topic.existing.is_empty() { None } else { Some(lasting::fit(scenario, target, flag)?) };
    let scenario = fitted.as_ref().unwrap_or(scenario);
    let widened = OnceCell::new();
    let mut run = Run { scenario, target, flag, cues, progress, run_id, found: Found::default(), disks: Arc::default() };
    let done = run.attempt(spread, &widened);
    let Run { scenario, target, found, disks, .. } = run;
    // An alarm after the end of the load has stopped nothing.
    let stopped = disks.alarm().filter(|_| !done.as_ref().is_ok_and(|(outcome, ..)| !outcome.interrupted));
    drop(disks);

    // A dead server would not respond, and the data of a server started for an interrupted run is deleted anyway.
    let died = matches!(&done, Ok((outcome, ..)) if outcome.died.is_some());
    let thrown_away = interrupt::is_raised(flag) && target.pid().is_some();
    let tidied = found.topology.as_ref().filter(|_| !died && !thrown_away).map(|topology| lasting::tidy(scenario, run_id, topology, flag));
    let cleaned = if scenario.topic.keep || died || thrown_away { Ok(()) } else { clean(target, &found, flag) };
    let (mut outcome, plan, preload) = match done {
        Err(BenchError::Interrupted) => cut_short(scenario, run_id),
        done => done?,
    };
    outcome.notes.extend(scenario.notes.iter().cloned().chain(found.notes));
    outcome.notes.extend(tidied.unwrap_or_default());
    outcome.preload_errors = found.preload_errors;
    if let Err(e) = cleaned {
        outcome.notes.push(format!("the topics were not deleted: {e}"));
    }
    let mut result = compose(scenario, &plan, &mut outcome, preload);
    result.started_unix_ms = started_unix_ms;
    result.run_id = run_id;
    result.verdict.reasons.splice(..0, stopped.clone());
    result.stopped = stopped;
    result.target = TargetInfo {
        name: target.name(),
        bootstrap: target.bootstrap(),
        pid: target.pid(),
        brokers: found.brokers,
        leaders: found.topology.as_ref().map(Topology::led).unwrap_or_default(),
        promise: found.promise,
        version: found.version,
        io: found.io,
        died: outcome.died.clone(),
        ..Default::default()
    };
    result.figures.extend(found.figures);
    if let Some(counted) = found.counted {
        counted.fill(scenario, &mut result);
    }
    Ok(result)
}

/// The result of a run that was interrupted before it began.
pub fn interrupted(scenario: &Scenario, target: &str) -> RunResult {
    let (mut outcome, plan, preload) = cut_short(scenario, 0);
    let target = TargetInfo { name: target.to_string(), ..Default::default() };
    RunResult { started_unix_ms: unix_ms(), target, ..compose(scenario, &plan, &mut outcome, preload) }
}

fn cut_short(scenario: &Scenario, run_id: u32) -> (Outcome, Plan, Vec<Sent>) {
    (Outcome { interrupted: true, ..Outcome::default() }, Plan::new(scenario, run_id, None, u64::MAX), Vec::new())
}

/// Most open files with so many brokers. Group members and transactional producers have one more connection, to their coordinator.
fn open_files(scenario: &Scenario, brokers: u64) -> u64 {
    let producers = u64::from(scenario.producers.count) * (brokers + u64::from(scenario.producers.transactions.is_some()));
    let neighbours = scenario.neighbour.map_or(0, |neighbour| u64::from(neighbour.producers) * brokers);
    producers + neighbours + scenario.consumer_count() * (brokers + 1) + u64::from(scenario.background.connections) + 256
}

/// Deletes the topics of a run. After an interruption it does not wait long for the response.
fn clean(target: &dyn Target, found: &Found, flag: &Flag) -> Result<(), BenchError> {
    let fail = |e: std::io::Error| BenchError::target(target.bootstrap(), e.to_string());
    let topics = &found.topics;
    if topics.is_empty() {
        return Ok(());
    }
    // Retry with a new connection: the server may have been restarted.
    let connect = |address, access: Option<&_>| match interrupt::is_raised(flag) {
        true => Admin::connect_within(address, access, CLEAN_WAIT),
        false => Admin::connect(address, access, flag),
    };
    let address = found.survivor.map_or_else(|| crate::client::names::resolve(&target.bootstrap(), flag), Ok);
    let mut admin = address.and_then(|address| connect(address, target.tls()));
    // The broker that was asked first may have gone meanwhile.
    for topology in found.topology.iter().filter(|topology| topology.nodes.len() > 1) {
        for node in &topology.nodes {
            admin = admin.or_else(|_| connect(node.address, topology.access(node).as_ref()));
        }
    }
    admin.and_then(|mut admin| admin.delete_topics(topics)).map_err(fail)
}

/// The state of a run.
struct Run<'a> {
    scenario: &'a Scenario,
    target: &'a mut dyn Target,
    flag: &'a Flag,
    cues: Option<&'a Cues>,
    progress: &'a mut dyn FnMut(Progress<'_>),
    run_id: u32,
    found: Found,
    disks: Arc<DiskWatch>,
}

/// Data collected during a run, also available after an interruption.
#[derive(Default)]
struct Found {
    notes: Vec<String>,
    figures: BTreeMap<String, f64>,
    preload_errors: BTreeMap<String, u64>,
    /// Topics that were created or requested.
    topics: Vec<String>,
    brokers: u32,
    promise: BTreeMap<String, String>,
    version: Option<String>,
    io: Option<String>,
    /// A node other than the one that the scenario takes down.
    survivor: Option<std::net::SocketAddr>,
    topology: Option<Topology>,
    counted: Option<counted::Counted>,
}

impl<'a> Run<'a> {
    /// Connects, creates the topics, and measures. `widened` gets the scenario if the topic has more partitions than it says.
    fn attempt(&mut self, spread: Spread, widened: &'a OnceCell<Scenario>) -> Result<(Outcome, Plan, Vec<Sent>), BenchError> {
        if self.scenario.start_up.is_some() && self.target.pid().is_none() {
            // The scenario starts the server itself.
            self.target.start()?;
        }
        (self.progress)(Progress::SettingUp("connecting"));
        let (mut admin, address) = contact::connect(self.target, self.flag)?;
        let name = self.target.bootstrap();
        lasting::check_apis(self.scenario, &admin, &name)?;
        setup::check_ports(&mut admin, self.scenario, &name, self.flag)?;
        self.await_nodes(&mut admin)?;
        (self.progress)(Progress::SettingUp("creating topics"));
        let begun = Instant::now();
        let (topology, scenario) = self.create_topics(&mut admin, spread)?;
        self.scenario = scenario.map_or(self.scenario, |scenario| widened.get_or_init(|| scenario));
        self.found.figures.insert("create_topics_s".to_string(), begun.elapsed().as_secs_f64());
        self.found.brokers = topology.nodes.len() as u32;
        // A consumer connects only to its leaders, so fewer files may be enough.
        let _ = setup::raise_file_limit(open_files(self.scenario, u64::from(self.found.brokers)));
        self.found.topology = Some(topology.clone());
        let failing = self.scenario.restart.and_then(|restart| restart.node);
        self.found.survivor = failing.and_then(|id| topology.nodes.iter().find(|node| node.id != id)).map(|node| node.address);
        self.ask_promise(address, &topology)?;
        let mut topics = topology.counted_topics();
        topics.extend(self.scenario.neighbour.map(|neighbour| (self.neighbour_topic(), neighbour.partitions)));
        let disks = DiskWatch::start(&self.scenario.guard, Extent::Run(0), topics, &Flag::default(), self.flag);
        self.disks = Arc::new(disks.map_err(|error| BenchError::host("starting a thread", error))?);
        (self.progress)(Progress::TopicsReady(&topology));
        let measured = self.measure(&mut admin, address, &topology)?;
        (self.progress)(Progress::LoadEnded);
        Ok(measured)
    }

    /// Notes what the server tells of itself and of the topics, and refuses records without keys for a compacted one.
    fn ask_promise(&mut self, address: std::net::SocketAddr, topology: &Topology) -> Result<(), BenchError> {
        // On a connection of its own, which a server that dislikes these questions may close.
        if let Ok(mut admin) = Admin::connect(address, self.target.tls(), self.flag) {
            self.found.promise = admin.promise(&topology.topics).unwrap_or_default();
            if let Some((version, io)) = self.target.pid().is_none().then(|| admin.server_version()).flatten() {
                self.found.version = Some(version);
                self.found.io = io;
            }
        }
        let (s, p) = (self.scenario, &self.scenario.producers);
        if self.found.promise.contains_key(CLEANUP) && p.count > 0 && p.key_bytes == 0 && s.tool.is_none() {
            return Err(BenchError::Config(format!(
                "a compacted topic ({CLEANUP}) takes only records with keys, and those of {} have none; add --set producers.key_bytes=16",
                s.name
            )));
        }
        Ok(())
    }

    /// Preload, start offsets and load, or starts instead of load. Also returns the records of the preload.
    fn measure(
        &mut self,
        admin: &mut Admin,
        address: std::net::SocketAddr,
        topology: &Topology,
    ) -> Result<(Outcome, Plan, Vec<Sent>), BenchError> {
        let s = self.scenario;
        let mut preloaded = Vec::new();
        let preload_id = s.preload.map(|_| self.run_id ^ 0x8000_0000);
        if let Some(preload) = s.preload {
            // New leaders may not be ready yet and would respond with errors.
            setup::offsets_patiently(topology, -1, &self.target.bootstrap(), self.flag)?;
            if s.is_bulk {
                self.found.counted = Some(self.bulk(admin, topology, preload)?);
            } else {
                preloaded = self.preload(admin, topology, preload)?;
            }
        }
        let name = self.target.bootstrap();
        let mut plan = Plan::new(s, self.run_id, preload_id, u64::MAX);
        if let Some(tool) = &s.tool {
            self.found.counted = Some(self.tool(tool, topology)?);
        }
        if s.is_counted() {
            return Ok((Outcome::default(), plan, preloaded));
        }
        if let Some(start_up) = s.start_up {
            let (seconds, outcome) = start_up::measure(s, start_up, topology, address, self.target, self.flag, self.progress)?;
            self.start_figures(seconds);
            return Ok((outcome, plan, preloaded));
        }
        // The preload may have restarted the server.
        *admin = contact::connect(self.target, self.flag)?.0;
        let places = ReaderStart {
            first: setup::offsets_patiently(topology, -2, &name, self.flag)?,
            end: setup::offsets_patiently(topology, -1, &name, self.flag)?,
            coordinators: setup::coordinators(admin, s, self.run_id, &name, self.flag)?,
        };
        let transactional =
            lasting::start_transactional(s, self.run_id, topology, self.flag).map_err(|e| contact::failed(&name, self.flag, e))?;
        plan.transaction_coordinators = transactional.iter().map(|producer| producer.coordinator).collect();
        let ids =
            if transactional.is_empty() { self.producer_ids(admin)? } else { transactional.iter().map(|producer| producer.id).collect() };
        (self.progress)(Progress::SettingUp("starting the load"));
        let neighbour = s.neighbour.map(|asked| self.start_neighbour(admin, asked)).transpose()?;
        let failing = failure::Failing::of(s.restart, topology)?;
        let pausing = s.pauses.map(|pauses| pauses::Pausing::new(pauses, topology, self.target)).transpose()?;
        let mut conductor = Conductor::new(plan, topology.clone(), ids, places, self.target, self.flag, self.progress)?;
        conductor.pausing = pausing;
        conductor.cues = self.cues;
        conductor.disks = Arc::clone(&self.disks);
        conductor.neighbour = neighbour;
        conductor.failing = failing;
        let plan = Arc::clone(&conductor.plan);
        let shared = Arc::clone(&conductor.shared);
        let outcome = conductor.run(Length::Phases)?;
        if s.producers.transactions.is_some() {
            self.transaction_figures(&shared.transactions);
        }
        self.load_figures(&outcome);
        let plan = Plan::new(&plan.scenario, plan.run_id, plan.preload_id, plan.records_max);
        Ok((outcome, plan, preloaded))
    }

    fn producer_ids(&mut self, admin: &mut Admin) -> Result<Vec<(i64, i16)>, BenchError> {
        let p = &self.scenario.producers;
        let count = if p.idempotent { p.count } else { 0 };
        let name = self.target.bootstrap();
        let id = |_| admin.producer_id().map_err(|e| contact::failed(&name, self.flag, e));
        (0..count).map(id).collect()
    }

    /// Writes the backlog at full speed and removes it from the page cache.
    fn preload(&mut self, admin: &mut Admin, topology: &Topology, preload: Preload) -> Result<Vec<Sent>, BenchError> {
        (self.progress)(Progress::SettingUp("writing the backlog"));
        let mut s = self.scenario.clone();
        (s.load.rate, s.load.shape) = (None, Shape::Constant);
        s.consumers.clear();
        s.producers.transactions = None;
        s.background.connections = 0;
        s.producers.count = s.producers.count.max(1);
        if s.producers.acks == Acks::None {
            s.producers.acks = Acks::Leader;
        }
        let record = u64::from(s.producers.value_bytes + s.producers.key_bytes);
        let each = preload.bytes.div_ceil(record).div_ceil(u64::from(s.producers.count));
        let plan = Plan::new(&s, self.run_id ^ 0x8000_0000, None, each);
        let ids = self.producer_ids(admin)?;
        let begun = std::time::Instant::now();
        let mut conductor = Conductor::new(plan, topology.clone(), ids, ReaderStart::default(), self.target, self.flag, self.progress)?;
        conductor.disks = Arc::clone(&self.disks);
        let plan = Arc::clone(&conductor.plan);
        let outcome = conductor.run(Length::Records)?;
        if outcome.interrupted {
            return Err(BenchError::Interrupted);
        }
        if let Some(why) = &outcome.died {
            return Err(BenchError::target(self.target.bootstrap(), format!("died while writing the backlog: {why}")));
        }
        self.found.preload_errors = verdict::errors(&outcome);
        let seconds = begun.elapsed().as_secs_f64();
        self.found.figures.insert("preload.mb_per_s".to_string(), preload.bytes as f64 / 1e6 / seconds);
        if preload.drop_caches {
            (self.progress)(Progress::SettingUp("dropping caches"));
            self.found.notes.extend(setup::drop_caches(self.target, self.flag)?);
        }
        Ok(verdict::strands(&plan, &outcome, Vec::new()).0)
    }

    fn start_figures(&mut self, mut seconds: Vec<f64>) {
        seconds.sort_by(f64::total_cmp);
        for (i, s) in seconds.iter().enumerate() {
            self.found.figures.insert(format!("start_to_first_ack_s.{i:03}"), *s);
        }
        let figures = [
            ("start_to_first_ack_s", seconds.get(seconds.len() / 2)),
            ("start_to_first_ack_s.min", seconds.first()),
            ("start_to_first_ack_s.max", seconds.last()),
        ];
        self.found.figures.extend(figures.into_iter().filter_map(|(name, s)| Some((name.to_string(), *s?))));
    }

    fn transaction_figures(&mut self, counts: &TransactionCounts) {
        let figures = &mut self.found.figures;
        for (name, count) in [("committed", &counts.committed), ("aborted", &counts.aborted), ("failed", &counts.failed)] {
            figures.insert(format!("transactions.{name}"), count.load(Ordering::Relaxed) as f64);
        }
        if let Some(mean_ns) = counts.commit_ns.load(Ordering::Relaxed).checked_div(counts.committed.load(Ordering::Relaxed)) {
            figures.insert("transactions.mean_commit_ms".to_owned(), mean_ns as f64 / 1e6);
        }
    }

    fn load_figures(&mut self, outcome: &Outcome) {
        let mut put = |name: String, value: f64| self.found.figures.insert(name, value);
        if outcome.down_ns > 0 && outcome.first_ack_ns > 0 {
            put("restart.first_ack_s".to_string(), (outcome.first_ack_ns - outcome.down_ns) as f64 / 1e9);
        }
        for (name, value) in outcome.backlog.iter().flat_map(backlog::BacklogWatch::figures) {
            put(name.to_owned(), value);
        }
        for (name, value) in outcome.neighbour.iter().flat_map(neighbour::Reached::figures) {
            put(name.to_owned(), value);
        }
        if let Some(failure) = &outcome.failure {
            for (name, seconds) in [("failure.pause_s", failure.pause_s), ("failure.read_pause_s", failure.read_pause_s)] {
                seconds.and_then(|seconds| put(name.to_owned(), seconds));
            }
        }
        let rebalances: u64 = outcome.reports.iter().map(|r| r.rebalances).sum();
        if rebalances > 0 {
            put("group.rejoins".to_string(), rebalances as f64);
        }
        for (name, parts) in verdict::sets(outcome) {
            for (figure, value) in parts.iter().flat_map(|part| part.share_figures()) {
                put(format!("consumer.{name}.{figure}"), value);
            }
            let Some((rate, seconds)) = ReaderSet::backlog(&parts, outcome.ended_ns) else { continue };
            put(format!("consumer.{name}.mb_per_s"), rate);
            if let Some(seconds) = seconds {
                put(format!("consumer.{name}.backlog_s"), seconds);
            }
        }
    }
}

/// Creates the result.
fn compose(scenario: &Scenario, plan: &Plan, outcome: &mut Outcome, preload: Vec<Sent>) -> RunResult {
    let quiet = verdict::quiet(outcome);
    let outcome = &*outcome;
    let (from, to) = outcome.measured;
    let mut measured = outcome.timeline.between(from, to);
    measured.generator_cpu_s = outcome.cpu_s;
    measured.nodes.clone_from(&outcome.timeline.nodes);
    let (sent, mut delivery) = verdict::strands(plan, outcome, preload);
    verdict::delivery(plan, outcome, &sent, &mut delivery);
    let generator = verdict::generator(scenario, &measured, outcome, quiet);
    let errors = verdict::errors(outcome);
    let mut verdict = verdict::judge(scenario, outcome, &measured, &delivery, &generator, &errors);
    if scenario.start_up.is_some() || scenario.is_counted() {
        // There was no schedule to judge.
        verdict.reasons.retain(|r| r.contains("interrupted") || r.contains("died"));
        verdict.valid = verdict.reasons.is_empty();
    }
    RunResult {
        schema: SCHEMA,
        tool_version: env!("CARGO_PKG_VERSION").to_string(),
        scenario: scenario.name.clone(),
        title: scenario.title.clone(),
        settings: scenario.settings.clone(),
        overrides: scenario.overrides.clone(),
        unused: scenario.unused.clone(),
        durability: verdict::durability(scenario),
        interrupted: outcome.interrupted,
        verdict,
        schedule_unix_ms: outcome.schedule_unix_ms,
        phases: outcome.phases.clone(),
        measured,
        timeline: outcome.timeline.windows(scenario.window_s),
        delivery,
        errors,
        failure: outcome.failure.clone(),
        generator,
        ..Default::default()
    }
}
