//! A standby gives no partition to a member of a group whose offsets it copies, so that no group runs on both sites.

use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;

use super::{Context, Slot};
use crate::messages::GroupRequest;

impl Slot {
    /// The error for such a member. Without heartbeats, its session ends.
    pub(super) fn refusal_of_standby(&self, ctx: &Context<'_>, request: &GroupRequest) -> Option<ErrorCode> {
        if !request.is_of_member() || !ctx.cluster.is_standby() {
            return None;
        }
        // Nobody else can commit here.
        let mut offsets = self.image.offsets.get(request.group_id()?)?.values().flatten();
        offsets.find(|(partition, value)| **partition >= 0 && value.offset >= Offset::ZERO)?;
        let epoch = match request {
            GroupRequest::Join(_) => 0,
            GroupRequest::ConsumerHeartbeat(asked) => asked.member_epoch,
            GroupRequest::StreamsHeartbeat(asked) => asked.request.member_epoch,
            _ => 1,
        };
        match epoch {
            // It leaves.
            ..0 => None,
            // Every client tries again after this error, and joins once the standby is promoted.
            0 => Some(ErrorCode::NotCoordinator),
            // Only after this one does it give up its partitions.
            1.. => Some(ErrorCode::UnknownMemberId),
        }
    }
}
