//! Decides what a decommission takes back or gives up, and when its node is forgotten.
//!
//! `maintain.rs` moves each replica of the node by an ordinary reassignment, to a node whose disk has room by `room.rs`. A replica for
//! which no node has room stays, and the decommission waits.

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{MetadataImage, PartitionImage};
use coreline_wire::ids::{BrokerId, TopicPartition};

use super::broker::forget;
use super::changes::Changes;
use super::maintain::CHANGES_PER_ROUND_MAX;
use super::room::Room;

/// Removes the deleted topics of which a partition is only on nodes that are down and being decommissioned. Nothing can be copied from
/// there, and the decommission must not wait for a deleted topic.
pub(super) fn purge_stranded(image: &MetadataImage, leaving: &[BrokerId]) -> Vec<MetadataRecord> {
    let is_gone = |id: &BrokerId| leaving.contains(id) && image.broker(*id).is_some_and(|node| node.fenced);
    let is_stranded = |now: &PartitionImage| now.origin().iter().chain(&*now.isr).chain(&*now.elr).all(is_gone);
    let topics = if leaving.iter().any(is_gone) { image.topics_sorted() } else { Vec::new() };
    let stranded = topics.into_iter().filter(|topic| topic.is_deleted() && topic.partitions.iter().any(is_stranded));
    stranded.take(CHANGES_PER_ROUND_MAX).flat_map(|topic| super::deletion::purge(image, topic)).collect()
}

/// Takes back the copies of a decommission whose targets have run short of space. A later round finds other nodes, or waits.
pub(super) fn cancel_endangered_copies(changes: &mut Changes<'_>, leaving: &[BrokerId], room: &Room) {
    let image = changes.image;
    let endangered = Vec::from_iter(image.brokers().map(|node| node.id).filter(|id| room.is_endangered(image, *id)));
    let is_due = |(_, now): &(TopicPartition, &PartitionImage)| {
        now.removing.iter().any(|id| leaving.contains(id)) && now.adding.iter().any(|id| endangered.contains(id) && !now.isr.contains(id))
    };
    let may_have_any = !leaving.is_empty() && !endangered.is_empty();
    for (tp, now) in image.partitions().take_while(|_| may_have_any).filter(is_due).take(CHANGES_PER_ROUND_MAX) {
        changes.edit(tp, |state| state.move_to(&now.origin()));
    }
}

/// Forgets the nodes that have neither a replica nor a vote left.
pub(super) fn forget_emptied(image: &MetadataImage, leaving: &[BrokerId], voters: &[u64]) -> Vec<MetadataRecord> {
    let votes = |id: BrokerId| image.broker(id).and_then(|broker| broker.node.as_ref()).is_some_and(|node| voters.contains(&node.member));
    leaving.iter().filter(|id| !votes(**id)).flat_map(|id| forget(image, *id).unwrap_or_default()).collect()
}
