//! The end of a log in memory: batches in chunks, each at the segment position it has or will have.
//!
//! A chunk fills with whole batches that follow each other without a gap, so any run of them is one reference-counted slice. Chunks start
//! small and double while a partition stays busy; they leave from the front once their bytes are on the disk. An idle partition whose
//! chunks were evicted holds none. Memory comes from the shard's `ChunkPool`, which has the budget.
//!
//! In a large chunk each byte lies as far into a page as it does in the segment, so that direct writes can take whole blocks from there.

use std::collections::VecDeque;

use bytes::Bytes;
use coreline_wire::ids::Offset;
use coreline_wire::record::BatchHeader;

use super::write::early_sums::EarlySums;
use crate::io::{Chunk, ChunkPool, Slice};
use crate::journal::{EntryData, Ticket};
use crate::limits::ALIGNMENT_MIN;
use crate::segment::sums::{PrefixSum, SUM_BLOCK_BYTES};

/// One batch in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailBatch {
    /// Its position in the segment.
    pub position: u32,
    /// Position after it.
    pub end: u32,
    /// The log end before it: its first offset, unless a gap precedes it.
    pub base_offset: Offset,
    /// Offset after its last.
    pub next_offset: Offset,
    /// Its largest timestamp, ms.
    pub max_timestamp_ms: i64,
    /// Journal frame of the first entry it needs (its own, its anchor, or the block image before it).
    pub ticket_first: Ticket,
    /// Journal frame that makes it durable; `Ticket::LOOSE` while there is none.
    pub ticket: Ticket,
}

/// One allocation with whole batches of one segment.
#[derive(Debug)]
pub struct TailChunk {
    /// Its age among all chunks of the shard.
    pub id: u64,
    /// Base offset of the segment its batches belong to.
    pub segment_base: Offset,
    start: u32,
    /// The position that the first byte of `memory` stands for: `start`, or the beginning of its page.
    origin: u32,
    batches: Vec<TailBatch>,
    memory: Chunk,
    sums: EarlySums,
}

impl TailChunk {
    /// Position after its last batch.
    #[inline]
    pub fn end(&self) -> u32 {
        self.origin + self.memory.len() as u32
    }

    /// Memory it takes, bytes.
    pub fn capacity(&self) -> usize {
        self.memory.capacity()
    }

    /// Moves it from the budget to spare memory, if it can be.
    pub(super) fn set_aside(&self) -> bool {
        self.memory.set_aside(size_of::<TailChunk>() + self.batches.capacity() * size_of::<TailBatch>())
    }

    fn next_offset(&self) -> Offset {
        self.batches.last().map_or(Offset::MIN, |b| b.next_offset)
    }
}

/// Chunks of one log, oldest first.
#[derive(Debug, Default)]
pub struct Tail {
    chunks: VecDeque<TailChunk>,
}

impl Tail {
    /// Makes sure that the newest chunk takes `bytes` at `position` of the segment. `Ok(true)` when a chunk was added (with `id`), `Err`
    /// when the budget has no room for one.
    #[inline]
    pub fn reserve(
        &mut self,
        pool: &ChunkPool,
        id: u64,
        segment_base: Offset,
        position: u32,
        bytes: usize,
        chunk_bytes_max: usize,
    ) -> Result<bool, NoRoom> {
        if let Some(last) = self.chunks.back()
            && last.segment_base == segment_base
            && last.end() == position
            && last.memory.remaining() >= bytes
        {
            return Ok(false);
        }
        self.add_chunk(pool, id, (segment_base, position), bytes, chunk_bytes_max).map(|()| true)
    }

