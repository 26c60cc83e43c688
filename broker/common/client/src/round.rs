//! `Round`: at most one batch for each partition, in one Produce request to each leader, and what has become of each batch.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};

use super::cluster::Lane;
use super::connection::Sent;
use super::offsets::by_topic;
use super::{ClientError, Cluster, Partition, named, topic_name};

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) batches: BTreeMap<Partition, Batch>,
    /// Requests whose responses are not read yet, with their brokers.
    requests: Vec<(i32, Sent)>,
    /// Why a batch of the present try is not acknowledged.
    failed: Option<ClientError>,
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) bytes: Bytes,
    pub(super) records: i32,
    /// That of its first record.
    pub(super) sequence: i32,
    /// Set once it is acknowledged; -1 if the offset is not known.
    pub(super) base_offset: Option<i64>,
    /// Tries that may have stored it.
    pub(super) tries_in_doubt: u32,
    /// At the last try, the broker's state of its producer was lost or outdated.
    pub(super) is_forgotten: bool,
    /// It was given another producer id for that reason.
    pub(super) is_renamed: bool,
}

impl Round {
    /// The batches that are not acknowledged.
    pub(super) fn open(&self) -> impl Iterator<Item = (&Partition, &Batch)> {
        self.batches.iter().filter(|(_, batch)| batch.base_offset.is_none())
    }

    /// Sends those batches to their leaders. False if not all could be sent; [`Round::receive`] says why.
    pub(super) fn send(&mut self, cluster: &mut Cluster, acks: i16) -> bool {
        let leaders = cluster.by_leader(&Vec::from_iter(self.open().map(|(partition, _)| partition.clone())));
        self.failed = leaders.as_ref().err().cloned();
        for (node, partitions) in leaders.unwrap_or_default() {
            let request = ProduceRequest::default().with_acks(acks).with_timeout_ms(cluster.timeout_ms()).with_topic_data(by_topic(
                &partitions,
                |p| PartitionProduceData::default().with_index(p.1).with_records(Some(self.batches[p].bytes.clone())),
                |name, data| TopicProduceData::default().with_name(topic_name(name)).with_partition_data(data),
            ));
            let sent = match acks {
                0 => cluster.send_unanswered(node, Lane::Produce, |_| request),
                _ => cluster.send(node, Lane::Produce, |_| request).map(|sent| self.requests.push((node, sent))),
            };
            for partition in &partitions {
                let Some(batch) = self.batches.get_mut(partition) else { continue };
                (batch.tries_in_doubt, batch.is_forgotten) = (batch.tries_in_doubt + 1, false);
                batch.base_offset = (acks == 0 && sent.is_ok()).then_some(-1);
            }
            sent.unwrap_or_else(|error| self.fail(error));
        }
        self.failed.is_none()
    }

    /// Waits for the responses; those of earlier rounds must have been read. An error belongs to the batches that stay open.
    pub(super) fn receive(&mut self, cluster: &mut Cluster) -> Result<(), ClientError> {
        let wait = cluster.timeout() + Duration::from_secs(5);
        for (node, sent) in std::mem::take(&mut self.requests) {
            match cluster.receive::<ProduceRequest>(node, Lane::Produce, sent, wait) {
                Ok(answer) => self.take(answer),
                Err(error) => self.fail(error),
            }
        }
        let failed = self.failed.take();
        let Some((partition, _)) = self.open().next() else { return Ok(()) };
        Err(failed.unwrap_or_else(|| ClientError::Protocol { at: named(partition), why: "the response has no result for it".into() }))
    }

    fn take(&mut self, answer: ProduceResponse) {
        for topic in answer.responses {
            for result in topic.partition_responses {
                self.note(&(topic.name.to_string(), result.index), result);
            }
        }
    }

    fn note(&mut self, partition: &Partition, result: PartitionProduceResponse) {
        let Some(batch) = self.batches.get_mut(partition).filter(|batch| batch.base_offset.is_none()) else { return };
        let code = ErrorCode::from_code(result.error_code);
        // A duplicate was appended earlier, but the response was lost.
        if matches!(code, ErrorCode::None | ErrorCode::DuplicateSequenceNumber) {
            batch.base_offset = Some(result.base_offset);
            return;
        }
        batch.is_forgotten = means_forgotten(code);
        batch.tries_in_doubt = batch.tries_in_doubt.saturating_sub(is_refusal(code).into());
        let message = result.error_message.or_else(|| result.record_errors.into_iter().find_map(|e| e.batch_index_error_message));
        let what = format!("cannot produce to topic '{}' partition {}", partition.0, partition.1);
        self.fail(ClientError::kafka(result.error_code, message.as_deref(), what));
    }

    /// A permanent error takes precedence over a retriable one.
    fn fail(&mut self, error: ClientError) {
        if self.failed.as_ref().is_none_or(ClientError::is_retriable) {
            self.failed = Some(error);
        }
    }
}

/// Whether the broker's state of a producer is lost or outdated, after a crash or because it expired. Also the answer to a batch that is
/// sent behind one that failed.
pub(super) fn means_forgotten(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch)
}

/// Whether a broker gives this error only before it stores a batch.
fn is_refusal(code: ErrorCode) -> bool {
    use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, NotEnoughReplicas, RecordListTooLarge, TopicAuthorizationFailed};
    means_forgotten(code)
        || matches!(
            code,
            InvalidRecord | InvalidTimestamp | MessageTooLarge | NotEnoughReplicas | RecordListTooLarge | TopicAuthorizationFailed
        )
}
