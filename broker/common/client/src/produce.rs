//! `Producer`: collects records into one batch per partition and sends the batches in rounds, optionally idempotently.
//!
//! An idempotent producer has several rounds in flight, and their sequence numbers keep the order: a broker refuses the batches behind one
//! that it has not stored. After any failure the producer reads all responses, and then sends what is left one round after the other.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_wire::record::batch::{BatchHeader, patch_crc};
use coreline_wire::record::{BatchBuilder, Compression};
use kafka_protocol::messages::InitProducerIdRequest;

use super::backoff::Backoff;
use super::round::{Batch, Round, means_forgotten};
use super::{ClientError, Cluster, Partition, To};

/// Brokers recognize a retry among the last five batches of a producer in a partition.
const ROUNDS_MAX: usize = 5;
/// Batches in flight beyond which nothing more is sent. Their responses must fit into the socket, or both sides would wait to write.
const BATCHES_MAX: usize = 2048;
/// Size at which all batches are sent, in bytes before compression, unless one batch may be larger.
const ROUND_BYTES: usize = 16 << 20;
/// How long after an acknowledgement a partition is taken to know the producer still.
const KNOWN_FOR: Duration = Duration::from_secs(10);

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

/// A producer id and its epoch.
type Identity = (i64, i16);

/// Sends records.
#[derive(Debug)]
pub struct Producer {
    producing: Producing,
    /// With which it begins in a partition, if it is idempotent.
    identity: Option<Identity>,
    sequences: BTreeMap<Partition, Sequence>,
    pending: BTreeMap<Partition, BatchBuilder>,
    pending_bytes: usize,
    /// From the oldest with a batch that is not acknowledged.
    rounds: VecDeque<Round>,
    /// Since when that one is the oldest. Its time limit begins then.
    since: Instant,
    /// So many of the first records are all acknowledged. After a failure, later ones may be too.
    pub leading_records: u64,
    /// Batches of the last failure that were sent and neither acknowledged nor clearly refused.
    pub in_doubt: usize,
}

/// An idempotent producer in one partition.
#[derive(Debug)]
struct Sequence {
    identity: Identity,
    next: i32,
    acknowledged_at: Option<Instant>,
}

impl Producer {
    /// Creates a producer; gets a producer id if it is idempotent.
    pub fn new(cluster: &mut Cluster, producing: Producing) -> Result<Producer, ClientError> {
        Ok(Producer {
            identity: producing.idempotent.then(|| new_identity(cluster)).transpose()?,
            producing,
            sequences: BTreeMap::new(),
            pending: BTreeMap::new(),
            pending_bytes: 0,
            rounds: VecDeque::new(),
            since: Instant::now(),
            leading_records: 0,
            in_doubt: 0,
        })
    }

    /// Replaces the codec and its level for the records that are not yet sent, and returns the former ones.
    pub fn compress_with(&mut self, (codec, level): (Compression, Option<i32>)) -> (Compression, Option<i32>) {
        (std::mem::replace(&mut self.producing.codec, codec), std::mem::replace(&mut self.producing.level, level))
    }

    /// The producer id and the sequence number of this partition's next batch. The id is -1 if the producer is not idempotent.
    pub fn next_in(&self, partition: &Partition) -> (i64, i32) {
        let first = (self.identity.map_or(-1, |(id, _)| id), 0);
        self.sequences.get(partition).map_or(first, |sequence| (sequence.identity.0, sequence.next))
    }

    /// From now on it is idempotent with this epoch, and waits for all in-sync replicas. Nothing may be in flight.
    pub fn begin_epoch(&mut self, cluster: &mut Cluster, epoch: i16) -> Result<(), ClientError> {
        let (id, _) = self.identity.map_or_else(|| new_identity(cluster), Ok)?;
        (self.identity, self.producing.acks) = (Some((id, epoch)), -1);
        self.sequences.clear();
        Ok(())
    }

