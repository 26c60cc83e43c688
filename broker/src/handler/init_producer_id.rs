//! InitProducerId (key 22, v0-5): assigns an id to an idempotent producer, or the next epoch to the producer of a transactional id.
//!
//! - v3: the producer may say what it has been, and gets the next epoch only if it still is (KIP-360)
//! - v4: PRODUCER_FENCED
//!
//! A transaction that is still open is aborted first. The response waits for that, where Kafka lets the client try again.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::transaction::messages::Step;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::{Shard, producer_ids, transaction};
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};

use super::codec;
use super::transactions::producer;

/// Assigns a producer id and an epoch.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: InitProducerIdRequest = codec::decode(ctx, body)?;
    let gate = shard.gate(ctx);
    let answer = match request.transactional_id.as_ref().map(|id| id.as_str()) {
        Some(id) if !gate.allows(ResourceType::TransactionalId, id) => Err(ErrorCode::TransactionalIdAuthorizationFailed),
        None if !gate.allows_any(ResourceType::Topic) => Err(ErrorCode::ClusterAuthorizationFailed),
        // Id and epoch must be given together or not at all. Producers without transactions get a new id in any case.
        _ if (request.producer_id.0 == -1) != (request.producer_epoch == -1) => Err(ErrorCode::InvalidRequest),
        None => producer_ids::next(shard).await.map(|id| producer(id.get().into(), 0)),
        Some(id) => {
            let current = (request.producer_epoch != -1).then(|| producer(request.producer_id, request.producer_epoch));
            let (timeout_ms, lowest_id) = (request.transaction_timeout_ms, shard.image().imports.own_producers_from);
            transaction::producer_after(shard, id, |fresh| Step::Init { timeout_ms, current, lowest_id, fresh }).await
        }
    };
    let (id, epoch) = answer.map_or((-1, -1), |producer| (producer.id.get(), producer.epoch.get()));
    let error = answer.err().unwrap_or_default().for_version(ApiKey::InitProducerId, ctx.api_version);
    let response = InitProducerIdResponse::default().with_error_code(error.code());
    codec::encode(ctx, &response.with_producer_id(id.into()).with_producer_epoch(epoch))
}
