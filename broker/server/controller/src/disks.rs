//! Decides what happens to partitions when a node reports a full disk or damaged replicas.
//!
//! | the replica | leads | is in the ISR |
//! |---|---|---|
//! | is on a full disk | only if all others in sync are too | the same; for `__consumer_offsets` also while min ISR needs it |
//! | is damaged | only if no intact one with room is in sync | while min ISR needs it. Once out, it is emptied before it may return |
//! | is on one of several disks that is offline | never | never |
//! | is on a slow disk | only if all others in sync are drained or worse off | as before |
//!
//! A full leader also gives way to a member of the ELR, if the others are enough for min ISR.
//! A lead only ever moves to a replica that is better off, so nothing moves when all disks are full.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::disks::{DAMAGED_KEY, Disks, FULL_KEY, Hindrance, SLOW_KEY};
use coreline_metadata::image::is_coordinator_topic;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResource, ConfigResourceKind, MetadataDelta, MetadataImage};
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::changes::Changes;
use super::decision::Decision;
use super::isr::may_take_over;
use super::liveness::current;
use super::replica_state::{Nodes, ReplicaState};
use crate::api::ControllerResponse;

/// Longest list of a node's damaged replicas. Further ones are taken when those have been copied again.
const LIST_BYTES_MAX: usize = 16 * 1024;

/// Notes whether a node's disk is full.
pub(super) fn report_room(image: &MetadataImage, id: BrokerId, epoch: i64, full: bool) -> Decision<ControllerResponse> {
    let record = current(image, id, epoch).and_then(|_| set(image, id, FULL_KEY, full.then(|| "true".to_owned())));
    follow(image, record, |_| ())
}

/// Notes whether a node's disk is slow; `maintain.rs` then moves its leads. Only one node can be: if several are, they probably share
/// the cause, and the rest could not take all their load.
pub(super) fn report_slow(image: &MetadataImage, id: BrokerId, epoch: i64, slow: bool) -> Decision<ControllerResponse> {
    let others = || image.brokers().map(|node| node.id).filter(move |other| *other != id);
    let mut records = Vec::new();
    if current(image, id, epoch).is_some() && !slow {
        records.extend(set(image, id, SLOW_KEY, None));
    } else if current(image, id, epoch).is_some() && image.has_balance() && !others().any(|other| image.is_slow(other)) {
        // A node that is down may still have the mark.
        records.extend(others().filter_map(|other| set(image, other, SLOW_KEY, None)));
        records.extend(set(image, id, SLOW_KEY, Some("true".to_owned())));
    }
    Decision { records, answer: ControllerResponse::DiskReported }
}

/// Notes replicas of a node that are damaged, and others that it has emptied.
pub(super) fn report_damage(
    image: &MetadataImage,
    (id, epoch): (BrokerId, i64),
    damaged: &[TopicPartition],
    mended: &[TopicPartition],
) -> Decision<ControllerResponse> {
    let mended: BTreeSet<TopicPartition> = mended.iter().copied().collect();
    let (emptied, kept): (BTreeSet<_>, BTreeSet<_>) = Disks::of(image).damaged_on(id).partition(|tp| mended.contains(tp));
    let name = |tp: &TopicPartition| Some(format!("{}:{}", image.topic_name(tp.topic).filter(|_| image.contains(*tp))?, tp.partition));
    let mut names: Vec<String> = kept.iter().filter_map(name).collect();
    let mut bytes: usize = names.iter().map(|name| name.len() + 1).sum();
    names.extend(damaged.iter().filter(|tp| !kept.contains(tp)).filter_map(name).take_while(|name| {
        bytes += name.len() + 1;
        bytes <= LIST_BYTES_MAX
    }));
    let record = current(image, id, epoch).and_then(|_| set(image, id, DAMAGED_KEY, (!names.is_empty()).then(|| names.join(","))));
    follow(image, record, |changes| {
        for tp in emptied {
            // The leader must forget how far the replica was before it was emptied.
            changes.edit(tp, |state| match state.now.leader {
                BrokerId::NONE => {}
                leader => state.lead(leader),
            });
        }
    })
}

