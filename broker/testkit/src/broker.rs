//! A broker process under test: started on free ports with a directory of its own, its log collected, stopped by signal.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;

use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::PATIENCE;
use crate::frames::{connect, http};
use crate::log::{ExpectedErrors, Log};
use crate::process::{self, Ended};

/// With the default, a start writes 128 MiB of zeros, which also delays the flushes of every other test.
pub const SMALL_JOURNAL: &str = "journal.file.bytes=4194304";
/// A busy host holds a debug build up for seconds. With these settings, no node of a cluster counts as failed for that. A node that has
/// ended is still noticed at once.
const PATIENT: [&str; 4] = [
    "broker.session.timeout.ms=60000",
    "replica.lag.time.max.ms=60000",
    "cluster.election.timeout.ms=1200",
    "broker.probation.enable=false",
];
const SERVE: [&str; 6] = ["serve", "--listen", "127.0.0.1:0", "--admin-listen", "127.0.0.1:0", "--data-dir"];

/// The program to serve with: `CORELINE_INTEROP_BINARY` if it is set, such as an optimized or an older build, else `own`.
pub fn chosen(own: &str) -> String {
    std::env::var("CORELINE_INTEROP_BINARY").unwrap_or_else(|_| own.to_owned())
}

/// Gives a node the patient timeouts. A later `--set` overrides them.
pub(crate) fn be_patient(command: &mut Command) {
    command.args(PATIENT.iter().flat_map(|setting| ["--set", setting]));
}

/// A command for the broker with its log collected; no arguments yet.
pub fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).env("NO_COLOR", "1");
    // Many tests write records with old timestamps, which an early round of retention would delete on a slow host.
    command.env("CORELINE_RETENTION_FIRST_MS", i64::MAX.to_string());
    // Beside busy programs, a search of the console would get too little CPU time to end within its limits.
    command.env("CORELINE_SEARCH_NOT_IDLE", "1");
    command
}

/// Starts a process made by [`command`] and collects its log.
pub fn spawn(command: &mut Command) -> (Child, Arc<Log>) {
    let mut child = command.spawn().expect("the broker's binary starts");
    let log = Log::collect(child.stderr.take().unwrap());
    (child, log)
}

/// A running broker. Killed when dropped.
pub struct Broker {
    /// Its Kafka listener.
    pub addr: SocketAddr,
    /// Its admin listener.
    pub admin: SocketAddr,
    /// Its log.
    pub log: Arc<Log>,
    child: Ended,
    /// Set for the node of a cluster, whose log is checked at the end.
    expected: Option<ExpectedErrors>,
}

impl Broker {
    /// Starts a broker on free ports and waits until it is ready.
    pub fn start(program: &str, data_dir: &Path, args: &[&str]) -> Broker {
        Broker::start_with(program, data_dir, args, |_| {})
    }

    /// The same, with a change to the command.
    pub fn start_with(program: &str, data_dir: &Path, args: &[&str], change: impl FnOnce(&mut Command)) -> Broker {
        let mut command = command(program);
        change(&mut command);
        Broker::serve(command, data_dir, args)
    }

    /// The same by a program that becomes the broker, such as `setsid`.
    pub fn start_by(program: &str, wrapper: &[&str], data_dir: &Path, args: &[&str]) -> Broker {
        let mut command = command(wrapper[0]);
        command.args(&wrapper[1..]).arg(program);
        Broker::serve(command, data_dir, args)
    }

    fn serve(mut command: Command, data_dir: &Path, args: &[&str]) -> Broker {
        command.args(SERVE).arg(data_dir).args(["--set", SMALL_JOURNAL]).args(args);
        Broker::run(command)
    }

    /// Starts a command that has all its arguments, and waits until the broker is ready.
    pub fn run(mut command: Command) -> Broker {
        let is_in_cluster = command.get_args().any(|word| word == "--join");
        if is_in_cluster {
            be_patient(&mut command);
        }
        let ((child, log), nowhere) = (spawn(&mut command), SocketAddr::from(([127, 0, 0, 1], 0)));
        let expected = is_in_cluster.then(ExpectedErrors::default);
        // Made first, so that a process that never gets ready is killed too.
        let mut broker = Broker { addr: nowhere, admin: nowhere, child: Ended(child), log, expected };
        if broker.log.wait_for(" ready").is_none() {
            let status = broker.child.0.wait().unwrap();
            panic!("the broker ended instead of starting ({status}):\n{}", broker.log.text());
        }
        let address = |marker| broker.log.wait_for(marker).unwrap().trim().parse().unwrap();
        (broker.addr, broker.admin) = (address("listening on "), address("admin on http://"));
        broker
    }

    /// Allows the error lines that contain one of these texts. Any other fails the test.
    pub fn expect_errors(&mut self, parts: &[&str]) {
        self.expected.get_or_insert_default().add(parts);
    }

    /// Process id.
    pub fn pid(&self) -> i32 {
        self.child.0.id() as i32
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        self.child.signal(signal);
    }

    /// Waits for the end of the process.
    pub fn wait(&mut self) -> ExitStatus {
        wait(&mut self.child.0, &self.log)
    }

    /// SIGTERM; must end well.
    pub fn stop(mut self) {
        self.signal(Signal::SIGTERM);
        let status = self.wait();
        assert!(status.success(), "{status}:\n{}", self.log.text());
    }

    /// SIGKILL.
    pub fn kill(mut self) {
        self.child.0.kill().unwrap();
        self.child.0.wait().unwrap();
    }

    /// A connection that gives up after [`PATIENCE`].
    pub fn connect(&self) -> TcpStream {
        connect(self.addr)
    }

    /// Status and body of an admin request.
    pub fn http(&self, request_line: &str) -> (u16, String) {
        http(self.admin, request_line)
    }

    /// The sum of a metric over all shards and labels.
    pub fn metric(&self, name: &str) -> f64 {
        let (status, text) = self.http("GET /metrics HTTP/1.1");
        assert_eq!(status, 200);
        text.lines()
            .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let expected = self.expected.as_ref().filter(|_| !std::thread::panicking());
        if let Some(complaint) = expected.and_then(|expected| expected.complaint([self.log.text()])) {
            panic!("{complaint}");
        }
    }
}

/// Waits for the end of a process that must end.
pub fn wait(child: &mut Child, log: &Log) -> ExitStatus {
    let status = process::wait(child, PATIENCE).unwrap().unwrap_or_else(|| panic!("the process does not end:\n{}", log.text()));
    // The collector may be a moment behind.
    log.wait_for("\u{0}never");
    status
}

/// Runs a broker that must refuse to start; its exit code and what it says, without log lines.
pub fn refused(program: &str, args: &[&str], change: impl FnOnce(&mut Command)) -> (Option<i32>, Vec<String>) {
    let mut command = command(program);
    command.arg("serve").args(args);
    change(&mut command);
    let (mut child, log) = spawn(&mut command);
    let status = wait(&mut child, &log);
    let said = log.text().lines().filter_map(|line| line.strip_prefix("coreline: ").map(str::to_string)).collect();
    (status.code(), said)
}

/// A temporary directory.
pub fn dir() -> TempDir {
    tempfile::tempdir().unwrap()
}
