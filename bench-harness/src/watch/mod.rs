//! `watch`: a trickle through every node that never ends, on the load engine and the judge of a run.
//!
//! | file | owns |
//! |---|---|
//! | `keeper` | the thread that follows the cluster, and keeps a partition on every node |
//! | `probe` | a thread for each node that notices when it stops answering |
//! | `trickle` | the load thread |
//! | `ledger` | the seconds until they are settled, the periods, and the totals |
//! | `judge` | the answer for a period, and its line in the log |
//! | `export` | the metrics and their listener |
//!
//! The main thread here waits for no node, so it goes on through any outage.

mod export;
mod judge;
mod keeper;
mod ledger;
mod probe;
mod trickle;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coreline_status::latency::Scope;
use judge::Missed;
use keeper::{Keeper, Seen};
use ledger::{Ledger, Period};
use probe::Probe;
use trickle::Trickle;

use crate::client::stream::Tls;
use crate::client::topology::Topology;
use crate::clock::{now_ns, unix_ms};
use crate::conclusion::{Holds, decide};
use crate::error::BenchError;
use crate::interrupt::{self, Flag};
use crate::objective::Objective;
use crate::report::utc;
use crate::scenario::Scenario;
use crate::stages::nodes::{Asking, Subject};

/// Its client id, and the beginning of its topic's name.
pub(crate) const NAME: &str = "coreline-bench-watch";
const SECOND: u64 = 1_000_000_000;
/// Time between two turns of the main thread.
const TURN: Duration = Duration::from_millis(250);
/// After a longer time between them, this process has stood still, and its records say nothing of the cluster.
const STOOD_STILL_NS: u64 = 2 * SECOND;
/// A node that has not answered for so long is named for the records of that time.
const SILENT_NS: u64 = 5 * SECOND / 2;
/// After so long it counts as down.
const DOWN_NS: u64 = 4 * SECOND;
/// Periods that may wait for an explanation, their own or an earlier one's. Further ones are logged at once without it.
const UNEXPLAINED_MAX: usize = 16;

/// The line of a period. They go through one queue, to keep their order.
enum Line {
    Ready(String),
    Missed(Box<Missed>),
}

/// What to watch, and by which objective.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) objective: Objective,
    pub(crate) scenario: Scenario,
    /// `HOST:PORT` of the brokers that are asked first.
    pub(crate) seeds: Vec<String>,
    pub(crate) access: Option<Tls>,
    pub(crate) topic: String,
    /// So many records are due in every second.
    pub(crate) rate: u32,
    pub(crate) period_s: u32,
    /// A record that is not acknowledged and read within this time has failed.
    pub(crate) timeout_s: u32,
}

/// Writes a line of the log.
fn log(text: &str) {
    let _ = writeln!(io::stdout(), "{} {text}", utc(unix_ms(), "%FT%TZ"));
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), BenchError> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop).map_err(|error| BenchError::host("starting a thread", error))
}

fn locked(ledger: &Mutex<Ledger>) -> MutexGuard<'_, Ledger> {
    ledger.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs until the flag is raised. It fails only for an error of this host, or if the cluster refuses its first requests.
