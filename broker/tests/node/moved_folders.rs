//! An operator moves the folders of partitions, or puts them behind symbolic links, while a node that runs alone is down.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Instant;

use coreline_testkit::{Broker, PATIENCE, cli, command, dir};

use crate::CORELINE;

fn start(dirs: &[&Path], shards: usize) -> Broker {
    let further = dirs[1..].iter().map(|path| format!("--data-dir={}", path.display()));
    let settings = ["journal.file.bytes=1048576", "offsets.topic.num.partitions=2"].map(|setting| format!("--set={setting}"));
    let arguments = Vec::from_iter(further.chain(settings).chain([format!("--shards={shards}")]));
    Broker::start(CORELINE, dirs[0], &Vec::from_iter(arguments.iter().map(String::as_str)))
}

fn run(broker: &Broker, line: &str, input: &str) -> String {
    cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), input).ok()
}

fn values(broker: &Broker) -> String {
    let mut all = Vec::from_iter(run(broker, "consume t -e -f %v", "").chars());
    all.sort_unstable();
    all.into_iter().collect()
}

fn folders(data_dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(data_dir.join("topics")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn all_folders_move_to_a_new_directory_after_a_kill_with_or_without_links() {
    let root = dir();
    let [first, second] = ["first", "second"].map(|name| root.path().join(name));
    let broker = start(&[&first], 2);
    run(&broker, "topic create t -p 4", "");
    for (partition, value) in ["a", "b", "c", "d"].into_iter().enumerate() {
        run(&broker, &format!("produce t -p {partition}"), value);
    }
    run(&broker, "offsets commit g t:2=1", "");
    let offsets = run(&broker, "offsets get -g g", "");
    broker.kill();

    fs::create_dir_all(second.join("topics")).unwrap();
    for (number, folder) in folders(&first).into_iter().enumerate() {
        let moved = second.join("topics").join(folder.file_name().unwrap());
        fs::rename(&folder, &moved).unwrap();
        if number % 2 == 0 {
            symlink(&moved, &folder).unwrap();
        }
    }
    for (shards, expected) in [(1, "abcd"), (2, "abcde")] {
        let broker = start(&[&first, &second], shards);
        assert_eq!(values(&broker), expected);
        assert_eq!(run(&broker, "offsets get -g g", ""), offsets);
        run(&broker, "produce t -p 1", "e");
        broker.stop();
    }
    assert!(folders(&first).is_empty() && !first.join("lost").exists());
}

#[test]
fn a_folder_with_its_first_bulk_data_is_served_on_the_disk_that_it_had_left() {
    let root = dir();
    let disks = ["first", "second"].map(|name| root.path().join(name));
    let move_folder = || {
        let from = disks.iter().position(|disk| !folders(disk).is_empty()).unwrap();
        let folder = folders(&disks[from]).remove(0);
        fs::rename(&folder, disks[1 - from].join("topics").join(folder.file_name().unwrap())).unwrap();
    };
    let second = format!("--data-dir={}", disks[1].display());
    let start = || Broker::start(CORELINE, &disks[0], &[&second, "--shards=1", "--set=journal.bypass.bytes=4096"]);
    let broker = start();
    run(&broker, "topic create t -p 1", "");
    run(&broker, "consume t -e", "");
    broker.stop();
    move_folder();
    let broker = start();
    // The journal has only the checksums of these, and no checkpoint is due before the kill.
    let records = format!("{}\n", "x".repeat(200_000)).repeat(4);
    run(&broker, "produce t", &records);
    broker.kill();

    move_folder();
    let broker = start();
    assert!(run(&broker, "consume t -e", "") == records);
    broker.stop();

    move_folder();
    let verify = command(CORELINE).args(["log", "verify"]).args(&disks).output().unwrap();
    assert!(String::from_utf8_lossy(&verify.stderr).contains("was moved or linked by hand"), "{verify:?}");
}

#[test]
fn a_linked_folder_is_served_waited_for_and_deleted_with_its_topic() {
    let root = dir();
    let [data, outside, unmounted] = ["data", "outside", "unmounted"].map(|name| root.path().join(name));
    let broker = start(&[&data], 1);
    run(&broker, "topic create t -p 1", "");
    run(&broker, "produce t", "a");
    broker.stop();
    let link = folders(&data).remove(0);
    fs::rename(&link, &outside).unwrap();
    symlink("../../outside", &link).unwrap();
    let broker = start(&[&data], 1);
    run(&broker, "produce t", "b");
    broker.kill();

    fs::rename(&outside, &unmounted).unwrap();
    let mut broker = start(&[&data], 1);
    broker.expect_errors(&["a link that leads nowhere"]);
    broker.log.wait_for("a link that leads nowhere").unwrap();
    broker.stop();
    let repair = command(CORELINE).args(["log", "repair"]).arg(&data).output().unwrap();
    assert!(String::from_utf8_lossy(&repair.stderr).contains("would take it for lost"), "{repair:?}");

    fs::rename(&unmounted, &outside).unwrap();
    fs::write(outside.join("notes.txt"), "not of the log").unwrap();
    let broker = start(&[&data], 1);
    assert_eq!(values(&broker), "ab");
    run(&broker, "topic delete t --purge", "");
    let began = Instant::now();
    while link.is_symlink() {
        assert!(began.elapsed() < PATIENCE, "the link is still there");
        run(&broker, "topic list", "");
    }
    assert_eq!(Vec::from_iter(fs::read_dir(&outside).unwrap().map(|file| file.unwrap().file_name())), ["notes.txt"]);
    broker.stop();
}
