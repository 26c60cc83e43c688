//! Share groups and streams groups within a slot: selects their requests and deadlines, and carries out one write per group at a time.
//!
//! What needs a write while another one is in flight waits, as in `consumer/slot.rs`. A durable first write gives a group its kind.

use std::rc::Rc;

use coreline_metadata::protocol_text;
use coreline_wire::error_code::ErrorCode;

use super::{Change, Draft, Refusal, refuse};
use crate::group::admin::append_parts;
use crate::group::consumer::Waiting;
use crate::group::record::Record;
use crate::group::share::{self, ShareGroup};
use crate::group::streams::{self, StreamsGroup};
use crate::group::write::{PendingWrite, Removal};
use crate::group::{ClassicGroup, ClassicState, Context, Group, Slot, Timer, Token, append_error};
use crate::messages::{GroupRequest, GroupResponse};

/// The continuation of a write.
#[derive(Debug, Default)]
pub(in crate::group) struct RosterWrite {
    caller: Option<(Token, GroupRequest, GroupResponse)>,
    timers: Vec<(Timer, Option<i32>)>,
    /// The live group that the write creates.
    created: Option<Group>,
}

impl RosterWrite {
    /// Returns the refusal for the request that waits for an overdue write. It no longer waits afterwards.
    pub(in crate::group) fn refuse_caller(&mut self, error: ErrorCode) -> Option<(Token, GroupResponse)> {
        self.caller.take().map(|(token, request, _)| (token, request.refuse(error)))
    }

    /// Changes the response to a refusal, whatever the outcome of the write.
    pub(in crate::group) fn refuse(&mut self, error: ErrorCode) {
        if let Some((_, request, response)) = &mut self.caller {
            *response = request.refuse(error);
        }
    }
}

/// What follows the change of a decision.
enum Then {
    Answer(GroupResponse),
    /// The request goes on to the code that all kinds of groups share.
    Pass,
    /// The group is gone, and the request is decided again.
    Repeat,
}

impl Slot {
    /// Handles a request for a share group or a streams group, or one that creates such a group. Returns any other request.
    pub(in crate::group) fn roster_request(
        &mut self,
        ctx: &mut Context<'_>,
        token: Token,
        request: GroupRequest,
        nonce: [u8; 16],
    ) -> Option<GroupRequest> {
        let name = request.group_id().unwrap_or_default();
        if kind_asked_for(&request).is_none() && !matches!(self.groups.get(name), Some(Group::Share(_) | Group::Streams(_))) {
            return Some(request);
        }
        let id: Rc<str> = Rc::from(name);
        let busy = ctx.writes.any_state_of_group(&id);
        if self.converting.contains(&id) || busy && !may_overtake(&request) {
            self.wait(ctx, &id, Waiting::Request { token, request, nonce });
            return None;
        }
        let mut created = self.group_to_create(ctx, &id, &request);
        match self.decide_roster(ctx, &id, created.as_mut(), &request) {
            Err(Refusal(error, message)) => ctx.answer(token, request.refuse(error).with_message(message)),
            Ok((_, Then::Pass)) => return Some(request),
            Ok((change, _)) if busy && !change.records.is_empty() => self.wait(ctx, &id, Waiting::Request { token, request, nonce }),
            Ok((change, Then::Repeat)) => {
                self.apply_change(ctx, &id, change, RosterWrite::default());
                self.wait(ctx, &id, Waiting::Request { token, request, nonce });
            }
            Ok((change, Then::Answer(response))) => {
                if matches!(request, GroupRequest::Delete(_)) {
                    let offsets = self.offset_tombstones(ctx, &id);
                    append_parts(ctx, &offsets, Removal::default());
                }
                self.apply_change(ctx, &id, change, RosterWrite { caller: Some((token, request, response)), timers: Vec::new(), created });
            }
        }
        None
    }

    /// The live group for a request that creates one. An empty classic group can become a streams group, and keeps its offsets.
    fn group_to_create(&self, ctx: &Context<'_>, id: &str, request: &GroupRequest) -> Option<Group> {
        let present = self.groups.get(id);
        match request {
            _ if !request.creates_roster() => None,
            GroupRequest::StreamsHeartbeat(_) => {
                let is_free = present.is_none_or(|group| group.classic().is_some_and(|group| group.is(ClassicState::Empty)));
                is_free.then(|| Group::Streams(Box::new(StreamsGroup::new(ctx.now))))
            }
            _ => present.is_none().then(|| Group::Share(ShareGroup::default())),
        }
    }

