//! Decides the registration of a node of a cluster: which node it is, and which of its replicas can still be trusted.
//!
//! | the directory | its replicas |
//! |---|---|
//! | stopped cleanly | have all records |
//! | stopped uncleanly | have them in class `durable`, and in class `replicated` unless its host has rebooted or lost its shared memory |
//! | is a restored copy, or calls a replica damaged | may lack records |
//! | is a copy from its last run | may lack records; where none is eligible, the best log leads once all replicas are back |
//! | replaces a lost one: it has the id or address of a fenced node | are empty, and leave every ISR and ELR |
//! | returns after another one had its place | count as before where nothing was acknowledged since; the others may lack records |
//!
//! A registration ends the node's previous run: it leaves every ISR, and what it led gets a new leader epoch. Only replicas that have all
//! records stay eligible as leaders (the ELR). Where addresses have changed, the broker's `cluster/controller/vacancy.rs` picks the node.

use std::collections::BTreeSet;

use coreline_metadata::disks::DAMAGED_KEY;
use coreline_metadata::moved_shards::MOVED_SHARDS_KEY;
use coreline_metadata::partition::{copy_mark, directory_mark};
use coreline_metadata::placement::{LAYOUT_KEY, Layout};
use coreline_metadata::planted::planted;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{BrokerImage, MetadataDelta, MetadataImage, PartitionImage};
use coreline_storage::config::DurabilityClass;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::broker::found_cluster;
use super::changes::Changes;
use super::decision::{Decision, Env};
use super::replica_state::{Nodes, ReplicaState};
use super::{addresses, disks, former, node_files, returning};
use crate::api::{ApiError, NodeRegistration};

/// In a directory's mark: a copy of any age will do.
pub(super) const ANY_EPOCH: i64 = -2;

/// Registers a node and answers with its id and broker epoch.
pub(super) fn register(image: &MetadataImage, node: &NodeRegistration, env: &mut Env<'_>) -> Decision<Result<(BrokerId, i64), ApiError>> {
    let id = match identify(image, node) {
        Ok(id) => id,
        Err(error) => return Decision { records: Vec::new(), answer: Err(error) },
    };
    let previous = image.broker(id).map(AsRef::as_ref);
    if let Some(same) = previous.filter(|previous| previous.incarnation == node.incarnation && node.damaged.is_empty()) {
        return Decision { records: Vec::new(), answer: Ok((id, same.epoch)) };
    }
    let mut records = found_cluster(image, env.random);
    records.extend(super::security_acls::first_mode(image, env.limits));
    if !image.is_cluster() {
        records.extend(node_files::found(image, id, env.limits));
    }
    if let Some(previous) = previous {
        // The shared settings decide what the previous run has promised.
        let mut image = image.clone();
        replay_batch(&mut image, &mut MetadataDelta::default(), &records);
        let (ended, mut after) = (end_previous_run(&image, previous, node), image.clone());
        replay_batch(&mut after, &mut MetadataDelta::default(), &ended);
        records.extend(ended);
        records.extend(former::note_replacement(&image, &after, previous, node.facts.directory));
        // The files may have been repaired. The new broker epoch voids what leaders know of the node.
        records.extend(disks::set(&image, id, DAMAGED_KEY, None));
    }
    if previous.is_none_or(|previous| previous.incarnation != node.incarnation) {
        records.extend(disks::set(image, id, LAYOUT_KEY, choose_layout(image, id, node).setting(node.incarnation)));
        records.extend(disks::set(image, id, MOVED_SHARDS_KEY, None));
    }
    let epoch = (highest_epoch(image) + 1).max(image.position.index as i64 + 1);
    records.extend(previous.and_then(|previous| addresses::note_move(image, previous, &node.facts.address, epoch)));
    let (endpoints, rack, facts) = (node.endpoints.clone(), node.rack.clone(), Box::new(node.facts.clone()));
    records.push(MetadataRecord::RegisterNode { id, incarnation: node.incarnation, epoch, endpoints, rack, facts });
    Decision { records, answer: Ok((id, epoch)) }
}

/// The member id of the metadata log that this registration would put out of the cluster, because its directory takes its place back.
pub fn ousted_member(image: &MetadataImage, node: &NodeRegistration) -> Option<u64> {
    let id = identify(image, node).ok().filter(|_| node.last_epoch >= 0)?;
    let successor = image.broker(id)?.node.as_ref()?;
    (successor.directory != node.facts.directory).then_some(successor.member)
}

/// The layout of a new run.
fn choose_layout(image: &MetadataImage, id: BrokerId, node: &NodeRegistration) -> Layout {
    let by_age: BTreeSet<_> = image.brokers().filter(|other| other.id != id).map(|other| (other.epoch, other.id)).collect();
    let others: Vec<Layout> = by_age.into_iter().filter_map(|(_, other)| image.layout(other)).collect();
    Layout::beside(node.facts.shards.max(1), &others)
}

/// The highest broker epoch of all nodes. Every later registration gets a higher one.
pub(super) fn highest_epoch(image: &MetadataImage) -> i64 {
    image.brokers().map(|broker| broker.epoch).max().unwrap_or(0)
}

