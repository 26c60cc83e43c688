//! The structure of ShareFetch and ShareAcknowledge, as in Kafka 4.4's message schemas.

use super::schema::{BOOL, Fields, I8, I32, I64, Kind, STRING, UUID, field, fields, structs};
use crate::api::ApiKey;

const BATCHES: Kind = structs![field("first_offset", I64), field("last_offset", I64), field("acknowledge_types", Kind::Array(&I8))];
const PARTITIONS: Kind = structs![field("partition_index", I32), field("acknowledgement_batches", BATCHES)];
const TOPICS: Kind = structs![field("topic_id", UUID), field("partitions", PARTITIONS)];

pub(super) fn request(api: ApiKey) -> Option<Fields> {
    Some(match api {
        ApiKey::ShareFetch => fields![
            field("group_id", STRING).nullable(0),
            field("member_id", STRING).nullable(0),
            field("share_session_epoch", I32),
            field("max_wait_ms", I32),
            field("min_bytes", I32),
            field("max_bytes", I32),
            field("max_records", I32),
            field("batch_size", I32),
            field("share_acquire_mode", I8).since(2),
            field("is_renew_ack", BOOL).since(2),
            field("topics", TOPICS),
            field("forgotten_topics_data", structs![field("topic_id", UUID), field("partitions", Kind::Array(&I32))]),
        ],
        ApiKey::ShareAcknowledge => fields![
            field("group_id", STRING).nullable(0),
            field("member_id", STRING).nullable(0),
            field("share_session_epoch", I32),
            field("is_renew_ack", BOOL).since(2),
            field("topics", TOPICS),
        ],
        _ => return None,
    })
}
