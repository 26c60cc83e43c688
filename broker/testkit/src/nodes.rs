//! `Cluster`: real `coreline` processes on loopback, started as the documentation says, and the faults that a trial applies to them.
//!
//! Nodes are named by their index here, which is not their `node.id`. If a trial fails, their logs and the command that repeats it are
//! printed.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use coreline_storage::io::sim::Rng;
use futures_lite::future::block_on;
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::client::{Client, Network};
use crate::log::ExpectedErrors;
use crate::namespaces::{Namespaces, host};
use crate::probe::free_port;
use crate::process::Ended;
pub use crate::seeds::number;
use crate::sockets::Sockets;
use crate::turn::{self, Turn};
use crate::{PATIENCE, broker, cli, kafka, waiting};

/// Lines of each node's log that a failure prints.
const LOG_LINES: usize = 150;
/// Settings of every node: less disk space, groups that form at once, and a short probation for a node that is paused again and again.
const SETTINGS: [&str; 4] =
    [broker::SMALL_JOURNAL, "offsets.topic.num.partitions=4", "group.initial.rebalance.delay.ms=0", "replica.slow.return.ms=500"];

/// Prints a result, also if the test harness captures the output.
pub fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "cluster: {line}");
}

pub(crate) fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_owned()
}

/// The addresses and the process of a node, also for the brokers of `harness.rs`.
pub(crate) struct Node {
    pub(crate) listen: String,
    /// Its further listeners, each as `NAME://HOST:PORT`.
    pub(crate) more_listeners: Vec<String>,
    /// Without a port if the node uses the default one.
    pub(crate) cluster_listen: String,
    pub(crate) admin_listen: String,
    /// The arguments of `--join`; none for a node that runs alone.
    pub(crate) join: Vec<String>,
    pub(crate) process: Option<Ended>,
}

impl Node {
    /// A node with free ports, which has not started.
    pub(crate) fn on_loopback() -> Node {
        let [listen, cluster_listen, admin_listen] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        Node { listen, more_listeners: Vec::new(), cluster_listen, admin_listen, join: Vec::new(), process: None }
    }

    /// Adds the arguments with which `coreline` runs this node.
    pub(crate) fn serve(&self, command: &mut Command, data_dir: &Path, shards: usize) {
        let listeners = match self.more_listeners.join(",") {
            more if more.is_empty() => self.listen.clone(),
            more => format!("PLAINTEXT://{},{more}", self.listen),
        };
        command.args(["serve", "--listen", &listeners, "--admin-listen", &self.admin_listen, "--data-dir"]).arg(data_dir);
        command.args(["--shards", &shards.to_string()]);
        if !self.join.is_empty() {
            command.args(["--join", &self.join.join(",")]);
            if self.cluster_listen.contains(':') {
                command.args(["--cluster-listen", &self.cluster_listen]);
            }
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.as_ref().expect("the node is running").signal(signal);
    }

    /// Waits for the end of the process.
    pub(crate) fn ended(&mut self, within: Duration) -> Result<ExitStatus, String> {
        let mut process = self.process.take().expect("the node is running");
        process.wait(within)?.ok_or_else(|| format!("the broker still runs after {within:?}"))
    }
}

/// The nodes of one trial. Dropping it kills them, and fails the trial if one has logged an unexpected error.
pub struct Cluster {
    pub sockets: Sockets,
    /// `CORELINE_SEED`, or one that follows from the name of the test.
    pub seed: u64,
    pub rng: Rng,
    /// Further arguments of the nodes that start from now on.
    pub arguments: Vec<String>,
    /// Further variables in their environment.
    pub environment: Vec<(String, String)>,
    /// The shards of the first nodes. The others have one or two.
    pub shards: Vec<usize>,
    /// Another program for the nodes that start from now on.
    pub program: Option<String>,
    /// If set, each node runs in a network namespace of its own and uses the default ports.
    pub namespaces: Option<Namespaces>,
    nodes: Vec<Node>,
    dir: TempDir,
    /// This build's `coreline`.
    own_program: String,
    expected: ExpectedErrors,
    is_patient: bool,
    _turn: Turn,
}

impl Cluster {
    /// A cluster without nodes. They will have patient timeouts, so a node that stands still or is cut off keeps its partitions.
    pub fn empty(program: &str) -> Cluster {
        Cluster::new(program, true, turn::shared())
    }

