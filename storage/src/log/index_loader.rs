//! Loads the sparse indexes of a segment, from its index files or, where these are missing or damaged, by a scan; and saves them.
//!
//! Index files are a cache. They contain only durable batches, so after a crash they never refer to batches that the log does not have.

use std::ops::Range;

use coreline_wire::ids::Offset;

use super::LogInner;
use super::saved::RecoveryPoint;
use crate::error::StorageResult;
use crate::io::Disk;
use crate::log::read::locate::Located;
use crate::log::shard_logs::ShardLogs;
use crate::segment::offset_index::{OffsetEntry, OffsetIndex};
use crate::segment::time_index::TimeIndex;
use crate::segment::{
    INDEX_HEADER_BYTES, IndexFileHeader, OFFSET_INDEX_MAGIC, SegmentIndex, TIME_INDEX_MAGIC, decode_index_file, encode_index_file, name,
};

/// Makes sure that the segment's indexes are loaded. Fine if the segment is gone.
pub(crate) async fn ensure<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset) -> StorageResult<()> {
    if missing_part(log, base).is_none() {
        return Ok(());
    }
    let swaps = log.steady().await;
    let Some(missing) = missing_part(log, base) else { return Ok(()) };
    let (mut head, saved) = load(store, log, base, missing).await?.unwrap_or_default();
    if log.swaps.get() != swaps {
        return Ok(());
    }
    extend(store, log, base, &mut head, saved..missing).await?;
    let loaded_bytes = {
        let mut state = log.state.borrow_mut();
        if log.swaps.get() != swaps {
            return Ok(());
        }
        let Some(segment) = state.segments.get_mut(base).filter(|s| s.index_from == missing) else { return Ok(()) };
        segment.index.prepend(head);
        (segment.index_from, segment.unloaded_bytes) = (0, 0);
        segment.index_saved = saved;
        segment.max_timestamp_ms = Some(segment.index.newest_ms());
        segment.index.memory_bytes()
    };
    keep_within_bound(store, log, base, loaded_bytes);
    Ok(())
}

/// Adds the batches in a range of a segment to an index.
pub(crate) async fn extend<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    base: Offset,
    index: &mut SegmentIndex,
    range: Range<u32>,
) -> StorageResult<()> {
    let interval = log.config.borrow().index_interval_bytes;
    let visit = |batch: &Located| {
        let Some(header) = &batch.header else {
            index.has_gaps = true;
            return true;
        };
        let relative_offset = (Offset::new(header.base_offset) - base).clamp(0, i64::from(u32::MAX)) as u32;
        // The largest timestamp of a batch that compaction has emptied belongs to no record.
        let newest = if header.record_count > 0 { header.max_timestamp } else { i64::MIN };
        let at = OffsetEntry { relative_offset, position: batch.position };
        index.add_batch(at, batch.end - batch.position, Offset::new(header.base_offset), newest, interval);
        true
    };
    store.segment(log, base).locate(range.start, range.end, visit).await
}

/// Notes an index that may be unloaded when memory is short, and unloads those that must go. Whatever is unloaded can be loaded again, also
/// for the active segment: what is appended meanwhile is indexed from there on.
pub(crate) fn keep_within_bound<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset, bytes: usize) {
    let surplus = store.open.indexes().add((log.tp, base), bytes, store.config.index_cache_bytes);
    for (tp, base) in surplus {
        let other = store.log(tp).map(|log| log.inner().clone());
        if let Some(other) = other
            && let Some(segment) = other.state.borrow_mut().segments.get_mut(base)
        {
            segment.unload_index();
        }
    }
}

/// Lets the index of an active segment go that was just saved, unless there is room for it among those that may be unloaded.
pub(crate) fn keep_active<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset) {
    let mut state = log.state.borrow_mut();
    let Some(segment) = state.segments.get_mut(base) else { return };
    let kept = store.open.indexes().add_if_fits((log.tp, base), segment.index.memory_bytes(), store.config.index_cache_bytes);
    if !kept {
        segment.unload_index();
    }
}

/// How much of the segment is not indexed in memory.
fn missing_part<D: Disk>(log: &LogInner<D>, base: Offset) -> Option<u32> {
    log.state.borrow().segments.get(base).map(|s| s.index_from).filter(|from| *from > 0)
}

