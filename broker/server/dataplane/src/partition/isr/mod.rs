//! Decides which followers leave the ISR and which join it. Pure.
//!
//! The leader only proposes. A proposal stays the same until the published partition epoch has moved, because the controller may still
//! accept a request whose answer was lost. Caller: `replication/isr_keeper.rs`.

pub(super) mod new_replica;
pub(super) mod stalls;

use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};

use super::replica::leader::{Follower, LeaderState};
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
        } else if self.proposed_slack().is_some() {
            // An open request for a slack alone is no sign that this leader is cut off.
            let lags = self.propose(log_end, limit, registration).is_some_and(|isr| self.removes_a_member(&isr));
            self.shrinking_since_us = self.shrinking_since_us.or(Some(limit.now_us)).filter(|_| lags);
        }
        self.open_request(partition)
    }

    pub(in crate::partition) fn open_request(&self, partition: TopicPartition) -> Option<IsrChange> {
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
        // The end of a slack may wait for this node's own disk, which tells no keeper.
        let has_slack_change = self.due_slack().is_some() || self.is_slack_ending();
        self.proposal.is_none() && !self.has_candidate() && !has_slack_change && self.followers.iter().all(is_level)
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
                let may_lack = self.slack().is_some_and(|slack| slack.members.contains(&follower.id));
                follower.ack_end == Offset::NONE || follower.ack_end >= self.high_watermark() || may_lack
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
