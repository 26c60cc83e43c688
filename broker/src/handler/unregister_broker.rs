//! UnregisterBroker (key 64, v0): removes the registration of a stopped broker.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::admin::{TIMEOUT_MS, ask_controller, code_and_message, wrong_answer};
use super::codec;
use crate::controller::{ControllerRequest, ControllerResponse};

/// Responds when the registration is removed.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: UnregisterBrokerRequest = codec::decode(ctx, body)?;
    let asked = ControllerRequest::UnregisterBroker { id: request.broker_id.0.into() };
    let outcome = match ask_controller(shard, ctx, asked, TIMEOUT_MS).await {
        Ok(ControllerResponse::UnregisterBroker(result)) => result,
        Ok(_) => Err(wrong_answer()),
        Err(error) => Err(error),
    };
    let (code, message) = code_and_message(outcome);
    codec::encode(ctx, &UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message))
}
