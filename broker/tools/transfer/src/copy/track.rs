//! `Track`: how far one partition is copied, and what is to be done with the source's next answer. No I/O.

use std::ops::Range;

use coreline_client::batches::Chunk;
use coreline_wire::ErrorCode;
use coreline_wire::ids::TopicPartition;
use coreline_wire::message::import::{LogState, Part};
use coreline_wire::record::{BatchHeader, Batches};

/// How long a partition comes last in each fetch, after its leader has not returned its records.
const COMES_LAST_MS: i64 = 60_000;
const TRUNCATED: &str = "the source has truncated its log";

/// See the module documentation. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(crate) struct Track {
    pub(crate) address: TopicPartition,
    /// The source's leader, -1 for none.
    pub(crate) leader: i32,
    pub(crate) leader_epoch: i32,
    /// The target's log; `None` until the target is asked, and after a failed append.
    pub(crate) copy: Option<LogState>,
    /// The source's leader epoch in which the copy is known to be a prefix of its log.
    pub(crate) checked_in: Option<i32>,
    /// Where an empty copy begins, or one that has skipped deleted records goes on.
    pub(crate) first_offset: i64,
    /// The copy has all that the source had at this time; 0 if this command has not seen that yet.
    pub(crate) caught_up_ms: i64,
    /// Counts the fetches whose gaps may have held a tombstone. A comparison settles them.
    pub(crate) doubts: u64,
    /// When it last got a part of the log that the source has compacted; 0 for never.
    pub(crate) gap_ms: i64,
    /// The topic's note tells of the doubts, so they outlast this command. Until then no gap is passed.
    pub(crate) is_doubt_noted: bool,
    /// The first offset of an open transaction whose marker the source may have removed. The copy cannot go on from here.
    pub(crate) lacks_marker_of: Option<i64>,
    /// When it last got batches. Those that have waited longest come first in a fetch. A time in the future puts it last.
    pub(crate) served_ms: i64,
    /// Records that the source deletes before they are copied are skipped, as a standby has to.
    pub(crate) skips_deleted: bool,
    /// When this command began to copy it.
    pub(crate) began_ms: i64,
    /// The log start that the source has told last.
    pub(crate) source_start: i64,
    /// The copy's log start does not follow the source's beyond this offset.
    pub(crate) keeps_from: Option<i64>,
    /// The target had no room for the last append.
    pub(crate) is_full: bool,
    /// When it last got a batch of a transaction; 0 for never.
    pub(crate) transaction_ms: i64,
    /// A high watermark that the copy has yet to reach, and when it was asked for. A busy partition is seldom at its very end.
    pub(crate) goal: Option<(i64, i64)>,
    /// The source no longer has its topic.
    pub(crate) is_gone: bool,
    /// Why the copy cannot go on.
    pub(crate) stopped: Option<String>,
}

/// What follows from a chunk.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Step {
    /// It has nothing new.
    Rest,
    Append(Part),
    /// The same once it is certain that no gap of the chunk held the marker of a transaction that is open in the copy.
    AppendIfMarkersStay(Part),
    /// Ask where the source's log starts and ends.
    Locate,
    /// Ask who leads.
    Reroute,
    Stop(String),
}

impl Track {
    /// Where to fetch; `None` while something else comes first.
    pub(crate) fn position(&self) -> Option<i64> {
        let copy = self.copy.filter(|_| self.stopped.is_none() && self.checked_in == Some(self.leader_epoch))?;
        Some(if copy.end == 0 || self.skips_deleted { self.first_offset.max(copy.end) } else { copy.end })
    }