/// Reads the index files; `None` when one is missing or bad, or covers more than `missing` bytes.
async fn load<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset, missing: u32) -> StorageResult<Option<(SegmentIndex, u32)>> {
    let offset_path = log.path(&name::offset_index_file(base));
    let time_path = log.path(&name::time_index_file(base));
    let offset_file = store.disk.read_file(&offset_path, INDEX_FILE_BYTES_MAX).await;
    let time_file = store.disk.read_file(&time_path, INDEX_FILE_BYTES_MAX).await;
    let (offset_file, time_file) = match (offset_file, time_file) {
        (Ok(Some(offset_file)), Ok(Some(time_file))) => (offset_file, time_file),
        (Ok(_), Ok(_)) => return Ok(None),
        // A cache that cannot be read is rebuilt like one that is missing.
        (Err(error), _) | (_, Err(error)) => {
            tracing::warn!(%error, "cannot use the index file, rebuilding the index from the log");
            return Ok(None);
        }
    };
    // The index of a large segment has megabytes: checking and decoding them would hold the shard.
    let decoded = if offset_file.len() + time_file.len() <= IN_PLACE_BYTES_MAX {
        decode(base, &offset_file, &time_file, missing)
    } else {
        store.disk.compute(move || decode(base, &offset_file, &time_file, missing)).await
    };
    match decoded {
        Ok(found) => Ok(Some(found)),
        Err(why) => {
            tracing::warn!(file = %offset_path.display(), why, "cannot use the index file, rebuilding the index from the log");
            Ok(None)
        }
    }
}

fn decode(base: Offset, offset_file: &[u8], time_file: &[u8], missing: u32) -> Result<(SegmentIndex, u32), &'static str> {
    let (header, offsets) = decode_index_file(OFFSET_INDEX_MAGIC, base, OffsetIndex::ENTRY_BYTES, offset_file)?;
    let (time_header, times) = decode_index_file(TIME_INDEX_MAGIC, base, TimeIndex::ENTRY_BYTES, time_file)?;
    if header != time_header {
        return Err("the two index files were not written together");
    }
    if header.covered > missing {
        return Err("covers more than the segment has");
    }
    let (offsets, times) = (OffsetIndex::decode(offsets, header.covered)?, TimeIndex::decode(times, header.covered)?);
    Ok((SegmentIndex::from_parts(offsets, times, header.max_timestamp), header.covered))
}

/// What both index files of a segment will say.
pub(crate) struct IndexToSave {
    header: IndexFileHeader,
    offsets: OffsetIndex,
    times: TimeIndex,
}

/// Takes a copy of a segment's index, when it is loaded, for saving. One that damage has left incomplete is rebuilt each time: the records
/// may be put back.
pub(crate) fn capture<D: Disk>(log: &LogInner<D>, base: Offset) -> Option<IndexToSave> {
    let state = log.state.borrow();
    let segment = state.segments.get(base).filter(|s| s.index_from == 0 && !s.index.has_gaps)?;
    let end = RecoveryPoint { segment_base: base, position: segment.size, offset: segment.next_offset };
    Some(IndexToSave::up_to(end, segment.index.clone()))
}

impl IndexToSave {
    /// Of an index that covers a segment up to a point.
    pub(crate) fn up_to(point: RecoveryPoint, index: SegmentIndex) -> IndexToSave {
        let RecoveryPoint { segment_base, position, offset } = point;
        let header =
            IndexFileHeader { base_offset: segment_base, covered: position, next_offset: offset, max_timestamp: index.max_timestamp };
        IndexToSave { header, offsets: index.offsets, times: index.times }
    }

    /// The bytes of the two files.
    fn encode(&self) -> (Vec<u8>, Vec<u8>) {
        let mut entries = Vec::new();
        self.offsets.encode(&mut entries);
        let offsets = encode_index_file(OFFSET_INDEX_MAGIC, &self.header, OffsetIndex::ENTRY_BYTES, &entries);
        entries.clear();
        self.times.encode(&mut entries);
        let times = encode_index_file(TIME_INDEX_MAGIC, &self.header, TimeIndex::ENTRY_BYTES, &entries);
        (offsets, times)
    }
}

/// Saves a segment's index files; durable with the next sync of the file system. The caller has waited until everything in them is durable.
pub(crate) async fn save<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset, index: IndexToSave) -> StorageResult<()> {
    let covered = index.header.covered;
    let (offsets, times) =
        if index.offsets.size_bytes() <= IN_PLACE_BYTES_MAX { index.encode() } else { store.disk.compute(move || index.encode()).await };
    for (file, bytes) in [(name::offset_index_file(base), &offsets), (name::time_index_file(base), &times)] {
        match store.disk.write_file_unsynced(&log.path(&file), bytes).await {
            // A cache: done without it.
            Err(error) if error.is_disk_full() => return Ok(()),
            written => store.poison.guard(written)?,
        }
    }
    if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
        segment.index_saved = segment.index_saved.max(covered);
    }
    Ok(())
}

/// Largest index file that is read, bytes: one entry per smallest batch of a full segment would be 500 MiB; beyond this it is rebuilt.
const INDEX_FILE_BYTES_MAX: usize = INDEX_HEADER_BYTES + (64 << 20);
/// Bytes of index entries that are encoded or decoded on the shard's own thread: tens of microseconds.
const IN_PLACE_BYTES_MAX: usize = 128 << 10;
