//! Tells how near the coordinator is to its limits of groups and of members, without a walk through all groups.

use super::GroupCoordinator;
use crate::messages::GroupRequest;

impl GroupCoordinator {
    /// The number of groups, and its limit. Idle groups do not count, because they make room.
    pub fn groups_and_limit(&self) -> (usize, usize) {
        (self.group_count().saturating_sub(self.slots.iter().map(|slot| slot.idle_groups).sum()), self.config.max_groups)
    }

    /// The members of the group that is nearest to its limit, and that limit. A heartbeat of any member brings it up to date.
    pub fn members_and_limit(&self) -> (usize, usize) {
        self.size_of(&self.fullest)
    }

    pub(super) fn watch_size(&mut self, request: &GroupRequest, group_id: &str) {
        use GroupRequest::{ConsumerHeartbeat, Heartbeat, ShareHeartbeat, StreamsHeartbeat, Sync};
        if matches!(request, Sync(_) | Heartbeat(_) | ConsumerHeartbeat(_) | ShareHeartbeat(_) | StreamsHeartbeat(_)) {
            let ((members, limit), (most, their_limit)) = (self.size_of(group_id), self.members_and_limit());
            if members.saturating_mul(their_limit) > most.saturating_mul(limit) {
                group_id.clone_into(&mut self.fullest);
            }
        }
    }

    fn size_of(&self, group_id: &str) -> (usize, usize) {
        let (config, slot) = (&self.config, self.slot_of(group_id));
        let size = slot.and_then(|slot| {
            (slot.classic(group_id).map(|group| (group.members().len(), config.max_size)))
                .or_else(|| Some((slot.image.consumer.get(group_id)?.members.len(), config.consumer_max_size)))
                .or_else(|| Some((slot.image.share.get(group_id)?.members.len(), config.share_max_size)))
                .or_else(|| Some((slot.image.streams.get(group_id)?.members.len(), config.streams_max_size)))
        });
        size.unwrap_or((0, config.max_size))
    }
}
