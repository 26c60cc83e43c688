//! Answers the tagged field of DescribeCluster that asks for this node's samples of latency, and for its host check.
//!
//! It needs Describe on the cluster. Requests to topics that the client may not describe count, but show neither topic nor sender.
//! So a question about one topic needs Describe on it, and one about a client alone needs Describe on all topics.

use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::{host_check, latency};
use coreline_health::latency::samples::{Question, Scope};
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;

use super::describe_cluster::{Field, check_describes, encoded, hidden};

pub(super) const QUESTION_BYTES_MAX: usize = 2048;

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Field {
    check_describes(gate)?;
    let question = &question[..question.len().min(QUESTION_BYTES_MAX)];
    let invalid = |error| (ErrorCode::InvalidRequest, format!("invalid window of latency samples: {error}"));
    let Question { window, with_host_check } = serde_json::from_slice(question).map_err(invalid)?;
    let scope: Scope = serde_json::from_slice(question).map_err(invalid)?;
    check(shard, gate, &scope).await?;
    let samples = latency::of_scope(shard, window, scope).await;
    let mut samples = samples.ok_or((ErrorCode::RequestTimedOut, "shard 0 does not respond".to_owned()))?;
    if with_host_check {
        samples.host_check = host_check::findings(shard).await;
    }
    for slow in samples.slowest.iter_mut().chain(samples.scoped.iter_mut().flat_map(|scoped| &mut scoped.earlier)) {
        if slow.topic.as_ref().is_some_and(|topic| !gate.sees(ResourceType::Topic, topic)) {
            (slow.topic, slow.partition, slow.client, slow.user, slow.address) = Default::default();
        }
    }
    Ok(encoded(samples).await)
}

pub(super) async fn check(shard: &Shard, gate: &Gate<'_>, scope: &Scope) -> Result<(), (ErrorCode, String)> {
    let image = shard.image();
    let refused = |why: &str| Err((ErrorCode::TopicAuthorizationFailed, why.to_owned()));
    match &scope.topic {
        Some(topic) if !gate.sees(ResourceType::Topic, topic) => refused("it needs Describe on the topic"),
        Some(topic) if image.topic_id(topic).is_none() => Err((ErrorCode::InvalidRequest, "there is no such topic".to_owned())),
        None if scope.client.is_some() && !hidden(gate, image.topics().map(|topic| &**image.public_name(topic))).await.is_empty() => {
            refused("a client's requests to all topics need Describe on all topics; name a topic too")
        }
        _ => Ok(()),
    }
}
