//! The leader's side of a partition towards its followers: subscriptions, their progress, and the records that they need.
//!
//! `leader.rs` decides. This file supplies log and time, and tells the followers' connections of changes. Caller: `replication/session.rs`.

use std::rc::Rc;

use coreline_storage::io::Disk;
use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::changes::Changes;
use super::divergence::LogPosition;
use super::leader::{LeaderState, Refusal, Subscriber};
use crate::metadata::objective::isr_floor;
use crate::metadata::slack::Slack;
use crate::partition::{Partition, Watcher};
use crate::time::monotonic_us;

/// A partition as one subscription has to see it. All values are of the same moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The leader's log start offset.
    pub log_start: Offset,
    /// Its high watermark.
    pub high_watermark: Offset,
    /// Its log end offset.
    pub log_end: Offset,
    /// Bytes that the leader has appended so far.
    pub appended_bytes: u64,
    /// Producers wait for this follower: it counts for the high watermark, or the ISR is too small without it and no throttle applies.
    pub in_sync: bool,
    /// The topic's settings throttle this leader or this follower.
    pub throttled: bool,
}

impl<D: Disk> Partition<D> {
    /// Reads the leader's state; `None` if this node is not the leader.
    #[inline(always)]
    pub fn as_leader<T>(&self, read: impl FnOnce(&LeaderState) -> T) -> Option<T> {
        self.role.borrow().leader().map(read)
    }

    /// Changes the leader's state and moves the high watermark accordingly; `None` if this node is not the leader.
    pub fn lead<T>(&self, change: impl FnOnce(&mut LeaderState) -> T) -> Option<T> {
        let outcome = self.role.borrow_mut().leader_mut().map(change);
        self.move_high_watermark();
        outcome
    }

    /// The partition epoch of the ISR that this leader counts with; `None` if this node is not the leader.
    pub fn led_partition_epoch(&self) -> Option<i32> {
        self.as_leader(|leader| leader.partition_epoch)
    }

    /// True if this leader should send clients away, so that they ask for metadata and find its successor if there is one.
    #[inline]
    pub(in crate::partition) fn is_cut_off(&self) -> bool {
        self.as_leader(|leader| leader.is_cut_off(monotonic_us)) == Some(true)
    }

    /// True if this node leads, and the topic and its replicas would let a sick follower stay out of the ISR.
    pub(crate) fn has_spare_replica(&self) -> bool {
        let replicas = self.replica_count();
        let is_above_floor = |leader: &LeaderState| replicas > isr_floor(replicas, leader.min_isr());
        self.config.borrow().evicts_slow_followers && !self.assigned.borrow().is_moving() && self.as_leader(is_above_floor) == Some(true)
    }

    /// The slack that the settings allow for this ISR.
    pub(crate) fn slack_with(&self, isr: &[BrokerId]) -> Option<Slack> {
        let (config, assigned) = (self.config.borrow(), self.assigned.borrow());
        config.commit.as_ref()?.slack(&assigned, isr, assigned.min_isr(config.min_insync_replicas), &config.racks)
    }

    /// True if this node leads, and a follower in sync has stored the records below `end`.
    pub(crate) fn is_stored_by_follower(&self, end: Offset) -> bool {
        self.as_leader(|leader| leader.followers.iter().any(|other| leader.isr.contains(&other.id) && other.is_level(end))) == Some(true)
    }

    /// Starts a follower's subscription, which `changes` is told about from now on. Returns the offset from which it needs records.
    pub fn subscribe(&self, who: Subscriber, epoch: LeaderEpoch, position: LogPosition, changes: &Rc<Changes>) -> Result<Offset, Refusal> {
        // The records of a follower that keeps more than this log may end right at its start. The tier then shows whether they fit.
        let meets = self.has_tier() && position.end == self.log.log_start_offset() && self.ends_as_tier(position);
        let compared = if meets { LogPosition { start: position.end, last_epoch: LeaderEpoch::NONE, ..position } } else { position };
        let from = self.lead(|leader| leader.subscribe(who, epoch, compared, &self.log, monotonic_us())).ok_or(Refusal::NotLeader)??;
        if self.has_tier() {
            let deleted_below = self.deleted_below(self.log.log_start_offset());
            self.lead(|leader| leader.need_start(who.replica, position.start, deleted_below));
        }
        let mut watchers = self.watchers.borrow_mut();
        if let Some(at) = watchers.iter().position(|watcher| watcher.node == who.replica) {
            // The connection of the replaced subscription has to end it.
            watchers.swap_remove(at).tell();
        }
        watchers.push(Watcher { node: who.replica, number: who.number, changes: Rc::clone(changes) });
        drop(watchers);
        self.check_role();
        Ok(from)
    }

    /// Ends a follower's subscription, unless it was replaced.
    pub(crate) fn unsubscribe(&self, who: Subscriber) {
        if self.as_leader(|leader| leader.is_subscribed(who)) == Some(true) {
            self.lead(|leader| leader.unsubscribe(who, self.log.log_end_offset(), monotonic_us()));
            self.watchers.borrow_mut().retain(|watcher| watcher.node != who.replica);
        }
    }

    /// `None` if the subscription has ended.
    pub fn standing(&self, who: Subscriber) -> Option<Standing> {
        let counts = self.as_leader(|leader| leader.is_subscribed(who).then(|| leader.counts(who.replica)))??;
        let throttled = !counts && (self.is_throttled_leader() || self.is_throttled_follower(who.replica));
        Some(Standing {
            log_start: self.log.log_start_offset(),
            high_watermark: self.high_watermark.get(),
            log_end: self.log.log_end_offset(),
            appended_bytes: self.appended_bytes.get(),
            in_sync: counts || !throttled && self.below_min_isr().is_some(),
            throttled,
        })
    }

    /// True if `leader.replication.throttled.replicas` names this node.
    pub(crate) fn is_throttled_leader(&self) -> bool {
        self.config.borrow().throttled_leaders.contains(self.id.partition, self.broker)
    }

    /// True if `follower.replication.throttled.replicas` names a replica that is not in sync.
    pub(crate) fn is_throttled_follower(&self, replica: BrokerId) -> bool {
        self.config.borrow().throttled_followers.contains(self.id.partition, replica) && !self.assigned.borrow().isr.contains(&replica)
    }

    /// Offers the records that were appended at `before` to the followers, without waiting for this node's own disk.
    #[inline]
    pub(in crate::partition) fn appended(&self, before: Offset, bytes: usize) {
        if !self.watchers.borrow().is_empty() {
            self.offer(before, bytes);
        }
    }

    #[inline(never)]
    fn offer(&self, before: Offset, bytes: usize) {
        self.appended_bytes.set(self.appended_bytes.get() + bytes as u64);
        self.lead(|leader| leader.appended(before, self.log.log_end_offset(), monotonic_us()));
        self.tell_watchers();
    }
}
