//! DeleteTopics (key 20, v1-6): deletes topics; the response is sent when they are deleted on every shard.
//!
//! - v4: flexible
//! - v5: error messages; THROTTLING_QUOTA_EXCEEDED (KIP-599)
//! - v6: topics by id (KIP-516)
//!
//! A deleted topic is kept for `file.delete.delay.ms`; see `deleted_topics.rs`.
//! With `delete.topic.enable=false`, it returns TOPIC_DELETION_DISABLED (73).

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use coreline_controller::deletion::DeletionRequest;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::security::gate::Gate;
use coreline_dataplane::shard::Shard;
use coreline_metadata::MetadataImage;
use coreline_metadata::config::effective;
use coreline_wire::acl::ResourceType;
use coreline_wire::api::ApiKey;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};

use super::admin::{ask_controller, code_and_message, topic_id, uuid, within_mutation_quota, wrong_answer};
use super::codec;
use crate::controller::{ApiError, ControllerRequest, ControllerResponse, DeletedTopic, TopicSelector};

/// First version in which an exceeded mutation quota is an error (KIP-599).
const STRICT_VERSION_MIN: i16 = 5;

/// A selector, or the result for one that is invalid or refused.
type Asked = Result<TopicSelector, DeletedTopic>;

/// Responds when the topics are deleted.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    let request: DeleteTopicsRequest = codec::decode(ctx, body)?;
    let mut asked = asked(&request, ctx.api_version);
    let is_enabled = shard.config.effective(&shard.image()).delete_topic_enable;
    if is_enabled {
        let (gate, image) = (shard.gate(ctx), shard.image());
        asked = asked.into_iter().map(|asked| authorized(&gate, &image, asked?)).collect();
    }
    let topics: Vec<TopicSelector> = asked.iter().filter_map(|asked| asked.as_ref().ok().cloned()).collect();
    let outcome = if !is_enabled {
        Err(ApiError { code: ErrorCode::TopicDeletionDisabled, message: None })
    } else if topics.is_empty() {
        Ok(Vec::new())
    } else {
        delete(shard, ctx, topics, request.timeout_ms).await
    };
    codec::encode(ctx, &answer(asked, outcome, ctx.api_version))
}

/// The selector, or the result for a topic that the client may not delete. Unknown ids are answered here too, exactly like hidden ones.
fn authorized(gate: &Gate<'_>, image: &MetadataImage, selector: TopicSelector) -> Asked {
    let (code, name) = match &selector {
        TopicSelector::Name(name) => match gate.topic_refusal(name, false) {
            Some(_) if image.topic_id(name).is_none() && gate.sees(ResourceType::Topic, name) => {
                (Some(ErrorCode::UnknownTopicOrPartition), None)
            }
            code => (code, None),
        },
        TopicSelector::Id(id) => match image.live_topic(*id).map(|topic| &topic.name) {
            Some(name) => (gate.topic_refusal(name, true), Some(name)),
            None => (gate.is_on().then_some(ErrorCode::UnknownTopicId), None),
        },
    };
    let Some(code) = code else { return Ok(selector) };
    let refused = failed(&selector, ApiError { code, message: None });
    Err(DeletedTopic { name: name.filter(|_| code != ErrorCode::UnknownTopicId).map(|name| name.to_string()).or(refused.name), ..refused })
}

/// Deletes topics within the client's mutation quota.
async fn delete(
    shard: &Rc<Shard>,
    ctx: &RequestContext,
    topics: Vec<TopicSelector>,
    timeout_ms: i32,
) -> Result<Vec<DeletedTopic>, ApiError> {
    let image = shard.image();
    let known = |selector: &TopicSelector| match selector {
        TopicSelector::Name(name) => image.topic_by_name(name),
        TopicSelector::Id(id) => image.live_topic(*id),
    };
    let elements = topics.iter().map(|topic| (known(topic).map_or(0, |topic| topic.partitions.len()), topic.clone())).collect();
    let request = |topics: Vec<TopicSelector>| {
        let has_no_delay = |name: &str| effective::file_delete_delay_ms(&shard.config, &image, name) == 0;
        let at_once = topics.iter().filter_map(known).filter(|topic| has_no_delay(&topic.name)).map(|topic| topic.id).collect();
        ControllerRequest::Deletion(DeletionRequest::Delete { topics, at_once, now_ms: coreline_dataplane::time::now_ms() })
    };
    let ask = async |topics| match ask_controller(shard, ctx, request(topics), timeout_ms).await? {
        ControllerResponse::DeleteTopics(results) => Ok(results.into_iter().map(Ok).collect()),
        _ => Err(wrong_answer()),
    };
    let results = within_mutation_quota(shard, ctx, ctx.api_version >= STRICT_VERSION_MIN, elements, ask).await?;
    let answered = results.into_iter().zip(&topics).map(|(result, selector)| match result {
        Ok(deleted) => deleted,
        Err(error) => DeletedTopic { name: known(selector).map(|topic| topic.name.to_string()), ..failed(selector, error) },
    });
    Ok(answered.collect())
}

/// The requested topics, one by one.
fn asked(request: &DeleteTopicsRequest, version: i16) -> Vec<Asked> {
    if version < 6 {
        return request.topic_names.iter().map(|name| Ok(TopicSelector::Name(name.to_string()))).collect();
    }
    let select = |name: Option<&TopicName>, id: TopicId| {
        let refuse = |message: &str| {
            let result = Err(ApiError::new(ErrorCode::InvalidRequest, message));
            Err(DeletedTopic { name: name.map(|name| name.to_string()), id, result })
        };
        match name {
            Some(name) if id.is_zero() => Ok(TopicSelector::Name(name.to_string())),
            Some(_) => refuse("Give the topic's name or its id, not both."),
            None if id.is_zero() => refuse("Give the topic's name or its id."),
            None => Ok(TopicSelector::Id(id)),
        }
    };
    request.topics.iter().map(|topic| select(topic.name.as_ref(), topic_id(topic.topic_id))).collect()
}

