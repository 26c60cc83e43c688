//! `Track`: how far one partition is copied, and what is to be done with the source's next answer. No I/O.

use coreline_wire::ErrorCode;
use coreline_wire::ids::TopicPartition;
use coreline_wire::message::import::{LogState, Part};
use coreline_wire::record::{BatchHeader, Batches};

use crate::client::batches::Chunk;

/// See the module documentation. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(super) struct Track {
    pub(super) address: TopicPartition,
    /// The source's leader, -1 for none.
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    /// The target's log; `None` until the target is asked, and after a failed append.
    pub(super) copy: Option<LogState>,
    /// The source's leader epoch in which the copy is known to be a prefix of its log.
    pub(super) checked_in: Option<i32>,
    /// Where an empty copy begins.
    pub(super) first_offset: i64,
    /// The copy has all that the source had at this time; 0 if this command has not seen that yet.
    pub(super) caught_up_ms: i64,
    /// Each tombstone or marker that the copy needs and lacks was still on the source at this time.
    pub(super) complete_ms: i64,
    /// How long the source is trusted to keep them from then on; `None` if it does not compact.
    pub(super) grace_ms: Option<i64>,
    /// Counts the fetches that may have missed one. A comparison settles them.
    pub(super) doubts: u64,
    /// When it last got batches. Those that have waited longest come first in a fetch.
    pub(super) served_ms: i64,
    /// Why the copy cannot go on.
    pub(super) stopped: Option<String>,
}

/// What follows from a chunk.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum Step {
    /// It has nothing new.
    Rest,
    Append(Part),
    /// Ask where the source's log starts and ends.
    Locate,
    /// Ask who leads.
    Reroute,
    Stop(String),
}

impl Track {
    /// Where to fetch; `None` while something else comes first.
    pub(super) fn position(&self) -> Option<i64> {
        let copy = self.copy.filter(|_| self.stopped.is_none() && self.checked_in == Some(self.leader_epoch))?;
        Some(if copy.end == 0 { self.first_offset } else { copy.end })
    }

    /// Takes the answer to a fetch that was sent at `asked_ms`.
    pub(super) fn fetched(&mut self, chunk: &Chunk, asked_ms: i64, now_ms: i64) -> Step {
        let Some(copy) = self.copy.filter(|_| self.position() == Some(chunk.offset)) else { return Step::Rest };
        match chunk.error {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => return Step::Locate,
            ErrorCode::UnsupportedForMessageFormat => {
                return Step::Stop(format!("offset {} has message format 0 or 1; delete the old records on the source", chunk.offset));
            }
            code if code.is_retriable() && code != ErrorCode::CorruptMessage => return Step::Reroute,
            ErrorCode::TopicAuthorizationFailed | ErrorCode::UnknownServerError => return Step::Reroute,
            code => return Step::Stop(format!("the source answers {code} at offset {}", chunk.offset)),
        }
        if BatchHeader::parse(&chunk.batches).is_ok_and(|first| first.base_offset < copy.end) {
            return Step::Stop(truncated(copy.end));
        }
        if chunk.next_offset == copy.end && chunk.log_start <= copy.start {
            self.reached(chunk, asked_ms);
            return Step::Rest;
        }
        // The first batch may begin before the log start, so nothing is filled in ahead of it.
        if chunk.batches.is_empty() && chunk.next_offset < chunk.high_watermark {
            return Step::Rest;
        }
        if copy.end == 0 {
            self.complete_ms = asked_ms;
        } else if self.is_overdue(now_ms) && has_gaps(chunk) {
            self.doubts += 1;
        }
        self.served_ms = now_ms;
        let (batches, fill_to, log_start) = (chunk.batches.clone(), chunk.next_offset, chunk.log_start.max(0));
        Step::Append(Part { partition: self.address, expected_end: Some(copy.end), batches, fill_to, log_start })
    }

    /// Takes the target's answer to the append of a chunk that was fetched in `leader_epoch`.
    pub(super) fn appended(&mut self, state: LogState, chunk: &Chunk, leader_epoch: i32, asked_ms: i64) {
        (self.copy, self.checked_in) = (Some(state), state.is_applied.then_some(leader_epoch));
        if state.is_applied {
            self.reached(chunk, asked_ms);
        }
    }

    fn reached(&mut self, chunk: &Chunk, asked_ms: i64) {
        if chunk.next_offset >= chunk.high_watermark {
            self.caught_up_ms = asked_ms;
            self.complete_ms = if self.doubts == 0 { asked_ms } else { self.complete_ms };
        }
    }

    /// Takes the bounds of the source's log, after it found `offset` out of range.
    pub(super) fn located(&mut self, offset: i64, start: i64, end: i64) {
        match self.copy.filter(|_| self.position() == Some(offset)) {
            Some(LogState { end: 0, .. }) => self.first_offset = start,
            Some(_) if offset < start => {
                self.stopped = Some(format!("the source deleted offsets {offset} to {} before they were copied", start - 1));
            }
            Some(_) if offset > end => self.stopped = Some(truncated(end)),
            _ => {}
        }
    }

    /// Whether the source may have removed a tombstone or marker that the copy needs.
    pub(super) fn is_overdue(&self, now_ms: i64) -> bool {
        self.grace_ms.is_some_and(|grace_ms| now_ms - self.complete_ms >= grace_ms)
    }
}

pub(super) fn truncated(offset: i64) -> String {
    format!("the source has truncated its log near offset {offset}, and lost records that were copied")
}

/// Whether these are one batch, of which a compaction may have rewritten either.
pub(super) fn is_same(a: &BatchHeader, b: &BatchHeader) -> bool {
    let origin = |of: &BatchHeader| (of.base_offset, of.last_offset_delta, of.partition_leader_epoch, of.producer_id, of.base_sequence);
    let is_rewritten = |of: &BatchHeader| of.record_count <= of.last_offset_delta || of.attributes.has_delete_horizon();
    origin(a) == origin(b) && (a.crc == b.crc || is_rewritten(a) || is_rewritten(b))
}

/// Whether an offset of the chunk has no record.
fn has_gaps(chunk: &Chunk) -> bool {
    let records: i64 = Batches::new(chunk.batches.clone()).flatten().map(|(header, _)| i64::from(header.record_count)).sum();
    records < chunk.next_offset - chunk.offset
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    fn track(end: i64) -> Track {
        Track { copy: Some(LogState { end, ..LogState::default() }), checked_in: Some(0), grace_ms: Some(100), ..Track::default() }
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
    fn nothing_is_taken_from_an_unchecked_leader_or_an_old_position() {
        assert_eq!(Track { leader_epoch: 1, ..track(10) }.fetched(&chunk(10, Some(10)), 1, 1), Step::Rest);
        assert_eq!(track(10).fetched(&chunk(12, Some(12)), 1, 1), Step::Rest);
    }

    #[test]
    fn only_a_gap_that_is_seen_late_can_hide_a_tombstone() {
        for (end, now_ms, doubts, complete_ms) in [(18, 500, 0, 500), (10, 99, 0, 99), (10, 500, 1, 0)] {
            let (mut track, chunk) = (track(end), chunk(end, Some(18)));
            assert!(matches!(track.fetched(&chunk, now_ms, now_ms), Step::Append(_)));
            track.appended(LogState { is_applied: true, end: 20, ..LogState::default() }, &chunk, 0, now_ms);
            assert_eq!((track.doubts, track.complete_ms, track.caught_up_ms), (doubts, complete_ms, now_ms));
        }
    }
}
