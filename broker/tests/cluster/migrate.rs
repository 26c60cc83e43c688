//! `coreline migrate` between two Corelines. `bench-harness/migration/` has the trial from Apache Kafka with stock clients.

use std::fs::{self, File};
use std::process::Command;
use std::time::{Duration, Instant};

use coreline_cli::examples::EXAMPLES;
use coreline_testkit::cli::{self, Ran};
use coreline_testkit::nodes::Cluster;
use coreline_testkit::process::Ended;
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::transactor::Transactor;
use coreline_testkit::{Broker, PATIENCE, dir};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::CORELINE;

pub(crate) const CUTOVER: &str = "--cutover --quiet-time 200ms --watch 0";
const SMALL: &str = "--shards 1 --set journal.file.bytes=1048576 --set offsets.topic.num.partitions=1 \
    --set transaction.state.log.num.partitions=1 --set group.initial.rebalance.delay.ms=0";

/// A single broker.
pub(crate) struct Side {
    pub(crate) broker: Broker,
    pub(crate) home: TempDir,
}

impl Side {
    pub(crate) fn start(options: &str) -> Side {
        Side::start_in(dir(), options)
    }

    pub(crate) fn start_in(home: TempDir, options: &str) -> Side {
        let options = Vec::from_iter(SMALL.split_whitespace().chain(options.split_whitespace()));
        Side { broker: Broker::start(CORELINE, &home.path().join("data"), &options), home }
    }

    /// Stops the broker, and returns its directory and a copy of that.
    pub(crate) fn with_snapshot(self) -> [TempDir; 2] {
        let (Side { broker, home }, snapshot) = (self, dir());
        broker.stop();
        assert!(Command::new("cp").arg("-a").arg(home.path().join("data")).arg(snapshot.path()).status().unwrap().success());
        [home, snapshot]
    }

    /// Turns authorization on.
    pub(crate) fn protect(&self) {
        ["acl mode report", "acl add ANONYMOUS --admin", "acl mode on"].into_iter().for_each(|line| drop(self.ok(line)));
    }

    pub(crate) fn feed(&self, line: &str, input: &str) -> Ran {
        cli::run(CORELINE, self.broker.addr, &Vec::from_iter(line.split_whitespace()), input)
    }

    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        self.feed(line, "").ok()
    }

    pub(crate) fn migrate(&self, source: &Side, options: &str) -> Ran {
        self.feed(&format!("migrate --from {} {options}", source.broker.addr), "")
    }

    /// Starts a migration from here whose output goes to [`Side::said`].
    pub(crate) fn leave_for(&self, target: impl std::fmt::Display, options: &str) -> Ended {
        let line = format!("migrate --from {} {options}", self.broker.addr);
        let log = File::create(self.home.path().join("said")).unwrap();
        Ended::logging_to(&mut cli::command(CORELINE, target, &Vec::from_iter(line.split_whitespace())), log).unwrap()
    }

    #[track_caller]
    pub(crate) fn said(&self, part: &str) {
        until(|| fs::read_to_string(self.home.path().join("said")).unwrap(), |said| said.contains(part));
    }

    /// Opens a transaction with one record in partition 0 of `t`.
    pub(crate) fn transaction(&self, value: &str) -> Transactor {
        let sockets = Sockets::new();
        sockets.addresses.lock().unwrap().push(self.broker.addr.to_string());
        let mut transactor = Transactor::start(&sockets, value, true, 300_000).unwrap();
        transactor.write("t", 0, value).unwrap();
        transactor
    }
}

#[track_caller]
pub(crate) fn until(look: impl Fn() -> String, is_so: impl Fn(&str) -> bool) {
    let began = Instant::now();
    while !is_so(&look()) {
        assert!(began.elapsed() < PATIENCE, "it stays at: {}", look());
        sleep(Duration::from_millis(100));
    }
}

fn code(command: &mut Ended) -> Option<i32> {
    command.wait(PATIENCE).unwrap().expect("the command ends").code()
}

pub(crate) fn numbers(count: usize) -> String {
    (0..count).map(|number| format!("{number}\n")).collect()
}

