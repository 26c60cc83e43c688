//! A seeded trial: records are made late for drawn causes beside a throttled client, all nodes restart, and `coreline explain` says why.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coreline_reports::now_ms;
use coreline_testkit::frames::{connect, decoded, framed, read_frame, receive};
use coreline_testkit::namespaces::{on_own_thread, run};
use coreline_testkit::nodes::{Cluster, report};
use coreline_testkit::sockets::sleep;
use coreline_testkit::transactor::Transactor;
use coreline_testkit::{client, kafka, needs};
use coreline_wire::record::BatchBuilder;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ProduceRequest};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::CORELINE;
use crate::disks::make_disks;

const PARTITIONS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plant {
    StoppedLeader,
    StoppedFollower,
    /// The producer does not wait for followers, so only the consumer does.
    StoppedFollowerUnderConsumer,
    SlowSender,
    /// The producer keeps the record for a while.
    Linger,
    OpenTransaction,
    /// A record of the throttled client itself.
    Quota,
    FrozenDisk,
}

/// A record that was made late.
struct Late {
    plant: Plant,
    record: String,
    /// Outcome, cause and node.
    expected: Value,
    /// The host has added so much to its delay that this may rightly be named instead.
    is_disturbed: bool,
}

#[test]
fn late_records_are_explained_after_a_restart_of_all_nodes() {
    if kafka::is_target() {
        return;
    }
    let plants = [Plant::StoppedLeader, Plant::StoppedFollower, Plant::Linger];
    for (late, named, said) in trial(Cluster::empty(CORELINE), plants.map(|plant| (plant, 1_500)).into()) {
        assert!(named == late.expected || late.is_disturbed && named[0] != "not_known", "{:?} is {}:\n{said}", late.plant, late.expected);
    }
}

#[test]
#[ignore = "measured: a stall of the host is a cause too, which rightly wins over the planted one"]
fn of_fifty_late_records_none_gets_a_wrong_cause() {
    needs!("mkfs.ext4", "fsfreeze");
    if kafka::is_target() {
        return;
    }
    on_own_thread(|| {
        use Plant::*;
        let mut cluster = Cluster::empty(CORELINE);
        let mut kinds = vec![StoppedLeader, StoppedFollower, StoppedFollowerUnderConsumer, SlowSender, Linger, OpenTransaction, Quota];
        let disks = make_disks(&cluster);
        kinds.extend(disks.is_ok().then_some(FrozenDisk));
        let rng = &mut cluster.rng;
        let plants = (0..50).map(|_| (kinds[rng.below(kinds.len() as u64) as usize], 600 + rng.below(600))).collect();
        let (seed, all) = (cluster.seed, trial(cluster, plants));
        let others = || all.iter().filter(|(late, named, _)| *named != late.expected);
        let wrong = others().filter(|(_, named, _)| named[0] != "not_known").count();
        let right = all.len() - others().count();
        report(&format!("seed {seed}: {right} right and {wrong} wrong of {} records, with {kinds:?}", all.len()));
        others().for_each(|(late, _, said)| report(&format!("{:?} is {}:\n{said}", late.plant, late.expected)));
        assert!(wrong == 0 && right >= 45, "CORELINE_SEED={seed}");
    });
}

