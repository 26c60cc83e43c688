//! Members that use the classic protocol inside a consumer group, while a group is migrated from one protocol to the other.
//!
//! Their member epoch is their generation. JoinGroup is answered at once with an epoch, and SyncGroup with the member's current partitions.
//! Heartbeat returns REBALANCE_IN_PROGRESS when the member must join again: to give up partitions, to get more, or because the group's
//! epoch has increased.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use coreline_wire::error_code::ErrorCode;

use super::draft::Draft;
use super::heartbeat::{follow_regexes, replace_static};
use super::reconcile::{reconcile, still_waits};
use super::state::ConsumerState;
use super::target::{epoch_of_a_join, follow_epoch, raise_epoch};
use super::{Deadline, Obstacle, View};
use crate::cluster::Cluster;
use crate::group::consumer::record::{ClassicValue, CurrentValue, MemberState, MemberValue, Partitions};
use crate::group::embedded::{self, CONSUMER, Subscription};
use crate::messages::{Heartbeat, JoinAnswer, JoinGroup, LeavingMember, SyncAnswer, SyncGroup};

/// Whether a member with these protocols may join the group.
pub(super) fn supports(state: &ConsumerState, protocol_type: &str, protocols: &[(String, Bytes)]) -> bool {
    let classic = || state.members.values().filter_map(|member| member.classic.as_ref());
    let all_know = |name: &str| classic().all(|member| member.protocols.iter().any(|(known, _)| known == name));
    protocol_type == CONSUMER && protocols.iter().any(|(name, _)| all_know(name))
}

/// JoinGroup.
pub(super) fn join(
    view: &View<'_>,
    draft: &mut Draft<'_>,
    request: &JoinGroup,
    new_id: &str,
    deadlines: &mut Vec<Deadline>,
) -> Result<JoinAnswer, Obstacle> {
    let state = draft.state();
    if state.members.len() >= view.config.consumer_max_size && !state.members.contains_key(&request.member_id) {
        return Obstacle::refuse(ErrorCode::GroupMaxSizeReached, "");
    }
    let (Some((protocol, metadata)), true) = (request.protocols.first(), supports(state, &request.protocol_type, &request.protocols))
    else {
        return Obstacle::refuse(ErrorCode::InconsistentGroupProtocol, "");
    };
    let Ok(subscription) = embedded::subscription(metadata) else {
        return Obstacle::refuse(ErrorCode::InconsistentGroupProtocol, "");
    };
    let is_new = request.member_id.is_empty();
    if is_new && request.instance_id.is_none() && request.requires_known_member_id {
        return Ok(JoinAnswer::error(ErrorCode::MemberIdRequired, new_id));
    }
    let member_id = if is_new { new_id } else { &request.member_id };
    if let Some(instance) = request.instance_id.as_deref() {
        match draft.state().static_member(instance).map(str::to_owned) {
            Some(old) if is_new => replace_static(draft, &old, member_id),
            None if is_new => {}
            Some(old) if old != member_id => return Obstacle::refuse(ErrorCode::FencedInstanceId, ""),
            Some(_) => {}
            None => return Obstacle::refuse(ErrorCode::UnknownMemberId, ""),
        }
    }
    let previous = draft.state().members.get(member_id).map(Arc::as_ref);
    let member = described(previous, request, &subscription);
    let changed = previous.is_none_or(|previous| previous.topics != member.topics || previous.regex != member.regex);
    if previous != Some(&member) {
        draft.set_member(member_id, member);
    }
    let changed = follow_regexes(view, draft, member_id, &request.sight)? || changed;
    if changed || view.stale {
        raise_epoch(view, draft, changed);
    }
    follow_epoch(view, draft);
    let owned = by_id(&subscription.owned, view.cluster);
    let Some(next) = reconcile(draft.state(), member_id, Some(&owned)) else {
        return Obstacle::refuse(ErrorCode::UnknownMemberId, "");
    };
    let generation_id = next.epoch;
    if draft.state().current.get(member_id).map(Arc::as_ref) != Some(&next) {
        draft.set_current(member_id, next);
    }
    deadlines.push(Deadline::Rejoin(member_id.to_owned(), None));
    deadlines.push(Deadline::Session(member_id.to_owned(), request.session_timeout_ms));
    deadlines.push(Deadline::Sync(member_id.to_owned(), Some(request.rebalance_timeout_ms)));
    Ok(JoinAnswer {
        error: ErrorCode::None,
        generation_id,
        protocol_type: Some(CONSUMER.to_owned()),
        protocol_name: Some(protocol.clone()),
        // No member is the leader, because the coordinator computes the assignment.
        leader: String::new(),
        skip_assignment: false,
        member_id: member_id.to_owned(),
        members: Vec::new(),
    })
}

fn described(previous: Option<&MemberValue>, request: &JoinGroup, subscription: &Subscription) -> MemberValue {
    MemberValue {
        instance_id: request.instance_id.clone().or_else(|| previous.and_then(|previous| previous.instance_id.clone())),
        rack_id: subscription.rack_id.clone().or_else(|| previous.and_then(|previous| previous.rack_id.clone())),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: subscription.topics.clone(),
        regex: None,
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        assignor: previous.and_then(|previous| previous.assignor.clone()),
        classic: Some(ClassicValue { session_timeout_ms: request.session_timeout_ms, protocols: request.protocols.clone() }),
    }
}

/// Converts topic names to ids; leaves out deleted topics.
pub(super) fn by_id(partitions: &BTreeMap<String, BTreeSet<i32>>, cluster: &Cluster) -> Partitions {
    let known = partitions.iter().filter(|(_, partitions)| !partitions.is_empty());
    known.filter_map(|(name, partitions)| Some((cluster.topic(name)?.0, partitions.clone()))).collect()
}

