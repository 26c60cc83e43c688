//! Decides the start and the cancellation of reassignments (KIP-455). `replica_state.rs` completes them when the ISR allows it.
//!
//! A node copies a bounded number of partitions at a time. Further reassignments wait in the image until `maintain.rs` starts them. Error
//! codes and messages are those of Apache Kafka 4.3.1.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_metadata::image::is_coordinator_topic;
use coreline_metadata::protocol_text;
use coreline_metadata::racks::RackRules;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::Nodes;
use super::{placement, repair_notes};
use crate::api::{ApiError, Reassignment};

/// Most reassignments that add a replica to one node at a time.
pub(super) const MOVES_PER_NODE_MAX: usize = 64;

/// The number of replicas that each node is copying for reassignments. Partitions without a leader do not count, because nothing is
/// copied.
pub(super) struct Moves(BTreeMap<BrokerId, usize>);

impl Moves {
    pub(super) fn of(image: &MetadataImage) -> Moves {
        let mut moves = Moves(BTreeMap::new());
        for (_, partition) in image.partitions().filter(|(_, partition)| partition.leader != BrokerId::NONE) {
            partition.adding.iter().filter(|id| !partition.isr.contains(id)).for_each(|id| *moves.0.entry(*id).or_default() += 1);
        }
        moves
    }

    pub(super) fn has_room(&self, id: BrokerId) -> bool {
        self.0.get(&id).is_none_or(|count| *count < MOVES_PER_NODE_MAX)
    }

    /// Counts a reassignment if it may start now. One that replaces a running one always may.
    pub(super) fn admit(&mut self, partition: &PartitionImage, target: &[BrokerId]) -> bool {
        let added = || target.iter().filter(|id| !partition.replicas.contains(id) && partition.leader != BrokerId::NONE);
        let admitted = partition.is_moving() || added().all(|id| self.has_room(*id));
        added().filter(|_| admitted).for_each(|id| *self.0.entry(*id).or_default() += 1);
        admitted
    }
}

/// Returns one result per partition, in order. A refused partition does not affect the others.
pub fn reassign(image: &MetadataImage, partitions: &[Reassignment], factor_may_change: bool) -> Decision<Vec<Result<(), ApiError>>> {
    let nodes = Nodes::of(image);
    let (mut changes, mut moves) = (Changes::new(image, &nodes), Moves::of(image));
    let answer: Vec<_> = partitions.iter().map(|asked| one(&mut changes, &mut moves, asked, factor_may_change)).collect();
    let mut records = changes.into_records();
    if !nodes.repairs.is_empty() {
        // A repair that an operator has touched is theirs: the return of the absent node does not cancel it.
        let accepted = partitions.iter().zip(&answer).filter(|(_, result)| result.is_ok());
        let touched: BTreeSet<_> = accepted.map(|(asked, _)| (image.topic_id(&asked.topic), asked.partition)).collect();
        let mut repairs = nodes.repairs.clone();
        repairs.retain(|(tp, _), _| !touched.contains(&(Some(tp.topic), tp.partition)));
        records.extend(repair_notes::store_repairs(image, &repairs));
    }
    Decision { records, answer }
}

