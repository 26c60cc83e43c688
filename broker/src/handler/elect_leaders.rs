//! ElectLeaders (key 43, v0-2): elects the preferred replica, or any live one, as leader (KIP-183, KIP-460).
//!
//! - v1: the election type, an error code for the whole response
//! - v2: flexible

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::time;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};

use super::admin::{ask_controller, code_and_message, wrong_answer};
use super::codec;
use crate::controller::api::{ElectionType, Elections};
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Longest wait for the leaders to hand over, which covers their first four attempts.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(5);
/// Time between two looks at the metadata meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Responds when the new leaders are active.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: ElectLeadersRequest = codec::decode(ctx, body)?;
    codec::encode(ctx, &answer(&request, elect(shard, ctx, &request).await, ctx.api_version))
}

async fn elect(shard: &Shard, ctx: &RequestContext, request: &ElectLeadersRequest) -> Result<Vec<Elections>, ApiError> {
    let unknown = || format!("Election type {} is neither preferred nor unclean", request.election_type);
    let kind = ElectionType::from_code(request.election_type).ok_or_else(|| ApiError::new(ErrorCode::InvalidRequest, unknown()))?;
    let topics =
        request.topic_partitions.as_ref().map(|all| all.iter().map(|one| (one.topic.to_string(), one.partitions.clone())).collect());
    let answer = ask_controller(shard, ctx, ControllerRequest::ElectLeaders { kind, topics }, request.timeout_ms).await?;
    let ControllerResponse::ElectLeaders(mut elections) = answer else { return Err(wrong_answer()) };
    if kind == ElectionType::Preferred {
        wait_for_handovers(shard, &mut elections, request.timeout_ms).await;
    }
    Ok(elections)
}

/// Waits until the leaders have handed over. A change that takes too long is reported as failed, but the leader keeps trying.
async fn wait_for_handovers(shard: &Shard, elections: &mut [Elections], timeout_ms: i32) {
    // The client must still be there for the answer.
    let deadline = time::now() + HANDED_OVER_WITHIN.min(Duration::from_millis(timeout_ms.unsigned_abs().into()) / 2);
    let elected = elections.iter_mut().flat_map(|(topic, results)| {
        let topic = topic.as_str();
        results.iter_mut().filter(|(_, result)| result.is_ok()).map(move |(index, result)| (topic, *index, result))
    });
    let mut pace = Pace::new();
    for (topic, index, result) in elected {
        pace.step().await;
        let state = || shard.image().topic_by_name(topic).and_then(|topic| topic.partition(index).cloned());
        while state().is_some_and(|now| now.successor().is_some()) && time::now() < deadline {
            clock::sleep(LOOK_EVERY).await;
        }
        if state().is_some_and(|now| now.replicas.first() != Some(&now.leader)) {
            let why = "The preferred replica does not have all records yet. It leads when it has caught up.";
            *result = Err(ApiError::new(ErrorCode::PreferredLeaderNotAvailable, why));
        }
    }
}

pub(super) fn answer(request: &ElectLeadersRequest, outcome: Result<Vec<Elections>, ApiError>, version: i16) -> ElectLeadersResponse {
    let failed = outcome.as_ref().err().cloned();
    // An error of the whole request is also returned for each partition, because v0 has no other field for it.
    let elections = outcome.unwrap_or_else(|error| {
        let topics = request.topic_partitions.iter().flatten();
        topics.map(|t| (t.topic.to_string(), t.partitions.iter().map(|index| (*index, Err(error.clone()))).collect())).collect()
    });
    let results = elections.into_iter().map(|(name, results)| {
        let partition = |(index, result): (i32, Result<(), ApiError>)| {
            let (code, message) = code_and_message(result);
            PartitionResult::default().with_partition_id(index).with_error_code(code).with_error_message(message)
        };
        ReplicaElectionResult::default()
            .with_topic(TopicName(name.into()))
            .with_partition_result(results.into_iter().map(partition).collect())
    });
    let response = ElectLeadersResponse::default().with_replica_election_results(results.collect());
    match failed {
        Some(error) if version >= 1 => response.with_error_code(error.code.code()),
        _ => response,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::elect_leaders_request::TopicPartitions;

    use super::*;

    #[test]
    fn a_failure_of_the_whole_is_told_for_each_partition() {
        let topics = vec![TopicPartitions::default().with_topic(TopicName("t".into())).with_partitions(vec![0, 1])];
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(topics));
        for version in 0..=2 {
            let failed = Err(ApiError::new(ErrorCode::RequestTimedOut, "late"));
            let response = answer(&request, failed, version);
            assert_eq!(response.error_code, if version == 0 { 0 } else { 7 });
            assert!(response.replica_election_results[0].partition_result.iter().all(|p| p.error_code == 7));
            assert!(codec::encode(&RequestContext::for_test(43, version), &response).is_ok(), "v{version}");
        }
    }
}
