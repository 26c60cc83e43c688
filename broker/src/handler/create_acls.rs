//! CreateAcls (key 30, v1-3): adds access rules; `controller/src/security_acls.rs` decides on each one separately.
//!
//! - v2: flexible
//! - v3: the resource type User (KIP-373)
//!
//! While authorization is off, the answer is that of Kafka without an authorizer, except on the operator socket.
//!
//! Diverges: a denial that would deny nothing is refused. That is decided here, because the controller's node may have no listeners.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_metadata::protocol_text;
use coreline_wire::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};

use super::admin::{TIMEOUT_MS, ask_controller, only_valid, text, wrong_answer};
use super::codec;
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Responds when the rules are in force on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: CreateAclsRequest = codec::decode(ctx, body)?;
    if let Some(error) = no_authorizer(shard, ctx) {
        return codec::encode(ctx, &failed(&request, &error));
    }
    let unknown = || ApiError::new(ErrorCode::InvalidRequest, "An ACL needs a known type, pattern type, operation and permission.");
    let (image, policy) = (shard.image(), Arc::clone(&shard.authorizer.borrow().policy));
    let effective = |acl: Acl| match policy.futility(&acl, &image) {
        Some(why) => Err(ApiError::new(ErrorCode::InvalidRequest, format!("This denial would have no effect: {why}"))),
        None => Ok(acl),
    };
    let acls = request.creations.iter().map(|creation| acl(creation).ok_or_else(unknown).and_then(effective)).collect();
    let ask =
        async |acls| match ask_controller(shard, ctx, ControllerRequest::Security(SecurityRequest::CreateAcls(acls)), TIMEOUT_MS).await? {
            ControllerResponse::Security(SecurityResponse::CreateAcls(results)) => Ok(results),
            _ => Err(wrong_answer()),
        };
    let results = only_valid(acls, ask).await.into_iter().map(|outcome| result(outcome.err()));
    codec::encode(ctx, &CreateAclsResponse::default().with_results(results.collect()))
}

/// The error of the requests for ACLs while authorization is off.
pub(super) fn no_authorizer(shard: &Shard, ctx: &RequestContext) -> Option<ApiError> {
    let is_off = shard.gate(ctx).is_off() && !ctx.principal().is_operator();
    is_off.then(|| ApiError::new(ErrorCode::SecurityDisabled, protocol_text::no_authorizer()))
}

/// The same error for each rule.
pub(super) fn failed(request: &CreateAclsRequest, error: &ApiError) -> CreateAclsResponse {
    CreateAclsResponse::default().with_results(vec![result(Some(error.clone())); request.creations.len()])
}

fn acl(creation: &AclCreation) -> Option<Acl> {
    Some(Acl {
        resource: ResourceType::from_code(creation.resource_type)?,
        pattern: PatternType::from_code(creation.resource_pattern_type)?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation)?,
        permission: Permission::from_code(creation.permission_type)?,
    })
}

fn result(error: Option<ApiError>) -> AclCreationResult {
    let result = AclCreationResult::default();
    error.into_iter().fold(result, |result, error| result.with_error_code(error.code.code()).with_error_message(text(error.message)))
}
