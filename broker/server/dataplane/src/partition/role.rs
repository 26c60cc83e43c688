//! `Role`: this node's role in a partition, as its leader or as a replica that follows another node. Pure.

use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::replica::divergence::LogPosition;
use super::replica::leader::LeaderState;
use crate::metadata::PartitionImage;
use crate::planted::planted;

/// The times that this node has lost the lead of a partition. While their number stays the same, its log is not truncated.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LostLeads {
    pub(super) count: u64,
    /// The high watermark at the last one.
    pub(super) high_watermark: Offset,
}

/// The role that the metadata assigns to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node accepts appends and serves readers.
    Leader(LeaderState),
    /// Another node leads, or no node does.
    Follower(FollowerState),
    /// The partition is deleted, or its log takes no more writes.
    Closed {
        /// The last leader epoch.
        epoch: LeaderEpoch,
    },
}

/// What a follower knows of its leader. The offsets are -1 until the leader has accepted the follower's log in this epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerState {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start: Offset,
}

impl Role {
    /// A follower that has not heard from the leader of `epoch`.
    pub fn follower(epoch: LeaderEpoch) -> Role {
        Role::Follower(FollowerState { epoch, high_watermark: Offset::NONE, log_start: Offset::NONE })
    }

    /// Takes the role that `image` assigns to `broker`. Within a leader epoch it keeps what it knows of the other replicas.
    pub fn apply(
        &mut self,
        broker: BrokerId,
        image: &PartitionImage,
        min_isr: usize,
        own: LogPosition,
        high_watermark: Offset,
        now_us: u64,
    ) {
        let (leads, same_epoch) = (image.leader == broker, self.epoch() == image.leader_epoch);
        match self {
            Role::Closed { .. } => {}
            Role::Leader(leader) if leads && same_epoch => leader.apply(image, min_isr, now_us),
            Role::Leader(leader) if leads => *leader = LeaderState::new(image, min_isr, own, high_watermark, now_us).after(leader, own.end),
            _ if leads => *self = Role::Leader(LeaderState::new(image, min_isr, own, high_watermark, now_us)),
            Role::Follower(_) if same_epoch => {}
            _ => *self = Role::follower(image.leader_epoch),
        }
    }

    /// Neither leads nor copies in `epoch`, for which this node is elected.
    pub(crate) fn stand_by(&mut self, epoch: LeaderEpoch) {
        if !matches!(self, Role::Closed { .. }) {
            *self = Role::follower(epoch);
        }
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        match self {
            Role::Leader(leader) => leader.epoch(),
            Role::Follower(FollowerState { epoch, .. }) | Role::Closed { epoch } => *epoch,
        }
    }

    /// The leader's state; `None` if this node is not the leader.
    pub fn leader(&self) -> Option<&LeaderState> {
        if let Role::Leader(leader) = self { Some(leader) } else { None }
    }

    /// The same, to change it.
    pub(crate) fn leader_mut(&mut self) -> Option<&mut LeaderState> {
        if let Role::Leader(leader) = self { Some(leader) } else { None }
    }

    /// The high watermark when this node's acknowledged end is `ack_end`. It is never below the one `before`.
    #[inline]
    pub fn high_watermark(&mut self, ack_end: Offset, before: Offset) -> Offset {
        match self {
            Role::Leader(leader) => {
                leader.own_ack_end(ack_end);
                leader.high_watermark()
            }
            Role::Follower(leader) if planted!(FollowerWatermarkUnbounded) => before.max(leader.high_watermark),
            Role::Follower(leader) => before.max(leader.high_watermark.min(ack_end)),
            Role::Closed { .. } => before,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::replica::divergence::LogShape;
    use crate::partition::replica::leader::tests::{LOG, image, subscribe, who};

    #[test]
    fn a_leader_keeps_its_followers_within_an_epoch_and_not_beyond() {
        let mut role = Role::follower(LeaderEpoch::NONE);
        let mut apply = |broker: i32, image: PartitionImage, subscribes: bool| {
            role.apply(broker.into(), &image, 2, LOG.position(), Offset::ZERO, 0);
            let leader = role.leader_mut()?;
            if subscribes {
                subscribe(leader, who(2), 50, 0).unwrap();
            }
            Some(leader.is_subscribed(who(2)))
        };
        assert_eq!(apply(1, image(&[1, 2, 3], 0), true), Some(true));
        assert_eq!(apply(1, image(&[1, 2], 1), false), Some(true));
        assert_eq!(apply(1, PartitionImage { leader_epoch: 6.into(), ..image(&[1, 2], 2) }, false), Some(false));
        assert_eq!(apply(1, PartitionImage { leader_epoch: 7.into(), leader: BrokerId::NONE, ..image(&[], 3) }, false), None);
    }
}
