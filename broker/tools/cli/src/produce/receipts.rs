//! `Receipts`: tells the records of `coreline log lost` that a cluster has already, so that a hand-back can be run again.
//!
//! Such a record is still at its offset, or at the one that its receipt names. The receipts are in a topic, so a standby has them. It may
//! have a receipt without the record, so that is looked up too. Records can be alike, so their producer id must match as well.
//!
//! A command may end between a batch and its receipts. So it first stores a *notice* for each record, with which the batch can be found.
//! It stops if another command has written to the topic before its notices.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coreline_reports::receipt::{CopyId, Receipt, TOPIC, Writer, tag};
use coreline_text::visible::harmless;
use coreline_transfer::planted::Fault;
use coreline_wire::record::Compression;
use coreline_wire::{ErrorCode, TopicId};
use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use sha2::{Digest, Sha256};

use crate::client::offsets::{EARLIEST, LATEST};
use crate::client::peek::Peek;
use crate::client::produce::{NewRecord, Placed, Producer, Producing};
use crate::client::records::Fetched;
use crate::client::{ClientError, Cluster, Partition, To, named, text, topic_name};
use crate::failure::Failure;
use crate::now_ms;

/// All receipts are read into memory, so the topic keeps those of about 15 million records.
const SETTINGS: [(&str, &str); 5] = [
    ("compression.type", "producer"),
    ("cleanup.policy", "delete"),
    ("retention.ms", "-1"),
    ("retention.bytes", "1073741824"),
    ("segment.bytes", "134217728"),
];
const REPLICAS_MAX: usize = 3;
/// Most receipts in one record.
const AT_ONCE: usize = 8_192;
const FETCH_BYTES: i32 = 1 << 20;
/// Each partition that has got lost records has a window in memory.
const WINDOW_RECORDS_MAX: usize = 4_096;

/// The first bytes of a SHA-256.
type Hash = [u8; 8];

/// What the receipt of a lost record will say of it.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    origin: u64,
    topic: u32,
}

/// See the module documentation.
pub(super) struct Receipts {
    /// Those of earlier commands, by their origins. A notice is only here if its receipt is not.
    stored: Vec<Receipt>,
    /// Their origins by producer id and copy, for the producers whose copies are in the input.
    origins: BTreeMap<i64, BTreeMap<CopyId, u64>>,
    /// The origins in the input so far.
    seen: BTreeSet<u64>,
    /// The end of the topic, if only this command has written to it since it read those.
    end: i64,
    /// Until then an earlier command may still send the batches of its last notices.
    settled_ms: i64,
    /// Whether the batch of a notice is in the log, by partition, producer id and offset.
    searched: BTreeMap<(Partition, i64, i64), bool>,
    /// What was read last, by partition and by whether only committed records were.
    windows: BTreeMap<(Partition, bool), Window>,
    /// For each record of the next batch its ticket, if it is a lost one.
    awaited: BTreeMap<Partition, Vec<Option<Ticket>>>,
    producer: Producer,
    /// The number of records that the cluster had already.
    pub(super) repeated: usize,
}

