//! Consumer groups within a slot: selects their requests, allows one write per group at a time, and queues what must wait for it.
//!
//! A request that needs a write while another write of its group is in flight waits, and is decided again after it. The same applies to all
//! requests of a group that is changing its protocol. Requests without a write are answered at once, from durable state.

use std::rc::Rc;

use coreline_metadata::protocol_text;
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;

use super::draft::Draft;
use super::{ConsumerGroup, ConsumerState, Deadline, Obstacle, View, classic, convert, describe, heartbeat, leave};
use crate::group::admin::append_parts;
use crate::group::consumer::request::{ConsumerDescribeAnswer, ConsumerHeartbeatAnswer};
use crate::group::pacing::{Epochs, Pacing};
use crate::group::rebalance::answer_parked;
use crate::group::record::Record;
use crate::group::write::{PendingWrite, Removal};
use crate::group::{ClassicGroup, Context, Group, Slot, Timer, Token, append_error, search_later};
use crate::messages::{FetchAnswer, GroupRequest, GroupResponse, JoinAnswer, LeaveAnswer, OffsetCommit, OffsetFetch};

/// An event that waits for a write or a search of its group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::group) enum Waiting {
    /// A request.
    Request {
        /// Identifies the request.
        token: Token,
        /// The request.
        request: GroupRequest,
        /// Random bytes for a member id.
        nonce: [u8; 16],
    },
    /// A deadline that has passed.
    Expired(Timer),
}

/// How a write changes the kind of its group.
#[derive(Clone, PartialEq, Eq, Debug)]
enum KindChange {
    /// Not at all.
    Stay,
    /// It becomes a consumer group.
    Consumer,
    /// It becomes this classic group, which rebalances, or one without members.
    Classic(Option<Box<ClassicGroup>>),
}

/// The continuation of a consumer group's write.
#[derive(Debug)]
pub(in crate::group) struct ConsumerWrite {
    answer: Option<(Token, GroupResponse)>,
    /// A request that continues after the write.
    then: Option<(Token, GroupRequest, [u8; 16])>,
    deadlines: Vec<Deadline>,
    kind_change: KindChange,
}

impl ConsumerWrite {
    /// Drops the request that continues after the write, because its client has gone away.
    pub(in crate::group) fn cancel(&mut self, token: Token) {
        self.then.take_if(|(waiting, _, _)| *waiting == token);
    }

    /// Returns refusals for the requests that wait for an overdue write. They no longer wait for it afterwards.
    pub(in crate::group) fn refuse_waiting_requests(&mut self, error: ErrorCode) -> Vec<(Token, GroupResponse)> {
        let answer = self.answer.take().map(|(token, response)| (token, refusal(&response, error)));
        let then = self.then.take().map(|(token, request, _)| (token, request.refuse(error)));
        answer.into_iter().chain(then).collect()
    }

    /// Changes the response to a refusal, whatever the outcome of the write.
    pub(in crate::group) fn refuse(&mut self, error: ErrorCode) {
        if let Some((_, response)) = &mut self.answer {
            *response = refusal(response, error);
        }
    }
}

/// A decision and its records.
pub(super) struct Decision {
    records: Vec<Record>,
    /// `None` if the request continues after the write.
    response: Option<GroupResponse>,
    deadlines: Vec<Deadline>,
    kind_change: KindChange,
    /// Whether all subscribed topics were checked again.
    topics_checked: bool,
}

impl Decision {
    fn of(draft: Draft<'_>, response: GroupResponse, deadlines: Vec<Deadline>) -> Self {
        Decision {
            records: draft.change.records,
            response: Some(response),
            deadlines,
            kind_change: KindChange::Stay,
            topics_checked: false,
        }
    }
}

