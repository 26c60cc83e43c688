//! `run`: one run of one scenario against one target, from set-up to verdict.

mod backlog;
mod compose;
mod conduct;
mod counted;
mod cues;
mod failure;
mod flow;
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
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use compose::compose;
use conduct::{Conductor, Length, Outcome};
use flow::{Prepared, ReaderStart};

use crate::admin::Admin;
use crate::admin::promise::CLEANUP;
use crate::client::topology::Topology;
use crate::clock::{now_ns, unix_ms};
use crate::error::BenchError;
use crate::guard::{DiskWatch, Extent};
use crate::interrupt::{self, Flag};
use crate::load::delivery::Sent;
use crate::load::shared::{Plan, stream_id};
use crate::result::{Counts, Metric, RunResult, TargetInfo};
use crate::scenario::{Acks, Preload, Producers, Scenario, Shape, Stream};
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
    let fitted = if scenario.stream().topic.existing.is_empty() { None } else { Some(lasting::fit(scenario, target, flag)?) };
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
    let streams = scenario.streams.iter().enumerate().zip(&found.topologies).filter(|_| !died && !thrown_away);
    let tidy = |((number, stream), topology)| lasting::tidy(stream, stream_id(run_id, number), topology, flag);
    let tidied: Vec<String> = streams.flat_map(tidy).collect();
    let is_kept = scenario.streams.iter().all(|stream| stream.topic.keep);
    let cleaned = if is_kept || died || thrown_away { Ok(()) } else { clean(target, &found, flag) };
    let (mut outcome, preload) = match done {
        Err(BenchError::Interrupted) => (cut_short(), Vec::new()),
        done => done?,
    };
    outcome.notes.extend(scenario.notes.iter().cloned().chain(found.notes).chain(tidied));
    outcome.preload_errors = found.preload_errors;
    if let Err(e) = cleaned {
        outcome.notes.push(format!("the topics were not deleted: {e}"));
    }
    let mut result = compose(scenario, &mut outcome, preload);
    result.started_unix_ms = started_unix_ms;
    result.run_id = run_id;
    result.verdict.reasons.splice(..0, stopped.clone());
    result.stopped = stopped;
    result.target = TargetInfo {
        name: target.name(),
        bootstrap: target.bootstrap(),
        pid: target.pid(),
        brokers: found.brokers,
        leaders: Topology::joined(&found.topologies).led(),
        promise: promise_of_all(&found.promises),
        version: found.version,
        io: found.io,
        died: outcome.died.clone(),
        ..Default::default()
    };
    for (number, stream) in scenario.streams.iter().enumerate() {
        let Some(own) = result.streams.get_mut(&stream.name) else { continue };
        let (leaders, promise) = (found.topologies[number].led(), found.promises.get(number).cloned().unwrap_or_default());
        own.target = TargetInfo { leaders, promise, ..result.target.clone() };
    }
    result.figures.extend(found.figures);
    if let Some(counted) = found.counted {
        counted.fill(scenario, &mut result);
    }
    Ok(result)
}

/// What the topics of several streams promise. Different values are joined by "or".
fn promise_of_all(promises: &[BTreeMap<String, String>]) -> BTreeMap<String, String> {
    let mut all: BTreeMap<&String, BTreeSet<&str>> = BTreeMap::new();
    // Only the streams that are compacted have a policy.
    for (key, value) in promises.iter().flatten().filter(|(key, _)| promises.len() == 1 || *key != CLEANUP) {
        all.entry(key).or_default().insert(value);
    }
    all.into_iter().map(|(key, values)| (key.clone(), Vec::from_iter(values).join(" or "))).collect()
}

/// The result of a run that was interrupted before it began.
pub fn interrupted(scenario: &Scenario, target: &str) -> RunResult {
    let target = TargetInfo { name: target.to_string(), ..Default::default() };
    RunResult { started_unix_ms: unix_ms(), target, ..compose(scenario, &mut cut_short(), Vec::new()) }
}

fn cut_short() -> Outcome {
    Outcome { interrupted: true, ..Outcome::default() }
}

