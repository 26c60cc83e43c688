//! `Chunks`: cuts the bytes of a segment, which are read window by window, into runs of whole batches. Pure; caller: `pass.rs`.
//!
//! No byte is read twice. A pass is paced by its bytes, so one that read the batch at the end of each window again would fall behind.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::HEADER_BYTES;

use super::filter::Stop;
use crate::segment::sums::SUM_BLOCK_BYTES;

/// What the reader of a segment does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It reads these bytes and passes them to [`Chunks::add`].
    Read(Range<u32>),
    /// It uses these whole batches.
    Batches(Bytes),
    /// It has had all batches.
    End,
}

/// See the head of the file.
pub(super) struct Chunks {
    size: u32,
    window_bytes: u32,
    read_to: u32,
    /// The bytes before `read_to` that are not handed out yet: less than one batch and one window.
    pending: BytesMut,
    position: u32,
}

impl Chunks {
    /// For a segment of `size` bytes.
    pub(super) fn new(size: u32, window_bytes: u32) -> Chunks {
        // Checksums cover whole blocks, so the disk would be asked twice for one that two windows share.
        let window_bytes = window_bytes.next_multiple_of(SUM_BLOCK_BYTES);
        Chunks { size, window_bytes, read_to: 0, pending: BytesMut::new(), position: 0 }
    }

    /// Where the batches of the last step begin. The place of its damage counts from there too.
    pub(super) fn position(&self) -> u32 {
        self.position
    }

    pub(super) fn add(&mut self, window: &[u8]) {
        self.pending.extend_from_slice(window);
        self.read_to += window.len() as u32;
        assert!(self.read_to <= self.size, "{} bytes were read of a segment of {}", self.read_to, self.size);
    }

    pub(super) fn step(&mut self) -> Result<Step, Stop> {
        self.position = self.read_to - self.pending.len() as u32;
        if self.position == self.size {
            return Ok(Step::End);
        }
        let mut whole = 0;
        let mut needed = self.needed_at(whole)?;
        while whole + needed <= self.pending.len() {
            whole += needed;
            needed = self.needed_at(whole)?;
        }
        if whole > 0 {
            return Ok(Step::Batches(self.pending.split_to(whole).freeze()));
        }
        if needed > (self.size - self.position) as usize {
            return Err(Stop::Damaged(0, format!("a batch of {needed} bytes does not fit into the rest of the segment")));
        }
        Ok(Step::Read(self.read_to..self.size.min(self.read_to.saturating_add(self.window_bytes))))
    }

    /// The size of the pending batch that begins here, or of a header while that is incomplete.
    fn needed_at(&self, at: usize) -> Result<usize, Stop> {
        let bytes = &self.pending[at..];
        if bytes.len() < HEADER_BYTES {
            return Ok(HEADER_BYTES);
        }
        BatchHeader::parse(bytes).map(|header| header.size_bytes()).map_err(|error| Stop::Damaged(at, error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;
    use coreline_wire::record::batch::Batches;

    use super::*;

    fn batch(value_bytes: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new();
        builder.push(0, Some(b"key"), Some(&vec![7; value_bytes]), &[]);
        builder.build().unwrap().to_vec()
    }

    /// The bytes of all batches and the number of bytes that were read, or the position of the damage.
    fn read_all(segment: &[u8], window_bytes: u32) -> Result<(Vec<u8>, usize), usize> {
        let mut chunks = Chunks::new(segment.len() as u32, window_bytes);
        let mut all = Vec::new();
        let mut read_bytes = 0;
        loop {
            match chunks.step() {
                Ok(Step::Read(range)) => {
                    assert!(range.start.is_multiple_of(SUM_BLOCK_BYTES) && !range.is_empty(), "{range:?}");
                    read_bytes += range.len();
                    chunks.add(&segment[range.start as usize..range.end as usize]);
                }
                Ok(Step::Batches(bytes)) => {
                    assert_eq!(chunks.position() as usize, all.len());
                    all.extend_from_slice(&bytes);
                    assert_eq!(Batches::new(bytes.clone()).map(|batch| batch.unwrap().0.size_bytes()).sum::<usize>(), bytes.len());
                }
                Ok(Step::End) => return Ok((all, read_bytes)),
                Err(Stop::Damaged(at, _)) => return Err(chunks.position() as usize + at),
            }
        }
    }

    #[test]
    fn each_byte_is_read_once_wherever_a_window_ends() {
        let block = SUM_BLOCK_BYTES as usize;
        // The first window ends at each byte of the second header, and before and after it.
        for first in block - 200..block {
            let segment = [first, 0, 40_000, 40_000, 3 * block, 10].map(batch).concat();
            for window_bytes in [SUM_BLOCK_BYTES, 100_000] {
                assert!(read_all(&segment, window_bytes) == Ok((segment.clone(), segment.len())), "{first}, {window_bytes}");
            }
        }
        assert_eq!(read_all(&[], SUM_BLOCK_BYTES), Ok((Vec::new(), 0)));
    }

    #[test]
    fn a_cut_or_overwritten_batch_is_named_by_its_position() {
        let mut segment = [70_000, 70_000].map(batch).concat();
        let second = segment.len() / 2;
        for kept in [1, HEADER_BYTES - 1, HEADER_BYTES, second - 1] {
            assert_eq!(read_all(&segment[..second + kept], SUM_BLOCK_BYTES).err(), Some(second), "{kept} bytes of it");
        }
        segment[second..].fill(0);
        assert_eq!(read_all(&segment, SUM_BLOCK_BYTES).err(), Some(second));
    }
}
