//! Loads the parts of a log that opening does not read: its last block and its producers, for the first append or the first read of that
//! block.

use bytes::Bytes;
use coreline_wire::ids::Offset;

use super::LogInner;
use super::producer_state::{PRODUCERS_MAX, ProducerTable};
use super::producers_file::load_producers;
use super::saved::SavedProducers;
use super::shard_logs::ShardLogs;
use super::state::BlockHead;
use super::write::segment_writer::segment_file;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile};
use crate::log::read::locate::Located;
use crate::segment::sums::{SUM_BLOCK_BYTES, SavedSums, SegmentSums};

/// Reads what opening has left: the last block, and the producers when they are in a file or must be rebuilt. Several may do it at once.
pub(crate) async fn load<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> StorageResult<()> {
    let head = load_head(store, log).await;
    // Readers of committed records need the producers, also if the last block is damaged.
    let producers = load_missing_producers(store, log).await;
    head.and(producers)
}

async fn load_missing_producers<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> StorageResult<()> {
    loop {
        let swaps = log.steady().await;
        let (saved, end) = {
            let state = log.state.borrow();
            if !state.producers_missing {
                return Ok(());
            }
            let is_usable = !state.producers_spoiled && state.saved.producers != SavedProducers::lost();
            (is_usable.then(|| state.saved.producers.clone()), state.log_end())
        };
        let loaded = match &saved {
            Some(saved) => load_producers(&store.disk, &log.dir, saved).await,
            None => Ok(None),
        };
        let is_ahead = matches!(loaded, Ok(Some((_, covered))) if covered > end);
        let (table, rebuilt) = match loaded {
            Ok(Some((table, covered))) if table.fits(covered, end) => (table, false),
            Ok(_) => (rebuild_producers(store, log, end).await?, true),
            Err(error @ StorageError::NewerFormat { .. }) => return Err(error),
            Err(error) => {
                tracing::warn!(partition = %log.tp, %error, "cannot use the saved producer state, rebuilding it from the log");
                (rebuild_producers(store, log, end).await?, true)
            }
        };
        let mut state = log.state.borrow_mut();
        // Nothing is appended while they are missing, so concurrent loads have read the same. A compaction hides batches from the walk.
        if state.producers_missing && state.log_end() == end && log.swaps.get() == swaps && (rebuilt || !state.producers_spoiled) {
            state.set_producers(table, rebuilt);
            state.producers_changed |= rebuilt;
            state.producers_amended = (!rebuilt && !is_ahead).then_some(0);
        }
    }
}

/// `load_head`, for a read up to `to` of a segment, when that comes so far.
pub(crate) async fn load_head_for<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset, to: u32) -> StorageResult<()> {
    let needed = {
        let state = log.state.borrow();
        let active = state.segments.active();
        state.head_missing && active.base_offset == base && to > active.size - active.size % SUM_BLOCK_BYTES
    };
    if needed { load_head(store, log).await } else { Ok(()) }
}

/// Reads the partly filled last block: the next append needs its image, the next write and readers its bytes. They must be what the
/// checkpoint says was written, because they are written again.
pub(crate) async fn load_head<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> StorageResult<()> {
    let (base, size, saved) = {
        let state = log.state.borrow();
        if !state.head_missing {
            return Ok(());
        }
        (state.segments.active().base_offset, state.segments.active().size, state.saved.sums.clone())
    };
    let alignment = store.disk.alignment() as u32;
    // From where its checksum begins.
    let from = size - size % SUM_BLOCK_BYTES;
    let read =
        async { Ok::<_, StorageError>(segment_file(store, log, base).await?.read_at(u64::from(from), (size - from) as usize).await?) };
    let read = read.await;
    // Another task has loaded it, or a cut has given the log another end.
    if !log.state.borrow().head_missing {
        return Ok(());
    }
    let bytes = read?;
    let damaged = |position: u32, why: String| Err(store.segment(log, base).corrupt(position, why));
    if bytes.len() != (size - from) as usize {
        return damaged(from + bytes.len() as u32, format!("the file ends before the checkpoint position {size}"));
    }
    let mut sums = SegmentSums::from_saved(&SavedSums { prefix: None, ..saved.clone() }, from);
    sums.extend(from, &bytes, alignment, size);
    if saved.prefix.is_some_and(|sum| sum != sums.marks().end.sum) {
        if store.damage.note_block(log.tp, base, from / SUM_BLOCK_BYTES) {
            tracing::error!(partition = %log.tp, segment = base.get(), from, to = size, "damaged data: checksum mismatch in the last block of the segment");
        }
        return damaged(from, format!("checksum mismatch in bytes {from}..{size}"));
    }
    let mut state = log.state.borrow_mut();
    // Nothing is appended while it is missing; another task may have been faster, and appends may have followed.
    if std::mem::take(&mut state.head_missing) {
        let active = state.segments.active_mut();
        (active.sum_marks, active.sums) = (sums.marks(), sums);
        let start = size & !(alignment - 1);
        if start < size {
            let head = BlockHead { segment_base: base, start, bytes: Bytes::copy_from_slice(&bytes[(start - from) as usize..]) };
            state.written_head = Some(head.clone());
            state.flushed_head = Some(head);
            state.image_needed = true;
        }
    }
    Ok(())
}

/// Reads every batch header below `end` that is not damaged, and every marker: only when the saved producers are lost, or a cut goes
/// further back than they know.
pub(crate) async fn rebuild_producers<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, end: Offset) -> StorageResult<ProducerTable> {
    let (segments, high_watermark): (Vec<_>, _) = {
        let state = log.state.borrow();
        let below = state.segments.iter().filter(|s| s.base_offset < end);
        (below.map(|s| (s.base_offset, s.size, s.next_offset)).collect(), state.high_watermark)
    };
    let (mut table, mut undecided) = (ProducerTable::default(), 0);
    for (base, size, segment_end) in segments {
        let visit = |batch: &Located| {
            let next_offset = batch.next_offset.min(segment_end);
            match batch.header.filter(|header| !header.attributes.is_control() || header.record_count == 0 || batch.marker.is_some()) {
                Some(_) if next_offset > end => {}
                Some(header) => _ = table.observe(&header, batch.marker, header.max_timestamp, PRODUCERS_MAX),
                // A later commit of the same producer must not show what a lost marker has aborted.
                None => undecided += table.abort_open(next_offset.min(end).previous()),
            }
            table.settle(high_watermark);
            next_offset < end
        };
        store.segment(log, base).locate(0, size, visit).await?;
    }
    table.lacks_earlier = log.has_tier.get();
    if undecided > 0 {
        tracing::error!(partition = %log.tp, transactions = undecided, "transactions count as aborted because their markers may be in damaged data");
    }
    Ok(table)
}
