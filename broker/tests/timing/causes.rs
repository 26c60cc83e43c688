//! Eight causes of a missed objective are planted. `coreline-bench run --objective` and `coreline cluster latency` must name each first.
//!
//! With `CORELINE_CAUSE_RUNS`, nine in ten of so many runs must succeed. A busy host adds causes of its own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use coreline_testkit::PATIENCE;
use coreline_testkit::machine::{missing, skipped};
use coreline_testkit::nodes::{Cluster, number, report};
use coreline_testkit::probe::free_port;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::relay::Relay;
use coreline_testkit::{Broker, cli, command, dir, needs, turn};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::CORELINE;

/// The most by which the two figures may differ without a reason.
const NEAR: f64 = 1.5;
const FEW_FOR_MANY: &str = "Few requests stand for many";
const COUNTS_ONCE: &str = "A slow request counts once";
const WAITED_IN_CLIENT: &str = "the records waited in the client";
const FALLS_BEHIND: &str = "gets less than it needs";
/// Without flushes, so that the host's disk is not the cause.
const NO_FLUSH: [&str; 2] = ["--set", "log.durability.class=replicated"];

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_slow_disk() {
    let _turn = turn::alone();
    is_named("waiting for the disk (flush)", &[WAITED_IN_CLIENT], || Node::start(None, Some("flush:100000")).run("produce", &[], |_| {}));
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_slow_follower() {
    let _turn = turn::alone();
    is_named("waiting for the follower on node", &[WAITED_IN_CLIENT], || {
        let mut cluster = Cluster::empty(CORELINE);
        cluster.shards = vec![1; 3];
        let inner = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let outer = inner.clone().map(|to| Relay { one_way: ms(50), ..Relay::default() }.to(to));
        for (inner, advertised) in inner.iter().zip(&outer) {
            let addresses = [format!("listen={inner}"), format!("advertise={advertised}"), format!("join={}", outer.join(","))];
            let settings = addresses.into_iter().flat_map(|setting| ["--set".to_owned(), format!("cluster.{setting}")]);
            cluster.arguments = settings.chain(NO_FLUSH.map(String::from)).collect();
            let node = cluster.add();
            cluster.spawn(node);
        }
        cluster.wait_until_whole();
        measure(&cluster.address(0), "produce", &["--set", "topic.replication=3"])
    });
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_shard_that_shares_its_cpu() {
    let _turn = turn::alone();
    needs!("taskset", "renice");
    is_named("another program or thread had its CPU", &[FEW_FOR_MANY, COUNTS_ONCE, WAITED_IN_CLIENT], || {
        let node = Node::start(None, None);
        let status = fs::read_to_string(node.shard_thread().join("status")).unwrap();
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim();
        node.run("e2e", &[], |goes_on| {
            assert!(Command::new("renice").args(["19", field("Pid:")]).output().unwrap().status.success());
            let hog = || Command::new("taskset").args(["-c", field("Cpus_allowed_list:"), "sh", "-c", "while :; do :; done"]).spawn();
            while goes_on(ms(600)) {
                let _hogs = [(); 2].map(|()| Ended(hog().unwrap()));
                goes_on(ms(600));
            }
        })
    });
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_client_quota() {
    let _turn = turn::alone();
    is_named("waiting for a quota (throttle)", &[FALLS_BEHIND], || {
        let node = Node::start(None, None);
        cli::run(CORELINE, node.broker.addr, &["quota", "set", "--client-id", "coreline-bench", "producer_byte_rate=120000"], "").ok();
        node.run("produce", &[], |_| {})
    });
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_slow_reader() {
    let _turn = turn::alone();
    is_named("waiting for a slow reader (reader_wait)", &[FALLS_BEHIND], || {
        let narrow = Relay { answer_bytes_per_s: Some(1_000_000), ..Relay::default() };
        Node::start(Some(narrow), None).run("e2e", &["--set", "producers.value_bytes=4000"], |_| {})
    });
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_frozen_process() {
    let _turn = turn::alone();
    is_named("a signal had stopped its process", &[FEW_FOR_MANY, COUNTS_ONCE], || {
        let node = Node::start(None, None);
        node.run("e2e", &[], |goes_on| {
            while goes_on(ms(800)) {
                node.broker.signal(Signal::SIGSTOP);
                goes_on(ms(500));
                node.broker.signal(Signal::SIGCONT);
            }
        })
    });
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_cpu_quota() {
    let _turn = turn::alone();
    let group = match CpuGroup::create() {
        Ok(group) => group,
        Err(error) => return skipped(&format!("cannot create a control group with a CPU quota: {error}")),
    };
    is_named("it had used up its CPU quota", &[FEW_FOR_MANY, COUNTS_ONCE, WAITED_IN_CLIENT], || {
        // From its start, because a group may refuse a process that has real-time threads.
        let mut within_group = command("sh");
        within_group.args(["-c", r#"echo $$ >"$0" && exec "$@""#]).arg(group.0.join("cgroup.procs")).arg(CORELINE);
        let node = Node::start_by(within_group, None, None);
        let schedstat = node.shard_thread().join("schedstat");
        let ran = || Duration::from_nanos(fs::read_to_string(&schedstat).unwrap().split(' ').next().unwrap().parse().unwrap());
        node.run("e2e", &[], |goes_on| {
            // Half of what this build needs on this host.
            let before = ran();
            goes_on(CpuGroup::PERIOD);
            group.limit(Some(((ran() - before) / 2).max(ms(1)))).unwrap();
            while goes_on(ms(1_000)) {}
            group.limit(None).unwrap();
        })
    });
}

#[test]
#[ignore = "measured: a run of the load tester"]
fn a_delay_on_the_network() {
    let _turn = turn::alone();
    let outside = "spent outside the broker: on the network";
    is_named(outside, &[outside], || {
        let far = Relay { one_way: ms(100), ..Relay::default() };
        Node::start(Some(far), None).run("e2e", &[], |_| {}).map(|said| Said { by_cluster: None, ..said })
    });
}

/// `reasons` are those that may explain a difference between the figures of client and broker.
fn is_named(cause: &str, reasons: &[&str], run: impl Fn() -> Result<Said, String>) {
    if !bench().is_file() {
        return missing("coreline-bench", "build it with `cargo build --workspace --bins`");
    }
    let runs = number("CORELINE_CAUSE_RUNS").unwrap_or(1);
    let wanted = (9 * runs).div_ceil(10);
    let mut passed = 0;
    for _ in 0..runs {
        match run().and_then(|said| said.check(cause, reasons)) {
            Ok(figures) => {
                passed += 1;
                report(&format!("{cause}: {figures}"));
            }
            Err(said) => report(&format!("NOT {cause}: {said}")),
        }
    }
    report(&format!("{cause}: named first in {passed} of {runs} runs"));
    assert!(passed >= wanted, "named first in only {passed} of {runs} runs");
}

/// What the two programs say about one run.
struct Said {
    /// The lines `time`.
    by_bench: Vec<String>,
    /// The first verdict of `coreline cluster latency`.
    by_cluster: Option<String>,
}

impl Said {
    /// Returns the figures, or all that was said.
    fn check(&self, cause: &str, reasons: &[&str]) -> Result<String, String> {
        let all = || format!("{:#?}\n{:?}", self.by_bench, self.by_cluster);
        let begins_with_cause = |text: &String| text.split(". ").next().is_some_and(|first| first.contains(cause));
        let figures = self.by_bench.iter().find(|line| line.starts_with("The client's p99")).ok_or_else(all)?;
        let times = times_ms(figures);
        let (client, of_apis) = times.split_first().ok_or_else(all)?;
        // A record passes a Produce and a Fetch, which may wait at the same time or one after the other.
        let is_near = *client <= NEAR * of_apis.iter().sum::<f64>() && of_apis.iter().all(|broker| *broker <= NEAR * client);
        let reason = reasons.iter().find(|reason| self.by_bench.iter().any(|line| line.contains(**reason)));
        let agreement = if is_near { Some(&"near") } else { reason };
        let is_first = self.by_bench.first().is_some_and(begins_with_cause) && self.by_cluster.iter().all(begins_with_cause);
        agreement.filter(|_| is_first).map(|agreement| format!("{figures} ({agreement})")).ok_or_else(all)
    }
}

/// The times in a sentence.
fn times_ms(sentence: &str) -> Vec<f64> {
    let words: Vec<&str> = sentence.split([' ', ';']).collect();
    let factor = |unit| [("s", 1e3), ("ms", 1.0), ("us", 1e-3)].into_iter().find(|(name, _)| *name == unit).map(|(_, factor)| factor);
    words.windows(2).filter_map(|pair| Some(pair[0].parse::<f64>().ok()? * factor(pair[1])?)).collect()
}

/// Runs a short load with an objective for the p99 of this latency, which must be missed.
fn measure(address: &str, latency: &str, more: &[&str]) -> Result<Said, String> {
    let folder = dir();
    let json = folder.path().join("result.json");
    let mut command = Command::new(bench());
    command.args([
        "run",
        "--objective",
        &format!("p99({latency}) < 5ms"),
        "-b",
        address,
        "--rate",
        "500",
        "--duration",
        "3",
        "--warmup",
        "0",
    ]);
    command.args(["--set", "warmup_max_s=0", "--set", "generator.spin_us=0", "--yes", "--no-probe", "-q", "--json"]).arg(&json).args(more);
    let output = process::run(&mut command, PATIENCE)?;
    if output.status.code() != Some(1) {
        return Err(format!("{}: {}{}", output.status, process::tail(&output.stderr), process::tail(&output.stdout)));
    }
    let result: Value = serde_json::from_str(&fs::read_to_string(json).map_err(|error| error.to_string())?).unwrap();
    let printed: Value = serde_json::from_str(&cli::run(CORELINE, address, &["cluster", "latency", "--json"], "").result()?).unwrap();
    Ok(Said {
        by_bench: serde_json::from_value(result["objective"]["time"].clone()).unwrap(),
        by_cluster: Some(printed["reports"][0]["verdict"]["sentence"].as_str().unwrap_or_default().to_owned()),
    })
}

/// A broker with one shard.
struct Node {
    broker: Broker,
    /// Where clients reach it.
    address: String,
    _data: tempfile::TempDir,
}

impl Node {
    fn start(relay: Option<Relay>, planted_delay: Option<&str>) -> Node {
        Node::start_by(command(CORELINE), relay, planted_delay)
    }

    fn start_by(mut command: Command, relay: Option<Relay>, planted_delay: Option<&str>) -> Node {
        let data = dir();
        let listen = format!("127.0.0.1:{}", free_port());
        let address = relay.map_or_else(|| listen.clone(), |relay| relay.to(listen.clone()));
        command.args(["serve", "--listen", &listen, "--advertise", &address, "--admin-listen", "127.0.0.1:0", "--shards", "1"]);
        command.args(NO_FLUSH).arg("--data-dir").arg(data.path()).envs(planted_delay.map(|delay| ("CORELINE_PLANTED_DELAY", delay)));
        Node { broker: Broker::run(command), address, _data: data }
    }

    /// Measures while `disturb` runs, from the first record on. Its argument waits for a time, and says whether the run goes on.
    fn run(&self, latency: &str, more: &[&str], disturb: impl FnOnce(&dyn Fn(Duration) -> bool)) -> Result<Said, String> {
        let (running, ended) = mpsc::channel::<()>();
        let address = &self.address;
        std::thread::scope(|scope| {
            let measuring = scope.spawn(move || {
                let _running = running;
                measure(address, latency, more)
            });
            let goes_on = |time| ended.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
            while goes_on(ms(100)) && self.broker.metric("coreline_appended_bytes_total") == 0.0 {}
            disturb(&goes_on);
            measuring.join().unwrap()
        })
    }

    /// The folder of the shard's thread in `/proc`.
    fn shard_thread(&self) -> PathBuf {
        let mut threads = fs::read_dir(format!("/proc/{}/task", self.broker.pid())).unwrap().map(|thread| thread.unwrap().path());
        threads.find(|thread| fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "shard-0\n")).expect("a thread of that name")
    }
}

/// A control group of this test. It is removed when it is dropped, after its processes have ended.
struct CpuGroup(PathBuf);

impl CpuGroup {
    const PERIOD: Duration = Duration::from_millis(300);

    /// In version 1 it is below the test's own group. In version 2 a group with processes can have none with a quota below it.
    fn create() -> std::io::Result<CpuGroup> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let mut groups = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let of_version_1 = groups.find(|(controllers, _)| controllers.split(',').any(|name| name == "cpu"));
        let parent = of_version_1.map_or("/sys/fs/cgroup".to_owned(), |(_, group)| format!("/sys/fs/cgroup/cpu{group}"));
        let path = Path::new(&parent).join(format!("coreline-test-{}", std::process::id()));
        fs::create_dir(&path)?;
        let group = CpuGroup(path);
        group.limit(None)?;
        Ok(group)
    }

    /// Sets the CPU time of each period.
    fn limit(&self, quota: Option<Duration>) -> std::io::Result<()> {
        let quota_us = quota.map(|quota| quota.as_micros().to_string());
        let period_us = CpuGroup::PERIOD.as_micros();
        if self.0.join("cpu.max").exists() {
            return fs::write(self.0.join("cpu.max"), format!("{} {period_us}", quota_us.as_deref().unwrap_or("max")));
        }
        fs::write(self.0.join("cpu.cfs_period_us"), period_us.to_string())?;
        fs::write(self.0.join("cpu.cfs_quota_us"), quota_us.as_deref().unwrap_or("-1"))
    }
}

impl Drop for CpuGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

fn bench() -> PathBuf {
    Path::new(CORELINE).with_file_name("coreline-bench")
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}
