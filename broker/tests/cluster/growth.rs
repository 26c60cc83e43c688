//! Trials in which a cluster is founded, gets more nodes, and replaces a disk, all under load.

use std::collections::BTreeSet;

use coreline_testkit::client::{Client, OFFSETS_TOPIC};
use coreline_testkit::nodes::Cluster;
use futures_lite::future::block_on;

use crate::CORELINE;
use coreline_testkit::traffic::{PARTITIONS, TOPIC, Traffic};

/// The replicas of each partition of a topic.
fn replicas(cluster: &Cluster, topic: &str) -> Result<Vec<Vec<i32>>, String> {
    let asked = block_on(Client::new(&cluster.sockets).metadata(&cluster.address(cluster.running()[0])));
    let metadata = asked.map_err(|failed| format!("{failed:?}"))?;
    let topics = metadata.topics.iter().filter(|found| found.name.as_ref().is_some_and(|name| name.as_str() == topic));
    Ok(topics.flat_map(|topic| &topic.partitions).map(|partition| partition.replica_nodes.iter().map(|id| **id).collect()).collect())
}

fn wait_for_three_replicas(cluster: &mut Cluster, topic: &str) {
    cluster.wait_for("three replicas", |cluster| {
        let replicas = replicas(cluster, topic)?;
        if !replicas.is_empty() && replicas.iter().all(|ids| ids.len() == 3) { Ok(()) } else { Err(format!("{topic}: {replicas:?}")) }
    });
}

/// Drains the other nodes, so that this one leads every partition and the final check reads its copies.
fn lead_all(cluster: &mut Cluster, node: usize) {
    for other in cluster.running().into_iter().filter(|other| *other != node) {
        let id = cluster.id(other).to_string();
        cluster.coreline(&["cluster", "drain", &id]);
    }
    for partition in 0..PARTITIONS {
        let mut client = Client::new(&cluster.sockets);
        cluster.wait_for("the leaders to move", |cluster| {
            let _ = block_on(client.metadata(&cluster.address(node)));
            let leader = client.leader(TOPIC, partition);
            if leader.as_ref().is_ok_and(|(address, _)| *address == cluster.address(node)) { Ok(()) } else { Err(format!("{leader:?}")) }
        });
    }
}

#[test]
#[ignore = "long: the simulation has its twin, `a_new_node_gets_its_share`, and a single node grows in a real run"]
fn three_nodes_found_a_cluster_a_fourth_joins_and_a_wiped_one_is_refilled() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let mut traffic = Traffic::start(&mut cluster);
    wait_for_three_replicas(&mut cluster, TOPIC);
    wait_for_three_replicas(&mut cluster, OFFSETS_TOPIC);

    let fourth = cluster.add();
    cluster.set_join(fourth, &[0, 1]);
    cluster.spawn(fourth);
    cluster.wait_until_whole();
    cluster.try_coreline(fourth, &["topic", "create", "wide", "-p", "8"], "").unwrap();
    let ids: BTreeSet<i32> = (0..4).map(|node| cluster.id(node)).collect();
    cluster.wait_for("replicas on all four nodes", |cluster| {
        let used: BTreeSet<i32> = replicas(cluster, "wide")?.into_iter().flatten().collect();
        if used.len() == 4 && used == ids { Ok(()) } else { Err(format!("{used:?} of {ids:?}")) }
    });

    // Also the first of the `--join` list must not found a second cluster.
    let wiped = cluster.rng.below(3) as usize;
    let id = cluster.id(wiped);
    cluster.kill(&[wiped]);
    cluster.wipe(wiped);
    traffic.wait_for_progress(&mut cluster);
    cluster.spawn(wiped);
    cluster.wait_until_whole();
    assert_eq!(cluster.id(wiped), id, "the new disk takes over the number");
    lead_all(&mut cluster, wiped);
    traffic.wait_for_progress(&mut cluster);
    traffic.finish(&mut cluster);
}

#[test]
fn a_single_node_grows_with_its_data() {
    let mut cluster = Cluster::empty(CORELINE);
    let first = cluster.add();
    cluster.spawn(first);
    cluster.wait_until_whole();
    let mut traffic = Traffic::start(&mut cluster);

    cluster.stop(first);
    let all = [first, cluster.add(), cluster.add()];
    for node in all {
        cluster.set_join(node, &all);
        cluster.spawn(node);
    }
    cluster.wait_until_whole();
    assert_eq!(cluster.id(first), 1);
    wait_for_three_replicas(&mut cluster, OFFSETS_TOPIC);
    cluster.coreline(&["topic", "replicas", "--all", "3"]);
    wait_for_three_replicas(&mut cluster, TOPIC);
    cluster.wait_until_whole();

    cluster.kill(&[first]);
    traffic.wait_for_progress(&mut cluster);
    traffic.finish(&mut cluster);
}
