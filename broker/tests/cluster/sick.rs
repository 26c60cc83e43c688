//! Trials of nodes that are sick and alive: a thread that stops, and the operator's way around such a node.

use std::fs;
use std::io::Read;
use std::net::TcpStream;
use std::time::Duration;

use coreline_testkit::client::Network;
use coreline_testkit::machine::skipped;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::{PATIENCE, http, kafka};
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::times::judge;
use coreline_testkit::traffic::{PARTITIONS, TOPIC, Traffic};

/// One thread of a node, stopped as by a blocking call until this is dropped.
struct Stuck(libc::pid_t);

#[allow(unsafe_code)]
impl Stuck {
    /// `None` if this user may not trace the node.
    fn shard(cluster: &Cluster, node: usize, shard: u16) -> Option<Stuck> {
        let threads = fs::read_dir(format!("/proc/{}/task", cluster.pid(node))).unwrap().flatten();
        let named =
            threads.filter(|thread| fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == format!("shard-{shard}\n")));
        // Threads that a shard starts may inherit its name.
        let thread: libc::pid_t = named.map(|thread| thread.file_name().to_str().unwrap().parse().unwrap()).min().unwrap();
        // SAFETY: these calls take no memory of this process.
        let is_stopped = unsafe {
            libc::ptrace(libc::PTRACE_SEIZE, thread, 0, 0) == 0
                && libc::ptrace(libc::PTRACE_INTERRUPT, thread, 0, 0) == 0
                && libc::waitpid(thread, std::ptr::null_mut(), libc::__WALL) == thread
        };
        is_stopped.then_some(Stuck(thread))
    }
}

#[allow(unsafe_code)]
impl Drop for Stuck {
    fn drop(&mut self) {
        // SAFETY: the call takes no memory of this process.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.0, 0, 0) };
    }
}

fn page(cluster: &Cluster, node: usize, path: &str) -> (u16, String) {
    http(cluster.admin_address(node).parse().unwrap(), &format!("GET {path} HTTP/1.1"))
}

fn has(text: Result<String, String>, words: &str) -> Result<(), String> {
    let (Ok(text) | Err(text)) = text;
    if text.contains(words) { Ok(()) } else { Err(text) }
}

#[test]
#[ignore = "long: the simulation has its twin, `a_node_with_a_stuck_shard_withdraws`"]
fn a_node_with_a_stuck_shard_hangs_up_gives_way_and_returns() {
    if kafka::is_target() || std::thread::available_parallelism().is_ok_and(|cores| cores.get() < 2) {
        return skipped("it needs a Coreline node with two shards");
    }
    let mut cluster = Cluster::with_real_timeouts(CORELINE);
    cluster.shards = vec![2; 3];
    cluster.found(3);
    let mut traffic = Traffic::start(&mut cluster);
    for (shard, words) in [(1, "its shard 1 got stuck"), (0, "does not answer, although its host does")] {
        let sick = cluster.controller();
        let mut idle = TcpStream::connect(cluster.address(sick)).unwrap();
        let Some(stuck) = Stuck::shard(&cluster, sick, shard) else { return skipped("this machine allows no ptrace") };
        let since = cluster.sockets.now();
        idle.set_read_timeout(Some(PATIENCE)).unwrap();
        assert!(idle.read(&mut [0]).map_or_else(|error| error.kind() == std::io::ErrorKind::ConnectionReset, |bytes| bytes == 0));
        let resumed = cluster.sockets.now() - since;
        let now = cluster.sockets.now();
        judge("writes again beside a stuck shard", vec![resumed + traffic.wait_for_writes(&mut cluster, now)], Duration::from_secs(5));
        let witness = (sick + 1) % 3;
        cluster.wait_for("the cause in health", |cluster| has(cluster.try_coreline(witness, &["cluster", "health"], ""), words));
        if shard == 1 {
            let (status, why) = page(&cluster, sick, "/ready");
            assert!(status == 503 && why.contains("shard 1 has had no turn"), "{why}");
            assert!(!page(&cluster, sick, "/metrics/node").1.contains("coreline_shard_stuck_seconds 0\n"));
        }
        drop(stuck);
        cluster.wait_until_whole();
    }
    traffic.finish(&mut cluster);
}

#[test]
fn a_drain_with_now_takes_everything_from_a_node_that_cannot_help() {
    if kafka::is_target() {
        return;
    }
    let mut cluster = Cluster::empty(CORELINE);
    // So that only the operator acts.
    cluster.arguments.extend(["--set", "broker.session.timeout.ms=600000", "--set", "replica.lag.time.max.ms=600000"].map(String::from));
    cluster.found(3);
    cluster.coreline(&["topic", "create", TOPIC, "-p", &PARTITIONS.to_string()]);
    let witness = cluster.controller();
    let (sick, peer) = ((witness + 1) % 3, cluster.id((witness + 2) % 3));
    let id = cluster.id(sick).to_string();
    for metric in ["full_packets_pass{peer=\"PEER\"} 1", "round_trip_seconds{peer=\"PEER\"} ", "clock_offset_seconds{peer=\"PEER\"} "] {
        let line = format!("coreline_peer_{}", metric.replace("PEER", &peer.to_string()));
        cluster.wait_for("the metrics of a link", |cluster| has(Ok(page(cluster, sick, "/metrics/node").1), &line));
    }
    cluster.signal(sick, Signal::SIGSTOP);
    let said = cluster.try_coreline(witness, &["cluster", "drain", &id, "--now"], "").unwrap();
    assert!(said.contains("drained, safe to stop"), "{said}");
    for partition in 0..PARTITIONS {
        cluster.try_coreline(witness, &["produce", TOPIC, "-p", &partition.to_string()], "a record\n").unwrap();
    }
    cluster.signal(sick, Signal::SIGCONT);
    cluster.wait_for("its note in health", |cluster| has(cluster.try_coreline(witness, &["cluster", "health"], ""), "drained with --now"));
    cluster.coreline(&["cluster", "resume", &id]);
    cluster.wait_until_whole();
}
