//! Reads old records past the page cache for a consumer that is alone with them, and reads and checks ahead of it.
//!
//! Filling the page cache costs more CPU time than the copy that `sendfile` saves. Whatever is not plainly worth it, and whatever goes
//! wrong, is left to the way through the page cache, which also reports damage.

use std::ops::Range;
use std::os::fd::AsFd;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::Offset;
use futures_util::FutureExt;

use super::pieces::{KEPT, Piece, Source};
use super::read_plan::SegmentRange;
use crate::io::{Disk, DiskFile, page_cache};
use crate::limits::READ_AHEAD_BYTES;
use crate::log::shard_logs::ShardLogs;
use crate::log::write::segment_writer::segment_file;
use crate::log::{LogInner, ReadSpan};
use crate::segment::sums::SUM_BLOCK_BYTES;

/// Whole blocks are read and checked, which wastes too much on a shorter range, unless its reader goes on.
const RANGE_BYTES_MIN: u32 = 4 * SUM_BLOCK_BYTES;
/// The most that one job of a check thread reads.
const PIECE_BYTES_MAX: u32 = 32 * SUM_BLOCK_BYTES;
/// A consumer counts as reading for so long after its last read.
const READING: Duration = Duration::from_secs(1);

/// Where and when the last read past the page cache ended.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct Front {
    end: (Offset, u32),
    at: Duration,
}

impl Front {
    /// Whether a read of this range follows another consumer. More may follow, so it fills the page cache for them.
    fn is_followed_by(self, range: SegmentRange, now: Duration) -> bool {
        (range.segment_base, range.from) < self.end && now < self.at + READING
    }

    /// Whether the reader of this range comes so seldom that what is read ahead for it is dropped before.
    fn is_left_waiting_by(self, range: SegmentRange, now: Duration) -> bool {
        range.segment_base == self.end.0 && range.from >= self.end.1 && now >= self.at + KEPT
    }
}

/// The checked bytes of a range; `None` if they have to come through the page cache. The log may have changed then.
pub(in crate::log) async fn read<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, range: SegmentRange) -> Option<Vec<ReadSpan>> {
    let SegmentRange { segment_base: base, from, to } = range;
    let source = source_of(log, base)?;
    let is_same = || source_of(log, base) == Some(source);
    let mark = log.state.borrow().segments.get(base).map(|s| s.send_mark(store.disk.alignment() as u32)).filter(|mark| to <= *mark)?;
    let is_slow = log.front.get().is_some_and(|front| front.is_left_waiting_by(range, store.disk.now()));
    let goes_on = !is_slow && log.state.borrow().read_marks.iter().any(|m| (m.1, m.2) == (base, from));
    if store.pieces.find(source, from).is_none() {
        let is_short = (if goes_on || from == 0 { mark } else { to }) - from < RANGE_BYTES_MIN;
        let follows = log.front.get().is_some_and(|front| front.is_followed_by(range, store.disk.now()));
        // Each change between the two ways reads a block twice. So small steps begin here only with room to go on, and never come back.
        let is_small_step = to - from < RANGE_BYTES_MIN;
        if is_short || follows || (is_small_step && !store.pieces.may_read_ahead()) || !store.pieces.has_room((to - from) as usize) {
            return None;
        }
        let cached = store.segment(log, base).send_file().await.ok()??;
        if page_cache::has_pages(cached.as_fd(), u64::from(from), u64::from(if is_small_step { from + 1 } else { to })) {
            return None;
        }
    }
    store.segment(log, base).load_sums().await.ok().filter(|()| is_same())?;
    let file = segment_file(store, log, base).await.ok().filter(|_| is_same())?;
    let piece_at = |at: u32, end: u32| store.pieces.find(source, at).or_else(|| begin(store, log, &file, source, at..end));
    let (mut needed, mut at) = (Vec::new(), from);
    while at < to {
        let Some(piece) = piece_at(at, to) else {
            store.pieces.forget(log.tp);
            return None;
        };
        at = piece.range.end;
        needed.push(piece);
    }
    // The next fetch will most likely be as large as this one.
    let step = (to - from).clamp(RANGE_BYTES_MIN, READ_AHEAD_BYTES as u32);
    while goes_on && at < to.saturating_add(step + SUM_BLOCK_BYTES).min(mark) && store.pieces.may_read_ahead() {
        let Some(piece) = piece_at(at, at.saturating_add(step).min(mark)) else { break };
        at = piece.range.end;
    }
    let mut spans = Vec::with_capacity(needed.len());
    for Piece { range: Range { start, end }, checked, .. } in needed {
        let Some(memory) = checked.await.filter(|_| is_same()) else {
            store.pieces.forget(log.tp);
            return None;
        };
        let sent: usize = spans.iter().map(ReadSpan::len).sum();
        spans.push(ReadSpan::Memory(memory.slice(from as usize + sent - start as usize..(to.min(end) - start) as usize)));
    }
    store.pieces.pass(log.tp, (base, to));
    store.pieces.keep(source, store.disk.now());
    store.damage.checked_bytes.update(|before| before + u64::from(to - from));
    log.front.set(Some(Front { end: (base, to), at: store.disk.now() }));
    Some(spans)
}

