//! The floor's answers to the requests that come before the records. Each member of a group is alone in it, and no commit is kept.

use std::io;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use coreline_wire::{ApiKey, ErrorCode, fence};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use kafka_protocol::messages::{self as kafka, BrokerId, TopicName};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};

use super::records::Topics;
use super::shares;
use crate::client::request::malformed;

const NODE: BrokerId = BrokerId(1);
/// Each API with its versions, which end before the forms for several groups or members.
const SERVED: [(ApiKey, i16, i16); 20] = [
    (ApiKey::ApiVersions, 0, 4),
    (ApiKey::Metadata, 1, 12),
    (ApiKey::CreateTopics, 2, 5),
    (ApiKey::DeleteTopics, 1, 5),
    (ApiKey::InitProducerId, 0, 4),
    (ApiKey::Produce, 3, 13),
    (ApiKey::ListOffsets, 1, 7),
    (ApiKey::Fetch, 4, 18),
    (ApiKey::FindCoordinator, 0, 3),
    (ApiKey::JoinGroup, 0, 5),
    (ApiKey::SyncGroup, 0, 3),
    (ApiKey::Heartbeat, 0, 3),
    (ApiKey::LeaveGroup, 0, 2),
    (ApiKey::OffsetCommit, 2, 7),
    (ApiKey::OffsetFetch, 1, 7),
    (ApiKey::IncrementalAlterConfigs, 0, 1),
    (ApiKey::DescribeLogDirs, 4, 4),
    (ApiKey::ShareGroupHeartbeat, 1, 1),
    (ApiKey::ShareFetch, 1, 2),
    (ApiKey::ShareAcknowledge, 1, 2),
];

pub(super) fn serves(api: ApiKey, version: i16) -> bool {
    SERVED.iter().any(|(served, min, max)| *served == api && (*min..=*max).contains(&version))
}

/// A request, and where its answer goes.
pub(super) struct Call<'a> {
    pub(super) version: i16,
    pub(super) body: Bytes,
    pub(super) answer: &'a mut BytesMut,
}

impl Call<'_> {
    /// `own` is the address at which the client has reached the floor.
    pub(super) fn serve(self, api: ApiKey, topics: &mut Topics, own: SocketAddr) -> io::Result<()> {
        let (host, port) = (StrBytes::from_string(own.ip().to_string()), i32::from(own.port()));
        match api {
            ApiKey::ApiVersions => self.versions(),
            ApiKey::Metadata => self.reply(|asked| {
                let broker = MetadataResponseBroker::default().with_node_id(NODE).with_host(host).with_port(port);
                metadata(asked, topics).with_brokers(vec![broker])
            }),
            ApiKey::CreateTopics => self.reply(|asked: kafka::CreateTopicsRequest| {
                let results = asked.topics.into_iter().map(|topic| {
                    let error = topics.create(&topic.name, topic.num_partitions);
                    CreatableTopicResult::default().with_name(topic.name).with_error_code(error.code())
                });
                kafka::CreateTopicsResponse::default().with_topics(results.collect())
            }),
            ApiKey::DeleteTopics => self.reply(|asked: kafka::DeleteTopicsRequest| {
                let delete =
                    |name: TopicName| DeletableTopicResult::default().with_error_code(topics.delete(&name).code()).with_name(Some(name));
                kafka::DeleteTopicsResponse::default().with_responses(asked.topic_names.into_iter().map(delete).collect())
            }),
            ApiKey::InitProducerId => {
                self.reply(|_: kafka::InitProducerIdRequest| kafka::InitProducerIdResponse::default().with_producer_id(1.into()))
            }
            ApiKey::ListOffsets => self.reply(|asked| offsets(asked, topics)),
            ApiKey::FindCoordinator => self.reply(|_: kafka::FindCoordinatorRequest| {
                kafka::FindCoordinatorResponse::default().with_node_id(NODE).with_host(host).with_port(port)
            }),
            ApiKey::JoinGroup => self.reply(join),
            ApiKey::SyncGroup => self.reply(|mut asked: kafka::SyncGroupRequest| {
                kafka::SyncGroupResponse::default().with_assignment(asked.assignments.pop().unwrap_or_default().assignment)
            }),
            ApiKey::Heartbeat => self.reply(|_: kafka::HeartbeatRequest| kafka::HeartbeatResponse::default()),
            ApiKey::LeaveGroup => self.reply(|_: kafka::LeaveGroupRequest| kafka::LeaveGroupResponse::default()),
            ApiKey::OffsetCommit => self.reply(commit),
            ApiKey::OffsetFetch => self.reply(committed),
            ApiKey::IncrementalAlterConfigs => self.reply(|asked: kafka::IncrementalAlterConfigsRequest| {
                let ignored = asked.resources.into_iter().map(|one| {
                    AlterConfigsResourceResponse::default().with_resource_type(one.resource_type).with_resource_name(one.resource_name)
                });
                kafka::IncrementalAlterConfigsResponse::default().with_responses(ignored.collect())
            }),
            // A load may have any size if there is no directory. That of the storing floor has no known size.
            ApiKey::DescribeLogDirs => self.reply(|_: kafka::DescribeLogDirsRequest| {
                kafka::DescribeLogDirsResponse::default().with_results(topics.logs.iter().map(|_| Default::default()).collect())
            }),
            ApiKey::ShareGroupHeartbeat => self.reply(|asked| shares::heartbeat(asked, topics)),
            other => Err(malformed(format!("{} is not served", other.name()))),
        }
    }

    fn reply<R: Request>(self, decide: impl FnOnce(R) -> R::Response) -> io::Result<()> {
        let mut body = fence::admit(R::KEY, self.version, &self.body).map_err(malformed)?;
        decide(R::decode(&mut body, self.version).map_err(malformed)?).encode(self.answer, self.version).map_err(malformed)
    }

    fn versions(self) -> io::Result<()> {
        // Without Produce 0 in the list, older librdkafka does not compress.
        let listed = |api, min| if api == ApiKey::Produce { 0 } else { min };
        let keys = SERVED
            .map(|(api, min, max)| ApiVersion::default().with_api_key(api.code()).with_min_version(listed(api, min)).with_max_version(max));
        let is_served = serves(ApiKey::ApiVersions, self.version);
        let (error, version) = if is_served { (ErrorCode::None, self.version) } else { (ErrorCode::UnsupportedVersion, 0) };
        let response = kafka::ApiVersionsResponse::default().with_error_code(error.code()).with_api_keys(keys.into());
        response.encode(self.answer, version).map_err(malformed)
    }
}

