//! DescribeQuorum (key 55, v0-2): leader, epoch and replicas of the metadata quorum (KIP-595).
//!
//! - v1: time of the last fetch of each replica (KIP-836)
//! - v2: directories and listeners of the nodes, error messages (KIP-853)
//!
//! Offsets are indexes in the metadata log; the end is the index after the last entry. A node that runs alone answers from its metadata
//! image. A node of a cluster asks the quorum's leader, and without one answers NOT_LEADER_OR_FOLLOWER with the members that it knows. A
//! member whose log was replaced has the replica id -1. The listeners are those for clients.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::ShardId;
use coreline_dataplane::shard::quorum::{QuorumMember, QuorumView};
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_dataplane::time;
use coreline_metadata::MetadataImage;
use coreline_metadata::topic_name::CLUSTER_METADATA_TOPIC;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::codec;

/// Responds with the state of the quorum.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeQuorumRequest = codec::decode(ctx, body)?;
    let view = match shard.config.is_clustered() {
        false => alone(&shard.image(), shard.directory_id),
        true => match shard.mesh.call(ShardId::METADATA, ShardRequest::Quorum).await {
            Ok(ShardReply::Quorum(view)) => *view,
            _ => return Err(HandlerError::Stopping),
        },
    };
    codec::encode(ctx, &answer(&shard.image(), &request, &view, time::now_ms(), ctx.api_version))
}

/// With one node everything appended is committed, and the image has the end of the log.
fn alone(image: &MetadataImage, directory: [u8; 16]) -> QuorumView {
    let (node, entries) = (image.controller_id, image.position.index + 1);
    let member = QuorumMember { node, directory, votes: true, entries: Some(entries), silent_ms: Some(0) };
    QuorumView { leader: Some(node), epoch: image.position.quorum_epoch, committed: entries, members: vec![member] }
}

fn answer(image: &MetadataImage, request: &DescribeQuorumRequest, view: &QuorumView, now_ms: i64, version: i16) -> DescribeQuorumResponse {
    // Without an error, Kafka returns empty messages. Versions before 2 have none.
    let response = DescribeQuorumResponse::default().with_error_message((version >= 2).then(StrBytes::default));
    // Only the metadata log, a topic with one partition, is known.
    let right = match &request.topics[..] {
        [topic] => topic.topic_name.as_str() == CLUSTER_METADATA_TOPIC && matches!(&topic.partitions[..], [p] if p.partition_index == 0),
        _ => false,
    };
    let topics = request.topics.iter().map(|topic| {
        let partition = |index: i32| {
            let sentence = (version >= 2).then(StrBytes::default);
            let partition = PartitionData::default().with_partition_index(index).with_error_message(sentence);
            if right { describe(view, partition, now_ms, version) } else { unknown(partition, version) }
        };
        let partitions = topic.partitions.iter().map(|asked| partition(asked.partition_index)).collect();
        TopicData::default().with_topic_name(topic.topic_name.clone()).with_partitions(partitions)
    });
    let response = response.with_topics(topics.collect());
    if right && version >= 2 { response.with_nodes(nodes(image, view)) } else { response }
}

fn unknown(partition: PartitionData, version: i16) -> PartitionData {
    let message = (version >= 2).then(|| "Only partition 0 of the metadata log has a quorum.".into());
    partition.with_error_code(ErrorCode::UnknownTopicOrPartition.code()).with_error_message(message)
}

fn describe(view: &QuorumView, partition: PartitionData, now_ms: i64, version: i16) -> PartitionData {
    let state = |member: &QuorumMember| {
        let end = member.entries.map_or(-1, |entries| entries as i64);
        let mut state = ReplicaState::default().with_replica_id(BrokerId(member.node.get())).with_log_end_offset(end);
        if version >= 1 {
            // As in Kafka, the leader reports the current time for itself.
            let heard_at = member.silent_ms.map_or(-1, |ms| now_ms - ms as i64);
            let caught_up_at = if member.entries >= Some(view.committed) { heard_at } else { -1 };
            state = state.with_last_fetch_timestamp(heard_at).with_last_caught_up_timestamp(caught_up_at);
        }
        if version >= 2 { state.with_replica_directory_id(Uuid::from_bytes(member.directory)) } else { state }
    };
    let members = |votes: bool| view.members.iter().filter(|member| member.votes == votes).map(state).collect();
    let partition = partition
        .with_leader_id(BrokerId(view.leader.map_or(-1, |leader| leader.get())))
        .with_leader_epoch(i32::try_from(view.epoch).unwrap_or(i32::MAX))
        .with_high_watermark(view.committed as i64)
        .with_current_voters(members(true))
        .with_observers(members(false));
    if view.leader.is_some() {
        return partition;
    }
    let message = (version >= 2).then(|| "The metadata quorum has no leader that this node can reach.".into());
    partition.with_error_code(ErrorCode::NotLeaderOrFollower.code()).with_error_message(message)
}

