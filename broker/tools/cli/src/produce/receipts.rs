//! `Receipts`: tells the records of `coreline log lost` that a cluster has already, so that a hand-back can be run again.
//!
//! Such a record is still at its offset, or at the one that its receipt names. The receipts are in a topic, so a standby has them. It may
//! have a receipt without the record, so that is looked up too.
//!
//! A command may end between a batch and its receipts. So it first stores a *notice* for each record, with which the batch can be found.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use bytes::Buf;
use coreline_text::visible::harmless;
use coreline_transfer::planted::Fault;
use coreline_wire::ErrorCode;
use coreline_wire::record::Compression;
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use sha2::{Digest, Sha256};

use crate::client::offsets::{EARLIEST, LATEST};
use crate::client::peek::Peek;
use crate::client::produce::{NewRecord, Placed, Producer, Producing};
use crate::client::records::Fetched;
use crate::client::{ClientError, Cluster, Partition, To, named, text, topic_name};

/// It has one partition. `storage/FORMAT.md` describes its records.
pub(super) const TOPIC: &str = "__coreline-receipts";
/// All receipts are read into memory, so the topic keeps those of about 19 million records.
const SETTINGS: [(&str, &str); 4] =
    [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "1073741824"), ("segment.bytes", "134217728")];
const REPLICAS_MAX: usize = 3;
/// Most receipts in one record.
const AT_ONCE: usize = 8_192;
const FETCH_BYTES: i32 = 1 << 20;
/// Each partition that has got lost records has a window in memory.
const WINDOW_RECORDS_MAX: usize = 4_096;

/// The first bytes of a SHA-256.
type Hash = [u8; 8];

/// Says where a lost record was sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Receipt {
    /// Of the record and of the place at which it was lost.
    origin: Hash,
    /// Of the record as it was sent.
    content: Hash,
    index: i32,
    offset: i64,
}

/// Says that a batch of this producer was about to be sent, and that all its earlier ones are below this offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Notice {
    producer_id: i64,
    from: i64,
}

/// See the module documentation.
pub(super) struct Receipts {
    /// Those of earlier commands, by their origins. A notice is only here if nothing has followed it.
    stored: Vec<Receipt>,
    /// Whether the batch of a notice is in the log.
    searched: BTreeMap<(Partition, Notice), bool>,
    /// What was read last, by partition and by whether only committed records were.
    windows: BTreeMap<(Partition, bool), Window>,
    /// For each record of the next batch its receipt, if it is a lost one.
    awaited: BTreeMap<Partition, Vec<Option<Receipt>>>,
    producer: Producer,
    /// The number of records that the cluster had already.
    pub(super) repeated: usize,
}

/// A stretch of a log.
#[derive(Default)]
struct Window {
    log_start: i64,
    offsets: Range<i64>,
    /// Timestamp and content, by offset.
    records: BTreeMap<i64, (i64, Hash)>,
}

fn first_bytes(hash: Sha256) -> Hash {
    let hash = hash.finalize();
    std::array::from_fn(|place| hash[place])
}

fn content<'a>([key, value]: [Option<&'a [u8]>; 2], headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>) -> Hash {
    let mut hash = Sha256::new();
    for field in [key, value].into_iter().chain(headers.flat_map(|(name, value)| [Some(name.as_bytes()), value])) {
        hash.update(format!("{}:", field.map_or(-1, |bytes| bytes.len() as i64)));
        hash.update(field.unwrap_or_default());
    }
    first_bytes(hash)
}

fn content_of(record: &NewRecord) -> Hash {
    content([record.key.as_deref(), record.value.as_deref()], record.headers.iter().map(|(name, value)| (&**name, value.as_deref())))
}

/// Two sites may have used the same leader epoch, so only the content tells their records apart.
fn origin((topic_id, index, offset): (&str, i32, i64), timestamp: i64, content: Hash) -> Hash {
    first_bytes(Sha256::new_with_prefix(format!("{topic_id} {index} {offset} {timestamp} ")).chain_update(content))
}

impl Receipt {
    /// A notice is stored in the form of a receipt, with an offset below -1.
    fn of(self, notice: Notice) -> Receipt {
        Receipt { content: notice.producer_id.to_be_bytes(), offset: -2 - notice.from, ..self }
    }

    fn notice(&self) -> Option<Notice> {
        (self.offset < -1).then(|| Notice { producer_id: i64::from_be_bytes(self.content), from: -2 - self.offset })
    }

    fn encode(&self) -> Vec<u8> {
        [&self.origin[..], &self.content, &self.index.to_be_bytes(), &self.offset.to_be_bytes()].concat()
    }