    /// The same with the product's timeouts, for a test of failure detection. Other clusters would hold its nodes up, so it runs alone.
    pub fn with_real_timeouts(program: &str) -> Cluster {
        Cluster::new(program, false, turn::alone())
    }

    fn new(program: &str, is_patient: bool, _turn: Turn) -> Cluster {
        let of_name = || test_name().bytes().fold(0, |seed, byte| (seed * 31 + u64::from(byte)) % 1_000_003);
        let seed = number("CORELINE_SEED").unwrap_or_else(of_name);
        let (nodes, expected, arguments, namespaces) = Default::default();
        Cluster {
            sockets: Sockets::new(),
            seed,
            rng: Rng::new(seed),
            environment: Vec::new(),
            shards: Vec::new(),
            program: None,
            arguments,
            namespaces,
            nodes,
            dir: tempfile::tempdir().unwrap(),
            own_program: program.to_owned(),
            expected,
            is_patient,
            _turn,
        }
    }

    /// Founds a cluster of `count` nodes and waits until it is whole.
    pub fn start(program: &str, count: usize) -> Cluster {
        let mut cluster = Cluster::empty(program);
        cluster.found(count);
        cluster
    }

    /// Adds `count` nodes, each with all nodes in `--join`, starts them in any order, and waits until the cluster is whole.
    pub fn found(&mut self, count: usize) {
        let mut all: Vec<usize> = (0..count).map(|_| self.add()).collect();
        all.iter().for_each(|node| self.set_join(*node, &all));
        while !all.is_empty() {
            let next = all.swap_remove(self.rng.below(all.len() as u64) as usize);
            self.spawn(next);
        }
        self.wait_until_whole();
    }

    /// Allows the error lines that contain one of these texts.
    pub fn expect_errors(&mut self, parts: &[&str]) {
        self.expected.add(parts);
    }

    /// Gives a new node its ports, without starting it.
    pub fn add(&mut self) -> usize {
        let node = match self.namespaces {
            None => Node::on_loopback(),
            Some(_) => {
                let [listen, cluster_listen, admin_listen] = [":9092", "", ":9644"].map(|port| host(self.nodes.len()) + port);
                Node { listen, more_listeners: Vec::new(), cluster_listen, admin_listen, join: Vec::new(), process: None }
            }
        };
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Sets the nodes that a node's `--join` lists from its next start on.
    pub fn set_join(&mut self, node: usize, others: &[usize]) {
        self.nodes[node].join = others.iter().map(|other| self.nodes[*other].cluster_listen.clone()).collect();
    }

    /// Gives a node further listeners from its next start on, each as `NAME://HOST:PORT`.
    pub fn set_more_listeners(&mut self, node: usize, listeners: Vec<String>) {
        self.nodes[node].more_listeners = listeners;
    }

    /// Gives each of two nodes that are down the addresses of the other. `--join` lists keep their addresses.
    pub fn swap_addresses(&mut self, one: usize, other: usize) {
        let [one, other] = self.nodes.get_disjoint_mut([one, other]).unwrap();
        assert!(one.process.is_none() && other.process.is_none(), "a node is running");
        std::mem::swap(one, other);
    }

    /// Starts a node's process and does not wait for it. Nodes have different numbers of shards.
    pub fn spawn(&mut self, node: usize) {
        let Node { listen, join, process, .. } = &self.nodes[node];
        assert!(process.is_none(), "node {node} is running");
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let run = |program: &str| self.namespaces.as_ref().map_or_else(|| Command::new(program), |spaces| spaces.command(node, program));
        let mut command = run(&if kafka::is_target() {
            "java".to_owned()
        } else {
            self.program.clone().unwrap_or_else(|| broker::chosen(&self.own_program))
        });
        if kafka::is_target() {
            command.args(kafka::prepare(node, &self.data_dir(node), listen, join));
        } else {
            let shards = self.shards.get(node).copied().unwrap_or((1 + node % 2).min(cores));
            self.nodes[node].serve(&mut command, &self.data_dir(node), shards);
            if self.is_patient {
                broker::be_patient(&mut command);
            }
            command.args(SETTINGS.iter().flat_map(|setting| ["--set", setting])).args(&self.arguments);
            command.envs(self.environment.clone());
        }
        let mut addresses = self.sockets.addresses.lock().unwrap();
        if !addresses.contains(listen) {
            addresses.push(listen.clone());
        }
        drop(addresses);
        let log = self.note(node, "start");
        self.nodes[node].process = Some(Ended::logging_to(&mut command, log).unwrap());
    }

    /// Writes a step of the trial into a node's log.
    pub fn note(&self, node: usize, step: &str) -> File {
        let mut log = File::options().create(true).append(true).open(self.dir.path().join(format!("{node}.log"))).unwrap();
        writeln!(log, "---- {:.3} s: {step}", self.sockets.now().as_secs_f64()).unwrap();
        log
    }

    /// The process id of a node that runs.
    pub fn pid(&self, node: usize) -> u32 {
        self.nodes[node].process.as_ref().expect("it runs").0.id()
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        self.note(node, signal.as_str());
        self.nodes[node].signal(signal);
    }

    /// `kill -9` of these nodes at once.
    pub fn kill(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.signal(*node, Signal::SIGKILL));
        for node in nodes {
            self.ended(*node);
        }
    }

