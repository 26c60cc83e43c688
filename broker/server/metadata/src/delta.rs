//! The changes between two metadata images, so that a shard can create, change and delete its partitions without visiting all of them.
//!
//! Built by `metadata/src/replay.rs`; consecutive deltas can be merged. Read together with the later image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coreline_wire::ids::{BrokerId, PartitionIndex, TopicId, TopicPartition};

use super::image::{ConfigResource, MetadataImage, TopicImage};
use super::security::SecurityImage;

/// The difference between two images.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct MetadataDelta {
    /// Topics that are new in the later image.
    pub topics_created: BTreeSet<TopicId>,
    /// Deleted topics in their last state.
    pub topics_deleted: BTreeMap<TopicId, Arc<TopicImage>>,
    /// Topics that have another name: by a shrink, a deletion or its undoing. `configs_changed` has the old and the new names.
    pub topics_renamed: BTreeSet<TopicId>,
    /// New partitions, including those of new topics.
    pub partitions_created: BTreeSet<TopicPartition>,
    /// Partitions of the earlier image whose leader, replicas or ISR changed.
    pub partitions_changed: BTreeSet<TopicPartition>,
    /// Partitions whose entry in their topic's tier changed. A partition that is opened takes its entry in any case.
    pub tiers_changed: BTreeSet<TopicPartition>,
    /// Resources with changed settings, including deleted topics.
    pub configs_changed: BTreeSet<ConfigResource>,
    /// Brokers that were registered, fenced, unfenced or removed, or have begun a controlled stop.
    pub brokers_changed: BTreeSet<BrokerId>,
    /// A feature level changed.
    pub features_changed: bool,
    /// A client quota changed.
    pub client_quotas_changed: bool,
    /// A user, a token or a right changed.
    pub security_changed: bool,
    /// The leader of the metadata quorum changed.
    pub controller_changed: bool,
}

impl MetadataDelta {
    /// The delta from the empty image to this one, for a shard that starts.
    pub fn full(image: &MetadataImage) -> MetadataDelta {
        MetadataDelta {
            topics_created: image.topics().map(|topic| topic.id).collect(),
            partitions_created: image.all_partitions().map(|(tp, _)| tp).collect(),
            configs_changed: image.configs().map(|(resource, _)| resource.clone()).collect(),
            brokers_changed: image.brokers().map(|broker| broker.id).collect(),
            features_changed: image.features().next().is_some(),
            client_quotas_changed: !image.client_quotas.is_empty(),
            security_changed: *image.security != SecurityImage::default(),
            controller_changed: image.controller_id != BrokerId::NONE,
            ..MetadataDelta::default()
        }
    }

    /// The delta between two images of the same log. Visits all of both.
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> MetadataDelta {
        let mut delta = MetadataDelta::default();
        for topic in before.topics().filter(|topic| after.topic(topic.id).is_none()) {
            delta.topic_deleted(topic);
        }
        delta.topics_created = after.topics().map(|topic| topic.id).filter(|id| before.topic(*id).is_none()).collect();
        for (tp, partition) in after.all_partitions() {
            match before.partition(tp) {
                None => _ = delta.partitions_created.insert(tp),
                Some(was) if was != partition => delta.partition_changed(tp),
                Some(_) => {}
            }
        }
        let resources = before.configs().chain(after.configs()).map(|(resource, _)| resource);
        delta.configs_changed = resources.filter(|resource| before.config(resource) != after.config(resource)).cloned().collect();
        if before.is_cluster() != after.is_cluster() {
            delta.configs_changed.insert(ConfigResource::broker_default());
        }
        let brokers = before.brokers().chain(after.brokers()).map(|broker| broker.id);
        delta.brokers_changed = brokers.filter(|id| before.broker(*id) != after.broker(*id)).collect();
        crate::import::between(before, after, &mut delta);
        let with_other_past = after.pasts().iter().filter(|(id, past)| before.past(**id) != Some(past));
        delta.configs_changed.extend(with_other_past.filter_map(|(id, _)| Some(ConfigResource::topic(after.topic_name(*id)?))));
        crate::tiers::between(before, after, &mut delta);
        delta.features_changed = before.features != after.features;
        delta.client_quotas_changed = before.client_quotas != after.client_quotas;
        delta.security_changed = before.security != after.security;
        delta.controller_changed = before.controller_id != after.controller_id;
        delta
    }

    /// True when nothing changed.
    pub fn is_empty(&self) -> bool {
        *self == MetadataDelta::default()
    }

    /// Appends a later delta to this one; free if this one is empty.
    pub fn append(&mut self, later: MetadataDelta) {
        if self.is_empty() {
            *self = later;
        } else {
            self.merge(&later);
        }
    }

    /// Appends a later delta to this one.
    pub fn merge(&mut self, later: &MetadataDelta) {
        for topic in later.topics_deleted.values() {
            self.topic_deleted(topic);
        }
        self.topics_created.extend(&later.topics_created);
        self.topics_renamed.extend(&later.topics_renamed);
        self.partitions_created.extend(&later.partitions_created);
        for &tp in &later.partitions_changed {
            self.partition_changed(tp);
        }
        self.tiers_changed.extend(&later.tiers_changed);
        self.configs_changed.extend(later.configs_changed.iter().cloned());
        self.brokers_changed.extend(&later.brokers_changed);
        self.features_changed |= later.features_changed;
        self.client_quotas_changed |= later.client_quotas_changed;
        self.security_changed |= later.security_changed;
        self.controller_changed |= later.controller_changed;
    }

    pub(crate) fn partition_changed(&mut self, tp: TopicPartition) {
        // A change of a new partition is part of its creation.
        if !self.partitions_created.contains(&tp) {
            self.partitions_changed.insert(tp);
        }
    }

    pub(crate) fn topic_deleted(&mut self, topic: &Arc<TopicImage>) {
        let all = (0..topic.partitions.len()).map(|index| TopicPartition { topic: topic.id, partition: index as PartitionIndex });
        for tp in all {
            self.partitions_created.remove(&tp);
            self.partitions_changed.remove(&tp);
        }
        // A topic that is created and deleted within one delta is not visible.
        if !self.topics_created.remove(&topic.id) {
            self.topics_deleted.insert(topic.id, Arc::clone(topic));
        }
    }
}
