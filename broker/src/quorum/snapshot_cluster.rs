//! The part of a metadata snapshot that only a cluster has. Caller: `snapshot.rs`.

use std::sync::Arc;

use coreline_metadata::node::{DirectoryEpochs, FormerDurability};
use coreline_metadata::restore::Restore;
use coreline_metadata::{MetadataImage, NodeFacts, PartitionImage};
use coreline_wire::ids::{BrokerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

/// What version 1 has no place for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ClusterContent {
    highest_node_id: Option<BrokerId>,
    nodes: Vec<StoredNode>,
    /// The partitions that have more state than replicas, ISR, leader and epochs.
    partitions: Vec<(TopicPartition, PartitionImage)>,
    former_durability: Vec<(TopicId, FormerDurability)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredNode {
    id: BrokerId,
    leaving: bool,
    facts: Option<NodeFacts>,
    directory_epochs: DirectoryEpochs,
}

impl ClusterContent {
    /// `None` for the image of a node that runs alone.
    pub(super) fn of(image: &MetadataImage) -> Option<ClusterContent> {
        let has_more = |partition: &PartitionImage| {
            let plain = PartitionImage::of(partition.replicas.clone(), partition.isr.clone(), partition.leader, partition.leader_epoch);
            *partition != PartitionImage { partition_epoch: partition.partition_epoch, slack: partition.slack.clone(), ..plain }
        };
        let nodes = image.brokers().map(|broker| StoredNode {
            id: broker.id,
            leaving: broker.leaving,
            facts: broker.node.clone(),
            directory_epochs: broker.directory_epochs,
        });
        image.is_cluster().then(|| ClusterContent {
            highest_node_id: image.highest_node_id,
            nodes: nodes.collect(),
            partitions: image
                .all_partitions()
                .filter(|(_, partition)| has_more(partition))
                .map(|(tp, partition)| (tp, PartitionImage { slack: None, ..partition.clone() }))
                .collect(),
            former_durability: image.former_durability.iter().map(|(topic, former)| (*topic, *former)).collect(),
        })
    }

    /// Completes the image of version 1. The error message describes a contradiction in the content.
    pub(super) fn add_to(&self, image: &mut MetadataImage) -> Result<(), String> {
        image.highest_node_id = self.highest_node_id;
        image.former_durability = Arc::new(self.former_durability.iter().copied().collect());
        let mut restore = Restore(image);
        for node in &self.nodes {
            let broker = restore.brokers().get_mut(&node.id);
            let broker = Arc::make_mut(broker.ok_or_else(|| format!("node {} in the metadata snapshot is not registered", node.id))?);
            (broker.leaving, broker.node, broker.directory_epochs) = (node.leaving, node.facts.clone(), node.directory_epochs);
        }
        for (tp, state) in &self.partitions {
            let partition = restore.partition(*tp);
            *partition.ok_or_else(|| format!("partition {tp} in the metadata snapshot belongs to no topic"))? = state.clone();
        }
        Ok(())
    }
}
