//! Decides the balancer's moves, notes what operators have placed, and notes which nodes are cordoned.
//!
//! The balancer plans on an image and on reports that are a moment old. So every move is checked again here, against the image that it
//! changes, and every copy by the rule of `spread.rs`. A new order of replicas moves the lead through `maintain.rs`, and a new replica
//! comes by an ordinary reassignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_metadata::config::balance::{BalanceMode, BalanceSettings};
use coreline_metadata::planted::planted;
use coreline_metadata::racks::RackRules;
use coreline_metadata::{MetadataImage, PartitionImage, cordon, placed};
use coreline_wire::ids::{BrokerId, PartitionIndex, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::{Fitness, Nodes};
use super::room::Room;
use super::spread::Spread;
use crate::api::{ControllerRequest, ControllerResponse};

/// A change of one partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalanceMove {
    /// The partition.
    pub partition: TopicPartition,
    /// The partition epoch that the move was planned on. In any other it is refused.
    pub partition_epoch: i32,
    /// The replicas afterwards, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// It takes back a reassignment, and `replicas` are those from before that.
    pub is_cancel: bool,
}

/// Answers for each move whether it was made.
pub(super) fn balance(image: &MetadataImage, moves: &[BalanceMove], room: &Arc<Room>) -> Decision<Vec<bool>> {
    let nodes = Nodes::of(image);
    let mut changes = Changes::new(image, &nodes);
    let mode = if is_whole(image) { BalanceSettings::of(image).mode } else { BalanceMode::Off };
    // It reads all partitions, so only a copy builds it.
    let mut spread = None;
    let one = |asked: &BalanceMove| {
        let Some(now) = changes.get(asked.partition).filter(|now| now.partition_epoch == asked.partition_epoch) else { return false };
        let is_allowed = if asked.is_cancel { may_cancel(now, asked) } else { may_begin(image, &nodes, mode, now, asked) };
        if !is_allowed || image.placed(asked.partition.topic).contains(asked.partition.partition) {
            return false;
        }
        let is_copy = !asked.is_cancel && asked.replicas.iter().any(|id| !now.replicas.contains(id));
        if is_copy && !spread.get_or_insert_with(|| Spread::of(image, room)).admit(asked.partition, &now.replicas, &asked.replicas) {
            return false;
        }
        if planted!(BalancedByElection) && now.isr.contains(&asked.replicas[0]) {
            return changes.edit(asked.partition, |state| state.lead(asked.replicas[0])).is_some();
        }
        changes.edit(asked.partition, |state| state.move_to(&asked.replicas)) == Some(true)
    };
    let answer = moves.iter().map(one).collect();
    Decision { records: changes.into_records(), answer }
}

/// True if no node is absent or leaving.
pub(super) fn is_whole(image: &MetadataImage) -> bool {
    image.brokers().all(|node| node.is_active() && !image.is_decommissioning(node.id))
}

/// True if a topic is neither closed, deleted nor pinned.
pub(super) fn is_free(image: &MetadataImage, topic: TopicId) -> bool {
    image.closure(topic).is_none() && image.live_topic(topic).is_some_and(|topic| !image.is_pinned(&topic.name))
}

/// True if all replicas are in sync, and none comes or goes.
pub(super) fn is_at_rest(now: &PartitionImage) -> bool {
    !now.is_moving() && now.planned.is_empty() && now.isr.len() == now.replicas.len()
}

fn may_cancel(now: &PartitionImage, asked: &BalanceMove) -> bool {
    let origin = now.origin();
    now.is_moving() && origin.len() == asked.replicas.len() && origin.iter().all(|id| asked.replicas.contains(id))
}

