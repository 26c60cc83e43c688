//! The immutable image of the cluster's metadata: brokers, topics, partitions, configurations, features.
//!
//! `metadata/src/replay.rs` creates each image from the previous one and a batch of records; unchanged parts are shared. Nodes that applied
//! the same records have equal images. Every shard reads the current one through an `Arc`.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_wire::ids::{BrokerId, PartitionIndex, ProducerId, TopicId, TopicPartition};

use super::client_quota::ClientQuotas;
use super::import::ImportImage;
use super::node::{DirectoryEpochs, FormerDurability, NodeFacts};
pub use super::partition::PartitionImage;
use super::removed_topics::RemovedTopics;
use super::schemas::SchemaImage;
use super::security::SecurityImage;
use super::shared_map::{BucketKey, SharedMap, fnv1a};
use super::topic_name;

/// The settings of one configuration resource, by key.
pub type ConfigMap = BTreeMap<Arc<str>, Arc<str>>;

/// The last entry of the metadata log that is part of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ImagePosition {
    /// Quorum epoch (the Raft term) of the last applied entry.
    pub quorum_epoch: u64,
    /// Index of the last applied entry; 0 before the first.
    pub index: u64,
}

/// The state of the cluster at one position of the metadata log.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct MetadataImage {
    /// Its position in the metadata log.
    pub position: ImagePosition,
    /// The cluster id (22 characters); empty before the first record.
    pub cluster_id: Arc<str>,
    /// Node that leads the metadata quorum; -1 before the first leader.
    pub controller_id: BrokerId,
    /// First producer id that is not allocated in a block.
    pub next_producer_id: ProducerId,
    /// Users, tokens and rights.
    pub security: Arc<SecurityImage>,
    /// The topics that are closed to clients.
    pub imports: Arc<ImportImage>,
    /// The schema registry.
    pub schemas: Arc<SchemaImage>,
    /// Tiered storage.
    pub tiers: Arc<super::tiers::TierImage>,
    pub(crate) brokers: Arc<BTreeMap<BrokerId, Arc<BrokerImage>>>,
    pub(crate) topics: SharedMap<TopicId, Arc<TopicImage>>,
    pub(crate) topic_ids: SharedMap<Arc<str>, TopicId>,
    /// Name by collision form, for the names that contain `.` or `_`.
    pub(crate) topic_forms: SharedMap<Arc<str>, Arc<str>>,
    pub(crate) configs: SharedMap<ConfigResource, Arc<ConfigMap>>,
    pub(crate) features: Arc<BTreeMap<Arc<str>, i16>>,
    pub(crate) client_quotas: Arc<ClientQuotas>,
    /// Highest id that a node of the cluster has had, so that none is given twice; `None` while the node runs alone.
    pub highest_node_id: Option<BrokerId>,
    /// The weaker classes that topics had before their present ones.
    pub former_durability: Arc<BTreeMap<TopicId, FormerDurability>>,
    /// True once the metadata log has had a slack, which release 0.2.0 cannot read.
    pub has_had_slack: bool,
    pub(crate) partition_count: usize,
    pub(crate) deletions: super::deleted::Deletions,
    /// The topics that were deleted.
    pub removed_topics: RemovedTopics,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    /// Its node id.
    pub id: BrokerId,
    /// Random id that the broker generates at each start.
    pub incarnation: [u8; 16],
    /// Broker epoch: increases with each registration (KIP-903).
    pub epoch: i64,
    /// Where clients reach it, one for each listener that it advertises.
    pub endpoints: Vec<Endpoint>,
    /// Rack, if set.
    pub rack: Option<Arc<str>>,
    /// A fenced broker is registered, but leads no partitions and is not visible to clients.
    pub fenced: bool,
    /// A controlled stop has begun: the node gets no leader and enters no ISR until it registers again.
    pub leaving: bool,
    /// `None` for a node that runs alone.
    pub node: Option<NodeFacts>,
    /// The history of its data directory in the cluster.
    pub directory_epochs: DirectoryEpochs,
}

/// An advertised listener.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Endpoint {
    /// Listener name, e.g. `PLAINTEXT`.
    pub name: String,
    /// Host name or address for clients.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

