//! A trial of a cluster in which some nodes use io_uring and others the fallback.

use coreline_testkit::nodes::Cluster;
use serde_json::Value;

use crate::CORELINE;
use crate::times::rounds;
use coreline_testkit::traffic::Traffic;

#[test]
#[ignore = "long: further rounds of the failovers of `smoke`"]
fn nodes_that_are_killed_and_return_in_the_other_mode_lose_nothing() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let mut traffic = Traffic::start(&mut cluster);
    let usual = cluster.arguments.clone();
    let changes = [(0, "epoll"), (1, "epoll"), (0, "auto")];
    for (node, setting) in (0..rounds(1)).flat_map(|_| changes) {
        cluster.kill(&[node]);
        traffic.wait_for_progress(&mut cluster);
        cluster.arguments = [&usual[..], &["--set".to_owned(), format!("runtime.io={setting}")]].concat();
        cluster.spawn(node);
        cluster.wait_until_whole();
        traffic.wait_for_progress(&mut cluster);
    }
    let id = cluster.id(1);
    cluster.wait_for("the mode of each node", |cluster| {
        let health: Value = serde_json::from_str(&cluster.try_coreline(0, &["cluster", "health", "--json"], "")?).unwrap();
        let nodes = |mode: &str| health["io"][mode].as_array().cloned().unwrap_or_default();
        let is_whole = nodes("epoll").contains(&id.into()) && nodes("epoll").len() + nodes("uring").len() == 3;
        if is_whole { Ok(()) } else { Err(health.to_string()) }
    });
    traffic.finish(&mut cluster);
}