fn metadata(asked: kafka::MetadataRequest, topics: &mut Topics) -> kafka::MetadataResponse {
    let names = asked.topics.map(|some| some.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect());
    let described = names.unwrap_or_else(|| topics.names()).into_iter().map(|name| {
        if asked.allow_auto_topic_creation {
            topics.create(&name, 1);
        }
        let (found, answer) = (topics.describe(&name), MetadataResponseTopic::default().with_name(Some(TopicName(name.into()))));
        let Some((id, count)) = found else { return answer.with_error_code(ErrorCode::UnknownTopicOrPartition.code()) };
        let partition = MetadataResponsePartition::default().with_leader_id(NODE).with_replica_nodes(vec![NODE]).with_isr_nodes(vec![NODE]);
        let partitions = (0..count).map(|index| partition.clone().with_partition_index(index));
        answer.with_topic_id(uuid::Uuid::from_u128(id)).with_partitions(partitions.collect())
    });
    kafka::MetadataResponse::default().with_topics(described.collect()).with_controller_id(NODE)
}

fn offsets(asked: kafka::ListOffsetsRequest, topics: &mut Topics) -> kafka::ListOffsetsResponse {
    let answers = asked.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let answer = ListOffsetsPartitionResponse::default().with_partition_index(partition.partition_index);
            match topics.end(&topic.name, partition.partition_index) {
                Some(end) => answer.with_offset(if partition.timestamp == -1 { end } else { 0 }),
                None => answer.with_error_code(ErrorCode::UnknownTopicOrPartition.code()),
            }
        });
        ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
    });
    kafka::ListOffsetsResponse::default().with_topics(answers.collect())
}

fn join(asked: kafka::JoinGroupRequest) -> kafka::JoinGroupResponse {
    let (protocol, id) = (asked.protocols.into_iter().next().unwrap_or_default(), StrBytes::from_static_str("member"));
    kafka::JoinGroupResponse::default()
        .with_generation_id(1)
        .with_protocol_name(Some(protocol.name))
        .with_members(vec![JoinGroupResponseMember::default().with_member_id(id.clone()).with_metadata(protocol.metadata)])
        .with_leader(id.clone())
        .with_member_id(id)
}

fn commit(asked: kafka::OffsetCommitRequest) -> kafka::OffsetCommitResponse {
    let answers = asked.topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.iter().map(|one| OffsetCommitResponsePartition::default().with_partition_index(one.partition_index));
        OffsetCommitResponseTopic::default().with_partitions(partitions.collect()).with_name(topic.name)
    });
    kafka::OffsetCommitResponse::default().with_topics(answers.collect())
}

fn committed(asked: kafka::OffsetFetchRequest) -> kafka::OffsetFetchResponse {
    let none = |index| OffsetFetchResponsePartition::default().with_partition_index(index).with_committed_offset(-1);
    let answers = asked.topics.into_iter().flatten().map(|topic| {
        OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(topic.partition_indexes.into_iter().map(none).collect())
    });
    kafka::OffsetFetchResponse::default().with_topics(answers.collect())
}
