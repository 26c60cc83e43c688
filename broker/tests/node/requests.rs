//! What clients rely on when they send requests, with a real process of several shards: no answer is older than the answers before it,
//! batches keep their order, what follows a request is ignored, text in any encoding is read, old versions get codes that they know, and a
//! session tells what became of its topics.

use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use coreline_testkit::frames::{ask, receive, send};
use coreline_testkit::{self as testkit, Broker, dir, read_frame};
use coreline_wire::api::{self, ApiKey};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_describe::StreamsGroupDescribeRequest;
use coreline_wire::message::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use coreline_wire::record::BatchBuilder;
use coreline_wire::record::attributes::Compression;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiVersionsRequest, BrokerId, ConsumerGroupHeartbeatRequest, CreateTopicsRequest, DeleteTopicsRequest, EndTxnRequest, FetchRequest,
    FindCoordinatorRequest, GroupId, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest, OffsetCommitRequest, OffsetFetchRequest,
    ProduceRequest, TopicName, TransactionalId,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use uuid::Uuid;

use crate::CORELINE;

/// Longer than any test: who waits for its end fails.
const LONG: Duration = Duration::from_secs(600);

pub(crate) fn name(text: &str) -> TopicName {
    TopicName(StrBytes::from_string(text.to_string()))
}

/// Creates a topic; its id.
pub(crate) fn create(stream: &mut TcpStream, topic: &str, partitions: i32) -> Uuid {
    let topic = CreatableTopic::default().with_name(name(topic)).with_num_partitions(partitions).with_replication_factor(1);
    let created = ask(stream, 7, &CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000));
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
    created.topics[0].topic_id
}

pub(crate) fn delete(stream: &mut TcpStream, topic: &str) {
    let deleted = ask(stream, 5, &DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]).with_timeout_ms(60_000));
    assert_eq!(deleted.responses[0].error_code, 0, "{deleted:?}");
}

pub(crate) fn one_record(topic: &str, partition: i32) -> ProduceRequest {
    let mut batch = BatchBuilder::new();
    batch.push(1_700_000_000_000, None, Some(b"value"), &[]);
    let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic])
}

fn produce(stream: &mut TcpStream, topic: &str, partition: i32) {
    let produced = ask(stream, 9, &one_record(topic, partition));
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0, "{produced:?}");
}

/// From one partition, for as long as it takes.
pub(crate) fn long_poll(topic: FetchTopic, partition: i32, offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    FetchRequest::default()
        .with_max_wait_ms(LONG.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}

pub(crate) fn latest(topic: &str, partition: i32) -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(-1);
    let topic = ListOffsetsTopic::default().with_name(name(topic)).with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic])
}

/// A request for an offset of group `g`, and one that keeps it.
pub(crate) fn offset_of(topic: &str, partition: i32) -> (OffsetFetchRequest, impl Fn(i64) -> OffsetCommitRequest) {
    let asked = OffsetFetchRequestTopic::default().with_name(name(topic)).with_partition_indexes(vec![partition]);
    let group = || GroupId(StrBytes::from_static_str("g"));
    let topic = name(topic);
    let commit = move |offset| {
        let partition = OffsetCommitRequestPartition::default().with_partition_index(partition).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic.clone()).with_partitions(vec![partition]);
        OffsetCommitRequest::default().with_group_id(group()).with_topics(vec![topic])
    };
    (OffsetFetchRequest::default().with_group_id(group()).with_topics(Some(vec![asked])), commit)
}

