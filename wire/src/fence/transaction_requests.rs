//! The structure of the requests of transactions, as in Kafka 4.4's message schemas.

use super::schema::{BOOL, Fields, I8, I16, I32, I64, Kind, STRING, UUID, field, fields, structs};
use crate::api::ApiKey;

const TOPICS: Kind = structs![field("name", STRING), field("partitions", Kind::Array(&I32))];

pub(super) fn request(api: ApiKey) -> Option<Fields> {
    Some(match api {
        ApiKey::AddPartitionsToTxn => fields![
            field(
                "transactions",
                structs![
                    field("transactional_id", STRING),
                    field("producer_id", I64),
                    field("producer_epoch", I16),
                    field("verify_only", BOOL),
                    field("topics", TOPICS),
                ],
            )
            .since(4),
            field("v3_and_below_transactional_id", STRING).until(3),
            field("v3_and_below_producer_id", I64).until(3),
            field("v3_and_below_producer_epoch", I16).until(3),
            field("v3_and_below_topics", TOPICS).until(3),
        ],
        ApiKey::AddOffsetsToTxn => {
            fields![field("transactional_id", STRING), field("producer_id", I64), field("producer_epoch", I16), field("group_id", STRING)]
        }
        ApiKey::EndTxn => {
            fields![field("transactional_id", STRING), field("producer_id", I64), field("producer_epoch", I16), field("committed", BOOL)]
        }
        ApiKey::WriteTxnMarkers => fields![field(
            "markers",
            structs![
                field("producer_id", I64),
                field("producer_epoch", I16),
                field("transaction_result", BOOL),
                field("topics", TOPICS),
                field("coordinator_epoch", I32),
                field("transaction_version", I8).since(2),
            ],
        )],
        ApiKey::TxnOffsetCommit => fields![
            field("transactional_id", STRING),
            field("group_id", STRING),
            field("producer_id", I64),
            field("producer_epoch", I16),
            field("generation_id", I32).since(3),
            field("member_id", STRING).since(3),
            field("group_instance_id", STRING).since(3).nullable(3),
            field(
                "topics",
                structs![
                    field("name", STRING).until(5),
                    field("topic_id", UUID).since(6),
                    field(
                        "partitions",
                        structs![
                            field("partition_index", I32),
                            field("committed_offset", I64),
                            field("committed_leader_epoch", I32).since(2),
                            field("committed_metadata", STRING).nullable(0),
                        ],
                    ),
                ],
            ),
        ],
        ApiKey::DescribeTransactions => fields![field("transactional_ids", Kind::Array(&STRING))],
        ApiKey::ListTransactions => fields![
            field("state_filters", Kind::Array(&STRING)),
            field("producer_id_filters", Kind::Array(&I64)),
            field("duration_filter", I64).since(1),
            field("transactional_id_pattern", STRING).since(2).nullable(2),
        ],
        _ => return None,
    })
}
