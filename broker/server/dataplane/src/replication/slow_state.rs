//! `SlowState`: judges from the reports of a shard's partitions which followers are slow, and when they no longer are. Pure.
//!
//! ```text
//! fine --slow--> slow --in time for the return time--> on probation --for the longest return time--> fine
//!                  ^------ slow again: the return time doubles ------'
//! ```
//! The verdict is about a node, so it outlasts leader epochs and connections. It ends with the node's process. Caller: `slow.rs`.

use std::collections::BTreeMap;

use coreline_wire::ids::BrokerId;

use crate::partition::isr::lateness::Report;

/// The settings.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// `None` ends all verdicts.
    pub(super) objective_us: Option<u64>,
    /// `replica.slow.return.ms`.
    pub(super) return_us: u64,
}

/// See the head of the file.
#[derive(Debug, Default)]
pub(super) struct SlowState {
    followers: BTreeMap<BrokerId, Record>,
}

#[derive(Debug, Default)]
struct Record {
    /// Known from the first look on.
    broker_epoch: Option<i64>,
    second_began_us: u64,
    batches: u64,
    missed: u64,
    missed_anyway: u64,
    /// One bit for each of the last seconds, set for a bad one.
    seconds: u8,
    /// The earliest of the reports since the last look.
    overdue_since_us: Option<u64>,
    was_silent: bool,
    verdict: FollowerHealth,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FollowerHealth {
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

impl SlowState {
    /// Takes the report of one partition.
    pub(super) fn report(&mut self, report: Report, now_us: u64) {
        // A replica that is out of the ISR for another reason is late because it catches up.
        if !report.is_in_sync && !self.is_slow(report.follower) {
            return;
        }
        let record = self.followers.entry(report.follower).or_insert_with(|| Record { second_began_us: now_us, ..Record::default() });
        record.batches += report.batches;
        record.missed += report.missed;
        record.missed_anyway += report.missed_anyway;
        record.overdue_since_us = record.overdue_since_us.into_iter().chain(report.overdue_since_us).min();
    }

    /// Judges after a round of reports. `broker_epoch` is that of a node's present run.
    pub(super) fn look(&mut self, limits: Limits, broker_epoch: impl Fn(BrokerId) -> Option<i64>, now_us: u64) {
        self.followers.retain(|id, record| broker_epoch(*id).is_some_and(|epoch| *record.broker_epoch.get_or_insert(epoch) == epoch));
        for record in self.followers.values_mut() {
            let misses_often = record.close_second(now_us);
            let is_silent = record.stays_silent(limits, now_us);
            let verdict = record.verdict.after(misses_often || is_silent, limits, now_us);
            if record.verdict.is_slow() && !verdict.is_slow() {
                record.seconds = 0;
            }
            record.verdict = verdict;
        }
    }

    pub(super) fn is_slow(&self, follower: BrokerId) -> bool {
        self.followers.get(&follower).is_some_and(|record| record.verdict.is_slow())
    }

    pub(super) fn slow(&self) -> Vec<BrokerId> {
        self.followers.keys().copied().filter(|id| self.is_slow(*id)).collect()
    }

    /// The followers that are slow or on probation. Time alone changes their verdicts.
    pub(super) fn suspected(&self) -> impl Iterator<Item = BrokerId> {
        self.followers.iter().filter(|(_, record)| record.verdict != FollowerHealth::Fine).map(|(id, _)| *id)
    }
}

impl Record {
    /// True if a bad second has just ended, and there were enough others lately.
    fn close_second(&mut self, now_us: u64) -> bool {
        let passed = (now_us - self.second_began_us) / SECOND_US;
        if passed == 0 {
            return false;
        }
        // On an overloaded cluster every follower is the last one now and then. A copy is spent only on the main cause.
        let is_bad = self.missed >= MISSED_MIN && self.missed * 100 > self.batches && self.missed > self.missed_anyway;
        self.seconds = ((self.seconds << passed.min(SECONDS.into())) | u8::from(is_bad)) & ((1 << SECONDS) - 1);
        self.second_began_us += passed * SECOND_US;
        self.batches = 0;
        self.missed = 0;
        self.missed_anyway = 0;
        is_bad && self.seconds.count_ones() >= BAD_SECONDS
    }

    /// True if it is silent at two looks in a row. At the first, its answer may lie in the socket of a leader that stood still.
    fn stays_silent(&mut self, limits: Limits, now_us: u64) -> bool {
        let overdue = self.overdue_since_us.take().zip(limits.objective_us);
        let is_silent = overdue.is_some_and(|(since_us, objective_us)| now_us - since_us >= silence_us(objective_us));
        std::mem::replace(&mut self.was_silent, is_silent) && is_silent
    }
}

impl FollowerHealth {
    fn after(self, seems_slow: bool, limits: Limits, now_us: u64) -> FollowerHealth {
        let seems_slow = seems_slow && limits.objective_us.is_some();
        let return_us = |relapses: u32| limits.return_us * 2u64.saturating_pow(relapses).min(RETURN_FACTOR_MAX);
        match self {
            FollowerHealth::Fine if seems_slow => FollowerHealth::Slow { last_seen_us: now_us, relapses: 0 },
            FollowerHealth::Slow { relapses, .. } if seems_slow => FollowerHealth::Slow { last_seen_us: now_us, relapses },
            FollowerHealth::OnProbation { relapses, .. } if seems_slow => {
                FollowerHealth::Slow { last_seen_us: now_us, relapses: relapses.saturating_add(1) }
            }
            FollowerHealth::Slow { last_seen_us, relapses }
                if limits.objective_us.is_none() || now_us - last_seen_us >= return_us(relapses) =>
            {
                FollowerHealth::OnProbation { since_us: now_us, relapses }
            }
            FollowerHealth::OnProbation { since_us, .. } if now_us - since_us >= limits.return_us * RETURN_FACTOR_MAX => {
                FollowerHealth::Fine
            }
            _ => self,
        }
    }

    fn is_slow(self) -> bool {
        matches!(self, FollowerHealth::Slow { .. })
    }
}

/// A follower that lacks an append for this long is silent.
pub(super) fn silence_us(objective_us: u64) -> u64 {
    (10 * objective_us).max(200_000)
}

const SECOND_US: u64 = 1_000_000;
/// A second is bad if the follower is blamed for more than 1 % of its batches, and for at least so many. A ratio alone accuses idle nodes.
pub(super) const MISSED_MIN: u64 = 5;
/// A follower is slow after so many bad seconds among the last [`SECONDS`].
const BAD_SECONDS: u32 = 3;
const SECONDS: u8 = 5;
/// Relapses make the return time at most this many times as long.
const RETURN_FACTOR_MAX: u64 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: BrokerId = BrokerId::new(3);
    const LIMITS: Limits = Limits { objective_us: Some(10_000), return_us: 30_000_000 };
    const QUIET: Report = Report { follower: NODE, is_in_sync: true, batches: 100, missed: 0, missed_anyway: 0, overdue_since_us: None };

    /// Looks ten times a second at the report for that tenth. Returns the tenths at which the follower becomes slow, and is no longer.
    fn changes(seconds: u64, report: impl Fn(u64, bool) -> Report) -> Vec<u64> {
        let (mut state, mut changes) = (SlowState::default(), Vec::new());
        for tenth in 0..seconds * 10 {
            let was_slow = state.is_slow(NODE);
            state.report(report(tenth, was_slow), tenth * 100_000);
            state.look(LIMITS, |_| Some(7), tenth * 100_000);
            changes.extend((state.is_slow(NODE) != was_slow).then_some(tenth));
        }
        changes
    }

    fn late_if(is_late: bool, is_out: bool) -> Report {
        Report { is_in_sync: !is_out, missed: if is_late { 100 } else { 0 }, ..QUIET }
    }

    #[test]
    fn three_bad_seconds_of_five_make_a_follower_slow_and_thirty_good_ones_end_that() {
        assert_eq!(changes(60, |tenth, is_out| late_if(tenth < 100, is_out)), [30, 400]);
        assert_eq!(changes(60, |tenth, is_out| late_if(tenth % 30 == 5, is_out)), [0; 0], "two of five");
        assert_eq!(changes(60, |tenth, is_out| late_if(tenth % 20 == 5, is_out)), [50]);
    }

    #[test]
    fn neither_one_percent_nor_a_minor_cause_nor_few_batches_nor_catching_up_is_slow() {
        assert_eq!(changes(60, |_, _| Report { missed: 30, missed_anyway: 30, ..QUIET }), [0; 0]);
        assert_eq!(changes(60, |_, _| Report { missed: 1, ..QUIET }), [0; 0]);
        let sparse = |tenth: u64| u64::from(tenth.is_multiple_of(3));
        assert_eq!(changes(60, |tenth, _| Report { batches: sparse(tenth), missed: sparse(tenth), ..QUIET }), [0; 0]);
        assert_eq!(changes(60, |_, _| late_if(true, true)), [0; 0]);
    }

    #[test]
    fn silence_counts_from_the_second_look() {
        let silent = |until: u64| move |tenth, _| Report { overdue_since_us: (tenth <= until).then_some(0), ..QUIET };
        assert_eq!(changes(10, silent(2)), [0; 0]);
        assert_eq!(changes(10, silent(3)), [3]);
    }

    #[test]
    fn a_delay_that_comes_and_goes_every_five_seconds_changes_the_isr_once() {
        assert_eq!(changes(600, |tenth, is_out| late_if(tenth % 100 < 50, is_out)), [30]);
    }

    #[test]
    fn each_relapse_doubles_the_time_outside_up_to_ten_minutes() {
        // The worst case: it is slow exactly while it is in the ISR.
        let changes = changes(2_400, |_, is_out| late_if(!is_out, is_out));
        let seconds_outside: Vec<u64> = changes.chunks_exact(2).map(|pair| (pair[1] - pair[0]) / 10).collect();
        assert_eq!(seconds_outside, [30, 60, 120, 240, 480, 600, 600]);
        assert_eq!(changes.iter().filter(|tenth| **tenth < 6_000).count(), 9, "changes of the ISR in ten minutes");
    }

    #[test]
    fn a_verdict_ends_with_the_objective_and_with_the_process() {
        let slow = || {
            let mut state = SlowState::default();
            for now_us in [300_000, 400_000] {
                state.report(Report { overdue_since_us: Some(0), ..QUIET }, now_us);
                state.look(LIMITS, |_| Some(7), now_us);
            }
            assert_eq!(state.slow(), [NODE]);
            state
        };
        let (mut unset, mut restarted) = (slow(), slow());
        unset.look(Limits { objective_us: None, ..LIMITS }, |_| Some(7), 500_000);
        assert_eq!((unset.slow().len(), unset.suspected().count()), (0, 1));
        unset.look(LIMITS, |_| Some(7), 600_500_000);
        restarted.look(LIMITS, |_| Some(8), 500_000);
        assert_eq!((unset.suspected().count(), restarted.suspected().count()), (0, 0));
    }
}
