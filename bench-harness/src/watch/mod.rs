//! `watch`: a trickle through every node that never ends, on the load engine and the judge of a run.
//!
//! | file | owns |
//! |---|---|
//! | `keeper` | the thread that follows the cluster, and keeps the topic |
//! | `placement` | which node gets a partition, and which is left alone |
//! | `probe` | a thread for each node that notices when it stops answering or refuses the watcher |
//! | `roster` | the state of each node |
//! | `trickle` | the load thread |
//! | `ledger` | the seconds until they are settled, the periods, and the totals |
//! | `evidence` | the troubles of each second, and the records that they explain |
//! | `judge` | the answer for a period, and its line in the log |
//! | `export` | the metrics and their listener |
//!
//! The main thread here waits for no node, so it goes on through any outage.

mod evidence;
mod export;
mod judge;
mod keeper;
mod ledger;
mod placement;
mod probe;
mod roster;
mod trickle;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use coreline_health::latency::Scope;
use coreline_text::visible::harmless;
use evidence::{Cause, Timeline, Trouble};
use judge::Missed;
use keeper::{Gone, Keeper, News, Seen};
use ledger::{Ledger, Period};
use roster::{Roster, Standing};
use trickle::Trickle;

use crate::admin::node_samples::{Asking, Subject};
use crate::admin::promise::Replicas;
use crate::client::obstacle::Obstacle;
use crate::client::stream::Tls;
use crate::client::topology::Topology;
use crate::clock::{now_ns, unix_ms};
use crate::conclusion::decide;
use crate::error::BenchError;
use crate::guard::{DiskWatch, Extent, Guard, UNWATCHED_BYTES_MAX};
use crate::interrupt::{self, Flag};
use crate::objective::Objective;
use crate::report::utc;
use crate::result::conclusion::Holds;
use crate::scenario::Scenario;
use crate::stages::sampled::{Sampled, Unsampled};