    /// SIGTERM; the node must end well. Returns how long that took.
    pub fn stop(&mut self, node: usize) -> Duration {
        let began = Instant::now();
        self.signal(node, Signal::SIGTERM);
        self.wait_for_exit(node);
        began.elapsed()
    }

    /// Waits until a node has ended well.
    pub fn wait_for_exit(&mut self, node: usize) {
        let status = self.ended(node);
        // A JVM ends with 128 and the signal.
        assert!(status.success() || (kafka::is_target() && status.code() == Some(143)), "node {node} stops with {status}");
    }

    fn ended(&mut self, node: usize) -> ExitStatus {
        self.nodes[node].ended(PATIENCE).unwrap_or_else(|why| panic!("node {node}: {why}"))
    }

    /// Waits until a node ends by itself with an error that has this text.
    pub fn wait_for_failure(&mut self, node: usize, part: &str) {
        self.expect_errors(&[part]);
        let status = self.ended(node);
        assert!(status.code() == Some(1) && self.log(node).contains(part), "node {node} ends with {status}, expected: {part}");
    }

    /// Empties the disk of a node that is down.
    pub fn wipe(&self, node: usize) {
        self.note(node, "wipe");
        fs::remove_dir_all(self.data_dir(node)).unwrap();
    }

    pub fn data_dir(&self, node: usize) -> PathBuf {
        self.dir.path().join(format!("data-{node}"))
    }

    /// A node's address for clients.
    pub fn address(&self, node: usize) -> String {
        self.nodes[node].listen.clone()
    }

    pub fn address_for_nodes(&self, node: usize) -> &str {
        &self.nodes[node].cluster_listen
    }

    pub fn admin_address(&self, node: usize) -> &str {
        &self.nodes[node].admin_listen
    }

