//! Answers the tagged field of DescribeCluster that asks for this node's rates, and for the history of rates and lags.
//!
//! A topic or a group needs Describe on it, and the sum of all topics Describe on the cluster.

use coreline_dataplane::runtime::ShardId;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_health::activity::Subject;
use coreline_wire::acl::{CLUSTER_NAME, ResourceType};
use coreline_wire::error_code::ErrorCode;

use super::describe_cluster::{Field, encoded};

/// Enough for the longest group id.
const QUESTION_BYTES_MAX: usize = 64 << 10;

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Field {
    let subject: Subject = serde_json::from_slice(&question[..question.len().min(QUESTION_BYTES_MAX)])
        .map_err(|error| (ErrorCode::InvalidRequest, format!("invalid question about rates and lags: {error}")))?;
    let refusal = match &subject {
        Subject::Node if !gate.sees(ResourceType::Cluster, CLUSTER_NAME) => Some((ErrorCode::ClusterAuthorizationFailed, "cluster")),
        Subject::Topic(name) if !gate.sees(ResourceType::Topic, name) => Some((ErrorCode::TopicAuthorizationFailed, "topic")),
        Subject::Group(name) if !gate.sees(ResourceType::Group, name) => Some((ErrorCode::GroupAuthorizationFailed, "group")),
        _ => None,
    };
    if let Some((code, resource)) = refusal {
        return Err((code, format!("it needs Describe on the {resource}")));
    }
    let Ok(ShardReply::Activity(Some(mut activity))) = shard.mesh.call(ShardId::METADATA, ShardRequest::Activity(Box::new(subject))).await
    else {
        return Err((ErrorCode::RequestTimedOut, "a shard does not respond".to_owned()));
    };
    activity.lags.retain(|topic, _| gate.sees(ResourceType::Topic, topic));
    let mut pace = Pace::new();
    for (topic, rates) in std::mem::take(&mut activity.topics) {
        if gate.sees(ResourceType::Topic, &topic) {
            activity.topics.insert(topic, rates);
        }
        pace.step().await;
    }
    for (topic, records) in std::mem::take(&mut activity.acks) {
        if gate.sees(ResourceType::Topic, &topic) {
            activity.acks.insert(topic, records);
        }
        pace.step().await;
    }
    Ok(encoded(*activity).await)
}
