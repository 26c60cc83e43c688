//! `EarlySums`: checksums of a segment's blocks, taken while large batches are still in the CPU's caches. Pure.
//!
//! They belong to a chunk of the tail and end with it. The flusher hashes the blocks that have none, at five times the cost.
//!
//! A run ends with a batch, and its write with that batch's last whole page. So the sums up to those two places are kept too.

use crate::io::streaming::STREAMED_BYTES_MIN;
use crate::journal::EntryData;
use crate::limits::ALIGNMENT_MIN;
use crate::segment::sums::{PrefixSum, SUM_BLOCK_BYTES, extend_sum};

/// Only a batch that is copied past the caches begins the sum of a block, so that small ones pay nothing before their acknowledgements.
const LARGE_BATCH_BYTES: usize = STREAMED_BYTES_MIN;

/// See the module documentation.
#[derive(Debug, Default)]
pub(in crate::log) struct EarlySums {
    /// Number and sum of blocks that end in the chunk.
    whole: Vec<(u32, u32)>,
    /// Sums that end inside a block, by position: at most two for each batch of the chunk.
    prefixes: Vec<PrefixSum>,
    begun: Option<PrefixSum>,
}

impl EarlySums {
    /// For the next chunk of the same segment.
    pub(in crate::log) fn continued(&self) -> EarlySums {
        EarlySums { whole: Vec::new(), prefixes: Vec::with_capacity(self.prefixes.len()), begun: self.begun }
    }

    /// A batch was appended at this position. A loose one is hashed whatever its size, because its entry will need the sums.
    #[inline]
    pub(in crate::log) fn extend(&mut self, at: u32, batch: EntryData<'_>, is_loose: bool) {
        let is_large = is_loose || batch.len() >= LARGE_BATCH_BYTES;
        if is_large || self.begun.is_some() {
            self.hash(at, batch, is_large);
        }
    }

    fn hash(&mut self, at: u32, batch: EntryData<'_>, is_large: bool) {
        let [head, rest] = batch.0;
        let rest_at = at + head.len() as u32;
        let end = rest_at + rest.len() as u32;
        let (pages, last_page) = rest.split_at(rest.len().saturating_sub(end as usize % ALIGNMENT_MIN));
        self.extend_by_part(at, head, is_large);
        if !pages.is_empty() {
            self.extend_by_part(rest_at, pages, is_large);
            self.keep_prefix();
        }
        self.extend_by_part(end - last_page.len() as u32, last_page, is_large);
        if is_large {
            self.keep_prefix();
        }
    }

    fn keep_prefix(&mut self) {
        if let Some(begun) = self.begun
            && self.prefixes.last().is_none_or(|last| last.at < begun.at)
        {
            self.prefixes.push(begun);
        }
    }

    fn extend_by_part(&mut self, mut at: u32, mut part: &[u8], is_large: bool) {
        while !part.is_empty() {
            let piece;
            (piece, part) = part.split_at(part.len().min((SUM_BLOCK_BYTES - at % SUM_BLOCK_BYTES) as usize));
            let begun = self.begun.take().filter(|begun| begun.at == at).map(|begun| begun.sum);
            let before = begun.or((is_large && at.is_multiple_of(SUM_BLOCK_BYTES)).then_some(0));
            at += piece.len() as u32;
            match before.map(|before| extend_sum(before, piece)) {
                Some(sum) if at.is_multiple_of(SUM_BLOCK_BYTES) => self.whole.push((at / SUM_BLOCK_BYTES - 1, sum)),
                sum => self.begun = sum.map(|sum| PrefixSum { at, sum }),
            }
        }
    }

    /// The last sum that ends inside a block, at or before this position.
    pub(in crate::log) fn last_prefix(&self, position: u32) -> Option<PrefixSum> {
        self.prefixes[..self.prefixes.partition_point(|prefix| prefix.at <= position)].last().copied()
    }

    /// The sum of a block, if it was taken.
    pub(in crate::log) fn of_block(&self, block: u32) -> Option<u32> {
        self.whole.binary_search_by_key(&block, |(number, _)| *number).ok().map(|index| self.whole[index].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_has_its_sum_if_a_large_batch_began_it_and_nothing_of_it_is_missing() {
        let data: Vec<u8> = (0..400_000u32).map(|i| (i % 251) as u8).collect();
        let (mut first, block) = (EarlySums::default(), SUM_BLOCK_BYTES as usize);
        let extend = |sums: &mut EarlySums, from: usize, to: usize| {
            sums.extend(from as u32, EntryData([&data[from..from + 61], &data[from + 61..to]]), false)
        };
        extend(&mut first, 0, 100);
        extend(&mut first, 100, 140_000);
        let mut next = first.continued();
        for (from, to) in [(140_000, 140_100), (140_100, 3 * block), (3 * block, 270_000), (270_001, 400_000)] {
            extend(&mut next, from, to);
        }
        let right = |number: usize| Some(crc32fast::hash(&data[number * block..][..block]));
        let found: Vec<_> = (0..7).map(|number| first.of_block(number).or(next.of_block(number))).collect();
        assert_eq!(found, [None, right(1), right(2), right(3), None, right(5), None]);
    }
}
