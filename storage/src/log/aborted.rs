//! `AbortedIndex`: the aborted transactions that have records in a log, in the order of their markers. Pure.
//!
//! The newest are in memory and in the producer snapshot. Checkpoints move older ones to files that never change, a fixed number in each,
//! and the index keeps a summary of each file. Callers: `transactions.rs`, `aborted_file.rs`, `committed.rs`.

use coreline_wire::ids::{Offset, ProducerId};

use super::fields::Fields;

/// Transactions in one file. Few in a debug build, so that tests get files; a file of any length can be read.
pub(crate) const ABORTED_PER_FILE: usize = if cfg!(debug_assertions) { 4 } else { 1024 };

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// Its producer.
    pub producer_id: ProducerId,
    /// First offset of its records.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub last_offset: Offset,
}

/// The summary of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedFile {
    /// The lowest first offset in it.
    pub first_offset: Offset,
    /// Offset of its last marker, which is also its name.
    pub last_offset: Offset,
}

/// The index of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedIndex {
    files: Vec<AbortedFile>,
    recent: Vec<Aborted>,
    /// Transactions whose markers lie below have no records left, and are not listed any more.
    void_below: Offset,
}

impl Aborted {
    /// Whether a reader of the offsets `from..to` has to know of it.
    pub fn overlaps(&self, from: Offset, to: Offset) -> bool {
        self.last_offset >= from && self.first_offset < to
    }
}

impl AbortedFile {
    /// The summary of these transactions; `None` if there are none.
    pub fn of(all: &[Aborted]) -> Option<AbortedFile> {
        Some(AbortedFile { first_offset: all.iter().map(|one| one.first_offset).min()?, last_offset: all.last()?.last_offset })
    }
}

impl AbortedIndex {
    /// Adds the transaction with the newest marker.
    pub(super) fn push(&mut self, aborted: Aborted) {
        self.recent.push(aborted);
    }

    /// See the field.
    pub(crate) fn void_below(&self) -> Offset {
        self.void_below
    }

    /// All files.
    pub fn files(&self) -> &[AbortedFile] {
        &self.files
    }

    /// The files that a reader of `from..to` needs.
    pub(crate) fn files_for(&self, from: Offset, to: Offset) -> impl Iterator<Item = AbortedFile> {
        let first = self.files.partition_point(|file| file.last_offset < from);
        self.files[first..].iter().copied().filter(move |file| file.first_offset < to)
    }

    /// The transactions in memory that a reader of `from..to` needs.
    pub(crate) fn recent_for(&self, from: Offset, to: Offset) -> impl Iterator<Item = Aborted> {
        let first = self.recent.partition_point(|one| one.last_offset < from);
        self.recent[first..].iter().copied().filter(move |one| one.overlaps(from, to))
    }

    /// The content of the next file, if that many markers lie below `end`.
    pub(crate) fn next_file(&self, end: Offset) -> Option<&[Aborted]> {
        self.recent.get(..ABORTED_PER_FILE).filter(|all| all.iter().all(|one| one.last_offset < end))
    }

    /// Replaces transactions by their file, unless the index has changed while that was written.
    pub(crate) fn filed(&mut self, all: &[Aborted]) {
        if self.recent.starts_with(all) {
            self.files.extend(AbortedFile::of(all));
            self.recent.drain(..all.len());
            self.recent.shrink_to(2 * self.recent.len());
        }
    }

    /// Forgets the transactions whose markers lie below `offset`. True if a file is not needed any more.
    pub fn forget_below(&mut self, offset: Offset) -> bool {
        self.void_below = self.void_below.max(offset);
        self.recent.drain(..self.recent.partition_point(|one| one.last_offset < offset));
        self.files.drain(..self.files.partition_point(|file| file.last_offset < offset)).len() > 0
    }

    /// Forgets the markers from `end` on. None of them is in a file.
    pub(super) fn truncate_back(&mut self, end: Offset) {
        self.recent.truncate(self.recent.partition_point(|one| one.last_offset < end));
        self.void_below = self.void_below.min(end);
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.void_below.get().to_le_bytes());
        out.extend_from_slice(&(self.files.len() as u32).to_le_bytes());
        for file in &self.files {
            out.extend([file.first_offset, file.last_offset].iter().flat_map(|offset| offset.get().to_le_bytes()));
        }
        encode_list(&self.recent, out);
    }

    pub(super) fn decode(rest: &mut Fields<'_>) -> Result<AbortedIndex, &'static str> {
        let void_below = Offset::new(rest.i64()?);
        let files = rest.list(|rest| Ok(AbortedFile { first_offset: Offset::new(rest.i64()?), last_offset: Offset::new(rest.i64()?) }))?;
        Ok(AbortedIndex { files, recent: decode_list(rest)?, void_below })
    }
}

pub(super) fn encode_list(all: &[Aborted], out: &mut Vec<u8>) {
    out.extend_from_slice(&(all.len() as u32).to_le_bytes());
    for one in all {
        out.extend([one.producer_id.get(), one.first_offset.get(), one.last_offset.get()].iter().flat_map(|number| number.to_le_bytes()));
    }
}

pub(super) fn decode_list(rest: &mut Fields<'_>) -> Result<Vec<Aborted>, &'static str> {
    rest.list(|rest| {
        Ok(Aborted {
            producer_id: ProducerId::new(rest.i64()?),
            first_offset: Offset::new(rest.i64()?),
            last_offset: Offset::new(rest.i64()?),
        })
    })
}
