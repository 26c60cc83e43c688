//! The metadata snapshot: an image and its log position, encoded with rkyv and validated when read.
//!
//! Topics, brokers, configurations and features are stored in sorted order, so equal images give equal bytes.
//! `coreline_storage::snapshot_file` adds the checksum and keeps two generations. Caller: `state_machine`.
//!
//! A node that runs alone writes version 1. Version 2 is for clusters: the bytes of version 1, then `snapshot_cluster.rs` in postcard, its
//! length as a u64, and a magic. Version 3 is written once there are users or rights: the bytes of version 1 or 2, then the security
//! records in the same way. Version 4 adds the imports likewise, once there has been one, and version 5 the records of the schema
//! registry, once it is used. Version 6 adds those of tiered storage, and version 7 the deletions, once they have records of their own.
//! Version 8 adds the slacks, once there has been one, version 9 what a standby has, version 10 what a live site remembers, and version 11
//! the gaps of takeovers. The bytes name their version themselves, because they also travel between nodes.
//!
//! In every version the deleted topics come first, where earlier releases overlook them: rkyv reads from the end.

use std::collections::BTreeMap;
use std::sync::Arc;

use coreline_metadata::client_quota::{QuotaEntity, QuotaEntityType, QuotaValues};
use coreline_metadata::deleted::{StoredDeletions, legacy};
use coreline_metadata::image::{ConfigMap, PartitionImage};
use coreline_metadata::import::ImportImage;
use coreline_metadata::node::DirectoryEpochs;
use coreline_metadata::planted::planted;
use coreline_metadata::removed_topics::RemovedTopics;
use coreline_metadata::restore::Restore;
use coreline_metadata::schemas::SchemaRecord;
use coreline_metadata::security::SecurityRecord;
use coreline_metadata::slack::Slack;
use coreline_metadata::standby::StandbyImage;
use coreline_metadata::tiers::{self, TierRecord};
use coreline_metadata::{BrokerImage, ConfigResource, ConfigResourceKind, Endpoint, ImagePosition, MetadataImage, TopicImage};
use coreline_wire::ids::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition};
use rkyv::rancor;
use rkyv::util::AlignedVec;

use super::snapshot_cluster::ClusterContent;
use super::stored::{StoredLogId, StoredMembershipConfig};

/// Newest version of the content that this build reads and writes.
pub(crate) const CONTENT_VERSION: u32 = 11;
/// The end of version 2. Version 1 ends with the length of a short list, so never with this.
const CLUSTER_MAGIC: &[u8; 8] = b"CLQSvrs2";
/// The end of version 3.
const SECURITY_MAGIC: &[u8; 8] = b"CLQSvrs3";
/// The end of version 4.
const IMPORTS_MAGIC: &[u8; 8] = b"CLQSvrs4";
/// The end of version 5.
const SCHEMAS_MAGIC: &[u8; 8] = b"CLQSvrs5";
/// The end of version 6.
const TIERS_MAGIC: &[u8; 8] = b"CLQSvrs6";
/// The end of version 7.
const DELETIONS_MAGIC: &[u8; 8] = b"CLQSvrs7";
/// The end of version 8.
const SLACKS_MAGIC: &[u8; 8] = b"CLQSvrs8";
/// The end of version 9.
const STANDBY_MAGIC: &[u8; 8] = b"CLQSvrs9";
/// The end of version 10.
const SITE_MAGIC: &[u8; 8] = b"CLQSvr10";
/// The end of version 11.
const GAPS_MAGIC: &[u8; 8] = b"CLQSvr11";
/// The start of a snapshot with the deleted topics. Their length as a u64 follows, then they in postcard, then zeros up to [`ALIGNMENT`].
const REMOVED_MAGIC: &[u8; 8] = b"CLQSgone";
/// What rkyv needs of the place of its bytes.
const ALIGNMENT: usize = 16;
/// Maximum size of a snapshot in bytes, enough for about ten million partitions.
pub const CONTENT_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// The version of encoded content.
pub fn version_of(bytes: &[u8]) -> u32 {
    match bytes.last_chunk() {
        Some(GAPS_MAGIC) => 11,
        Some(SITE_MAGIC) => 10,
        Some(STANDBY_MAGIC) => 9,
        Some(SLACKS_MAGIC) => 8,
        Some(DELETIONS_MAGIC) => 7,
        Some(TIERS_MAGIC) => 6,
        Some(SCHEMAS_MAGIC) => 5,
        Some(IMPORTS_MAGIC) => 4,
        Some(SECURITY_MAGIC) => 3,
        Some(CLUSTER_MAGIC) => 2,
        _ => 1,
    }
}