/// Makes a record late by each plant for so many milliseconds. Returns each with the outcome, cause and node, and all that is said.
fn trial(mut cluster: Cluster, plants: Vec<(Plant, u64)>) -> Vec<(Late, Value, String)> {
    let settings = ["broker.session.timeout.ms=20000", "broker.probation.enable=false", "journal.max.bytes=16777216"];
    cluster.arguments.extend(settings.into_iter().flat_map(|setting| ["--set", setting]).map(String::from));
    cluster.found(3);
    cluster.coreline(&["topic", "create", "orders", "bulk", "-p", &PARTITIONS.to_string()]);
    cluster.coreline(&["quota", "set", "--client-id", "batch-job", "producer_byte_rate=20k"]);
    let bulk_leader = cluster.leader("bulk", 0);
    let (address, is_over, throttled) = (cluster.address(bulk_leader), AtomicBool::new(false), Mutex::new(None));
    let lates: Vec<Late> = std::thread::scope(|scope| {
        let _ends = EndsLoad(&is_over);
        for _ in 0..2 {
            scope.spawn(|| exceed_quota(&address, &is_over, &throttled));
        }
        cluster.wait_for("a throttled client", |_| throttled.lock().unwrap().ok_or("none yet".to_owned()));
        plants.into_iter().map(|(plant, ms)| make_late(&mut cluster, plant, Duration::from_millis(ms), &throttled)).collect()
    });
    // A record that is younger at the stop may not have been sent yet.
    sleep(Duration::from_secs(1));
    (0..3).for_each(|node| _ = cluster.stop(node));
    (0..3).for_each(|node| cluster.spawn(node));
    cluster.wait_until_whole();
    let explain = |late: Late| {
        let said = cluster.coreline(&["explain", &late.record, "--json"]);
        let printed: Value = serde_json::from_str(&said).unwrap();
        (late, json!([printed["outcome"], printed["cause"], printed["node"]]), said)
    };
    lates.into_iter().map(explain).collect()
}

struct EndsLoad<'a>(&'a AtomicBool);

impl Drop for EndsLoad<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends without regard to throttle times. `throttled` gets the last record whose response had one, and when it was sent.
fn exceed_quota(address: &str, is_over: &AtomicBool, throttled: &Mutex<Option<(i64, Instant)>>) {
    let mut stream = connect(address.parse().unwrap());
    while !is_over.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let written = stream.write_all(&produce_frame("batch-job", ("bulk", 0), 1, 8_000));
        let Some(frame) = written.ok().and_then(|()| read_frame(&mut stream)) else { return };
        let response = decoded::<ProduceRequest>(frame.into(), 9);
        let answer = &response.responses[0].partition_responses[0];
        match answer.error_code {
            0 if response.throttle_time_ms > 0 => *throttled.lock().unwrap() = Some((answer.base_offset, sent)),
            0 => {}
            _ => sleep(Duration::from_millis(50)),
        }
    }
}

