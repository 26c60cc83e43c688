//! `coreline dev`: its addresses serve at once, and however it ends, it leaves no process and no file.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use coreline_cli::examples::EXAMPLES;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::waiting::{wait_for, wait_until};
use coreline_testkit::{PATIENCE, probe};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::Value;

use crate::CORELINE;

#[test]
fn three_nodes_serve_at_once_outlive_one_and_are_removed_at_ctrl_c() {
    let mut dev = Dev::start(&format!("exec {}", example(0)));
    let printed = dev.printed();
    let brokers = printed.lines().find_map(|line| line.strip_prefix("export CORELINE_BROKERS=")).unwrap();
    let rows = Vec::from_iter(printed.lines().skip(1).take(3).map(|row| Vec::from_iter(row.split_whitespace())));
    assert_eq!(brokers, Vec::from_iter(rows.iter().map(|row| row[2])).join(","));
    for row in &rows {
        assert!(probe::admin_ready(port(row[5])), "{row:?}");
    }
    assert_eq!(ask(brokers, "cluster quorum").matches("\"directory\"").count(), 3);
    ask(brokers, "produce orders --create -v book");

    kill(Pid::from_raw(rows[0][1].parse().unwrap()), Signal::SIGKILL).unwrap();
    wait_until("the end of node 1 is reported", || dev.read("err").contains("node 1 has ended"));
    ask(brokers, "produce orders -v lamp");
    assert_eq!(ask(brokers, "consume orders -n 2").lines().count(), 2);

    killpg(dev.pid(), Signal::SIGINT).unwrap();
    assert_eq!(dev.exit_code(), Some(0));
    assert_eq!(dev.remains(), NOTHING);
}

#[test]
fn the_json_names_what_runs_and_a_kill_of_the_whole_group_leaves_nothing() {
    let dev = Dev::start(&format!("exec {}", example(1)));
    let printed = dev.printed();
    assert_eq!(printed.lines().count(), 1);
    let cluster: Value = serde_json::from_str(&printed).unwrap();
    let text = |pointer: &str| cluster.pointer(pointer).and_then(Value::as_str).unwrap();
    assert_eq!(text("/bootstrap_servers"), text("/nodes/0/kafka"));
    let log = fs::read_to_string(text("/nodes/0/log")).unwrap();
    for (name, field) in [("admin", "admin"), ("console", "console"), ("schemas and records", "http")] {
        assert!(log.contains(&format!("{name} on {}", text(&format!("/nodes/0/{field}")))), "{log}");
    }
    ask(text("/bootstrap_servers"), "topic create orders");
    let topics: Value = serde_json::from_str(&ask(text("/bootstrap_servers"), "topic list")).unwrap();
    assert_eq!(topics[0]["partitions"], 4);
    assert!(dev.remains().contains(&PathBuf::from(text("/directory"))));
    assert!(dev.remains().contains(&PathBuf::from(format!("/proc/{}", cluster["nodes"][0]["pid"]))));

    killpg(dev.pid(), Signal::SIGKILL).unwrap();
    wait_until("the cluster is removed", || dev.remains().is_empty());
}

#[test]
fn the_cluster_ends_with_its_parent_and_not_with_the_thread_that_started_it() {
    let dev = Dev::start("coreline dev & wait");
    dev.printed();
    dev.process.signal(Signal::SIGKILL);
    wait_until("the cluster is removed", || dev.remains().is_empty());

    let mut dev = std::thread::spawn(|| {
        let dev = Dev::start("exec coreline dev");
        dev.printed();
        dev
    })
    .join()
    .unwrap();
    ask(dev.printed().rsplit('=').next().unwrap().trim(), "produce orders --create -v book");
    dev.process.signal(Signal::SIGTERM);
    assert_eq!(dev.exit_code(), Some(0));
    assert_eq!(dev.remains(), NOTHING);
}

#[test]
fn a_killed_keeper_takes_the_cluster_with_it() {
    let mut dev = Dev::start("exec coreline dev --json");
    let cluster: Value = serde_json::from_str(&dev.printed()).unwrap();
    let node = Pid::from_raw(cluster["nodes"][0]["pid"].as_i64().unwrap() as i32);
    kill(nix::unistd::getpgid(Some(node)).unwrap(), Signal::SIGKILL).unwrap();
    assert_eq!(dev.exit_code(), Some(1));
    assert_eq!(dev.remains(), NOTHING);
}

