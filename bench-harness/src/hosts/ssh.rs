//! `Ssh`: the `ssh` process to each load host, and what its end means for the user.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use coreline_text::visible::harmless;

use crate::interrupt;

/// Each takes three open files of the leader, which often may have 1,024.
const HOSTS_MAX: usize = 256;
/// How long `ssh` gets to end by itself once the talk is over.
const END_WAIT: Duration = Duration::from_secs(2);
/// The part of its messages that an error quotes.
const QUOTED_BYTES: u64 = 600;
/// What mends a missing or different program.
pub(super) const COPY_IT: &str = "copy this program to a folder on the PATH there, or name its place with --host-program";

/// How load hosts are reached.
#[derive(Clone, Debug)]
pub(crate) struct Ssh {
    /// For `ssh -F`.
    pub(crate) config: Option<PathBuf>,
    /// `coreline-bench` on the hosts.
    pub(crate) program: String,
    /// After so long a silence, each side takes the other for lost.
    pub(crate) timeout_s: u32,
}

/// Parses `--hosts`.
pub(crate) fn names(list: &str) -> Result<Vec<String>, String> {
    let names: Vec<String> = list.split(',').map(|name| name.trim().to_owned()).collect();
    if names.len() > HOSTS_MAX {
        return Err(format!("{} hosts are more than {HOSTS_MAX}", names.len()));
    }
    for (i, name) in names.iter().enumerate() {
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@:/[]%".contains(c));
        if name.is_empty() || name.starts_with('-') || !is_plain {
            return Err(format!("`{name}` is not a host; write them as for ssh, such as load1,me@load2"));
        }
        if name.matches(':').count() == 1 && !name.starts_with("ssh://") {
            return Err(format!("`{name}`: write a port as ssh://{name}"));
        }
        if names[..i].contains(name) {
            return Err(format!("{name} is named twice"));
        }
    }
    Ok(names)
}

impl Ssh {
    /// Starts the load tester on a host. No secret is on this command line.
    pub(super) fn start(&self, host: &str) -> io::Result<(Session, ChildStdout, ChildStdin)> {
        let mut command = Command::new("ssh");
        if let Some(config) = &self.config {
            command.arg("-F").arg(config);
        }
        // Nobody could answer the prompts of several hosts, and a new master connection would outlive the run.
        command.args(["-T", "-o", "BatchMode=yes", "-o", "ControlMaster=no"]);
        command.args(["-o", &format!("ConnectTimeout={}", self.timeout_s)]);
        // With these it ends on a dead link even if the leader was killed.
        command.args(["-o", &format!("ServerAliveInterval={}", self.timeout_s), "-o", "ServerAliveCountMax=2"]);
        command.args(["--", host, &self.remote_command()]);
        let messages = tempfile::tempfile()?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(messages.try_clone()?);
        // Ctrl-C must reach only the leader, which still wants the results.
        let mut session = Session { child: command.process_group(0).spawn()?, messages };
        let (from, to) = session.child.stdout.take().zip(session.child.stdin.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok((session, from, to))
    }

    /// For the login shell, which begins in the home folder.
    fn remote_command(&self) -> String {
        let program = self.program.strip_prefix("~/").map_or_else(|| self.program.clone(), |below| format!("./{below}"));
        format!("exec {} load-host --timeout {}", coreline_text::visible::quoted(&program), self.timeout_s)
    }

    /// Why a host has ended before its first word.
    pub(super) fn refusal(&self, ended: &Ended) -> String {
        let program = &self.program;
        let said = ended.quoted();
        match ended.code {
            Some(255) => format!("ssh cannot log in{said}; it must work without a password or a question"),
            Some(127) => format!("it has no {program}{said}; {COPY_IT}"),
            Some(2) => format!("its {program} is another release, which cannot be a load host{said}; {COPY_IT}"),
            _ => format!("its {program} does not run as a load host{said}; {COPY_IT}"),
        }
    }
}

/// A running `ssh`, which is killed when this is dropped.
pub(super) struct Session {
    child: Child,
    messages: File,
}

/// How an `ssh` has ended.
pub(super) struct Ended {
    code: Option<i32>,
    said: String,
}

impl Session {
    /// Waits a little for its end. Its input must be closed.
    pub(super) fn end(mut self) -> Ended {
        let began = Instant::now();
        let code = loop {
            match self.child.try_wait() {
                Ok(None) if began.elapsed() < END_WAIT => drop(interrupt::pause(Duration::from_millis(5), &AtomicBool::new(false))),
                status => break status.ok().flatten().and_then(|status| status.code()),
            }
        };
        let size = self.messages.metadata().map_or(0, |meta| meta.len());
        let mut tail = vec![0; size.min(QUOTED_BYTES) as usize];
        let read = self.messages.read_at(&mut tail, size.saturating_sub(QUOTED_BYTES)).unwrap_or(0);
        let words: Vec<String> = String::from_utf8_lossy(&tail[..read]).split_whitespace().map(|word| harmless(word).to_string()).collect();
        Ended { code, said: words.join(" ") }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Ended {
    /// What `ssh` and the host have said, in brackets after a space.
    pub(super) fn quoted(&self) -> String {
        if self.said.is_empty() { String::new() } else { format!(" ({})", self.said.trim_end_matches('.')) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_never_an_option_or_a_command() {
        assert_eq!(names("a, me@b.example,ssh://c:2222,fe80::1").map(|names| names.len()), Ok(4));
        for (list, why) in [("a,,b", "not a host"), ("-v", "not a host"), ("a b", "not a host"), ("a:22", "ssh://a:22"), ("a,a", "twice")] {
            assert!(names(list).unwrap_err().contains(why), "{list}");
        }
        let ssh = Ssh { config: None, program: "~/my bin/it's".into(), timeout_s: 9 };
        assert_eq!(ssh.remote_command(), r"exec './my bin/it'\''s' load-host --timeout 9");
    }
}