fn may_begin(image: &MetadataImage, nodes: &Nodes, mode: BalanceMode, now: &PartitionImage, asked: &BalanceMove) -> bool {
    let may_move = is_free(image, asked.partition.topic) && is_at_rest(now);
    let keeps_factor = asked.replicas.len() == now.replicas.len() && BTreeSet::from_iter(&asked.replicas).len() == now.replicas.len();
    let added: Vec<&BrokerId> = asked.replicas.iter().filter(|id| !now.replicas.contains(id)).collect();
    let new_leader = asked.replicas.first().filter(|id| now.replicas.first() != Some(id));
    let is_fit = |id: &BrokerId| nodes.is_active(*id) && nodes.fitness(asked.partition, *id) == Fitness::Welcome && !image.is_cordoned(*id);
    let mode_needed = if added.is_empty() { BalanceMode::Leaders } else { BalanceMode::All };
    let racks = RackRules::of(image, image.topic_name(asked.partition.topic).map_or("", |name| name));
    let keeps_leader_rack = new_leader.is_none_or(|id| racks.rank(*id) <= racks.rank(now.replicas[0]));
    mode >= mode_needed && may_move && keeps_factor && keeps_leader_rack && added.into_iter().chain(new_leader).all(is_fit)
}

/// Drops the notes of placements that still have these values, unless an operator's reassignment has not ended yet.
pub(super) fn release(image: &MetadataImage, notes: &[(TopicId, String)]) -> Decision<ControllerResponse> {
    let is_due = |(topic, value): &&(TopicId, String)| {
        let placed = image.placed(*topic);
        let mut partitions = (0..).zip(image.topic(*topic).into_iter().flat_map(|topic| &topic.partitions));
        let is_moving = partitions.any(|(index, now)| (now.is_moving() || !now.planned.is_empty()) && placed.contains(index));
        image.placement_note(*topic) == Some(value) && !is_moving
    };
    let records = notes.iter().filter(is_due).map(|(topic, _)| placed::release(*topic)).collect();
    Decision { records, answer: ControllerResponse::Maintained }
}

/// Adds the notes for the partitions whose replicas an operator's request has chosen.
pub(super) fn with_placements(
    image: &MetadataImage,
    request: &ControllerRequest,
    mut decision: Decision<ControllerResponse>,
) -> Decision<ControllerResponse> {
    let placed = placed_by(image, request, &decision.answer);
    if !placed.is_empty() && BalanceSettings::of(image).mode != BalanceMode::Off {
        decision.records.extend(placed.into_iter().map(|(topic, partitions)| placed::note(image, topic, partitions)));
    }
    decision
}

fn placed_by(image: &MetadataImage, request: &ControllerRequest, answer: &ControllerResponse) -> BTreeMap<TopicId, Vec<PartitionIndex>> {
    let mut placed: BTreeMap<TopicId, Vec<PartitionIndex>> = BTreeMap::new();
    match (request, answer) {
        (ControllerRequest::OnBehalf { request, .. }, _) => return placed_by(image, request, answer),
        (ControllerRequest::Reassign { partitions, .. }, ControllerResponse::Reassign(results)) => {
            for (asked, _) in partitions.iter().zip(results).filter(|(_, result)| result.is_ok()) {
                image.topic_id(&asked.topic).into_iter().for_each(|topic| placed.entry(topic).or_default().push(asked.partition));
            }
        }
        (ControllerRequest::CreateTopics { topics, validate_only: false }, ControllerResponse::CreateTopics(results)) => {
            let by_hand = topics.iter().zip(results).filter(|(asked, _)| !asked.assignments.is_empty());
            placed.extend(by_hand.flat_map(|(_, result)| result).map(|created| (created.id, Vec::from_iter(0..created.partitions))));
        }
        (ControllerRequest::CreatePartitions { topics, validate_only: false }, ControllerResponse::CreatePartitions(results)) => {
            for (asked, _) in topics.iter().zip(results).filter(|(asked, result)| asked.assignments.is_some() && result.is_ok()) {
                let topic = image.topic_by_name(&asked.name);
                placed.extend(topic.map(|topic| (topic.id, Vec::from_iter(topic.partitions.len() as PartitionIndex..asked.count))));
            }
        }
        _ => {}
    }
    placed
}

/// Stores a node's report of its cordoned directories.
pub(super) fn report_cordon(image: &MetadataImage, id: BrokerId, report: Option<&str>) -> Decision<ControllerResponse> {
    let record = image.broker(id).and_then(|_| super::disks::set(image, id, cordon::REPORT_KEY, report.map(str::to_owned)));
    Decision { records: Vec::from_iter(record), answer: ControllerResponse::DiskReported }
}
