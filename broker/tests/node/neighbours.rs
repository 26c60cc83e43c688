//! A client that is heavy, slow or gone holds up no other, and none of its own requests is dropped or overtaken.

use std::io::Write;
use std::net::{Shutdown, TcpStream};

use bytes::Bytes;
use coreline_storage::io::sim::Rng;
use coreline_testkit::frames::{ask, framed, receive, send};
use coreline_testkit::waiting::{wait_for, wait_until};
use coreline_testkit::{Broker, cli, dir, read_frame};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::BatchBuilder;
use coreline_wire::record::attributes::Compression;
use kafka_protocol::messages::fetch_request::FetchTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiVersionsRequest, FindCoordinatorRequest, MetadataRequest, ProduceRequest};

use crate::CORELINE;
use crate::requests::{create, delete, latest, long_poll, name, offset_of, one_record};

/// The settings of a topic whose batches take long to recompress.
const SLOW: &str = "-c compression.type=zstd -c compression.zstd.level=19";

fn start(data: &tempfile::TempDir, shards: &str, settings: &[&str]) -> Broker {
    let mut args = vec!["--shards", shards, "--set", "log.retention.ms=-1", "--set", "offsets.topic.num.partitions=1"];
    args.extend(settings.iter().flat_map(|setting| ["--set", setting]));
    Broker::start(CORELINE, data.path(), &args)
}

fn run(broker: &Broker, line: &str) {
    let words: Vec<&str> = line.split(' ').collect();
    let told = cli::command(CORELINE, broker.addr.to_string(), &words).output().unwrap();
    assert!(told.status.success(), "{line}: {told:?}");
}

fn batch(mut builder: BatchBuilder, value: &[u8]) -> Bytes {
    builder.push(1_700_000_000_000, None, Some(value), &[]);
    builder.build().unwrap()
}

/// 200 KB that take zstd seconds at its highest level.
fn slow_to_recompress() -> Bytes {
    let mut random = Rng::new(1);
    let value: Vec<u8> = (0..900_000).map(|_| b"ab"[random.below(2) as usize]).collect();
    batch(BatchBuilder::new().compression(Compression::Gzip, Some(1)), &value)
}

/// A few kilobytes that a compute thread has to unpack.
fn packed() -> Bytes {
    batch(BatchBuilder::new().compression(Compression::Gzip, None), &vec![7; 20 << 20])
}

fn idempotent(sequence: i32) -> Bytes {
    batch(BatchBuilder::new().producer(7, 0, sequence), b"order")
}

fn request(topic: &str, partition: i32, records: Bytes) -> ProduceRequest {
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(records));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(600_000).with_topic_data(vec![topic])
}

fn code_of(stream: &mut TcpStream) -> ErrorCode {
    ErrorCode::from_code(receive::<ProduceRequest>(stream, 9).responses[0].partition_responses[0].error_code)
}

fn produce(stream: &mut TcpStream, request: &ProduceRequest) -> ErrorCode {
    send(stream, 9, request);
    code_of(stream)
}

fn end_of(stream: &mut TcpStream, topic: &str, partition: i32) -> i64 {
    ask(stream, 5, &latest(topic, partition)).topics[0].partitions[0].offset
}

fn await_coordinator(stream: &mut TcpStream) {
    let find = FindCoordinatorRequest::default().with_key("g".into());
    wait_until("the group has a coordinator", || ask(stream, 2, &find).error_code == 0);
    let (fetch, _) = offset_of("quiet", 0);
    wait_until("its offsets are loaded", || ask(stream, 5, &fetch).error_code == 0);
}

/// Sends bytes on a new connection, from a thread, because the broker may not read all of them.
fn send_all(broker: &Broker, bytes: Vec<u8>) -> TcpStream {
    let stream = broker.connect();
    let mut sending = stream.try_clone().unwrap();
    std::thread::spawn(move || sending.write_all(&bytes));
    stream
}

#[test]
fn a_backlog_holds_up_only_later_batches_of_its_connection_and_partition() {
    /// They take a thread for more than a minute, and together stay below what a connection may have waiting.
    const BACKLOG: usize = 30;
    for shards in ["1", "2"] {
        let data = dir();
        let broker = start(&data, shards, &[]);
        let mut quiet = broker.connect();
        run(&broker, &format!("topic create bulk -p 2 {SLOW}"));
        create(&mut quiet, "quiet", 2);
        await_coordinator(&mut quiet);
        let mut requests = vec![request("bulk", 0, slow_to_recompress()); BACKLOG];
        requests.extend([one_record("quiet", 0), one_record("quiet", 1)]);
        let _bulk = send_all(&broker, requests.iter().flat_map(|request| framed("bulk", 1, 9, request)).collect());

        wait_until("the same connection's batches for other partitions are stored", || {
            (0..2).all(|at| end_of(&mut quiet, "quiet", at) == 1)
        });
        for other in [one_record("quiet", 0), one_record("bulk", 1), request("quiet", 1, packed())] {
            assert_eq!(produce(&mut quiet, &other), ErrorCode::None);
        }
        let (_, commit) = offset_of("quiet", 0);
        assert_eq!(ask(&mut quiet, 7, &commit(1)).topics[0].partitions[0].error_code, 0);
        send(&mut quiet, 9, &one_record("bulk", 0));
        let offset = receive::<ProduceRequest>(&mut quiet, 9).responses[0].partition_responses[0].base_offset;
        assert!((0..BACKLOG as i64).contains(&offset), "with {shards} shards the quiet client got offset {offset}");
        broker.kill();
    }
}

