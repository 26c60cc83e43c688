//! A producer's connection keeps handles to its topics and a table of waiting requests. Neither changes an answer.

use std::collections::BTreeMap;
use std::net::TcpStream;

use bytes::Bytes;
use coreline_storage::io::sim::Rng;
use coreline_testkit::frames::{ask, receive, send};
use coreline_testkit::{Broker, command, dir, seeds};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::record::BatchBuilder;
use coreline_wire::record::attributes::Compression;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use uuid::Uuid;

use crate::CORELINE;
use crate::requests::{create, delete, name, one_record};

/// More than a connection has handles.
const TOPICS: u64 = 20;

/// A topic's id, and the end of each partition.
type Topic = (Uuid, Vec<i64>);
/// The code and the offset of each batch of a request.
type Answers = Vec<(i16, i64)>;

/// The topics that exist, by their number.
#[derive(Default)]
struct Model(BTreeMap<u64, Topic>);

impl Model {
    /// Creates a topic, or deletes it if it exists. Returns the id that is gone then.
    fn toggle(&mut self, admin: &mut TcpStream, number: u64, random: &mut Rng) -> Option<Uuid> {
        let topic = format!("t{number}");
        if let Some((id, _)) = self.0.remove(&number) {
            delete(admin, &topic);
            return Some(id);
        }
        let partitions = 1 + random.below(4);
        self.0.insert(number, (create(admin, &topic, partitions as i32), vec![0; partitions as usize]));
        None
    }

    /// A request, and what it has to get if it comes after all that were drawn before.
    fn draw(&mut self, random: &mut Rng, by_id: bool, gone: Uuid) -> (ProduceRequest, Answers) {
        let (mut topics, mut answers) = (Vec::new(), Vec::new());
        // The largest ones yield in each of their loops.
        let most_batches = if random.below(12) == 0 { 300 } else { 3 };
        for _ in 0..1 + random.below(3) {
            let number = random.below(TOPICS);
            let mut topic = self.0.get_mut(&number);
            let mut batches = Vec::new();
            for _ in 0..1 + random.below(most_batches) {
                let index = random.below(5) as i32;
                let (records, fault) = records(random, most_batches == 3);
                let code = match topic.as_mut().map(|(_, ends)| ends.get_mut(index as usize)) {
                    None if by_id => Err(ErrorCode::UnknownTopicId),
                    None | Some(None) => Err(ErrorCode::UnknownTopicOrPartition),
                    Some(Some(end)) => fault.map_or_else(|| Ok(std::mem::replace(end, *end + 1)), Err),
                };
                answers.push(code.map_or_else(|code| (code.code(), -1), |offset| (0, offset)));
                batches.push(PartitionProduceData::default().with_index(index).with_records(records));
            }
            let data = TopicProduceData::default().with_partition_data(batches);
            topics.push(if by_id {
                data.with_topic_id(topic.map_or(gone, |(id, _)| *id))
            } else {
                data.with_name(name(&format!("t{number}")))
            });
        }
        let acks = if random.below(2) == 0 { 1 } else { -1 };
        (ProduceRequest::default().with_acks(acks).with_timeout_ms(600_000).with_topic_data(topics), answers)
    }
}

/// A batch of one record, and what is wrong with it.
fn records(random: &mut Rng, may_be_large: bool) -> (Option<Bytes>, Option<ErrorCode>) {
    let kind = random.below(16);
    // Another thread validates that one.
    let (codec, bytes) = if kind == 0 && may_be_large { (Compression::Gzip, 100_000) } else { (Compression::None, 10) };
    let mut batch = BatchBuilder::new().compression(codec, None);
    batch.push(1_700_000_000_000, None, Some(&vec![7; bytes]), &[]);
    let mut batch = batch.build().unwrap().to_vec();
    match kind {
        1 => (None, Some(ErrorCode::InvalidRecord)),
        2 => {
            *batch.last_mut().unwrap() ^= 1;
            (Some(batch.into()), Some(ErrorCode::CorruptMessage))
        }
        _ => (Some(batch.into()), None),
    }
}

#[test]
fn requests_in_flight_are_answered_as_if_one_came_after_the_other_while_topics_come_and_go() {
    for seed in seeds::seeds(2) {
        let (data, mut random) = (dir(), Rng::new(seed));
        let class = format!("log.durability.class={}", if seed % 2 == 0 { "durable" } else { "replicated" });
        let broker = Broker::start(CORELINE, data.path(), &["--shards", "2", "--set", &class, "--set", "log.retention.ms=-1"]);
        let (mut admin, mut producer) = (broker.connect(), broker.connect());
        let (mut model, mut gone) = (Model::default(), Uuid::from_u128(5));
        for number in 0..TOPICS {
            model.toggle(&mut admin, number, &mut random);
        }
        for burst in 0..30 {
            // Twice makes a topic anew, with another id and other partitions.
            let number = random.below(TOPICS);
            for _ in 0..random.below(3) {
                gone = model.toggle(&mut admin, number, &mut random).unwrap_or(gone);
            }
            let mut expected = Vec::new();
            for _ in 0..1 + random.below(40) {
                let version = [7, 9, 13][random.below(3) as usize];
                let (request, answers) = model.draw(&mut random, version == 13, gone);
                send(&mut producer, version, &request);
                expected.push((version, answers));
            }
            for (at, (version, answers)) in expected.into_iter().enumerate() {
                let partitions =
                    receive::<ProduceRequest>(&mut producer, version).responses.into_iter().flat_map(|one| one.partition_responses);
                let found: Answers = partitions.map(|partition| (partition.error_code, partition.base_offset)).collect();
                assert_eq!(
                    found, answers,
                    "CORELINE_SEED={seed} cargo test --test node requests_in_flight, request {at} of burst {burst}, v{version}"
                );
            }
        }
        broker.stop();
    }
}

#[test]
fn a_right_that_is_revoked_ends_with_the_next_request_of_a_connection_that_has_used_it() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "2"]);
    let mut producer = broker.connect();
    create(&mut producer, "t", 1);
    let steps = [
        ("acl mode report", ErrorCode::None),
        ("acl add ANONYMOUS --admin", ErrorCode::None),
        ("acl mode on --force", ErrorCode::None),
        ("acl add ANONYMOUS --deny write --topic t", ErrorCode::TopicAuthorizationFailed),
        ("acl mode report", ErrorCode::None),
        ("acl mode on --force", ErrorCode::TopicAuthorizationFailed),
    ];
    for (line, code) in steps {
        let told = command(CORELINE).args(line.split(' ')).args(["-b", &broker.addr.to_string()]).output().unwrap();
        assert!(told.status.success(), "{line}: {told:?}");
        for _ in 0..2 {
            let response = ask(&mut producer, 9, &one_record("t", 0));
            assert_eq!(response.responses[0].partition_responses[0].error_code, code.code(), "after `{line}`");
        }
    }
    broker.stop();
}