    /// Takes the answer to a fetch that was sent at `asked_ms`.
    pub(crate) fn fetched(&mut self, chunk: &Chunk, asked_ms: i64, now_ms: i64) -> Step {
        let Some(copy) = self.copy.filter(|_| self.position() == Some(chunk.offset)) else { return Step::Rest };
        match chunk.error {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => return Step::Locate,
            ErrorCode::UnsupportedForMessageFormat => return Step::Stop(old_format(chunk.offset)),
            ErrorCode::OffsetNotAvailable => {
                // A fetch waits up to 10 s for its first partition. If that stayed this one, the others would hardly be copied.
                self.served_ms = now_ms + COMES_LAST_MS;
                return Step::Reroute;
            }
            code if code.is_retriable() && code != ErrorCode::CorruptMessage => return Step::Reroute,
            ErrorCode::TopicAuthorizationFailed | ErrorCode::UnknownServerError => return Step::Reroute,
            code => return Step::Stop(format!("the source answers {code} at offset {}", chunk.offset)),
        }
        // An empty answer without a high watermark tells nothing about the log.
        if chunk.batches.is_empty() && chunk.high_watermark < 0 {
            return Step::Rest;
        }
        if BatchHeader::parse(&chunk.batches).is_ok_and(|first| first.base_offset < copy.end) {
            return Step::Stop(truncated(copy.end));
        }
        self.source_start = chunk.log_start.max(0);
        let log_start = self.keeps_from.filter(|_| copy.end > 0).map_or(self.source_start, |kept| kept.min(self.source_start));
        // What frees space must not wait behind what needs space.
        if self.is_full && log_start.min(copy.end) > copy.start {
            return Step::Append(Part { partition: self.address, expected_end: Some(copy.end), log_start, ..Part::default() });
        }
        if chunk.next_offset == copy.end && log_start <= copy.start {
            self.reached(copy.end, chunk, asked_ms);
            return Step::Rest;
        }
        // The first batch may begin before the log start, so nothing is filled in ahead of it.
        if chunk.batches.is_empty() && chunk.next_offset < chunk.high_watermark {
            return Step::Rest;
        }
        let has_gaps = has_gaps(chunk);
        self.gap_ms = if has_gaps { now_ms } else { self.gap_ms };
        // Nothing that was removed ahead of the first fetch can concern a record of the copy.
        let passes_gap = copy.end > 0 && has_gaps;
        self.doubts += u64::from(passes_gap);
        if passes_gap && !self.is_doubt_noted {
            return Step::Rest;
        }
        self.served_ms = now_ms;
        if Batches::new(chunk.batches.clone()).flatten().any(|(header, _)| header.attributes.is_transactional()) {
            self.transaction_ms = now_ms;
        }
        let part = Part {
            partition: self.address,
            expected_end: Some(copy.end),
            batches: chunk.batches.clone(),
            fill_to: chunk.next_offset,
            log_start,
            ..Part::default()
        };
        if passes_gap && copy.last_stable < copy.end { Step::AppendIfMarkersStay(part) } else { Step::Append(part) }
    }

    /// Whether the copy waits for its doubts to be noted.
    pub(crate) fn is_held_back(&self) -> bool {
        self.doubts > 0 && !self.is_doubt_noted
    }

    /// Takes the target's answer to the append of a chunk that was fetched in `leader_epoch`.
    pub(crate) fn appended(&mut self, state: LogState, chunk: &Chunk, leader_epoch: i32, asked_ms: i64) {
        (self.copy, self.checked_in) = (Some(state), state.is_applied.then_some(leader_epoch));
        if state.is_applied {
            self.is_full = false;
            self.reached(state.end, chunk, asked_ms);
        }
    }

    fn reached(&mut self, end: i64, chunk: &Chunk, asked_ms: i64) {
        let newest = Some((chunk.high_watermark, asked_ms)).filter(|(goal, _)| *goal >= 0);
        for (_, ms) in [self.goal, newest].into_iter().flatten().filter(|(goal, _)| *goal <= end) {
            self.caught_up_ms = self.caught_up_ms.max(ms);
        }
        self.goal = [self.goal, newest].into_iter().flatten().find(|(goal, _)| *goal > end);
    }

