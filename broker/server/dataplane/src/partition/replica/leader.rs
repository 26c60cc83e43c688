//! `LeaderState`: how far each follower is in one leader epoch, and the high watermark that follows from that. Pure.
//!
//! The high watermark is the smallest acknowledged end in the maximal ISR: the published ISR and the replicas whose admission is requested.
//! A replica counts only as far as the topic's durability class is satisfied, the leader too. The high watermark stands still while the
//! published ISR is below its minimum, so that replicas that leave it then keep everything acknowledged (KIP-966). It never decreases.
//! `majority.rs` lets it pass a late follower, and `isr/mod.rs` decides on changes of the ISR. Callers: `role.rs`, `subscribers.rs`.

use std::sync::Arc;

use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::changes::Number;
use super::divergence::{self, LogPosition, LogShape, Mismatch};
use super::majority::Majority;
use crate::metadata::PartitionImage;
use crate::metadata::objective::isr_floor;
use crate::partition::election::handover::Handover;
use crate::planted::planted;

/// Identifies one subscription of a follower to one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// The follower's node.
    pub replica: BrokerId,
    /// Its broker epoch when it opened the connection (KIP-903).
    pub broker_epoch: i64,
    /// Number of the connection on the leader's shard.
    pub session: u64,
    /// Number of the subscription in the connection.
    pub number: Number,
}

/// Why a subscription is refused or has ended. Part of the messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Refusal {
    /// The two nodes disagree about the leader, its epoch or the replicas; one of them will get newer metadata.
    NotLeader,
    /// The leader cannot read the follower's next records.
    Unreadable,
    /// The follower has to repair its log first.
    Mismatch(Mismatch),
}

/// The leader's knowledge of another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::partition) struct Follower {
    pub(in crate::partition) id: BrokerId,
    pub(in crate::partition) subscriber: Option<Subscriber>,
    /// Its acknowledged end; -1 until it has subscribed in this epoch.
    pub(in crate::partition) ack_end: Offset,
    pub(in crate::partition) log_start: Offset,
    /// The leader's log start offset when it subscribed.
    pub(in crate::partition) start_needed: Offset,
    /// It has everything that the leader had at this time.
    pub(in crate::partition) caught_up_us: Option<u64>,
    /// An end of the leader's log with its time. Under steady load a follower never reaches the current end, but it reaches this one.
    target: (Offset, u64),
    /// Consumers were sent to it (KIP-392).
    serves_consumers: bool,
}

impl Follower {
    /// True if it is subscribed and has all records below `log_end`.
    pub(in crate::partition) fn is_level(&self, log_end: Offset) -> bool {
        self.subscriber.is_some() && self.ack_end >= log_end
    }
}

/// How far one replica has stored its log, and how far its peers have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredEnd {
    pub(crate) node: BrokerId,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) own: Offset,
    pub(crate) of_peers: Offset,
}

/// State of the leader of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderState {
    pub(in crate::partition) id: BrokerId,
    epoch: LeaderEpoch,
    pub(in crate::partition) partition_epoch: i32,
    /// The log end offset when the epoch began. Earlier leaders may have acknowledged everything below it.
    pub(in crate::partition) epoch_start: Offset,
    pub(super) high_watermark: Offset,
    pub(in crate::partition) ack_end: Offset,
    pub(in crate::partition) isr: Arc<[BrokerId]>,
    min_isr: usize,
    pub(in crate::partition) followers: Vec<Follower>,
    /// The ISR that was requested for this partition epoch, with broker epochs. The controller may accept it until that epoch has passed.
    pub(in crate::partition) proposal: Option<Vec<(BrokerId, i64)>>,
    /// Since when a replica that lags has to leave the ISR, while a proposal is open.
    pub(in crate::partition) shrinking_since_us: Option<u64>,
    /// Set while the metadata name a successor.
    pub(in crate::partition) handover: Option<Box<Handover>>,
    pub(super) majority: Option<Box<Majority>>,
}

impl LeaderState {
    /// Begins the epoch of `image` as its leader. The records below `high_watermark` are known to be committed.
    pub fn new(image: &PartitionImage, min_isr: usize, own: LogPosition, high_watermark: Offset, now_us: u64) -> LeaderState {
        let mut state = LeaderState {
            id: image.leader,
            epoch: image.leader_epoch,
            partition_epoch: image.partition_epoch,
            epoch_start: own.end,
            high_watermark,
            ack_end: own.ack_end,
            isr: Arc::clone(&image.isr),
            min_isr,
            followers: Vec::new(),
            proposal: None,
            shrinking_since_us: None,
            handover: None,
            majority: Majority::inherited(image),
        };
        state.apply(image, min_isr, now_us);
        state
    }