impl Slot {
    /// Handles a request for a consumer group, or one that creates such a group. Returns any other request.
    pub(in crate::group) fn consumer_request(
        &mut self,
        ctx: &mut Context<'_>,
        token: Token,
        request: GroupRequest,
        nonce: [u8; 16],
    ) -> Option<GroupRequest> {
        let group_id: Rc<str> = Rc::from(request.group_id().unwrap_or_default());
        if self.converting.contains(&group_id) {
            self.wait(ctx, &group_id, Waiting::Request { token, request, nonce });
            return None;
        }
        let is_consumer = matches!(self.groups.get(&group_id), Some(Group::Consumer(_)));
        let busy = ctx.writes.any_state_of_group(&group_id);
        match request {
            GroupRequest::ConsumerDescribe(_) => {
                let answer = self.describe_consumer(ctx, &group_id);
                ctx.answer(token, GroupResponse::ConsumerDescribe(Box::new(answer)));
                return None;
            }
            GroupRequest::ConsumerHeartbeat(ref asked) => {
                if let Err(verdict) = heartbeat::validate(asked, ctx.config.member_metadata_max_bytes) {
                    refuse(ctx, token, &request, verdict);
                    return None;
                }
            }
            _ if !is_consumer => return Some(request),
            GroupRequest::Join(_) | GroupRequest::Sync(_) | GroupRequest::Heartbeat(_) | GroupRequest::Leave(_) => {}
            GroupRequest::Commit(_) | GroupRequest::Delete(_) if busy => {
                self.wait(ctx, &group_id, Waiting::Request { token, request, nonce });
                return None;
            }
            GroupRequest::Commit(mut asked) => {
                let error = self.validate_consumer_commit(&mut asked);
                if error.is_ok() {
                    return Some(GroupRequest::Commit(asked));
                }
                ctx.answer(token, GroupResponse::Commit(asked.refuse(error)));
                return None;
            }
            GroupRequest::Fetch(ref asked) => {
                let error = self.validate_consumer_fetch(asked);
                if error.is_ok() {
                    return Some(request);
                }
                ctx.answer(token, GroupResponse::Fetch(FetchAnswer { error, topics: Vec::new() }));
                return None;
            }
            GroupRequest::Delete(_) => {
                self.delete_consumer(ctx, &group_id, token);
                return None;
            }
            other => return Some(other),
        }
        // A joining member always changes the group, and a group changes its kind only while it has no write in flight.
        let joins = match &request {
            GroupRequest::Join(_) => true,
            // A member that sends all fields may have missed a response. It needs the content of that response, which may still be in a
            // write.
            GroupRequest::ConsumerHeartbeat(asked) => asked.member_epoch == 0 || asked.rebalance_timeout_ms != -1,
            _ => false,
        };
        if busy && (joins || !is_consumer) {
            self.wait(ctx, &group_id, Waiting::Request { token, request, nonce });
            return None;
        }
        match self.decide(ctx, &group_id, &request, nonce) {
            Ok(decision) if busy && !decision.records.is_empty() => {
                self.wait(ctx, &group_id, Waiting::Request { token, request, nonce });
            }
            Ok(decision) => self.carry_out(ctx, &group_id, Some((token, request, nonce)), decision),
            Err(Obstacle::Search(pattern)) => self.search_first(ctx, pattern, Waiting::Request { token, request, nonce }),
            Err(verdict) => refuse(ctx, token, &request, verdict),
        }
        None
    }