#[test]
fn requests_that_have_arrived_are_carried_out_after_their_client_has_closed() {
    let data = dir();
    let broker = start(&data, "2", &[]);
    let mut watcher = broker.connect();
    run(&broker, &format!("topic create bulk {SLOW}"));
    create(&mut watcher, "quiet", 2);
    await_coordinator(&mut watcher);

    // They take longer than the second for which responses are kept.
    broker.connect().write_all(&framed("gone", 1, 9, &request("bulk", 0, slow_to_recompress()).with_acks(0)).repeat(3)).unwrap();
    wait_until("all batches with acks=0 are stored", || end_of(&mut watcher, "bulk", 0) == 3);

    // The first response is met with a reset, when most requests have not started. They fit into the socket.
    let (fetch_offset, commit) = offset_of("quiet", 0);
    let frames = [
        framed("gone", 1, 9, &request("quiet", 1, packed())),
        framed("gone", 1, 9, &one_record("quiet", 0)).repeat(300),
        framed("gone", 1, 2, &ApiVersionsRequest::default()).repeat(100),
        framed("gone", 1, 11, &long_poll(FetchTopic::default().with_topic(name("bulk")), 0, 3)),
        framed("gone", 1, 7, &commit(300)),
    ];
    broker.connect().write_all(&frames.concat()).unwrap();
    wait_until("the commit is stored", || ask(&mut watcher, 5, &fetch_offset).topics[0].partitions[0].committed_offset == 300);
    assert_eq!(end_of(&mut watcher, "quiet", 0), 300);
    wait_until("both connections are gone", || broker.metric("coreline_connections") == 1.0);
    broker.stop();
}

#[test]
fn a_request_that_fails_after_a_wait_leaves_earlier_ones_their_responses_and_later_ones_none() {
    let data = dir();
    let broker = start(&data, "2", &[]);
    create(&mut broker.connect(), "quiet", 1);
    run(&broker, "topic create small -p 4 -c max.message.bytes=1000");
    for partition in 0..4 {
        let refused = request("small", partition, batch(BatchBuilder::new(), &[0; 2_000])).with_acks(0);
        let requests = [request("quiet", 0, packed()), refused, one_record("quiet", 0)];
        let mut client = broker.connect();
        client.write_all(&requests.map(|request| framed("mixed", 1, 9, &request)).concat()).unwrap();
        assert_eq!(code_of(&mut client), ErrorCode::None);
        assert_eq!(read_frame(&mut client), None, "partition {partition}");
    }
    broker.stop();
}

#[test]
fn no_batch_overtakes_one_that_came_before_its_partition() {
    let data = dir();
    let broker = start(&data, "2", &["auto.create.topics.enable=false"]);
    let mut client = broker.connect();
    create(&mut client, "grown", 1);
    for (topic, partition, making) in [("made", 0, "topic create made"), ("grown", 3, "topic add-partitions grown --to 4")] {
        let [first, second] = [0, 1].map(|sequence| request(topic, partition, idempotent(sequence)));
        assert_eq!(produce(&mut client, &first), ErrorCode::UnknownTopicOrPartition);
        run(&broker, making);
        // So that the log is not empty.
        assert_eq!(produce(&mut client, &one_record(topic, partition)), ErrorCode::None);
        assert!(produce(&mut client, &second).is_retriable());
        assert_eq!([&first, &second].map(|request| produce(&mut client, request)), [ErrorCode::None; 2]);
        assert_eq!(end_of(&mut client, topic, partition), 3);
    }
    broker.stop();
}