    /// How far each replica has stored the log, beside its peers in sync. Of followers outside the ISR only those that `is_watched` names.
    ///
    /// A follower is compared with a majority of the replicas, so that followers which are slow alike accuse nobody. The leader is
    /// compared with its quickest follower.
    pub(crate) fn stored_ends(&self, is_watched: impl Fn(BrokerId) -> bool) -> Vec<StoredEnd> {
        // One that has not subscribed in this epoch may only lack the metadata.
        let followers = self.followers.iter().filter(|follower| follower.ack_end != Offset::NONE);
        let all = Vec::from_iter(followers.map(|follower| (follower.id, follower.ack_end)).chain([(self.id, self.ack_end)]));
        let mut in_sync = Vec::from_iter(all.iter().copied().filter(|(id, _)| self.isr.contains(id)));
        in_sync.sort_unstable_by_key(|(_, end)| std::cmp::Reverse(*end));
        let compare = |(node, own): (BrokerId, Offset)| {
            let peers = if node == self.id { 1 } else { isr_floor(self.followers.len() + 1, 1) };
            let (_, of_peers) = *in_sync.iter().filter(|(id, _)| *id != node).nth(peers - 1)?;
            Some(StoredEnd { node, epoch: self.epoch, own, of_peers })
        };
        all.iter().copied().filter(|(id, _)| self.isr.contains(id) || is_watched(*id)).filter_map(compare).collect()
    }

