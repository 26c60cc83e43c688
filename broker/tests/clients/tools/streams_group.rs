//! Kafka's word count with `group.protocol=streams` and `exactly_once_v2`: with Kafka's tool, and with standbys on three nodes under kills.

use std::collections::BTreeSet;
use std::path::Path;

use coreline_testkit::harness::{Broker, Target};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::exactly_once::Words;
use super::machine::Machine;
use super::platform::{Platform, java, tail, until, write};
use super::script::parse;
use crate::{CORELINE, coreline};

const GROUP: &str = "streams-wordcount";
const SETTINGS: [&str; 8] = [
    "transaction.state.log.num.partitions=4",
    "offsets.topic.num.partitions=4",
    "group.streams.num.standby.replicas=1",
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.min.heartbeat.interval.ms=500",
    "group.streams.heartbeat.interval.ms=500",
    "group.streams.min.session.timeout.ms=6000",
    "group.streams.session.timeout.ms=6000",
];

struct Trial<'a> {
    command: &'a [String],
    folder: &'a Path,
    broker: Broker,
    words: Words,
}

fn trial(command: &[String], nodes: usize, work: impl FnOnce(&mut Trial<'_>) -> Result<(), String>) -> Result<String, String> {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).map_err(|error| error.to_string())?;
    let broker = Broker::start_nodes(CORELINE, Target::from_env(), nodes, 2, &SETTINGS)?;
    coreline(&broker.all_addresses(), &["topic", "create", "streams-plaintext-input", "streams-wordcount-output", "-p", "2"], "")?;
    let mut trial = Trial { command, folder: folder.path(), words: Words { bootstrap: broker.all_addresses(), written: 0 }, broker };
    match work(&mut trial) {
        Ok(()) => Ok(format!("each word counted {} times, once each", trial.words.written)),
        Err(why) => Err(format!("{why}\n\nJava:\n{}\n\nthe brokers:\n{}", tail(&trial.folder.join("java.log")), trial.broker.log_tail())),
    }
}

impl Trial<'_> {
    /// Starts a process with two threads.
    fn start(&self, name: &str) -> Result<Platform, String> {
        let (properties, state) = (self.folder.join(format!("{name}.properties")), self.folder.join(name));
        let settings = "group.protocol=streams\nprocessing.guarantee=exactly_once_v2\nnum.stream.threads=2\ncommit.interval.ms=300\n\
                        reconnect.backoff.max.ms=200";
        write(&properties, &format!("bootstrap.servers={}\nstate.dir={}\n{settings}\n", self.words.bootstrap, state.display()))?;
        let demo = "org.apache.kafka.streams.examples.wordcount.WordCountDemo";
        Platform::start(&java(self.command), demo, &[&properties], self.folder.join("java.log"))
    }

    /// Waits until so many processes have all tasks, with a standby for the two with state if there is a second process.
    fn until_spread_over(&self, processes: usize) -> Result<(), String> {
        let is_spread = || {
            let Ok(json) = coreline(&self.words.bootstrap, &["group", "members", GROUP, "--json"], "") else { return Ok(false) };
            let members: Vec<Value> = serde_json::from_str(&json).map_err(|error| format!("{error}: {json}"))?;
            let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
            for (member, role) in members.iter().flat_map(|member| [(member, "active"), (member, "standby")]) {
                for task in member[role].as_array().into_iter().flatten().map(Value::as_str) {
                    if !copies.insert((member["process"].as_str(), task)) || role == "active" && !active.insert(task) {
                        return Err(format!("task {task:?} is there twice: {json}"));
                    }
                }
            }
            Ok((members.len(), active.len(), copies.len()) == (2 * processes, 4, 2 + 2 * processes))
        };
        until(is_spread, "the assignment")
    }

    fn until_all_are_counted(&mut self) -> Result<(), String> {
        self.words.write()?;
        until(|| Ok(self.words.counted()? == self.words.written), "the last counts of Streams")
    }
}

pub(crate) fn with_tool(command: &[String]) -> Result<String, String> {
    trial(command, 1, |trial| {
        let demo = trial.start("a")?;
        let mut machine = Machine::start(command, trial.broker.bootstrap(), trial.folder.to_owned())?;
        let mut prints = |word: &str, arguments: &str| {
            super::repeated(&mut machine, &parse(&format!("[until={word}] streams-groups --group {GROUP} {arguments}"))?[0]).map(drop)
        };
        trial.until_all_are_counted()?;
        trial.until_spread_over(1)?;
        prints("Stable", "--describe --state")?;
        prints("StreamThread-2", "--describe --members")?;
        prints("streams-plaintext-input", "--describe --offsets")?;
        demo.signal(Signal::SIGTERM)?;
        until(|| Ok(coreline(&trial.words.bootstrap, &["group", "list"], "")?.contains("Empty")), "an empty group")?;
        prints("streams-plaintext-input", "--reset-offsets --all-input-topics --to-earliest --execute")?;
        prints("successful", "--delete --delete-all-internal-topics")?;
        let left = coreline(&trial.words.bootstrap, &["topic", "list"], "")?;
        if left.contains("changelog") { Err(format!("internal topics are left: {left}")) } else { Ok(()) }
    })
}

/// Each node is killed once, and so the coordinator. No count is skipped or repeated.
pub(crate) fn under_kills(command: &[String]) -> Result<String, String> {
    trial(command, 3, |trial| {
        let (first, _second) = (trial.start("a")?, trial.start("b")?);
        trial.until_spread_over(2)?;
        trial.words.until_in_mid_work()?;
        first.signal(Signal::SIGKILL)?;
        trial.words.until_in_mid_work()?;
        trial.until_spread_over(1)?;
        let _first = trial.start("a")?;
        for _ in 0..3 {
            trial.broker.kill()?;
            trial.words.until_in_mid_work()?;
            trial.broker.start_again(2)?;
        }
        trial.until_spread_over(2)?;
        trial.until_all_are_counted()
    })
}
