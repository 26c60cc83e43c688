//! Trials of the ways in which nodes that are meant to be one cluster could end up apart.

use std::fs;

use coreline_testkit::nodes::Cluster;

use crate::CORELINE;
use crate::catch_up::catch_up;
use crate::signs::{run, wait_for_problem};

/// Three nodes that have each run alone; the first `used` have a record. They are stopped, and have the same `--join`.
fn after_running_alone(used: usize) -> Cluster {
    let mut cluster = Cluster::empty(CORELINE);
    let all = [(); 3].map(|()| cluster.add());
    all.into_iter().for_each(|node| cluster.spawn(node));
    for node in all {
        cluster.id(node);
        if node < used {
            run(&cluster, node, &format!("produce t --create -v of-{node}")).unwrap();
        }
        if node == 2 {
            cluster.kill(&[node])
        } else {
            _ = cluster.stop(node)
        }
        cluster.set_join(node, &[2, 1, 0]);
    }
    cluster
}

#[test]
fn nodes_that_ran_alone_and_hold_nothing_found_one_cluster() {
    let mut cluster = after_running_alone(0);
    for node in 0..3 {
        cluster.arguments = vec!["--node-id".into(), (node + 5).to_string()];
        cluster.spawn(node);
    }
    cluster.wait_until_whole();
    assert_eq!([0, 1, 2].map(|node| cluster.id(node)), [5, 6, 7]);
}

#[test]
fn of_two_nodes_with_records_the_second_is_refused_and_keeps_them() {
    let mut cluster = after_running_alone(2);
    [2, 0].into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_until_whole();
    cluster.spawn(1);
    cluster.wait_for_failure(1, "two clusters cannot be merged");
    // It can still run alone, and as a cluster of its own, which the others then report.
    for join in [&[][..], &[1]] {
        cluster.set_join(1, join);
        cluster.spawn(1);
        assert_eq!(cluster.wait_for("its record", |cluster| run(cluster, 1, "consume t -e")), "of-1\n");
        if !join.is_empty() {
            wait_for_problem(&mut cluster, 0, "of cluster.join belongs to another cluster");
        }
        cluster.stop(1);
    }
    assert_eq!(run(&cluster, 2, "consume t -e").unwrap(), "of-0\n");
}

#[test]
fn the_files_of_a_kafka_cluster_give_one_cluster_also_when_printed() {
    let mut cluster = Cluster::empty(CORELINE);
    let mut voters = [(); 3].map(|()| cluster.add()).map(|node| format!("{node}@{}", cluster.address_for_nodes(node)));
    for node in 0..3 {
        let [kafkas, printed] = ["properties", "toml"].map(|kind| cluster.data_dir(node).with_extension(kind).display().to_string());
        voters.rotate_left(1);
        fs::write(&kafkas, format!("process.roles=broker,controller\nnode.id={node}\ncontroller.quorum.voters={}\n", voters.join(",")))
            .unwrap();
        fs::write(&printed, cluster.try_coreline(node, &["config", "--config", &kafkas], "").unwrap()).unwrap();
        cluster.arguments = vec!["--config".into(), if node == 0 { printed } else { kafkas }];
        cluster.spawn(node);
    }
    cluster.wait_until_whole();
    run(&cluster, 0, "topic create t").unwrap();
    catch_up(&cluster);
    assert_eq!(run(&cluster, 0, "config get topic t min.insync.replicas").unwrap(), "2\n");
}

#[test]
fn a_cluster_wide_setting_follows_the_files_once_they_agree() {
    let mut cluster = Cluster::empty(CORELINE);
    cluster.arguments = vec!["--set=log.durability.class=replicated".into()];
    cluster.found(2);
    run(&cluster, 0, "topic create t").unwrap();
    cluster.arguments = vec!["--set=log.durability.class=durable".into()];
    for (node, class) in [(0, "replicated\n"), (1, "durable\n")] {
        cluster.stop(node);
        cluster.spawn(node);
        cluster.wait_until_whole();
        cluster.wait_for("the class and its note", |cluster| {
            let (shown, health) = (run(cluster, 1, "config get topic t durability.class")?, run(cluster, 1, "cluster health")?);
            let is_named = health.contains("log.durability.class stays 'replicated' until the files of all nodes agree");
            if shown == class && is_named == (node == 0) { Ok(()) } else { Err(shown + &health) }
        });
    }
}