    /// Keeps counting the lag of the followers that were behind in the same node's epoch just before. Each reassignment raises the epoch.
    pub(in crate::partition) fn after(mut self, before: &LeaderState, log_end: Offset) -> LeaderState {
        let is_next = self.epoch.get() == before.epoch.get().saturating_add(1);
        for was in before.followers.iter().filter(|was| is_next && before.isr.contains(&was.id) && !was.is_level(log_end)) {
            if let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == was.id) {
                follower.caught_up_us = follower.caught_up_us.min(was.caught_up_us);
            }
        }
        self
    }

    /// Applies a change of the ISR, the replicas or the minimum within the epoch. `image` and `min_isr` must come from one metadata image.
    pub fn apply(&mut self, image: &PartitionImage, min_isr: usize, now_us: u64) {
        if image.partition_epoch != self.partition_epoch {
            (self.proposal, self.shrinking_since_us) = (None, None);
        }
        (self.partition_epoch, self.isr, self.min_isr) = (image.partition_epoch, Arc::clone(&image.isr), min_isr);
        self.set_successor(image.successor());
        self.followers.retain(|follower| image.replicas.contains(&follower.id));
        self.follow_slack(image);
        for &id in image.replicas.iter() {
            if id != self.id && self.followers.iter().all(|follower| follower.id != id) {
                self.followers.push(Follower {
                    id,
                    subscriber: None,
                    ack_end: Offset::NONE,
                    log_start: Offset::NONE,
                    start_needed: Offset::NONE,
                    caught_up_us: image.isr.contains(&id).then_some(now_us),
                    target: (Offset::MAX, now_us),
                    serves_consumers: false,
                });
            }
        }
        self.advance();
        self.check();
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The records below this offset are committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Number of replicas in the published ISR.
    pub fn in_sync_count(&self) -> usize {
        self.isr.len()
    }

    /// The number of in-sync replicas that acks=all and the high watermark need. While the ISR lacks a rack, that is more than it has.
    pub fn min_isr(&self) -> usize {
        self.min_isr
    }

    /// True if an earlier leader may have reported a higher high watermark (KIP-207).
    pub(crate) fn is_behind_earlier_leader(&self) -> bool {
        !self.followers.is_empty() && self.high_watermark < self.epoch_start
    }

    /// Notes that the leader's own log satisfies the durability class up to `end`.
    pub(crate) fn own_ack_end(&mut self, end: Offset) {
        self.ack_end = end;
        self.advance();
    }

    /// Notes that the log has grown from `before` to `end`.
    pub fn appended(&mut self, before: Offset, end: Offset, now_us: u64) {
        self.check_append(before, end);
        for follower in self.followers.iter_mut().filter(|follower| follower.is_level(before)) {
            (follower.caught_up_us, follower.target) = (Some(now_us), (end, now_us));
        }
        if let Some(majority) = &mut self.majority {
            majority.appended(end, now_us);
        }
    }

    /// Starts a follower's subscription in place of its earlier one. Returns the offset from which it needs records.
    pub fn subscribe(
        &mut self,
        who: Subscriber,
        epoch: LeaderEpoch,
        position: LogPosition,
        log: &impl LogShape,
        now_us: u64,
    ) -> Result<Offset, Refusal> {
        let follower = self.followers.iter_mut().find(|follower| follower.id == who.replica).ok_or(Refusal::NotLeader)?;
        let is_outdated = follower.subscriber.is_some_and(|known| known.broker_epoch > who.broker_epoch);
        if is_outdated || (epoch != self.epoch && !planted!(OldSubscriptionAccepted)) {
            return Err(Refusal::NotLeader);
        }
        let (own, compared) = (log.position(), divergence::compare(log, self.epoch, position));
        if compared.is_ok() || planted!(DivergingCounts) {
            (follower.subscriber, follower.start_needed, follower.target) = (Some(who), own.start, (own.end, now_us));
            self.progress(who, position.ack_end.min(position.end), position.start, own.end, now_us);
        }
        self.check();
        compared.map_err(Refusal::Mismatch)
    }

    /// Lets a follower whose log begins at `start` join the ISR once that is `needed`. It may keep records that a tier has taken from here.
    pub(in crate::partition) fn need_start(&mut self, replica: BrokerId, start: Offset, needed: Offset) {
        if let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == replica) {
            follower.log_start = start;
            follower.start_needed = needed;
        }
    }

    /// Notes a follower's acknowledged end and log start offset. Reports of an ended subscription do not count.
    pub fn progress(&mut self, who: Subscriber, ack_end: Offset, log_start: Offset, log_end: Offset, now_us: u64) {
        let Some(follower) = self.followers.iter_mut().find(|follower| follower.subscriber == Some(who)) else { return };
        (follower.ack_end, follower.log_start) = (ack_end.min(log_end), log_start);
        if ack_end >= follower.target.0 {
            follower.caught_up_us = Some(if ack_end >= log_end { now_us } else { follower.target.1 });
            follower.target = (log_end, now_us);
        }
        if let Some(majority) = &mut self.majority {
            majority.stored(who.replica, ack_end, now_us);
        }
        self.advance();
    }

    /// Ends a subscription. The follower's lag is counted from now on, also if nothing is appended.
    pub(crate) fn unsubscribe(&mut self, who: Subscriber, log_end: Offset, now_us: u64) {
        let Some(follower) = self.followers.iter_mut().find(|follower| follower.subscriber == Some(who)) else { return };
        if follower.is_level(log_end) {
            follower.caught_up_us = Some(now_us);
        }
        follower.subscriber = None;
    }

    /// True until a subscription has ended or was replaced.
    pub fn is_subscribed(&self, who: Subscriber) -> bool {
        self.followers.iter().any(|follower| follower.subscriber == Some(who))
    }

    /// True if this replica is in the ISR or may be at any moment.
    pub fn counts(&self, replica: BrokerId) -> bool {
        let proposed = self.proposal.as_ref().map(|isr| isr.iter().any(|(id, _)| *id == replica));
        match proposed {
            Some(false) if planted!(PendingShrinkCounts) => false,
            Some(true) if !planted!(PendingExpansionIgnored) => true,
            _ => self.isr.contains(&replica),
        }
    }

    /// The follower that keeps the high watermark below the leader's own acknowledged end.
    pub fn awaited(&self) -> Option<BrokerId> {
        let behind = self.followers.iter().filter(|follower| follower.ack_end < self.ack_end && self.counts(follower.id));
        behind.min_by_key(|follower| follower.ack_end).map(|follower| follower.id).filter(|_| self.high_watermark < self.ack_end)
    }

    /// Records that the slowest follower lacks, among those that have reported in this epoch.
    pub(crate) fn largest_lag(&self, log_end: Offset) -> i64 {
        let known = self.followers.iter().filter(|follower| follower.ack_end != Offset::NONE);
        known.map(|follower| log_end - follower.ack_end).max().unwrap_or(0)
    }

    /// True if all followers that are subscribed or in sync have deleted the records below `start`.
    pub(crate) fn followers_start_at(&self, start: Offset) -> bool {
        let mut live = self.followers.iter().filter(|follower| follower.subscriber.is_some() || self.counts(follower.id));
        live.all(|follower| follower.log_start >= start)
    }

    /// Lets a follower serve a consumer that reads at `offset`, if it is in sync and has that offset (KIP-392).
    pub(crate) fn send_consumer_to(&mut self, replica: BrokerId, offset: Offset) -> bool {
        let Some(follower) = self.followers.iter_mut().find(|follower| follower.id == replica) else { return false };
        let fits =
            self.isr.contains(&replica) && follower.subscriber.is_some() && (follower.log_start..=follower.ack_end).contains(&offset);
        follower.serves_consumers |= fits;
        fits
    }

    /// True if consumers may wait for this follower's high watermark.
    pub(crate) fn serves_consumers(&self, replica: BrokerId) -> bool {
        self.followers.iter().any(|follower| follower.id == replica && follower.serves_consumers)
    }

    pub(in crate::partition) fn advance(&mut self) {
        if self.isr.len() < self.min_isr && !planted!(MinIsrIgnored) {
            return;
        }
        let is_ignored = |follower: &Follower| planted!(SilentFollowerIgnored) && follower.ack_end == Offset::NONE;
        let counted = self.followers.iter().filter(|follower| self.counts(follower.id) && !is_ignored(follower));
        let lowest = counted.fold(self.ack_end, |lowest, follower| lowest.min(follower.ack_end));
        match self.majority {
            None => self.high_watermark = self.high_watermark.max(lowest),
            Some(_) => self.advance_by_majority(lowest),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::partition::replica::divergence::tests::Shape;

    /// A partition on the nodes 1, 2 and 3, led by 1 in epoch 5.
    pub(crate) fn image(isr: &[i32], partition_epoch: i32) -> PartitionImage {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId::new).collect::<Vec<_>>();
        PartitionImage { partition_epoch, ..PartitionImage::new(&ids(&[1, 2, 3]), &ids(isr), BrokerId::new(1), LeaderEpoch::new(5)) }
    }

    /// The leader's log.
    pub(crate) const LOG: Shape = Shape(0, 100, &[(4, 0)]);

    /// A leader with a minimum of 2 and the high watermark 10.
    pub(crate) fn leader(isr: &[i32]) -> LeaderState {
        LeaderState::new(&image(isr, 0), 2, LOG.position(), Offset::new(10), 0)
    }

    pub(crate) fn who(replica: i32) -> Subscriber {
        Subscriber { replica: BrokerId::new(replica), broker_epoch: 7, session: 1, number: 1 }
    }

    pub(crate) fn subscribe(state: &mut LeaderState, who: Subscriber, end: i64, now_us: u64) -> Result<Offset, Refusal> {
        state.subscribe(who, LeaderEpoch::new(5), Shape(0, end, &[(4, 0)]).position(), &LOG, now_us)
    }

    #[test]
    fn the_slowest_in_sync_replica_decides_and_a_change_of_the_isr_forgets_nothing() {
        let mut state = leader(&[1, 2, 3]);
        subscribe(&mut state, who(2), 50, 0).unwrap();
        assert_eq!(state.high_watermark().get(), 10, "3 has not subscribed");
        subscribe(&mut state, who(3), 20, 0).unwrap();
        assert_eq!((state.high_watermark().get(), state.largest_lag(100.into())), (20, 80));
        state.apply(&image(&[1, 2], 1), 2, 0);
        assert_eq!((state.high_watermark().get(), state.is_behind_earlier_leader()), (50, true));
        state.apply(&image(&[1], 2), 2, 0);
        assert_eq!(state.high_watermark().get(), 50, "below the minimum");
        state.apply(&image(&[1], 2), 1, 0);
        assert_eq!((state.high_watermark().get(), state.is_behind_earlier_leader()), (100, false));
    }

    #[test]
    fn only_the_newest_subscription_of_a_replica_counts() {
        let mut state = leader(&[1, 2]);
        let (old, new) = (who(2), Subscriber { broker_epoch: 8, session: 2, ..who(2) });
        subscribe(&mut state, old, 20, 0).unwrap();
        subscribe(&mut state, new, 20, 0).unwrap();
        state.progress(old, 90.into(), Offset::ZERO, 100.into(), 0);
        state.unsubscribe(old, 100.into(), 0);
        assert_eq!((state.high_watermark().get(), state.is_subscribed(new)), (20, true));
        assert_eq!(subscribe(&mut state, old, 90, 0), Err(Refusal::NotLeader));
        assert_eq!(subscribe(&mut state, who(9), 90, 0), Err(Refusal::NotLeader), "not a replica");
    }

    #[test]
    fn consumers_are_sent_only_to_a_follower_in_sync_that_has_their_offset() {
        let mut state = leader(&[1, 2]);
        for replica in [2, 3] {
            subscribe(&mut state, who(replica), 50, 0).unwrap();
        }
        let mut send = |replica: i32, offset: i64| state.send_consumer_to(replica.into(), offset.into());
        assert_eq!([send(3, 5), send(2, 51), send(2, 50)], [false, false, true]);
        assert!(state.serves_consumers(2.into()) && !state.serves_consumers(3.into()));
    }
}
