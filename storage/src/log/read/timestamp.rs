//! Finds records by time, exact to the record: the time index leads to a batch, which is decompressed and searched.

use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::compression::decompress;
use coreline_wire::record::iter::Records;
use coreline_wire::record::validate::timestamp_of;
use coreline_wire::record::{Compression, TimestampType};

use super::reader::may_send;
use super::scan::ScannedBatch;
use crate::error::StorageResult;
use crate::io::Disk;
use crate::log::segment_ref::SegmentRef;
use crate::log::shard_logs::ShardLogs;
use crate::log::{LogInner, TimestampOffset, index_loader};
use crate::segment::Segment;

/// The record that was found, if there is one.
type Lookup = StorageResult<Option<TimestampOffset>>;

/// First record in `log start..upper` whose timestamp is at least `timestamp_ms`.
pub(in crate::log) async fn first_at_or_after<D: Disk>(log: &Rc<LogInner<D>>, timestamp_ms: i64, upper: Offset) -> Lookup {
    steadily(log, async || try_first_at_or_after(log, timestamp_ms, upper).await).await
}

/// Repeats a lookup if compaction has exchanged the files that it looked at.
async fn steadily<D: Disk>(log: &LogInner<D>, look_up: impl AsyncFn() -> Lookup) -> Lookup {
    for _ in 0..ATTEMPTS_MAX {
        let swaps = log.steady().await;
        let found = look_up().await;
        if log.swaps.get() == swaps {
            return found;
        }
    }
    look_up().await
}

async fn try_first_at_or_after<D: Disk>(log: &Rc<LogInner<D>>, timestamp_ms: i64, upper: Offset) -> Lookup {
    let store = log.store()?;
    let mut next = log.state.borrow().log_start;
    // Segment by segment, by offset, because segments may come and go between awaits.
    while let Some((base, known_max)) = segment_at(log, next) {
        let older = match known_max {
            Some(max) => max < timestamp_ms,
            None => {
                index_loader::ensure(&store, log, base).await?;
                let state = log.state.borrow();
                state.segments.get(base).is_none_or(|s| s.index_from == 0 && s.index.newest_ms() < timestamp_ms)
            }
        };
        if base >= upper {
            return Ok(None);
        }
        if !older && let Some(found) = searched(&store, log, base, upper).first_at_or_after(timestamp_ms, upper).await? {
            return Ok(Some(found));
        }
        let end = log.state.borrow().segments.get(base).map_or(base.next(), |s| s.next_offset);
        if end <= next && log.state.borrow().segments.after(base).is_none() {
            return Ok(None);
        }
        next = end.max(next.next());
    }
    Ok(None)
}

/// First record with the largest timestamp of `log start..upper`.
pub(in crate::log) async fn largest<D: Disk>(log: &Rc<LogInner<D>>, upper: Offset) -> Lookup {
    steadily(log, async || try_largest(log, upper).await).await
}

async fn try_largest<D: Disk>(log: &Rc<LogInner<D>>, upper: Offset) -> Lookup {
    let store = log.store()?;
    let bases: Vec<Offset> = log.state.borrow().segments.iter().map(|s| s.base_offset).collect();
    let mut best: Option<i64> = None;
    for base in bases {
        best = best.max(newest_of(&store, log, base).await?);
    }
    // The first record that is as late as the largest timestamp is the answer, unless it lies outside the bounds: then the largest within
    // them is not known to the indexes, and the batches tell.
    let Some(max) = best else { return Ok(None) };
    match first_at_or_after(log, max, upper).await? {
        Some(found) => Ok(Some(found)),
        None => largest_by_headers(&store, log, upper).await,
    }
}

/// The largest timestamp of a segment, as far as it can be read; `None` without any. Of most it is known without their index.
async fn newest_of<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, base: Offset) -> StorageResult<Option<i64>> {
    let known = log.state.borrow().segments.get(base).filter(|s| s.sealed).and_then(|s| s.max_timestamp_ms);
    if let Some(max) = known.filter(|max| *max < i64::MAX) {
        return Ok(Some(max).filter(|max| *max > i64::MIN));
    }
    index_loader::ensure(store, log, base).await?;
    let state = log.state.borrow();
    let Some(segment) = state.segments.get(base) else { return Ok(None) };
    // Its index may have gone again. Where damage hides records, the index has the newest of the others.
    let known = segment.max_timestamp_ms.filter(|max| *max < i64::MAX);
    Ok(known.or(segment.index.max_timestamp.map(|(max, _)| max)).filter(|max| *max > i64::MIN))
}

