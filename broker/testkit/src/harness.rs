//! Starts and stops the broker under test: the coreline binary of this build, or Apache Kafka as the control.
//!
//! `CORELINE_INTEROP_TARGET=kafka KAFKA_LIBS=DIR` runs the same suite against Apache Kafka (DIR holds its jars): what fails there is
//! wrong in the suite or beyond the client. Kafka knows no shards, so the number is ignored. `CORELINE_INTEROP_NODES=3` runs
//! it against a cluster of Coreline: a stop then ends all nodes at once, and a kill one node, each time another.

use crate::probe::{admin_ready, answers_api_versions, free_port};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Every topic that a client lets the broker create has this many partitions.
pub(crate) const PARTITIONS: i32 = 3;

const READY_WITHIN: Duration = Duration::from_secs(60);
const STOP_WITHIN: Duration = Duration::from_secs(30);

/// Which broker the suite talks to.
#[derive(Clone, Debug)]
pub(crate) enum Target {
    Coreline,
    Kafka { libs: PathBuf },
}

impl Target {
    pub(crate) fn from_env() -> Target {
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
pub(crate) struct Broker {
    target: Target,
    nodes: Vec<Node>,
    kills: usize,
    folder: tempfile::TempDir,
    settings: Vec<String>,
}

struct Node {
    port: u16,
    second_port: u16,
    cluster_port: u16,
    child: Option<Child>,
}

/// The number of nodes of a test that does not choose it.
pub(crate) fn nodes_from_env() -> usize {
    std::env::var("CORELINE_INTEROP_NODES").map_or(1, |count| count.parse().expect("CORELINE_INTEROP_NODES is a number"))
}

impl Broker {
    /// With `settings`, each `KEY=VALUE`, beside the usual ones.
    pub(crate) fn start_with(target: Target, shards: u16, settings: &[&str]) -> Result<Broker, String> {
        Broker::start_nodes(target, nodes_from_env(), shards, settings)
    }

    /// The same with this many nodes. Apache Kafka always has one.
    pub(crate) fn start_nodes(target: Target, count: usize, shards: u16, settings: &[&str]) -> Result<Broker, String> {
        // Beside the build, on a real disk: the system's temporary folder may be memory.
        let folder = tempfile::Builder::new().prefix("interop-").tempdir_in(env!("CARGO_TARGET_TMPDIR"));
        let folder = folder.map_err(|error| format!("no temporary folder: {error}"))?;
        let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let count = if matches!(target, Target::Coreline) { count } else { 1 };
        let nodes = (0..count).map(|_| Node { port: free_port(), second_port: free_port(), cluster_port: free_port(), child: None });
        let mut broker = Broker { target, nodes: nodes.collect(), kills: 0, folder, settings };
        broker.start_again(shards).map_err(|reason| format!("{reason}; its last lines:\n{}", broker.log_tail()))?;
        Ok(broker)
    }

    /// Starts what is stopped on its old data directory and ports, and waits until it serves.
    pub(crate) fn start_again(&mut self, shards: u16) -> Result<(), String> {
        let stopped: Vec<usize> = (0..self.nodes.len()).filter(|node| self.nodes[*node].child.is_none()).collect();
        assert!(!stopped.is_empty(), "the broker still runs");
        for &node in &stopped {
            let mut command = match &self.target {
                Target::Coreline => self.coreline(node, shards),
                Target::Kafka { libs } => self.kafka(&libs.clone())?,
            };
            let log = OpenOptions::new().create(true).append(true).open(self.log(node)).map_err(|error| format!("broker log: {error}"))?;
            let also = log.try_clone().map_err(|error| format!("broker log: {error}"))?;
            let child = command.stdin(Stdio::null()).stdout(log).stderr(also).spawn();
            self.nodes[node].child = Some(child.map_err(|error| format!("cannot start {command:?}: {error}"))?);
        }
        stopped.into_iter().try_for_each(|node| self.wait_ready(node))?;
        if self.nodes.len() > 1 { self.wait_healthy() } else { Ok(()) }
    }

    /// SIGTERM; the broker has to end by itself, with status 0 (Apache Kafka's JVM ends with 143).
    pub(crate) fn stop(&mut self) -> Result<(), String> {
        (0..self.nodes.len()).for_each(|node| self.signal(node, Signal::SIGTERM));
        for node in 0..self.nodes.len() {
            let status = self.wait_ended(node)?;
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

    /// kill -9 of one node.
    pub(crate) fn kill(&mut self) -> Result<(), String> {
        let node = self.kills % self.nodes.len();
        self.kills += 1;
        self.signal(node, Signal::SIGKILL);
        self.wait_ended(node).map(drop)
    }

    #[allow(dead_code, reason = "not every test binary that includes this file starts a cluster")]
    pub(crate) fn nodes(&self) -> usize {
        self.nodes.len()
    }

    /// The address of the first node.
    pub(crate) fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.nodes[0].port)
    }

    /// The addresses of all nodes, with commas.
    #[allow(dead_code, reason = "not every test binary that includes this file needs it")]
    pub(crate) fn all_addresses(&self) -> String {
        self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.port)).collect::<Vec<_>>().join(",")
    }