    fn add_chunk(
        &mut self,
        pool: &ChunkPool,
        id: u64,
        (segment_base, position): (Offset, u32),
        bytes: usize,
        chunk_bytes_max: usize,
    ) -> Result<(), NoRoom> {
        let doubled = self.chunks.back().map_or(CHUNK_BYTES_MIN, |last| last.memory.capacity().saturating_mul(2));
        let usual = doubled.min(chunk_bytes_max);
        let lead = if usual.max(bytes) >= LARGE_CHUNK_BYTES { position as usize % ALIGNMENT_MIN } else { 0 };
        let (memory, lead) = match pool.chunk(usual.max(lead + bytes)) {
            Some(memory) => (memory, lead),
            None => (pool.chunk(bytes).ok_or(NoRoom { bytes })?, 0),
        };
        memory.append(&[0; ALIGNMENT_MIN][..lead]);
        self.drop_empty_newest();
        let batches = Vec::with_capacity(self.chunks.back().map_or(0, |last| last.batches.len()));
        let sums =
            self.chunks.back().filter(|last| last.segment_base == segment_base).map(|last| last.sums.continued()).unwrap_or_default();
        self.chunks.push_back(TailChunk { id, segment_base, start: position, origin: position - lead as u32, batches, memory, sums });
        Ok(())
    }

    /// Copies a batch after those of the newest chunk. `reserve` has made the room.
    #[inline]
    pub fn push(&mut self, batch: TailBatch, bytes: EntryData<'_>) {
        let chunk = self.chunks.back_mut().expect("reserved before");
        for part in bytes.0 {
            chunk.memory.append(part);
        }
        assert_eq!(chunk.end(), batch.end, "a batch was written beyond the room reserved for it");
        chunk.sums.extend(batch.position, bytes, batch.ticket == Ticket::LOOSE);
        chunk.batches.push(batch);
    }

    /// The loose batches in a range of positions of a segment have got their entry in the frame `ticket`.
    pub(crate) fn bind(&mut self, segment_base: Offset, from: u32, to: u32, ticket: Ticket) {
        let first = self.chunks.partition_point(|c| (c.segment_base, c.end()) <= (segment_base, from));
        for chunk in self.chunks.range_mut(first..).take_while(|c| c.segment_base == segment_base && c.start < to) {
            let first = chunk.batches.partition_point(|batch| batch.position < from);
            for batch in chunk.batches[first..].iter_mut().take_while(|batch| batch.position < to) {
                assert_eq!(batch.ticket, Ticket::LOOSE, "{batch:?} is bound twice");
                batch.ticket = ticket;
            }
        }
    }

    /// Position, header and bytes of the batches in a range of positions of a segment.
    pub(crate) fn whole_batches(&self, segment_base: Offset, from: u32, to: u32) -> impl Iterator<Item = (u32, BatchHeader, Slice)> {
        let batches = self.batches_from_position(segment_base, from).take_while(move |(base, b)| *base == segment_base && b.end <= to);
        batches.map(|(base, batch)| {
            let bytes = self.shares(base, batch.position, batch.end).next().expect("a batch lies in one chunk");
            (batch.position, BatchHeader::parse(bytes.as_ref()).expect("checked before the append"), bytes)
        })
    }

    /// The checksum of a block of a segment, if it was taken when its batches were appended.
    pub(crate) fn early_sum(&self, segment_base: Offset, block: u32) -> Option<u32> {
        let end = (block + 1) * SUM_BLOCK_BYTES;
        self.pieces(segment_base, end - 1, end).next()?.0.sums.of_block(block)
    }

    /// Of the checksums that were taken of the beginning of one block: the longest that ends after `from`, and at or before `to`.
    pub(crate) fn early_prefix(&self, segment_base: Offset, from: u32, to: u32) -> Option<PrefixSum> {
        assert!(to <= (from / SUM_BLOCK_BYTES + 1) * SUM_BLOCK_BYTES, "{from}..{to} is more than one block");
        let of_chunks = self.pieces(segment_base, from, to).filter_map(|(chunk, ..)| chunk.sums.last_prefix(to));
        of_chunks.last().filter(|prefix| prefix.at > from)
    }

    /// The oldest chunk that counts towards the budget, if it ends at or before this place.
    pub(super) fn oldest_in_budget(&self, up_to: (Offset, u32)) -> Option<u64> {
        let chunk = self.chunks.get(self.chunks.partition_point(|chunk| chunk.memory.is_set_aside()))?;
        ((chunk.segment_base, chunk.end()) <= up_to).then_some(chunk.id)
    }

