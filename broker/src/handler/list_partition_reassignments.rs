//! ListPartitionReassignments (key 46, v0): the reassignments in progress (KIP-455), including those that wait for their turn.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_metadata::{MetadataImage, PartitionImage, TopicImage};
use coreline_wire::acl::ResourceType;
use kafka_protocol::messages::list_partition_reassignments_response::{OngoingPartitionReassignment, OngoingTopicReassignment};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName};

use super::codec;
use super::metadata::protocol_ids;

/// Responds from this shard's metadata image. As in Kafka, missing partitions are omitted.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ListPartitionReassignmentsRequest = codec::decode(ctx, body)?;
    let (gate, mut response) = (shard.gate(ctx), answer(&shard.image(), &request));
    response.topics.retain(|topic| !gate.is_kept_from(ResourceType::Topic, &topic.name));
    codec::encode(ctx, &response)
}

fn answer(image: &MetadataImage, request: &ListPartitionReassignmentsRequest) -> ListPartitionReassignmentsResponse {
    let mut found: BTreeMap<&str, BTreeMap<i32, OngoingPartitionReassignment>> = BTreeMap::new();
    let mut add = |(topic, index)| {
        if let Some(moving) = TopicImage::partition(topic, index).and_then(ongoing) {
            found.entry(&topic.name).or_default().insert(index, moving.with_partition_index(index));
        }
    };
    match &request.topics {
        None => image
            .topics()
            .filter(|topic| !topic.is_deleted())
            .flat_map(|topic| (0..topic.partitions.len() as i32).map(move |index| (&**topic, index)))
            .for_each(add),
        Some(topics) => {
            for (topic, asked) in topics.iter().filter_map(|asked| Some((image.topic_by_name(&asked.name)?, asked))) {
                asked.partition_indexes.iter().for_each(|index| add((topic, *index)));
            }
        }
    }
    let topics = found.into_iter().map(|(name, partitions)| {
        OngoingTopicReassignment::default().with_name(TopicName(name.to_owned().into())).with_partitions(partitions.into_values().collect())
    });
    ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics.collect())
}

fn ongoing(partition: &PartitionImage) -> Option<OngoingPartitionReassignment> {
    if !partition.is_moving() && partition.planned.is_empty() {
        return None;
    }
    let (origin, target) = (partition.origin(), partition.target());
    let adding: Vec<_> = target.iter().copied().filter(|id| !origin.contains(id)).collect();
    let removing: Vec<_> = origin.into_iter().filter(|id| !target.contains(id)).collect();
    let listed = OngoingPartitionReassignment::default().with_replicas(protocol_ids(&[target, &removing].concat()));
    Some(listed.with_adding_replicas(protocol_ids(&adding)).with_removing_replicas(protocol_ids(&removing)))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::BrokerId;
    use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;

    use super::*;
    use crate::controller::ControllerRequest;
    use crate::controller::api::Reassignment;
    use crate::controller::testing::{World, broker_ids};

    #[test]
    fn running_and_waiting_reassignments_look_alike() {
        let mut world = World::cluster(3);
        world.create_with_assignment("t", vec![vec![1, 2]; 100]);
        let to = |partition| Reassignment { topic: "t".to_owned(), partition, replicas: Some(broker_ids(&[3, 1])) };
        world.submit(&ControllerRequest::Reassign { partitions: (1..100).map(to).collect(), factor_may_change: false });
        let all = answer(&world.image, &ListPartitionReassignmentsRequest::default().with_topics(None));
        assert_eq!(all.topics.iter().map(|topic| topic.partitions.len()).collect::<Vec<_>>(), [99]);
        for moving in &all.topics[0].partitions {
            let lists = [&moving.replicas[..], &moving.adding_replicas, &moving.removing_replicas];
            assert_eq!(lists, [&[3, 1, 2].map(BrokerId)[..], &[BrokerId(3)], &[BrokerId(2)]], "{}", moving.partition_index);
        }
        let ask = |name: &'static str| {
            ListPartitionReassignmentsTopics::default().with_name(TopicName(name.into())).with_partition_indexes(vec![0, 99, 99, 100, -1])
        };
        let some = answer(&world.image, &ListPartitionReassignmentsRequest::default().with_topics(Some(vec![ask("t"), ask("u")])));
        assert_eq!(some.topics.iter().flat_map(|topic| &topic.partitions).map(|moving| moving.partition_index).collect::<Vec<_>>(), [99]);
    }
}
