//! Tells the controller which replicas of this shard are on one of several disks that is full, hangs or is offline, and when that ends.

use std::collections::BTreeMap;

use coreline_storage::disks::Trouble;
use coreline_storage::io::Disk;

use super::Replicas;
use crate::controller::ControllerRequest;
use crate::metadata::disks::Hindrance;

/// Most replicas that one request reports. Further ones go into the next.
const REPORTED_MAX: usize = 5_000;

/// Reports what differs from the metadata. The next call sees the outcome there.
pub(super) async fn report<D: Disk>(replicas: &Replicas<D>) {
    let (shard, image, id) = (&replicas.shard, replicas.partitions.image(), replicas.shard.node_id());
    let hindrance = |trouble| Some(if trouble == Trouble::Offline { Hindrance::Offline } else { Hindrance::Blocked });
    let troubled = replicas.partitions.stores().troubled().into_iter().filter(|(tp, _)| image.contains(*tp) && !image.is_resting(*tp));
    let mut changes: BTreeMap<_, _> = troubled.map(|(tp, trouble)| (tp, hindrance(trouble))).collect();
    for (tp, listed) in replicas.disks.borrow().hindered_on(id).filter(|(tp, _)| shard.owners.holds(*tp)) {
        if *changes.entry(tp).or_default() == Some(listed) {
            changes.remove(&tp);
        }
    }
    if !changes.is_empty() {
        let (epoch, changes) = (replicas.peers.identity().get().broker_epoch, changes.into_iter().take(REPORTED_MAX).collect());
        let _ = shard.controller.submit(ControllerRequest::ReportHindered { id, epoch, changes }).await;
    }
}
