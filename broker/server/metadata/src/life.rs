//! The note of the present life of a topic whose id has returned: the position of the metadata log before its creation.
//!
//! All data directories of all nodes were stamped with it before the topic took a batch, so one with a lower stamp is an old copy. The note
//! is a setting under a name that no topic can have. Earlier releases replay it and keep it in their snapshots, and no client can reach it.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::TopicId;

use crate::record::MetadataRecord;
use crate::{ConfigResource, ConfigResourceKind, MetadataImage};

/// The topic's id follows. Names of topics have no spaces.
const NAME_PREFIX: &str = "life of ";
const KEY: &str = "since";

impl ConfigResource {
    /// True for the note of a life, which is nobody's setting.
    pub fn is_life(&self) -> bool {
        self.kind == ConfigResourceKind::Topic && self.name.starts_with(NAME_PREFIX)
    }
}

impl MetadataImage {
    /// The topics that have such a note, with their positions.
    pub fn lives(&self) -> BTreeMap<TopicId, u64> {
        if !self.configs().any(|(resource, _)| resource.is_life()) {
            return BTreeMap::new();
        }
        let since = |id| self.config(&ConfigResource::topic(&name(id)))?.get(KEY)?.parse().ok();
        self.topics().filter_map(|topic| Some((topic.id, since(topic.id)?))).collect()
    }

    /// The same, also of deleted topics. Such a note counts again if the id returns while a node has an earlier release, so a directory's
    /// stamp must not stay below it.
    pub fn noted_lives(&self) -> BTreeMap<TopicId, u64> {
        let notes = self.configs().filter(|(resource, _)| resource.is_life());
        notes
            .filter_map(|(resource, note)| Some((TopicId::parse(&resource.name[NAME_PREFIX.len()..])?, note.get(KEY)?.parse().ok()?)))
            .collect()
    }
}

/// The record that notes a life.
pub fn note(id: TopicId, since: u64) -> MetadataRecord {
    record(name(id), Some(since.to_string()))
}

/// The records that drop the notes of deleted topics.
pub fn forget_ended(image: &MetadataImage) -> Vec<MetadataRecord> {
    let present: BTreeSet<String> = image.lives().into_keys().map(name).collect();
    let notes = image.configs().map(|(resource, _)| resource).filter(|resource| resource.is_life());
    let mut ended = Vec::from_iter(notes.map(|resource| resource.name.to_string()).filter(|name| !present.contains(name)));
    ended.sort_unstable();
    ended.into_iter().map(|name| record(name, None)).collect()
}

fn record(resource: String, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource, key: KEY.to_owned(), value }
}

fn name(id: TopicId) -> String {
    format!("{NAME_PREFIX}{id}")
}