/// A snapshot's content.
#[derive(Clone, Debug, PartialEq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct SnapshotContent {
    /// The last log entry that the snapshot covers.
    pub last: Option<StoredLogId>,
    /// Entry that set the membership.
    pub membership_id: Option<StoredLogId>,
    /// Members of the quorum.
    pub membership: StoredMembershipConfig,
    quorum_epoch: u64,
    index: u64,
    cluster_id: String,
    next_producer_id: i64,
    brokers: Vec<StoredBroker>,
    topics: Vec<StoredTopic>,
    configs: Vec<StoredConfig>,
    features: Vec<(String, i16)>,
    #[rkyv(with = rkyv::with::Skip)]
    cluster: Option<ClusterContent>,
    #[rkyv(with = rkyv::with::Skip)]
    security: Vec<SecurityRecord>,
    #[rkyv(with = rkyv::with::Skip)]
    imports: Arc<ImportImage>,
    #[rkyv(with = rkyv::with::Skip)]
    schemas: Vec<SchemaRecord>,
    #[rkyv(with = rkyv::with::Skip)]
    tiers: Vec<TierRecord>,
    #[rkyv(with = rkyv::with::Skip)]
    deletions: Option<StoredDeletions>,
    #[rkyv(with = rkyv::with::Skip)]
    slacks: Option<Vec<(TopicPartition, Slack)>>,
    #[rkyv(with = rkyv::with::Skip)]
    removed: RemovedTopics,
}

#[derive(Clone, Debug, PartialEq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredBroker {
    id: i32,
    incarnation: [u8; 16],
    epoch: i64,
    endpoints: Vec<(String, String, u16)>,
    rack: Option<String>,
    fenced: bool,
}

#[derive(Clone, Debug, PartialEq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredTopic {
    id: [u8; 16],
    name: String,
    /// The distinct replica lists of the partitions.
    replicas: Vec<Vec<i32>>,
    partitions: Vec<StoredPartition>,
}

#[derive(Clone, Copy, Debug, PartialEq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredPartition {
    /// Index of the replicas in the topic's lists.
    replicas: u32,
    /// Index of the in-sync replicas in the topic's lists.
    isr: u32,
    leader: i32,
    leader_epoch: i32,
    partition_epoch: i32,
}

#[derive(Clone, Debug, PartialEq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct StoredConfig {
    kind: i8,
    name: String,
    overrides: Vec<(String, String)>,
}