#[test]
fn an_answer_behind_a_long_poll_is_not_older_than_it() {
    const PARTITIONS: i32 = 6;
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "3"]);
    let mut other = broker.connect();
    create(&mut other, "t", PARTITIONS);
    while ask(&mut other, 2, &FindCoordinatorRequest::default().with_key("g".into())).error_code != 0 {}
    // Partitions and connections lie on shards of their own.
    for partition in 0..PARTITIONS {
        let later = format!("later-{partition}");
        let (fetch_offset, commit) = offset_of("t", partition);
        let by_name = FetchTopic::default().with_topic(name("t"));
        let mut client = broker.connect();
        send(&mut client, 12, &long_poll(by_name.clone(), partition, 0));
        send(&mut client, 7, &latest("t", partition));
        send(&mut client, 7, &fetch_offset);
        send(&mut client, 12, &MetadataRequest::default().with_topics(None));
        // Nothing marks the moment at which the broker has them; were they answered too early, it would be now.
        #[allow(clippy::disallowed_methods)]
        std::thread::sleep(Duration::from_millis(30));
        create(&mut other, &later, 1);
        assert_eq!(ask(&mut other, 7, &commit(41)).topics[0].partitions[0].error_code, 0);
        produce(&mut other, "t", partition);

        let fetched = receive::<FetchRequest>(&mut client, 12);
        assert_eq!(fetched.responses[0].partitions[0].high_watermark, 1);
        assert_eq!(receive::<ListOffsetsRequest>(&mut client, 7).topics[0].partitions[0].offset, 1, "partition {partition}");
        assert_eq!(receive::<OffsetFetchRequest>(&mut client, 7).topics[0].partitions[0].committed_offset, 41);
        let topics = receive::<MetadataRequest>(&mut client, 12).topics;
        assert!(topics.iter().any(|topic| topic.name == Some(name(&later))), "{topics:?}");

        // A produce goes on beside a long poll, which it ends; what follows it sees its record.
        send(&mut client, 12, &long_poll(by_name, partition, 1));
        send(&mut client, 9, &one_record("t", partition));
        send(&mut client, 7, &latest("t", partition));
        assert_eq!(receive::<FetchRequest>(&mut client, 12).responses[0].partitions[0].high_watermark, 2);
        assert_eq!(receive::<ProduceRequest>(&mut client, 9).responses[0].partition_responses[0].base_offset, 1);
        assert_eq!(receive::<ListOffsetsRequest>(&mut client, 7).topics[0].partitions[0].offset, 2);
    }
    // Neither a stop nor the end of a client waits for what has no turn yet.
    let mut waiting = broker.connect();
    send(&mut waiting, 12, &long_poll(FetchTopic::default().with_topic(name("t")), 0, 2));
    send(&mut waiting, 7, &latest("t", 0));
    broker.stop();
}

