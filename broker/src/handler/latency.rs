//! Answers the tagged field of DescribeCluster that asks for this node's samples of latency, and for its host check.
//!
//! It needs Describe on the cluster. Requests to topics that the client may not describe count, but show neither topic nor sender.

use std::sync::Arc;

use bytes::Bytes;
use coreline_status::latency::samples::Question;
use coreline_wire::acl::{CLUSTER_NAME, ResourceType};
use coreline_wire::error_code::ErrorCode;

use crate::runtime::blocking;
use crate::security::gate::Gate;
use crate::shard::{Shard, host_check, latency};

const QUESTION_BYTES_MAX: usize = 1024;

/// The content of the field, or the error of the response.
pub(super) async fn answer(shard: &Shard, gate: &Gate<'_>, question: &[u8]) -> Result<Bytes, (ErrorCode, String)> {
    if !gate.sees(ResourceType::Cluster, CLUSTER_NAME) {
        return Err((ErrorCode::ClusterAuthorizationFailed, "it needs Describe on the cluster".into()));
    }
    let Question { window, with_host_check } = serde_json::from_slice(&question[..question.len().min(QUESTION_BYTES_MAX)])
        .map_err(|error| (ErrorCode::InvalidRequest, format!("invalid window of latency samples: {error}")))?;
    let mut samples = latency::of_node(shard, window).await.ok_or((ErrorCode::RequestTimedOut, "shard 0 does not respond".to_owned()))?;
    if with_host_check {
        samples.host_check = host_check::findings(shard).await;
    }
    for slow in &mut samples.slowest {
        if slow.topic.as_ref().is_some_and(|topic| !gate.sees(ResourceType::Topic, topic)) {
            (slow.topic, slow.partition, slow.client, slow.user, slow.address) = Default::default();
        }
    }
    let samples = Arc::new(samples);
    Ok(blocking::compute_soon(move || serde_json::to_vec(&*samples).expect("it has only texts and numbers")).await.into())
}
