//! `LogState`: the state of one log in memory, and the relations between its parts.
//!
//! `log start <= durable end <= acknowledged end <= log end`, `recovery point <= log end`: [`LogState::check`] asserts them. No I/O and no
//! waiting: never hold a borrow across an await.

use std::collections::VecDeque;

use bytes::Bytes;
use coreline_wire::ids::Offset;

use super::cut::Cuts;
use super::saved::{CheckpointEntry, RecoveryPoint};
use super::tail::{Tail, TailBatch};
use super::write::ack_progress::AckProgress;
use super::write::bulk::loose::Loose;
use crate::journal::Ticket;
use crate::log::leader_epoch::LeaderEpochs;
use crate::log::producer_state::ProducerTable;
use crate::segment::Segment;
use crate::segment::set::SegmentSet;
use crate::segment::sums::{SavedSums, SumMarks};

/// The bytes of a segment's last block that is partly filled and on the disk.
#[derive(Clone, Debug)]
pub struct BlockHead {
    /// Segment it belongs to.
    pub segment_base: Offset,
    /// Aligned position of the block.
    pub start: u32,
    /// Its bytes up to the end of the last batch in it; never empty.
    pub bytes: Bytes,
}

impl BlockHead {
    /// Position after its bytes.
    pub fn end(&self) -> u32 {
        self.start + self.bytes.len() as u32
    }
}

/// State of one log.
#[derive(Debug)]
pub struct LogState {
    /// Segments, the last one active.
    pub segments: SegmentSet,
    /// Batches in memory.
    pub tail: Tail,
    /// Partly filled last block as written; what the next write of that block and its image in the journal need.
    pub written_head: Option<BlockHead>,
    /// Partly filled last block as flushed; what readers need of it when the tail was evicted.
    pub flushed_head: Option<BlockHead>,
    /// The partly filled last block is on the disk and was not read since the log was opened: no append and no read of it before that.
    pub head_missing: bool,
    /// The next append must put the image of `written_head` into the journal first.
    pub image_needed: bool,
    /// Producers.
    pub producers: ProducerTable,
    /// The producers are on the disk and were not read since the log was opened: no append before that.
    pub producers_missing: bool,
    /// Producers changed since they were last captured for a checkpoint.
    pub producers_changed: bool,
    /// Bytes of the amendments to their file so far; `None` if more than appends may have changed them since that file.
    pub producers_amended: Option<usize>,
    /// The saved producers name a file that is lost: they have to be rebuilt from the log.
    pub producers_spoiled: bool,
    /// The saved producers list no aborted transaction whose marker lies below this offset, so compaction may remove such markers.
    pub saved_void_below: Offset,
    /// There may be files of aborted transactions that the producers do not name.
    pub has_stale_aborted: bool,
    /// Leader epochs.
    pub epochs: LeaderEpochs,
    /// First offset a client may read.
    pub log_start: Offset,
    /// Offset after the last durable batch.
    pub durable_end: Offset,
    /// The acknowledged end and what it waits for.
    pub ack_progress: AckProgress,
    /// The high watermark that the broker has set last.
    pub high_watermark: Offset,
    /// See [`Log::lone_end`](crate::Log::lone_end).
    pub lone_end: Offset,
    /// Ticket of the newest batch.
    pub last_ticket: Ticket,
    /// Batches without a journal entry.
    pub(crate) loose: Loose,
    /// What the checkpoint on the disk says.
    pub saved: CheckpointEntry,
    /// Ends of recent reads as (offset, segment, position): a sequential reader needs no index lookup.
    pub read_marks: VecDeque<(Offset, Offset, u32)>,
    /// Compaction has processed every record below this offset; `None` until it is loaded.
    pub cleaned_to: Option<Offset>,
    /// Its truncations and resets.
    pub cuts: Cuts,
    /// Deleted or shut down: refuses appends.
    pub closed: bool,
    /// Deleted: its memory is released and its files are being removed.
    pub deleted: bool,
}

