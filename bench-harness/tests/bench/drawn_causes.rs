//! Each seed draws a cluster with a past, two faults, `acks` and another client. `watch` must get none of them wrong, and neither must
//! `run --objective` where the faults are those of a run.
//!
//! One draw in ten may stay unexplained. A busy host adds causes of its own.

use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use coreline_testkit::cli;
use coreline_testkit::nodes::report;
use coreline_testkit::process::Ended;
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;
use coreline_testkit::waiting::wait_for;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::beside;
use crate::uneven::{self, Shape, Uneven};
use crate::watch::{TOPIC, Watcher};

const DELAY: Duration = Duration::from_millis(1_500);
/// The linger keeps the requests few enough for a debug build.
const LOAD: &str = "--rate 260 --duration 4 --warmup 1 --set warmup_max_s=0 --set generator.spin_us=0 \
                    --set producers.value_bytes=200 --set producers.linger_ms=150";
/// Records can be read before one slow disk has them, so that holds up only acknowledgements.
const WATCHED: &str = "p90(e2e) < 900ms and p90(produce) < 900ms";
/// The node that has the past. The faults hit the three others.
const FOURTH: usize = 3;
/// Draws at once. They mostly wait.
const THREADS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Past {
    None,
    Off,
    Drained,
    DrainedAndOff,
    Added,
    Replaced,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    FarFromClients,
    FarFromNodes,
    Stopped,
    SlowDisk,
    Quota,
    /// Of the run alone.
    Linger,
    // The rest would end a run in its set-up.
    Killed,
    Frozen,
    Password,
    Certificate,
    Denied,
}

/// A client of another topic, whose requests are slow for a reason of their own.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Other {
    None,
    OverItsQuota,
    Flushing,
}

#[derive(Debug)]
struct Draw {
    seed: u64,
    past: Past,
    is_secured: bool,
    /// Two kinds, each on a node of its own.
    faults: [(Fault, usize); 2],
    acks: &'static str,
    other: Other,
}

/// The worst is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    Right,
    NotExplained,
    Wrong,
}

fn one_of<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

impl Fault {
    const OF_RUN: [Fault; 7] =
        [Fault::None, Fault::FarFromClients, Fault::FarFromNodes, Fault::Stopped, Fault::SlowDisk, Fault::Quota, Fault::Linger];

    /// It begins with a restart of its node.
    fn restarts(self) -> bool {
        matches!(self, Fault::SlowDisk | Fault::Password | Fault::Certificate)
    }

    /// Whether a cause is that of this fault. `is_named` says whether its node is among those that are blamed.
    fn has(self, cause: &str, is_named: bool) -> bool {
        match (self, cause) {
            (Fault::FarFromClients, "outside")
            | (Fault::FarFromNodes, "slow_follower")
            | (Fault::Stopped, "standstill" | "node_down")
            | (Fault::SlowDisk, "slow_disk")
            // The node is also a follower of the others.
            | (Fault::Stopped | Fault::SlowDisk, "slow_follower")
            | (Fault::Killed | Fault::Frozen, "node_down") => is_named,
            (_, "node_down") if self.restarts() => is_named,
            (Fault::Quota, "quota")
            | (Fault::Linger, "settings")
            | (Fault::Password, "login")
            | (Fault::Certificate, "certificate")
            | (Fault::Denied, "rights") => true,
            _ => false,
        }
    }
}

impl Draw {
    fn of(seed: u64) -> Draw {
        let random = &mut Random::new(seed);
        let past = one_of(random, &[Past::None, Past::Off, Past::Drained, Past::DrainedAndOff, Past::Added, Past::Replaced]);
        let is_secured = one_of(random, &[false, true]);
        let mut kinds = Vec::from_iter(Fault::OF_RUN.into_iter().chain([Fault::Killed, Fault::Frozen]));
        kinds.extend([Fault::Password, Fault::Certificate, Fault::Denied].into_iter().filter(|_| is_secured));
        let first = (one_of(random, &kinds), one_of(random, &[0, 1, 2]));
        kinds.retain(|kind| *kind != first.0 || *kind == Fault::None);
        let faults = [first, (one_of(random, &kinds), (first.1 + one_of(random, &[1, 2])) % 3)];
        let has_slow_disk = faults.iter().any(|(fault, _)| *fault == Fault::SlowDisk);
        let acks = one_of(random, if has_slow_disk { &["1", "all"] } else { &["0", "1", "all"] });
        Draw { seed, past, is_secured, faults, acks, other: one_of(random, &[Other::None, Other::OverItsQuota, Other::Flushing]) }
    }