/// Its client id, and the beginning of its topic's name.
pub(crate) const NAME: &str = "coreline-bench-watch";
const SECOND: u64 = 1_000_000_000;
/// Time between two turns of the main thread.
const TURN: Duration = Duration::from_millis(250);
/// After a longer time between them, this process has stood still, and its records say nothing of the cluster.
const STOOD_STILL_NS: u64 = 2 * SECOND;
/// The nodes are asked so many seconds after a period at the latest, so that their stages are not those of the next one.
const ASKED_WITHIN_S: u32 = 2;
/// A refusal by the ACLs counts as lasting for so long.
const DENIED_NS: u64 = 10 * SECOND;
/// The topic keeps its records for at least so many seconds.
const RETENTION_S: u64 = 3_600;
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

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs until the flag is raised. It fails only for an error of this host, if the cluster refuses its first requests, or
/// before its topic fills a disk.
pub(crate) fn run(settings: Settings, listener: TcpListener, flag: &Flag) -> Result<(), BenchError> {
    crate::identity::rename(NAME);
    let address = listener.local_addr().map_err(|error| BenchError::host("--listen", error))?;
    let Settings { objective, rate, period_s, timeout_s, .. } = &settings;
    log(&format!("watching {} with {rate} records/s, judged every {period_s} s; metrics on http://{address}/metrics", objective.text));
    let ledger = Arc::new(Mutex::new(Ledger::new(objective, *rate, *period_s, *timeout_s)));
    let (settings, is_stale) = (Arc::new(settings), Flag::default());
    let (seen, news) = sync_channel(1);
    let (lines, unexplained) = sync_channel(UNEXPLAINED_MAX);
    let (keeper, shown, own) = (Keeper::new(&settings, &is_stale, flag), Arc::clone(&ledger), Arc::clone(&settings));
    spawn("keeper", move || keeper.run(&seen))?;
    spawn("metrics", move || export::serve(listener, shown).unwrap_or_else(|error| log(&format!("no metrics: {error}"))))?;
    spawn("judge", move || {
        unexplained.into_iter().for_each(|line| match line {
            Line::Ready(line) => log(&line),
            Line::Missed(missed) => log(&missed.explained(&own)),
        });
    })?;
    // A segment stays for up to twice the retention.
    let kept = Scenario { duration_s: 2 * RETENTION_S as u32, ..settings.scenario.clone() }.bytes_max();
    let is_heavy = kept.is_none_or(|bytes| bytes > UNWATCHED_BYTES_MAX);
    let (mut guarded, mut disks) = (None, DiskWatch::default());
    let mut watch = Watch::new(settings, ledger, lines, flag);
    while !interrupt::is_raised(flag) {
        match news.recv_timeout(TURN) {
            Ok(News::Seen(seen)) => {
                let (guard, topics) = (Guard::of(&seen.topology), seen.topology.counted_topics());
                let wanted = Some((guard.clone(), topics.clone()));
                if is_heavy && wanted != guarded {
                    let started = DiskWatch::start(&guard, Extent::Endless, topics, &Flag::default(), flag);
                    (guarded, disks) = (wanted, started.map_err(|error| BenchError::host("starting a thread", error))?);
                }
                watch.follow(*seen, now_ns())?;
            }
            Ok(News::Blind(trouble)) => watch.go_blind(trouble),
            Ok(News::Refused(error)) => return Err(error),
            Err(RecvTimeoutError::Disconnected) if !interrupt::is_raised(flag) => {
                return Err(BenchError::host("following the cluster", io::Error::other("its thread has ended")));
            }
            Err(_) => {}
        }
        if let Some(why) = disks.alarm() {
            return Err(BenchError::target(watch.settings.seeds.join(","), why));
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
    flag: Flag,
    /// Second 0 of the ledger: that of the first record, or one timeout after the start.
    origin_ns: u64,
    turned_ns: u64,
    /// Since then this process has not stood still.
    awake_ns: u64,
    trickle: Option<Trickle>,
    roster: Roster,
    timeline: Timeline,
    /// The keeper's last look: when, at which partitions, and at which version of the topology.
    seen_ns: u64,
    partitions: Arc<[Replicas]>,
    changes: u64,
    /// Why it has had no look since.
    blind: Option<Trouble>,
    /// When the ACLs have last refused the load thread.
    denied_ns: Option<u64>,
    subject: Option<Subject>,
    /// The two questions to the nodes, by the first second of their period, until that is settled.
    asking: BTreeMap<u32, Asking>,
    asked: BTreeMap<u32, JoinHandle<Result<Sampled, Unsampled>>>,
    asking_s: Option<u32>,
    last_answer: Option<Holds>,
}

impl Watch {
    fn new(settings: Arc<Settings>, ledger: Arc<Mutex<Ledger>>, lines: SyncSender<Line>, flag: &Flag) -> Watch {
        let now = now_ns();
        Watch {
            origin_ns: now + u64::from(settings.timeout_s) * SECOND,
            settings,
            ledger,
            lines,
            flag: Arc::clone(flag),
            turned_ns: now,
            awake_ns: now,
            trickle: None,
            roster: Roster::default(),
            timeline: Timeline::default(),
            seen_ns: now,
            partitions: Arc::default(),
            changes: 0,
            blind: None,
            denied_ns: None,
            subject: None,
            asking: BTreeMap::new(),
            asked: BTreeMap::new(),
            asking_s: None,
            last_answer: None,
        }
    }

    fn second_of(&self, ns: u64) -> u32 {
        (ns.saturating_sub(self.origin_ns) / SECOND) as u32
    }

    fn go_blind(&mut self, trouble: Trouble) {
        if self.blind.as_ref().is_none_or(|before| before.cause != trouble.cause) {
            log(&format!("cannot follow the cluster, and keeps trying: {}", trouble.words));
        }
        self.blind = Some(trouble);
    }

    /// Why no record can be sent before the first look.
    fn unreached(&self) -> Trouble {
        self.blind.clone().unwrap_or_else(|| Trouble { cause: Cause::Unreachable, words: "no broker has answered".to_owned() })
    }

    /// Takes on what the keeper has seen.
    fn follow(&mut self, seen: Seen, now: u64) -> Result<(), BenchError> {
        // The records until the new load thread's first are missing for this reason, and since this time.
        let gap = match &seen.gone {
            Some(gone) => Some(self.mourn(gone, now)),
            None => self.trickle.is_none().then(|| (self.unreached(), now)),
        };
        if self.blind.take().is_some() {
            log("the cluster answers again");
        }
        self.roster.follow(&seen, now)?;
        let Seen { topology, partitions, listed, members, starts, .. } = seen;
        let led = topology.led();
        locked(&self.ledger).set_nodes(members.iter().map(|node| (*node, led.get(node).copied().unwrap_or(0))));
        let nodes = topology.nodes.iter().filter(|node| listed.contains(&node.id)).cloned().collect();
        let scope = Scope { topic: Some(self.settings.topic.clone()), client: Some(NAME.to_owned()) };
        self.subject = Some(Subject { topology: Arc::new(Topology { nodes, leaders: Vec::new(), ..topology.clone() }), scope });
        self.seen_ns = now;
        self.partitions = partitions.into();
        let has_changed = std::mem::replace(&mut self.changes, topology.changes) != topology.changes;
        let Some(starts) = starts else {
            self.trickle.iter().filter(|_| has_changed).for_each(|trickle| trickle.follow(topology.clone()));
            return Ok(());
        };
        let ready_ns = now + SECOND / 2;
        self.origin_ns = self.origin_ns.min(ready_ns);
        let first_s = (ready_ns - self.origin_ns).div_ceil(SECOND);
        if let Some(((trouble, since_ns), last_s)) = gap.zip(first_s.checked_sub(1)) {
            self.timeline.note_cluster(self.second_of(since_ns)..=last_s as u32, &trouble);
        }
        let leaders = led.iter().filter(|(node, led)| **led > 0 && !topology.unresolved.contains_key(node)).count();
        log(&format!("writing to {} through {leaders} of {} nodes", self.settings.topic, members.len()));
        self.trickle = Some(Trickle::start(&self.settings, topology, starts, first_s as u32, self.origin_ns + first_s * SECOND)?);
        Ok(())
    }

    /// Reports the end of the topic. Returns the trouble, and since when it explains missing records.
    fn mourn(&mut self, gone: &Gone, now: u64) -> (Trouble, u64) {
        let topic = &self.settings.topic;
        // Nobody deletes a topic while no node runs.
        let words = match &gone.cluster_ids {
            Some((old, new)) => harmless(&format!("the cluster has come back empty: its cluster id was {old} and is {new}")),
            None if self.roster.have_all_failed(self.seen_ns, gone.is_after_failure) => {
                format!("the cluster has come back from an outage without the topic {topic}")
            }
            None => {
                let words = format!("the topic {topic} was deleted");
                log(&words);
                return (Trouble { cause: Cause::TopicDeleted, words }, self.seen_ns.saturating_sub(SECOND));
            }
        };
        let lost = self.trickle.as_ref().map_or(0, |trickle| trickle.acked).min(u64::from(self.settings.rate) * RETENTION_S);
        log(&format!("lost {lost} acknowledged records: {words}"));
        locked(&self.ledger).lose(self.second_of(now), lost);
        (Trouble { cause: Cause::Loss, words }, self.roster.failed_ns().max(self.seen_ns))
    }

    fn turn(&mut self, now: u64) -> Result<(), BenchError> {
        let before = std::mem::replace(&mut self.turned_ns, now);
        if now - before > STOOD_STILL_NS {
            self.awake_ns = now;
            log(&format!("this process stood still for {} s; that time is not judged", (now - before) / SECOND));
            locked(&self.ledger).leave_out(self.second_of(before).saturating_sub(1)..self.second_of(now) + 2);
        }
        let errors = self.trickle.as_mut().map_or(Ok(Vec::new()), |trickle| trickle.collect(&mut locked(&self.ledger)))?;
        if errors.iter().any(|kind| evidence::is_of_connection(kind)) {
            self.roster.doubt();
        }
        if errors.iter().any(|kind| evidence::is_of_rights(kind)) {
            self.denied_ns = Some(now);
        }
        self.note_troubles(before.max(self.awake_ns), now);
        if now < self.origin_ns {
            return Ok(());
        }
        let (second, period_s) = (self.second_of(now), self.settings.period_s);
        let first_s = second - second % period_s;
        if let Some(subject) = self.subject.as_ref().filter(|_| self.asking_s != Some(first_s)) {
            self.asking_s = Some(first_s);
            self.asking.insert(first_s, Asking::begin(subject.clone()));
        }
        let periods = locked(&self.ledger).settle(second);
        periods.into_iter().for_each(|period| self.judge(period, second));
        let overdue = Vec::from_iter(self.asking.keys().copied().filter(|from_s| from_s + period_s + ASKED_WITHIN_S <= second));
        overdue.into_iter().for_each(|from_s| self.ask_again(from_s));
        Ok(())
    }

    /// Writes the time since the last turn into the timeline, and the present into the metrics.
    fn note_troubles(&mut self, before: u64, now: u64) {
        let (from_s, now_s) = (self.second_of(before), self.second_of(now));
        self.timeline.note_layout(from_s..=now_s, &self.partitions);
        let mut obstacles = BTreeSet::new();
        if self.trickle.is_none() && now >= self.origin_ns {
            self.timeline.note_cluster(from_s..=now_s, &self.unreached());
        }
        if let Some(trouble @ Trouble { cause: Cause::Own(obstacle), .. }) = &self.blind {
            self.timeline.note_cluster(self.second_of(self.seen_ns)..=now_s, trouble);
            obstacles.insert((*obstacle, None));
        }
        obstacles.extend(self.denied_ns.filter(|denied_ns| now < denied_ns + DENIED_NS).map(|_| (Obstacle::Rights, None)));
        for Standing { node, is_up, spare, trouble } in self.roster.look(now, self.awake_ns) {
            locked(&self.ledger).set_up(node, is_up, spare);
            let Some((trouble, since_ns)) = trouble else { continue };
            self.timeline.note_node(self.second_of(since_ns)..=now_s, node, &trouble);
            if let Cause::Own(obstacle) = trouble.cause {
                obstacles.insert((obstacle, Some(node)));
            }
        }
        locked(&self.ledger).obstacles = obstacles;
    }

    /// Asks the nodes for the stages of a period, on a thread that ends within the patience of its questions.
    fn ask_again(&mut self, from_s: u32) {
        let Some(asking) = self.asking.remove(&from_s) else { return };
        let flag = Arc::clone(&self.flag);
        // Without a thread the period goes without the stages.
        self.asked.extend(std::thread::Builder::new().spawn(move || asking.end(&flag)).ok().map(|thread| (from_s, thread)));
    }

    fn judge(&mut self, period: Period, now_s: u32) {
        let refusal = self.trickle.as_ref().and_then(Trickle::refusal);
        let result = judge::as_run(&period, &self.settings, refusal);
        let conclusion = decide(&result, &self.settings.objective).conclusion;
        let yardstick = judge::yardstick(&self.settings.objective, &conclusion);
        let evidence = self.timeline.weigh(&period, period.from_s + self.settings.period_s, yardstick);
        if conclusion.holds == Holds::Missed {
            self.ask_again(period.from_s);
        }
        self.asking.remove(&period.from_s);
        let asked = self.asked.remove(&period.from_s);
        locked(&self.ledger).count(conclusion.holds);
        let began_unix_ms = unix_ms() - 1_000 * i64::from(now_s - period.from_s);
        let is_news = self.last_answer.replace(conclusion.holds) != Some(Holds::Met);
        let line = match conclusion.holds {
            Holds::Missed => Line::Missed(Box::new(Missed { began_unix_ms, lost: period.lost, result, evidence, asked })),
            Holds::Met if !is_news => return,
            _ => Line::Ready(format!("{}: {}", judge::head(&conclusion, began_unix_ms, &self.settings), judge::figures(&conclusion))),
        };
        if let Err(TrySendError::Full(line) | TrySendError::Disconnected(line)) = self.lines.try_send(line) {
            log(&match line {
                Line::Ready(line) => line,
                Line::Missed(missed) => missed.line(&self.settings, &conclusion),
            });
        }
    }
}
