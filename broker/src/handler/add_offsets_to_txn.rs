//! AddOffsetsToTxn (key 25, v0-4): adds a group's partition of `__consumer_offsets` to a transaction, before TxnOffsetCommit.
//!
//! - v2: PRODUCER_FENCED

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::partition::partition_of;
use coreline_coordinator::transaction::messages::{Request, Step};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::{Shard, transaction};
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::codec;
use super::transactions::producer;

/// Adds the partition.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: AddOffsetsToTxnRequest = codec::decode(ctx, body)?;
    let gate = shard.gate(ctx);
    let refusal = gate.refusal(ResourceType::TransactionalId, &request.transactional_id);
    let error = match refusal.or_else(|| gate.refusal(ResourceType::Group, &request.group_id)) {
        Some(error) => error,
        None => add(shard, &request).await.for_version(ApiKey::AddOffsetsToTxn, ctx.api_version),
    };
    codec::encode(ctx, &AddOffsetsToTxnResponse::default().with_error_code(error.code()))
}

async fn add(shard: &Rc<Shard>, request: &AddOffsetsToTxnRequest) -> ErrorCode {
    // A client looks for the group's coordinator only after this request.
    if shard.image().topic_by_name(GROUP_OFFSETS_TOPIC).is_none() {
        shard.groups.locate().await;
    }
    let image = shard.image();
    let Some(topic) = image.topic_by_name(GROUP_OFFSETS_TOPIC) else { return ErrorCode::CoordinatorNotAvailable };
    let partitions = vec![(topic.name.clone(), partition_of(&request.group_id, topic.partitions.len() as i32))];
    let step = Step::Add { producer: producer(request.producer_id, request.producer_epoch), partitions, verify_only: false };
    let added = transaction::call(shard, Request::Step(request.transactional_id.as_str().into(), step)).await.membership(1);
    added.errors.first().copied().unwrap_or(ErrorCode::UnknownServerError)
}
