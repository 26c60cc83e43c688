//! Decides about deleted topics that are kept: their deletion, return and removal. `coreline_metadata::deleted` has the records.
//!
//! Whether a topic may be deleted at all is decided in `topic.rs`, and when a kept one goes in `deletion_due.rs`.

use coreline_metadata::claim::Marker;
use coreline_metadata::deleted::{DeletionRecord, Note, former_name, hidden_name_of, legacy};
use coreline_metadata::image::is_internal_topic;
use coreline_metadata::import::ImportRecord;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{MetadataDelta, MetadataImage, TopicImage, feature};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::Nodes;
use super::{disks, topic};
use crate::api::{ApiError, ControllerResponse, TopicSelector};

/// Most markers that one deleted topic is owed. Further transactions wait for its return or its removal.
const OWED_MAX: usize = 100_000;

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
    /// Keep a marker for these partitions of an inert topic. Only nodes ask for it, at `safety.version` 1.
    Owe(TopicId, Marker, Vec<PartitionIndex>),
    /// These partitions have got that marker. Likewise.
    Deliver(TopicId, Marker, Vec<PartitionIndex>),
    /// Raise the leader epochs of these topics above those of the deleted topics with their names. Likewise.
    Outgrow(Vec<TopicId>),
}

/// Names the note of one deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// The name that the topic got at that deletion.
    pub hidden_name: String,
    /// See [`Note`].
    pub position: u64,
}