    fn node_with(&self, wanted: Fault) -> Option<usize> {
        self.faults.iter().find(|(fault, _)| *fault == wanted).map(|(_, node)| *node)
    }

    fn has(&self, fault: Fault) -> bool {
        self.node_with(fault).is_some()
    }

    /// `nodes` has the ids of those that are blamed.
    fn mark_cause(&self, cause: &str, nodes: &[usize]) -> Mark {
        let is_faulty = |id: &usize| self.faults.iter().any(|(fault, node)| *id == node + 1 && *fault != Fault::None);
        let is_of_a_node = !matches!(cause, "quota" | "settings");
        match () {
            () if is_of_a_node && !nodes.iter().all(is_faulty) => Mark::Wrong,
            () if cause == "not_explained" => Mark::NotExplained,
            () if self.faults.iter().any(|(fault, node)| fault.has(cause, nodes.contains(&(node + 1)))) => Mark::Right,
            () => Mark::Wrong,
        }
    }

    fn mark_run(&self, answer: &Value) -> Mark {
        let is_sound = self.faults.iter().all(|(fault, _)| *fault == Fault::None);
        match (answer["holds"].as_str(), answer["cause"].as_str()) {
            (Some("met"), _) if is_sound => Mark::Right,
            (Some("cannot-tell"), _) => Mark::NotExplained,
            (holds, _) if is_sound || holds == Some("met") => Mark::Wrong,
            (_, None | Some("not_explained")) => Mark::NotExplained,
            (_, Some(cause)) => self.mark_cause(cause, &Vec::from_iter(answer["node"].as_u64().map(|id| id as usize))),
        }
    }

    /// No line may be wrong, and at least half of them must explain.
    fn mark_watcher(&self, missed: &[String]) -> Mark {
        let mark = |line: &String| {
            let (before, after) = line.split_once(", cause ").expect("a cause");
            let who = before.rsplit_once(": ").expect("a head").1;
            let nodes = Vec::from_iter(who.split([' ', ',']).filter_map(|word| word.parse().ok()));
            self.mark_cause(after.split_once(':').expect("figures").0, &nodes)
        };
        let marks = Vec::from_iter(missed.iter().map(mark));
        // A failover may be quick enough, and a node that has restarted may lead nothing yet.
        let may_pass = [Fault::None, Fault::Linger, Fault::Killed, Fault::Password, Fault::Certificate];
        match marks.iter().filter(|mark| **mark == Mark::Right).count() {
            _ if marks.contains(&Mark::Wrong) => Mark::Wrong,
            _ if marks.is_empty() && !self.faults.iter().all(|(fault, _)| may_pass.contains(fault)) => Mark::Wrong,
            right if 2 * right < marks.len() => Mark::NotExplained,
            _ => Mark::Right,
        }
    }