    /// Gives back a chunk that was reserved for a batch that did not become part of the log.
    pub(crate) fn drop_empty_newest(&mut self) {
        if self.chunks.back().is_some_and(|c| c.batches.is_empty()) {
            self.chunks.pop_back();
        }
    }

    /// Drops the oldest chunk.
    pub fn pop_front(&mut self) {
        self.chunks.pop_front();
    }

    /// The oldest chunk.
    pub fn front(&self) -> Option<&TailChunk> {
        self.chunks.front()
    }

    /// The chunk with this id.
    pub(super) fn chunk(&self, id: u64) -> Option<&TailChunk> {
        self.chunks.get(self.chunks.binary_search_by_key(&id, |chunk| chunk.id).ok()?)
    }

    /// First offset held.
    #[inline]
    pub fn first_offset(&self) -> Option<Offset> {
        self.chunks.front().and_then(|c| c.batches.first()).map(|b| b.base_offset)
    }

    /// Segment and position of the first byte held.
    pub(crate) fn first_position(&self) -> Option<(Offset, u32)> {
        self.chunks.front().map(|c| (c.segment_base, c.start))
    }

    /// Batches from the one that contains `offset` (or the first after it) on, each with its segment's base offset.
    #[inline]
    pub(crate) fn batches_from_offset(&self, offset: Offset) -> impl Iterator<Item = (Offset, &TailBatch)> {
        // Most readers want the newest batch.
        let newest = self.chunks.back().and_then(|c| c.batches.last().map(|b| (b.base_offset..b.next_offset, c.batches.len() - 1)));
        if let Some((_, batch)) = newest.filter(|(offsets, _)| offsets.contains(&offset)) {
            return self.batches_from(self.chunks.len() - 1, batch);
        }
        let chunk = self.chunks.partition_point(|c| c.next_offset() <= offset);
        let batch = self.chunks.get(chunk).map_or(0, |c| c.batches.partition_point(|b| b.next_offset <= offset));
        self.batches_from(chunk, batch)
    }

    /// Batches of a segment whose end comes after `position`, and all of later segments.
    pub(crate) fn batches_from_position(&self, segment_base: Offset, position: u32) -> impl Iterator<Item = (Offset, &TailBatch)> {
        let from = (segment_base, position);
        let chunk = self.chunks.partition_point(|c| c.batches.last().is_none_or(|b| (c.segment_base, b.end) <= from));
        let batch = self.chunks.get(chunk).map_or(0, |c| c.batches.partition_point(|b| (c.segment_base, b.end) <= from));
        self.batches_from(chunk, batch)
    }

    #[inline]
    fn batches_from(&self, mut chunk: usize, mut batch: usize) -> impl Iterator<Item = (Offset, &TailBatch)> {
        std::iter::from_fn(move || {
            loop {
                let held = self.chunks.get(chunk)?;
                if let Some(found) = held.batches.get(batch) {
                    batch += 1;
                    return Some((held.segment_base, found));
                }
                chunk += 1;
                batch = 0;
            }
        })
    }

    /// Slices that hold the bytes of a range of positions of a segment, in order. The range must be held in memory; whatever of it is not,
    /// is left out.
    pub fn slices(&self, segment_base: Offset, from: u32, to: u32) -> impl Iterator<Item = Bytes> {
        self.pieces(segment_base, from, to).map(|(chunk, start, end)| chunk.memory.slice(start..end))
    }

    /// As `slices`, without allocating.
    #[inline]
    pub fn shares(&self, segment_base: Offset, from: u32, to: u32) -> impl Iterator<Item = Slice> {
        self.pieces(segment_base, from, to).map(|(chunk, start, end)| chunk.memory.share(start..end))
    }

    /// Copies the bytes of a range of positions of a segment into `out`, where `out[0]` stands for position `from`. Returns how many were
    /// held.
    pub fn copy_to(&self, segment_base: Offset, from: u32, to: u32, out: &mut [u8]) -> usize {
        let mut copied = 0;
        for (chunk, start, end) in self.pieces(segment_base, from, to) {
            let at = (chunk.origin as usize + start) - from as usize;
            out[at..at + (end - start)].copy_from_slice(&chunk.memory.bytes()[start..end]);
            copied += end - start;
        }
        tally!(copied, copied);
        copied
    }

