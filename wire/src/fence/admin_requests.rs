//! The structure of the requests that administer access, partitions, directories, features and the quorum, as in Kafka 4.1's message
//! schemas.

use super::schema::{BOOL, Fields, I8, I16, I32, Kind, STRING, field, fields, structs};
use crate::api::ApiKey;

const I32S: Kind = Kind::Array(&I32);

/// The fields of an access rule filter. From version 1 on, as all that is served.
const ACL_FILTER: Fields = &[
    field("resource_type_filter", I8),
    field("resource_name_filter", STRING).nullable(0),
    field("pattern_type_filter", I8),
    field("principal_filter", STRING).nullable(0),
    field("host_filter", STRING).nullable(0),
    field("operation", I8),
    field("permission_type", I8),
];

pub(super) fn request(api: ApiKey) -> Option<Fields> {
    Some(match api {
        ApiKey::DescribeAcls => ACL_FILTER,
        ApiKey::CreateAcls => fields![field(
            "creations",
            structs![
                field("resource_type", I8),
                field("resource_name", STRING),
                field("resource_pattern_type", I8),
                field("principal", STRING),
                field("host", STRING),
                field("operation", I8),
                field("permission_type", I8),
            ],
        )],
        ApiKey::DeleteAcls => fields![field("filters", Kind::Array(&Kind::Struct(ACL_FILTER)))],
        ApiKey::AlterReplicaLogDirs => fields![field(
            "dirs",
            structs![field("path", STRING), field("topics", structs![field("name", STRING), field("partitions", I32S)])]
        )],
        ApiKey::DescribeLogDirs => fields![field("topics", structs![field("topic", STRING), field("partitions", I32S)]).nullable(0)],
        ApiKey::ElectLeaders => fields![
            field("election_type", I8).since(1),
            field("topic_partitions", structs![field("topic", STRING), field("partitions", I32S)]).nullable(0),
            field("timeout_ms", I32),
        ],
        ApiKey::AlterPartitionReassignments => fields![
            field("timeout_ms", I32),
            field("allow_replication_factor_change", BOOL).since(1),
            field(
                "topics",
                structs![
                    field("name", STRING),
                    field("partitions", structs![field("partition_index", I32), field("replicas", I32S).nullable(0)]),
                ],
            ),
        ],
        ApiKey::ListPartitionReassignments => fields![
            field("timeout_ms", I32),
            field("topics", structs![field("name", STRING), field("partition_indexes", I32S)]).nullable(0)
        ],
        ApiKey::DescribeQuorum => {
            fields![field("topics", structs![field("topic_name", STRING), field("partitions", structs![field("partition_index", I32)])])]
        }
        ApiKey::UpdateFeatures => fields![
            field("timeout_ms", I32),
            field(
                "feature_updates",
                structs![
                    field("feature", STRING),
                    field("max_version_level", I16),
                    field("allow_downgrade", BOOL).until(0),
                    field("upgrade_type", I8).since(1),
                ],
            ),
            field("validate_only", BOOL).since(1),
        ],
        ApiKey::DescribeProducers => fields![field("topics", structs![field("name", STRING), field("partition_indexes", I32S)])],
        ApiKey::DescribeUserScramCredentials => fields![field("users", structs![field("name", STRING)]).nullable(0)],
        ApiKey::UnregisterBroker => fields![field("broker_id", I32)],
        ApiKey::ListConfigResources => fields![field("resource_types", Kind::Array(&I8)).since(1)],
        _ => return None,
    })
}
