//! Idempotence per producer: its epoch and its last five batches, so that a retry gets its original offset (KIP-98, KIP-360).
//!
//! A sans-I/O table: `check` decides, `apply` records what was appended (also at replay, where nothing is refused), `expire` forgets the
//! idle. Saved as a producer snapshot (`encode`/`decode`); rebuilt by applying the batches above the snapshot's offset. The table also
//! holds the log's transactions (`transactions.rs`).

mod ages;
mod release;

use std::collections::VecDeque;

use coreline_wire::ids::{Offset, ProducerEpoch, ProducerId};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::control::EndTransactionMarker;
use hashbrown::HashMap;

use super::fields::Fields;
use super::transactions::{Transaction, Transactions};
use super::write::append_plan::producer_batch;
pub use ages::ProducerAges;

/// Batches remembered per producer: what a client may have in flight at once.
pub(crate) const BATCHES_KEPT: usize = 5;
/// Most producers of one log. At this number a leader refuses batches of new ones, because forgetting one could store its retry twice.
pub const PRODUCERS_MAX: usize = 1_000_000;
/// A producer may repeat a batch for this long: three times the longest default delivery timeout of the common clients.
pub const RETRIES_WITHIN_MS: i64 = 15 * 60 * 1000;

/// One remembered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMark {
    /// Sequence of its first record.
    pub first_sequence: i32,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// Its greatest timestamp, ms since 1970: the append time under `LogAppendTime`. -1 without timestamps.
    pub timestamp_ms: i64,
}

/// What one batch says about its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    /// Producer id, not negative.
    pub producer_id: ProducerId,
    /// Producer epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of the first record.
    pub first_sequence: i32,
    /// Records in the batch less one.
    pub last_offset_delta: i32,
}

impl ProducerBatch {
    /// Sequence of the last record.
    pub fn last_sequence(&self) -> i32 {
        sequence_after(self.first_sequence, self.last_offset_delta)
    }
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProducerVerdict {
    /// Append it.
    Append,
    /// It is in the log already: return this.
    Duplicate(BatchMark),
}

/// Why a batch is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// The sequence is not the one that follows the last.
    #[error("out-of-order sequence number {found}, expected {expected}")]
    OutOfOrderSequence {
        /// The sequence number that continues the last batch.
        expected: i32,
        /// Sequence of the batch.
        found: i32,
    },
    /// A newer epoch of this producer has been seen.
    #[error("producer epoch {found} is older than the current epoch {current}")]
    InvalidProducerEpoch {
        /// Newest epoch seen.
        current: ProducerEpoch,
        /// Epoch of the batch.
        found: ProducerEpoch,
    },
}

/// What is remembered of one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    /// Producer id.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record, -1 when no batch is remembered.
    pub last_sequence: i32,
    /// Greatest timestamp of its last batch, ms since 1970; when it was seen last where that is not known.
    pub last_timestamp_ms: i64,
    /// The coordinator epoch of its last marker, -1 before the first.
    pub coordinator_epoch: i32,
    /// Offset of its last marker, if that is known.
    pub last_marker: Option<Offset>,
    /// Its open transaction.
    pub transaction: Option<Transaction>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Producer {
    epoch: ProducerEpoch,
    last_seen_ms: i64,
    marks: VecDeque<BatchMark>,
    /// `None` unless it has used transactions.
    markers: Option<Markers>,
}

/// What the markers of a producer have left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Markers {
    coordinator_epoch: i32,
    /// Offset of the last one; -1 if there is none, or it was cut off.
    last: Offset,
    /// The epoch has no batch yet, so the next sequence is 0.
    starts_over: bool,
}

impl Markers {
    const NONE: Markers = Markers { coordinator_epoch: -1, last: Offset::NONE, starts_over: false };
}

impl Producer {
    fn new(epoch: ProducerEpoch, now_ms: i64) -> Producer {
        Producer { epoch, last_seen_ms: now_ms, marks: VecDeque::new(), markers: None }
    }

    fn last_marker(&self) -> Option<Offset> {
        self.markers.map(|markers| markers.last).filter(|last| *last >= Offset::ZERO)
    }
}

