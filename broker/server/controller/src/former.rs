//! Remembers what a node's data directory had when another one took its place, for as long as partitions may need it. Pure.
//!
//! An empty node cannot know whether the disk of the node whose address it has is lost. If that disk returns, it is as good as it was for
//! every partition that has had no leader since. It also stays eligible as a member of the ELR does: while the partition has too few
//! replicas in sync to acknowledge anything. That is so if the leader has died too, and its session has not ended yet.
//! The list is a setting of the node that only the controller writes, and that controllers of earlier releases ignore.

use std::collections::{BTreeMap, BTreeSet};

use coreline_metadata::config::promise::Promise;
use coreline_metadata::planted::planted;
use coreline_metadata::racks::RackRules;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{BrokerImage, ConfigResource, MetadataImage, PartitionImage};
use coreline_wire::ids::{BrokerId, LeaderEpoch, TopicId, TopicPartition};

use super::disks;

/// The setting: `DIRECTORY BOOT EPOCH SERVED TOPIC:PARTITION:LEADER_EPOCH:ELIGIBLE[:PARTITION_EPOCH] ...` for each directory, with commas
/// between them.
pub(super) const FORMER_KEY: &str = "broker.former.directories";
/// Most directories of one node. A further one is not remembered, and gets back only the partitions that it led last.
const DIRECTORIES_MAX: usize = 4;

/// A data directory that another one has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FormerDirectory {
    pub(super) directory: [u8; 16],
    /// The boot of the machine in which it ran last.
    pub(super) boot_id: [u8; 16],
    /// The broker epoch of its last registration.
    pub(super) epoch: i64,
    /// The last broker epoch in which it was unfenced.
    pub(super) served: i64,
    /// Its replicas of the partitions that have acknowledged nothing since, and for which its successor has not been in sync.
    pub(super) replicas: Vec<FormerReplica>,
}

/// A replica in such a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FormerReplica {
    pub(super) partition: TopicPartition,
    /// Every election raises it.
    leader_epoch: LeaderEpoch,
    /// It was in the ELR, and so has every acknowledged record.
    pub(super) was_eligible: bool,
    /// Set while the partition has a leader. Every change raises it, so the note ends unless [`follow`] renews it.
    partition_epoch: Option<i32>,
}

/// The former directories of a node that still have a part in a partition.
pub(super) fn of_node(image: &MetadataImage, id: BrokerId) -> Vec<FormerDirectory> {
    let Some(stored) = image.config(&ConfigResource::broker(id)).and_then(|settings| settings.get(FORMER_KEY)) else { return Vec::new() };
    let present = image.broker(id).and_then(|broker| broker.node.as_ref()).map(|node| node.directory);
    let still_waits = |replica: &FormerReplica| image.partition(replica.partition).is_some_and(|now| replica.holds(id, now));
    let mut all: Vec<FormerDirectory> = stored.split(',').filter_map(FormerDirectory::parse).collect();
    all.iter_mut().for_each(|former| former.replicas.retain(still_waits));
    // A controller of an earlier release takes a directory back without changing the list.
    all.retain(|former| !former.replicas.is_empty() && Some(former.directory) != present);
    all
}

/// One of them.
pub(super) fn find(image: &MetadataImage, id: BrokerId, directory: [u8; 16]) -> Option<FormerDirectory> {
    of_node(image, id).into_iter().find(|former| former.directory == directory)
}

/// The replicas whose records are in a former directory of their node, and not in its present one.
pub(super) fn left_behind(image: &MetadataImage) -> BTreeSet<(BrokerId, TopicPartition)> {
    let of_one = |id| of_node(image, id).into_iter().flat_map(|former| former.replicas).map(move |replica| (id, replica.partition));
    image.brokers().flat_map(|broker| of_one(broker.id)).collect()
}

/// The record that notes the replacement of the directory of `previous` by `successor`, if the list changes. `after` is `image` without
/// the previous run.
pub(super) fn note_replacement(
    image: &MetadataImage,
    after: &MetadataImage,
    previous: &BrokerImage,
    successor: [u8; 16],
) -> Option<MetadataRecord> {
    let id = previous.id;
    let was = previous.node.as_ref().filter(|was| was.directory != successor)?;
    let mut all = of_node(after, id);
    let elsewhere: BTreeSet<TopicPartition> = all.iter().flat_map(|former| &former.replicas).map(|replica| replica.partition).collect();
    // The partition's `last_leader` remembers the directory of an only replica.
    let shared = image.all_partitions().filter(|(_, now)| now.replicas.len() > 1 && now.replicas.contains(&id));
    let note = |(partition, now): (TopicPartition, &PartitionImage)| match (now.leader, now.elr.contains(&id)) {
        (BrokerId::NONE, was_eligible) => {
            Some(FormerReplica { partition, leader_epoch: now.leader_epoch, was_eligible, partition_epoch: None })
        }
        (_, true) if !planted!(EligibleDirectoryForgotten) => still_eligible(after, id, partition, now, after.partition(partition)?),
        _ => None,
    };
    let replicas: Vec<FormerReplica> = shared.filter(|(partition, _)| !elsewhere.contains(partition)).filter_map(note).collect();
    all.retain(|former| former.directory != successor);
    if !replicas.is_empty() && all.len() < DIRECTORIES_MAX {
        let served = previous.directory_epochs.served;
        all.push(FormerDirectory { directory: was.directory, boot_id: was.boot_id, epoch: previous.epoch, served, replicas });
    }
    store(after, id, &all)
}