    fn decide_roster(
        &mut self,
        ctx: &Context<'_>,
        id: &Rc<str>,
        created: Option<&mut Group>,
        request: &GroupRequest,
    ) -> Result<(Change, Then), Refusal> {
        match request {
            GroupRequest::ShareHeartbeat(asked) => share::validate(asked, ctx.config)?,
            GroupRequest::StreamsHeartbeat(asked) => streams::validate(&asked.request, ctx.config)?,
            _ => {}
        }
        let is_heartbeat = matches!(request, GroupRequest::ShareHeartbeat(_) | GroupRequest::StreamsHeartbeat(_));
        match created.or(self.groups.get_mut(id)) {
            Some(Group::Share(group)) => {
                let mut draft = Draft::new(&mut self.image.share, id);
                decide_share(ctx, group, &mut draft, request).map(|then| (draft.change, then))
            }
            Some(Group::Streams(group)) => {
                let mut draft = Draft::new(&mut self.image.streams, id);
                decide_streams(ctx, group, &mut draft, request).map(|then| (draft.change, then))
            }
            // An import gives a streams group only offsets, which makes it an empty classic group.
            Some(group)
                if is_heartbeat && group.classic().is_some_and(|group| group.is(ClassicState::Empty)) && !request.creates_roster() =>
            {
                wrong_kind(id, request).map_err(|Refusal(_, why)| Refusal(ctx.cluster.error_of_stranger(), why))
            }
            Some(_) => wrong_kind(id, request),
            None if is_heartbeat => refuse(ctx.cluster.error_of_stranger(), protocol_text::unknown_group(id)),
            None => refuse(ErrorCode::GroupIdNotFound, protocol_text::unknown_group(id)),
        }
    }

    fn apply_change(&mut self, ctx: &mut Context<'_>, id: &Rc<str>, change: Change, write: RosterWrite) {
        let Change { mut records, timers } = change;
        if records.is_empty() {
            set_timers(ctx, timers);
            return write.caller.into_iter().for_each(|(token, _, response)| ctx.answer(token, response));
        }
        if write.created.is_some() {
            self.converting.insert(id.clone());
            if self.image.groups.contains_key(&**id) {
                records.insert(0, Record::Group { group: id.to_string(), value: None });
            }
        }
        // The member is alive, whatever the outcome of the write.
        set_timers(ctx, timers.iter().filter(|timer| matches!(timer, (Timer::Session { .. }, Some(_)))).cloned());
        ctx.append(records, PendingWrite::Roster(Box::new(RosterWrite { timers, ..write })));
    }

    /// Handles the end of a write.
    pub(in crate::group) fn roster_written(
        &mut self,
        ctx: &mut Context<'_>,
        id: &str,
        mut write: RosterWrite,
        outcome: Result<(), ErrorCode>,
    ) {
        self.converting.remove(id);
        if let Err(error) = outcome.map_err(append_error) {
            tracing::warn!(group = id, %error, "the state of a group could not be written");
            write.refuse(error);
            self.refuse_waiting(ctx, id, error);
            // The removal of a member is tried again. If it is late with giving up tasks, its heartbeats must not prevent that.
            if write.timers.iter().any(|timer| matches!(timer, (Timer::Session { .. }, None))) && write.caller.is_none() {
                set_timers(ctx, write.timers.into_iter().map(|(timer, _)| (timer, Some(REMOVAL_RETRY_MS))));
            }
        } else {
            set_timers(ctx, write.timers);
            self.groups.extend(write.created.map(|group| (Rc::from(id), group)));
        }
        match (self.groups.get_mut(id), self.image.share.get(id), self.image.streams.get(id)) {
            (Some(Group::Share(group)), Some(roster), _) => group.written(roster, outcome.is_ok(), ctx.now),
            (Some(Group::Streams(group)), _, Some(roster)) => group.written(roster, ctx.now),
            (Some(group @ (Group::Share(_) | Group::Streams(_))), ..) => {
                *group = Group::Classic(ClassicGroup::new(id.into(), ctx.now.wall_ms))
            }
            _ => {}
        }
        // Drops that classic group, unless offsets are left.
        self.settle(ctx, id);
        write.caller.into_iter().for_each(|(token, _, response)| ctx.answer(token, response));
    }