impl Endpoint {
    /// The listener that connections on the operator socket have. No broker advertises it.
    pub const OPERATOR: &str = "OPERATOR";
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicImage {
    /// Its id. Only an import uses that of a deleted topic again.
    pub id: TopicId,
    /// Its name.
    pub name: Arc<str>,
    /// Partitions by number, from 0 without gaps.
    pub partitions: Vec<PartitionImage>,
}

/// Type of a configuration resource, with Kafka's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize, strum::FromRepr)]
#[repr(i8)]
pub enum ConfigResourceKind {
    /// A topic, by name.
    Topic = 2,
    /// A broker by its decimal id; the empty name is the default of all brokers.
    Broker = 4,
    /// A client metrics subscription, by name.
    ClientMetrics = 16,
    /// A group, by group id.
    Group = 32,
}

impl ConfigResourceKind {
    /// The type with this Kafka code.
    pub fn from_code(code: i8) -> Option<ConfigResourceKind> {
        ConfigResourceKind::from_repr(code)
    }
}

/// A configuration resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct ConfigResource {
    /// Its kind.
    pub kind: ConfigResourceKind,
    /// Its name within the kind.
    pub name: Arc<str>,
}

impl ConfigResource {
    /// The resource of a topic.
    pub fn topic(name: &str) -> ConfigResource {
        ConfigResource { kind: ConfigResourceKind::Topic, name: Arc::from(name) }
    }

    /// The resource of one broker.
    pub fn broker(id: BrokerId) -> ConfigResource {
        ConfigResource { kind: ConfigResourceKind::Broker, name: Arc::from(id.to_string()) }
    }

    /// The default of all brokers.
    pub fn broker_default() -> ConfigResource {
        ConfigResource { kind: ConfigResourceKind::Broker, name: Arc::from("") }
    }
}

impl BucketKey for ConfigResource {
    fn bucket_hash(&self) -> u64 {
        fnv1a(self.name.as_bytes()) ^ self.kind as u64
    }
}

impl MetadataImage {
    /// The image without its position and controller, to compare what two logs hold.
    pub fn content(&self) -> Self {
        Self { position: ImagePosition::default(), controller_id: BrokerId::new(0), ..self.clone() }
    }

    /// True if this topic was certainly removed, and no import has brought its id back. See also [`MetadataImage::may_have_had`].
    pub fn was_removed(&self, id: TopicId) -> bool {
        self.topic(id).is_none() && self.removed_topics.contains(id)
    }

    /// True if [`MetadataImage::was_removed`] knows every removal. It forgets the oldest ones beyond a limit.
    pub fn knows_all_removed(&self) -> bool {
        self.removed_topics.is_complete()
    }

    /// Marks all earlier removals as unknown.
    pub fn forget_removed(&mut self) {
        self.removed_topics = RemovedTopics::unknown();
    }

    /// The image before the first record.
    pub fn empty() -> MetadataImage {
        MetadataImage { controller_id: BrokerId::NONE, ..MetadataImage::default() }
    }

