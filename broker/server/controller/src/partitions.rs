//! Decides CreatePartitions. The number of partitions can only increase; any other request is an error, as in Kafka.

use coreline_metadata::image::{TRANSACTION_STATE_TOPIC, is_coordinator_topic};
use coreline_metadata::protocol_text;
use coreline_metadata::racks::RackRules;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{MetadataImage, TopicImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::BrokerId;

use super::decision::{ControllerLimits, Decision};
use super::placement::{self, Replicas};
use super::spread::Spread;
use super::topic::{duplicate_name, duplicates, too_many_partitions};
use crate::api::{ApiError, NewPartitions};

/// One result per topic, in the request's order.
pub fn create_partitions(
    image: &MetadataImage,
    topics: &[NewPartitions],
    validate_only: bool,
    limits: &ControllerLimits,
) -> Decision<Vec<Result<(), ApiError>>> {
    let duplicates = duplicates(topics.iter().map(|topic| topic.name.as_str()));
    let mut records: Vec<MetadataRecord> = Vec::new();
    let mut answer = Vec::with_capacity(topics.len());
    let mut nodes = Spread::of(image, &limits.room);
    for request in topics {
        let result = if duplicates.contains(request.name.as_str()) {
            Err(duplicate_name())
        } else if let Some(closed) = image.topic_by_name(&request.name).filter(|topic| image.closure(topic.id).is_some()) {
            Err(super::import::is_closed(image, closed))
        } else {
            grow(image, request, records.len(), &mut nodes, limits).map(|added| records.extend(added))
        };
        answer.push(result);
    }
    if validate_only {
        records.clear();
    }
    Decision { records, answer }
}

pub(super) fn grow(
    image: &MetadataImage,
    request: &NewPartitions,
    in_request: usize,
    nodes: &mut Spread,
    limits: &ControllerLimits,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let Some(topic) = image.topic_by_name(&request.name) else {
        return Err(ApiError { code: ErrorCode::UnknownTopicOrPartition, message: None });
    };
    let has = topic.partitions.len();
    let invalid = |message| Err(ApiError::new(ErrorCode::InvalidPartitions, message));
    let wanted = usize::try_from(request.count).unwrap_or(0);
    if wanted == has {
        return invalid(protocol_text::same_partition_count(has));
    }
    if wanted < has {
        return invalid(protocol_text::fewer_partitions(&request.name, has, request.count));
    }
    if is_coordinator_topic(&request.name) {
        // Diverges: Kafka adds partitions, and then does not find the offsets of most groups, or the state of most transactions.
        let name = &request.name;
        let held = if request.name == TRANSACTION_STATE_TOPIC { "the state of a transaction" } else { "a group's offsets" };
        return invalid(format!("The number of partitions of {name} cannot be changed: it determines which partition holds {held}."));
    }
    let added = wanted - has;
    let total = in_request.saturating_add(added);
    if total > limits.partitions_per_request_max || !super::topic::has_room(image, total, limits.partitions_max) {
        return Err(too_many_partitions());
    }
    let racks = RackRules::of(image, &topic.name);
    let placed = match &request.assignments {
        Some(assignments) => placement::obey_racks(image, &racks, has as i32, assigned(image, topic, added, assignments)?)?,
        None => placement::spread(image, nodes, topic.id, added, replication_factor(topic), &racks)?,
    };
    Ok(placed.into_iter().enumerate().map(|(index, replicas)| replicas.into_record(topic.id, (has + index) as i32)).collect())
}

fn assigned(image: &MetadataImage, topic: &TopicImage, added: usize, assignments: &[Vec<BrokerId>]) -> Result<Vec<Replicas>, ApiError> {
    if assignments.len() != added {
        let message = protocol_text::assignment_count(added, assignments.len());
        return Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, message));
    }
    let factor = replication_factor(topic);
    let check = |(index, replicas): (usize, &Vec<BrokerId>)| {
        placement::check_assignment(image, (topic.partitions.len() + index) as i32, replicas, Some(factor))
    };
    assignments.iter().enumerate().map(check).collect()
}

fn replication_factor(topic: &TopicImage) -> usize {
    topic.partitions.first().map_or(1, |partition| partition.target().len())
}
