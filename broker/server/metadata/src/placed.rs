//! The note of the partitions of a topic that an operator has placed. The balancer leaves them alone until it drops the note.
//!
//! Like the note of a life, it is a setting under a name that no topic can have. It has no time, because decisions have no clock: the
//! controller counts a day from when it first sees a note's value. Needs `balance.version` 1.

use std::collections::BTreeSet;

use coreline_wire::ids::{PartitionIndex, TopicId};

use crate::record::MetadataRecord;
use crate::{ConfigResource, ConfigResourceKind, MetadataImage};

/// The topic's id follows.
const NAME_PREFIX: &str = "placement of ";
/// Its value is `POSITION:PARTITION+PARTITION...`, or `POSITION:*`. The position of the metadata log tells one placement from the next.
const KEY: &str = "partitions";
/// A note that would list more partitions covers the whole topic.
const LISTED_MAX: usize = 1_000;

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placed {
    /// These.
    Some(BTreeSet<PartitionIndex>),
    /// All of them.
    All,
}

impl Placed {
    /// Whether a partition is one of them.
    pub fn contains(&self, partition: PartitionIndex) -> bool {
        match self {
            Placed::Some(listed) => listed.contains(&partition),
            Placed::All => true,
        }
    }
}

impl ConfigResource {
    /// True for a note of a life, of a placement or on security, which is nobody's setting.
    pub fn is_note(&self) -> bool {
        self.is_life() || is_note(self.kind, &self.name) || crate::security::is_note(self.kind, &self.name)
    }
}

impl MetadataImage {
    /// The partitions of a topic that an operator has placed.
    pub fn placed(&self, topic: TopicId) -> Placed {
        let list = self.placement_note(topic).and_then(|note| note.split_once(':')).map_or("", |(_, list)| list);
        match list {
            _ if crate::planted::planted!(OperatorOverruled) => Placed::Some(BTreeSet::new()),
            "*" => Placed::All,
            _ => Placed::Some(list.split('+').filter_map(|number| number.parse().ok()).collect()),
        }
    }

    /// The value of a topic's note.
    pub fn placement_note(&self, topic: TopicId) -> Option<&str> {
        self.config(&ConfigResource::topic(&name(topic)))?.get(KEY).map(|value| &**value)
    }

    /// All notes, also those of deleted topics.
    pub fn placement_notes(&self) -> impl Iterator<Item = (TopicId, &str)> {
        let of_topics = self.configs().filter(|(resource, _)| resource.kind == ConfigResourceKind::Topic);
        of_topics.filter_map(|(resource, note)| Some((TopicId::parse(resource.name.strip_prefix(NAME_PREFIX)?)?, &**note.get(KEY)?)))
    }
}

/// True if this resource is the note of a placement.
pub fn is_note(kind: ConfigResourceKind, name: &str) -> bool {
    kind == ConfigResourceKind::Topic && name.starts_with(NAME_PREFIX)
}

/// The record that adds partitions to a topic's note. The day begins anew for those that it has already.
pub fn note(image: &MetadataImage, topic: TopicId, more: impl IntoIterator<Item = PartitionIndex>) -> MetadataRecord {
    let mut placed = image.placed(topic);
    if let Placed::Some(listed) = &mut placed {
        listed.extend(more);
    }
    let list = match placed {
        Placed::Some(listed) if listed.len() <= LISTED_MAX => listed.iter().map(i32::to_string).collect::<Vec<_>>().join("+"),
        _ => "*".to_owned(),
    };
    record(topic, Some(format!("{}:{list}", image.position.index)))
}

/// The record that drops a topic's note.
pub fn release(topic: TopicId) -> MetadataRecord {
    record(topic, None)
}

fn record(topic: TopicId, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource: name(topic), key: KEY.to_owned(), value }
}

fn name(topic: TopicId) -> String {
    format!("{NAME_PREFIX}{topic}")
}
