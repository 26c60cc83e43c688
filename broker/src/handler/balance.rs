//! Answers the tagged field of DescribeCluster that asks for the status of the controller's balancer.
//!
//! It needs Describe on the cluster. Moves of topics that the client may not describe are listed without their topic.

use coreline_dataplane::runtime::ShardId;
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::{Shard, ShardReply, ShardRequest};
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;

use super::describe_cluster::{Field, check_describes};

pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>) -> Field {
    check_describes(gate)?;
    let Ok(ShardReply::Balance(Some(mut status))) = shard.mesh.call(ShardId::METADATA, ShardRequest::Balance).await else {
        return Err((ErrorCode::RequestTimedOut, "the controller does not answer".into()));
    };
    status.keep_topics(|topic| gate.sees(ResourceType::Topic, topic));
    Ok(serde_json::to_vec(&status).expect("it has only texts and numbers").into())
}
