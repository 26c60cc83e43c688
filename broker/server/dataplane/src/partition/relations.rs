//! The standing relations of a partition and of its leader's state, asserted after each change in every build.
//!
//! They hold whatever clients, other nodes or the disk say: offsets from outside are checked or limited before they get here. Relations
//! within the metadata are asserted where the controller decides. No check allocates, and none runs per record.

use coreline_storage::io::Disk;
use coreline_wire::ids::Offset;

use super::Partition;
use super::election::succession::Trust;
use super::replica::divergence::LogShape;
use super::replica::leader::{Follower, LeaderState};
use super::role::Role;

impl<D: Disk> Partition<D> {
    /// Log start <= high watermark <= acknowledged end <= log end. Not during a repair, which moves them one by one.
    pub(super) fn check_offsets(&self, role: &Role) {
        // The log of a closed partition may be emptied for its next use.
        if matches!(role, Role::Closed { .. }) {
            return;
        }
        // The messages read their values again, so that these need no place in memory.
        let (id, high_watermark, announced) = (&self.id, self.high_watermark.get(), self.ack_end.get());
        let (start, ack_end, end) = self.log.offsets();
        assert!(
            start <= high_watermark && high_watermark <= ack_end && ack_end <= end,
            "partition {}: high watermark {} in {:?}",
            self.id,
            self.high_watermark.get(),
            self.log.position()
        );
        assert!(announced <= ack_end, "partition {id}: acks=1 is answered up to {} in {:?}", self.ack_end.get(), self.log.position());
        if let Some(leader) = role.leader() {
            assert_eq!(leader.high_watermark(), high_watermark, "partition {id}: the leader's high watermark is not the readers'");
            assert!(leader.epoch_start <= end, "partition {id}: the log of a leader has shrunk from {} to {end}", leader.epoch_start);
        }
    }

    /// Only the elected replica leads, with the newest ISR and a log that is trusted or being compared. One connection serves each node.
    pub(super) fn check_role(&self) {
        let (id, assigned, role, watchers) = (self.id, self.assigned.borrow(), self.role.borrow(), self.watchers.borrow());
        assert!(are_distinct(&watchers, |watcher| watcher.node), "partition {id}: a node has two subscriptions");
        let is_in_doubt = matches!(*self.trust.borrow(), Trust::InDoubt(_));
        assert!(!is_in_doubt || assigned.leader == self.broker, "partition {id}: it compares logs, but is not elected in {assigned:?}");
        let Some(leader) = role.leader() else {
            return assert!(watchers.len() <= 1, "partition {id}: {role:?} has {} subscriptions", watchers.len());
        };
        assert!(!self.repairing.get(), "partition {id}: it leads while its log is cut");
        assert_eq!(
            (self.broker, leader.epoch(), leader.partition_epoch, &leader.isr),
            (assigned.leader, assigned.leader_epoch, assigned.partition_epoch, &assigned.isr),
            "partition {id}: it leads against the metadata"
        );
        let is_tracked = |replica| replica == self.broker || leader.followers.iter().any(|follower| follower.id == replica);
        assert!(assigned.replicas.iter().copied().all(is_tracked), "partition {id}: {leader:?} overlooks a replica of {assigned:?}");
    }
}

impl LeaderState {
    /// Each other replica is there once, with its own subscription, and a requested ISR has the leader and distinct members.
    pub(super) fn check(&self) {
        assert!(are_distinct(&self.followers, |follower| follower.id), "a follower counts twice: {self:?}");
        for Follower { id, subscriber, .. } in &self.followers {
            assert!(*id != self.id, "the leader follows itself: {self:?}");
            assert!(subscriber.is_none_or(|who| who.replica == *id), "node {id} has the subscription of another: {self:?}");
        }
        match &self.proposal {
            None => assert!(self.shrinking_since_us.is_none(), "the ISR shrinks without a request: {self:?}"),
            Some(isr) => {
                let has_leader = isr.iter().any(|(id, _)| *id == self.id);
                assert!(has_leader && are_distinct(isr, |(id, _)| *id), "the requested ISR is invalid: {self:?}");
            }
        }
    }

    /// A replica whose admission has just been requested has all committed records.
    pub(super) fn check_newcomers(&self) {
        for follower in self.followers.iter().filter(|follower| self.counts(follower.id) && !self.isr.contains(&follower.id)) {
            assert!(follower.ack_end >= self.high_watermark(), "node {} joins the ISR without all records: {self:?}", follower.id);
        }
    }

    /// Records are appended above everything that is committed or that a follower has confirmed.
    pub(super) fn check_append(&self, before: Offset, end: Offset) {
        assert!([self.epoch_start, before, end].is_sorted(), "an append from {before} to {end}: {self:?}");
        assert!(self.followers.iter().all(|follower| follower.ack_end <= before), "a follower is beyond the log end {before}: {self:?}");
    }
}

/// For lists with an entry for each replica.
pub(super) fn are_distinct<T, K: PartialEq>(list: &[T], key: impl Fn(&T) -> K) -> bool {
    list.iter().enumerate().all(|(at, one)| list[..at].iter().all(|other| key(other) != key(one)))
}

#[cfg(test)]
mod tests {
    use crate::partition::replica::leader::tests::{leader, subscribe, who};

    #[test]
    #[should_panic(expected = "an append from 90 to 91")]
    fn a_leader_does_not_append_to_a_log_that_has_shrunk() {
        leader(&[1, 2]).appended(90.into(), 91.into(), 0);
    }

    #[test]
    fn a_follower_that_claims_too_much_breaks_no_relation() {
        let mut state = leader(&[1, 2]);
        subscribe(&mut state, who(2), 100, 0).unwrap();
        assert!(subscribe(&mut state, who(1), 100, 0).is_err() && subscribe(&mut state, who(3), i64::MAX, 0).is_err());
        state.progress(who(2), i64::MAX.into(), i64::MAX.into(), 100.into(), 0);
        state.appended(100.into(), 101.into(), 0);
        assert_eq!(state.high_watermark().get(), 100);
    }
}