/// A stretch of a log.
#[derive(Default)]
struct Window {
    log_start: i64,
    offsets: Range<i64>,
    /// Producer id, timestamp and content, by offset.
    records: BTreeMap<i64, (i64, i64, Hash)>,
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
fn origin((topic_id, index, offset): (TopicId, i32, i64), timestamp: i64, content: Hash) -> u64 {
    u64::from_be_bytes(first_bytes(Sha256::new_with_prefix(format!("{topic_id} {index} {offset} {timestamp} ")).chain_update(content)))
}

impl Window {
    fn read(cluster: &mut Cluster, (partition, committed): &(Partition, bool), offset: i64) -> Result<Window, ClientError> {
        let mut window = Window { offsets: offset..i64::MAX, ..Window::default() };
        if exists(cluster, partition)? {
            window.log_start = offset_at(cluster, partition, EARLIEST)?;
            let peek = Peek { offsets: window.offsets.clone(), bytes: FETCH_BYTES, committed: *committed };
            let peeked = cluster.peek(partition, &peek, &mut |record| {
                let content = content([record.key, record.value], record.headers.iter().map(|(name, value)| (&**name, *value)));
                window.records.insert(record.offset, (record.producer_id, record.timestamp, content));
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

/// Whether the batch of a notice is in the log. Before `settled_ms` it waits for the batch.
fn has_batch(cluster: &mut Cluster, partition: &Partition, notice: Receipt, settled_ms: i64) -> Result<bool, ClientError> {
    if !exists(cluster, partition)? {
        return Ok(false);
    }
    if now_ms() < settled_ms {
        note!("an earlier command has ended without its last receipts; waiting for its batch in {}", harmless(&named(partition)));
    }
    cluster.retry(|cluster| {
        let (is_settled, mut is_found) = (now_ms() >= settled_ms, false);
        let end = log_end(cluster, partition)?;
        read(cluster, partition, -1 - notice.offset..end, |record| {
            is_found = record.producer_id == notice.copy.producer_id;
            !is_found
        })?;
        if is_found || is_settled { Ok(is_found) } else { Err(unreadable(partition, "an earlier command may still write to it")) }
    })
}

fn log_end(cluster: &mut Cluster, partition: &Partition) -> Result<i64, ClientError> {
    let ends = coreline_transfer::log_ends(cluster, &|name| name == partition.0)?;
    ends.get(partition).copied().ok_or_else(|| unreadable(partition, "it has no leader"))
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
        let (partition, mut stored, mut noticed_ms) = ((TOPIC.to_owned(), 0), Vec::new(), None);
        let end = cluster.retry(|cluster| log_end(cluster, &partition))?;
        read(cluster, &partition, 0..end, |record| {
            let before = stored.len();
            stored.extend(Receipt::all(record.value.unwrap_or_default()));
            noticed_ms = stored.get(before).is_some_and(Receipt::is_notice).then_some(record.timestamp);
            true
        })?;
        stored.sort_unstable_by_key(|receipt| (receipt.origin, receipt.copy.producer_id, Reverse(receipt.offset)));
        stored.dedup_by_key(|receipt| (receipt.origin, receipt.copy.producer_id));
        let settled_ms = noticed_ms.map_or(0, |at_ms| at_ms.min(now_ms()) + i64::from(cluster.timeout_ms()));
        let producing = Producing { acks: -1, codec: Compression::None, level: None, idempotent: true, batch_bytes: 1 << 19 };
        let (producer, searched, windows, awaited) =
            (Producer::new(cluster, producing)?, BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Ok(Receipts {
            stored,
            origins: BTreeMap::new(),
            seen: BTreeSet::new(),
            end,
            settled_ms,
            searched,
            windows,
            awaited,
            producer,
            repeated: 0,
        })
    }

    /// The ticket of a record that was at this offset of the topic with this id. `None` if the cluster has the record already.
    pub(super) fn check(
        &mut self,
        cluster: &mut Cluster,
        (id, partition, offset): (TopicId, Partition, i64),
        (record, writer): (&NewRecord, Writer),
    ) -> Result<Option<Ticket>, ClientError> {
        let (content, topic, producer_id) = (content_of(record), tag(id), writer.producer_id);
        let copy = writer.sequence.map(|sequence| CopyId { producer_id, topic, index: partition.1, sequence });
        let earlier = writer.origin.or_else(|| self.origin_of(copy?));
        let origin = earlier.unwrap_or_else(|| origin((id, partition.1, offset), record.timestamp, content));
        let at_offset = self.window(cluster, (partition.clone(), true), offset)?.records.get(&offset);
        let mut is_repeated = at_offset == Some(&(producer_id, record.timestamp, content));
        is_repeated |= !self.seen.insert(origin);
        let later = &self.stored[self.stored.partition_point(|receipt| receipt.origin < origin)..];
        let mut receipts = Vec::from_iter(later.iter().copied().take_while(|receipt| receipt.origin == origin));
        // The search for a notice's batch may read the rest of the log.
        receipts.sort_unstable_by_key(Receipt::is_notice);
        for receipt in receipts {
            is_repeated = is_repeated || self.holds(cluster, (partition.0.clone(), receipt.copy.index), receipt)?;
        }
        self.repeated += usize::from(is_repeated);
        Ok((!is_repeated).then_some(Ticket { origin, topic }))
    }

    fn origin_of(&mut self, copy: CopyId) -> Option<u64> {
        let own = self.stored.iter().filter(|receipt| receipt.copy.producer_id == copy.producer_id);
        let origins = self.origins.entry(copy.producer_id).or_insert_with(|| own.map(|receipt| (receipt.copy, receipt.origin)).collect());
        origins.get(&copy).copied()
    }

    /// Whether the partition has the record of this receipt or notice, or has had it.
    fn holds(&mut self, cluster: &mut Cluster, partition: Partition, receipt: Receipt) -> Result<bool, ClientError> {
        if receipt.is_notice() {
            return Ok(match self.searched.entry((partition.clone(), receipt.copy.producer_id, receipt.offset)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(open) => *open.insert(has_batch(cluster, &partition, receipt, self.settled_ms)?),
            });
        }
        // An open transaction may hide it from a reader of committed records.
        let window = self.window(cluster, (partition, false), receipt.offset)?;
        Ok(receipt.offset < window.log_start || window.records.get(&receipt.offset).is_some_and(|at| at.0 == receipt.copy.producer_id))
    }

    fn window(&mut self, cluster: &mut Cluster, of: (Partition, bool), offset: i64) -> Result<&Window, ClientError> {
        let window = self.windows.entry(of.clone()).or_default();
        if !window.offsets.contains(&offset) {
            *window = Window::read(cluster, &of, offset)?;
        }
        Ok(window)
    }

    /// Comes for every record that is sent from now on. A lost one has a ticket.
    pub(super) fn expect(&mut self, partition: &Partition, ticket: Option<Ticket>) {
        self.awaited.entry(partition.clone()).or_default().push(ticket);
    }

    /// Stores the notices of the records that this producer is about to send. It has nothing in flight.
    pub(super) fn announce(&mut self, cluster: &mut Cluster, producer: &Producer) -> Result<(), Failure> {
        let (mut due, partitions) = (Vec::new(), Vec::from_iter(self.awaited.keys().cloned()));
        for (partition, end) in cluster.offsets_at(&partitions, LATEST, false)? {
            let tickets = self.awaited.get(&partition).map_or(&[][..], Vec::as_slice);
            due.extend(receipts(tickets, partition.1, producer.next_in(&partition), |_| -1 - end.offset));
        }
        for some in due.chunks(AT_ONCE) {
            if !self.store(cluster, some)? {
                return Err(Failure::Failed("another command is handing records back; run this one again when that has ended".into()));
            }
        }
        Ok(())
    }

    /// Stores the receipts of these acknowledged batches. The other records are given up.
    pub(super) fn confirm(&mut self, cluster: &mut Cluster, producer: &Producer, placed: &[Placed]) -> Result<(), Failure> {
        Fault::HandBackEndsEarly.exit_if_planted();
        let (mut due, mut awaited) = (Vec::new(), std::mem::take(&mut self.awaited));
        for Placed { partition, base_offset, records } in placed {
            let (tickets, (producer_id, next)) = (awaited.remove(partition).unwrap_or_default(), producer.next_in(partition));
            due.extend(receipts(&tickets, partition.1, (producer_id, next - records), |place| base_offset + i64::from(place)));
        }
        // Even an empty record tells the next command that it need not wait.
        let mut chunks = due.chunks(AT_ONCE).chain(due.is_empty().then_some(&[][..]));
        chunks.try_for_each(|some| self.store(cluster, some).map(drop))
    }

    /// False if another command has stored something since this one began.
    fn store(&mut self, cluster: &mut Cluster, receipts: &[Receipt]) -> Result<bool, Failure> {
        let (value, mut placed) = (Some(receipts.iter().flat_map(Receipt::encode).collect()), Vec::new());
        self.producer.push(&(TOPIC.to_owned(), 0), &NewRecord { value, timestamp: now_ms(), ..NewRecord::default() });
        self.producer.flush(cluster, &mut placed).map_err(unusable)?;
        self.end += 1;
        Ok(placed.iter().all(|batch| batch.base_offset + 1 == self.end))
    }
}

/// Those of a batch with this producer id and first sequence number. `offset` gets a record's place in the batch.
fn receipts(tickets: &[Option<Ticket>], index: i32, (producer_id, first): (i64, i32), offset: impl Fn(i32) -> i64) -> Vec<Receipt> {
    let receipt = |place, Ticket { origin, topic }| Receipt {
        origin,
        copy: CopyId { producer_id, topic, index, sequence: first + place },
        offset: offset(place),
    };
    (0..).zip(tickets).filter_map(|(place, ticket)| Some(receipt(place, (*ticket)?))).collect()
}

/// For an error of [`TOPIC`].
pub(super) fn unusable(error: ClientError) -> Failure {
    let is_denied = matches!(error, ClientError::Kafka { code: ErrorCode::TopicAuthorizationFailed, .. });
    let next = if is_denied { "; `coreline produce TOPIC -f json` sends the records of one topic without it" } else { "" };
    Failure::Failed(format!("topic '{TOPIC}' keeps lost records from being sent twice: {error}{next}"))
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

    /// Stored receipts must still match. The hash was computed apart from this code, as `storage/FORMAT.md` says.
    #[test]
    fn an_origin_is_the_documented_hash() {
        let content = content([None, Some(b"v")], [("h", Some(&b""[..]))].into_iter());
        assert_eq!(origin((TopicId::ZERO, 1, 2), 3, content), 0x7688_99bd_961c_289e);
    }
}