/// The largest timestamp by the headers of all batches within the bounds: only needed when the record that the indexes know as the latest
/// is outside.
async fn largest_by_headers<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, upper: Offset) -> Lookup {
    let start = log.state.borrow().log_start;
    let bases: Vec<(Offset, u32)> = log.state.borrow().segments.iter().map(|s| (s.base_offset, s.size)).collect();
    let mut best: Option<i64> = None;
    let mut across_start: Option<(Offset, ScannedBatch)> = None;
    for (base, size) in bases {
        // Of a segment wholly within the bounds no batch has to be read.
        let inside = |s: &&Segment| s.base_offset >= start && s.next_offset <= upper;
        if log.state.borrow().segments.get(base).filter(inside).is_some() {
            best = best.max(newest_of(store, log, base).await?);
            continue;
        }
        // The index knows the largest before each of its entries.
        let is_indexed = |s: &&Segment| s.base_offset >= start && s.index_from == 0;
        let from = log.state.borrow().segments.get(base).filter(is_indexed).and_then(|s| s.index.largest_before(upper - base));
        best = best.max(from.map(|(_, max)| max));
        let visit = |batch: &ScannedBatch| {
            if Offset::new(batch.header.next_offset()) > upper {
                return false;
            }
            if batch.header.record_count == 0 {
                return true;
            }
            if Offset::new(batch.header.base_offset) >= start {
                best = best.max(Some(batch.header.max_timestamp));
            } else if Offset::new(batch.header.next_offset()) > start {
                across_start = Some((base, *batch));
            }
            true
        };
        searched(store, log, base, upper).scan(from.map_or(0, |(position, _)| position), size, visit).await?;
    }
    if let Some((base, batch)) = across_start
        && let Some(bytes) = searched(store, log, base, upper).read_range(batch.position, batch.end).await?
    {
        let largest = move || {
            let mut best = None;
            walk_records(&batch, &bytes, |offset, timestamp_ms| {
                if offset >= start {
                    best = best.max(Some(timestamp_ms));
                }
                true
            })
            .map(|()| best)
        };
        best = best.max(apart(store, &batch, largest).await.map_err(|why| store.segment(log, base).corrupt(batch.position, why))?);
    }
    match best {
        Some(max) => first_at_or_after(log, max, upper).await,
        None => Ok(None),
    }
}

/// Clients ask for similar times again and again, so a search uses the page cache wherever a fetch would.
fn searched<'a, D: Disk>(store: &'a ShardLogs<D>, log: &'a LogInner<D>, base: Offset, upper: Offset) -> SegmentRef<'a, D> {
    SegmentRef { uses_cache: may_send(store, log, upper), ..store.segment(log, base) }
}

fn segment_at<D: Disk>(log: &LogInner<D>, offset: Offset) -> Option<(Offset, Option<i64>)> {
    let state = log.state.borrow();
    let segment = state.segments.at_or_after(offset)?;
    Some((segment.base_offset, segment.max_timestamp_ms.filter(|_| segment.sealed)))
}

