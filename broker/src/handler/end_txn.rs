//! EndTxn (key 26, v0-5): commits or aborts a transaction.
//!
//! - v2: PRODUCER_FENCED
//! - v5: the end raises the producer's epoch, and the response has the new one (KIP-890)
//!
//! The response is sent when the decision is durable. The markers follow, and the producer's next transaction waits for them.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::transaction::messages::Step;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::{Shard, transaction};
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{EndTxnRequest, EndTxnResponse};

use super::codec;
use super::transactions::producer;

/// First version that raises the epoch.
const RAISING_VERSION: i16 = 5;

/// Ends the transaction.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: EndTxnRequest = codec::decode(ctx, body)?;
    let (producer, raises_epoch) = (producer(request.producer_id, request.producer_epoch), ctx.api_version >= RAISING_VERSION);
    let step = |fresh| Step::End { producer, committed: request.committed, raises_epoch, fresh };
    let _passing = shard.lifecycle.commit_pause.passed().await;
    let answer = match shard.gate(ctx).refusal(ResourceType::TransactionalId, &request.transactional_id) {
        Some(error) => Err(error),
        None => transaction::producer_after(shard, &request.transactional_id, step).await,
    };
    let response = EndTxnResponse::default();
    let response = match answer {
        Ok(next) if raises_epoch => response.with_producer_id(next.id.get().into()).with_producer_epoch(next.epoch.get()),
        Ok(_) => response,
        // Diverges: librdkafka also aborts a transaction that could not begin, as during a drain or after a deletion of its topic, and
        // ends at this error. It never aborts after it has asked to commit. Another client may, and must learn that it is too late.
        Err(ErrorCode::InvalidTxnState) if !request.committed && !raises_epoch && ctx.uses_librdkafka() => response,
        Err(error) => response.with_error_code(error.for_version(ApiKey::EndTxn, ctx.api_version).code()),
    };
    codec::encode(ctx, &response)
}
