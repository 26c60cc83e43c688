//! Starts and stops the broker under test: the coreline binary of this build, or Apache Kafka as the control.
//!
//! `CORELINE_INTEROP_TARGET=kafka KAFKA_LIBS=DIR` runs the same suite against Apache Kafka (DIR holds its jars): what fails there is
//! wrong in the suite or beyond the client. Kafka knows no shards, so the number is ignored. `CORELINE_INTEROP_NODES=3` runs
//! it against a cluster of Coreline: a stop then ends all nodes at once, and a kill one node, each time another.

use crate::log::ExpectedErrors;
use crate::nodes::Node;
use crate::probe::{admin_ready, answers_api_versions};
use crate::process::Ended;
use crate::waiting::wait_for;
use crate::{PATIENCE, broker, cli, kafka, toolchain};
use nix::sys::signal::Signal;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// Every topic that a client lets the broker create has this many partitions.
pub const PARTITIONS: i32 = 3;

/// Which broker the suite talks to.
#[derive(Clone, Debug)]
pub enum Target {
    Coreline,
    Kafka { libs: PathBuf },
}

impl Target {
    pub fn from_env() -> Target {
        match std::env::var("CORELINE_INTEROP_TARGET").as_deref() {
            Ok("kafka") => {
                let libs = std::env::var_os("KAFKA_LIBS").expect("CORELINE_INTEROP_TARGET=kafka needs KAFKA_LIBS, the folder of its jars");
                Target::Kafka { libs: libs.into() }
            }
            Ok("coreline") | Err(_) => Target::Coreline,
            Ok(other) => panic!("CORELINE_INTEROP_TARGET is {other:?}: coreline or kafka"),
        }
    }
}

/// One broker or a cluster, with its data; it may be stopped, killed and started again. Dropped, it is killed and its data removed.
/// An unexpected error in a log then fails the test.
pub struct Broker {
    program: String,
    expected: ExpectedErrors,
    target: Target,
    nodes: Vec<Node>,
    kills: usize,
    folder: tempfile::TempDir,
    settings: Vec<String>,
}

/// The number of nodes of a test that does not choose it.
pub fn nodes_from_env() -> usize {
    std::env::var("CORELINE_INTEROP_NODES").map_or(1, |count| count.parse().expect("CORELINE_INTEROP_NODES is a number"))
}

impl Broker {
    /// With `settings`, each `KEY=VALUE`, beside the usual ones.
    pub fn start_with(program: &str, target: Target, shards: u16, settings: &[&str]) -> Result<Broker, String> {
        Broker::start_nodes(program, target, nodes_from_env(), shards, settings)
    }

    /// The same with this many nodes. Apache Kafka always has one.
    pub fn start_nodes(program: &str, target: Target, count: usize, shards: u16, settings: &[&str]) -> Result<Broker, String> {
        // Beside the build, on a real disk: the system's temporary folder may be memory.
        let folder = tempfile::Builder::new().prefix("interop-").tempdir_in(toolchain::target_folder().join("tmp"));
        let folder = folder.map_err(|error| format!("no temporary folder: {error}"))?;
        let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let count = if matches!(target, Target::Coreline) { count } else { 1 };
        let mut nodes: Vec<Node> = (0..count).map(|_| Node::on_loopback()).collect();
        if count > 1 {
            let all: Vec<String> = nodes.iter().map(|node| node.cluster_listen.clone()).collect();
            nodes.iter_mut().for_each(|node| node.join.clone_from(&all));
        }
        let (program, expected) = (broker::chosen(program), ExpectedErrors::default());
        let mut broker = Broker { program, expected, target, nodes, kills: 0, folder, settings };
        broker.start_again(shards).map_err(|reason| format!("{reason}; its last lines:\n{}", broker.log_tail()))?;
        Ok(broker)
    }

