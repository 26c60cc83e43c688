//! Chooses the brokers for the replicas of new partitions, or checks the client's own assignment.
//!
//! It also gives them their first ISR and ELR. `spread.rs` has the order in which nodes are chosen. Callers: `topic`, `partitions`,
//! `reassign`, `decide`.

use std::collections::BTreeMap;

use coreline_metadata::protocol_text;
use coreline_metadata::racks::{MIN_RACKS_KEY, RackRules};
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{MetadataDelta, MetadataImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicPartition};

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::Nodes;
use super::spread::Spread;
use crate::api::{ApiError, NewTopic};

/// The replicas of a new partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replicas {
    /// All replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The active replicas, drained, sick and full ones last. They are in sync because the log is empty.
    pub isr: Vec<BrokerId>,
}

impl Replicas {
    fn of(image: &MetadataImage, replicas: Vec<BrokerId>) -> Replicas {
        let mut isr: Vec<BrokerId> = replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
        isr.sort_by_cached_key(|id| (image.is_full(*id), image.is_set_aside(*id), image.is_drained(*id)));
        Replicas { replicas, isr }
    }

    /// The record that creates the partition. Its first in-sync replica is the leader.
    pub(crate) fn into_record(self, topic: TopicId, partition: PartitionIndex) -> MetadataRecord {
        let leader = self.isr.first().copied().unwrap_or(BrokerId::NONE);
        MetadataRecord::Partition {
            topic: topic.0,
            partition,
            replicas: self.replicas,
            isr: self.isr,
            leader,
            leader_epoch: LeaderEpoch::ZERO,
        }
    }
}

/// Makes the absent replicas of new partitions eligible where the ISR begins below its minimum. Nothing can be committed without them.
pub(super) fn with_absent_eligible<T>(image: &MetadataImage, mut created: Decision<T>) -> Decision<T> {
    let incomplete = created.records.iter().filter_map(|record| match record {
        MetadataRecord::Partition { topic, partition, replicas, isr, .. } if isr.len() < replicas.len() && image.is_cluster() => {
            Some(TopicPartition { topic: TopicId(*topic), partition: *partition })
        }
        _ => None,
    });
    let incomplete: Vec<TopicPartition> = incomplete.collect();
    if !incomplete.is_empty() {
        let (mut after, nodes) = (image.clone(), Nodes::of(image));
        replay_batch(&mut after, &mut MetadataDelta::default(), &created.records);
        let mut changes = Changes::new(&after, &nodes);
        for tp in incomplete {
            changes.edit(tp, |state| state.now.elr = state.now.replicas.iter().copied().filter(|id| !state.now.isr.contains(id)).collect());
        }
        created.records.extend(changes.into_records());
    }
    created
}

/// Assigns `factor` replicas to each of `count` new partitions of a topic.
pub(super) fn spread(
    image: &MetadataImage,
    nodes: &mut Spread,
    topic: TopicId,
    count: usize,
    factor: usize,
    rules: &RackRules,
) -> Result<Vec<Replicas>, ApiError> {
    let registered = nodes.len();
    let refuse =
        |why: &str| ApiError::new(ErrorCode::InvalidReplicationFactor, format!("Replication factor {factor} is not possible: {why}"));
    if factor > registered {
        let staying = if registered < image.brokers().count() { " not being decommissioned" } else { "" };
        return Err(refuse(&format!("the cluster has {registered} broker(s){staying}.")));
    }
    if factor > registered - nodes.cordoned() {
        return Err(refuse(&format!("{} of the {registered} broker(s) are cordoned; see cordoned.log.dirs.", nodes.cordoned())));
    }
    let min = rules.min();
    if factor < min {
        return Err(refuse(&format!("{MIN_RACKS_KEY} is {min}.")));
    }
    super::racks::check_racks(image, min).map_err(|why| refuse(&format!("{MIN_RACKS_KEY} is {min}, and {why}.")))?;
    nodes.begin(image, topic);
    let first = image.topic(topic).map_or(0, |topic| topic.partitions.len() as PartitionIndex);
    let place = |partition| Some(Replicas::of(image, nodes.partition(TopicPartition { topic, partition }, factor, rules)?));
    let partitions: Option<Vec<Replicas>> = (first..).take(count).map(place).collect();
    partitions.ok_or_else(|| refuse("no broker is live."))
}

