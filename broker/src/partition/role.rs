//! `Role`: this node's role in a partition, as its leader or as a replica that follows another node. Pure.

use coreline_wire::ids::{BrokerId, LeaderEpoch, Offset};

use super::leader::LeaderState;
use crate::metadata::PartitionImage;

/// The role that the metadata assigns to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node accepts appends and serves readers.
    Leader(LeaderState),
    /// Another node leads, or no node does.
    Follower {
        /// The leader epoch.
        epoch: LeaderEpoch,
    },
    /// The partition is deleted, or its log takes no more writes.
    Closed {
        /// The last leader epoch.
        epoch: LeaderEpoch,
    },
}

impl Role {
    /// The role that `image` assigns to `broker`. All in-sync replicas are known to have the records below `high_watermark`.
    pub fn of(broker: BrokerId, image: &PartitionImage, high_watermark: Offset) -> Role {
        if image.leader == broker {
            Role::Leader(LeaderState::new(image.leader_epoch, &image.isr, high_watermark))
        } else {
            Role::Follower { epoch: image.leader_epoch }
        }
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        match self {
            Role::Leader(leader) => leader.epoch(),
            Role::Follower { epoch } | Role::Closed { epoch } => *epoch,
        }
    }

    /// The leader's state; `None` if this node is not the leader.
    pub fn leader(&self) -> Option<&LeaderState> {
        if let Role::Leader(leader) = self { Some(leader) } else { None }
    }

    /// Notes that a replica has all records below `end`. Returns the high watermark if it has increased, which only happens on the leader.
    pub fn replica_end(&mut self, replica: BrokerId, end: Offset) -> Option<Offset> {
        if let Role::Leader(leader) = self { leader.replica_end(replica, end) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const ONE: BrokerId = BrokerId::new(1);
    const TWO: BrokerId = BrokerId::new(2);

    #[test]
    fn only_the_node_that_the_metadata_name_leads() {
        let both: Arc<[BrokerId]> = Arc::from([ONE, TWO]);
        let image = PartitionImage::new(&both, &both, ONE, LeaderEpoch::new(7));
        let (mut leader, mut follower) = (Role::of(ONE, &image, Offset::new(5)), Role::of(TWO, &image, Offset::new(5)));
        assert_eq!((leader.epoch().get(), follower.epoch().get()), (7, 7));
        assert_eq!((leader.leader().map(LeaderState::in_sync_count), follower.leader()), (Some(2), None));
        let (eight, nine) = (Offset::new(8), Offset::new(9));
        assert_eq!((leader.replica_end(ONE, nine), leader.replica_end(TWO, eight)), (None, Some(eight)));
        assert_eq!((follower.replica_end(ONE, nine), follower.replica_end(TWO, nine)), (None, None));
    }
}
