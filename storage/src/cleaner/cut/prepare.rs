//! Finds where a log ends after a cut and builds its checkpoint entry and its new active segment. The log itself does not change.
//!
//! The caller holds the checkpoint lock and has written the log to its segments.

use std::rc::Rc;

use coreline_wire::ids::{Offset, Position};

use super::{files, producers};
use crate::checkpoint::cycle::trim_sealed;
use crate::checkpoint::table::{CheckpointEntry, RecoveryPoint, SavedCut, SavedProducers};
use crate::cleaner::compaction::swap;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::cut::Cut;
use crate::log::producer_state::ProducerTable;
use crate::log::read::locate::Located;
use crate::log::shard_logs::ShardLogs;
use crate::log::state::BlockHead;
use crate::log::{LogInner, index_loader, load};
use crate::segment::Segment;
use crate::segment::sums::{SUM_BLOCK_BYTES, SegmentSums};

/// A log as it will be after its cut.
pub(super) struct Prepared {
    /// Its checkpoint entry. The recovery point is the new log end.
    pub(super) entry: CheckpointEntry,
    /// Its active segment.
    pub(super) active: Segment,
    /// The partly filled last block of that segment.
    pub(super) head: Option<BlockHead>,
    /// Its producers.
    pub(super) producers: ProducerTable,
    /// A copy waits to replace the segment's file.
    pub(super) has_copy: bool,
}

/// Prepares one cut. What it writes is durable with the next sync of the file system, and is also right for the uncut log.
pub(super) async fn prepare<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, cut: Cut, mark: SavedCut) -> StorageResult<Prepared> {
    let mut prepared = match cut {
        Cut::Reset(start) if log.has_tier.get() && start > Offset::ZERO => above_tier(start),
        Cut::Reset(start) => empty(start),
        Cut::Truncate(offset) => truncated(store, log, offset).await?,
    };
    prepared.entry.cut = Some(mark);
    let point = prepared.entry.point;
    if !planted!(CompactionNotCut) {
        swap::forget_from(store, &log.dir, point.segment_base, point.offset).await?;
    }
    Ok(prepared)
}

fn empty(start: Offset) -> Prepared {
    let (entry, active) = (CheckpointEntry::empty(start), Segment::new(start));
    Prepared { entry, active, head: None, producers: ProducerTable::default(), has_copy: false }
}

/// The note of the missing producers is in the entry itself, so that no crash leaves the new log without it.
fn above_tier(start: Offset) -> Prepared {
    let mut prepared = empty(start);
    prepared.producers.lacks_earlier = true;
    prepared.entry.producers = SavedProducers::Inline(prepared.producers.encode(start));
    prepared
}

async fn truncated<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, offset: Offset) -> StorageResult<Prepared> {
    load::load(store, log).await?;
    let log_start = log.state.borrow().log_start;
    let (point, removed_from) =
        if offset < log_start { (CheckpointEntry::empty(offset).point, offset) } else { find(store, log, offset).await? };
    let mut prepared = if point.offset <= log_start {
        // The log start may lie inside the first removed batch. The leader sends whole batches, so the log begins where that one did.
        empty(log_start.min(removed_from))
    } else {
        trim_sealed(store, log).await?;
        let mut prepared = if point.position == 0 { empty(point.offset) } else { keep_part(store, log, point).await? };
        prepared.entry.log_start = log_start;
        prepared.entry.epochs = log.state.borrow().epochs.clone();
        if !planted!(EpochsNotCut) {
            prepared.entry.epochs.truncate_back(point.offset);
        }
        prepared
    };
    let end = prepared.entry.point.offset;
    prepared.entry.high_watermark = log.state.borrow().high_watermark.clamp(prepared.entry.log_start, end);
    prepared.entry.lone_end = log.state.borrow().lone_end.min(end);
    prepared.producers = producers::at(store, log, point).await?;
    prepared.entry.producers = producers::save(store, log, &prepared.producers, end).await?;
    Ok(prepared)
}

/// The end of the last batch below `offset`, in the segment of `offset`, and an offset from there up to the base of the next batch.
async fn find<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, offset: Offset) -> StorageResult<(RecoveryPoint, Offset)> {
    let base = log.state.borrow().segments.floor(offset).map(|s| s.base_offset).ok_or(StorageError::Closed)?;
    index_loader::ensure(store, log, base).await?;
    let (from, size) = {
        let state = log.state.borrow();
        let segment = state.segments.get(base).ok_or(StorageError::Closed)?;
        // One entry earlier, so that the scan begins with a batch that stays.
        let before = segment.index.offsets.floor_by_offset(offset - base).and_then(|entry| entry.position.checked_sub(1));
        let entry = before.and_then(|position| segment.index.offsets.floor_by_position(Position::from(position)));
        (entry.map_or(0, |entry| entry.position), segment.size)
    };
    let mut point = RecoveryPoint { segment_base: base, position: 0, offset: base };
    let (mut removed_from, mut damaged) = (offset, None);
    let visit = |batch: &Located| {
        let stays = batch.next_offset <= offset;
        match batch.header {
            None => damaged = Some(batch.position),
            Some(_) if stays => (point.position, point.offset, damaged) = (batch.end, batch.next_offset, None),
            Some(header) => removed_from = Offset::new(header.base_offset),
        }
        stays
    };
    store.segment(log, base).locate(from, size, visit).await?;
    if let Some(position) = damaged {
        let why = format!("cannot truncate the log to offset {offset}: the batches before it cannot be read");
        return Err(store.segment(log, base).corrupt(position, why));
    }
    Ok((point, removed_from))
}

/// The cut lies inside a segment, which becomes the active one.
async fn keep_part<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, point: RecoveryPoint) -> StorageResult<Prepared> {
    let RecoveryPoint { segment_base: base, position, offset } = point;
    let alignment = store.disk.alignment() as u32;
    let from = position - position % SUM_BLOCK_BYTES;
    let bytes = store.segment(log, base).read_range(from, position).await?.ok_or(StorageError::Closed)?;
    let mut sums = SegmentSums::resume(from, 0);
    sums.extend(from, &bytes, alignment, position);
    let start = position & !(alignment - 1);
    let head = (start < position).then(|| BlockHead { segment_base: base, start, bytes: bytes[(start - from) as usize..].to_vec().into() });
    let index_saved = files::shorten_indexes(store, log, point).await?;
    files::shorten_sums(store, log, point).await?;
    let (sent, first_append_ms, first_timestamp_ms) = {
        let state = log.state.borrow();
        state.segments.get(base).map(|s| (s.sent, s.first_append_ms, s.first_timestamp_ms)).ok_or(StorageError::Closed)?
    };
    let has_copy = sent > position;
    if has_copy {
        files::copy(store, log, point).await?;
    }
    let entry = CheckpointEntry { point, sums: sums.to_saved(position, sums.marks().sum_at(position)), ..CheckpointEntry::empty(offset) };
    let active = Segment {
        first_append_ms,
        first_timestamp_ms,
        index_saved,
        sum_marks: sums.marks(),
        sums,
        sums_saved: from,
        sent: if has_copy { 0 } else { sent },
        ..Segment::on_disk(base, offset, position, false)
    };
    Ok(Prepared { entry, active, head, producers: ProducerTable::default(), has_copy })
}
