//! Share groups for administrators: their description, and the hold that keeps members out while delivery state is reset or deleted.
//!
//! A topic is listed before its state is written and until that is deleted, so a change that ends halfway can be repeated.

use std::collections::BTreeMap;

use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;

use super::{Share, ShareGroup, StateTopic, Topics, assignor};
use crate::cluster::Cluster;
use crate::group::Context;
use crate::group::consumer::shares;
use crate::group::roster::{Draft, Entry, Refusal, Roster, refuse};
use crate::messages::{ConsumerDescribeAnswer, DescribedConsumer, HOLD_MS, ShareStep, ShareTopics};

pub(in crate::group) fn administer(
    ctx: &Context<'_>,
    group: &mut ShareGroup,
    draft: &mut Draft<'_, Share>,
    step: &ShareStep,
) -> Result<ShareTopics, Refusal> {
    // The members that a standby still lists have gone to the live site, and can fetch nothing here.
    let is_copy = ctx.cluster.is_standby() && matches!(step, ShareStep::Hold { .. } | ShareStep::Release { .. });
    match step {
        ShareStep::List => {}
        _ if !draft.roster.members.is_empty() && !is_copy => return refuse(ErrorCode::NonEmptyGroup, ""),
        ShareStep::Hold { add } => {
            check_not_held(ctx, group)?;
            group.held_until_ms = Some(ctx.now.ticks_ms.saturating_add(HOLD_MS.into()));
            if draft.roster.epoch.is_none() {
                draft.push(Entry::Epoch(Some(Default::default())));
            }
            list_topics(ctx.cluster, draft, add.as_deref().unwrap_or_default(), &[]);
        }
        // Members may have come and gone since the hold was lost.
        ShareStep::Release { hold, .. } | ShareStep::Delete { hold } if group.held_until_ms != Some(*hold) => {
            return refuse(ErrorCode::CoordinatorLoadInProgress, "");
        }
        ShareStep::Release { forget, .. } => {
            group.held_until_ms = None;
            list_topics(ctx.cluster, draft, &[], forget);
        }
        ShareStep::Delete { .. } => draft.delete(),
    }
    Ok(ShareTopics { hold: group.held_until_ms.unwrap_or(0), topics: draft.roster.state_topics().cloned().collect() })
}

/// Refuses with an error that clients retry, or ends a hold whose time is over.
pub(super) fn check_not_held(ctx: &Context<'_>, group: &mut ShareGroup) -> Result<(), Refusal> {
    group.held_until_ms.take_if(|until_ms| *until_ms <= ctx.now.ticks_ms);
    group.held_until_ms.map_or(Ok(()), |_| refuse(ErrorCode::CoordinatorLoadInProgress, "the offsets of the group are being changed"))
}

/// Changes the list of topics that may have delivery state. Deleted topics drop out.
pub(super) fn list_topics(cluster: &Cluster, draft: &mut Draft<'_, Share>, add: &[StateTopic], forget: &[TopicId]) {
    let mut all: BTreeMap<TopicId, StateTopic> = BTreeMap::new();
    for topic in draft
        .roster
        .state_topics()
        .filter(|topic| !cluster.is_gone(topic.id))
        .chain(add.iter().filter(|topic| !cluster.was_removed(topic.id)))
    {
        all.entry(topic.id).and_modify(|known| known.partitions.extend(&topic.partitions)).or_insert_with(|| topic.clone());
    }
    forget.iter().for_each(|id| drop(all.remove(id)));
    for topic in all.values_mut() {
        // It may have been brought back under another name.
        cluster.name(topic.id).inspect(|name| (*name).clone_into(&mut topic.name));
        topic.partitions.sort_unstable();
        topic.partitions.dedup();
    }
    if !all.values().eq(draft.roster.state_topics()) {
        draft.push(Entry::Topics(Some(Topics { initialized: all.into_values().collect(), ..Topics::default() }.into())));
    }
}

pub(in crate::group) fn describe(roster: &Roster<Share>, cluster: &Cluster) -> ConsumerDescribeAnswer {
    let members = roster.members.iter().map(|(id, member)| {
        let current = roster.current_of(id);
        DescribedConsumer {
            member_id: id.clone(),
            rack_id: member.rack_id.clone(),
            epoch: current.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: member.topics.iter().cloned().collect(),
            assignment: shares(&current.partitions, cluster),
            ..DescribedConsumer::default()
        }
    });
    ConsumerDescribeAnswer {
        state: roster.state().to_owned(),
        epoch: roster.group_epoch(),
        assignment_epoch: roster.assignment_epoch(),
        assignor: assignor::NAME.to_owned(),
        members: members.collect(),
        ..ConsumerDescribeAnswer::default()
    }
}
