//! DeleteRecords (key 21, v0-2): deletes records before an offset (KIP-107).
//!
//! Offset -1 means the high watermark; a higher offset returns OFFSET_OUT_OF_RANGE. Protected topics and those without the `delete` cleanup
//! policy return POLICY_VIOLATION, and internal ones INVALID_TOPIC_EXCEPTION. The response omits topics without partitions, and is sent
//! when the new log start offset is durable on the leader and on every follower that is connected or in sync.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::partition::messages::{PartitionReply, PartitionRequest, RecordsDeleted};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_metadata::config::shortening::is_protected;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};

use super::admin::announce;
use super::codec;

/// Moves log start offsets.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DeleteRecordsRequest = codec::decode(ctx, body)?;
    let (image, gate) = (shard.image(), shard.gate(ctx));
    let unknown = RecordsDeleted { error: ErrorCode::UnknownTopicOrPartition, low_watermark: Offset::NONE };
    let internal = RecordsDeleted { error: ErrorCode::InvalidTopicException, low_watermark: Offset::NONE };
    let of_standby = super::standby_gate::refusal(shard, ctx).map(|error| RecordsDeleted { error, ..unknown });
    let mut pace = Pace::new();
    let mut outcomes = Vec::new();
    let mut parts = Vec::new();
    for topic in &request.topics {
        let (found, is_allowed) = (image.topic_by_name(&topic.name), gate.topic(&topic.name));
        if is_allowed && found.is_some() && of_standby.is_none() {
            let offsets = topic.partitions.iter().map(|p| format!("partition {} before {}", p.partition_index, p.offset));
            announce(ctx, "delete-records", &topic.name, || offsets.collect::<Vec<_>>().join(", ")).await;
        }
        for p in &topic.partitions {
            pace.step().await;
            let located = found.filter(|t| t.partition(p.partition_index).is_some());
            outcomes.push(match located {
                _ if !is_allowed => Some(RecordsDeleted { error: ErrorCode::TopicAuthorizationFailed, ..unknown }),
                _ if of_standby.is_some() => of_standby,
                Some(topic) if topic.is_internal() => Some(internal),
                Some(topic) if is_protected(&image, &topic.name) => Some(RecordsDeleted { error: ErrorCode::PolicyViolation, ..unknown }),
                Some(topic) => {
                    let partition = TopicPartition { topic: topic.id, partition: p.partition_index };
                    parts.push((outcomes.len(), partition, (partition, Offset::new(p.offset))));
                    None
                }
                None => Some(unknown),
            });
        }
    }
    let timeout_ms = request.timeout_ms;
    let shares = route::split_among(parts, &shard.owners);
    pace.steps(outcomes.len() / 2).await;
    for (places, reply) in ask::send(shard, shares, |parts| PartitionRequest::DeleteRecords { parts, timeout_ms }).await?.answers().await? {
        if let PartitionReply::Deleted(deleted) = reply {
            route::gather(&mut outcomes, &places, deleted);
            pace.steps(places.len() / 2).await;
        }
    }
    let all = outcomes.len();
    let mut outcomes = outcomes.into_iter();
    let mut response = DeleteRecordsResponse::default();
    for topic in request.topics {
        let mut out = DeleteRecordsTopicResult::default().with_name(topic.name);
        for p in topic.partitions {
            pace.step().await;
            let deleted = outcomes.next().flatten().unwrap_or(unknown);
            out.partitions.push(
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(p.partition_index)
                    .with_error_code(deleted.error.code())
                    .with_low_watermark(deleted.low_watermark.get()),
            );
        }
        if !out.partitions.is_empty() {
            response.topics.push(out);
        }
    }
    pace.steps(all / 2).await;
    codec::encode(ctx, &response)
}
