//! `Lateness`: which followers of one partition store its appends later than the latency objective allows. Pure.
//!
//! An append is judged when the objective has passed, by the ends that the replicas have reported until then. So [`Lateness::settle`] must
//! run before each change of those ends. A follower is blamed only if the leader and enough others for the floor of the ISR were in time:
//! then the append would have met the objective without it. Followers outside the ISR are timed alike. Caller: `eviction.rs`.

use std::collections::VecDeque;

use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use crate::metadata::objective::isr_floor;
use crate::partition::replica::leader::LeaderState;

/// Appends within this part of the objective are judged together, which bounds the number of those that wait.
const STEPS: u64 = 16;

/// See the head of the file.
#[derive(Debug, Default)]
pub(in crate::partition) struct Lateness {
    epoch: LeaderEpoch,
    objective_us: u64,
    /// The appends of the last `objective_us`, the oldest first.
    waiting: VecDeque<Appends>,
    tallies: Vec<Tally>,
}

#[derive(Clone, Copy, Debug)]
struct Appends {
    end: Offset,
    at_us: u64,
    /// Those of clients.
    batches: u64,
}

#[derive(Clone, Copy, Debug)]
struct Tally {
    follower: BrokerId,
    batches: u64,
    missed: u64,
    missed_anyway: u64,
    /// The time of the last append that it is blamed for.
    blamed_at_us: Option<u64>,
    /// Such an append that it may still lack.
    overdue: Option<Appends>,
}

/// What one partition has seen of a follower since the last report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The follower's node.
    pub follower: BrokerId,
    /// It is in the ISR.
    pub is_in_sync: bool,
    /// Batches of clients that were judged.
    pub batches: u64,
    /// Those that it is blamed for.
    pub missed: u64,
    /// Those that would have missed the objective without it too.
    pub missed_anyway: u64,
    /// Since when it lacks an append that it is blamed for.
    pub overdue_since_us: Option<u64>,
}

impl Lateness {
    /// Begins to time an append that has made the log end at `end`.
    pub(in crate::partition) fn appended(&mut self, leader: &LeaderState, end: Offset, is_of_client: bool, objective_us: u64, now_us: u64) {
        self.objective_us = objective_us;
        self.settle(leader, now_us);
        let batches = u64::from(is_of_client);
        match self.waiting.back_mut().filter(|last| now_us - last.at_us < objective_us / STEPS) {
            Some(last) => *last = Appends { end, at_us: last.at_us, batches: last.batches + batches },
            None => self.waiting.push_back(Appends { end, at_us: now_us, batches }),
        }
    }

