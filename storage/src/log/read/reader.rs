//! Executes a read plan: loads what the plan needs, then builds spans. Nothing here blocks the thread.
//!
//! Bytes below the segment's send mark are returned as a file span for `sendfile` (or read directly, if asked for or where the disk has
//! none), bytes above it as slices of memory. Batches that a cut may remove are always returned as memory. After every await the plan is
//! made again, because the log may have changed.

use std::rc::Rc;
use std::sync::Arc;

use coreline_wire::ids::{Offset, Position};
use coreline_wire::record::batch::HEADER_BYTES;

use super::read_plan::{self, KnownBatch, Prefer, ReadDecision, ReadRequest, ScanHint, SegmentRange};
use super::{read_size, uncached};
use crate::error::{StorageError, StorageResult};
use crate::io::shortage::IdleFiles;
use crate::io::{Disk, IoError, IoOp, Slice, descriptors};
use crate::limits::READ_AHEAD_BYTES;
use crate::log::segment_ref::SegmentRef;
use crate::log::shard_logs::ShardLogs;
use crate::log::state::LogState;
use crate::log::{LogInner, ReadError, ReadPlan, ReadSpan, SendFile, index_loader};

/// Who gets bytes of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// Somebody who sends ranges of files as they are.
    Sendfile,
    /// Somebody who takes them in memory as well. Long ranges that are neither cached nor shared come that way (`uncached.rs`).
    Copying,
    /// A slow reader that reads once: always into memory, without the page cache and without reading ahead.
    Once,
}

/// Reads without waiting, when the answer is in memory.
#[inline]
pub(in crate::log) fn read_cached<D: Disk>(log: &Rc<LogInner<D>>, request: ReadRequest, mut found: impl FnMut(Slice)) -> Option<Offset> {
    let prefer = prefer(&*log.store().ok()?);
    let state = log.state.borrow();
    let found = |range: SegmentRange| state.tail.shares(range.segment_base, range.from, range.to).for_each(&mut found);
    read_plan::is_from_memory(&state, request.offset, prefer).then(|| read_plan::from_memory(&state, &request, found))
}

/// Reads.
pub(in crate::log) async fn read<D: Disk>(
    log: &Rc<LogInner<D>>,
    mut request: ReadRequest,
    mut reader: Reader,
) -> Result<ReadPlan, ReadError> {
    let store = log.store()?;
    let asked = request.offset;
    let mut hint: Option<ScanHint> = None;
    // Damage that was met: the answer when nothing before it can be had.
    let mut damage: Option<StorageError> = None;
    // No file could be opened, or read where memory would do.
    let mut short: Option<StorageError> = None;
    let mut scans_cache = reader != Reader::Once && request.max_bytes < CACHED_SCAN_BYTES_MAX;
    for _ in 0..ATTEMPTS_MAX {
        if reader == Reader::Once || !store.open.send_supported.get() {
            request.max_bytes = request.max_bytes.min(store.config.copied_read_bytes_max);
        }
        let prefer = if short.is_some() { Prefer::Memory } else { prefer(&store) };
        let decision = read_plan::plan(&log.state.borrow(), &request, hint.as_ref(), prefer)?;
        let swaps = log.swaps.get();
        match decision {
            ReadDecision::Empty => return damage.map_or_else(|| Ok(ReadPlan::empty(asked)), |error| Err(error.into())),
            ReadDecision::Memory { ranges, next_offset } => return Ok(memory_plan(&log.state.borrow(), &ranges, next_offset)),
            ReadDecision::NeedIndex { segment_base } => {
                index_loader::ensure(&store, log, segment_base).await?;
                hint = hint.filter(|_| log.swaps.get() == swaps);
            }
            ReadDecision::NeedScan { segment_base, from } if scans_cache && may_send(&store, log, request.upper) => {
                hint = Box::pin(read_size::cached_batches(&store, log, (segment_base, from), request.offset)).await;
                (scans_cache, reader) = (false, Reader::Sendfile);
            }
            ReadDecision::NeedScan { segment_base, from } => {
                let Some(found) = store.segment(log, segment_base).scan_for(from, &request).await? else {
                    hint = None;
                    continue;
                };
                // Compaction may have left no batch between the offset and the next segment.
                let end = found.batches.is_empty().then(|| sealed_end(log, segment_base)).flatten();
                if log.swaps.get() != swaps {
                    hint = None;
                } else if let Some(end) = end {
                    request.offset = request.offset.max(end);
                    hint = None;
                } else {
                    hint = Some(found);
                }
            }
            ReadDecision::Segment { next_offset, .. }
                if request.max_bytes > store.config.copied_read_bytes_max && !may_send(&store, log, next_offset) =>
            {
                request.max_bytes = store.config.copied_read_bytes_max;
            }
            ReadDecision::Segment { range, next_offset } if reader == Reader::Copying && may_send(&store, log, next_offset) => {
                if let Some(spans) = Box::pin(uncached::read(&store, log, range)).await {
                    log.state.borrow_mut().note_read_end(next_offset, range.segment_base, range.to);
                    store.memory.note_read_from_files((range.to - range.from) as usize);
                    return Ok(ReadPlan { bytes: (range.to - range.from) as usize, spans, next_offset });
                }
                (reader, hint) = (Reader::Sendfile, hint.filter(|_| log.swaps.get() == swaps));
            }
            ReadDecision::Segment { range, next_offset } => {
                let plan = match segment_plan(&store, log, range, next_offset, reader == Reader::Once).await {
                    // It may still be in memory.
                    Err(error) if prefer == Prefer::File && error.is_unreadable() => {
                        (hint, short) = (None, Some(error));
                        continue;
                    }
                    // What lies before damage, or before what the device cannot read, can be had.
                    Err(error) if lies_within(&error, range.from, request.max_bytes) => {
                        request.max_bytes = error.position().unwrap_or(0) as u32 - range.from;
                        damage = Some(error);
                        hint = hint.filter(|_| log.swaps.get() == swaps);
                        continue;
                    }
                    // Answers and connections hold nearly all that there may be. Some were closed: perhaps enough.
                    Err(error @ StorageError::Io(_)) if error.is_out_of_descriptors() => {
                        (hint, short) = (None, Some(error));
                        continue;
                    }
                    plan => plan?,
                };
                if let Some(plan) = plan.filter(|_| log.swaps.get() == swaps) {
                    store.memory.note_read_from_files(if reader == Reader::Once { 0 } else { plan.bytes });
                    return Ok(plan);
                }
                hint = hint.filter(|_| log.swaps.get() == swaps);
            }
        }
    }
    // The log was cut or its segments were removed again and again while reading: as if nothing was there yet.
    short.map_or_else(|| Ok(ReadPlan::empty(asked)), |error| Err(error.into()))
}

