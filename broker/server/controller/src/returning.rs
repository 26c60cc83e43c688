//! Decides on a data directory that returns after another one has become its node. Pure.
//!
//! The other one may be its successor on purpose, or a new machine that happened to get its address. The directory gets its place back
//! if a partition waits for its records, and is never advised to be emptied while one might. It never waits for a node that is down,
//! which may be gone for good. The quorum's leader sees to it that the successor's vote is not missed.

use std::collections::BTreeSet;

use coreline_metadata::config::promise::Promise;
use coreline_metadata::partition::directory_mark;
use coreline_metadata::{BrokerImage, MetadataImage, PartitionImage};
use coreline_storage::config::DurabilityClass;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::api::{ApiError, NodeRegistration};
use super::former;
use super::registration::ANY_EPOCH;

/// The values of `last_leader` that stand for the directory of this registration.
pub(super) fn marks(node: &NodeRegistration) -> [BrokerId; 2] {
    [ANY_EPOCH, node.last_epoch].map(|epoch| directory_mark(node.facts.directory, epoch))
}

/// Decides on one that comes from another address than its successor has. The node repeats its request after a
/// `DuplicateBrokerRegistration`, and ends after any other error.
pub(super) fn decide(image: &MetadataImage, successor: &BrokerImage, node: &NodeRegistration) -> Result<BrokerId, ApiError> {
    let id = successor.id;
    let address = successor.node.as_ref().map_or("another address", |now| &now.address);
    let refuse = |code, rest: String| Err(ApiError::new(code, format!("another data directory has replaced this one as node {id}{rest}")));
    let held = || image.all_partitions().filter(|(_, partition)| partition.replicas.contains(&id));
    let marks = marks(node);
    let kept = former::find(image, id, node.facts.directory).map(|former| former.replicas).unwrap_or_default();
    let is_awaited = kept.iter().any(|replica| replica.was_eligible) || held().any(|(_, now)| marks.contains(&now.last_leader));
    if !is_awaited && kept.is_empty() {
        let way_back = format!("To go back to this directory, stop node {id} and start it at {address} with this one");
        let may_be_needed = held().any(|(_, partition)| partition.leader == BrokerId::NONE || partition.unclean_epoch.get() >= 0);
        let other_way = match may_be_needed {
            true => "Keep it: it may have records that no other node has",
            false => "Other nodes have all its records; with an empty data directory this machine joins as a new node",
        };
        return refuse(ErrorCode::InvalidRequest, format!(". {way_back}. {other_way}"));
    }
    if successor.fenced {
        return Ok(id);
    }
    // A successor that runs is ended by this registration, which must cost no records.
    let name = |tp: TopicPartition| format!("{}:{}", image.topic_name(tp.topic).map_or("", |name| name), tp.partition);
    let is_only_there = |now: &PartitionImage| *now.isr == [id] && !now.elr.iter().any(|other| image.is_active(*other));
    let mut only_there = held().filter(|(_, now)| is_only_there(now));
    let kept: BTreeSet<TopicPartition> = kept.iter().map(|replica| replica.partition).collect();
    // Two directories that each have the better part of a partition without a leader would put each other out in turn.
    let contested = held().find(|(tp, now)| !is_awaited && now.leader == BrokerId::NONE && !kept.contains(tp));
    let condition = match (only_there.next(), contested) {
        (None, None) => return Ok(id),
        (Some((tp, _)), _) => {
            let more = Some(only_there.count()).filter(|more| *more > 0).map(|more| format!(", and so are {more} more such partitions"));
            format!("{}, which only {address} has, is on another node (`coreline cluster move`){}", name(tp), more.unwrap_or_default())
        }
        (None, Some((tp, _))) => format!("{}, of which {address} may have more, has a leader", name(tp)),
    };
    let reason = if is_awaited { "only this one has all records" } else { "this one has records of partitions without a leader" };
    refuse(ErrorCode::DuplicateBrokerRegistration, format!(", but {reason}. It takes its place back when {condition}"))
}

/// The partitions of which a returning directory still has every acknowledged record, as it had when it was replaced.
pub(super) fn complete_replicas(image: &MetadataImage, id: BrokerId, node: &NodeRegistration) -> Vec<TopicPartition> {
    let Some(former) = former::find(image, id, node.facts.directory) else { return Vec::new() };
    let damaged: BTreeSet<TopicPartition> = node.damaged.iter().copied().collect();
    // It is a copy, or it has run since in a way that the list does not know.
    if damaged.contains(&NodeRegistration::COPY) || !(former.served..=former.epoch).contains(&node.last_epoch) {
        return Vec::new();
    }
    let is_same_boot = node.facts.boot_id != [0; 16] && node.facts.boot_id == former.boot_id;
    let has_survived = |partition: &TopicPartition| {
        let Some(topic) = image.topic_name(partition.topic) else { return false };
        let had_weaker_class = image.former_durability.get(&partition.topic).is_some_and(|weaker| former.epoch <= weaker.until_epoch);
        match Promise::of(image, topic).class {
            _ if had_weaker_class => node.clean,
            DurabilityClass::Durable => true,
            DurabilityClass::Replicated => node.clean || is_same_boot,
            DurabilityClass::Memory => node.clean,
        }
    };
    let eligible = former.replicas.iter().filter(|replica| replica.was_eligible).map(|replica| replica.partition);
    eligible.filter(|partition| !damaged.contains(partition)).filter(has_survived).collect()
}

#[cfg(test)]
mod tests {
    use crate::api::NodeRegistration;
    use crate::testing::World;

    /// An empty directory has become node 3. Returns the registration of the old one at another address.
    fn replaced(replicas: Vec<i32>) -> (World, NodeRegistration) {
        let mut world = World::cluster(3);
        world.create_with_assignment("t", vec![replicas]);
        let (mut old, mut new) = (world.registration(3), NodeRegistration { id: None, last_epoch: -1, ..world.registration(3) });
        (old.facts.address, new.facts.directory) = ("elsewhere:9093".to_owned(), [99; 16]);
        world.fence(3);
        assert_eq!(world.start(new), Ok(3));
        (world, old)
    }

    #[test]
    fn the_only_copy_returns_at_any_address_and_an_outdated_one_does_not() {
        let (mut world, old) = replaced(vec![3]);
        assert_eq!((world.start(old), world.partition("t").leader.get()), (Ok(3), 3));
        let (mut world, old) = replaced(vec![3, 1, 2]);
        assert!(world.start(old).unwrap_err().message.unwrap().contains("Other nodes have all its records"));
    }

    #[test]
    fn a_successor_with_an_only_copy_of_its_own_is_not_pushed_out() {
        let (mut world, old) = replaced(vec![3]);
        world.create_with_assignment("newer", vec![vec![3]]);
        let why = world.start(old.clone()).unwrap_err().message.unwrap();
        assert!(why.contains("when newer:0, which only") && !why.contains("empty"), "{why}");
        world.fence(3);
        assert_eq!(world.start(old), Ok(3));
    }
}