/// A request of this API and version in which everything is empty.
fn empty(api: ApiKey, version: i16) -> Vec<u8> {
    fn encoded<T: Encodable>(message: &T, version: i16) -> Vec<u8> {
        let mut body = BytesMut::new();
        message.encode(&mut body, version).unwrap();
        body.to_vec()
    }
    let mut own = Vec::new();
    match (api, version) {
        (ApiKey::OffsetCommit, 10) => coreline_wire::message::OffsetCommitRequest::default().write(&mut own, version),
        (ApiKey::ApiVersions, 5) => coreline_wire::message::api_versions::ApiVersionsRequest::default().write(&mut own, version),
        (ApiKey::TxnOffsetCommit, 6) => {
            coreline_wire::message::txn_offset_commit::TxnOffsetCommitRequest::default().write(&mut own, version)
        }
        (ApiKey::OffsetFetch, 10) => coreline_wire::message::OffsetFetchRequest::default().write(&mut own, version),
        (ApiKey::ShareFetch | ApiKey::ShareAcknowledge, 2) => {
            coreline_wire::message::share::ShareRequest::default().write(api, version, &mut own);
        }
        (ApiKey::Produce, _) => return encoded(&ProduceRequest::default().with_acks(-1), version),
        _ => {}
    }
    if !own.is_empty() {
        return own;
    }
    let version = api::known_version(api.code(), version);
    macro_rules! all {
        ($($api:ident => $request:ident,)*) => {
            match api {
                ApiKey::Produce => unreachable!("it is above"),
                ApiKey::ImportControl | ApiKey::ImportAppend | ApiKey::DescribeSchemas | ApiKey::AlterSchemas | ApiKey::DeletedTopics => unreachable!("not in the table of Kafka's APIs"),
                ApiKey::StreamsGroupHeartbeat => StreamsGroupHeartbeatRequest::default().encoded(version),
                ApiKey::StreamsGroupDescribe => StreamsGroupDescribeRequest::default().encoded(version),
                $(ApiKey::$api => encoded(&kafka_protocol::messages::$request::default(), version),)*
            }
        };
    }
    all! {
        ShareFetch => ShareFetchRequest, ShareAcknowledge => ShareAcknowledgeRequest,
        DescribeAcls => DescribeAclsRequest, CreateAcls => CreateAclsRequest, DeleteAcls => DeleteAclsRequest,
        Fetch => FetchRequest, ListOffsets => ListOffsetsRequest, Metadata => MetadataRequest, OffsetCommit => OffsetCommitRequest,
        OffsetFetch => OffsetFetchRequest, FindCoordinator => FindCoordinatorRequest, JoinGroup => JoinGroupRequest,
        Heartbeat => HeartbeatRequest, LeaveGroup => LeaveGroupRequest, SyncGroup => SyncGroupRequest,
        DescribeGroups => DescribeGroupsRequest, ListGroups => ListGroupsRequest, ApiVersions => ApiVersionsRequest,
        CreateTopics => CreateTopicsRequest, DeleteTopics => DeleteTopicsRequest, DeleteRecords => DeleteRecordsRequest,
        InitProducerId => InitProducerIdRequest, OffsetForLeaderEpoch => OffsetForLeaderEpochRequest,
        DescribeConfigs => DescribeConfigsRequest, AlterConfigs => AlterConfigsRequest, AlterReplicaLogDirs => AlterReplicaLogDirsRequest,
        DescribeLogDirs => DescribeLogDirsRequest, CreatePartitions => CreatePartitionsRequest, DeleteGroups => DeleteGroupsRequest,
        ElectLeaders => ElectLeadersRequest, IncrementalAlterConfigs => IncrementalAlterConfigsRequest,
        AlterPartitionReassignments => AlterPartitionReassignmentsRequest,
        ListPartitionReassignments => ListPartitionReassignmentsRequest, OffsetDelete => OffsetDeleteRequest,
        DescribeClientQuotas => DescribeClientQuotasRequest, AlterClientQuotas => AlterClientQuotasRequest,
        DescribeUserScramCredentials => DescribeUserScramCredentialsRequest,
        SaslHandshake => SaslHandshakeRequest, SaslAuthenticate => SaslAuthenticateRequest,
        CreateDelegationToken => CreateDelegationTokenRequest, RenewDelegationToken => RenewDelegationTokenRequest,
        ExpireDelegationToken => ExpireDelegationTokenRequest, DescribeDelegationToken => DescribeDelegationTokenRequest,
        AlterUserScramCredentials => AlterUserScramCredentialsRequest, DescribeQuorum => DescribeQuorumRequest,
        UpdateFeatures => UpdateFeaturesRequest, DescribeCluster => DescribeClusterRequest, DescribeProducers => DescribeProducersRequest,
        UnregisterBroker => UnregisterBrokerRequest, ConsumerGroupHeartbeat => ConsumerGroupHeartbeatRequest,
        ConsumerGroupDescribe => ConsumerGroupDescribeRequest, GetTelemetrySubscriptions => GetTelemetrySubscriptionsRequest,
        PushTelemetry => PushTelemetryRequest, ListConfigResources => ListConfigResourcesRequest,
        AddPartitionsToTxn => AddPartitionsToTxnRequest, AddOffsetsToTxn => AddOffsetsToTxnRequest, EndTxn => EndTxnRequest,
        WriteTxnMarkers => WriteTxnMarkersRequest, TxnOffsetCommit => TxnOffsetCommitRequest,
        DescribeTransactions => DescribeTransactionsRequest, ListTransactions => ListTransactionsRequest,
        ShareGroupHeartbeat => ShareGroupHeartbeatRequest, ShareGroupDescribe => ShareGroupDescribeRequest,
        DescribeShareGroupOffsets => DescribeShareGroupOffsetsRequest, AlterShareGroupOffsets => AlterShareGroupOffsetsRequest,
        DeleteShareGroupOffsets => DeleteShareGroupOffsetsRequest,
        DescribeTopicPartitions => DescribeTopicPartitionsRequest,
    }
}