    /// The cluster after its past, with a watcher that has seen that, and finds the objective met.
    fn prepare(&self, coreline: &str) -> (Uneven, Watcher) {
        let [far_from_clients, far_from_nodes] = [Fault::FarFromClients, Fault::FarFromNodes].map(|it| self.node_with(it));
        let mut nodes = Uneven::start(coreline, Shape { delay: DELAY, far_from_clients, far_from_nodes, is_secured: self.is_secured });
        nodes.coreline("topic create rationed -p 3");
        nodes.coreline("topic create flushed -p 3 -c durability.class=durable");
        nodes.coreline("quota set --client-id rationed producer_byte_rate=200");
        if self.is_secured {
            nodes.add_user("canary");
            nodes.coreline(&format!("acl add canary --allow all --topic {TOPIC}"));
            nodes.coreline("acl add canary --allow describe,alter --cluster");
        }
        if !matches!(self.past, Past::None | Past::Added) {
            nodes.spawn(FOURTH);
        }
        nodes.await_health();
        let mut watcher = Watcher::with(&nodes.address(), WATCHED, &format!("--period 6 {}", nodes.login("canary")));
        watcher.logs(&["writing to"]);
        if matches!(self.past, Past::Drained | Past::DrainedAndOff) {
            wait_for("a drain", || nodes.try_through(0, "cluster drain 4"));
        }
        match self.past {
            Past::None | Past::Drained => {}
            Past::Off | Past::Replaced => nodes.cluster.kill(&[FOURTH]),
            Past::DrainedAndOff => _ = nodes.cluster.stop(FOURTH),
            Past::Added => nodes.spawn(FOURTH),
        }
        if self.past == Past::Replaced {
            nodes.cluster.wipe(FOURTH);
            nodes.spawn(FOURTH);
        }
        if matches!(self.past, Past::Added | Past::Replaced) {
            nodes.await_health();
        }
        if self.past == Past::Added {
            watcher.exports("node_partitions{node=\"4\"}", |led| led > 0.0);
        }
        // The first may have begun before.
        let met = watcher.periods("met");
        watcher.exports("periods_total{answer=\"met\"}", |now| now >= met + 2.0);
        (nodes, watcher)
    }

    /// Those that need the cluster's help come first.
    fn begin(&self, nodes: &mut Uneven) {
        for (fault, _) in self.faults {
            let lines = match fault {
                Fault::SlowDisk => vec![format!("topic alter {TOPIC} --set durability.class=durable")],
                Fault::Quota => Vec::from(
                    [("coreline-bench", 4_000), (TOPIC, 300)]
                        .map(|(id, rate)| format!("quota set --client-id {id} producer_byte_rate={rate}")),
                ),
                Fault::Password => vec![format!("user password canary --password-file {}", nodes.write("new", "another-password"))],
                Fault::Denied => vec![format!("acl add canary --deny write --topic {TOPIC}")],
                _ => Vec::new(),
            };
            lines.iter().for_each(|line| drop(nodes.coreline(line)));
        }
        for (fault, node) in self.faults.into_iter().filter(|(fault, _)| fault.restarts()) {
            nodes.cluster.stop(node);
            match fault {
                Fault::Certificate => nodes.estrange(node),
                Fault::SlowDisk => nodes.slow_down(node),
                _ => {}
            }
            nodes.spawn(node);
            // It is to lead again, so that the watcher needs it.
            let other = (0..3).find(|other| self.faults.iter().all(|(_, node)| node != other)).expect("one of three");
            let leads = |said: &String| {
                let topics: Value = serde_json::from_str(said).expect("JSON");
                let mut partitions = topics["topics"].as_array().into_iter().flatten().filter(|topic| topic["name"] == TOPIC);
                partitions.any(|topic| topic["partitions"].as_array().into_iter().flatten().any(|it| it["leader"] == node + 1))
            };
            wait_for("its lead", || {
                let _ = nodes.try_through(other, "cluster elect");
                nodes.try_through(other, "cluster metadata --json").and_then(|said| if leads(&said) { Ok(()) } else { Err(said) })
            });
        }
        nodes.is_far_from_clients.store(true, Ordering::Relaxed);
        nodes.is_far_from_nodes.store(true, Ordering::Relaxed);
        self.node_with(Fault::Killed).into_iter().for_each(|node| nodes.cluster.kill(&[node]));
        self.node_with(Fault::Frozen).into_iter().for_each(|node| nodes.cluster.signal(node, Signal::SIGSTOP));
    }

    fn run_line(&self, nodes: &Uneven) -> Option<String> {
        let mut line = format!("{LOAD} -b {} {} --set producers.acks={}", nodes.address(), nodes.login("admin"), self.acks);
        line += if self.has(Fault::Linger) { " --set producers.linger_ms=1600" } else { "" };
        line += match self.has(Fault::SlowDisk) {
            true => " --objective p99(produce)<900ms --set topic.config.durability.class=durable",
            false => " --objective p99(e2e)<900ms",
        };
        self.faults.iter().all(|(fault, _)| Fault::OF_RUN.contains(fault)).then_some(line)
    }

