//! Decides which bytes answer a read: whole batches, from the one that contains the offset. Pure.
//!
//! The answer comes from memory if the offset is there, otherwise from one segment, by its index. If the index is not loaded or a batch
//! boundary is not known exactly, the plan says what is missing; the reader loads it and plans again. Caller: `log/read/reader.rs`.

use coreline_wire::ids::{Offset, Position};

use crate::error::StorageError;
use crate::log::ReadError;
use crate::log::state::LogState;

/// A read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// First offset wanted.
    pub offset: Offset,
    /// Bytes wanted at most.
    pub max_bytes: u32,
    /// Only batches that end below or at this offset (exclusive bound of records).
    pub upper: Offset,
    /// The first batch is taken whatever its size.
    pub at_least_one: bool,
}

/// Where bytes come from that are both in memory and flushed to their segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prefer {
    /// From memory.
    Memory,
    /// From the file: readers hold much memory already.
    File,
}

/// Bytes of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentRange {
    /// The segment.
    pub segment_base: Offset,
    /// First position.
    pub from: u32,
    /// Position after the last.
    pub to: u32,
}

/// A batch whose place is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownBatch {
    /// First position.
    pub position: u32,
    /// Position after it.
    pub end: u32,
    /// Offset after its last record.
    pub next_offset: Offset,
}

/// Batches in a row that a scan has found, starting with the one that contains the asked offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanHint {
    /// Their segment.
    pub segment_base: Offset,
    /// The batches.
    pub batches: Vec<KnownBatch>,
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum ReadDecision {
    /// Nothing to return (yet).
    Empty,
    /// Answer from the tail.
    Memory {
        /// In order; one range per segment.
        ranges: Vec<SegmentRange>,
        /// Offset after the last batch.
        next_offset: Offset,
    },
    /// Answer from one segment, through its file where its bytes do not change any more.
    Segment {
        /// The bytes.
        range: SegmentRange,
        /// Offset after the last batch.
        next_offset: Offset,
    },
    /// Load this segment's index and ask again.
    NeedIndex {
        /// The segment.
        segment_base: Offset,
    },
    /// Scan this segment from a batch's start until the batch that contains the offset, and on from there, and ask again with the hint.
    NeedScan {
        /// The segment.
        segment_base: Offset,
        /// Start of a batch.
        from: u32,
    },
}

/// Makes the decision.
pub fn plan(state: &LogState, request: &ReadRequest, hint: Option<&ScanHint>, prefer: Prefer) -> Result<ReadDecision, ReadError> {
    let ReadRequest { offset, upper, .. } = *request;
    let log_end = state.log_end();
    if state.deleted {
        return Err(StorageError::Closed.into());
    }
    if offset < state.log_start || offset > log_end {
        return Err(ReadError::OffsetOutOfRange { offset, log_start: state.log_start, log_end });
    }
    if offset >= upper.min(log_end) {
        return Ok(ReadDecision::Empty);
    }
    if is_from_memory(state, offset, prefer) {
        let mut ranges = Vec::new();
        let next_offset = from_memory(state, request, |range| ranges.push(range));
        return Ok(if ranges.is_empty() { ReadDecision::Empty } else { ReadDecision::Memory { ranges, next_offset } });
    }
    from_segment(state, request, hint, prefer)
}

/// Whether the log has this offset and a read of it is answered from the tail.
#[inline]
pub(in crate::log) fn is_from_memory(state: &LogState, offset: Offset, prefer: Prefer) -> bool {
    let is_held =
        !state.deleted && state.tail.first_offset().is_some_and(|first| (first.max(state.log_start)..state.log_end()).contains(&offset));
    is_held && (prefer == Prefer::Memory || !is_flushed(state, offset))
}

/// Whether the segment's file has the batch with this offset, which is in memory.
fn is_flushed(state: &LogState, offset: Offset) -> bool {
    let first = state.tail.batches_from_offset(offset).next();
    first.is_some_and(|(base, batch)| state.segments.get(base).is_some_and(|s| batch.end <= s.flushed))
}

/// Passes the ranges of the answer to `found`, in order and one per segment. Returns the offset after them.
#[inline]
pub(in crate::log) fn from_memory(state: &LogState, request: &ReadRequest, mut found: impl FnMut(SegmentRange)) -> Offset {
    let mut range: Option<SegmentRange> = None;
    let mut next_offset = request.offset;
    let mut bytes = 0u64;
    for (segment_base, batch) in state.tail.batches_from_offset(request.offset) {
        let size = u64::from(batch.end - batch.position);
        let fits = bytes + size <= u64::from(request.max_bytes) || (range.is_none() && request.at_least_one);
        if !fits || batch.next_offset > request.upper {
            break;
        }
        bytes += size;
        next_offset = batch.next_offset;
        match &mut range {
            Some(last) if last.segment_base == segment_base && last.to == batch.position => last.to = batch.end,
            _ => range.replace(SegmentRange { segment_base, from: batch.position, to: batch.end }).into_iter().for_each(&mut found),
        }
    }
    range.into_iter().for_each(found);
    next_offset
}