/// A request as a client of another time or place sends it.
fn odd_frame(api: ApiKey, version: i16, client_id: &[u8], body: &[u8]) -> Vec<u8> {
    let tags = if api.spec().is_flexible(version) { &[0][..] } else { &[] };
    let head = [api.code().to_be_bytes(), version.to_be_bytes(), [0, 0], [0, 7], (client_id.len() as i16).to_be_bytes()].concat();
    let frame = [&head, client_id, tags, body].concat();
    [&(frame.len() as i32).to_be_bytes()[..], &frame].concat()
}

#[test]
fn what_follows_a_request_is_ignored_and_text_that_is_no_utf_8_is_read() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "2"]);
    let mut stream = broker.connect();
    let mut answered = |what: &str, frame: &[u8]| {
        stream.write_all(frame).unwrap();
        let answer = read_frame(&mut stream).unwrap_or_else(|| panic!("{what} closes the connection:\n{}", broker.log.text()));
        assert_eq!(testkit::correlation_id(&answer), 7, "{what}");
        answer
    };
    for spec in api::ALL {
        for version in spec.min..=spec.max {
            let body = empty(spec.key, version);
            for more in [&[][..], &[1, 0, 0]] {
                answered(
                    &format!("{} v{version} with {more:?} behind it", spec.name),
                    &odd_frame(spec.key, version, b"caf\xe9", &[&body, more].concat()),
                );
            }
        }
    }
    // All topics, as librdkafka 2.1 and later ask for them: the empty list takes four bytes where one is enough.
    for version in 9..=13 {
        answered("librdkafka's Metadata", &odd_frame(ApiKey::Metadata, version, b"rdkafka", &[0, 0, 0, 0, 1, 0, 0]));
    }
    // A topic's name comes back as it was read.
    let latin = answered("Metadata", &odd_frame(ApiKey::Metadata, 1, b"", &[0, 0, 0, 1, 0, 4, b'c', b'a', b'f', 0xe9]));
    assert!(latin.windows(6).any(|bytes| bytes == "caf\u{fffd}".as_bytes()), "{latin:?}");
    broker.stop();
}

#[test]
fn a_session_tells_what_became_of_its_topics() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "2"]);
    let mut stream = broker.connect();
    let ids = ["gone", "again"].map(|topic| create(&mut stream, topic, 1));
    let topics: Vec<_> =
        [ids[0], ids[1], Uuid::from_u128(7)].map(|id| long_poll(FetchTopic::default().with_topic_id(id), 0, 0).topics.remove(0)).into();
    let fetch = |id: i32, epoch: i32, topics: Vec<FetchTopic>| {
        FetchRequest::default().with_max_bytes(1 << 20).with_session_id(id).with_session_epoch(epoch).with_topics(topics)
    };
    let mut errors = |id: i32, epoch: i32, topics: Vec<FetchTopic>| {
        let answer = ask(&mut stream, 13, &fetch(id, epoch, topics));
        let mut errors: Vec<_> = answer.responses.iter().map(|topic| (topic.topic_id, topic.partitions[0].error_code)).collect();
        errors.sort_by_key(|(id, _)| [ids[0], ids[1]].iter().position(|known| known == id).unwrap_or(2));
        (answer.session_id, errors.into_iter().map(|(_, code)| code).collect::<Vec<_>>())
    };
    let (session, codes) = errors(0, 0, topics.clone());
    assert_eq!(codes, [0, 0, 100]);
    let mut admin = broker.connect();
    delete(&mut admin, "gone");
    delete(&mut admin, "again");
    create(&mut admin, "again", 1);
    assert_eq!(errors(session, 1, Vec::new()).1, [3, 103, 100], "deleted, another one of that name, never known");
    assert_eq!(errors(0, -1, topics).1, [100, 100, 100], "without a session an unknown id is all there is");
    broker.stop();
}

