//! Decides which followers leave the ISR and which join it. Pure.
//!
//! The leader only proposes. A proposal stays the same until the published partition epoch has moved, because the controller may still
//! accept a request whose answer was lost. Caller: `replication/isr_keeper.rs`.

pub mod eviction;
pub mod lateness;
pub(super) mod new_replica;
pub(super) mod stalls;
pub(super) mod tombstone_visit;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};

use super::replica::leader::{Follower, LeaderState, Subscriber};
use crate::controller::IsrChange;
use crate::planted::planted;

/// A leader counts as cut off when its request to shrink the ISR is open for this long, longer than the election of a controller takes.
const CUT_OFF_AFTER_US: u64 = 3_000_000;

/// The least time for which records wait for a follower without a subscription, unless the lag limit is shorter.
const UNCONNECTED_MIN_US: u64 = 4_000_000;

/// A registered node as the metadata show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Its broker epoch.
    pub epoch: i64,
    /// False while it is fenced or stopping (KIP-841), or its disk keeps it out.
    pub may_join: bool,
}

/// The time, and how long a follower may be behind (`replica.lag.time.max.ms`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LagLimit {
    /// The monotonic clock in microseconds.
    pub now_us: u64,
    /// The limit in microseconds.
    pub max_us: u64,
}

impl LagLimit {
    /// The limit for a follower that is not even connected while records wait for it. It is shorter, because each new leader counts anew.
    fn unconnected_us(self) -> u64 {
        (self.max_us / 5 * 2).max(UNCONNECTED_MIN_US).min(self.max_us)
    }
}

impl LeaderState {
    /// The request that the controller has to get, if the ISR should change or an earlier request is still open.
    pub(crate) fn isr_change(
        &mut self,
        partition: TopicPartition,
        log_end: Offset,
        limit: LagLimit,
        registration: impl Fn(BrokerId) -> Option<Registration>,
    ) -> Option<IsrChange> {
        if self.proposal.is_none() {
            let isr = self.propose(log_end, limit, registration)?;
            let shrinks = self.removes_a_member(&isr);
            (self.proposal, self.shrinking_since_us) = (Some(isr), shrinks.then_some(limit.now_us));
            self.check();
            self.check_newcomers();
        } else if self.is_evicting {
            // A slow follower still answers, so an open eviction alone is no sign that this leader is cut off.
            let lags = self.propose(log_end, limit, registration).is_some_and(|isr| self.removes_a_member(&isr));
            self.shrinking_since_us = self.shrinking_since_us.or(Some(limit.now_us)).filter(|_| lags);
        }
        self.open_request(partition)
    }

    /// Requests an ISR without these slow followers, unless another request is open. They count until the controller has committed that.
    pub fn evict(
        &mut self,
        partition: TopicPartition,
        slow: &[BrokerId],
        registration: impl Fn(BrokerId) -> Option<Registration>,
    ) -> Option<IsrChange> {
        if self.proposal.is_some() || !slow.iter().any(|id| self.isr.contains(id)) {
            return None;
        }
        let staying = self.isr.iter().filter(|id| !slow.contains(id)).map(|id| Some((*id, registration(*id)?.epoch)));
        self.proposal = Some(staying.collect::<Option<_>>()?);
        self.is_evicting = true;
        self.check();
        self.open_request(partition)
    }

    /// True while the open request is one of [`LeaderState::evict`].
    pub fn is_evicting(&self) -> bool {
        self.is_evicting
    }

    /// The size of the ISR that such a request asks for.
    pub fn size_after_eviction(&self) -> Option<usize> {
        self.proposal.as_ref().filter(|_| self.is_evicting).map(Vec::len)
    }

    /// Makes the high watermark wait for the `wanted` followers outside the ISR, each while it is at most its microseconds behind. Under
    /// steady load, a follower that is slower than those in sync would otherwise never reach it.
    pub fn recall(&mut self, wanted: &[(BrokerId, u64)], now_us: u64, registration: impl Fn(BrokerId) -> Option<Registration>) {
        for follower in &mut self.followers {
            let reach_us = wanted.iter().find(|(id, _)| *id == follower.id).map(|(_, reach_us)| *reach_us);
            let is_close = reach_us.zip(follower.caught_up_us).is_some_and(|(reach_us, at_us)| now_us.saturating_sub(at_us) <= reach_us);
            let may_join = |who: Subscriber| registration(who.replica) == Some(Registration { epoch: who.broker_epoch, may_join: true });
            let is_able = is_close && follower.subscriber.is_some_and(may_join) && follower.log_start >= follower.start_needed;
            follower.is_recalled = is_able && !self.isr.contains(&follower.id);
        }
        self.advance();
    }

