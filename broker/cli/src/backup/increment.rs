//! Decides whether fetched batches continue the stored copy of a partition, or whether it has to be copied anew. Pure.
//!
//! - The partition may have lost records and given their offsets to others. So the last stored batch is fetched again and compared.
//! - Compaction removes a tombstone or marker `delete.retention.ms` after the records that it concerns. A copy that has those records and
//!   is older than that must not pass a gap: deleted keys would return, and a transaction would end by the wrong marker.

use std::ops::Range;

use coreline_wire::record::BatchHeader;

use super::manifest::{Fingerprint, Log};
use super::pack::headers;

/// The copying of one partition up to the end that it had at an instant.
#[derive(Clone, Debug)]
pub(super) struct Increment {
    pub(super) until: i64,
    /// The next fetch repeats the last stored batch.
    pub(super) overlaps: bool,
    /// The log has records of an earlier increment.
    pub(super) continues: bool,
    pub(super) is_compacted: bool,
    /// `delete.retention.ms`.
    pub(super) tombstone_ms: i64,
}

#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(super) enum Step {
    /// Store these bytes of the fetch, which take the log to `end`.
    Store {
        bytes: Range<usize>,
        end: i64,
        last: Option<Fingerprint>,
        has_gap: bool,
    },
    Restart,
}

/// Whether a stored log can be continued by a partition that has these offsets and bytes.
pub(super) fn can_continue(log: &Log, offsets: &Range<i64>, is_compacted: bool, bytes: u64) -> bool {
    // A backup keeps what compaction removes later, and would grow for ever.
    let is_bloated = is_compacted && log.bytes > 2 * bytes + (1 << 20);
    log.start <= offsets.start && offsets.start < log.end && log.end <= offsets.end && !is_bloated
}

impl Increment {
    /// The offset of the next fetch; `None` when all is copied.
    pub(super) fn position(&self, log: &Log) -> Option<i64> {
        if self.overlaps { Some(log.end - 1) } else { (log.end < self.until).then_some(log.end) }
    }

    /// Whether tombstones can have come and gone since the log was complete. A tenth is for the clocks and for compaction's own time.
    pub(super) fn is_stale(&self, log: &Log, now_ms: i64) -> bool {
        !(0..self.tombstone_ms - self.tombstone_ms / 10).contains(&now_ms.saturating_sub(log.complete_ms))
    }

    /// `batches` are all that the partition has from the position to `reached`.
    pub(super) fn step(&self, log: &Log, batches: &[u8], reached: i64, now_ms: i64) -> Step {
        let mut found = headers(batches).peekable();
        let again = found.next_if(|(header, _)| self.overlaps && header.base_offset < log.end).map(|(header, _)| header);
        if self.overlaps && !self.is_same(log, again.as_ref()) {
            return Step::Restart;
        }
        let (mut bytes, mut end, mut last, mut has_gap) = (None::<Range<usize>>, log.end, log.last, false);
        for (header, at) in found.take_while(|(header, _)| header.base_offset < self.until) {
            if header.base_offset < end && end > log.start {
                return Step::Restart;
            }
            has_gap |= header.base_offset > end || header.record_count <= header.last_offset_delta;
            bytes = Some(bytes.map_or(at.start, |known| known.start)..at.end);
            (end, last) = (header.next_offset(), Some(fingerprint(&header)));
        }
        if end < reached.min(self.until) {
            (end, last, has_gap) = (reached.min(self.until), None, true);
        }
        if has_gap && self.continues && self.is_stale(log, now_ms) {
            return Step::Restart;
        }
        Step::Store { bytes: bytes.unwrap_or_default(), end, last, has_gap }
    }

    /// Whether this is the last stored batch, or what compaction can have made of it.
    fn is_same(&self, log: &Log, again: Option<&BatchHeader>) -> bool {
        let (Some(was), Some(header)) = (log.last, again) else { return again.is_none() && (self.is_compacted || log.last.is_none()) };
        let now = fingerprint(header);
        let is_in_place = (now.base_offset, now.leader_epoch, header.next_offset()) == (was.base_offset, was.leader_epoch, log.end);
        now == was || self.is_compacted && is_in_place && (now.records < was.records || header.attributes.has_delete_horizon())
    }
}

fn fingerprint(header: &BatchHeader) -> Fingerprint {
    Fingerprint {
        base_offset: header.base_offset,
        leader_epoch: header.partition_leader_epoch,
        records: header.record_count,
        crc: header.crc,
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::record::BatchBuilder;

    use super::*;

    fn batches(all: &[(i64, &str)]) -> Vec<u8> {
        let one = |(offset, value): &(i64, &str)| {
            let mut builder = BatchBuilder::new().base_offset(*offset);
            builder.push(0, None, Some(value.as_bytes()), &[]);
            builder.build().unwrap()
        };
        all.iter().flat_map(one).collect()
    }

    #[test]
    fn a_log_continues_unless_its_records_were_replaced_or_tombstones_may_be_gone() {
        let last = headers(&batches(&[(4, "a")])).next().map(|(header, _)| fingerprint(&header));
        let log = Log { end: 5, last, complete_ms: 1000, ..Log::default() };
        for (is_compacted, now_ms, fetched, expected) in [
            (false, 9000, &[(4, "a"), (5, "b"), (6, "c"), (7, "late")][..], Some((2, 7, false))),
            (false, 1000, &[(4, "other"), (5, "b")], None),
            (true, 1000, &[(4, "other"), (5, "b")], None),
            (false, 1000, &[(5, "b")], None),
            (true, 9000, &[(5, "b")], Some((1, 6, false))),
            (true, 1050, &[(6, "c")], Some((1, 7, true))),
            (true, 1100, &[(6, "c")], None),
            (true, 1050, &[(4, "a"), (9, "late")], Some((0, 7, true))),
        ] {
            let increment = Increment { until: 7, overlaps: true, continues: true, is_compacted, tombstone_ms: 100 };
            let all = batches(fetched);
            let found = match increment.step(&log, &all, fetched.last().unwrap().0 + 1, now_ms) {
                Step::Store { bytes, end, has_gap, .. } => Some((headers(&all[bytes]).count(), end, has_gap)),
                Step::Restart => None,
            };
            assert_eq!(found, expected, "{is_compacted} {now_ms} {fetched:?}");
        }
    }
}
