//! Answers the tagged field of DescribeCluster that asks for entries of this node's log of slow requests.
//!
//! It needs the same rights as the samples of latency. An entry without a topic that the client may describe shows only its times.

use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::node::slow_requests;
use coreline_health::explain::log::{Entry, Question};
use coreline_metadata::deleted::former_name;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;

use super::describe_cluster::{Field, check_describes, encoded};
use super::latency::{QUESTION_BYTES_MAX, check};

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Field {
    check_describes(gate)?;
    let question: Question = serde_json::from_slice(&question[..question.len().min(QUESTION_BYTES_MAX)])
        .map_err(|error| (ErrorCode::InvalidRequest, format!("invalid question about slow requests: {error}")))?;
    check(shard, gate, &question.scope).await?;
    // Not an error of the response, which lists the other nodes: they may know enough.
    let mut log = slow_requests::search(shard, question).await;
    let sees = |topic: &str| gate.sees(ResourceType::Topic, former_name(topic));
    for Entry { topics, slowest, .. } in log.iter_mut().flat_map(|log| &mut log.entries) {
        topics.retain(|topic| sees(&topic.name));
        if !slowest.topic.as_deref().is_some_and(sees) {
            (slowest.topic, slowest.partition) = Default::default();
        }
        if topics.is_empty() {
            (slowest.client, slowest.user, slowest.address) = Default::default();
        }
    }
    Ok(encoded((shard.node_id().get(), log)).await)
}