impl LogState {
    /// State of a log whose segments are all on the disk, as `saved` says (epochs and producers are filled in by `load.rs`).
    pub fn new(segments: SegmentSet, saved: CheckpointEntry) -> LogState {
        LogState {
            tail: Tail::default(),
            written_head: None,
            flushed_head: None,
            head_missing: false,
            image_needed: false,
            producers: ProducerTable::default(),
            producers_missing: false,
            producers_changed: false,
            producers_amended: None,
            producers_spoiled: false,
            saved_void_below: Offset::ZERO,
            has_stale_aborted: false,
            epochs: saved.epochs.clone(),
            log_start: saved.log_start,
            durable_end: segments.active().next_offset,
            ack_progress: AckProgress::new(segments.active().next_offset),
            high_watermark: saved.high_watermark,
            lone_end: saved.lone_end,
            last_ticket: Ticket(0),
            loose: Loose::default(),
            read_marks: VecDeque::new(),
            cleaned_to: None,
            cuts: Cuts::default(),
            closed: false,
            deleted: false,
            segments,
            saved,
        }
    }

    /// True if the log was deleted or no longer has this segment.
    pub(crate) fn is_without(&self, base: Offset) -> bool {
        self.deleted || self.segments.get(base).is_none()
    }

    /// Offset after the last batch.
    #[inline]
    pub fn log_end(&self) -> Offset {
        self.segments.active().next_offset
    }

    /// First batch in memory that the saved checkpoint does not cover. Its journal frame and all later ones are still needed.
    pub(crate) fn first_live(&self) -> Option<&TailBatch> {
        let point = &self.saved.point;
        self.tail.batches_from_position(point.segment_base, point.position).next().map(|(_, batch)| batch)
    }

    /// The oldest journal frame that is still needed. A batch's anchor may be older than the entries of the batches before it.
    pub(crate) fn first_live_frame(&self) -> Option<Ticket> {
        if !self.loose.was_anchored() {
            return self.first_live().map(|batch| batch.ticket_first);
        }
        let point = &self.saved.point;
        let in_memory = self.tail.batches_from_position(point.segment_base, point.position).map(|(_, batch)| batch.ticket_first);
        in_memory.chain(self.loose.settling.first_live_frame()).min()
    }

    /// True when the saved checkpoint does not cover everything.
    pub fn is_dirty(&self) -> bool {
        let point = &self.saved.point;
        let has_grown = point.offset != self.log_end() || point.segment_base != self.segments.active().base_offset;
        has_grown || self.saved.log_start != self.log_start || self.saved.has_unfinished_cut()
    }

    /// Starts a new active segment, unless the current one is empty.
    pub(crate) fn roll_active(&mut self) {
        if self.segments.active().size > 0 {
            self.segments.roll();
            // The next append begins a block of its own.
            self.image_needed = false;
            self.head_missing = false;
        }
    }

    /// Below this offset no transaction is open and no record can be lost: compaction may process it. Too high while the producers are
    /// missing.
    pub fn last_stable_offset(&self) -> Offset {
        self.stable_below(self.high_watermark.min(self.durable_end))
    }

    /// The last stable offset with this high watermark.
    #[inline]
    pub(crate) fn stable_below(&self, high_watermark: Offset) -> Offset {
        let Some(first) = self.producers.transactions().and_then(|all| all.first_unstable()) else { return high_watermark };
        let first = if planted!(StableOffsetOneTooHigh) { first.next() } else { first };
        first.max(self.log_start).min(high_watermark)
    }

    /// Takes the producers that were saved, or with `rebuilt` found in the log.
    pub(crate) fn set_producers(&mut self, mut table: ProducerTable, rebuilt: bool) {
        table.settle(self.high_watermark);
        self.saved_void_below = table.transactions().map_or(Offset::ZERO, |all| all.aborted.void_below());
        self.has_stale_aborted |= rebuilt;
        self.producers_amended = None;
        (self.producers, self.producers_missing, self.producers_spoiled) = (table, false, false);
    }

    /// Forgets the aborted transactions whose markers lie below `offset`, because their records are gone. Saved with the next append.
    pub(crate) fn forget_aborted_below(&mut self, offset: Offset) {
        self.has_stale_aborted |= self.producers.transactions_mut().is_some_and(|all| all.aborted.forget_below(offset));
    }

    /// The recovery point that the flushed bytes allow: the end of the last batch that lies wholly in them. It does not leave a sealed
    /// segment before that was cut to its exact size, because from then on the file's size is all that says where its batches end.
    pub(crate) fn flushed_point(&self) -> RecoveryPoint {
        self.point_if(|segment| segment.flushed, |segment| segment.trimmed)
    }

    /// The same, and the checksums before it, for the time after a sync that begins now. That sync finishes the segments in `trimmed`.
    pub(crate) fn point_after_sync(&self, trimmed: &[Offset]) -> (RecoveryPoint, SavedSums) {
        let point = self.point_if(|segment| segment.written, |segment| segment.trimmed || trimmed.contains(&segment.base_offset));
        let marks = |segment: &Segment| if segment.flushed < segment.written { segment.sums.marks() } else { segment.sum_marks };
        (point, self.sums_with(&point, marks))
    }

