//! `Producer`: collects records into one batch per partition and sends the batches to their leaders, optionally idempotently.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::ErrorCode;
use coreline_wire::record::batch::{BatchHeader, patch_crc};
use coreline_wire::record::{BatchBuilder, Compression};
use kafka_protocol::messages::{
    InitProducerIdRequest, ProduceRequest,
    produce_request::{PartitionProduceData, TopicProduceData},
};

use super::cluster::Lane;
use super::offsets::by_topic;
use super::{ClientError, Cluster, Partition, To, topic_name};

/// Settings of a producer.
#[derive(Clone, Debug)]
pub struct Producing {
    /// -1 for all in-sync replicas, 1 for the leader, 0 for none.
    pub acks: i16,
    /// The compression of batches.
    pub codec: Compression,
    /// The level of compression, if it is not the default of the codec.
    pub level: Option<i32>,
    /// Batches have a producer id and sequence numbers.
    pub idempotent: bool,
    /// Size at which a batch is sent, in bytes before compression.
    pub batch_bytes: usize,
}

/// A record to produce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// `None` is a null key.
    pub key: Option<Vec<u8>>,
    /// `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// Names and values, in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Milliseconds since 1970.
    pub timestamp: i64,
}

/// The position of a stored batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The partition.
    pub partition: Partition,
    /// -1 with acks=0.
    pub base_offset: i64,
    /// The number of records in the batch.
    pub records: i32,
}

/// Sends records.
#[derive(Debug)]
pub struct Producer {
    producing: Producing,
    /// Producer id and epoch, once assigned.
    identity: Option<(i64, i16)>,
    sequences: BTreeMap<Partition, i32>,
    pending: BTreeMap<Partition, BatchBuilder>,
    /// Batches of the last flush that were sent and neither acknowledged nor clearly refused.
    pub in_doubt: usize,
}

impl Producer {
    /// Creates a producer; gets a producer id if it is idempotent.
    pub fn new(cluster: &mut Cluster, producing: Producing) -> Result<Producer, ClientError> {
        let identity = if producing.idempotent { Some(new_identity(cluster)?) } else { None };
        Ok(Producer { producing, identity, sequences: BTreeMap::new(), pending: BTreeMap::new(), in_doubt: 0 })
    }

    /// Adds a record; true if the partition's batch is large enough to send.
    pub fn push(&mut self, partition: &Partition, record: &NewRecord) -> bool {
        let pending = self.pending.entry(partition.clone()).or_default();
        let headers: Vec<(&str, Option<&[u8]>)> = record.headers.iter().map(|(n, v)| (n.as_str(), v.as_deref())).collect();
        pending.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
        pending.size_bytes() >= self.producing.batch_bytes
    }

    /// Sends all collected records and waits for the acknowledgements. Acknowledged batches are added to `placed`, even if others fail.
    pub fn flush(&mut self, cluster: &mut Cluster, placed: &mut Vec<Placed>) -> Result<(), ClientError> {
        self.in_doubt = 0;
        let mut batches = BTreeMap::new();
        for (partition, pending) in std::mem::take(&mut self.pending) {
            let records = pending.record_count();
            let mut builder = pending.compression(self.producing.codec, self.producing.level);
            if let Some((id, epoch)) = self.identity {
                builder = builder.producer(id, epoch, self.sequences.get(&partition).copied().unwrap_or(0));
            }
            let bytes = builder.build().map_err(|e| ClientError::Protocol { at: "batch".into(), why: e.to_string() })?;
            batches.insert(partition, (bytes, records));
        }
        let acks = self.producing.acks;
        let mut counted = placed.len();
        let mut result = cluster.retry(|cluster| send(cluster, acks, &mut batches, placed, &mut self.in_doubt));
        if self.identity.is_some() && result.as_ref().is_err_and(forgotten) {
            // The remaining batches were not appended, otherwise the broker would know this producer. Send them again with a new producer
            // id, as Kafka's own producer does.
            let (id, epoch) = new_identity(cluster)?;
            self.identity = Some((id, epoch));
            self.sequences.clear();
            counted = placed.len();
            batches.values_mut().for_each(|(bytes, _)| *bytes = renamed(bytes, id, epoch));
            result = cluster.retry(|cluster| send(cluster, acks, &mut batches, placed, &mut self.in_doubt));
        }
        for one in &placed[counted..] {
            // Sequence numbers wrap from the maximum to 0.
            let sequence = self.sequences.entry(one.partition.clone()).or_insert(0);
            *sequence = ((i64::from(*sequence) + i64::from(one.records)) % (i64::from(i32::MAX) + 1)) as i32;
        }
        result
    }
}

/// A producer id and its epoch.
fn new_identity(cluster: &mut Cluster) -> Result<(i64, i16), ClientError> {
    let make = |_| InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    cluster.ask(&To::Any, make, |answer| {
        ClientError::check(answer.error_code, None, || "cannot get a producer id".into())?;
        Ok((*answer.producer_id, answer.producer_epoch))
    })
}

