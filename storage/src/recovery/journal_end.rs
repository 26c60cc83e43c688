//! Detects by the segments that a journal has lost its end. Only batches that are durable in a journal are written to segments, so a batch
//! that neither the journal nor a checkpoint table contains was acknowledged. A segment file that is merely too long proves nothing: a file
//! system check may extend it to its preallocated size. Nor does a log with an anchor, which may have had loose batches.
//!
//! Callers: recovery (`run.rs`, `write.rs`) and the offline check.

use std::cmp::Ordering;
use std::path::Path;

use bytes::Bytes;
use coreline_wire::ids::Offset;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use crate::checkpoint::table::RecoveryPoint;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, OpenMode};
use crate::limits::{ALIGNMENT_MAX, JOURNAL_ENTRY_BYTES_MAX};

/// Whether a segment's file is longer than what is known of it. Blocks may have been larger in an earlier life.
pub(crate) fn is_beyond(end: &RecoveryPoint, segment_base: Offset, size: u64) -> bool {
    match segment_base.cmp(&end.segment_base) {
        Ordering::Less => false,
        Ordering::Equal => size > u64::from(end.position).next_multiple_of(ALIGNMENT_MAX as u64),
        Ordering::Greater => size > 0,
    }
}

/// Whether the next batch of the log stands whole after its known end, in the segment `segment_base`.
pub(crate) async fn log_continues<D: Disk>(disk: &D, log: &Path, end: &RecoveryPoint, segment_base: Offset) -> StorageResult<bool> {
    let (position, offset) = if segment_base == end.segment_base { (end.position, end.offset) } else { (0, segment_base) };
    let file = disk.open(log, OpenMode::Read).await?;
    let from = position - position % ALIGNMENT_MAX as u32;
    let skipped = (position - from) as usize;
    let head = file.read_at(u64::from(from), skipped + HEADER_BYTES).await?;
    let header = head.get(skipped..).and_then(|head| BatchHeader::parse(head).ok());
    let left = file.size().await?.saturating_sub(u64::from(position)).min(JOURNAL_ENTRY_BYTES_MAX);
    let Some(header) = header.filter(|h| Offset::new(h.base_offset) >= offset && h.size_bytes() as u64 <= left) else { return Ok(false) };
    let bytes = Bytes::from(file.read_at(u64::from(from), skipped + header.size_bytes()).await?);
    let whole = bytes.len() == skipped + header.size_bytes();
    Ok(whole && RawBatch::new(bytes.slice(skipped..)).validate(Origin::Log).is_ok())
}

/// The error for that: what the journal had of other partitions is missing too.
pub(crate) fn journal_cut(journals: &Path, log: &Path, size: u64) -> StorageError {
    let why = format!(
        "the last {size} bytes of {} were written from this journal, which no longer contains them: acknowledged records are lost. Restore the data directory from a backup",
        log.display()
    );
    StorageError::corrupt(journals, None, why)
}
