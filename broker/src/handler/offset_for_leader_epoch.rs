//! OffsetForLeaderEpoch (key 23, v2-4): the end offset of a leader epoch (KIP-101, KIP-320), which lets consumers detect truncation.
//!
//! Returns the largest epoch that is not above the requested one, with its end offset, or (-1, -1).

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::partition::messages::{EpochFound, EpochQuery, PartitionReply, PartitionRequest};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::{Shard, ask, route};
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};

use super::codec;

/// Handles epoch queries.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: OffsetForLeaderEpochRequest = codec::decode(ctx, body)?;
    let (image, gate) = (shard.image(), shard.gate(ctx));
    let unknown = EpochFound { error: ErrorCode::UnknownTopicOrPartition, leader_epoch: LeaderEpoch::NONE, end_offset: Offset::NONE };
    let takes_any_epoch = super::standby_gate::takes_any_epoch(shard, ctx);
    let mut pace = Pace::new();
    let mut outcomes = Vec::new();
    let mut parts = Vec::new();
    for topic in &request.topics {
        let (found, missing) = match gate.topic(&topic.topic) {
            true => (image.topic_by_name(&topic.topic), unknown),
            false => (None, EpochFound { error: ErrorCode::TopicAuthorizationFailed, ..unknown }),
        };
        for p in &topic.partitions {
            pace.step().await;
            let located = found.filter(|t| t.partition(p.partition).is_some());
            if let Some(topic) = located {
                let partition = TopicPartition { topic: topic.id, partition: p.partition };
                let query = EpochQuery {
                    partition,
                    leader_epoch: LeaderEpoch::new(p.leader_epoch),
                    current_leader_epoch: LeaderEpoch::new(if takes_any_epoch { -1 } else { p.current_leader_epoch }),
                };
                parts.push((outcomes.len(), partition, query));
            }
            outcomes.push(located.is_none().then_some(missing));
        }
    }
    let shares = route::split_among(parts, &shard.owners);
    pace.steps(outcomes.len() / 2).await;
    for (places, reply) in ask::send(shard, shares, PartitionRequest::EpochEnd).await?.answers().await? {
        if let PartitionReply::Epochs(found) = reply {
            route::gather(&mut outcomes, &places, found);
            pace.steps(places.len() / 2).await;
        }
    }
    let all = outcomes.len();
    let mut outcomes = outcomes.into_iter();
    let mut response = OffsetForLeaderEpochResponse::default();
    for topic in request.topics {
        let mut out = OffsetForLeaderTopicResult::default().with_topic(topic.topic);
        for p in topic.partitions {
            pace.step().await;
            let found = match outcomes.next().flatten().unwrap_or(unknown) {
                found if found.end_offset != EpochFound::OPEN_END => found,
                // A standby copies for ever, so its reader cannot wait for the end. Nothing is known to be truncated.
                found if takes_any_epoch => EpochFound { error: ErrorCode::None, leader_epoch: LeaderEpoch::new(p.leader_epoch), ..found },
                found => EpochFound { end_offset: Offset::NONE, ..found },
            };
            out.partitions.push(
                EpochEndOffset::default()
                    .with_partition(p.partition)
                    .with_error_code(found.error.code())
                    .with_leader_epoch(found.leader_epoch.get())
                    .with_end_offset(found.end_offset.get()),
            );
        }
        response.topics.push(out);
    }
    pace.steps(all / 2).await;
    codec::encode(ctx, &response)
}
