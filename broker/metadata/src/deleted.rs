//! Deleted topics that can still be brought back, and the records that hide and rename them. Needs `deletion.version` 1.
//!
//! A deletion only gives the topic a hidden name, `NAME (deleted ID)`, by which no lookup finds it. Its partitions keep their leaders and
//! replicas, so restarts, failovers and absent nodes need no code of their own. A note under the hidden name says when it was deleted.
//! The note outlasts a return under another name for a while, because open transactions know their partitions by name.
//!
//! All this uses only records of earlier releases. A node that goes back to one sees an ordinary topic with the hidden name.

use std::ops::Bound;
use std::sync::Arc;

use coreline_storage::data_dir::DataDir;
use coreline_wire::ids::TopicId;

use crate::image::ConfigMap;
use crate::import::ImportRecord;
use crate::record::MetadataRecord;
use crate::{ConfigResource, ConfigResourceKind, MetadataImage, TopicImage};

/// The resource that has the notes. Names of topics have no spaces, so no client can reach it.
const NOTES: &str = "deleted topics";
/// Between the name and the id in a hidden name.
const INFIX: &str = " (deleted ";
/// The id of a topic that exists only within a renaming. Kafka reserves it, so no other topic has it.
pub const STAND_IN: TopicId = TopicId(1u128.to_be_bytes());

/// The note of one deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Note<'a> {
    /// The hidden name that the topic got.
    pub hidden_name: &'a Arc<str>,
    /// The topic.
    pub id: TopicId,
    /// The position of the metadata log before the note was written. It orders notes, and tells two deletions of one topic apart.
    pub position: u64,
    /// The wall clock at the deletion. No file is removed by it.
    pub deleted_at_ms: i64,
}

impl<'a> Note<'a> {
    fn parse((hidden_name, value): (&'a Arc<str>, &'a Arc<str>)) -> Option<Note<'a>> {
        let id = hidden_name.split_once(INFIX)?.1.strip_suffix(')')?;
        let (position, deleted_at_ms) = value.split_once(' ')?;
        Some(Note {
            hidden_name,
            id: DataDir::parse_topic(id)?,
            position: position.parse().ok()?,
            deleted_at_ms: deleted_at_ms.parse().ok()?,
        })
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
    name.split_once(INFIX).map_or(name, |(former, _)| former)
}

impl TopicImage {
    /// True while it is deleted, and can be brought back.
    #[inline]
    pub fn is_deleted(&self) -> bool {
        is_hidden_name(&self.name)
    }
}

impl ConfigResource {
    /// True for the notes of deletions, which are nobody's settings.
    pub fn has_deletions(&self) -> bool {
        self.kind == ConfigResourceKind::Topic && *self.name == *NOTES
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

    /// The stored form of all notes. It changes with every deletion, return and removal of a kept topic.
    pub fn deletion_notes(&self) -> Option<&Arc<ConfigMap>> {
        self.topic_config(NOTES)
    }

    /// All notes, by hidden name.
    pub fn deletions(&self) -> impl Iterator<Item = Note<'_>> {
        self.deletion_notes().into_iter().flat_map(|notes| notes.iter()).filter_map(Note::parse)
    }

    /// The notes of the topics that were deleted under this name.
    pub fn deletions_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Note<'a>> {
        // A space sorts before every character of a name, so these keys follow the name at once.
        let from = move |notes: &'a Arc<ConfigMap>| notes.range::<str, _>((Bound::Excluded(name), Bound::Unbounded));
        let following = self.deletion_notes().into_iter().flat_map(from);
        following.take_while(move |(hidden_name, _)| former_name(hidden_name) == name).filter_map(Note::parse)
    }

    /// The topic of a note, unless it has been brought back since.
    pub fn kept(&self, note: &Note<'_>) -> Option<&Arc<TopicImage>> {
        self.topic(note.id).filter(|topic| topic.name == *note.hidden_name)
    }

    /// The number of partitions of the topics that are not deleted.
    pub fn live_partition_count(&self) -> usize {
        let kept = self.deletions().filter_map(|note| self.kept(&note));
        self.partition_count() - kept.map(|topic| topic.partitions.len()).sum::<usize>()
    }
}

/// The records that give a topic and its settings another name, which no topic has.
pub fn rename(image: &MetadataImage, topic: &TopicImage, name: &str) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::Topic { id: STAND_IN.0, name: name.to_owned() }];
    let settings = image.topic_config(&topic.name).into_iter().flat_map(|settings| settings.iter());
    records.extend(settings.map(|(key, value)| setting(name, key, Some(value.to_string()))));
    records.push(MetadataRecord::Import(ImportRecord::Exchange(topic.id, STAND_IN)));
    // It has the old name now, and takes the settings of that name with it.
    records.push(MetadataRecord::RemoveTopic { id: STAND_IN.0 });
    records
}

/// The record that writes a note.
pub fn note(image: &MetadataImage, hidden_name: &str, deleted_at_ms: i64) -> MetadataRecord {
    setting(NOTES, hidden_name, Some(format!("{} {deleted_at_ms}", image.position.index)))
}

/// The record that drops a note.
pub fn drop_note(hidden_name: &str) -> MetadataRecord {
    setting(NOTES, hidden_name, None)
}

/// True for the resource of a record that writes or drops a note.
pub fn is_note(kind: ConfigResourceKind, resource: &str) -> bool {
    kind == ConfigResourceKind::Topic && resource == NOTES
}

fn setting(resource: &str, key: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource: resource.to_owned(), key: key.to_owned(), value }
}