    /// A topic by its id, also a deleted one that is still kept. See [`MetadataImage::live_topic`].
    pub fn topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    /// A topic by its name.
    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic(self.topic_id(name)?)
    }

    /// A topic's id by its name. A deleted topic is not found.
    pub fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topic_ids.get(name).copied().filter(|_| !super::deleted::is_hidden_name(name))
    }

    /// An existing topic whose name differs from this one at most by `.` and `_`.
    pub fn colliding_topic(&self, name: &str) -> Option<&Arc<str>> {
        if !topic_name::may_collide(name) {
            return None;
        }
        self.topic_forms.get(topic_name::collision_form(name).as_str())
    }

    /// Enters a topic into the indexes by name. Returns the topic that had the name.
    pub(crate) fn index_name(&mut self, name: &Arc<str>, id: TopicId) -> Option<TopicId> {
        if topic_name::may_collide(name) {
            self.topic_forms.insert(Arc::from(topic_name::collision_form(name)), Arc::clone(name));
        }
        self.topic_ids.insert(Arc::clone(name), id)
    }

    pub(crate) fn forget_name(&mut self, name: &str) {
        self.topic_ids.remove(name);
        if topic_name::may_collide(name) {
            self.topic_forms.remove(topic_name::collision_form(name).as_str());
        }
    }

    /// A topic's name by its id.
    pub fn topic_name(&self, id: TopicId) -> Option<&Arc<str>> {
        self.topic(id).map(|topic| &topic.name)
    }

    /// A partition.
    pub fn partition(&self, tp: TopicPartition) -> Option<&PartitionImage> {
        self.topic(tp.topic)?.partition(tp.partition)
    }

    /// True when the partition exists.
    pub fn contains(&self, tp: TopicPartition) -> bool {
        self.partition(tp).is_some()
    }

    /// All topics, in unspecified order.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.iter().map(|(_, topic)| topic)
    }

    /// All topics, sorted by name. Costs a sort.
    pub fn topics_sorted(&self) -> Vec<&Arc<TopicImage>> {
        let mut all: Vec<_> = self.topics().collect();
        all.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        all
    }

    /// Number of topics.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// The partitions that do not [rest](MetadataImage::is_resting), in unspecified order.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &PartitionImage)> {
        let has_inert = self.has_inert_deletions();
        self.topics().flat_map(move |topic| {
            let is_inert = has_inert && topic.is_deleted();
            topic.numbered().filter(move |(_, partition)| !is_inert || partition.is_moving())
        })
    }

    /// The same with those that rest, for whatever concerns their files.
    pub fn all_partitions(&self) -> impl Iterator<Item = (TopicPartition, &PartitionImage)> {
        self.topics().flat_map(|topic| topic.numbered())
    }

    /// Client quotas by entity.
    pub fn client_quotas(&self) -> &Arc<ClientQuotas> {
        &self.client_quotas
    }

    /// A broker, fenced or not.
    pub fn broker(&self, id: BrokerId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(&id)
    }

    /// Removes the listeners of all brokers, and replaces their addresses between nodes. For the clone of a cluster.
    pub fn forget_addresses(&mut self, instead: &str) {
        for broker in Arc::make_mut(&mut self.brokers).values_mut().map(Arc::make_mut) {
            broker.endpoints.clear();
            broker.node.iter_mut().for_each(|node| instead.clone_into(&mut node.address));
        }
    }

    /// All registered brokers by id, including fenced ones.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values()
    }

    /// The brokers that are visible to clients, by id.
    pub fn live_brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.values().filter(|broker| !broker.fenced)
    }

    /// The settings of a resource, if it has any.
    pub fn config(&self, resource: &ConfigResource) -> Option<&Arc<ConfigMap>> {
        self.configs.get(resource)
    }

    /// The settings of a topic, if it has any.
    pub fn topic_config(&self, name: &str) -> Option<&Arc<ConfigMap>> {
        self.configs.get(&ConfigResource::topic(name))
    }

    /// All resources with overrides, in unspecified order.
    pub fn configs(&self) -> impl Iterator<Item = (&ConfigResource, &Arc<ConfigMap>)> {
        self.configs.iter()
    }

    /// The finalized level of a feature; `None` if it is not finalized.
    pub fn feature(&self, name: &str) -> Option<i16> {
        self.features.get(name).copied()
    }

    /// All finalized features, by name.
    pub fn features(&self) -> impl Iterator<Item = (&Arc<str>, i16)> {
        self.features.iter().map(|(name, level)| (name, *level))
    }
}

impl TopicImage {
    /// A partition by its number.
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionImage> {
        self.partitions.get(usize::try_from(index).ok()?)
    }

    /// Its partitions with their ids.
    pub fn numbered(&self) -> impl Iterator<Item = (TopicPartition, &PartitionImage)> {
        (0..).zip(&self.partitions).map(|(partition, state)| (TopicPartition { topic: self.id, partition }, state))
    }

    /// True for internal topics.
    pub fn is_internal(&self) -> bool {
        is_internal_topic(&self.name)
    }
}

impl BrokerImage {
    /// True if the broker may enter an ISR and be elected: it is neither fenced nor stopping.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.leaving
    }

    /// The endpoint of a listener, if the broker advertises one of that name. The operator socket sees every broker, by its first one.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        let for_operator = || self.endpoints.first().filter(|_| listener == Endpoint::OPERATOR);
        self.endpoints.iter().find(|endpoint| endpoint.name == listener).or_else(for_operator)
    }
}

/// Name of the topic that holds group and offset records.
pub const GROUP_OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Name of the topic that holds transaction records.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// Name of the topic that holds how far share groups have come.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// True for the topics that coordinators write. They are compacted, keep their partitions, and grow with the cluster.
pub fn is_coordinator_topic(name: &str) -> bool {
    name == GROUP_OFFSETS_TOPIC || name == TRANSACTION_STATE_TOPIC || name == SHARE_STATE_TOPIC
}

/// True for the names that Kafka marks as internal in Metadata.
pub fn is_internal_topic(name: &str) -> bool {
    is_coordinator_topic(name)
}