/// The producers of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerTable {
    producers: HashMap<ProducerId, Producer>,
    /// `None` until the first transaction.
    transactions: Option<Box<Transactions>>,
    /// It was begun or rebuilt above records that are in another tier, and has not adopted their producers.
    pub(crate) lacks_earlier: bool,
}

impl ProducerTable {
    /// Number of producers known.
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// True when there is nothing to save.
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.transactions.is_none() && !self.lacks_earlier
    }

    /// The transactions, if the log has seen any.
    pub fn transactions(&self) -> Option<&Transactions> {
        self.transactions.as_deref()
    }

    /// The same, to change them.
    pub fn transactions_mut(&mut self) -> Option<&mut Transactions> {
        self.transactions.as_deref_mut()
    }

    /// Notes the high watermark.
    #[inline]
    pub fn settle(&mut self, high_watermark: Offset) {
        if let Some(transactions) = &mut self.transactions {
            transactions.settle(high_watermark);
        }
    }

    /// The open transaction of a producer.
    #[inline]
    pub fn open_transaction(&self, id: ProducerId) -> Option<Transaction> {
        self.transactions.as_ref()?.open_of(id)
    }

    /// Producers with the offset of their last record, or else of their last marker: these batches stay when a log is compacted.
    pub(crate) fn last_offsets(&self) -> impl Iterator<Item = (ProducerId, Offset)> {
        self.producers.iter().filter_map(|(id, p)| Some((*id, p.marks.back().map(|mark| mark.last_offset).or(p.last_marker())?)))
    }

    /// What is remembered of a producer.
    pub fn get(&self, id: ProducerId) -> Option<ActiveProducer> {
        let p = self.producers.get(&id)?;
        let last = p.marks.back();
        let last_batch = last.filter(|mark| mark.timestamp_ms >= 0 && Some(mark.last_offset) > p.last_marker());
        Some(ActiveProducer {
            producer_id: id,
            epoch: p.epoch,
            last_sequence: last.map_or(-1, |mark| mark.last_sequence),
            last_timestamp_ms: last_batch.map_or(p.last_seen_ms, |mark| mark.timestamp_ms),
            coordinator_epoch: p.markers.map_or(-1, |markers| markers.coordinator_epoch),
            last_marker: p.last_marker(),
            transaction: self.open_transaction(id),
        })
    }

    /// What is remembered of each producer, by id.
    pub fn active(&self) -> Vec<ActiveProducer> {
        let mut all: Vec<_> = self.producers.keys().filter_map(|id| self.get(*id)).collect();
        all.sort_unstable_by_key(|producer| producer.producer_id);
        all
    }

    /// Whether a batch of this producer can be recorded without forgetting another producer.
    #[inline]
    pub fn has_room_for(&self, id: ProducerId) -> bool {
        self.producers.len() < PRODUCERS_MAX || self.producers.contains_key(&id)
    }

    /// Decides about a batch of a client outside of transactions.
    pub fn check(&self, batch: &ProducerBatch) -> Result<ProducerVerdict, ProducerError> {
        self.check_as(batch, false)
    }

    /// Decides about any batch of a client.
    #[inline]
    pub(crate) fn check_as(&self, batch: &ProducerBatch, is_transactional: bool) -> Result<ProducerVerdict, ProducerError> {
        // KIP-360: a producer without state (new, expired, deleted) may start with any sequence.
        let Some(producer) = self.producers.get(&batch.producer_id) else { return Ok(ProducerVerdict::Append) };
        if batch.epoch < producer.epoch {
            return Err(ProducerError::InvalidProducerEpoch { current: producer.epoch, found: batch.epoch });
        }
        if batch.epoch > producer.epoch {
            return match batch.first_sequence {
                0 => Ok(ProducerVerdict::Append),
                found => Err(ProducerError::OutOfOrderSequence { expected: 0, found }),
            };
        }
        let last_sequence = batch.last_sequence();
        if let Some(mark) = producer.marks.iter().find(|m| m.first_sequence == batch.first_sequence && m.last_sequence == last_sequence) {
            // Diverges: Kafka also takes a batch of an ended transaction for the original. But librdkafka gives the sequences of batches
            // that it has aborted without an answer to new records, which the next commit would then lack.
            let is_retry = match is_transactional {
                true => self.open_transaction(batch.producer_id).is_some_and(|open| open.first_offset <= mark.base_offset),
                false => producer.last_marker() < Some(mark.base_offset),
            };
            if is_retry || planted!(DuplicateOfEndedTransaction) {
                return Ok(ProducerVerdict::Duplicate(*mark));
            }
        }
        match producer.marks.back() {
            None if batch.first_sequence != 0 && producer.markers.is_some_and(|markers| markers.starts_over) => {
                Err(ProducerError::OutOfOrderSequence { expected: 0, found: batch.first_sequence })
            }
            None => Ok(ProducerVerdict::Append),
            Some(last) => {
                let expected = sequence_after(last.last_sequence, 1);
                if batch.first_sequence == expected {
                    Ok(ProducerVerdict::Append)
                } else {
                    Err(ProducerError::OutOfOrderSequence { expected, found: batch.first_sequence })
                }
            }
        }
    }

    /// Records any batch of the log, with the content of a marker; never refuses. `header` has the offset and the time that the batch has
    /// in the log. True if the table has changed.
    #[inline]
    pub fn observe(&mut self, header: &BatchHeader, marker: Option<EndTransactionMarker>, now_ms: i64, producers_max: usize) -> bool {
        let (base_offset, batch) = (Offset::new(header.base_offset), producer_batch(header));
        if let Some(batch) = &batch {
            self.apply(batch, base_offset, header.max_timestamp, now_ms, producers_max);
        }
        if !header.attributes.is_transactional() || header.producer_id < 0 {
            return batch.is_some();
        }
        let (producer_id, epoch) = (ProducerId::new(header.producer_id), ProducerEpoch::new(header.producer_epoch));
        let is_later = self.producers.get(&producer_id).is_some_and(|known| known.epoch < epoch);
        let markers = self.touch(producer_id, epoch, now_ms, producers_max).markers.get_or_insert(Markers::NONE);
        if !header.attributes.is_control() {
            markers.starts_over = false;
            let (first_offset, last_offset) = (base_offset, Offset::new(header.last_offset()));
            self.transactions.get_or_insert_default().add_batch(Transaction {
                producer_id,
                epoch,
                first_offset,
                last_offset,
                since_ms: now_ms,
            });
            return true;
        }
        (markers.last, markers.starts_over) = (base_offset, markers.starts_over || is_later);
        // Compaction leaves a marker without its record only where nothing is left of its transaction.
        markers.coordinator_epoch = marker.map_or(markers.coordinator_epoch, |marker| marker.coordinator_epoch);
        let transactions = self.transactions.get_or_insert_default();
        if let Some(marker) = marker {
            transactions.end(producer_id, base_offset, marker.committed);
        }
        true
    }

    /// Takes all open transactions for aborted at `offset`, because their markers may have been there. Returns their number.
    pub fn abort_open(&mut self, offset: Offset) -> usize {
        let Some(transactions) = &mut self.transactions else { return 0 };
        let open: Vec<Transaction> = transactions.open().collect();
        open.iter().for_each(|open| transactions.end(open.producer_id, offset, false));
        open.len()
    }

    /// The entry of a producer that was just seen with this epoch.
    #[inline(always)]
    fn touch(&mut self, id: ProducerId, epoch: ProducerEpoch, now_ms: i64, producers_max: usize) -> &mut Producer {
        if self.producers.len() >= producers_max && !self.producers.contains_key(&id) {
            self.forget_idlest((self.producers.len() + 1 - producers_max).max(producers_max / 16), i64::MAX);
        }
        let producer = self.producers.entry(id).or_insert_with(|| Producer::new(epoch, now_ms));
        if producer.epoch != epoch {
            producer.epoch = epoch;
            producer.marks.clear();
        }
        producer.last_seen_ms = producer.last_seen_ms.max(now_ms);
        producer
    }

    /// Records the sequences of an appended batch, whose greatest timestamp is `timestamp_ms`; never refuses. `producers_max` bounds the
    /// table: beyond it the longest idle sixteenth of those without an open transaction is forgotten.
    #[inline]
    pub fn apply(&mut self, batch: &ProducerBatch, base_offset: Offset, timestamp_ms: i64, now_ms: i64, producers_max: usize) {
        let producer = self.touch(batch.producer_id, batch.epoch, now_ms, producers_max);
        if producer.marks.back().is_some_and(|last| sequence_after(last.last_sequence, 1) != batch.first_sequence) {
            // Its leader has released the sequence, so a later batch may have the numbers of an earlier one without being its retry.
            producer.marks.retain(|mark| mark.last_sequence < batch.first_sequence);
        }
        if producer.marks.len() == BATCHES_KEPT {
            producer.marks.pop_front();
        }
        producer.marks.push_back(BatchMark {
            first_sequence: batch.first_sequence,
            last_sequence: batch.last_sequence(),
            base_offset,
            last_offset: base_offset + i64::from(batch.last_offset_delta),
            timestamp_ms,
        });
    }

    /// Forgets producers that were not seen for `expiration_ms` and have no open transaction.
    pub fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        let transactions = self.transactions.as_deref().filter(|_| !planted!(OpenProducerExpired));
        let is_open = |id| transactions.is_some_and(|all| all.open_of(id).is_some());
        self.producers.retain(|id, p| now_ms.saturating_sub(p.last_seen_ms) < expiration_ms || is_open(*id));
        self.producers.shrink_to(2 * self.producers.len());
    }

    /// Forgets the longest idle producers beyond the number `kept`, except those that may still repeat a batch. Returns how many.
    pub fn forget_surplus(&mut self, now_ms: i64, kept: usize) -> usize {
        let before = self.producers.len();
        if before > kept {
            self.forget_idlest(before - kept, now_ms.saturating_sub(RETRIES_WITHIN_MS));
            self.producers.shrink_to(2 * self.producers.len());
        }
        before - self.producers.len()
    }

    /// Whether a snapshot that covers the offsets below `covered` may be used for a log that ends at `end`, which is lower only if a
    /// journal has lost its end.
    pub fn fits(&self, covered: Offset, end: Offset) -> bool {
        covered <= end || self.transactions.is_none()
    }

    /// Whether `truncate_back(end)` gives the right transactions. Otherwise the table has to be rebuilt from the log.
    pub(crate) fn can_truncate_back(&self, end: Offset) -> bool {
        self.transactions().is_none_or(|all| all.can_truncate_back(end))
    }

    /// Forgets batches at or above `end` (a log that was cut). A transactional producer keeps its epochs: its coordinator has made them
    /// durable, whatever becomes of this log.
    pub fn truncate_back(&mut self, end: Offset) {
        for producer in self.producers.values_mut() {
            if let Some(markers) = &mut producer.markers {
                markers.starts_over |= producer.marks.front().is_some_and(|oldest| oldest.last_offset >= end && oldest.first_sequence == 0);
                markers.last = if markers.last < end { markers.last } else { Offset::NONE };
            }
            producer.marks.retain(|m| m.last_offset < end);
        }
        self.producers.retain(|_, p| !p.marks.is_empty() || p.markers.is_some());
        if let Some(transactions) = &mut self.transactions {
            transactions.truncate_back(end);
            for open in transactions.open() {
                let forgotten = || Producer { markers: Some(Markers::NONE), ..Producer::new(open.epoch, open.since_ms) };
                self.producers.entry(open.producer_id).or_insert_with(forgotten);
            }
        }
    }

    /// Producers whose batches `truncate_back(end)` forgets although the log may have earlier batches of them.
    pub(crate) fn lost_by_cut(&self, end: Offset) -> impl Iterator<Item = ProducerId> {
        let is_lost = move |p: &Producer| {
            let is_first = |oldest: &BatchMark| oldest.first_sequence == 0 && (p.epoch.get() == 0 || p.markers.is_some());
            p.marks.front().is_some_and(|oldest| oldest.last_offset >= end && !is_first(oldest))
        };
        self.producers.iter().filter(move |(_, p)| is_lost(p)).map(|(id, _)| *id)
    }

    /// Takes a producer from `found`, which was built from older batches; it was last seen when `before` says. False if it is not there.
    pub fn restore(&mut self, id: ProducerId, found: &mut ProducerTable, before: &ProducerTable) -> bool {
        let Some(mut producer) = found.producers.remove(&id) else { return false };
        if let Some(kept) = self.producers.get_mut(&id) {
            if kept.epoch == producer.epoch {
                kept.marks = producer.marks;
            }
            return true;
        }
        producer.last_seen_ms = before.producers.get(&id).map_or(producer.last_seen_ms, |p| p.last_seen_ms);
        self.producers.insert(id, producer);
        true
    }

    /// Takes over the batches that `earlier` remembers below `start`, where this table's log begins. True if it has changed.
    pub fn adopt(&mut self, earlier: ProducerTable, start: Offset) -> bool {
        let mut has_changed = std::mem::take(&mut self.lacks_earlier);
        for (id, mut older) in earlier.producers {
            if !self.has_room_for(id) {
                continue;
            }
            let is_before = older.last_marker() < Some(start) && older.marks.iter().all(|mark| mark.last_offset < start);
            match self.producers.get_mut(&id) {
                Some(own) if own.epoch == older.epoch => {
                    let known_from = own.marks.front().map_or(start, |oldest| oldest.base_offset.min(start));
                    older.marks.retain(|mark| mark.last_offset < known_from);
                    for mark in older.marks.into_iter().rev().take(BATCHES_KEPT - own.marks.len()) {
                        own.marks.push_front(mark);
                        has_changed = true;
                    }
                }
                // If it has written since, this log has forgotten it on purpose.
                None if is_before => {
                    if older.markers.is_some() {
                        // A snapshot has markers only together with transactions.
                        self.transactions.get_or_insert_default();
                    }
                    self.producers.insert(id, older);
                    has_changed = true;
                }
                _ => {}
            }
        }
        has_changed
    }

    fn forget_idlest(&mut self, count: usize, seen_until_ms: i64) {
        let idle = self.producers.iter().filter(|(id, p)| p.last_seen_ms <= seen_until_ms && self.open_transaction(**id).is_none());
        let mut by_age: Vec<(i64, ProducerId)> = idle.map(|(id, p)| (p.last_seen_ms, *id)).collect();
        if count < by_age.len() {
            by_age.select_nth_unstable(count);
        }
        for (_, id) in by_age.iter().take(count) {
            self.producers.remove(id);
        }
    }

    /// Bytes of a producer snapshot: `offset` is the end of what the table covers. Producers in the order of their ids.
    pub fn encode(&self, offset: Offset) -> Vec<u8> {
        self.encode_only(self.producers.keys().copied().collect(), offset)
    }

    /// The same with only the producers that have written from `since` on, and all transactions.
    pub(crate) fn encode_since(&self, since: Offset, offset: Offset) -> Vec<u8> {
        let is_active = |(id, p): &(&ProducerId, &Producer)| {
            // A coordinator's batches have no sequence, and so leave no mark.
            p.marks.back().map(|mark| mark.last_offset).max(p.last_marker()) >= Some(since) || self.open_transaction(**id).is_some()
        };
        self.encode_only(self.producers.iter().filter(is_active).map(|(id, _)| *id).collect(), offset)
    }

    /// Takes over what `encode_since` has saved.
    pub(crate) fn amend(&mut self, later: ProducerTable) {
        self.producers.extend(later.producers);
        self.transactions = later.transactions;
        self.lacks_earlier = later.lacks_earlier;
    }

    /// About the size of a snapshot in which each producer has one batch.
    pub(crate) fn least_bytes(&self) -> usize {
        self.producers.len() * (PRODUCER_BYTES + MARK_BYTES)
    }

    fn encode_only(&self, mut ids: Vec<ProducerId>, offset: Offset) -> Vec<u8> {
        ids.extend(self.lacks_earlier.then_some(LACKS_EARLIER));
        ids.sort_unstable();
        let nobody = Producer::new(ProducerEpoch::new(0), 0);
        let mut out = Vec::with_capacity(12 + ids.len() * (PRODUCER_BYTES + MARK_BYTES * BATCHES_KEPT));
        out.extend_from_slice(&offset.get().to_le_bytes());
        let flag = if self.transactions.is_some() { WITH_TRANSACTIONS } else { 0 };
        out.extend_from_slice(&(ids.len() as u32 | flag).to_le_bytes());
        for id in ids {
            let producer = if id == LACKS_EARLIER { &nobody } else { &self.producers[&id] };
            out.extend_from_slice(&id.get().to_le_bytes());
            out.extend_from_slice(&producer.last_seen_ms.to_le_bytes());
            out.extend_from_slice(&producer.epoch.get().to_le_bytes());
            out.extend_from_slice(&(producer.marks.len() as u16).to_le_bytes());
            for mark in &producer.marks {
                out.extend_from_slice(&mark.first_sequence.to_le_bytes());
                out.extend_from_slice(&mark.last_sequence.to_le_bytes());
                out.extend_from_slice(&mark.base_offset.get().to_le_bytes());
                out.extend_from_slice(&mark.last_offset.get().to_le_bytes());
                out.extend_from_slice(&mark.timestamp_ms.to_le_bytes());
            }
            if self.transactions.is_some() {
                let markers = producer.markers.unwrap_or(Markers::NONE);
                let kind: i16 = producer.markers.map_or(0, |markers| if markers.starts_over { 2 } else { 1 });
                out.extend_from_slice(&kind.to_le_bytes());
                out.extend_from_slice(&markers.coordinator_epoch.to_le_bytes());
                out.extend_from_slice(&markers.last.get().to_le_bytes());
            }
        }
        if let Some(transactions) = &self.transactions {
            transactions.encode(&mut out);
        }
        out
    }

    /// Whether a snapshot has transactions, so that a release without them must refuse it.
    pub fn has_transactions(snapshot: &[u8]) -> bool {
        let mut rest = Fields { bytes: snapshot };
        rest.i64().and_then(|_| rest.u32()).is_ok_and(|count| count & WITH_TRANSACTIONS != 0)
    }

    /// Reads a producer snapshot: the table and the offset it covers. An error text for anything that `encode` cannot have written.
    pub fn decode(bytes: &[u8]) -> Result<(ProducerTable, Offset), &'static str> {
        let mut rest = Fields { bytes };
        let offset = Offset::new(rest.i64()?);
        let (count, has_transactions) = ((rest.u32()? & !WITH_TRANSACTIONS) as usize, ProducerTable::has_transactions(bytes));
        if count > rest.bytes.len() / PRODUCER_BYTES {
            return Err("more producers than bytes");
        }
        let mut producers = HashMap::with_capacity(count);
        for _ in 0..count {
            let id = ProducerId::new(rest.i64()?);
            let last_seen_ms = rest.i64()?;
            let epoch = ProducerEpoch::new(rest.i16()?);
            let marks_len = rest.i16()?;
            if !(0..=BATCHES_KEPT as i16).contains(&marks_len) {
                return Err("more batches than are kept");
            }
            let mut marks = VecDeque::with_capacity(marks_len as usize);
            for _ in 0..marks_len {
                marks.push_back(BatchMark {
                    first_sequence: rest.i32()?,
                    last_sequence: rest.i32()?,
                    base_offset: Offset::new(rest.i64()?),
                    last_offset: Offset::new(rest.i64()?),
                    timestamp_ms: rest.i64()?,
                });
            }
            let mut markers = None;
            if has_transactions {
                let (kind, coordinator_epoch, last) = (rest.i16()?, rest.i32()?, Offset::new(rest.i64()?));
                markers = (kind > 0).then_some(Markers { coordinator_epoch, last, starts_over: kind == 2 });
            }
            if producers.insert(id, Producer { epoch, last_seen_ms, marks, markers }).is_some() {
                return Err("a producer twice");
            }
        }
        let transactions = if has_transactions { Some(Box::new(Transactions::decode(&mut rest)?)) } else { None };
        let lacks_earlier = producers.remove(&LACKS_EARLIER).is_some();
        if rest.bytes.is_empty() {
            Ok((ProducerTable { producers, transactions, lacks_earlier }, offset))
        } else {
            Err("bytes after the last producer")
        }
    }
}

