//! Decides whether fetched batches continue the stored copy of a partition, or whether it has to be copied anew. Pure.
//!
//! - The partition may have lost records and given their offsets to others. So the last stored batch is fetched again and compared.
//! - Compaction may have changed that batch, and may have left gaps in the new ones. Both are only reported here; `comparison` judges them.

use std::ops::Range;

use coreline_tier::pack;
use coreline_wire::record::BatchHeader;

use super::manifest::{Fingerprint, Log};

/// The copying of one partition up to the end that it had at an instant.
#[derive(Clone, Debug)]
pub(super) struct Increment {
    pub(super) until: i64,
    /// The next fetch repeats the last stored batch.
    pub(super) overlaps: bool,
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
        /// The last stored batch is gone or changed, so nothing shows yet that the partition is still the same.
        is_unconfirmed: bool,
    },
    Restart,
}

/// Whether a stored log can be continued by a partition that has these offsets and bytes.
pub(super) fn can_continue(log: &Log, offsets: &Range<i64>, is_compacted: bool, bytes: u64) -> bool {
    // A backup keeps what compaction removes later, and would grow for ever.
    let is_bloated = is_compacted && log.bytes > 2 * bytes + (1 << 20);
    log.start <= offsets.start && offsets.start < log.end && log.end <= offsets.end && !is_bloated
}

/// [`Log::proven_to`] after a [`Step::Store`] has taken the log to `end`. A gap before the first stored record concerns none.
pub(super) fn proven_to(log: &Log, end: i64, has_gap: bool, is_unconfirmed: bool) -> Option<i64> {
    if is_unconfirmed {
        log.proven_to.min(Some(log.end - 1))
    } else if !log.is_proven() || has_gap && log.bytes > 0 {
        log.proven_to
    } else {
        Some(end)
    }
}

impl Increment {
    /// The offset of the next fetch; `None` when all is copied.
    pub(super) fn position(&self, log: &Log) -> Option<i64> {
        if self.overlaps { Some(log.end - 1) } else { (log.end < self.until).then_some(log.end) }
    }

    /// `batches` are all that the partition has from the position to `reached`.
    pub(super) fn step(&self, log: &Log, batches: &[u8], reached: i64) -> Step {
        let mut found = pack::batches(batches).peekable();
        let again = found.next_if(|(header, _)| self.overlaps && header.base_offset < log.end).map(|(header, _)| header);
        if again.is_some_and(|again| !may_be_same(log, &again)) {
            return Step::Restart;
        }
        let mut last = if self.overlaps { again.as_ref().map(fingerprint) } else { log.last };
        let is_unconfirmed = self.overlaps && (last.is_none() || last != log.last);
        let mut bytes = None::<Range<usize>>;
        let mut end = log.end;
        let mut has_gap = false;
        for (header, at) in found.take_while(|(header, _)| header.base_offset < self.until) {
            if header.base_offset < end && end > log.start {
                return Step::Restart;
            }
            has_gap |= header.base_offset > end || header.intact_offsets() <= header.last_offset_delta.into();
            bytes = Some(bytes.map_or(at.start, |known| known.start)..at.end);
            (end, last) = (header.next_offset(), Some(fingerprint(&header)));
        }
        if end < reached.min(self.until) {
            (end, last, has_gap) = (reached.min(self.until), None, true);
        }
        Step::Store { bytes: bytes.unwrap_or_default(), end, last, has_gap, is_unconfirmed }
    }
}

/// Whether this is the last stored batch, or what compaction can have made of it.
fn may_be_same(log: &Log, header: &BatchHeader) -> bool {
    let Some(was) = log.last else { return false };
    let now = fingerprint(header);
    let is_in_place = (now.base_offset, now.leader_epoch, header.next_offset()) == (was.base_offset, was.leader_epoch, log.end);
    now == was || is_in_place && (now.records < was.records || header.attributes.has_delete_horizon())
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
    fn a_log_continues_unless_its_records_were_replaced_and_whatever_is_missing_is_reported() {
        let last = pack::batches(&batches(&[(4, "a")])).next().map(|(header, _)| fingerprint(&header));
        let log = Log { end: 5, last, ..Log::default() };
        for (fetched, expected) in [
            (&[(4, "a"), (5, "b"), (6, "c"), (7, "late")][..], "2 to 7"),
            (&[(4, "other"), (5, "b")], "restart"),
            (&[(5, "b")], "1 to 6, unconfirmed"),
            (&[(6, "c")], "1 to 7, gap, unconfirmed"),
            (&[(4, "a"), (6, "c")], "1 to 7, gap"),
            (&[(4, "a"), (9, "late")], "0 to 7, gap"),
        ] {
            let all = batches(fetched);
            let found = match (Increment { until: 7, overlaps: true }).step(&log, &all, fetched.last().unwrap().0 + 1) {
                Step::Store { bytes, end, has_gap, is_unconfirmed, .. } => {
                    let gap = if has_gap { ", gap" } else { "" };
                    let unconfirmed = if is_unconfirmed { ", unconfirmed" } else { "" };
                    format!("{} to {end}{gap}{unconfirmed}", pack::batches(&all[bytes]).count())
                }
                Step::Restart => "restart".to_owned(),
            };
            assert_eq!(found, expected, "{fetched:?}");
        }
    }
}
