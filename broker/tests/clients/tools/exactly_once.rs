//! Kafka Streams with `exactly_once_v2` and Kafka Connect with exactly-once sources, killed in mid-work together with their broker.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use coreline_testkit::harness::{Broker, Target};
use coreline_testkit::probe::free_port;
use nix::sys::signal::Signal;
use serde_json::json;

use super::platform::{CONVERTERS, Platform, append, http, java, known, tail, until, write};
use crate::{CORELINE, coreline};

const SETTINGS: [&str; 2] = ["transaction.state.log.num.partitions=4", "offsets.topic.num.partitions=4"];
const WORDS: [&str; 7] = ["every", "word", "is", "counted", "once", "and", "only"];

/// Runs `work` with a broker, a folder and the path of a log, which a failure shows.
fn with_broker(work: impl FnOnce(&mut Broker, &Path, &Path) -> Result<String, String>) -> Result<String, String> {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).map_err(|error| error.to_string())?;
    let (mut broker, log) = (Broker::start_with(CORELINE, Target::from_env(), 2, &SETTINGS)?, folder.path().join("java.log"));
    let done = work(&mut broker, folder.path(), &log);
    done.map_err(|reason| format!("{reason}\n\nJava:\n{}\n\nthe broker's last lines:\n{}", tail(&log), broker.log_tail()))
}

/// The input and output of the word count.
pub(super) struct Words {
    pub(super) bootstrap: String,
    /// How often each word was written.
    pub(super) written: u64,
}

impl Words {
    pub(super) fn write(&mut self) -> Result<(), String> {
        self.written += 4;
        let lines: String = (0..4).map(|key| format!("{key}:{}\n", WORDS.join(" "))).collect();
        coreline(&self.bootstrap, &["produce", "streams-plaintext-input", "-K", ":"], &lines).map(drop)
    }

    /// The demo tells every new count, so those of a word must be 1, 2, 3 and so on. Returns the lowest last one.
    pub(super) fn counted(&self) -> Result<u64, String> {
        let read = coreline(&self.bootstrap, &["consume", "streams-wordcount-output", "-e", "-f", r"%k %v{hex}\n"], "")?;
        let mut counts: BTreeMap<&str, u64> = WORDS.map(|word| (word, 0)).into();
        for (word, count) in read.lines().filter_map(|line| line.split_once(' ')) {
            let last = counts.entry(word).or_default();
            *last += 1;
            if u64::from_str_radix(count, 16) != Ok(*last) || *last > self.written {
                return Err(format!("count number {last} of {word}, which was written {} times, is 0x{count}", self.written));
            }
        }
        Ok(counts.into_values().min().unwrap_or(0))
    }

    /// Keeps writing until the words that were written before are counted and a transaction is open.
    pub(super) fn until_in_mid_work(&mut self) -> Result<(), String> {
        let before = self.written + 1;
        let is_open =
            |bootstrap: &str| coreline(bootstrap, &["transaction", "list", "--state", "ongoing"], "").map(|list| !list.is_empty());
        until(|| Ok(self.write().and_then(|()| self.counted())? >= before && is_open(&self.bootstrap)?), "the counts of Streams")
    }
}

