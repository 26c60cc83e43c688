//! SaslAuthenticate (key 36, v0-2, KIP-152) on a listener without SASL. Listeners with SASL answer it in `net/connection/login.rs`.
//!
//! - v1: lifetime of the session (KIP-368)
//! - v2: flexible

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use super::codec;

/// Responds immediately, with ILLEGAL_SASL_STATE.
pub async fn handle(_: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let _: SaslAuthenticateRequest = codec::decode(ctx, body)?;
    let response = SaslAuthenticateResponse::default().with_error_code(ErrorCode::IllegalSaslState.code());
    codec::encode(ctx, &response.with_error_message(Some("This listener does not use SASL".into())))
}
