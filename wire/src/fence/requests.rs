//! The structure of the requests about topics, settings, classic and consumer groups and clients, as in Kafka 4.1's message schemas.
//!
//! Versions below an API's minimum are not described. Callers: `fence`.

use super::schema::{BOOL, BYTES, F64, Fields, I8, I16, I32, I64, Kind, STRING, UUID, field, fields, structs};
use crate::api::ApiKey;

const STRINGS: Kind = Kind::Array(&STRING);
const I32S: Kind = Kind::Array(&I32);

pub(super) fn request(api: ApiKey) -> Option<Fields> {
    Some(match api {
        ApiKey::ListOffsets => fields![
            field("replica_id", I32),
            field("isolation_level", I8).since(2),
            field(
                "topics",
                structs![
                    field("name", STRING),
                    field(
                        "partitions",
                        structs![field("partition_index", I32), field("current_leader_epoch", I32).since(4), field("timestamp", I64)],
                    ),
                ],
            ),
            field("timeout_ms", I32).since(10),
        ],
        ApiKey::Metadata => fields![
            field("topics", structs![field("topic_id", UUID).since(10), field("name", STRING).nullable(10)]).nullable(1),
            field("allow_auto_topic_creation", BOOL).since(4),
            field("include_cluster_authorized_operations", BOOL).since(8).until(10),
            field("include_topic_authorized_operations", BOOL).since(8),
        ],
        ApiKey::OffsetCommit => fields![
            field("group_id", STRING),
            field("generation_id_or_member_epoch", I32),
            field("member_id", STRING),
            field("group_instance_id", STRING).since(7).nullable(7),
            field("retention_time_ms", I64).until(4),
            field(
                "topics",
                structs![
                    field("name", STRING).until(9),
                    field("topic_id", UUID).since(10),
                    field(
                        "partitions",
                        structs![
                            field("partition_index", I32),
                            field("committed_offset", I64),
                            field("committed_leader_epoch", I32).since(6),
                            field("committed_metadata", STRING).nullable(0),
                        ],
                    ),
                ],
            ),
        ],
        ApiKey::OffsetFetch => fields![
            field("group_id", STRING).until(7),
            field("topics", structs![field("name", STRING), field("partition_indexes", I32S)]).until(7).nullable(2),
            field(
                "groups",
                structs![
                    field("group_id", STRING),
                    field("member_id", STRING).since(9).nullable(9),
                    field("member_epoch", I32).since(9),
                    field(
                        "topics",
                        structs![field("name", STRING).until(9), field("topic_id", UUID).since(10), field("partition_indexes", I32S)],
                    )
                    .nullable(8),
                ],
            )
            .since(8),
            field("require_stable", BOOL).since(7),
        ],
        ApiKey::ConsumerGroupHeartbeat => fields![
            field("group_id", STRING),
            field("member_id", STRING),
            field("member_epoch", I32),
            field("instance_id", STRING).nullable(0),
            field("rack_id", STRING).nullable(0),
            field("rebalance_timeout_ms", I32),
            field("subscribed_topic_names", STRINGS).nullable(0),
            field("subscribed_topic_regex", STRING).since(1).nullable(1),
            field("server_assignor", STRING).nullable(0),
            field("topic_partitions", structs![field("topic_id", UUID), field("partitions", I32S)]).nullable(0),
        ],
        ApiKey::ConsumerGroupDescribe => fields![field("group_ids", STRINGS), field("include_authorized_operations", BOOL)],
        ApiKey::FindCoordinator => {
            fields![field("key", STRING).until(3), field("key_type", I8).since(1), field("coordinator_keys", STRINGS).since(4)]
        }
        ApiKey::JoinGroup => fields![
            field("group_id", STRING),
            field("session_timeout_ms", I32),
            field("rebalance_timeout_ms", I32).since(1),
            field("member_id", STRING),
            field("group_instance_id", STRING).since(5).nullable(5),
            field("protocol_type", STRING),
            field("protocols", structs![field("name", STRING), field("metadata", BYTES)]),
            field("reason", STRING).since(8).nullable(8),
        ],
        ApiKey::Heartbeat => fields![
            field("group_id", STRING),
            field("generation_id", I32),
            field("member_id", STRING),
            field("group_instance_id", STRING).since(3).nullable(3),
        ],
        ApiKey::LeaveGroup => fields![
            field("group_id", STRING),
            field("member_id", STRING).until(2),
            field(
                "members",
                structs![
                    field("member_id", STRING),
                    field("group_instance_id", STRING).nullable(3),
                    field("reason", STRING).since(5).nullable(5),
                ],
            )
            .since(3),
        ],
        ApiKey::SyncGroup => fields![
            field("group_id", STRING),
            field("generation_id", I32),
            field("member_id", STRING),
            field("group_instance_id", STRING).since(3).nullable(3),
            field("protocol_type", STRING).since(5).nullable(5),
            field("protocol_name", STRING).since(5).nullable(5),
            field("assignments", structs![field("member_id", STRING), field("assignment", BYTES)]),
        ],
        ApiKey::DescribeGroups => fields![field("groups", STRINGS), field("include_authorized_operations", BOOL).since(3)],
        ApiKey::ListGroups => fields![field("states_filter", STRINGS).since(4), field("types_filter", STRINGS).since(5)],
        ApiKey::ApiVersions => fields![
            field("client_software_name", STRING).since(3),
            field("client_software_version", STRING).since(3),
            field("cluster_id", STRING).since(5).nullable(5),
            field("node_id", I32).since(5),
        ],
        ApiKey::CreateTopics => fields![
            field(
                "topics",
                structs![
                    field("name", STRING),
                    field("num_partitions", I32),
                    field("replication_factor", I16),
                    field("assignments", structs![field("partition_index", I32), field("broker_ids", I32S)]),
                    field("configs", structs![field("name", STRING), field("value", STRING).nullable(0)]),
                ],
            ),
            field("timeout_ms", I32),
            field("validate_only", BOOL),
        ],
        ApiKey::DeleteTopics => fields![
            field("topics", structs![field("name", STRING).nullable(6), field("topic_id", UUID)]).since(6),
            field("topic_names", STRINGS).until(5),
            field("timeout_ms", I32),
        ],
        ApiKey::DeleteRecords => fields![
            field(
                "topics",
                structs![field("name", STRING), field("partitions", structs![field("partition_index", I32), field("offset", I64)])]
            ),
            field("timeout_ms", I32),
        ],
        ApiKey::InitProducerId => fields![
            field("transactional_id", STRING).nullable(0),
            field("transaction_timeout_ms", I32),
            field("producer_id", I64).since(3),
            field("producer_epoch", I16).since(3),
        ],
        ApiKey::OffsetForLeaderEpoch => fields![
            field("replica_id", I32).since(3),
            field(
                "topics",
                structs![
                    field("topic", STRING),
                    field("partitions", structs![field("partition", I32), field("current_leader_epoch", I32), field("leader_epoch", I32)],),
                ],
            ),
        ],
        ApiKey::DescribeConfigs => fields![
            field(
                "resources",
                structs![field("resource_type", I8), field("resource_name", STRING), field("configuration_keys", STRINGS).nullable(0)],
            ),
            field("include_synonyms", BOOL),
            field("include_documentation", BOOL).since(3),
        ],
        ApiKey::AlterConfigs => fields![
            field(
                "resources",
                structs![
                    field("resource_type", I8),
                    field("resource_name", STRING),
                    field("configs", structs![field("name", STRING), field("value", STRING).nullable(0)]),
                ],
            ),
            field("validate_only", BOOL),
        ],
        ApiKey::CreatePartitions => fields![
            field(
                "topics",
                structs![field("name", STRING), field("count", I32), field("assignments", structs![field("broker_ids", I32S)]).nullable(0)],
            ),
            field("timeout_ms", I32),
            field("validate_only", BOOL),
        ],
        ApiKey::DeleteGroups => fields![field("groups_names", STRINGS)],
        ApiKey::OffsetDelete => fields![
            field("group_id", STRING),
            field("topics", structs![field("name", STRING), field("partitions", structs![field("partition_index", I32)])]),
        ],
        ApiKey::IncrementalAlterConfigs => fields![
            field(
                "resources",
                structs![
                    field("resource_type", I8),
                    field("resource_name", STRING),
                    field("configs", structs![field("name", STRING), field("config_operation", I8), field("value", STRING).nullable(0)],),
                ],
            ),
            field("validate_only", BOOL),
        ],
        ApiKey::GetTelemetrySubscriptions => fields![field("client_instance_id", UUID)],
        ApiKey::PushTelemetry => fields![
            field("client_instance_id", UUID),
            field("subscription_id", I32),
            field("terminating", BOOL),
            field("compression_type", I8),
            field("metrics", BYTES),
        ],
        ApiKey::DescribeClientQuotas => fields![
            field("components", structs![field("entity_type", STRING), field("match_type", I8), field("match", STRING).nullable(0)]),
            field("strict", BOOL),
        ],
        ApiKey::AlterClientQuotas => fields![
            field(
                "entries",
                structs![
                    field("entity", structs![field("entity_type", STRING), field("entity_name", STRING).nullable(0)]),
                    field("ops", structs![field("key", STRING), field("value", F64), field("remove", BOOL)]),
                ],
            ),
            field("validate_only", BOOL),
        ],
        ApiKey::DescribeCluster => fields![
            field("include_cluster_authorized_operations", BOOL),
            field("endpoint_type", I8).since(1),
            field("include_fenced_brokers", BOOL).since(2),
        ],
        ApiKey::DescribeTopicPartitions => fields![
            field("topics", structs![field("name", STRING)]),
            field("response_partition_limit", I32),
            field("cursor", Kind::Optional(&[field("topic_name", STRING), field("partition_index", I32)])),
        ],
        _ => return None,
    })
}
