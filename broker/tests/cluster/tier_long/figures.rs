//! The figures of tiered storage. Each trial prints its own; `CORELINE_INTEROP_BINARY` names an optimized broker for them.
//!
//! | variable | default | sets |
//! |---|---|---|
//! | `CORELINE_TIER_PACKS` | 100,000 | the packs of the restart, and of the larger tier whose memory is measured |
//! | `CORELINE_TIER_MB` | 2,000 | the size of the partition that gets a new replica. The far store has half of it |
//! | `CORELINE_STORE_DELAY_MS` | 50 | the delay of each request to the far store |

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_testkit::client::{Client, Failed, Network, checked, text};
use coreline_testkit::needs;
use coreline_testkit::nodes::{number, report};
use coreline_testkit::sockets::{Sockets, sleep};
use coreline_tier::catalog::{Catalog, Group, Link};
use coreline_tier::name::{Folder, PackName};
use coreline_tier::pack::{self, Context, Label, batches};
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::BatchBuilder;
use futures_lite::future::block_on;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use crate::tier_store::Store;
use crate::tier_trial::{
    BATCH, EARLIEST, EARLIEST_LOCAL, LATEST, LATEST_TIERED, RESPONSE, Trial, metric, report_of, value, wait_for_trouble,
};
use crate::times::judge;

/// Packs in a group, as an optimized broker writes them.
const GROUP_PACKS: i64 = 256;
/// So many of each group are planted with their catalog, and only those are read. All catalogs together would take 2 GB.
const READ_PACKS: i64 = 16;
/// What the manual allows for extents and indexes.
const CACHES_BYTES: u64 = (128 + 16) << 20;
const MB: u64 = 1_000_000;

fn packs() -> i64 {
    number("CORELINE_TIER_PACKS").unwrap_or(100_000) as i64
}

fn megabytes() -> u64 {
    number("CORELINE_TIER_MB").unwrap_or(2_000)
}

#[test]
#[ignore = "long: it plants 100,000 packs"]
fn a_node_with_many_packs_starts_at_once_without_its_store() {
    let (count, mut times) = (packs(), Vec::new());
    let mut trial = with_planted_packs(count);
    trial.cluster.stop(0);
    let store = trial.store.address.url.clone();
    fs::rename(&store, format!("{store}.away")).unwrap();
    for start in 0..5 {
        let began = Instant::now();
        trial.cluster.spawn(0);
        trial.wait_for_offset("t", LATEST, count + start * BATCH);
        times.push(began.elapsed());
        assert_eq!([EARLIEST, LATEST_TIERED].map(|at| trial.offset("t", at)), [0, count - 1]);
        trial.write_local("t", count + start * BATCH);
        trial.cluster.stop(0);
    }
    judge(&format!("a start with {count} packs and no store, until ListOffsets is answered"), times, Duration::from_secs(1));
    fs::rename(format!("{store}.away"), &store).unwrap();
    trial.spawn(0);
    trial.read("t", 0..1);
    trial.read("t", count - 1..count + 5 * BATCH);
}

#[test]
#[ignore = "long: it plants 110,000 packs"]
fn memory_is_bounded_at_ten_times_the_packs() {
    let [(small_idle, small_peak), (idle, peak)] = [packs() / 10, packs()].map(memory_with);
    assert!(idle <= small_idle + small_idle / 10, "an idle node grows from {small_idle} to {idle} bytes");
    assert!(peak <= small_peak.max(idle + CACHES_BYTES), "a reader takes {} bytes", peak - idle);
}

/// The resident bytes after a start, and the most while a consumer reads in every group.
fn memory_with(count: i64) -> (u64, u64) {
    let mut trial = with_planted_packs(count);
    trial.cluster.stop(0);
    trial.spawn(0);
    trial.wait_for_health();
    let resident = |trial: &Trial| metric(&trial.cluster, 0, "process_resident_memory_bytes");
    let (idle, mut peak) = (resident(&trial), 0);
    for end in (GROUP_PACKS..=count).step_by(GROUP_PACKS as usize) {
        trial.read("t", end - READ_PACKS..end);
        peak = resident(&trial).max(peak);
    }
    report(&format!("memory with {count} packs: {} MB after a start, at most {} MB with a reader", idle / MB, peak / MB));
    (idle, peak)
}

