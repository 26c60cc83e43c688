//! A warm shard serves Produce and Fetch without allocating: counted by the allocator of a real process.

use std::io::Write;
use std::net::TcpStream;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use coreline_testkit::{Broker, PATIENCE, command, dir, frame, read_frame, turn};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use coreline_wire::message::produce::{ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic};
use coreline_wire::record::BatchBuilder;

use crate::CORELINE;

const ALLOCATIONS: &str = "coreline_foreground_allocations_total";
/// Each round is one produce and at least one fetch.
const ROUNDS: u32 = 5;
/// Timers allocate a few times a second, and now and then a log needs memory to grow. A series is short, so that on a busy machine it still
/// fits between those. One allocation for each request would show in every series.
const SERIES_WITHOUT: usize = 10;

/// A producer, and a consumer that waits at the end of all partitions with a session.
struct Clients {
    producer: TcpStream,
    consumer: TcpStream,
    offsets: Vec<i64>,
    produced: i64,
    session: (i32, i32),
}

impl Clients {
    fn round(&mut self) {
        self.send_fetch();
        self.produce();
        self.read_fetch();
        while self.offsets.iter().any(|offset| *offset < self.produced) {
            self.send_fetch();
            self.read_fetch();
        }
    }

    fn produce(&mut self) {
        let mut batch = BatchBuilder::new().producer(7, 0, self.produced as i32);
        batch.push(1_700_000_000_000, None, Some(b"a record"), &[]);
        let records = Some(batch.build().unwrap());
        let partitions = (0..self.offsets.len() as i32).map(|index| ProducePartition { index, records: records.clone() }).collect();
        let topics = vec![ProduceTopic { name: "t".into(), partitions, ..Default::default() }];
        let mut body = BytesMut::new();
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 60_000, topics }.encode(8, &mut body);
        self.producer.write_all(&frame(0, 8, 1, &body)).unwrap();
        for answer in &ProduceResponse::decode(&answer(&mut self.producer), 8).unwrap().topics[0].partitions {
            assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::None, self.produced));
        }
        self.produced += 1;
    }

    fn send_fetch(&mut self) {
        let wanted =
            |(partition, &fetch_offset)| FetchPartition { partition, fetch_offset, partition_max_bytes: 1000, ..Default::default() };
        let topics =
            vec![FetchTopic { name: "t".into(), partitions: (0..).zip(&self.offsets).map(wanted).collect(), ..Default::default() }];
        let (session_id, session_epoch) = self.session;
        let mut body = BytesMut::new();
        FetchRequest { max_wait_ms: 50_000, min_bytes: 1, session_id, session_epoch, topics, ..Default::default() }.encode(11, &mut body);
        self.consumer.write_all(&frame(1, 11, 1, &body)).unwrap();
    }

    fn read_fetch(&mut self) {
        let response = FetchResponse::decode(&answer(&mut self.consumer), 11).unwrap();
        self.session = (response.session_id, self.session.1 + 1);
        for fetched in response.topics[0].partitions.iter().filter(|fetched| !fetched.records.is_empty()) {
            let offset = &mut self.offsets[fetched.partition as usize];
            assert_eq!(fetched.records[0][..8], offset.to_be_bytes());
            *offset += 1;
        }
    }
}

fn answer(stream: &mut TcpStream) -> Bytes {
    Bytes::from(read_frame(stream).unwrap()).slice(4..)
}

fn check(shards: &str, partitions: usize, setting: &str) {
    // The shorter a series is in time, the sooner one falls between two timers.
    let _turn = turn::alone();
    let data = dir();
    let partitions_setting = format!("num.partitions={partitions}");
    let arguments = ["--shards", shards, "--set", setting, "--set", &partitions_setting];
    // A request that outlasts its turn goes on in a task of its own. On a busy host every request of a debug build would.
    let broker = Broker::start_with(CORELINE, data.path(), &arguments, |command| _ = command.env("CORELINE_TURN_US", "1000000"));
    let at_start = broker.metric(ALLOCATIONS);
    assert!(command(CORELINE).args(["topic", "create", "t", "-b", &broker.addr.to_string()]).status().unwrap().success());
    if setting.starts_with("authorization.mode") {
        for line in ["acl add ANONYMOUS --admin", "acl add ANONYMOUS --deny all --topic u* --host 10.0.0.1", "acl mode on"] {
            assert!(command(CORELINE).args(line.split(' ')).args(["-b", &broker.addr.to_string()]).status().unwrap().success());
        }
    }
    let (producer, consumer) = (broker.connect(), broker.connect());
    let mut clients = Clients { producer, consumer, offsets: vec![0; partitions], produced: 0, session: (0, 0) };
    let mut count = broker.metric(ALLOCATIONS);
    assert!(count > at_start + 50.0, "allocations are not counted: creating a topic needs more");
    let mut during = |rounds| {
        (0..rounds).for_each(|_| clients.round());
        let before = std::mem::replace(&mut count, broker.metric(ALLOCATIONS));
        (count - before) as u64
    };
    during(100);
    // Reading the metric sometimes takes one allocation less than usual, and more beside a checkpoint, so the median counts.
    let mut readings: Vec<u64> = (0..15).map(|_| during(0)).collect();
    readings.sort_unstable();
    let of_reading = readings[readings.len() / 2];
    let mut series = Vec::new();
    let began = Instant::now();
    while series.iter().filter(|allocations| **allocations == 0).count() < SERIES_WITHOUT {
        assert!(began.elapsed() < PATIENCE, "{shards} shards, {setting}: allocations per {ROUNDS} rounds: {series:?}");
        series.push(during(ROUNDS).saturating_sub(of_reading));
    }
    eprintln!("{shards} shards, {setting}: allocations per {ROUNDS} rounds: {series:?}, and {of_reading} to read the metric");
}

#[test]
fn one_partition_is_served_without_allocations() {
    for setting in ["log.durability.class=replicated", "journal.sync.mode=flush", "journal.sync.mode=fua"] {
        check("1", 1, setting);
    }
}

#[test]
fn partitions_of_two_shards_are_served_without_allocations() {
    for setting in ["log.durability.class=replicated", "log.durability.class=durable"] {
        check("2", 6, setting);
    }
}

#[test]
fn authorization_adds_no_allocation() {
    check("2", 6, "authorization.mode=report");
}
