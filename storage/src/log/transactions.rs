//! `Transactions`: the transactions of one log that hold back its last stable offset, and those that were aborted. Pure.
//!
//! A transaction is *open* from its first batch to its marker, and *ended* until the high watermark has passed that marker. Ended ones are
//! kept because a cut may remove their markers. Part of the producer state; a log that has never seen a transaction has none.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coreline_wire::ids::{Offset, ProducerEpoch, ProducerId};

use super::aborted::{Aborted, AbortedIndex};
use super::fields::Fields;

/// A transaction with records in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// The epoch of its batches.
    pub epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first_offset: Offset,
    /// Offset of its last record; that of its marker once it has ended.
    pub last_offset: Offset,
    /// When its first batch was appended, ms since 1970.
    pub since_ms: i64,
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    open: BTreeMap<ProducerId, Transaction>,
    /// In the order of their markers.
    ended: VecDeque<Transaction>,
    /// `ended` has every transaction whose marker is at or above this offset.
    ended_from: Offset,
    /// The first offsets of `open` and `ended`.
    unstable: BTreeSet<Offset>,
    /// The aborted ones.
    pub aborted: AbortedIndex,
}

impl Transactions {
    /// The open transaction of a producer.
    pub(crate) fn open_of(&self, id: ProducerId) -> Option<Transaction> {
        self.open.get(&id).copied()
    }

    /// All open transactions, by producer.
    pub fn open(&self) -> impl Iterator<Item = Transaction> {
        self.open.values().copied()
    }

    /// The lowest offset of a transaction that readers must not see yet.
    pub(crate) fn first_unstable(&self) -> Option<Offset> {
        self.unstable.first().copied()
    }

    /// Notes a batch, which opens a transaction unless its producer has one.
    pub(super) fn add_batch(&mut self, batch: Transaction) {
        let open = self.open.entry(batch.producer_id).or_insert(batch);
        (open.epoch, open.last_offset) = (batch.epoch, batch.last_offset);
        self.unstable.insert(open.first_offset);
    }

    /// Notes a marker.
    pub(super) fn end(&mut self, producer_id: ProducerId, marker: Offset, committed: bool) {
        let Some(open) = self.open.remove(&producer_id) else { return };
        self.ended.push_back(Transaction { last_offset: marker, ..open });
        if !committed {
            self.aborted.push(Aborted { producer_id, first_offset: open.first_offset, last_offset: marker });
        }
    }

    /// Forgets the transactions whose markers lie below the high watermark.
    pub fn settle(&mut self, high_watermark: Offset) {
        while let Some(&ended) = self.ended.front().filter(|ended| ended.last_offset < high_watermark) {
            self.ended.pop_front();
            self.unstable.remove(&ended.first_offset);
            self.ended_from = ended.last_offset.next();
        }
    }

    /// The content of the next file of aborted transactions, if one is due.
    pub(crate) fn next_file(&self) -> Option<&[Aborted]> {
        self.aborted.next_file(self.ended_from)
    }

    /// Whether the state of a log that is cut at `end` follows from this one. Otherwise the log has to be read.
    pub(crate) fn can_truncate_back(&self, end: Offset) -> bool {
        end >= self.ended_from
    }

    /// Forgets the batches from `end` on, and opens the transactions again whose markers are among them.
    pub(super) fn truncate_back(&mut self, end: Offset) {
        self.open.retain(|_, open| open.first_offset < end);
        while let Some(&ended) = self.ended.back().filter(|ended| ended.last_offset >= end) {
            self.ended.pop_back();
            if ended.first_offset < end && !planted!(TransactionNotReopened) {
                self.open.insert(ended.producer_id, ended);
            }
        }
        self.open.values_mut().for_each(|open| open.last_offset = open.last_offset.min(end.previous()));
        self.aborted.truncate_back(end);
        self.find_unstable();
    }

    fn find_unstable(&mut self) {
        self.unstable = self.open.values().chain(&self.ended).map(|one| one.first_offset).collect();
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.ended_from.get().to_le_bytes());
        encode_list(self.open.values(), out);
        encode_list(self.ended.iter(), out);
        self.aborted.encode(out);
    }

    pub(super) fn decode(rest: &mut Fields<'_>) -> Result<Transactions, &'static str> {
        let ended_from = Offset::new(rest.i64()?);
        let open = rest.list(decode_one)?.into_iter().map(|one| (one.producer_id, one)).collect();
        let ended = rest.list(decode_one)?.into();
        let mut all = Transactions { open, ended, ended_from, unstable: BTreeSet::new(), aborted: AbortedIndex::decode(rest)? };
        all.find_unstable();
        Ok(all)
    }
}

fn encode_list<'a>(all: impl ExactSizeIterator<Item = &'a Transaction>, out: &mut Vec<u8>) {
    out.extend_from_slice(&(all.len() as u32).to_le_bytes());
    for one in all {
        let numbers = [one.producer_id.get(), one.first_offset.get(), one.last_offset.get(), one.since_ms];
        out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()).chain(one.epoch.get().to_le_bytes()));
    }
}

fn decode_one(rest: &mut Fields<'_>) -> Result<Transaction, &'static str> {
    Ok(Transaction {
        producer_id: ProducerId::new(rest.i64()?),
        first_offset: Offset::new(rest.i64()?),
        last_offset: Offset::new(rest.i64()?),
        since_ms: rest.i64()?,
        epoch: ProducerEpoch::new(rest.i16()?),
    })
}
