//! Commands about many names send few requests, and report on each name.

use coreline_testkit::cli::{self, Ran};
use coreline_testkit::{self as testkit, Broker};

use crate::CORELINE;

/// Runs a command, which may send at most so many requests in all.
#[track_caller]
fn within(broker: &Broker, requests_max: u32, line: &str) -> Ran {
    let before = broker.metric("coreline_requests_total");
    let ran = cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), "");
    let requests = broker.metric("coreline_requests_total") - before;
    assert!((1.0..=f64::from(requests_max)).contains(&requests), "{requests} requests for `{line:.60}`");
    ran
}

fn names(stem: &str, count: usize) -> String {
    Vec::from_iter((0..count).map(|n| format!("{stem}{n}"))).join(" ")
}

/// The status of each row.
fn statuses(table: &str) -> Vec<&str> {
    table.lines().skip(1).map(|row| row.split_once(' ').unwrap().1.trim()).collect()
}

/// `count` times the same between the others.
fn around<'a>(first: &'a str, (count, many): (usize, &'a str), last: &[&'a str]) -> Vec<&'a str> {
    [&[first][..], &vec![many; count], last].concat()
}

#[test]
fn topics_are_changed_together_and_each_has_its_outcome() {
    let data = testkit::dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let (run, many) = (|line: String| within(&broker, 20, &line), names("t", 110));
    run("topic create kept -p 2 -c delete.protection.enable=true".into()).ok();

    let out = run(format!("topic create kept {many} bad/name t109 -p 1")).fails(1, "topic 'bad/name': INVALID_TOPIC");
    assert_eq!(statuses(&out), around("failed", (110, "created"), &["failed", "failed"]));
    let out = run(format!("topic create kept {many} new -p 1 -c delete.protection.enable=false --if-not-exists")).ok();
    assert_eq!(statuses(&out), around("exists with 2 partitions, delete.protection.enable=true", (110, "exists"), &["created"]));
    let out = run(format!("topic add-partitions kept {many} --to 2")).ok();
    assert_eq!(statuses(&out), around("unchanged", (110, "has 2 partitions"), &[]));

    run("topic alter new --set max.message.bytes=9000".into()).ok();
    let out = run(format!("topic alter none {many} new --set max.message.bytes=9000")).fails(1, "topic 'none' does not exist");
    let verbs = Vec::from_iter(statuses(&out).into_iter().map(|status| status.split(':').next().unwrap()));
    assert_eq!(verbs, around("failed", (110, "changed"), &["unchanged"]));
    assert_eq!(run("config list".into()).ok().matches(" 9000").count(), 111);

    let out = run(format!("topic delete kept {many} none")).fails(1, "topic 'none': it does not exist");
    assert_eq!(statuses(&out), around("failed", (110, "deleted"), &["failed"]));
    let out = run(format!("topic delete new {} none --purge --if-exists", names("t", 50))).ok();
    assert_eq!(statuses(&out), around("purged", (50, "purged"), &["does not exist"]));
    assert_eq!(statuses(&run("topic list --deleted".into()).ok()).len(), 60);
    assert_eq!(statuses(&run("topic list".into()).ok()).len(), 1);
}

#[test]
fn groups_are_deleted_together_and_partitions_are_reset_together() {
    let data = testkit::dir();
    let broker = Broker::start(
        CORELINE,
        data.path(),
        &["--shards", "1", "--set", "offsets.topic.num.partitions=2", "--set", "group.initial.rebalance.delay.ms=0"],
    );
    let run = |line: &str| cli::run(CORELINE, broker.addr, &Vec::from_iter(line.split(' ')), "");
    run("topic create t -p 40").ok();
    for group in ["g3", "g104"] {
        run(&format!("group reset {group} -t t --to earliest --execute")).ok();
    }
    // The group's offsets are then before the start of each partition.
    run(&format!("produce t --partitioner round-robin -v {}", names("old", 40).replace(' ', " -v "))).ok();
    run("topic trim t -o end").ok();
    run("produce t -p 7 -v x").ok();
    assert_eq!(within(&broker, 35, "consume t -g g3 -n 1").ok(), "x\n");
    let out = within(&broker, 12, &format!("group delete {} --if-exists", names("g", 110))).ok();
    let expected = (0..110).map(|n| if [3, 104].contains(&n) { "deleted" } else { "does not exist" });
    assert_eq!(statuses(&out), Vec::from_iter(expected));
    assert!(!run("group list").ok().contains("g3"));
}
