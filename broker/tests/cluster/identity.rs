//! Trials of data directories that are not what the cluster has last seen: empty, damaged, restored, alone, or the last one left.

use std::fs;
use std::process::Command;

use futures_lite::future::block_on;
use kafka_protocol::messages::AlterClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};

use crate::client::{Client, TIMEOUT, text};
use crate::nodes::Cluster;

fn wait_for_line(cluster: &mut Cluster, node: usize, part: &str) {
    cluster.wait_for(part, |cluster| if cluster.log(node).contains(part) { Ok(()) } else { Err("it is not in the log".into()) });
}

/// Produces numbers to the topic `t`, which has one partition.
fn produce(cluster: &Cluster, numbers: std::ops::Range<u32>) {
    cluster.try_coreline(cluster.running()[0], &["produce", "t"], &lines(numbers)).unwrap();
}

fn lines(numbers: std::ops::Range<u32>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

fn wait_for_records(cluster: &mut Cluster, count: u32) {
    cluster.wait_for("all records", |cluster| {
        let read = cluster.try_coreline(cluster.running()[0], &["consume", "t", "-e"], "")?;
        if read == lines(0..count) { Ok(()) } else { Err(read) }
    });
}

fn with_records() -> Cluster {
    let mut cluster = Cluster::start(3);
    cluster.coreline(&["topic", "create", "t"]);
    produce(&cluster, 0..10);
    cluster.wait_until_whole();
    cluster
}

#[test]
fn no_directory_begins_a_second_history() {
    let mut cluster = with_records();
    (0..3).for_each(|node| _ = cluster.stop(node));
    cluster.set_join(1, &[]);
    cluster.spawn(1);
    cluster.wait_for_failure(1, "belongs to a cluster: start this node with --join");

    cluster.wipe(0);
    cluster.spawn(0);
    wait_for_line(&mut cluster, 0, "a new cluster is founded when all nodes of --join answer");
    cluster.stop(0);
    assert!(!cluster.data_dir(0).join("quorum").exists());

    cluster.set_join(1, &[0, 1, 2]);
    (0..3).for_each(|node| cluster.spawn(node));
    cluster.wait_until_whole();
    wait_for_records(&mut cluster, 10);
}

#[test]
fn restored_damaged_and_replaced_directories_do_not_vote_as_they_did() {
    let mut cluster = with_records();
    let (dir, copy) = (cluster.data_dir(2), cluster.data_dir(2).with_extension("copy"));
    let copy_tree = |from, to| assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
    cluster.stop(2);
    copy_tree(&dir, &copy);
    cluster.spawn(2);
    cluster.wait_until_whole();
    produce(&cluster, 10..20);

    cluster.stop(2);
    cluster.wipe(2);
    copy_tree(&copy, &dir);
    cluster.spawn(2);
    wait_for_line(&mut cluster, 2, "the data directory is an older copy");
    cluster.wait_until_whole();

    cluster.stop(1);
    let log = cluster.data_dir(1).join("quorum/0000000000000000.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[40] ^= 1;
    fs::write(&log, bytes).unwrap();
    cluster.spawn(1);
    wait_for_line(&mut cluster, 1, "the metadata log cannot be used");
    cluster.wait_until_whole();

    // The two new logs are a majority.
    cluster.kill(&[0]);
    cluster.wait_for("a new topic", |cluster| cluster.try_coreline(1, &["topic", "create", "u", "--if-not-exists"], ""));
    wait_for_records(&mut cluster, 20);

    cluster.spawn(0);
    cluster.stop(2);
    cluster.wipe(2);
    cluster.spawn(2);
    cluster.wait_until_whole();
    cluster.stop(2);
    cluster.wipe(2);
    copy_tree(&copy, &dir);
    cluster.spawn(2);
    cluster.wait_for_failure(2, "another data directory has replaced this one");
}

#[test]
fn a_node_that_has_missed_many_changes_gets_a_snapshot_and_removes_deleted_topics() {
    let mut cluster = with_records();
    cluster.stop(2);
    cluster.coreline(&["topic", "delete", "t"]);
    // Each change of a quota is an entry; the log keeps 1,000 behind its snapshot.
    let (address, mut client) = (cluster.address(0), Client::new(&cluster.sockets));
    let mut changes = 0;
    while block_on(client.quorum(&address)).map_or(0, |quorum| quorum.high_watermark) < 2_100 {
        for _ in 0..100 {
            changes += 1;
            let entity = EntityData::default().with_entity_type(text("client-id")).with_entity_name(Some(text("nobody")));
            let rate = OpData::default().with_key(text("producer_byte_rate")).with_value(f64::from(changes));
            let entries = vec![EntryData::default().with_entity(vec![entity]).with_ops(vec![rate])];
            let _ = block_on(client.call(&address, 0, &AlterClientQuotasRequest::default().with_entries(entries), TIMEOUT));
        }
        assert!(changes < 10_000, "the log does not grow");
    }
    cluster.spawn(2);
    cluster.wait_until_whole();
    wait_for_line(&mut cluster, 2, "removing partitions that were deleted or moved away");
    cluster.stop(2);
    assert!(!cluster.log(2).contains("metadata snapshot written") && cluster.data_dir(2).join("quorum/metadata.b").exists());
    cluster.coreline(&["log", "verify", cluster.data_dir(2).to_str().unwrap()]);
    cluster.spawn(2);
    cluster.wait_until_whole();
}

#[test]
fn one_voter_of_three_is_recovered_and_the_others_join_it() {
    let mut cluster = with_records();
    cluster.kill(&[0, 1, 2]);
    cluster.wipe(0);
    let dir = cluster.data_dir(2);
    let report = cluster.try_coreline(2, &["cluster", "recover", "--data-dir", dir.to_str().unwrap()], "").unwrap();
    assert!(report.contains("is now the only voter"), "{report}");
    cluster.spawn(2);
    wait_for_records(&mut cluster, 10);

    cluster.spawn(0);
    cluster.spawn(1);
    cluster.wait_until_whole();
    wait_for_line(&mut cluster, 1, "it is from before `coreline cluster recover`");
    produce(&cluster, 10..20);
    cluster.kill(&[2]);
    wait_for_records(&mut cluster, 20);
}
