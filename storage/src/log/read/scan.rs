//! Walks the batch headers of a segment: from the file below the flushed mark, from memory above it.

use bytes::Bytes;
use coreline_wire::ids::Offset;
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::control::EndTransactionMarker;

use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, IoOp};
use crate::log::shard_logs::ShardLogs;
use crate::log::write::segment_writer::segment_file;
use crate::log::{LogInner, sums};
use crate::segment::name;
use crate::segment::sums::SUM_BLOCK_BYTES;

/// A batch found by a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScannedBatch {
    /// Its position in the segment.
    pub position: u32,
    /// Position after it.
    pub end: u32,
    /// Its header.
    pub header: BatchHeader,
    /// Its content, if it is a marker that can be read.
    pub marker: Option<EndTransactionMarker>,
}

/// Reads bytes `from..to` of a segment, which are what was written there, whatever was found before. `None` when the segment is gone or
/// was cut below `to`.
pub(crate) async fn read_range<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    base: Offset,
    from: u32,
    to: u32,
) -> StorageResult<Option<Bytes>> {
    read(store, log, base, true, from, to).await
}

/// Reads bytes `from..to` of a segment, unchecked. `None` when the segment is gone or was cut below `to`.
pub(crate) async fn read_raw<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    base: Offset,
    from: u32,
    to: u32,
) -> StorageResult<Option<Bytes>> {
    read(store, log, base, false, from, to).await
}

/// The segment's generation: compaction and cuts change it, and positions of another generation are invalid. `None` if the segment is gone.
pub(crate) fn generation<D: Disk>(log: &LogInner<D>, base: Offset) -> Option<u32> {
    log.state.borrow().segments.get(base).map(|s| s.generation)
}

async fn read<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    base: Offset,
    checked: bool,
    from: u32,
    to: u32,
) -> StorageResult<Option<Bytes>> {
    let alignment = store.disk.alignment() as u32;
    // The caller's positions are of this generation: no other task ran in between.
    let (wanted, swaps) = (generation(log, base), log.swaps.get());
    crate::log::load::load_head_for(store, log, base, to).await?;
    let (mark, memory) = {
        let state = log.state.borrow();
        let Some(segment) = state.segments.get(base).filter(|s| !state.deleted && Some(s.generation) == wanted && to <= s.size) else {
            return Ok(None);
        };
        let mark = segment.send_mark(alignment);
        (mark, state.memory_slices(base, from.max(mark), to, mark))
    };
    if from >= mark {
        return Ok(Some(concat(memory)));
    }
    let file_end = to.min(mark);
    let file = match segment_file(store, log, base).await {
        Ok(file) => file,
        // Removed between the look and the open.
        Err(StorageError::Io(error))
            if error.is_not_found()
                && (generation(log, base) != wanted || log.swaps.get() != swaps || log.state.borrow().is_without(base)) =>
        {
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    if generation(log, base) != wanted {
        return Ok(None);
    }
    let read = match checked {
        true => Box::pin(sums::read_checked(store, log, base, &file, from, file_end)).await?,
        false => Some(file.read_at(u64::from(from), (file_end - from) as usize).await?),
    };
    let Some(mut bytes) = read else { return Ok(None) };
    if bytes.len() != (file_end - from) as usize {
        let path = log.path(&name::log_file(base));
        return Err(StorageError::corrupt(
            &path,
            Some(u64::from(from) + bytes.len() as u64),
            format!("the file ends before position {file_end}"),
        ));
    }
    if memory.is_empty() {
        return Ok(Some(bytes.into()));
    }
    for slice in memory {
        bytes.extend_from_slice(&slice);
    }
    Ok(Some(bytes.into()))
}

fn concat(mut slices: Vec<Bytes>) -> Bytes {
    match slices.len() {
        0 => Bytes::new(),
        1 => slices.swap_remove(0),
        _ => slices.concat().into(),
    }
}

/// Walks batches from `from` (a batch's start) up to `to`, calling `visit` for each; it says whether to continue. Stops at `to` even within
/// a batch. Damage ends it with an error, once everything before that was visited.
pub(crate) async fn scan<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    base: Offset,
    from: u32,
    to: u32,
    mut visit: impl FnMut(&ScannedBatch) -> bool,
) -> StorageResult<()> {
    let begun = generation(log, base);
    let mut position = from;
    let mut window_bytes = WINDOW_BYTES_MIN;
    while position < to {
        let window_end = to.min(position.saturating_add(window_bytes));
        if generation(log, base) != begun {
            // Compaction has put another file in its place: positions mean nothing any more. Callers look at `LogInner::swaps`.
            return Ok(());
        }
        let Some(window) = read_sound(store, log, base, position, window_end).await? else { return Ok(()) };
        window_bytes = (window_bytes * 4).min(WINDOW_BYTES_MAX);
        let start = position;
        // Headers that lie wholly in the window.
        while position < to && (position - start) as usize + HEADER_BYTES <= window.len() {
            let header = BatchHeader::parse(&window[(position - start) as usize..]);
            let header = header.map_err(|error| damaged(log, base, position, error.to_string()))?;
            let size = u32::try_from(header.size_bytes()).ok().filter(|size| position.checked_add(*size).is_some());
            let size = size.ok_or_else(|| damaged(log, base, position, "the batch is longer than a segment".into()))?;
            let bytes = &window[(position - start) as usize..];
            if header.attributes.is_control() && bytes.len() < size as usize && position > start {
                // The next window has all of the marker.
                break;
            }
            let batch = ScannedBatch { position, end: position + size, header, marker: EndTransactionMarker::of_batch(&header, bytes) };
            if !visit(&batch) {
                return Ok(());
            }
            position = batch.end;
        }
        if position == start {
            return Err(damaged(log, base, position, format!("{} bytes are left, too few for a batch", to - position)));
        }
    }
    Ok(())
}

/// As [`read_range`]; of a range with damage what lies before that, if it is enough for a header.
pub(in crate::log) async fn read_sound<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    base: Offset,
    from: u32,
    to: u32,
) -> StorageResult<Option<Bytes>> {
    match read_range(store, log, base, from, to).await {
        Err(StorageError::Corrupt { position: Some(at), .. }) if (u64::from(from) + HEADER_BYTES as u64..u64::from(to)).contains(&at) => {
            read_range(store, log, base, from, at as u32).await
        }
        // The device does not give back all of it: as much as surely does not touch what is further on.
        Err(StorageError::Io(error)) if error.op == IoOp::Read && next_block(from) < to => {
            read_range(store, log, base, from, next_block(from)).await
        }
        read => read,
    }
}

fn next_block(position: u32) -> u32 {
    (position.saturating_add(HEADER_BYTES as u32) / SUM_BLOCK_BYTES + 1).saturating_mul(SUM_BLOCK_BYTES)
}

fn damaged<D: Disk>(log: &LogInner<D>, base: Offset, position: u32, why: String) -> StorageError {
    StorageError::corrupt(&log.path(&name::log_file(base)), Some(u64::from(position)), why)
}

const WINDOW_BYTES_MIN: u32 = 16 << 10;
const WINDOW_BYTES_MAX: u32 = 256 << 10;