fn source_of<D: Disk>(log: &LogInner<D>, base: Offset) -> Option<Source> {
    let state = log.state.borrow();
    let generation = state.segments.get(base).filter(|_| !state.deleted)?.generation;
    Some(Source { tp: log.tp, base, generation, swaps: log.swaps.get() })
}

/// Starts to read and check the first blocks of a range.
fn begin<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, file: &D::File, source: Source, wanted: Range<u32>) -> Option<Piece> {
    let start = wanted.start - wanted.start % SUM_BLOCK_BYTES;
    let blocks = start / SUM_BLOCK_BYTES..wanted.end.min(start.saturating_add(PIECE_BYTES_MAX)).div_ceil(SUM_BLOCK_BYTES);
    let (expected, end) = store.segment(log, source.base).expected_sums(blocks).filter(|(_, end)| *end > wanted.start)?;
    let (memory, file) = (store.pieces.buffer((end - start) as usize)?, file.clone());
    let checked = async move {
        let (memory, found) = file.read_summed(u64::from(start)..u64::from(end), SUM_BLOCK_BYTES, memory).await.ok()?;
        found.into_iter().eq(expected.into_iter().map(|(_, sum)| sum)).then(|| Rc::new(memory))
    };
    let piece = Piece { source, range: start..end, used: store.disk.now(), checked: checked.boxed_local().shared() };
    // The first poll hands it to a thread, which then wakes nobody unless a reader waits.
    piece.checked.clone().now_or_never();
    store.pieces.add(piece.clone());
    Some(piece)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_read_behind_a_consumer_that_is_still_reading_follows_it() {
        let front = Front { end: (Offset::new(50), 1000), at: Duration::from_secs(7) };
        let follows = |base, from, ms| {
            front.is_followed_by(SegmentRange { segment_base: Offset::new(base), from, to: 9000 }, front.at + Duration::from_millis(ms))
        };
        assert_eq!([follows(50, 999, 0), follows(0, 5000, 999)], [true; 2]);
        assert_eq!([follows(50, 1000, 0), follows(90, 0, 0), follows(50, 0, 1000)], [false; 3]);
    }

    #[test]
    fn a_reader_is_slow_if_it_goes_on_after_its_pieces_are_dropped() {
        let front = Front { end: (Offset::new(50), 1000), at: Duration::from_secs(7) };
        let is_slow = |base, from, after| {
            front.is_left_waiting_by(SegmentRange { segment_base: Offset::new(base), from, to: 9000 }, front.at + after)
        };
        assert_eq!([is_slow(50, 1000, KEPT), is_slow(50, 5000, 9 * KEPT)], [true; 2]);
        assert_eq!([is_slow(50, 1000, KEPT / 2), is_slow(50, 0, KEPT), is_slow(90, 1000, KEPT)], [false; 3]);
    }
}
