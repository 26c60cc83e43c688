//! Loads the parts of a log that opening does not read: its last block and its producers, for the first append or the first read of that
//! block.

use bytes::Bytes;
use coreline_wire::ids::Offset;

use super::append_plan::producer_batch;
use super::flusher::segment_file;
use super::producer_state::ProducerTable;
use super::producers_file::load_producers;
use super::shard_logs::ShardLogs;
use super::state::BlockHead;
use super::{LogInner, locate};
use crate::error::StorageError;
use crate::io::{Disk, DiskFile};
use crate::segment::name;
use crate::segment::sums::{SUM_BLOCK_BYTES, SavedSums, SegmentSums};

/// Reads what opening has left: the last block, and the producers when they are in a file or must be rebuilt. Several may do it at once.
pub(crate) async fn load<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> Result<(), StorageError> {
    load_head(store, log).await?;
    let saved = {
        let state = log.state.borrow();
        if !state.producers_missing {
            return Ok(());
        }
        state.saved.producers.clone()
    };
    let (table, rebuilt) = match load_producers(&store.disk, &log.dir, &saved).await {
        Ok(Some((table, _))) => (table, false),
        Ok(None) => (rebuild_producers(store, log).await?, true),
        Err(error @ StorageError::NewerFormat { .. }) => return Err(error),
        Err(error) => {
            tracing::warn!(partition = %log.tp, %error, "cannot use the saved producer state, rebuilding it from the log");
            (rebuild_producers(store, log).await?, true)
        }
    };
    let mut state = log.state.borrow_mut();
    // Nothing is appended while they are missing, so concurrent loads have read the same.
    if std::mem::take(&mut state.producers_missing) {
        state.producers = table;
        state.producers_changed |= rebuilt;
    }
    Ok(())
}

/// `load_head`, for a read up to `to` of a segment, when that comes so far.
pub(crate) async fn load_head_for<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset, to: u32) -> Result<(), StorageError> {
    let needed = {
        let state = log.state.borrow();
        let active = state.segments.active();
        state.head_missing && active.base_offset == base && to > active.size - active.size % SUM_BLOCK_BYTES
    };
    if needed { load_head(store, log).await } else { Ok(()) }
}

/// Reads the partly filled last block: the next append needs its image, the next write and readers its bytes. They must be what the
/// checkpoint says was written, because they are written again.
pub(crate) async fn load_head<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> Result<(), StorageError> {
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
    let damaged = |position: u32, why: String| Err(StorageError::corrupt(&log.path(&name::log_file(base)), Some(u64::from(position)), why));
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

/// Reads every batch header of the log that is not damaged: only when the saved producers are lost.
async fn rebuild_producers<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> Result<ProducerTable, StorageError> {
    let segments: Vec<(Offset, u32)> = log.state.borrow().segments.iter().map(|s| (s.base_offset, s.size)).collect();
    let producers_max = log.config.borrow().producers_max as usize;
    let mut table = ProducerTable::default();
    for (base, size) in segments {
        locate::locate(store, log, base, 0, size, |batch| {
            if let Some((header, producer)) = batch.header.and_then(|header| Some((header, producer_batch(&header)?))) {
                let time = header.max_timestamp;
                table.apply(&producer, Offset::new(header.base_offset), time, time, producers_max);
            }
            true
        })
        .await?;
    }
    Ok(table)
}
