//! Heartbeat (key 12, v0-4): keeps a member's session alive and tells it about rebalances.
//!
//! - v3: static members (KIP-345)
//! - v4: flexible

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::Heartbeat;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::codec;

/// Processes a heartbeat.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: HeartbeatRequest = codec::decode(ctx, body)?;
    let heartbeat = Heartbeat {
        group_id: request.group_id.to_string(),
        generation_id: request.generation_id,
        member_id: request.member_id.to_string(),
        instance_id: request.group_instance_id.map(|id| id.to_string()),
    };
    let is_allowed = shard.gate(ctx).group(&heartbeat.group_id);
    let error = if is_allowed { shard.groups.heartbeat(heartbeat).await } else { ErrorCode::GroupAuthorizationFailed };
    codec::encode(ctx, &HeartbeatResponse::default().with_error_code(super::standby_gate::for_member(shard, ctx, error).code()))
}