#[test]
fn offsets_settings_groups_and_quotas_arrive_and_late_writes_are_named() {
    let (source, target) = (Side::start("--set log.retention.ms=-1"), Side::start(""));
    source.ok("topic create t emptied unused -c segment.ms=77777777");
    for (topic, first) in [("t", 300), ("emptied", 1000)] {
        source.feed(&format!("produce {topic} -z zstd"), &numbers(1000)).ok();
        source.ok(&format!("topic trim {topic} -o {first}"));
    }
    source.ok("offsets commit g t:0=500 emptied:0=1000");
    source.ok("group reset queue --share --topic t --to 600 --execute");
    source.ok("offsets commit gone t:0=400");
    source.ok("quota set --client-id gone producer_byte_rate=5000000");
    target.ok("quota set --client-id own producer_byte_rate=5000000");
    let examples = EXAMPLES.iter().find(|(command, _)| *command == "migrate").unwrap().1;
    let example = |place: usize, more: &str| target.migrate(&source, &(examples[place].split_once(":9092").unwrap().1.to_owned() + more));
    assert!(example(0, "").ok().contains("retention.ms=-1"));
    example(2, "").fails(1, "the target lacks topic 't'");
    example(1, "").ok();
    example(2, "").ok();
    assert!(target.ok("quota list").contains("gone"));

    source.ok("group delete gone");
    source.ok("quota unset --client-id gone producer_byte_rate");
    source.ok("config unset topic t segment.ms");
    source.ok("topic trim t -o 350");
    example(3, " --verify --quiet-time 0 --watch 0").ok();
    for line in ["consume t -e -f json", "offsets get t emptied unused", "offsets get -g g", "group lag queue", "group list queue"] {
        assert_eq!(target.ok(line), source.ok(line), "{line}");
    }
    assert_eq!(target.ok("consume t -g g -n 1 -e"), "500\n");
    let all = target.ok("quota list") + &target.ok("config list topic t") + &target.ok("group lag");
    assert!(all.contains("own") && !all.contains("gone") && !all.contains("77777777"), "{all}");
    assert!(target.ok("config get topic t retention.ms").contains("-1"));

    target.ok("produce t -v new");
    assert!(target.migrate(&source, CUTOVER).ok().contains("already cut over"));
    source.ok("produce t -v late");
    target.migrate(&source, CUTOVER).fails(1, "topic 't' partition 0: offsets 1000 to 1000 are only on the source");
    target.migrate(&source, "--verify").fails(1, "the batch at offset 1000 differs");
}

#[test]
fn a_refusal_names_its_cause_and_changes_nothing() {
    let (source, target) = (Side::start(""), Side::start(""));
    source.ok("topic create t other");
    target.ok("topic create t");
    let before = target.ok("topic list");
    source.migrate(&source, "").fails(1, "the same broker");
    target.migrate(&source, "").fails(1, "add --exclude t");
    target.migrate(&source, "--topic tt").fails(1, "no topic 'tt'");
    target.migrate(&source, "--cancel").fails(1, "no unfinished migration");
    target.migrate(&source, "--exclude t --replicas 2").fails(1, "INVALID_REPLICATION_FACTOR");
    target.migrate(&source, "--exclude t --cutover --fence acl").fails(1, "a source that enforces ACLs");
    assert_eq!(target.ok("topic list"), before);
}

#[test]
fn the_acl_fence_waits_for_transactions_is_lifted_on_failure_and_is_not_copied() {
    let (source, target) = (Side::start(""), Side::start(""));
    source.protect();
    source.ok("topic create t");
    source.ok("acl add alice --consume t --group g");
    source.ok("acl add ANONYMOUS --deny describe --group hidden");
    target.migrate(&source, "--dry-run").fails(1, "lacks permissions on the source: Describe on group 'hidden'");
    source.ok("acl remove ANONYMOUS --deny describe --group hidden --execute");
    assert!(target.migrate(&source, "--dry-run").ok().contains("missing users: alice;"));
    target.migrate(&source, CUTOVER).fails(1, "the source enforces ACLs and the target does not");
    target.protect();

    let (acls, mut open, fenced) = (source.ok("acl list"), source.transaction("slow"), format!("{CUTOVER} --fence acl"));
    target.migrate(&source, &format!("{fenced} --cutover-timeout 0")).fails_with(1, &["transaction 'slow' is open", "lifted the fence"]);
    for (signal, exit) in [(Signal::SIGINT, Some(130)), (Signal::SIGKILL, None)] {
        assert_eq!(source.ok("acl list"), acls);
        let mut command = source.leave_for(target.broker.addr, &fenced);
        source.said("denies writes");
        command.signal(signal);
        assert_eq!(code(&mut command), exit);
    }
    source.feed("produce t -v refused", "").fails(1, "AUTHORIZATION_FAILED");
    open.end(true).unwrap();
    target.migrate(&source, &fenced).ok();
    assert_eq!((target.ok("acl list"), target.ok("consume t -e")), (acls, "slow\n".into()));
}

#[test]
fn changes_of_the_source_are_followed_or_named() {
    let (source, target) = (Side::start(""), Side::start(""));
    source.ok("topic create t overtaken reborn deleted");
    source.ok("produce overtaken -v first");
    target.migrate(&source, "--once").ok();
    source.feed("produce overtaken", &numbers(9)).ok();
    source.ok("topic trim overtaken -o 5");
    source.ok("topic delete reborn deleted");
    source.ok("topic create reborn");
    let causes = ["deleted offsets 1 to 4", "deleted and created it again", "no longer lists topic 'deleted'"];
    target.migrate(&source, "--once").fails_with(1, &causes);
    target.migrate(&source, &format!("{CUTOVER} --topic overtaken")).fails(1, causes[0]);

    let mut following = source.leave_for(target.broker.addr, "");
    source.said(causes[0]);
    target.migrate(&source, "--cancel --topic overtaken,reborn,deleted").ok();
    source.ok("topic add-partitions t --to 2");
    source.ok("produce t -p 1 -v grown");
    until(|| target.migrate(&source, "--verify").result().unwrap_or_else(|all| all), |said| said.starts_with("verified 4 partitions"));
    target.migrate(&source, "--once").ok();
    assert_eq!(code(&mut following), Some(1));
    source.said("has taken over");

    let failing = format!("{CUTOVER} --fence-command false --unfence-command true");
    target.migrate(&source, &failing).fails_with(1, &["--fence-command failed", "running --unfence-command"]);
    target.migrate(&source, "--cancel").ok();
    assert_eq!(target.ok("topic list"), "");
}

