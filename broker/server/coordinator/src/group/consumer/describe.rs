//! ConsumerGroupDescribe: reports the durable state of a group.

use std::sync::Arc;

use coreline_wire::error_code::ErrorCode;

use super::Assignor;
use super::state::ConsumerState;
use crate::cluster::Cluster;
use crate::group::consumer::record::{CurrentValue, MemberValue, Partitions};
use crate::group::consumer::request::{ConsumerDescribeAnswer, DescribedConsumer, TopicShare, without_epochs};

/// Describes a group, without deleted topics.
pub(super) fn describe(state: &ConsumerState, cluster: &Cluster, default: Assignor) -> ConsumerDescribeAnswer {
    let member = |(id, member): (&String, &Arc<MemberValue>)| {
        let current = state.current_of(id);
        DescribedConsumer {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            epoch: current.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: member.topics.iter().cloned().collect(),
            regex: member.regex.clone().filter(|regex| !regex.is_empty()),
            assignment: shares(&held(&current), cluster),
            target: shares(&state.target_of(id).partitions, cluster),
            is_classic: member.classic.is_some(),
        }
    };
    ConsumerDescribeAnswer {
        error: ErrorCode::None,
        message: None,
        state: state.state().to_owned(),
        epoch: state.group_epoch(),
        assignment_epoch: state.assignment_epoch(),
        assignor: state.preferred_assignor().unwrap_or(default.name()).to_owned(),
        members: state.members.iter().map(member).collect(),
    }
}

/// The member's partitions, including those whose revocation it has not confirmed.
fn held(current: &CurrentValue) -> Partitions {
    let mut held = without_epochs(&current.assigned);
    for (topic, partitions) in without_epochs(&current.revoking) {
        held.entry(topic).or_default().extend(partitions);
    }
    held
}

pub(in crate::group) fn shares(partitions: &Partitions, cluster: &Cluster) -> Vec<TopicShare> {
    let share = |(id, partitions): (&coreline_wire::TopicId, &std::collections::BTreeSet<i32>)| {
        let name = cluster.name(*id)?.to_owned();
        Some(TopicShare { id: *id, name, partitions: partitions.iter().copied().collect() })
    };
    partitions.iter().filter_map(share).collect()
}
