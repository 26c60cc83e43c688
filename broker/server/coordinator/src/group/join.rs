//! JoinGroup: decides whether a member may join, under which id, and whether that starts a rebalance.
//!
//! Answered at once if nothing changes, otherwise parked in the member until the join phase ends. KIP-345 static members, KIP-394 known
//! member ids, KIP-814 skipped assignments.

use std::rc::Rc;

use coreline_wire::error_code::ErrorCode;

use super::member::Member;
use super::rebalance::answer_parked;
use super::returns::Return;
use super::state::ClassicState;
use super::{ClassicGroup, Context, Group, Slot, TEXT_BYTES_MAX, Timer, Token};
use crate::messages::{GroupResponse, JoinAnswer, JoinGroup};

/// Most bytes of the client id in a generated member id.
const CLIENT_ID_IN_MEMBER_ID_MAX: usize = 1_024;

impl Slot {
    pub(super) fn join(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, nonce: [u8; 16], is_full: bool) {
        let refuse = |ctx: &mut Context<'_>, error| ctx.answer(token, GroupResponse::Join(JoinAnswer::error(error, &request.member_id)));
        let sessions = ctx.config.min_session_timeout_ms..=ctx.config.max_session_timeout_ms;
        if !sessions.contains(&request.session_timeout_ms) {
            return refuse(ctx, ErrorCode::InvalidSessionTimeout);
        }
        if !fits(&request, ctx.config.member_metadata_max_bytes) {
            return refuse(ctx, ErrorCode::InvalidRequest);
        }
        let group_id: Rc<str> = Rc::from(request.group_id.as_str());
        if !self.groups.contains_key(&group_id) {
            if !request.member_id.is_empty() {
                return refuse(ctx, ErrorCode::UnknownMemberId);
            }
            if is_full {
                return refuse(ctx, ErrorCode::CoordinatorNotAvailable);
            }
        }
        let new = || Group::Classic(ClassicGroup::new(group_id.clone(), ctx.now.wall_ms));
        match self.groups.entry(group_id.clone()).or_insert_with(new) {
            Group::Classic(group) if group.is_return(&request, ctx.config.max_size) => {
                self.take_return(ctx, &group_id, Return { token, request, nonce });
            }
            Group::Classic(group) => group.join(ctx, token, request, nonce),
            _ => return refuse(ctx, ErrorCode::InconsistentGroupProtocol),
        }
        self.settle(ctx, &group_id);
    }
}

/// Whether the strings fit a record of the offsets topic, and the metadata its limit.
fn fits(request: &JoinGroup, metadata_bytes_max: usize) -> bool {
    let texts = [&request.member_id, &request.protocol_type, &request.client_id, &request.client_host];
    let texts = texts.into_iter().chain(&request.instance_id).chain(request.protocols.iter().map(|(name, _)| name));
    let metadata_bytes: usize = request.protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum();
    texts.into_iter().all(|text| text.len() <= TEXT_BYTES_MAX - CLIENT_ID_IN_MEMBER_ID_MAX) && metadata_bytes <= metadata_bytes_max
}

impl ClassicGroup {
    fn join(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, nonce: [u8; 16]) {
        if !self.has_room(&request.member_id, ctx.config.max_size) {
            // Remove the member above the limit, so that it does not delay the others.
            if self.expel(ctx, &request.member_id) {
                self.complete_when_all_joined(ctx);
            }
            return refuse(ctx, token, ErrorCode::GroupMaxSizeReached, "");
        }
        if !self.supports(&request.protocol_type, &request.protocols) {
            return refuse(ctx, token, ErrorCode::InconsistentGroupProtocol, &request.member_id);
        }
        if request.member_id.is_empty() {
            self.join_new(ctx, token, request, nonce);
        } else {
            self.join_known(ctx, token, request);
        }
    }

    /// Whether the group has room for a member. During the join phase only members that have rejoined count, so the last ones to join a
    /// group that is too big are refused.
    pub(super) fn has_room(&self, member_id: &str, max_size: usize) -> bool {
        let member = self.members.get(member_id);
        let known = member.is_some() || self.pending_joins.contains(member_id);
        let may_wait = known || self.pending_joins.len() < max_size;
        match self.state {
            ClassicState::Empty | ClassicState::Dead => may_wait,
            ClassicState::PreparingRebalance => {
                // Counting visits all members, so it is left to groups that may be full.
                let is_full = || self.members.len() + usize::from(member.is_none()) > max_size && self.joined_count() >= max_size;
                member.is_some_and(|member| member.awaiting_join.is_some()) || !is_full() && may_wait
            }
            ClassicState::CompletingRebalance | ClassicState::Stable => member.is_some() || self.members.len() < max_size && may_wait,
        }
    }

    fn join_new(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, nonce: [u8; 16]) {
        let new_id = member_id(request.instance_id.as_deref().unwrap_or(&request.client_id), nonce);
        let known = request.instance_id.as_ref().and_then(|instance_id| self.static_members.get(instance_id)).cloned();
        match known {
            Some(old_id) => self.rejoin_static(ctx, token, request, old_id, new_id),
            None if request.instance_id.is_none() && request.requires_known_member_id => {
                // KIP-394: the member must join again with this id, which expires like a session.
                ctx.set_timer(Timer::Session { group: self.id.clone(), member: new_id.clone() }, request.session_timeout_ms);
                self.pending_joins.insert(new_id.clone());
                refuse(ctx, token, ErrorCode::MemberIdRequired, &new_id);
            }
            None => self.add_and_rebalance(ctx, token, request, new_id),
        }
    }