pub(crate) fn run(settings: Settings, listener: TcpListener, flag: &Flag) -> Result<(), BenchError> {
    crate::client::rename(NAME);
    let address = listener.local_addr().map_err(|error| BenchError::host("--listen", error))?;
    let Settings { objective, rate, period_s, timeout_s, .. } = &settings;
    log(&format!("watching {} with {rate} records/s, judged every {period_s} s; metrics on http://{address}/metrics", objective.text));
    let ledger = Arc::new(Mutex::new(Ledger::new(objective, *rate, *period_s, *timeout_s)));
    let (settings, is_stale) = (Arc::new(settings), Flag::default());
    let (seen, news) = sync_channel(1);
    let (lines, unexplained) = sync_channel(UNEXPLAINED_MAX);
    let (keeper, shown, own, own_flag) =
        (Keeper::new(&settings, &is_stale, flag), Arc::clone(&ledger), Arc::clone(&settings), Arc::clone(flag));
    spawn("keeper", move || keeper.run(&seen))?;
    spawn("metrics", move || export::serve(&listener, &shown))?;
    spawn("judge", move || {
        unexplained.into_iter().for_each(|line| match line {
            Line::Ready(line) => log(&line),
            Line::Missed(missed) => log(&missed.explained(&own, &own_flag)),
        });
    })?;
    let mut watch = Watch::new(settings, ledger, lines);
    while !interrupt::is_raised(flag) {
        match news.recv_timeout(TURN) {
            Ok(seen) => watch.follow(seen?)?,
            Err(RecvTimeoutError::Disconnected) if !interrupt::is_raised(flag) => {
                return Err(BenchError::host("following the cluster", io::Error::other("its thread has ended")));
            }
            Err(_) => {}
        }
        watch.turn(now_ns())?;
        is_stale.fetch_or(watch.trickle.as_ref().is_some_and(Trickle::take_stale), Ordering::Relaxed);
    }
    Ok(())
}

/// The state of the main thread.
struct Watch {
    settings: Arc<Settings>,
    ledger: Arc<Mutex<Ledger>>,
    lines: SyncSender<Line>,
    /// Second 0 of the ledger: that of the first record, or one timeout after the start.
    origin_ns: u64,
    turned_ns: u64,
    /// Since then this process has not stood still.
    awake_ns: u64,
    trickle: Option<Trickle>,
    /// The nodes of the cluster, also those that are down, with the reason why they count as down.
    members: BTreeMap<i32, Option<&'static str>>,
    /// Those that the cluster lists as up.
    listed: Vec<i32>,
    probes: BTreeMap<i32, Probe>,
    subject: Option<Subject>,
    /// By the first second of their period, until that is settled.
    asking: BTreeMap<u32, Asking>,
    asked_s: Option<u32>,
    last_answer: Option<Holds>,
}

impl Watch {
    fn new(settings: Arc<Settings>, ledger: Arc<Mutex<Ledger>>, lines: SyncSender<Line>) -> Watch {
        let now = now_ns();
        Watch {
            origin_ns: now + u64::from(settings.timeout_s) * SECOND,
            settings,
            ledger,
            lines,
            turned_ns: now,
            awake_ns: now,
            trickle: None,
            members: BTreeMap::new(),
            listed: Vec::new(),
            probes: BTreeMap::new(),
            subject: None,
            asking: BTreeMap::new(),
            asked_s: None,
            last_answer: None,
        }
    }

    fn second_of(&self, ns: u64) -> u32 {
        (ns.saturating_sub(self.origin_ns) / SECOND) as u32
    }

    /// Takes on what the keeper has seen.
    fn follow(&mut self, Seen { topology, listed, members, starts }: Seen) -> Result<(), BenchError> {
        let led = topology.led();
        for (node, _) in self.members.extract_if(.., |node, _| !members.contains(node)) {
            log(&format!("node {node} has left the cluster"));
        }
        for &node in &members {
            if !self.members.contains_key(&node) && self.trickle.is_some() {
                log(&format!("node {node} has joined the cluster"));
            }
            self.members.entry(node).or_default();
        }
        locked(&self.ledger).set_nodes(members.iter().map(|node| (*node, led.get(node).copied().unwrap_or(0))));
        let nodes: Vec<_> = topology.nodes.iter().filter(|node| members.contains(&node.id)).cloned().collect();
        self.probes.retain(|_, probe| nodes.contains(&probe.node));
        for node in &nodes {
            if let Entry::Vacant(new) = self.probes.entry(node.id) {
                new.insert(Probe::start(node, topology.access(node))?);
            }
        }
        let scope = Scope { topic: Some(self.settings.topic.clone()), client: Some(NAME.to_owned()) };
        self.subject = Some(Subject { topology: Arc::new(Topology { nodes, leaders: Vec::new(), ..topology.clone() }), scope });
        self.listed = listed;
        match (starts, &self.trickle) {
            (Some(starts), _) => {
                let ready_ns = now_ns() + SECOND / 2;
                self.origin_ns = self.origin_ns.min(ready_ns);
                let first_s = (ready_ns - self.origin_ns).div_ceil(SECOND);
                log(&format!(
                    "writing to {} through {} of {} nodes",
                    self.settings.topic,
                    led.values().filter(|led| **led > 0).count(),
                    members.len()
                ));
                self.trickle = Some(Trickle::start(&self.settings, topology, starts, first_s as u32, self.origin_ns + first_s * SECOND)?);
            }
            (None, trickle) => trickle.iter().for_each(|trickle| trickle.follow(topology.clone())),
        }
        Ok(())
    }