    /// True while [`LeaderState::recall`] holds the high watermark for a follower.
    pub(crate) fn has_recalled(&self) -> bool {
        self.followers.iter().any(|follower| follower.is_recalled)
    }

    fn open_request(&self, partition: TopicPartition) -> Option<IsrChange> {
        let isr = self.proposal.clone()?;
        Some(IsrChange { partition, leader_epoch: self.epoch(), partition_epoch: self.partition_epoch, isr })
    }

    fn removes_a_member(&self, proposed: &[(BrokerId, i64)]) -> bool {
        self.isr.iter().any(|id| proposed.iter().all(|(member, _)| member != id))
    }

    /// True if neither a replica in sync nor the controller responds. Another node may lead by now; here the high watermark stands still.
    pub fn is_cut_off(&self, now_us: impl FnOnce() -> u64) -> bool {
        self.shrinking_since_us.is_some_and(|since_us| now_us().saturating_sub(since_us) >= CUT_OFF_AFTER_US)
    }

    /// True if a replica outside the ISR has the records that it needs to join.
    pub(crate) fn has_candidate(&self) -> bool {
        self.proposal.is_none() && self.followers.iter().any(|follower| !self.isr.contains(&follower.id) && self.is_complete(follower))
    }

    /// True if time alone cannot change the ISR: no request is open or due, and all followers in sync have every record.
    pub fn is_at_rest(&self, log_end: Offset) -> bool {
        let is_level = |follower: &Follower| !self.isr.contains(&follower.id) || follower.is_level(log_end);
        self.proposal.is_none() && !self.has_candidate() && !self.has_recalled() && self.followers.iter().all(is_level)
    }

    fn propose(
        &self,
        log_end: Offset,
        limit: LagLimit,
        registration: impl Fn(BrokerId) -> Option<Registration>,
    ) -> Option<Vec<(BrokerId, i64)>> {
        // The broker epoch with which a follower belongs in the ISR.
        let member = |follower: &Follower| {
            let holds_up = follower.subscriber.is_none() && self.high_watermark() < log_end;
            let max_us = if holds_up { limit.unconnected_us() } else { limit.max_us };
            let is_recent = |at_us: u64| limit.now_us.saturating_sub(at_us) <= max_us;
            if !follower.is_level(log_end) && !follower.caught_up_us.is_some_and(is_recent) {
                return None;
            }
            let registered = registration(follower.id)?;
            let belongs = if self.isr.contains(&follower.id) {
                follower.ack_end == Offset::NONE || follower.ack_end >= self.high_watermark()
            } else {
                let is_current = follower.subscriber?.broker_epoch == registered.epoch || planted!(StaleBrokerEpochAdmits);
                is_current && registered.may_join && self.is_complete(follower)
            };
            belongs.then_some(registered.epoch)
        };
        if self.followers.iter().all(|follower| member(follower).is_some() == self.isr.contains(&follower.id)) {
            return None;
        }
        let mut isr = vec![(self.id, registration(self.id)?.epoch)];
        isr.extend(self.followers.iter().filter_map(|follower| Some((follower.id, member(follower)?))));
        Some(isr)
    }

