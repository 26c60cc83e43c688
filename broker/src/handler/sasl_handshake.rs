//! SaslHandshake (key 17, v0-1, KIP-43) on a listener without SASL. Listeners with SASL answer it in `net/connection/login.rs`.
//!
//! - v1: the messages of the exchange come in SaslAuthenticate, not as bare frames (KIP-152)

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::codec;

/// Responds immediately, with ILLEGAL_SASL_STATE.
pub async fn handle(_: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let _: SaslHandshakeRequest = codec::decode(ctx, body)?;
    codec::encode(ctx, &SaslHandshakeResponse::default().with_error_code(ErrorCode::IllegalSaslState.code()))
}
