//! The keeper of a throw-away cluster: starts its nodes, prints their addresses when they are ready, and removes them when its input ends.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use coreline_cli::failure::Failure;
use coreline_cli::health::Health;
use socket2::{Domain, Socket, Type};

use super::plan::{self, Node};
use super::{DevCommand, failed, note, pause, program, remove};
use crate::start::cli;
use crate::time;

/// A cluster that is not ready after this time is given up.
const START_MAX: Duration = Duration::from_secs(180);
/// How long nodes that are ready may take to be healthy too. A problem of the host, such as a nearly full disk, does not pass.
const SETTLING_MAX: Duration = Duration::from_secs(20);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// A longer answer of the admin port is cut, and so counts as none.
const ANSWER_BYTES_MAX: u64 = 1 << 20;
/// So many lines of its log are shown for a node that has ended.
const LOG_LINES: usize = 3;

/// Runs the cluster until the other end of standard input is closed.
pub(super) fn run(command: &DevCommand, directory: &Path) -> Result<(), Failure> {
    // It is removed at the end, so it must hold nothing of anybody else.
    if !fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none()) {
        return Err(Failure::Usage(format!("{} is not an empty directory", directory.display())));
    }
    let outcome = keep(command, directory);
    outcome.and(remove(directory))
}

fn keep(command: &DevCommand, directory: &Path) -> Result<(), Failure> {
    let input = thread::Builder::new().spawn(|| io::copy(&mut io::stdin(), &mut io::sink())).map_err(failed("start a thread"))?;
    let mut ports = Ports::default();
    let nodes = (1..=command.nodes).map(|id| ports.for_node(id)).collect::<io::Result<Vec<_>>>().map_err(failed("find a free port"))?;
    let mut processes = Vec::new();
    for node in &nodes {
        processes.push(Process::start(node, &node.arguments(&nodes, &command.set), directory)?);
    }

    let began = time::now();
    let mut ready_since = None;
    loop {
        if input.is_finished() {
            return Ok(());
        }
        if let Some(ending) = processes.iter_mut().find_map(|process| process.ending(directory)) {
            note(&ending);
            return Err(Failure::Reported);
        }
        let now = time::now();
        match nodes.iter().try_for_each(check_ready) {
            Err(why) if now - began > START_MAX => return Err(Failure::Failed(format!("no cluster after {START_MAX:?}: {why}"))),
            Err(_) => ready_since = None,
            Ok(()) => match nodes.iter().try_for_each(|node| check_health(node, nodes.len())) {
                Ok(()) => break,
                Err(why) if now - *ready_since.get_or_insert(now) > SETTLING_MAX => break note(&format!("warning: {why}")),
                Err(_) => {}
            },
        }
        pause();
    }

    let pids = Vec::from_iter(processes.iter().map(|process| process.child.id()));
    let addresses = if command.json { plan::json(&nodes, &pids, directory) } else { plan::table(&nodes, &pids) };
    if coreline_cli::print(&addresses) != 0 {
        return Err(Failure::Reported);
    }
    note(&format!("the cluster is ready; Ctrl-C removes it, with its data and logs in {}", directory.display()));

    // A node that ends stays down: people kill one to see the others take over.
    while !input.is_finished() {
        processes.retain_mut(|process| process.ending(directory).inspect(|ending| note(ending)).is_none());
        if processes.is_empty() {
            return Err(Failure::Failed("all nodes have ended".into()));
        }
        pause();
    }
    Ok(())
}

/// Sockets that are bound and do not listen. The kernel offers their ports to nobody else, but lets the nodes bind them by number.
#[derive(Default)]
struct Ports(Vec<Socket>);

impl Ports {
    fn for_node(&mut self, id: u8) -> io::Result<Node> {
        Ok(Node {
            id,
            kafka: self.reserve()?,
            cluster: self.reserve()?,
            admin: self.reserve()?,
            console: self.reserve()?,
            http: self.reserve()?,
        })
    }

    fn reserve(&mut self) -> io::Result<SocketAddr> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        self.0.push(socket);
        Ok(address)
    }
}

/// The process of a node. It is killed when this is dropped.
struct Process<'a> {
    node: &'a Node,
    child: Child,
}

impl<'a> Process<'a> {
    fn start(node: &'a Node, arguments: &[String], directory: &Path) -> Result<Process<'a>, Failure> {
        // A wrong setting is reported once, as wrong usage, and not from the log of each node.
        if let Err(error) = cli::parse_from(["coreline"].into_iter().chain(arguments.iter().map(String::as_str))) {
            error.to_string().lines().for_each(|line| note(line.trim_start_matches("coreline: ")));
            return Err(Failure::Usage("no node was started".into()));
        }
        let log = File::create(directory.join(node.log())).map_err(failed("create a log file"))?;
        let mut command = Command::new(program()?);
        command.args(arguments).current_dir(directory);
        // The nodes are not the service that a service manager may be waiting for.
        command.env_remove("NOTIFY_SOCKET");
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().map_err(failed("start a node"))?;
        Ok(Process { node, child })
    }

    /// How the node has ended, if it has.
    fn ending(&mut self, directory: &Path) -> Option<String> {
        let status = self.child.try_wait().ok()??;
        let mut text = format!("node {} has ended ({status})", self.node.id);
        // The log is about to be removed, and its end has the cause of a failure.
        if status.code().is_some_and(|code| code != 0) {
            let log = fs::read_to_string(directory.join(self.node.log())).unwrap_or_default();
            let lines = Vec::from_iter(log.lines());
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                text += &format!("\n  {line}");
            }
        }
        Some(text)
    }
}

impl Drop for Process<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn check_ready(node: &Node) -> Result<(), String> {
    match ask(node, "/ready")?.trim() {
        "ready" => Ok(()),
        why => Err(format!("node {} is not ready: {why}", node.id)),
    }
}

/// Every node is asked, because a client may begin with any of them.
fn check_health(node: &Node, brokers: usize) -> Result<(), String> {
    let health: Health = serde_json::from_str(&ask(node, "/cluster/health")?).map_err(|error| format!("node {}: {error}", node.id))?;
    if health.healthy && health.brokers == brokers {
        return Ok(());
    }
    Err(match health.problems.iter().chain(&health.unknown).next() {
        Some(finding) => finding.what.clone(),
        None => format!("node {} knows {} of {brokers} brokers", node.id, health.brokers),
    })
}

/// The body of the admin port's answer, whatever its status.
fn ask(node: &Node, path: &str) -> Result<String, String> {
    let exchange = || -> io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&node.admin, ANSWER_TIME_MAX)?;
        stream.set_read_timeout(Some(ANSWER_TIME_MAX))?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").as_bytes())?;
        let answer = io::read_to_string(stream.take(ANSWER_BYTES_MAX))?;
        let (_, body) = answer.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(body.to_owned())
    };
    exchange().map_err(|error| format!("node {} does not answer {path}: {error}", node.id))
}
