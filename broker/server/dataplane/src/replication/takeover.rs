//! Asks for another leader of partitions whose leader is below its minimum of replicas in sync and cannot be reached from here.
//!
//! Such a leader may still send heartbeats, so the controller does not replace it. The follower asks and not the leader, because only that
//! shows that the follower runs. `controller/src/isr.rs` decides.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;

use super::Replicas;
use super::isr_keeper::{CHANGES_MAX, patience_us, submit};
use crate::planted::planted;
use crate::runtime::clock;
use crate::time;

/// Time between two looks.
const EVERY: Duration = Duration::from_millis(500);
/// Looks in a row without a connection after which a leader counts as unreachable. A pause of this process is only one of them.
const LOOKS: u32 = 5;
/// Time that a new leader gets to bring the followers that it reaches into the ISR.
const ADMISSION_US: u64 = 2_000_000;
/// Time between two requests for one partition. It limits how often the lead moves among nodes that all cannot reach each other.
const AGAIN_AFTER: Duration = Duration::from_secs(10);
/// The same after a first request that was not granted: another replica may be about to return. It doubles up to `AGAIN_AFTER`.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (mut asked, mut looks) = (BTreeMap::new(), BTreeMap::<_, u32>::new());
    let mut retry_after = RETRY_AFTER;
    loop {
        clock::sleep(EVERY).await;
        asked.retain(|_, again_at| time::now() < *again_at);
        let mut changes = Vec::new();
        // Counted by leader epoch: across the change of fetcher when a replica leaves the ISR, but anew for a leader that has taken over.
        let (before, broker_epoch) = (std::mem::take(&mut looks), replicas.peers.identity().get().broker_epoch);
        for fetcher in replicas.fetchers.borrow().values() {
            if fetcher.borrow_mut().count_look() == 0 || planted!(UnreachableLeaderKept) {
                continue;
            }
            for partition in fetcher.borrow().partitions().filter_map(|id| replicas.partitions.get(id).ok()) {
                let key = (partition.id, partition.leader_epoch());
                let count = before.get(&key).map_or(1, |count| LOOKS.min(count + 1));
                looks.insert(key, count);
                // A leader in doubt waits for this replica before it admits the others. Until then its short ISR does not show which of
                // the two nodes is cut off.
                if partition.has_new_lone_leader(patience_us(&replicas) + ADMISSION_US) {
                    continue;
                }
                if count == LOOKS && !asked.contains_key(&partition.id) {
                    let able = |id| replicas.partitions.image().broker(id).filter(|node| node.is_active()).map(|node| node.epoch);
                    changes.extend(partition.takeover(broker_epoch).or_else(|| partition.nomination(able)));
                }
            }
        }
        for some in changes.chunks(CHANGES_MAX) {
            let is_granted = submit(&replicas, some.to_vec()).await;
            if is_granted {
                tracing::warn!(partitions = some.len(), "replaced a leader that its followers cannot reach");
            }
            let again_at = time::now() + if is_granted { AGAIN_AFTER } else { retry_after };
            asked.extend(some.iter().map(|change| (change.partition, again_at)));
        }
        if !changes.is_empty() {
            retry_after = AGAIN_AFTER.min(retry_after * 2);
        } else if asked.is_empty() {
            retry_after = RETRY_AFTER;
        }
    }
}