    fn decide(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, request: &GroupRequest, nonce: [u8; 16]) -> Result<Decision, Obstacle> {
        let (stale, searched) = self.check_topics(ctx, group_id);
        let (pacing, is_unconfirmed) = match (self.groups.get(group_id), request) {
            (Some(Group::Consumer(group)), GroupRequest::ConsumerHeartbeat(asked)) => {
                (group.pacing.clone(), group.unconfirmed.contains(&asked.member_id))
            }
            (Some(Group::Consumer(group)), _) => (group.pacing.clone(), false),
            _ => (Pacing::default(), false),
        };
        let view = View { stale, is_unconfirmed, pacing, ..View::of(ctx, group_id) };
        let mut draft = Draft::new(&mut self.image.consumer, group_id);
        let mut deadlines = Vec::new();
        match request {
            GroupRequest::ConsumerHeartbeat(asked) if asked.member_epoch < 0 => {
                let (gone, answer) = leave::leave(&view, &mut draft, asked)?;
                let response = GroupResponse::ConsumerHeartbeat(answer);
                match gone {
                    Some(member) => Ok(Slot::fence(&view, draft, &[member], Some(response))),
                    None => Ok(Decision::of(draft, response, deadlines)),
                }
            }
            GroupRequest::ConsumerHeartbeat(asked) => {
                let classic = match self.groups.get(group_id) {
                    Some(Group::Classic(classic)) if asked.member_epoch == 0 => {
                        convert::upgrade(&view, &mut draft, classic)?;
                        Some(classic)
                    }
                    _ => None,
                };
                let new_id = TopicId(nonce).to_string();
                let answer = heartbeat::heartbeat(&view, &mut draft, asked, &new_id, &mut deadlines)?;
                if let Some(classic) = classic {
                    deadlines.extend(classic.members.values().map(|m| Deadline::Session(m.id.to_string(), m.session_timeout_ms)));
                }
                let mut decision = Decision::of(draft, GroupResponse::ConsumerHeartbeat(answer), deadlines);
                decision.topics_checked = searched;
                if classic.is_some() {
                    decision.kind_change = KindChange::Consumer;
                    if self.image.groups.contains_key(&**group_id) {
                        decision.records.insert(0, Record::Group { group: group_id.to_string(), value: None });
                    }
                }
                Ok(decision)
            }
            GroupRequest::Join(asked) => {
                let state = draft.state();
                if state.members.is_empty() {
                    return Ok(forget(state, group_id));
                }
                if view.config.migration.is_disabled() {
                    return Obstacle::refuse(ErrorCode::InconsistentGroupProtocol, "");
                }
                // The last member with the consumer protocol returns with the classic one: it joins the remaining classic group.
                let replaced = asked.instance_id.as_deref().filter(|_| asked.member_id.is_empty()).and_then(|i| state.static_member(i));
                if let Some(replaced) = replaced.map(str::to_owned)
                    && classic::supports(state, &asked.protocol_type, &asked.protocols)
                    && let Some(group) = convert::downgrade(&view, state, std::slice::from_ref(&replaced))
                {
                    return Ok(downgraded(state, group, None));
                }
                let new_id = uuid::Builder::from_random_bytes(nonce).into_uuid().to_string();
                let answer = classic::join(&view, &mut draft, asked, &new_id, &mut deadlines)?;
                Ok(Decision { topics_checked: searched, ..Decision::of(draft, GroupResponse::Join(answer), deadlines) })
            }
            GroupRequest::Sync(asked) => {
                let answer = classic::sync(&view, draft.state(), asked, &mut deadlines)?;
                Ok(Decision::of(draft, GroupResponse::Sync(answer), deadlines))
            }
            GroupRequest::Heartbeat(asked) => {
                let error = classic::heartbeat(&view, draft.state(), asked, &mut deadlines)?;
                Ok(Decision::of(draft, GroupResponse::Heartbeat(error), deadlines))
            }
            GroupRequest::Leave(asked) => {
                let (gone, members) = classic::leave(draft.state(), &asked.members);
                let response = GroupResponse::Leave(LeaveAnswer { error: ErrorCode::None, members });
                if gone.is_empty() {
                    Ok(Decision::of(draft, response, deadlines))
                } else {
                    Ok(Slot::fence(&view, draft, &gone, Some(response)))
                }
            }
            _ => Obstacle::refuse(ErrorCode::InvalidRequest, ""),
        }
    }

    /// Removes members. If only classic members remain, the group becomes a classic group.
    pub(super) fn fence(view: &View<'_>, mut draft: Draft<'_>, members: &[String], response: Option<GroupResponse>) -> Decision {
        if let Some(group) = convert::downgrade(view, draft.state(), members) {
            return downgraded(draft.state(), group, response);
        }
        let mut deadlines = Vec::new();
        leave::remove(view, &mut draft, members, &mut deadlines);
        Decision { records: draft.change.records, response, deadlines, kind_change: KindChange::Stay, topics_checked: false }
    }

    /// Returns whether the subscribed topics must be checked again, and whether the results of all needed searches are known. Starts
    /// missing searches; the group stays marked until they are complete.
    fn check_topics(&mut self, ctx: &mut Context<'_>, group_id: &str) -> (bool, bool) {
        if matches!(self.groups.get(group_id), Some(Group::Consumer(group)) if !group.stale) {
            return (false, false);
        }
        let patterns = self.image.consumer.get(group_id).into_iter().flat_map(|state| state.regexes.keys());
        let mut searched = true;
        for pattern in patterns.filter(|pattern| ctx.regexes.matches(pattern).is_none()).cloned().collect::<Vec<_>>() {
            searched = false;
            let search = ctx.regexes.search(&pattern, ctx.cluster);
            ctx.actions.extend(search.map(search_later));
        }
        (true, searched)
    }

