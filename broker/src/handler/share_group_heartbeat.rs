//! ShareGroupHeartbeat (key 76, v1): joins, maintains and leaves a share group (KIP-932).
//!
//! The response is sent when changes are durable, and with them the start offsets of its assignment.
//! While `share.version` is 0, the request fails with UNSUPPORTED_VERSION.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::{ConsumerHeartbeatAnswer, ShareHeartbeat};
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::share::starts;
use coreline_metadata::feature;
use coreline_wire::TopicId;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::admin::{check_group, text, uuid};
use super::codec;

/// Processes a heartbeat.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ShareGroupHeartbeatRequest = codec::decode(ctx, body)?;
    let gate = shard.gate(ctx);
    let answer = if let Err(error) = check_group(shard, &gate, feature::SHARE, &request.group_id) {
        ConsumerHeartbeatAnswer::error(error, None)
    } else if !request.subscribed_topic_names.iter().flatten().all(|topic| gate.topic(topic)) {
        ConsumerHeartbeatAnswer::error(ErrorCode::TopicAuthorizationFailed, None)
    } else {
        beat(shard, to_coordinator(ctx, request)).await
    };
    codec::encode(ctx, &respond(answer))
}

async fn beat(shard: &Shard, request: ShareHeartbeat) -> ConsumerHeartbeatAnswer {
    let (group, is_leaving) = (request.group_id.clone(), request.member_epoch < 0);
    let subscribed = newly_named(shard, &request).await;
    let answer = shard.groups.share_heartbeat(request).await;
    if !answer.error.is_ok() || is_leaving {
        return answer;
    }
    match starts::fix(shard, &group, answer.assignment.clone().unwrap_or_default(), &subscribed).await {
        Ok(()) => answer,
        // The member repeats its request as after a lost response, and gets the assignment then.
        Err(error) => {
            let message = format!("cannot store the group's start offsets in __share_group_state: {error}");
            ConsumerHeartbeatAnswer::error(ErrorCode::CoordinatorLoadInProgress, Some(message))
        }
    }
}

/// The existing topics that a heartbeat adds to its member's subscription.
async fn newly_named(shard: &Shard, request: &ShareHeartbeat) -> Vec<TopicId> {
    let image = shard.image();
    let mut named = Vec::from_iter(request.topics.iter().flatten().filter_map(|name| Some((name, image.topic_id(name)?))));
    // librdkafka repeats its subscription for as long as it has no partition.
    if request.member_epoch > 0 && !named.is_empty() {
        let members = shard.groups.share_describe(request.group_id.clone()).await.members;
        let before = members.iter().find(|member| member.member_id == request.member_id).map(|member| BTreeSet::from_iter(&member.topics));
        named.retain(|(name, _)| before.as_ref().is_none_or(|before| !before.contains(name)));
    }
    named.into_iter().map(|(_, id)| id).collect()
}

fn to_coordinator(ctx: &RequestContext, request: ShareGroupHeartbeatRequest) -> ShareHeartbeat {
    ShareHeartbeat {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        rack_id: request.rack_id.map(|rack| rack.to_string()),
        topics: request.subscribed_topic_names.map(|topics| topics.iter().map(|topic| topic.to_string()).collect()),
        client_id: ctx.client_id.as_deref().unwrap_or_default().to_owned(),
        client_host: format!("/{}", ctx.peer.ip()),
    }
}

fn respond(answer: ConsumerHeartbeatAnswer) -> ShareGroupHeartbeatResponse {
    let topic = |(id, partitions)| TopicPartitions::default().with_topic_id(uuid(id)).with_partitions(Vec::from_iter(partitions));
    ShareGroupHeartbeatResponse::default()
        .with_error_code(answer.error.code())
        .with_error_message(text(answer.message))
        .with_member_id(text(answer.member_id))
        .with_member_epoch(answer.member_epoch)
        .with_heartbeat_interval_ms(answer.heartbeat_interval_ms)
        .with_assignment(answer.assignment.map(|all| Assignment::default().with_topic_partitions(all.into_iter().map(topic).collect())))
}
