//! `Scanner`: finds the sound batches of a segment, also after damage.
//!
//! A batch's checksum covers neither its base offset nor its leader epoch. Where no block checksum vouches for them, the neighbours must.

use bytes::Bytes;
use coreline_wire::record::batch::{HEADER_BYTES, MAGIC};
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use super::source::Source;
use crate::error::StorageResult;
use crate::segment::sums::{SUM_BLOCK_BYTES, SegmentSums, extend_sum};

const BLOCK: u64 = SUM_BLOCK_BYTES as u64;
/// Position of the magic byte in a header.
const MAGIC_AT: usize = 16;
/// A larger length is believed only if a block checksum covers it, so that a damaged one cannot take all memory.
const UNCHECKED_BYTES_MAX: usize = 128 << 20;

pub(super) struct Scanner<'a> {
    pub(super) source: Source<'a>,
    /// Whether each block matches its checksum; `None` if that is lost.
    blocks: Vec<Option<bool>>,
    /// The end of the last batch found.
    pub(super) position: u64,
}

/// A sound batch.
pub(super) struct Found {
    pub(super) position: u64,
    /// With the right base offset and a leader epoch that its successor allows.
    pub(super) header: BatchHeader,
    /// As they are in the segment.
    pub(super) bytes: Bytes,
    /// A block checksum covers the header.
    pub(super) is_vouched_for: bool,
    /// Bytes before it were skipped.
    pub(super) follows_damage: bool,
}

impl<'a> Scanner<'a> {
    /// Compares all blocks with the first of `sums` that has them.
    pub(super) fn new(mut source: Source<'a>, sums: &[&SegmentSums]) -> StorageResult<Scanner<'a>> {
        let mut blocks = Vec::new();
        for block in 0..source.size.div_ceil(BLOCK) as u32 {
            let whole = sums.iter().find_map(|sums| Some((SUM_BLOCK_BYTES, sums.block(block)?)));
            let mut ends = sums.iter().map(|sums| sums.marks().end);
            let last = ends.find(|end| end.at / SUM_BLOCK_BYTES == block).map(|end| (end.at % SUM_BLOCK_BYTES, end.sum));
            blocks.push(match whole.or(last).filter(|(len, _)| *len > 0) {
                Some((len, sum)) => Some(extend_sum(0, &source.read(u64::from(block) * BLOCK, len as usize)?) == sum),
                None => None,
            });
        }
        Ok(Scanner { source, blocks, position: 0 })
    }

    /// True if every block has a checksum and matches it.
    pub(super) fn is_intact(&self) -> bool {
        self.blocks.iter().all(|block| *block == Some(true))
    }

    /// The next sound batch whose offsets lie in `next..end`.
    pub(super) fn find(&mut self, next: i64, end: i64) -> StorageResult<Option<Found>> {
        let mut found = self.judge(self.position, next, end)?;
        // The length of a damaged batch is usually right, and its records may contain what looks like a batch.
        if found.is_none()
            && let Some(damaged) = self.header_at(self.position)?
        {
            let after = self.judge(self.position + damaged.size_bytes() as u64, next, end)?;
            found = after.filter(|after| Some(after.header.base_offset) == damaged.base_offset.checked_add(span(&damaged)));
        }
        let mut at = self.position + 1;
        while found.is_none() && at + HEADER_BYTES as u64 <= self.source.size {
            let bytes = self.source.read(at + MAGIC_AT as u64, BLOCK as usize)?;
            let Some(skipped) = bytes.iter().position(|byte| *byte == MAGIC as u8) else {
                at += BLOCK;
                continue;
            };
            found = self.judge(at + skipped as u64, next, end)?;
            at += skipped as u64 + 1;
        }
        self.position = found.as_ref().map_or(self.position, |found| found.position + found.bytes.len() as u64);
        Ok(found)
    }

    fn judge(&mut self, position: u64, next: i64, end: i64) -> StorageResult<Option<Found>> {
        let Some(mut header) = self.header_at(position)? else { return Ok(None) };
        let follows_damage = position != self.position;
        let blocks = [position, position + MAGIC_AT as u64].map(|at| self.blocks[(at / BLOCK) as usize]);
        let is_vouched_for = blocks == [Some(true); 2];
        let (after, span) = (position + header.size_bytes() as u64, span(&header));
        let fits = |base: i64| base >= next && base.saturating_add(span) <= end;
        if after > self.source.size
            || !(0..=span).contains(&i64::from(header.record_count))
            || follows_damage && !fits(header.base_offset)
            || (follows_damage || !is_vouched_for) && header.size_bytes() > UNCHECKED_BYTES_MAX
        {
            return Ok(None);
        }
        let mut bytes = self.source.read(position, header.size_bytes() + HEADER_BYTES)?;
        let successor = BatchHeader::parse(&bytes.split_off(header.size_bytes())).ok();
        if RawBatch::new(bytes.clone()).validate(Origin::Log).is_err() {
            return Ok(None);
        }
        let successor_base = successor.map_or(end, |successor| successor.base_offset);
        if !is_vouched_for && header.base_offset != next && header.next_offset() != successor_base {
            if !follows_damage && next.saturating_add(span) == successor_base {
                header.base_offset = next;
            } else if header.next_offset() > successor_base || !follows_damage && successor.is_none() && blocks.contains(&Some(false)) {
                return Ok(None);
            }
        }
        if let Some(successor) = successor.filter(|_| !is_vouched_for && successor_base == header.next_offset()) {
            header.partition_leader_epoch = header.partition_leader_epoch.min(successor.partition_leader_epoch);
        }
        Ok(fits(header.base_offset).then_some(Found { position, header, bytes, is_vouched_for, follows_damage }))
    }

    fn header_at(&mut self, position: u64) -> StorageResult<Option<BatchHeader>> {
        Ok(BatchHeader::parse(&self.source.read(position, HEADER_BYTES)?).ok())
    }
}

/// The number of offsets of a batch.
fn span(header: &BatchHeader) -> i64 {
    i64::from(header.last_offset_delta) + 1
}