/// Notes changes of the replicas whose disk is one of several and does not work. The lists outlast a restart of the node, as its disks do.
pub(super) fn report_hindered(
    image: &MetadataImage,
    (id, epoch): (BrokerId, i64),
    changed: &[(TopicPartition, Option<Hindrance>)],
) -> Decision<ControllerResponse> {
    let mut all: BTreeMap<_, _> = Disks::of(image).hindered_on(id).map(|(tp, hindrance)| (tp, Some(hindrance))).collect();
    all.extend(changed.iter().copied());
    let record = |hindrance: Hindrance| {
        let listed: Vec<_> = all.iter().filter(|(tp, its)| **its == Some(hindrance) && image.contains(**tp)).map(|(tp, _)| *tp).collect();
        current(image, id, epoch).and_then(|_| set(image, id, hindrance.key(), Hindrance::list(image, &listed)))
    };
    // An edit ends with an election, which a replica that is back may win.
    follow(image, Hindrance::ALL.into_iter().filter_map(record), |changes| changed.iter().for_each(|(tp, _)| _ = changes.edit(*tp, |_| ())))
}

/// The records that take topics off the nodes' lists when `records` take their names. The next topic with such a name is another one.
pub(super) fn forget_names(image: &MetadataImage, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
    if records.is_empty() || Disks::of(image).are_well() {
        return Vec::new();
    }
    let mut after = image.clone();
    replay_batch(&mut after, &mut MetadataDelta::default(), records);
    let stays = |item: &&str| item.split_once(':').is_some_and(|(name, _)| image.topic_id(name) == after.topic_id(name));
    let shorten = |(id, key): (BrokerId, &str)| {
        let items = Vec::from_iter(image.config(&ConfigResource::broker(id))?.get(key)?.split(',').filter(stays));
        set(image, id, key, (!items.is_empty()).then(|| items.join(",")))
    };
    let keys = || Hindrance::ALL.into_iter().map(Hindrance::key).chain([DAMAGED_KEY]);
    image.brokers().flat_map(|node| keys().map(|key| (node.id, key))).filter_map(shorten).collect()
}

/// The record that gives a setting of a node this value, unless it has it.
pub(super) fn set(image: &MetadataImage, id: BrokerId, key: &str, value: Option<String>) -> Option<MetadataRecord> {
    let stored = image.config(&ConfigResource::broker(id)).and_then(|settings| settings.get(key));
    (stored.map(|stored| &**stored) != value.as_deref()).then(|| MetadataRecord::Config {
        kind: ConfigResourceKind::Broker,
        resource: id.to_string(),
        key: key.to_owned(),
        value,
    })
}

/// A changed report, with the changes of partitions that follow from it.
fn follow(
    image: &MetadataImage,
    report: impl IntoIterator<Item = MetadataRecord>,
    first: impl FnOnce(&mut Changes<'_>),
) -> Decision<ControllerResponse> {
    let mut records = Vec::from_iter(report);
    if !records.is_empty() {
        let mut image = image.clone();
        replay_batch(&mut image, &mut MetadataDelta::default(), &records);
        let nodes = Nodes::of(&image);
        let mut changes = Changes::new(&image, &nodes);
        first(&mut changes);
        avoid_bad_disks(&mut changes);
        records.extend(changes.into_records());
    }
    Decision { records, answer: ControllerResponse::DiskReported }
}

/// Applies the table above to all partitions.
pub(super) fn avoid_bad_disks(changes: &mut Changes<'_>) {
    let (image, disks) = (changes.image, &changes.nodes.disks);
    if disks.are_well() {
        return;
    }

    for (tp, partition) in image.partitions() {
        if partition.isr.iter().any(|id| disks.refuses(*id, tp) || disks.damaged.contains(&(*id, tp))) {
            changes.edit(tp, |state| avoid(state, image.topic_name(tp.topic).is_some_and(|name| is_coordinator_topic(name))));
        }
    }
}

fn avoid(state: &mut ReplicaState<'_>, uses_reserve: bool) {
    let (nodes, tp) = (state.nodes, state.id);
    let active: Vec<BrokerId> = state.now.isr.iter().copied().filter(|id| nodes.is_active(*id)).collect();
    let is_damaged = |id: BrokerId| nodes.disks.damaged.contains(&(id, tp));
    let with_room = Vec::from_iter(active.iter().copied().filter(|id| !nodes.disks.refuses(*id, tp)));
    let needed = if uses_reserve { state.needed(&with_room) } else { 1 };
    let intact_suffice = state.suffice(&Vec::from_iter(with_room.into_iter().filter(|id| !is_damaged(*id))));
    let isr = state.now.isr.clone();
    for &id in isr.iter() {
        if nodes.disks.stays_out((id, tp), &active, needed) || is_damaged(id) && intact_suffice {
            state.leave_isr(id);
        }
    }
    if let Some(better) = state.relief() {
        state.pass_lead(better);
    }
    // A leader that cannot store the metadata never admits a follower to the ISR.
    if nodes.disks.refuses(state.now.leader, tp)
        && let Some(eligible) = state.now.elr.iter().copied().find(|id| may_take_over(state, *id))
    {
        state.set_isr(&[eligible]);
    }
}
