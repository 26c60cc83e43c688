//! A Kafka client of a simulated broker. Its calls return `None` if the broker or the connection ends before the answer.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use coreline_broker::net::transport::Transport;
use coreline_broker::runtime::clock;
use coreline_broker::start::simulated::SimulatedBroker;
use coreline_broker::time;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchBuilder, Batches, Records};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, CreateTopicsRequest, CreateTopicsResponse, DeleteRecordsRequest, DeleteRecordsResponse, FetchRequest, FetchResponse,
    FindCoordinatorRequest, FindCoordinatorResponse, InitProducerIdRequest, InitProducerIdResponse, ListOffsetsRequest,
    ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse, ProduceRequest,
    ProduceResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

/// The broker's node in the simulation.
pub(crate) const BROKER: u32 = 1;
/// How long a request is on its way.
const LATENCY: Duration = Duration::from_micros(50);
/// How long a client waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The running broker, if there is one, and the number of answers from all brokers.
#[derive(Default)]
pub(crate) struct Address {
    broker: RefCell<Option<Rc<SimulatedBroker>>>,
    answers: Cell<u64>,
}

impl Address {
    pub(crate) fn set(&self, broker: Option<Rc<SimulatedBroker>>) {
        let before = self.broker.replace(broker);
        drop(before);
    }

    /// Number of answers that clients received.
    pub(crate) fn answers(&self) -> u64 {
        self.answers.get()
    }
}

/// A producer's id, epoch and next sequence.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Producer {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
    pub(crate) sequence: i32,
}

/// The result of a fetch, with the offset and value of each record.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) error: i16,
    pub(crate) high_watermark: i64,
    pub(crate) records: Vec<(i64, Bytes)>,
}

/// Requests go one after the other over a connection that is made anew whenever it has ended.
pub(crate) struct Client {
    address: Rc<Address>,
    /// The core that serves this client's connections.
    core: usize,
    connection: RefCell<Option<Connection>>,
    correlation: Cell<i32>,
}

/// A client's end of a connection.
pub(crate) struct Connection {
    transport: Transport,
    received: BytesMut,
}

impl Connection {
    pub(crate) fn new(transport: Transport) -> Connection {
        Connection { transport, received: BytesMut::new() }
    }

    /// Sends a request with its length and receives the answer to it; `None` when the connection ends first.
    pub(crate) async fn exchange(&mut self, frame: &[u8]) -> Option<Bytes> {
        let length = (frame.len() as u32).to_be_bytes();
        let mut left = [&length[..], frame].concat();
        while !left.is_empty() {
            match self.transport.send(&[IoSlice::new(&left)], false) {
                Ok(sent) => drop(left.drain(..sent)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.transport.writable().await.ok()?,
                Err(_) => return None,
            }
        }
        loop {
            if let Some(length) = self.received.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
                && self.received.len() >= 4 + length
            {
                self.received.advance(4);
                return Some(self.received.split_to(length).freeze());
            }
            self.received.reserve(64 * 1024);
            match self.transport.receive(&mut self.received, 64 * 1024) {
                Ok(0) => return None,
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.transport.readable().await.ok()?,
                Err(_) => return None,
            }
        }
    }
}

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

impl Client {
    pub(crate) fn new(address: &Rc<Address>, core: usize) -> Client {
        Client { address: Rc::clone(address), core, connection: RefCell::default(), correlation: Cell::new(0) }
    }

    async fn call<R: Decodable>(&self, api: ApiKey, version: i16, request: impl Encodable) -> Option<R> {
        let connected = self.connection.take();
        let mut connection = match connected {
            Some(connection) => connection,
            None => {
                let broker = self.address.broker.borrow().clone();
                let Some(broker) = broker else {
                    clock::sleep(Duration::from_millis(20)).await;
                    return None;
                };
                Connection::new(broker.connect(self.core))
            }
        };
        // The way to the broker takes time; otherwise a reader of old records could go on for ever within one moment.
        clock::sleep(LATENCY).await;
        self.correlation.set(self.correlation.get() + 1);
        let correlation = self.correlation.get();
        let mut frame = BytesMut::new();
        let header =
            RequestHeader::default().with_request_api_key(api as i16).with_request_api_version(version).with_correlation_id(correlation);
        header.encode(&mut frame, api.request_header_version(version)).unwrap();
        request.encode(&mut frame, version).unwrap();
        let mut answer = clock::within(TIMEOUT, connection.exchange(&frame)).await.flatten()?;
        self.address.answers.set(self.address.answers.get() + 1);
        let header = ResponseHeader::decode(&mut answer, api.response_header_version(version)).unwrap();
        assert_eq!(header.correlation_id, correlation, "{api:?}: the answer to another request");
        let answer = R::decode(&mut answer, version).unwrap();
        *self.connection.borrow_mut() = Some(connection);
        Some(answer)
    }

