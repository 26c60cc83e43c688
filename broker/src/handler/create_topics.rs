//! CreateTopics (key 19, v2-7): creates topics; `controller/src/topic.rs` decides on each one separately.
//!
//! - v4: -1 means the broker's default number of partitions and replicas (KIP-464)
//! - v5: flexible; the response has the number of partitions and replicas and all settings (KIP-525)
//! - v6: THROTTLING_QUOTA_EXCEEDED (KIP-599)
//! - v7: the response has the topic id
//!
//! When the response is sent, the topic has leaders and is usable on every connection of this node. `cluster/rpc/forward.rs` takes the
//! request to the active controller, and waits for that.

use std::rc::Rc;

use bytes::Bytes;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::shard::Shard;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::{Config, ConfigMap, Overrides, describe};
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};

use super::admin::{ask_controller, check, only_valid, text, uuid, within_mutation_quota, wrong_answer};
use super::codec;
use super::codec::ArrayAnswer;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse, CreatedTopic, NewTopic};

/// First version in which an exceeded mutation quota is an error (KIP-599).
const STRICT_VERSION_MIN: i16 = 6;
/// First version whose response has the settings of the topic (KIP-525).
const CONFIGS_VERSION_MIN: i16 = 5;
/// Cost of describing a setting, in lookup steps.
const STEPS_OF_A_SETTING: usize = 2;

type Outcome = Result<CreatedTopic, ApiError>;

/// Responds when the topics exist on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: CreateTopicsRequest = codec::decode(ctx, body)?;
    let image = shard.image();
    let gate = shard.gate(ctx);
    let element = |topic: &CreatableTopic| {
        check(&gate, ResourceType::Topic, &topic.name).map(|()| (partitions(&shard.config, &image, topic), new_topic(topic)))
    };
    let topics = request.topics.iter().map(element).collect();
    let outcomes = create(shard, ctx, topics, request.validate_only, request.timeout_ms, ctx.api_version >= STRICT_VERSION_MIN).await;
    let settings = gate.as_for(ApiKey::DescribeConfigs).quiet();
    let image = shard.image();
    let results = results(&request, outcomes);
    let mut answer = ArrayAnswer::begin(ctx, results.len());
    for (name, result) in results {
        let result = match result {
            Ok(created) if !settings.topic(&name) => without_settings(name, &created, ctx.api_version),
            result => respond(&shard.config, &image, name, result, ctx.api_version),
        };
        let steps = STEPS_OF_A_SETTING * (1 + result.configs.as_ref().map_or(0, Vec::len));
        answer.push(result, steps).await?;
    }
    Ok(answer.end())
}

/// Creates the topics that have no error yet, each with its number of partitions for the client's quota.
pub(super) async fn create(
    shard: &Shard,
    ctx: &RequestContext,
    topics: Vec<Result<(usize, NewTopic), ApiError>>,
    validate_only: bool,
    timeout_ms: i32,
    strict: bool,
) -> Vec<Outcome> {
    let ask = async |topics| match ask_controller(shard, ctx, ControllerRequest::CreateTopics { topics, validate_only }, timeout_ms).await?
    {
        ControllerResponse::CreateTopics(results) => Ok(results),
        _ => Err(wrong_answer()),
    };
    only_valid(topics, async |topics| within_mutation_quota(shard, ctx, strict, topics, ask).await).await
}

/// Partitions that a request for this topic would create.
fn partitions(config: &Config, image: &MetadataImage, topic: &CreatableTopic) -> usize {
    let wanted = match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => config.num_partitions,
        (0, count) => count,
        (placed, _) => i32::try_from(placed).unwrap_or(i32::MAX),
    };
    if image.topic_id(&topic.name).is_some() { 0 } else { usize::try_from(wanted).unwrap_or(0) }
}

fn new_topic(topic: &CreatableTopic) -> NewTopic {
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| (assignment.partition_index, assignment.broker_ids.iter().map(|id| id.0.into()).collect()))
            .collect(),
        configs: topic.configs.iter().map(|config| (config.name.to_string(), config.value.as_ref().map(ToString::to_string))).collect(),
    }
}

/// One result per name, in the order of the request; duplicate names have one result.
fn results(request: &CreateTopicsRequest, outcomes: Vec<Outcome>) -> Vec<(TopicName, Outcome)> {
    let mut seen = std::collections::BTreeSet::new();
    request.topics.iter().map(|topic| topic.name.clone()).zip(outcomes).filter(|(name, _)| seen.insert(name.clone())).collect()
}

fn respond(config: &Config, image: &MetadataImage, name: TopicName, result: Outcome, version: i16) -> CreatableTopicResult {
    match result {
        Ok(created) => {
            let configs = if version >= CONFIGS_VERSION_MIN { settings(config, image, &name, &created) } else { Vec::new() };
            success(name, &created, configs)
        }
        Err(error) => failure(name, error),
    }
}

