//! A share group gets exactly its unfinished jobs after a shrink, a restore and a migration.

use std::ops::Range;

use coreline_testkit::share::{ShareSession, delivered};
use coreline_testkit::sockets::Sockets;
use coreline_wire::message::share::{ACCEPT, Acknowledgement, CLOSING_EPOCH, REJECT, RELEASE};
use coreline_wire::{ApiKey, TopicId, TopicPartition};
use futures_lite::future::block_on;
use serde_json::{Value, json};

use crate::security::asking::{Client, until};
use crate::shrink_checks::Node;

/// The jobs that [`queue_with_gaps`] leaves unfinished.
const OPEN: [&str; 9] = ["0-5", "1-0", "1-4", "2-1", "2-2", "2-5", "3-0", "3-1", "3-2"];

fn produce(node: &Node, partition: i32, jobs: Range<i32>) {
    node.feed(&format!("produce jobs -p {partition}"), &jobs.map(|job| format!("{partition}-{job}\n")).collect::<String>()).ok();
}

/// Takes all jobs of a partition, and gives each its verdict.
fn work(node: &Node, partition: i32, verdicts: &[u8]) {
    let topic = TopicId(Client::admin(node.broker.addr).topic_id("jobs").unwrap().into_bytes());
    let id = TopicPartition { topic, partition };
    let address = node.broker.addr.to_string();
    let mut session = block_on(ShareSession::connect(&Sockets::new(), &address, ("workers", "AAAAAAAAAAAAAAAAAAAAAg"), &[id])).unwrap();
    session.timeout = coreline_testkit::PATIENCE;
    let jobs = until("the jobs", || Some(delivered(&block_on(session.fetch(100, 500)).unwrap())).filter(|jobs| !jobs.is_empty()));
    assert_eq!(jobs.len(), verdicts.len());
    let all = Acknowledgement { first_offset: 0, last_offset: verdicts.len() as i64 - 1, types: verdicts.to_vec().into() };
    block_on(session.acknowledge(id, vec![all])).unwrap();
    session.next.session_epoch = CLOSING_EPOCH;
    block_on(session.send(ApiKey::ShareAcknowledge)).unwrap();
}

/// Three partitions have gaps between finished jobs. The fourth was added later, and the group has no state in it.
fn queue_with_gaps() -> Node {
    let node = Node::start();
    node.ok("topic create jobs -p 3");
    node.ok("group reset workers --share --topic jobs --to earliest --execute");
    (0..3).for_each(|partition| produce(&node, partition, 0..6));
    work(&node, 0, &[ACCEPT, ACCEPT, ACCEPT, ACCEPT, ACCEPT, RELEASE]);
    work(&node, 1, &[RELEASE, ACCEPT, REJECT, ACCEPT, RELEASE, ACCEPT]);
    work(&node, 2, &[ACCEPT, RELEASE, RELEASE, ACCEPT, ACCEPT, RELEASE]);
    node.ok("topic add-partitions jobs --to 4");
    produce(&node, 3, 0..3);
    node
}

#[track_caller]
fn check_open_jobs(node: &Node, topic: &str) {
    let read = node.ok(&format!("consume {topic} -g workers --share -e"));
    let mut jobs = Vec::from_iter(read.lines());
    jobs.sort_unstable();
    assert_eq!(jobs, OPEN);
}

#[test]
fn two_shrinks_and_a_restart_repeat_no_finished_job_and_skip_no_other() {
    let node = queue_with_gaps();
    for to in [2, 1] {
        let plan = node.ok(&format!("topic shrink jobs --to {to} --json --dry-run"));
        assert_eq!(node.ok(&format!("topic shrink jobs --to {to} --json --execute")), plan);
        let groups = &serde_json::from_str::<Value>(&plan).unwrap()["groups"];
        assert_eq!(*groups, json!([{"group": "workers", "new_lag": OPEN.len(), "read_twice": 0}]));
    }
    check_open_jobs(&node.restart(""), "jobs");
}

#[test]
fn a_restore_repeats_no_finished_job_and_skips_no_other() {
    let node = queue_with_gaps();
    let place = node.home.path().join("backups").display().to_string();
    node.ok(&format!("backup create {place}"));
    let restored = node.run(&format!("backup restore {place} --topic jobs --as copy"));
    assert!(restored.code == Some(0) && !restored.err.contains("finished job"), "{}", restored.err);
    check_open_jobs(&node, "copy");
}

#[test]
fn a_migration_repeats_no_finished_job_and_skips_no_other() {
    let source = queue_with_gaps();
    let target = Node::start();
    for step in ["--once", "--cutover --quiet-time 0 --watch 0"] {
        let migrated = target.run(&format!("migrate --from {} {step}", source.broker.addr));
        assert!(migrated.code == Some(0) && !migrated.err.contains("finished job"), "{}", migrated.err);
    }
    check_open_jobs(&target, "jobs");
}
