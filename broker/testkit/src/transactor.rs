//! `Transactor`: a transactional producer of either protocol. Like Kafka's clients it repeats a request until the error is not retriable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coreline_wire::record::BatchBuilder;
use futures_lite::future::block_on;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;

use crate::client::{Client, Failed, Network, TIMEOUT, checked, text};
use crate::sockets::Sockets;

/// How long it waits for one response, as Kafka's clients do.
const RESPONSE: Duration = Duration::from_secs(30);
/// How long it repeats a request.
const RETRIES: Duration = crate::PATIENCE;

/// The receiver of a request.
#[derive(Clone, Copy)]
enum To<'a> {
    Coordinator,
    /// The coordinator of the group that is named like the transactional id.
    Group,
    Leader(&'a str, i32),
}

pub struct Transactor {
    pub id: String,
    pub producer_id: i64,
    epoch: i16,
    /// It speaks the protocol of KIP-890, in which partitions join without a request and every end has a new epoch.
    is_tv2: bool,
    client: Client<Sockets>,
    coordinator: Option<String>,
    /// The next sequence of each partition in this epoch.
    sequences: BTreeMap<(String, i32), i32>,
    is_given_up: Arc<AtomicBool>,
}

impl Transactor {
    /// Starts an instance, which fences the one before.
    pub fn start(sockets: &Sockets, id: &str, is_tv2: bool, timeout_ms: i32) -> Result<Transactor, Failed> {
        let (client, sequences) = (Client::new(sockets), BTreeMap::new());
        let mut this = Transactor {
            id: id.to_owned(),
            producer_id: -1,
            epoch: -1,
            is_tv2,
            client,
            coordinator: None,
            sequences,
            is_given_up: Arc::default(),
        };
        block_on(this.client.refresh());
        let request = InitProducerIdRequest::default().with_transactional_id(Some(this.name())).with_transaction_timeout_ms(timeout_ms);
        let response = this.ask(To::Coordinator, 4, &request, |response| response.error_code)?;
        (this.producer_id, this.epoch) = (*response.producer_id, response.producer_epoch);
        Ok(this)
    }

    /// It repeats no request once this is set.
    pub fn giving_up_at(self, flag: &Arc<AtomicBool>) -> Transactor {
        Transactor { is_given_up: Arc::clone(flag), ..self }
    }

    /// Adds a partition to the open transaction, or to a new one.
    fn add(&mut self, topic: &str, partition: i32) -> Result<(), Failed> {
        let topics = vec![AddPartitionsToTxnTopic::default().with_name(text(topic).into()).with_partitions(vec![partition])];
        let request = AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(self.name());
        let request = request.with_v3_and_below_producer_id(self.producer_id.into()).with_v3_and_below_producer_epoch(self.epoch);
        let code =
            |response: &AddPartitionsToTxnResponse| response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
        self.ask(To::Coordinator, 3, &request.with_v3_and_below_topics(topics), code).map(drop)
    }

    /// Writes one record in the open transaction, or in a new one.
    pub fn write(&mut self, topic: &str, partition: i32, value: &str) -> Result<(), Failed> {
        self.write_record(topic, partition, None, Some(value)).map(drop)
    }