/// Returns the member if it exists, is not fenced, uses the classic protocol and has this generation.
fn member<'a>(
    state: &'a ConsumerState,
    member_id: &str,
    instance_id: Option<&str>,
    generation_id: i32,
) -> Result<(&'a ClassicValue, Arc<CurrentValue>), Obstacle> {
    if let Some(instance) = instance_id {
        match state.static_member(instance) {
            None => return Obstacle::refuse(ErrorCode::UnknownMemberId, ""),
            Some(current) if current != member_id => return Obstacle::refuse(ErrorCode::FencedInstanceId, ""),
            Some(_) => {}
        }
    }
    let Some(classic) = state.members.get(member_id).and_then(|member| member.classic.as_ref()) else {
        return Obstacle::refuse(ErrorCode::UnknownMemberId, "");
    };
    let current = state.current_of(member_id);
    if current.epoch != generation_id {
        return Obstacle::refuse(ErrorCode::IllegalGeneration, "");
    }
    Ok((classic, current))
}

/// SyncGroup: returns the member's current partitions.
pub(super) fn sync(
    view: &View<'_>,
    state: &ConsumerState,
    request: &SyncGroup,
    deadlines: &mut Vec<Deadline>,
) -> Result<SyncAnswer, Obstacle> {
    let (classic, current) = member(state, &request.member_id, request.instance_id.as_deref(), request.generation_id)?;
    let first = classic.protocols.first();
    let type_differs = request.protocol_type.as_deref().is_some_and(|asked| asked != CONSUMER);
    let name_differs = request.protocol_name.as_deref().is_some_and(|asked| first.is_some_and(|(name, _)| name != asked));
    if type_differs || name_differs {
        return Obstacle::refuse(ErrorCode::InconsistentGroupProtocol, "");
    }
    if epoch_of_a_join(view, state) > current.epoch && current.state != MemberState::UnrevokedPartitions {
        deadlines.push(Deadline::Rejoin(request.member_id.clone(), Some(rebalance_timeout_ms(state, &request.member_id))));
        return Ok(SyncAnswer::error(ErrorCode::RebalanceInProgress));
    }
    deadlines.push(Deadline::Sync(request.member_id.clone(), None));
    deadlines.push(Deadline::Session(request.member_id.clone(), classic.session_timeout_ms));
    Ok(SyncAnswer {
        error: ErrorCode::None,
        protocol_type: request.protocol_type.clone(),
        protocol_name: request.protocol_name.clone(),
        assignment: assignment(&current, view.cluster, first.map(|(_, metadata)| metadata)),
    })
}

/// Encodes a member's current assignment in the version of its subscription.
pub(super) fn assignment(current: &CurrentValue, cluster: &Cluster, metadata: Option<&Bytes>) -> Bytes {
    let named = current.assigned.iter().filter_map(|(topic, partitions)| {
        let partitions = partitions.keys().copied().collect::<Vec<i32>>();
        Some((cluster.name(*topic)?, partitions))
    });
    embedded::write_assignment(&named.collect(), metadata.map(|metadata| &metadata[..]).unwrap_or_default())
}

/// Heartbeat: checks whether the member must join again.
pub(super) fn heartbeat(
    view: &View<'_>,
    state: &ConsumerState,
    request: &Heartbeat,
    deadlines: &mut Vec<Deadline>,
) -> Result<ErrorCode, Obstacle> {
    let (classic, current) = member(state, &request.member_id, request.instance_id.as_deref(), request.generation_id)?;
    deadlines.push(Deadline::Session(request.member_id.clone(), classic.session_timeout_ms));
    let may_get_more = current.state == MemberState::UnreleasedPartitions && !still_waits(state, &request.member_id);
    if current.epoch < epoch_of_a_join(view, state) || current.state == MemberState::UnrevokedPartitions || may_get_more {
        deadlines.push(Deadline::Rejoin(request.member_id.clone(), Some(rebalance_timeout_ms(state, &request.member_id))));
        return Ok(ErrorCode::RebalanceInProgress);
    }
    Ok(ErrorCode::None)
}

fn rebalance_timeout_ms(state: &ConsumerState, member_id: &str) -> i32 {
    state.members.get(member_id).map_or(0, |member| member.rebalance_timeout_ms)
}

/// LeaveGroup: the members to remove, and the outcome for each member. Administrators remove members of both protocols with it.
pub(super) fn leave(state: &ConsumerState, members: &[LeavingMember]) -> (Vec<String>, Vec<(LeavingMember, ErrorCode)>) {
    let mut gone = Vec::new();
    let mut outcomes = Vec::new();
    for leaving in members {
        let outcome = match leaves(state, leaving) {
            Ok(id) if gone.contains(&id) => ErrorCode::UnknownMemberId,
            Ok(id) => {
                gone.push(id);
                ErrorCode::None
            }
            Err(error) => error,
        };
        outcomes.push((leaving.clone(), outcome));
    }
    (gone, outcomes)
}

fn leaves(state: &ConsumerState, leaving: &LeavingMember) -> Result<String, ErrorCode> {
    let id = match leaving.instance_id.as_deref() {
        None => leaving.member_id.as_str(),
        Some(instance) => match state.static_member(instance) {
            None => return Err(ErrorCode::UnknownMemberId),
            Some(current) if !leaving.member_id.is_empty() && current != leaving.member_id => return Err(ErrorCode::FencedInstanceId),
            Some(current) => current,
        },
    };
    if state.members.contains_key(id) { Ok(id.to_owned()) } else { Err(ErrorCode::UnknownMemberId) }
}
