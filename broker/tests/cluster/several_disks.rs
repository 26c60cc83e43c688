//! Trials of a node with two data directories, under the traffic of producers and groups.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use coreline_testkit::client::{Client, text};
use coreline_testkit::machine::skipped;
use coreline_testkit::namespaces::{on_own_thread, run};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::{PATIENCE, needs};
use futures_lite::future::block_on;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest};
use nix::sched::{CloneFlags, unshare};

use crate::CORELINE;
use crate::disks::Frozen;
use crate::page::{steps, wait_for_finding};
use crate::signs::wait_for_problem;
use coreline_testkit::traffic::{TOPIC, Traffic};

/// It has two shards.
const NODE: usize = 1;

fn second(cluster: &Cluster) -> PathBuf {
    cluster.data_dir(NODE).with_extension("second")
}

/// Restarts the node with a second directory, and moves the odd partitions of all topics there.
fn add_directory(cluster: &mut Cluster) {
    let path = second(cluster).display().to_string();
    cluster.stop(NODE);
    cluster.arguments.extend(["--data-dir".to_owned(), path.clone()]);
    cluster.spawn(NODE);
    cluster.wait_until_whole();
    cluster.wait_for("the moves", |cluster| {
        let (mut client, address) = (Client::new(&cluster.sockets), cluster.address(NODE));
        let described = block_on(client.call(&address, 4, &DescribeLogDirsRequest::default().with_topics(None), PATIENCE)).unwrap();
        let left = described.results[0].topics.iter().map(|topic| {
            let odd = topic.partitions.iter().map(|p| p.partition_index).filter(|index| index % 2 == 1);
            AlterReplicaLogDirTopic::default().with_name(topic.name.clone()).with_partitions(odd.collect())
        });
        let dir = AlterReplicaLogDir::default().with_path(text(&path)).with_topics(left.collect());
        let moving = block_on(client.call(&address, 2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]), PATIENCE)).unwrap();
        if moving.results.is_empty() { Ok(()) } else { Err(format!("{moving:?}")) }
    });
}

/// Waits until exactly the partitions of this parity lack a replica in sync.
fn wait_until_out(cluster: &mut Cluster, parity: i32, is_offline: bool) {
    cluster.wait_for("the replicas of one disk to leave", |cluster| {
        let metadata = block_on(Client::new(&cluster.sockets).metadata(&cluster.address(0))).map_err(|failed| format!("{failed:?}"))?;
        let topic = metadata.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == TOPIC)).unwrap();
        let wanted = |index: i32| if index % 2 == parity { (2, usize::from(is_offline)) } else { (3, 0) };
        let is_so = topic.partitions.iter().all(|p| (p.isr_nodes.len(), p.offline_replicas.len()) == wanted(p.partition_index));
        if is_so { Ok(()) } else { Err(format!("{topic:?}")) }
    });
}

#[test]
fn a_node_gains_a_directory_and_outlives_the_loss_of_its_first() {
    let mut cluster = Cluster::start(CORELINE, 3);
    let (mut traffic, first, second) = (Traffic::start(&mut cluster), cluster.data_dir(NODE), second(&cluster));
    let verify = |dirs: &[&Path]| run(Command::new(CORELINE).args(["log", "verify"]).args(dirs)).unwrap();
    add_directory(&mut cluster);
    cluster.stop(NODE);
    verify(&[&second, &first]);
    verify(&[&second]);

    fs::remove_dir_all(&first).unwrap();
    cluster.expect_errors(&["not mounted"]);
    cluster.spawn(NODE);
    wait_until_out(&mut cluster, 0, true);
    wait_for_problem(&mut cluster, 0, &format!("{} is offline", first.display()));
    traffic.wait_for_progress(&mut cluster);
    wait_for_finding(&mut cluster, "is offline", "a-disk-does-not-work");
    let give_up = steps("a-disk-does-not-work", 1).with("/mnt/b/coreline", first.to_str().unwrap());
    let give_up = give_up.with("/mnt/a/coreline", second.to_str().unwrap());
    assert!(!first.exists() && give_up.attempt(&cluster).is_err(), "a missing directory is left alone, and so is a node that runs");
    cluster.stop(NODE);
    give_up.run(&cluster);
    cluster.spawn(NODE);
    cluster.wait_until_whole();
    traffic.finish(&mut cluster);
}

#[test]
#[ignore = "long: it waits until a disk counts as hung"]
fn a_second_disk_that_hangs_or_fails_takes_only_its_own_replicas() {
    on_own_thread(|| hang_and_fail(second, 1));
}

#[test]
#[ignore = "long: it waits until a disk counts as hung"]
fn so_does_the_disk_with_the_metadata_log() {
    on_own_thread(|| hang_and_fail(|cluster| cluster.data_dir(NODE), 0));
}

/// The directory has the partitions of this parity.
fn hang_and_fail(dir_of: fn(&Cluster) -> PathBuf, parity: i32) {
    needs!("mount", "umount", "mkfs.ext4", "fsfreeze");
    let mut cluster = Cluster::with_real_timeouts(CORELINE);
    let (dir, image) = (dir_of(&cluster), second(&cluster).with_extension("image"));
    let mount = || run(Command::new("mount").args(["-o", "loop"]).args([&image, &dir]));
    let unmount = |cluster: &mut Cluster| cluster.wait_for("a file system that is not in use", |_| run(Command::new("umount").arg(&dir)));
    fs::create_dir(&dir).unwrap();
    File::create(&image).unwrap().set_len(512 << 20).unwrap();
    run(Command::new("mkfs.ext4").arg("-q").arg(&image)).unwrap();
    let apart = unshare(CloneFlags::CLONE_NEWNS).map_err(|error| format!("unshare: {error}"));
    if let Err(why) = apart.and_then(|()| run(Command::new("mount").args(["--make-rprivate", "/"]))).and_then(|()| mount()) {
        return skipped(&format!("this machine allows no file systems on loop devices: {why}"));
    }
    cluster.arguments = ["--set", "journal.max.bytes=16777216"].map(String::from).into();
    cluster.found(3);
    cluster.expect_errors(&["does not answer", "Read-only file system", "Input/output error"]);
    let mut traffic = Traffic::start(&mut cluster);
    add_directory(&mut cluster);

    let frozen = Frozen(dir.clone());
    run(Command::new("fsfreeze").arg("-f").arg(&dir)).unwrap();
    wait_for_problem(&mut cluster, 0, &format!("{} does not answer", dir.display()));
    wait_until_out(&mut cluster, parity, false);
    traffic.wait_for_progress(&mut cluster);
    drop(frozen);
    cluster.wait_until_whole();

    run(Command::new("mount").args(["-o", "remount,abort"]).arg(&dir)).unwrap();
    wait_until_out(&mut cluster, parity, true);
    traffic.wait_for_progress(&mut cluster);
    cluster.stop(NODE);
    unmount(&mut cluster);
    mount().unwrap();
    cluster.spawn(NODE);
    cluster.wait_until_whole();
    traffic.finish(&mut cluster);
    cluster.kill(&[0, 1, 2]);
    unmount(&mut cluster);
}
