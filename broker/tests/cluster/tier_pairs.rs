//! Trials of tiered storage together with other features: disks, shards, changed topics, and nodes that restart or come back empty.

use std::fs;
use std::path::Path;

use coreline_testkit::client::{Client, text};
use futures_lite::future::block_on;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};

use crate::backup::attempt;
use crate::tier_store::Store;
use crate::tier_trial::{BATCH, EARLIEST, EARLIEST_LOCAL, RESPONSE, Trial, report_of, wait_for_trouble};

/// Topic `t` has all records below `end`, and knows the producer of its last batch.
#[track_caller]
fn check(trial: &mut Trial, end: i64) {
    assert_eq!(trial.offset("t", EARLIEST), 0);
    trial.write("t", end - BATCH, trial.old_ms);
    trial.read("t", 0..end);
}

#[test]
fn a_tier_outlives_changes_of_disks_and_shards_and_ends_with_its_topic() {
    let mut trial = Trial::start(Store::directory, 1);
    trial.create("t", "");
    trial.write_packs("t", 0..200);

    let second = trial.cluster.data_dir(0).with_extension("second");
    trial.cluster.stop(0);
    trial.cluster.arguments.push(format!("--data-dir={}", second.display()));
    trial.cluster.shards = vec![1];
    trial.spawn(0);
    move_to_disk(&mut trial, &second);
    check(&mut trial, 200);
    trial.write_packs("t", 200..300);

    // Records that an outage has left on the disk are uploaded from a full one.
    let store = trial.store.address.url.clone();
    trial.cluster.expect_errors(&["the directory does not exist", "low disk space"]);
    fs::rename(&store, format!("{store}.away")).unwrap();
    wait_for_trouble(&mut trial.cluster, "the directory does not exist");
    trial.write("t", 300, trial.old_ms);
    trial.cluster.stop(0);
    fs::rename(format!("{store}.away"), &store).unwrap();
    trial.cluster.arguments.push(format!("--set=log.dir.free.min.bytes={}", 1_u64 << 50));
    trial.spawn(0);
    trial.wait_for_offset("t", EARLIEST_LOCAL, 400);
    trial.cluster.stop(0);
    trial.cluster.arguments.pop();
    trial.spawn(0);
    check(&mut trial, 400);

    let old = trial.store.packs();
    trial.run("topic delete t");
    trial.create("t", "");
    trial.write_packs("t", 0..100);
    trial.wait_for_packs(1);
    assert!(!old.contains(&trial.store.packs()[0]));
    check(&mut trial, 100);
}

fn move_to_disk(trial: &mut Trial, dir: &Path) {
    let path = dir.display().to_string();
    let topic = AlterReplicaLogDirTopic::default().with_name(text("t").into()).with_partitions(vec![0]);
    let request = AlterReplicaLogDirsRequest::default()
        .with_dirs(vec![AlterReplicaLogDir::default().with_path(text(&path)).with_topics(vec![topic])]);
    trial.cluster.wait_for("the move to the other disk", |cluster| {
        let (mut client, address) = (Client::new(&cluster.sockets), cluster.address(0));
        let moved = block_on(client.call(&address, 2, &request, RESPONSE));
        let described = block_on(client.call(&address, 4, &DescribeLogDirsRequest::default().with_topics(None), RESPONSE)).unwrap();
        let homes = described.results.iter().filter(|dir| dir.topics.iter().any(|topic| topic.name.as_str() == "t"));
        if homes.map(|dir| dir.log_dir.as_str()).eq([path.as_str()]) { Ok(()) } else { Err(format!("{moved:?}, {described:?}")) }
    });
}

#[test]
#[ignore = "long: the simulation has its twin, `a_tier_outlives_its_replicas`"]
fn a_tier_outlives_a_rolling_restart_and_a_replica_that_comes_back_empty() {
    let mut trial = Trial::start(Store::directory, 3);
    trial.create("t", "-r 3");
    for node in 0..3 {
        let end = (node as i64 + 1) * BATCH;
        trial.cluster.stop(node);
        trial.write_packs("t", end - BATCH..end);
        // It returns with a log that ends below the leader's local start.
        trial.spawn(node);
        check(&mut trial, end);
    }
    let follower = (trial.cluster.leader("t", 0) + 1) % 3;
    trial.cluster.kill(&[follower]);
    trial.cluster.wipe(follower);
    trial.spawn(follower);
    let [first, second, third] = [0, 1, 2].map(|step| trial.cluster.id((follower + step) % 3));
    trial.run(&format!("cluster move t --to {first},{second},{third} --wait=50s"));
    trial.cluster.wait_for("the new replica to lead", |cluster| {
        attempt(cluster, "cluster elect t")?;
        if report_of(cluster, follower)?.led.is_empty() { Err("another one leads".to_owned()) } else { Ok(()) }
    });
    check(&mut trial, 300);
    trial.write_packs("t", 300..400);
    check(&mut trial, 400);
}
