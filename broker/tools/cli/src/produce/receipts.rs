//! `Receipts`: tells the records of `coreline log lost` that a cluster has already, so that a hand-back can be run again.
//!
//! Such a record is still at its offset, or was handed back before and has a receipt. The receipts are in a topic, so a standby has them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use coreline_wire::ErrorCode;
use coreline_wire::record::Compression;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use sha2::{Digest, Sha256};

use crate::client::offsets::LATEST;
use crate::client::peek::Peek;
use crate::client::produce::{NewRecord, Placed, Producer, Producing};
use crate::client::{ClientError, Cluster, Partition, To, text, topic_name};

/// It has one partition. `storage/FORMAT.md` describes its records.
pub(super) const TOPIC: &str = "__coreline-receipts";
/// All receipts are read into memory, so the topic keeps about 130 million.
const SETTINGS: [(&str, &str); 4] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "1073741824"), ("segment.bytes", "134217728")];
const REPLICAS_MAX: usize = 3;
/// Most receipts in one record.
const AT_ONCE: usize = 8_192;
const FETCH_BYTES: i32 = 1 << 20;

/// Stands for a record and for the place at which it was lost.
pub(super) type Receipt = [u8; 8];

/// See the module documentation.
pub(super) struct Receipts {
    /// Those of earlier commands, sorted.
    stored: Vec<Receipt>,
    /// The offsets that were read last, and the receipts of their committed records.
    window: (Partition, Range<i64>, BTreeSet<Receipt>),
    /// For each record that is not yet acknowledged its receipt, if it is a lost one.
    awaited: BTreeMap<Partition, VecDeque<Option<Receipt>>>,
    producer: Producer,
    /// The number of records that the cluster had already.
    pub(super) repeated: usize,
}

/// The leader epoch is left out: two sites may have used the same one, so only the content tells their records apart.
fn receipt<'a>(
    (topic_id, index, offset, timestamp): (&str, i32, i64, i64),
    [key, value]: [Option<&'a [u8]>; 2],
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) -> Receipt {
    let mut hash = Sha256::new_with_prefix(format!("{topic_id} {index} {offset} {timestamp}"));
    for field in [key, value].into_iter().chain(headers.flat_map(|(name, value)| [Some(name.as_bytes()), value])) {
        hash.update(format!(" {}:", field.map_or(-1, |bytes| bytes.len() as i64)));
        hash.update(field.unwrap_or_default());
    }
    let hash = hash.finalize();
    std::array::from_fn(|place| hash[place])
}

impl Receipts {
    /// Creates the topic if it is missing, and reads it.
    pub(super) fn open(cluster: &mut Cluster) -> Result<Receipts, ClientError> {
        let metadata = cluster.retry(|cluster| cluster.metadata(crate::client::metadata::Topics::All))?;
        if metadata.topic(TOPIC).is_none() {
            create(cluster, metadata.brokers.len().clamp(1, REPLICAS_MAX))?;
        }
        cluster.topics(&[TOPIC.to_owned()], false)?;
        let (partition, mut stored) = ((TOPIC.to_owned(), 0), Vec::new());
        let mut offsets = 0..cluster.offsets_at(std::slice::from_ref(&partition), LATEST, false)?.get(&partition).map_or(0, |at| at.offset);
        while !offsets.is_empty() {
            let peek = Peek { offsets: offsets.clone(), bytes: FETCH_BYTES, committed: false };
            let peeked = cluster.peek(&partition, &peek, &mut |record| {
                stored.extend_from_slice(record.value.unwrap_or_default().as_chunks().0);
                true
            })?;
            ClientError::check(if peeked.is_short { ErrorCode::OffsetNotAvailable.code() } else { 0 }, None, || "its leader".into())?;
            offsets.start = peeked.next;
        }
        stored.sort_unstable();
        let producing = Producing { acks: -1, codec: Compression::None, level: None, idempotent: false, batch_bytes: 1 << 19 };
        let producer = Producer::new(cluster, producing)?;
        Ok(Receipts { stored, window: Default::default(), awaited: BTreeMap::new(), producer, repeated: 0 })
    }