    /// The runs of whole blocks in a range of positions of a segment that a direct write can take from here, each with its position.
    pub fn blocks(&self, segment_base: Offset, from: u32, to: u32) -> impl Iterator<Item = (u32, Slice)> {
        let pieces = self.pieces(segment_base, from, to).filter(|(chunk, ..)| (chunk.origin as usize).is_multiple_of(ALIGNMENT_MIN));
        pieces.filter_map(|(chunk, start, end)| {
            let run = start.next_multiple_of(ALIGNMENT_MIN)..end - end % ALIGNMENT_MIN;
            (!run.is_empty()).then(|| (chunk.origin + run.start as u32, chunk.memory.share(run)))
        })
    }

    #[inline]
    fn pieces(&self, segment_base: Offset, from: u32, to: u32) -> impl Iterator<Item = (&TailChunk, usize, usize)> {
        let is_in_newest = self.chunks.back().is_some_and(|c| (c.segment_base, c.start) <= (segment_base, from));
        let first = if is_in_newest {
            self.chunks.len() - 1
        } else {
            self.chunks.partition_point(|c| (c.segment_base, c.end()) <= (segment_base, from))
        };
        (first..).map_while(|at| self.chunks.get(at)).take_while(move |c| c.segment_base == segment_base && c.start < to).filter_map(
            move |c| {
                let start = from.max(c.start);
                let end = to.min(c.end());
                (start < end).then(|| (c, (start - c.origin) as usize, (end - c.origin) as usize))
            },
        )
    }
}

/// The budget has no room for a chunk of this many bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoRoom {
    /// Bytes that were asked for.
    pub bytes: usize,
}

