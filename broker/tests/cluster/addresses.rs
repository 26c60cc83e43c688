//! Trials of a lost disk together with addresses that change hands, in clusters that choose their node ids.

use std::collections::BTreeSet;

use coreline_testkit::client::Client;
use coreline_testkit::nodes::Cluster;
use futures_lite::future::block_on;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::CORELINE;
use crate::catch_up::catch_up;

const RECORDS: &str = "1\n2\n3\n";
const RESTARTS_MAX: usize = 20;

/// Creates a topic with one partition on these nodes, of which the first leads, and writes the records to it.
fn fill(cluster: &mut Cluster, topic: &str, nodes: &[usize]) {
    let ids: Vec<String> = nodes.iter().map(|node| cluster.id(*node).to_string()).collect();
    cluster.coreline(&["topic", "create", topic, "-p", "1", "-r", &nodes.len().to_string(), "-c", "min.insync.replicas=2"]);
    catch_up(cluster);
    cluster.coreline(&["cluster", "move", &format!("{topic}:0"), "--to", &ids.join(","), "--wait"]);
    cluster.wait_until_whole();
    // A follower that stops at once may not have learned that the records are committed, and cannot commit them alone.
    let preferred = cluster.id(nodes[0]);
    cluster.wait_for("the preferred leader", |cluster| {
        cluster.try_coreline(0, &["cluster", "elect"], "")?;
        let topics: Value = serde_json::from_str(&cluster.try_coreline(0, &["topic", "describe", topic, "--json"], "")?).unwrap();
        if topics[0]["partitions"][0]["leader"] == preferred { Ok(()) } else { Err(topics.to_string()) }
    });
    cluster.try_coreline(0, &["produce", topic], RECORDS).unwrap();
}

fn wait_for_records(cluster: &mut Cluster, topic: &str) {
    cluster.wait_for("all records", |cluster| {
        let read = cluster.try_coreline(cluster.running()[0], &["consume", topic, "-e", "--timeout", "2s"], "")?;
        if read == RECORDS { Ok(()) } else { Err(read) }
    });
}

#[test]
#[ignore = "long: the simulation has its twin, `an_empty_node_replaces_the_lost_one`"]
fn after_a_stop_of_all_nodes_the_empty_one_replaces_the_lost_one_whatever_address_it_has() {
    let mut cluster = Cluster::start(CORELINE, 3);
    fill(&mut cluster, "single", &[2]);
    fill(&mut cluster, "triple", &[0, 1, 2]);
    let ids = [0, 1, 2].map(|node| cluster.id(node));
    for (order, other) in [([1, 0, 2], 2), ([2, 0, 1], 0), ([0, 1, 2], 2)] {
        (0..3).for_each(|node| cluster.signal(node, Signal::SIGTERM));
        (0..3).for_each(|node| cluster.wait_for_exit(node));
        cluster.wipe(1);
        cluster.swap_addresses(1, other);
        order.into_iter().for_each(|node| cluster.spawn(node));
        cluster.wait_until_whole();
        assert_eq!([0, 1, 2].map(|node| cluster.id(node)), ids, "{order:?}");
        wait_for_records(&mut cluster, "single");
        wait_for_records(&mut cluster, "triple");
    }
}

/// Starts an empty node at the addresses of a stopped one, which gets new ones. Returns it once it has that node's id.
fn take_address(cluster: &mut Cluster, stopped: usize, id: i32) -> usize {
    let empty = cluster.add();
    cluster.set_join(empty, &[0, 1, 2]);
    cluster.swap_addresses(stopped, empty);
    cluster.spawn(empty);
    assert_eq!(cluster.id(empty), id);
    empty
}

