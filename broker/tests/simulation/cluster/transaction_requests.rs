//! The requests of transactional producers and of readers of committed records. Each is sent once.

use bytes::Bytes;
use coreline_testkit::aborts::Aborts;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchBuilder, Batches, Records};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest,
    OffsetFetchRequest, ProduceRequest, TxnOffsetCommitRequest,
};

use super::client::{Client, Failed, Network, TIMEOUT, checked, text};
use super::ledger::{Entry, Visible};
use super::nodes::Nodes;

/// One instance of a transactional producer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instance {
    pub(crate) id: &'static str,
    /// Transaction version 2: batches add their partitions, and every end raises the epoch.
    pub(crate) raises: bool,
    pub(crate) producer: (i64, i16),
}

/// The result of a fetch of committed records.
#[derive(Debug)]
pub(super) struct Committed {
    pub(super) records: Visible,
    pub(super) position: i64,
    pub(super) stable: i64,
    pub(super) high_watermark: i64,
}

impl Instance {
    pub(crate) fn new(id: &'static str, raises: bool) -> Instance {
        Instance { id, raises, producer: (-1, -1) }
    }

    pub(crate) async fn coordinator(self, client: &mut Client<impl Network>) -> Result<String, Failed> {
        let found = client.call_any(3, &FindCoordinatorRequest::default().with_key(text(self.id)).with_key_type(1), TIMEOUT).await?;
        checked(found.error_code).map(|()| format!("{}:{}", &*found.host, found.port))
    }

    /// InitProducerId, with its producer id and epoch if it has them.
    pub(crate) async fn init(self, client: &mut Client<impl Network>, coordinator: &str, timeout_ms: i32) -> Result<Instance, Failed> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(self.id).into()))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(self.producer.0.into())
            .with_producer_epoch(self.producer.1);
        let response = client.call(coordinator, 4, &request, TIMEOUT).await?;
        checked(response.error_code).map(|()| Instance { producer: (*response.producer_id, response.producer_epoch), ..self })
    }

    pub(crate) async fn add(self, client: &mut Client<impl Network>, coordinator: &str, topic: &str, partition: i32) -> Result<(), Failed> {
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(self.id).into())
            .with_v3_and_below_producer_id(self.producer.0.into())
            .with_v3_and_below_producer_epoch(self.producer.1)
            .with_v3_and_below_topics(vec![
                AddPartitionsToTxnTopic::default().with_name(text(topic).into()).with_partitions(vec![partition]),
            ]);
        let response = client.call(coordinator, 3, &request, TIMEOUT).await?;
        checked(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)
    }

    /// Adds the group that has the name of its id.
    pub(crate) async fn add_offsets(self, client: &mut Client<impl Network>, coordinator: &str) -> Result<(), Failed> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(self.id).into())
            .with_producer_id(self.producer.0.into())
            .with_producer_epoch(self.producer.1)
            .with_group_id(text(self.id).into());
        checked(client.call(coordinator, 3, &request, TIMEOUT).await?.error_code)
    }

    pub(crate) async fn commit_offset(self, client: &mut Client<impl Network>, topic: &str, offset: i64) -> Result<(), Failed> {
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(text(self.id).into())
            .with_producer_id(self.producer.0.into())
            .with_producer_epoch(self.producer.1)
            .with_group_id(text(self.id).into())
            .with_topics(vec![TxnOffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(partitions)]);
        let coordinator = client.coordinator(self.id).await?;
        checked(client.call(&coordinator, 4 + i16::from(self.raises), &request, TIMEOUT).await?.topics[0].partitions[0].error_code)
    }

    /// Produces a batch, and returns its base offset. Each entry is the key and the value of a record.
    pub(crate) async fn produce(
        self,
        client: &mut Client<impl Network>,
        to: (&str, i32),
        sequence: i32,
        entries: &[Entry],
    ) -> Result<i64, Failed> {
        let (leader, _) = client.leader(to.0, to.1)?;
        let mut batch = BatchBuilder::new().producer(self.producer.0, self.producer.1, sequence).transactional();
        for entry in entries.iter().map(|(number, index)| format!("{number} {index}")) {
            batch.push(coreline_dataplane::time::now_ms(), Some(entry.as_bytes()), Some(entry.as_bytes()), &[]);
        }
        let data = PartitionProduceData::default().with_index(to.1).with_records(Some(batch.build().unwrap()));
        let request = ProduceRequest::default()
            .with_transactional_id(Some(text(self.id).into()))
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT.as_millis() as i32)
            .with_topic_data(vec![TopicProduceData::default().with_name(text(to.0).into()).with_partition_data(vec![data])]);
        let response = client.call(&leader, 11 + i16::from(self.raises), &request, TIMEOUT + TIMEOUT / 4).await?;
        let response = &response.responses[0].partition_responses[0];
        checked(response.error_code).map(|()| response.base_offset)
    }

    /// EndTxn. Returns the instance that runs the next transaction.
    pub(crate) async fn end(self, client: &mut Client<impl Network>, coordinator: &str, commits: bool) -> Result<Instance, Failed> {
        let request = EndTxnRequest::default()
            .with_transactional_id(text(self.id).into())
            .with_producer_id(self.producer.0.into())
            .with_producer_epoch(self.producer.1)
            .with_committed(commits);
        let response = client.call(coordinator, 4 + i16::from(self.raises), &request, TIMEOUT).await?;
        let producer = if self.raises { (*response.producer_id, response.producer_epoch) } else { self.producer };
        checked(response.error_code).map(|()| Instance { producer, ..self })
    }
}

