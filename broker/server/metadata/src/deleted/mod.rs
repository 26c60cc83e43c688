//! Deleted topics that can still be brought back, and what a topic keeps of such a deletion afterwards.
//!
//! A deleted topic has a hidden name, `NAME (deleted ID)`, by which no lookup finds it. It is *inert*: its partitions *rest*, which means
//! that no node has them open and the controller leaves their leaders and ISRs as they are. Only one that has to move is open.
//! `record.rs` has the changes, and `legacy.rs` their form for release 0.2.0, in which such a topic is hidden but not inert.

pub mod legacy;
mod record;

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_wire::ids::{LeaderEpoch, PartitionIndex, ProducerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

pub use record::DeletionRecord;
pub(crate) use record::{forget_past, name_taken, replay};

use crate::claim::Marker;
use crate::shared_map::SharedMap;
use crate::{MetadataImage, TopicImage, feature};

/// Between the name and the id in a hidden name.
const INFIX: &str = " (deleted ";

/// One deletion under a name. It outlasts a return under another name for a while, because open transactions know partitions by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// The topic.
    pub id: TopicId,
    /// The position of the metadata log before the deletion, or before that return. It orders notes, and their time counts from it.
    pub position: u64,
    /// The position before the deletion.
    pub deleted_in: u64,
    /// The wall clock at the deletion. No file is removed by it.
    pub deleted_at_ms: i64,
    /// Another topic has had the name since.
    pub has_successor: bool,
}

/// What a topic keeps of its deletions, for as long as it exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// The leader epoch in which it has last come back, and its number of partitions then.
    pub returned: Option<(LeaderEpoch, i32)>,
    /// The markers of transactions that have ended while it was deleted, with the partitions that still lack them.
    pub owed: Vec<(Marker, Vec<PartitionIndex>)>,
}

impl Past {
    /// The marker that must be the next batch of a producer in a partition.
    pub fn owed_to(&self, producer: ProducerId, partition: PartitionIndex) -> Option<&Marker> {
        let is_meant = |(marker, partitions): &&(Marker, Vec<_>)| marker.producer.id == producer && partitions.contains(&partition);
        self.owed.iter().find(is_meant).map(|(marker, _)| marker)
    }
}

/// For each name that a topic has lost: a number that orders the losses, and the highest leader epoch under that name.
type Retired = BTreeMap<Arc<str>, (u64, LeaderEpoch)>;

/// The part of an image that is about deletions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Deletions {
    /// By the name that their topics had, in the order of their positions.
    notes: Arc<SharedMap<Arc<str>, Arc<Vec<Note>>>>,
    pasts: Arc<BTreeMap<TopicId, Arc<Past>>>,
    retired: Arc<Retired>,
    /// The metadata log has had a [`DeletionRecord`].
    has_records: bool,
}

/// The same in a snapshot, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDeletions {
    notes: Vec<(String, Vec<Note>)>,
    pasts: Vec<(TopicId, Past)>,
    retired: Retired,
}

impl StoredDeletions {
    /// `None` while the form of `legacy.rs` is in use.
    pub fn of(image: &MetadataImage) -> Option<StoredDeletions> {
        let Deletions { notes, pasts, retired, .. } = Some(&image.deletions).filter(|all| all.has_records)?;
        let notes = BTreeMap::from_iter(notes.iter()).into_iter().map(|(name, notes)| (name.to_string(), notes.to_vec())).collect();
        let pasts = pasts.iter().map(|(id, past)| (*id, Past::clone(past))).collect();
        Some(StoredDeletions { notes, pasts, retired: Retired::clone(retired) })
    }

    /// Fills an image that is read from a snapshot.
    pub fn add_to(&self, image: &mut MetadataImage) {
        let all = &mut image.deletions;
        for (name, notes) in &self.notes {
            Arc::make_mut(&mut all.notes).insert(Arc::from(name.as_str()), Arc::new(notes.clone()));
        }
        all.pasts = Arc::new(self.pasts.iter().map(|(id, past)| (*id, Arc::new(past.clone()))).collect());
        (all.retired, all.has_records) = (Arc::new(self.retired.clone()), true);
    }
}

/// The name that this topic gets when it is deleted.
pub fn hidden_name(topic: &TopicImage) -> String {
    hidden_name_of(&topic.name, topic.id)
}

/// The same for a topic that had this name.
pub fn hidden_name_of(name: &str, id: TopicId) -> String {
    format!("{name}{INFIX}{id})")
}

/// True for the name of a deleted topic. No other name has parentheses.
#[inline]
pub fn is_hidden_name(name: &str) -> bool {
    name.ends_with(')')
}

/// The name that a deleted topic had. Any other name is returned as it is.
pub fn former_name(name: &str) -> &str {
    name.split_once(' ').map_or(name, |(former, _)| former)
}