/// Whether an error is of bytes after the first of a read.
fn lies_within(error: &StorageError, from: u32, bytes: u32) -> bool {
    error.is_unreadable() && error.position().is_some_and(|at| (u64::from(from) + 1..u64::from(from) + u64::from(bytes)).contains(&at))
}

/// Whether the batches below `next_offset` may be returned as a file span. `sendfile` leaves references to the file's pages in a socket,
/// so their bytes must never change.
pub(super) fn may_send<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, next_offset: Offset) -> bool {
    let state = log.state.borrow();
    store.open.send_supported.get() && next_offset <= state.high_watermark && !state.cuts.is_running()
}

/// Without `sendfile` an answer from a file takes memory too.
fn prefer<D: Disk>(store: &ShardLogs<D>) -> Prefer {
    if store.open.send_supported.get() && store.memory.pool().is_lent_out() { Prefer::File } else { Prefer::Memory }
}

fn memory_plan(state: &LogState, ranges: &[SegmentRange], next_offset: Offset) -> ReadPlan {
    let mut spans = Vec::with_capacity(ranges.len());
    let mut bytes = 0;
    for range in ranges {
        for slice in state.tail.slices(range.segment_base, range.from, range.to) {
            bytes += slice.len();
            spans.push(ReadSpan::Memory(slice));
        }
    }
    debug_assert_eq!(bytes, ranges.iter().map(|r| (r.to - r.from) as usize).sum::<usize>());
    ReadPlan { spans, bytes, next_offset }
}

/// Where a sealed segment ends; `None` for the active one.
fn sealed_end<D: Disk>(log: &LogInner<D>, base: Offset) -> Option<Offset> {
    log.state.borrow().segments.get(base).filter(|s| s.sealed).map(|s| s.next_offset)
}