/// Takes the log files of every topic away.
fn remove_logs(folder: &Path) -> usize {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let remove = |path: std::path::PathBuf| match path.extension() {
        _ if path.is_dir() => remove_logs(&path),
        Some(extension) if extension == "log" => std::fs::remove_file(&path).map(|()| 1).unwrap(),
        _ => 0,
    };
    entries.map(remove).sum()
}

#[test]
fn a_partition_without_its_files_is_told_in_codes_that_the_client_knows() {
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let mut stream = broker.connect();
    create(&mut stream, "t", 1);
    produce(&mut stream, "t", 0);
    broker.stop();
    assert!(remove_logs(&data.path().join("topics")) > 0);
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let mut stream = broker.connect();
    for (version, code) in [(4, 6), (5, 6), (6, 56), (12, 56)] {
        let request = long_poll(FetchTopic::default().with_topic(name("t")), 0, 0).with_max_wait_ms(0);
        assert_eq!(ask(&mut stream, version, &request).responses[0].partitions[0].error_code, code, "v{version}");
    }
    broker.stop();
}

/// Answers of Kafka without an authorizer: clients that copy or list rules go on without them.
#[test]
fn there_are_no_access_rules_and_clients_are_told_so() {
    use kafka_protocol::messages::create_acls_request::AclCreation;
    use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
    use kafka_protocol::messages::{
        CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse,
    };
    use kafka_protocol::protocol::Decodable;

    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let mut stream = broker.connect();
    let mut ask = |api: ApiKey, version: i16, body: BytesMut| {
        stream.write_all(&odd_frame(api, version, b"test", &body)).unwrap();
        let answer = read_frame(&mut stream).expect("an answer");
        let header = if api.spec().is_flexible(version) { 5 } else { 4 };
        bytes::Bytes::copy_from_slice(&answer[header..])
    };
    for version in 1..=3 {
        let encoded = |message: &dyn Fn(&mut BytesMut)| {
            let mut body = BytesMut::new();
            message(&mut body);
            body
        };
        let mut described =
            ask(ApiKey::DescribeAcls, version, encoded(&|body| DescribeAclsRequest::default().encode(body, version).unwrap()));
        let described = DescribeAclsResponse::decode(&mut described, version).unwrap();
        assert_eq!(
            (described.error_code, described.error_message.as_deref(), described.resources.len()),
            (54, Some("No Authorizer is configured"), 0)
        );
        let create = CreateAclsRequest::default().with_creations(vec![AclCreation::default(); 2]);
        let mut created = ask(ApiKey::CreateAcls, version, encoded(&|body| create.encode(body, version).unwrap()));
        let created = CreateAclsResponse::decode(&mut created, version).unwrap().results;
        let told: Vec<_> = created.iter().map(|result| (result.error_code, result.error_message.as_deref())).collect();
        assert_eq!(told, [(54, Some("No Authorizer is configured")); 2]);
        let delete = DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default()]);
        let mut deleted = ask(ApiKey::DeleteAcls, version, encoded(&|body| delete.encode(body, version).unwrap()));
        let deleted = DeleteAclsResponse::decode(&mut deleted, version).unwrap().filter_results;
        let told: Vec<_> = deleted.iter().map(|result| (result.error_code, result.error_message.as_deref())).collect();
        assert_eq!(told, [(54, Some("No Authorizer is configured"))]);
    }
}