    /// Whether it is stopped, or has neither caught up nor got a batch since this time.
    pub(crate) fn stands_still_since(&self, since_ms: i64, now_ms: i64) -> bool {
        let is_moving = (since_ms..=now_ms).contains(&self.served_ms) && self.copy.is_some();
        self.stopped.is_some() || self.caught_up_ms < since_ms && !is_moving
    }

    /// Whether it is stopped because it has records that the source lacks.
    pub(crate) fn is_ahead(&self) -> bool {
        self.stopped.as_ref().is_some_and(|why| why.starts_with(TRUNCATED))
    }

    /// Takes the bounds of the source's log, after it found `offset` out of range.
    pub(crate) fn located(&mut self, offset: i64, start: i64, end: i64) {
        match self.copy.filter(|_| self.position() == Some(offset)) {
            Some(LogState { end: 0, .. }) => self.first_offset = start,
            Some(copy) if self.skips_deleted && offset < start && copy.last_stable == copy.end => self.first_offset = start,
            // The deleted records may have had the marker of a transaction that is open in the copy.
            Some(copy) if self.skips_deleted && offset < start => self.lacks_marker_of = Some(copy.last_stable),
            Some(_) => self.stopped = lost_records(offset, start..end),
            None => {}
        }
    }
}

/// Why a source with these offsets cannot continue a copy that ends at `offset`.
pub(crate) fn lost_records(offset: i64, source: Range<i64>) -> Option<String> {
    if offset < source.start {
        return Some(format!("the source deleted offsets {offset} to {} before they were copied", source.start - 1));
    }
    (offset > source.end).then(|| truncated(source.end))
}

pub(crate) fn old_format(offset: i64) -> String {
    format!("offset {offset} has message format 0 or 1; delete the old records on the source")
}

pub(crate) fn truncated(offset: i64) -> String {
    format!("{TRUNCATED} near offset {offset}, and lost records that were copied")
}

