//! StreamsGroupHeartbeat (key 88, v0-1): joins, maintains and leaves a streams group (KIP-1071), and creates its internal topics.
//!
//! - v1: the status for missing client tags. A description of the topology (KIP-1331) is never asked for.
//!
//! The response is sent when changes are durable. While `streams.version` is 0, the request fails with UNSUPPORTED_VERSION.

use std::rc::Rc;

use bytes::Bytes;
use coreline_coordinator::messages::{StreamsAnswer, StreamsHeartbeat};
use coreline_dataplane::request::{HandlerResult, RequestContext, Response};
use coreline_dataplane::shard::Shard;
use coreline_metadata::feature;
use coreline_wire::acl::ResourceType;
use coreline_wire::message::flexible::Flexible;
use coreline_wire::message::streams_group_heartbeat::{InternalTopic, Status, StreamsGroupHeartbeatRequest, Topology};
use coreline_wire::{ApiKey, ErrorCode};

use super::admin::{check, check_group};
use super::codec;
use crate::controller::NewTopic;

/// Processes a heartbeat.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request = codec::decode_own(ctx, &body, StreamsGroupHeartbeatRequest::decode)?;
    let gate = shard.gate(ctx);
    let mut answer = if let Err(error) = check_group(shard, &gate, feature::STREAMS, &request.group_id) {
        StreamsAnswer::error(error)
    } else if !request.topology.iter().flat_map(Topology::topics).all(|topic| gate.topic(topic)) {
        StreamsAnswer::error(ErrorCode::TopicAuthorizationFailed)
    } else {
        let (client_id, client_host) = (ctx.client_id.as_deref().unwrap_or_default().to_owned(), format!("/{}", ctx.peer.ip()));
        shard.groups.streams_heartbeat(StreamsHeartbeat { request, client_id, client_host }).await
    };
    let StreamsAnswer { response, missing_topics, .. } = &mut answer;
    ctx.connection.meter.refused(ApiKey::StreamsGroupHeartbeat, response.error, None);
    let statuses = response.status.get_or_insert_default();
    statuses.retain(|status| status.code != Status::MISSING_CLIENT_TAGS || ctx.api_version >= 1);
    if let Some(status) = statuses.iter_mut().find(|status| status.code == Status::MISSING_INTERNAL_TOPICS) {
        // Not for long, because the member's session runs meanwhile. Its next heartbeat tries again.
        let failure = create(shard, ctx, missing_topics, (response.heartbeat_interval_ms / 2).max(1)).await;
        status.detail = format!("{} {}", status.detail, failure.as_deref().unwrap_or("They are being created."));
    }
    Ok(Response::Frame(Bytes::from(answer.encoded(ctx.api_version)).into()))
}

/// Creates topics with the rights and the quota of the client. Returns the first failure.
async fn create(shard: &Shard, ctx: &RequestContext, topics: &[InternalTopic], timeout_ms: i32) -> Option<String> {
    let gate = shard.gate(ctx).as_for(ApiKey::CreateTopics);
    let allowed =
        topics.iter().map(|topic| check(&gate, ResourceType::Topic, &topic.name).map(|()| (topic.partitions as usize, new_topic(topic))));
    let results = super::create_topics::create(shard, ctx, allowed.collect(), false, timeout_ms, true).await;
    topics.iter().zip(results).find_map(|(topic, result)| {
        let error = result.err().filter(|error| !matches!(error.code, ErrorCode::TopicAlreadyExists | ErrorCode::RequestTimedOut))?;
        Some(format!("Cannot create {}: {}", topic.name, error.message.as_deref().unwrap_or(error.code.name())))
    })
}

fn new_topic(topic: &InternalTopic) -> NewTopic {
    NewTopic {
        name: topic.name.clone(),
        partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: topic.configs.iter().map(|config| (config.key.clone(), Some(config.value.clone()))).collect(),
        ..NewTopic::default()
    }
}
