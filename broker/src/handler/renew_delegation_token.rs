//! RenewDelegationToken (key 39, v1-2, KIP-48): moves the end of a token, by `delegation.token.expiry.time.ms` at most.
//!
//! - v2: flexible

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use kafka_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};

use super::{codec, tokens};

/// Responds when the change is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: RenewDelegationTokenRequest = codec::decode(ctx, body)?;
    let period_ms = tokens::at_most(request.renew_period_ms, shard.config.delegation_token_expiry_time_ms);
    let (code, expires_ms) = tokens::end_in(shard, ctx, request.hmac, period_ms).await;
    codec::encode(ctx, &RenewDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(expires_ms))
}