impl SnapshotContent {
    /// Creates the content from an image and its log position.
    pub fn of(
        image: &MetadataImage,
        last: Option<StoredLogId>,
        membership_id: Option<StoredLogId>,
        membership: StoredMembershipConfig,
    ) -> SnapshotContent {
        let notes = legacy::notes(image);
        let mut configs: Vec<_> = image.configs().chain(notes.iter().map(|(resource, notes)| (resource, notes))).collect();
        configs.sort_unstable_by_key(|(resource, _)| *resource);
        let slacks = image.all_partitions().filter_map(|(id, partition)| Some((id, partition.slack.as_deref()?.clone())));
        SnapshotContent {
            last,
            membership_id,
            membership,
            quorum_epoch: image.position.quorum_epoch,
            index: image.position.index,
            cluster_id: image.cluster_id.to_string(),
            next_producer_id: image.next_producer_id.get(),
            brokers: image.brokers().map(|broker| store_broker(broker)).collect(),
            topics: image.topics_sorted().into_iter().map(|topic| store_topic(topic)).collect(),
            configs: configs
                .into_iter()
                .map(|(resource, overrides)| store_config(resource, overrides))
                .chain(image.client_quotas().iter().map(|(entity, values)| store_quotas(entity, values)))
                .collect(),
            features: image.features().map(|(name, level)| (name.to_string(), level)).collect(),
            cluster: ClusterContent::of(image),
            security: image.security.records(),
            imports: Arc::clone(&image.imports),
            schemas: image.schemas.records(),
            tiers: image.tiers.records(),
            deletions: StoredDeletions::of(image),
            slacks: image.has_had_slack.then(|| slacks.collect()),
            removed: if planted!(OldOffsetServed) { RemovedTopics::unknown() } else { image.removed_topics.clone() },
        }
    }

    /// Encodes the content. This takes about 300 ns per partition.
    pub fn to_bytes(&self) -> AlignedVec {
        let (mut bytes, removed) = (AlignedVec::new(), postcard::to_stdvec(&self.removed).expect("the content is plain data"));
        [REMOVED_MAGIC, &(removed.len() as u64).to_le_bytes(), &removed[..]].iter().for_each(|piece| bytes.extend_from_slice(piece));
        bytes.resize(bytes.len().next_multiple_of(ALIGNMENT), 0);
        let mut bytes = rkyv::api::high::to_bytes_in::<_, rancor::Error>(self, bytes).expect("the content is plain data");
        if let Some(cluster) = &self.cluster {
            append_part(&mut bytes, cluster, CLUSTER_MAGIC);
        }
        if !self.security.is_empty() {
            append_part(&mut bytes, &self.security, SECURITY_MAGIC);
        }
        if *self.imports != ImportImage::default() {
            append_part(&mut bytes, &*self.imports, IMPORTS_MAGIC);
        }
        if !self.schemas.is_empty() {
            append_part(&mut bytes, &self.schemas, SCHEMAS_MAGIC);
        }
        if !self.tiers.is_empty() {
            append_part(&mut bytes, &self.tiers, TIERS_MAGIC);
        }
        if let Some(deletions) = &self.deletions {
            append_part(&mut bytes, deletions, DELETIONS_MAGIC);
        }
        if let Some(slacks) = &self.slacks {
            append_part(&mut bytes, slacks, SLACKS_MAGIC);
        }
        if self.imports.standby != StandbyImage::default() {
            append_part(&mut bytes, &self.imports.standby, STANDBY_MAGIC);
        }
        if self.imports.site != Default::default() {
            append_part(&mut bytes, &self.imports.site, SITE_MAGIC);
        }
        if !self.imports.gaps.is_empty() {
            append_part(&mut bytes, &self.imports.gaps, GAPS_MAGIC);
        }
        bytes
    }