    /// Creates a topic and returns the error code.
    pub(crate) async fn create_topic(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Option<i16> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let topic = CreatableTopic::default()
            .with_name(text(name).into())
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        let answer: CreateTopicsResponse = self.call(ApiKey::CreateTopics, 5, request).await?;
        Some(answer.topics[0].error_code)
    }

    pub(crate) async fn producer(&self) -> Option<Producer> {
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1000);
        let answer: InitProducerIdResponse = self.call(ApiKey::InitProducerId, 1, request).await?;
        (answer.error_code == 0).then_some(Producer { id: answer.producer_id.0, epoch: answer.producer_epoch, sequence: 0 })
    }

    /// Produces a batch and returns its base offset or the error code.
    pub(crate) async fn produce(&self, topic: &str, partition: i32, producer: Producer, values: &[Vec<u8>]) -> Option<Result<i64, i16>> {
        let mut batch = BatchBuilder::new().producer(producer.id, producer.epoch, producer.sequence);
        values.iter().for_each(|value| batch.push(time::now_ms(), None, Some(value), &[]));
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
        let answer: ProduceResponse = self.call(ApiKey::Produce, 9, request).await?;
        let answer = &answer.responses[0].partition_responses[0];
        Some(if answer.error_code == 0 { Ok(answer.base_offset) } else { Err(answer.error_code) })
    }

    pub(crate) async fn fetch(&self, topic: &str, partition: i32, offset: i64) -> Option<Fetched> {
        let part = FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(1 << 18);
        let topic = FetchTopic::default().with_topic(text(topic).into()).with_partitions(vec![part]);
        let request = FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_max_bytes(1 << 18).with_topics(vec![topic]);
        let answer: FetchResponse = self.call(ApiKey::Fetch, 12, request).await?;
        let part = &answer.responses[0].partitions[0];
        let mut records = Vec::new();
        for batch in Batches::new(part.records.clone().unwrap_or_default()) {
            let (header, batch) = batch.unwrap();
            for record in Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap() {
                let record = record.unwrap();
                let at = header.base_offset + i64::from(record.offset_delta);
                // A batch may begin before the requested offset.
                if at >= offset {
                    records.push((at, Bytes::copy_from_slice(record.value.unwrap_or_default())));
                }
            }
        }
        Some(Fetched { error: part.error_code, high_watermark: part.high_watermark, records })
    }

    /// Looks up the latest (-1) or earliest (-2) offset.
    pub(crate) async fn offset_of(&self, topic: &str, partition: i32, timestamp: i64) -> Option<Result<i64, i16>> {
        let part = ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
        let answer: ListOffsetsResponse =
            self.call(ApiKey::ListOffsets, 5, ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic])).await?;
        let part = &answer.topics[0].partitions[0];
        Some(if part.error_code == 0 { Ok(part.offset) } else { Err(part.error_code) })
    }

    /// Deletes records and returns the new log start offset or the error code.
    pub(crate) async fn delete_records(&self, topic: &str, partition: i32, before: i64) -> Option<Result<i64, i16>> {
        let part = DeleteRecordsPartition::default().with_partition_index(partition).with_offset(before);
        let topic = DeleteRecordsTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        let answer: DeleteRecordsResponse = self.call(ApiKey::DeleteRecords, 2, request).await?;
        let part = &answer.topics[0].partitions[0];
        Some(if part.error_code == 0 { Ok(part.low_watermark) } else { Err(part.error_code) })
    }

    /// Finds the coordinator, as a client does before all other requests of its group. Returns the error code.
    pub(crate) async fn find_coordinator(&self, group: &str) -> Option<i16> {
        let request = FindCoordinatorRequest::default().with_key(text(group));
        let answer: FindCoordinatorResponse = self.call(ApiKey::FindCoordinator, 3, request).await?;
        Some(answer.error_code)
    }

    /// Commits an offset and returns the error code.
    pub(crate) async fn commit(&self, group: &str, topic: &str, offset: i64) -> Option<i16> {
        let part = OffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(vec![part]);
        let request = OffsetCommitRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        let answer: OffsetCommitResponse = self.call(ApiKey::OffsetCommit, 7, request).await?;
        Some(answer.topics[0].partitions[0].error_code)
    }

    /// Returns the committed offset (-1 if there is none) or the error code.
    pub(crate) async fn committed(&self, group: &str, topic: &str) -> Option<Result<i64, i16>> {
        let topic = OffsetFetchRequestTopic::default().with_name(text(topic).into()).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(Some(vec![topic]));
        let answer: OffsetFetchResponse = self.call(ApiKey::OffsetFetch, 5, request).await?;
        if answer.error_code != 0 {
            return Some(Err(answer.error_code));
        }
        let part = &answer.topics[0].partitions[0];
        Some(if part.error_code == 0 { Ok(part.committed_offset) } else { Err(part.error_code) })
    }
}
