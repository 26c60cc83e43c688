//! Opens single logs after recovery. `log/load.rs` reads later what the first append or the first read of the last block needs.
//!
//! If the files of a log contradict the checkpoint, that log stays closed, with an error that names the file; other logs are not affected.

use std::path::Path;
use std::rc::Rc;

use coreline_wire::ids::{Offset, TopicPartition};

use crate::checkpoint::table::{CheckpointEntry, SavedProducers};
use crate::cleaner::compaction::swap;
use crate::config::LogConfig;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, list_if_present};
use crate::log::Log;
use crate::log::producer_state::ProducerTable;
use crate::log::shard_logs::ShardLogs;
use crate::log::state::LogState;
use crate::segment::Segment;
use crate::segment::name::{self, FileKind};
use crate::segment::set::SegmentSet;
use crate::segment::sums::{SUM_BLOCK_BYTES, SegmentSums};

/// Opens one log: `entry` is what the base table says, `None` for a partition that has none yet; `listed` are its segments when they are
/// known. What the first append or the first read of the last block needs is left to `load`.
pub(crate) async fn open_log<D: Disk>(
    store: &Rc<ShardLogs<D>>,
    tp: TopicPartition,
    entry: Option<CheckpointEntry>,
    listed: Option<Vec<(Offset, u64)>>,
    config: LogConfig,
) -> StorageResult<Log<D>> {
    let dir = store.dir.partition(tp);
    let known = entry.is_some();
    let mut files = match listed {
        Some(files) => files,
        None => {
            // An empty folder would be in the way of the operator who puts the right one back.
            if entry.as_ref().is_none_or(|entry| entry.point.position == 0 && entry.log_start >= entry.point.segment_base) {
                store.disk.create_dir(&dir).await?;
            }
            let mut files = list_if_present(&store.disk, &dir).await?;
            if swap::settle(&store.disk, &dir, &files).await? {
                files = store.disk.list_dir(&dir).await?;
            }
            let logs =
                files.iter().filter_map(|f| if let FileKind::Log(base) = name::parse(&f.name) { Some((base, f.size_bytes)) } else { None });
            logs.collect()
        }
    };
    let mut entry = entry.unwrap_or_else(|| CheckpointEntry::empty(Offset::ZERO));
    // The start may lie above the recovery point, in batches that recovery could not take from the journal.
    entry.log_start = entry.log_start.min(entry.point.offset);
    files.sort_unstable();
    // A crash may have brought back what was removed below the log start.
    let mut below_start = Vec::new();
    while let [(old, _), (next, _), ..] = files[..]
        && next <= entry.log_start.min(entry.point.segment_base)
    {
        below_start.push(old);
        files.remove(0);
    }
    // An empty file where compaction has left nothing keeps a place; any other has lost its records.
    let empty = files.iter().filter(|(base, size)| *size == 0 && *base < entry.point.segment_base).map(|(base, _)| *base);
    let emptied = swap::emptied(&store.disk, &dir, tp, empty.collect()).await?;
    let segments = order_segments(&dir, &entry, known, files, &emptied)?;
    // Only now is it known that these are the files which the table describes.
    for old in below_start {
        for file in [name::log_file(old), name::offset_index_file(old), name::time_index_file(old), name::sums_file(old)] {
            store.disk.remove_file(&dir.join(file)).await?;
        }
    }
    let mut state = LogState::new(segments, entry);
    let size = state.segments.active().size;
    let sums_known = state.saved.sums.prefix.is_some() || size.is_multiple_of(SUM_BLOCK_BYTES);
    state.head_missing = !size.is_multiple_of(store.disk.alignment() as u32) || !sums_known;
    if !state.head_missing {
        let sums = SegmentSums::from_saved(&state.saved.sums, size);
        let active = state.segments.active_mut();
        (active.sum_marks, active.sums) = (sums.marks(), sums);
    }
    match &state.saved.producers {
        SavedProducers::None => {}
        SavedProducers::Inline(bytes) => match ProducerTable::decode(bytes) {
            Ok((table, covered)) if table.fits(covered, state.log_end()) => state.set_producers(table, false),
            _ => state.producers_missing = true,
        },
        SavedProducers::File(_) | SavedProducers::Amended(..) => state.producers_missing = true,
    }
    Ok(Log::new(store, tp, state, config))
}

/// The segments on the disk: all but the last are sealed and exactly as long as their files.
fn order_segments(
    dir: &Path,
    entry: &CheckpointEntry,
    known: bool,
    files: Vec<(Offset, u64)>,
    emptied: &[Offset],
) -> StorageResult<SegmentSet> {
    let point = entry.point;
    let damaged = |base: Offset, why: String| StorageError::corrupt(&dir.join(name::log_file(base)), None, why);
    if !known && let Some((base, size)) = files.iter().find(|(_, size)| *size > 0) {
        return Err(damaged(*base, format!("the file has {size} bytes, but no checkpoint contains this partition")));
    }
    if let Some((base, _)) = files.iter().find(|(base, _)| *base > point.segment_base) {
        return Err(damaged(*base, format!("the segment starts after the end of the log at offset {}", point.offset)));
    }
    let first = files.first().map_or(point.segment_base, |(base, _)| *base);
    if first > entry.log_start {
        return Err(damaged(
            first,
            format!("this is the first segment, but the log starts at offset {}: segments are missing", entry.log_start),
        ));
    }
    let mut segments = Vec::with_capacity(files.len().max(1));
    for (index, &(base, size)) in files.iter().enumerate() {
        if base == point.segment_base {
            if size < u64::from(point.position) {
                return Err(damaged(base, format!("the file has {size} bytes, but the checkpoint expects {}", point.position)));
            }
            let mut active = Segment::on_disk(base, point.offset, point.position, false);
            active.allocated = size;
            active.extended = size;
            segments.push(active);
        } else {
            let next = files.get(index + 1).map_or(point.segment_base, |(next, _)| *next);
            let size = u32::try_from(size).map_err(|_| damaged(base, format!("{size} bytes are more than a segment can have")))?;
            if size == 0 && !emptied.contains(&base) {
                return Err(damaged(base, format!("the segment is empty, but the log continues at offset {next}")));
            }
            segments.push(Segment::on_disk(base, next, size, true));
        }
    }
    if segments.last().is_none_or(|s| s.base_offset != point.segment_base) {
        if point.position > 0 {
            return Err(damaged(point.segment_base, format!("the file is missing, but the checkpoint expects {} bytes", point.position)));
        }
        segments.push(Segment::new(point.segment_base));
    }
    SegmentSet::from_segments(segments).ok_or_else(|| damaged(point.segment_base, "segments overlap".into()))
}