/// A node whose topic `t` has so many packs of one record each. The node adopts them, as if its metadata had lost their commits.
fn with_planted_packs(count: i64) -> Trial {
    let mut trial = Trial::start(Store::directory, 1);
    trial.cluster.expect_errors(&["tiered storage: "]);
    trial.run("topic create t -p 1 -c retention.ms=-1");
    for from in (0..count).step_by(10_000) {
        let mut batch = BatchBuilder::new();
        (from..count.min(from + 10_000)).for_each(|_| batch.push(trial.old_ms, None, None, &[]));
        trial.send("t", batch.build().unwrap());
    }
    trial.run(&format!("topic trim t -o {count}"));
    // The node must not see the folder before it is whole.
    let store = trial.store.address.url.clone();
    let hidden = format!("{store}.hidden");
    fs::rename(&store, &hidden).unwrap();
    trial.run("topic alter t --set remote.storage.enable=true");
    let tier = report_of(&trial.cluster, 0).unwrap().topics[0].tier;
    plant(Path::new(&hidden), Folder { tier, partition: 0 }, count, trial.old_ms);
    fs::rename(&hidden, &store).unwrap();
    trial.wait_for_offset("t", LATEST_TIERED, count - 1);
    trial
}

fn plant(store: &Path, folder: Folder, count: i64, written_ms: i64) {
    fs::create_dir_all(store.join(folder.to_string())).unwrap();
    let (mut catalog, mut position) = (Catalog::default(), 0);
    for offset in 0..count {
        let mut batch = BatchBuilder::new().base_offset(offset).leader_epoch(0);
        batch.push(written_ms, None, Some(value(offset).as_bytes()), &[]);
        let name = PackName { end: Offset::new(offset + 1), epoch: LeaderEpoch::ZERO, random: offset as u64 };
        let label = Label { folder, name, from: Offset::new(offset), position, written_ms };
        let is_read = offset % GROUP_PACKS >= GROUP_PACKS - READ_PACKS || offset >= count - READ_PACKS;
        let earlier = if is_read { catalog.clone() } else { Catalog::default() };
        let context = Context { earlier, epochs: vec![(LeaderEpoch::ZERO, Offset::ZERO)], ..Context::default() };
        let (object, _, pack) = pack::encode(label, context, &[batch.build().unwrap()], &[]);
        fs::write(store.join(folder.object(name)), object).unwrap();
        position += u64::from(pack.bytes);
        catalog.recent.push(pack);
        if let [first, .., before, _] = catalog.recent[..]
            && catalog.recent.len() == GROUP_PACKS as usize
        {
            catalog.groups.push(Group { last: Link { pack, before: Some(before) }, from: first.from, newest_ms: written_ms });
            catalog.recent.clear();
        }
    }
}

#[test]
#[ignore = "long: it writes 2 GB"]
fn a_new_replica_of_a_large_partition_copies_only_the_local_part() {
    let (total, mut trial) = (megabytes() * MB, Trial::start(Store::directory, 3));
    let local = total / 20;
    trial.create("t", &format!("-r 1 -c local.retention.bytes={local} -c segment.bytes={}", (local / 6).max(1 << 20)));
    trial.write_local("t", 0);
    let end = fill(&mut trial, megabytes());
    let old = trial.cluster.leader("t", 0);
    let kept = trial.cluster.wait_for("local retention", |cluster| match report_of(cluster, old)?.led.pop() {
        Some(led) if led.local_bytes < local + local / 4 => Ok(led.local_bytes),
        other => Err(format!("{other:?}")),
    });
    let (new, began) = ((old + 1) % 3, Instant::now());
    trial.move_to("t", new);
    let (took, copied) = (began.elapsed(), metric(&trial.cluster, new, "coreline_replication_received_bytes_total"));
    report(&format!("a new replica of {} MB, {} MB local: {} MB copied in {} ms", total / MB, kept / MB, copied / MB, took.as_millis()));
    assert!((local..local + local / 2).contains(&copied), "{copied} bytes");
    // Only the first pack has this batch.
    trial.write_local("t", 0);
    assert_eq!([EARLIEST, LATEST].map(|at| trial.offset("t", at)), [0, end]);
    trial.read("t", 0..1);
}

