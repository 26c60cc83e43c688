//! Heartbeat, and the end of a session when heartbeats stop.

use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;

use super::state::ClassicState;
use super::{ClassicGroup, Context, Slot, Token};
use crate::messages::{GroupResponse, Heartbeat};

impl Slot {
    pub(super) fn heartbeat(&mut self, ctx: &mut Context<'_>, token: Token, request: &Heartbeat) {
        let group = self.classic(&request.group_id);
        let error = group.map_or(ErrorCode::UnknownMemberId, |group| group.heartbeat(ctx, request));
        ctx.answer(token, GroupResponse::Heartbeat(error));
    }
}

impl ClassicGroup {
    fn heartbeat(&self, ctx: &mut Context<'_>, request: &Heartbeat) -> ErrorCode {
        let error = self.validate_generation(&request.member_id, request.instance_id.as_deref(), request.generation_id);
        if !error.is_ok() {
            return error;
        }
        match self.state {
            ClassicState::Empty | ClassicState::Dead => ErrorCode::UnknownMemberId,
            ClassicState::PreparingRebalance => {
                self.touch(ctx, &request.member_id);
                ErrorCode::RebalanceInProgress
            }
            // Consumers send heartbeats from the response to JoinGroup on, before they have an assignment.
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.touch(ctx, &request.member_id);
                ErrorCode::None
            }
        }
    }

    /// Ends a session. A member stays if it is waiting for the group instead of the group for it, unless it is a new member that has waited
    /// too long.
    pub(super) fn session_expired(&mut self, ctx: &mut Context<'_>, member_id: &Rc<str>) {
        if self.pending_joins.contains(member_id) {
            return self.drop_pending_join(ctx, member_id);
        }
        let Some(member) = self.members.get(member_id) else { return };
        let waits = member.awaiting_join.is_some() || member.awaiting_sync.is_some();
        if waits && !member.is_new {
            return;
        }
        tracing::info!(group = %self.id, member = %member_id, "the session is over, the member is removed");
        self.remove_and_rebalance(ctx, member_id, "a session is over");
    }
}