fn from_segment(state: &LogState, request: &ReadRequest, hint: Option<&ScanHint>, prefer: Prefer) -> Result<ReadDecision, ReadError> {
    let ReadRequest { offset, upper, .. } = *request;
    let Some(segment) = state.segments.at_or_after(offset) else { return Ok(ReadDecision::Empty) };
    // A reader that has come to the end of a segment whose last offsets compaction has left out continues in the next one.
    let at_end = |m: &&(Offset, Offset, u32)| m.0 <= offset && m.1 == segment.base_offset && m.2 >= segment.size;
    if state.read_marks.iter().any(|mark| at_end(&mark)) && segment.sealed {
        return match state.segments.after(segment.base_offset) {
            // It may be in memory alone.
            Some(next) => plan(state, &ReadRequest { offset: next.base_offset, ..*request }, hint, prefer),
            None => Ok(ReadDecision::Empty),
        };
    }
    let base = segment.base_offset;
    let need_index = || ReadDecision::NeedIndex { segment_base: base };
    if segment.index_from > 0 {
        return Ok(need_index());
    }
    let hint = hint.filter(|h| h.segment_base == base);
    let relative = (offset.max(base) - base).min(i64::from(u32::MAX));
    let floor = segment.index.offsets.floor_by_offset(relative);
    let known = hint.and_then(|h| h.batches.first()).filter(|b| b.next_offset > offset);
    let start = if let Some(batch) = known {
        batch.position
    } else if let Some(mark) = state.read_marks.iter().find(|m| m.0 == offset && m.1 == base) {
        mark.2
    } else if let Some(entry) = floor.filter(|e| i64::from(e.relative_offset) == relative) {
        entry.position
    } else {
        return Ok(ReadDecision::NeedScan { segment_base: base, from: floor.map_or(0, |e| e.position) });
    };
    let limit = start.saturating_add(request.max_bytes);
    let found =
        |to: u32, next_offset: Offset| ReadDecision::Segment { range: SegmentRange { segment_base: base, from: start, to }, next_offset };
    if limit >= segment.size && upper >= segment.next_offset {
        return Ok(found(segment.size, segment.next_offset));
    }
    // Every entry is the start of a batch: what lies before it is whole batches, and ends at its offset.
    let by_position = segment.index.offsets.floor_by_position(Position::from(limit));
    let by_offset = segment.index.offsets.floor_by_offset((upper - base).max(0));
    if let (Some(a), Some(b)) = (by_position, by_offset) {
        let entry = if a.position <= b.position { a } else { b };
        if entry.position > start {
            return Ok(found(entry.position, base + i64::from(entry.relative_offset)));
        }
    }
    let Some(hint) = hint.filter(|h| h.batches.first().is_some_and(|b| b.position == start)) else {
        return Ok(ReadDecision::NeedScan { segment_base: base, from: start });
    };
    let mut best = None;
    for batch in &hint.batches {
        let fits = batch.end <= limit || (best.is_none() && request.at_least_one);
        if !fits || batch.next_offset > upper {
            break;
        }
        best = Some(found(batch.end, batch.next_offset));
    }
    Ok(best.unwrap_or(ReadDecision::Empty))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::table::CheckpointEntry;
    use crate::log::state::tests::{state_with, tail_batch};
    use crate::segment::Segment;
    use crate::segment::set::SegmentSet;

    const ALL: ReadRequest = ReadRequest { offset: Offset::new(0), max_bytes: u32::MAX, upper: Offset::MAX, at_least_one: true };

    /// Ten batches of five records and 1000 bytes in segment 0 (indexed every second), then five in segment 50 that are in memory.
    fn state() -> LogState {
        let mut sealed = Segment::new(Offset::new(0));
        for i in 0..10 {
            sealed.add_batch(1000, Offset::new((i + 1) * 5), Offset::new(i * 5), 0, 2000, 0);
        }
        sealed.sealed = true;
        (sealed.written, sealed.flushed) = (10_000, 10_000);
        let mut state = state_with(SegmentSet::new(sealed), CheckpointEntry::empty(Offset::new(0)));
        state.segments.roll();
        for i in 0..5 {
            let offset = 50 + i * 5;
            tail_batch(&mut state, 50, i as u32 * 1000, 1000, offset, offset + 5);
        }
        state
    }

    fn range(decision: ReadDecision) -> (i64, u32, u32, i64) {
        match decision {
            ReadDecision::Segment { range: r, next_offset } => (r.segment_base.get(), r.from, r.to, next_offset.get()),
            ReadDecision::Memory { ranges, next_offset } => (ranges[0].segment_base.get(), ranges[0].from, ranges[0].to, next_offset.get()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn bounds() {
        let s = state();
        assert!(matches!(
            plan(&s, &ReadRequest { offset: Offset::new(76), ..ALL }, None, Prefer::Memory),
            Err(ReadError::OffsetOutOfRange { log_end, .. }) if log_end == Offset::new(75)
        ));
        assert_eq!(plan(&s, &ReadRequest { offset: Offset::new(75), ..ALL }, None, Prefer::Memory).unwrap(), ReadDecision::Empty);
        assert_eq!(
            plan(&s, &ReadRequest { offset: Offset::new(60), upper: Offset::new(60), ..ALL }, None, Prefer::Memory).unwrap(),
            ReadDecision::Empty
        );
    }

    #[test]
    fn memory_answers_whole_batches() {
        let s = state();
        assert_eq!(range(plan(&s, &ReadRequest { offset: Offset::new(52), ..ALL }, None, Prefer::Memory).unwrap()), (50, 0, 5000, 75));
        assert_eq!(
            range(plan(&s, &ReadRequest { offset: Offset::new(55), max_bytes: 2999, ..ALL }, None, Prefer::Memory).unwrap()),
            (50, 1000, 3000, 65)
        );
        assert_eq!(
            range(plan(&s, &ReadRequest { offset: Offset::new(55), max_bytes: 10, ..ALL }, None, Prefer::Memory).unwrap()),
            (50, 1000, 2000, 60)
        );
        assert_eq!(
            range(plan(&s, &ReadRequest { offset: Offset::new(55), upper: Offset::new(69), ..ALL }, None, Prefer::Memory).unwrap()),
            (50, 1000, 3000, 65)
        );
        let strict = ReadRequest { offset: Offset::new(55), max_bytes: 10, at_least_one: false, ..ALL };
        assert_eq!(plan(&s, &strict, None, Prefer::Memory).unwrap(), ReadDecision::Empty);
    }

    #[test]
    fn the_index_gives_boundaries_without_reading() {
        let s = state();
        assert_eq!(range(plan(&s, &ALL, None, Prefer::Memory).unwrap()), (0, 0, 10_000, 50));
        assert_eq!(range(plan(&s, &ReadRequest { max_bytes: 5000, ..ALL }, None, Prefer::Memory).unwrap()), (0, 0, 4000, 20));
        assert_eq!(
            range(plan(&s, &ReadRequest { offset: Offset::new(10), upper: Offset::new(35), ..ALL }, None, Prefer::Memory).unwrap()),
            (0, 2000, 6000, 30)
        );
    }

    #[test]
    fn between_two_entries_a_scan_is_asked_for() {
        let mut s = state();
        let odd = ReadRequest { offset: Offset::new(17), max_bytes: 1500, ..ALL };
        assert_eq!(plan(&s, &odd, None, Prefer::Memory).unwrap(), ReadDecision::NeedScan { segment_base: Offset::new(0), from: 2000 });
        let batches = (3..6)
            .map(|i| KnownBatch { position: i * 1000, end: (i + 1) * 1000, next_offset: Offset::new(i64::from(i + 1) * 5) })
            .collect();
        let hint = ScanHint { segment_base: Offset::new(0), batches };
        assert_eq!(range(plan(&s, &odd, Some(&hint), Prefer::Memory).unwrap()), (0, 3000, 4000, 20));
        assert_eq!(range(plan(&s, &ReadRequest { max_bytes: 1, ..odd }, Some(&hint), Prefer::Memory).unwrap()), (0, 3000, 4000, 20));
        assert_eq!(
            plan(&s, &ReadRequest { max_bytes: 1, at_least_one: false, ..odd }, Some(&hint), Prefer::Memory).unwrap(),
            ReadDecision::Empty
        );
        s.note_read_end(Offset::new(15), Offset::ZERO, 3000);
        assert_eq!(
            range(plan(&s, &ReadRequest { offset: Offset::new(15), max_bytes: 5000, ..ALL }, None, Prefer::Memory).unwrap()),
            (0, 3000, 8000, 40)
        );
    }

    #[test]
    fn behind_the_last_batch_of_a_compacted_segment_comes_the_next_segment() {
        let mut s = state();
        // The last batches of segment 0 are gone.
        s.segments.get_mut(Offset::new(0)).unwrap().size = 8000;
        s.note_read_end(Offset::new(40), Offset::ZERO, 8000);
        assert_eq!(range(plan(&s, &ReadRequest { offset: Offset::new(40), ..ALL }, None, Prefer::Memory).unwrap()), (50, 0, 5000, 75));
        assert_eq!(range(plan(&s, &ReadRequest { offset: Offset::new(47), ..ALL }, None, Prefer::Memory).unwrap()), (50, 0, 5000, 75));
        // Which may not have a file yet.
        assert!(matches!(
            plan(&s, &ReadRequest { offset: Offset::new(40), ..ALL }, None, Prefer::File).unwrap(),
            ReadDecision::Memory { .. }
        ));
    }

    #[test]
    fn an_unloaded_index_is_asked_for() {
        let mut s = state();
        s.segments.get_mut(Offset::new(0)).unwrap().unload_index();
        assert_eq!(plan(&s, &ALL, None, Prefer::Memory).unwrap(), ReadDecision::NeedIndex { segment_base: Offset::new(0) });
    }
}