    /// The last lines that each node wrote, for a failure's message.
    pub(crate) fn log_tail(&self) -> String {
        let tail = |node| {
            let text = fs::read(self.log(node)).unwrap_or_default();
            let text = String::from_utf8_lossy(&text);
            let lines: Vec<&str> = text.lines().collect();
            lines[lines.len().saturating_sub(40)..].join("\n")
        };
        (0..self.nodes.len()).map(tail).collect::<Vec<_>>().join("\n\nthe next node:\n")
    }

    fn signal(&self, node: usize, signal: Signal) {
        // A broker that already died shows in its exit status.
        let _ = kill(Pid::from_raw(self.nodes[node].child.as_ref().expect("the broker runs").id() as i32), signal);
    }

    fn wait_ended(&mut self, node: usize) -> Result<ExitStatus, String> {
        let mut child = self.nodes[node].child.take().expect("the broker runs");
        let deadline = Instant::now() + STOP_WITHIN;
        while Instant::now() < deadline {
            match child.try_wait() {
                Ok(Some(status)) => return Ok(status),
                Ok(None) => thread::sleep(Duration::from_millis(5)),
                Err(error) => return Err(format!("waiting for the broker: {error}")),
            }
        }
        let _ = child.kill();
        let _ = child.wait();
        Err(format!("the broker still ran {STOP_WITHIN:?} after the signal"))
    }

