//! ExpireDelegationToken (key 40, v1-2, KIP-48): ends a token after a period, or removes it at once if the period is negative.
//!
//! - v2: flexible
//!
//! Diverges: the period is at most `delegation.token.expiry.time.ms`; in Kafka this request can prolong a token further than a renewal.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use kafka_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};

use super::{codec, tokens};

/// Responds when the change is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ExpireDelegationTokenRequest = codec::decode(ctx, body)?;
    let period_ms = request.expiry_time_period_ms.min(shard.config.delegation_token_expiry_time_ms);
    let (code, expires_ms) = tokens::end_in(shard, ctx, request.hmac, period_ms).await;
    codec::encode(ctx, &ExpireDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(expires_ms))
}