/// Large batches are unpacked on other threads, beside each other and beside small ones: an idempotent producer sees none of it.
#[test]
fn batches_keep_their_order_whatever_it_takes_to_look_at_them() {
    const BATCHES: i32 = 120;
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "2"]);
    let mut stream = broker.connect();
    create(&mut stream, "ordered", 1);
    let noise: Vec<u8> =
        (0..100_000u32).map(|i| i.wrapping_mul(2_654_435_761).rotate_left(i % 31).to_le_bytes()[(i % 4) as usize] & 0x3f).collect();
    for sequence in 0..BATCHES {
        let (codec, value) = match sequence % 4 {
            0 => (Compression::Gzip, &noise[..]),
            1 => (Compression::None, &b"small"[..]),
            2 => (Compression::Zstd, &noise[..40_000]),
            _ => (Compression::Lz4, &b"small too"[..]),
        };
        let mut batch = BatchBuilder::new().compression(codec, None).producer(4000, 0, sequence);
        batch.push(1_700_000_000_000, None, Some(value), &[]);
        let partition = PartitionProduceData::default().with_index(0).with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default().with_name(name("ordered")).with_partition_data(vec![partition]);
        send(&mut stream, 9, &ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]));
    }
    for sequence in 0..BATCHES {
        let answer = receive::<ProduceRequest>(&mut stream, 9);
        let partition = &answer.responses[0].partition_responses[0];
        assert_eq!((partition.error_code, partition.base_offset), (0, i64::from(sequence)), "{:?}", partition.error_message);
    }
}

/// Such a session waits on all shards without reading first. It must still be told everything that a read would have found.
#[test]
fn a_session_at_the_end_of_its_logs_misses_nothing() {
    const PARTITIONS: i32 = 6;
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "3"]);
    let (mut consumer, mut producer) = (broker.connect(), broker.connect());
    create(&mut producer, "t", PARTITIONS + 1);
    let from = |partition, offset| long_poll(FetchTopic::default().with_topic(name("t")), partition, offset);
    let all = (0..PARTITIONS).flat_map(|partition| from(partition, 0).topics).collect();
    let session = ask(&mut consumer, 12, &from(0, 0).with_topics(all).with_max_wait_ms(0).with_session_epoch(0)).session_id;
    let mut epoch = 0;
    // Partition, error, high watermark and whether there are records, for each partition of the response.
    let mut fetch = |request: FetchRequest, meanwhile: &mut dyn FnMut()| {
        epoch += 1;
        send(&mut consumer, 12, &request.with_session_id(session).with_session_epoch(epoch));
        meanwhile();
        let partitions = receive::<FetchRequest>(&mut consumer, 12).responses.into_iter().flat_map(|topic| topic.partitions);
        let has_records = |records: Option<Bytes>| records.is_some_and(|records| !records.is_empty());
        let mut found: Vec<_> = partitions.map(|p| (p.partition_index, p.error_code, p.high_watermark, has_records(p.records))).collect();
        found.sort_unstable();
        found
    };
    let mut next = from(0, 0);
    for round in 0..10 * PARTITIONS {
        let (partition, end) = (round % PARTITIONS, i64::from(round / PARTITIONS) + 1);
        assert_eq!(fetch(next, &mut || produce(&mut producer, "t", partition)), [(partition, 0, end, true)]);
        next = from(partition, end);
    }
    assert_eq!(fetch(next.clone().with_max_wait_ms(1), &mut || {}), []);
    (0..PARTITIONS).for_each(|partition| produce(&mut producer, "t", partition));
    assert_eq!(fetch(next, &mut || {}), (0..PARTITIONS).map(|partition| (partition, 0, 11, true)).collect::<Vec<_>>(), "from all shards");
    let at_end = || from(0, 0).with_topics((0..PARTITIONS).flat_map(|partition| from(partition, 11).topics).collect()).with_max_wait_ms(1);
    for partition in 0..PARTITIONS {
        assert_eq!(fetch(at_end(), &mut || {}), []);
        assert_eq!(fetch(from(partition, 10), &mut || {}), [(partition, 0, 11, true)], "a seek");
        assert_eq!(fetch(at_end(), &mut || {}), []);
        assert_eq!(fetch(from(partition, 12), &mut || {}), [(partition, 1, -1, false)], "beyond the end");
        assert_eq!(fetch(at_end(), &mut || {}), [(partition, 0, 11, false)]);
    }
    assert_eq!(fetch(from(PARTITIONS, 0).with_max_wait_ms(1), &mut || {}), [(PARTITIONS, 0, 0, false)], "a new partition");
    broker.stop();
}