#[test]
fn a_source_that_went_back_to_a_snapshot_blocks_the_cutover() {
    let (source, target) = (Side::start(""), Side::start(""));
    source.ok("topic create shorter longer");
    let [home, snapshot] = source.with_snapshot();
    let source = Side::start_in(home, "");
    source.ok("produce shorter -v lost");
    source.ok("produce longer -v lost --no-idempotence");
    target.migrate(&source, "--once").ok();
    let source = Side::start_in(snapshot, "");
    (0..2).for_each(|_| drop(source.ok("produce longer -v kept --no-idempotence")));
    for topic in ["shorter", "longer"] {
        target.migrate(&source, &format!("{CUTOVER} --topic {topic}")).fails(1, "the source has truncated its log");
    }
}

#[test]
fn a_missed_tombstone_has_its_topic_copied_again() {
    let (source, target) = (Side::start("--set log.cleaner.backoff.ms=50"), Side::start(""));
    source.ok("topic create t sound -c cleanup.policy=compact -c delete.retention.ms=1 -c segment.ms=1 -c min.cleanable.dirty.ratio=0");
    source.feed("produce t -K :", "kept:1\ndeleted:1\n").ok();
    source.feed("produce sound -K :", "kept:1\nfiller:old\n").ok();
    target.migrate(&source, "--once").ok();
    source.ok("produce t -k deleted --tombstone");
    for (topic, gone) in [("t", "deleted"), ("sound", "old")] {
        let look = || source.ok(&format!("produce {topic} -k filler -v new")) + &source.ok(&format!("consume {topic} -e -f %k=%v,"));
        until(look, |records| !records.contains(gone));
    }
    let said = target.migrate(&source, "--once --verify").fails_with(0, &["topic 't' partition 0: the key of offset 1", "copied again"]);
    assert!(!said.contains("'sound'"), "{said}");
    assert!(!target.ok("consume t -e -f %k,").contains("deleted"));
}

#[test]
fn a_lost_source_leaves_its_open_transactions_aborted() {
    let (source, target) = (Side::start(""), Side::start(""));
    source.ok("topic create t dropped");
    let _open = [source.transaction("one"), source.transaction("two")];
    source.transaction("whole").end(true).unwrap();
    until(|| source.ok("offsets get t"), |ends| ends.contains('4'));
    target.migrate(&source, "--once").ok();
    source.ok("topic delete dropped");
    target.migrate(&source, "--once").fails(1, "no longer lists topic 'dropped'");
    let line = format!("migrate --from {} --cutover --source-lost --timeout 5s", source.broker.addr);
    target.feed(&line, "").fails(1, "the source is running");
    source.broker.kill();
    target.feed(&format!("{line} --dry-run"), "").fails_with(0, &["would abort", "old: it has all records that the source had at 2"]);
    target.feed(&line, "").fails_with(0, &["from offset 0", "from offset 1", "the source had deleted topic 'dropped'"]);
    target.ok("produce t -v new");
    assert_eq!(target.ok("consume t -e"), "whole\nnew\n");
}

#[test]
fn the_copy_survives_kills_of_the_command_and_of_a_leader() {
    let (source, mut target) = (Side::start(""), Cluster::start(CORELINE, 3));
    source.ok("topic create t -p 3");
    source.feed("produce t --batch-bytes 2000", &numbers(30_000)).ok();
    let brokers = Vec::from_iter((0..3).map(|node| target.address(node))).join(",");
    let run = |line: &str| cli::run(CORELINE, &brokers, &Vec::from_iter(line.split_whitespace()), "");
    let first = source.leave_for(&brokers, "--replicas 3 --rate 8K");
    source.said(" left");
    drop(first);
    let mut second = source.leave_for(&brokers, &format!("{CUTOVER} --verify --rate 128K"));
    source.said("to copy");
    sleep(Duration::from_secs(1));
    let leader = target.leader("t", 0);
    target.kill(&[leader]);
    target.spawn(leader);
    source.said("the target now serves");
    assert_eq!(code(&mut second), Some(0));
    for line in (0..3).map(|partition| format!("consume t -p {partition} -e -f %o=%v,")) {
        assert!(run(&line).ok() == source.ok(&line), "{line}");
    }
}