    fn turn(&mut self, now: u64) -> Result<(), BenchError> {
        let before = std::mem::replace(&mut self.turned_ns, now);
        if now - before > STOOD_STILL_NS {
            self.awake_ns = now;
            log(&format!("this process stood still for {} s; that time is not judged", (now - before) / SECOND));
            locked(&self.ledger).leave_out(self.second_of(before).saturating_sub(1)..self.second_of(now) + 2);
        }
        self.look_at_nodes(now);
        if let Some(trickle) = &mut self.trickle {
            trickle.collect(&mut locked(&self.ledger))?;
        }
        if now < self.origin_ns {
            return Ok(());
        }
        let second = self.second_of(now);
        let first_s = second - second % self.settings.period_s;
        if let Some(subject) = self.subject.as_ref().filter(|_| self.asked_s != Some(first_s)) {
            self.asked_s = Some(first_s);
            self.asking.insert(first_s, Asking::begin(subject.clone()));
        }
        let periods = locked(&self.ledger).settle(second);
        periods.into_iter().for_each(|period| self.judge(period, second));
        Ok(())
    }

    /// Logs the nodes that have gone down or come back.
    fn look_at_nodes(&mut self, now: u64) {
        let origin_ns = self.origin_ns;
        let second_of = |ns: u64| (ns.saturating_sub(origin_ns) / SECOND) as u32;
        let mut ledger = locked(&self.ledger);
        let mut lines = Vec::new();
        for (node, was) in &mut self.members {
            let answered_ns = self.probes.get(node).map_or(now, Probe::answered_ns).max(self.awake_ns);
            let silent_ns = now.saturating_sub(answered_ns);
            let is = match () {
                () if silent_ns > DOWN_NS => Some("it does not answer"),
                () if !self.listed.contains(node) => Some("the cluster does not list it as up"),
                () => None,
            };
            if is.is_some() || silent_ns > SILENT_NS {
                ledger.note_silence(*node, second_of(answered_ns)..=second_of(now));
            }
            if was.is_some() != is.is_some() {
                lines.push(is.map_or(format!("node {node} is up again"), |why| format!("node {node} is down: {why}")));
            }
            *was = is;
            ledger.set_up(*node, is.is_none());
        }
        drop(ledger);
        lines.iter().for_each(|line| log(line));
    }

    fn judge(&mut self, period: Period, now_s: u32) {
        let asking = self.asking.remove(&period.from_s);
        let refusal = self.trickle.as_ref().and_then(Trickle::refusal);
        let result = judge::as_run(&period, &self.settings, refusal);
        let conclusion = decide(&result, &self.settings.objective).conclusion;
        locked(&self.ledger).count(conclusion.holds);
        let began_unix_ms = unix_ms() - 1_000 * i64::from(now_s - period.from_s);
        let is_news = self.last_answer.replace(conclusion.holds) != Some(Holds::Met);
        let line = match conclusion.holds {
            Holds::Missed => Line::Missed(Box::new(Missed { began_unix_ms, period, result, asking, members: self.members.len() })),
            Holds::Met if !is_news => return,
            _ => Line::Ready(format!("{}: {}", judge::head(&conclusion, began_unix_ms, &self.settings), judge::figures(&conclusion))),
        };
        if let Err(TrySendError::Full(line) | TrySendError::Disconnected(line)) = self.lines.try_send(line) {
            log(&match line {
                Line::Ready(line) => line,
                Line::Missed(missed) => missed.line(&self.settings, conclusion),
            });
        }
    }
}
