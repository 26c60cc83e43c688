//! Tells the controller which replicas of this shard cannot be read completely, and gives them up when the others can do without them.
//!
//! The order keeps a replica that has lost its records out of every ISR: the metadata list it as damaged, which bars its return; it leaves
//! the ISR; it is emptied; it is taken off the list in a new leader epoch (`controller/src/disks.rs`).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;

use super::Replicas;
use crate::controller::ControllerRequest;
use crate::metadata::disks::Disks;
use crate::runtime::clock;

/// Time between two looks.
const EVERY: Duration = Duration::from_millis(500);
/// Most replicas that one request reports. Further ones go into the next.
const REPORTED_MAX: usize = 1_000;

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (shard, partitions, id) = (&replicas.shard, &replicas.partitions, replicas.shard.node_id());
    loop {
        super::disks::report(&replicas).await;
        clock::sleep(EVERY).await;
        let mut found = partitions.stores().damaged_logs();
        found.extend(partitions.fenced_ids());
        if found.is_empty() && replicas.disks.borrow().damaged.is_empty() {
            continue;
        }
        // The copy in `replicas` may be older than the image by which a replica is given up.
        let image = partitions.image();
        let disks = Disks::of(&image);
        let listed: BTreeSet<TopicPartition> = disks.damaged_on(id).filter(|tp| shard.owners.holds(*tp)).collect();
        for &tp in found.intersection(&listed) {
            // What a damaged leader lacks may be intact here.
            if image.partition(tp).is_some_and(|partition| !disks.damaged.contains(&(partition.leader, tp))) {
                partitions.give_up(tp);
                replicas.repairs.moves.wake();
            }
        }
        let damaged: Vec<_> = found.difference(&listed).copied().filter(|tp| image.contains(*tp)).take(REPORTED_MAX).collect();
        let mended: Vec<_> = listed.difference(&found).copied().collect();
        if !damaged.is_empty() || !mended.is_empty() {
            let epoch = replicas.peers.identity().get().broker_epoch;
            // The next look sees the outcome in the metadata.
            let _ = shard.controller.submit(ControllerRequest::ReportDamage { id, epoch, damaged, mended }).await;
        }
    }
}