/// From this size on a chunk is laid out like the segment, which costs up to a page.
const LARGE_CHUNK_BYTES: usize = 32 * 1024;
/// Smallest chunk.
const CHUNK_BYTES_MIN: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    fn push(tail: &mut Tail, pool: &ChunkPool, segment: i64, position: u32, offset: i64, len: usize) -> Result<bool, NoRoom> {
        let added = tail.reserve(pool, offset as u64, Offset::new(segment), position, len, 64 << 10)?;
        let batch = TailBatch {
            position,
            end: position + len as u32,
            base_offset: Offset::new(offset),
            next_offset: Offset::new(offset + 1),
            max_timestamp_ms: 0,
            ticket_first: Ticket(0),
            ticket: Ticket(0),
        };
        tail.push(batch, (&vec![offset as u8; len]).into());
        Ok(added)
    }

    #[test]
    fn batches_are_found_by_offset_and_position() {
        let pool = ChunkPool::new(1 << 20);
        let mut tail = Tail::default();
        for offset in 0..100 {
            push(&mut tail, &pool, 0, offset * 1000, i64::from(offset), 1000).unwrap();
        }
        assert!(pool.used_bytes() >= 100_000);
        assert_eq!(
            tail.batches_from_offset(Offset::new(0)).map(|(_, b)| b.base_offset.get()).collect::<Vec<_>>(),
            (0..100).collect::<Vec<_>>()
        );
        assert_eq!(tail.batches_from_offset(Offset::new(57)).next().unwrap().1.position, 57_000);
        assert_eq!(tail.batches_from_position(Offset::new(0), 56_999).next().unwrap().1.base_offset.get(), 56);
        assert_eq!(tail.batches_from_position(Offset::new(0), 57_000).next().unwrap().1.base_offset.get(), 57);
        assert_eq!(tail.batches_from_position(Offset::new(1), 0).count(), 0);
        while tail.front().is_some() {
            tail.pop_front();
        }
        assert_eq!(pool.used_bytes(), 0);
    }

    #[test]
    fn ranges_are_few_slices_and_equal_copies() {
        let pool = ChunkPool::new(1 << 20);
        let mut tail = Tail::default();
        for offset in 0..60 {
            push(&mut tail, &pool, 0, offset * 1000, i64::from(offset), 1000).unwrap();
        }
        push(&mut tail, &pool, 60, 0, 60, 50).unwrap();
        let expected: Vec<u8> = (0..60_000u32).map(|at| (at / 1000) as u8).collect();
        let slices: Vec<Bytes> = tail.slices(Offset::new(0), 1500, 58_700).collect();
        assert!(slices.len() < 10, "{}", slices.len());
        assert_eq!(slices.concat(), expected[1500..58_700]);
        let mut out = vec![0; 57_200];
        assert_eq!(tail.copy_to(Offset::new(0), 1500, 58_700, &mut out), 57_200);
        assert_eq!(out, expected[1500..58_700]);
        let newest: Vec<Bytes> = tail.slices(Offset::new(60), 0, 50).collect();
        assert_eq!(newest.concat(), [60; 50]);
        assert_eq!(
            newest[0].as_ptr(),
            tail.chunks.back().unwrap().memory.bytes().as_ptr(),
            "a reader gets the chunk's own memory, not a copy"
        );
    }

    #[test]
    fn whole_blocks_of_large_chunks_are_lent_where_they_are() {
        let pool = ChunkPool::new(1 << 20);
        let mut tail = Tail::default();
        for (offset, (position, len)) in (0..).zip([(0, 1000), (1000, 100_000), (101_000, 50_000), (151_000, 20_000)]) {
            push(&mut tail, &pool, 0, position, offset, len).unwrap();
        }
        let all = tail.slices(Offset::ZERO, 0, 171_000).collect::<Vec<_>>().concat();
        assert_eq!(all, [vec![0; 1000], vec![1; 100_000], vec![2; 50_000], vec![3; 20_000]].concat());
        let mut runs = Vec::new();
        for (position, slice) in tail.blocks(Offset::ZERO, 0, 171_000) {
            let bytes = slice.as_ref();
            assert!(bytes.as_ptr().addr().is_multiple_of(4096) && all[position as usize..].starts_with(bytes));
            runs.push((position / 4096, bytes.len() / 4096));
        }
        assert_eq!(runs, [(1, 23), (25, 11), (37, 4)]);
    }

    #[test]
    fn an_abandoned_batch_leaves_no_trace() {
        let pool = ChunkPool::new(1 << 20);
        let mut tail = Tail::default();
        push(&mut tail, &pool, 0, 0, 0, 10).unwrap();
        assert_eq!(tail.reserve(&pool, 1, Offset::new(0), 10, 20_000, 4096), Ok(true));
        tail.drop_empty_newest();
        assert_eq!(pool.used_bytes(), 4096);
        assert_eq!(push(&mut tail, &pool, 0, 10, 1, 30), Ok(false));
        assert_eq!(tail.slices(Offset::new(0), 0, 40).collect::<Vec<_>>().concat(), [vec![0; 10], vec![1; 30]].concat());
    }

    #[test]
    fn the_budget_is_a_bound() {
        let pool = ChunkPool::new(64 << 10);
        let mut tail = Tail::default();
        push(&mut tail, &pool, 0, 0, 0, 60_000).unwrap();
        assert!(push(&mut tail, &pool, 0, 60_000, 1, 9_000).is_err());
        tail.pop_front();
        push(&mut tail, &pool, 0, 60_000, 1, 9_000).unwrap();
    }

    #[test]
    fn a_new_segment_starts_a_new_chunk() {
        let pool = ChunkPool::new(1 << 20);
        let mut tail = Tail::default();
        assert_eq!(push(&mut tail, &pool, 0, 0, 0, 10), Ok(true));
        assert_eq!(push(&mut tail, &pool, 0, 10, 1, 10), Ok(false));
        assert_eq!(push(&mut tail, &pool, 2, 0, 2, 10), Ok(true));
        assert_eq!(tail.batches_from_position(Offset::new(0), 10).next().unwrap().1.base_offset.get(), 1);
        assert_eq!(tail.first_position(), Some((Offset::ZERO, 0)));
    }
}
