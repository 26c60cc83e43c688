//! Finds out how much a read of old records would return, without reading what is then not sent.

use coreline_wire::ids::Offset;
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::HEADER_BYTES;

use super::read_plan::{KnownBatch, ScanHint};
use crate::io::Disk;
use crate::log::shard_logs::ShardLogs;
use crate::log::{Log, LogInner, index_loader};
use crate::segment::sums::SUM_BLOCK_BYTES;

impl<D: Disk> Log<D> {
    /// The most bytes that one read of a file returns from this offset on. Reads nothing.
    pub fn file_bytes_from(&self, offset: Offset) -> u32 {
        let state = self.0.state.borrow();
        let Some(segment) = state.segments.floor(offset).filter(|segment| offset < segment.next_offset) else { return u32::MAX };
        segment.size.saturating_sub(segment.index.offsets.floor_by_offset(offset - segment.base_offset).map_or(0, |entry| entry.position))
    }

    /// Whether the index shows a batch of more than `bytes` at this offset, or within `index.interval.bytes` after it.
    pub async fn meets_larger_batch(&self, offset: Offset, bytes: u32) -> bool {
        let _reading = self.begin_read().await;
        let base = self.0.state.borrow().segments.floor(offset).map(|segment| segment.base_offset);
        let (Ok(store), Some(base)) = (self.0.store(), base) else { return false };
        // The read that follows reports an error.
        if self.file_bytes_from(offset) <= bytes || index_loader::ensure(&store, &self.0, base).await.is_err() {
            return false;
        }
        let state = self.0.state.borrow();
        let Some(segment) = state.segments.get(base).filter(|s| s.index_from == 0 && !s.index.has_gaps) else { return false };
        let entries = segment.index.offsets.entries();
        let (before, after) = entries.split_at(entries.partition_point(|entry| i64::from(entry.relative_offset) <= offset - base));
        let stretch = after.first().map_or(segment.size, |entry| entry.position) - before.last().map_or(0, |entry| entry.position);
        // All batches between two entries begin within the interval.
        stretch.saturating_sub(self.0.config.borrow().index_interval_bytes) > bytes
    }
}

/// The batches from the one with `offset` to the next entry of the index, found from the batch at `from` on. Their block comes through
/// the page cache, where it serves this short read and the next ones; a scan would read it from the disk each time.
/// `None` if the scan has to answer, which also reports damage. The log may have changed then.
pub(in crate::log) async fn cached_batches<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    (base, from): (Offset, u32),
    offset: Offset,
) -> Option<ScanHint> {
    let len = Some(log.config.borrow().index_interval_bytes).filter(|interval| *interval <= SUM_BLOCK_BYTES)? + HEADER_BYTES as u32;
    let (mark, size) = log.state.borrow().segments.get(base).map(|s| (s.send_mark(store.disk.alignment() as u32), s.size))?;
    let to = Some(from.saturating_add(len).min(mark)).filter(|to| from < *to)?;
    let window = store.segment(log, base).read_through_cache(from, to).await?;
    let (mut batches, mut position) = (Vec::new(), from);
    while let Some(bytes) = window.get((position - from) as usize..).filter(|bytes| bytes.len() >= HEADER_BYTES) {
        let header = BatchHeader::parse(bytes).ok()?;
        let end = position.checked_add(u32::try_from(header.size_bytes()).ok()?).filter(|end| *end <= size)?;
        let next_offset = Offset::new(header.next_offset());
        batches.extend((next_offset > offset).then_some(KnownBatch { position, end, next_offset }));
        position = end;
    }
    (!batches.is_empty()).then_some(ScanHint { segment_base: base, batches })
}
