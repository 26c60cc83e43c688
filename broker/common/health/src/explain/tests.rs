//! Tests of the explanations on made-up logs.

use super::log::{End, Entry, Kind, NodeLog, Period, Question, Stood, Topic};
use super::*;
use crate::latency::samples::{SlowRequest, StandstillCause};
use crate::latency::{Api, Scope};

const SENT_MS: i64 = 1_000_000;

/// Two nodes whose logs are complete.
fn logs(entries: Vec<Entry>) -> Logs {
    let period = Period { from_ms: 0, until_ms: 2 * SENT_MS, threshold_us: Some(20_000), lines: 0, nodes: vec![1, 2], end: End::Next };
    let log = |node, entries| NodeLog { node, entries, periods: vec![period.clone()], begins_ms: Some(0), ..NodeLog::default() };
    Logs { nodes: vec![log(1, entries), log(2, Vec::new())], ..Logs::default() }
}

/// A request with one offset of `orders:0` that began so long after the timestamp and spent all its time in one stage.
fn entry(api: Api, offset: i64, after_ms: i64, stage: &str, ms: i64) -> Entry {
    let (from_ms, total_us) = (SENT_MS + after_ms, ms as u64 * 1_000);
    let slowest = SlowRequest {
        api,
        at_ms: from_ms + ms,
        shard: 0,
        total_us,
        stage_us: [(stage.to_owned(), total_us)].into(),
        topic: Some("orders".into()),
        partition: Some(0),
        follower: Some(2),
        client: Some("shop".into()),
        user: Some("alice".into()),
        address: Some("10.0.0.1:9".into()),
    };
    let topics =
        vec![Topic { name: "orders".into(), id: String::new(), spans: vec![(0, offset, offset + i64::from(offset >= 0), true).into()] }];
    Entry {
        kind: Kind::Slow,
        requests: 1,
        from_ms,
        until_ms: from_ms + ms,
        least_us: total_us,
        slowest,
        topics,
        has_more: false,
        error: None,
    }
}

fn record() -> Record {
    Record { topic: "orders".into(), offset: 7, sent_ms: Some(SENT_MS), replicas: vec![1, 2], ..Record::default() }
}

fn verdict(record: &Record, logs: &Logs) -> (Outcome, Option<Cause>, Option<i32>) {
    let said = of_record(record, logs);
    let text = said.sentences.join(" ");
    assert_eq!(text.contains("outside the broker"), said.outcome == Outcome::Outside, "{text}");
    assert_eq!(text.contains("not known"), said.outcome == Outcome::NotKnown, "{text}");
    (said.outcome, said.cause, said.node)
}

#[test]
fn the_largest_wait_that_was_the_records_own_is_named() {
    use Api::{Fetch, Produce};
    use Outcome::{Found, Likely, NotKnown, Outside};
    let refused = Entry { kind: Kind::Refused, error: Some("NOT_ENOUGH_REPLICAS".into()), ..entry(Produce, -1, 0, "send", 1) };
    let mut of_other_partition = entry(Fetch, 7, 0, "replica_wait", 500);
    of_other_partition.slowest.partition = Some(1);
    let cases = [
        (vec![], (Outside, None, None)),
        (vec![entry(Produce, 7, 0, "flush", 500)], (Found, Some(Cause::SlowDisk), Some(1))),
        (vec![entry(Produce, 7, 0, "flush", 30), entry(Fetch, 7, 0, "replica_wait", 500)], (Found, Some(Cause::SlowFollower), Some(2))),
        (vec![entry(Produce, 7, 0, "flush", 500), entry(Fetch, 7, 0, "shard_wait", 510)], (Found, Some(Cause::SlowDisk), Some(1))),
        (vec![entry(Produce, 7, 0, "order_wait", 500), entry(Produce, 9, 0, "flush", 499)], (Found, Some(Cause::SlowDisk), Some(1))),
        // The producer kept it for long, and then its request was a little slow.
        (vec![entry(Produce, 7, 3_000, "flush", 30)], (Outside, None, None)),
        (vec![entry(Produce, 6, -100, "flush", 600)], (Likely, Some(Cause::SlowDisk), Some(1))),
        (vec![entry(Produce, 8, 0, "flush", 600)], (Outside, None, None)),
        (vec![entry(Produce, 3, 0, "receive", 600)], (Outside, None, None)),
        (vec![entry(Fetch, 7, 3_600_000, "disk_read", 500)], (Outside, None, None)),
        (vec![of_other_partition], (Likely, Some(Cause::SlowFollower), Some(2))),
        (vec![refused], (NotKnown, None, None)),
    ];
    for (place, (entries, wanted)) in cases.into_iter().enumerate() {
        assert_eq!(verdict(&record(), &logs(entries)), wanted, "case {place}");
    }
}

