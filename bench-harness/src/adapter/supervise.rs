//! The supervisor of one server: a separate process that starts the server, reports its exit, and stops it if this program ends.
//!
//! It is this executable, run as `coreline-bench supervise`. It reads one command per line from its standard input and responds on its
//! standard output. The server has its own process group, so that Ctrl-C on a terminal does not reach it. When the input ends, because the
//! load tester finished, crashed or was killed, the server's process group (and its control group, if it has one) gets SIGKILL. This needs
//! no `unsafe` code between fork and exec.
//!
//! | command | answer |
//! |---|---|
//! | `start` | `pid N` or `error WHY`; later `exit STATUS` when the server ends |

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use coreline_text::figures::list;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use crate::cpus;

/// Time limit for a response of the supervisor.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
// The server to start: the arguments of `coreline-bench supervise`. A doc comment would replace the help of the command.
#[derive(clap::Args)]
pub(crate) struct Launch {
    /// File for its output; appended.
    #[arg(long)]
    pub(super) log: PathBuf,
    /// Directories of its control groups.
    #[arg(long = "cgroup")]
    pub(super) cgroups: Vec<PathBuf>,
    /// Directory to delete if this program ends without doing it.
    #[arg(long)]
    pub(super) dir: Option<PathBuf>,
    /// Its CPUs; empty: any.
    #[arg(long, value_delimiter = ',')]
    pub(super) cpus: Vec<usize>,
    /// Executable and arguments.
    #[arg(last = true, required = true)]
    pub(super) argv: Vec<String>,
}

/// The connection to a supervisor.
pub struct Supervisor {
    process: Child,
    commands: Option<ChildStdin>,
    answers: Receiver<String>,
    running: Option<u32>,
    /// The running server.
    unaccounted: Option<u32>,
    cgroups: Vec<PathBuf>,
    /// Do not wait for its end.
    is_left: bool,
}

impl Supervisor {
    /// Starts the supervisor process, but not the server.
    pub(super) fn spawn(program: &Path, launch: &Launch) -> io::Result<Supervisor> {
        let mut command = Command::new(program);
        command.arg("supervise").arg("--log").arg(&launch.log);
        if let Some(dir) = &launch.dir {
            command.arg("--dir").arg(dir);
        }
        for cgroup in &launch.cgroups {
            command.arg("--cgroup").arg(cgroup);
        }
        if !launch.cpus.is_empty() {
            command.arg("--cpus").arg(list(&launch.cpus));
        }
        command.arg("--").args(&launch.argv);
        let mut process = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (sender, answers) = channel();
        let commands = process.stdin.take();
        let output = process.stdout.take();
        thread::spawn(move || {
            let lines = output.map(|output| BufReader::new(output).lines().map_while(Result::ok)).into_iter().flatten();
            for line in lines {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Supervisor { process, commands, answers, running: None, unaccounted: None, cgroups: launch.cgroups.clone(), is_left: false })
    }

    /// Starts the server and returns its process id.
    pub fn start(&mut self) -> Result<u32, String> {
        let sent = match &mut self.commands {
            Some(pipe) => pipe.write_all(b"start\n").and_then(|()| pipe.flush()),
            None => Err(io::Error::from(io::ErrorKind::BrokenPipe)),
        };
        sent.map_err(|error| format!("its supervisor has ended: {error}"))?;
        loop {
            let answer = self.answers.recv_timeout(ANSWER_TIME_MAX).map_err(|_| "its supervisor does not respond".to_string())?;
            if let Some(pid) = answer.strip_prefix("pid ").and_then(|pid| pid.parse().ok()) {
                (self.running, self.unaccounted) = (Some(pid), Some(pid));
                return Ok(pid);
            }
            if let Some(why) = answer.strip_prefix("error ") {
                return Err(why.to_string());
            }
        }
    }

    /// The server's process id while it runs.
    pub fn running(&self) -> Option<u32> {
        self.running
    }

    /// Waits for the server's exit; `None` after the time limit. Zero does not wait.
    pub(crate) fn wait_exit(&mut self, limit: Duration) -> Option<String> {
        self.running?;
        match self.answers.recv_timeout(limit) {
            Ok(answer) => {
                (self.running, self.unaccounted) = (None, None);
                Some(answer.strip_prefix("exit ").unwrap_or(&answer).to_string())
            }
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                self.running = None;
                self.end_orphan();
                Some("its supervisor has ended".into())
            }
        }
    }

    /// Sends a signal to the server and everything in its process group.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.running {
            let group = Pid::from_raw(pid as i32);
            if killpg(group, signal).is_err() {
                let _ = kill(group, signal);
            }
        }
    }

    /// Do not wait for the supervisor when this is dropped. It still stops the server and deletes the directory.
    pub(crate) fn leave_to_itself(&mut self) {
        self.is_left = true;
    }

    /// Kills a server whose supervisor was killed.
    fn end_orphan(&mut self) {
        if let Some(pid) = self.unaccounted.take() {
            let _ = killpg(Pid::from_raw(pid as i32), Signal::SIGKILL);
        }
        for cgroup in self.cgroups.iter().filter(|cgroup| cgroup.join("cgroup.kill").exists()) {
            let _ = std::fs::write(cgroup.join("cgroup.kill"), "1");
        }
    }
}