    /// The same for a record with a key, or a tombstone. Returns its offset.
    pub fn write_record(&mut self, topic: &str, partition: i32, key: Option<&str>, value: Option<&str>) -> Result<i64, Failed> {
        if !self.is_tv2 {
            self.add(topic, partition)?;
        }
        let sequence = self.sequences.entry((topic.to_owned(), partition)).or_default();
        let mut batch = BatchBuilder::new().producer(self.producer_id, self.epoch, *sequence).transactional();
        *sequence += 1;
        batch.push(self.client.network.timestamp(), key.map(str::as_bytes), value.map(str::as_bytes), &[]);
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch.build().unwrap()));
        let topics = vec![TopicProduceData::default().with_name(text(topic).into()).with_partition_data(vec![data])];
        let request = ProduceRequest::default().with_transactional_id(Some(self.name())).with_acks(-1).with_topic_data(topics);
        let (request, version) = (request.with_timeout_ms(RESPONSE.as_millis() as i32), 11 + i16::from(self.is_tv2));
        self.ask(To::Leader(topic, partition), version, &request, |response| response.responses[0].partition_responses[0].error_code)
            .map(|response| response.responses[0].partition_responses[0].base_offset)
    }

    /// Commits an offset of partition 0 in the transaction.
    pub fn write_offset(&mut self, topic: &str, offset: i64) -> Result<(), Failed> {
        let (group, id) = (GroupId(text(&self.id)), ProducerId(self.producer_id));
        if !self.is_tv2 {
            let request = AddOffsetsToTxnRequest::default().with_transactional_id(self.name()).with_group_id(group.clone());
            self.ask(To::Coordinator, 3, &request.with_producer_id(id).with_producer_epoch(self.epoch), |response| response.error_code)?;
        }
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let topics = vec![TxnOffsetCommitRequestTopic::default().with_name(text(topic).into()).with_partitions(partitions)];
        let request = TxnOffsetCommitRequest::default().with_transactional_id(self.name()).with_group_id(group).with_topics(topics);
        let request = request.with_producer_id(id).with_producer_epoch(self.epoch);
        self.ask(To::Group, 4 + i16::from(self.is_tv2), &request, |response| response.topics[0].partitions[0].error_code).map(drop)
    }

    pub fn end(&mut self, commit: bool) -> Result<(), Failed> {
        let request = EndTxnRequest::default().with_transactional_id(self.name()).with_producer_id(self.producer_id.into());
        let request = request.with_producer_epoch(self.epoch).with_committed(commit);
        let response = self.ask(To::Coordinator, 4 + i16::from(self.is_tv2), &request, |response| response.error_code)?;
        if self.is_tv2 {
            (self.producer_id, self.epoch) = (*response.producer_id, response.producer_epoch);
            self.sequences.clear();
        }
        Ok(())
    }

    /// Adds a partition that will refuse the marker, because it is shown one of a much later coordinator first.
    pub fn add_refusing(&mut self, topic: &str, partition: i32) -> Result<(), Failed> {
        let topics = vec![WritableTxnMarkerTopic::default().with_name(text(topic).into()).with_partition_indexes(vec![partition])];
        let marker = WritableTxnMarker::default().with_producer_id(self.producer_id.into()).with_producer_epoch(self.epoch);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker.with_coordinator_epoch(1000).with_topics(topics)]);
        self.ask(To::Leader(topic, partition), 1, &request, |response| response.markers[0].topics[0].partitions[0].error_code)?;
        self.add(topic, partition)
    }

    /// The state of the transactional id at its coordinator.
    pub fn state(&mut self) -> Result<String, Failed> {
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![self.name()]);
        let response = self.ask(To::Coordinator, 0, &request, |response| response.transaction_states[0].error_code)?;
        Ok(response.transaction_states[0].transaction_state.to_string())
    }

    /// Whether a partition has records of this producer that no marker has followed.
    pub fn is_open(&mut self, topic: &str, partition: i32) -> Result<bool, Failed> {
        let asked =
            describe_producers_request::TopicRequest::default().with_name(text(topic).into()).with_partition_indexes(vec![partition]);
        let request = DescribeProducersRequest::default().with_topics(vec![asked]);
        let response = self.ask(To::Leader(topic, partition), 0, &request, |response| response.topics[0].partitions[0].error_code)?;
        let mut producers = response.topics[0].partitions[0].active_producers.iter();
        Ok(producers.any(|producer| *producer.producer_id == self.producer_id && producer.current_txn_start_offset >= 0))
    }

    /// The group's offset of partition 0, as soon as none is pending.
    pub fn offset(&mut self, topic: &str) -> Result<i64, Failed> {
        let topics = vec![OffsetFetchRequestTopic::default().with_name(text(topic).into()).with_partition_indexes(vec![0])];
        let request =
            OffsetFetchRequest::default().with_group_id(text(&self.id).into()).with_topics(Some(topics)).with_require_stable(true);
        let code = |response: &OffsetFetchResponse| match response.error_code {
            0 => response.topics[0].partitions[0].error_code,
            code => code,
        };
        Ok(self.ask(To::Group, 7, &request, code)?.topics[0].partitions[0].committed_offset)
    }

    fn name(&self) -> TransactionalId {
        TransactionalId(text(&self.id))
    }

    fn ask<R: Request>(
        &mut self,
        to: To<'_>,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failed> {
        let deadline = self.client.network.now() + RETRIES;
        loop {
            let result = block_on(async {
                let address = self.address(to).await?;
                let response = self.client.call(&address, version, request, RESPONSE).await?;
                checked(code(&response)).map(|()| response)
            });
            match result {
                Err(failed) if self.is_given_up.load(Ordering::SeqCst) => return Err(failed),
                Err(failed) if failed.is_retriable() && self.client.network.now() < deadline => self.coordinator = None,
                result => return result,
            }
            block_on(self.client.back_off());
        }
    }

    async fn address(&mut self, to: To<'_>) -> Result<String, Failed> {
        match (to, &self.coordinator) {
            (To::Leader(topic, partition), _) => self.client.leader(topic, partition).map(|(address, _)| address),
            (To::Group, _) => self.client.coordinator(&self.id).await,
            (To::Coordinator, Some(address)) => Ok(address.clone()),
            (To::Coordinator, None) => {
                let request = FindCoordinatorRequest::default().with_key_type(1).with_key(text(&self.id));
                let found = self.client.call_any(3, &request, TIMEOUT).await?;
                checked(found.error_code)?;
                Ok(self.coordinator.insert(format!("{}:{}", &*found.host, found.port)).clone())
            }
        }
    }
}
