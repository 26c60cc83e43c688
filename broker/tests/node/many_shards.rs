//! What a record costs on a node with many shards: wake-ups, reads and hops. All are counted, so two cores can test 64 shards.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use coreline_storage::io::sim::Rng;
use coreline_testkit::{Broker, PATIENCE, broker, dir, frames, read_frame};
use coreline_wire::record::{BatchBuilder, Batches};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

use crate::CORELINE;
use crate::reads::{create, delete_records, drop_from_cache, of_process};

pub(crate) const MOVED: &str = "coreline_connections_moved_total";
const CROSSED: &str = "coreline_cross_shard_requests_total";
/// Too few for a consumer's connection to move, so each record crosses shards.
const ROUNDS: i64 = 30;

fn start(data: &Path, shards: &str) -> Broker {
    let settings =
        ["journal.file.bytes=1048576", "journal.max.bytes=16777216", "log.durability.class=replicated", "read.direct.bytes=8388608"];
    let args: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).chain(["--shards", shards]).collect();
    Broker::start(&broker::chosen(CORELINE), data, &args)
}

fn send<R: Request>(stream: &mut impl Write, version: i16, request: &R) {
    stream.write_all(&frames::framed("test", 1, version, request)).unwrap();
}

fn receive<R: Request>(stream: &mut impl Read, version: i16) -> R::Response {
    frames::decoded::<R>(read_frame(stream).expect("an answer").into(), version)
}

pub(crate) fn call<R: Request>(stream: &mut (impl Read + Write), version: i16, request: &R) -> R::Response {
    send(stream, version, request);
    receive::<R>(stream, version)
}

/// Sends a record of `len` bytes to each of these partitions of `t`.
fn send_records(stream: &mut impl Write, partitions: impl IntoIterator<Item = i32>, len: usize) {
    let mut batch = BatchBuilder::new();
    batch.push(coreline_dataplane::time::now_ms(), None, Some(&vec![7; len]), &[]);
    let part = PartitionProduceData::default().with_records(Some(batch.build().unwrap()));
    let parts = partitions.into_iter().map(|index| part.clone().with_index(index)).collect();
    let topic = TopicProduceData::default().with_name(TopicName("t".into())).with_partition_data(parts);
    send(stream, 8, &ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic]));
}

/// The offset of the first of them.
fn acknowledged(stream: &mut impl Read) -> i64 {
    let parts = receive::<ProduceRequest>(stream, 8).responses.remove(0).partition_responses;
    assert!(parts.iter().all(|part| part.error_code == 0), "{parts:?}");
    parts[0].base_offset
}

fn produce(stream: &mut TcpStream, partitions: impl IntoIterator<Item = i32>, len: usize) {
    send_records(stream, partitions, len);
    acknowledged(stream);
}

/// Produces to one partition with five requests always in flight, and checks that each is stored once.
pub(crate) fn produce_without_pause(stream: &mut (impl Read + Write), partition: i32, requests: usize) {
    let mut offsets = Vec::new();
    for number in 0..requests + 5 {
        if number < requests {
            send_records(stream, [partition], [10, 3_000, 40_000][number % 3]);
        }
        offsets.extend((number >= 5).then(|| acknowledged(stream)));
    }
    assert!(offsets.is_sorted_by(|a, b| a + 1 == *b), "{offsets:?}");
}

/// Reads the first partitions of `t`, and checks that it gets every record once.
struct Consumer {
    stream: TcpStream,
    request: FetchRequest,
}

impl Consumer {
    fn new(broker: &Broker, offsets: &[i64], has_session: bool) -> Consumer {
        let part = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let parts = (0..).zip(offsets).map(|(index, offset)| part.clone().with_partition(index).with_fetch_offset(*offset)).collect();
        let topic = FetchTopic::default().with_topic(TopicName("t".into())).with_partitions(parts);
        let request = FetchRequest::default().with_max_wait_ms(50_000).with_min_bytes(1).with_topics(vec![topic]);
        Consumer { stream: broker.connect(), request: request.with_session_epoch(if has_session { 0 } else { -1 }) }
    }

