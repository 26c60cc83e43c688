//! `Finished`: the jobs that a share group has finished above its start offset, and how many of them a copy delivers again. Pure.
//!
//! Coreline tells and takes their offsets. Kafka tells only a lag, from which at best their number follows.

use std::ops::Range;

use coreline_wire::message::describe_share_group_offsets::FINISHED_RANGES_MAX;
use serde::{Deserialize, Serialize};

/// What is known of the finished offsets above a start offset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finished {
    /// Nothing. That is so for consumer groups, and in the backups and notes of earlier releases.
    #[default]
    Unknown,
    /// Only their number.
    Count(i64),
    /// The offsets themselves, ascending.
    Ranges(Vec<Range<i64>>),
}

/// How many finished jobs are delivered again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Repeats {
    /// Those that are known.
    pub(crate) count: i64,
    /// There may be others.
    pub(crate) may_be_more: bool,
}

/// The log of a partition around the moment at which a lag was computed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Surroundings {
    pub(super) end_before: i64,
    pub(super) end_after: i64,
    pub(super) start_after: i64,
}

/// Where a share group stands in a partition.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct QueuePosition {
    pub(super) start: i64,
    pub(super) finished: Finished,
}

impl Finished {
    /// Nothing above the start offset is finished.
    pub(crate) const NONE: Finished = Finished::Ranges(Vec::new());

    pub(crate) fn is_unknown(&self) -> bool {
        *self == Finished::Unknown
    }

    /// The ranges that a broker takes.
    pub(crate) fn kept(&self) -> &[Range<i64>] {
        match self {
            Finished::Ranges(all) => &all[..all.len().min(FINISHED_RANGES_MAX)],
            Finished::Unknown | Finished::Count(_) => &[],
        }
    }

    /// Forgets the offsets from `end` on. A log that ends there gives them to other jobs, which would be skipped.
    pub(crate) fn cut_at(&mut self, end: i64) {
        if let Finished::Ranges(all) = self {
            all.retain(|range| range.start < end);
            all.iter_mut().for_each(|range| range.end = range.end.min(end));
        }
    }

    /// The finished jobs that a broker does not take.
    pub(crate) fn repeats(&self) -> Repeats {
        let count = match self {
            Finished::Unknown => 0,
            Finished::Count(count) => *count,
            Finished::Ranges(all) => offsets_in(&all[self.kept().len()..]),
        };
        Repeats { count, may_be_more: self.is_unknown() }
    }
}

impl Repeats {
    pub(crate) fn add(&mut self, other: Repeats) {
        self.count = self.count.saturating_add(other.count);
        self.may_be_more |= other.may_be_more;
    }

    /// The warning for a share group, unless nothing repeats.
    pub(crate) fn warning(self, group: &str) -> Option<String> {
        let jobs = if self.count == 1 { "1 finished job".to_owned() } else { format!("{} finished jobs", self.count) };
        match (self.count, self.may_be_more) {
            (0, false) => None,
            (_, false) => Some(format!("share group '{group}' will get {jobs} again")),
            (0, true) => Some(format!("share group '{group}' may get finished jobs again; their number cannot be determined")),
            (_, true) => Some(format!("share group '{group}' will get {jobs} again, and may get more, whose number cannot be determined")),
        }
    }
}

impl QueuePosition {
    /// What a lag proves. It is the number of unfinished offsets up to a log end that the response does not name; negative if unknown.
    pub(super) fn by_lag(start: i64, lag: i64, log: Surroundings) -> QueuePosition {
        if log.end_before > log.end_after {
            // The log was truncated or replaced, so the lag belongs to no known end.
            return QueuePosition { start, finished: Finished::Unknown };
        }
        // The lag's own end is not below the earlier one. The later one may have jobs that came after the lag was computed.
        let start = if lag == 0 { start.max(log.end_before) } else { start };
        let most = log.end_after.saturating_sub(start).saturating_sub(lag.max(0));
        // Kafka counts offsets below the log start, and Coreline does not.
        let is_exact = lag > 0 && log.end_before == log.end_after && log.start_after <= start;
        let finished = match most {
            ..=0 => Finished::NONE,
            _ if is_exact => Finished::Count(most),
            _ => Finished::Unknown,
        };
        QueuePosition { start, finished }
    }
}

/// The number of offsets in these ranges.
pub(crate) fn offsets_in(ranges: &[Range<i64>]) -> i64 {
    ranges.iter().map(|range| range.end.saturating_sub(range.start).max(0)).fold(0, i64::saturating_add)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at_rest(end: i64) -> Surroundings {
        Surroundings { end_before: end, end_after: end, start_after: 0 }
    }

    #[test]
    fn a_queue_at_rest_is_told_exactly() {
        assert_eq!(QueuePosition::by_lag(40, 0, at_rest(100)), QueuePosition { start: 100, finished: Finished::NONE });
        assert_eq!(QueuePosition::by_lag(40, 60, at_rest(100)), QueuePosition { start: 40, finished: Finished::NONE });
        assert_eq!(QueuePosition::by_lag(40, 1, at_rest(100)), QueuePosition { start: 40, finished: Finished::Count(59) });
        assert_eq!(QueuePosition::by_lag(40, -1, at_rest(100)), QueuePosition { start: 40, finished: Finished::Unknown });
        assert_eq!(QueuePosition::by_lag(100, -1, at_rest(100)), QueuePosition { start: 100, finished: Finished::NONE });
    }

    #[test]
    fn a_lag_of_a_log_that_was_truncated_proves_nothing() {
        let log = Surroundings { end_before: 100, end_after: 70, start_after: 0 };
        assert_eq!(QueuePosition::by_lag(40, 0, log), QueuePosition { start: 40, finished: Finished::Unknown });
    }

    #[test]
    fn ranges_that_a_cluster_does_not_take_are_counted() {
        let many = Finished::Ranges((0..FINISHED_RANGES_MAX as i64 + 4).map(|n| 3 * n + 1..3 * n + 3).collect());
        assert_eq!(many.repeats().count, 8);
    }

    #[test]
    fn no_offset_beyond_a_log_end_stays_finished() {
        let mut finished = Finished::Ranges(vec![2..4, 6..9, 11..12]);
        finished.cut_at(7);
        assert_eq!(finished, Finished::Ranges(vec![2..4, 6..7]));
    }

    proptest! {
        #[test]
        fn no_job_is_skipped_and_no_number_is_wrong_while_jobs_arrive(
            is_finished in prop::collection::vec(prop::bool::weighted(0.8), 0..8),
            start in 0..3i64,
            arrived_before in 0..3i64,
            arrived_after in 0..3i64,
            log_start in 0..6i64,
        ) {
            let end = start + is_finished.len() as i64;
            let open = Vec::from_iter((start..end).filter(|offset| !is_finished[(offset - start) as usize]));
            let log = Surroundings { end_before: (end - arrived_before).max(0), end_after: end + arrived_after, start_after: log_start };
            let place = QueuePosition::by_lag(start, open.len() as i64, log);
            prop_assert!(place.start <= open.first().copied().unwrap_or(end));
            let again = (place.start.max(log_start)..end).filter(|offset| !open.contains(offset)).count() as i64;
            let said = place.finished.repeats();
            prop_assert!(said.may_be_more || said.count == again, "{said:?} of {again}");
        }
    }
}