/// Decides one request.
pub(super) fn decide(image: &MetadataImage, request: &DeletionRequest) -> Decision<ControllerResponse> {
    let outcome = match request {
        DeletionRequest::Delete { topics, at_once, now_ms } => {
            let records = |topic: &TopicImage| match at_once.contains(&topic.id) {
                true => remove(image, topic),
                false => delete(image, topic, *now_ms),
            };
            let mut decision = topic::delete_topics_by(image, topics, records);
            decision.records.extend(disks::forget_names(image, &decision.records));
            return decision.map(ControllerResponse::DeleteTopics);
        }
        DeletionRequest::Undelete { id, name, replaces, now_ms } => {
            topic::check_not_of_standby(name).and_then(|()| undelete(image, *id, name, replaces.then_some(*now_ms)))
        }
        DeletionRequest::Purge(ids) => {
            let distinct = std::collections::BTreeSet::from_iter(ids);
            Ok(distinct.into_iter().filter_map(|id| image.deleted_topic(*id)).flat_map(|topic| purge(image, topic)).collect())
        }
        DeletionRequest::End(endings) => Ok(endings.iter().flat_map(|ending| end(image, ending)).collect()),
        DeletionRequest::Outgrow(ids) => {
            let raise = |id: &TopicId| Some(DeletionRecord::Raise(*id, image.epoch_to_outgrow(image.live_topic(*id)?)?.next()));
            Ok(ids.iter().filter_map(raise).flat_map(|record| stored(image, record)).collect())
        }
        DeletionRequest::Owe(id, marker, partitions) => owe(image, *id, *marker, partitions),
        DeletionRequest::Deliver(id, marker, partitions) => {
            let is_owed = |partition: &i32| image.past(*id).and_then(|past| past.owed_to(marker.producer.id, *partition)) == Some(marker);
            let delivered = Some(Vec::from_iter(partitions.iter().copied().filter(is_owed))).filter(|some| !some.is_empty());
            Ok(delivered.map_or_else(Vec::new, |some| stored(image, DeletionRecord::Deliver(*id, marker.producer.id, some))))
        }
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

/// A change in the form that all nodes can read.
fn stored(image: &MetadataImage, record: DeletionRecord) -> Vec<MetadataRecord> {
    if image.has_inert_deletions() { vec![MetadataRecord::Deletion(record)] } else { legacy::records(image, &record).unwrap_or_default() }
}

fn last_epoch(topic: &TopicImage) -> LeaderEpoch {
    topic.partitions.iter().map(|partition| partition.leader_epoch).fold(LeaderEpoch::ZERO, Ord::max)
}

/// Notes the leader epoch that clients may remember under a topic's name. No epoch is below 0, so that one needs no record.
fn retire(image: &MetadataImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let epoch = Some(last_epoch(topic)).filter(|epoch| *epoch > LeaderEpoch::ZERO);
    epoch.map_or_else(Vec::new, |epoch| stored(image, DeletionRecord::Retire(topic.name.to_string(), epoch)))
}

/// The records that delete a topic without keeping it.
fn remove(image: &MetadataImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    [vec![MetadataRecord::RemoveTopic { id: topic.id.0 }], retire(image, topic)].concat()
}

/// The records that remove a deleted topic for good.
pub(super) fn purge(image: &MetadataImage, topic: &TopicImage) -> Vec<MetadataRecord> {
    let forget = stored(image, DeletionRecord::Forget(topic.id, former_name(&topic.name).to_owned()));
    [vec![MetadataRecord::RemoveTopic { id: topic.id.0 }], forget].concat()
}

pub(super) fn delete(image: &MetadataImage, topic: &TopicImage, now_ms: i64) -> Vec<MetadataRecord> {
    // An unfinished import is only a part of a copy, and its command must find the id free.
    if image.closure(topic.id).is_some() && (image.standby().is_none() || image.imports.reborn.contains_key(&topic.id))
        || check_feature(image).is_err()
    {
        return vec![MetadataRecord::RemoveTopic { id: topic.id.0 }];
    }
    let deletion = DeletionRecord::Delete { id: topic.id, position: image.position.index, deleted_at_ms: now_ms };
    let open = Vec::from_iter(image.closure(topic.id).map(|_| MetadataRecord::Import(ImportRecord::Open(topic.id))));
    [open, stored(image, deletion), retire(image, topic)].concat()
}

/// With `replace_at_ms`, a topic that has the name is deleted at that time.
pub(super) fn undelete(
    image: &MetadataImage,
    id: TopicId,
    name: &str,
    replace_at_ms: Option<i64>,
) -> Result<Vec<MetadataRecord>, ApiError> {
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
        records.extend(disks::forget_names(image, &records));
    }
    let mut after = image.clone();
    replay_batch(&mut after, &mut MetadataDelta::default(), &records);
    topic::check_name(&after, name, &topic::Taken::default())?;
    // Clients ignore a leader whose epoch is below the one that they have seen under the name.
    let seen = image.topic_by_name(name).map(|present| last_epoch(present)).into_iter().chain(image.retired_epoch(name));
    let leader_epoch = seen.fold(last_epoch(topic), Ord::max).next();
    let back = stored(image, DeletionRecord::Return { id, name: name.to_owned(), position: image.position.index, leader_epoch });
    replay_batch(&mut after, &mut MetadataDelta::default(), &back);
    let (nodes, deleted_in) = (Nodes::of(&after), image.note_of(topic).map_or(0, |note| note.deleted_in));
    let mut changes = Changes::new(&after, &nodes);
    for (tp, _) in topic.numbered().filter(|(tp, _)| image.is_resting(*tp)) {
        changes.edit(tp, |state| state.wake(image, deleted_in));
    }
    Ok([records, back, changes.into_records(), Vec::from_iter(super::import::standby::undeleted(image, id))].concat())
}

fn end(image: &MetadataImage, ending: &Ending) -> Vec<MetadataRecord> {
    let name = former_name(&ending.hidden_name);
    let is_meant = |note: &&Note| note.position == ending.position && hidden_name_of(name, note.id) == ending.hidden_name;
    let Some(note) = image.deletions_of(name).iter().find(is_meant) else { return Vec::new() };
    match image.kept(name, note) {
        Some(topic) => purge(image, topic),
        None => stored(image, DeletionRecord::Forget(note.id, name.to_owned())),
    }
}

/// Only the first marker of a producer counts, because the topic has taken no later transaction. It is refused once the topic is back,
/// so every leader that takes the producer's next transaction knows of it.
fn owe(image: &MetadataImage, id: TopicId, marker: Marker, partitions: &[PartitionIndex]) -> Result<Vec<MetadataRecord>, ApiError> {
    let (topic, past) = (image.topic(id).filter(|topic| image.is_inert(topic)).ok_or_else(not_kept)?, image.past(id));
    let is_new =
        |index: &i32| topic.partition(*index).is_some() && past.is_none_or(|past| past.owed_to(marker.producer.id, *index).is_none());
    match Vec::from_iter(partitions.iter().copied().filter(is_new)) {
        new if new.is_empty() => Ok(Vec::new()),
        _ if past.is_some_and(|past| past.owed.len() >= OWED_MAX) => {
            Err(ApiError::new(ErrorCode::PolicyViolation, "The deleted topic is owed too many markers."))
        }
        new => Ok(stored(image, DeletionRecord::Owe(id, marker, new))),
    }
}
