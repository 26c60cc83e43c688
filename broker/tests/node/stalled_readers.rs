//! Many readers that stop reading, on a node in a control group of 512 MiB: what the process, its lent pages and its sockets hold.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;

use coreline_testkit::frames::{receive, send};
use coreline_testkit::machine::skipped;
use coreline_testkit::waiting::uninterrupted;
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