/// Set in the count of producers of a snapshot that has transactions.
const WITH_TRANSACTIONS: u32 = 1 << 31;
/// Stands for `lacks_earlier` in a snapshot. No batch has this id, and an earlier release takes it for a producer that has expired.
const LACKS_EARLIER: ProducerId = ProducerId::new(-1);
/// Bytes of a producer without its batches.
const PRODUCER_BYTES: usize = 20;
/// Bytes of a remembered batch.
const MARK_BYTES: usize = 32;

/// The sequence `steps` after `sequence`; 2^31 - 1 is followed by 0.
pub fn sequence_after(sequence: i32, steps: i32) -> i32 {
    ((i64::from(sequence) + i64::from(steps)) & i64::from(i32::MAX)) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(epoch: i16, first_sequence: i32, records: i32) -> ProducerBatch {
        ProducerBatch { producer_id: ProducerId::new(7), epoch: ProducerEpoch::new(epoch), first_sequence, last_offset_delta: records - 1 }
    }

    fn table(batches: &[(i16, i32, i32)]) -> ProducerTable {
        let mut t = ProducerTable::default();
        let mut offset = 100;
        for &(epoch, first, records) in batches {
            t.apply(&batch(epoch, first, records), Offset::new(offset), -1, 0, 10);
            offset += i64::from(records);
        }
        t
    }

    #[test]
    fn an_unknown_producer_may_start_anywhere() {
        assert_eq!(ProducerTable::default().check(&batch(3, 77, 2)), Ok(ProducerVerdict::Append));
    }

    #[test]
    fn any_of_the_last_five_is_answered_with_its_first_offset() {
        let t = table(&[(0, 0, 1), (0, 1, 2), (0, 3, 1), (0, 4, 1), (0, 5, 1), (0, 6, 1)]);
        let Ok(ProducerVerdict::Duplicate(mark)) = t.check(&batch(0, 1, 2)) else { panic!("not a duplicate") };
        assert_eq!((mark.base_offset.get(), mark.last_offset.get()), (101, 102));
        // The sixth last is forgotten, and an inexact overlap is no duplicate.
        assert_eq!(t.check(&batch(0, 0, 1)), Err(ProducerError::OutOfOrderSequence { expected: 7, found: 0 }));
        assert_eq!(t.check(&batch(0, 1, 1)), Err(ProducerError::OutOfOrderSequence { expected: 7, found: 1 }));
    }

    #[test]
    fn the_next_sequence_wraps() {
        let t = table(&[(0, i32::MAX - 1, 2)]);
        assert_eq!(t.check(&batch(0, 0, 1)), Ok(ProducerVerdict::Append));
        let t = table(&[(0, i32::MAX, 3)]);
        assert_eq!(t.check(&batch(0, 2, 1)), Ok(ProducerVerdict::Append));
        assert_eq!(t.check(&batch(0, i32::MAX, 1)), Err(ProducerError::OutOfOrderSequence { expected: 2, found: i32::MAX }));
    }

    #[test]
    fn epochs_fence_and_restart_at_zero() {
        let mut t = table(&[(4, 0, 3)]);
        assert_eq!(
            t.check(&batch(3, 3, 1)),
            Err(ProducerError::InvalidProducerEpoch { current: ProducerEpoch::new(4), found: ProducerEpoch::new(3) })
        );
        assert_eq!(t.check(&batch(5, 3, 1)), Err(ProducerError::OutOfOrderSequence { expected: 0, found: 3 }));
        assert_eq!(t.check(&batch(5, 0, 3)), Ok(ProducerVerdict::Append));
        t.apply(&batch(5, 0, 3), Offset::new(200), -1, 0, 10);
        let Ok(ProducerVerdict::Duplicate(mark)) = t.check(&batch(5, 0, 3)) else { panic!("not a duplicate") };
        assert_eq!(mark.base_offset.get(), 200);
    }

    #[test]
    fn idle_producers_expire_and_the_table_is_bounded() {
        let mut t = ProducerTable::default();
        for id in 0..100 {
            let first = ProducerBatch { producer_id: ProducerId::new(id), ..batch(0, 0, 1) };
            t.apply(&first, Offset::new(id), -1, id, 32);
            assert!(t.len() <= 32);
        }
        assert!(t.producers.contains_key(&ProducerId::new(99)) && !t.producers.contains_key(&ProducerId::new(0)));
        t.expire(1000, 902);
        assert_eq!(t.len(), 1);
        t.expire(1001, 902);
        assert!(t.is_empty());
    }

    #[test]
    fn a_snapshot_round_trips_and_any_cut_is_refused() {
        let t = table(&[(2, 0, 1), (2, 1, 5)]);
        let bytes = t.encode(Offset::new(106));
        assert_eq!(ProducerTable::decode(&bytes), Ok((t, Offset::new(106))));
        for cut in 0..bytes.len() {
            assert!(ProducerTable::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        let mut many = bytes.clone();
        many[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
        assert!(ProducerTable::decode(&many).is_err());
    }

    #[test]
    fn producers_are_told_by_id_with_their_last_sequence() {
        let mut t = ProducerTable::default();
        for (id, at) in [(9, 50), (3, 60)] {
            t.apply(&ProducerBatch { producer_id: ProducerId::new(id), ..batch(1, 4, 3) }, Offset::new(0), -1, at, 10);
        }
        let active: Vec<_> =
            t.active().iter().map(|p| (p.producer_id.get(), p.epoch.get(), p.last_sequence, p.last_timestamp_ms)).collect();
        assert_eq!(active, [(3, 1, 6, 60), (9, 1, 6, 50)]);
    }

    #[test]
    fn a_cut_log_forgets_what_was_cut() {
        let mut t = table(&[(0, 0, 1), (0, 1, 1), (0, 2, 1)]);
        t.truncate_back(Offset::new(102));
        assert_eq!(t.check(&batch(0, 2, 1)), Ok(ProducerVerdict::Append));
        t.truncate_back(Offset::new(0));
        assert!(t.is_empty());
    }

    #[test]
    fn a_surplus_is_forgotten_only_when_it_can_no_longer_repeat_a_batch() {
        let (mut t, of) = (ProducerTable::default(), |id| ProducerBatch { producer_id: ProducerId::new(id), ..batch(0, 0, 1) });
        (0..100).for_each(|id| t.apply(&of(id), Offset::new(id), -1, id, PRODUCERS_MAX));
        assert_eq!([-1, 29, 500, 900].map(|ms| t.forget_surplus(RETRIES_WITHIN_MS + ms, 10)), [0, 30, 60, 0]);
        assert_eq!([89, 90].map(|id| t.check(&of(id)) == Ok(ProducerVerdict::Append)), [true, false]);
    }

    #[test]
    fn only_a_batch_of_the_open_transaction_is_a_duplicate_also_after_a_cut() {
        let write = |t: &mut ProducerTable, sequence, base_offset| {
            let mut builder = coreline_wire::record::BatchBuilder::new().producer(7, 0, sequence).transactional();
            builder.push(0, None, None, &[]);
            t.observe(&BatchHeader { base_offset, ..BatchHeader::parse(&builder.build().unwrap()).unwrap() }, None, 0, 10);
        };
        let repeats = |t: &ProducerTable| [0, 1].map(|at| matches!(t.check_as(&batch(0, at, 1), true), Ok(ProducerVerdict::Duplicate(_))));
        let mut t = ProducerTable::default();
        write(&mut t, 0, 0);
        assert_eq!(repeats(&t), [true, false]);
        t.abort_open(Offset::new(1));
        assert_eq!(t.check_as(&batch(0, 0, 1), true), Err(ProducerError::OutOfOrderSequence { expected: 1, found: 0 }));
        write(&mut t, 1, 2);
        t.abort_open(Offset::new(3));
        assert_eq!(repeats(&t), [false, false]);
        t.truncate_back(Offset::new(3));
        assert_eq!(repeats(&t), [false, true]);
    }
}