    /// Handles a deadline of a share group or a streams group. Returns any other deadline.
    pub(in crate::group) fn roster_expired(&mut self, ctx: &mut Context<'_>, timer: Timer) -> Option<Timer> {
        let (Timer::Session { group, member } | Timer::Reconcile { group, member }) = timer.clone() else { return Some(timer) };
        let is_session = matches!(timer, Timer::Session { .. });
        let change = match self.groups.get(&group) {
            Some(Group::Share(_) | Group::Streams(_)) if ctx.writes.any_state_of_group(&group) => {
                self.wait(ctx, &group, Waiting::Expired(timer));
                return None;
            }
            Some(Group::Share(_)) => {
                let mut draft = Draft::new(&mut self.image.share, &group);
                is_session.then(|| share::remove(ctx, &mut draft, &member))?.ok()?;
                draft.change
            }
            Some(Group::Streams(_)) => {
                let mut draft = Draft::new(&mut self.image.streams, &group);
                (is_session || draft.roster.current_of(&member).must_revoke()).then(|| streams::remove(&mut draft, &member))?.ok()?;
                draft.change
            }
            _ => return Some(timer),
        };
        tracing::info!(%group, %member, %timer, "a deadline has passed, the member is removed");
        self.apply_change(ctx, &group, change, RosterWrite::default());
        None
    }

    /// Creates the live groups after a reload: every member gets a full session and the full time to give up tasks.
    pub(in crate::group) fn resume_rosters(&mut self, ctx: &mut Context<'_>) {
        let session = |group: &Rc<str>, member: &str| Timer::Session { group: group.clone(), member: member.into() };
        for (id, roster) in &self.image.share {
            let group: Rc<str> = Rc::from(id.as_str());
            let timeout_ms = ctx.settings(id).share_session_timeout_ms;
            roster.members.keys().for_each(|member| ctx.set_timer(session(&group, member), timeout_ms));
            self.groups.insert(group, Group::Share(ShareGroup::default()));
        }
        for (id, roster) in &self.image.streams {
            let group: Rc<str> = Rc::from(id.as_str());
            let timeout_ms = ctx.settings(id).streams_session_timeout_ms;
            for (member, value) in &roster.members {
                ctx.set_timer(session(&group, member), timeout_ms);
                if roster.current_of(member).must_revoke() {
                    ctx.set_timer(Timer::Reconcile { group: group.clone(), member: member.as_str().into() }, value.rebalance_timeout_ms);
                }
            }
            self.groups.insert(group, Group::Streams(Box::new(StreamsGroup::new(ctx.now))));
        }
    }

    /// Removes streams groups without members and offsets. As in Kafka, a share group stays until it is deleted.
    pub(in crate::group) fn streams_retention(&mut self, ctx: &mut Context<'_>) {
        let empty = self.image.streams.iter().filter(|(_, roster)| roster.members.is_empty()).map(|(id, _)| id.as_str());
        let unused =
            empty.filter(|id| !self.image.offsets.contains_key(*id) && !self.image.pending.has_group(id) && !ctx.writes.any_of_group(id));
        let room = ctx.config.max_pending_writes.saturating_sub(ctx.writes.len());
        for id in unused.take(room).map(Rc::from).collect::<Vec<Rc<str>>>() {
            let change = {
                let mut draft = Draft::new(&mut self.image.streams, &id);
                draft.delete();
                draft.change
            };
            self.apply_change(ctx, &id, change, RosterWrite::default());
        }
    }
}