/// Whether the broker's state of this producer is lost or outdated, after a crash or because it expired.
fn forgotten(error: &ClientError) -> bool {
    use ErrorCode::{InvalidProducerEpoch, OutOfOrderSequenceNumber, UnknownProducerId};
    matches!(error, ClientError::Kafka { code: OutOfOrderSequenceNumber | UnknownProducerId | InvalidProducerEpoch, .. })
}

/// Whether a broker gives this error only before it stores a batch.
fn is_refusal(code: i16) -> bool {
    use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, NotEnoughReplicas, RecordListTooLarge, TopicAuthorizationFailed};
    [InvalidRecord, InvalidTimestamp, MessageTooLarge, NotEnoughReplicas, RecordListTooLarge, TopicAuthorizationFailed]
        .map(ErrorCode::code)
        .contains(&code)
}

/// Changes a batch to be the first one of a new producer.
fn renamed(batch: &Bytes, id: i64, epoch: i16) -> Bytes {
    let mut bytes = batch.to_vec();
    if let (Ok(mut header), Some(front)) = (BatchHeader::parse(batch), bytes.first_chunk_mut()) {
        (header.producer_id, header.producer_epoch, header.base_sequence) = (id, epoch, 0);
        header.write(front);
        patch_crc(&mut bytes);
    }
    Bytes::from(bytes)
}

/// Sends every batch to its leader. Acknowledged ones are removed from `batches`; an error belongs to the remaining ones.
fn send(
    cluster: &mut Cluster,
    acks: i16,
    batches: &mut BTreeMap<Partition, (Bytes, i32)>,
    placed: &mut Vec<Placed>,
    in_doubt: &mut usize,
) -> Result<(), ClientError> {
    let open: Vec<Partition> = batches.keys().cloned().collect();
    let timeout_ms = cluster.timeout_ms();
    let mut sent = Vec::new();
    let mut failed = None;
    for (node, partitions) in cluster.by_leader(&open)? {
        *in_doubt += partitions.len();
        let make = |_| {
            ProduceRequest::default().with_acks(acks).with_timeout_ms(timeout_ms).with_topic_data(by_topic(
                &partitions,
                |p| PartitionProduceData::default().with_index(p.1).with_records(Some(batches[p].0.clone())),
                |name, data| TopicProduceData::default().with_name(topic_name(name)).with_partition_data(data),
            ))
        };
        if acks == 0 {
            cluster.send_unanswered::<ProduceRequest>(node, Lane::Short, make)?;
            for partition in partitions {
                let (_, records) = batches.remove(&partition).unwrap_or_default();
                placed.push(Placed { partition, base_offset: -1, records });
            }
            continue;
        }
        match cluster.send::<ProduceRequest>(node, Lane::Short, make) {
            Ok(one) => sent.push((node, one)),
            Err(error) => failed = Some(error),
        }
    }
    let wait = cluster.timeout() + Duration::from_secs(5);
    for (node, one) in sent {
        let answer = match cluster.receive::<ProduceRequest>(node, Lane::Short, one, wait) {
            Ok(answer) => answer,
            Err(error) => {
                failed = Some(error);
                continue;
            }
        };
        for topic in answer.responses {
            for p in topic.partition_responses {
                let partition = (topic.name.to_string(), p.index);
                // The batch was appended earlier, but the response was lost.
                let duplicate = p.error_code == ErrorCode::DuplicateSequenceNumber.code();
                *in_doubt = in_doubt.saturating_sub(usize::from(p.error_code == 0 || duplicate || is_refusal(p.error_code)));
                if p.error_code == 0 || duplicate {
                    if let Some((_, records)) = batches.remove(&partition) {
                        placed.push(Placed { partition, base_offset: p.base_offset, records });
                    }
                    continue;
                }
                let message = p.error_message.or_else(|| p.record_errors.into_iter().find_map(|e| e.batch_index_error_message));
                let what = format!("cannot produce to topic '{}' partition {}", partition.0, partition.1);
                let error = ClientError::kafka(p.error_code, message.as_deref(), what);
                // A permanent error takes precedence over a retriable one.
                if failed.as_ref().is_none_or(ClientError::is_retriable) {
                    failed = Some(error);
                }
            }
        }
    }
    failed.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coreline_wire::record::Origin;
    use coreline_wire::record::batch::RawBatch;

    #[test]
    fn a_batch_changes_its_producer_and_stays_sound() {
        let mut builder = BatchBuilder::new().compression(Compression::Lz4, None).producer(7, 3, 42);
        builder.push(1, None, Some(b"x"), &[]);
        let batch = renamed(&builder.build().expect("built"), 9, 0);
        let header = *RawBatch::new(batch).validate(Origin::Log).expect("sound").header();
        assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (9, 0, 0));
    }
}
