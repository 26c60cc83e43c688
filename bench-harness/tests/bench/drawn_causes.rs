//! Each seed draws a cause or none, a node of three, `acks` and another client. `run --objective` must get none of them wrong.
//!
//! One draw in ten may stay unexplained. A busy host adds causes of its own.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use coreline_testkit::nodes::report;
use coreline_testkit::process::Ended;
use coreline_testkit::random::Random;
use coreline_testkit::seeds::seeds;
use coreline_testkit::{cli, turn};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::beside;
use crate::uneven::{self, Uneven};

const DELAY: Duration = Duration::from_millis(1_500);
/// The linger keeps the requests few enough for a debug build.
const LOAD: &str = "--rate 260 --duration 4 --warmup 1 --set warmup_max_s=0 --set generator.spin_us=0 \
                    --set producers.value_bytes=200 --set producers.linger_ms=150";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    None,
    FarFromClients,
    FarFromNodes,
    Stopped,
    SlowDisk,
    Quota,
    Linger,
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
    cause: Cause,
    node: usize,
    acks: &'static str,
    other: Other,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mark {
    Right,
    NotExplained,
    Wrong,
}

fn one_of<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

impl Draw {
    fn of(seed: u64) -> Draw {
        use Cause::{FarFromClients, FarFromNodes, Linger, Quota, SlowDisk, Stopped};
        let random = &mut Random::new(seed);
        let cause = one_of(random, &[Cause::None, FarFromClients, FarFromNodes, Stopped, SlowDisk, Quota, Linger]);
        Draw {
            seed,
            cause,
            node: one_of(random, &[0, 1, 2]),
            acks: one_of(random, if cause == SlowDisk { &["1", "all"] } else { &["0", "1", "all"] }),
            other: one_of(random, &[Other::None, Other::OverItsQuota, Other::Flushing]),
        }
    }

    fn mark(&self, answer: &Value) -> Mark {
        let is_its_node = answer["node"] == self.node + 1;
        let is_right = match (self.cause, answer["holds"].as_str(), answer["cause"].as_str()) {
            (cause, Some("met"), _) => cause == Cause::None,
            (_, Some("cannot-tell"), _) => return Mark::NotExplained,
            (Cause::None, ..) => false,
            (_, _, None | Some("not_explained")) => return Mark::NotExplained,
            (Cause::FarFromClients, _, Some("outside"))
            | (Cause::FarFromNodes, _, Some("slow_follower"))
            | (Cause::Stopped, _, Some("standstill"))
            // The node is also a follower of the others.
            | (Cause::SlowDisk, _, Some("slow_disk" | "slow_follower")) => is_its_node,
            (Cause::Quota, _, Some("quota")) | (Cause::Linger, _, Some("settings")) => true,
            _ => false,
        };
        if is_right { Mark::Right } else { Mark::Wrong }
    }

    fn run(&self, coreline: &str, nodes: &Uneven) -> Mark {
        let switch = |is_on: bool| {
            nodes.is_far_from_clients.store(is_on && self.cause == Cause::FarFromClients, Ordering::Relaxed);
            nodes.is_far_from_nodes.store(is_on && self.cause == Cause::FarFromNodes, Ordering::Relaxed);
            if self.cause == Cause::Quota {
                let (verb, value) = if is_on { ("set", "=4000") } else { ("unset", "") };
                nodes.coreline(&format!("quota {verb} --client-id coreline-bench producer_byte_rate{value}"));
            }
        };
        let setting = match self.cause {
            Cause::SlowDisk => "--set topic.config.durability.class=durable",
            Cause::Linger => "--set producers.linger_ms=1600",
            _ => "",
        };
        // Records can be read before one slow disk has them, so that holds up only acknowledgements.
        let latency = if self.cause == Cause::SlowDisk { "produce" } else { "e2e" };
        let line = format!("--objective p99({latency})<900ms {LOAD} -b {} --set producers.acks={} {setting}", nodes.address(), self.acks);
        switch(true);
        let (result, said) = std::thread::scope(|scope| {
            let (_alive, ended) = mpsc::channel();
            let (address, other) = (nodes.address(), self.other);
            scope.spawn(move || other.write(coreline, &address, &ended));
            let (running, ended) = mpsc::channel::<()>();
            let measuring = scope.spawn(move || (uneven::run(&line), drop(running)).0);
            while self.cause == Cause::Stopped && goes_on(&ended, DELAY) {
                nodes.cluster.signal(self.node, Signal::SIGSTOP);
                goes_on(&ended, DELAY);
                nodes.cluster.signal(self.node, Signal::SIGCONT);
            }
            measuring.join().expect("a result")
        });
        switch(false);
        let (answer, mark) = (&result["objective"], self.mark(&result["objective"]));
        let said = if mark == Mark::Right { String::new() } else { format!("\n{said}") };
        report(&format!("{mark:?}: seed {}, {self:?}: {} {} node {}{said}", self.seed, answer["holds"], answer["cause"], answer["node"]));
        mark
    }
}

/// Waits for a time, and says whether the sender still exists.
fn goes_on(ended: &Receiver<()>, time: Duration) -> bool {
    ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
}

impl Other {
    fn write(self, coreline: &str, address: &str, ended: &Receiver<()>) {
        let (topic, client) = match self {
            Other::None => return,
            Other::OverItsQuota => ("rationed", "client.id=rationed"),
            Other::Flushing => ("flushed", "client.id=flushed"),
        };
        let mut producer = Ended(cli::command(coreline, address, &["produce", topic, "-X", client]).spawn().expect("it starts"));
        let mut input = producer.0.stdin.take().expect("piped");
        // It is offered less than a pipe holds, so this never blocks.
        for _ in (0..100).take_while(|_| goes_on(ended, Duration::from_millis(250))) {
            writeln!(input, "{}", "x".repeat(600)).expect("the other client runs");
        }
    }
}

#[test]
#[ignore = "measured: 60 runs of the load tester"]
fn no_draw_gets_a_wrong_answer_or_cause() {
    let _turn = turn::alone();
    let Some(coreline) = beside::coreline() else { return };
    let draws: Vec<Draw> = seeds(60).map(Draw::of).collect();
    let cluster_of = |draw: &Draw| (draw.node, draw.cause == Cause::SlowDisk);
    let on_cluster = |(node, has_slow_disk): (usize, bool)| {
        let nodes = Uneven::start(&coreline, node, DELAY, has_slow_disk);
        nodes.coreline("topic create rationed -p 3");
        nodes.coreline("topic create flushed -p 3 -c durability.class=durable");
        nodes.coreline("quota set --client-id rationed producer_byte_rate=200");
        draws
            .iter()
            .filter(|draw| cluster_of(draw) == (node, has_slow_disk))
            .map(|draw| (draw.seed, draw.run(&coreline, &nodes)))
            .collect::<Vec<_>>()
    };
    let marks: Vec<(u64, Mark)> = draws.iter().map(cluster_of).collect::<BTreeSet<_>>().into_iter().flat_map(on_cluster).collect();
    let with = |wanted: Mark| marks.iter().filter(|(_, mark)| *mark == wanted).map(|(seed, _)| *seed).collect::<Vec<_>>();
    let (wrong, open) = (with(Mark::Wrong), with(Mark::NotExplained));
    report(&format!("of {} draws, these are wrong: {wrong:?}; not explained: {open:?}", marks.len()));
    assert!(wrong.is_empty() && open.len() <= marks.len() / 10, "repeat one with CORELINE_SEED");
}