/// One result per selector, in the order of the request; duplicate topics have one result.
fn answer(asked: Vec<Asked>, outcome: Result<Vec<DeletedTopic>, ApiError>, version: i16) -> DeleteTopicsResponse {
    let mut results = outcome.map(Vec::into_iter);
    let mut seen = BTreeSet::new();
    let mut responses = Vec::with_capacity(asked.len());
    for selector in asked {
        let deleted = match (selector, &mut results) {
            (Err(refused), _) => refused,
            (Ok(selector), Ok(results)) => results.next().unwrap_or_else(|| failed(&selector, wrong_answer())),
            (Ok(selector), Err(error)) => failed(&selector, error.clone()),
        };
        if !seen.insert((deleted.name.clone(), deleted.id)) {
            continue;
        }
        let result = deleted.result.map_err(|error| ApiError { code: error.code.for_version(ApiKey::DeleteTopics, version), ..error });
        let (code, message) = code_and_message(result);
        responses.push(
            DeletableTopicResult::default()
                .with_name(deleted.name.map(|name| TopicName(name.into())))
                .with_topic_id(uuid(deleted.id))
                .with_error_code(code)
                .with_error_message(message),
        );
    }
    DeleteTopicsResponse::default().with_responses(responses)
}

fn failed(selector: &TopicSelector, error: ApiError) -> DeletedTopic {
    match selector {
        TopicSelector::Name(name) => DeletedTopic { name: Some(name.clone()), id: TopicId::ZERO, result: Err(error) },
        TopicSelector::Id(id) => DeletedTopic { name: None, id: *id, result: Err(error) },
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::controller::testing::World;

    fn run(world: &mut World, request: &DeleteTopicsRequest, version: i16) -> Vec<(Option<String>, bool, i16, Option<String>)> {
        let asked = asked(request, version);
        let topics: Vec<_> = asked.iter().filter_map(|asked| asked.as_ref().ok().cloned()).collect();
        let ControllerResponse::DeleteTopics(results) = world.submit(&ControllerRequest::DeleteTopics { topics }) else {
            panic!("another answer")
        };
        let response = answer(asked, Ok(results), version);
        assert!(version == 6 || response.compute_size(version).is_ok() || response.responses.iter().any(|r| r.name.is_none()));
        let plain = |result: &DeletableTopicResult| {
            let name = result.name.as_ref().map(|name| name.to_string());
            (name, result.topic_id.is_nil(), result.error_code, result.error_message.as_ref().map(|text| text.to_string()))
        };
        response.responses.iter().map(plain).collect()
    }

    fn name(name: &str) -> TopicName {
        TopicName(name.to_owned().into())
    }

    #[test]
    fn by_name_with_a_duplicate() {
        let mut world = World::with_topics(&["a", "b"]);
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name("a"), name("b"), name("nope"), name("a")]);
        let host = "The topic does not exist.".to_owned();
        let want = [
            (Some("a".to_owned()), true, 42, Some("The request names this topic twice.".to_owned())),
            (Some("b".to_owned()), false, 0, None),
            (Some("nope".to_owned()), true, 3, Some(host)),
        ];
        assert_eq!(run(&mut world, &request, 5), want);
        assert!(world.image.topic_by_name("a").is_some() && world.image.topic_by_name("b").is_none());
    }

    #[test]
    fn by_id_and_the_selectors_that_select_nothing() {
        let mut world = World::with_topics(&["a", "b"]);
        let id = world.image.topic_id("a").expect("exists");
        let state = |name: Option<TopicName>, id: TopicId| DeleteTopicState::default().with_name(name).with_topic_id(uuid(id));
        let request = DeleteTopicsRequest::default().with_topics(vec![
            state(None, id),
            state(None, TopicId([1; 16])),
            state(None, TopicId::ZERO),
            state(Some(name("b")), TopicId([1; 16])),
        ]);
        let want = [
            (Some("a".to_owned()), false, 0, None),
            (None, false, 100, Some("No topic has this id.".to_owned())),
            (None, true, 42, Some("Give the topic's name or its id.".to_owned())),
            (Some("b".to_owned()), false, 42, Some("Give the topic's name or its id, not both.".to_owned())),
        ];
        assert_eq!(run(&mut world, &request, 6), want);
        assert_eq!(world.image.topic_count(), 1);
    }

    #[test]
    fn the_topic_of_committed_offsets_stays() {
        let mut world = World::with_topics(&["__consumer_offsets", "a"]);
        let id = world.image.topic_id("__consumer_offsets").expect("exists");
        for (version, code) in [(1, 42), (2, 42), (3, 73), (5, 73)] {
            let request = DeleteTopicsRequest::default().with_topic_names(vec![name("__consumer_offsets")]);
            let answered = run(&mut world, &request, version);
            assert_eq!(
                (answered[0].2, answered[0].3.as_ref().is_some_and(|why| why.contains("delete the groups"))),
                (code, true),
                "v{version}"
            );
        }
        let by_id = DeleteTopicState::default().with_name(None).with_topic_id(uuid(id));
        let other = DeleteTopicState::default().with_name(Some(name("a")));
        let answered = run(&mut world, &DeleteTopicsRequest::default().with_topics(vec![by_id, other]), 6);
        assert_eq!((answered[0].2, answered[1].2), (73, 0));
        assert!(world.image.topic_by_name("__consumer_offsets").is_some() && world.image.topic_by_name("a").is_none());
    }
}
