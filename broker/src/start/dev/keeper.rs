//! The keeper of a throw-away cluster: starts its nodes, prints their addresses when they are ready, and removes them when its input ends.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use coreline_auth::scram::random_letters;
use coreline_cli::failure::Failure;
use coreline_cli::health::Health;
use coreline_dataplane::time;
use socket2::{Domain, Socket, Type};

use super::plan::{self, Addresses, Node};
use super::{DevCommand, KEEPER_VARIABLE, failed, note, pause, program, remove, restart};
use crate::start::cli;

/// A cluster that is not ready after this time is given up.
pub(super) const START_MAX: Duration = Duration::from_secs(180);
/// How long nodes that are ready may take to be healthy too. A problem of the host, such as a nearly full disk, does not pass.
const SETTLING_MAX: Duration = Duration::from_secs(20);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// A longer answer of the admin port counts as none.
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
    let password = command.login.then(|| create_login(&nodes, directory)).transpose()?;
    let start = |node| Process::start(node, &Node::arguments(node, &nodes, &command.set, command.login), directory);
    let mut processes = nodes.iter().map(start).collect::<Result<Vec<_>, _>>()?;
    let until_ready = |processes: &mut [Process<'_>], starts_again: bool| {
        let (began, mut ready_since) = (time::now(), None);
        // A node that was killed just before the request may still be ending.
        let mut may_start = vec![starts_again; nodes.len()];
        while !input.is_finished() {
            for (process, may_start) in processes.iter_mut().zip(&mut may_start) {
                match process.ending(directory) {
                    Some(_) if std::mem::take(may_start) => {
                        process.start_again().map_err(|error| format!("cannot start a node: {error}"))?
                    }
                    Some(ending) => return Err(ending),
                    None => {}
                }
            }
            let now = time::now();
            match nodes.iter().try_for_each(check_ready) {
                Err(why) if now - began > START_MAX => return Err(format!("no cluster after {START_MAX:?}: {why}")),
                Err(_) => ready_since = None,
                Ok(()) => match nodes.iter().try_for_each(|node| check_health(node, nodes.len())) {
                    Ok(()) => break,
                    Err(why) if now - *ready_since.get_or_insert(now) > SETTLING_MAX => {
                        note(&format!("warning: {why}"));
                        break;
                    }
                    Err(_) => {}
                },
            }
            pause();
        }
        Ok(Addresses::of(&nodes, &Vec::from_iter(processes.iter().map(|process| process.child.id())), directory, password.as_deref()))
    };

    let addresses = until_ready(&mut processes, false).map_err(Failure::Failed)?;
    if input.is_finished() {
        return Ok(());
    }
    addresses.print(command.json)?;
    note(&format!("the cluster is ready; Ctrl-C removes it, with its data and logs in {}", directory.display()));

    // A node that ends stays down until it is asked for: people kill one to see the others take over.
    while !input.is_finished() {
        for process in processes.iter_mut().filter(|process| !process.is_reported) {
            if let Some(ending) = process.ending(directory) {
                process.is_reported = true;
                note(&format!("{ending}\n  `coreline dev --restart {}` starts it again", directory.display()));
            }
        }
        if let Some(request) = restart::waiting(directory) {
            restart::answer(&request, &until_ready(&mut processes, true))?;
        }
        pause();
    }
    Ok(())
}

/// Writes the files of the first administrator, and returns its password. Only this user can enter the directory.
fn create_login(nodes: &[Node], directory: &Path) -> Result<String, Failure> {
    let password = random_letters().map_err(Failure::Failed)?;
    let files = [(plan::USER_FILE, format!("{}:{password}\n", plan::USER)), (plan::CLIENT_FILE, plan::client_properties(nodes, &password))];
    files.into_iter().try_for_each(|(name, text)| fs::write(directory.join(name), text)).map_err(failed("write the login"))?;
    Ok(password)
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
    command: Command,
    child: Child,
    /// Its end has been reported.
    is_reported: bool,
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
        command.env_remove("NOTIFY_SOCKET").env(KEEPER_VARIABLE, std::process::id().to_string());
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().map_err(failed("start a node"))?;
        Ok(Process { node, command, child, is_reported: false })
    }

    /// With the same ports, data and log.
    fn start_again(&mut self) -> io::Result<()> {
        (self.child, self.is_reported) = (self.command.spawn()?, false);
        Ok(())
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
    let answer = coreline_http::get(node.admin, path, ANSWER_TIME_MAX, ANSWER_BYTES_MAX);
    answer.map(|(_, body)| body).map_err(|error| format!("node {} does not answer {path}: {error}", node.id))
}