/// Most open files with so many brokers. Group members and transactional producers have one more connection, to their coordinator.
fn open_files(scenario: &Scenario, brokers: u64) -> u64 {
    let of_producers =
        |Stream { producers, .. }: &Stream| u64::from(producers.count) * (brokers + u64::from(producers.transactions.is_some()));
    let producers: u64 = scenario.streams.iter().map(of_producers).sum();
    let neighbours = scenario.neighbour.map_or(0, |neighbour| u64::from(neighbour.producers) * brokers);
    // A poll and a timer.
    let threads = 2 * u64::from(scenario.generator.threads) * (scenario.streams.len() as u64 - 1);
    producers + neighbours + threads + scenario.consumer_count() * (brokers + 1) + u64::from(scenario.background.connections) + 256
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
    for topology in found.topologies.first().into_iter().filter(|topology| topology.nodes.len() > 1) {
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
    /// Of each stream, if the server tells.
    promises: Vec<BTreeMap<String, String>>,
    version: Option<String>,
    io: Option<String>,
    /// A node other than the one that the scenario takes down.
    survivor: Option<std::net::SocketAddr>,
    /// Of each stream.
    topologies: Vec<Topology>,
    counted: Option<counted::Counted>,
}

impl<'a> Run<'a> {
    /// Connects, creates the topics, and measures. `widened` gets the scenario if the topic has more partitions than it says.
    fn attempt(&mut self, spread: Spread, widened: &'a OnceCell<Scenario>) -> Result<(Outcome, Vec<Sent>), BenchError> {
        if self.scenario.start_up.is_some() && self.target.pid().is_none() {
            // The scenario starts the server itself.
            self.target.start()?;
        }
        (self.progress)(Progress::SettingUp("connecting"));
        let (mut admin, address) = contact::connect(self.target, self.flag)?;
        let name = self.target.bootstrap();
        self.scenario.streams.iter().try_for_each(|stream| lasting::check_apis(stream, &admin, &name))?;
        setup::check_ports(&mut admin, self.scenario, &name, self.flag)?;
        self.await_nodes(&mut admin)?;
        (self.progress)(Progress::SettingUp("creating topics"));
        let begun = Instant::now();
        let (topologies, scenario) = self.create_topics(&mut admin, spread)?;
        self.scenario = scenario.map_or(self.scenario, |scenario| widened.get_or_init(|| scenario));
        self.found.figures.insert("create_topics_s".to_string(), begun.elapsed().as_secs_f64());
        let topology = Topology::joined(&topologies);
        self.found.brokers = topology.nodes.len() as u32;
        // A consumer connects only to its leaders, so fewer files may be enough.
        let _ = setup::raise_file_limit(open_files(self.scenario, u64::from(self.found.brokers)));
        self.found.topologies.clone_from(&topologies);
        let failing = self.scenario.restart.and_then(|restart| restart.node);
        self.found.survivor = failing.and_then(|id| topology.nodes.iter().find(|node| node.id != id)).map(|node| node.address);
        self.ask_promise(address, &topologies)?;
        let mut topics = topology.counted_topics();
        topics.extend(self.scenario.neighbour.map(|neighbour| (self.neighbour_topic(), neighbour.partitions)));
        let disks = DiskWatch::start(&self.scenario.guard, Extent::Run(0), topics, &Flag::default(), self.flag);
        self.disks = Arc::new(disks.map_err(|error| BenchError::host("starting a thread", error))?);
        (self.progress)(Progress::TopicsReady(&topology));
        let measured = self.measure(&mut admin, address, &topologies)?;
        (self.progress)(Progress::LoadEnded);
        Ok(measured)
    }

    /// Notes what the server tells of itself and of the topics, and refuses records without keys for a compacted one.
    fn ask_promise(&mut self, address: std::net::SocketAddr, topologies: &[Topology]) -> Result<(), BenchError> {
        // On a connection of its own, which a server that dislikes these questions may close.
        if let Ok(mut admin) = Admin::connect(address, self.target.tls(), self.flag) {
            self.found.promises = topologies.iter().map(|topology| admin.promise(&topology.topics).unwrap_or_default()).collect();
            if let Some((version, io)) = self.target.pid().is_none().then(|| admin.server_version()).flatten() {
                self.found.version = Some(version);
                self.found.io = io;
            }
        }
        let s = self.scenario;
        for (stream, promise) in s.streams.iter().zip(&self.found.promises) {
            if promise.contains_key(CLEANUP) && stream.producers.count > 0 && stream.producers.key_bytes == 0 && s.tool.is_none() {
                return Err(BenchError::Config(format!(
                    "a compacted topic ({CLEANUP}) takes only records with keys, and those of {} have none; add --set {}producers.key_bytes=16",
                    s.name,
                    stream.prefix()
                )));
            }
        }
        Ok(())
    }

    /// Preload, start offsets and load, or starts instead of load. Also returns the records of the preload.
    fn measure(
        &mut self,
        admin: &mut Admin,
        address: std::net::SocketAddr,
        topologies: &[Topology],
    ) -> Result<(Outcome, Vec<Sent>), BenchError> {
        let topology = &Topology::joined(topologies);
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
        if let Some(tool) = &s.tool {
            self.found.counted = Some(self.tool(tool, topology)?);
        }
        if s.is_counted() {
            return Ok((Outcome::default(), preloaded));
        }
        if let Some(start_up) = s.start_up {
            let (seconds, outcome) = start_up::measure(s, start_up, topology, address, self.target, self.flag, self.progress)?;
            self.start_figures(seconds);
            return Ok((outcome, preloaded));
        }
        // The preload may have restarted the server.
        *admin = contact::connect(self.target, self.flag)?.0;
        let streams = topologies.iter().enumerate().map(|(number, topology)| self.prepare(admin, number, topology, preload_id));
        let streams = streams.collect::<Result<Vec<_>, _>>()?;
        (self.progress)(Progress::SettingUp("starting the load"));
        let neighbour = s.neighbour.map(|asked| self.start_neighbour(admin, asked)).transpose()?;
        let failing = failure::Failing::of(s.restart, topology)?;
        let pausing = s.pauses.map(|pauses| pauses::Pausing::new(pauses, topology, self.target)).transpose()?;
        let mut conductor = Conductor::new(s, streams, self.target, self.flag, self.progress)?;
        conductor.pausing = pausing;
        conductor.cues = self.cues;
        conductor.disks = Arc::clone(&self.disks);
        conductor.neighbour = neighbour;
        conductor.failing = failing;
        Ok((conductor.run(Length::Phases)?, preloaded))
    }

    /// Finds where the readers of a stream begin, and starts its producers.
    fn prepare(&self, admin: &mut Admin, number: usize, topology: &Topology, preload_id: Option<u32>) -> Result<Prepared, BenchError> {
        interrupt::check(self.flag)?;
        let name = self.target.bootstrap();
        let mut plan = Plan::new(self.scenario, number, self.run_id, preload_id, u64::MAX);
        let places = ReaderStart {
            first: setup::offsets_patiently(topology, -2, &name, self.flag)?,
            end: setup::offsets_patiently(topology, -1, &name, self.flag)?,
            coordinators: setup::coordinators(admin, &plan.stream, plan.run_id, &name, self.flag)?,
        };
        let transactional = lasting::start_transactional(&plan.stream, plan.run_id, topology, self.flag)
            .map_err(|e| contact::failed(&name, self.flag, e))?;
        plan.transaction_coordinators = transactional.iter().map(|producer| producer.coordinator).collect();
        let ids = match &transactional[..] {
            [] => self.producer_ids(admin, &plan.stream.producers)?,
            all => all.iter().map(|producer| producer.id).collect(),
        };
        Ok(Prepared { plan, topology: topology.clone(), ids, places })
    }

    fn producer_ids(&self, admin: &mut Admin, p: &Producers) -> Result<Vec<(i64, i16)>, BenchError> {
        let count = if p.idempotent { p.count } else { 0 };
        let name = self.target.bootstrap();
        let id = |_| admin.producer_id().map_err(|e| contact::failed(&name, self.flag, e));
        (0..count).map(id).collect()
    }

    /// Writes the backlog at full speed and removes it from the page cache.
    fn preload(&mut self, admin: &mut Admin, topology: &Topology, preload: Preload) -> Result<Vec<Sent>, BenchError> {
        (self.progress)(Progress::SettingUp("writing the backlog"));
        let mut scenario = self.scenario.clone();
        scenario.background.connections = 0;
        let s = scenario.stream_mut();
        (s.load.rate, s.load.shape) = (None, Shape::Constant);
        s.consumers.clear();
        (s.producers.transactions, s.producers.batches) = (None, None);
        s.producers.count = s.producers.count.max(1);
        if s.producers.acks == Acks::None {
            s.producers.acks = Acks::Leader;
        }
        let record = u64::from(s.producers.value_bytes + s.producers.key_bytes);
        let each = preload.bytes.div_ceil(record).div_ceil(u64::from(s.producers.count));
        let plan = Plan::new(&scenario, 0, self.run_id ^ 0x8000_0000, None, each);
        let ids = self.producer_ids(admin, &self.scenario.stream().producers)?;
        let begun = std::time::Instant::now();
        let stream = Prepared { plan, topology: topology.clone(), ids, places: ReaderStart::default() };
        let mut conductor = Conductor::new(&scenario, vec![stream], self.target, self.flag, self.progress)?;
        conductor.disks = Arc::clone(&self.disks);
        let outcome = conductor.run(Length::Records)?;
        if outcome.interrupted {
            return Err(BenchError::Interrupted);
        }
        if let Some(why) = &outcome.died {
            return Err(BenchError::target(self.target.bootstrap(), format!("died while writing the backlog: {why}")));
        }
        self.found.preload_errors = verdict::errors(&outcome, &outcome.streams);
        let seconds = begun.elapsed().as_secs_f64();
        self.found.figures.insert("preload.mb_per_s".to_string(), preload.bytes as f64 / 1e6 / seconds);
        if preload.drop_caches {
            (self.progress)(Progress::SettingUp("dropping caches"));
            self.found.notes.extend(setup::drop_caches(self.target, self.flag)?);
        }
        Ok(outcome.streams.iter().flat_map(|flowed| verdict::strands(flowed, Vec::new()).0).collect())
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
}