/// The offset of a group for partition 0, if no transaction has another.
pub(super) async fn stable_offset(client: &mut Client<Nodes>, group: &str, topic: &str) -> Result<i64, Failed> {
    let topics = vec![OffsetFetchRequestTopic::default().with_name(text(topic).into()).with_partition_indexes(vec![0])];
    let request = OffsetFetchRequest::default().with_group_id(text(group).into()).with_topics(Some(topics)).with_require_stable(true);
    let coordinator = client.coordinator(group).await?;
    let response = client.call(&coordinator, 7, &request, TIMEOUT).await?;
    checked(response.error_code)?;
    let partition = &response.topics[0].partitions[0];
    checked(partition.error_code).map(|()| partition.committed_offset)
}

/// Fetches from any replica, and drops aborted records as stock consumers do.
pub(super) async fn fetch_committed(
    client: &mut Client<Nodes>,
    address: &str,
    (topic, partition): (&str, i32),
    offset: i64,
    (bytes, wait_ms): (i32, i32),
) -> Result<Committed, Failed> {
    let part = FetchPartition::default().with_partition(partition).with_fetch_offset(offset).with_partition_max_bytes(bytes);
    let topics = vec![FetchTopic::default().with_topic(text(topic).into()).with_partitions(vec![part])];
    let request = FetchRequest::default().with_isolation_level(1).with_min_bytes(1).with_max_wait_ms(wait_ms).with_topics(topics);
    let response = client.call(address, 12, &request.with_rack_id(text("any")), TIMEOUT).await?;
    checked(response.error_code)?;
    let part = &response.responses[0].partitions[0];
    checked(part.error_code)?;
    let (mut aborts, mut records, mut position) = (Aborts::of(part), Visible::new(), offset);
    for (header, batch) in Batches::new(part.records.clone().unwrap_or_else(Bytes::new)).map_while(Result::ok) {
        assert!(
            header.last_offset() < part.last_stable_offset,
            "{header:?} is not below the last stable offset {}",
            part.last_stable_offset
        );
        if !aborts.drops(&header, batch.bytes()) && !header.attributes.is_control() {
            for record in Records::new(&batch.bytes()[HEADER_BYTES..], header.record_count).unwrap().map(Result::unwrap) {
                if record.key == Some(super::probe::KEY) {
                    continue;
                }
                let (number, index) = std::str::from_utf8(record.value.unwrap()).unwrap().split_once(' ').unwrap();
                records.insert(header.base_offset + i64::from(record.offset_delta), (number.parse().unwrap(), index.parse().unwrap()));
            }
        }
        position = position.max(header.next_offset());
    }
    assert!(part.last_stable_offset <= part.high_watermark, "{part:?}");
    Ok(Committed { records: records.split_off(&offset), position, stable: part.last_stable_offset, high_watermark: part.high_watermark })
}