/// The voters and their listeners.
fn nodes(image: &MetadataImage, view: &QuorumView) -> Vec<Node> {
    let voters = view.members.iter().filter(|member| member.votes).filter_map(|member| image.broker(member.node));
    let nodes = voters.map(|broker| {
        let listeners = broker.endpoints.iter().map(|endpoint| {
            Listener::default().with_name(endpoint.name.clone().into()).with_host(endpoint.host.clone().into()).with_port(endpoint.port)
        });
        Node::default().with_node_id(BrokerId(broker.id.get())).with_listeners(listeners.collect())
    });
    nodes.collect()
}

#[cfg(test)]
mod tests {
    use coreline_metadata::ImagePosition;
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::describe_quorum_request as asked;

    use super::*;
    use crate::controller::testing::World;

    fn request(topics: &[(&'static str, &[i32])]) -> DescribeQuorumRequest {
        let topic = |(name, partitions): &(&'static str, &[i32])| {
            let partitions = partitions.iter().map(|index| asked::PartitionData::default().with_partition_index(*index)).collect();
            asked::TopicData::default().with_topic_name(TopicName((*name).into())).with_partitions(partitions)
        };
        DescribeQuorumRequest::default().with_topics(topics.iter().map(topic).collect())
    }

    #[test]
    fn the_leader_is_its_only_voter() {
        let mut image = World::new().image;
        image.controller_id = 1.into();
        image.position = ImagePosition { quorum_epoch: 4, index: 41 };
        for version in 0..=2 {
            let response = answer(&image, &request(&[("__cluster_metadata", &[0])]), &alone(&image, 7u128.to_be_bytes()), 1_000, version);
            let partition = &response.topics[0].partitions[0];
            assert_eq!((partition.leader_id.0, partition.leader_epoch, partition.high_watermark), (1, 4, 42));
            let voter = &partition.current_voters[0];
            assert_eq!((voter.replica_id.0, voter.log_end_offset), (1, 42));
            assert_eq!(voter.last_caught_up_timestamp, if version == 0 { -1 } else { 1_000 });
            assert_eq!(voter.replica_directory_id, Uuid::from_u128(if version < 2 { 0 } else { 7 }));
            assert_eq!(response.nodes.len(), usize::from(version >= 2));
            assert!(codec::encode(&RequestContext::for_test(55, version), &response).is_ok(), "v{version}");
        }
    }

    #[test]
    fn a_cluster_has_observers_and_lag_and_may_have_no_leader() {
        let member = |id: i32, votes, entries| QuorumMember { node: id.into(), directory: [0; 16], votes, entries, silent_ms: Some(30) };
        let members = vec![member(1, true, Some(9)), member(2, true, Some(4)), member(3, false, None)];
        let view = QuorumView { leader: None, epoch: 2, committed: 9, members };
        let response = answer(&World::new().image, &request(&[("__cluster_metadata", &[0])]), &view, 1_000, 2);
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.leader_id.0), (ErrorCode::NotLeaderOrFollower.code(), -1));
        let seen =
            |all: &[ReplicaState]| all.iter().map(|r| (r.replica_id.0, r.log_end_offset, r.last_caught_up_timestamp)).collect::<Vec<_>>();
        assert_eq!((seen(&partition.current_voters), seen(&partition.observers)), (vec![(1, 9, 970), (2, 4, -1)], vec![(3, -1, -1)]));
    }

    #[test]
    fn any_other_partition_is_unknown() {
        let image = World::new().image;
        for topics in [&[("t", &[0][..])][..], &[("__cluster_metadata", &[1])], &[("__cluster_metadata", &[0, 1])]] {
            let response = answer(&image, &request(topics), &QuorumView::default(), 0, 2);
            assert!(response.topics[0].partitions.iter().all(|p| p.error_code == 3), "{topics:?}");
            assert!(response.nodes.is_empty());
        }
        assert!(answer(&image, &request(&[]), &QuorumView::default(), 0, 2).topics.is_empty());
    }
}
