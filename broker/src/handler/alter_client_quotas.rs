//! AlterClientQuotas (key 49, v0-1, KIP-546): sets and removes quotas for users, client ids, pairs of both, and addresses.
//!
//! - v1: flexible
//!
//! `controller/src/client_quota.rs` decides; `quota/` enforces the quotas by the time of the response.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use super::admin::{TIMEOUT_MS, ask_controller, code_and_message, text, wrong_answer};
use super::codec;
use crate::controller::api::QuotaAlteration;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Responds when the change is committed and applied on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: AlterClientQuotasRequest = codec::decode(ctx, body)?;
    let entries: Vec<_> = request.entries.iter().map(alteration).collect();
    let ask = ControllerRequest::AlterClientQuotas { entries: entries.clone(), validate_only: request.validate_only };
    let results = match ask_controller(shard, ctx, ask, TIMEOUT_MS).await {
        Ok(ControllerResponse::AlterClientQuotas(results)) => results,
        Ok(_) => entries.into_iter().map(|entry| (entry.entity, Err(wrong_answer()))).collect(),
        Err(error) => entries.into_iter().map(|entry| (entry.entity, Err(error.clone()))).collect(),
    };
    let entries = results.into_iter().map(|(entity, result)| row(entity, result)).collect();
    codec::encode(ctx, &AlterClientQuotasResponse::default().with_entries(entries))
}

/// The same error for each entity.
pub(super) fn failed(request: &AlterClientQuotasRequest, error: &ApiError) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|entry| row(alteration(entry).entity, Err(error.clone())));
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn alteration(entry: &kafka_protocol::messages::alter_client_quotas_request::EntryData) -> QuotaAlteration {
    let part = |part: &kafka_protocol::messages::alter_client_quotas_request::EntityData| {
        (part.entity_type.to_string(), part.entity_name.as_ref().map(|name| name.to_string()))
    };
    QuotaAlteration {
        entity: entry.entity.iter().map(part).collect(),
        ops: entry.ops.iter().map(|op| (op.key.to_string(), (!op.remove).then_some(op.value))).collect(),
    }
}

fn row(entity: Vec<(String, Option<String>)>, result: Result<(), ApiError>) -> EntryData {
    let (code, message) = code_and_message(result);
    let entity = entity.into_iter().map(|(kind, name)| EntityData::default().with_entity_type(kind.into()).with_entity_name(text(name)));
    EntryData::default().with_error_code(code).with_error_message(message).with_entity(entity.collect())
}
