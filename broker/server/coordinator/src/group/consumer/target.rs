//! Increases the group's epoch after changes, and computes the new target assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_wire::TopicId;

use super::View;
use super::assignor::{Assignor, GroupSpec, Subscriber};
use super::draft::Draft;
use super::state::ConsumerState;
use crate::cluster::Cluster;
use crate::group::consumer::record::{EpochValue, MemberValue, Partitions};
use crate::group::roster::Entry;

/// Increases the epoch if a subscription or the subscribed topics changed. A new group starts at epoch 1, or at 2 if its first member
/// subscribes to topics, as in Kafka.
pub(super) fn raise_epoch(view: &View<'_>, draft: &mut Draft<'_>, changed: bool) {
    let metadata_hash = metadata_hash(draft.state(), view.cluster);
    let state = draft.state();
    let wants_topics =
        |member: &Arc<MemberValue>| !member.topics.is_empty() || member.regex.as_ref().is_some_and(|regex| !regex.is_empty());
    let epoch = match &state.epoch {
        Some(known) if !changed && known.metadata_hash == metadata_hash => return,
        Some(known) => known.epoch.saturating_add(1),
        None => 1 + i32::from(state.members.values().any(wants_topics)),
    };
    draft.push(Entry::Epoch(Some(EpochValue { epoch, metadata_hash }.into())));
}

/// Increases the epoch after the removal of a member.
pub(super) fn raise_epoch_after_loss(view: &View<'_>, draft: &mut Draft<'_>) {
    raise_epoch(view, draft, true);
    // No heartbeat will come to compute the empty assignment.
    if draft.state().members.is_empty() {
        draft.set_target_epoch(view.now.wall_ms);
    }
}

pub(super) fn assignor_of(view: &View<'_>, state: &ConsumerState) -> Assignor {
    state.preferred_assignor().and_then(Assignor::from_name).unwrap_or(view.config.consumer_assignor())
}

/// Hash of the names, ids and partition counts of all subscribed topics that exist; 0 if there are none.
fn metadata_hash(state: &ConsumerState, cluster: &Cluster) -> i64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    let mut any = false;
    for name in state.subscribed() {
        let Some((id, partitions)) = cluster.topic(name) else { continue };
        any = true;
        for byte in name.bytes().chain([0]).chain(id.0).chain(partitions.to_be_bytes()) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    if any { (hash ^ (hash >> 32)) as i64 | 1 } else { 0 }
}

/// How long an outdated target assignment still has to wait; `None` if it is due, or up to date.
fn assignment_wait_ms(view: &View<'_>, state: &ConsumerState) -> Option<i32> {
    if state.group_epoch() <= state.assignment_epoch() {
        return None;
    }
    let interval_ms = view.cluster.group_settings(&view.config.defaults, view.group_id).consumer_assignment_interval_ms;
    view.pacing.wait_ms(state.members.len(), || view.cluster.partition_count(state.subscribed()), interval_ms, view.now.ticks_ms)
}

/// The epoch that a member gets if it joins now.
pub(super) fn epoch_of_a_join(view: &View<'_>, state: &ConsumerState) -> i32 {
    if assignment_wait_ms(view, state).is_some() { state.assignment_epoch() } else { state.group_epoch() }
}

/// Computes a new target assignment if the group's epoch is newer than the current one. Returns the wait if that is put off.
pub(super) fn follow_epoch(view: &View<'_>, draft: &mut Draft<'_>) -> Option<i32> {
    let wait_ms = assignment_wait_ms(view, draft.state());
    if wait_ms.is_none() && draft.state().group_epoch() > draft.state().assignment_epoch() {
        assign(view, draft);
    }
    wait_ms
}

fn assign(view: &View<'_>, draft: &mut Draft<'_>) {
    let state = draft.state();
    let epoch = state.group_epoch();
    let assignor = assignor_of(view, state);
    let assigned = assignor.assign(&spec(state, view.cluster));
    tracing::info!(
        group = %view.group_id, epoch, assignor = assignor.name(), members = state.members.len(),
        "a target assignment is computed"
    );
    let members: Vec<String> = state.members.keys().cloned().collect();
    for member in members {
        let target = assigned.get(&member).cloned().unwrap_or_default();
        if draft.state().targets.get(&member).is_none_or(|known| known.partitions != target) {
            draft.set_target(&member, target);
        }
    }
    draft.set_target_epoch(view.now.wall_ms);
}

fn spec<'a>(state: &'a ConsumerState, cluster: &Cluster) -> GroupSpec<'a> {
    let mut found: BTreeMap<&str, Option<(TopicId, i32)>> = BTreeMap::new();
    let mut spec = GroupSpec::default();
    for (id, member) in &state.members {
        let mut topics = BTreeSet::new();
        for name in state.topics_of(member) {
            if let Some((topic, partitions)) = *found.entry(name).or_insert_with(|| cluster.topic(name)) {
                topics.insert(topic);
                spec.topics.insert(topic, partitions);
            }
        }
        let target = state.targets.get(id).map(|target| &target.partitions);
        spec.members.insert(id, Subscriber { instance_id: member.instance_id.as_deref(), topics, target });
    }
    spec
}

/// Whether `all` contains all partitions in `some`.
pub(super) fn is_within(some: &Partitions, all: &crate::group::consumer::record::OwnedPartitions) -> bool {
    let has = |topic: &TopicId, partition: &i32| all.get(topic).is_some_and(|had| had.contains_key(partition));
    some.iter().all(|(topic, partitions)| partitions.iter().all(|partition| has(topic, partition)))
}
