//! StreamsGroupHeartbeat: a member joins with its topology, reports its tasks or leaves, and receives tasks, statuses and endpoints.

use coreline_metadata::config::GroupSettings;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::streams_group_heartbeat::{
    KeyValue, Status, StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response, Topology,
};

use super::layout::Layout;
use super::reconcile::reconcile;
use super::record::{Current, Epoch, Member, Streams, Target, Tasks, each, from_wire, has, to_wire};
use super::{AWAY_EPOCH, StreamsGroup, assignor, describe};
use crate::group::Context;
use crate::group::pacing::WAIT_MIN_MS;
use crate::group::roster::{Draft, Entry, Refusal, Roster, TargetEpoch, fenced, refuse, unknown_member};
use crate::messages::{StreamsAnswer, StreamsHeartbeat};

/// How often members report the offsets of their state, as in Kafka.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// Kafka's value. Members only use it for warm-up tasks.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

pub(in crate::group) fn heartbeat(
    ctx: &Context<'_>,
    group: &mut StreamsGroup,
    draft: &mut Draft<'_, Streams>,
    asked: &StreamsHeartbeat,
) -> Result<StreamsAnswer, Refusal> {
    let (request, id) = (&asked.request, &asked.request.member_id);
    if request.member_epoch < 0 {
        return leave(group, draft, request);
    }
    let settings = ctx.settings(&draft.group);
    group.refresh_endpoints(ctx, &draft.roster, settings.streams_assignment_interval_ms);
    let reported = request.active_tasks.as_ref().zip(request.standby_tasks.as_ref());
    let owned = reported.map(|(active, standby)| Target { active: from_wire(active), standby: from_wire(standby), warmup: Tasks::new() });
    let (was_empty, before) = (draft.roster.members.is_empty(), draft.roster.current_of(id));
    match &request.topology {
        Some(topology) => {
            adopt_topology(draft, topology)?;
            admit(ctx, draft, request)?;
        }
        None => {
            identify(&draft.roster, request)?;
            check_epoch(&before, request.member_epoch, owned.as_ref())?;
        }
    }
    let changed = update_member(draft, asked)?;
    let layout = group.layout(&draft.roster, ctx.cluster)?;
    owned.iter().try_for_each(|owned| check_tasks(&layout, &before, owned))?;

    // Nothing is refused from here on, so the live group may change.
    if was_empty {
        group.delayed_until_ms = Some(ctx.now.ticks_ms.saturating_add(settings.streams_initial_rebalance_delay_ms.into()));
    }
    let has_waited = group.delayed_until_ms.take_if(|until_ms| *until_ms <= ctx.now.ticks_ms).is_some();
    take_report(group, request, owned.clone());
    raise_epoch(draft, &layout, &settings, changed);
    let epoch = draft.roster.group_epoch();
    let is_outdated = epoch > draft.roster.assignment_epoch() && group.delayed_until_ms.is_none();
    let tasks = || layout.tasks.values().map(|set| set.count as usize).sum();
    let wait_ms = group.pacing.wait_ms(draft.roster.members.len(), tasks, settings.streams_assignment_interval_ms, ctx.now.ticks_ms);
    let wait_ms = wait_ms.filter(|_| is_outdated && !has_waited);
    if is_outdated && wait_ms.is_none() {
        let targets = assignor::assign(&draft.roster, &layout, &group.reports, &settings);
        draft.set_targets(targets, TargetEpoch { epoch, timestamp_ms: ctx.now.wall_ms });
    }
    if let Some(next) = reconcile(&draft.roster, id, owned.as_ref()) {
        draft.revocation(id, next.must_revoke().then_some(draft.roster.members[id].rebalance_timeout_ms));
        draft.push(Entry::Current(id.clone(), Some(next.into())));
        if cfg!(debug_assertions) {
            draft.roster.check_tasks_of(&draft.group, id);
        }
    }
    draft.session(id, Some(settings.streams_session_timeout_ms));

    let response = Response {
        heartbeat_interval_ms: settings.streams_heartbeat_interval_ms.min(wait_ms.unwrap_or(i32::MAX)),
        status: Some(statuses(group, &draft.roster, id, &layout, &settings)),
        ..respond(group, draft, request, &before)
    };
    let mut answer = StreamsAnswer { response, missing_topics: layout.missing_topics.clone(), encoded_endpoints: None };
    match draft.roster.index.has_endpoints() {
        // The endpoints name every task, and the assignment that is put off will outdate them.
        true if wait_ms.is_some() => answer.response.endpoint_information_epoch = request.endpoint_information_epoch,
        true => tell_endpoints(ctx, group, draft, request, &settings, &mut answer),
        // The member forgets those that it knows.
        false => answer.response.partitions_by_user_endpoint = (request.endpoint_information_epoch != 0).then(Vec::new),
    }
    Ok(answer)
}