    pub(super) fn carry_out(
        &mut self,
        ctx: &mut Context<'_>,
        group_id: &Rc<str>,
        caller: Option<(Token, GroupRequest, [u8; 16])>,
        decision: Decision,
    ) {
        let Decision { records, response, deadlines, kind_change, topics_checked } = decision;
        if let (true, Some(Group::Consumer(group))) = (topics_checked, self.groups.get_mut(group_id)) {
            group.stale = false;
        }
        if records.is_empty() {
            self.set_deadlines(ctx, group_id, deadlines);
            if let (Some((token, _, _)), Some(response)) = (caller, response) {
                ctx.answer(token, response);
            }
            return;
        }
        // The member is alive, whatever the outcome of the write.
        let sessions = deadlines.iter().filter(|deadline| matches!(deadline, Deadline::Session(..))).cloned().collect();
        if kind_change == KindChange::Stay {
            let new = || Group::Consumer(Box::new(ConsumerGroup { stale: false, ..ConsumerGroup::new(group_id.clone()) }));
            self.groups.entry(group_id.clone()).or_insert_with(new);
            self.set_deadlines(ctx, group_id, sessions);
        } else {
            self.converting.insert(group_id.clone());
            // The members of a classic group that is being upgraded no longer wait for each other.
            for member in self.classic_mut(group_id).into_iter().flat_map(|group| group.members.values_mut()) {
                answer_parked(ctx, member, ErrorCode::RebalanceInProgress);
            }
        }
        let (answer, then) = match (caller, response) {
            (Some((token, _, _)), Some(response)) => (Some((token, response)), None),
            (caller, _) => (None, caller),
        };
        ctx.append(records, PendingWrite::Consumer(Box::new(ConsumerWrite { answer, then, deadlines, kind_change })));
    }

    /// Handles the end of a consumer group's write.
    pub(in crate::group) fn consumer_written(
        &mut self,
        ctx: &mut Context<'_>,
        group_id: &str,
        write: ConsumerWrite,
        outcome: Result<(), ErrorCode>,
    ) {
        let group_id: Rc<str> = Rc::from(group_id);
        let ConsumerWrite { answer, then, deadlines, kind_change } = write;
        self.converting.remove(&group_id);
        if let Err(error) = outcome {
            let error = append_error(error);
            tracing::warn!(group = %group_id, %error, "the state of a consumer group could not be written");
            if let Some(Group::Consumer(group)) = self.groups.get_mut(&group_id) {
                group.stale = true;
            }
            if let Some((token, response)) = answer {
                ctx.answer(token, refusal(&response, error));
            }
            if let Some((token, request, _)) = then {
                ctx.answer(token, request.refuse(error));
            }
            self.try_again(ctx, &group_id, &deadlines);
            return;
        }
        match kind_change {
            KindChange::Stay => self.set_deadlines(ctx, &group_id, deadlines),
            KindChange::Consumer => {
                ctx.clear_timer(Timer::Rebalance(group_id.clone()));
                ctx.clear_timer(Timer::Sync(group_id.clone()));
                self.groups.insert(group_id.clone(), Group::Consumer(Box::new(ConsumerGroup::new(group_id.clone()))));
                self.set_deadlines(ctx, &group_id, deadlines);
            }
            KindChange::Classic(group) => {
                self.set_deadlines(ctx, &group_id, deadlines);
                self.become_classic(ctx, &group_id, group);
            }
        }
        if let (Some(Group::Consumer(group)), Some(state)) = (self.groups.get_mut(&group_id), self.image.consumer.get(&*group_id)) {
            group.pacing.written(Epochs { group: state.group_epoch(), assignment: state.assignment_epoch() }, ctx.now.ticks_ms);
            if group.sweep.is_due(state.members.len()) {
                state.check(&group_id);
            }
        }
        if let Some((token, response)) = answer {
            ctx.answer(token, response);
        }
        if let Some((token, request, nonce)) = then {
            self.waiting.entry(group_id).or_default().push_front(Waiting::Request { token, request, nonce });
        }
    }

    /// Sets deadlines again for members that were not removed because the write failed.
    fn try_again(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, deadlines: &[Deadline]) {
        for deadline in deadlines {
            if let Deadline::None(member) = deadline {
                let timeout = self.session_timeout_ms(ctx, group_id, member);
                self.set_deadlines(ctx, group_id, vec![Deadline::Session(member.clone(), timeout)]);
            }
        }
    }