    fn ask(&mut self) {
        send(&mut self.stream, 11, &self.request);
        // As librdkafka does.
        self.request.topics[0].partitions.rotate_left(1);
    }

    /// The numbers of records and of their bytes.
    fn take(&mut self) -> (usize, usize) {
        let (response, mut records, mut bytes) = (receive::<FetchRequest>(&mut self.stream, 11), 0, 0);
        assert_eq!((response.error_code, response.session_id != 0), (0, self.request.session_epoch >= 0));
        self.request.session_id = response.session_id;
        self.request.session_epoch += i32::from(response.session_id != 0);
        for part in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            assert_eq!(part.error_code, 0);
            let wanted = self.request.topics[0].partitions.iter_mut().find(|wanted| wanted.partition == part.partition_index).unwrap();
            for (header, _) in Batches::new(part.records.unwrap_or_default()).map(Result::unwrap) {
                assert_eq!(std::mem::replace(&mut wanted.fetch_offset, header.next_offset()), header.base_offset);
                (records, bytes) = (records + 1, bytes + header.size_bytes());
            }
        }
        assert!(records == 1 || bytes <= self.request.max_bytes as usize, "{records} records of {bytes} bytes");
        (records, bytes)
    }

    fn fetch(&mut self) -> (usize, usize) {
        self.ask();
        self.take()
    }
}

/// How often the shards go to sleep in a round. Of each shard the third lowest count is taken, which leaves out its timers.
/// On a slow host few rounds meet no timer, so it goes on for a while if there are more than `expected`.
fn wake_ups(broker: &Broker, expected: i64, mut round: impl FnMut()) -> i64 {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let is_shard = |task: &Path| read(&task.join("comm")).trim().strip_prefix("shard-").is_some_and(|number| number.parse::<u16>().is_ok());
    let tasks = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().map(|task| task.unwrap().path());
    let shards: Vec<_> = tasks.filter(|task| is_shard(task)).map(|task| task.join("status")).collect();
    assert_eq!(shards.len(), 64);
    let sleeps = |status: String| status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")?.trim().parse::<i64>().ok());
    let (mut totals, began) = (Vec::<Vec<i64>>::new(), Instant::now());
    loop {
        for _ in 0..ROUNDS {
            round();
            totals.push(shards.iter().map(|status| sleeps(read(status)).unwrap()).collect());
        }
        let of_shard = |shard: usize| {
            let mut counts: Vec<i64> = totals.windows(2).map(|pair| pair[1][shard] - pair[0][shard]).collect();
            counts.sort_unstable();
            counts[2]
        };
        let count = (0..shards.len()).map(of_shard).sum();
        if count <= expected || began.elapsed() > PATIENCE {
            return count;
        }
    }
}

#[test]
fn a_record_wakes_only_its_own_shard_and_that_of_its_consumer() {
    let data = dir();
    let broker = start(data.path(), "64");
    let mut producer = broker.connect();
    create(&mut producer, "t", 64);
    (0..2 * ROUNDS).for_each(|_| produce(&mut producer, [0], 10));
    let alone = wake_ups(&broker, 4, || produce(&mut producer, [0], 10));
    for (has_session, isolation_level) in [(false, 0), (true, 0), (false, 1)] {
        send_records(&mut producer, [0], 10);
        let mut consumer = Consumer::new(&broker, &[&[acknowledged(&mut producer) + 1][..], &[0; 63]].concat(), has_session);
        consumer.request.isolation_level = isolation_level;
        let both = wake_ups(&broker, alone + 6, || {
            consumer.ask();
            std::thread::sleep(Duration::from_millis(1));
            produce(&mut producer, [0], 10);
            assert_eq!(consumer.take().0, 1);
        });
        consumer.request.max_wait_ms = 1;
        let idle = wake_ups(&broker, 6, || assert_eq!(consumer.fetch().0, 0));
        eprintln!("session {has_session}: {both} wake-ups per record, {alone} without the consumer, {idle} for a fetch without records");
        assert!(both - alone <= 6 && idle <= 6);
    }
    broker.stop();
}