    /// Decodes untrusted bytes. The error is a message.
    pub fn from_bytes(bytes: &[u8]) -> Result<SnapshotContent, String> {
        let invalid = |why: &dyn std::fmt::Display| format!("the metadata snapshot is invalid: {why}");
        let (bytes, gaps) = take_part(bytes, GAPS_MAGIC).map_err(|why| invalid(&format!("its part for gaps: {why}")))?;
        let (bytes, site) = take_part(bytes, SITE_MAGIC).map_err(|why| invalid(&format!("its part for a live site: {why}")))?;
        let (bytes, standby) = take_part(bytes, STANDBY_MAGIC).map_err(|why| invalid(&format!("its part for a standby: {why}")))?;
        let (bytes, slacks) = take_part(bytes, SLACKS_MAGIC).map_err(|why| invalid(&format!("its part for slacks: {why}")))?;
        let (bytes, deletions) = take_part(bytes, DELETIONS_MAGIC).map_err(|why| invalid(&format!("its part for deletions: {why}")))?;
        let (bytes, tiers) = take_part(bytes, TIERS_MAGIC).map_err(|why| invalid(&format!("its part for tiers: {why}")))?;
        let (bytes, schemas) = take_part(bytes, SCHEMAS_MAGIC).map_err(|why| invalid(&format!("its part for schemas: {why}")))?;
        let (bytes, imports) = take_part(bytes, IMPORTS_MAGIC).map_err(|why| invalid(&format!("its part for imports: {why}")))?;
        let (bytes, security) = take_part(bytes, SECURITY_MAGIC).map_err(|why| invalid(&format!("its part for security: {why}")))?;
        let (bytes, cluster) = take_part(bytes, CLUSTER_MAGIC).map_err(|why| invalid(&format!("its part for the cluster: {why}")))?;
        let removed = removed_topics(bytes).ok_or_else(|| invalid(&"its part for deleted topics cannot be read"))?;
        let mut aligned = AlignedVec::<ALIGNMENT>::with_capacity(bytes.len());
        aligned.extend_from_slice(bytes);
        let content = rkyv::from_bytes::<SnapshotContent, rancor::Error>(&aligned).map_err(|error| invalid(&error))?;
        Ok(SnapshotContent {
            cluster,
            security: security.unwrap_or_default(),
            imports: Arc::new(ImportImage {
                standby: standby.unwrap_or_default(),
                site: site.unwrap_or_default(),
                gaps: gaps.unwrap_or_default(),
                ..imports.unwrap_or_default()
            }),
            schemas: schemas.unwrap_or_default(),
            tiers: tiers.unwrap_or_default(),
            deletions,
            slacks,
            removed,
            ..content
        })
    }

    /// Builds the image. The error message describes a contradiction in the content.
    pub(crate) fn to_image(&self) -> Result<MetadataImage, String> {
        let mut image = MetadataImage::empty();
        image.position = ImagePosition { quorum_epoch: self.quorum_epoch, index: self.index };
        image.cluster_id = Arc::from(self.cluster_id.as_str());
        image.next_producer_id = ProducerId::new(self.next_producer_id);
        let mut restore = Restore(&mut image);
        restore.brokers().extend(self.brokers.iter().map(|broker| (BrokerId::new(broker.id), Arc::new(load_broker(broker)))));
        restore.features().extend(self.features.iter().map(|(name, level)| (Arc::from(name.as_str()), *level)));
        for stored in &self.topics {
            if !restore.add_topic(load_topic(stored)?) {
                return Err(format!("topic {} is in the metadata snapshot twice", stored.name));
            }
        }
        for stored in &self.configs {
            if stored.kind == CLIENT_QUOTAS {
                let (entity, values) = load_quotas(stored)?;
                restore.add_quotas(entity, values);
                continue;
            }
            let kind = ConfigResourceKind::from_code(stored.kind)
                .ok_or_else(|| format!("unknown kind {} of configuration resource in the metadata snapshot", stored.kind))?;
            let overrides: ConfigMap =
                stored.overrides.iter().map(|(key, value)| (Arc::from(key.as_str()), Arc::from(value.as_str()))).collect();
            restore.add_config(ConfigResource { kind, name: Arc::from(stored.name.as_str()) }, overrides);
        }
        image.imports = Arc::clone(&self.imports);
        image.removed_topics = self.removed.clone();
        if let Some(cluster) = &self.cluster {
            cluster.add_to(&mut image)?;
        }
        self.security.iter().for_each(|record| Arc::make_mut(&mut image.security).replay(record));
        self.schemas.iter().for_each(|record| Arc::make_mut(&mut image.schemas).replay(record));
        self.tiers.iter().for_each(|record| tiers::replay(&mut image, &mut Default::default(), record));
        self.deletions.iter().for_each(|deletions| deletions.add_to(&mut image));
        image.has_had_slack = self.slacks.is_some();
        for (id, slack) in self.slacks.iter().flatten() {
            let mut restore = Restore(&mut image);
            let partition = restore.partition(*id).ok_or_else(|| format!("partition {id} in the metadata snapshot belongs to no topic"))?;
            partition.slack = Some(Arc::new(slack.clone()));
        }
        Ok(image)
    }
}

