//! Decides what happens to partitions when a node of a cluster is unfenced, is fenced, or begins a controlled stop.
//!
//! A request with a stale broker epoch changes nothing. A fenced node leads nothing and is in no ISR.

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{BrokerImage, MetadataImage, PartitionImage};
use coreline_wire::ids::BrokerId;

use super::changes::Changes;
use super::decision::Decision;
use super::replica_state::Nodes;
use crate::api::ControllerResponse;

/// A node, if this is its broker epoch.
pub(super) fn current(image: &MetadataImage, id: BrokerId, epoch: i64) -> Option<&BrokerImage> {
    image.broker(id).map(AsRef::as_ref).filter(|broker| broker.epoch == epoch)
}

/// Unfences a node and elects it where a partition waits for it. A node that has begun to stop stays fenced.
pub(super) fn unfence(image: &MetadataImage, id: BrokerId, epoch: i64) -> Decision<ControllerResponse> {
    let mut records = Vec::new();
    if let Some(broker) = current(image, id, epoch).filter(|broker| broker.fenced && !broker.leaving) {
        let nodes = Nodes::of(image).with(id, broker.directory_epochs.first);
        let mut changes = Changes::new(image, &nodes);
        changes.edit_where(|partition| partition.leader == BrokerId::NONE && partition.replicas.contains(&id), |_, _| ());
        records.push(MetadataRecord::UnfenceBroker { id, epoch });
        records.extend(changes.into_records());
    }
    Decision { records, answer: ControllerResponse::BrokerUnfenced }
}

/// Fences a node, takes it out of every ISR and elects other leaders.
pub(super) fn fence(image: &MetadataImage, id: BrokerId, epoch: i64) -> Decision<ControllerResponse> {
    let mut records = Vec::new();
    if current(image, id, epoch).is_some_and(|broker| !broker.fenced) {
        let nodes = Nodes::of(image).without(id);
        let mut changes = Changes::new(image, &nodes);
        // An elected replica may have needed it for its comparison.
        let counts_on_it =
            |partition: &PartitionImage| partition.isr.contains(&id) || partition.slack.is_some() && partition.elr.contains(&id);
        changes.edit_where(counts_on_it, |_, state| state.leave_isr(id));
        records = changes.into_records();
        records.push(MetadataRecord::FenceBroker { id, epoch });
    }
    Decision { records, answer: ControllerResponse::BrokerFenced }
}

/// Begins a controlled stop (KIP-841). The node keeps leading the partitions that have no other replica in sync.
pub(super) fn leave(image: &MetadataImage, id: BrokerId, epoch: i64) -> Decision<ControllerResponse> {
    let (mut records, mut dark) = (Vec::new(), Vec::new());
    if let Some(broker) = current(image, id, epoch) {
        let nodes = Nodes::of(image).without(id);
        let mut changes = Changes::new(image, &nodes);
        for (tp, partition) in image.partitions().filter(|(_, partition)| partition.isr.contains(&id)) {
            if partition.leader != id || partition.isr.iter().any(|member| nodes.is_active(*member)) {
                changes.edit(tp, |state| state.leave_isr(id));
            } else {
                dark.push(tp);
            }
        }
        records = changes.into_records();
        records.extend((!broker.leaving).then_some(MetadataRecord::LeaveBroker { id, epoch }));
    }
    Decision { records, answer: ControllerResponse::BrokerLeft { dark } }
}
