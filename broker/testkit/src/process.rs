//! Child processes that do not outlive their test, and commands that run within a time limit.

use std::fs::File;
use std::io::Read;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

/// Runs the command with no input; kills it at the limit.
pub fn run(command: &mut Command, limit: Duration) -> Result<Output, String> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = Ended(child.map_err(|error| format!("cannot start: {error}"))?);
    let stdout = collect(child.0.stdout.take());
    let stderr = collect(child.0.stderr.take());
    let status = child.wait(limit);
    drop(child);
    let (stdout, stderr) = (joined(stdout), joined(stderr));
    match status? {
        Some(status) => Ok(Output { status, stdout, stderr }),
        None => Err(format!("still ran after {limit:?}\n{}", tail(&stderr))),
    }
}

/// A child process that does not outlive its owner.
pub struct Ended(pub Child);

impl Ended {
    /// Starts a server whose output goes to a file.
    pub fn logging_to(command: &mut Command, log: File) -> Result<Ended, String> {
        let child = log.try_clone().and_then(|also| command.env("NO_COLOR", "1").stdin(Stdio::null()).stdout(also).stderr(log).spawn());
        child.map(Ended).map_err(|error| format!("cannot start {command:?}: {error}"))
    }

    /// A process that has already ended shows in its exit status. `SIGSTOP` returns when all threads stand still.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id() as i32);
        if kill(pid, signal).is_ok() && signal == Signal::SIGSTOP {
            // One thread takes the signal. Until it gets a CPU, the others go on serving.
            let _ = waitid(Id::Pid(pid), WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
        }
    }

    /// None when the limit passed first.
    pub fn wait(&mut self, limit: Duration) -> Result<Option<ExitStatus>, String> {
        wait(&mut self.0, limit)
    }
}

impl Drop for Ended {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits for the end of a process. None when the limit passed first.
pub fn wait(child: &mut Child, limit: Duration) -> Result<Option<ExitStatus>, String> {
    let deadline = Instant::now() + limit;
    let mut pause = Duration::from_millis(1);
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Ok(Some(status)),
            Ok(None) if Instant::now() > deadline => return Ok(None),
            Ok(None) => thread::sleep(pause),
            Err(error) => return Err(format!("waiting: {error}")),
        }
        pause = (pause * 2).min(Duration::from_millis(10));
    }
}

/// Reads a pipe to its end beside the caller.
pub fn collect(pipe: Option<impl Read + Send + 'static>) -> JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            let _ = pipe.read_to_end(&mut bytes);
        }
        bytes
    })
}

pub fn joined(reader: JoinHandle<Vec<u8>>) -> Vec<u8> {
    reader.join().unwrap_or_default()
}

/// The last lines of an output, each cut to a readable length.
pub fn tail(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let lines: Vec<String> = text.lines().map(|line| line.chars().take(400).collect()).collect();
    lines[lines.len().saturating_sub(25)..].join("\n")
}
