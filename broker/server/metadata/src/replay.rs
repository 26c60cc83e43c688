//! Replay: applies metadata records to the image and adds the changes to the delta.
//!
//! It cannot fail, because the controller only writes valid records. An invalid record (for a missing topic, or with a stale broker epoch)
//! is logged and ignored, in the same way on every node. Used for new entries, at start-up and on standby nodes.

use std::sync::Arc;

use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};

use crate::deleted::{self, legacy};
use crate::image::{ConfigMap, PartitionImage, TopicImage};
use crate::node::DirectoryEpochs;
use crate::record::MetadataRecord;
use crate::{BrokerImage, ConfigResource, Endpoint, MetadataDelta, MetadataImage, NodeFacts, client_quota};

/// Applies a batch in order.
pub fn replay_batch(image: &mut MetadataImage, delta: &mut MetadataDelta, records: &[MetadataRecord]) {
    for record in records {
        replay(image, delta, record);
    }
}

/// Applies one record.
pub fn replay(image: &mut MetadataImage, delta: &mut MetadataDelta, record: &MetadataRecord) {
    match record {
        MetadataRecord::ClusterId { id } => image.cluster_id = Arc::from(id.as_str()),
        MetadataRecord::FeatureLevel { name, level } => feature_level(image, delta, name, *level),
        MetadataRecord::RegisterBroker { id, incarnation, epoch, endpoints, rack } => {
            register(image, delta, registered(*id, *incarnation, *epoch, endpoints, rack.as_deref()));
        }
        MetadataRecord::RegisterNode { id, incarnation, epoch, endpoints, rack, facts } => {
            register_node(image, delta, registered(*id, *incarnation, *epoch, endpoints, rack.as_deref()), facts);
        }
        MetadataRecord::UnfenceBroker { id, epoch } => change_broker(image, delta, *id, *epoch, |broker| {
            broker.fenced = false;
            if broker.node.is_some() {
                broker.directory_epochs.served = broker.epoch;
            }
        }),
        MetadataRecord::FenceBroker { id, epoch } => change_broker(image, delta, *id, *epoch, |broker| broker.fenced = true),
        MetadataRecord::LeaveBroker { id, epoch } => change_broker(image, delta, *id, *epoch, |broker| broker.leaving = true),
        MetadataRecord::PartitionState { partition, state } => {
            change_partition(image, delta, *partition, |known| *known = PartitionImage { slack: None, ..(**state).clone() });
        }
        MetadataRecord::SlackPartition { partition, state, slack } => {
            let slack = Some(Arc::new(slack.clone()));
            change_partition(image, delta, *partition, |known| *known = PartitionImage { slack, ..(**state).clone() });
            image.has_had_slack = true;
        }
        MetadataRecord::FormerDurability { topic, former } => {
            if image.topic(*topic).is_some() {
                Arc::make_mut(&mut image.former_durability).insert(*topic, *former);
            }
        }
        MetadataRecord::Topic { id, name } => topic(image, delta, TopicId(*id), name),
        MetadataRecord::Partition { .. } => partition(image, delta, record),
        MetadataRecord::PartitionChange { .. } => partition_change(image, delta, record),
        MetadataRecord::RemoveTopic { id } => remove_topic(image, delta, TopicId(*id)),
        MetadataRecord::Config { kind, resource, key, value } if legacy::is_note(*kind, resource) => {
            legacy::read_note(image, key, value.as_deref());
        }
        MetadataRecord::Config { kind, resource, key, value } => {
            let resource = ConfigResource { kind: *kind, name: Arc::from(resource.as_str()) };
            config(image, delta, resource, key, value.as_deref());
        }
        MetadataRecord::ClientQuota { entity, key, value } => {
            client_quota::replay(image, entity, key, *value);
            delta.client_quotas_changed = true;
        }
        MetadataRecord::Security(record) => {
            Arc::make_mut(&mut image.security).replay(record);
            delta.security_changed = true;
        }
        MetadataRecord::Import(record) => crate::import::replay(image, delta, record),
        MetadataRecord::Schema(record) => Arc::make_mut(&mut image.schemas).replay(record),
        MetadataRecord::Tier(record) => crate::tiers::replay(image, delta, record),
        MetadataRecord::Deletion(record) => deleted::replay(image, delta, record),
        MetadataRecord::ProducerIdBlock { next_producer_id, .. } => {
            // Never reuse ids, whatever the record says.
            image.next_producer_id = image.next_producer_id.max(*next_producer_id);
        }
        MetadataRecord::UnregisterBroker { id, epoch } => {
            let brokers = Arc::make_mut(&mut image.brokers);
            if brokers.get(id).is_some_and(|broker| broker.epoch == *epoch) {
                brokers.remove(id);
                delta.brokers_changed.insert(*id);
            } else {
                tracing::error!(broker = id.get(), epoch, "ignored UnregisterBroker record: stale broker epoch");
            }
        }
    }
}