#[test]
#[ignore = "long: it writes and reads 1 GB"]
fn a_reader_has_many_requests_under_way_to_a_far_store() {
    needs!("weed", "curl");
    let mut trial = Trial::start(Store::bucket, 1);
    trial.create("t", "");
    let end = fill(&mut trial, megabytes() / 2);
    empty_log(&mut trial, end);
    // No index is in memory then.
    trial.cluster.stop(0);
    trial.spawn(0);
    trial.wait_for_health();

    let gate = &trial.store.gate;
    // A longer delay shows the limit that reading ahead sets, also with a build whose own work is slow.
    let delay_ms = number("CORELINE_STORE_DELAY_MS").unwrap_or(50);
    gate.delay_ms.store(delay_ms, SeqCst);
    let counters = [&gate.delayed_max, &gate.requests, &gate.connections];
    counters.iter().for_each(|counter| counter.store(0, SeqCst));
    let (began, mut client, mut next, mut bytes) = (Instant::now(), Client::new(&trial.cluster.sockets), 0, 0);
    while next < end {
        bytes += fetch(&mut client, &trial.cluster.address(0), &mut next).unwrap();
        assert!(began.elapsed() < Duration::from_secs(300), "the reader is at offset {next}");
    }
    let (took, [at_once, requests, connections]) = (began.elapsed(), counters.map(|counter| counter.load(SeqCst)));
    let rate = bytes as f64 / MB as f64 / took.as_secs_f64();
    report(&format!("{delay_ms} ms per request: {rate:.1} MB/s, {requests} requests, {connections} new connections, {at_once} at once"));
    assert!(at_once >= 12, "{at_once} requests at once");
    assert!(connections <= 32, "{connections} new connections");
    // 100 MB/s at 50 ms.
    judge(&format!("{} MB from a far store", bytes / MB), vec![took], Duration::from_millis(bytes / MB * delay_ms / 5));
}

#[test]
#[ignore = "long: it writes 80 MB/s for two minutes, and keeps that in memory"]
fn uploads_keep_up_with_a_bucket_that_is_slow_for_each_request() {
    const PARTITIONS: u64 = 12;
    const MB_PER_SECOND: u64 = 80;
    const PACK_MB: u64 = 34;
    /// A third of the run, in seconds. In the first one, the packs on their way and the records that are read back reach their level.
    const THIRD: usize = 40;
    let mut trial = Trial::start(Store::bucket_in_memory, 1);
    trial.create("t", &format!("-c segment.bytes={}", 64 << 20));
    trial.run("topic alter t --set local.retention.bytes=1");
    trial.run(&format!("topic add-partitions t --to {PARTITIONS}"));
    trial.store.gate.delay_ms.store(30, SeqCst);
    trial.store.gate.bytes_per_second.store(10 * MB, SeqCst);
    let batch = batch_of(&trial, 100_000);
    // Otherwise all packs would be due in the same moment, and the bytes that wait would swing by a pack for each partition.
    for partition in 0..PARTITIONS {
        (0..partition * PACK_MB / PARTITIONS).for_each(|_| _ = trial.send_to("t", partition as i32, batch.clone()));
    }
    let (began, mut samples) = (Instant::now(), Vec::new());
    for sent in 1..=3 * THIRD as u64 * MB_PER_SECOND {
        trial.send_to("t", (sent % PARTITIONS) as i32, batch.clone());
        if sent % MB_PER_SECOND == 0 {
            let led = report_of(&trial.cluster, 0).unwrap().led;
            let [pending, local] = [led.iter().map(|one| one.pending_bytes).sum(), led.iter().map(|one| one.local_bytes).sum::<u64>()];
            samples.push([pending, local, metric(&trial.cluster, 0, "process_resident_memory_bytes")]);
        }
        sleep((Duration::from_secs(sent) / MB_PER_SECOND as u32).saturating_sub(began.elapsed()));
    }
    let took = began.elapsed();
    let mean = |seconds: &[[u64; 3]], at: usize| seconds.iter().map(|sample| sample[at]).sum::<u64>() / seconds.len() as u64 / MB;
    let [middle, last] = [&samples[THIRD..2 * THIRD], &samples[2 * THIRD..]].map(|seconds| [0, 1, 2].map(|at| mean(seconds, at)));
    report(&format!("{took:.1?}; MB not uploaded, on the disk and resident: {middle:?} in the second third, {last:?} in the last"));
    judge("two minutes of 80 MB/s", vec![took], Duration::from_secs(124));
    // A node that falls behind by a twentieth would add so much.
    let growth_mb = THIRD as u64 * MB_PER_SECOND / 20;
    assert!(middle.into_iter().zip(last).all(|(before, after)| after < before + growth_mb), "one of them grows");
}

