//! Decides the registration and fencing of a broker that runs alone, and the removal of any broker.
//!
//! A broker that starts gets a new broker epoch and leads its partitions again. Each start raises the leader epoch of these partitions
//! (KIP-320): after a crash, offsets of records that were not durable are assigned again, and clients can detect this only by the epoch.

use coreline_metadata::feature::UNSTORED_ALONE;
use coreline_metadata::image::PartitionImage;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataImage, TopicImage};
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::decision::{Decision, Randomness};
use super::features::{self, METADATA_VERSION, METADATA_VERSION_FEATURE, TRANSACTION_VERSION_FEATURE};
use crate::api::{ApiError, BrokerRegistration, ControllerResponse};

/// Registers a broker. The first registration also sets the cluster id and the feature levels.
pub fn register(image: &MetadataImage, registration: &BrokerRegistration, random: &mut dyn Randomness) -> Decision<ControllerResponse> {
    let id = registration.id;
    let mut records = found_cluster(image, random);
    records.retain(|record| !matches!(record, MetadataRecord::FeatureLevel { name, .. } if UNSTORED_ALONE.contains(&name.as_str())));
    let last = image.broker(id).map_or(0, |broker| broker.epoch);
    let epoch = (last + 1).max(image.position.index as i64 + 1);
    records.push(MetadataRecord::RegisterBroker {
        id,
        incarnation: registration.incarnation,
        epoch,
        endpoints: registration.endpoints.clone(),
        rack: registration.rack.clone(),
    });
    records.push(MetadataRecord::UnfenceBroker { id, epoch });
    each_partition(image, |tp, partition| {
        let leads_again = partition.leader == id || (partition.leader == BrokerId::NONE && partition.isr.contains(&id));
        if leads_again {
            records.push(leader_change(tp, id));
        }
    });
    Decision { records, answer: ControllerResponse::BrokerRegistered { epoch } }
}

/// Fences a broker. The next live in-sync replica leads each of its partitions; without one, the partition has no leader.
pub fn fence(image: &MetadataImage, id: BrokerId, epoch: i64) -> Decision<ControllerResponse> {
    let mut records = Vec::new();
    if image.broker(id).is_some_and(|broker| broker.epoch == epoch && !broker.fenced) {
        records.push(MetadataRecord::FenceBroker { id, epoch });
        each_partition(image, |tp, partition| {
            if partition.leader == id {
                records.push(leader_change(tp, next_leader(image, partition, id)));
            }
        });
    }
    Decision { records, answer: ControllerResponse::BrokerFenced }
}

/// Removes the registration of a fenced broker.
pub fn unregister(image: &MetadataImage, id: BrokerId) -> Decision<Result<(), ApiError>> {
    let refuse = |code, message: String| Decision { records: Vec::new(), answer: Err(ApiError::new(code, message)) };
    match image.broker(id) {
        None => refuse(ErrorCode::BrokerIdNotRegistered, format!("The cluster has no broker {id}")),
        // Diverges: Kafka removes the registration, and the broker registers again.
        Some(broker) if !broker.fenced => {
            refuse(ErrorCode::InvalidRequest, format!("Broker {id} is running; stop it before you unregister it"))
        }
        // Diverges: Kafka leaves the replicas assigned to a broker that no longer exists.
        Some(_) if image.is_cluster() => match forget(image, id) {
            Ok(records) => Decision { records, answer: Ok(()) },
            Err(held) => refuse(
                ErrorCode::InvalidRequest,
                format!(
                    "Broker {id} still has replicas of {held} partition(s); `coreline cluster decommission {id}` moves them and removes it{}",
                    if image.deletions().next().is_some() { ". Those of `coreline topic list --deleted` count too" } else { "" }
                ),
            ),
        },
        Some(broker) => Decision { records: vec![MetadataRecord::UnregisterBroker { id, epoch: broker.epoch }], answer: Ok(()) },
    }
}

/// The records that remove a node of a cluster with its settings. The error is the number of partitions that still need it.
pub(super) fn forget(image: &MetadataImage, id: BrokerId) -> Result<Vec<MetadataRecord>, usize> {
    let held = image.all_partitions().filter(|(_, partition)| partition.replicas.contains(&id) || partition.planned.contains(&id)).count();
    if held > 0 {
        return Err(held);
    }
    let keys = image.config(&ConfigResource::broker(id)).into_iter().flat_map(|settings| settings.keys());
    let unset = keys.map(|key| MetadataRecord::Config {
        kind: ConfigResourceKind::Broker,
        resource: id.to_string(),
        key: key.to_string(),
        value: None,
    });
    Ok(image.broker(id).map(|broker| MetadataRecord::UnregisterBroker { id, epoch: broker.epoch }).into_iter().chain(unset).collect())
}