    /// Adds a record; true if the partition's batch, or all batches together, are large enough to send.
    pub fn push(&mut self, partition: &Partition, record: &NewRecord) -> bool {
        let pending = match self.pending.get_mut(partition) {
            Some(pending) => pending,
            None => self.pending.entry(partition.clone()).or_default(),
        };
        let before = pending.size_bytes();
        let headers: Vec<(&str, Option<&[u8]>)> = record.headers.iter().map(|(n, v)| (n.as_str(), v.as_deref())).collect();
        pending.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &headers);
        self.pending_bytes += pending.size_bytes() - before;
        pending.size_bytes() >= self.producing.batch_bytes || self.pending_bytes >= ROUND_BYTES.max(self.producing.batch_bytes)
    }

    /// Sends all collected records, and waits only for as many earlier ones as it must. Acknowledged batches are added to `placed` in their
    /// order, even if others fail. After an error, all other records are dropped.
    pub fn send(&mut self, cluster: &mut Cluster, placed: &mut Vec<Placed>) -> Result<(), ClientError> {
        self.in_doubt = 0;
        self.send_pending(cluster, placed).inspect_err(|_| self.give_up(placed))
    }

    /// The same, and waits for all acknowledgements.
    pub fn flush(&mut self, cluster: &mut Cluster, placed: &mut Vec<Placed>) -> Result<(), ClientError> {
        self.send(cluster, placed)?;
        self.finish_all(cluster, placed).inspect_err(|_| self.give_up(placed))
    }

    fn send_pending(&mut self, cluster: &mut Cluster, placed: &mut Vec<Placed>) -> Result<(), ClientError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        while !self.may_send(Instant::now()) {
            self.finish_oldest(cluster, placed)?;
        }
        if self.rounds.is_empty() {
            self.since = Instant::now();
        }
        let mut round = Round::default();
        let built = self.build(&mut round);
        let is_sent = built.is_ok() && round.send(cluster, self.producing.acks);
        self.rounds.push_back(round);
        built?;
        // Nothing may overtake it, and no connection may be opened anew while responses are due on the lost one.
        if is_sent { Ok(()) } else { self.finish_all(cluster, placed) }
    }

    /// Whether the collected records may follow the rounds in flight.
    fn may_send(&self, now: Instant) -> bool {
        // KIP-360: a partition that does not know the producer takes any sequence number, so the second batch could overtake the first.
        let keeps_order = |partition: &Partition| {
            let acknowledged_at = self.sequences.get(partition).and_then(|sequence| sequence.acknowledged_at);
            acknowledged_at.is_some_and(|at| now < at + KNOWN_FOR) || self.rounds.iter().all(|round| !round.batches.contains_key(partition))
        };
        self.rounds.len() < if self.identity.is_some() { ROUNDS_MAX } else { 1 }
            && self.rounds.iter().map(|round| round.batches.len()).sum::<usize>() <= BATCHES_MAX
            && self.pending.keys().all(keeps_order)
    }

    fn build(&mut self, round: &mut Round) -> Result<(), ClientError> {
        self.pending_bytes = 0;
        for (partition, pending) in std::mem::take(&mut self.pending) {
            let mut batch = Batch { records: pending.record_count(), ..Batch::default() };
            let mut builder = pending.compression(self.producing.codec, self.producing.level);
            let sequence = self.identity.map(|identity| self.sequences.entry(partition.clone()).or_insert_with(|| Sequence::of(identity)));
            if let Some(Sequence { identity: (id, epoch), next, .. }) = sequence.as_deref() {
                builder = builder.producer(*id, *epoch, *next);
            }
            batch.bytes = builder.build().map_err(|e| ClientError::Protocol { at: "batch".into(), why: e.to_string() })?;
            batch.sequence = sequence.map_or(0, |sequence| sequence.take(batch.records));
            round.batches.insert(partition, batch);
        }
        Ok(())
    }

    fn finish_all(&mut self, cluster: &mut Cluster, placed: &mut Vec<Placed>) -> Result<(), ClientError> {
        while !self.rounds.is_empty() {
            self.finish_oldest(cluster, placed)?;
        }
        Ok(())
    }

    /// Waits until the oldest round is acknowledged; after a failure, until all are.
    fn finish_oldest(&mut self, cluster: &mut Cluster, placed: &mut Vec<Placed>) -> Result<(), ClientError> {
        let mut failed = self.rounds[0].receive(cluster).err();
        if failed.is_none() {
            self.retire(placed);
            return Ok(());
        }
        // Their errors may only follow from the first. Their own come again at the next try.
        self.rounds.iter_mut().skip(1).for_each(|later| drop(later.receive(cluster)));
        while !self.rounds.is_empty() {
            self.repeat_oldest(cluster, failed.take())?;
            self.retire(placed);
        }
        Ok(())
    }

    /// Sends what is open of the oldest round until it is acknowledged. Nothing is in flight. `failed` is the result of a first try.
    fn repeat_oldest(&mut self, cluster: &mut Cluster, mut failed: Option<ClientError>) -> Result<(), ClientError> {
        let mut backoff = Backoff::until(self.since + cluster.timeout());
        loop {
            let (round, acks) = (&mut self.rounds[0], self.producing.acks);
            let result = cluster.retry_within(&mut backoff, |cluster| {
                failed.take().map_or(Ok(()), Err)?;
                round.send(cluster, acks);
                round.receive(cluster)
            });
            match result {
                Err(ClientError::Kafka { code, .. }) if means_forgotten(code) && self.rename_forgotten(cluster)? => {}
                result => return result,
            }
        }
    }

    /// Gives the partitions that have forgotten the producer a new producer id, as Kafka's own producer does. Their batches were not
    /// appended, otherwise the broker would know the producer. The others keep the id, by which a retry is recognized. False if it cannot
    /// help, or would break the order.
    fn rename_forgotten(&mut self, cluster: &mut Cluster) -> Result<bool, ClientError> {
        let forgotten =
            Vec::from_iter(self.rounds[0].open().filter(|(_, batch)| batch.is_forgotten).map(|(partition, _)| partition.clone()));
        let is_overtaken =
            |partition| self.rounds.iter().filter_map(|round| round.batches.get(partition)).any(|one| one.base_offset.is_some());
        let is_hopeless = |partition| self.rounds[0].batches[partition].is_renamed || is_overtaken(partition);
        if self.identity.is_none() || forgotten.is_empty() || forgotten.iter().any(is_hopeless) {
            return Ok(false);
        }
        let identity = (new_identity(cluster)?.0, self.identity.map_or(0, |(_, epoch)| epoch));
        for partition in forgotten {
            let mut sequence = Sequence::of(identity);
            for batch in self.rounds.iter_mut().filter_map(|round| round.batches.get_mut(&partition)) {
                batch.sequence = sequence.take(batch.records);
                (batch.bytes, batch.is_renamed) = (renamed(&batch.bytes, identity, batch.sequence), true);
            }
            self.sequences.insert(partition, sequence);
        }
        Ok(true)
    }

    /// Takes out the oldest round, which is acknowledged.
    fn retire(&mut self, placed: &mut Vec<Placed>) {
        self.since = Instant::now();
        for (partition, batch) in self.rounds.pop_front().unwrap_or_default().batches {
            self.sequences.get_mut(&partition).into_iter().for_each(|sequence| sequence.acknowledged_at = Some(self.since));
            self.leading_records += u64::from(batch.records.unsigned_abs());
            placed.extend(Placed::of(partition, &batch));
        }
    }

    /// Drops all records. The next batch of a partition gets the sequence number of the first that was not acknowledged.
    fn give_up(&mut self, placed: &mut Vec<Placed>) {
        for (partition, batch) in self.rounds.iter().rev().flat_map(Round::open) {
            self.in_doubt += usize::from(batch.tries_in_doubt > 0);
            self.sequences.get_mut(partition).into_iter().for_each(|sequence| sequence.next = batch.sequence);
        }
        placed.extend(self.rounds.drain(..).flat_map(|round| round.batches).filter_map(|(partition, batch)| Placed::of(partition, &batch)));
        (self.pending, self.pending_bytes) = (BTreeMap::new(), 0);
    }
}

