//! AlterShareGroupOffsets (key 91, v0): sets where a share group without members goes on, and forgets what it has delivered.
//!
//! A missing group is created. The response is sent when the new state is durable.
//!
//! Diverges: with `FINISHED_TAG`, a partition names offsets above its start offset that count as finished.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coreline_coordinator::group::share::StateTopic;
use coreline_coordinator::share::record::Snapshot;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_metadata::feature;
use coreline_wire::ids::Offset;
use coreline_wire::message::describe_share_group_offsets::{FINISHED_TAG, FinishedRange};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::{ErrorCode, TopicId, TopicPartition};
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestPartition;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as PartitionResult, AlterShareGroupOffsetsResponseTopic as TopicResult,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

use super::admin::{announce, check_group, uuid};
use super::{codec, share_offsets};

/// Sets start offsets.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let response = match alter(shard, ctx, codec::decode(ctx, body)?).await {
        Ok(topics) => AlterShareGroupOffsetsResponse::default().with_responses(topics),
        Err(error) => {
            let message = (error == ErrorCode::PolicyViolation).then(|| coreline_wire::message::standby::REFUSAL.into());
            AlterShareGroupOffsetsResponse::default().with_error_code(error.code()).with_error_message(message)
        }
    };
    codec::encode(ctx, &response)
}

async fn alter(shard: &Rc<Shard>, ctx: &RequestContext, request: AlterShareGroupOffsetsRequest) -> Result<Vec<TopicResult>, ErrorCode> {
    let (gate, image) = (shard.gate(ctx), shard.image());
    check_group(shard, &gate, feature::SHARE, &request.group_id)?;
    super::standby_gate::refusal(shard, ctx).map_or(Ok(()), Err)?;
    let (mut results, mut topics, mut offsets) = (Vec::new(), Vec::new(), BTreeMap::new());
    for asked in request.topics {
        let is_allowed = gate.topic(&asked.topic_name);
        let found = image.topic_by_name(&asked.topic_name).filter(|_| is_allowed);
        let mut topic =
            StateTopic { id: found.map_or(TopicId::ZERO, |topic| topic.id), name: asked.topic_name.to_string(), partitions: Vec::new() };
        let mut result = TopicResult::default().with_topic_id(uuid(topic.id)).with_topic_name(asked.topic_name);
        for (partition, state) in asked.partitions.iter().map(|asked| (asked.partition_index, state_of(asked))) {
            let error = match found.and_then(|topic| topic.partition(partition)).map(|_| state) {
                None if !is_allowed => ErrorCode::TopicAuthorizationFailed,
                None => ErrorCode::UnknownTopicOrPartition,
                Some(None) => ErrorCode::InvalidRequest,
                Some(Some(state)) => {
                    topic.partitions.push(partition);
                    offsets.insert(TopicPartition { topic: topic.id, partition }, Arc::new(state));
                    ErrorCode::None
                }
            };
            result.partitions.push(PartitionResult::default().with_partition_index(partition).with_error_code(error.code()));
        }
        results.push(result);
        topics.extend(Some(topic).filter(|topic| !topic.partitions.is_empty()));
    }
    announce(ctx, "reset-share-offsets", &request.group_id, || format!("{} partitions", offsets.len())).await;
    share_offsets::reset(shard, &request.group_id, topics, &Vec::from_iter(offsets)).await.map(|()| results)
}

/// The state that a request asks for; `None` if that is not valid.
fn state_of(asked: &AlterShareGroupOffsetsRequestPartition) -> Option<Snapshot> {
    // With -1, `share.auto.offset.reset` applies again.
    if asked.start_offset < -1 {
        return None;
    }
    let finished = match asked.unknown_tagged_fields.get(&FINISHED_TAG) {
        Some(bytes) => Vec::<FinishedRange>::decode(bytes, 0).ok()?,
        None => Vec::new(),
    };
    Snapshot::with_finished(Offset::new(asked.start_offset), &finished)
}