    fn point_if(&self, flushed: impl Fn(&Segment) -> u32, is_trimmed: impl Fn(&Segment) -> bool) -> RecoveryPoint {
        let at_end = |s: &Segment| RecoveryPoint { segment_base: s.base_offset, position: s.size, offset: s.next_offset };
        let is_unfinished = |s: &&Segment| flushed(s) < s.size || (s.sealed && !is_trimmed(s) && !planted!(PointLeavesUntrimmed));
        let Some(segment) = self.segments.iter().find(is_unfinished) else {
            return at_end(self.segments.active());
        };
        if flushed(segment) == segment.size {
            return at_end(segment);
        }
        match self.tail.batches_from_position(segment.base_offset, flushed(segment)).next() {
            Some((segment_base, batch)) if planted!(RecoveryPointOffByOne) => {
                RecoveryPoint { segment_base, position: batch.end, offset: batch.next_offset }
            }
            Some((segment_base, batch)) => RecoveryPoint { segment_base, position: batch.position, offset: batch.base_offset },
            // Unflushed bytes are always in memory; if that were broken, staying at the old point is safe.
            None => self.saved.point,
        }
    }

    /// Checksums of the bytes before a recovery point, for the checkpoint.
    pub(crate) fn saved_sums(&self, point: &RecoveryPoint) -> SavedSums {
        self.sums_with(point, |segment| segment.sum_marks)
    }

    fn sums_with(&self, point: &RecoveryPoint, marks: impl Fn(&Segment) -> SumMarks) -> SavedSums {
        let found = self.segments.get(point.segment_base).map(|s| s.sums.to_saved(point.position, marks(s).sum_at(point.position)));
        let found = found.unwrap_or_default();
        if found.prefix.is_none() && self.saved.point == *point { self.saved.sums.clone() } else { found }
    }

    /// Drops the oldest chunk if it has this id and is flushed; returns its capacity in bytes.
    pub(crate) fn evict_front(&mut self, id: u64) -> Option<usize> {
        let capacity = self.tail.front().filter(|c| c.id == id && self.is_evictable(c))?.capacity();
        self.tail.pop_front();
        Some(capacity)
    }

    /// Whether the log can do without this chunk of its tail.
    pub(super) fn is_evictable(&self, chunk: &super::tail::TailChunk) -> bool {
        let end = chunk.end();
        self.segments.get(chunk.segment_base).is_none_or(|segment| {
            let whole = segment.sealed && segment.flushed == segment.size;
            // The rest of a partly filled block is then served from `flushed_head`; without one, `flushed` is a block boundary.
            let head = self.flushed_head.as_ref().filter(|h| h.segment_base == segment.base_offset);
            end <= segment.flushed && (whole || head.is_none_or(|h| end <= h.end()))
        })
    }

    /// Drops all chunks of segments up to this one and returns their ids.
    pub(crate) fn drop_chunks_up_to(&mut self, segment_base: Offset) -> Vec<u64> {
        let mut ids = Vec::new();
        while let Some(front) = self.tail.front().filter(|front| front.segment_base <= segment_base) {
            ids.push(front.id);
            self.tail.pop_front();
        }
        ids
    }

    /// The bytes of a segment's range that are in memory; everything above `mark`, the segment's send mark, is.
    pub(crate) fn memory_slices(&self, segment_base: Offset, from: u32, to: u32, mark: u32) -> Vec<Bytes> {
        let mut slices = Vec::new();
        let mut from = from.max(mark);
        let held_from = match self.tail.first_position() {
            Some((base, position)) if base == segment_base => position,
            Some((base, _)) if base < segment_base => 0,
            _ => u32::MAX,
        };
        if from < to && from < held_from {
            // What was evicted above the mark lies in the partly filled block.
            if let Some(head) = self.flushed_head.as_ref().filter(|h| h.segment_base == segment_base && h.start <= from && from < h.end()) {
                let end = to.min(head.end()).min(held_from);
                slices.push(head.bytes.slice((from - head.start) as usize..(end - head.start) as usize));
                from = end;
            }
        }
        if from < to {
            slices.extend(self.tail.slices(segment_base, from, to));
        }
        slices
    }