impl TopicImage {
    /// True while it is deleted, and can be brought back.
    #[inline]
    pub fn is_deleted(&self) -> bool {
        is_hidden_name(&self.name)
    }
}

impl MetadataImage {
    /// A topic by its id, unless it is deleted. Whatever a client names by id is looked up here.
    pub fn live_topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topic(id).filter(|topic| !topic.is_deleted())
    }

    /// A deleted topic by its id.
    pub fn deleted_topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topic(id).filter(|topic| topic.is_deleted())
    }

    /// A topic by its name, also by a hidden one. Not for a name that a client has sent.
    pub fn topic_by_any_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic(*self.topic_ids.get(name)?)
    }

    /// True once the metadata log has had a [`DeletionRecord`], which release 0.2.0 cannot read.
    pub fn has_deletion_records(&self) -> bool {
        self.deletions.has_records
    }

    /// True if deleted topics are inert, and their changes are [`DeletionRecord`]s.
    pub fn has_inert_deletions(&self) -> bool {
        self.deletions.has_records || self.has_level(feature::SAFETY, 1)
    }

    /// True for a topic that is deleted and inert.
    pub fn is_inert(&self, topic: &TopicImage) -> bool {
        topic.is_deleted() && self.has_inert_deletions()
    }

    /// True for a partition of such a topic, unless it is moving.
    pub fn is_resting(&self, id: TopicPartition) -> bool {
        self.topic(id.topic)
            .filter(|topic| self.is_inert(topic))
            .and_then(|topic| topic.partition(id.partition))
            .is_some_and(|p| !p.is_moving())
    }

    /// All notes with the names that their topics had, in unspecified order.
    pub fn deletions(&self) -> impl Iterator<Item = (&Arc<str>, &Note)> {
        self.deletions.notes.iter().flat_map(|(name, notes)| notes.iter().map(move |note| (name, note)))
    }

    /// The notes of the topics that were deleted under this name, in the order of their positions.
    pub fn deletions_of(&self, name: &str) -> &[Note] {
        if self.deletions.notes.is_empty() { &[] } else { self.deletions.notes.get(name).map_or(&[], |notes| notes) }
    }

    /// The note of a deleted topic.
    pub fn note_of(&self, topic: &TopicImage) -> Option<&Note> {
        self.deletions_of(former_name(&topic.name)).iter().rfind(|note| note.id == topic.id && topic.is_deleted())
    }

    /// False if no note was written or dropped between the two images.
    pub fn has_other_deletions_than(&self, other: &MetadataImage) -> bool {
        let (own, others) = (&self.deletions.notes, &other.deletions.notes);
        !Arc::ptr_eq(own, others) && own.len() + others.len() > 0
    }

    /// The topic of a note under this name, unless it has been brought back since.
    pub fn kept(&self, name: &str, note: &Note) -> Option<&Arc<TopicImage>> {
        self.deleted_topic(note.id).filter(|topic| former_name(&topic.name) == name)
    }

    /// Whether clients may know another topic by this name than the deleted one that is to get it.
    pub fn had_other_holder(&self, name: &str, topic: &TopicImage) -> bool {
        let notes = self.deletions_of(name);
        let own = notes.iter().rfind(|note| note.id == topic.id);
        let is_later = |note: &Note| note.id != topic.id && own.is_none_or(|own| note.deleted_in > own.deleted_in);
        // Only its own note tells who has had the name since. Other topics may have gone without a trace.
        let is_unknown = own.is_none() && self.has_inert_deletions();
        is_unknown || self.topic_id(name).is_some() || own.is_some_and(|own| own.has_successor) || notes.iter().any(is_later)
    }

    /// The highest leader epoch that a deleted topic had under this name, if that was above 0 and is still remembered.
    pub fn retired_epoch(&self, name: &str) -> Option<LeaderEpoch> {
        self.deletions.retired.get(name).map(|(_, epoch)| *epoch)
    }

    /// That epoch, if a partition of the topic that now has the name is below it.
    pub fn epoch_to_outgrow(&self, topic: &TopicImage) -> Option<LeaderEpoch> {
        self.retired_epoch(&topic.name).filter(|seen| topic.partitions.iter().any(|partition| partition.leader_epoch < *seen))
    }

    /// What a topic keeps of its deletions.
    pub fn past(&self, id: TopicId) -> Option<&Arc<Past>> {
        self.deletions.pasts.get(&id)
    }

    /// The same of all topics that keep anything.
    pub fn pasts(&self) -> &Arc<BTreeMap<TopicId, Arc<Past>>> {
        &self.deletions.pasts
    }

    /// The number of partitions of the topics that are not deleted.
    pub fn live_partition_count(&self) -> usize {
        let deleted = self.topics().take_while(|_| !self.deletions.notes.is_empty()).filter(|topic| topic.is_deleted());
        self.partition_count() - deleted.map(|topic| topic.partitions.len()).sum::<usize>()
    }
}
