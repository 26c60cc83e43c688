//! Judges from counts of batches whether a follower is often late, and whether this node's own disk is slow. Pure.
//!
//! ```text
//! a disk:  fine --slow--> slow --in time for the return time--> on probation --for the longest return time--> fine
//!                           ^------ slow again: the return time doubles ------'
//! ```
//! Callers: `late_followers.rs`, `slow_disk.rs`.

use crate::quota::objective::DiskCount;

const SECOND_US: u64 = 1_000_000;
/// A second is bad if more than 1 % of its batches were late, and at least so many. A ratio alone accuses idle nodes.
pub(super) const MISSED_MIN: u64 = 5;
/// So many bad seconds are no hiccup.
const BAD_SECONDS: u32 = 3;
/// Those of a disk must lie within so many seconds, because its node then gives up its leads.
const SECONDS_OF_A_DISK: u32 = 5;
/// Relapses make the return time at most this many times as long.
const RETURN_FACTOR_MAX: u64 = 20;

/// The bad ones among the last seconds.
#[derive(Debug, Default)]
pub(super) struct Seconds {
    began_us: u64,
    /// Of the present second.
    count: DiskCount,
    /// One bit for each, the last one lowest.
    bad: u32,
}

impl Seconds {
    pub(super) fn add(&mut self, more: DiskCount) {
        self.count.all += more.all;
        self.count.missed += more.missed;
        self.count.missed_anyway += more.missed_anyway;
    }

    /// Ends the present second if it is over. True if it was a bad one.
    pub(super) fn close(&mut self, now_us: u64) -> bool {
        let passed = (now_us - self.began_us) / SECOND_US;
        if passed == 0 {
            return false;
        }
        let DiskCount { all, missed, missed_anyway } = std::mem::take(&mut self.count);
        // On an overloaded cluster every replica is the last one now and then. Only the main cause counts.
        let is_bad = missed >= MISSED_MIN && missed * 100 > all && missed > missed_anyway;
        self.bad = self.bad.unbounded_shl(passed.min(u32::BITS.into()) as u32) | u32::from(is_bad);
        self.began_us += passed * SECOND_US;
        is_bad
    }

    /// True if enough of so many last seconds were bad.
    pub(super) fn are_often_bad(&self, seconds: u32) -> bool {
        (self.bad << (u32::BITS - seconds)).count_ones() >= BAD_SECONDS
    }
}

/// The verdict on this node's disk.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    pub(super) seconds: Seconds,
    health: DiskHealth,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DiskHealth {
    #[default]
    Fine,
    Slow {
        last_seen_us: u64,
        relapses: u32,
    },
    OnProbation {
        since_us: u64,
        relapses: u32,
    },
}

impl SlowDisk {
    /// Judges what was counted. `return_us` is `replica.slow.return.ms`. Without an objective no disk is slow.
    pub(super) fn look(&mut self, has_objective: bool, return_us: u64, now_us: u64) {
        let seems_slow = self.seconds.close(now_us) && self.seconds.are_often_bad(SECONDS_OF_A_DISK) && has_objective;
        let longer_us = |relapses: u32| return_us * 2u64.saturating_pow(relapses).min(RETURN_FACTOR_MAX);
        self.health = match self.health {
            DiskHealth::Fine if seems_slow => DiskHealth::Slow { last_seen_us: now_us, relapses: 0 },
            DiskHealth::Slow { relapses, .. } if seems_slow => DiskHealth::Slow { last_seen_us: now_us, relapses },
            DiskHealth::OnProbation { relapses, .. } if seems_slow => {
                DiskHealth::Slow { last_seen_us: now_us, relapses: relapses.saturating_add(1) }
            }
            DiskHealth::Slow { last_seen_us, relapses } if !has_objective || now_us - last_seen_us >= longer_us(relapses) => {
                self.seconds.bad = 0;
                DiskHealth::OnProbation { since_us: now_us, relapses }
            }
            DiskHealth::OnProbation { since_us, .. } if now_us - since_us >= return_us * RETURN_FACTOR_MAX => DiskHealth::Fine,
            same => same,
        };
    }

    pub(super) fn is_slow(&self) -> bool {
        matches!(self.health, DiskHealth::Slow { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETURN_US: u64 = 30_000_000;
    const QUIET: DiskCount = DiskCount { all: 100, missed: 0, missed_anyway: 0 };

    /// Looks ten times a second at the count for that tenth. Returns the tenths at which the disk becomes slow, and is no longer.
    fn changes(seconds: u64, count: impl Fn(u64, bool) -> DiskCount) -> Vec<u64> {
        let (mut disk, mut changes) = (SlowDisk::default(), Vec::new());
        for tenth in 0..seconds * 10 {
            let was_slow = disk.is_slow();
            disk.seconds.add(count(tenth, was_slow));
            disk.look(true, RETURN_US, tenth * 100_000);
            changes.extend((disk.is_slow() != was_slow).then_some(tenth));
        }
        changes
    }

    fn late_if(is_late: bool) -> DiskCount {
        DiskCount { missed: if is_late { 100 } else { 0 }, ..QUIET }
    }

    #[test]
    fn three_bad_seconds_of_five_make_a_disk_slow_and_thirty_good_ones_end_that() {
        assert_eq!(changes(60, |tenth, _| late_if(tenth < 100)), [30, 400]);
        assert_eq!(changes(60, |tenth, _| late_if(tenth % 30 == 5)), [0; 0], "two of five");
        assert_eq!(changes(60, |tenth, _| late_if(tenth % 20 == 5)), [50]);
    }

    #[test]
    fn neither_one_percent_nor_a_minor_cause_nor_few_batches_is_slow() {
        assert_eq!(changes(60, |_, _| DiskCount { missed: 30, missed_anyway: 30, ..QUIET }), [0; 0]);
        assert_eq!(changes(60, |_, _| DiskCount { missed: 1, ..QUIET }), [0; 0]);
        let sparse = |tenth: u64| u64::from(tenth.is_multiple_of(3));
        assert_eq!(changes(60, |tenth, _| DiskCount { all: sparse(tenth), missed: sparse(tenth), ..QUIET }), [0; 0]);
    }

    #[test]
    fn a_delay_that_comes_and_goes_every_five_seconds_changes_the_verdict_once() {
        assert_eq!(changes(600, |tenth, _| late_if(tenth % 100 < 50)), [30]);
    }

    #[test]
    fn each_relapse_doubles_the_time_without_leads_up_to_ten_minutes() {
        // The worst case: it is slow exactly while it leads.
        let changes = changes(2_400, |_, is_slow| late_if(!is_slow));
        let seconds_without: Vec<u64> = changes.chunks_exact(2).map(|pair| (pair[1] - pair[0]) / 10).collect();
        assert_eq!(seconds_without, [30, 60, 120, 240, 480, 600, 600]);
    }

    #[test]
    fn a_verdict_ends_with_the_objective() {
        let mut disk = SlowDisk::default();
        for second in 1..=4 {
            disk.seconds.add(late_if(true));
            disk.look(second < 4, RETURN_US, second * SECOND_US);
            assert_eq!(disk.is_slow(), second == 3);
        }
    }
}
