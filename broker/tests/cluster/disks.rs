//! Trials in which a node's disk gets full, hangs, fails or returns wrong bytes, while the others go on.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use coreline_testkit::client::{Client, Network};
use coreline_testkit::machine::skipped;
use coreline_testkit::namespaces::{on_own_thread, run};
use coreline_testkit::needs;
use coreline_testkit::nodes::Cluster;
use futures_lite::future::block_on;
use nix::sched::{CloneFlags, unshare};

use crate::CORELINE;
use crate::catch_up::catch_up;
use crate::failover::plain_leader;
use crate::page::steps;
use crate::signs::{fails_with, get, wait_for_problem};
use crate::times::{judge, rounds};
use coreline_testkit::traffic::{TOPIC, Traffic};

const DISK_BYTES: u64 = 512 << 20;

fn image(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.data_dir(node).with_extension("image")
}

fn mount(cluster: &Cluster, node: usize) -> Result<(), String> {
    run(Command::new("mount").args(["-o", "loop"]).arg(image(cluster, node)).arg(cluster.data_dir(node)))
}

/// A killed process lets go of its files a moment after its end.
fn unmount(cluster: &mut Cluster, node: usize) {
    cluster.wait_for("a file system that is not in use", |cluster| run(Command::new("umount").arg(cluster.data_dir(node))));
}

/// Gives each of three nodes a small file system. Only this thread and its processes see them, and they end with it.
pub(crate) fn make_disks(cluster: &Cluster) -> Result<(), String> {
    unshare(CloneFlags::CLONE_NEWNS).map_err(|error| format!("unshare: {error}"))?;
    run(Command::new("mount").args(["--make-rprivate", "/"]))?;
    (0..3).try_for_each(|node| {
        fs::create_dir(cluster.data_dir(node)).unwrap();
        File::create(image(cluster, node)).unwrap().set_len(DISK_BYTES).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-m", "0"]).arg(image(cluster, node)))?;
        mount(cluster, node)
    })
}

/// Takes all free space of a node's disk. Returns the file that has it.
fn fill(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.note(node, "the disk is full");
    let path = cluster.data_dir(node).join("ballast");
    // It fails, and keeps what it has got.
    let _ = nix::fcntl::posix_fallocate(File::create(&path).unwrap(), 0, DISK_BYTES as i64);
    path
}

/// Whether a node leads a partition of the topic.
fn leads(cluster: &Cluster, id: i32) -> Result<bool, String> {
    let metadata = block_on(Client::new(&cluster.sockets).metadata(&cluster.address(0))).map_err(|failed| format!("{failed:?}"))?;
    let topic = metadata.topics.iter().find(|topic| topic.name.as_ref().is_some_and(|name| name.as_str() == TOPIC));
    Ok(topic.is_some_and(|topic| topic.partitions.iter().any(|partition| *partition.leader_id == id)))
}

/// Each node leads some partitions and follows in the others.
#[test]
fn a_node_whose_disk_is_full_or_fails_leaves_and_returns() {
    needs!("mount", "umount", "mkfs.ext4");
    on_own_thread(|| {
        let mut cluster = Cluster::empty(CORELINE);
        if let Err(why) = make_disks(&cluster) {
            return skipped(&format!("this machine allows no file systems on loop devices: {why}"));
        }
        cluster.arguments = ["--set", "journal.max.bytes=16777216"].map(String::from).into();
        cluster.found(3);
        let mut traffic = Traffic::start(&mut cluster);
        cluster.expect_errors(&[
            "disk full",
            "the disk is full",
            "No space left",
            "device error",
            "Read-only file system",
            "Input/output error",
        ]);
        let (mut full, mut failed) = (Vec::new(), Vec::new());
        for round in 0..rounds(1) {
            let choose = |cluster: &mut Cluster, turn: u64| {
                let leader = plain_leader(cluster);
                if turn.is_multiple_of(2) { leader } else { cluster.controller() }
            };
            let node = choose(&mut cluster, round);
            let (id, since) = (cluster.id(node), cluster.sockets.now());
            let ballast = fill(&cluster, node);
            cluster.wait_for("other leaders", |cluster| if leads(cluster, id)? { Err(format!("node {node} leads")) } else { Ok(()) });
            traffic.wait_for_progress(&mut cluster);
            full.push(traffic.longest_pause(since));
            cluster.wait_for("a word on the disk", |cluster| match cluster.try_coreline((node + 1) % 3, &["cluster", "health"], "") {
                Err(said) if said.contains("disk") && said.contains("#a-full-disk") => Ok(()),
                Ok(said) | Err(said) => Err(said),
            });
            assert!(steps("a-full-disk", 1).run(&cluster).contains(TOPIC));
            steps("a-full-disk", 2).with("orders", TOPIC).run(&cluster);
            cluster.note(node, "there is room again");
            fs::remove_file(ballast).unwrap();
            cluster.wait_until_whole();

            let node = choose(&mut cluster, round + 1);
            let since = cluster.sockets.now();
            cluster.note(node, "the file system fails");
            run(Command::new("mount").args(["-o", "remount,abort"]).arg(cluster.data_dir(node))).unwrap();
            cluster.wait_for_failure(node, "coreline: ");
            traffic.wait_for_progress(&mut cluster);
            failed.push(traffic.longest_pause(since));
            unmount(&mut cluster, node);
            mount(&cluster, node).unwrap();
            cluster.spawn(node);
            cluster.wait_until_whole();
        }
        judge("longest pause of a producer when a disk gets full", full, Duration::from_secs(4));
        judge("longest pause of a producer when a disk fails", failed, Duration::from_secs(4));
        traffic.finish(&mut cluster);
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| unmount(&mut cluster, node));
    });
}