#[test]
fn with_a_login_killed_nodes_start_again_with_their_records_and_end_with_both_processes() {
    let dev = Dev::start(&format!("exec {}", example(2)));
    let cluster: Value = serde_json::from_str(&dev.printed()).unwrap();
    let text = |pointer: &str| cluster.pointer(pointer).and_then(Value::as_str).unwrap();
    let pids = |cluster: &Value| [0, 1].map(|node| Pid::from_raw(cluster["nodes"][node]["pid"].as_i64().unwrap() as i32));
    let run = |words: &[&str]| process::run(Command::new(CORELINE).args(words), PATIENCE).unwrap();
    let as_admin = |words: &str| {
        let output = run(&[&Vec::from_iter(words.split(' '))[..], &["--timeout", "200s", "-F", text("/login/file")]].concat());
        assert!(output.status.success(), "{words}: {}", process::tail(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(fs::read_to_string(text("/login/file")).unwrap().contains(text("/login/password")));
    assert!(!run(&["topic", "list", "--timeout", "1s", "-b", text("/bootstrap_servers")]).status.success());
    assert_eq!(as_admin("config get broker 1 group.initial.rebalance.delay.ms"), "0\n");
    as_admin("produce orders --create -v book");

    pids(&cluster).into_iter().for_each(|pid| kill(pid, Signal::SIGKILL).unwrap());
    let again: Value = serde_json::from_slice(&run(&["dev", "--json", "--restart", text("/directory")]).stdout).unwrap();
    assert_eq!((&again["bootstrap_servers"], &again["login"]), (&cluster["bootstrap_servers"], &cluster["login"]));
    assert_eq!(as_admin("consume orders -n 1"), "book\n");
    assert_eq!(run(&["dev", "--restart", "/"]).status.code(), Some(2));

    let both = [nix::unistd::getpgid(Some(pids(&again)[0])).unwrap(), dev.pid()];
    for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
        both.into_iter().for_each(|pid| kill(pid, signal).unwrap());
    }
    wait_until("the nodes end", || dev.remains().iter().all(|path| !path.starts_with("/proc")));
}

#[test]
fn a_failed_start_names_its_cause_and_leaves_nothing() {
    for (line, code, cause) in [
        ("coreline dev --nodes 0", 2, "1..=16"),
        ("coreline dev --set num.partitons=2", 2, "did you mean num.partitions?"),
        ("coreline dev --set log.dir=/var/lib/coreline", 2, "chooses log.dir itself"),
        ("coreline dev --nodes 2 --set audit.log.path=/dev/null/audit", 1, "cannot open audit.log.path"),
        ("TMPDIR=$TMPDIR/missing coreline dev", 1, "TMPDIR chooses another place"),
        // The hidden option must not remove what is somebody's.
        ("coreline dev --keeper .", 2, "is not an empty directory"),
    ] {
        let mut dev = Dev::start(line);
        assert_eq!(dev.exit_code(), Some(code), "{line}: {}", dev.read("err"));
        assert!(dev.read("err").contains(cause), "{line}: {}", dev.read("err"));
        assert_eq!(dev.read("out"), "", "{line}");
        assert_eq!(dev.remains(), NOTHING, "{line}");
    }
}

const NOTHING: [PathBuf; 0] = [];

/// A shell line in a process group of its own, as a terminal would start it, with a temporary directory of its own.
struct Dev {
    process: Ended,
    home: tempfile::TempDir,
}

impl Dev {
    fn start(line: &str) -> Dev {
        let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        // A comma would split a list of data directories.
        let temporary = home.path().join("a, b");
        fs::create_dir(&temporary).unwrap();
        let programs = Path::new(CORELINE).parent().unwrap().display();
        let output = |name: &str| File::create(home.path().join(name)).unwrap();
        let mut command = Command::new("bash");
        command.args(["-c", line]).current_dir(home.path()).process_group(0);
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap())).env("TMPDIR", temporary);
        command.stdin(Stdio::null()).stdout(output("out")).stderr(output("err"));
        Dev { process: Ended(command.spawn().unwrap()), home }
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.process.0.id() as i32)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.home.path().join(name)).unwrap()
    }

    /// Standard output, once the cluster is ready.
    fn printed(&self) -> String {
        wait_for("the cluster is ready", || match self.read("err") {
            notes if notes.contains("the cluster is ready") => Ok(self.read("out")),
            notes => Err(notes),
        })
    }

    fn exit_code(&mut self) -> Option<i32> {
        self.process.wait(PATIENCE).unwrap().expect("it ends").code()
    }

    /// The entries of the temporary directory, and the processes that run in this test's directory.
    fn remains(&self) -> Vec<PathBuf> {
        let entries = |path: &Path| fs::read_dir(path).unwrap().flatten().map(|entry| entry.path());
        let home = fs::canonicalize(self.home.path()).unwrap();
        let runs_here = |process: &PathBuf| fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd.starts_with(&home));
        entries(&self.home.path().join("a, b")).chain(entries(Path::new("/proc")).filter(runs_here)).collect()
    }
}

/// An example of the command's help.
fn example(index: usize) -> &'static str {
    EXAMPLES.iter().find(|(command, _)| *command == "dev").unwrap().1[index]
}

fn port(address: &str) -> u16 {
    address.rsplit(':').next().unwrap().parse().unwrap()
}

/// The JSON that a command prints.
fn ask(brokers: &str, words: &str) -> String {
    let mut command = Command::new(CORELINE);
    command.args(words.split(' ')).args(["--json", "-b", brokers, "--timeout", &format!("{}s", PATIENCE.as_secs())]);
    let output = process::run(&mut command, PATIENCE).unwrap();
    assert!(output.status.success(), "{words}: {}", process::tail(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
