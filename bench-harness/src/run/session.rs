//! One run with its environment: the host, the disk before and after, the cost of the server, the stages of slow requests.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coreline_health::latency::{Api, Scope, analyze};
use coreline_text::visible::harmless;
use serde::Serialize;

use crate::adapter::{Server, Watch};
use crate::admin::node_samples::{Asking, Subject};
use crate::admin::promise::{io_of, version_of};
use crate::client::topology::Topology;
use crate::conclusion::conclude;
use crate::cost::{HostCounts, Moment, ServerCost, SyscallCounter};
use crate::disk::{self, Layout};
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::objective::Objective;
use crate::probe;
use crate::result::RunResult;
use crate::result::disk::DiskProbes;
use crate::result::figures::SHARE_OF_CAP;
use crate::result::floor::Limit;
use crate::run::{self, Cues, Progress, Spread};
use crate::scenario::{Scenario, Stream};
use crate::stages::sampled::{Sampled, Unsampled};
use crate::stages::{Scrape, StageReport, measured};
use crate::target::Target;

/// How much longer an interrupted run waits for the server's metrics.
const SCRAPE_GRACE: Duration = Duration::from_millis(200);

/// A shorter standstill gets no note.
const NOTED_US_MIN: u64 = 50_000;

/// A node counts four kinds of requests apart. One is the whole run, and one is left for a watcher.
const STREAMS_ASKED_MAX: usize = 2;

/// Measurements around a run.
#[derive(Clone, Debug)]
pub struct Around {
    /// Time of each disk probe before and after; `None` leaves them out.
    pub probe: Option<Duration>,
    /// Directory whose disk is probed when the server is not started here.
    pub probe_dir: PathBuf,
    /// Count system calls with perf; each call costs the server a little then.
    pub count_calls: bool,
    /// `HOST:PORT` of the metrics of a Coreline that is not started here.
    pub admin: Option<String>,
    /// The loop device with the data, for the report.
    pub disk: Option<Layout>,
    /// Ask every node for its stages, over the Kafka protocol.
    pub asks_nodes: bool,
    /// What the run is judged by.
    pub objective: Option<Objective>,
    /// Another target gets the same load, so the number of partitions must not follow this one's nodes.
    pub is_compared: bool,
}

impl Default for Around {
    fn default() -> Around {
        Around {
            probe: Some(Duration::from_secs(1)),
            probe_dir: std::env::temp_dir(),
            count_calls: false,
            admin: None,
            disk: None,
            asks_nodes: false,
            objective: None,
            is_compared: false,
        }
    }
}