/// A frozen file system. A process that waits for it cannot even be killed, so it thaws when a trial fails.
pub(crate) struct Frozen(pub(crate) PathBuf);

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = run(Command::new("fsfreeze").arg("-u").arg(&self.0));
    }
}

#[test]
#[ignore = "long: the simulation has its twin, `a_leader_whose_disk_hangs`"]
fn a_node_whose_disk_hangs_leaves_and_returns() {
    needs!("mount", "umount", "mkfs.ext4", "fsfreeze");
    on_own_thread(|| {
        let mut cluster = Cluster::with_real_timeouts(CORELINE);
        if let Err(why) = make_disks(&cluster).and_then(|()| run(Command::new("fsfreeze").arg("-V"))) {
            return skipped(&format!("this machine cannot freeze file systems on loop devices: {why}"));
        }
        cluster.arguments = ["--set", "journal.max.bytes=16777216"].map(String::from).into();
        cluster.found(3);
        cluster.expect_errors(&["the disk has not answered"]);
        let (mut traffic, mut writes) = (Traffic::start(&mut cluster), Vec::new());
        for round in 0..rounds(1) {
            let node = if (cluster.seed + round).is_multiple_of(2) { plain_leader(&mut cluster) } else { cluster.controller() };
            cluster.note(node, "the disk hangs");
            let frozen = Frozen(cluster.data_dir(node));
            run(Command::new("fsfreeze").arg("-f").arg(&frozen.0)).unwrap();
            let since = cluster.sockets.now();
            for probe in ["/health", "/ready"] {
                cluster.wait_for(probe, |cluster| fails_with(get(cluster, node, probe), "the disk has not answered"));
            }
            let noticed = cluster.sockets.now();
            writes.push(noticed - since + traffic.wait_for_writes(&mut cluster, noticed));
            wait_for_problem(&mut cluster, (node + 1) % 3, "cannot work: the disk has not answered");
            drop(frozen);
            cluster.wait_until_whole();
        }
        judge("writes again after a disk hangs", writes, Duration::from_secs(15));
        traffic.finish(&mut cluster);
        cluster.kill(&[0, 1, 2]);
        (0..3).for_each(|node| unmount(&mut cluster, node));
    });
}

/// The largest file of records below a directory.
pub(crate) fn largest_segment(dir: &Path) -> Option<(u64, PathBuf)> {
    let found = fs::read_dir(dir).ok()?.map(|entry| entry.unwrap().path()).filter_map(|path| match path.extension() {
        Some(extension) if extension == "log" && path.to_string_lossy().contains("/topics/") => {
            Some((path.metadata().unwrap().len(), path))
        }
        _ => largest_segment(&path),
    });
    found.max()
}

#[test]
fn records_that_a_leader_cannot_read_come_from_another_replica() {
    let mut cluster = Cluster::start(CORELINE, 3);
    cluster.expect_errors(&["damaged data", "read failed"]);
    cluster.coreline(&["topic", "create", "old"]);
    catch_up(&cluster);
    let records: String = (0..2_000).map(|number| format!("{number:01000}\n")).collect();
    cluster.try_coreline(0, &["produce", "old"], &records).unwrap();
    let node = cluster.leader("old", 0);
    cluster.stop(node);
    let (size, segment) = largest_segment(&cluster.data_dir(node)).expect("a segment");
    assert!(size > 2_000_000, "{} has {size} bytes", segment.display());
    File::options().write(true).open(segment).unwrap().write_all_at(&[0xa5; 4096], 1 << 20).unwrap();
    cluster.spawn(node);
    cluster.wait_until_whole();
    for _ in 0..2 {
        // The first time the damaged replica leads, the second time its new copy.
        cluster.wait_for("the preferred leader", |cluster| cluster.try_coreline(0, &["cluster", "elect"], ""));
        assert!(cluster.coreline(&["consume", "old", "-e"]) == records, "records are missing or changed");
        cluster.wait_for("the new copy", |cluster| {
            let intact = largest_segment(&cluster.data_dir(node)).and_then(|(_, segment)| fs::read(segment).ok());
            intact.filter(|bytes| bytes.get(1 << 20..(1 << 20) + 8) != Some(&[0xa5; 8])).map(drop).ok_or_else(String::new)
        });
        cluster.wait_until_whole();
    }
}