    /// True if it has all records that may be acknowledged, and none that was deleted while it was away.
    fn is_complete(&self, follower: &Follower) -> bool {
        let needed = if planted!(AdmittedBeforeEpochStart) { self.high_watermark() } else { self.high_watermark().max(self.epoch_start) };
        follower.subscriber.is_some() && follower.ack_end >= needed && follower.log_start >= follower.start_needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::replica::leader::tests::{image, leader, subscribe, who};

    const LIVE: Registration = Registration { epoch: 7, may_join: true };

    /// The proposed ISR with a limit of 10.
    fn proposed(state: &mut LeaderState, log_end: i64, now_us: u64, registered: Registration) -> Option<Vec<i32>> {
        let change = state.isr_change(TopicPartition::default(), log_end.into(), LagLimit { now_us, max_us: 10 }, |_| Some(registered))?;
        Some(change.isr.iter().map(|(id, _)| id.get()).collect())
    }

    #[test]
    fn an_idle_follower_stays_until_its_connection_has_been_gone_for_the_limit() {
        let mut state = leader(&[1, 2]);
        subscribe(&mut state, who(2), 100, 0).unwrap();
        assert_eq!(proposed(&mut state, 100, 1000, LIVE), None);
        assert!(state.is_at_rest(100.into()) && !state.is_at_rest(101.into()));
        state.unsubscribe(who(2), 100.into(), 1000);
        assert!(!state.is_at_rest(100.into()));
        assert_eq!(proposed(&mut state, 100, 1010, LIVE), None);
        assert_eq!(proposed(&mut state, 100, 1011, LIVE), Some(vec![1]));
    }

    #[test]
    fn a_follower_that_never_reaches_a_moving_end_stays_and_one_that_stands_still_leaves() {
        let mut state = leader(&[1, 2]);
        subscribe(&mut state, who(2), 100, 0).unwrap();
        for step in 0..100 {
            let (end, now_us) = (101 + step, 1000 + 3 * step as u64);
            state.appended((end - 1).into(), end.into(), now_us);
            state.progress(who(2), (end - 1).into(), Offset::ZERO, end.into(), now_us);
            assert_eq!(proposed(&mut state, end, now_us, LIVE), None, "step {step}");
        }
        assert_eq!(proposed(&mut state, 200, 1320, LIVE), Some(vec![1]));
        state.apply(&image(&[1], 1), 2, 1320);
        assert_eq!(proposed(&mut state, 200, 1321, LIVE), None, "it is at the high watermark, but it still lags");
    }

    /// Followers 2 and 3 have 100 records. Of ten more, only 2 has all.
    fn with_slow_follower(isr: &[i32]) -> LeaderState {
        let mut state = leader(isr);
        for replica in [2, 3] {
            subscribe(&mut state, who(replica), 100, 0).unwrap();
        }
        state.appended(100.into(), 110.into(), 0);
        state.own_ack_end(110.into());
        state.progress(who(2), 110.into(), Offset::ZERO, 110.into(), 0);
        state
    }

    #[test]
    fn an_evicted_follower_counts_until_the_controller_has_committed() {
        let mut state = with_slow_follower(&[1, 2, 3]);
        let change = state.evict(TopicPartition::default(), &[3.into()], |_| Some(LIVE)).unwrap();
        assert_eq!(change.isr, [(1.into(), 7), (2.into(), 7)]);
        state.own_ack_end(110.into());
        assert_eq!((state.high_watermark().get(), proposed(&mut state, 110, 5, LIVE)), (100, Some(vec![1, 2])));
        assert!(!state.is_cut_off(|| u64::MAX), "without a controller it goes on with the slow follower");
        proposed(&mut state, 110, 11, LIVE);
        assert!(state.is_cut_off(|| u64::MAX), "the follower lags too");
        state.apply(&image(&[1, 2], 1), 2, 11);
        assert_eq!((state.high_watermark().get(), state.is_evicting()), (110, false));
    }

    #[test]
    fn the_high_watermark_waits_for_a_recalled_follower_only_while_that_is_close_behind() {
        let mut state = with_slow_follower(&[1, 2]);
        let grow = |state: &mut LeaderState, end: i64, now_us, registered| {
            state.recall(&[(3.into(), 5)], now_us, |_| Some(registered));
            state.own_ack_end(end.into());
            state.progress(who(2), end.into(), Offset::ZERO, end.into(), now_us);
            state.high_watermark().get()
        };
        assert_eq!(grow(&mut state, 120, 1, Registration { may_join: false, ..LIVE }), 120);
        assert_eq!(grow(&mut state, 130, 6, LIVE), 130, "too far behind");
        state.progress(who(3), 130.into(), Offset::ZERO, 130.into(), 7);
        assert_eq!(grow(&mut state, 140, 8, LIVE), 130);
        assert!(!state.counts(3.into()) && !state.is_at_rest(140.into()));
        let mut gone = state.clone();
        assert_eq!(grow(&mut gone, 150, 13, LIVE), 150, "it has stopped");
        assert_eq!(proposed(&mut state, 140, 8, LIVE), Some(vec![1, 2, 3]));
        state.apply(&image(&[1, 2, 3], 1), 2, 8);
        assert!(!state.has_recalled());
    }

    #[test]
    fn a_replica_joins_with_the_epoch_of_its_subscription_and_counts_at_once() {
        let mut state = leader(&[1, 2]);
        subscribe(&mut state, who(3), 99, 0).unwrap();
        assert!(!state.has_candidate(), "below the start of the epoch");
        state.progress(who(3), 100.into(), Offset::ZERO, 100.into(), 0);
        assert_eq!(proposed(&mut state, 100, 0, Registration { epoch: 8, ..LIVE }), None);
        assert_eq!(proposed(&mut state, 100, 0, Registration { may_join: false, ..LIVE }), None);
        assert!(state.has_candidate() && !state.counts(3.into()));
        assert_eq!(proposed(&mut state, 100, 0, LIVE), Some(vec![1, 2, 3]));
        assert!(state.counts(3.into()));
        assert_eq!(proposed(&mut state, 500, 9999, LIVE), Some(vec![1, 2, 3]), "repeated until the partition epoch moves");
        state.apply(&image(&[1, 2], 1), 2, 0);
        assert!(!state.counts(3.into()));
    }
}
