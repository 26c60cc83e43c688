//! DeleteShareGroupOffsets (key 92, v0): a share group without members forgets whole topics.
//!
//! A topic that the group does not have returns UNKNOWN_TOPIC_OR_PARTITION. The response is sent when the deletion is durable.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_metadata::feature;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as TopicResult;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

use super::admin::{announce, check_group, uuid};
use super::{codec, share_offsets};

/// Deletes offsets.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let response = match delete(shard, ctx, &codec::decode(ctx, body)?).await {
        Ok(topics) => DeleteShareGroupOffsetsResponse::default().with_responses(topics),
        Err(error) => {
            let message = (error == ErrorCode::PolicyViolation).then(|| coreline_wire::message::standby::REFUSAL.into());
            DeleteShareGroupOffsetsResponse::default().with_error_code(error.code()).with_error_message(message)
        }
    };
    codec::encode(ctx, &response)
}

async fn delete(shard: &Rc<Shard>, ctx: &RequestContext, request: &DeleteShareGroupOffsetsRequest) -> Result<Vec<TopicResult>, ErrorCode> {
    let gate = shard.gate(ctx);
    check_group(shard, &gate, feature::SHARE, &request.group_id)?;
    super::standby_gate::refusal(shard, ctx).map_or(Ok(()), Err)?;
    let allowed: BTreeSet<&str> = request.topics.iter().map(|topic| topic.topic_name.as_str()).filter(|name| gate.topic(name)).collect();
    let mut deleted = Default::default();
    if !allowed.is_empty() {
        announce(ctx, "delete-share-offsets", &request.group_id, || format!("{} topics", allowed.len())).await;
        deleted = share_offsets::delete_topics(shard, &request.group_id, &allowed).await?;
    }
    let results = request.topics.iter().map(|topic| {
        let (name, result) = (topic.topic_name.as_str(), TopicResult::default().with_topic_name(topic.topic_name.clone()));
        match deleted.get(name) {
            Some(id) => result.with_topic_id(uuid(*id)),
            None if !allowed.contains(name) => result.with_error_code(ErrorCode::TopicAuthorizationFailed.code()),
            None => {
                let message = shard.image().topic_id(name).map(|_| "The group has no offsets in this topic.".into());
                result.with_error_code(ErrorCode::UnknownTopicOrPartition.code()).with_error_message(message)
            }
        }
    });
    Ok(results.collect())
}
