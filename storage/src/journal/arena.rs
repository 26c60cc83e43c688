//! `Arena`: a ring of entries in shared memory that are never written to the journal's files. It keeps loose batches safe from the end of
//! the process until the frame that binds them is durable.
//!
//! It lies after the frames of `shared.rs` and shares their identity. A record is the frame of the batch's anchor, then an entry; a zero
//! in place of the frame says that the next record is at the ring's start. Positions only grow, and count modulo the ring's length.

use std::collections::VecDeque;
use std::sync::atomic::{Ordering, fence};

use bytes::Bytes;

use super::frame::{self, Fragment};
use super::shared::word;
use super::{EntryData, EntryHeader, Ticket};
use crate::io::{Piece, SharedMemory, streaming};

const WORD_START: usize = 4;
const WORD_LEN: usize = 5;
const WORD_OLDEST: usize = 6;
const WORD_END: usize = 7;
const ANCHOR_BYTES: usize = 8;
/// A round is due when it would free this part of the ring. The rest takes what comes until it has.
const DUE_PART: u64 = 4;

/// The arena of a running journal.
pub(super) struct Arena {
    memory: SharedMemory,
    ring: Piece,
    oldest: u64,
    end: u64,
    /// Records up to here belong to a round.
    taken: u64,
    /// Records up to a position are not needed once a frame is durable. At most one for each record.
    bound: VecDeque<(u64, u64)>,
}

impl Arena {
    /// Uses new memory from `start` on, if there is any.
    pub(super) fn new(memory: SharedMemory, start: usize) -> Option<Arena> {
        let ring = (start < memory.len()).then(|| memory.take(start..memory.len()))??;
        memory.word(WORD_START).store(start as u64, Ordering::Release);
        memory.word(WORD_LEN).store(ring.len() as u64, Ordering::Release);
        Some(Arena { memory, ring, oldest: 0, end: 0, taken: 0, bound: VecDeque::new() })
    }

    /// Adds a record. False if there is no room.
    pub(super) fn put(&mut self, anchor: Ticket, header: &EntryHeader, data: EntryData<'_>) -> bool {
        assert!(anchor.0 > 0, "a loose batch without an anchor");
        let (len, ring_len) = ((ANCHOR_BYTES + frame::entry_bytes(data.len())) as u64, self.ring.len() as u64);
        let start = if self.end % ring_len + len <= ring_len { self.end } else { self.end.next_multiple_of(ring_len) };
        if start + len - self.oldest > ring_len {
            return false;
        }
        let ring = self.ring.bytes_mut();
        ring[(self.end % ring_len) as usize..][..ANCHOR_BYTES].fill(0);
        let (front, entry) = ring[(start % ring_len) as usize..].split_at_mut(ANCHOR_BYTES);
        front.copy_from_slice(&anchor.0.to_ne_bytes());
        frame::put_entry(entry, header, Fragment { at: 0, total: data.len() as u32 }, data, streaming::copy);
        self.end = start + len;
        self.memory.word(WORD_END).store(self.end, Ordering::Release);
        true
    }

    pub(super) fn used_share(&self) -> f64 {
        (self.end - self.oldest) as f64 / self.ring.len() as f64
    }

    /// Whether enough waits for the next round.
    pub(super) fn is_due(&self) -> bool {
        self.end - self.taken >= self.ring.len() as u64 / DUE_PART
    }

    /// A round takes all records. Returns their end.
    pub(super) fn take(&mut self) -> u64 {
        self.taken = self.end;
        if planted!(ArenaFreedEarly) {
            self.bind(self.end, 0);
            self.free(u64::MAX);
        }
        self.end
    }

    /// The records up to `end` have entries in frames up to `sequence`.
    pub(super) fn bind(&mut self, end: u64, sequence: u64) {
        if end > self.bound.back().map_or(self.oldest, |(end, _)| *end) {
            self.bound.push_back((end, sequence));
        }
    }

    /// Frames up to `completed` are durable.
    pub(super) fn free(&mut self, completed: u64) {
        while let Some(&(end, _)) = self.bound.front().filter(|(_, sequence)| *sequence <= completed) {
            self.bound.pop_front();
            self.oldest = end;
            // Before the first of their bytes changes. A fence, because the bytes are no atomics.
            self.memory.word(WORD_OLDEST).store(end, Ordering::Relaxed);
            fence(Ordering::SeqCst);
        }
    }
}

/// The records that a process has left in `memory`, oldest first: anchor, entry and batch.
pub(super) fn left(memory: &Bytes) -> impl Iterator<Item = (Ticket, EntryHeader, Bytes)> {
    let [start, len, oldest, end] = [WORD_START, WORD_LEN, WORD_OLDEST, WORD_END].map(|index| word(memory, index).unwrap_or(0) as usize);
    let ring = memory.get(start..).and_then(|rest| rest.get(..len)).unwrap_or_default();
    let first = oldest.checked_rem(ring.len()).unwrap_or(0);
    let used = end.saturating_sub(oldest).min(ring.len());
    let parts = [&ring[first..ring.len().min(first + used)], &ring[..(first + used).saturating_sub(ring.len())]];
    parts.into_iter().flat_map(move |mut rest| {
        std::iter::from_fn(move || {
            let anchor;
            (anchor, rest) = rest.split_first_chunk::<ANCHOR_BYTES>().filter(|(anchor, _)| **anchor != [0; ANCHOR_BYTES])?;
            let (header, _, data) = frame::take_entry(&mut rest).ok()?;
            Some((Ticket(u64::from_ne_bytes(*anchor)), header, memory.slice_ref(data)))
        })
    })
}

/// Appends those records to `packed`, a copy of the memory's words and frames, as a ring that is just long enough.
pub(super) fn pack(memory: &Bytes, packed: &mut Vec<u8>) {
    let start = packed.len();
    for (anchor, header, data) in left(memory) {
        packed.extend(anchor.0.to_ne_bytes());
        let at = packed.len();
        packed.resize(at + frame::entry_bytes(data.len()), 0);
        frame::put_entry(&mut packed[at..], &header, Fragment { at: 0, total: data.len() as u32 }, (&data).into(), <[u8]>::copy_from_slice);
    }
    let len = packed.len() - start;
    for (index, value) in [(WORD_START, start), (WORD_LEN, len), (WORD_OLDEST, 0), (WORD_END, len)] {
        packed[index * 8..][..8].copy_from_slice(&(value as u64).to_ne_bytes());
    }
}