/// Whether an offset of the chunk may have lost its record.
fn has_gaps(chunk: &Chunk) -> bool {
    let records: i64 = Batches::new(chunk.batches.clone()).flatten().map(|(header, _)| header.intact_offsets()).sum();
    records < chunk.next_offset - chunk.offset
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    fn track(end: i64) -> Track {
        Track { copy: Some(LogState { end, last_stable: end, ..LogState::default() }), checked_in: Some(0), ..Track::default() }
    }

    /// A batch of two records at `base`, if any, in a log that ends at 20.
    fn chunk(offset: i64, base: Option<i64>) -> Chunk {
        let batch = |base| {
            let mut builder = BatchBuilder::new().base_offset(base);
            (0..2).for_each(|_| builder.push(0, None, None, &[]));
            builder.build().unwrap()
        };
        let (batches, next_offset) = (base.map(batch).unwrap_or_default(), base.map_or(offset, |base| base + 2));
        let partition = ("t".into(), 0);
        Chunk { partition, offset, batches, next_offset, log_start: 0, high_watermark: 20, error: ErrorCode::None }
    }

    #[test]
    fn an_empty_copy_starts_where_the_source_does() {
        let mut track = track(0);
        track.located(0, 7, 20);
        assert_eq!(track.fetched(&chunk(7, None), 1, 1), Step::Rest, "the response was full");
        assert!(matches!(track.fetched(&chunk(7, Some(6)), 1, 1), Step::Append(Part { expected_end: Some(0), fill_to: 8, .. })));
        track.located(7, 20, 20);
        assert!(matches!(track.fetched(&chunk(20, None), 1, 1), Step::Append(Part { fill_to: 20, .. })));
    }

    #[test]
    fn a_source_that_lost_records_stops_the_copy() {
        for (start, end, word) in [(11, 20, "deleted offsets 10 to 10"), (0, 9, "truncated")] {
            let mut track = track(10);
            track.located(10, start, end);
            assert!(track.position().is_none() && track.stopped.unwrap().contains(word));
        }
        assert_eq!(track(10).fetched(&chunk(10, Some(9)), 1, 1), Step::Stop(truncated(10)));
    }

    #[test]
    fn a_standby_skips_what_the_source_has_deleted_unless_a_marker_may_be_among_it() {
        let mut track = Track { skips_deleted: true, ..track(10) };
        track.located(10, 14, 20);
        assert!(matches!(track.fetched(&chunk(14, Some(14)), 1, 1), Step::Append(Part { expected_end: Some(10), fill_to: 16, .. })));
        track.copy = Some(LogState { end: 16, last_stable: 14, ..LogState::default() });
        track.located(16, 18, 20);
        assert_eq!((track.lacks_marker_of, track.stopped), (Some(14), None));
    }

    #[test]
    fn a_partition_whose_records_are_not_returned_comes_after_those_that_are_served() {
        let (mut stuck, mut served) = (track(10), track(10));
        assert_eq!(stuck.fetched(&Chunk { error: ErrorCode::OffsetNotAvailable, ..chunk(10, None) }, 1, 1), Step::Reroute);
        assert!(matches!(served.fetched(&chunk(10, Some(10)), 30_000, 30_000), Step::Append(_)));
        assert!(served.served_ms < stuck.served_ms);
    }

    #[test]
    fn nothing_is_taken_from_an_unchecked_leader_or_an_old_position() {
        assert_eq!(Track { leader_epoch: 1, ..track(10) }.fetched(&chunk(10, Some(10)), 1, 1), Step::Rest);
        assert_eq!(track(10).fetched(&chunk(12, Some(12)), 1, 1), Step::Rest);
    }

    #[test]
    fn every_gap_behind_copied_records_is_doubted_and_waits_for_its_note() {
        for (end, doubts) in [(18, 0), (0, 0), (10, 1), (17, 1)] {
            let mut track = track(end);
            let chunk = chunk(end, Some(18));
            let step = track.fetched(&chunk, 5, 5);
            assert_eq!(track.doubts, doubts);
            assert_eq!(step == Step::Rest, doubts > 0);
            assert_eq!(track.is_held_back(), doubts > 0);
            track.is_doubt_noted = true;
            assert!(matches!(track.fetched(&chunk, 5, 5), Step::Append(_)));
            track.appended(LogState { is_applied: true, end: 20, ..LogState::default() }, &chunk, 0, 5);
            assert_eq!(track.caught_up_ms, 5);
        }
    }

    #[test]
    fn the_gap_of_a_takeover_is_not_doubted() {
        let (mut track, gap) = (track(10), coreline_wire::record::retain::gap(10, 1_000, 5));
        let chunk = Chunk { batches: gap.into(), next_offset: 1_010, high_watermark: 1_010, ..chunk(10, None) };
        assert!(matches!(track.fetched(&chunk, 5, 5), Step::Append(_)));
        assert_eq!((track.doubts, track.gap_ms), (0, 0));
    }

    #[test]
    fn a_gap_in_an_open_transaction_needs_proof_of_its_marker() {
        let copy = Some(LogState { end: 10, last_stable: 8, ..LogState::default() });
        let mut track = Track { copy, is_doubt_noted: true, ..track(10) };
        assert!(matches!(track.fetched(&chunk(10, Some(10)), 1, 1), Step::Append(_)));
        assert!(matches!(track.fetched(&chunk(10, Some(11)), 1, 1), Step::AppendIfMarkersStay(_)));
    }

    #[test]
    fn an_answer_without_a_high_watermark_never_ends_the_copy() {
        for end in [0, 10] {
            let mut track = track(end);
            assert_eq!(track.fetched(&Chunk { high_watermark: -1, log_start: -1, ..chunk(end, None) }, 1, 1), Step::Rest);
            let full = Chunk { high_watermark: -1, ..chunk(end, Some(end)) };
            track.appended(LogState { is_applied: true, end: end + 2, ..LogState::default() }, &full, 0, 1);
            assert_eq!(track.caught_up_ms, 0);
        }
    }
}