    fn become_classic(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, group: Option<Box<ClassicGroup>>) {
        match group {
            Some(group) => {
                tracing::info!(group = %group_id, members = group.members.len(), "the consumer group is downgraded");
                let mut group = *group;
                group.was_written = true;
                group.resume(ctx, ctx.config.max_size);
                if group.state.can_rebalance() {
                    group.prepare_rebalance(ctx, "it was a consumer group");
                }
                self.groups.insert(group_id.clone(), Group::Classic(group));
            }
            None if self.image.knows(group_id) => {
                let group = ClassicGroup { was_written: true, ..ClassicGroup::new(group_id.clone(), ctx.now.wall_ms) };
                self.groups.insert(group_id.clone(), Group::Classic(group));
            }
            None => drop(self.groups.remove(group_id)),
        }
    }

    /// Removes consumer groups without members and offsets.
    pub(in crate::group) fn consumer_retention(&mut self, ctx: &mut Context<'_>) {
        let unused = |(id, state): (&String, &ConsumerState)| {
            let has_offsets = self.image.offsets.contains_key(id) || self.image.pending.has_group(id);
            let unused = state.members.is_empty() && !has_offsets && !ctx.writes.any_of_group(id);
            (unused && !self.converting.contains(id.as_str())).then(|| Rc::<str>::from(id.as_str()))
        };
        let unused: Vec<Rc<str>> = self.image.consumer.iter().filter_map(unused).collect();
        for id in unused {
            let Some(state) = self.image.consumer.get(&*id) else { continue };
            let decision = Decision { response: None, ..forget(state, &id) };
            self.carry_out(ctx, &id, None, decision);
        }
    }

    /// Deletes a group without members, with all of its offsets.
    fn delete_consumer(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, token: Token) {
        let state = self.image.consumer.get(&**group_id).filter(|state| state.members.is_empty());
        let Some(state) = state else { return ctx.answer(token, GroupResponse::Deleted(ErrorCode::NonEmptyGroup)) };
        let decision = Decision { response: Some(GroupResponse::Deleted(ErrorCode::None)), ..forget(state, group_id) };
        let offsets = self.offset_tombstones(ctx, group_id);
        append_parts(ctx, &offsets, Removal::default());
        let caller = (token, GroupRequest::Delete(group_id.to_string()), [0; 16]);
        self.carry_out(ctx, group_id, Some(caller), decision);
    }

    fn describe_consumer(&self, ctx: &Context<'_>, group_id: &str) -> ConsumerDescribeAnswer {
        match self.image.consumer.get(group_id).filter(|state| state.epoch.is_some()) {
            Some(state) => describe::describe(state, ctx.cluster, ctx.config.consumer_assignor()),
            None => ConsumerDescribeAnswer::error(ErrorCode::GroupIdNotFound, Some(protocol_text::unknown_group(group_id))),
        }
    }

