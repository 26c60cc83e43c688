//! The work of a produce request, counted in a real process: polls of tasks, wake-ups of shards, and hops between them.
//!
//! One request is in flight at a time, so none shares its work with another. Timers and the reading of the counts add a little, and more on
//! a busy machine, so the cheapest of several series counts.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coreline_testkit::{Broker, command, dir, frame, read_frame, turn};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::produce::{ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic};
use coreline_wire::record::BatchBuilder;

use crate::CORELINE;

const REQUESTS_PER_SERIES: u32 = 200;
const SERIES_MAX: usize = 50;
/// What timers and the reading may add to a count, for each request.
const SLACK: f64 = 0.5;
/// A frame that nobody waits for is written every 20 ms, however many requests fit into that time. Its work is left out.
const UNAWAITED_FRAME: Work = Work { polls: 6.0, wake_ups: 2.0, hops: 0.0 };
/// Lets the shards fall asleep between two requests.
const PAUSE: Duration = Duration::from_micros(200);

#[derive(Clone, Copy, Debug)]
struct Case {
    shards: u16,
    /// Each request has a batch for each of them.
    partitions: i32,
    class: &'static str,
}

#[derive(Clone, Copy, Debug)]
struct Work {
    /// A submission of writes counts as one too.
    polls: f64,
    wake_ups: f64,
    hops: f64,
}

impl Work {
    fn so_far(broker: &Broker, case: Case) -> Work {
        let unawaited_frames = if case.class == "durable" { 0.0 } else { broker.metric("coreline_journal_frames_total") };
        Work {
            polls: broker.metric("coreline_turn_seconds_count") - unawaited_frames * UNAWAITED_FRAME.polls,
            wake_ups: sleeps_of_shards(broker.pid()) - unawaited_frames * UNAWAITED_FRAME.wake_ups,
            hops: broker.metric("coreline_cross_shard_requests_total"),
        }
    }

    fn per_request_since(self, before: Work) -> Work {
        let each = |now: f64, then: f64| (now - then) / f64::from(REQUESTS_PER_SERIES);
        Work { polls: each(self.polls, before.polls), wake_ups: each(self.wake_ups, before.wake_ups), hops: each(self.hops, before.hops) }
    }

    fn is_within(self, most: Work) -> bool {
        self.polls < most.polls + SLACK && self.wake_ups < most.wake_ups + SLACK && self.hops == most.hops
    }
}

fn sleeps_of_shards(pid: i32) -> f64 {
    let mut sleeps = Vec::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
        // A helper thread may have ended meanwhile.
        let status = std::fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
        if status.starts_with("Name:\tshard-") {
            let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).unwrap();
            sleeps.push(count.trim().parse::<f64>().unwrap());
        }
    }
    assert!(!sleeps.is_empty(), "no thread is named like a shard");
    sleeps.into_iter().sum()
}

fn request(partitions: i32) -> Vec<u8> {
    let mut batch = BatchBuilder::new();
    batch.push(1_700_000_000_000, None, Some(b"a record"), &[]);
    let records = Some(batch.build().unwrap());
    let partitions = (0..partitions).map(|index| ProducePartition { index, records: records.clone() }).collect();
    let topics = vec![ProduceTopic { name: "t".into(), partitions, ..Default::default() }];
    let mut body = BytesMut::new();
    ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 60_000, topics }.encode(8, &mut body);
    frame(0, 8, 1, &body)
}

fn produce_series(producer: &mut TcpStream, request: &[u8]) {
    for _ in 0..REQUESTS_PER_SERIES {
        std::thread::sleep(PAUSE);
        producer.write_all(request).unwrap();
        let answer = Bytes::from(read_frame(producer).unwrap()).slice(4..);
        let response = ProduceResponse::decode(&answer, 8).unwrap();
        assert!(response.topics[0].partitions.iter().all(|partition| partition.error_code == ErrorCode::None));
    }
}

fn check(case: Case, most: Work) {
    let data = dir();
    let shards = case.shards.to_string();
    let class = format!("log.durability.class={}", case.class);
    let partitions = format!("num.partitions={}", case.partitions);
    let mut flags = vec!["--shards", &shards];
    for setting in [&class, &partitions, "journal.sync.mode=fua", "log.retention.ms=-1"] {
        flags.extend(["--set", setting]);
    }
    let broker = Broker::start_with(CORELINE, data.path(), &flags, |command| _ = command.env("CORELINE_TURN_US", "1000000"));
    assert!(command(CORELINE).args(["topic", "create", "t", "-b", &broker.addr.to_string()]).status().unwrap().success());
    let mut producer = broker.connect();
    let request = request(case.partitions);
    let mut series: Vec<Work> = Vec::new();
    while series.last().is_none_or(|work| !work.is_within(most)) {
        assert!(series.len() < SERIES_MAX, "{case:?} takes more than {most:?}: {series:.2?}");
        let before = Work::so_far(&broker, case);
        produce_series(&mut producer, &request);
        series.push(Work::so_far(&broker, case).per_request_since(before));
    }
    eprintln!("{case:?}: {series:.2?}");
    assert!(broker.metric("coreline_turn_seconds_count") >= f64::from(REQUESTS_PER_SERIES), "polls are not counted");
}

#[test]
#[ignore = "measured: on a busy host, timers add to the counts"]
fn a_request_that_waits_for_nothing_is_answered_in_the_turn_that_received_it() {
    let _turn = turn::alone();
    // With two shards the connection moves to the partition.
    for shards in [1, 2] {
        check(Case { shards, partitions: 1, class: "replicated" }, Work { polls: 1.0, wake_ups: 1.0, hops: 0.0 });
    }
}

#[test]
#[ignore = "measured: on a busy host, timers add to the counts"]
fn a_durable_request_adds_the_journal_and_one_poll_of_its_own() {
    let _turn = turn::alone();
    check(Case { shards: 1, partitions: 1, class: "durable" }, Work { polls: 5.0, wake_ups: 2.0, hops: 0.0 });
}

#[test]
#[ignore = "measured: on a busy host, timers add to the counts"]
fn the_batches_for_another_shard_share_one_hop() {
    let _turn = turn::alone();
    check(Case { shards: 2, partitions: 6, class: "replicated" }, Work { polls: 4.0, wake_ups: 3.0, hops: 1.0 });
}