#[test]
fn a_fetch_shows_all_that_was_acknowledged_before_it() {
    let data = dir();
    let broker = start(data.path(), "6");
    let (mut producer, mut rng) = (broker.connect(), Rng::new(1));
    create(&mut producer, "t", 9);
    let mut consumers = [false, true].map(|has_session| Consumer::new(&broker, &[0; 9], has_session));
    for round in 0..300 {
        let partitions: Vec<i32> = (0..9).filter(|partition| *partition == round % 9 || rng.below(6) == 0).collect();
        for consumer in &mut consumers {
            (consumer.request.min_bytes, consumer.request.isolation_level) = (1, (round / 50 % 2) as i8);
        }
        // One of them waits for exactly these records.
        consumers.swap(0, rng.below(2) as usize);
        consumers[0].request.min_bytes = 1000 * partitions.len() as i32;
        consumers[0].ask();
        produce(&mut producer, partitions.iter().copied(), 1000);
        assert_eq!([consumers[1].fetch().0, consumers[0].take().0], [partitions.len(); 2], "round {round}");
    }
    let Consumer { stream, request } = consumers.iter_mut().find(|consumer| consumer.request.session_id == 0).unwrap();
    request.max_wait_ms = 5;
    let mut parts = || call(stream, 11, request).responses.remove(0).partitions;
    assert!(parts().iter().all(|part| part.log_start_offset == 0));
    delete_records(&mut producer, "t", 0..9);
    assert!(parts().iter().all(|part| part.log_start_offset == part.high_watermark));
    broker.stop();
}

