//! DescribeAcls (key 29, v1-3): the access rules that a filter selects, grouped by resource pattern.
//!
//! - v2: flexible
//! - v3: the resource type User (KIP-373)
//!
//! While authorization is off, the answer is that of Kafka without an authorizer, which MirrorMaker and admin tools treat as "nothing to
//! copy", except on the operator socket.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_wire::acl::{Acl, AclFilter};
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{DescribeAclsRequest, DescribeAclsResponse};

use super::admin::text;
use super::codec;
use super::create_acls::no_authorizer;
use crate::controller::ApiError;

/// Responds from this shard's metadata image.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DescribeAclsRequest = codec::decode(ctx, body)?;
    let failed =
        |error: ApiError| DescribeAclsResponse::default().with_error_code(error.code.code()).with_error_message(text(error.message));
    if let Some(error) = no_authorizer(shard, ctx) {
        return codec::encode(ctx, &failed(error));
    }
    let filter = AclFilter {
        resource: request.resource_type_filter,
        pattern: request.pattern_type_filter,
        name: request.resource_name_filter.as_deref().map(str::to_owned),
        principal: request.principal_filter.as_deref().map(str::to_owned),
        host: request.host_filter.as_deref().map(str::to_owned),
        operation: request.operation,
        permission: request.permission_type,
    };
    if !filter.is_known() {
        return codec::encode(ctx, &failed(ApiError::new(ErrorCode::InvalidRequest, "The filter has an unknown code.")));
    }
    let (image, mut pace) = (shard.image(), Pace::new());
    let selected: Vec<&Acl> = image.security.acls.select(&filter).collect();
    let mut resources = Vec::new();
    for acls in selected.chunk_by(|a, b| (a.resource, a.pattern, &a.name) == (b.resource, b.pattern, &b.name)) {
        let resource = DescribeAclsResource::default()
            .with_resource_type(acls[0].resource.code())
            .with_pattern_type(acls[0].pattern.code())
            .with_resource_name(acls[0].name.clone().into());
        resources.push(resource.with_acls(acls.iter().copied().map(description).collect()));
        pace.steps(acls.len()).await;
    }
    codec::encode(ctx, &DescribeAclsResponse::default().with_resources(resources))
}

fn description(acl: &Acl) -> AclDescription {
    AclDescription::default()
        .with_principal(acl.principal.clone().into())
        .with_host(acl.host.clone().into())
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code())
}
