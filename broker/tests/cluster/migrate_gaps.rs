//! `coreline migrate` from a source that has compacted under other settings than it has now.

use coreline_testkit::frames;
use coreline_wire::record::BatchHeader;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::protocol::StrBytes;

use crate::migrate::{CUTOVER, Side, until};

const EAGER: &str = "cleanup.policy=compact delete.retention.ms=1 segment.ms=1 min.cleanable.dirty.ratio=0";

fn sides() -> (Side, Side) {
    (Side::start("--set log.cleaner.backoff.ms=50"), Side::start(""))
}

/// Compacts `t` until `is_done` holds for its offsets and values, and then gives it back the cluster's defaults.
fn purge(source: &Side, is_done: impl Fn(&str) -> bool) {
    source.ok(&format!("config set topic t {EAGER} --execute"));
    until(|| source.ok("produce t -k filler -v new") + &source.ok("consume t -e -f %k=%v, --isolation uncommitted"), is_done);
    source.ok("config unset topic t cleanup.policy delete.retention.ms segment.ms min.cleanable.dirty.ratio --execute");
}

#[test]
fn a_key_that_was_purged_while_the_topic_was_compacted_for_a_moment_stays_deleted() {
    let (source, target) = sides();
    source.ok("topic create t");
    source.feed("produce t -K :", "deleted:1\n").ok();
    source.feed("produce t -K :", "kept:1\n").ok();
    target.migrate(&source, "--once").ok();
    source.ok("produce t -k deleted --tombstone");
    purge(&source, |records| !records.contains("deleted"));
    target.migrate(&source, CUTOVER).fails(0, "copied again");
    assert!(!target.ok("consume t -e -f %k,").contains("deleted"));
}

#[test]
fn a_doubt_outlasts_the_command_that_had_it() {
    let (source, target) = sides();
    source.ok("topic create t -c cleanup.policy=compact");
    source.feed("produce t -K :", "deleted:1\nkept:1\n").ok();
    target.migrate(&source, "--once").ok();
    source.ok("produce t -k deleted --tombstone");
    purge(&source, |records| !records.contains("deleted"));
    source.ok("config set topic t cleanup.policy=compact --execute");
    let ends = |side: &Side| side.ok("offsets get t");
    let gap_end: usize = source.ok("consume t -e -f %o,").trim_end_matches(',').rsplit(',').next().unwrap().parse().unwrap();
    source.feed("produce t -K : --batch-bytes 1000", &String::from_iter((0..5000).map(|key| format!("{key}:value\n")))).ok();
    // At this rate the command passes the gap, and is killed long before it could compare.
    let slow = source.leave_for(target.broker.addr, "--rate 1K");
    until(|| target.feed(&format!("consume t -o {gap_end} -n 1 -e -f %o --timeout 1s"), "").out, |offset| offset == gap_end.to_string());
    drop(slow);
    assert_ne!(ends(&target), ends(&source));
    target.migrate(&source, CUTOVER).fails(0, "copied again");
    assert!(!target.ok("consume t -e -f %k,").contains("deleted"));
}

#[test]
fn aborted_records_whose_marker_is_gone_are_not_committed_by_the_next_one() {
    let (source, target) = sides();
    source.ok("topic create t");
    let mut producer = source.transaction("aborted");
    target.migrate(&source, "--once").ok();
    producer.end(false).unwrap();
    producer.write("t", 0, "committed").unwrap();
    producer.end(true).unwrap();
    // These records have no keys, so no comparison of last values could tell.
    purge(&source, |records| !records.contains("aborted") && !has_batch_at(&source, 1));
    source.ok("config set topic t cleanup.policy=compact --execute");
    target.migrate(&source, CUTOVER).fails(0, "the end of the transaction at offset 0 may be gone");
    assert!(!target.ok("consume t -e").contains("aborted"));
}

#[test]
fn a_source_that_was_compacted_after_the_copy_and_then_set_to_delete_is_verified() {
    let (source, target) = sides();
    source.ok("topic create t");
    // Compaction removes the first batch, and a part of the second.
    for batch in ["a:stale\n", "b:stale\nc:kept\n", "a:new\nb:new\n"] {
        source.feed("produce t -K :", batch).ok();
    }
    target.migrate(&source, "--once").ok();
    purge(&source, |records| !records.contains("stale"));
    let said = target.migrate(&source, "--once").fails_with(0, &[]);
    assert!(!said.contains("copied again"), "{said}");
    let verdict = target.migrate(&source, "--verify").ok();
    assert!(verdict.contains("the last values of 2 compacted keys"), "{verdict}");
    assert_eq!(target.ok("consume t -e").matches("stale").count(), 2);
}

fn has_batch_at(source: &Side, offset: i64) -> bool {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(StrBytes::from("t").into()).with_partitions(vec![partition]);
    let answer = frames::ask(&mut source.broker.connect(), 12, &FetchRequest::default().with_topics(vec![topic]));
    let records = answer.responses[0].partitions[0].records.clone().unwrap_or_default();
    BatchHeader::parse(&records).map_or(true, |header| header.base_offset <= offset)
}
