//! The cluster metadata that consumer groups use: topics by name and id, their partition counts, and settings of individual groups.
//!
//! A view of the immutable metadata image; each publication creates a new one.

use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use coreline_metadata::planted::planted;
use coreline_wire::message::import::Purpose;
use coreline_wire::{ErrorCode, TopicId};

use coreline_metadata::access::authorizer::Sight;
use coreline_metadata::config::group::GroupDefaults;
use coreline_metadata::config::{GroupSettings, Value, keeping};
use coreline_metadata::deleted::{former_name, hidden_name, is_hidden_name};
use coreline_metadata::image::GROUP_OFFSETS_TOPIC;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage, Publication};

use crate::config::GroupConfig;

/// The cluster at one position of the metadata log.
#[derive(Clone)]
pub struct Cluster(Arc<MetadataImage>);

/// A new view of the cluster and the changes in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterChange {
    /// The view.
    pub cluster: Cluster,
    /// Names of topics that were created, deleted, or got partitions.
    pub topics: BTreeSet<String>,
    /// The topics that were deleted.
    pub deleted: Rc<[DeletedTopic]>,
    /// Whether topics were created or deleted, so that regular expressions may match other topics.
    pub names_changed: bool,
    /// Whether members may see other topics now.
    pub rights_changed: bool,
}

/// How long unused offsets stay.
pub(crate) struct OffsetsRetention {
    pub(crate) ms: i64,
    /// After that time, they stay as long as their records.
    pub(crate) keeps_idle: bool,
}

/// A deleted topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DeletedTopic {
    /// Its name. Another topic may have the same name by now.
    pub name: String,
    /// Its id.
    pub id: TopicId,
}

impl ClusterChange {
    /// The changes in a publication that concern consumer groups; `None` if it changes neither topics, rights nor settings of groups.
    pub fn of(publication: &Publication) -> Option<ClusterChange> {
        let (image, delta) = (&publication.image, &publication.delta);
        let grown = delta.partitions_created.iter().map(|tp| &tp.topic).collect::<BTreeSet<_>>();
        let live = delta.topics_created.iter().chain(&delta.topics_renamed).chain(grown).filter_map(|id| image.topic_name(*id));
        let topics = live.chain(delta.topics_deleted.values().map(|topic| &topic.name));
        // The old name of a renamed topic is only among these.
        let is_of_renamed = |resource: &&ConfigResource| resource.kind == ConfigResourceKind::Topic && !delta.topics_renamed.is_empty();
        let topics = topics.chain(delta.configs_changed.iter().filter(is_of_renamed).map(|resource| &resource.name));
        let topics: BTreeSet<String> = topics.map(|name| name.to_string()).collect();
        // Dynamic settings of brokers include defaults for groups.
        let reaches_groups = |resource: &ConfigResource| matches!(resource.kind, ConfigResourceKind::Group | ConfigResourceKind::Broker);
        let rights_changed = delta.security_changed || delta.configs_changed.contains(&ConfigResource::broker_default());
        // The offsets of an earlier life may have outlasted its deletion, in a log that was offline or had no coordinator then.
        let offsets_topic = image.topic_id(GROUP_OFFSETS_TOPIC);
        let has_election = delta.partitions_changed.iter().any(|tp| Some(tp.topic) == offsets_topic);
        let reborn = image.imports.reborn.keys().filter(|id| has_election || delta.topics_created.contains(id));
        let reborn = Vec::from_iter(reborn.filter_map(|id| image.topic(*id)));
        if topics.is_empty() && reborn.is_empty() && !rights_changed && !delta.configs_changed.iter().any(reaches_groups) {
            return None;
        }
        let names_changed = !delta.topics_created.is_empty() || !delta.topics_deleted.is_empty() || !delta.topics_renamed.is_empty();
        // The earlier life may have been kept for a while.
        let kept_lives = Vec::from_iter(reborn.iter().map(|topic| DeletedTopic { name: hidden_name(topic), id: topic.id }));
        let deleted = delta.topics_deleted.values().chain(reborn).flat_map(|topic| {
            // Offsets that have not followed a kept topic to its hidden name are still under the old one.
            let names = [Some(&*topic.name), topic.is_deleted().then(|| former_name(&topic.name))];
            names.into_iter().flatten().map(|name| DeletedTopic { name: name.to_owned(), id: topic.id })
        });
        let deleted = deleted.chain(kept_lives).collect();
        Some(ClusterChange { cluster: Cluster::new(image.clone()), topics, deleted, names_changed, rights_changed })
    }
}

impl Cluster {
    /// A view of this image.
    pub fn new(image: Arc<MetadataImage>) -> Self {
        Cluster(image)
    }

    /// The error for a member of a group that is not known. Kafka's ends a client, which is wrong for one that has come from the cluster
    /// that this one has taken over from: it only has to join again.
    pub(crate) fn error_of_stranger(&self) -> ErrorCode {
        if self.0.imports.last_run > 0 { ErrorCode::UnknownMemberId } else { ErrorCode::GroupIdNotFound }
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.0.standby().is_some()
    }