fn leave(group: &mut StreamsGroup, draft: &mut Draft<'_, Streams>, request: &Request) -> Result<StreamsAnswer, Refusal> {
    let id = &request.member_id;
    identify(&draft.roster, request)?;
    take_report(group, request, None);
    if request.member_epoch == AWAY_EPOCH {
        // Its tasks wait for it until its session ends.
        let held = draft.roster.current_of(id);
        let away = Current { epoch: AWAY_EPOCH, active: held.active.clone(), standby: held.standby.clone(), ..Current::default() };
        draft.push(Entry::Current(id.clone(), Some(away.into())));
        draft.revocation(id, None);
    } else {
        remove(draft, id)?;
    }
    let response = Response { member_id: id.clone(), member_epoch: request.member_epoch, ..Response::default() };
    Ok(StreamsAnswer { response, ..StreamsAnswer::default() })
}

/// Removes a member. The next heartbeat of another one assigns its tasks.
pub(in crate::group) fn remove(draft: &mut Draft<'_, Streams>, member: &str) -> Result<(), Refusal> {
    if !draft.roster.members.contains_key(member) {
        return unknown_member(member);
    }
    draft.remove(member);
    let known = draft.roster.epoch.as_deref().cloned().unwrap_or_default();
    draft.push(Entry::Epoch(Some(Epoch { epoch: known.epoch.saturating_add(1), ..known }.into())));
    Ok(())
}

/// Stores the topology of the first member. Diverges: Kafka keeps a topology even when the group is empty, until the group is deleted.
fn adopt_topology(draft: &mut Draft<'_, Streams>, topology: &Topology) -> Result<(), Refusal> {
    if draft.roster.topics.as_deref() == Some(topology) {
        return Ok(());
    }
    let mut topology = topology.clone();
    topology.subtopologies.sort_by(|a, b| a.id.cmp(&b.id));
    match draft.roster.topics.as_deref() {
        Some(known) if *known == topology || known.epoch > topology.epoch => {}
        Some(_) if !draft.roster.members.is_empty() => {
            return refuse(ErrorCode::InvalidRequest, "the group runs another topology; stop all of its members before changing that");
        }
        _ => draft.push(Entry::Topics(Some(topology.into()))),
    }
    Ok(())
}

fn static_member<'a>(roster: &'a Roster<Streams>, request: &Request) -> Option<&'a String> {
    roster.index.static_member(request.instance_id.as_ref()?)
}

/// Finds a place for a member that joins. A static member that returns gets its target back under its new id.
fn admit(ctx: &Context<'_>, draft: &mut Draft<'_, Streams>, request: &Request) -> Result<(), Refusal> {
    let (id, most) = (&request.member_id, ctx.config.streams_max_size);
    let is_known = draft.roster.members.contains_key(id);
    match static_member(&draft.roster, request).filter(|old| *old != id).cloned() {
        Some(old) if is_known || draft.roster.current_of(&old).epoch != AWAY_EPOCH => {
            return refuse(ErrorCode::UnreleasedInstanceId, format!("the instance id is still that of member {old}"));
        }
        Some(old) => {
            let (member, target) = (draft.roster.members.get(&old).cloned(), draft.roster.target_of(&old));
            draft.remove(&old);
            draft.push(Entry::Member(id.clone(), member));
            draft.push(Entry::Target(id.clone(), Some(target)));
        }
        // It has dropped its tasks, and may be in another process now.
        None if is_known => draft.push(Entry::Current(id.clone(), None)),
        None if draft.roster.members.len() >= most => {
            return refuse(ErrorCode::GroupMaxSizeReached, format!("the group has {most} members: group.streams.max.size"));
        }
        None => {}
    }
    Ok(())
}

