//! `coreline standby` between two clusters. `tests/clients/operations/switches.rs` has the trial with stock clients.

mod following;
mod losses;
mod meaning;
mod promoting;
mod second_loss;

use std::fs::{self, File};
use std::process::Command;

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::process::Ended;
use coreline_testkit::transactor::Transactor;
use coreline_testkit::waiting::wait_for;
use serde_json::Value;
use tempfile::TempDir;

use crate::CORELINE;

/// One of the two clusters.
struct Site {
    cluster: Cluster,
    /// It has the site's remote storage.
    home: TempDir,
}

/// A running `coreline standby follow`.
struct Follow {
    process: Ended,
    home: TempDir,
}

impl Site {
    fn start(nodes: usize) -> Site {
        let (mut cluster, home) = (Cluster::empty(CORELINE), coreline_testkit::dir());
        let store = format!("remote.log.storage.url={}", home.path().display());
        let settings = [
            &store,
            "remote.log.storage.system.enable=true",
            "transaction.state.log.num.partitions=3",
            "log.cleaner.backoff.ms=100",
            "remote.log.manager.task.interval.ms=200",
        ];
        cluster.arguments = settings.iter().flat_map(|setting| ["--set", setting]).map(str::to_owned).collect();
        cluster.arguments.push("--cluster-id=c3RhbmRieS1jbHVzdGVyMQ".to_owned());
        match nodes {
            1 => {
                let node = cluster.add();
                cluster.spawn(node);
                cluster.wait_until_whole();
            }
            _ => cluster.found(nodes),
        }
        Site { cluster, home }
    }

    fn address(&self) -> String {
        self.cluster.sockets.addresses.lock().unwrap().join(",")
    }

    fn feed(&self, line: &str, input: &str) -> Ran {
        cli::run(CORELINE, self.address(), &Vec::from_iter(line.split_whitespace()), input)
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.feed(line, "").ok()
    }

    /// Waits until a command prints this, whatever its exit status is.
    #[track_caller]
    fn says(&self, line: &str, part: &str) {
        wait_for(&format!("`{line}` to print {part:?}"), || {
            let said = self.feed(line, "").result().unwrap_or_else(|all| all);
            if said.contains(part) { Ok(()) } else { Err(said) }
        });
    }

    /// Waits until a command prints the same here as on the other site.
    #[track_caller]
    fn agrees_with(&self, other: &Site, line: &str) {
        wait_for(&format!("both sites to agree on `{line}`"), || {
            let [ours, theirs] = [self, other].map(|site| site.feed(line, "").result());
            if ours.is_ok() && ours == theirs { Ok(()) } else { Err(format!("{ours:?} against {theirs:?}")) }
        });
    }

    fn follow(&self, source: &Site, options: &str) -> Follow {
        let (line, home) = (format!("standby follow --from {} {options}", source.address()), coreline_testkit::dir());
        let mut command = cli::command(CORELINE, self.address(), &Vec::from_iter(line.split_whitespace()));
        Follow { process: Ended::logging_to(&mut command, File::create(home.path().join("said")).unwrap()).unwrap(), home }
    }

    /// Waits for a recovery point with all that the source has now.
    #[track_caller]
    fn catch_up(&self) {
        let began = std::time::Instant::now();
        wait_for("a new recovery point", || {
            let waited_ms = began.elapsed().as_millis() as u64;
            let said = self.feed("standby status --json", "").result()?;
            let status: Value = serde_json::from_str(&said).unwrap();
            status["recovery_point_age_ms"].as_u64().filter(|age_ms| *age_ms < waited_ms).ok_or(said)
        });
    }

    /// The command that promotes this standby as if no way led to its source.
    fn promotion(&self) -> Command {
        let nowhere = format!("127.0.0.1:{}", free_port());
        cli::command(CORELINE, self.address(), &["standby", "promote", "--source-lost", "--execute", "--from", &nowhere])
    }

    fn fail_over(&self) -> Ran {
        cli::feed(&mut self.promotion(), b"")
    }

    fn rejoin(&self, live: &Site) -> Ran {
        self.feed(&format!("standby rejoin --execute --from {}", live.address()), "")
    }

    /// Starts the nodes that are down.
    fn revive(&mut self) {
        let nodes = self.cluster.sockets.addresses.lock().unwrap().len();
        let running = self.cluster.running();
        (0..nodes).filter(|node| !running.contains(node)).for_each(|node| self.cluster.spawn(node));
        self.cluster.wait_until_whole();
    }

    /// The records in `lost/tails/` of all nodes, as JSON lines.
    fn lost(&self) -> String {
        let dirs = self.cluster.running().into_iter().map(|node| self.cluster.data_dir(node).display().to_string());
        self.ok(&format!("log lost {}", Vec::from_iter(dirs).join(" ")))
    }

    fn lost_values(&self) -> Vec<String> {
        values(&self.lost())
    }

    fn transactor(&self, id: &str, is_tv2: bool) -> Transactor {
        Transactor::start(&self.cluster.sockets, id, is_tv2, 300_000).unwrap()
    }
}

/// The values of records that are printed as JSON.
fn values(lines: &str) -> Vec<String> {
    lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["value"].as_str().unwrap().to_owned()).collect()
}

impl Follow {
    fn said(&self) -> String {
        fs::read_to_string(self.home.path().join("said")).unwrap()
    }

    #[track_caller]
    fn says(&self, part: &str) {
        wait_for(&format!("follow to print {part:?}"), || Some(self.said()).filter(|said| said.contains(part)).ok_or_else(|| self.said()));
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("==== standby follow ====\n{}", self.said());
        }
    }
}
