//! Recent records that a real process lends to sockets: readers that stall or leave, and a host that forbids it.

use std::net::TcpStream;
use std::ops::Range;

use coreline_testkit::frames::{receive, send};
use coreline_testkit::waiting::{uninterrupted, wait_until};
use coreline_testkit::{Broker, dir};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use crate::CORELINE;
use crate::process::forbid;
use crate::reads::{batch, create, produce};
use crate::requests::name;

const TAIL_BYTES: usize = 32 << 20;
const SETTINGS: &[&str] =
    &["--shards", "1", "--set", "tail.memory.bytes=33554432", "--set", "tail.spare.bytes=0", "--set", "tail.lending=always"];
const VALUE_BYTES: usize = 110_000;
/// The batches of one response. Together they do not fit into a socket that nobody reads.
const BATCHES: i64 = 50;
const LENT: &str = "coreline_sent_lent_bytes_total";

/// A topic whose values are filled with a byte that only it uses, and a consumer at its end.
struct Stream {
    topic: &'static str,
    first_fill: u8,
    producer: TcpStream,
    consumer: TcpStream,
    asked: Range<i64>,
}

impl Stream {
    fn new(broker: &Broker, topic: &'static str, first_fill: u8) -> Stream {
        let mut producer = broker.connect();
        create(&mut producer, topic, 1);
        Stream { topic, first_fill, producer, consumer: broker.connect(), asked: 0..0 }
    }

    fn batch_at(&self, offset: i64) -> Vec<u8> {
        batch(self.first_fill + (offset % 64) as u8, VALUE_BYTES)
    }

    /// Returns when the response has begun to arrive.
    fn write_and_ask(&mut self) {
        self.asked = self.asked.end..self.asked.end + BATCHES;
        for offset in self.asked.clone() {
            let batch = self.batch_at(offset);
            produce(&mut self.producer, self.topic, 0..1, &batch);
        }
        let partition = FetchPartition::default().with_fetch_offset(self.asked.start).with_partition_max_bytes(i32::MAX);
        let topic = FetchTopic::default().with_topic(name(self.topic)).with_partitions(vec![partition]);
        send(&mut self.consumer, 11, &FetchRequest::default().with_max_bytes(i32::MAX).with_topics(vec![topic]));
        uninterrupted(|| self.consumer.peek(&mut [0])).unwrap();
    }

    fn read_and_check(&mut self) {
        let mut response = receive::<FetchRequest>(&mut self.consumer, 11);
        let records = response.responses[0].partitions[0].records.take().unwrap();
        assert!(!records.is_empty());
        for (read, offset) in records.chunks(self.batch_at(0).len()).zip(self.asked.clone()) {
            assert!(read[16..] == self.batch_at(offset)[16..], "{}: other bytes at offset {offset}", self.topic);
        }
    }

    /// Goes on until a response is lent, and leaves that one unread.
    fn stall_with_a_loan(&mut self, broker: &Broker) {
        wait_until("a response is lent", || {
            let before = broker.metric(LENT);
            self.write_and_ask();
            let is_lent = broker.metric(LENT) > before;
            if !is_lent {
                self.read_and_check();
            }
            is_lent
        });
    }
}

#[test]
fn a_reader_that_stalls_while_the_tail_turns_over_gets_its_own_bytes() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), SETTINGS);
    let [mut stalled, mut leaving, mut other] =
        [("stalled", 0), ("leaving", 64), ("other", 128)].map(|(topic, fill)| Stream::new(&broker, topic, fill));
    stalled.stall_with_a_loan(&broker);
    // The pipe has bytes of this one when its socket is full, and when it is reset.
    leaving.stall_with_a_loan(&broker);
    drop(leaving);
    let end = other.asked.end + (10 * TAIL_BYTES / VALUE_BYTES) as i64;
    other.stall_with_a_loan(&broker);
    other.read_and_check();
    while other.asked.end < end {
        other.write_and_ask();
        other.read_and_check();
    }
    stalled.read_and_check();
    let ways = [LENT, "coreline_sent_file_bytes_total", "coreline_sent_copied_bytes_total"];
    assert!(ways.map(|way| broker.metric(way)).iter().sum::<f64>() >= broker.metric("coreline_sent_bytes_total"));
    broker.stop();
}

#[test]
fn records_are_copied_where_splicing_is_forbidden() {
    for call in [libc::SYS_vmsplice, libc::SYS_splice] {
        let data = dir();
        let broker = Broker::start_with(CORELINE, data.path(), SETTINGS, |command| forbid(command, call, libc::EPERM as u32));
        let mut stream = Stream::new(&broker, "t", 0);
        wait_until("the refusal is logged", || {
            stream.write_and_ask();
            stream.read_and_check();
            broker.log.text().contains("cannot use vmsplice and splice")
        });
        stream.write_and_ask();
        stream.read_and_check();
        assert_eq!(broker.metric(LENT), 0.0);
        broker.stop();
    }
}

#[test]
fn the_default_lends_unless_the_host_has_bbr() {
    let has_bbr = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_congestion_control").unwrap().starts_with("bbr");
    for (setting, lends) in [("tail.lending=auto", !has_bbr), ("tail.lending=never", false)] {
        let data = dir();
        let broker = Broker::start(CORELINE, data.path(), &[&SETTINGS[..SETTINGS.len() - 1], &[setting]].concat());
        let mut stream = Stream::new(&broker, "t", 0);
        if lends {
            stream.stall_with_a_loan(&broker);
            stream.read_and_check();
        }
        for _ in 0..10 {
            stream.write_and_ask();
            stream.read_and_check();
        }
        assert_eq!(broker.metric(LENT) > 0.0, lends, "{setting}");
        broker.stop();
    }
}