/// Waits until three registered nodes vote, and a topic has three replicas in sync.
fn wait_for_three_of_each(cluster: &mut Cluster) {
    cluster.wait_for("three votes and replicas", |cluster| {
        let mut client = Client::new(&cluster.sockets);
        let quorum = block_on(client.quorum(&cluster.address(0))).map_err(|failed| format!("{failed:?}"))?;
        let voters: BTreeSet<i32> = quorum.current_voters.iter().map(|voter| *voter.replica_id).filter(|id| *id >= 0).collect();
        let metadata = block_on(client.metadata(&cluster.address(0))).map_err(|failed| format!("{failed:?}"))?;
        let is_in_sync = metadata.topics.iter().any(|topic| topic.partitions[0].isr_nodes.len() == 3);
        if voters.len() == 3 && quorum.observers.is_empty() && is_in_sync { Ok(()) } else { Err(format!("{quorum:?}")) }
    });
}

fn returns_while_the_third_node_is_gone(successor_leads: bool) {
    let mut cluster = Cluster::start(CORELINE, 3);
    fill(&mut cluster, "triple", &[0, 1, 2]);
    fill(&mut cluster, "single", &[2]);
    let ids = [0, 1, 2].map(|node| cluster.id(node));
    cluster.stop(2);
    let empty = take_address(&mut cluster, 2, ids[2]);
    wait_for_three_of_each(&mut cluster);
    // A controller that stops hands over to the voter with the highest id, if that has all entries.
    for _ in 0..RESTARTS_MAX {
        let controller = cluster.controller();
        if (controller == empty) == successor_leads {
            break;
        }
        cluster.stop(controller);
        cluster.spawn(controller);
        cluster.id(controller);
        wait_for_three_of_each(&mut cluster);
    }
    assert_eq!(cluster.controller() == empty, successor_leads);

    cluster.kill(&[1]);
    cluster.wipe(1);
    cluster.spawn(2);
    cluster.wait_for_failure(empty, "another process has registered");
    wait_for_records(&mut cluster, "single");
    cluster.wait_for("a majority", |cluster| cluster.try_coreline(0, &["topic", "create", "later", "-r", "2", "--if-not-exists"], ""));

    cluster.spawn(1);
    cluster.wait_until_whole();
    assert_eq!([0, 1, 2].map(|node| cluster.id(node)), ids);
    wait_for_records(&mut cluster, "triple");
}

#[test]
fn the_only_copy_returns_although_the_majority_needs_its_successor() {
    returns_while_the_third_node_is_gone(false);
}

#[test]
#[ignore = "long: a further round of the return of the only copy"]
fn the_only_copy_returns_although_its_successor_is_the_controller() {
    returns_while_the_third_node_is_gone(true);
}

#[test]
#[ignore = "long: a further round of the return of the only copy"]
fn one_of_two_replicas_returns_and_leads_although_the_other_has_led_last_and_is_gone() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let [intact, lost] = [(); 2].map(|()| {
        let node = cluster.add();
        cluster.set_join(node, &[0, 1, 2]);
        cluster.spawn(node);
        node
    });
    cluster.wait_until_whole();
    fill(&mut cluster, "pair", &[intact, lost]);
    let id = cluster.id(intact);
    cluster.stop(intact);
    cluster.kill(&[lost]);
    let empty = take_address(&mut cluster, intact, id);
    cluster.spawn(intact);
    cluster.wait_for_failure(empty, "another process has registered");
    wait_for_records(&mut cluster, "pair");
}

#[test]
fn a_node_is_drained_and_resumed_through_its_operator_socket() {
    let mut cluster = Cluster::start(CORELINE, 3);
    fill(&mut cluster, "triple", &[1, 0, 2]);
    let number = cluster.id(1);
    let (id, dir) = (number.to_string(), cluster.data_dir(1).display().to_string());
    assert!(cluster.coreline(&["cluster", "drain", &id, "--local", &dir, "--timeout", "5m"]).contains("safe to stop"));
    cluster.wait_for("another leader", |cluster| {
        let topics: Value = serde_json::from_str(&cluster.try_coreline(0, &["topic", "describe", "triple", "--json"], "")?).unwrap();
        if topics[0]["partitions"][0]["leader"] == number { Err(topics.to_string()) } else { Ok(()) }
    });
    assert!(cluster.coreline(&["cluster", "resume", &id, "--local", &dir]).contains("resumed"));
}
