//! The requests of a `Client` for topics, records and the state of the cluster. Each is sent once.

use std::time::Duration;

use bytes::Bytes;
use coreline_wire::record::batch::{BatchError, HEADER_BYTES};
use coreline_wire::record::{BatchBuilder, Batches, Records};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeQuorumRequest, FetchRequest, InitProducerIdRequest, ListOffsetsRequest, ProduceRequest,
    describe_quorum_request, describe_quorum_response,
};

use super::client::{Client, Failed, Network, TIMEOUT, checked, text};

/// Timestamps of ListOffsets.
pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;

/// A producer's id, epoch and next sequence.
#[derive(Clone, Copy, Debug)]
pub struct Producer {
    id: i64,
    epoch: i16,
    pub sequence: i32,
}

/// The result of a fetch, with the offset and value of each record.
pub struct Fetched {
    pub high_watermark: i64,
    pub records: Vec<(i64, Bytes)>,
}

impl<N: Network> Client<N> {
    pub async fn create_topic(&mut self, name: &str, partitions: i32, replicas: i16, configs: &[(&str, &str)]) -> Result<(), Failed> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
        let topic = CreatableTopic::default()
            .with_name(text(name).into())
            .with_num_partitions(partitions)
            .with_replication_factor(replicas)
            .with_configs(configs.iter().map(config).collect());
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
        checked(self.call_any(5, &request, Duration::from_secs(15)).await?.topics[0].error_code)
    }

    pub async fn producer(&mut self) -> Result<Producer, Failed> {
        let request = InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(1000);
        let response = self.call_any(1, &request, TIMEOUT).await?;
        checked(response.error_code).map(|()| Producer { id: *response.producer_id, epoch: response.producer_epoch, sequence: 0 })
    }

    /// Produces a batch and returns its base offset.
    pub async fn produce(&mut self, topic: &str, partition: i32, acks: i16, producer: Producer, values: &[Vec<u8>]) -> Result<i64, Failed> {
        let (leader, _) = self.leader(topic, partition)?;
        let mut batch = BatchBuilder::new().producer(producer.id, producer.epoch, producer.sequence);
        values.iter().for_each(|value| batch.push(self.network.timestamp(), None, Some(value), &[]));
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
        let topic = TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(TIMEOUT.as_millis() as i32).with_topic_data(vec![topic]);
        let response = self.call(&leader, 9, &request, TIMEOUT + TIMEOUT / 4).await?;
        let response = &response.responses[0].partition_responses[0];
        checked(response.error_code).map(|()| response.base_offset)
    }

    /// Fetches from the leader without waiting for records.
    pub async fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> Result<Fetched, Failed> {
        self.fetch_within(topic, partition, offset, Duration::ZERO).await
    }

    /// The same, but the leader waits up to `wait` for a record.
    pub async fn fetch_within(&mut self, topic: &str, partition: i32, offset: i64, wait: Duration) -> Result<Fetched, Failed> {
        let (leader, epoch) = self.leader(topic, partition)?;
        let part = FetchPartition::default().with_partition(partition).with_current_leader_epoch(epoch).with_fetch_offset(offset);
        let topic = FetchTopic::default().with_topic(text(topic).into()).with_partitions(vec![part.with_partition_max_bytes(1 << 18)]);
        let request = FetchRequest::default().with_max_bytes(1 << 18).with_topics(vec![topic]);
        let request = request.with_max_wait_ms(wait.as_millis() as i32).with_min_bytes(i32::from(!wait.is_zero()));
        let response = self.call(&leader, 12, &request, TIMEOUT + wait).await?;
        checked(response.error_code)?;
        let part = &response.responses[0].partitions[0];
        checked(part.error_code)?;
        let mut records = Vec::new();
        for batch in Batches::new(part.records.clone().unwrap_or_default()) {
            // The protocol allows a response to end inside a batch.
            if matches!(batch, Err(BatchError::Truncated { .. })) && !records.is_empty() {
                break;
            }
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
        Ok(Fetched { high_watermark: part.high_watermark, records })
    }

    /// Looks up [`EARLIEST`] or [`LATEST`].
    pub async fn offset_of(&mut self, topic: &str, partition: i32, timestamp: i64) -> Result<i64, Failed> {
        let (leader, epoch) = self.leader(topic, partition)?;
        let part = ListOffsetsPartition::default().with_partition_index(partition).with_current_leader_epoch(epoch);
        let topic = ListOffsetsTopic::default().with_name(text(topic).into()).with_partitions(vec![part.with_timestamp(timestamp)]);
        let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(vec![topic]);
        let response = self.call(&leader, 5, &request, TIMEOUT).await?;
        let part = &response.topics[0].partitions[0];
        checked(part.error_code).map(|()| part.offset)
    }

    /// The metadata quorum as the node at this address describes it.
    pub async fn quorum(&mut self, address: &str) -> Result<describe_quorum_response::PartitionData, Failed> {
        let topic = describe_quorum_request::TopicData::default()
            .with_topic_name(text("__cluster_metadata").into())
            .with_partitions(vec![describe_quorum_request::PartitionData::default()]);
        let mut response = self.call(address, 1, &DescribeQuorumRequest::default().with_topics(vec![topic]), TIMEOUT).await?;
        checked(response.error_code)?;
        let quorum = response.topics.remove(0).partitions.remove(0);
        checked(quorum.error_code).map(|()| quorum)
    }

    /// Checks that each of these nodes knows all of them as live, every replica as in sync, and the voters that a cluster of this size has.
    pub async fn whole(&mut self, addresses: &[String]) -> Result<(), String> {
        for address in addresses {
            let metadata = self.metadata(address).await.map_err(|failed| format!("{address}: Metadata: {failed:?}"))?;
            let live: Vec<i32> = metadata.brokers.iter().map(|broker| *broker.node_id).collect();
            if live.len() != addresses.len() {
                return Err(format!("{address} lists the brokers {live:?}"));
            }
            for topic in &metadata.topics {
                if let Some(p) = topic.partitions.iter().find(|p| p.error_code != 0 || p.isr_nodes.len() != p.replica_nodes.len()) {
                    return Err(format!("{address} says of {:?}: {p:?}", topic.name));
                }
            }
            let quorum = self.quorum(address).await.map_err(|failed| format!("{address}: DescribeQuorum: {failed:?}"))?;
            let voters: Vec<i32> = quorum.current_voters.iter().map(|voter| *voter.replica_id).collect();
            let has_enough = matches!((live.len(), voters.len()), (..3, 1) | (3.., 3) | (5.., 5));
            let is_complete = has_enough && voters.iter().all(|voter| live.contains(voter));
            if !is_complete || !voters.contains(&quorum.leader_id) || voters.len() + quorum.observers.len() > live.len() {
                return Err(format!("{address} says of the quorum: {quorum:?}"));
            }
        }
        Ok(())
    }
}