#[test]
#[ignore = "long: it measures for 45 s"]
fn producers_are_as_fast_while_the_store_hangs() {
    needs!("weed", "curl");
    let mut trial = Trial::start(Store::bucket, 1);
    trial.cluster.expect_errors(&["tiered storage: "]);
    trial.create("t", "");
    let end = fill(&mut trial, 100);
    empty_log(&mut trial, end);
    trial.run(&format!("topic alter t --set segment.bytes={} --set local.retention.ms=5s", 16 << 20));
    let (address, sockets, is_over) = (trial.cluster.address(0), trial.cluster.sockets.clone(), AtomicBool::new(false));
    let (before, during) = std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut client, mut next, began) = (Client::new(&sockets), 0, Instant::now());
            // The time limit ends it if the trial fails.
            while !is_over.load(SeqCst) && began.elapsed() < Duration::from_secs(120) {
                let fetched = fetch(&mut client, &address, &mut next);
                assert!(fetched.err().is_none_or(Failed::is_retriable), "{fetched:?}");
                next %= end;
                sleep(Duration::from_millis(200));
            }
        });
        produce_for(&mut trial, Duration::from_secs(5));
        let before = produce_for(&mut trial, Duration::from_secs(20));
        trial.store.gate.is_shut.store(true, SeqCst);
        let during = produce_for(&mut trial, Duration::from_secs(20));
        is_over.store(true, SeqCst);
        (before, during)
    });
    wait_for_trouble(&mut trial.cluster, "s3://bucket");
    let ratio = during.as_secs_f64() / before.as_secs_f64();
    report(&format!("the p99 of a producer: {before:.2?} with the store, {during:.2?} while it hangs, ratio {ratio:.2}"));
    judge("the p99 while the store hangs", vec![during], before.mul_f64(1.1));
}

/// Writes 10 kB every 2 ms, one request at a time. Returns the p99.
fn produce_for(trial: &mut Trial, time: Duration) -> Duration {
    let (batch, began, mut times) = (batch_of(trial, 1_000), Instant::now(), Vec::new());
    while began.elapsed() < time {
        let sent = Instant::now();
        trial.send("t", batch.clone());
        times.push(sent.elapsed());
        sleep(Duration::from_millis(2).saturating_sub(sent.elapsed()));
    }
    times.sort();
    times[times.len() * 99 / 100]
}

/// Ten records of this size, without a producer id.
fn batch_of(trial: &Trial, record_bytes: usize) -> Bytes {
    let mut batch = BatchBuilder::new();
    (0..10).for_each(|_| batch.push(trial.cluster.sockets.timestamp(), None, Some(&vec![b'x'; record_bytes]), &[]));
    batch.build().unwrap()
}

/// Writes batches of 1 MB to `t`, and returns its end.
fn fill(trial: &mut Trial, megabytes: u64) -> i64 {
    let batch = batch_of(trial, 100_000);
    for _ in 0..megabytes {
        trial.send("t", batch.clone());
    }
    trial.offset("t", LATEST)
}

fn empty_log(trial: &mut Trial, end: i64) {
    trial.run("topic alter t --set local.retention.ms=1");
    trial.wait_for_offset("t", EARLIEST_LOCAL, end);
}

/// Fetches once from `t` with the limits of Kafka's consumer, and moves the position. Returns the bytes.
fn fetch(client: &mut Client<Sockets>, address: &str, next: &mut i64) -> Result<u64, Failed> {
    let part = FetchPartition::default().with_fetch_offset(*next).with_partition_max_bytes(1 << 20);
    let topics = vec![FetchTopic::default().with_topic(text("t").into()).with_partitions(vec![part])];
    let request = FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_max_bytes(50 << 20).with_topics(topics);
    let response = block_on(client.call(address, 12, &request, RESPONSE))?;
    let part = &response.responses[0].partitions[0];
    checked(part.error_code)?;
    let mut bytes = 0;
    for (header, positions) in batches(part.records.as_deref().unwrap_or_default()) {
        assert_eq!(header.base_offset, *next);
        *next = header.next_offset();
        bytes += positions.len() as u64;
    }
    Ok(bytes)
}
