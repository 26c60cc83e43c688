//! OffsetDelete (key 47, v0): deletes committed offsets of topics that no member subscribes to (KIP-496).
//!
//! Missing partitions return UNKNOWN_TOPIC_OR_PARTITION, those of subscribed topics GROUP_SUBSCRIBED_TO_TOPIC. A missing offset is not an
//! error. An error of the group is returned without topics. The response is sent when the deletion is durable.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::{CommitAnswer, OffsetDelete, OffsetDeleteAnswer};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse, TopicName};

use super::admin::announce;
use super::codec;
use super::offset_commit::{Decided, merge};

/// Deletes offsets of a group.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: OffsetDeleteRequest = codec::decode(ctx, body)?;
    let (image, gate) = (shard.image(), shard.gate(ctx));
    if let Some(error) = gate.refusal(ResourceType::Group, &request.group_id).or_else(|| super::standby_gate::refusal(shard, ctx)) {
        return codec::encode(ctx, &OffsetDeleteResponse::default().with_error_code(error.code()));
    }
    let exists = |topic: &str, partition: i32| image.topic_by_name(topic).is_some_and(|topic| topic.partition(partition).is_some());
    let (mut delete, mut decided) = to_coordinator(request, exists);
    for ((name, deleted), (_, partitions)) in delete.topics.iter_mut().zip(&mut decided) {
        if !gate.topic(name) {
            deleted.clear();
            partitions.iter_mut().for_each(|(_, error)| *error = Some(ErrorCode::TopicAuthorizationFailed));
        }
    }
    announce(ctx, "delete-offsets", &delete.group_id, || format!("{:?}", delete.topics)).await;
    let answer = shard.groups.delete_offsets(delete).await;
    codec::encode(ctx, &respond(decided, answer))
}

fn to_coordinator(request: OffsetDeleteRequest, exists: impl Fn(&str, i32) -> bool) -> (OffsetDelete, Decided<TopicName>) {
    let mut topics = Vec::new();
    let mut decided = Decided::new();
    for topic in request.topics {
        let known = |partition: i32| exists(&topic.name, partition);
        let of_topic: Vec<i32> = topic.partitions.iter().map(|partition| partition.partition_index).collect();
        let decide = |partition: &i32| (*partition, (!known(*partition)).then_some(ErrorCode::UnknownTopicOrPartition));
        decided.push((topic.name.clone(), of_topic.iter().map(decide).collect()));
        topics.push((topic.name.to_string(), of_topic.into_iter().filter(|partition| known(*partition)).collect()));
    }
    (OffsetDelete { group_id: request.group_id.to_string(), topics }, decided)
}

fn respond(decided: Decided<TopicName>, answer: OffsetDeleteAnswer) -> OffsetDeleteResponse {
    if !answer.error.is_ok() {
        return OffsetDeleteResponse::default().with_error_code(answer.error.code());
    }
    let partition = |(index, error): (i32, ErrorCode)| {
        OffsetDeleteResponsePartition::default().with_partition_index(index).with_error_code(error.code())
    };
    let topics = merge(decided, CommitAnswer { topics: answer.topics }).into_iter().map(|(name, partitions)| {
        OffsetDeleteResponseTopic::default().with_name(name).with_partitions(partitions.into_iter().map(partition).collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    #[test]
    fn what_does_not_exist_is_answered_in_its_place() {
        let topic = |name: &'static str, partitions: &[i32]| {
            let partition = |p: &i32| OffsetDeleteRequestPartition::default().with_partition_index(*p);
            OffsetDeleteRequestTopic::default()
                .with_name(TopicName(StrBytes::from_static_str(name)))
                .with_partitions(partitions.iter().map(partition).collect())
        };
        let request = OffsetDeleteRequest::default().with_topics(vec![topic("gone", &[0]), topic("none", &[]), topic("t", &[0, 9, 1])]);
        let (asked, decided) = to_coordinator(request, |topic, partition| topic == "t" && partition < 2);
        assert_eq!(asked.topics, [("gone".to_owned(), vec![]), ("none".to_owned(), vec![]), ("t".to_owned(), vec![0, 1])]);
        let outcomes = vec![(0, ErrorCode::GroupSubscribedToTopic), (1, ErrorCode::None)];
        let answer = OffsetDeleteAnswer {
            error: ErrorCode::None,
            topics: vec![("gone".into(), vec![]), ("none".into(), vec![]), ("t".into(), outcomes)],
        };
        let response = respond(decided.clone(), answer);
        let answered = |n: usize| response.topics[n].partitions.iter().map(|p| (p.partition_index, p.error_code)).collect::<Vec<_>>();
        assert_eq!((answered(0), answered(1)), (vec![(0, 3)], vec![(0, 86), (9, 3), (1, 0)]));
        let refused = respond(decided, OffsetDeleteAnswer { error: ErrorCode::GroupIdNotFound, topics: Vec::new() });
        assert_eq!((refused.error_code, refused.topics.len()), (69, 0));
    }
}