fn make_late(cluster: &mut Cluster, plant: Plant, hold: Duration, throttled: &Mutex<Option<(i64, Instant)>>) -> Late {
    let partition = cluster.rng.below(PARTITIONS) as i32;
    cluster.wait_until_whole();
    // A leader that has answered once has its partition open.
    let (leader, mut stream, next) = loop {
        let leader = cluster.leader("orders", partition);
        let mut stream = connect(cluster.address(leader).parse().unwrap());
        stream.write_all(&produce_frame("shop", ("orders", partition), -1, 10)).unwrap();
        match stored(&mut stream) {
            Some(offset) => break (leader, stream, offset + 1),
            None => sleep(Duration::from_millis(50)),
        }
    };
    let follower = (leader + 1 + cluster.rng.below(2) as usize) % 3;
    let [leader_id, follower_id] = [leader, follower].map(|node| cluster.id(node));
    let found = |cause: &str, node: Option<i32>| json!(["found", cause, node]);
    let mut transactor = (plant == Plant::OpenTransaction).then(|| {
        cluster.wait_for("a producer", |c| Transactor::start(&c.sockets, "shop", true, 60_000).map_err(|failed| format!("{failed:?}")))
    });
    let mut consumer = connect(cluster.address(leader).parse().unwrap());
    if matches!(plant, Plant::StoppedFollowerUnderConsumer | Plant::OpenTransaction) {
        consumer.write_all(&fetch_frame(partition, next, plant == Plant::OpenTransaction)).unwrap();
        sleep(Duration::from_millis(100));
    }
    let held = |node: usize, is_held: bool| match plant {
        Plant::FrozenDisk => run(Command::new("fsfreeze").arg(if is_held { "-f" } else { "-u" }).arg(cluster.data_dir(node))).unwrap(),
        _ => cluster.signal(node, if is_held { Signal::SIGSTOP } else { Signal::SIGCONT }),
    };
    let began = Instant::now();
    let frame = |acks| produce_frame("shop", ("orders", partition), acks, 10);
    let mut send_while_held = |node: usize, acks: i16| {
        held(node, true);
        // A signal takes a moment to reach all threads.
        sleep(Duration::from_millis(50));
        stream.write_all(&frame(acks)).unwrap();
        sleep(hold);
        held(node, false);
        stored(&mut stream)
    };
    let (offset, expected) = match plant {
        Plant::StoppedLeader => (send_while_held(leader, -1), found("standstill", Some(leader_id))),
        Plant::FrozenDisk => (send_while_held(leader, -1), found("slow_disk", Some(leader_id))),
        Plant::StoppedFollower => (send_while_held(follower, -1), found("slow_follower", Some(follower_id))),
        Plant::StoppedFollowerUnderConsumer => (send_while_held(follower, 1), found("slow_follower", Some(follower_id))),
        Plant::SlowSender | Plant::Linger => {
            let frame = frame(-1);
            let (first, rest) = frame.split_at(if plant == Plant::Linger { 0 } else { frame.len() / 2 });
            stream.write_all(first).unwrap();
            sleep(hold);
            stream.write_all(rest).unwrap();
            (stored(&mut stream), if plant == Plant::Linger { json!(["outside", null, null]) } else { found("slow_sender", None) })
        }
        Plant::OpenTransaction => {
            let transactor = transactor.as_mut().unwrap();
            let offset = transactor.write_record("orders", partition, None, Some("x")).unwrap();
            sleep(hold);
            transactor.end(true).unwrap();
            (Some(offset), found("open_transaction", None))
        }
        Plant::Quota => {
            let newer = |_: &Cluster| throttled.lock().unwrap().filter(|(_, sent)| *sent > began).ok_or("none yet".to_owned());
            let record = format!("bulk:0@{}", cluster.wait_for("a throttled record", newer).0);
            return Late { plant, record, expected: found("quota", None), is_disturbed: false };
        }
    };
    if matches!(plant, Plant::StoppedFollowerUnderConsumer | Plant::OpenTransaction) {
        receive::<FetchRequest>(&mut consumer, 12);
    }
    let is_disturbed = began.elapsed() > hold + hold / 4;
    match offset {
        Some(offset) => Late { plant, record: format!("orders:{partition}@{offset}"), expected, is_disturbed },
        // The lead has moved meanwhile, so there is no record.
        None => make_late(cluster, plant, hold, throttled),
    }
}

fn produce_frame(client_id: &str, (topic, partition): (&str, i32), acks: i16, bytes: usize) -> Vec<u8> {
    let mut batch = BatchBuilder::new();
    batch.push(now_ms(), None, Some(&vec![7; bytes]), &[]);
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(client::text(topic).into()).with_partition_data(vec![data]);
    framed(client_id, 1, 9, &ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic]))
}

fn fetch_frame(partition: i32, offset: i64, is_committed: bool) -> Vec<u8> {
    let part = FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(1 << 18);
    let topic = FetchTopic::default().with_topic(client::text("orders").into()).with_partitions(vec![part]);
    let request = FetchRequest::default().with_max_bytes(1 << 18).with_isolation_level(is_committed.into()).with_topics(vec![topic]);
    framed("billing", 1, 12, &request.with_max_wait_ms(20_000).with_min_bytes(1))
}

/// The offset in the next response, unless its batch was refused.
fn stored(stream: &mut TcpStream) -> Option<i64> {
    let response = receive::<ProduceRequest>(stream, 9);
    let answer = &response.responses[0].partition_responses[0];
    (answer.error_code == 0).then_some(answer.base_offset)
}