#[test]
fn a_standstill_takes_the_place_of_the_stage_that_it_fell_into() {
    let stood = vec![Stood { from_ms: SENT_MS, until_ms: SENT_MS + 490, shard: 0, cause: StandstillCause::Stop }];
    let cases = [(0, "flush", Cause::Standstill, 1), (1, "flush", Cause::SlowDisk, 1), (1, "replica_wait", Cause::SlowFollower, 2)];
    for (place, stage, cause, node) in cases {
        let mut logs = logs(vec![entry(Api::Produce, 7, 0, stage, 500)]);
        logs.nodes[place].standstills.clone_from(&stood);
        assert_eq!(verdict(&record(), &logs), (Outcome::Found, Some(cause), Some(node)));
        assert_eq!(of_record(&record(), &logs).sentences.concat().contains("a signal had stopped"), cause != Cause::SlowDisk);
        logs.nodes[0].entries.clear();
        let (stood_still, other) = (place as i32 + 1, 2 - place as i32);
        let with_leader = |stored_by| verdict(&Record { stored_by, ..record() }, &logs);
        assert_eq!(with_leader(Some(stood_still)), (Outcome::Likely, Some(Cause::Standstill), Some(stood_still)));
        assert_eq!([Some(other), None].map(with_leader), [(Outcome::NotKnown, None, None); 2], "a producer waits for no follower");
    }
}

#[test]
fn a_log_that_may_lack_a_request_never_blames_the_outside() {
    let flaws: [(&str, fn(&mut Logs)); 7] = [
        ("has left", |logs| _ = logs.nodes.pop()),
        ("it is fenced", |logs| logs.missing.push(Missing { node: logs.nodes.remove(1).node, why: "it is fenced".into() })),
        ("only from", |logs| (logs.nodes[1].periods, logs.nodes[1].begins_ms) = (Vec::new(), Some(2 * SENT_MS))),
        ("has a gap", |logs| logs.nodes[1].periods[0].until_ms = SENT_MS + 5_000),
        ("was down", |logs| (logs.nodes[1].periods[0].until_ms, logs.nodes[1].periods[0].end) = (SENT_MS + 10, End::Stop)),
        ("was off", |logs| logs.nodes[1].periods[0].threshold_us = None),
        ("2 s or longer", |logs| logs.nodes[1].periods[0].threshold_us = Some(2_000_000)),
    ];
    let scope = Scope { topic: None, client: Some("shop".into()) };
    let question = Question { from_ms: SENT_MS, until_ms: SENT_MS + 1_000, scope, ..Question::default() };
    assert_eq!(of_time(&question, None, &logs(Vec::new())).outcome, Outcome::Outside);
    for (words, flaw) in flaws {
        let mut logs = logs(Vec::new());
        flaw(&mut logs);
        assert_eq!([verdict(&record(), &logs).0, of_time(&question, None, &logs).outcome], [Outcome::NotKnown; 2], "{words}");
        assert!(of_record(&record(), &logs).sentences[1].contains(words), "{words}");
        let elsewhere = Record { replicas: vec![1], stored_by: Some(1), ..record() };
        assert_eq!(verdict(&elsewhere, &logs).0, Outcome::Outside, "{words}");
    }
    assert_eq!(verdict(&Record { sent_ms: None, ..record() }, &logs(Vec::new())).0, Outcome::NotKnown);
}

#[test]
fn a_quota_is_a_cause_only_for_its_own_client() {
    let logs = logs(vec![Entry { kind: Kind::Throttled, ..entry(Api::Produce, 3, 0, "throttle", 900) }]);
    let cause = |client: Option<&str>| {
        let scope = Scope { topic: None, client: client.map(String::from) };
        of_time(&Question { from_ms: SENT_MS, until_ms: SENT_MS + 1_000, scope, ..Question::default() }, None, &logs).cause
    };
    assert_eq!([cause(Some("shop")), cause(None)], [Some(Cause::Quota), None]);
    assert_eq!([3, 7].map(|offset| verdict(&Record { offset, ..record() }, &logs).1), [Some(Cause::Quota), None]);
    let much_later = Record { offset: 3, late_us: Some(12_000_000), ..record() };
    assert_eq!(verdict(&much_later, &logs).0, Outcome::NotKnown, "the client's backlog is the quota's doing too");
}
