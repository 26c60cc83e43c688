//! ConsumerGroupHeartbeat: a member joins, reports changes, confirms revoked partitions, and receives its assignment.

use std::sync::Arc;

use coreline_metadata::access::authorizer::Sight;
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;

use super::assignor::Assignor;
use super::draft::Draft;
use super::reconcile::reconcile;
use super::state::{ConsumerState, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use super::target::{assignor_of, follow_epoch, is_within, raise_epoch};
use super::{Deadline, Obstacle, View, regex};
use crate::group::consumer::record::{CurrentValue, MemberState, MemberValue, RegexValue};
use crate::group::consumer::request::{ConsumerHeartbeat, ConsumerHeartbeatAnswer, without_epochs};

/// Checks that need only the request, not the group.
pub(super) fn validate(request: &ConsumerHeartbeat, bytes_max: usize) -> Result<(), Obstacle> {
    let invalid = |message: &str| Obstacle::refuse(ErrorCode::InvalidRequest, message);
    let needs_id = !request.may_lack_id || request.member_epoch > 0 || request.member_epoch == LEAVE_EPOCH;
    let is_blank = |text: &str| text.trim().is_empty();
    if is_blank(&request.group_id) {
        return invalid("the group id is blank");
    }
    if needs_id && is_blank(&request.member_id) {
        return invalid("the member id is blank");
    }
    if request.instance_id.as_deref().is_some_and(is_blank) {
        return invalid("the instance id is blank");
    }
    if request.rack_id.as_deref().is_some_and(is_blank) {
        return invalid("the rack is blank");
    }
    match request.member_epoch {
        0 if request.rebalance_timeout_ms == -1 => return invalid("a member that joins tells its rebalance timeout"),
        0 if request.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => return invalid("a member that joins owns no partitions"),
        0 if request.topics.is_none() && request.regex.is_none() => return invalid("a member that joins tells its subscription"),
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => return invalid("only a static member leaves for a while"),
        epoch if epoch < STATIC_LEAVE_EPOCH => return invalid("the member epoch is not valid"),
        _ => {}
    }
    if let Some(name) = request.assignor.as_deref().filter(|name| Assignor::from_name(name).is_none()) {
        let known: Vec<&str> = Assignor::ALL.iter().map(|assignor| assignor.name()).collect();
        return Obstacle::refuse(ErrorCode::UnsupportedAssignor, format!("assignor {name} is not known, only {}", known.join(", ")));
    }
    let texts = [&request.instance_id, &request.rack_id, &request.regex].into_iter().flatten();
    let bytes: usize = texts.map(String::len).sum::<usize>() + request.topics.iter().flatten().map(String::len).sum::<usize>();
    if bytes > bytes_max { invalid("the subscription is too large") } else { Ok(()) }
}

/// Handles a heartbeat, except of a leaving member. `new_id` is for a member without an id.
pub(super) fn heartbeat(
    view: &View<'_>,
    draft: &mut Draft<'_>,
    request: &ConsumerHeartbeat,
    new_id: &str,
    deadlines: &mut Vec<Deadline>,
) -> Result<ConsumerHeartbeatAnswer, Obstacle> {
    let joins = request.member_epoch == 0;
    if !joins && draft.state().epoch.is_none() {
        return Obstacle::refuse(view.cluster.error_of_stranger(), format!("group {} is not known", view.group_id));
    }
    let member_id = if request.member_id.is_empty() { new_id } else { &request.member_id };
    if draft.state().members.len() >= view.config.consumer_max_size && !draft.state().members.contains_key(member_id) {
        return Obstacle::refuse(ErrorCode::GroupMaxSizeReached, "the group has as many members as it may have");
    }
    admit(draft, request, member_id)?;
    let before = draft.state().current_of(member_id);

    let previous = draft.state().members.get(member_id).map(Arc::as_ref);
    let member = described(previous, request);
    let mut changed = previous.is_none_or(|previous| previous.topics != member.topics || previous.regex != member.regex);
    if previous != Some(&member) {
        let assignor = assignor_of(view, draft.state());
        draft.set_member(member_id, member);
        changed |= assignor != assignor_of(view, draft.state());
    }
    changed |= follow_regexes(view, draft, member_id, &request.sight)?;
    if changed || view.stale {
        raise_epoch(view, draft, changed);
    }
    let wait_ms = follow_epoch(view, draft);
    follow_target(draft, member_id, request, deadlines)?;
    deadlines.push(Deadline::Session(member_id.to_owned(), view.session_timeout_ms()));

    let now = draft.state().current_of(member_id);
    let is_full =
        joins || request.rebalance_timeout_ms != -1 && (request.topics.is_some() || request.regex.is_some()) && request.owned.is_some();
    // A member that sends its previous epoch has missed a response, which may have contained an assignment.
    let missed = request.member_epoch != before.epoch;
    let is_new = now.assigned != before.assigned;
    // No epoch shows that a change within an epoch was missed, and librdkafka sends no full heartbeat after a timeout. So such a change is
    // repeated to a member that does not say what it owns, until it has reported it.
    let is_reported = || request.owned.as_ref().is_some_and(|owned| *owned == without_epochs(&now.assigned));
    let is_unconfirmed = (view.is_unconfirmed || is_new && now.epoch == before.epoch) && !is_full && !is_reported();
    if is_unconfirmed != view.is_unconfirmed {
        deadlines.push(Deadline::Confirm(member_id.to_owned(), is_unconfirmed));
    }
    let repeats = is_unconfirmed && request.owned.is_none();
    let assignment = (is_full || missed || is_new || repeats).then(|| without_epochs(&now.assigned));
    Ok(ConsumerHeartbeatAnswer {
        error: ErrorCode::None,
        message: None,
        member_id: Some(member_id.to_owned()),
        member_epoch: now.epoch,
        heartbeat_interval_ms: view.heartbeat_interval_ms().min(wait_ms.unwrap_or(i32::MAX)),
        assignment,
    })
}

/// Checks the member's identity. A returning static member gets its place back under its new id.
fn admit(draft: &mut Draft<'_>, request: &ConsumerHeartbeat, member_id: &str) -> Result<(), Obstacle> {
    let joins = request.member_epoch == 0;
    let Some(instance) = request.instance_id.as_deref() else {
        return match draft.state().members.contains_key(member_id) {
            true => validate_epoch(draft.state(), member_id, request),
            false if joins => Ok(()),
            false => unknown(member_id),
        };
    };
    let known = draft.state().static_member(instance).map(str::to_owned);
    match known {
        None if joins => Ok(()),
        None => Obstacle::refuse(ErrorCode::UnknownMemberId, format!("instance id {instance} is not known")),
        Some(old) if joins => {
            let is_classic = draft.state().members.get(&old).is_some_and(|member| member.classic.is_some());
            if !is_classic && draft.state().member_epoch(&old) != STATIC_LEAVE_EPOCH {
                let message = format!("instance id {instance} is still that of member {old}");
                return Obstacle::refuse(ErrorCode::UnreleasedInstanceId, message);
            }
            replace_static(draft, &old, member_id);
            Ok(())
        }
        Some(old) if old != member_id => {
            Obstacle::refuse(ErrorCode::FencedInstanceId, format!("instance id {instance} is that of member {old} now"))
        }
        Some(_) => validate_epoch(draft.state(), member_id, request),
    }
}

/// Moves the state of a static member to its new id, with epoch 0: description, target and partitions.
pub(super) fn replace_static(draft: &mut Draft<'_>, old: &str, new: &str) {
    let Some(member) = draft.state().members.get(old).cloned() else { return };
    let target = draft.state().target_of(old).partitions.clone();
    let current = CurrentValue { epoch: 0, previous_epoch: 0, ..Arc::unwrap_or_clone(draft.state().current_of(old)) };
    draft.remove_member(old);
    draft.set_member(new, member);
    draft.set_target(new, target);
    draft.set_current(new, current);
}

/// Checks the member's epoch. The previous epoch is valid too if the response with the new one may have been lost.
fn validate_epoch(state: &ConsumerState, member_id: &str, request: &ConsumerHeartbeat) -> Result<(), Obstacle> {
    let (asked, current) = (request.member_epoch, state.current_of(member_id));
    let owns_no_more = || match &request.owned {
        Some(owned) => is_within(owned, &current.assigned),
        // librdkafka does not say after a timeout. A member gets an epoch only when it has nothing to give up, and until the group's next
        // epoch nothing is taken from it.
        None => current.epoch == state.group_epoch() && current.revoking.is_empty(),
    };
    if asked == 0 || asked == current.epoch || asked < current.epoch && asked == current.previous_epoch && owns_no_more() {
        return Ok(());
    }
    Obstacle::refuse(ErrorCode::FencedMemberEpoch, format!("the member is at epoch {}, not {asked}; it must rejoin", current.epoch))
}

fn unknown<T>(member_id: &str) -> Result<T, Obstacle> {
    Obstacle::refuse(ErrorCode::UnknownMemberId, format!("member {member_id} is not known"))
}

/// The member's description, updated with the fields of the request.
fn described(previous: Option<&MemberValue>, request: &ConsumerHeartbeat) -> MemberValue {
    let previous = previous.cloned().unwrap_or_else(|| MemberValue { rebalance_timeout_ms: -1, ..MemberValue::default() });
    let newer = |new: &Option<String>, old: Option<String>| new.clone().or(old);
    MemberValue {
        instance_id: newer(&request.instance_id, previous.instance_id),
        rack_id: newer(&request.rack_id, previous.rack_id),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: request.topics.clone().unwrap_or(previous.topics),
        regex: newer(&request.regex, previous.regex),
        rebalance_timeout_ms: if request.rebalance_timeout_ms == -1 { previous.rebalance_timeout_ms } else { request.rebalance_timeout_ms },
        assignor: newer(&request.assignor, previous.assignor),
        classic: None,
    }
}

/// Updates the group's records of regular expressions: waits for the first search of a new one, removes unused ones, and stores the results
/// of searches after topics were created or deleted. Returns whether the topics of any member changed. As in Kafka, a match counts only
/// if the member whose request stores it may describe the topic.
pub(super) fn follow_regexes(view: &View<'_>, draft: &mut Draft<'_>, member_id: &str, sight: &Sight) -> Result<bool, Obstacle> {
    let matches = |pattern: &str| view.regexes.matches(pattern).map(|names| view.cluster.visible(sight, names));
    let state = draft.state();
    let wanted = state.members.get(member_id).and_then(|member| member.regex.clone()).filter(|regex| !regex.is_empty());
    if let Some(pattern) = wanted.filter(|pattern| !state.regexes.contains_key(pattern)) {
        if let Err(error) = regex::compile(&pattern) {
            return Obstacle::refuse(ErrorCode::InvalidRegularExpression, format!("expression {pattern} is not valid: {error}"));
        }
        let Some(topics) = matches(&pattern) else { return Err(Obstacle::Search(pattern)) };
        let value = RegexValue { topics, version: view.cluster.version(), timestamp_ms: view.now.wall_ms };
        draft.set_regex(&pattern, Some(value));
    }
    let mut changed = false;
    let known: Vec<String> = draft.state().regexes.keys().cloned().collect();
    for pattern in known {
        if !draft.state().uses_pattern(&pattern) {
            draft.set_regex(&pattern, None);
            continue;
        }
        if view.stale
            && let Some(topics) = matches(&pattern)
            && draft.state().regexes.get(&pattern).is_some_and(|known| known.topics != topics)
        {
            let value = RegexValue { topics, version: view.cluster.version(), timestamp_ms: view.now.wall_ms };
            draft.set_regex(&pattern, Some(value));
            changed = true;
        }
    }
    Ok(changed)
}

/// Moves the member one step towards its target.
fn follow_target(
    draft: &mut Draft<'_>,
    member_id: &str,
    request: &ConsumerHeartbeat,
    deadlines: &mut Vec<Deadline>,
) -> Result<(), Obstacle> {
    let Some(next) = reconcile(draft.state(), member_id, request.owned.as_ref()) else {
        return Obstacle::refuse(ErrorCode::FencedMemberEpoch, "this release cannot read the member's stored state; it must rejoin");
    };
    if draft.state().current.get(member_id).map(Arc::as_ref) == Some(&next) {
        return Ok(());
    }
    let timeout = draft.state().members.get(member_id).map_or(0, |member| member.rebalance_timeout_ms);
    let must_give_up = next.state == MemberState::UnrevokedPartitions;
    deadlines.push(Deadline::Reconcile(member_id.to_owned(), must_give_up.then_some(timeout)));
    draft.set_current(member_id, next);
    Ok(())
}

/// Whether to refuse an offset commit for this partition. A member may commit with an older epoch for partitions that it has had since then
/// (KIP-1251).
pub(super) fn commit_refusal(current: &CurrentValue, epoch: i32, topic: TopicId, partition: i32) -> bool {
    if epoch == current.epoch {
        return false;
    }
    let since = |held: &crate::group::consumer::record::OwnedPartitions| held.get(&topic)?.get(&partition).copied();
    since(&current.assigned).or_else(|| since(&current.revoking)).is_none_or(|since| epoch < since)
}
