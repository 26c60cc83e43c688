//! `Salvage`: a new metadata log for a node that runs alone, from the readable entries of the old one and from its partitions.

use std::collections::BTreeMap;

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::replay::replay_batch;
use coreline_metadata::{ConfigResourceKind, MetadataDelta, MetadataImage, PartitionImage};
use coreline_reports::failure::Failure;
use coreline_storage::data_dir::DataDir;
use coreline_storage::io::OfflineDisk;
use coreline_storage::repair::Outcome;
use coreline_wire::ids::{BrokerId, LeaderEpoch, ProducerId, TopicPartition};
use futures_lite::future::block_on;

use crate::{Found, NodeFiles};

/// A directory with a higher number is taken for a stray one.
const PARTITIONS_MAX: i32 = 1_000_000;

/// The metadata that replace those of a node.
pub struct Salvage {
    /// What the new log begins with.
    pub image: MetadataImage,
    pub(crate) notes: Vec<String>,
    /// The node's id.
    pub node: BrokerId,
    /// False if the directory has lost `meta.a` and `meta.b`.
    pub has_identity: bool,
}

impl Salvage {
    /// `None` if the metadata log is sound and knows all that the partitions have.
    pub(crate) fn plan(
        files: &dyn NodeFiles,
        dir: &DataDir,
        found: &Found,
        is_damaged: bool,
        partitions: &BTreeMap<TopicPartition, &Outcome>,
    ) -> Result<Option<Salvage>, Failure> {
        let meta = block_on(dir.read_meta(&OfflineDisk)).ok().flatten();
        let mut notes = Vec::new();
        let image = if is_damaged || found.is_empty { readable(files, dir, &mut notes)? } else { found.image.clone() };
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
}

fn readable(files: &dyn NodeFiles, dir: &DataDir, notes: &mut Vec<String>) -> Result<MetadataImage, Failure> {
    let (image, lost) = files.readable_metadata(dir)?;
    let last = image.position.index;
    notes.push(format!(
        "The metadata log has lost {lost} of its first {last} entries, and any later ones. Check retention with `coreline config list \
         --data-dir` before the start, and topics, users and ACLs after it."
    ));
    Ok(image)
}