/// Finds the node's id: the one of its directory, the one it asks for, the one of a fenced node at its address, or a new one.
fn identify(image: &MetadataImage, node: &NodeRegistration) -> Result<BrokerId, ApiError> {
    let refuse = |code, message: String| Err(ApiError::new(code, message));
    if !node.cluster_id.is_empty() && !image.cluster_id.is_empty() && *node.cluster_id != *image.cluster_id {
        let (own, other) = (&node.cluster_id, &image.cluster_id);
        let message = format!("the data directory belongs to cluster {own}, but the nodes of --join are cluster {other}");
        return refuse(ErrorCode::InconsistentClusterId, message);
    }
    let facts = || image.brokers().filter_map(|broker| Some((broker, broker.node.as_ref()?)));
    if let Some((known, was)) = facts().find(|(_, facts)| facts.directory == node.facts.directory) {
        let id = known.id;
        return match node.id {
            Some(asked) if asked != id => {
                refuse(ErrorCode::InvalidRequest, format!("the data directory is that of node {id}, not {asked}"))
            }
            // This may be a copy of the directory of a running node.
            _ if known.is_active() && was.address != node.facts.address => {
                refuse(ErrorCode::DuplicateBrokerRegistration, format!("node {id} still runs at {} with this data directory", was.address))
            }
            _ => Ok(id),
        };
    }
    let at_address = facts().filter(|(_, facts)| facts.address == node.facts.address).max_by_key(|(broker, _)| broker.epoch);
    let next = image.brokers().map(|broker| broker.id).chain(image.highest_node_id).max().map_or(Some(1), |id| id.get().checked_add(1));
    let Some(id) = node.id.or(at_address.map(|(broker, _)| broker.id)).or(next.map(BrokerId::new)).filter(|id| id.get() >= 0) else {
        return refuse(ErrorCode::InvalidRequest, "cannot choose a node id: set node.id to a free number from 0".to_owned());
    };
    const NEXT_STEP: &str = "its records are out of date. To use this machine again, start it with an empty data directory";
    match image.broker(id) {
        _ if !image.is_cluster() => Ok(id),
        None if node.last_epoch >= 0 => {
            refuse(ErrorCode::BrokerIdNotRegistered, format!("node {id} was taken out of the cluster, and {NEXT_STEP}"))
        }
        // At the same address it is a volume that was not mounted.
        Some(known) if node.last_epoch >= 0 && known.node.as_ref().is_none_or(|now| now.address != node.facts.address) => {
            returning::decide(image, known, node)
        }
        Some(known) if !known.fenced => {
            let message = format!("node {id} still runs with another data directory; this one takes its place when it has stopped");
            refuse(ErrorCode::DuplicateBrokerRegistration, message)
        }
        _ => Ok(id),
    }
}

fn end_previous_run(image: &MetadataImage, previous: &BrokerImage, node: &NodeRegistration) -> Vec<MetadataRecord> {
    let id = previous.id;
    let replaced = previous.node.as_ref().is_some_and(|was| was.directory != node.facts.directory);
    // A run registers again when it finds damaged replicas.
    let same_run = previous.incarnation == node.incarnation;
    let restored = !same_run && node.last_epoch < previous.directory_epochs.served;
    let same_boot = node.facts.boot_id != [0; 16] && previous.node.as_ref().is_some_and(|was| was.boot_id == node.facts.boot_id);
    let survives = |class: DurabilityClass| match class {
        DurabilityClass::Durable => true,
        DurabilityClass::Replicated => node.clean || same_run || same_boot || planted!(UncleanNodeEligible),
        DurabilityClass::Memory => node.clean || same_run,
    };
    let damaged: BTreeSet<TopicPartition> = node.damaged.iter().copied().collect();
    let nodes = Nodes::of(image).without(id);
    let mut changes = Changes::new(image, &nodes);
    // Any copy of the only replica is better than none. Among several, only the directory as it was last seen is known to be the best.
    let marks = returning::marks(node);
    let counts_on_it = |partition: &PartitionImage| {
        partition.isr.contains(&id)
            || partition.elr.contains(&id)
            || [id, copy_mark(id)].contains(&partition.last_leader)
            || marks.contains(&partition.last_leader)
    };
    let end_run = |tp: TopicPartition, state: &mut ReplicaState<'_>| {
        let was_copy = state.now.last_leader == copy_mark(id);
        let is_copy = was_copy || damaged.contains(&NodeRegistration::COPY) && state.now.origin().len() > 1;
        let holder = if is_copy { copy_mark(id) } else { id };
        if was_copy {
            state.now.last_leader = id;
        }
        if marks.contains(&state.now.last_leader) {
            let is_best = state.now.replicas.contains(&id) && (!damaged.contains(&tp) || state.now.origin().len() == 1);
            state.now.last_leader = if is_best { holder } else { BrokerId::NONE };
            return;
        }
        let former = image.former_durability.get(&tp.topic).filter(|former| previous.epoch <= former.until_epoch);
        let spoiled = replaced || restored || damaged.contains(&tp);
        if !spoiled && !is_copy && survives(state.promise.class) && former.is_none_or(|former| survives(former.class())) {
            // One that rests misses nothing. `ReplicaState::wake` takes it out.
            if !image.is_resting(tp) {
                state.leave_isr(id);
            }
            return;
        }
        state.distrust(id);
        // Other replicas may have more than this one now, and an operator may find the lost disk: it must not return as leader by itself.
        if state.now.last_leader == id && (replaced || spoiled && state.now.replicas.len() > 1) {
            let epoch = if state.now.origin().len() == 1 { ANY_EPOCH } else { previous.epoch };
            let absent = previous.node.as_ref().filter(|_| replaced);
            state.now.last_leader = absent.map_or(BrokerId::NONE, |was| directory_mark(was.directory, epoch));
        } else if state.now.last_leader == id {
            state.now.last_leader = holder;
        }
    };
    for (tp, _) in image.all_partitions().filter(|(_, partition)| counts_on_it(partition)) {
        changes.edit(tp, |state| end_run(tp, state));
    }
    for partition in returning::complete_replicas(image, id, node) {
        changes.edit(partition, |state| state.trust_again(id));
    }
    changes.into_records()
}