fn feature_level(image: &mut MetadataImage, delta: &mut MetadataDelta, name: &str, level: i16) {
    let features = Arc::make_mut(&mut image.features);
    if level == 0 {
        features.remove(name);
    } else {
        features.insert(Arc::from(name), level);
    }
    delta.features_changed = true;
}

fn registered(id: BrokerId, incarnation: [u8; 16], epoch: i64, endpoints: &[Endpoint], rack: Option<&str>) -> BrokerImage {
    BrokerImage {
        id,
        incarnation,
        epoch,
        endpoints: endpoints.to_vec(),
        rack: rack.map(Arc::from),
        fenced: true,
        leaving: false,
        node: None,
        directory_epochs: DirectoryEpochs::NONE,
    }
}

fn register(image: &mut MetadataImage, delta: &mut MetadataDelta, broker: BrokerImage) {
    delta.brokers_changed.insert(broker.id);
    Arc::make_mut(&mut image.brokers).insert(broker.id, Arc::new(broker));
}

fn register_node(image: &mut MetadataImage, delta: &mut MetadataDelta, broker: BrokerImage, facts: &NodeFacts) {
    if !image.is_cluster() {
        // Some settings have other defaults in a cluster.
        delta.configs_changed.insert(ConfigResource::broker_default());
    }
    image.highest_node_id = image.highest_node_id.max(Some(broker.id));
    let known = image.broker(broker.id).filter(|known| known.node.as_ref().is_some_and(|node| node.directory == facts.directory));
    let directory_epochs = known.map_or(DirectoryEpochs { first: broker.epoch, ..DirectoryEpochs::NONE }, |known| known.directory_epochs);
    register(image, delta, BrokerImage { node: Some(facts.clone()), directory_epochs, ..broker });
}

fn change_broker(image: &mut MetadataImage, delta: &mut MetadataDelta, id: BrokerId, epoch: i64, change: impl FnOnce(&mut BrokerImage)) {
    let Some(broker) = Arc::make_mut(&mut image.brokers).get_mut(&id).filter(|broker| broker.epoch == epoch) else {
        tracing::error!(broker = id.get(), epoch, "ignored a record that changes the state of a broker: stale broker epoch");
        return;
    };
    change(Arc::make_mut(broker));
    delta.brokers_changed.insert(id);
}

fn topic(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId, name: &str) {
    if image.topic(id).is_some() || image.topic_id(name).is_some() {
        tracing::error!(topic = name, %id, "ignored Topic record: the topic already exists");
        return;
    }
    deleted::name_taken(image, name);
    let name: Arc<str> = Arc::from(name);
    image.index_name(&name, id);
    image.topics.insert(id, Arc::new(TopicImage { id, name, partitions: Vec::new() }));
    delta.topics_created.insert(id);
}

