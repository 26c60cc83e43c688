//! Fills an image from a snapshot, and keeps its indexes in step. Every other change is a record (`replay.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_wire::ids::{BrokerId, TopicPartition};

use crate::client_quota::{QuotaEntity, QuotaValues};
use crate::deleted::legacy;
use crate::image::ConfigMap;
use crate::{BrokerImage, ConfigResource, MetadataImage, PartitionImage, TopicImage};

/// The image that is being filled.
#[derive(Debug)]
pub struct Restore<'a>(pub &'a mut MetadataImage);

impl Restore<'_> {
    /// The brokers.
    pub fn brokers(&mut self) -> &mut BTreeMap<BrokerId, Arc<BrokerImage>> {
        Arc::make_mut(&mut self.0.brokers)
    }

    /// The levels of features.
    pub fn features(&mut self) -> &mut BTreeMap<Arc<str>, i16> {
        Arc::make_mut(&mut self.0.features)
    }

    /// Adds a topic. False if its name or id was there already; the image is then of no use.
    #[must_use]
    pub fn add_topic(&mut self, topic: TopicImage) -> bool {
        let (id, name) = (topic.id, Arc::clone(&topic.name));
        self.0.partition_count += topic.partitions.len();
        self.0.index_name(&name, id).is_none() && self.0.topics.insert(id, Arc::new(topic)).is_none()
    }

    /// A partition of a topic that was added.
    pub fn partition(&mut self, tp: TopicPartition) -> Option<&mut PartitionImage> {
        Arc::make_mut(self.0.topics.get_mut(&tp.topic)?).partitions.get_mut(usize::try_from(tp.partition).ok()?)
    }

    /// Adds the settings of a resource.
    pub fn add_config(&mut self, resource: ConfigResource, overrides: ConfigMap) {
        if legacy::is_note(resource.kind, &resource.name) {
            return overrides.iter().for_each(|(key, value)| _ = legacy::read_note(self.0, key, Some(value)));
        }
        self.0.configs.insert(resource, Arc::new(overrides));
    }

    /// Adds the quotas of an entity.
    pub fn add_quotas(&mut self, entity: QuotaEntity, values: QuotaValues) {
        Arc::make_mut(&mut self.0.client_quotas).insert(entity, values);
    }
}
