//! The one definition of a group's lag, for the command line, the console and the metrics. Pure.
//!
//! A group's topics are those in which it has an offset or a member has a partition. All their partitions count, also those without an
//! offset, because a member that hangs at its first record has never committed.

use std::ops::Range;

use coreline_wire::message::gaps::Gaps;

/// The offsets that a group has yet to read in a log, which runs from the log start offset to the high watermark. The gaps of
/// takeovers are left out.
///
/// Without an offset the whole log is unread. Records that retention has deleted cannot be read any more, and an offset beyond the end has
/// nothing before it. For a share group, the broker subtracts the records above its start offset that are finished.
pub fn lag(offset: Option<i64>, log: Range<i64>, gaps: Gaps) -> i64 {
    let next = offset.map_or(log.start, |offset| offset.max(log.start));
    gaps.count_beside(next..log.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_that_are_in_the_log_count() {
        let offsets = [None, Some(-1), Some(3), Some(10), Some(17), Some(20), Some(21), Some(i64::MAX)];
        assert_eq!(offsets.map(|offset| lag(offset, 10..20, Gaps::default())), [10, 10, 10, 10, 3, 0, 0, 0]);
        assert_eq!(offsets.map(|offset| lag(offset, 20..20, Gaps::default())), [0; 8]);
    }
}