    /// Everything that a node has logged.
    pub fn log(&self, node: usize) -> String {
        fs::read_to_string(self.dir.path().join(format!("{node}.log"))).unwrap_or_default()
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].process.is_some()).collect()
    }

    /// Repeats `attempt` until it succeeds. Fails after [`PATIENCE`], or when a node ends by itself.
    #[track_caller]
    pub fn wait_for<T>(&mut self, what: &str, mut attempt: impl FnMut(&Cluster) -> Result<T, String>) -> T {
        waiting::wait_for(what, || {
            for (i, node) in self.nodes.iter_mut().enumerate() {
                let status = node.process.as_mut().and_then(|process| process.0.try_wait().unwrap());
                assert_eq!(status, None, "node {i} has ended while the trial waits for {what}");
            }
            attempt(self)
        })
    }

    /// Waits until the running nodes are the live brokers, every replica is in sync and the quorum has its voters.
    #[track_caller]
    pub fn wait_until_whole(&mut self) {
        let addresses: Vec<String> = self.running().into_iter().map(|node| self.address(node)).collect();
        let mut client = Client::new(&self.sockets);
        self.wait_for("a whole cluster", |_| block_on(client.whole(&addresses)));
    }

    /// The `node.id` of a live node.
    pub fn id(&mut self, node: usize) -> i32 {
        let (address, mut client) = (self.address(node), Client::new(&self.sockets));
        self.wait_for("the id of a node", |_| {
            let metadata = block_on(client.metadata(&address)).map_err(|failed| format!("{failed:?}"))?;
            let own = metadata.brokers.iter().find(|broker| format!("{}:{}", &*broker.host, broker.port) == address);
            own.map(|broker| *broker.node_id).ok_or_else(|| "it does not list itself".to_owned())
        })
    }

    /// The node that leads the metadata quorum.
    pub fn controller(&mut self) -> usize {
        let ids: Vec<(usize, i32)> = self.running().into_iter().map(|node| (node, self.id(node))).collect();
        let (address, mut client) = (self.address(ids[0].0), Client::new(&self.sockets));
        self.wait_for("a controller", |_| {
            let leader = *block_on(client.quorum(&address)).map_err(|failed| format!("{failed:?}"))?.leader_id;
            ids.iter().find(|(_, id)| *id == leader).map(|(node, _)| *node).ok_or_else(|| format!("the leader is {leader}"))
        })
    }

    /// The node that leads a partition.
    pub fn leader(&mut self, topic: &str, partition: i32) -> usize {
        let mut client = Client::new(&self.sockets);
        self.wait_for("a leader", |cluster| {
            cluster.running().into_iter().for_each(|node| drop(block_on(client.metadata(&cluster.address(node)))));
            let (address, _) = client.leader(topic, partition).map_err(|_| format!("{topic}-{partition} has none"))?;
            cluster.running().into_iter().find(|node| cluster.address(*node) == address).ok_or_else(|| format!("{address} is down"))
        })
    }

    /// Runs a command of `coreline` through one node. Returns its standard output, or all its output if it fails.
    pub fn try_coreline(&self, through: usize, arguments: &[&str], input: &str) -> Result<String, String> {
        let mut command = cli::command(&self.own_program, self.address(through), arguments);
        cli::feed(command.env("XDG_CONFIG_HOME", self.dir.path()), input.as_bytes()).result()
    }

    /// Runs a command that must succeed, through the first running node.
    #[track_caller]
    pub fn coreline(&self, arguments: &[&str]) -> String {
        self.try_coreline(self.running()[0], arguments, "").unwrap_or_else(|output| panic!("{output}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let complaint = self.expected.complaint((0..self.nodes.len()).map(|node| self.log(node))).filter(|_| !kafka::is_target());
        self.nodes.iter_mut().for_each(|node| node.process = None);
        if complaint.is_none() && !std::thread::panicking() {
            return;
        }
        for node in 0..self.nodes.len() {
            let log = self.log(node);
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("==== node {node} at {} ====\n{}", self.address(node), lines[lines.len().saturating_sub(LOG_LINES)..].join("\n"));
        }
        if std::env::var_os("CORELINE_KEEP").is_some() {
            self.dir.disable_cleanup(true);
            eprintln!("logs and data are in {}", self.dir.path().display());
        }
        let rounds = number("CORELINE_ROUNDS").map_or(String::new(), |rounds| format!("CORELINE_ROUNDS={rounds} "));
        let file = std::env::current_exe().unwrap_or_default().file_name().unwrap_or_default().to_string_lossy().into_owned();
        let program = file.split('-').next().unwrap_or_default();
        eprintln!("repeat it with CORELINE_SEED={} {rounds}cargo test --workspace --test {program} {}", self.seed, test_name());
        match complaint {
            Some(complaint) if !std::thread::panicking() => panic!("{complaint}"),
            Some(complaint) => eprintln!("{complaint}"),
            None => {}
        }
    }
}