    /// True if no append waits for its judgement.
    pub(in crate::partition) fn is_settled(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Judges the appends whose objective has passed.
    pub(in crate::partition) fn settle(&mut self, leader: &LeaderState, now_us: u64) {
        if self.epoch != leader.epoch() {
            *self = Lateness { epoch: leader.epoch(), objective_us: self.objective_us, ..Lateness::default() };
        }
        while let Some(appends) = self.waiting.front().copied().filter(|appends| now_us - appends.at_us > self.objective_us) {
            self.waiting.pop_front();
            self.judge(leader, appends);
        }
    }

    fn judge(&mut self, leader: &LeaderState, appends: Appends) {
        let in_time = 1 + leader.followers.iter().filter(|follower| follower.ack_end >= appends.end).count();
        let others_suffice = leader.ack_end >= appends.end && in_time >= isr_floor(1 + leader.followers.len(), leader.min_isr());
        // One that has not subscribed in this epoch may only lack the metadata.
        for follower in leader.followers.iter().filter(|follower| follower.ack_end != Offset::NONE) {
            let tally = self.tally(follower.id);
            tally.batches += appends.batches;
            if !others_suffice {
                tally.missed_anyway += appends.batches;
            } else if follower.ack_end < appends.end {
                tally.missed += appends.batches;
                tally.blamed_at_us = Some(appends.at_us);
                tally.overdue = tally.overdue.filter(|overdue| follower.ack_end < overdue.end).or(Some(appends));
            }
        }
    }

    fn tally(&mut self, follower: BrokerId) -> &mut Tally {
        let at = self.tallies.iter().position(|tally| tally.follower == follower).unwrap_or_else(|| {
            self.tallies.push(Tally { follower, batches: 0, missed: 0, missed_anyway: 0, blamed_at_us: None, overdue: None });
            self.tallies.len() - 1
        });
        &mut self.tallies[at]
    }

    /// Hands over what was judged. Returns true if time alone can bring news: appends wait, or a follower in sync is overdue.
    pub(in crate::partition) fn report(&mut self, leader: &LeaderState, now_us: u64, mut take: impl FnMut(Report)) -> bool {
        self.settle(leader, now_us);
        let mut has_more = !self.is_settled();
        self.tallies.retain_mut(|tally| {
            let Some(follower) = leader.followers.iter().find(|follower| follower.id == tally.follower) else { return false };
            tally.overdue = tally.overdue.filter(|overdue| follower.ack_end < overdue.end);
            let is_in_sync = leader.isr.contains(&follower.id);
            has_more |= is_in_sync && tally.overdue.is_some();
            take(Report {
                follower: follower.id,
                is_in_sync,
                batches: std::mem::take(&mut tally.batches),
                missed: std::mem::take(&mut tally.missed),
                missed_anyway: std::mem::take(&mut tally.missed_anyway),
                overdue_since_us: tally.overdue.map(|overdue| overdue.at_us),
            });
            true
        });
        has_more
    }

    /// True if this follower is blamed for an append since that time, or for one that it still lacks.
    pub(in crate::partition) fn blames(&self, leader: &LeaderState, follower: BrokerId, since_us: u64) -> bool {
        let lacks = |overdue: Appends| leader.followers.iter().any(|one| one.id == follower && one.ack_end < overdue.end);
        let tally = self.tallies.iter().find(|tally| tally.follower == follower);
        tally.is_some_and(|tally| tally.overdue.is_some_and(lacks) || tally.blamed_at_us >= Some(since_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::replica::leader::tests::{image, leader, subscribe, who};

    const OBJECTIVE_US: u64 = 1_600;

    /// What followers 2 and 3 are blamed for after one append that the leader and they store after these times.
    fn missed(min_isr: usize, stored_after_us: [u64; 3]) -> Vec<u64> {
        let (mut state, mut lateness) = (leader(&[1, 2, 3]), Lateness::default());
        state.apply(&image(&[1, 2, 3], 0), min_isr, 0);
        for replica in [2, 3] {
            subscribe(&mut state, who(replica), 100, 0).unwrap();
        }
        lateness.appended(&state, 101.into(), true, OBJECTIVE_US, 0);
        let mut events: Vec<(u64, i32)> = stored_after_us.into_iter().zip(1..).collect();
        events.sort_unstable();
        for (now_us, replica) in events {
            lateness.settle(&state, now_us);
            match replica {
                1 => state.own_ack_end(101.into()),
                _ => state.progress(who(replica), 101.into(), Offset::ZERO, 101.into(), now_us),
            }
        }
        let mut missed = Vec::new();
        assert!(!lateness.report(&state, 10_000, |report| missed.push(report.missed)));
        missed
    }

    #[test]
    fn a_follower_is_blamed_only_if_the_append_would_have_been_in_time_without_it() {
        assert_eq!(missed(2, [100, 200, 1_600]), [0, 0]);
        assert_eq!(missed(2, [100, 200, 1_601]), [0, 1]);
        assert_eq!(missed(2, [100, 5_000, 9_000]), [0, 0], "all followers are slow");
        assert_eq!(missed(1, [100, 5_000, 9_000]), [0, 0], "the leader alone is too few");
        assert_eq!(missed(2, [2_000, 200, 9_000]), [0, 0], "the leader is slow too");
        assert_eq!(missed(3, [100, 200, 9_000]), [0, 0], "min ISR needs all");
    }

    #[test]
    fn a_silent_follower_is_overdue_from_its_first_append_and_few_appends_are_kept() {
        let (mut state, mut lateness) = (leader(&[1, 2, 3]), Lateness::default());
        subscribe(&mut state, who(2), 100, 0).unwrap();
        let mut last = None;
        for now_us in 0..10_000 {
            let end = Offset::new(101 + now_us as i64);
            lateness.appended(&state, end, true, OBJECTIVE_US, now_us);
            state.own_ack_end(end);
            state.progress(who(2), end, Offset::ZERO, end, now_us);
            assert!(lateness.waiting.len() <= STEPS as usize + 1);
            if now_us == 4_950 {
                assert!(!lateness.blames(&state, 3.into(), 0), "it has not subscribed in this epoch");
                subscribe(&mut state, who(3), 100, now_us).unwrap();
            }
        }
        assert!(lateness.report(&state, 20_000, |report| last = Some(report)));
        let expected =
            Report { follower: 3.into(), is_in_sync: true, batches: 6_600, missed: 6_600, missed_anyway: 0, overdue_since_us: Some(3_400) };
        assert_eq!(last, Some(expected));
        assert!(lateness.blames(&state, 3.into(), u64::MAX) && !lateness.blames(&state, 2.into(), 0));
    }
}
