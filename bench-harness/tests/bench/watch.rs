//! `watch` as an operator runs it: its log and its metrics while nodes stop, come and go.

use std::fs::File;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use coreline_testkit::nodes::Cluster;
use coreline_testkit::probe::free_port;
use coreline_testkit::process::{self, Ended};
use coreline_testkit::waiting::wait_for;
use coreline_testkit::{PATIENCE, cli, http, machine, speed, turn};
use nix::sys::signal::Signal;

use crate::beside;
use crate::fake::{Fake, Fault};
use crate::site::Site;

const BENCH: &str = env!("CARGO_BIN_EXE_coreline-bench");
pub(crate) const TOPIC: &str = "coreline-bench-watch";

pub(crate) struct Watcher {
    process: Ended,
    address: SocketAddr,
    log: tempfile::NamedTempFile,
    /// Lines that have been looked at.
    read: usize,
}

impl Watcher {
    fn start(brokers: &str) -> Watcher {
        Watcher::with(brokers, "p50(e2e) < 4s", "--period 2")
    }

    pub(crate) fn with(brokers: &str, objective: &str, options: &str) -> Watcher {
        let (log, address) = (tempfile::NamedTempFile::new().expect("a file"), SocketAddr::from(([127, 0, 0, 1], free_port())));
        let mut command = Command::new(BENCH);
        command.args(["watch", "--objective", objective, "-b", brokers, "--listen", &address.to_string()]).args(options.split_whitespace());
        Watcher { process: Ended::logging_to(&mut command, File::create(&log).expect("a file")).expect("it starts"), address, log, read: 0 }
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(&self.log).expect("its log")
    }

    /// The lines of the periods that it has counted as missed so far.
    pub(crate) fn missed(&self) -> Vec<String> {
        let count = self.periods("missed") as usize;
        wait_for("their explanations", || {
            let lines = Vec::from_iter(self.log().lines().filter(|line| line.contains("Z missed in")).take(count).map(str::to_owned));
            if lines.len() == count { Ok(lines) } else { Err(self.log()) }
        })
    }

    pub(crate) fn periods(&self, answer: &str) -> f64 {
        self.exports(&format!("periods_total{{answer=\"{answer}\"}}"), |_| true)
    }

    /// Waits for a further line with all these parts.
    pub(crate) fn logs(&mut self, parts: &[&str]) {
        self.read += 1 + wait_for(&format!("{parts:?}"), || {
            let log = self.log();
            assert_eq!(self.process.0.try_wait().expect("a child"), None, "{log}");
            log.lines().skip(self.read).position(|line| parts.iter().all(|part| line.contains(part))).ok_or(log)
        });
    }

    fn metrics(&self) -> String {
        http(self.address, "GET /metrics HTTP/1.1").1
    }

    pub(crate) fn exports(&self, series: &str, holds: impl Fn(f64) -> bool) -> f64 {
        wait_for(series, || {
            let metrics = self.metrics();
            let value = metrics.lines().find_map(|line| line.strip_prefix("coreline_watch_")?.strip_prefix(series)?.trim().parse().ok());
            value.filter(|value| holds(*value)).ok_or_else(|| metrics + &self.log())
        })
    }
}