fn settings(config: &Config, image: &MetadataImage, name: &TopicName, created: &CreatedTopic) -> Vec<CreatableTopicConfigs> {
    // Use the topic's settings as decided: the image may not have them (validate_only), or have newer ones.
    let own: ConfigMap = created.configs.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect();
    let replicas_in_cluster = usize::try_from(created.replication_factor).ok().filter(|_| image.is_cluster());
    let describe =
        |others: &Overrides<'_>| describe::topic(config, name, &Overrides { topic: Some(&own), replicas_in_cluster, ..*others }, None);
    let configs = coreline_metadata::config::effective::with_topic_overrides(config, image, "", describe).into_iter().map(|described| {
        CreatableTopicConfigs::default()
            .with_name(described.key.name.into())
            .with_value(text(described.value))
            .with_read_only(described.read_only)
            .with_config_source(described.source.code())
            .with_is_sensitive(described.sensitive)
    });
    configs.collect()
}

fn success(name: TopicName, created: &CreatedTopic, configs: Vec<CreatableTopicConfigs>) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_topic_id(uuid(created.id))
        .with_error_message(None)
        .with_num_partitions(created.partitions)
        .with_replication_factor(created.replication_factor)
        .with_configs(Some(configs))
}

/// The success of a client that may not read the topic's settings.
fn without_settings(name: TopicName, created: &CreatedTopic, version: i16) -> CreatableTopicResult {
    let code = if version >= CONFIGS_VERSION_MIN { ErrorCode::TopicAuthorizationFailed } else { ErrorCode::None };
    success(name, created, Vec::new()).with_num_partitions(-1).with_replication_factor(-1).with_topic_config_error_code(code.code())
}

fn failure(name: TopicName, error: ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_name(name)
        .with_error_code(error.code.code())
        .with_error_message(text(error.message))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_configs(Some(Vec::new()))
}

#[cfg(test)]
mod tests {
    use coreline_wire::error_code::ErrorCode;
    use kafka_protocol::messages::CreateTopicsResponse;
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::controller::testing::World;

    fn answer(
        config: &Config,
        image: &MetadataImage,
        request: &CreateTopicsRequest,
        outcome: Result<Vec<Result<CreatedTopic, ApiError>>, ApiError>,
    ) -> CreateTopicsResponse {
        let all = request.topics.iter().map(Ok).collect();
        let outcomes = futures_lite::future::block_on(only_valid(all, async move |_| outcome));
        let topics = results(request, outcomes).into_iter().map(|(name, result)| respond(config, image, name, result, 7));
        CreateTopicsResponse::default().with_topics(topics.collect())
    }

    fn named(name: &str) -> CreatableTopic {
        CreatableTopic::default().with_name(TopicName(name.to_owned().into())).with_num_partitions(3).with_replication_factor(1)
    }

    fn run(topics: Vec<CreatableTopic>) -> CreateTopicsResponse {
        let mut world = World::new();
        let request = CreateTopicsRequest::default().with_topics(topics);
        let ask = ControllerRequest::CreateTopics { topics: request.topics.iter().map(new_topic).collect(), validate_only: false };
        let ControllerResponse::CreateTopics(results) = world.submit(&ask) else { panic!("another answer") };
        answer(&Config::default(), &world.image, &request, Ok(results))
    }

    #[test]
    fn a_created_topic_is_answered_with_its_id_numbers_and_configuration() {
        use kafka_protocol::messages::create_topics_request::CreatableTopicConfig;
        let config = CreatableTopicConfig::default().with_name("retention.ms".into()).with_value(Some("77".into()));
        let response = run(vec![named("t").with_configs(vec![config])]);
        let topic = &response.topics[0];
        assert_eq!((topic.error_code, topic.num_partitions, topic.replication_factor), (0, 3, 1));
        assert!(!topic.topic_id.is_nil() && topic.error_message.is_none());
        let configs = topic.configs.as_ref().expect("present");
        let find = |name: &str| configs.iter().find(|config| config.name.as_str() == name).expect("described");
        assert_eq!((find("retention.ms").value.as_deref(), find("retention.ms").config_source), (Some("77"), 1));
        assert_eq!((find("cleanup.policy").value.as_deref(), find("cleanup.policy").config_source), (Some("delete"), 5));
        for version in 2..=7 {
            assert!(response.compute_size(version).is_ok());
        }
    }

    #[test]
    fn a_name_given_twice_is_answered_once_with_an_error() {
        let response = run(vec![named("two"), named("one"), named("two")]);
        let answered: Vec<_> =
            response.topics.iter().map(|topic| (topic.name.to_string(), topic.error_code, topic.num_partitions)).collect();
        assert_eq!(answered, [("two".to_owned(), 42, -1), ("one".to_owned(), 0, 3)]);
    }

    #[test]
    fn an_error_of_the_controller_is_every_topic_s_error() {
        let request = CreateTopicsRequest::default().with_topics(vec![named("a"), named("b")]);
        let error = ApiError { code: ErrorCode::RequestTimedOut, message: None };
        let response = answer(&Config::default(), &MetadataImage::empty(), &request, Err(error));
        assert!(response.topics.len() == 2 && response.topics.iter().all(|topic| topic.error_code == 7));
    }
}
