//! Many readers that stop reading: what the process, its lent pages and its sockets hold, and how much of the page cache they pin.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;

use coreline_testkit::frames::{receive, send};
use coreline_testkit::machine::skipped;
use coreline_testkit::waiting::{uninterrupted, wait_until};
use coreline_testkit::{Broker, dir};
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use crate::CORELINE;
use crate::reads::{batch, create, produce};
use crate::requests::name;

const MEMORY_BYTES: u64 = 512 << 20;
const READERS: i64 = 200;
/// Each reader stalls on so many batches of its own. All together have more bytes than the node has memory.
const BATCHES: i64 = 3;
const VALUE_BYTES: usize = 1_000_000;
const FILE_BYTES: &str = "coreline_sent_file_bytes_total";

/// A control group with the memory controller of either version.
struct Group(PathBuf);

impl Group {
    fn limited() -> Option<Group> {
        let in_version = |(root, limit): (&str, &str)| {
            let path = PathBuf::from(format!("/sys/fs/cgroup/{root}/coreline-stalled-{}", std::process::id()));
            let group = fs::create_dir(&path).ok().map(|()| Group(path))?;
            group.0.join(limit).exists().then(|| fs::write(group.0.join(limit), MEMORY_BYTES.to_string()).ok())??;
            Some(group)
        };
        let is_version_one = fs::exists("/sys/fs/cgroup/memory/memory.stat").unwrap_or(false);
        in_version(if is_version_one { ("memory", "memory.limit_in_bytes") } else { (".", "memory.max") })
    }

    /// Without the page cache: if sockets pin that, the kernel kills the node. Lent pages count until the last socket has let go of them.
    fn held_bytes(&self) -> u64 {
        let read = |name: &str| fs::read_to_string(self.0.join(name));
        let used: u64 = read("memory.usage_in_bytes").or_else(|_| read("memory.current")).unwrap().trim().parse().unwrap();
        let stat = read("memory.stat").unwrap();
        let field = |name: &str| stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).unwrap();
        used.saturating_sub(field("active_file ") + field("inactive_file "))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

/// The bytes in the send queues of a port, which version 1 does not count.
fn queued_bytes(port: u16) -> u64 {
    let of_line = |line: &str| {
        let fields = Vec::from_iter(line.split_whitespace());
        let (sending, _) = fields[4].split_once(':').filter(|_| fields[1].ends_with(&format!(":{port:04X}")))?;
        u64::from_str_radix(sending, 16).ok()
    };
    fs::read_to_string("/proc/net/tcp").unwrap().lines().filter_map(of_line).sum()
}

fn ask(reader: &mut TcpStream, offset: i64) {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(i32::MAX);
    let topic = FetchTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
    send(reader, 11, &FetchRequest::default().with_max_bytes(i32::MAX).with_topics(vec![topic]));
}

#[test]
fn two_hundred_stalled_readers_keep_a_small_node_within_its_memory() {
    let Some(group) = Group::limited() else { return skipped("this machine allows no control group with a limit of memory") };
    let (data, joins) = (dir(), format!("echo $$ > {}/cgroup.procs && exec \"$0\" \"$@\"", group.0.display()));
    let broker = Broker::start_by(CORELINE, &["sh", "-c", &joins], data.path(), &["--shards", "1", "--set", "tail.lending=always"]);
    let (mut producer, records) = (broker.connect(), batch(7, VALUE_BYTES));
    create(&mut producer, "t", 1);
    let (mut stalled, mut most_bytes) = (Vec::new(), 0);
    for first in (0..READERS).map(|reader| reader * BATCHES) {
        (0..BATCHES).for_each(|_| produce(&mut producer, "t", 0..1, &records));
        let mut reader = broker.connect();
        // A reader borrows only after it has taken a megabyte.
        ask(&mut reader, first + 1);
        assert!(receive::<FetchRequest>(&mut reader, 11).responses[0].partitions[0].records.as_ref().is_some_and(|read| !read.is_empty()));
        ask(&mut reader, first);
        uninterrupted(|| reader.peek(&mut [0])).unwrap();
        stalled.push(reader);
        most_bytes = most_bytes.max(group.held_bytes() + queued_bytes(broker.addr.port()));
    }
    let lent_bytes = broker.metric("coreline_sent_lent_bytes_total");
    println!("at most {} MiB were held, and {:.0} MB lent", most_bytes >> 20, lent_bytes / 1e6);
    assert!(most_bytes < MEMORY_BYTES && lent_bytes > 0.0, "{most_bytes} bytes were held, and {lent_bytes} lent");
    drop(stalled);
    broker.stop();
}

/// Asks for the old records of two batches, and returns when the response has begun to arrive.
fn ask_for_two(reader: &mut TcpStream, offset: i64) {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(2 * VALUE_BYTES as i32 + 1000);
    let topic = FetchTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
    send(reader, 11, &FetchRequest::default().with_max_bytes(i32::MAX).with_topics(vec![topic]));
    uninterrupted(|| reader.peek(&mut [0])).unwrap();
}

fn read_and_check(reader: &mut TcpStream, offset: i64) {
    let records = receive::<FetchRequest>(reader, 11).responses[0].partitions[0].records.take().unwrap();
    let expected = batch(offset as u8, VALUE_BYTES);
    assert!(records[16..expected.len()] == expected[16..], "other bytes at offset {offset}");
}

#[test]
fn readers_that_stall_pin_a_sixteenth_of_the_memory_and_others_get_copies() {
    const NODE_BYTES: u64 = 2 << 30;
    const STORED: i64 = 200;
    let data = dir();
    let memory = format!("process.memory.bytes={NODE_BYTES}");
    let settings = ["--shards", "1", "--set", &memory, "--set", "tail.memory.bytes=4194304", "--set", "tail.spare.bytes=0"];
    let broker = Broker::start(CORELINE, data.path(), &[&settings[..], &["--set", "read.direct.bytes=0"]].concat());
    let mut producer = broker.connect();
    create(&mut producer, "t", 1);
    (0..STORED + 10).for_each(|offset| produce(&mut producer, "t", 0..1, &batch(offset as u8, VALUE_BYTES)));
    wait_until("everything is flushed", || broker.metric("coreline_unflushed_bytes") == 0.0);
    let offsets = || (0..STORED).step_by(2);
    let read_all = |reader: &mut TcpStream| {
        let before = broker.metric(FILE_BYTES);
        for offset in offsets() {
            ask_for_two(reader, offset);
            read_and_check(reader, offset);
        }
        (broker.metric(FILE_BYTES) - before) as u64
    };
    // For some seconds after the last producer, old records are read in paced pieces instead.
    let mut steady = broker.connect();
    wait_until("a reader that goes on gets more than the limit from files", || read_all(&mut steady) > NODE_BYTES / 16);

    // The broker cannot tell whether a silent client has read its response, so these count as stalled, whatever their sockets take.
    let pinned_by_silent_readers = || {
        let before = broker.metric(FILE_BYTES);
        let mut silent = Vec::new();
        for offset in offsets() {
            let mut reader = broker.connect();
            ask_for_two(&mut reader, offset);
            read_and_check(&mut reader, offset);
            silent.push(reader);
        }
        (broker.metric(FILE_BYTES) - before) as u64
    };
    let pinned = pinned_by_silent_readers();
    assert!((NODE_BYTES / 64..=NODE_BYTES / 16).contains(&pinned), "{pinned} bytes went by sendfile");
    wait_until("the pins of closed connections end", || pinned_by_silent_readers() > NODE_BYTES / 64);
    broker.stop();
}