    fn take(bytes: &mut &[u8]) -> Option<Receipt> {
        let (origin, content) = (bytes.try_get_u64().ok()?.to_be_bytes(), bytes.try_get_u64().ok()?.to_be_bytes());
        Some(Receipt { origin, content, index: bytes.try_get_i32().ok()?, offset: bytes.try_get_i64().ok()? })
    }
}

impl Window {
    fn read(cluster: &mut Cluster, (partition, committed): &(Partition, bool), offset: i64) -> Result<Window, ClientError> {
        let mut window = Window { offsets: offset..i64::MAX, ..Window::default() };
        if exists(cluster, partition)? {
            window.log_start = offset_at(cluster, partition, EARLIEST)?;
            let peek = Peek { offsets: window.offsets.clone(), bytes: FETCH_BYTES, committed: *committed };
            let peeked = cluster.peek(partition, &peek, &mut |record| {
                let content = content([record.key, record.value], record.headers.iter().map(|(name, value)| (&**name, *value)));
                window.records.insert(record.offset, (record.timestamp, content));
                window.records.len() < WINDOW_RECORDS_MAX
            })?;
            window.offsets.end = peeked.next;
        }
        Ok(window)
    }
}

fn offset_at(cluster: &mut Cluster, partition: &Partition, time: i64) -> Result<i64, ClientError> {
    Ok(cluster.offsets_at(std::slice::from_ref(partition), time, false)?.get(partition).map_or(0, |at| at.offset))
}

