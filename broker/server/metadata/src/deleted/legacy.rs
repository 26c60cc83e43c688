//! Deleted topics as release 0.2.0 stores them: a renaming by way of a stand-in, and notes as the settings of an impossible topic.
//!
//! Reading them into the image is the whole migration. They are written only while a cluster may have nodes of that release.

use std::sync::Arc;

use coreline_wire::ids::TopicId;

use super::record::set_note;
use super::{DeletionRecord, INFIX, Note, former_name, hidden_name, hidden_name_of};
use crate::image::ConfigMap;
use crate::import::ImportRecord;
use crate::record::MetadataRecord;
use crate::{ConfigResource, ConfigResourceKind, MetadataImage, TopicImage};

/// The resource that has the notes.
const NOTES: &str = "deleted topics";
/// The id of a topic that exists only within a renaming. Kafka reserves it, so no other topic has it.
pub const STAND_IN: TopicId = TopicId(1u128.to_be_bytes());

/// True for the resource of the notes.
pub fn is_note(kind: ConfigResourceKind, resource: &str) -> bool {
    kind == ConfigResourceKind::Topic && resource == NOTES
}

/// Takes a setting of that resource into the image. `None` if it is malformed.
pub(crate) fn read_note(image: &mut MetadataImage, hidden_name: &str, value: Option<&str>) -> Option<()> {
    let (name, id) = hidden_name.strip_suffix(')')?.split_once(INFIX)?;
    let id = TopicId::parse(id)?;
    let parse = |value: &str| {
        let (position, deleted_at_ms) = value.split_once(' ')?;
        let position = position.parse().ok()?;
        Some(Note { id, position, deleted_in: position, deleted_at_ms: deleted_at_ms.parse().ok()?, has_successor: false })
    };
    set_note(image, name, id, value.and_then(parse));
    Some(())
}

/// That resource with its settings, for a snapshot; `None` if there is no note, or this form is no longer in use.
pub fn notes(image: &MetadataImage) -> Option<(ConfigResource, Arc<ConfigMap>)> {
    let notes = image.deletions().take_while(|_| !image.has_deletion_records());
    let notes = notes.map(|(name, note)| (hidden_name_of(name, note.id).into(), value(note.position, note.deleted_at_ms).into()));
    Some((ConfigResource::topic(NOTES), Arc::new(notes.collect::<ConfigMap>()))).filter(|(_, notes)| !notes.is_empty())
}

/// The records with the effect of this one, as far as that release knows it.
pub fn records(image: &MetadataImage, record: &DeletionRecord) -> Option<Vec<MetadataRecord>> {
    let (mut records, hidden_name, note) = match *record {
        DeletionRecord::Delete { id, position, deleted_at_ms } => {
            let topic = image.live_topic(id)?;
            (rename(image, topic, &hidden_name(topic)), hidden_name(topic), Some(value(position, deleted_at_ms)))
        }
        DeletionRecord::Return { id, ref name, position, .. } => {
            let topic = image.deleted_topic(id)?;
            let note = image.note_of(topic).filter(|_| name != former_name(&topic.name));
            (rename(image, topic, name), topic.name.to_string(), note.map(|note| value(position, note.deleted_at_ms)))
        }
        DeletionRecord::Forget(id, ref name) => (Vec::new(), hidden_name_of(name, id), None),
        DeletionRecord::Owe(..) | DeletionRecord::Deliver(..) | DeletionRecord::Retire(..) | DeletionRecord::Raise(..) => return None,
    };
    records.push(setting(NOTES, &hidden_name, note));
    Some(records)
}

fn value(position: u64, deleted_at_ms: i64) -> String {
    format!("{position} {deleted_at_ms}")
}

/// The records that give a topic and its settings another name, which no topic has.
fn rename(image: &MetadataImage, topic: &TopicImage, name: &str) -> Vec<MetadataRecord> {
    let mut records = vec![MetadataRecord::Topic { id: STAND_IN.0, name: name.to_owned() }];
    let settings = image.topic_config(&topic.name).into_iter().flat_map(|settings| settings.iter());
    records.extend(settings.map(|(key, value)| setting(name, key, Some(value.to_string()))));
    records.push(MetadataRecord::Import(ImportRecord::Exchange(topic.id, STAND_IN)));
    // It has the old name now, and takes the settings of that name with it.
    records.push(MetadataRecord::RemoveTopic { id: STAND_IN.0 });
    records
}

fn setting(resource: &str, key: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource: resource.to_owned(), key: key.to_owned(), value }
}
