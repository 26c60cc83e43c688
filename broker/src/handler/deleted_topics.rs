//! DeletedTopics (Coreline's own, v0): lists the deleted topics that are kept, brings one back, or removes some for good.
//! `controller/src/deletion.rs` decides.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_controller::deletion::DeletionRequest;
use coreline_controller::on_behalf::deletion_refusal;
use coreline_dataplane::error::HandlerError;
use coreline_dataplane::request::{HandlerResult, RequestContext};
use coreline_dataplane::runtime::clock;
use coreline_dataplane::runtime::yield_budget::Pace;
use coreline_dataplane::shard::Shard;
use coreline_dataplane::shard::topic::deletion;
use coreline_dataplane::shard::transaction::relay::{self, Call, Reply};
use coreline_dataplane::time;
use coreline_text::figures::count;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::deleted_topics::{KeptTopic, Request, Response};
use coreline_wire::message::import::{self, Refusal};

use super::admin::{submit, wrong_answer};
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};

/// Longest request: enough for the ids of all topics that can be kept.
const REQUEST_BYTES_MAX: usize = 256 << 10;
/// A consumer that has just ended may still have a fetch that waits. So the nodes are asked so many times, with this pause.
const LOOKS: (usize, Duration) = (8, Duration::from_millis(250));
/// Most groups that a refusal names.
const GROUPS_NAMED_MAX: usize = 20;

/// Responds when the change is made on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    if body.len() > REQUEST_BYTES_MAX {
        return Err(HandlerError::close(format!("a DeletedTopics request of {} bytes exceeds {REQUEST_BYTES_MAX}", body.len())));
    }
    let request = import::decode(&body).map_err(|error| HandlerError::close(format!("DeletedTopics: {error}")))?;
    if let Some(refusal) = super::new_name::refusal(shard, ctx, &request) {
        return super::import_control::respond(&Response::Err(refusal));
    }
    let undelete = |id, name, replaces| DeletionRequest::Undelete { id, name, replaces, now_ms: time::now_ms() };
    let outcome = match request {
        Request::List => Ok(list(shard, ctx).await),
        Request::Undelete { id, name, replaces } | Request::UndeleteDespiteAcls { id, name, replaces } => {
            change(shard, ctx, undelete(id, name, replaces), true).await
        }
        Request::UndeleteBesideConsumers(id, name, replaces) => change(shard, ctx, undelete(id, name, replaces), false).await,
        Request::Purge(ids) => change(shard, ctx, DeletionRequest::Purge(ids), false).await,
    };
    let response: Response = outcome.map_err(|error| Refusal::new(error.code, error.message.unwrap_or_default()));
    super::import_control::respond(&response)
}

async fn list(shard: &Shard, ctx: &RequestContext) -> Vec<KeptTopic> {
    let (gate, image, mut pace) = (shard.gate(ctx), shard.image(), Pace::new());
    let mut notes = Vec::from_iter(image.deletions());
    notes.sort_unstable_by_key(|(name, note)| (note.position, *name));
    let mut topics = Vec::new();
    for (name, note) in notes {
        pace.step().await;
        let Some(topic) = image.kept(name, note).filter(|_| gate.sees(ResourceType::Topic, name)) else { continue };
        topics.push(KeptTopic {
            name: name.to_string(),
            hidden_name: topic.name.to_string(),
            id: topic.id,
            partitions: topic.partitions.len() as i32,
            deleted_at_ms: note.deleted_at_ms,
            left_ms: i64::try_from(deletion::time_left(shard, &image, (name, note)).as_millis()).unwrap_or(i64::MAX),
        });
    }
    topics
}

async fn change(
    shard: &Rc<Shard>,
    ctx: &RequestContext,
    request: DeletionRequest,
    minds_consumers: bool,
) -> Result<Vec<KeptTopic>, ApiError> {
    let image = shard.image();
    deletion_refusal(&shard.gate(ctx), &image, &request).map_or(Ok(()), Err)?;
    let deletes = match &request {
        DeletionRequest::Undelete { name, replaces, .. } => *replaces && image.topic_id(name).is_some(),
        _ => true,
    };
    if deletes && !shard.config.effective(&image).delete_topic_enable {
        return Err(ApiError::new(ErrorCode::TopicDeletionDisabled, "delete.topic.enable is false."));
    }
    if let DeletionRequest::Undelete { id, name, replaces, .. } = &request
        && let Some(topic) = image.deleted_topic(*id)
        && minds_consumers
        && (*replaces || image.topic_id(name).is_none())
        && image.had_other_holder(name, topic)
    {
        check_consumers(shard, ctx, name).await.map_err(|why| ApiError::new(ErrorCode::GroupSubscribedToTopic, why))?;
    }
    match submit(shard, ctx, ControllerRequest::Deletion(request)).await? {
        ControllerResponse::Deletion(outcome) => outcome.map(|()| Vec::new()),
        _ => Err(wrong_answer()),
    }
}

/// Consumers keep their positions by name. They would take those of the other topic into the one that returns, and commit them.
async fn check_consumers(shard: &Rc<Shard>, ctx: &RequestContext, name: &str) -> Result<(), String> {
    let harm = format!("Consumers that have read another topic named '{name}' would skip or repeat records of this one.");
    if !shard.image().has_inert_deletions() {
        return Err(format!("{harm} Until all nodes are upgraded, the cluster cannot tell which there are, and producers may end."));
    }
    let mut running = Vec::new();
    for look in 0..LOOKS.0 {
        clock::sleep(LOOKS.1 * u32::from(look > 0)).await;
        running = consumers(shard, ctx, name).await;
        if running.is_empty() {
            return Ok(());
        }
    }
    Err(format!("{harm} Stop them first: {}.", running.join("; ")))
}

/// A phrase for the groups, and one for each node with connections that read or without an answer.
async fn consumers(shard: &Rc<Shard>, ctx: &RequestContext, name: &str) -> Vec<String> {
    let image = shard.image();
    let ask = async |node| (node, relay::call(shard, node, Call::Readers(name.to_owned(), image.topic_id(name))).await);
    let (mut groups, mut phrases) = (Vec::new(), Vec::new());
    for (node, reply) in futures_util::future::join_all(image.live_brokers().map(|node| ask(node.id))).await {
        let Some(Reply::Readers(Some(some), connections)) = reply else {
            phrases.push(format!("node {node} cannot tell which it has"));
            continue;
        };
        groups.extend(some);
        phrases.extend((connections > 0).then(|| format!("node {node} has {} reading it", count(connections, "connection"))));
    }
    groups.sort_unstable();
    let (gate, all) = (shard.gate(ctx), groups.len());
    let visible = groups.into_iter().filter(|group| gate.sees(ResourceType::Group, group)).take(GROUPS_NAMED_MAX);
    let mut named = Vec::from_iter(visible.map(|group| format!("group '{group}' has members")));
    let others = all - named.len();
    named.extend((others > 0).then(|| format!("there are members in {}", count(others, "further group"))));
    [named, phrases].concat()
}