    /// A topic's id and partition count.
    pub fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        let topic = self.0.topic_by_name(name)?;
        Some((topic.id, i32::try_from(topic.partitions.len()).ok()?))
    }

    /// The number of partitions in those of these topics that exist.
    pub fn partition_count<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> usize {
        names.into_iter().filter_map(|name| self.0.topic_by_name(name)).map(|topic| topic.partitions.len()).sum()
    }

    /// The most that any node keeps of unused offsets.
    pub(crate) fn offsets_retention(&self, own: &GroupConfig) -> OffsetsRetention {
        let ms = match keeping::of_cluster(&self.0, keeping::OFFSETS_KEY) {
            Some(Value::Int(minutes)) => own.offsets_retention_ms.max(minutes.saturating_mul(60_000)),
            _ => own.offsets_retention_ms,
        };
        OffsetsRetention { ms, keeps_idle: own.keeps_idle_offsets || keeping::has_node_with_idle_offsets(&self.0) }
    }

    /// A topic's name, unless it is deleted.
    pub fn name(&self, id: TopicId) -> Option<&str> {
        self.0.live_topic(id).map(|topic| &*topic.name)
    }

    /// Whether the topic with this id is deleted, and can be brought back.
    pub(crate) fn is_kept(&self, id: TopicId) -> bool {
        self.0.deleted_topic(id).is_some()
    }

    /// The present name, which is a hidden one while it is deleted, and the partition count of a topic.
    pub(crate) fn live_or_kept(&self, id: TopicId) -> Option<(&str, i32)> {
        let topic = self.0.topic(id)?;
        Some((&*topic.name, i32::try_from(topic.partitions.len()).ok()?))
    }

    /// The topics that a switch has locked on the site that it leaves: names, ids and partition counts.
    pub(crate) fn handed_over(&self) -> impl Iterator<Item = (&str, (TopicId, i32))> {
        let locked = self.0.imports.closed.iter().filter(|(_, closure)| closure.purpose == Purpose::Handover);
        locked.filter_map(|(id, _)| self.live_or_kept(*id).map(|(name, count)| (name, (*id, count))))
    }

    /// Whether the topic with this id has been deleted and brought back.
    pub(crate) fn has_returned(&self, id: TopicId) -> bool {
        self.0.past(id).is_some()
    }

    /// Whether no topic has this name, and a deleted one can be brought back under it.
    pub(crate) fn may_return(&self, name: &str) -> bool {
        self.0.deletions_of(name).iter().any(|note| self.0.kept(name, note).is_some()) && self.0.topic_id(name).is_none()
    }

    /// False if no topic was deleted and kept, brought back or purged between the two views.
    pub(crate) fn has_other_deletions_than(&self, other: &Cluster) -> bool {
        self.0.has_other_deletions_than(&other.0)
    }

    /// The present name and the id of the topic that an offset is of, if a deletion or its undoing has renamed that topic since the
    /// offset was stored under this name.
    pub(crate) fn renamed(&self, stored_as: &str, id: TopicId, committed_ms: i64) -> Option<(&str, TopicId)> {
        let topic = if id == TopicId::ZERO {
            // Earlier releases stored some offsets without an id.
            let has_successor = self.0.topic_id(stored_as).is_some();
            let later = self.0.deletions_of(stored_as).iter().filter(|note| !has_successor || committed_ms < note.deleted_at_ms);
            self.0.topic(later.min_by_key(|note| note.position)?.id)?
        } else {
            self.0.topic(id)?
        };
        // A shrink renames topics too, but its command writes the offsets.
        let by_deletion =
            || topic.is_deleted() || is_hidden_name(stored_as) || self.0.deletions_of(stored_as).iter().any(|note| note.id == topic.id);
        let is_of_earlier_life = || self.0.imports.reborn.contains_key(&topic.id);
        (*topic.name != *stored_as && by_deletion() && !is_of_earlier_life()).then_some((&*topic.name, topic.id))
    }

    /// Whether the topic with this id was deleted. False for an id that never existed.
    pub fn was_removed(&self, id: TopicId) -> bool {
        self.0.was_removed(id)
    }

    /// Whether no topic has this id, and one may have had it. What is stored under such an id is of a deleted topic, however long ago that
    /// was, unless these metadata are older than the writer's.
    pub fn is_gone(&self, id: TopicId) -> bool {
        if planted!(OldOffsetServed) { self.was_removed(id) } else { id != TopicId::ZERO && self.0.may_have_had(id) }
    }

    /// The names of all topics, unordered.
    pub fn names(&self) -> Vec<Arc<str>> {
        self.0.topics().filter(|topic| !self.0.is_hidden(topic)).map(|topic| topic.name.clone()).collect()
    }

    /// Those of the names that a member may describe.
    pub fn visible(&self, sight: &Sight, names: &BTreeSet<String>) -> BTreeSet<String> {
        let sees = sight.topics(&self.0);
        names.iter().filter(|name| sees(name)).cloned().collect()
    }

    /// Position in the metadata log.
    pub fn version(&self) -> i64 {
        i64::try_from(self.0.position.index).unwrap_or(i64::MAX)
    }

    /// All settings of a group.
    pub fn group_settings(&self, defaults: &GroupDefaults, group: &str) -> GroupSettings {
        defaults.settings(&self.0, group)
    }

    /// A setting of an individual group, if it is set and a number.
    pub(crate) fn group_setting(&self, group: &str, key: &str) -> Option<i32> {
        let resource = ConfigResource { kind: ConfigResourceKind::Group, name: Arc::from(group) };
        self.0.config(&resource)?.get(key)?.parse().ok()
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Cluster(Arc::new(MetadataImage::empty()))
    }
}

impl PartialEq for Cluster {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Eq for Cluster {}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cluster({:?}, {} topics)", self.0.position, self.0.topic_count())
    }
}
