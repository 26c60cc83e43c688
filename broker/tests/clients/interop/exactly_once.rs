//! Consume, transform, produce with each client library: every input record has exactly one committed copy, although transactions are
//! aborted, one instance is killed, one is fenced, and the broker is killed.
//!
//! A program of `broker/tests/clients/exactly-once/` takes `BOOTSTRAP NAME HOLD`. It copies `NAME-in` to `NAME-out` in transactions of at
//! most ten records, aborts every third, and prints `committed` or `aborted` for each. In transaction number `HOLD` it prints `holding`
//! when its records are written, waits for a line on stdin, tries to commit, and ends with `committed` or `refused REASON`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use coreline_testkit::PATIENCE;
use coreline_testkit::harness::{Broker, Target};
use coreline_testkit::process::Ended;
use coreline_testkit::toolchain::Recipe;
use coreline_testkit::{process, recipes, toolchain};

use crate::{CORELINE, coreline};

/// A copier that is silent for this long may be done. Finding out takes a process, whose CPU time the nodes then lack.
const QUIET: Duration = Duration::from_secs(2);
/// Records before the broker is killed; as many follow.
const RECORDS: usize = 300;

static GO: Recipe = Recipe {
    folder: "exactly-once",
    needs: recipes::FRANZ.needs,
    build: &[&["go", "build", "-mod=readonly", "-o", "copier", "."]],
    run: &["./copier"],
};

/// The newest releases are those of `broker/tests/clients/start/mod.rs`.
pub(crate) static PYTHON: Recipe = Recipe { folder: "start-python", run: &["./venv/bin/python", "-B"], ..recipes::PYTHON };
pub(crate) static JAVA: Recipe = Recipe {
    folder: "start-java",
    build: &[recipes::MAVEN],
    run: &[
        "java",
        "-Xmx256m",
        "-XX:TieredStopAtLevel=1",
        "-XX:+UseSerialGC",
        "-XX:+UnlockDiagnosticVMOptions",
        "-XX:-BytecodeVerificationRemote",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        "-cp",
        "./target/clients/kafka-clients-4.4.0.jar:./target/libs/*",
    ],
    ..recipes::JAVA
};

fn command(name: &str) -> Option<Vec<String>> {
    let source = |file: &str| format!("{}/tests/clients/exactly-once/{file}", env!("CARGO_MANIFEST_DIR"));
    Some(match name {
        "franz-go" => toolchain::prepare(&GO)?,
        "java" => [toolchain::prepare(&JAVA)?, vec![source("Copy.java")]].concat(),
        "kafkajs" => vec!["node".into(), source("copier.js"), toolchain::prepare(&recipes::NODE)?.pop()?],
        _ => [toolchain::prepare(&PYTHON)?, vec![source("copier.py"), name.into()]].concat(),
    })
}

struct Instance {
    child: Ended,
    lines: Receiver<String>,
    stderr: JoinHandle<Vec<u8>>,
}

impl Instance {
    /// Runs it until it prints a line that begins with one of `words`. An error has the last of what it wrote to stderr.
    fn until(self, words: &[&str]) -> Result<(Instance, String), String> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) if words.iter().any(|word| line.starts_with(word)) => return Ok((self, line)),
                Ok(_) => {}
                Err(why) => return Err(format!("no {words:?}: {why}\n{}", self.last_words())),
            }
        }
    }

    fn last_words(self) -> String {
        drop(self.child);
        process::tail(&process::joined(self.stderr))
    }
}

/// One client library with its topics, group and transactional id.
struct Copier<'a> {
    name: &'static str,
    command: Vec<String>,
    bootstrap: &'a str,
}