    /// Starts what is stopped on its old data directory and ports, and waits until it serves.
    pub fn start_again(&mut self, shards: u16) -> Result<(), String> {
        let stopped: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].process.is_none()).collect();
        assert!(!stopped.is_empty(), "the broker still runs");
        for &node in &stopped {
            let mut command = match &self.target {
                Target::Coreline => self.coreline(node, shards),
                Target::Kafka { .. } => self.kafka(),
            };
            let log = OpenOptions::new().create(true).append(true).open(self.log(node)).map_err(|error| format!("broker log: {error}"))?;
            self.nodes[node].process = Some(Ended::logging_to(&mut command, log)?);
        }
        stopped.into_iter().try_for_each(|node| self.wait_ready(node))?;
        if self.nodes.len() > 1 { self.wait_healthy() } else { Ok(()) }
    }

    /// SIGTERM; the broker has to end by itself, with status 0 (Apache Kafka's JVM ends with 143).
    pub fn stop(&mut self) -> Result<(), String> {
        self.nodes.iter().for_each(|node| node.signal(Signal::SIGTERM));
        for node in 0..self.nodes.len() {
            let status = self.nodes[node].ended(PATIENCE)?;
            let clean = match self.target {
                Target::Coreline => status.code() == Some(0),
                Target::Kafka { .. } => matches!(status.code(), Some(0 | 143)),
            };
            if !clean {
                return Err(format!("the broker ended with {status} after SIGTERM"));
            }
        }
        Ok(())
    }

    /// Allows the error lines that contain one of these texts.
    pub fn expect_errors(&mut self, parts: &[&str]) {
        self.expected.add(parts);
    }

    /// kill -9 of one node.
    pub fn kill(&mut self) -> Result<(), String> {
        let node = self.kills % self.nodes.len();
        self.kills += 1;
        self.nodes[node].signal(Signal::SIGKILL);
        self.nodes[node].ended(PATIENCE).map(drop)
    }

    pub fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The address of the first node.
    pub fn bootstrap(&self) -> String {
        self.nodes[0].listen.clone()
    }

    /// The addresses of all nodes, with commas.
    pub fn all_addresses(&self) -> String {
        self.nodes.iter().map(|node| node.listen.as_str()).collect::<Vec<_>>().join(",")
    }

    /// The last lines that each node wrote, for a failure's message.
    pub fn log_tail(&self) -> String {
        let tail = |node| {
            let text = fs::read(self.log(node)).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = text.lines().collect();
            lines[lines.len().saturating_sub(40)..].join("\n")
        };
        (0..self.nodes.len()).map(tail).collect::<Vec<_>>().join("\n\nthe next node:\n")
    }

    /// Waits until all replicas are in sync and the preferred ones lead, so that a kill of any node moves leaders.
    fn wait_healthy(&self) -> Result<(), String> {
        let run = |arguments: &[&str]| cli::run(&self.program, self.bootstrap(), arguments, "").result();
        run(&["cluster", "health", &format!("--wait={}s", PATIENCE.as_secs())])?;
        // A leader gives a handover up if its successor is late, as it may be on a busy machine.
        wait_for("the preferred leaders", || run(&["cluster", "elect"]));
        Ok(())
    }

    fn coreline(&self, node: usize, shards: u16) -> Command {
        let mut command = Command::new(&self.program);
        let data_dir = if node == 0 { self.data() } else { self.folder.path().join(format!("data-{node}")) };
        self.nodes[node].serve(&mut command, &data_dir, shards.into());
        for setting in [&format!("num.partitions={PARTITIONS}"), "group.initial.rebalance.delay.ms=0", broker::SMALL_JOURNAL] {
            command.args(["--set", setting]);
        }
        if self.nodes.len() > 1 {
            broker::be_patient(&mut command);
        }
        for setting in &self.settings {
            command.args(["--set", setting]);
        }
        command
    }

    fn kafka(&self) -> Command {
        let Node { listen, cluster_listen, .. } = &self.nodes[0];
        let data = self.data();
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{cluster_listen}\n\
             listeners=PLAINTEXT://{listen},CONTROLLER://{cluster_listen}\n\
             advertised.listeners=PLAINTEXT://{listen}\ncontroller.listener.names=CONTROLLER\nlog.dirs={}\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=4\ngroup.initial.rebalance.delay.ms=0\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\nnum.partitions={PARTITIONS}\n",
            data.display()
        );
        let text = format!("{text}{}\n", self.settings.join("\n"));
        let mut command = Command::new("java");
        command.args(kafka::arguments(&data, &text));
        command
    }

    fn wait_ready(&mut self, node: usize) -> Result<(), String> {
        let node = &mut self.nodes[node];
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            let child = node.process.as_mut().expect("just started");
            if let Ok(Some(status)) = child.0.try_wait() {
                node.process = None;
                return Err(format!("the broker ended at its start with {status}"));
            }
            let admin = match self.target {
                Target::Coreline => admin_ready(port(&node.admin_listen)),
                Target::Kafka { .. } => true,
            };
            if admin && answers_api_versions(port(&node.listen)) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err(format!("the broker was not ready after {PATIENCE:?}"))
    }

    /// The data directory of the first node.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn log(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("broker-{node}.log"))
    }
}

fn port(address: &str) -> u16 {
    address.parse::<SocketAddr>().expect("an address on loopback").port()
}

impl Drop for Broker {
    fn drop(&mut self) {
        let logs = (0..self.nodes.len()).map(|node| fs::read_to_string(self.log(node)).unwrap_or_default());
        let complaint = self.expected.complaint(logs).filter(|_| !kafka::is_target() && !thread::panicking());
        self.nodes.clear();
        if std::env::var_os("CORELINE_INTEROP_KEEP").is_some() {
            self.folder.disable_cleanup(true);
            let _ = writeln!(std::io::stderr(), "interop: kept {}", self.folder.path().display());
        }
        if let Some(complaint) = complaint {
            panic!("{complaint}");
        }
    }
}