/// Checks the identity of a member that has joined before.
fn identify(roster: &Roster<Streams>, request: &Request) -> Result<(), Refusal> {
    let member = roster.members.get(&request.member_id);
    if member.is_some_and(|member| request.instance_id.is_none() || member.instance_id == request.instance_id) {
        return Ok(());
    }
    match static_member(roster, request) {
        Some(other) => refuse(ErrorCode::FencedInstanceId, format!("the instance id is that of member {other} now")),
        None => unknown_member(&request.member_id),
    }
}

/// The previous epoch is valid too if the response with the new one may have been lost.
fn check_epoch(current: &Current, asked: i32, owned: Option<&Target>) -> Result<(), Refusal> {
    let is_within = |owned: &Target| {
        let Target { active, standby, .. } = current.assigned();
        each(&owned.active).all(|task| has(&active, task)) && each(&owned.standby).all(|task| has(&standby, task) || has(&active, task))
    };
    if asked == current.epoch || asked == current.previous_epoch && owned.is_some_and(is_within) {
        Ok(())
    } else {
        fenced(current.epoch, asked)
    }
}

/// Refuses tasks that the topology does not have, unless the member got them before its topics were replaced by smaller ones.
fn check_tasks(layout: &Layout, current: &Current, owned: &Target) -> Result<(), Refusal> {
    let exists =
        |id: &str, partition| layout.obstacle.is_some() || layout.tasks.get(id).is_some_and(|set| (0..set.count).contains(&partition));
    let unknown = each(&owned.active).chain(each(&owned.standby)).find(|(id, partition)| !exists(id, *partition));
    match unknown.filter(|task| current.held_active().chain(current.held_standby()).all(|held| held != *task)) {
        Some((id, partition)) => refuse(ErrorCode::InvalidRequest, format!("the topology has no task {id}_{partition}")),
        None => Ok(()),
    }
}

/// Stores what the member says about itself. Returns whether that concerns the assignor.
fn update_member(draft: &mut Draft<'_, Streams>, asked: &StreamsHeartbeat) -> Result<bool, Refusal> {
    let (request, joins) = (&asked.request, asked.request.member_epoch == 0);
    let known = draft.roster.members.get(&request.member_id).cloned();
    let old = known.as_deref().cloned().unwrap_or_else(|| Member { process_id: request.member_id.clone(), ..Member::default() });
    if !joins && request.process_id.as_ref().is_some_and(|process| *process != old.process_id) {
        return refuse(ErrorCode::InvalidRequest, "a member changes its process only when it joins");
    }
    let member = Member {
        instance_id: request.instance_id.clone().or(old.instance_id),
        rack_id: request.rack_id.clone().or(old.rack_id),
        client_id: asked.client_id.clone(),
        client_host: asked.client_host.clone(),
        rebalance_timeout_ms: if request.rebalance_timeout_ms < 0 { old.rebalance_timeout_ms } else { request.rebalance_timeout_ms },
        topology_epoch: request.topology.as_ref().map_or(old.topology_epoch, |topology| topology.epoch),
        process_id: request.process_id.clone().unwrap_or(old.process_id),
        endpoint: request.user_endpoint.clone().or(old.endpoint.filter(|_| !joins)),
        tags: request.client_tags.as_ref().map_or(old.tags, |tags| tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect()),
    };
    let changed = known.as_ref().is_none_or(|known| known.process_id != member.process_id || known.tags != member.tags);
    if known.as_deref() != Some(&member) {
        draft.push(Entry::Member(request.member_id.clone(), Some(member.into())));
    }
    Ok(changed)
}

fn take_report(group: &mut StreamsGroup, request: &Request, owned: Option<Target>) {
    if request.shutdown_application {
        group.shutdown_by.get_or_insert_with(|| request.member_id.clone());
    }
    let report = group.reports.entry(request.member_id.clone()).or_default();
    report.tasks = owned.or(report.tasks.take());
    request.task_offsets.iter().for_each(|offsets| report.offsets.clone_from(offsets));
    request.task_end_offsets.iter().for_each(|offsets| report.end_offsets.clone_from(offsets));
}