/// Fills partitions with batches, and has `read` return the bytes read per byte sent after a restart.
fn check_reads(shards: &str, (partitions, batches, len): (i32, usize, usize), read: impl Fn(&Broker, &Path) -> Vec<f64>) {
    let data = dir();
    let broker = start(data.path(), "1");
    let mut producer = broker.connect();
    create(&mut producer, "t", partitions);
    (0..batches).for_each(|_| produce(&mut producer, 0..partitions, len));
    // The logs come to rest before the stop.
    for _ in (0..300).take_while(|_| broker.metric("coreline_unflushed_bytes") > 0.0) {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    broker.stop();
    let broker = start(data.path(), shards);
    let ratios = read(&broker, data.path());
    broker.stop();
    eprintln!("{shards} shards: bytes read per byte sent: {ratios:.2?}");
    assert!(ratios.iter().all(|ratio| *ratio <= 1.5), "{ratios:.2?}");
}

/// The bytes read from the device for each that `fetch` gets. Of a file system in memory the checked bytes count.
fn read_per_byte(broker: &Broker, data: &Path, fetch: impl FnOnce() -> usize) -> f64 {
    let is_in_memory = nix::sys::statfs::statfs(data).unwrap().filesystem_type() == nix::sys::statfs::TMPFS_MAGIC;
    let read = || if is_in_memory { broker.metric("coreline_checked_bytes_total") } else { of_process(broker, "io", "read_bytes:") as f64 };
    drop_from_cache(data);
    let (before, sent) = (read(), fetch());
    (read() - before) / sent as f64
}

#[test]
#[ignore = "measured: a busy host drops pages, and lets what was read ahead expire"]
fn old_records_are_read_once_however_small_the_fetch() {
    // The limits of the request and of a partition, the partitions, and the records to read: the first fetch, or all.
    let cases =
        [(100_000, 1 << 20, 8, 128), (1 << 20, 1 << 20, 64, 1), (4 << 20, 1 << 20, 64, 1), (1000, 1000, 4, 64), (1 << 20, 1000, 8, 128)];
    check_reads("64", (64, 16, 40_000), |broker, data| {
        let ratios = cases.map(|(max_bytes, partition_max_bytes, partitions, records)| {
            let mut consumer = Consumer::new(broker, &vec![0; partitions], false);
            consumer.request.max_bytes = max_bytes;
            consumer.request.topics[0].partitions.iter_mut().for_each(|part| part.partition_max_bytes = partition_max_bytes);
            read_per_byte(broker, data, || {
                let (mut taken, mut sent) = (0, 0);
                while taken < records {
                    let (records, bytes) = consumer.fetch();
                    (taken, sent) = (taken + records, sent + bytes);
                }
                sent
            })
        });
        ratios.to_vec()
    });
}

#[test]
#[ignore = "measured: a busy host drops pages, and lets what was read ahead expire"]
fn old_records_are_read_once_if_a_shard_cannot_read_ahead_in_all_its_partitions() {
    check_reads("1", (30, 12, 100_000), |broker, data| {
        let mut consumer = Consumer::new(broker, &[0], false);
        consumer.request.max_bytes = 110_000;
        let fetch = |number: i32| {
            let part = &mut consumer.request.topics[0].partitions[0];
            (part.partition, part.fetch_offset) = (number % 30, (number / 30).into());
            consumer.fetch().1
        };
        vec![read_per_byte(broker, data, || (0..360).map(fetch).sum())]
    });
}

#[test]
fn connections_settle_on_the_shard_of_their_partition() {
    let data = dir();
    let broker = start(data.path(), "32");
    create(&mut broker.connect(), "t", 16);
    let mut producers: Vec<TcpStream> = (0..4).map(|_| broker.connect()).collect();
    let mut consumers = [false, true, true].map(|has_session| Consumer::new(&broker, &[0], has_session));
    let mut work = || {
        (0..).zip(&mut producers).for_each(|(partition, producer)| produce_without_pause(producer, partition, 50));
        for consumer in &mut consumers {
            consumer.request.max_bytes = 1;
            (0..50).for_each(|_| assert_eq!(consumer.fetch().0, 1));
        }
        [CROSSED, MOVED].map(|name| broker.metric(name))
    };
    let settled = work();
    assert!(settled[0] >= 32.0 && (1.0..=14.0).contains(&settled[1]), "{settled:?}");
    assert_eq!(work(), settled, "nothing crosses or moves any more");
    // One that turns to another partition follows it.
    let began = Instant::now();
    while broker.metric(MOVED) == settled[1] {
        assert!(began.elapsed() < PATIENCE);
        produce_without_pause(&mut producers[0], 9, 100);
    }
    assert_eq!(broker.metric("coreline_fetch_sessions"), 2.0);
    // The metadata shard accepts some of these, and keeps none that carries records.
    let mut many: Vec<TcpStream> = (0..100).map(|_| broker.connect()).collect();
    many.iter_mut().for_each(|stream| produce(stream, [1], 10));
    assert!(broker.http("GET /metrics HTTP/1.1").1.contains("coreline_connections{shard=\"0\"} 0\n"));
    broker.stop();
}

#[test]
fn every_shard_coordinates_the_transactions_of_its_logs() {
    let data = dir();
    for (shards, epoch) in [(4, 0), (3, 1)] {
        let broker = start(data.path(), &shards.to_string());
        let (mut stream, began) = (broker.connect(), Instant::now());
        assert_eq!(call(&mut stream, 1, &FindCoordinatorRequest::default().with_key("a".into()).with_key_type(1)).error_code, 0);
        while epoch > 0 && call(&mut stream, 0, &ListTransactionsRequest::default()).error_code != 0 {
            assert!(began.elapsed() < PATIENCE);
        }
        for number in 0..30 {
            let id = Some(TransactionalId(format!("id-{number}").into()));
            let answer =
                call(&mut stream, 1, &InitProducerIdRequest::default().with_transactional_id(id).with_transaction_timeout_ms(1000));
            assert_eq!((answer.error_code, answer.producer_epoch), (0, epoch));
        }
        assert_eq!(call(&mut stream, 0, &ListTransactionsRequest::default()).transaction_states.len(), 30);
        let page = broker.http("GET /metrics HTTP/1.1").1;
        assert_eq!(page.lines().filter(|line| line.starts_with("coreline_transactional_ids{") && !line.ends_with(" 0")).count(), shards);
        broker.stop();
    }
}