fn append_part(bytes: &mut AlignedVec, part: &impl serde::Serialize, magic: &[u8; 8]) {
    let part = postcard::to_stdvec(part).expect("the content is plain data");
    [&part[..], &(part.len() as u64).to_le_bytes(), magic].iter().for_each(|piece| bytes.extend_from_slice(piece));
}

/// Splits off the last part, if it ends with this magic.
fn take_part<'a, T: serde::de::DeserializeOwned>(bytes: &'a [u8], magic: &[u8; 8]) -> Result<(&'a [u8], Option<T>), String> {
    let Some((rest, len)) = bytes.strip_suffix(magic).and_then(<[u8]>::split_last_chunk) else { return Ok((bytes, None)) };
    let start = usize::try_from(u64::from_le_bytes(*len)).ok().and_then(|len| rest.len().checked_sub(len));
    let (first, part) = rest.split_at(start.ok_or("it is longer than the whole")?);
    Ok((first, Some(postcard::from_bytes(part).map_err(|error| error.to_string())?)))
}

/// The deleted topics at the start of the bytes; unknown ones if an earlier release has written them.
fn removed_topics(bytes: &[u8]) -> Option<RemovedTopics> {
    let Some(rest) = bytes.strip_prefix(REMOVED_MAGIC) else { return Some(RemovedTopics::unknown()) };
    let (len, rest) = rest.split_first_chunk()?;
    postcard::from_bytes(rest.get(..usize::try_from(u64::from_le_bytes(*len)).ok()?)?).ok().filter(RemovedTopics::is_valid)
}

fn store_broker(broker: &BrokerImage) -> StoredBroker {
    StoredBroker {
        id: broker.id.get(),
        incarnation: broker.incarnation,
        epoch: broker.epoch,
        endpoints: broker.endpoints.iter().map(|at| (at.name.clone(), at.host.clone(), at.port)).collect(),
        rack: broker.rack.as_ref().map(|rack| rack.to_string()),
        fenced: broker.fenced,
    }
}

fn load_broker(stored: &StoredBroker) -> BrokerImage {
    let endpoint = |(name, host, port): &(String, String, u16)| Endpoint { name: name.clone(), host: host.clone(), port: *port };
    BrokerImage {
        id: BrokerId::new(stored.id),
        incarnation: stored.incarnation,
        epoch: stored.epoch,
        endpoints: stored.endpoints.iter().map(endpoint).collect(),
        rack: stored.rack.as_deref().map(Arc::from),
        fenced: stored.fenced,
        leaving: false,
        node: None,
        directory_epochs: DirectoryEpochs::NONE,
    }
}

fn store_topic(topic: &TopicImage) -> StoredTopic {
    let mut replicas: Vec<Vec<BrokerId>> = Vec::new();
    let mut places: BTreeMap<Arc<[BrokerId]>, u32> = BTreeMap::new();
    let mut place = |list: &Arc<[BrokerId]>| {
        *places.entry(Arc::clone(list)).or_insert_with(|| {
            replicas.push(list.to_vec());
            replicas.len() as u32 - 1
        })
    };
    let partitions = topic
        .partitions
        .iter()
        .map(|partition| StoredPartition {
            replicas: place(&partition.replicas),
            isr: place(&partition.isr),
            leader: partition.leader.get(),
            leader_epoch: partition.leader_epoch.get(),
            partition_epoch: partition.partition_epoch,
        })
        .collect();
    let replicas = replicas.into_iter().map(|list| list.into_iter().map(BrokerId::get).collect()).collect();
    StoredTopic { id: topic.id.0, name: topic.name.to_string(), replicas, partitions }
}