/// Passes the records at these offsets to `each` while it returns true. It waits for those that are not yet replicated.
fn read(
    cluster: &mut Cluster,
    partition: &Partition,
    mut offsets: Range<i64>,
    mut each: impl FnMut(&Fetched<'_>) -> bool,
) -> Result<(), ClientError> {
    let mut wants_more = true;
    while wants_more && !offsets.is_empty() {
        let peek = Peek { offsets: offsets.clone(), bytes: FETCH_BYTES, committed: false };
        offsets.start = cluster.retry(|cluster| {
            let peeked = cluster.peek(partition, &peek, &mut |record| {
                wants_more = each(record);
                wants_more
            })?;
            if peeked.is_short { Err(unreadable(partition, "its last records are not yet on all replicas")) } else { Ok(peeked.next) }
        })?;
    }
    Ok(())
}

fn unreadable(partition: &Partition, why: &str) -> ClientError {
    ClientError::kafka(ErrorCode::OffsetNotAvailable.code(), Some(why), format!("cannot read {}", named(partition)))
}

fn has_batch(cluster: &mut Cluster, partition: &Partition, notice: Notice) -> Result<bool, ClientError> {
    if !exists(cluster, partition)? {
        return Ok(false);
    }
    note!("looking in {} for the last batch of an earlier command", harmless(&named(partition)));
    let end = cluster.retry(|cluster| {
        let ends = coreline_transfer::log_ends(cluster, &|name| name == partition.0)?;
        ends.get(partition).copied().ok_or_else(|| unreadable(partition, "it has no leader"))
    })?;
    let mut is_found = false;
    read(cluster, partition, notice.from..end, |record| {
        is_found = record.producer_id == notice.producer_id;
        !is_found
    })?;
    Ok(is_found)
}

fn exists(cluster: &mut Cluster, (topic, index): &Partition) -> Result<bool, ClientError> {
    Ok(cluster.topics(std::slice::from_ref(topic), false)?.iter().any(|topic| topic.partitions.len() > *index as usize))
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
        let end = offset_at(cluster, &partition, LATEST)?;
        read(cluster, &partition, 0..end, |record| {
            let mut rest = record.value.unwrap_or_default();
            stored.extend(std::iter::from_fn(|| Receipt::take(&mut rest)));
            true
        })?;
        // The newest of an origin comes first.
        stored.reverse();
        stored.sort_by_key(|receipt| receipt.origin);
        stored.dedup_by(|older, newer| older.origin == newer.origin && older.notice().is_some());
        let producing = Producing { acks: -1, codec: Compression::None, level: None, idempotent: false, batch_bytes: 1 << 19 };
        let producer = Producer::new(cluster, producing)?;
        Ok(Receipts { stored, searched: BTreeMap::new(), windows: BTreeMap::new(), awaited: BTreeMap::new(), producer, repeated: 0 })
    }

    /// The origin of a record that was at this offset of the topic with this id. `None` if the cluster has the record already.
    pub(super) fn check(
        &mut self,
        cluster: &mut Cluster,
        (id, partition, offset): (&str, Partition, i64),
        record: &NewRecord,
    ) -> Result<Option<Hash>, ClientError> {
        let content = content_of(record);
        let origin = origin((id, partition.1, offset), record.timestamp, content);
        let mut is_repeated =
            self.window(cluster, (partition.clone(), true), offset)?.records.get(&offset) == Some(&(record.timestamp, content));
        let later = &self.stored[self.stored.partition_point(|receipt| receipt.origin < origin)..];
        for receipt in Vec::from_iter(later.iter().copied().take_while(|receipt| receipt.origin == origin)) {
            let sent_to = (partition.0.clone(), receipt.index);
            if let Some(notice) = receipt.notice() {
                is_repeated |= match self.searched.entry((sent_to.clone(), notice)) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(open) => *open.insert(has_batch(cluster, &sent_to, notice)?),
                };
                continue;
            }
            // An open transaction may hide it from a reader of committed records.
            let window = self.window(cluster, (sent_to, false), receipt.offset)?;
            is_repeated |=
                receipt.offset < window.log_start || window.records.get(&receipt.offset).is_some_and(|at| at.1 == receipt.content);
        }
        self.repeated += usize::from(is_repeated);
        Ok((!is_repeated).then_some(origin))
    }

    fn window(&mut self, cluster: &mut Cluster, of: (Partition, bool), offset: i64) -> Result<&Window, ClientError> {
        let window = self.windows.entry(of.clone()).or_default();
        if !window.offsets.contains(&offset) {
            *window = Window::read(cluster, &of, offset)?;
        }
        Ok(window)
    }

    /// Comes for every record that is sent from now on. A lost one has an origin.
    pub(super) fn expect(&mut self, partition: &Partition, record: &NewRecord, origin: Option<Hash>) {
        let receipt = origin.map(|origin| Receipt { origin, content: content_of(record), index: partition.1, offset: -1 });
        self.awaited.entry(partition.clone()).or_default().push(receipt);
    }

    /// Stores the notices of the records that this producer is about to send. It has nothing in flight.
    pub(super) fn announce(&mut self, cluster: &mut Cluster, producer: &Producer) -> Result<(), ClientError> {
        let (mut due, partitions) = (Vec::new(), Vec::from_iter(self.awaited.keys().cloned()));
        for (partition, end) in cluster.offsets_at(&partitions, LATEST, false)? {
            let Some(producer_id) = producer.id_in(&partition) else { continue };
            let receipts = self.awaited.get(&partition).into_iter().flatten().flatten();
            due.extend(receipts.map(|receipt| receipt.of(Notice { producer_id, from: end.offset })));
        }
        self.store(cluster, &due)
    }

    /// Stores the receipts of these acknowledged batches. The other records are given up.
    pub(super) fn confirm(&mut self, cluster: &mut Cluster, placed: &[Placed]) -> Result<(), ClientError> {
        Fault::HandBackEndsEarly.exit_if_planted();
        let (mut due, mut awaited) = (Vec::new(), std::mem::take(&mut self.awaited));
        for batch in placed {
            // With acks=0 the offsets are unknown, and count as deleted ones.
            let offsets = (batch.base_offset..).map(|offset| if batch.base_offset < 0 { -1 } else { offset });
            let receipts = awaited.remove(&batch.partition).into_iter().flatten();
            due.extend(receipts.zip(offsets).filter_map(|(receipt, offset)| Some(Receipt { offset, ..receipt? })));
        }
        self.store(cluster, &due)
    }

    fn store(&mut self, cluster: &mut Cluster, due: &[Receipt]) -> Result<(), ClientError> {
        for some in due.chunks(AT_ONCE) {
            let value = Some(some.iter().flat_map(Receipt::encode).collect());
            self.producer.push(&(TOPIC.to_owned(), 0), &NewRecord { value, timestamp: crate::now_ms(), ..NewRecord::default() });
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

    /// Stored receipts must still match. The hashes were computed apart from this code, as `storage/FORMAT.md` says.
    #[test]
    fn a_receipt_has_the_documented_form() {
        let content = content([None, Some(b"v")], [("h", Some(&b""[..]))].into_iter());
        let receipt = Receipt { origin: origin(("id", 1, 2), 3, content), content, index: 4, offset: 5 };
        let stored =
            [&0x6672_a5b5_f0b2_e95c_u64.to_be_bytes()[..], &0x6da6_eea1_c282_7455_u64.to_be_bytes(), &[0, 0, 0, 4], &5_u64.to_be_bytes()]
                .concat();
        assert_eq!((Receipt::take(&mut &stored[..]), Receipt::take(&mut &stored[1..])), (Some(receipt), None));
        assert_eq!(receipt.encode(), stored);
        let notice = Notice { producer_id: 6, from: 0 };
        assert_eq!(receipt.of(notice).encode(), [&stored[..8], &6_i64.to_be_bytes(), &[0, 0, 0, 4], &(-2_i64).to_be_bytes()].concat());
        assert_eq!((receipt.of(notice).notice(), Receipt { offset: -1, ..receipt }.notice()), (Some(notice), None));
    }
}
