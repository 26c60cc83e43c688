//! DeletedTopics (Coreline's own, v0): lists the deleted topics that are kept, brings one back, or removes some for good.
//! `controller/src/deletion.rs` decides.

use std::rc::Rc;

use bytes::Bytes;
use coreline_controller::deletion::{DeletionRequest, check_feature};
use coreline_controller::on_behalf::deletion_refusal;
use coreline_wire::acl::ResourceType;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::message::deleted_topics::{KeptTopic, Request, Response};
use coreline_wire::message::import::{self, Refusal};

use super::admin::{submit, wrong_answer};
use crate::controller::{ApiError, ControllerRequest, ControllerResponse};
use crate::error::HandlerError;
use crate::metadata::deleted::former_name;
use crate::request::{HandlerResult, RequestContext};
use crate::runtime::yield_budget::Pace;
use crate::shard::{Shard, deleted_topics};
use crate::time;

/// Longest request: enough for the ids of all topics that can be kept.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Responds when the change is made on every shard.
pub async fn handle(shard: &Rc<Shard>, ctx: &RequestContext, body: Bytes) -> HandlerResult {
    if body.len() > REQUEST_BYTES_MAX {
        return Err(HandlerError::close(format!("a DeletedTopics request of {} bytes exceeds {REQUEST_BYTES_MAX}", body.len())));
    }
    let request = import::decode(&body).map_err(|error| HandlerError::close(format!("DeletedTopics: {error}")))?;
    if let Some(refusal) = super::new_name::refusal(shard, ctx, &request) {
        return super::import_control::respond(&Response::Err(refusal));
    }
    let outcome = match request {
        Request::List => Ok(list(shard, ctx).await),
        Request::Undelete { id, name, replaces } | Request::UndeleteDespiteAcls { id, name, replaces } => {
            change(shard, ctx, DeletionRequest::Undelete { id, name, replaces, now_ms: time::now_ms() }).await.map(|()| Vec::new())
        }
        Request::Purge(ids) => change(shard, ctx, DeletionRequest::Purge(ids)).await.map(|()| Vec::new()),
    };
    let response: Response = outcome.map_err(|error| Refusal::new(error.code, error.message.unwrap_or_default()));
    super::import_control::respond(&response)
}

async fn list(shard: &Shard, ctx: &RequestContext) -> Vec<KeptTopic> {
    let (gate, image, mut pace) = (shard.gate(ctx), shard.image(), Pace::new());
    let mut notes = Vec::from_iter(image.deletions());
    notes.sort_by_key(|note| note.position);
    let mut topics = Vec::new();
    for note in notes {
        pace.step().await;
        let name = former_name(note.hidden_name);
        let Some(topic) = image.kept(&note).filter(|_| gate.sees(ResourceType::Topic, name)) else { continue };
        topics.push(KeptTopic {
            name: name.to_owned(),
            hidden_name: topic.name.to_string(),
            id: topic.id,
            partitions: topic.partitions.len() as i32,
            deleted_at_ms: note.deleted_at_ms,
            left_ms: i64::try_from(deleted_topics::time_left(shard, &image, &note).as_millis()).unwrap_or(i64::MAX),
        });
    }
    topics
}

async fn change(shard: &Shard, ctx: &RequestContext, request: DeletionRequest) -> Result<(), ApiError> {
    let image = shard.image();
    deletion_refusal(&shard.gate(ctx), &image, &request).map_or(Ok(()), Err)?;
    match (check_feature(&image), &request) {
        // Nothing is kept, and a controller of an earlier release could not read the request.
        (Err(_), DeletionRequest::Purge(_)) if image.deletion_notes().is_none() => return Ok(()),
        (checked, _) => checked?,
    }
    let deletes = match &request {
        DeletionRequest::Undelete { name, replaces, .. } => *replaces && image.topic_id(name).is_some(),
        _ => true,
    };
    if deletes && !shard.config.effective(&image).delete_topic_enable {
        return Err(ApiError::new(ErrorCode::TopicDeletionDisabled, "delete.topic.enable is false."));
    }
    match submit(shard, ctx, ControllerRequest::Deletion(request)).await? {
        ControllerResponse::Deletion(outcome) => outcome,
        _ => Err(wrong_answer()),
    }
}
