//! `DeletionRecord`: the changes of deleted topics in the metadata log, and their effect.

use std::sync::Arc;

use coreline_wire::ids::{LeaderEpoch, PartitionIndex, ProducerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::{Note, Past, former_name, hidden_name};
use crate::claim::Marker;
use crate::{ConfigResource, MetadataDelta, MetadataImage};

/// The leader epoch under a name is forgotten when this many others have been noted after it.
const RETIRED_MAX: u64 = 4096;

/// A change of a deleted topic. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeletionRecord {
    /// A topic is deleted and kept. It gets its hidden name, and its settings follow.
    Delete {
        /// The topic.
        id: TopicId,
        /// See [`Note`].
        position: u64,
        /// Likewise.
        deleted_at_ms: i64,
    },
    /// It comes back.
    Return {
        /// The topic.
        id: TopicId,
        /// Its name from now on.
        name: String,
        /// See [`Note`].
        position: u64,
        /// The leader epoch of all its partitions from now on. It is above those that they had.
        leader_epoch: LeaderEpoch,
    },
    /// The note of this topic under this name is dropped.
    Forget(TopicId, String),
    /// A transaction that may have records in these partitions of a deleted topic has ended with this marker.
    Owe(TopicId, Marker, Vec<PartitionIndex>),
    /// These partitions have the marker that was owed to this producer.
    Deliver(TopicId, ProducerId, Vec<PartitionIndex>),
    /// A topic loses this name in this leader epoch. That outlasts the topic, because clients remember it.
    Retire(String, LeaderEpoch),
    /// The partitions of this topic that have a lower leader epoch get this one. Their leaders stay.
    Raise(TopicId, LeaderEpoch),
}

pub(crate) fn replay(image: &mut MetadataImage, delta: &mut MetadataDelta, record: &DeletionRecord) {
    image.deletions.has_records = true;
    let replayed = match *record {
        DeletionRecord::Delete { id, position, deleted_at_ms } => {
            delete(image, delta, Note { id, position, deleted_in: position, deleted_at_ms, has_successor: false })
        }
        DeletionRecord::Return { id, ref name, position, leader_epoch } => bring_back(image, delta, id, name, (position, leader_epoch)),
        DeletionRecord::Forget(id, ref name) => return set_note(image, name, id, None),
        DeletionRecord::Raise(id, epoch) => raise(image, delta, id, epoch),
        DeletionRecord::Retire(ref name, epoch) => return retire(image, name, epoch),
        DeletionRecord::Owe(id, marker, ref partitions) => {
            change_past(image, delta, id, |past| past.owed.push((marker, partitions.clone())))
        }
        DeletionRecord::Deliver(id, producer, ref delivered) => change_past(image, delta, id, |past| {
            past.owed.retain_mut(|(marker, partitions)| {
                partitions.retain(|partition| marker.producer.id != producer || !delivered.contains(partition));
                !partitions.is_empty()
            });
        }),
    };
    if replayed.is_none() {
        tracing::error!(?record, "ignored Deletion record: it does not fit its topic");
    }
}

fn delete(image: &mut MetadataImage, delta: &mut MetadataDelta, note: Note) -> Option<()> {
    let topic = image.live_topic(note.id)?;
    let (name, hidden_name) = (Arc::clone(&topic.name), hidden_name(topic));
    set_note(image, &name, note.id, Some(note));
    rename(image, delta, note.id, &hidden_name)
}

fn bring_back(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId, name: &str, at: (u64, LeaderEpoch)) -> Option<()> {
    let (topic, (position, leader_epoch)) = (image.deleted_topic(id).filter(|_| image.topic_id(name).is_none())?, at);
    let (old_name, count) = (former_name(&topic.name).to_owned(), topic.partitions.len() as i32);
    let note = image.note_of(topic).map(|note| Note { position, ..*note });
    set_note(image, &old_name, id, note);
    set_note(image, name, id, None);
    name_taken(image, name);
    rename(image, delta, id, name)?;
    raise(image, delta, id, leader_epoch)?;
    change_past(image, delta, id, |past| past.returned = Some((leader_epoch, count)))
}

fn raise(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId, epoch: LeaderEpoch) -> Option<()> {
    let partitions = (0..).zip(&mut Arc::make_mut(image.topics.get_mut(&id)?).partitions);
    for (partition, state) in partitions.filter(|(_, state)| state.leader_epoch < epoch) {
        (state.leader_epoch, state.partition_epoch) = (epoch, state.partition_epoch + 1);
        delta.partition_changed(TopicPartition { topic: id, partition });
    }
    Some(())
}

fn retire(image: &mut MetadataImage, name: &str, epoch: LeaderEpoch) {
    let epoch = image.retired_epoch(name).map_or(epoch, |known| known.max(epoch));
    let retired = Arc::make_mut(&mut image.deletions.retired);
    let number = retired.values().map(|(number, _)| number + 1).max().unwrap_or(0);
    retired.retain(|_, (earlier, _)| *earlier + RETIRED_MAX > number);
    retired.insert(Arc::from(name), (number, epoch));
}

fn rename(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId, name: &str) -> Option<()> {
    let name = Arc::<str>::from(name);
    let old = std::mem::replace(&mut Arc::make_mut(image.topics.get_mut(&id)?).name, Arc::clone(&name));
    image.forget_name(&old);
    image.index_name(&name, id);
    let [from, to] = [old, name].map(|name| ConfigResource::topic(&name));
    if let Some(settings) = image.configs.remove(&from) {
        image.configs.insert(to.clone(), settings);
    }
    delta.configs_changed.extend([from, to]);
    delta.topics_renamed.insert(id);
    Some(())
}

/// Writes, replaces or drops the note of a topic under a name.
pub(super) fn set_note(image: &mut MetadataImage, name: &str, id: TopicId, note: Option<Note>) {
    let all = Arc::make_mut(&mut image.deletions.notes);
    let mut notes = all.remove(name).map(Arc::unwrap_or_clone).unwrap_or_default();
    notes.retain(|note| note.id != id);
    if let Some(note) = note {
        // Most names have one.
        notes.reserve_exact(1);
        notes.insert(notes.partition_point(|other| (other.position, other.id) < (note.position, id)), note);
    }
    if !notes.is_empty() {
        all.insert(Arc::from(name), Arc::new(notes));
    }
}

/// Notes that a topic gets this name. The form of `legacy.rs` cannot store that.
pub(crate) fn name_taken(image: &mut MetadataImage, name: &str) {
    if image.deletions.has_records
        && image.deletions_of(name).iter().any(|note| !note.has_successor)
        && let Some(notes) = Arc::make_mut(&mut image.deletions.notes).get_mut(name)
    {
        Arc::make_mut(notes).iter_mut().for_each(|note| note.has_successor = true);
    }
}

/// Partitions learn of their past as they do of settings.
fn change_past(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId, change: impl FnOnce(&mut Past)) -> Option<()> {
    delta.configs_changed.insert(ConfigResource::topic(image.topic_name(id)?));
    change(Arc::make_mut(Arc::make_mut(&mut image.deletions.pasts).entry(id).or_default()));
    Some(())
}

/// For a topic that is removed.
pub(crate) fn forget_past(image: &mut MetadataImage, id: TopicId) {
    if image.past(id).is_some() {
        Arc::make_mut(&mut image.deletions.pasts).remove(&id);
    }
}
