//! Trials of data directories that are not what the cluster has last seen: empty, damaged, restored, alone, or the last one left.

use std::fs;
use std::process::Command;

use coreline_testkit::nodes::Cluster;
use coreline_testkit::waiting::wait_until;
use nix::sys::signal::Signal;

use crate::CORELINE;
use crate::catch_up::catch_up;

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
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.coreline(&["topic", "create", "t"]);
    catch_up(&cluster);
    produce(&cluster, 0..10);
    cluster.wait_until_whole();
    cluster
}

#[test]
fn no_directory_begins_a_second_history() {
    let mut cluster = with_records();
    (0..3).for_each(|node| cluster.signal(node, Signal::SIGTERM));
    (0..3).for_each(|node| cluster.wait_for_exit(node));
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
#[ignore = "long: the simulation has its twin, `a_restored_voter_gets_no_vote`"]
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
    // It says "an older copy" only if another node answers within a quarter of a second, and else "a copy".
    wait_for_line(&mut cluster, 2, "copy; this node will copy the metadata from the others");
    cluster.wait_until_whole();

    cluster.stop(1);
    let log = cluster.data_dir(1).join("quorum/0000000000000000.log");
    let mut bytes = fs::read(&log).unwrap();
    cluster.expect_errors(&["the metadata log cannot be used"]);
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
    wait_for_line(&mut cluster, 2, "this data directory takes its place again");
    cluster.wait_until_whole();
    wait_for_records(&mut cluster, 20);
}

#[test]
fn one_voter_of_three_is_recovered_and_the_others_join_it() {
    let mut cluster = with_records();
    let dir = cluster.data_dir(2);
    let recover = ["cluster", "recover", "--data-dir", dir.to_str().unwrap(), "--execute"];
    cluster.kill(&[2]);
    cluster.wait_for("a refusal", |cluster| match cluster.try_coreline(2, &recover[..4], "") {
        Err(refusal) if refusal.contains("nothing to recover") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.kill(&[0, 1]);
    cluster.wipe(0);
    assert!(cluster.try_coreline(2, &recover[..4], "").unwrap().contains("Nothing was changed") && !dir.join("quorum.old").exists());
    let report = cluster.try_coreline(2, &recover, "").unwrap();
    assert!(report.contains("is now the only voter"), "{report}");
    cluster.spawn(2);
    wait_for_line(&mut cluster, 2, "epoch=100");
    cluster.spawn(0);
    cluster.spawn(1);
    cluster.wait_until_whole();
    wait_for_line(&mut cluster, 1, "it is from before `coreline cluster recover`");
    produce(&cluster, 10..20);
    cluster.stop(1);
    cluster.coreline(&["log", "verify", cluster.data_dir(1).to_str().unwrap()]);
    wait_for_records(&mut cluster, 20);
}

/// Copies the directory of a running node as a snapshot would.
fn take_snapshot(cluster: &Cluster, node: usize) {
    let dir = cluster.data_dir(node);
    cluster.signal(node, Signal::SIGSTOP);
    // A call that was under way may still rename a file.
    wait_until("a whole copy", || Command::new("cp").arg("-aT").args([&dir, &dir.with_extension("copy")]).status().unwrap().success());
    cluster.signal(node, Signal::SIGCONT);
}

fn restore_snapshot(cluster: &Cluster, node: usize) {
    cluster.wipe(node);
    fs::rename(cluster.data_dir(node).with_extension("copy"), cluster.data_dir(node)).unwrap();
}

#[test]
#[ignore = "long: the simulation has its twin, `a_snapshot_takes_no_records_before`"]
fn a_snapshot_and_a_node_that_was_away_wait_for_the_node_that_knows_more() {
    let mut cluster = with_records();
    take_snapshot(&cluster, 0);
    cluster.stop(1);
    cluster.wait_for("a new topic", |cluster| cluster.try_coreline(0, &["topic", "create", "u", "--if-not-exists"], ""));
    produce(&cluster, 10..20);
    let complete = cluster.id(2);
    cluster.kill(&[0, 2]);
    restore_snapshot(&cluster, 0);
    [1, 0].into_iter().for_each(|node| cluster.spawn(node));
    wait_for_line(&mut cluster, 0, &format!("is a copy and may be out of date: waiting for node {complete} "));
    cluster.spawn(2);
    cluster.wait_until_whole();
    wait_for_records(&mut cluster, 20);
    cluster.coreline(&["topic", "describe", "u"]);

    // After an ordinary crash any two nodes go on.
    cluster.kill(&[0, 1, 2]);
    (0..2).for_each(|node| cluster.spawn(node));
    wait_for_records(&mut cluster, 20);
}

#[test]
fn snapshots_of_all_nodes_start_together_and_fewer_start_when_the_operator_says_so() {
    let mut cluster = with_records();
    for started in [3, 2] {
        (0..3).for_each(|node| take_snapshot(&cluster, node));
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| restore_snapshot(&cluster, node));
        let logged = [0, 1].map(|node| cluster.log(node).len());
        (0..started).for_each(|node| cluster.spawn(node));
        if started == 3 {
            cluster.wait_until_whole();
        } else {
            for (node, logged) in logged.into_iter().enumerate() {
                cluster.wait_for("the way out", |cluster| cluster.log(node)[logged..].find("To go on now").ok_or_else(String::new));
                fs::remove_file(cluster.data_dir(node).join("place")).unwrap();
            }
            crate::signs::wait_for_problem(&mut cluster, 0, "no leader for 1 partition (t:0)");
            cluster.wait_for("an election", |cluster| cluster.try_coreline(0, &["cluster", "elect", "--unclean", "--execute"], ""));
        }
        wait_for_records(&mut cluster, 10);
    }
}