fn load_topic(stored: &StoredTopic) -> Result<TopicImage, String> {
    let lists: Vec<Arc<[BrokerId]>> = stored.replicas.iter().map(|list| list.iter().copied().map(BrokerId::new).collect()).collect();
    let list = |place: u32| {
        lists.get(place as usize).cloned().ok_or_else(|| format!("topic {} refers to a list of replicas that does not exist", stored.name))
    };
    let mut partitions = Vec::with_capacity(stored.partitions.len());
    for partition in &stored.partitions {
        let (leader, leader_epoch) = (BrokerId::new(partition.leader), LeaderEpoch::new(partition.leader_epoch));
        let new = PartitionImage::of(list(partition.replicas)?, list(partition.isr)?, leader, leader_epoch);
        partitions.push(PartitionImage { partition_epoch: partition.partition_epoch, ..new });
    }
    Ok(TopicImage { id: TopicId(stored.id), name: Arc::from(stored.name.as_str()), partitions })
}

fn store_config(resource: &ConfigResource, overrides: &ConfigMap) -> StoredConfig {
    StoredConfig {
        kind: resource.kind as i8,
        name: resource.name.to_string(),
        overrides: overrides.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }
}

/// Kind of the client quotas. They are stored among the configurations, with the entity as the name, because format 1 has no other place
/// for them.
const CLIENT_QUOTAS: i8 = 64;

fn store_quotas(entity: &QuotaEntity, values: &QuotaValues) -> StoredConfig {
    let parts: Vec<(QuotaEntityType, Option<&str>)> = entity.parts().collect();
    StoredConfig {
        kind: CLIENT_QUOTAS,
        name: serde_json::to_string(&parts).expect("plain data"),
        // Stored as bits, so that every value is restored exactly.
        overrides: values.iter().map(|(key, value)| (key.to_string(), value.to_bits().to_string())).collect(),
    }
}

