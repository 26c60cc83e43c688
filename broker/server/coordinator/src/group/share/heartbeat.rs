//! ShareGroupHeartbeat: a member joins, changes its subscription or leaves, and receives its partitions.

use coreline_wire::error_code::ErrorCode;

use super::{Current, Epoch, Member, Share, ShareGroup, StateTopic, admin, assignor};
use crate::config::GroupConfig;
use crate::group::Context;
use crate::group::roster::{Draft, Entry, Refusal, TargetEpoch, check_names, fenced, metadata_hash, refuse, unknown_member};
use crate::messages::{ConsumerHeartbeatAnswer, ShareHeartbeat};

/// Checks that need only the request, not the group.
pub(in crate::group) fn validate(request: &ShareHeartbeat, config: &GroupConfig) -> Result<(), Refusal> {
    check_names(&[("member id", Some(&request.member_id)), ("group id", Some(&request.group_id)), ("rack", request.rack_id.as_ref())])?;
    let bytes: usize = request.topics.iter().flatten().map(|topic| topic.len() + 1).sum();
    let reason = match request.member_epoch {
        ..=-2 => "the member epoch is not valid",
        0 if bytes == 0 => "a member that joins subscribes to at least one topic",
        _ if bytes > config.member_metadata_max_bytes => "the subscription is too large",
        _ => return Ok(()),
    };
    refuse(ErrorCode::InvalidRequest, reason)
}

pub(in crate::group) fn heartbeat(
    ctx: &Context<'_>,
    group: &mut ShareGroup,
    draft: &mut Draft<'_, Share>,
    request: &ShareHeartbeat,
) -> Result<ConsumerHeartbeatAnswer, Refusal> {
    let id = &request.member_id;
    let answer = ConsumerHeartbeatAnswer { member_id: Some(id.clone()), member_epoch: request.member_epoch, ..Default::default() };
    if request.member_epoch < 0 {
        return remove(ctx, draft, id).map(|()| answer);
    }
    let before = draft.roster.current_of(id);
    let known = draft.roster.members.get(id).cloned();
    match request.member_epoch {
        0 if known.is_none() && draft.roster.members.len() >= ctx.config.share_max_size => {
            return refuse(
                ErrorCode::GroupMaxSizeReached,
                format!("the group has {} members: group.share.max.size", ctx.config.share_max_size),
            );
        }
        0 => admin::check_not_held(ctx, group)?,
        _ if known.is_none() => return unknown_member(id),
        // With the previous epoch, the member has missed a response.
        asked if asked != before.epoch && asked != before.previous_epoch => return fenced(before.epoch, asked),
        _ => {}
    }

    let known = known.unwrap_or_default();
    let member = Member {
        rack_id: request.rack_id.as_ref().or(known.rack_id.as_ref()).cloned(),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: request.topics.as_ref().unwrap_or(&known.topics).clone(),
    };
    let resubscribed = member.topics != known.topics;
    if member != *known {
        draft.push(Entry::Member(id.clone(), Some(member.into())));
    }
    if resubscribed || !group.topics_checked {
        raise_epoch(ctx, draft, resubscribed);
        group.topics_checked = draft.change.records.is_empty();
    }
    let settings = ctx.settings(&draft.group);
    let mut heartbeat_interval_ms = settings.share_heartbeat_interval_ms;
    if draft.roster.group_epoch() > draft.roster.assignment_epoch() {
        let partitions = || ctx.cluster.partition_count(draft.roster.subscribed().map(String::as_str));
        match group.pacing.wait_ms(draft.roster.members.len(), partitions, settings.share_assignment_interval_ms, ctx.now.ticks_ms) {
            Some(wait_ms) => {
                heartbeat_interval_ms = heartbeat_interval_ms.min(wait_ms);
                list_new_topics(ctx, draft, request);
            }
            None => assign(ctx, draft),
        }
    }
    let epoch = draft.roster.assignment_epoch();
    let target = draft.roster.target_of(id);
    if before.epoch != epoch {
        let current = Current { epoch, previous_epoch: before.epoch, state: 0, partitions: target.partitions.clone() };
        draft.push(Entry::Current(id.clone(), Some(current.into())));
    }

    draft.session(id, Some(settings.share_session_timeout_ms));
    let is_news = request.topics.is_some() || request.member_epoch != before.epoch || target.partitions != before.partitions;
    let assignment = is_news.then(|| target.partitions.clone());
    Ok(ConsumerHeartbeatAnswer { member_epoch: epoch, heartbeat_interval_ms, assignment, ..answer })
}

/// Removes a member. The next heartbeat of another one assigns its partitions.
pub(in crate::group) fn remove(ctx: &Context<'_>, draft: &mut Draft<'_, Share>, member: &str) -> Result<(), Refusal> {
    if !draft.roster.members.contains_key(member) {
        return unknown_member(member);
    }
    draft.remove(member);
    raise_epoch(ctx, draft, true);
    Ok(())
}

/// Raises the epoch if the subscriptions or their topics have changed.
fn raise_epoch(ctx: &Context<'_>, draft: &mut Draft<'_, Share>, resubscribed: bool) {
    let metadata_hash = metadata_hash(ctx.cluster, draft.roster.subscribed());
    if resubscribed || draft.roster.epoch.as_ref().is_none_or(|known| known.metadata_hash != metadata_hash) {
        draft.push(Entry::Epoch(Some(Epoch { epoch: draft.roster.group_epoch().saturating_add(1), metadata_hash }.into())));
    }
}

fn assign(ctx: &Context<'_>, draft: &mut Draft<'_, Share>) {
    let epoch = draft.roster.group_epoch();
    let topics: Vec<StateTopic> = draft.roster.subscribed().filter_map(|name| state_topic(ctx, name)).collect();
    // In the same write, so that no member creates delivery state which the group does not list.
    admin::list_topics(ctx.cluster, draft, &topics, &[]);
    draft.set_targets(assignor::assign(&draft.roster, &topics), TargetEpoch { epoch, timestamp_ms: ctx.now.wall_ms });
}

/// The handler fixes the starts in a member's topics at once, even if the assignment waits. So the group must list them now.
fn list_new_topics(ctx: &Context<'_>, draft: &mut Draft<'_, Share>, request: &ShareHeartbeat) {
    // A topic with other subscribers was listed for those.
    let own = request.topics.iter().flatten().filter(|name| draft.roster.index.count(name) == 1);
    let topics: Vec<StateTopic> = own.filter_map(|name| state_topic(ctx, name)).collect();
    if !topics.is_empty() {
        admin::list_topics(ctx.cluster, draft, &topics, &[]);
    }
}

fn state_topic(ctx: &Context<'_>, name: &str) -> Option<StateTopic> {
    let (id, count) = ctx.cluster.topic(name)?;
    Some(StateTopic { id, name: name.to_owned(), partitions: (0..count).collect() })
}