impl Copier<'_> {
    fn start(&self, hold: u32) -> Result<Instance, String> {
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).args([self.bootstrap, self.name, &hold.to_string()]);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = Ended(child.map_err(|error| format!("cannot start: {error}"))?);
        let (stdout, (sender, lines)) = (child.0.stdout.take().expect("piped"), channel());
        thread::spawn(move || BufReader::new(stdout).lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Instance { stderr: process::collect(child.0.stderr.take()), child, lines })
    }

    fn feed(&self, numbers: std::ops::Range<usize>) -> Result<(), String> {
        let lines: String = numbers.map(|number| format!("{number}:{number}\n")).collect();
        // Kafka may not know a topic yet that it has just created.
        coreline(self.bootstrap, &["produce", &format!("{}-in", self.name), "-K", ":", "--create"], &lines).map(drop)
    }

    /// The first instance is killed in a transaction, and the second is fenced in one by the third, which is returned.
    fn kill_and_fence(&self) -> Result<Instance, String> {
        coreline(self.bootstrap, &["topic", "create", &format!("{}-in", self.name), &format!("{}-out", self.name)], "")?;
        self.feed(0..RECORDS)?;
        drop(self.start(5)?.until(&["holding"])?);
        let (mut zombie, _) = self.start(5)?.until(&["holding"])?;
        let (successor, _) = self.start(0)?.until(&["committed"])?;
        writeln!(zombie.child.0.stdin.take().expect("piped")).map_err(|error| format!("the fenced instance: {error}"))?;
        match zombie.until(&["refused", "committed"])?.1.starts_with("refused") {
            true => Ok(successor),
            false => Err("a fenced instance has committed".into()),
        }
    }

    fn copies(&self, isolation: &str) -> Result<Vec<String>, String> {
        let read = coreline(self.bootstrap, &["consume", &format!("{}-out", self.name), "-e", "--isolation", isolation], "")?;
        Ok(read.lines().map(str::to_owned).collect())
    }

    /// Waits until the group has committed all of the input, and compares. A library may give up when a broker dies; its application is
    /// then started again, as by a supervisor.
    fn finish(&self, mut instance: Instance) -> Result<String, String> {
        // Right after its start Kafka knows neither groups nor topics.
        let lag = || coreline(self.bootstrap, &["group", "describe", self.name, "--json"], "").unwrap_or_else(|said| said);
        let mut restarts = Vec::new();
        let mut copied = 0;
        let mut deadline = Instant::now() + PATIENCE;
        loop {
            match instance.lines.recv_timeout(QUIET) {
                Ok(_) if Instant::now() < deadline => continue,
                Err(RecvTimeoutError::Disconnected) if restarts.len() < 3 => {
                    restarts.push(std::mem::replace(&mut instance, self.start(0)?).last_words());
                }
                _ => {}
            }
            let copies = self.copies("committed").map_or(0, |copies| copies.len());
            // Doubled copies are no progress, so the wait has an end.
            if copies > copied && copied < 2 * RECORDS {
                copied = copies;
                deadline = Instant::now() + PATIENCE;
            }
            if copies >= 2 * RECORDS && lag().contains("\"total_lag\": 0,") {
                break;
            }
            if Instant::now() > deadline {
                let summary = format!("no progress for {PATIENCE:?} at {copied} copies, after {} restarts", restarts.len());
                return Err(format!("{summary}\n{}\n{}\n{}", lag(), restarts.join("\n"), instance.last_words()));
            }
        }
        let (mut copies, written) = (self.copies("committed")?, self.copies("uncommitted")?.len());
        copies.sort_by_key(|copy| (copy.len(), copy.clone()));
        if !copies.iter().cloned().eq((0..2 * RECORDS).map(|number| format!("copy of {number}"))) || written == copies.len() {
            return Err(format!("of {written} written copies, these are committed: {copies:?}\n{}", restarts.join("\n")));
        }
        if std::env::var_os("CORELINE_INTEROP_VERBOSE").is_some() {
            restarts.iter().for_each(|words| drop(writeln!(std::io::stderr(), "interop: {} gave up:\n{words}", self.name)));
        }
        Ok(format!("{} {} of {written} committed after {} restarts", self.name, copies.len(), restarts.len()))
    }
}

fn side_by_side<'a, T: Send, R: Send>(
    items: impl IntoIterator<Item = (&'a Copier<'a>, T)>,
    work: impl Fn(&Copier<'_>, T) -> Result<R, String> + Sync,
) -> Result<Vec<R>, String> {
    thread::scope(|scope| {
        let work = |copier: &Copier<'_>, item| work(copier, item).map_err(|reason| format!("{}: {reason}", copier.name));
        let threads: Vec<_> = items.into_iter().map(|(copier, item)| scope.spawn(move || work(copier, item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it returns its errors")).collect()
    })
}

/// All libraries side by side on one broker or cluster. Returns a line for each.
pub(crate) fn copy(nodes: usize) -> Result<Vec<String>, String> {
    let names = ["java", "librdkafka", "franz-go", "aiokafka", "kafkajs"];
    let commands: Vec<_> = names.into_iter().filter_map(|name| Some((name, command(name)?))).collect();
    let settings = ["group.min.session.timeout.ms=3000", "transaction.state.log.num.partitions=4", "offsets.topic.num.partitions=4"];
    let mut broker = Broker::start_nodes(CORELINE, Target::from_env(), nodes, 2, &settings)?;
    let bootstrap = &broker.all_addresses();
    let copiers: Vec<_> = commands.into_iter().map(|(name, command)| Copier { name, command, bootstrap }).collect();
    let mut run = || {
        let instances = side_by_side(copiers.iter().map(|copier| (copier, ())), |copier, ()| copier.kill_and_fence())?;
        // All are at work again when the broker dies.
        let instances = side_by_side(copiers.iter().zip(instances), |copier, instance| {
            instance.lines.try_iter().for_each(drop);
            copier.feed(RECORDS..2 * RECORDS)?;
            Ok(instance.until(&["committed"])?.0)
        })?;
        broker.kill()?;
        broker.start_again(1)?;
        side_by_side(copiers.iter().zip(instances), |copier, instance| copier.finish(instance))
    };
    run().map_err(|reason| format!("{reason}\n\nthe broker's last lines:\n{}", broker.log_tail()))
}
