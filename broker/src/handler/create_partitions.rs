//! CreatePartitions (key 37, v0-3): adds partitions to topics; one result per topic.
//!
//! - v2: flexible
//! - v3: THROTTLING_QUOTA_EXCEEDED (KIP-599)

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_wire::acl::ResourceType;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use super::admin::{ask_controller, check, code_and_message, only_valid, within_mutation_quota, wrong_answer};
use super::codec;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse, NewPartitions};

/// First version in which an exceeded mutation quota is an error (KIP-599).
const STRICT_VERSION_MIN: i16 = 3;

/// Responds when the partitions exist on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: CreatePartitionsRequest = codec::decode(ctx, body)?;
    let image = shard.image();
    let grown = |topic: &NewPartitions| {
        let now = image.topic_by_name(&topic.name).map(|now| now.partitions.len());
        now.and_then(|now| usize::try_from(topic.count).ok()?.checked_sub(now)).unwrap_or(0)
    };
    let gate = shard.gate(ctx);
    let topics =
        new_partitions(&request).map(|topic| check(&gate, ResourceType::Topic, &topic.name).map(|()| (grown(&topic), topic))).collect();
    let (validate_only, timeout_ms) = (request.validate_only, request.timeout_ms);
    let ask =
        async |topics| match ask_controller(shard, ctx, ControllerRequest::CreatePartitions { topics, validate_only }, timeout_ms).await? {
            ControllerResponse::CreatePartitions(results) => Ok(results),
            _ => Err(wrong_answer()),
        };
    let strict = ctx.api_version >= STRICT_VERSION_MIN;
    let results = only_valid(topics, async |topics| within_mutation_quota(shard, ctx, strict, topics, ask).await).await;
    codec::encode(ctx, &answer(&request, results))
}

fn new_partitions(request: &CreatePartitionsRequest) -> impl Iterator<Item = NewPartitions> {
    request.topics.iter().map(|topic| NewPartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: topic
            .assignments
            .as_ref()
            .map(|all| all.iter().map(|assignment| assignment.broker_ids.iter().map(|id| id.0.into()).collect()).collect()),
    })
}

/// One result per name, in the order of the request; duplicate names have one result.
fn answer(request: &CreatePartitionsRequest, results: Vec<Result<(), ApiError>>) -> CreatePartitionsResponse {
    let mut seen = BTreeSet::new();
    let results = request.topics.iter().zip(results).filter(|(topic, _)| seen.insert(topic.name.to_string())).map(|(topic, result)| {
        let (code, message) = code_and_message(result);
        CreatePartitionsTopicResult::default().with_name(topic.name.clone()).with_error_code(code).with_error_message(message)
    });
    CreatePartitionsResponse::default().with_results(results.collect())
}

#[cfg(test)]
mod tests {
    use coreline_wire::error_code::ErrorCode;
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;

    use super::*;
    use crate::controller::testing::World;

    #[test]
    fn every_topic_has_its_result() {
        let mut world = World::with_topics(&["a", "b"]);
        let topic = |name: &str, count: i32| {
            CreatePartitionsTopic::default().with_name(TopicName(name.to_owned().into())).with_count(count).with_assignments(None)
        };
        let topics = vec![topic("a", 5), topic("nope", 5), topic("b", 2), topic("x", 1), topic("x", 2)];
        let request = CreatePartitionsRequest::default().with_topics(topics);
        let topics = new_partitions(&request).collect();
        let ask = ControllerRequest::CreatePartitions { topics, validate_only: request.validate_only };
        let ControllerResponse::CreatePartitions(results) = world.submit(&ask) else { panic!("another answer") };
        let response = answer(&request, results);
        let answered: Vec<_> = response.results.iter().map(|result| (result.name.to_string(), result.error_code)).collect();
        let want = [("a", 0), ("nope", 3), ("b", 37), ("x", 42)].map(|(name, code)| (name.to_owned(), code));
        assert_eq!(answered, want);
        assert_eq!(world.image.topic_by_name("a").map(|topic| topic.partitions.len()), Some(5));
        let failed = async |_| Err(ApiError { code: ErrorCode::NotController, message: None });
        let all = answer(&request, futures_lite::future::block_on(only_valid(new_partitions(&request).map(Ok).collect(), failed)));
        assert!(all.results.len() == 4 && all.results.iter().all(|result| result.error_code == 41));
    }

    #[test]
    fn the_topic_of_committed_offsets_does_not_grow() {
        let mut world = World::with_topics(&["__consumer_offsets"]);
        let topics = vec![NewPartitions { name: "__consumer_offsets".into(), count: 5, assignments: None }];
        let ControllerResponse::CreatePartitions(results) =
            world.submit(&ControllerRequest::CreatePartitions { topics, validate_only: false })
        else {
            panic!("another answer")
        };
        assert_eq!(results[0].as_ref().map_err(|error| error.code), Err(ErrorCode::InvalidPartitions));
        assert_eq!(world.image.topic_by_name("__consumer_offsets").map(|topic| topic.partitions.len()), Some(2));
    }
}
