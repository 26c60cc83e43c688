//! Sample requests about share groups and streams groups.

use bytes::Bytes;
use coreline_wire::ApiKey;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_describe::StreamsGroupDescribeRequest;
use coreline_wire::message::streams_group_heartbeat::{Endpoint, InternalTopic, StreamsGroupHeartbeatRequest, Subtopology, Topology};
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{self as kp, GroupId};

use super::samples::{s, topic};

pub(super) fn share_group_heartbeat() -> kp::ShareGroupHeartbeatRequest {
    let request = kp::ShareGroupHeartbeatRequest::default().with_group_id(GroupId(s("group"))).with_member_id(s("member"));
    request.with_subscribed_topic_names(Some(vec![topic("jobs")]))
}

pub(super) fn share_group_describe() -> kp::ShareGroupDescribeRequest {
    kp::ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(s("group"))])
}

pub(super) fn describe_share_group_offsets() -> kp::DescribeShareGroupOffsetsRequest {
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(GroupId(s("group"))).with_topics(None);
    kp::DescribeShareGroupOffsetsRequest::default().with_groups(vec![group])
}

pub(super) fn alter_share_group_offsets() -> kp::AlterShareGroupOffsetsRequest {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(2).with_start_offset(1234);
    let jobs = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic("jobs")).with_partitions(vec![partition]);
    kp::AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(s("group"))).with_topics(vec![jobs])
}

pub(super) fn delete_share_group_offsets() -> kp::DeleteShareGroupOffsetsRequest {
    let jobs = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic("jobs"));
    kp::DeleteShareGroupOffsetsRequest::default().with_group_id(GroupId(s("group"))).with_topics(vec![jobs])
}

pub(super) fn streams_group_heartbeat(version: i16) -> Bytes {
    let changelog_topics = vec![InternalTopic { name: "counts".into(), replication_factor: 3, ..Default::default() }];
    let part = Subtopology { id: "0".into(), source_topics: vec!["events".into()], changelog_topics, ..Default::default() };
    let request = StreamsGroupHeartbeatRequest {
        group_id: "group".into(),
        member_id: "member".into(),
        topology: Some(Topology { epoch: 1, subtopologies: vec![part] }),
        user_endpoint: Some(Endpoint { host: "host".into(), port: 40_000 }),
        ..Default::default()
    };
    request.encoded(version).into()
}

pub(super) fn streams_group_describe(version: i16) -> Bytes {
    StreamsGroupDescribeRequest { group_ids: vec!["group".into()], include_topology_description: true, ..Default::default() }
        .encoded(version)
        .into()
}

/// A request about a streams group in readable form.
pub(super) fn debug(api: ApiKey, version: i16, body: &Bytes) -> Result<String, String> {
    let text = match api {
        ApiKey::StreamsGroupHeartbeat => StreamsGroupHeartbeatRequest::decode(body, version).map(|request| format!("{request:#?}")),
        _ => StreamsGroupDescribeRequest::decode(body, version).map(|request| format!("{request:#?}")),
    };
    text.map_err(|error| error.to_string())
}