    fn run(&self, coreline: &str) -> Mark {
        let (mut nodes, watcher) = self.prepare(coreline);
        let earlier = watcher.missed().len();
        self.begin(&mut nodes);
        let (line, watcher) = (self.run_line(&nodes), &watcher);
        let (ran, missed) = std::thread::scope(|scope| {
            let (_alive, ended) = mpsc::channel();
            let (address, login, other) = (nodes.address(), nodes.login("admin"), if line.is_some() { self.other } else { Other::None });
            scope.spawn(move || other.write(coreline, &address, &login, &ended));
            let (running, ended) = mpsc::channel::<()>();
            let measuring = scope.spawn(move || {
                let _running = running;
                let judged = || ["met", "missed", "cannot_tell"].map(|answer| watcher.periods(answer)).iter().sum::<f64>();
                let before = judged();
                let ran = line.map(|line| uneven::run(&line));
                wait_for("three periods", || if judged() >= before + 3.0 { Ok(()) } else { Err(watcher.log()) });
                (ran, watcher.missed().split_off(earlier))
            });
            while let Some(node) = self.node_with(Fault::Stopped).filter(|_| goes_on(&ended, DELAY)) {
                nodes.cluster.signal(node, Signal::SIGSTOP);
                goes_on(&ended, DELAY);
                nodes.cluster.signal(node, Signal::SIGCONT);
            }
            measuring.join().expect("a result")
        });
        let of_watcher = self.mark_watcher(&missed);
        let of_run = ran.as_ref().map(|(result, _)| self.mark_run(&result["objective"]));
        let mut said = if of_watcher == Mark::Right { String::new() } else { format!("\n{}", watcher.log()) };
        said.extend(ran.filter(|_| of_run != Some(Mark::Right)).map(|(_, said)| format!("\n{said}")));
        report(&format!("watch {of_watcher:?} in {} lines, run {of_run:?}: seed {}, {self:?}{said}", missed.len(), self.seed));
        of_watcher.max(of_run.unwrap_or(Mark::Right))
    }
}

/// Waits for a time, and says whether the sender still exists.
fn goes_on(ended: &Receiver<()>, time: Duration) -> bool {
    ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
}

impl Other {
    fn write(self, coreline: &str, address: &str, login: &str, ended: &Receiver<()>) {
        let topic = match self {
            Other::None => return,
            Other::OverItsQuota => "rationed",
            Other::Flushing => "flushed",
        };
        let line = format!("produce {topic} -X client.id={topic} --timeout 5m {login}");
        let mut producer = Ended(cli::command(coreline, address, &Vec::from_iter(line.split_whitespace())).spawn().expect("it starts"));
        let mut input = producer.0.stdin.take().expect("piped");
        // It is offered less than a pipe holds, so this never blocks.
        for _ in (0..100).take_while(|_| goes_on(ended, Duration::from_millis(250))) {
            writeln!(input, "{}", "x".repeat(600)).expect("the other client runs");
        }
    }
}

#[test]
#[ignore = "measured: 60 clusters, each with a watcher and a run of the load tester"]
fn no_draw_gets_a_wrong_answer_or_cause() {
    let Some(coreline) = beside::coreline() else { return };
    let (left, marks) = (Mutex::new(seeds(60)), Mutex::new(Vec::new()));
    let next = || left.lock().unwrap().next();
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let mark = std::panic::catch_unwind(|| Draw::of(seed).run(&coreline));
                    let mark = mark.inspect_err(|_| report(&format!("the set-up has failed: {:?}", Draw::of(seed))));
                    marks.lock().unwrap().push((seed, mark.unwrap_or(Mark::Wrong)));
                }
            });
        }
    });
    let marks = marks.into_inner().unwrap();
    let with = |wanted: Mark| marks.iter().filter(|(_, mark)| *mark == wanted).map(|(seed, _)| *seed).collect::<Vec<_>>();
    let (wrong, open) = (with(Mark::Wrong), with(Mark::NotExplained));
    report(&format!("of {} draws, these are wrong: {wrong:?}; not explained: {open:?}", marks.len()));
    assert!(wrong.is_empty() && open.len() <= marks.len() / 10, "repeat one with CORELINE_SEED");
}
