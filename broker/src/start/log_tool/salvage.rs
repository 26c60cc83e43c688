//! `Salvage`: a new metadata log for a node that runs alone, from the readable entries of the old one and from its partitions.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use coreline_cli::failure::Failure;
use coreline_dataplane::error::{Fatal, judge_storage};
use coreline_dataplane::random;
use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResourceKind, MetadataDelta, MetadataImage, PartitionImage};
use coreline_storage::StorageError;
use coreline_storage::data_dir::{DataDir, Meta};
use coreline_storage::io::{Disk, OfflineDisk};
use coreline_storage::repair::Outcome;
use coreline_wire::ids::{BrokerId, LeaderEpoch, ProducerId, TopicPartition};
use futures_lite::future::block_on;

use super::metadata::Found;
use super::readable::Readable;
use crate::cluster::join::register::OLD_LOG;
use crate::quorum::offline;
use crate::start::recover::{exchange_log, leap};

/// A directory with a higher number is taken for a stray one.
const PARTITIONS_MAX: i32 = 1_000_000;

pub(super) struct Salvage {
    pub(super) image: MetadataImage,
    pub(super) notes: Vec<String>,
    node: BrokerId,
    has_identity: bool,
}

impl Salvage {
    /// `None` if the metadata log is sound and knows all that the partitions have.
    pub(super) fn plan(
        dir: &DataDir,
        found: &Found,
        is_damaged: bool,
        partitions: &BTreeMap<TopicPartition, &Outcome>,
    ) -> Result<Option<Salvage>, Failure> {
        let meta = block_on(dir.read_meta(&OfflineDisk)).ok().flatten();
        let mut notes = Vec::new();
        let image = if is_damaged || found.is_empty { readable(dir, &mut notes)? } else { found.image.clone() };
        let node = meta.as_ref().map(|meta| BrokerId::new(meta.node_id)).or(image.brokers().next().map(|broker| broker.id));
        if image.is_cluster() {
            return Err(Failure::Failed("nothing was changed: this node of a cluster has lost the files cluster.a and cluster.b".into()));
        }
        let mut salvage = Salvage { image, notes, node: node.unwrap_or(BrokerId::new(1)), has_identity: meta.is_some() };
        for (tp, outcome) in partitions.iter().filter(|(tp, _)| tp.partition < PARTITIONS_MAX) {
            salvage.adopt(*tp, outcome);
        }
        let is_needed = is_damaged || !salvage.has_identity || salvage.image != found.image;
        Ok(is_needed.then_some(salvage))
    }

    /// Makes the metadata know a partition, its leader epochs and its producer ids.
    fn adopt(&mut self, tp: TopicPartition, outcome: &Outcome) {
        let (image, node, mut records) = (&mut self.image, self.node, Vec::new());
        if image.was_removed(tp.topic) {
            return;
        }
        if image.topic(tp.topic).is_none() {
            let name = format!("recovered-{}", tp.topic);
            self.notes.push(format!("A topic has lost its name and settings. It is now {name}, with endless retention."));
            records.push(MetadataRecord::Topic { id: tp.topic.0, name: name.clone() });
            for key in ["retention.ms", "retention.bytes"] {
                let (resource, value) = (name.clone(), Some("-1".into()));
                records.push(MetadataRecord::Config { kind: ConfigResourceKind::Topic, resource, key: key.into(), value });
            }
        }
        for partition in image.topic(tp.topic).map_or(0, |topic| topic.partitions.len() as i32)..=tp.partition {
            let (replicas, isr, leader_epoch) = (vec![node], vec![node], LeaderEpoch::new(0));
            records.push(MetadataRecord::Partition { topic: tp.topic.0, partition, replicas, isr, leader: node, leader_epoch });
        }
        replay_batch(image, &mut MetadataDelta::default(), &records);
        if let Some((known, leader_epoch)) = image.partition(tp).zip(outcome.epoch).filter(|(known, epoch)| known.leader_epoch < *epoch) {
            let state = Box::new(PartitionImage { leader_epoch, ..known.clone() });
            replay_batch(image, &mut MetadataDelta::default(), &[MetadataRecord::PartitionState { partition: tp, state }]);
        }
        if let Some(id) = outcome.producer_id {
            image.next_producer_id = image.next_producer_id.max(ProducerId::new(id + 1));
        }
    }

    /// Replaces the log, which stays in `quorum.old/`, and writes a lost identity.
    pub(super) fn write(self, dir: &DataDir) -> Result<(), Failure> {
        let (other, node, mut directory_id) = (dir.root().join(OLD_LOG), self.node, [0; 16]);
        let written = offline::on_disk(dir, async |disk| {
            if !self.has_identity {
                random::fill(&mut directory_id).map_err(|error| Fatal::new(format!("cannot get random numbers: {error}")))?;
                let meta = Meta { cluster_id: String::new(), node_id: node.get(), directory_id };
                write_identity(&disk, dir, &meta).await.map_err(|error| judge_storage(&error))?;
            }
            dir.create_dirs(&disk).await.map_err(|error| judge_storage(&error))?;
            offline::begin_log(&disk, &other, &leap(self.image, node), u64::from(node.get().unsigned_abs())).await?;
            fs::set_permissions(&other, fs::Permissions::from_mode(0o700)).map_err(|error| Fatal::new(format!("{OLD_LOG}: {error}")))
        });
        written.and_then(|()| exchange_log(dir)).map_err(|fatal| Failure::Failed(format!("{fatal}; run the command again")))
    }
}

/// Only an empty directory can be formatted, so the files come from one.
async fn write_identity<D: Disk>(disk: &D, dir: &DataDir, meta: &Meta) -> Result<(), StorageError> {
    let empty = DataDir::new(dir.root().join(OLD_LOG));
    disk.remove_dir_all(empty.root()).await?;
    disk.create_dir(empty.root()).await?;
    empty.open_or_format(disk, meta).await?;
    for name in ["meta.a", "meta.b"] {
        disk.rename(&empty.root().join(name), &dir.root().join(name)).await?;
    }
    Ok(())
}

fn readable(dir: &DataDir, notes: &mut Vec<String>) -> Result<MetadataImage, Failure> {
    let readable = Readable::of(&[dir])?;
    let (last, lost) = (readable.image.position.index, readable.lost());
    notes.push(format!(
        "The metadata log has lost {lost} of its first {last} entries, and any later ones. Check retention with `coreline config list \
         --data-dir` before the start, and topics, users and ACLs after it."
    ));
    Ok(readable.image)
}