fn one(changes: &mut Changes<'_>, moves: &mut Moves, asked: &Reassignment, factor_may_change: bool) -> Result<(), ApiError> {
    let unknown = |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, what);
    let (image, name, index) = (changes.image, &asked.topic, asked.partition);
    let topic = image.topic_id(name).ok_or_else(|| unknown(format!("The cluster has no topic {name}.")))?;
    let tp = TopicPartition { topic, partition: index };
    let partition = changes.get(tp).ok_or_else(|| unknown(format!("Topic {name} has no partition {index}.")))?;
    let target = match &asked.replicas {
        None if partition.is_moving() || !partition.planned.is_empty() => partition.origin(),
        None => return Err(ApiError { code: ErrorCode::NoReassignmentInProgress, message: None }),
        Some(target) => {
            placement::check_brokers(image, target, &partition.replicas)?;
            let (has, wanted) = (partition.target().len(), target.len());
            if has != wanted && !factor_may_change {
                let message = protocol_text::replication_factor_changes(has, wanted);
                return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, message));
            }
            target.clone()
        }
    };
    let staying = image.brokers().filter(|broker| !image.is_decommissioning(broker.id)).count();
    if target.len() > staying && !is_coordinator_topic(name) {
        let message =
            format!("{name}:{index} would have {} replicas, but only {staying} node(s) remain after the decommission.", target.len());
        return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    let racks = RackRules::of(image, name);
    // A partition that is in too few racks already may move to as many.
    if racks.count(&target) < racks.count(partition.target()) {
        super::racks::check_replicas(&racks, index, &target)?;
    }
    if !moves.admit(partition, &target) {
        changes.edit(tp, |state| state.now.planned = Arc::from(target));
    } else if changes.edit(tp, |state| state.move_to(&target)) != Some(true) {
        let message = format!("The move of {name}-{index} cannot be cancelled: none of its earlier replicas is in sync.");
        return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, broker_ids};

    fn ask(topic: &str, partition: i32, replicas: Option<&[i32]>) -> Reassignment {
        Reassignment { topic: topic.to_owned(), partition, replicas: replicas.map(broker_ids) }
    }

    #[test]
    fn bad_assignments_are_refused_as_in_kafka() {
        let world = World::with_topics(&["t"]);
        let cancelled = reassign(&world.image, &[ask("t", 0, None)], true);
        assert_eq!(cancelled.answer, [Err(ApiError { code: ErrorCode::NoReassignmentInProgress, message: None })]);
        let cases: [(Reassignment, ErrorCode, &str); 6] = [
            (ask("u", 0, Some(&[1])), ErrorCode::UnknownTopicOrPartition, "The cluster has no topic u."),
            (ask("t", 7, Some(&[1])), ErrorCode::UnknownTopicOrPartition, "Topic t has no partition 7."),
            (ask("t", 7, None), ErrorCode::UnknownTopicOrPartition, "Topic t has no partition 7."),
            (ask("t", 0, Some(&[])), ErrorCode::InvalidReplicaAssignment, "A partition needs at least one replica."),
            (
                ask("t", 0, Some(&[2])),
                ErrorCode::InvalidReplicaAssignment,
                "The manual partition assignment includes broker 2, but no such broker is registered.",
            ),
            (
                ask("t", 0, Some(&[1, 1])),
                ErrorCode::InvalidReplicaAssignment,
                "The manual partition assignment includes the broker 1 more than once.",
            ),
        ];
        for (asked, code, message) in cases {
            let decision = reassign(&world.image, std::slice::from_ref(&asked), true);
            assert_eq!(decision.answer, [Err(ApiError::new(code, message))], "{asked:?}");
            assert!(decision.records.is_empty());
        }
    }

    #[test]
    fn the_same_brokers_are_fine_in_any_order() {
        let mut world = World::with_topics(&["t"]);
        let decision = reassign(&world.image, &[ask("t", 0, Some(&[1])), ask("t", 1, Some(&[1]))], true);
        assert_eq!((decision.answer, decision.records), (vec![Ok(()), Ok(())], vec![]));
        world.register(2);
        world.create_with_assignment("two", vec![vec![1, 2]]);
        let factor = reassign(&world.image, &[ask("two", 0, Some(&[1]))], false).answer.remove(0).expect_err("refused");
        assert_eq!(factor.code, ErrorCode::InvalidReplicationFactor);
        let decision = reassign(&world.image, &[ask("two", 0, Some(&[2, 1]))], true);
        assert_eq!(decision.answer, [Ok(())]);
        world.apply(&decision.records);
        let topic = world.image.topic_by_name("two").expect("created");
        assert_eq!(
            (topic.partitions[0].replicas.to_vec(), topic.partitions[0].leader.get()),
            (broker_ids(&[2, 1]), 1),
            "the leader stays until an election"
        );
    }
}