    /// Moves the acknowledged end as far as the marks allow; returns it if it has moved.
    #[inline]
    pub(crate) fn advance_ack_end(&mut self) -> Option<Offset> {
        let (durable_end, log_end) = (self.durable_end, self.log_end());
        self.ack_progress.advance(durable_end, log_end)
    }

    /// Remembers where a read ended.
    pub(crate) fn note_read_end(&mut self, offset: Offset, segment_base: Offset, position: u32) {
        if self.read_marks.iter().any(|m| m.0 == offset) {
            return;
        }
        if self.read_marks.len() == READ_MARKS_MAX {
            self.read_marks.pop_front();
        }
        self.read_marks.push_back((offset, segment_base, position));
    }

    /// Asserts what always holds between the parts of the state, with the values that break it. A few comparisons of integers: called in
    /// release builds too, wherever something other than a batch changes the state.
    pub fn check(&self) {
        let (ack_end, log_end) = (self.ack_progress.ack_end(), self.log_end());
        assert!(self.log_start <= self.durable_end, "log start {} is above the durable end {}", self.log_start, self.durable_end);
        assert!(self.durable_end <= ack_end, "durable end {} is above the acknowledged end {ack_end}", self.durable_end);
        assert!(ack_end <= log_end, "acknowledged end {ack_end} is above the log end {log_end}");
        assert!(self.saved.point.offset <= log_end, "recovery point {} is above the log end {log_end}", self.saved.point.offset);
        assert!(self.saved.log_start <= self.log_start, "log start went back from {} to {}", self.saved.log_start, self.log_start);
    }

    /// The same for each batch, and what takes a look at every segment: in debug builds only.
    pub(crate) fn debug_check(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        self.check();
        for Segment { base_offset, flushed, written, size, .. } in self.segments.iter() {
            assert!(flushed <= written, "segment {base_offset}: {flushed} bytes are flushed, but only {written} are written");
            assert!(written <= size, "segment {base_offset}: {written} bytes are written, but it has only {size}");
        }
        let newest = self.epochs.entries().last().map_or(self.log_start, |epoch| epoch.start_offset);
        assert!(newest <= self.log_end(), "the newest leader epoch starts at {newest}, above the log end {}", self.log_end());
    }
}

/// Ends of reads remembered per log.
const READ_MARKS_MAX: usize = 8;

#[cfg(test)]
pub(crate) mod tests {
    use coreline_wire::ids::LeaderEpoch;

    use super::*;
    use crate::io::ChunkPool;

    /// A log with these segments and nothing in memory.
    pub(crate) fn state_with(segments: SegmentSet, saved: CheckpointEntry) -> LogState {
        let end = segments.active().next_offset;
        let mut state = LogState::new(segments, saved);
        state.durable_end = end;
        state.ack_progress = AckProgress::new(end);
        state
    }

    /// Appends a batch of `bytes` bytes to the tail and the active segment.
    pub(crate) fn tail_batch(state: &mut LogState, segment_base: i64, position: u32, bytes: u32, base_offset: i64, next_offset: i64) {
        let pool = ChunkPool::new(1 << 20);
        state.tail.reserve(&pool, base_offset as u64, Offset::new(segment_base), position, bytes as usize, 1 << 16).unwrap();
        let content = vec![base_offset as u8; bytes as usize];
        let ticket = Ticket(base_offset as u64 + 1);
        let (base_offset, next_offset) = (Offset::new(base_offset), Offset::new(next_offset));
        let batch =
            TailBatch { position, end: position + bytes, base_offset, next_offset, max_timestamp_ms: 0, ticket_first: ticket, ticket };
        state.tail.push(batch, (&content).into());
        state.segments.active_mut().add_batch(bytes, next_offset, base_offset, 0, 0, 0);
    }

    fn three_batches() -> LogState {
        let mut state = state_with(SegmentSet::new(Segment::new(Offset::new(0))), CheckpointEntry::empty(Offset::new(0)));
        for i in 0..3 {
            tail_batch(&mut state, 0, i * 3000, 3000, i64::from(i), i64::from(i) + 1);
        }
        state
    }

    #[test]
    fn the_recovery_point_is_the_last_batch_wholly_flushed() {
        let mut state = three_batches();
        for (flushed, position, offset) in [(0, 0, 0), (4096, 3000, 1), (8192, 6000, 2), (9000, 9000, 3)] {
            let segment = state.segments.active_mut();
            (segment.written, segment.flushed) = (flushed, flushed);
            assert_eq!(state.flushed_point(), RecoveryPoint { segment_base: Offset::new(0), position, offset: Offset::new(offset) });
        }
    }