/// The demo of Apache Kafka, unchanged: no count is skipped or repeated, whoever is killed or restarted.
pub(crate) fn word_count(command: &[String]) -> Result<String, String> {
    with_broker(|broker, folder, log| {
        let (start, bootstrap, properties) = (Instant::now(), broker.all_addresses(), folder.join("streams.properties"));
        coreline(&bootstrap, &["topic", "create", "streams-plaintext-input", "streams-wordcount-output", "-p", "2"], "")?;
        // As a static member it need not wait for the session of its killed predecessor.
        let settings = "processing.guarantee=exactly_once_v2\ncommit.interval.ms=300\ngroup.instance.id=demo\nreconnect.backoff.max.ms=200";
        write(&properties, &format!("bootstrap.servers={bootstrap}\nstate.dir={}\n{settings}\n", folder.join("state").display()))?;
        let begin =
            || Platform::start(&java(command), "org.apache.kafka.streams.examples.wordcount.WordCountDemo", &[&properties], log.into());
        let (mut words, demo) = (Words { bootstrap, written: 0 }, begin()?);
        words.until_in_mid_work()?;
        demo.signal(Signal::SIGKILL)?;
        let demo = begin()?;
        words.until_in_mid_work()?;
        broker.kill()?;
        broker.start_again(1)?;
        words.until_in_mid_work()?;
        broker.stop()?;
        broker.start_again(2)?;
        words.write()?;
        until(|| Ok(words.counted()? == words.written), "the last counts of Streams")?;
        demo.signal(Signal::SIGTERM)?;
        Ok(format!("{} words counted once in {:.1} s", words.counted()? * WORDS.len() as u64, start.elapsed().as_secs_f32()))
    })
}

/// A distributed worker with the file source: the topic has every line once, although worker and broker are killed.
pub(crate) fn connect_source(command: &[String]) -> Result<String, String> {
    with_broker(|broker, folder, log| {
        let (start, bootstrap, port) = (Instant::now(), broker.all_addresses(), free_port());
        let (properties, input) = (folder.join("worker.properties"), folder.join("in.txt"));
        let topics = ["config", "offset", "status"]
            .map(|kind| format!("{kind}.storage.topic=connect-{kind}\n{kind}.storage.replication.factor=-1\n"));
        let settings = "exactly.once.source.support=enabled\ngroup.id=connect\nsession.timeout.ms=6000\nheartbeat.interval.ms=500\n\
                        scheduled.rebalance.max.delay.ms=0\noffset.storage.partitions=3";
        write(
            &properties,
            &format!("bootstrap.servers={bootstrap}\nlisteners=http://127.0.0.1:{port}\n{CONVERTERS}{}{settings}\n", topics.concat()),
        )?;
        coreline(&bootstrap, &["topic", "create", "lines", "-p", "1"], "")?;
        let begin = || Platform::start(&java(command), "org.apache.kafka.connect.cli.ConnectDistributed", &[&properties], log.into());
        // With transactions by interval one is open most of the time.
        let config = json!({"connector.class": "FileStreamSource", "file": input, "topic": "lines", "exactly.once.support": "required",
            "transaction.boundary": "interval", "transaction.boundary.interval.ms": "2500"});
        let connector = json!({"name": "source", "config": config}).to_string();
        let read = |isolation| {
            let lines = coreline(&bootstrap, &["consume", "lines", "-e", "--isolation", isolation], "")?;
            let wrong = lines.lines().enumerate().find(|(number, line)| isolation == "committed" && *line != format!("line {number}"));
            wrong.map_or(Ok(lines.lines().count()), |(number, line)| Err(format!("record {number} is {line:?}")))
        };
        let mut written = 0;
        let mut until_in_mid_work = || {
            let before = written + 1;
            let step = || {
                append(&input, written..written + 2)?;
                written += 2;
                Ok(read("committed")? >= before
                    && coreline(&bootstrap, &["transaction", "list", "--topic", "lines"], "")?.contains("Ongoing"))
            };
            until(step, "the lines of the source")
        };
        append(&input, 0..0)?;
        let worker = begin()?;
        let is_created = || matches!(http(port, "POST", "/connectors", &connector), Some((status, body)) if status == 201 || known(&body));
        until(|| Ok(is_created()), "the connector")?;
        until_in_mid_work()?;
        worker.signal(Signal::SIGKILL)?;
        let worker = begin()?;
        until_in_mid_work()?;
        broker.kill()?;
        broker.start_again(1)?;
        until_in_mid_work()?;
        until(|| Ok(read("committed")? == written), "the last lines of the source")?;
        worker.signal(Signal::SIGTERM)?;
        Ok(format!("{written} lines once, of {} written, in {:.1} s", read("uncommitted")?, start.elapsed().as_secs_f32()))
    })
}
