//! DescribeTopicPartitions (key 75, v0): the partitions of topics in pages, sorted by topic name (KIP-966).
//!
//! The cursor is the first partition of the next page. A page has at most `response_partition_limit` partitions, limited to between 1 and
//! `max.request.partition.size.limit`. An empty list of topics selects all. The last known ELR is the last leader of a
//! partition that has none.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::{MetadataImage, TopicImage, topic_name};
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use kafka_protocol::messages::{BrokerId, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName};

use super::admin::{OPERATIONS_NOT_ASKED, uuid};
use super::codec;
use super::metadata::{leader_and_error, offline, on_offline_disks, protocol_ids};

/// Responds from this shard's metadata image.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeTopicPartitionsRequest = codec::decode(ctx, body)?;
    let image = shard.image();
    let (mut answer, add_offline) =
        (answer(&image, &request, shard.config.max_request_partition_size_limit, &shard.gate(ctx)), on_offline_disks(&image));
    for topic in &mut answer.topics {
        for p in topic.partitions.iter_mut().filter(|p| p.isr_nodes.len() < p.replica_nodes.len()) {
            add_offline(topic.name.as_ref(), p.partition_index, &mut p.offline_replicas);
        }
    }
    codec::encode(ctx, &answer)
}

/// One page for a client, as a function of the image.
pub fn answer(
    image: &MetadataImage,
    request: &DescribeTopicPartitionsRequest,
    page_max: i32,
    gate: &Gate<'_>,
) -> DescribeTopicPartitionsResponse {
    let (all, quiet) = (request.topics.is_empty(), gate.quiet());
    let mut names: Vec<String> = match all {
        true => image
            .topics_sorted()
            .iter()
            .filter(|topic| quiet.topic(&topic.name) && !image.is_hidden(topic))
            .map(|topic| topic.name.to_string())
            .collect(),
        false => request.topics.iter().map(|topic| topic.name.to_string()).collect(),
    };
    names.sort_unstable();
    names.dedup();
    let (mut first_topic, mut first_partition) = ("", 0);
    if let Some(cursor) = &request.cursor {
        first_topic = cursor.topic_name.as_str();
        let known = all || names.iter().any(|name| name == first_topic);
        let Some(partition) = usize::try_from(cursor.partition_index).ok().filter(|_| known) else {
            return bad_cursor(request, &names);
        };
        first_partition = partition;
    }

    // As in Kafka, they come last and take no part in the paging.
    let forbidden: Vec<String> = names.extract_if(.., |name| !all && name.as_str() >= first_topic && !gate.topic(name)).collect();
    let mut room = request.response_partition_limit.clamp(1, page_max.max(1)) as usize;
    let mut topics = Vec::new();
    let mut next = None;
    for name in names.iter().filter(|name| name.as_str() >= first_topic) {
        let from = if name == first_topic { first_partition } else { 0 };
        if room == 0 {
            next = Some((name.clone(), 0));
            break;
        }
        let Some(topic) = image.topic_by_name(name) else {
            let bad = topic_name::validate(name).is_err();
            let code = if bad { ErrorCode::InvalidTopicException } else { ErrorCode::UnknownTopicOrPartition };
            topics.push(refused(name, code, gate.operations(ResourceType::Topic, name)));
            continue;
        };
        let to = topic.partitions.len().min(from.saturating_add(room));
        room -= to.saturating_sub(from);
        topics.push(
            describe(image, topic, from..to, gate.listener()).with_topic_authorized_operations(gate.operations(ResourceType::Topic, name)),
        );
        if to < topic.partitions.len() && from <= to {
            next = Some((name.clone(), to as i32));
            break;
        }
    }
    topics.extend(
        forbidden.iter().map(|name| refused(name, ErrorCode::TopicAuthorizationFailed, OPERATIONS_NOT_ASKED).with_is_internal(false)),
    );
    let cursor = next.map(|(name, partition)| Cursor::default().with_topic_name(TopicName(name.into())).with_partition_index(partition));
    DescribeTopicPartitionsResponse::default().with_topics(topics).with_next_cursor(cursor)
}

/// Returns an error for every topic, in the order of the request.
fn bad_cursor(request: &DescribeTopicPartitionsRequest, all: &[String]) -> DescribeTopicPartitionsResponse {
    let mut names: Vec<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
    if names.is_empty() {
        names = all.iter().map(String::as_str).collect();
    }
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(*name));
    let topics = names.into_iter().map(|name| refused(name, ErrorCode::InvalidRequest, OPERATIONS_NOT_ASKED));
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

fn describe(image: &MetadataImage, topic: &TopicImage, page: Range<usize>, listener: &str) -> DescribeTopicPartitionsResponseTopic {
    let partitions = topic.partitions.iter().enumerate().take(page.end).skip(page.start).map(|(index, partition)| {
        let (leader, error) = leader_and_error(image, partition, listener);
        DescribeTopicPartitionsResponsePartition::default()
            .with_error_code(error.code())
            .with_partition_index(index as i32)
            .with_leader_id(BrokerId(leader))
            .with_leader_epoch(partition.leader_epoch.get())
            .with_replica_nodes(protocol_ids(&partition.replicas))
            .with_isr_nodes(protocol_ids(&partition.isr))
            .with_eligible_leader_replicas(Some(protocol_ids(&partition.elr)))
            .with_last_known_elr(Some(partition.last_holder().into_iter().map(|id| BrokerId(id.get())).collect()))
            .with_offline_replicas(offline(image, partition, listener))
    });
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(topic.name.to_string().into())))
        .with_topic_id(uuid(topic.id))
        .with_is_internal(topic.is_internal())
        .with_partitions(partitions.collect())
}

