//! The trial of the latency objective while a large replica moves to another node, beside compaction and uploads.
//!
//! Its figures mean something only with an optimized program, which `CORELINE_INTEROP_BINARY` names.
//! `CORELINE_MOVE_MB` is the size of the replica.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use coreline_testkit::client::{Client, checked, text};
use coreline_testkit::frames::http;
use coreline_testkit::nodes::{Cluster, number, report};
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_testkit::{PATIENCE, cli, kafka};
use coreline_wire::record::BatchBuilder;
use futures_lite::future::block_on;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};

use crate::CORELINE;
use crate::backup::{attempt, run};
use crate::objective::{Writers, set_objective};
use crate::tier_store::Store;

const SECOND: Duration = Duration::from_secs(1);
const RECORD_BYTES: usize = 10_000;
const BATCH_RECORDS: usize = 10;
/// The compacted and the tiered topic each get a batch in this time: about 2 MB/s.
const BATCH_EVERY: Duration = Duration::from_millis(50);
const KEYS: usize = 1_000;
const WORK: [&str; 2] = ["coreline_compaction_written_bytes_total", "coreline_tier_uploaded_bytes_total"];

/// Writes batches to partition 0 for as long as `goes_on` says so. It gets the number of batches so far.
fn write(sockets: &Sockets, topic: &str, pause: Duration, goes_on: impl Fn(usize) -> bool) {
    let mut client = Client::new(sockets);
    for turn in (0..).take_while(|turn| goes_on(*turn)) {
        let mut batch = BatchBuilder::new();
        for record in turn * BATCH_RECORDS..(turn + 1) * BATCH_RECORDS {
            let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
            batch.push(now_ms, Some(&(record % KEYS).to_be_bytes()), Some(&[record as u8; RECORD_BYTES]), &[]);
        }
        let data = vec![PartitionProduceData::default().with_records(Some(batch.build().unwrap()))];
        let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(data)];
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(10_000).with_topic_data(topics);
        let send = async |client: &mut Client<Sockets>| {
            let (leader, _) = client.leader(topic, 0)?;
            checked(client.call(&leader, 9, &request, PATIENCE).await?.responses[0].partition_responses[0].error_code)
        };
        let deadline = Instant::now() + PATIENCE;
        while let Err(failed) = block_on(send(&mut client)) {
            assert!(failed.is_retriable() && Instant::now() < deadline, "{topic}: {failed:?}");
            block_on(client.back_off());
        }
        sleep(pause);
    }
}

/// The bytes that all nodes have compacted and uploaded.
fn work(cluster: &Cluster) -> [f64; 2] {
    let of_node = |node| http(cluster.admin_address(node).parse().unwrap(), "GET /metrics HTTP/1.1").1;
    let metrics: String = cluster.running().into_iter().map(of_node).collect();
    let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
    WORK.map(|name| metrics.lines().filter(|line| line.starts_with(name)).map(value).sum())
}

/// Ends the background writers also if the trial fails.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn three_nodes_with_topics() -> (Cluster, Store) {
    let mut cluster = Cluster::empty(CORELINE);
    let store = Store::directory(&mut cluster);
    cluster.arguments = store.arguments();
    cluster.arguments.extend(["--set=balance.mode=off", "--set=log.cleaner.backoff.ms=500"].map(String::from));
    cluster.shards = vec![1; 3];
    cluster.found(3);
    run(&cluster, "topic create orders -p 6 -r 3");
    run(&cluster, "topic create bulk -p 1 -r 1");
    run(&cluster, "topic create keyed -p 1 -r 3 -c cleanup.policy=compact -c segment.bytes=4194304 -c min.cleanable.dirty.ratio=0.1");
    let tiered =
        "topic create tiered -p 1 -r 3 --if-not-exists -c remote.storage.enable=true -c segment.bytes=4194304 -c local.retention.ms=2000";
    cluster.wait_for("a tiered topic", |cluster| attempt(cluster, tiered));
    (cluster, store)
}

#[test]
#[ignore = "long: moves 2 GB, and needs an optimized program"]
fn the_objective_holds_while_a_replica_moves_beside_compaction_and_uploads() {
    if kafka::is_target() {
        return;
    }
    let ((mut cluster, _store), megabytes) = (three_nodes_with_topics(), number("CORELINE_MOVE_MB").unwrap_or(2_000));
    let batches = megabytes as usize * 1_000_000 / (RECORD_BYTES * BATCH_RECORDS);
    write(&cluster.sockets, "bulk", Duration::ZERO, |turn| turn < batches);
    let source = cluster.leader("bulk", 0);
    let line = format!("cluster move bulk --to {} --wait=3600s", cluster.id((source + 1) % 3));
    let writers = Writers::start(&mut cluster, "orders", 6);
    sleep(5 * SECOND);
    let quiet = writers.p99_of_next(&cluster, 10 * SECOND);
    let objective = Duration::from_millis((3 * quiet).as_millis() as u64 + 1);
    set_objective(&cluster, objective.as_millis() as u64);

    let (is_over, sockets) = (AtomicBool::new(false), cluster.sockets.clone());
    let (mut seconds, took, before) = std::thread::scope(|scope| {
        let (over, sockets) = (Over(&is_over), &sockets);
        let is_over = over.0;
        for topic in ["keyed", "tiered"] {
            scope.spawn(move || write(sockets, topic, BATCH_EVERY, |_| !is_over.load(Ordering::Relaxed)));
        }
        let has_both = |done: [f64; 2]| if done.iter().all(|bytes| *bytes > 0.0) { Ok(done) } else { Err(format!("{done:?}")) };
        let before = cluster.wait_for("compaction and uploads", |cluster| has_both(work(cluster)));
        let (began, mut seconds) = (Instant::now(), Vec::new());
        let (address, words) = (cluster.address(0), Vec::from_iter(line.split(' ')));
        let moving = scope.spawn(move || cli::run(CORELINE, address, &words, "").result().map(|_| began.elapsed()));
        while seconds.is_empty() || !moving.is_finished() {
            seconds.push(writers.p99_of_next(&cluster, SECOND));
        }
        (seconds, moving.join().unwrap().unwrap(), before)
    });
    let (after, met) = (work(&cluster), seconds.iter().filter(|p99| **p99 <= objective).count());
    seconds.sort_unstable();
    let [compacted, uploaded] = [0, 1].map(|at| (after[at] - before[at]) / 1e6);
    report(&format!("quiet p99 {quiet:.1?}, objective {objective:?}; compaction wrote {compacted:.0} MB, uploads {uploaded:.0} MB"));
    report(&format!("{megabytes} MB moved in {took:.1?}, at {:.1} MB/s", megabytes as f64 / took.as_secs_f64()));
    let (median, worst) = (seconds[seconds.len() / 2], seconds[seconds.len() - 1]);
    report(&format!("objective met in {met} of {} seconds; their p99: median {median:.1?}, worst {worst:.1?}", seconds.len()));
    writers.finish(&cluster);
    // A debug build is too slow for it.
    let is_judged = !cfg!(debug_assertions) || std::env::var_os("CORELINE_INTEROP_BINARY").is_some();
    assert!(!is_judged || 100 * met >= 95 * seconds.len(), "the objective was met in under 95 % of the seconds");
}