    /// Waits until all replicas are in sync and the preferred ones lead, so that a kill of any node moves leaders.
    fn wait_healthy(&self) -> Result<(), String> {
        for arguments in [&["cluster", "health", "--wait=60s"][..], &["cluster", "elect"]] {
            let done = binary().args(arguments).args(["-b", &self.bootstrap()]).output().map_err(|error| error.to_string())?;
            if !done.status.success() {
                return Err(format!("{arguments:?}: {}{}", String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr)));
            }
        }
        Ok(())
    }

    fn coreline(&self, node: usize, shards: u16) -> Command {
        let (mut command, address) = (binary(), |port: u16| format!("127.0.0.1:{port}"));
        let Node { port, second_port, cluster_port, .. } = self.nodes[node];
        command.arg("serve").arg("--data-dir").arg(if node == 0 { self.data() } else { self.folder.path().join(format!("data-{node}")) });
        command.args(["--listen", &address(port), "--admin-listen", &address(second_port)]);
        if self.nodes.len() > 1 {
            let all: Vec<String> = self.nodes.iter().map(|node| address(node.cluster_port)).collect();
            command.args(["--cluster-listen", &address(cluster_port), "--join", &all.join(",")]);
        }
        command.args(["--shards", &shards.to_string()]);
        for setting in [format!("num.partitions={PARTITIONS}"), "group.initial.rebalance.delay.ms=0".to_owned()] {
            command.args(["--set", &setting]);
        }
        for setting in &self.settings {
            command.args(["--set", setting]);
        }
        command
    }

    fn kafka(&self, libs: &Path) -> Result<Command, String> {
        let (port, controller, data) = (self.nodes[0].port, self.nodes[0].second_port, self.data());
        let properties = self.folder.path().join("server.properties");
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:{controller}\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners=PLAINTEXT://127.0.0.1:{port}\ncontroller.listener.names=CONTROLLER\nlog.dirs={}\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=4\ngroup.initial.rebalance.delay.ms=0\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             share.coordinator.state.topic.replication.factor=1\nshare.coordinator.state.topic.min.isr=1\nnum.partitions={PARTITIONS}\n",
            data.display()
        );
        let text = format!("{text}{}\n", self.settings.join("\n"));
        fs::write(&properties, text).map_err(|error| format!("server.properties: {error}"))?;
        let classes = format!("{}/*", libs.display());
        if !data.join("meta.properties").exists() {
            fs::create_dir_all(&data).map_err(|error| format!("data folder: {error}"))?;
            let mut format = Command::new("java");
            format.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &classes, "kafka.tools.StorageTool", "format"]);
            format.args(["-t", "MkU3OEVBNTcwNTJENDM2Qg", "--ignore-formatted", "-c"]).arg(&properties);
            let done = format.output().map_err(|error| format!("java: {error}"))?;
            if !done.status.success() {
                return Err(format!("StorageTool format: {}", String::from_utf8_lossy(&done.stderr)));
            }
        }
        let mut command = Command::new("java");
        command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", &classes, "kafka.Kafka"]).arg(properties);
        Ok(command)
    }

    fn wait_ready(&mut self, node: usize) -> Result<(), String> {
        let node = &mut self.nodes[node];
        let deadline = Instant::now() + READY_WITHIN;
        while Instant::now() < deadline {
            let child = node.child.as_mut().expect("just started");
            if let Ok(Some(status)) = child.try_wait() {
                node.child = None;
                return Err(format!("the broker ended at its start with {status}"));
            }
            let admin = match self.target {
                Target::Coreline => admin_ready(node.second_port),
                Target::Kafka { .. } => true,
            };
            if admin && answers_api_versions(node.port) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(10));
        }
        Err(format!("the broker was not ready after {READY_WITHIN:?}"))
    }

    /// The data directory of the first node.
    pub(crate) fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn log(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("broker-{node}.log"))
    }
}

fn binary() -> Command {
    Command::new(std::env::var_os("CORELINE_INTEROP_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_coreline").into()))
}

/// Runs a command of this build's `coreline` with some input. Returns its standard output, or all its output if it fails.
#[allow(dead_code, reason = "not every test binary that includes this file needs it")]
pub(crate) fn coreline(bootstrap: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coreline"));
    command.args(arguments).args(["-b", bootstrap]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("cannot start coreline: {error}"))?;
    // A command that fails may not read its input.
    let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(|error| format!("waiting for coreline: {error}"))?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() { Ok(out.into_owned()) } else { Err(format!("coreline {arguments:?}: {}\n{out}{err}", output.status)) }
}

impl Drop for Broker {
    fn drop(&mut self) {
        for mut child in self.nodes.iter_mut().filter_map(|node| node.child.take()) {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::env::var_os("CORELINE_INTEROP_KEEP").is_some() {
            self.folder.disable_cleanup(true);
            let _ = writeln!(std::io::stderr(), "interop: kept {}", self.folder.path().display());
        }
    }
}

/// Held while its file is locked against other test processes; the lock goes with the file.
pub(crate) fn locked(path: &Path) -> Result<File, String> {
    let file =
        OpenOptions::new().create(true).truncate(false).write(true).open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    file.lock().map_err(|error| format!("locking {}: {error}", path.display()))?;
    Ok(file)
}
