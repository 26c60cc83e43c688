//! The tiers of topics: which topics have one, how far each partition is uploaded, and who owns the store. Needs `tier.version` 1.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_tier::entry::Entry;
use coreline_tier::lease::Lease;
use coreline_tier::name::Id;
use coreline_wire::ids::{PartitionIndex, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::{ConfigResource, MetadataDelta, MetadataImage};

/// All that the metadata know of tiered storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TierImage {
    /// The cluster's claim to its store, from the first tiered topic on.
    pub lease: Option<Lease>,
    /// The topics with `remote.storage.enable=true`.
    pub topics: BTreeMap<TopicId, Arc<TopicTier>>,
    /// Tiers that no topic has any more, with their numbers of partitions, until their folders are empty.
    pub dropped: BTreeMap<Id, i32>,
}

/// The tier of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicTier {
    /// Names its folder.
    pub id: Id,
    /// A partition without an entry has the default one.
    pub entries: BTreeMap<PartitionIndex, Arc<Entry>>,
}

/// A change of [`TierImage`]. Variants are only added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierRecord {
    /// A topic gets a tier.
    Begin(TopicId, Id),
    /// A topic loses its tier, which is dropped.
    End(TopicId),
    /// The whole new entry of a partition.
    Entry(TopicPartition, Box<Entry>),
    /// The new lease.
    Lease(Lease),
    /// A dropped tier with its number of partitions; `None` once its folder is empty.
    Dropped(Id, Option<i32>),
}

impl TierImage {
    /// True while nothing in a store depends on the metadata.
    pub fn is_idle(&self) -> bool {
        self.topics.is_empty() && self.dropped.is_empty()
    }

    /// The tier of a partition and its entry.
    pub fn of(&self, partition: TopicPartition) -> Option<(Id, Arc<Entry>)> {
        let tier = self.topics.get(&partition.topic)?;
        Some((tier.id, tier.entries.get(&partition.partition).cloned().unwrap_or_default()))
    }

    /// The records that rebuild it, for a snapshot.
    pub fn records(&self) -> Vec<TierRecord> {
        let mut records = Vec::from_iter(self.lease.clone().map(TierRecord::Lease));
        for (&topic, tier) in &self.topics {
            records.push(TierRecord::Begin(topic, tier.id));
            for (&partition, entry) in &tier.entries {
                records.push(TierRecord::Entry(TopicPartition { topic, partition }, Box::new(Entry::clone(entry))));
            }
        }
        records.extend(self.dropped.iter().map(|(id, partitions)| TierRecord::Dropped(*id, Some(*partitions))));
        records
    }
}

/// Applies one record.
pub fn replay(image: &mut MetadataImage, delta: &mut MetadataDelta, record: &TierRecord) {
    match record {
        TierRecord::Begin(topic, id) => {
            let Some(name) = image.topic_name(*topic) else {
                return tracing::error!(%topic, "ignored Tier record: the topic does not exist");
            };
            // Partitions learn of their tier as they do of settings.
            delta.configs_changed.insert(ConfigResource::topic(name));
            Arc::make_mut(&mut image.tiers).topics.insert(*topic, Arc::new(TopicTier { id: *id, entries: BTreeMap::new() }));
        }
        TierRecord::End(topic) => {
            let Some(topic) = image.topic(*topic).cloned() else { return };
            delta.configs_changed.insert(ConfigResource::topic(&topic.name));
            drop_tier(image, topic.id, topic.partitions.len());
        }
        TierRecord::Entry(partition, entry) => {
            let Some(tier) = Arc::make_mut(&mut image.tiers).topics.get_mut(&partition.topic) else {
                return tracing::error!(%partition, "ignored Tier record: the topic has no tier");
            };
            Arc::make_mut(tier).entries.insert(partition.partition, Arc::new(Entry::clone(entry)));
            delta.tiers_changed.insert(*partition);
        }
        TierRecord::Lease(lease) => Arc::make_mut(&mut image.tiers).lease = Some(lease.clone()),
        TierRecord::Dropped(id, Some(partitions)) => _ = Arc::make_mut(&mut image.tiers).dropped.insert(*id, *partitions),
        TierRecord::Dropped(id, None) => _ = Arc::make_mut(&mut image.tiers).dropped.remove(id),
    }
}

/// Notes that the objects of a topic's tier are unwanted, if it has one.
pub(crate) fn drop_tier(image: &mut MetadataImage, topic: TopicId, partitions: usize) {
    if let Some(id) = image.tiers.topics.get(&topic).map(|tier| tier.id) {
        let tiers = Arc::make_mut(&mut image.tiers);
        tiers.topics.remove(&topic);
        tiers.dropped.insert(id, partitions as i32);
    }
}

/// Adds what tiers have changed between two images to the rest of their delta.
pub(crate) fn between(before: &MetadataImage, after: &MetadataImage, delta: &mut MetadataDelta) {
    for (&topic, now) in &after.tiers.topics {
        let was = before.tiers.topics.get(&topic).filter(|was| was.id == now.id);
        if was.is_none() {
            delta.configs_changed.extend(after.topic_name(topic).map(|name| ConfigResource::topic(name)));
        }
        let changed = now.entries.iter().filter(|(index, entry)| was.and_then(|was| was.entries.get(index)) != Some(entry));
        delta.tiers_changed.extend(changed.map(|(&partition, _)| TopicPartition { topic, partition }));
    }
}