/// Starts a new server (unless the scenario does it), runs the scenario, stops the server, and adds the data about the environment.
pub(crate) fn run_fresh(
    scenario: &Scenario,
    server: &mut Server,
    around: &Around,
    flag: &Flag,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<RunResult, BenchError> {
    let probe_dir = server.local().map_or_else(|| around.probe_dir.clone(), |local| local.home().dir.clone());
    let probe = |progress: &mut dyn FnMut(Progress<'_>)| {
        around.probe.filter(|_| scenario.guard.allows_probe(&probe_dir)).and_then(|time| {
            progress(Progress::SettingUp("measuring the disk"));
            probe::disk_unless(flag, &probe_dir, time)
        })
    };
    let before = probe(progress);
    interrupt::check(flag)?;
    if scenario.start_up.is_none() {
        progress(Progress::SettingUp("starting the server"));
        server.start_fresh()?;
    }
    let mut result = measure(scenario, server, around, flag, progress)?;
    let stopped = server.stop();
    if let Err(error) = stopped {
        result.verdict.notes.push(format!("stopping the server: {error}"));
    }
    let after = if interrupt::is_raised(flag) { None } else { probe(progress) };
    result.disk = before.and_then(|before| json(&DiskProbes { before, after }));
    result.limit = Limit::of(&result, HostCounts::read().cpus());
    result.host = Some(probe::host());
    result.tool_sha256 = probe::own_sha256();
    Ok(result)
}

/// Runs the scenario against a running server and adds its cost and stages.
pub fn measure(
    scenario: &Scenario,
    server: &mut Server,
    around: &Around,
    flag: &Flag,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<RunResult, BenchError> {
    let (mut result, sampled) = observe(scenario, server, around, flag, None, progress)?;
    result.objective = around.objective.as_ref().map(|objective| conclude(&result, objective, &sampled));
    Ok(result)
}

/// The same up to the objective, with the nodes' samples that would explain it.
pub(crate) fn observe(
    scenario: &Scenario,
    server: &mut Server,
    around: &Around,
    flag: &Flag,
    cues: Option<&Cues>,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<(RunResult, Result<Sampled, Unsampled>), BenchError> {
    let watch = server.local().map(|local| local.watch()).unwrap_or_default();
    let mut observer = Observer {
        // `--admin` is for a server that this program did not start.
        admin: if server.local().is_some() { watch.admin().map(str::to_string) } else { around.admin.clone() },
        capped_dir: server
            .local()
            .filter(|_| around.disk.as_ref().is_some_and(|disk| disk.iops.is_some()))
            .map(|local| local.home().dir.clone()),
        watch,
        flag: Arc::clone(flag),
        ..Observer::default()
    };
    let count_calls = around.count_calls;
    // A scenario of starts has no requests to speak of.
    let asks_nodes = around.asks_nodes && scenario.start_up.is_none();
    let spread = match (&around.objective, around.asks_nodes && !around.is_compared || cues.is_some()) {
        (_, false) => Spread::Not,
        (None, true) => Spread::Nodes,
        (Some(_), true) => Spread::Shards,
    };
    let (mut subject, mut asking, mut sampled) = (None, None, None);
    let (mut of_streams, mut asking_streams) = (Vec::new(), Vec::new());
    let outcome = run::run_on_cue(scenario, server.target(), flag, cues, spread, &mut |event| {
        match event {
            Progress::TopicsReady(topology) if asks_nodes => {
                let own =
                    subject.insert(Subject { topology: Arc::new(topology.clone()), scope: scope(scenario, topology, cues.is_some()) });
                of_streams = subjects_of_streams(scenario, around.objective.as_ref(), own);
                // A node that stands still when the measured phase begins then counts the run's requests already.
                for one in of_streams.iter().map(|(_, one)| one).chain([&*own]).filter(|_| scenario.warmup_s > 0) {
                    drop(Asking::begin(one.clone()));
                }
            }
            Progress::LoadEnded => {
                sampled = asking.take().filter(|_| !interrupt::is_raised(flag)).map(|asking: Asking| asking.end(flag));
                if let Some(Ok(sampled)) = &mut sampled {
                    let end = |(name, asking): (String, Asking)| Some((name, asking.end(flag).ok()?));
                    sampled.streams = asking_streams.drain(..).filter_map(end).collect();
                }
            }
            Progress::PhaseStarted("measured") => {
                asking = subject.clone().map(Asking::begin);
                asking_streams = of_streams.iter().cloned().map(|(name, one)| (name, Asking::begin(one))).collect();
                observer.begin(count_calls);
            }
            Progress::PhaseEnded("measured") => observer.end(),
            _ => {}
        }
        progress(event);
    });
    let mut result = match (outcome, &mut *server) {
        (Ok(result), _) => result,
        (Err(error), Server::Remote(_)) => return Err(error),
        (Err(error), Server::Local(local)) => return Err(with_its_end(error, local.unasked_end(), &local.log_end())),
    };
    if let Some(cap) = around.disk.as_ref().and_then(|disk| disk.rate).filter(|_| scenario.is_bulk) {
        result.figures.insert(SHARE_OF_CAP.into(), result.acked_bytes_per_s() / cap as f64);
    }
    observer.fill(&mut result, scenario.is_counted());
    server.describe(&mut result.target);
    if let Server::Local(local) = server {
        result.target.settings.extend(around.disk.iter().flat_map(Layout::settings));
        // Ctrl-C on a terminal does not reach the server, so a server that ends during an interruption was stopped by this program.
        if let Some(status) = local.unasked_end().filter(|_| !result.interrupted) {
            let why = format!("the server exited ({status})");
            result.verdict.valid = false;
            result.verdict.reasons.push(format!("the target died: {why}"));
            result.target.died.get_or_insert(why);
        }
    }
    let is_complete = !result.interrupted && result.target.died.is_none();
    let mut sampled = sampled.filter(|_| is_complete).unwrap_or(Err(Unsampled::NotKept));
    if let (Ok(sampled), Some(Subject { topology, scope })) = (&mut sampled, &subject) {
        // Other load hosts have topics and requests that this one does not know.
        let produces = Some(result.measured.counts.produce_requests).filter(|_| cues.is_none() && !scenario.is_counted());
        let topics = cues.is_none().then_some(&topology.topics[..]);
        let is_alone = scope.is_everything() && scenario.neighbour.is_none();
        sampled.is_mixed = !is_alone && measured::is_mixed(&sampled.samples, topics, scope.client.as_deref(), produces);
        for (name, own) in &mut sampled.streams {
            let produces = result.part(Some(name)).measured.counts.produce_requests;
            own.is_mixed = measured::is_mixed(&own.samples, topics, scope.client.as_deref(), Some(produces));
        }
        let versions: BTreeSet<String> = sampled.samples.nodes.iter().map(version_of).collect();
        let modes: BTreeSet<String> = sampled.samples.nodes.iter().filter_map(io_of).collect();
        if !modes.is_empty() {
            result.target.io = Some(Vec::from_iter(modes).join(" and "));
        }
        if result.target.pid.is_none() {
            result.target.version = Some(Vec::from_iter(versions).join(" and "));
        }
    }
    note_standstills(&mut result, &sampled);
    if asks_nodes {
        add_stages(&mut result, &sampled);
    }
    Ok((result, sampled))
}

/// The requests of a run, as far as a node can count them apart.
fn scope(scenario: &Scenario, topology: &Topology, has_other_hosts: bool) -> Scope {
    if scenario.restart.is_some() {
        // A node forgets a scope when it restarts. This server has no other clients.
        return Scope::default();
    }
    let topic = topology.topics.first().filter(|_| topology.topics.len() == 1 && !has_other_hosts).cloned();
    Scope { topic, client: scenario.tool.is_none().then(|| crate::identity::client_id().to_owned()) }
}

/// The streams that an objective names and whose requests a node can count apart, which it does by topic.
fn subjects_of_streams(scenario: &Scenario, objective: Option<&Objective>, whole: &Subject) -> Vec<(String, Subject)> {
    let is_named = |name: &str| objective.iter().flat_map(|it| &it.terms).any(|term| term.stream.as_deref() == Some(name));
    let mut topics = whole.topology.topics.iter();
    let subject = |stream: &Stream| {
        let last = topics.nth(stream.topic.count as usize - 1)?;
        let scope = Scope { topic: Some(last.clone()), ..whole.scope.clone() };
        (stream.topic.count == 1 && is_named(&stream.name)).then(|| (stream.name.clone(), Subject { scope, ..whole.clone() }))
    };
    scenario.streams.iter().filter(|_| scenario.streams.len() > 1).filter_map(subject).take(STREAMS_ASKED_MAX).collect()
}

/// Names the times in which the server stood still. A closed loop sends next to nothing meanwhile, so its percentiles hide them.
fn note_standstills(result: &mut RunResult, sampled: &Result<Sampled, Unsampled>) {
    let rows = sampled.iter().flat_map(|sampled| analyze(&sampled.samples, Api::Produce).standstills);
    result.verdict.notes.extend(rows.filter(|row| row.times.longest_us >= NOTED_US_MIN).map(|row| row.sentence));
    if let seconds @ 1.. = crate::result::figures::stalled_s(result) {
        result.verdict.notes.push(format!("the server acknowledged nothing in {seconds} of the measured seconds"));
    }
}

/// Puts the stages of all nodes in the place of those from one node's metrics.
fn add_stages(result: &mut RunResult, sampled: &Result<Sampled, Unsampled>) {
    let of_metrics: Option<StageReport> = result.stages.clone().and_then(|stages| serde_json::from_value(stages).ok());
    let is_cluster = result.target.brokers > 1;
    let notes = &mut result.verdict.notes;
    match (sampled, of_metrics) {
        // The metrics of a single node that was started for the run lack nothing, and reach back further than its samples.
        (_, Some(_)) if !is_cluster && result.target.pid.is_some() => {}
        (Ok(sampled), of_metrics) => {
            notes.extend(sampled.samples.missing.iter().map(|it| format!("no stages of node {}: {}", it.node, harmless(&it.why))));
            notes.extend(sampled.inexact.iter().cloned());
            for node in sampled.samples.nodes.iter().filter(|node| node.shards.iter().any(|shard| shard.silent)) {
                notes.push(format!("the stages of node {} lack the newest requests of a shard that does not respond", node.node));
            }
            notes.extend(sampled.is_mixed.then(|| "the stages include requests of other clients".to_owned()));
            let has_pauses = is_cluster && of_metrics.is_some();
            notes.extend(has_pauses.then(|| "the stages are those of the cluster, the pauses those of one node".to_owned()));
            result.stages = json(&StageReport { apis: measured::apis(&sampled.samples), ..of_metrics.unwrap_or_default() });
        }
        (Err(_), Some(_)) => notes.extend(is_cluster.then(|| "the stages are those of one node only".to_owned())),
        (Err(Unsampled::Failed(why)), None) => notes.push(format!("no stages: {}", harmless(why))),
        (Err(Unsampled::NotKept), None) => {}
    }
}

/// An error of a run against a server that died meanwhile says that, and how.
fn with_its_end(error: BenchError, ended: Option<String>, log: &str) -> BenchError {
    match (error, ended) {
        (BenchError::Target { target, reason }, Some(status)) => {
            BenchError::Target { target, reason: format!("{reason}; the server exited ({status}), the end of its log:\n{log}") }
        }
        (error, _) => error,
    }
}

/// Samples the server at the beginning and the end of the measured phase.
#[derive(Default)]
struct Observer {
    watch: Watch,
    flag: Flag,
    admin: Option<String>,
    begin: Option<Moment>,
    end: Option<Moment>,
    calls: Option<Result<SyscallCounter, String>>,
    counted: Option<Result<u64, String>>,
    scrapes: [Option<Result<Scrape, String>>; 2],
    /// A directory on the disk whose operations have a cap.
    capped_dir: Option<PathBuf>,
    operations: [Option<[u64; 2]>; 2],
}

impl Observer {
    fn begin(&mut self, count_calls: bool) {
        self.scrapes[0] = self.scrape();
        if count_calls {
            self.calls =
                Some(self.watch.pid().ok_or_else(|| "this program did not start the server".to_string()).and_then(SyscallCounter::start));
        }
        self.begin = Some(self.moment());
        self.operations[0] = self.capped_dir.as_deref().and_then(disk::operations);
    }

    fn end(&mut self) {
        if self.begin.is_some() && self.end.is_none() {
            self.end = Some(self.moment());
            self.operations[1] = self.capped_dir.as_deref().and_then(disk::operations);
            self.counted = self.calls.take().map(|calls| calls.and_then(SyscallCounter::stop));
            self.scrapes[1] = self.scrape();
        }
    }

    fn moment(&self) -> Moment {
        Moment::now(self.watch.pid(), self.watch.cgroup())
    }

    fn scrape(&self) -> Option<Result<Scrape, String>> {
        let admin = self.admin.clone()?;
        let fetched = interrupt::on_thread(&self.flag, SCRAPE_GRACE, {
            let admin = admin.clone();
            move || Scrape::fetch(&admin)
        });
        let fetched = fetched.unwrap_or_else(|| Err(interrupt::as_io()));
        Some(fetched.map_err(|error| format!("the metrics at {admin}: {error}")))
    }

    /// The samples of a counted run enclose all its records, however long it took.
    fn fill(mut self, result: &mut RunResult, is_counted: bool) {
        self.end();
        let counts = result.counts_with_neighbour();
        if let (Some(begin), Some(end)) = (&self.begin, &self.end) {
            let calls = self.counted.unwrap_or_else(|| Err("use --syscalls".into()));
            let (records, bytes) = (counts.acked + counts.received, counts.acked_bytes + counts.received_bytes);
            let both = self.operations[0].zip(self.operations[1]);
            let disk_operations = both.map(|(before, after)| after[0].saturating_sub(before[0]).max(after[1].saturating_sub(before[1])));
            let cost = ServerCost { disk_operations, ..ServerCost::between(begin, end, records, bytes, calls) };
            match sampled_elsewhere(cost.seconds, result.measured.seconds).filter(|_| !is_counted) {
                Some(why) => result.verdict.notes.push(why),
                None => result.server_cost = json(&cost),
            }
        }
        match self.scrapes {
            [Some(Ok(before)), Some(Ok(after))] => result.stages = json(&StageReport::between(&before, &after)),
            [Some(Err(why)), _] | [_, Some(Err(why))] => result.verdict.notes.push(format!("no stages: {why}")),
            _ => {}
        }
    }
}

/// How a note begins whose block has no cost.
pub(crate) const NOTE_ON_MISSING_COST: &str = "the server's cost is missing";

/// Why the cost of so many seconds is not that of the measured phase: on a host that hardly lets this program run it is sampled late, and
/// would be divided by records that it did not pay for. Phases without a length (starts) have no such question.
fn sampled_elsewhere(sampled_s: f64, measured_s: f64) -> Option<String> {
    let off = (sampled_s - measured_s).abs() / measured_s;
    (measured_s > 0.0 && off > 0.1)
        .then(|| format!("{NOTE_ON_MISSING_COST}: it was sampled over {sampled_s:.1} s instead of {measured_s:.1} s"))
}

fn json(value: &impl Serialize) -> Option<serde_json::Value> {
    serde_json::to_value(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cost_is_divided_by_the_records_of_a_neighbour_too() {
        let mut result = RunResult::default();
        result.measured.counts.acked = 10;
        result.measured.seconds = 2.0;
        result.figures.insert(crate::result::NEIGHBOUR_RECORDS_PER_S.into(), 500.0);
        let moment = || Some(Moment::now(None, None));
        Observer { begin: moment(), end: moment(), ..Observer::default() }.fill(&mut result, true);
        assert_eq!(crate::result::figures::server_cost(&result).map(|cost| cost.records), Some(1_010));
    }

    #[test]
    fn a_cost_that_was_sampled_over_another_time_is_left_out() {
        assert_eq!(sampled_elsewhere(3.9, 4.0), None);
        assert_eq!(sampled_elsewhere(5.0, 0.0), None, "starts have no measured seconds");
        assert!(sampled_elsewhere(0.3, 1.0).is_some_and(|why| why.contains("over 0.3 s instead of 1.0 s")));
        assert!(sampled_elsewhere(1.3, 1.0).is_some());
    }
}