#[test]
fn it_names_a_stopped_node_outlives_the_cluster_and_follows_a_new_node() {
    let Some(coreline) = beside::coreline() else { return };
    let mut cluster = Cluster::with_real_timeouts(&coreline);
    cluster.shards = vec![1; 4];
    cluster.found(3);
    let mut watcher = Watcher::start(&cluster.address(0));
    watcher.logs(&["met in"]);

    // It is the only one that the watcher was told of.
    let (id, began) = (cluster.id(0), Instant::now());
    cluster.signal(0, Signal::SIGSTOP);
    watcher.logs(&[&format!("node {id} is down")]);
    speed::judge("watch names a stopped node", vec![began.elapsed()], Duration::from_secs(10));
    watcher.exports(&format!("node_up{{node=\"{id}\"}}"), |up| up == 0.0);
    cluster.signal(0, Signal::SIGCONT);
    watcher.logs(&[&format!("node {id} is up again")]);

    cluster.kill(&[0, 1, 2]);
    watcher.logs(&["missed in", "cause node_down", "were not acknowledged"]);
    watcher.exports(r#"availability_ratio{window="5m"}"#, |share| share < 1.0);
    watcher.exports(r#"burn_rate{term="p50(e2e) < 4 s",window="5m"}"#, |rate| rate > 0.0);
    (0..3).for_each(|node| cluster.spawn(node));
    watcher.logs(&["met in"]);

    let new = cluster.add();
    cluster.set_join(new, &[0, 1, 2]);
    cluster.spawn(new);
    watcher.exports(&format!("latency_seconds_count{{node=\"{}\",path=\"e2e\"}}", cluster.id(new)), |records| records > 0.0);
    watcher.exports("lost_records_total", |lost| lost == 0.0);
    let topics: serde_json::Value = serde_json::from_str(&cluster.coreline(&["topic", "list", "--json"])).expect("JSON");
    assert!(topics.as_array().is_some_and(|all| all.len() == 1) && topics.to_string().contains("coreline-bench-watch"), "{topics}");
    if machine::has("promtool") {
        cli::run("promtool", "", &["check", "metrics"], watcher.metrics()).ok();
    }
    watcher.process.signal(Signal::SIGTERM);
    assert!(watcher.process.wait(PATIENCE).expect("it ends").is_some_and(|status| status.success()));
}

#[test]
fn it_tells_a_deleted_topic_from_a_cluster_that_has_come_back_empty() {
    let Some(coreline) = beside::coreline() else { return };
    let mut cluster = Cluster::start(&coreline, 2);
    let mut watcher = Watcher::start(&cluster.address(0));
    watcher.logs(&["met in"]);
    cluster.coreline(&["topic", "delete", TOPIC]);
    watcher.logs(&["was deleted"]);
    assert_eq!(watcher.exports("lost_records_total", |_| true), 0.0);
    cluster.wait_for("records in the new topic", |cluster| cluster.try_coreline(0, &["consume", TOPIC, "-o", "start", "-n", "60"], ""));
    cluster.kill(&[0, 1]);
    (0..2).for_each(|node| cluster.wipe(node));
    (0..2).for_each(|node| cluster.spawn(node));
    watcher.logs(&["acknowledged records: the cluster has come back empty"]);
    watcher.exports("lost_records_total", |lost| lost > 0.0);
}

#[test]
fn a_refused_login_and_a_missing_one_are_not_a_node_that_is_down() {
    let Some(site) =
        Site::start(&[("new", "another password")], "--set listeners=SASL_PLAINTEXT://127.0.0.1:0 --set connections.max.reauth.ms=2000")
    else {
        return;
    };
    let address = site.broker.addr.to_string();
    Watcher::start(&address).logs(&["without a login", "-F"]);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let login = "security.protocol=sasl_plaintext\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=load\nsasl.password=long enough\n";
    std::fs::write(&file, login).expect("its text");
    let mut watcher = Watcher::with(&address, "p50(e2e) < 4s", &format!("--period 2 -F {}", file.path().display()));
    watcher.logs(&["writing to"]);
    site.coreline("user password load --password-file new --local data");
    watcher.logs(&["cannot use node 1, cause login", "SASL_AUTHENTICATION_FAILED"]);
    watcher.exports(r#"obstacle{cause="login",node="1"}"#, |is| is == 1.0);
    watcher.exports(r#"node_up{node="1"}"#, |up| up == 1.0);
    assert!(!watcher.log().contains("linger.ms"), "{}", watcher.log());
}

#[test]
fn it_finds_a_lost_record_on_a_server_that_is_not_coreline() {
    let _turn = turn::shared();
    let fake = Fake::start(Fault::Lose(3));
    fake.add_topic(TOPIC, 1);
    let mut watcher = Watcher::start(&fake.address());
    watcher.logs(&["lost ", "acknowledged records in partition 0"]);
    watcher.exports("lost_records_total", |lost| lost > 0.0);
    watcher.logs(&["missed in"]);
    watcher.logs(&["met in"]);
}

#[test]
fn what_it_cannot_watch_is_refused() {
    let fake = Fake::start(Fault::None).address();
    for (line, wanted) in [
        ("p99(e2e)<5ms --topic orders", "it writes to no other topic"),
        ("p99.9(e2e)<5ms --rate 20", "needs 167 records/s"),
        ("throughput>5/s", "does not judge throughput"),
        ("p99(e2e)<5ms --set producers.acks=0", "needs acknowledgements"),
        ("p99(e2e)<5ms --set topic.existing=orders", "watch takes only"),
    ] {
        let mut command = Command::new(BENCH);
        let out = process::run(command.args(["watch", "-b", &fake, "--objective"]).args(line.split(' ')), PATIENCE).expect("it ends");
        assert!(out.status.code() == Some(2) && String::from_utf8_lossy(&out.stderr).contains(wanted), "{line}: {out:?}");
    }
}
