//! KIP-345: static members that return to a stable group get new ids without a rebalance. The old ids are fenced.
//!
//! A new id must be durable before it is told, and the record of a classic group has all its members. So the members that return during
//! such a write share the next one, and a large group pauses in between. Diverges: Kafka writes the whole group for each of them.

use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;

use super::join::{member_id, refuse};
use super::member::Member;
use super::pacing;
use super::state::ClassicState;
use super::write::{PendingWrite, StaticRejoin};
use super::{ClassicGroup, Context, Group, Slot, Timer, Token, append_error};
use crate::group::record::Record;
use crate::messages::{GroupRequest, GroupResponse, JoinGroup};

/// A JoinGroup that has changed nothing yet.
#[derive(Debug)]
pub(super) struct Return {
    pub(super) token: Token,
    pub(super) request: JoinGroup,
    pub(super) nonce: [u8; 16],
}

impl Slot {
    pub(super) fn take_return(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, new: Return) {
        match self.returning.get_mut(group_id) {
            None => self.admit_returns(ctx, group_id, vec![new]),
            Some(queue) if queue.len() >= ctx.config.max_pending_writes || ctx.writes.is_state_overdue(group_id) => {
                refuse(ctx, new.token, ErrorCode::CoordinatorNotAvailable, "");
            }
            Some(queue) => queue.push(new),
        }
    }

    /// Handles the end of the write of new ids.
    pub(super) fn returns_written(
        &mut self,
        ctx: &mut Context<'_>,
        group_id: &str,
        all: Vec<StaticRejoin>,
        outcome: Result<(), ErrorCode>,
    ) {
        let mut pause_ms = 0;
        if let Some(Group::Classic(group)) = self.groups.get_mut(group_id) {
            group.returns_written(ctx, all, outcome);
            // Whether undone or not: write the group again if the log differs from it.
            group.unwritten = outcome.is_err() && group.settled_value().as_ref() != self.image.groups.get(group_id);
            pause_ms = pacing::pause_after_record_ms(group.members.len());
        }
        match pause_ms {
            0 => self.release_returns(ctx, &Rc::from(group_id)),
            _ => ctx.set_timer(Timer::Returns(Rc::from(group_id)), pause_ms),
        }
    }

    /// Decides about the members that have waited. The group may be in any state by now, or of another kind.
    pub(super) fn release_returns(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>) {
        let waited = self.returning.remove(group_id).unwrap_or_default();
        let group = self.classic(group_id).filter(|_| !self.converting.contains(group_id));
        let is_return = |one: &Return| group.is_some_and(|group| group.is_return(&one.request, ctx.config.max_size));
        let (returns, others): (Vec<_>, Vec<_>) = waited.into_iter().partition(is_return);
        if !returns.is_empty() {
            self.admit_returns(ctx, group_id, returns);
        }
        for Return { token, request, nonce } in others {
            // The group had its place when the request came, so the limit of groups does not apply.
            self.dispatch(ctx, token, GroupRequest::Join(request), nonce, false);
        }
    }

    /// Refuses the members that wait behind an overdue write.
    pub(super) fn refuse_returns(&mut self, ctx: &mut Context<'_>, group_id: &str, error: ErrorCode) {
        let waiting = self.returning.get_mut(group_id).map(std::mem::take).unwrap_or_default();
        waiting.into_iter().for_each(|one| refuse(ctx, one.token, error, ""));
    }

    /// Drops a request whose client has gone away, so that it fences nobody.
    pub(super) fn forget_return(&mut self, token: Token, group_id: &str) {
        if let Some(queue) = self.returning.get_mut(group_id) {
            queue.retain(|one| one.token != token);
        }
    }

    fn admit_returns(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, returns: Vec<Return>) {
        if self.classic_mut(group_id).is_some_and(|group| group.admit_returns(ctx, returns)) {
            self.returning.insert(group_id.clone(), Vec::new());
        }
    }
}

impl ClassicGroup {
    /// Whether the request is that of a static member that may return without a rebalance.
    pub(super) fn is_return(&self, request: &JoinGroup, max_size: usize) -> bool {
        self.is(ClassicState::Stable)
            && request.member_id.is_empty()
            && request.instance_id.as_ref().is_some_and(|instance_id| self.static_members.contains_key(instance_id))
            && self.has_room("", max_size)
            && self.supports(&request.protocol_type, &request.protocols)
    }