    /// Checks whether the member may commit, and marks partitions that it may not commit.
    fn validate_consumer_commit(&self, request: &mut OffsetCommit) -> ErrorCode {
        let Some(state) = self.image.consumer.get(&request.group_id) else { return ErrorCode::UnknownMemberId };
        let epoch = request.generation_id;
        let in_transaction = request.transaction.is_some();
        if request.is_import || epoch < 0 && state.members.is_empty() || in_transaction && request.names_no_member() {
            return ErrorCode::None;
        }
        let Some(member) = state.members.get(&request.member_id) else { return ErrorCode::UnknownMemberId };
        // Version 9 is the first with member epochs, and the first that reports missing groups.
        if member.classic.is_none() && !request.reports_missing_group && !in_transaction {
            return ErrorCode::UnsupportedVersion;
        }
        let current = state.current_of(&request.member_id);
        let stale = if member.classic.is_some() || !request.reports_missing_group {
            ErrorCode::IllegalGeneration
        } else {
            ErrorCode::StaleMemberEpoch
        };
        if epoch > current.epoch {
            return stale;
        }
        for topic in &mut request.topics {
            for partition in &mut topic.partitions {
                if heartbeat::commit_refusal(&current, epoch, topic.id, partition.partition) {
                    partition.refused = stale;
                }
            }
        }
        let is_refused = request.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| !partition.refused.is_ok());
        if in_transaction && is_refused { stale } else { ErrorCode::None }
    }

    fn validate_consumer_fetch(&self, request: &OffsetFetch) -> ErrorCode {
        if request.member_id.is_none() && request.member_epoch < 0 {
            return ErrorCode::None;
        }
        let Some(state) = self.image.consumer.get(&request.group_id) else { return ErrorCode::None };
        let id = request.member_id.as_deref().unwrap_or_default();
        match state.members.get(id) {
            None => ErrorCode::UnknownMemberId,
            Some(_) if state.member_epoch(id) == request.member_epoch => ErrorCode::None,
            Some(member) if member.classic.is_some() => ErrorCode::IllegalGeneration,
            Some(_) => ErrorCode::StaleMemberEpoch,
        }
    }

    fn search_first(&mut self, ctx: &mut Context<'_>, pattern: String, waiting: Waiting) {
        let search = ctx.regexes.search(&pattern, ctx.cluster);
        ctx.actions.extend(search.map(search_later));
        self.searching.entry(pattern).or_default().push(waiting);
    }

    pub(in crate::group) fn wait(&mut self, ctx: &mut Context<'_>, group_id: &Rc<str>, waiting: Waiting) {
        let full = self.waiting.get(group_id).is_some_and(|queue| queue.len() >= ctx.config.max_pending_writes);
        match waiting {
            Waiting::Request { token, request, .. } if full || ctx.writes.is_state_overdue(group_id) => {
                ctx.answer(token, request.refuse(ErrorCode::CoordinatorNotAvailable));
            }
            waiting => self.waiting.entry(group_id.clone()).or_default().push_back(waiting),
        }
    }

    /// Refuses the requests that wait for a write of their group. Deadlines keep waiting.
    pub(in crate::group) fn refuse_waiting(&mut self, ctx: &mut Context<'_>, group_id: &str, error: ErrorCode) {
        let Some(queue) = self.waiting.get_mut(group_id) else { return };
        queue.retain(|waiting| match waiting {
            Waiting::Request { token, request, .. } => {
                ctx.answer(*token, request.refuse(error));
                false
            }
            Waiting::Expired(_) => true,
        });
        if queue.is_empty() {
            self.waiting.remove(group_id);
        }
    }

    /// Drops a waiting request whose client has gone away.
    pub(in crate::group) fn forget_waiting(&mut self, token: Token, group_id: &str) {
        let other = |waiting: &Waiting| !matches!(waiting, Waiting::Request { token: waits, .. } if *waits == token);
        if let Some(queue) = self.waiting.get_mut(group_id) {
            queue.retain(other);
            if queue.is_empty() {
                self.waiting.remove(group_id);
            }
        }
        self.searching.retain(|_, queue| {
            queue.retain(other);
            !queue.is_empty()
        });
    }
}

/// Deletes a group without members from the log.
fn forget(state: &ConsumerState, group_id: &str) -> Decision {
    let records = state.tombstones(group_id);
    Decision { records, response: None, deadlines: Vec::new(), kind_change: KindChange::Classic(None), topics_checked: false }
}

/// Replaces the consumer group in the log by a classic one.
fn downgraded(state: &ConsumerState, group: Box<ClassicGroup>, response: Option<GroupResponse>) -> Decision {
    let mut records = state.tombstones(&group.id);
    records.push(Record::Group { group: group.id.to_string(), value: group.settled_value() });
    let deadlines = state.members.keys().cloned().map(Deadline::None).collect();
    Decision { records, response, deadlines, kind_change: KindChange::Classic(Some(group)), topics_checked: false }
}

fn refuse(ctx: &mut Context<'_>, token: Token, request: &GroupRequest, verdict: Obstacle) {
    let Obstacle::Refuse(error, message) = verdict else { return };
    let response = request.refuse(error);
    ctx.answer(token, if message.is_empty() { response } else { response.with_message(message) });
}

/// Converts a response to a refusal of the same kind.
fn refusal(response: &GroupResponse, error: ErrorCode) -> GroupResponse {
    match response {
        GroupResponse::Join(answer) => GroupResponse::Join(JoinAnswer::error(error, &answer.member_id)),
        GroupResponse::Deleted(_) => GroupResponse::Deleted(error),
        GroupResponse::Leave(_) => GroupResponse::Leave(LeaveAnswer { error, members: Vec::new() }),
        _ => GroupResponse::ConsumerHeartbeat(ConsumerHeartbeatAnswer::error(error, None)),
    }
}