    #[test]
    fn the_recovery_point_waits_for_a_sealed_segment_to_be_cut() {
        let mut state = three_batches();
        let segment = state.segments.active_mut();
        (segment.written, segment.flushed) = (9000, 9000);
        state.segments.roll();
        tail_batch(&mut state, 3, 0, 3000, 3, 4);
        assert_eq!(state.flushed_point(), RecoveryPoint { segment_base: Offset::new(0), position: 9000, offset: Offset::new(3) });
        state.segments.get_mut(Offset::ZERO).unwrap().trimmed = true;
        assert_eq!(state.flushed_point(), RecoveryPoint { segment_base: Offset::new(3), position: 0, offset: Offset::new(3) });
    }

    #[test]
    fn what_needs_the_journal_starts_behind_the_saved_point() {
        let mut state = three_batches();
        assert_eq!(state.first_live().unwrap().base_offset.get(), 0);
        state.saved.point = RecoveryPoint { segment_base: Offset::new(0), position: 6000, offset: Offset::new(2) };
        assert_eq!(state.first_live().unwrap().base_offset.get(), 2);
        assert!(state.is_dirty());
        state.saved.point = RecoveryPoint { segment_base: Offset::new(0), position: 9000, offset: Offset::new(3) };
        assert!(state.first_live().is_none() && !state.is_dirty());
    }

    #[test]
    fn chunks_leave_only_when_the_rest_can_be_served() {
        let mut state = three_batches();
        let first = state.tail.front().unwrap().id;
        assert_eq!(state.evict_front(first), None, "not flushed");
        let segment = state.segments.active_mut();
        (segment.written, segment.flushed) = (9000, 9000);
        state.flushed_head = Some(BlockHead { segment_base: Offset::new(0), start: 8192, bytes: Bytes::from(vec![2; 808]) });
        assert_eq!(state.evict_front(first + 1), None, "not the oldest");
        while let Some(front) = state.tail.front() {
            let id = front.id;
            assert!(state.evict_front(id).is_some());
        }
        let slices = state.memory_slices(Offset::ZERO, 8192, 9000, 8192);
        assert_eq!(slices.concat(), vec![2; 808]);
    }

    /// A log from offset 0 to 3, of which two records are durable and acknowledged, with one relation broken by `change`.
    fn check_after(change: impl FnOnce(&mut LogState)) {
        let mut state = three_batches();
        (state.durable_end, state.ack_progress) = (Offset::new(2), AckProgress::new(Offset::new(2)));
        state.debug_check();
        change(&mut state);
        state.debug_check();
    }

    #[test]
    #[should_panic(expected = "log start 3 is above the durable end 2")]
    fn a_log_does_not_start_above_its_durable_end() {
        check_after(|state| state.log_start = Offset::new(3));
    }

    #[test]
    #[should_panic(expected = "durable end 3 is above the acknowledged end 2")]
    fn what_is_durable_is_acknowledged() {
        check_after(|state| state.durable_end = Offset::new(3));
    }

    #[test]
    #[should_panic(expected = "acknowledged end 4 is above the log end 3")]
    fn nothing_is_acknowledged_that_was_not_appended() {
        check_after(|state| state.ack_progress = AckProgress::new(Offset::new(4)));
    }

    #[test]
    #[should_panic(expected = "recovery point 4 is above the log end 3")]
    fn recovery_does_not_start_above_the_log_end() {
        check_after(|state| state.saved.point.offset = Offset::new(4));
    }

    #[test]
    #[should_panic(expected = "log start went back from 1 to 0")]
    fn the_log_start_does_not_go_back() {
        check_after(|state| state.saved.log_start = Offset::new(1));
    }

    #[test]
    #[should_panic(expected = "segment 0: 4096 bytes are flushed, but only 0 are written")]
    fn only_written_bytes_are_flushed() {
        check_after(|state| state.segments.active_mut().flushed = 4096);
    }

    #[test]
    #[should_panic(expected = "segment 0: 9001 bytes are written, but it has only 9000")]
    fn only_bytes_of_batches_are_written() {
        check_after(|state| state.segments.active_mut().written = 9001);
    }

    #[test]
    #[should_panic(expected = "the newest leader epoch starts at 4, above the log end 3")]
    fn a_leader_epoch_does_not_start_above_the_log_end() {
        check_after(|state| state.epochs.observe(LeaderEpoch::new(1), Offset::new(4)));
    }
}
