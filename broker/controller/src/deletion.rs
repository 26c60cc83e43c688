//! Decides about deleted topics that are kept: their deletion, return and removal. `coreline_metadata::deleted` has the records.
//!
//! Whether a topic may be deleted at all is decided in `topic.rs`, and when a kept one goes in `deletion_due.rs`.

use coreline_metadata::deleted::{self, former_name};
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{MetadataDelta, MetadataImage, TopicImage, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::TopicId;
use serde::{Deserialize, Serialize};

use super::decision::Decision;
use super::topic;
use crate::api::{ApiError, ControllerResponse, TopicSelector};

/// A request about deleted topics. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionRequest {
    /// Delete topics, and keep them. The answer is `DeleteTopics`; that of the others is `Deletion`.
    Delete {
        /// By name or by id.
        topics: Vec<TopicSelector>,
        /// Those that are not kept, because their delay is 0.
        at_once: Vec<TopicId>,
        /// The wall clock of the node that asks.
        now_ms: i64,
    },
    /// Bring a deleted topic back.
    Undelete {
        /// The topic.
        id: TopicId,
        /// Its name from now on.
        name: String,
        /// A topic that has this name is deleted, and kept.
        replaces: bool,
        /// The wall clock of the node that asks.
        now_ms: i64,
    },
    /// Remove deleted topics for good. Other ids are skipped.
    Purge(Vec<TopicId>),
    /// Drop these notes with the topics that they keep, unless they were written anew. Only nodes ask for it.
    End(Vec<Ending>),
}

/// Names the note of one deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// See [`deleted::Note`].
    pub hidden_name: String,
    /// Likewise.
    pub position: u64,
}

/// Decides one request.
pub(super) fn decide(image: &MetadataImage, request: &DeletionRequest) -> Decision<ControllerResponse> {
    let outcome = match request {
        DeletionRequest::Delete { topics, at_once, now_ms } => {
            let remove = |topic: &TopicImage| match at_once.contains(&topic.id) {
                true => vec![MetadataRecord::RemoveTopic { id: topic.id.0 }],
                false => delete(image, topic, *now_ms),
            };
            return topic::delete_topics_by(image, topics, remove).map(ControllerResponse::DeleteTopics);
        }
        DeletionRequest::Undelete { id, name, replaces, now_ms } => undelete(image, *id, name, replaces.then_some(*now_ms)),
        DeletionRequest::Purge(ids) => {
            let distinct = std::collections::BTreeSet::from_iter(ids);
            Ok(distinct.into_iter().filter_map(|id| image.deleted_topic(*id)).flat_map(|topic| purge(topic)).collect())
        }
        DeletionRequest::End(endings) => Ok(endings.iter().flat_map(|ending| end(image, ending)).collect()),
    };
    match outcome {
        Ok(records) => Decision { records, answer: ControllerResponse::Deletion(Ok(())) },
        Err(error) => Decision { records: Vec::new(), answer: ControllerResponse::Deletion(Err(error)) },
    }
}

/// The error while older nodes may be in the cluster.
pub fn check_feature(image: &MetadataImage) -> Result<(), ApiError> {
    let why = "Deleted topics are kept from deletion.version 1 on, which comes on once every node is upgraded and running.";
    if image.has_level(feature::DELETION, 1) { Ok(()) } else { Err(ApiError::new(ErrorCode::UnsupportedVersion, why)) }
}

/// The error for an id that no deleted topic has.
fn not_kept() -> ApiError {
    // UNKNOWN_TOPIC_ID would make clients try again.
    ApiError::new(ErrorCode::InvalidTopicException, "No deleted topic with this id is kept.")
}

/// The records that remove a deleted topic for good.
pub(super) fn purge(topic: &TopicImage) -> [MetadataRecord; 2] {
    [MetadataRecord::RemoveTopic { id: topic.id.0 }, deleted::drop_note(&topic.name)]
}

fn delete(image: &MetadataImage, topic: &TopicImage, now_ms: i64) -> Vec<MetadataRecord> {
    // An unfinished import is only a part of a copy, and its command must find the id free.
    if image.closure(topic.id).is_some() || check_feature(image).is_err() {
        return vec![MetadataRecord::RemoveTopic { id: topic.id.0 }];
    }
    let hidden_name = deleted::hidden_name(topic);
    let mut records = deleted::rename(image, topic, &hidden_name);
    records.push(deleted::note(image, &hidden_name, now_ms));
    records
}

/// With `replace_at_ms`, a topic that has the name is deleted at that time.
fn undelete(image: &MetadataImage, id: TopicId, name: &str, replace_at_ms: Option<i64>) -> Result<Vec<MetadataRecord>, ApiError> {
    // The answer to an earlier attempt was lost.
    if image.topic_id(name) == Some(id) {
        return Ok(Vec::new());
    }
    check_feature(image)?;
    let topic = image.deleted_topic(id).ok_or_else(not_kept)?;
    if is_internal_topic(name) {
        return Err(ApiError::new(ErrorCode::InvalidTopicException, format!("The name {name} is reserved.")));
    }
    let mut records = Vec::new();
    if let Some((present, now_ms)) = image.topic_by_name(name).zip(replace_at_ms) {
        topic::check_deletion(image, present)?;
        records = delete(image, present, now_ms);
    }
    let mut freed = image.clone();
    replay_batch(&mut freed, &mut MetadataDelta::default(), &records);
    topic::check_name(&freed, name, &topic::Taken::default())?;
    records.extend(deleted::rename(image, topic, name));
    let old_name = former_name(&topic.name);
    records.push(match image.deletions_of(old_name).find(|note| note.id == id) {
        // Open transactions still know it by its old name. Their time counts from now.
        Some(note) if name != old_name => deleted::note(image, &topic.name, note.deleted_at_ms),
        _ => deleted::drop_note(&topic.name),
    });
    Ok(records)
}

fn end(image: &MetadataImage, ending: &Ending) -> Vec<MetadataRecord> {
    let is_meant = |note: &deleted::Note<'_>| **note.hidden_name == *ending.hidden_name && note.position == ending.position;
    let Some(note) = image.deletions_of(former_name(&ending.hidden_name)).find(is_meant) else { return Vec::new() };
    match image.kept(&note) {
        Some(topic) => purge(topic).into(),
        None => vec![deleted::drop_note(note.hidden_name)],
    }
}
