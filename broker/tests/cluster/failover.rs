//! Trials in which nodes are killed, paused and restarted under load.

use std::time::Duration;

use coreline_testkit::client::Network;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::{speed, turn};
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::times::{judge, rounds};
use coreline_testkit::traffic::{PARTITIONS, TOPIC, Traffic};

/// Kills nodes and starts them again. Returns the time until all partitions accepted writes; with a majority left, before the restart.
fn kill_and_restart(cluster: &mut Cluster, traffic: &mut Traffic, nodes: &[usize]) -> Duration {
    let killed = cluster.sockets.now();
    cluster.kill(nodes);
    let since = cluster.sockets.now();
    if nodes.len() == 1 {
        traffic.wait_for_progress(cluster);
    }
    nodes.iter().for_each(|node| cluster.spawn(*node));
    let waited = traffic.wait_for_writes(cluster, since) + (since - killed);
    cluster.wait_until_whole();
    waited
}

/// A node that leads a partition of the topic and is not the controller.
pub(crate) fn plain_leader(cluster: &mut Cluster) -> usize {
    // It fails while a preferred replica is out of sync, as it is after its node has stood still.
    cluster.wait_for("the preferred leaders", |cluster| cluster.try_coreline(cluster.running()[0], &["cluster", "elect"], ""));
    let controller = cluster.controller();
    let first = cluster.rng.below(PARTITIONS as u64) as i32;
    let mut leaders = (0..PARTITIONS).map(|partition| cluster.leader(TOPIC, (first + partition) % PARTITIONS));
    leaders.find(|leader| *leader != controller).expect("the preferred leaders are on all nodes")
}

/// A paused leader or controller is replaced, and returns.
fn pause_and_continue(cluster: &mut Cluster, traffic: &mut Traffic) {
    let (mut writes, mut whole) = (Vec::new(), Vec::new());
    for round in 0..rounds(2) {
        let node = if round % 2 == 0 { plain_leader(cluster) } else { cluster.controller() };
        cluster.signal(node, Signal::SIGSTOP);
        let since = cluster.sockets.now();
        // The signal takes a moment, and a write may pass before it.
        writes.push(traffic.wait_for_writes(cluster, since + Duration::from_millis(100)) + Duration::from_millis(100));
        traffic.wait_for_progress(cluster);
        cluster.signal(node, Signal::SIGCONT);
        let since = cluster.sockets.now();
        cluster.wait_until_whole();
        whole.push(cluster.sockets.now() - since);
    }
    judge("writes again after SIGSTOP", writes, Duration::from_secs(6));
    judge("whole again after SIGCONT", whole, Duration::from_secs(10));
}

#[test]
fn paused_and_killed_leaders_and_controllers_lose_nothing() {
    let mut cluster = Cluster::with_real_timeouts(CORELINE);
    cluster.found(3);
    let mut traffic = Traffic::start(&mut cluster);
    pause_and_continue(&mut cluster, &mut traffic);
    let mut times = |rounds, choose: fn(&mut Cluster) -> Vec<usize>| -> Vec<Duration> {
        let round = |_| {
            let nodes = choose(&mut cluster);
            kill_and_restart(&mut cluster, &mut traffic, &nodes)
        };
        (0..rounds).map(round).collect()
    };
    judge("writes again after kill -9 of a leader", times(rounds(1), |cluster| vec![plain_leader(cluster)]), Duration::from_secs(1));
    judge("writes again after kill -9 of the controller", times(rounds(1), |cluster| vec![cluster.controller()]), Duration::from_secs(2));
    judge("writes again after kill -9 and start of all", times(rounds(1), |cluster| cluster.running()), Duration::from_secs(5));
    traffic.finish(&mut cluster);
}

#[test]
fn a_rolling_restart_causes_no_error_and_no_rebalance() {
    let _turn = speed::is_judged().then(turn::alone);
    let mut cluster = Cluster::start(CORELINE, 3);
    let mut traffic = Traffic::start(&mut cluster);
    cluster.wait_for("two stable members in each group", |cluster| {
        let groups: serde_json::Value =
            serde_json::from_str(&cluster.coreline(&["group", "describe", "classic", "consumer", "--json"])).unwrap();
        let is_stable = |group: &serde_json::Value| group["state"] == "Stable" && group["members"] == 2;
        if groups.as_array().unwrap().iter().filter(|group| is_stable(group)).count() == 2 { Ok(()) } else { Err(groups.to_string()) }
    });
    traffic.wait_for_progress(&mut cluster);
    let generations = traffic.generations();
    let (mut stops, mut pauses) = (Vec::new(), Vec::new());
    for node in (0..rounds(1)).flat_map(|_| 0..3) {
        let since = cluster.sockets.now();
        stops.push(cluster.stop(node));
        cluster.spawn(node);
        cluster.wait_until_whole();
        traffic.wait_for_progress(&mut cluster);
        pauses.push(traffic.longest_pause(since));
    }
    judge("controlled stop", stops, Duration::from_secs(1));
    judge("longest pause of a producer during a restart", pauses, Duration::from_millis(500));
    assert_eq!(traffic.generations(), generations, "a group has rebalanced");
    traffic.finish(&mut cluster);
}
