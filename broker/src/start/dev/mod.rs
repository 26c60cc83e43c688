//! `coreline dev`: a throw-away cluster on free ports, which is removed at Ctrl-C or when the program that started it ends.
//!
//! ```text
//! the user's shell or test
//!   `- coreline dev                  this file: waits for a signal, or for the end of its parent or of the keeper
//!        `- coreline dev --keeper    `keeper.rs`: starts the nodes, prints their addresses, waits for the end of its input
//!             `- coreline serve      one for each node, in the keeper's process group
//! ```
//!
//! A process cannot clean up after its own SIGKILL, which is how many tests end a child. So there are two, and each removes the cluster
//! when the other has ended. If both are killed, the kernel ends the nodes.

mod keeper;
mod plan;
mod restart;

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use coreline_cli::failure::Failure;
use nix::errno::Errno;
use nix::sys::prctl;
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::{Pid, getpid, getppid, getsid, mkdtemp};

/// All nodes share this host's memory and CPUs.
const NODES_MAX: i64 = 16;
/// The variable in which a node gets the process id of its keeper.
const KEEPER_VARIABLE: &str = "CORELINE_DEV_KEEPER";
const STOP_SIGNALS: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// The options of `coreline dev`.
#[derive(Args, Debug)]
pub struct DevCommand {
    /// Number of nodes.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=NODES_MAX))]
    nodes: u8,
    /// Print the addresses as one line of JSON, once the cluster is ready.
    #[arg(long)]
    json: bool,
    /// Set a broker setting on every node; repeatable.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = plan::setting)]
    set: Vec<String>,
    /// Require a login with SASL and enforce ACLs; the first administrator's password is printed.
    #[arg(long)]
    login: bool,
    /// Start the ended nodes of the cluster in this directory again, and print its addresses once all are ready.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["nodes", "set", "login"])]
    restart: Option<PathBuf>,
    /// Be the keeper of a cluster in this empty directory.
    #[arg(long, value_name = "DIR", hide = true)]
    keeper: Option<PathBuf>,
}

/// Runs the command and returns its exit code.
pub fn run(command: &DevCommand) -> i32 {
    match (&command.keeper, &command.restart) {
        (Some(directory), _) => coreline_cli::exit_code(keeper::run(command, directory)),
        (_, Some(directory)) => coreline_cli::exit_code(restart::ask(directory, command.json)),
        _ => run_with_keeper(command).unwrap_or_else(|failure| coreline_cli::exit_code(Err(failure))),
    }
}

/// In a node of a throw-away cluster: has the kernel kill it when its keeper ends. False if that has ended already.
pub fn end_with_keeper() -> bool {
    let Ok(keeper) = std::env::var(KEEPER_VARIABLE) else { return true };
    // Without the call, the two processes above still end the node.
    let _ = prctl::set_pdeathsig(Signal::SIGKILL);
    getppid().to_string() == keeper
}

fn run_with_keeper(command: &DevCommand) -> Result<i32, Failure> {
    let parent = getppid();
    if is_adopted_by(parent) {
        return Err(Failure::Failed("the program that started `coreline dev` has already ended, and the cluster ends with it".into()));
    }
    let is_stopped = Arc::new(AtomicBool::new(false));
    for signal in STOP_SIGNALS {
        signal_hook::flag::register(signal as i32, Arc::clone(&is_stopped)).map_err(failed("watch signals"))?;
    }
    // The nodes of a killed keeper become children of this process, which can then wait for their end. Older gVisor lacks the call.
    let _ = prctl::set_child_subreaper(true);
    let temporary = std::path::absolute(std::env::temp_dir()).map_err(failed("use TMPDIR"))?;
    let directory = mkdtemp(&temporary.join("coreline-dev-XXXXXX"))
        .map_err(failed(&format!("create a directory in {} (TMPDIR chooses another place)", temporary.display())))?;
    // The parent is polled: the kernel's signal for a parent's death comes when the thread that started this process ends.
    let outcome = watch_keeper(command, &directory, || is_stopped.load(Ordering::Relaxed) || getppid() != parent);
    remove(&directory)?;
    outcome
}

/// Whether the real parent ended before this process could look. A child is in its parent's session, unless it leads its own.
fn is_adopted_by(parent: Pid) -> bool {
    match (getsid(None), getsid(Some(parent))) {
        (Ok(own), Ok(of_parent)) => own != getpid() && own != of_parent,
        _ => false,
    }
}

/// Runs the keeper until it ends or `is_over`, and returns the exit code. No process of the cluster is left then.
fn watch_keeper(command: &DevCommand, directory: &Path, is_over: impl Fn() -> bool) -> Result<i32, Failure> {
    let mut keeper = Command::new(program()?);
    keeper.args(["dev", "--nodes", &command.nodes.to_string(), "--keeper"]).arg(directory);
    keeper.args(command.json.then_some("--json")).args(command.login.then_some("--login"));
    keeper.args(command.set.iter().map(|pair| format!("--set={pair}")));
    // Its own group keeps a signal for the caller's group, such as Ctrl-C, from the keeper and the nodes.
    let keeper = keeper.stdin(Stdio::piped()).process_group(0).spawn().map_err(failed("start the cluster"))?;
    let group = Pid::from_raw(keeper.id().cast_signed());
    let outcome = loop {
        // The keeper is not reaped yet, so that no other process can get the number of its group.
        let status = waitid(Id::Pid(group), WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT);
        match status {
            _ if is_over() => break Ok(0),
            Ok(WaitStatus::Exited(_, code)) => break Ok(code),
            Ok(WaitStatus::Signaled(_, signal, _)) => break Err(Failure::Failed(format!("the cluster was ended by {signal}"))),
            Ok(_) => pause(),
            Err(error) => break Err(failed("wait for the cluster")(error)),
        }
    };
    // The data is thrown away, so a clean shutdown would only take time.
    let _ = killpg(group, Signal::SIGKILL);
    let whole_group = Pid::from_raw(-group.as_raw());
    while matches!(waitpid(whole_group, None), Ok(_) | Err(Errno::EINTR)) {}
    outcome
}

fn remove(directory: &Path) -> Result<(), Failure> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(&format!("remove {}", directory.display()))(error)),
        _ => Ok(()),
    }
}

fn program() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(failed("find this program"))
}

fn failed<E: std::fmt::Display>(action: &str) -> impl Fn(E) -> Failure {
    move |error| Failure::Failed(format!("cannot {action}: {error}"))
}

/// Unlike `eprintln!`, this does not panic if the terminal is gone.
fn note(text: &str) {
    let _ = writeln!(io::stderr(), "coreline: {text}");
}

#[allow(clippy::disallowed_methods, reason = "this process has no shards")]
fn pause() {
    std::thread::sleep(Duration::from_millis(50));
}