impl<D: Disk> SegmentRef<'_, D> {
    /// Finds the batch that contains the offset, and some after it. An error when that lies where damage is; `None` when the damage has
    /// gone meanwhile.
    async fn scan_for(&self, from: u32, request: &ReadRequest) -> StorageResult<Option<ScanHint>> {
        let size = self.log.state.borrow().segments.get(self.base).map_or(0, |s| s.size);
        let mut batches: Vec<KnownBatch> = Vec::new();
        let (mut bytes, mut lost) = (0u32, None);
        let walked = self.locate(from, size, |batch| {
            if batch.next_offset <= request.offset {
                return true;
            }
            if batch.header.is_none() {
                lost = Some(batch.position).filter(|_| batches.is_empty());
                return false;
            }
            bytes = bytes.saturating_add(batch.end - batch.position);
            batches.push(KnownBatch { position: batch.position, end: batch.end, next_offset: batch.next_offset });
            bytes < request.max_bytes.min(SCAN_AHEAD_BYTES) && batch.next_offset < request.upper
        });
        match walked.await {
            // What was found before it can be had.
            Err(error) if error.is_unreadable() && !batches.is_empty() => {}
            walked => walked?,
        }
        if let Some(position) = lost {
            // The error says why it cannot be had.
            self.read_range(position, size.min(position.saturating_add(HEADER_BYTES as u32))).await?;
            return Ok(None);
        }
        Ok(Some(ScanHint { segment_base: self.base, batches }))
    }

    /// The segment's descriptor for `sendfile`; `None` when this disk has none, or when the file is gone.
    pub(in crate::log) async fn send_file(&self) -> StorageResult<Option<Arc<SendFile>>> {
        let SegmentRef { store, log, base, .. } = *self;
        let key = (log.tp, base);
        if let Some(file) = store.open.files().send(key) {
            return Ok(Some(file));
        }
        if !log.state.borrow().segments.get(base).is_some_and(|s| s.on_disk) {
            return Ok(None);
        }
        let swaps = log.steady().await;
        match store.disk.open_for_send(&self.path()).await {
            // Compaction has put another file in its place meanwhile, or it was removed.
            Ok(_) if log.swaps.get() != swaps || log.state.borrow().is_without(base) => Ok(None),
            Ok(fd) if descriptors::is_reserved(&*fd) => {
                store.close_some();
                Err(IoError::os(IoOp::Open, &self.path(), libc::EMFILE).into())
            }
            Ok(fd) => {
                let file = Arc::new(SendFile::new(fd));
                store.open.files().put_send(key, file.clone());
                Ok(Some(file))
            }
            Err(error) if error.source.kind() == std::io::ErrorKind::Unsupported => {
                store.open.send_supported.set(false);
                Ok(None)
            }
            Err(error) if error.is_out_of_descriptors() => {
                store.close_some();
                Err(error.into())
            }
            // Removed with the log or by compaction.
            Err(error) if error.is_not_found() && (log.swaps.get() != swaps || log.state.borrow().is_without(base)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Spans of a range of one segment; `None` when the segment went away meanwhile.
async fn segment_plan<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    range: SegmentRange,
    next_offset: Offset,
    is_direct: bool,
) -> StorageResult<Option<ReadPlan>> {
    let SegmentRange { segment_base, from, to } = range;
    let source = store.segment(log, segment_base);
    // Positions mean nothing any more once compaction has put another file in this one's place.
    let begun = source.generation();
    crate::log::load::load_head_for(store, log, segment_base, to).await?;
    let sends = !is_direct && may_send(store, log, next_offset);
    let file = match sends {
        true => {
            source.ensure_verified(from, to).await?;
            source.send_file().await?
        }
        false => None,
    };
    let Some(file) = file else {
        if sends && store.open.send_supported.get() {
            return Ok(None);
        }
        if (to - from) > store.config.copied_read_bytes_max && from + store.config.copied_read_bytes_max < to && !single_batch(log, range) {
            return Ok(None);
        }
        let bytes = source.read_range(from, to).await?;
        let Some(bytes) = bytes.filter(|_| source.generation() == begun) else { return Ok(None) };
        log.state.borrow_mut().note_read_end(next_offset, segment_base, to);
        return Ok(Some(ReadPlan { bytes: bytes.len(), spans: vec![ReadSpan::Memory(bytes)], next_offset }));
    };
    if !may_send(store, log, next_offset) || log.state.borrow().deleted {
        return Ok(None);
    }
    let mut state = log.state.borrow_mut();
    let Some(segment) = state.segments.get_mut(segment_base).filter(|s| Some(s.generation) == begun) else { return Ok(None) };
    let mark = segment.send_mark(store.disk.alignment() as u32);
    let mut spans = Vec::with_capacity(2);
    if from < mark {
        let end = to.min(mark);
        segment.sent = segment.sent.max(end);
        // Who begins where a read ended, or at the start of a segment, will most likely continue.
        let in_sequence = from == 0 || state.read_marks.iter().any(|m| (m.1, m.2) == (segment_base, from));
        // No further than is checked again when it comes from the disk.
        let ahead = if in_sequence { (mark - end).min(READ_AHEAD_BYTES as u32) } else { 0 };
        spans.push(ReadSpan::File { file, position: Position::from(from), len: end - from, ahead });
    }
    spans.extend(state.memory_slices(segment_base, from, to, mark).into_iter().map(ReadSpan::Memory));
    state.note_read_end(next_offset, segment_base, to);
    let bytes = spans.iter().map(ReadSpan::len).sum();
    debug_assert_eq!(bytes, (to - from) as usize, "bytes above the send mark left the memory");
    Ok(Some(ReadPlan { spans, bytes, next_offset }))
}

/// True when the range may be one large batch, which must be answered whole.
fn single_batch<D: Disk>(log: &LogInner<D>, range: SegmentRange) -> bool {
    let state = log.state.borrow();
    let Some(segment) = state.segments.get(range.segment_base) else { return false };
    segment.index.offsets.floor_by_position(Position::from(range.to.saturating_sub(1))).is_none_or(|entry| entry.position <= range.from)
}

/// A shorter read finds its batches in the page cache: the blocks that a scan reads would be a large part of it.
const CACHED_SCAN_BYTES_MAX: u32 = 192 << 10;
/// Plans made for one read before giving up.
const ATTEMPTS_MAX: usize = 16;
/// Bytes of batches looked at beyond the one that contains the offset.
const SCAN_AHEAD_BYTES: u32 = 256 << 10;