fn refused(name: &str, code: ErrorCode, operations: i32) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(TopicName(name.to_owned().into())))
        .with_error_code(code.code())
        .with_is_internal(is_internal_topic(name))
        .with_topic_authorized_operations(operations)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_topic_partitions_request::{Cursor as AskedCursor, TopicRequest};
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::controller::NewTopic;
    use crate::controller::testing::World;
    use crate::handler::testing::open_gate;

    type Listed = (Vec<(String, i16, Vec<i32>)>, Option<(String, i32)>);

    fn listed(image: &MetadataImage, names: &[&str], limit: i32, cursor: Option<(&str, i32)>) -> Listed {
        let name = |name: &str| TopicName(name.to_owned().into());
        let topics = names.iter().map(|topic| TopicRequest::default().with_name(name(topic))).collect();
        let cursor = cursor.map(|(topic, index)| AskedCursor::default().with_topic_name(name(topic)).with_partition_index(index));
        let request =
            DescribeTopicPartitionsRequest::default().with_topics(topics).with_response_partition_limit(limit).with_cursor(cursor);
        let response = answer(image, &request, 2_000, &open_gate("PLAINTEXT"));
        assert!(response.compute_size(0).is_ok());
        let topics = response.topics.iter().map(|topic| {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            (name, topic.error_code, topic.partitions.iter().map(|partition| partition.partition_index).collect())
        });
        (topics.collect(), response.next_cursor.map(|cursor| (cursor.topic_name.to_string(), cursor.partition_index)))
    }

    fn image() -> MetadataImage {
        let mut world = World::new();
        for name in ["d1", "d2"] {
            world.create(NewTopic { partitions: 3, replication_factor: 1, ..NewTopic::with_defaults(name) }).expect("created");
        }
        world.image
    }

    fn topic(name: &str, partitions: &[i32]) -> (String, i16, Vec<i32>) {
        (name.to_owned(), 0, partitions.to_vec())
    }

    #[test]
    fn pages_follow_names_and_partitions() {
        // All rows match Apache Kafka 4.3.1.
        let image = image();
        let whole = vec![topic("d1", &[0, 1, 2]), topic("d2", &[0, 1, 2])];
        assert_eq!(listed(&image, &["d1", "d2"], 2000, None), (whole.clone(), None));
        assert_eq!(listed(&image, &["d2", "d1", "d2"], 2000, None), (whole.clone(), None), "sorted, each once");
        assert_eq!(listed(&image, &[], 2000, None), (whole, None), "no topics means all");
        assert_eq!(listed(&image, &["d1", "d2"], 2, None), (vec![topic("d1", &[0, 1])], Some(("d1".into(), 2))));
        assert_eq!(listed(&image, &["d1", "d2"], 2, Some(("d1", 2))), (vec![topic("d1", &[2]), topic("d2", &[0])], Some(("d2".into(), 1))));
        assert_eq!(listed(&image, &["d1", "d2"], 3, None), (vec![topic("d1", &[0, 1, 2])], Some(("d2".into(), 0))));
        assert_eq!(listed(&image, &["d1", "d2"], 100, Some(("d2", 1))), (vec![topic("d2", &[1, 2])], None));
        assert_eq!(listed(&image, &["d1"], 0, None), (vec![topic("d1", &[0])], Some(("d1".into(), 1))));
        assert_eq!(listed(&image, &["d1"], -1, None), (vec![topic("d1", &[0])], Some(("d1".into(), 1))));
        assert_eq!(listed(&image, &["d1"], 100, Some(("d1", 9))), (vec![topic("d1", &[])], None));
    }

    #[test]
    fn a_partition_without_a_leader_shows_whom_it_waits_for() {
        let mut world = World::cluster(3);
        world.create_with_assignment("t", vec![vec![1, 2, 3]]);
        (1..=3).for_each(|id| world.fence(id));
        let response = answer(&world.image, &DescribeTopicPartitionsRequest::default(), 10, &open_gate("PLAINTEXT"));
        let shown = &response.topics[0].partitions[0];
        assert_eq!((shown.leader_id.0, shown.isr_nodes.len(), shown.offline_replicas.len()), (-1, 0, 3));
        assert_eq!(shown.eligible_leader_replicas, Some(vec![BrokerId(2), BrokerId(3)]));
        assert_eq!(shown.last_known_elr, Some(vec![BrokerId(3)]));
    }

    #[test]
    fn what_does_not_exist_is_an_error_of_its_own() {
        let image = image();
        let error = |name: &str, code| (name.to_owned(), code, vec![]);
        assert_eq!(listed(&image, &["nope", "d1", "a b"], 2000, None).0, [error("a b", 17), topic("d1", &[0, 1, 2]), error("nope", 3)]);
        // Missing topics do not count towards the page size, but a full page ends before them.
        assert_eq!(
            listed(&image, &["nope", "d1", "a b"], 3, None),
            (vec![error("a b", 17), topic("d1", &[0, 1, 2])], Some(("nope".into(), 0)))
        );
        assert_eq!(listed(&image, &["d2", "d1"], 100, Some(("d1", -1))).0, [error("d2", 42), error("d1", 42)], "in the request's order");
        assert_eq!(listed(&image, &["d1"], 100, Some(("d1", -1))).0, [error("d1", 42)]);
        assert_eq!(listed(&image, &["d1", "d2"], 100, Some(("d1x", 1))).0, [error("d1", 42), error("d2", 42)]);
    }
}
