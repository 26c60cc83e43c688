//! DeleteGroups (key 42, v0-3): deletes groups without members, and their offsets.
//!
//! - v2: flexible
//! - v3: a message, which only a standby has
//!
//! A group with members returns NON_EMPTY_GROUP, a missing one GROUP_ID_NOT_FOUND. The response is sent when the deletion is durable. As in
//! Kafka, a duplicate group has one result.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext, Response};
use coreline_dataplane::shard::Shard;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::delete_groups::{self, Deletion};
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::standby::REFUSAL;
use futures_util::StreamExt;
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse, GroupId};

use super::admin::announce;
use super::codec;

/// Groups that are deleted concurrently: those in the same partition of the offsets topic share appends.
const BESIDE_EACH_OTHER: usize = 256;

/// Deletes groups.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DeleteGroupsRequest = codec::decode(ctx, body)?;
    let gate = &shard.gate(ctx);
    let delete = |group_id: GroupId| async move {
        let error = match gate.refusal(ResourceType::Group, &group_id).or_else(|| super::standby_gate::refusal(shard, ctx)) {
            Some(error) => error,
            None => {
                announce(ctx, "delete-group", &group_id, String::new).await;
                super::share_offsets::delete_group(shard, &group_id).await
            }
        };
        DeletableGroupResult::default().with_group_id(group_id).with_error_code(error.code())
    };
    let results: Vec<DeletableGroupResult> =
        futures_util::stream::iter(once_each(request.groups_names)).map(delete).buffered(BESIDE_EACH_OTHER).collect().await;
    if ctx.api_version >= delete_groups::VERSION {
        let message = |r: &DeletableGroupResult| (r.error_code == ErrorCode::PolicyViolation.code()).then(|| REFUSAL.to_owned());
        let results =
            results.iter().map(|r| Deletion { group_id: r.group_id.to_string(), error_code: r.error_code, error_message: message(r) });
        let response = delete_groups::DeleteGroupsResponse { throttle_time_ms: 0, results: results.collect() };
        return Ok(Response::Frame(Bytes::from(response.encoded(ctx.api_version)).into()));
    }
    codec::encode(ctx, &DeleteGroupsResponse::default().with_results(results))
}

fn once_each(mut names: Vec<GroupId>) -> Vec<GroupId> {
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    names
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::StrBytes;

    use super::*;

    #[test]
    fn a_group_is_asked_for_once_in_the_place_of_its_first_name() {
        let names = |names: &[&'static str]| names.iter().map(|name| GroupId(StrBytes::from_static_str(name))).collect::<Vec<_>>();
        assert_eq!(once_each(names(&["b", "a", "b", "c", "a"])), names(&["b", "a", "c"]));
    }
}