/// The records that give a new cluster its id and feature levels.
pub(super) fn found_cluster(image: &MetadataImage, random: &mut dyn Randomness) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    if image.cluster_id.is_empty() {
        // Kafka's cluster ids are UUIDs in the same form as topic ids.
        records.push(MetadataRecord::ClusterId { id: random.topic_id().to_string() });
    }
    // A cluster from before transactions gets their feature with the first node that has them.
    let is_due = |name| match name {
        TRANSACTION_VERSION_FEATURE => image.feature(name).is_none(),
        _ if features::needs_all_nodes(name) => image.feature(name).is_none() && !image.is_cluster(),
        _ => image.cluster_id.is_empty(),
    };
    let others =
        features::supported().filter(|feature| feature.name != METADATA_VERSION_FEATURE && feature.initial > 0 && is_due(feature.name));
    records.extend(others.map(|feature| MetadataRecord::FeatureLevel { name: feature.name.to_owned(), level: feature.initial }));
    if image.feature(METADATA_VERSION_FEATURE) != Some(METADATA_VERSION) {
        records.push(MetadataRecord::FeatureLevel { name: METADATA_VERSION_FEATURE.to_owned(), level: METADATA_VERSION });
    }
    records
}

fn next_leader(image: &MetadataImage, partition: &PartitionImage, leaving: BrokerId) -> BrokerId {
    let live = |id: &&BrokerId| image.broker(**id).is_some_and(|broker| !broker.fenced);
    partition.isr.iter().filter(|id| **id != leaving).find(live).copied().unwrap_or(BrokerId::NONE)
}

fn leader_change(tp: TopicPartition, leader: BrokerId) -> MetadataRecord {
    MetadataRecord::PartitionChange { topic: tp.topic.0, partition: tp.partition, leader: Some(leader), isr: None, replicas: None }
}

/// Visits the partitions that do not rest, in the order of topic name and partition number, so that the order of records is fixed.
fn each_partition(image: &MetadataImage, mut visit: impl FnMut(TopicPartition, &PartitionImage)) {
    let visit_topic = |topic: &TopicImage| {
        for (index, partition) in topic.partitions.iter().enumerate() {
            visit(TopicPartition { topic: topic.id, partition: index as i32 }, partition);
        }
    };
    image.topics_sorted().into_iter().filter(|topic| !image.is_inert(topic)).map(|topic| &**topic).for_each(visit_topic);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;

    #[test]
    fn the_first_registration_founds_the_cluster() {
        let world = World::new();
        let id = world.image.cluster_id.to_string();
        assert_eq!(id.len(), 22);
        assert_eq!(world.image.feature(METADATA_VERSION_FEATURE), Some(METADATA_VERSION));
        let broker = world.image.broker(BrokerId::new(1)).expect("registered");
        assert_eq!((broker.epoch, broker.fenced), (1, false));
    }

    #[test]
    fn a_restart_keeps_the_cluster_id_and_raises_broker_and_leader_epochs() {
        let mut world = World::with_topics(&["a", "b"]);
        let cluster = world.image.cluster_id.clone();
        let before = world.image.broker(BrokerId::new(1)).map(|broker| broker.epoch);
        world.register(1);
        assert_eq!(world.image.cluster_id, cluster);
        assert!(world.image.broker(BrokerId::new(1)).map(|broker| broker.epoch) > before);
        for (tp, partition) in world.image.partitions() {
            assert_eq!((partition.leader.get(), partition.leader_epoch.get(), partition.partition_epoch), (1, 1, 1), "{tp}");
        }
    }

    #[test]
    fn a_fenced_broker_leads_nothing_and_leads_again_when_it_returns() {
        let mut world = World::with_topics(&["a"]);
        let epoch = world.image.broker(BrokerId::new(1)).expect("registered").epoch;
        assert_eq!(fence(&world.image, BrokerId::new(1), epoch - 1).records, vec![], "an older epoch changes nothing");
        let records = fence(&world.image, BrokerId::new(1), epoch).records;
        world.apply(&records);
        assert!(world.image.live_brokers().next().is_none());
        assert!(world.image.partitions().all(|(_, partition)| partition.leader == BrokerId::NONE && partition.leader_epoch.get() == 1));
        world.register(1);
        assert!(world.image.partitions().all(|(_, partition)| partition.leader == BrokerId::new(1) && partition.leader_epoch.get() == 2));
    }

    #[test]
    fn only_a_broker_that_does_not_run_is_forgotten() {
        let mut world = World::new();
        world.register(2);
        let code = |world: &World, id| unregister(&world.image, id).answer.map_err(|error| error.code);
        assert_eq!(code(&world, BrokerId::new(7)), Err(ErrorCode::BrokerIdNotRegistered));
        assert_eq!(code(&world, BrokerId::new(2)), Err(ErrorCode::InvalidRequest));
        let epoch = world.image.broker(BrokerId::new(2)).expect("registered").epoch;
        let fenced = fence(&world.image, BrokerId::new(2), epoch).records;
        world.apply(&fenced);
        let decision = unregister(&world.image, BrokerId::new(2));
        assert_eq!(decision.answer, Ok(()));
        world.apply(&decision.records);
        assert_eq!(world.image.brokers().count(), 1);
    }

    #[test]
    fn leadership_moves_to_a_live_in_sync_replica() {
        let mut world = World::new();
        world.register(2);
        world.register(3);
        world.create_with_assignment("t", vec![vec![2, 1, 3], vec![1, 2, 3]]);
        let epoch = world.image.broker(BrokerId::new(2)).expect("registered").epoch;
        let records = fence(&world.image, BrokerId::new(2), epoch).records;
        world.apply(&records);
        let leaders: Vec<_> = world.image.topics_sorted()[0].partitions.iter().map(|partition| partition.leader.get()).collect();
        assert_eq!(leaders, [1, 1]);
    }
}
