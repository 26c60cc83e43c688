//! The structure of the requests about share groups and streams groups, as in Kafka 4.4's message schemas.

use super::schema::{BOOL, Fields, I16, I32, I64, Kind, STRING, field, fields, structs};
use crate::api::ApiKey;

const STRINGS: Kind = Kind::Array(&STRING);
const I16S: Kind = Kind::Array(&I16);
const I32S: Kind = Kind::Array(&I32);
const PAIRS: Kind = structs![field("key", STRING), field("value", STRING)];
const PARTITIONS: Kind = structs![field("name", STRING), field("partitions", I32S)];
const TASK_OFFSETS: Kind = structs![field("subtopology_id", STRING), field("partition", I32), field("offset", I64)];
const INTERNAL_TOPICS: Kind =
    structs![field("name", STRING), field("partitions", I32), field("replication_factor", I16), field("topic_configs", PAIRS)];
const COPARTITIONS: Kind =
    structs![field("source_topics", I16S), field("source_topic_regex", I16S), field("repartition_source_topics", I16S)];
const SUBTOPOLOGIES: Kind = structs![
    field("subtopology_id", STRING),
    field("source_topics", STRINGS),
    field("source_topic_regex", STRINGS),
    field("state_changelog_topics", INTERNAL_TOPICS),
    field("repartition_sink_topics", STRINGS),
    field("repartition_source_topics", INTERNAL_TOPICS),
    field("copartition_groups", COPARTITIONS)
];
const ASKED_GROUPS: Kind = structs![field("group_id", STRING), field("topics", PARTITIONS).nullable(0)];
const START_OFFSETS: Kind = structs![field("partition_index", I32), field("start_offset", I64)];
const ALTERED_TOPICS: Kind = structs![field("topic_name", STRING), field("partitions", START_OFFSETS)];
const DELETED_TOPICS: Kind = structs![field("topic_name", STRING)];
const TOPOLOGY: Kind = Kind::Optional(&[field("epoch", I32), field("subtopologies", SUBTOPOLOGIES)]);
const ENDPOINT: Kind = Kind::Optional(&[field("host", STRING), field("port", I16)]);

pub(super) fn request(api: ApiKey) -> Option<Fields> {
    Some(match api {
        ApiKey::ShareGroupHeartbeat => fields![
            field("group_id", STRING),
            field("member_id", STRING),
            field("member_epoch", I32),
            field("rack_id", STRING).nullable(0),
            field("subscribed_topic_names", STRINGS).nullable(0),
        ],
        ApiKey::ShareGroupDescribe => fields![field("group_ids", STRINGS), field("include_authorized_operations", BOOL)],
        ApiKey::StreamsGroupHeartbeat => fields![
            field("group_id", STRING),
            field("member_id", STRING),
            field("member_epoch", I32),
            field("endpoint_information_epoch", I32),
            field("instance_id", STRING).nullable(0),
            field("rack_id", STRING).nullable(0),
            field("rebalance_timeout_ms", I32),
            field("topology", TOPOLOGY),
            field("active_tasks", PARTITIONS).nullable(0),
            field("standby_tasks", PARTITIONS).nullable(0),
            field("warmup_tasks", PARTITIONS).nullable(0),
            field("process_id", STRING).nullable(0),
            field("user_endpoint", ENDPOINT),
            field("client_tags", PAIRS).nullable(0),
            field("task_offsets", TASK_OFFSETS).nullable(0),
            field("task_end_offsets", TASK_OFFSETS).nullable(0),
            field("shutdown_application", BOOL),
        ],
        ApiKey::StreamsGroupDescribe => fields![
            field("group_ids", STRINGS),
            field("include_authorized_operations", BOOL),
            field("include_topology_description", BOOL).since(1),
        ],
        ApiKey::DescribeShareGroupOffsets => fields![field("groups", ASKED_GROUPS)],
        ApiKey::AlterShareGroupOffsets => fields![field("group_id", STRING), field("topics", ALTERED_TOPICS)],
        ApiKey::DeleteShareGroupOffsets => fields![field("group_id", STRING), field("topics", DELETED_TOPICS)],
        _ => return None,
    })
}