/// Applies the rules of racks to the replicas that a client has chosen for the partitions from `first` on.
pub(super) fn obey_racks(
    image: &MetadataImage,
    rules: &RackRules,
    first: PartitionIndex,
    chosen: Vec<Replicas>,
) -> Result<Vec<Replicas>, ApiError> {
    let one = |(index, Replicas { mut replicas, .. }): (PartitionIndex, Replicas)| {
        super::racks::check_replicas(rules, index, &replicas)?;
        replicas.sort_by_key(|id| rules.rank(*id));
        Ok(Replicas::of(image, replicas))
    };
    (first..).zip(chosen).map(one).collect()
}

/// Checks the client's replica assignment for a new topic.
pub fn manual(image: &MetadataImage, topic: &NewTopic) -> Result<Vec<Replicas>, ApiError> {
    let wrong = |code, message: &str| Err(ApiError::new(code, message));
    if topic.replication_factor != -1 {
        return wrong(ErrorCode::InvalidRequest, "Give either lists of replicas or a replication factor, not both.");
    }
    if topic.partitions != -1 {
        return wrong(ErrorCode::InvalidRequest, "Give either lists of replicas or a partition count, not both.");
    }
    let mut by_index: BTreeMap<PartitionIndex, Replicas> = BTreeMap::new();
    let mut factor = None;
    for (index, replicas) in &topic.assignments {
        if by_index.contains_key(index) {
            let message = format!("Partition {index} has two lists of replicas");
            return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
        }
        let checked = check_assignment(image, *index, replicas, factor)?;
        factor = factor.or(Some(replicas.len()));
        by_index.insert(*index, checked);
    }
    let consecutive = by_index.keys().enumerate().all(|(want, index)| i32::try_from(want) == Ok(*index));
    if !consecutive {
        return wrong(ErrorCode::InvalidReplicaAssignment, &protocol_text::assignment_with_gaps());
    }
    Ok(by_index.into_values().collect())
}

/// Checks one partition's replica assignment. `factor` is the number of replicas of the topic's other partitions.
pub(crate) fn check_assignment(
    image: &MetadataImage,
    index: PartitionIndex,
    replicas: &[BrokerId],
    factor: Option<usize>,
) -> Result<Replicas, ApiError> {
    let wrong = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    check_brokers(image, replicas, &[])?;
    if let Some(factor) = factor.filter(|factor| *factor != replicas.len()) {
        return wrong(protocol_text::assignment_of_other_size(replicas.len(), factor));
    }
    let checked = Replicas::of(image, replicas.to_vec());
    if checked.isr.is_empty() {
        return wrong(format!("Partition {index} would have no leader: its brokers are all down or stopping."));
    }
    Ok(checked)
}

/// Checks that a list names distinct brokers that may hold a partition whose replicas are `present`.
pub(super) fn check_brokers(image: &MetadataImage, replicas: &[BrokerId], present: &[BrokerId]) -> Result<(), ApiError> {
    let wrong = |message: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return wrong("A partition needs at least one replica.".to_owned());
    }
    for (position, id) in replicas.iter().enumerate() {
        if image.broker(*id).is_none() {
            return wrong(protocol_text::assignment_to_unknown_broker(id));
        }
        if replicas[..position].contains(id) {
            return wrong(protocol_text::assignment_repeats_broker(id));
        }
        if !present.contains(id) && image.is_decommissioning(*id) {
            return wrong(format!("Broker {id} is being decommissioned and takes no new replicas."));
        }
        if !present.contains(id) && image.is_cordoned(*id) {
            return wrong(format!("Broker {id} takes no new replicas, because cordoned.log.dirs names all its directories."));
        }
    }
    Ok(())
}