fn load_quotas(stored: &StoredConfig) -> Result<(QuotaEntity, QuotaValues), String> {
    let wrong = |what: &str| format!("the quotas of entity {} in the metadata snapshot: {what}", stored.name);
    let parts: Vec<(QuotaEntityType, Option<String>)> = serde_json::from_str(&stored.name).map_err(|error| wrong(&error.to_string()))?;
    let entity = QuotaEntity::of(parts.iter().map(|(kind, name)| (*kind, name.as_deref())));
    let value = |(key, bits): &(String, String)| Some((Arc::from(key.as_str()), f64::from_bits(bits.parse().ok()?)));
    let values: Option<QuotaValues> = stored.overrides.iter().map(value).collect();
    Ok((entity, values.ok_or_else(|| wrong("a value is not a number"))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::testing::World;
    use crate::controller::{ConfigAlteration, ControllerRequest, NewTopic, QuotaAlteration};

    fn sample() -> MetadataImage {
        let mut world = World::with_topics(&["a", "b.c", "d"]);
        world.register(2);
        world.create(NewTopic { partitions: 300, replication_factor: 2, ..NewTopic::with_defaults("wide") }).expect("created");
        let alteration = ConfigAlteration {
            resource: ConfigResource::topic("a"),
            replace_all: false,
            entries: vec![("retention.ms".into(), Some("5".into())), ("segment.ms".into(), Some("6".into()))],
        };
        world.alter(alteration).expect("altered");
        let broker = ConfigAlteration {
            resource: ConfigResource::broker_default(),
            replace_all: false,
            entries: vec![("k".into(), Some("v".into()))],
        };
        world.alter(broker).expect("altered");
        for (entity, value) in [(vec![("user", Some("a \"b\"")), ("client-id", None)], 0.1), (vec![("ip", Some("::1"))], 7.0)] {
            let key = if entity.len() == 1 { "connection_creation_rate" } else { "request_percentage" };
            let entity = entity.into_iter().map(|(kind, name)| (kind.to_owned(), name.map(str::to_owned))).collect();
            let entries = vec![QuotaAlteration { entity, ops: vec![(key.to_owned(), Some(value))] }];
            let _ = world.submit(&ControllerRequest::AlterClientQuotas { entries, validate_only: false });
        }
        assert_eq!(world.image.client_quotas().len(), 2);
        world.image
    }

    fn content(image: &MetadataImage) -> SnapshotContent {
        let membership = StoredMembershipConfig { configs: vec![vec![1]], nodes: vec![(1, "h:1".into())] };
        SnapshotContent::of(image, Some(StoredLogId { term: 1, index: 9 }), Some(StoredLogId { term: 1, index: 0 }), membership)
    }

    #[test]
    fn an_image_survives_its_snapshot() {
        let mut image = sample();
        let bytes = content(&image).to_bytes();
        let read = SnapshotContent::from_bytes(&bytes).expect("valid bytes");
        assert_eq!(read, content(&image));
        let loaded = read.to_image().expect("consistent content");
        image.controller_id = loaded.controller_id; // Known from the quorum, not stored.
        assert_eq!(loaded, image);
        assert_eq!(loaded.colliding_topic("b_c").map(|name| name.to_string()), Some("b.c".to_owned()));
    }

    #[test]
    fn deleted_topics_survive_a_snapshot_that_earlier_releases_still_read() {
        let mut image = sample();
        let (gone, never) = (image.topic_id("d").expect("it exists"), TopicId([7; 16]));
        let removal = coreline_metadata::record::MetadataRecord::RemoveTopic { id: gone.0 };
        coreline_metadata::replay::replay_batch(&mut image, &mut Default::default(), &[removal]);
        let load = |bytes: &[u8]| SnapshotContent::from_bytes(bytes).and_then(|content| content.to_image()).expect("it is read");
        let bytes = content(&image).to_bytes();
        let read = load(&bytes);
        assert!(read.was_removed(gone) && read.knows_all_removed() && !read.may_have_had(never));
        // What they read and write in version 1.
        assert_eq!((version_of(&bytes), rkyv::from_bytes::<SnapshotContent, rancor::Error>(&bytes).ok()), (1, Some(content(&image))));
        let of_earlier = load(&rkyv::to_bytes::<rancor::Error>(&content(&image)).expect("plain data"));
        let again = load(&content(&of_earlier).to_bytes());
        assert!(!again.was_removed(gone) && !again.knows_all_removed() && again.may_have_had(gone) && again.may_have_had(never));
    }

    #[test]
    fn access_rules_survive_a_snapshot() {
        let mut image = sample();
        coreline_wire::acl::admin_acls("root", false)
            .into_iter()
            .for_each(|acl| Arc::make_mut(&mut image.security).replay(&SecurityRecord::AddAcl(acl)));
        let bytes = content(&image).to_bytes();
        let read = SnapshotContent::from_bytes(&bytes).and_then(|content| content.to_image()).expect("it is read");
        assert_eq!((read.security.acls.len(), &read.security), (4, &image.security));
    }

    #[test]
    fn tiers_survive_a_snapshot_and_only_they_raise_its_version() {
        use coreline_tier::{entry::Entry, lease::Lease, name::Id};
        let mut image = sample();
        assert_eq!(version_of(&content(&image).to_bytes()), 1);
        let [kept, ended] = ["wide", "d"].map(|name| image.topic_id(name).expect("it exists"));
        let entry = Entry { log_start: 7.into(), end: 7.into(), ..Entry::default() };
        for record in [
            TierRecord::Lease(Lease { store: Id([1; 16]), founder: 1.into(), tokens: vec![Id([2; 16])] }),
            TierRecord::Begin(kept, Id([3; 16])),
            TierRecord::Entry(coreline_wire::TopicPartition { topic: kept, partition: 299 }, Box::new(entry)),
            TierRecord::Begin(ended, Id([4; 16])),
            TierRecord::End(ended),
        ] {
            tiers::replay(&mut image, &mut Default::default(), &record);
        }
        let bytes = content(&image).to_bytes();
        let read = SnapshotContent::from_bytes(&bytes).and_then(|content| content.to_image()).expect("it is read");
        assert_eq!((version_of(&bytes), read.tiers.records().len(), &read.tiers), (6, 4, &image.tiers));
    }

    #[test]
    fn kept_topics_survive_a_snapshot_in_the_old_form_until_they_have_a_record_of_their_own() {
        use coreline_metadata::deleted::DeletionRecord;
        use coreline_metadata::record::MetadataRecord;
        let mut image = sample();
        for (name, version) in [("b.c", 1), ("d", 7)] {
            let record = DeletionRecord::Delete { id: image.topic_id(name).expect("it exists"), position: 3, deleted_at_ms: 4 };
            let records = legacy::records(&image, &record).filter(|_| version == 1).unwrap_or(vec![MetadataRecord::Deletion(record)]);
            coreline_metadata::replay::replay_batch(&mut image, &mut Default::default(), &records);
            let bytes = content(&image).to_bytes();
            let read = SnapshotContent::from_bytes(&bytes).and_then(|content| content.to_image()).expect("it is read");
            assert_eq!((version_of(&bytes), read.deletions_of(name).len(), read.content()), (version, 1, image.content()));
        }
    }

    #[test]
    fn the_forks_and_gaps_of_a_promoted_standby_survive_a_snapshot() {
        use coreline_metadata::{import::ImportRecord, record::MetadataRecord};
        let mut image = sample();
        let (id, fork) = (image.topic_id("a").expect("it exists"), coreline_wire::message::standby::Fork { offset: 7, last_epoch: 3 });
        let record = MetadataRecord::Import(ImportRecord::Fork(id, vec![(0, fork)]));
        coreline_metadata::replay::replay_batch(&mut image, &mut Default::default(), &[record]);
        let bytes = content(&image).to_bytes();
        let read = SnapshotContent::from_bytes(&bytes).and_then(|content| content.to_image()).expect("it is read");
        assert_eq!((version_of(&bytes), read.imports.standby.bounds[&id].forks[&0]), (9, fork));
        let record = MetadataRecord::Import(ImportRecord::Gap(id, vec![(0, 7..20)]));
        coreline_metadata::replay::replay_batch(&mut image, &mut Default::default(), &[record]);
        let bytes = content(&image).to_bytes();
        let read = SnapshotContent::from_bytes(&bytes).and_then(|content| content.to_image()).expect("it is read");
        assert_eq!((version_of(&bytes), read.imports.gaps[&id][&0].count_beside(0..25)), (CONTENT_VERSION, 12));
    }

    #[test]
    fn equal_images_give_equal_bytes() {
        assert_eq!(content(&sample()).to_bytes()[..], content(&sample()).to_bytes()[..]);
    }

    #[test]
    fn damaged_bytes_are_an_error_and_never_a_panic() {
        let mut cluster = World::cluster(2);
        cluster.create_with_assignment("t", vec![vec![2]]);
        cluster.fence(2);
        for (image, version) in [(sample(), 1), (cluster.image, 2)] {
            let bytes = content(&image).to_bytes();
            assert_eq!(version_of(&bytes), version);
            damage(&bytes);
        }
    }

    fn damage(bytes: &[u8]) {
        for cut in (0..bytes.len()).step_by(37) {
            let _ = SnapshotContent::from_bytes(&bytes[..cut]).map(|content| content.to_image());
        }
        for at in (0..bytes.len()).filter(|at| at % 13 == 0 || bytes.len() - at < 200) {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 0xff;
            let _ = SnapshotContent::from_bytes(&damaged).map(|content| content.to_image());
        }
        assert!(SnapshotContent::from_bytes(&[]).is_err());
    }
}