    /// The receipt of a record that was at this offset of the topic with this id. `None` if the cluster has the record already.
    pub(super) fn check(
        &mut self,
        cluster: &mut Cluster,
        (id, partition, offset): (&str, Partition, i64),
        record: &NewRecord,
    ) -> Result<Option<Receipt>, ClientError> {
        let headers = record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
        let own = receipt((id, partition.1, offset, record.timestamp), [record.key.as_deref(), record.value.as_deref()], headers);
        let is_repeated = self.stored.binary_search(&own).is_ok() || self.window_at(cluster, id, partition, offset)?.contains(&own);
        self.repeated += usize::from(is_repeated);
        Ok((!is_repeated).then_some(own))
    }

    fn window_at(&mut self, cluster: &mut Cluster, id: &str, partition: Partition, offset: i64) -> Result<&BTreeSet<Receipt>, ClientError> {
        if self.window.0 != partition || !self.window.1.contains(&offset) {
            let (peek, mut present) = (Peek { offsets: offset..i64::MAX, bytes: FETCH_BYTES, committed: true }, BTreeSet::new());
            let exists =
                cluster.topics(std::slice::from_ref(&partition.0), false)?.iter().any(|t| t.partitions.len() > partition.1 as usize);
            let peeked = exists.then(|| {
                cluster.peek(&partition, &peek, &mut |record| {
                    let headers = record.headers.iter().map(|(name, value)| (&**name, *value));
                    present.insert(receipt((id, partition.1, record.offset, record.timestamp), [record.key, record.value], headers));
                    true
                })
            });
            let end = peeked.transpose()?.map_or(i64::MAX, |peeked| peeked.next);
            self.window = (partition, offset..end, present);
        }
        Ok(&self.window.2)
    }

    /// Comes for every record that is sent from now on.
    pub(super) fn expect(&mut self, partition: &Partition, receipt: Option<Receipt>) {
        self.awaited.entry(partition.clone()).or_default().push_back(receipt);
    }

    /// Stores the receipts of these acknowledged batches.
    pub(super) fn store(&mut self, cluster: &mut Cluster, placed: &[Placed]) -> Result<(), ClientError> {
        let mut due = Vec::new();
        for batch in placed {
            let awaited = self.awaited.entry(batch.partition.clone()).or_default();
            due.extend(awaited.drain(..awaited.len().min(batch.records as usize)).flatten());
        }
        for some in due.chunks(AT_ONCE) {
            let record = NewRecord { value: Some(some.concat()), timestamp: crate::now_ms(), ..NewRecord::default() };
            self.producer.push(&(TOPIC.to_owned(), 0), &record);
            self.producer.flush(cluster, &mut Vec::new())?;
        }
        Ok(())
    }
}

fn create(cluster: &mut Cluster, replicas: usize) -> Result<(), ClientError> {
    let configs = SETTINGS.map(|(name, value)| CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value))));
    let topic = CreatableTopic::default().with_name(topic_name(TOPIC)).with_num_partitions(1).with_replication_factor(replicas as i16);
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic.with_configs(configs.into())]).with_timeout_ms(cluster.timeout_ms());
    let make = |_| request.clone();
    cluster.ask(&To::Controller, make, |answer| {
        let mut failed = answer.topics.iter().filter(|topic| topic.error_code != ErrorCode::TopicAlreadyExists.code());
        failed.try_for_each(|topic| ClientError::check(topic.error_code, topic.error_message.as_deref(), || "cannot create it".into()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored receipts must still match. The value is that of `printf 'id 1 2 3 -1: 1:v 1:h 0:' | sha256sum`.
    #[test]
    fn a_receipt_has_the_documented_form() {
        let own = receipt(("id", 1, 2, 3), [None, Some(b"v")], [("h", Some(&b""[..]))].into_iter());
        assert_eq!(u64::from_be_bytes(own), 0x6f8b_f660_8c64_f82d);
    }
}
