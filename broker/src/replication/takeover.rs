//! Asks for the lead of partitions whose leader is below its minimum of replicas in sync and cannot be reached from here.
//!
//! Such a leader may still send heartbeats, so the controller does not replace it. The follower asks and not the leader, because only that
//! shows that the follower runs. `controller/src/isr.rs` decides.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;

use super::Replicas;
use super::isr_keeper::{CHANGES_MAX, submit};
use crate::planted::planted;
use crate::runtime::clock;
use crate::time;

/// Time between two looks.
const EVERY: Duration = Duration::from_millis(500);
/// Looks in a row without a connection after which a leader counts as unreachable. A pause of this process is only one of them.
const LOOKS: u32 = 5;
/// Time between two requests for one partition. It limits how often the lead moves among nodes that all cannot reach each other.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (mut asked, mut unreachable) = (BTreeMap::new(), BTreeSet::new());
    loop {
        clock::sleep(EVERY).await;
        asked.retain(|_, at| time::now() - *at < AGAIN_AFTER);
        let mut changes = Vec::new();
        // A replica that leaves the ISR gets another fetcher, which need not count again.
        let before = std::mem::take(&mut unreachable);
        for (leader, fetcher) in replicas.fetchers.borrow().iter() {
            let mut fetcher = fetcher.borrow_mut();
            let needed = if before.contains(&(leader.node, leader.shard)) { 1 } else { LOOKS };
            if fetcher.count_look() >= needed && !planted!(UnreachableLeaderKept) {
                unreachable.insert((leader.node, leader.shard));
                let (due, epoch) =
                    (fetcher.partitions().filter(|id| !asked.contains_key(id)), replicas.peers.identity().get().broker_epoch);
                changes.extend(due.filter_map(|id| replicas.partitions.get(id).ok()?.takeover(epoch)));
            }
        }
        asked.extend(changes.iter().map(|change| (change.partition, time::now())));
        for some in changes.chunks(CHANGES_MAX) {
            if submit(&replicas, some.to_vec()).await {
                tracing::warn!(partitions = some.len(), "took the lead from a node that its followers cannot reach");
            }
        }
    }
}