    /// Gives the members their new ids. Returns whether a write has begun.
    fn admit_returns(&mut self, ctx: &mut Context<'_>, returns: Vec<Return>) -> bool {
        let all = Vec::from_iter(returns.into_iter().filter_map(|one| self.renew(ctx, one)));
        if all.is_empty() {
            return false;
        }
        if self.select_protocol() == self.protocol_name {
            self.subscribed = self.subscriptions();
            // This record also has what a failed write has left out.
            self.unwritten = false;
            let record = Record::Group { group: self.id.to_string(), value: self.settled_value() };
            ctx.append(vec![record], PendingWrite::StaticRejoin(all));
            return true;
        }
        for StaticRejoin { token, new_id, .. } in all {
            match self.members.get_mut(&new_id) {
                Some(member) => member.awaiting_join = Some(token),
                None => refuse(ctx, token, ErrorCode::FencedInstanceId, &new_id),
            }
        }
        self.rebalance_or_complete(ctx, "a static member's return changes the protocol");
        false
    }

    /// `None` if the request is refused.
    fn renew(&mut self, ctx: &mut Context<'_>, Return { token, request, nonce }: Return) -> Option<StaticRejoin> {
        // Those before it may have given up protocols.
        if !self.supports(&request.protocol_type, &request.protocols) {
            refuse(ctx, token, ErrorCode::InconsistentGroupProtocol, "");
            return None;
        }
        let instance_id = request.instance_id.as_deref().unwrap_or_default();
        let new_id = member_id(instance_id, nonce);
        let old_leader = self.leader.clone();
        let old_id = self.static_members.get(instance_id).cloned();
        let Some(old) = old_id.and_then(|old_id| self.replace(ctx, &old_id, &new_id)) else {
            refuse(ctx, token, ErrorCode::UnknownMemberId, "");
            return None;
        };
        self.set_protocols(&new_id, request.protocols);
        if let Some(member) = self.members.get_mut(&new_id) {
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
            member.session_timeout_ms = request.session_timeout_ms;
        }
        self.touch(ctx, &new_id);
        Some(StaticRejoin { token, old, new_id, old_leader, supports_skip_assignment: request.supports_skip_assignment })
    }

    fn returns_written(&mut self, ctx: &mut Context<'_>, all: Vec<StaticRejoin>, outcome: Result<(), ErrorCode>) {
        let Err(error) = outcome else { return all.into_iter().for_each(|rejoin| self.answer_return(ctx, rejoin)) };
        // Backwards, because one instance may have returned twice.
        for StaticRejoin { token, old, new_id, .. } in all.into_iter().rev() {
            self.undo_replace(ctx, old, &new_id);
            refuse(ctx, token, append_error(error), "");
        }
        if self.is(ClassicState::Stable) {
            self.subscribed = self.subscriptions();
        }
    }

    fn answer_return(&self, ctx: &mut Context<'_>, rejoin: StaticRejoin) {
        let StaticRejoin { token, old, new_id, old_leader, supports_skip_assignment } = rejoin;
        let error = self.validate_member(&new_id, old.instance_id.as_deref());
        if !error.is_ok() {
            return refuse(ctx, token, error, &new_id);
        }
        let is_leader = self.is_leader(&new_id);
        let mut answer = self.join_answer(&new_id, supports_skip_assignment && is_leader);
        if supports_skip_assignment {
            answer.skip_assignment = is_leader;
        } else {
            // A client without KIP-814 must not see itself as the leader, or it would compute an assignment.
            answer.leader = old_leader.as_deref().unwrap_or_default().to_owned();
        }
        ctx.answer(token, GroupResponse::Join(answer));
    }

    /// Restores the old id after the write of the new one has failed, unless the group has changed since.
    fn undo_replace(&mut self, ctx: &mut Context<'_>, old: Member, new_id: &Rc<str>) {
        let instance = old.instance_id.as_ref().and_then(|instance_id| self.static_members.get(instance_id));
        if !self.is(ClassicState::Stable) || instance != Some(new_id) {
            return;
        }
        tracing::warn!(group = %self.id, member = %old.id, "the return of a static member could not be written and is undone");
        let was_leader = self.is_leader(new_id);
        let was_awaited = self.pending_syncs.contains(new_id);
        self.remove(new_id);
        ctx.clear_timer(self.session_timer(new_id));
        let old_id = old.id.clone();
        self.add(old);
        if was_leader {
            self.leader = Some(old_id.clone());
        }
        if was_awaited {
            self.pending_syncs.insert(old_id.clone());
        }
        self.touch(ctx, &old_id);
    }
}