#[test]
fn only_librdkafka_may_abort_a_transaction_that_has_not_begun() {
    const INVALID_TXN_STATE: i16 = 48;
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    for (software, expected) in [("librdkafka", [0, INVALID_TXN_STATE]), ("apache-kafka-java", [INVALID_TXN_STATE; 2])] {
        let (mut stream, id) = (broker.connect(), TransactionalId(software.into()));
        let hello = ApiVersionsRequest::default().with_client_software_name(software.into()).with_client_software_version("2.15.0".into());
        ask(&mut stream, 3, &hello);
        let init = InitProducerIdRequest::default().with_transactional_id(Some(id.clone())).with_transaction_timeout_ms(60_000);
        let producer = testkit::waiting::wait_for("a producer id", || {
            ask(&mut stream, 1, &FindCoordinatorRequest::default().with_key(software.into()).with_key_type(1));
            let answer = ask(&mut stream, 1, &init);
            if answer.error_code == 0 { Ok(answer) } else { Err(format!("{answer:?}")) }
        });
        let end = EndTxnRequest::default().with_transactional_id(id).with_producer_id(producer.producer_id);
        let end = end.with_producer_epoch(producer.producer_epoch);
        assert_eq!([false, true].map(|committed| ask(&mut stream, 1, &end.clone().with_committed(committed)).error_code), expected);
    }
    broker.stop();
}

#[test]
fn a_subscriber_of_a_deleted_topic_is_not_told_that_it_has_no_offsets() {
    const UNSTABLE_OFFSET_COMMIT: i16 = 88;
    let data = dir();
    let broker = Broker::start(CORELINE, data.path(), &["--shards", "1"]);
    let (mut stream, name) = (broker.connect(), TopicName("orders".into()));
    create(&mut stream, "orders", 1);
    let join = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId("running".into())).with_rebalance_timeout_ms(60_000);
    let join = join.with_subscribed_topic_names(Some(vec![name.clone()])).with_topic_partitions(Some(Vec::new()));
    testkit::waiting::wait_for("a member", || {
        ask(&mut stream, 1, &FindCoordinatorRequest::default().with_key("running".into()));
        let answer = ask(&mut stream, 0, &join);
        if answer.error_code == 0 { Ok(()) } else { Err(format!("{answer:?}")) }
    });
    let mut is_unstable = |group: &'static str, require_stable| {
        let topic = OffsetFetchRequestTopic::default().with_name(name.clone()).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default().with_group_id(GroupId(group.into())).with_topics(Some(vec![topic]));
        let answer = ask(&mut stream, 7, &request.with_require_stable(require_stable));
        answer.topics.iter().any(|topic| topic.partitions[0].error_code == UNSTABLE_OFFSET_COMMIT)
    };
    assert!(!is_unstable("running", true));
    testkit::cli::run(CORELINE, broker.addr, &["topic", "delete", "orders"], "").ok();
    testkit::waiting::wait_until("the subscriber has to ask again", || is_unstable("running", true));
    assert!(!is_unstable("running", false) && !is_unstable("other", true));
    testkit::cli::run(CORELINE, broker.addr, &["topic", "create", "orders"], "").ok();
    testkit::waiting::wait_until("the new topic has no offsets", || !is_unstable("running", true));
    broker.stop();
}
