//! UnregisterBroker (key 64, v0): removes the registration of a stopped broker.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::admin::{ask_controller, text, wrong_answer};
use super::codec;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// The request has no timeout field.
const TIMEOUT_MS: i32 = 30_000;

/// Responds when the registration is removed.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: UnregisterBrokerRequest = codec::decode(ctx, body)?;
    let asked = ControllerRequest::UnregisterBroker { id: request.broker_id.0.into() };
    let outcome = match ask_controller(shard, ctx, asked, TIMEOUT_MS).await {
        Ok(ControllerResponse::UnregisterBroker(result)) => result,
        Ok(_) => Err(wrong_answer()),
        Err(error) => Err(error),
    };
    codec::encode(ctx, &answer(outcome))
}

fn answer(outcome: Result<(), ApiError>) -> UnregisterBrokerResponse {
    let (code, message) = outcome.map_or_else(|error| (error.code, error.message), |()| (ErrorCode::None, None));
    UnregisterBrokerResponse::default().with_error_code(code.code()).with_error_message(text(message))
}