fn partition(image: &mut MetadataImage, delta: &mut MetadataDelta, record: &MetadataRecord) {
    let MetadataRecord::Partition { topic, partition, replicas, isr, leader, leader_epoch } = record else { return };
    let id = TopicId(*topic);
    let Some(topic) = image.topics.get_mut(&id).filter(|topic| topic.partitions.len() as i64 == i64::from(*partition)) else {
        tracing::error!(topic = %id, partition, "ignored Partition record: it is not the topic's next partition");
        return;
    };
    let topic = Arc::make_mut(topic);
    // Adjacent partitions often have the same replicas and share one allocation.
    let last = topic.partitions.last();
    let replicas: Arc<[BrokerId]> = match last {
        Some(before) if *before.replicas == **replicas => Arc::clone(&before.replicas),
        _ => Arc::from(replicas.as_slice()),
    };
    let isr = if *replicas == **isr { Arc::clone(&replicas) } else { Arc::from(isr.as_slice()) };
    topic.partitions.push(PartitionImage::of(replicas, isr, *leader, *leader_epoch));
    image.partition_count += 1;
    delta.partitions_created.insert(TopicPartition { topic: id, partition: *partition });
}

fn partition_change(image: &mut MetadataImage, delta: &mut MetadataDelta, record: &MetadataRecord) {
    let MetadataRecord::PartitionChange { topic, partition, leader, isr, replicas } = record else { return };
    let tp = TopicPartition { topic: TopicId(*topic), partition: *partition };
    change_partition(image, delta, tp, |state| {
        if let Some(replicas) = replicas {
            state.replicas = Arc::from(replicas.as_slice());
        }
        if let Some(isr) = isr {
            state.isr = if *state.replicas == **isr { Arc::clone(&state.replicas) } else { Arc::from(isr.as_slice()) };
        }
        if let Some(leader) = leader {
            state.leader = *leader;
            state.leader_epoch = state.leader_epoch.next();
        }
        state.partition_epoch += 1;
    });
}

fn change_partition(image: &mut MetadataImage, delta: &mut MetadataDelta, tp: TopicPartition, change: impl FnOnce(&mut PartitionImage)) {
    if !image.contains(tp) {
        tracing::error!(partition = %tp, "ignored a record that changes a partition: the partition does not exist");
        return;
    }
    let Some(topic) = image.topics.get_mut(&tp.topic) else { return };
    let Some(state) = Arc::make_mut(topic).partitions.get_mut(tp.partition as usize) else { return };
    change(state);
    delta.partition_changed(tp);
}

pub(crate) fn remove_topic(image: &mut MetadataImage, delta: &mut MetadataDelta, id: TopicId) {
    let Some(topic) = image.topics.remove(&id) else {
        tracing::error!(topic = %id, "ignored RemoveTopic record: the topic does not exist");
        return;
    };
    if id == legacy::STAND_IN {
        delta.topics_renamed.remove(&id);
    } else {
        image.removed_topics.note(id);
    }
    deleted::forget_past(image, id);
    crate::tiers::drop_tier(image, id, topic.partitions.len());
    if image.closure(id).is_some() || image.imports.standby.bounds.contains_key(&id) || image.imports.gaps.contains_key(&id) {
        let imports = Arc::make_mut(&mut image.imports);
        imports.standby.bounds.remove(&id);
        imports.gaps.remove(&id);
        imports.closed.remove(&id);
        imports.reborn.remove(&id);
    }
    if image.former_durability.contains_key(&id) {
        Arc::make_mut(&mut image.former_durability).remove(&id);
    }
    image.forget_name(&topic.name);
    image.partition_count -= topic.partitions.len();
    let resource = ConfigResource::topic(&topic.name);
    if image.configs.remove(&resource).is_some() {
        delta.configs_changed.insert(resource);
    }
    delta.topic_deleted(&topic);
}

fn config(image: &mut MetadataImage, delta: &mut MetadataDelta, resource: ConfigResource, key: &str, value: Option<&str>) {
    // Taken out of the image, so that many records for one resource copy it only once.
    let mut overrides: ConfigMap = image.configs.remove(&resource).map(Arc::unwrap_or_clone).unwrap_or_default();
    match value {
        Some(value) => overrides.insert(Arc::from(key), Arc::from(value)),
        None => overrides.remove(key),
    };
    // Drop a resource without settings, so that the image depends only on the current settings and not on their history.
    if !overrides.is_empty() {
        image.configs.insert(resource.clone(), Arc::new(overrides));
    }
    delta.configs_changed.insert(resource);
}