/// Raises the epoch if any input of the assignor has changed.
fn raise_epoch(draft: &mut Draft<'_, Streams>, layout: &Layout, settings: &GroupSettings, members_changed: bool) {
    let settings = [
        ("num.standby.replicas", settings.streams_num_standby_replicas.to_string()),
        ("rack.aware.assignment.tags", settings.streams_rack_aware_assignment_tags.join(",")),
    ];
    let now = Epoch {
        epoch: draft.roster.group_epoch(),
        metadata_hash: layout.metadata_hash,
        ready_topology: draft.roster.topics.as_ref().filter(|_| layout.obstacle.is_none()).map_or(-1, |topology| topology.epoch),
        settings: Some(settings.map(|(key, value)| KeyValue { key: key.to_owned(), value }).into()),
    };
    if members_changed || draft.roster.epoch.as_deref() != Some(&now) {
        draft.push(Entry::Epoch(Some(Epoch { epoch: now.epoch.saturating_add(1), ..now }.into())));
    }
}

fn statuses(group: &StreamsGroup, roster: &Roster<Streams>, id: &str, layout: &Layout, settings: &GroupSettings) -> Vec<Status> {
    let (member, status) = (&roster.members[id], |code, detail| Status { code, detail });
    let newer = roster.topics.as_ref().map(|topology| topology.epoch).filter(|epoch| *epoch > member.topology_epoch);
    let lacking = settings.streams_rack_aware_assignment_tags.iter().find(|tag| !member.tags.contains_key(*tag));
    let all = [
        newer.map(|epoch| status(Status::STALE_TOPOLOGY, format!("The group has topology {epoch}, the member {}.", member.topology_epoch))),
        group.delayed_until_ms.map(|_| status(Status::ASSIGNMENT_DELAYED, "The group waits for more members.".into())),
        layout.obstacle.clone(),
        group
            .shutdown_by
            .as_ref()
            .map(|by| status(Status::SHUTDOWN_APPLICATION, format!("Member {by} has asked the application to stop."))),
        lacking.map(|tag| status(Status::MISSING_CLIENT_TAGS, format!("Standbys are placed by tag {tag}: set client.tag.{tag}."))),
    ];
    all.into_iter().flatten().collect()
}

fn respond(group: &StreamsGroup, draft: &Draft<'_, Streams>, request: &Request, before: &Current) -> Response {
    let current = draft.roster.current_of(&request.member_id);
    let assigned = current.assigned();
    // Tasks can change within an epoch, and a response can be lost. So they are repeated until the member reports them.
    let is_confirmed = group.reports.get(&request.member_id).is_some_and(|report| report.tasks.as_ref() == Some(&assigned));
    let is_unchanged = request.member_epoch == before.epoch && current.active == before.active && current.standby == before.standby;
    let tasks = (request.member_epoch == 0 || !is_confirmed || !is_unchanged || current.must_revoke()).then_some(&assigned);
    Response {
        member_id: request.member_id.clone(),
        member_epoch: current.epoch,
        task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
        acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
        active_tasks: tasks.map(|tasks| to_wire(&tasks.active)),
        standby_tasks: tasks.map(|tasks| to_wire(&tasks.standby)),
        warmup_tasks: tasks.map(|_| Vec::new()),
        ..Response::default()
    }
}

/// Adds the endpoints unless the member has them.
fn tell_endpoints(
    ctx: &Context<'_>,
    group: &StreamsGroup,
    draft: &Draft<'_, Streams>,
    request: &Request,
    settings: &GroupSettings,
    answer: &mut StreamsAnswer,
) {
    let newest = group.revision.wrapping_add(u32::from(!draft.change.records.is_empty()));
    let told = group.endpoints.as_ref().map_or(newest, |table| table.revision);
    let response = &mut answer.response;
    response.endpoint_information_epoch = (told % (1 << 30)) as i32 + 1;
    if told != newest {
        // By then a newer table is due.
        let due_ms = settings.streams_assignment_interval_ms.max(WAIT_MIN_MS as i32);
        response.heartbeat_interval_ms = response.heartbeat_interval_ms.min(due_ms);
    }
    match &group.endpoints {
        _ if response.endpoint_information_epoch == request.endpoint_information_epoch => {}
        Some(table) => answer.encoded_endpoints = Some(table.encoded.clone()),
        None => response.partitions_by_user_endpoint = Some(describe::endpoints(&draft.roster, ctx.cluster)),
    }
}
