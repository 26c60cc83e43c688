//! `Flushed`: bytes of a segment that no journal has any more, and the test whether a file lacks them. Caller: `lacking.rs`.
//!
//! The size alone does not show an older copy, because it may have been set ahead. Such a file has zeros there, with the wrong sum. Any
//! other wrong sum is damage, which shows when the records are read.

use std::path::Path;

use coreline_wire::ids::Offset;

use super::redo::{Redo, RedoSegment};
use crate::checkpoint::table::CheckpointEntry;
use crate::error::StorageResult;
use crate::io::{Disk, DiskFile, OpenMode};
use crate::limits::ALIGNMENT_MIN;
use crate::segment::sums::{SUM_BLOCK_BYTES, SavedSums, extend_sum};

/// The start of a segment, up to a position.
#[derive(PartialEq, Eq)]
pub(super) struct Flushed {
    pub(super) segment: Offset,
    end: u32,
    /// The bytes after `end`, as far as `sum` covers them.
    rest: Vec<u8>,
    /// Of the checksum block that has the last byte before `end`; `None` if it is not known.
    sum: Option<u32>,
    /// A file that ends here has nothing set ahead, so it is not read. Most logs of a start are like that.
    trusted_size: Option<u64>,
}

impl Flushed {
    /// What a redo expects in the files. `saved` is the entry that it continues.
    pub(super) fn before(redo: &Redo, saved: Option<&CheckpointEntry>) -> Vec<Flushed> {
        let checkpointed = Flushed::checkpointed(redo, saved.filter(|saved| saved.point == redo.start).map(|saved| &saved.sums));
        checkpointed.into_iter().chain(redo.segments.iter().filter_map(Flushed::placed)).collect()
    }

    fn checkpointed(redo: &Redo, sums: Option<&SavedSums>) -> Option<Flushed> {
        let point = redo.start;
        // The image of the last block is written back only to a segment that the redo continues.
        let is_continued = redo.segments.first().is_none_or(|first| first.base_offset == point.segment_base);
        let rest = redo.head.as_deref().unwrap_or_default().to_vec();
        let end = point.position.checked_sub(rest.len() as u32).filter(|_| is_continued).unwrap_or(point.position);
        let rest = if end < point.position { rest } else { Vec::new() };
        let sum = sums.and_then(|sums| match end.is_multiple_of(SUM_BLOCK_BYTES) {
            true => sums.full.get((end / SUM_BLOCK_BYTES).checked_sub(sums.first + 1)? as usize).copied(),
            false => sums.prefix,
        });
        let trusted_size = Some(u64::from(point.position).next_multiple_of(ALIGNMENT_MIN as u64));
        (end > 0).then_some(Flushed { segment: point.segment_base, end, rest, sum, trusted_size })
    }

    fn placed(segment: &RedoSegment) -> Option<Flushed> {
        let (_, last) = segment.placed.last()?;
        let end = last.file_end();
        let sum = if end.is_multiple_of(SUM_BLOCK_BYTES) { last.sums.last().copied() } else { Some(last.end.sum) };
        (end > 0).then(|| Flushed { segment: segment.base_offset, end, rest: last.rest.to_vec(), sum, trusted_size: None })
    }

    /// Whether the file at `path`, which has this size, is too short or was never written there.
    pub(super) async fn is_lacked_by<D: Disk>(&self, disk: &D, path: &Path, size: u64) -> StorageResult<bool> {
        if size < u64::from(self.end) {
            return Ok(true);
        }
        let Some(sum) = self.sum.filter(|_| self.trusted_size.is_none_or(|trusted| size > trusted)) else { return Ok(false) };
        let from = (self.end - 1) / SUM_BLOCK_BYTES * SUM_BLOCK_BYTES;
        let bytes = disk.open(path, OpenMode::Read).await?.read_at(u64::from(from), (self.end - from) as usize).await?;
        let rest = if self.end.is_multiple_of(SUM_BLOCK_BYTES) { &[] } else { &self.rest[..] };
        let is_right = extend_sum(extend_sum(0, &bytes), rest) == sum;
        Ok(!is_right && bytes.iter().rev().take(ALIGNMENT_MIN).all(|byte| *byte == 0))
    }
}