impl Placed {
    fn of(partition: Partition, batch: &Batch) -> Option<Placed> {
        Some(Placed { partition, base_offset: batch.base_offset?, records: batch.records })
    }
}

impl Sequence {
    fn of(identity: Identity) -> Sequence {
        Sequence { identity, next: 0, acknowledged_at: None }
    }

    /// The number of the first of so many records. Sequence numbers wrap from the maximum to 0.
    fn take(&mut self, records: i32) -> i32 {
        let next = self.next.wrapping_add(records) & i32::MAX;
        std::mem::replace(&mut self.next, next)
    }
}

fn new_identity(cluster: &mut Cluster) -> Result<Identity, ClientError> {
    let make = |_| InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(60_000);
    cluster.ask(&To::Any, make, |answer| {
        ClientError::check(answer.error_code, None, || "cannot get a producer id".into())?;
        Ok((*answer.producer_id, answer.producer_epoch))
    })
}

/// Changes a batch to be one of another producer.
fn renamed(batch: &Bytes, (id, epoch): Identity, sequence: i32) -> Bytes {
    let mut bytes = batch.to_vec();
    if let (Ok(mut header), Some(front)) = (BatchHeader::parse(batch), bytes.first_chunk_mut()) {
        (header.producer_id, header.producer_epoch, header.base_sequence) = (id, epoch, sequence);
        header.write(front);
        patch_crc(&mut bytes);
    }
    Bytes::from(bytes)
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
        let batch = renamed(&builder.build().expect("built"), (9, 0), 5);
        let header = *RawBatch::new(batch).validate(Origin::Log).expect("sound").header();
        assert_eq!((header.producer_id, header.producer_epoch, header.base_sequence), (9, 0, 5));
    }
}
