//! A leader is killed under load, once in each I/O mode.

use coreline_testkit::machine::skipped;
use coreline_testkit::nodes::Cluster;
use coreline_testkit::traffic::{TOPIC, Traffic};
use serde_json::Value;

use crate::CORELINE;

#[test]
fn a_killed_leader_loses_nothing_with_io_uring() {
    // With `uring`, a node would not start where the kernel refuses it.
    if fail_over("auto")["uring"].as_array().is_none_or(|nodes| nodes.len() < 3) {
        skipped("this machine refuses io_uring, so the nodes have used epoll");
    }
}

#[test]
fn a_killed_leader_loses_nothing_with_epoll() {
    let modes = fail_over("epoll");
    assert_eq!(modes["epoll"].as_array().map(Vec::len), Some(3), "{modes}");
}

/// Returns the nodes in each mode, as health reports them.
fn fail_over(mode: &str) -> Value {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments = vec!["--set".to_owned(), format!("runtime.io={mode}")];
    cluster.found(3);
    let mut traffic = Traffic::start(&mut cluster);
    let leader = cluster.leader(TOPIC, 0);
    cluster.kill(&[leader]);
    traffic.wait_for_progress(&mut cluster);
    cluster.spawn(leader);
    cluster.wait_until_whole();
    traffic.finish(&mut cluster);
    cluster.wait_for("the mode of each node", |cluster| {
        // Health may fail for a reason of the host, such as a full disk, and still has the modes.
        let said = coreline_testkit::cli::run(CORELINE, cluster.address(leader), &["cluster", "health", "--json"], "").out;
        let modes = serde_json::from_str::<Value>(&said).map_err(|error| format!("{error}: {said}"))?["io"].take();
        let nodes: usize = ["uring", "epoll"].iter().filter_map(|mode| modes[mode].as_array()).map(Vec::len).sum();
        if nodes == 3 { Ok(modes) } else { Err(said) }
    })
}