fn decide_share(
    ctx: &Context<'_>,
    group: &mut ShareGroup,
    draft: &mut Draft<'_, share::Share>,
    request: &GroupRequest,
) -> Result<Then, Refusal> {
    Ok(Then::Answer(match request {
        GroupRequest::ShareHeartbeat(asked) => GroupResponse::ConsumerHeartbeat(share::heartbeat(ctx, group, draft, asked)?),
        GroupRequest::ShareDescribe(_) => GroupResponse::ConsumerDescribe(Box::new(share::describe(&draft.roster, ctx.cluster))),
        GroupRequest::ShareAdmin(_, step) => GroupResponse::ShareAdmin(Ok(share::administer(ctx, group, draft, step)?)),
        GroupRequest::Delete(_) if !draft.roster.members.is_empty() => GroupResponse::Deleted(ErrorCode::NonEmptyGroup),
        // Its delivery state must go first. The handler does that when the client repeats the request.
        GroupRequest::Delete(_) => GroupResponse::Deleted(ErrorCode::CoordinatorLoadInProgress),
        GroupRequest::Describe(_) | GroupRequest::Fetch(_) => return Ok(Then::Pass),
        _ => return wrong_kind(&draft.group, request),
    }))
}

fn decide_streams(
    ctx: &Context<'_>,
    group: &mut StreamsGroup,
    draft: &mut Draft<'_, streams::Streams>,
    request: &GroupRequest,
) -> Result<Then, Refusal> {
    let is_empty = draft.roster.members.is_empty();
    let pass_unless = |error: ErrorCode| if error.is_ok() { Then::Pass } else { Then::Answer(request.refuse(error)) };
    Ok(match request {
        GroupRequest::StreamsHeartbeat(asked) => {
            Then::Answer(GroupResponse::StreamsHeartbeat(streams::heartbeat(ctx, group, draft, asked)?.into()))
        }
        GroupRequest::StreamsDescribe(_) => {
            Then::Answer(GroupResponse::StreamsDescribe(streams::describe(group, &draft.roster, ctx.cluster).into()))
        }
        GroupRequest::Commit(asked) => pass_unless(streams::check_commit(&draft.roster, asked)),
        GroupRequest::Fetch(asked) => pass_unless(streams::check_fetch(&draft.roster, asked)),
        GroupRequest::Describe(_) | GroupRequest::DeleteOffsets(_) => Then::Pass,
        GroupRequest::Delete(_) if is_empty => {
            draft.delete();
            Then::Answer(GroupResponse::Deleted(ErrorCode::None))
        }
        GroupRequest::Delete(_) => return refuse(ErrorCode::NonEmptyGroup, ""),
        GroupRequest::Join(_) if is_empty => {
            draft.delete();
            Then::Repeat
        }
        _ => return wrong_kind(&draft.group, request),
    })
}

fn kind_asked_for(request: &GroupRequest) -> Option<&'static str> {
    match request {
        GroupRequest::ShareHeartbeat(_) | GroupRequest::ShareDescribe(_) | GroupRequest::ShareAdmin(..) => Some(share::NAME),
        GroupRequest::StreamsHeartbeat(_) | GroupRequest::StreamsDescribe(_) => Some(streams::NAME),
        _ => None,
    }
}

fn wrong_kind<T>(id: &str, request: &GroupRequest) -> Result<T, Refusal> {
    let error = match request {
        GroupRequest::Join(_) => ErrorCode::InconsistentGroupProtocol,
        GroupRequest::Sync(_) | GroupRequest::Heartbeat(_) | GroupRequest::Leave(_) => ErrorCode::UnknownMemberId,
        _ => ErrorCode::GroupIdNotFound,
    };
    refuse(error, format!("{id} is the name of a group of another type, not a {} group", kind_asked_for(request).unwrap_or("consumer")))
}

/// Whether durable state may answer a request while a write is in flight. A member that repeats what it has sent before may have given up
/// on the answer to that very write.
fn may_overtake(request: &GroupRequest) -> bool {
    match request {
        GroupRequest::ShareHeartbeat(asked) => asked.member_epoch > 0 && asked.topics.is_none(),
        GroupRequest::StreamsHeartbeat(asked) => asked.request.member_epoch > 0 && asked.request.active_tasks.is_none(),
        GroupRequest::ShareDescribe(_) | GroupRequest::StreamsDescribe(_) | GroupRequest::Describe(_) | GroupRequest::Fetch(_) => true,
        _ => false,
    }
}

fn set_timers(ctx: &mut Context<'_>, timers: impl IntoIterator<Item = (Timer, Option<i32>)>) {
    timers.into_iter().for_each(|(timer, after_ms)| ctx.set_or_clear_timer(timer, after_ms));
}

/// Wait before another attempt to remove a member whose deadline has passed.
const REMOVAL_RETRY_MS: i32 = 5_000;