    fn join_known(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup) {
        let member_id: Rc<str> = Rc::from(request.member_id.as_str());
        if self.pending_joins.contains(&member_id) && request.instance_id.is_none() {
            return self.add_and_rebalance(ctx, token, request, member_id);
        }
        let error = self.validate_member(&member_id, request.instance_id.as_deref());
        if !error.is_ok() {
            return refuse(ctx, token, error, &member_id);
        }
        let unchanged = self.members.get(&member_id).is_some_and(|member| member.protocols == request.protocols);
        match self.state {
            ClassicState::PreparingRebalance => self.update_and_rebalance(ctx, token, request, &member_id, "a member rejoins"),
            // The member did not receive the response to its JoinGroup: repeat it.
            ClassicState::CompletingRebalance if unchanged => {
                let answer = self.join_answer(&member_id, self.is_leader(&member_id));
                ctx.answer(token, GroupResponse::Join(answer));
            }
            ClassicState::Stable if self.is_leader(&member_id) => {
                self.update_and_rebalance(ctx, token, request, &member_id, "the leader rejoins");
            }
            // A follower without changes can continue with SyncGroup.
            ClassicState::Stable if unchanged => ctx.answer(token, GroupResponse::Join(self.join_answer(&member_id, false))),
            ClassicState::CompletingRebalance | ClassicState::Stable => {
                self.update_and_rebalance(ctx, token, request, &member_id, "a member changes its metadata");
            }
            ClassicState::Empty | ClassicState::Dead => refuse(ctx, token, ErrorCode::UnknownMemberId, &member_id),
        }
    }

    fn add_and_rebalance(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, member_id: Rc<str>) {
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        if self.initial_delay.is_some() {
            self.new_member_added = true;
        }
        // A new member cannot send heartbeats while its JoinGroup is parked. Its client may have disconnected and joined again under
        // another id, so limit the wait.
        ctx.set_timer(self.session_timer(&member_id), ctx.config.new_member_join_timeout_ms);
        self.add(Member::from_join(member_id, request, token));
        self.rebalance_or_complete(ctx, "a member joins");
    }

    fn update_and_rebalance(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, member_id: &str, reason: &str) {
        self.update(ctx, token, request, member_id);
        self.rebalance_or_complete(ctx, reason);
    }

    /// Updates a rejoining member. Replaces a JoinGroup that it has already parked.
    fn update(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, member_id: &str) {
        self.set_protocols(member_id, request.protocols);
        let Some(member) = self.members.get_mut(member_id) else { return };
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        member.knows_id = true;
        if let Some(superseded) = member.awaiting_join.replace(token) {
            refuse(ctx, superseded, ErrorCode::RebalanceInProgress, member_id);
        }
        if !member.is_new {
            self.touch(ctx, member_id);
        }
    }

    /// KIP-345: a static member rejoins under a new id during a rebalance. `returns` has the same for a stable group.
    fn rejoin_static(&mut self, ctx: &mut Context<'_>, token: Token, request: JoinGroup, old_id: Rc<str>, new_id: Rc<str>) {
        if self.replace(ctx, &old_id, &new_id).is_none() {
            return refuse(ctx, token, ErrorCode::UnknownMemberId, "");
        }
        // The leader may already know the old id and would assign nothing to the new one, so everybody joins again.
        self.update_and_rebalance(ctx, token, request, &new_id, "a static member is back");
    }

    /// Replaces the id of a static member, and answers parked requests of the old id, because there are now two clients.
    pub(super) fn replace(&mut self, ctx: &mut Context<'_>, old_id: &Rc<str>, new_id: &Rc<str>) -> Option<Member> {
        let was_leader = self.is_leader(old_id);
        let mut old = self.members.remove(old_id)?;
        self.pending_syncs.remove(old_id);
        ctx.clear_timer(self.session_timer(old_id));
        answer_parked(ctx, &mut old, ErrorCode::FencedInstanceId);
        let member = Member { id: new_id.clone(), ..old.clone() };
        if let Some(instance_id) = &member.instance_id {
            self.static_members.insert(instance_id.clone(), new_id.clone());
        }
        self.members.insert(new_id.clone(), member);
        if was_leader {
            self.leader = Some(new_id.clone());
        }
        Some(old)
    }
}

/// Creates a member id of the form `prefix-uuid`, as in Kafka.
pub(super) fn member_id(prefix: &str, nonce: [u8; 16]) -> Rc<str> {
    let end = prefix.floor_char_boundary(CLIENT_ID_IN_MEMBER_ID_MAX);
    Rc::from(format!("{}-{}", &prefix[..end], uuid::Builder::from_random_bytes(nonce).into_uuid()))
}

pub(super) fn refuse(ctx: &mut Context<'_>, token: Token, error: ErrorCode, member_id: &str) {
    ctx.answer(token, GroupResponse::Join(JoinAnswer::error(error, member_id)));
}