impl<D: Disk> SegmentRef<'_, D> {
    async fn first_at_or_after(&self, timestamp_ms: i64, upper: Offset) -> Lookup {
        let SegmentRef { store, log, base, .. } = *self;
        index_loader::ensure(store, log, base).await?;
        let (mut from, size, log_start) = {
            let state = log.state.borrow();
            let Some(segment) = state.segments.get(base) else { return Ok(None) };
            // An index that damage has left incomplete may lead too far.
            let from = if segment.index_from == 0 && !segment.index.has_gaps { segment.index.times.search_start(timestamp_ms) } else { 0 };
            (from, segment.size, state.log_start)
        };
        loop {
            let (mut candidate, mut lost) = (None, None);
            self.locate(from, size, |batch| {
                let Some(header) = batch.header else {
                    lost = Some(batch.position);
                    return true;
                };
                let reached = header.max_timestamp >= timestamp_ms && Offset::new(header.next_offset()) > log_start;
                if reached {
                    candidate = Some(ScannedBatch { position: batch.position, end: batch.end, header, marker: batch.marker });
                } else {
                    lost = None;
                }
                !reached && Offset::new(header.next_offset()) <= upper
            })
            .await?;
            if let Some(position) = lost.filter(|_| candidate.is_some()) {
                // The answer may lie in what damage hides right before: its error says so.
                self.read_range(position, size.min(position.saturating_add(HEADER_BYTES as u32))).await?;
            }
            let Some(batch) = candidate.filter(|b| Offset::new(b.header.next_offset()) <= upper) else { return Ok(None) };
            let Some(bytes) = self.read_range(batch.position, batch.end).await? else { return Ok(None) };
            let found = apart(store, &batch, move || first_in_batch(&batch, &bytes, timestamp_ms, log_start)).await;
            let found = found.map_err(|why| self.corrupt(batch.position, why))?;
            if found.is_some() {
                return Ok(found);
            }
            from = batch.end;
        }
    }
}

/// Reads the records of a batch; not on the thread of a shard when that may take long. A compressed one may be much larger than it looks.
async fn apart<D: Disk, T: Send + 'static>(store: &ShardLogs<D>, batch: &ScannedBatch, read: impl FnOnce() -> T + Send + 'static) -> T {
    let in_place_max = if batch.header.compression() == Some(Compression::None) { PLAIN_IN_PLACE_MAX } else { COMPRESSED_IN_PLACE_MAX };
    if batch.end - batch.position <= in_place_max { read() } else { store.disk.compute(read).await }
}

/// First record of a batch that is late enough and not below the log start.
fn first_in_batch(batch: &ScannedBatch, bytes: &Bytes, timestamp_ms: i64, log_start: Offset) -> Result<Option<TimestampOffset>, String> {
    let leader_epoch = LeaderEpoch::new(batch.header.partition_leader_epoch);
    let mut found = None;
    walk_records(batch, bytes, |offset, timestamp| {
        if timestamp >= timestamp_ms && offset >= log_start {
            found = Some(TimestampOffset { offset, timestamp_ms: timestamp, leader_epoch });
        }
        found.is_none()
    })?;
    Ok(found)
}

/// Calls `visit` with offset and timestamp of each record of a batch until it says stop.
fn walk_records(batch: &ScannedBatch, bytes: &Bytes, mut visit: impl FnMut(Offset, i64) -> bool) -> Result<(), String> {
    let header = &batch.header;
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime && header.record_count - 1 == header.last_offset_delta {
        // One time for all records, and compaction has left no gaps.
        let mut offsets = header.base_offset..header.next_offset();
        offsets.all(|offset| visit(Offset::new(offset), header.max_timestamp));
        return Ok(());
    }
    let payload = &bytes[HEADER_BYTES..];
    let mut unpacked = Vec::new();
    let records = match header.compression() {
        Some(Compression::None) => payload,
        Some(codec) => {
            decompress(codec, payload, BATCH_BYTES_MAX, &mut unpacked).map_err(|e| e.to_string())?;
            &unpacked
        }
        None => return Err("unknown codec".into()),
    };
    for record in Records::new(records, header.record_count).map_err(|e| e.to_string())? {
        let record = record.map_err(|e| e.to_string())?;
        if !visit(Offset::new(header.base_offset) + i64::from(record.offset_delta), timestamp_of(header, &record)) {
            break;
        }
    }
    Ok(())
}

/// Lookups rebuilt because files were exchanged meanwhile.
const ATTEMPTS_MAX: usize = 4;
/// Batches up to this size are read at once: that takes less than handing them over.
const COMPRESSED_IN_PLACE_MAX: u32 = 2 << 10;
const PLAIN_IN_PLACE_MAX: u32 = 256 << 10;
/// Largest size that one batch may unpack to for a lookup, bytes.
const BATCH_BYTES_MAX: usize = crate::limits::UNPACKED_BYTES_MAX;
