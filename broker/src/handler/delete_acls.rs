//! DeleteAcls (key 31, v1-3): removes the access rules that filters select, and returns them.
//!
//! - v2: flexible
//! - v3: the resource type User (KIP-373)
//!
//! While authorization is off, the answer is that of Kafka without an authorizer, except on the operator socket.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::acl::{Acl, AclFilter};
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::{DeleteAclsRequest, DeleteAclsResponse};

use super::admin::{TIMEOUT_MS, ask_controller, text, wrong_answer};
use super::codec;
use super::create_acls::no_authorizer;
use crate::controller::security::{SecurityRequest, SecurityResponse};
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Responds when the rules are gone on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DeleteAclsRequest = codec::decode(ctx, body)?;
    if let Some(error) = no_authorizer(shard, ctx) {
        return codec::encode(ctx, &failed(&request, &error));
    }
    let asked = ControllerRequest::Security(SecurityRequest::DeleteAcls(request.filters.iter().map(filter).collect()));
    let response = match ask_controller(shard, ctx, asked, TIMEOUT_MS).await {
        Ok(ControllerResponse::Security(SecurityResponse::DeleteAcls(results))) => {
            DeleteAclsResponse::default().with_filter_results(results.into_iter().map(result).collect())
        }
        Ok(_) => failed(&request, &wrong_answer()),
        Err(error) => failed(&request, &error),
    };
    codec::encode(ctx, &response)
}

/// The same error for each filter.
pub(super) fn failed(request: &DeleteAclsRequest, error: &ApiError) -> DeleteAclsResponse {
    DeleteAclsResponse::default().with_filter_results(vec![result(Err(error.clone())); request.filters.len()])
}

fn filter(asked: &DeleteAclsFilter) -> AclFilter {
    AclFilter {
        resource: asked.resource_type_filter,
        pattern: asked.pattern_type_filter,
        name: asked.resource_name_filter.as_deref().map(str::to_owned),
        principal: asked.principal_filter.as_deref().map(str::to_owned),
        host: asked.host_filter.as_deref().map(str::to_owned),
        operation: asked.operation,
        permission: asked.permission_type,
    }
}

fn result(outcome: Result<Vec<Acl>, ApiError>) -> DeleteAclsFilterResult {
    let removed = |acl: Acl| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(acl.resource.code())
            .with_pattern_type(acl.pattern.code())
            .with_resource_name(acl.name.into())
            .with_principal(acl.principal.into())
            .with_host(acl.host.into())
            .with_operation(acl.operation.code())
            .with_permission_type(acl.permission.code())
    };
    match outcome {
        Ok(acls) => DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(acls.into_iter().map(removed).collect()),
        Err(error) => DeleteAclsFilterResult::default().with_error_code(error.code.code()).with_error_message(text(error.message)),
    }
}