/// The records that keep eligible replicas through these changes of partitions, or end one that a lower min ISR has ended.
pub(super) fn follow(image: &MetadataImage, changed: &BTreeMap<TopicPartition, PartitionImage>) -> Vec<MetadataRecord> {
    let of_one = |id: BrokerId| {
        let (mut all, mut is_due) = (of_node(image, id), false);
        let mut renew = |replica: &mut FormerReplica| {
            let Some(before) = image.partition(replica.partition).filter(|_| replica.was_eligible) else { return true };
            let after = changed.get(&replica.partition).unwrap_or(before);
            let next = still_eligible(image, id, replica.partition, before, after);
            // One that has ended by itself is left to `forget_settled`, so that a long list is not written for each change.
            is_due |= next.map_or(replica.holds(id, after), |next| next != *replica);
            *replica = next.unwrap_or(*replica);
            next.is_some()
        };
        all.iter_mut().for_each(|former| former.replicas.retain_mut(&mut renew));
        all.retain(|former| !former.replicas.is_empty());
        is_due.then(|| store(image, id, &all)).flatten()
    };
    image.brokers().filter_map(|broker| of_one(broker.id)).collect()
}

/// The note for a replica that was eligible `before`, if it still has every acknowledged record and its successor may not.
fn still_eligible(
    image: &MetadataImage,
    id: BrokerId,
    partition: TopicPartition,
    before: &PartitionImage,
    now: &PartitionImage,
) -> Option<FormerReplica> {
    let (topic, has_leader) = (image.topic_name(partition.topic)?, now.leader != BrokerId::NONE);
    let needed = RackRules::of(image, topic).needed(&now.isr, now.min_isr(Promise::of(image, topic).min_insync_replicas));
    let acknowledges = has_leader && now.isr.len() >= needed;
    let is_eligible = !acknowledges && now.unclean_epoch == before.unclean_epoch && now.replicas.contains(&id) && !now.isr.contains(&id);
    let partition_epoch = has_leader.then_some(now.partition_epoch);
    is_eligible.then_some(FormerReplica { partition, leader_epoch: now.leader_epoch, was_eligible: true, partition_epoch })
}

/// The records that drop what no partition waits for any more.
pub(super) fn forget_settled(image: &MetadataImage) -> Vec<MetadataRecord> {
    image.brokers().filter_map(|broker| store(image, broker.id, &of_node(image, broker.id))).collect()
}

fn store(image: &MetadataImage, id: BrokerId, all: &[FormerDirectory]) -> Option<MetadataRecord> {
    let texts: Vec<String> = all.iter().map(FormerDirectory::text).collect();
    disks::set(image, id, FORMER_KEY, (!texts.is_empty()).then(|| texts.join(",")))
}

impl FormerDirectory {
    fn text(&self) -> String {
        let mut words = vec![hex(self.directory), hex(self.boot_id), self.epoch.to_string(), self.served.to_string()];
        for FormerReplica { partition, leader_epoch, was_eligible, partition_epoch } in &self.replicas {
            let rest = partition_epoch.map(|epoch| format!(":{epoch}")).unwrap_or_default();
            words.push(format!("{}:{}:{leader_epoch}:{was_eligible}{rest}", hex(partition.topic.0), partition.partition));
        }
        words.join(" ")
    }

    fn parse(text: &str) -> Option<FormerDirectory> {
        let mut words = text.split(' ');
        Some(FormerDirectory {
            directory: from_hex(words.next()?)?,
            boot_id: from_hex(words.next()?)?,
            epoch: words.next()?.parse().ok()?,
            served: words.next()?.parse().ok()?,
            replicas: words.map(FormerReplica::parse).collect::<Option<_>>()?,
        })
    }
}

impl FormerReplica {
    /// True if the note is about the partition as it is `now`.
    fn holds(&self, id: BrokerId, now: &PartitionImage) -> bool {
        let is_unchanged = self.partition_epoch.map_or(now.leader == BrokerId::NONE, |epoch| epoch == now.partition_epoch);
        is_unchanged && now.leader_epoch == self.leader_epoch && now.replicas.contains(&id)
    }

    fn parse(text: &str) -> Option<FormerReplica> {
        let mut fields = text.split(':');
        Some(FormerReplica {
            partition: TopicPartition { topic: TopicId(from_hex(fields.next()?)?), partition: fields.next()?.parse().ok()? },
            leader_epoch: LeaderEpoch::new(fields.next()?.parse().ok()?),
            was_eligible: fields.next()?.parse().ok()?,
            partition_epoch: fields.next().map(str::parse).transpose().ok()?,
        })
    }
}

fn hex(id: [u8; 16]) -> String {
    format!("{:x}", u128::from_be_bytes(id))
}

fn from_hex(text: &str) -> Option<[u8; 16]> {
    u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
}