#[test]
fn no_batch_overtakes_one_that_its_log_has_refused_for_now() {
    let data = dir();
    let broker = start(&data, "1", &[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    assert_eq!(produce(&mut client, &one_record("t", 0)), ErrorCode::None);
    let mut damaged = idempotent(40).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    assert_eq!(produce(&mut client, &request("t", 0, damaged.into())), ErrorCode::CorruptMessage);
    assert!(produce(&mut client, &request("t", 0, idempotent(41))).is_retriable());
    assert_eq!([40, 41].map(|sequence| produce(&mut client, &request("t", 0, idempotent(sequence)))), [ErrorCode::None; 2]);
    broker.stop();
}

#[test]
fn a_retry_after_an_undelete_is_stored_once_although_a_later_batch_comes_first() {
    let data = dir();
    let broker = start(&data, "1", &["auto.create.topics.enable=false"]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    let mut send = |sequence| produce(&mut client, &request("t", 0, idempotent(sequence)));
    assert_eq!(send(0), ErrorCode::None);
    run(&broker, "topic delete t");
    assert_eq!([0, 1].map(&mut send), [ErrorCode::UnknownTopicOrPartition; 2]);
    run(&broker, "topic undelete t");
    assert_eq!([2, 0, 1, 2].map(&mut send), [ErrorCode::NotEnoughReplicas, ErrorCode::None, ErrorCode::None, ErrorCode::None]);
    assert_eq!(end_of(&mut client, "t", 0), 3);
    broker.stop();
}

#[test]
fn a_topic_that_takes_over_a_name_lets_no_batch_overtake_one_that_the_other_topic_got() {
    let data = dir();
    let broker = start(&data, "2", &["auto.create.topics.enable=false"]);
    let mut client = broker.connect();
    create(&mut client, "t", 2);
    let mut send = |partition, batch| produce(&mut client, &request("t", partition, batch));
    // The first partition knows the producer, and the second one has only a record of another.
    assert_eq!(send(0, idempotent(0)), ErrorCode::None);
    assert_eq!(produce(&mut broker.connect(), &one_record("t", 1)), ErrorCode::None);
    for line in ["topic delete t", "topic create t -p 2", "topic undelete t --replace --execute"] {
        run(&broker, line);
    }
    for partition in [0, 1] {
        let answers = [8, 9, 7, 8, 9].map(|sequence| send(partition, idempotent(sequence)));
        assert_eq!(answers[..2], [ErrorCode::NotEnoughReplicas; 2], "in partition {partition}");
        assert_eq!(answers[2..], [ErrorCode::None; 3], "in partition {partition}");
    }
    assert_eq!(send(0, idempotent(20)), ErrorCode::OutOfOrderSequenceNumber, "no refusal explains this gap");
    assert_eq!([0, 1].map(|partition| end_of(&mut client, "t", partition)), [4, 4]);
    broker.stop();
}

#[test]
fn a_new_log_waits_for_sequence_0_and_a_producer_outlives_its_topic() {
    let data = dir();
    let broker = start(&data, "1", &[]);
    let mut client = broker.connect();
    create(&mut client, "t", 1);
    assert!(produce(&mut client, &request("t", 0, idempotent(1))).is_retriable());
    assert_eq!([0, 1].map(|sequence| produce(&mut client, &request("t", 0, idempotent(sequence)))), [ErrorCode::None; 2]);
    delete(&mut client, "t");
    create(&mut client, "t", 1);
    wait_for("the producer goes on", || match produce(&mut client, &request("t", 0, idempotent(2))) {
        ErrorCode::None => Ok(()),
        code if code.is_retriable() => Err(code),
        code => panic!("the producer would end at {code}"),
    });
    broker.stop();
}

#[test]
fn a_quota_is_exceeded_by_one_request() {
    let data = dir();
    let broker = start(&data, "1", &[]);
    let mut watcher = broker.connect();
    create(&mut watcher, "t", 1);
    // The first request uses it up for a quarter of an hour.
    run(&broker, "quota set --client-id bulk producer_byte_rate=100");
    let _bulk = send_all(&broker, framed("bulk", 1, 9, &request("t", 0, batch(BatchBuilder::new(), &[0; 100_000]))).repeat(50));
    wait_until("the connection is muted", || broker.metric("coreline_muted_connections") == 1.0);
    wait_until("its requests are answered", || broker.metric("coreline_requests_in_flight") == 0.0);
    assert_eq!(end_of(&mut watcher, "t", 0), 1);
    broker.stop();
}

#[test]
fn unread_responses_have_a_limit_for_the_shard_and_others_go_on() {
    let data = dir();
    // A small node has small socket buffers.
    let broker = start(&data, "1", &["request.memory.bytes=1048576", "process.memory.bytes=268435456"]);
    let mut quiet = broker.connect();
    create(&mut quiet, "quiet", 1);
    // The response repeats each name.
    let topics = (0..1_100).map(|number| MetadataRequestTopic::default().with_name(Some(name(&format!("{number:0>240}")))));
    let long = MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    let frame = framed("slow", 1, 9, &long);
    let slow: Vec<TcpStream> = (0..8).map(|_| send_all(&broker, frame.repeat(40))).collect();
    wait_until("a client that reads nothing is closed", || {
        let unread = broker.metric("coreline_unread_response_bytes") as usize;
        assert!(unread < (1 << 20) + 2 * frame.len(), "{unread} bytes are unread");
        assert_eq!(produce(&mut quiet, &one_record("quiet", 0)), ErrorCode::None);
        assert_eq!(ask(&mut quiet, 9, &MetadataRequest::default().with_topics(None)).topics.len(), 1);
        broker.log.text().contains("other clients need the memory (request.memory.bytes)")
    });
    slow.iter().for_each(|stream| drop(stream.shutdown(Shutdown::Both)));
    drop(slow);
    assert_eq!(ask(&mut quiet, 9, &long).topics.len(), 1_100);
    broker.kill();
}