impl Drop for Supervisor {
    /// Stops the supervisor and with it the server.
    fn drop(&mut self) {
        drop(self.commands.take());
        if self.is_left && matches!(self.process.try_wait(), Ok(None)) {
            return;
        }
        let _ = self.process.wait();
        // Normally the supervisor has stopped the server. If the supervisor was killed, this does it.
        while let Ok(answer) = self.answers.try_recv() {
            if answer.starts_with("exit ") {
                self.unaccounted = None;
            }
        }
        self.end_orphan();
    }
}

/// Runs as the supervisor until the input ends. Returns only after the server has ended.
pub(crate) fn serve(orders: &Launch) -> io::Result<()> {
    // Orphaned child processes of the server become children of this process, not of init.
    let _ = nix::sys::prctl::set_child_subreaper(true);
    // The server is started by this thread and inherits them.
    cpus::keep_on(&orders.cpus)?;
    for cgroup in &orders.cgroups {
        std::fs::write(cgroup.join("cgroup.procs"), "0\n")?;
    }
    let group: Arc<Mutex<Option<Pid>>> = Arc::default();
    for line in io::stdin().lines() {
        if line?.trim() != "start" {
            continue;
        }
        match launch(orders) {
            Err(error) => answer(&format!("error {error}")),
            Ok(child) => {
                let pid = Pid::from_raw(child.id() as i32);
                *group.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) = Some(pid);
                answer(&format!("pid {pid}"));
                let group = Arc::clone(&group);
                thread::spawn(move || report_end(child, pid, &group));
            }
        }
    }
    if let Some(pid) = *group.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) {
        let _ = killpg(pid, Signal::SIGKILL);
    }
    if let Some(dir) = &orders.dir {
        let _ = std::fs::remove_dir_all(dir);
    }
    for cgroup in &orders.cgroups {
        // Kills every process in the control group, also those that left the process group.
        let parent = cgroup.parent().map(|parent| parent.join("cgroup.procs"));
        let left = parent.is_some_and(|parent| std::fs::write(parent, "0\n").is_ok());
        if cgroup.join("cgroup.kill").exists() {
            let _ = std::fs::write(cgroup.join("cgroup.kill"), "1");
        }
        if left {
            crate::cost::remove_group(cgroup);
        }
    }
    Ok(())
}

fn launch(orders: &Launch) -> io::Result<Child> {
    let (program, arguments) = orders.argv.split_first().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
    let log = OpenOptions::new().create(true).append(true).open(&orders.log)?;
    let mut command = Command::new(program);
    command.args(arguments).process_group(0).stdin(Stdio::null()).stdout(log.try_clone()?).stderr::<File>(log);
    command.spawn().map_err(|error| io::Error::new(error.kind(), format!("{program}: {error}")))
}

/// Waits for the server, kills remaining processes of its group, and reports the exit.
fn report_end(mut child: Child, pid: Pid, group: &Mutex<Option<Pid>>) {
    let status = child.wait();
    let _ = killpg(pid, Signal::SIGKILL);
    let mut group = group.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    if *group == Some(pid) {
        *group = None;
    }
    answer(&format!("exit {}", status.map_or_else(|error| error.to_string(), describe)));
}

fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("code {code}"),
        (None, Some(signal)) => Signal::try_from(signal).map_or_else(|_| format!("signal {signal}"), |signal| signal.to_string()),
        (None, None) => status.to_string(),
    }
}

/// Sends one line to the load tester. If it has ended, the input ends too.
fn answer(line: &str) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{}", line.replace('\n', " ")).and_then(|()| out.flush());
}
