//! Remembers when the nodes of a cluster have last changed their addresses. Pure.
//!
//! After such a change, the address of an empty node no longer tells whose disk is lost.

use coreline_metadata::record::MetadataRecord;
use coreline_metadata::{BrokerImage, ConfigResource, MetadataImage};

use super::disks;

/// The setting of a node with the broker epoch in which it came to its address from another one. Only the controller writes it.
pub(super) const MOVED_KEY: &str = "broker.moved.epoch";

/// The record for a node that registers at `address` in `epoch`, if it had another address.
pub(super) fn note_move(image: &MetadataImage, previous: &BrokerImage, address: &str, epoch: i64) -> Option<MetadataRecord> {
    previous.node.as_ref().filter(|was| was.address != address)?;
    disks::set(image, previous.id, MOVED_KEY, Some(epoch.to_string()))
}

/// True if any node has come to another address after this broker epoch.
pub fn have_changed_since(image: &MetadataImage, epoch: i64) -> bool {
    let moved_in = |id| image.config(&ConfigResource::broker(id))?.get(MOVED_KEY)?.parse::<i64>().ok();
    image.brokers().any(|broker| moved_in(broker.id).is_some_and(|moved| moved > epoch))
}
