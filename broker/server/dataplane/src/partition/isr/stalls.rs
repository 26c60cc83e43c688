//! Finds the partitions that this node leads and that acknowledge nothing, although their metadata look well. Caller:
//! `shard/node/health.rs`.
//!
//! A follower that is cut off, or whose disk hangs, stays in the ISR for `replica.lag.time.max.ms`. Only the leader knows it earlier.

use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::ids::Offset;

use crate::partition::replica::leader::LeaderState;
use crate::partition::{Partition, PartitionManager};
use crate::runtime::clock;
use crate::time;

/// Pause before the second look. It doubles from look to look.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

impl<D: Disk> PartitionManager<D> {
    /// Counts the partitions that stand still for all of `limit`. It returns as soon as each has moved or has nothing to wait for.
    pub(in crate::partition) async fn count_stalled(&self, limit: Duration) -> usize {
        let deadline = time::now() + limit;
        let mut pause = FIRST_PAUSE;
        let mut waiting: Vec<(Offset, Rc<Partition<D>>)> = Vec::new();
        let mut walk = self.walk();
        while let Some(partition) = walk.next().await {
            waiting.extend(partition.waits().then(|| (partition.high_watermark.get(), partition)));
        }
        while !waiting.is_empty() && time::now() < deadline {
            clock::sleep(pause.min(deadline.saturating_duration_since(time::now()))).await;
            pause *= 2;
            waiting.retain(|(before, partition)| partition.high_watermark.get() == *before && partition.waits());
        }
        for (_, partition) in &waiting {
            tracing::debug!(partition = %partition.id, role = ?partition.role.borrow(), "writes stand still");
        }
        waiting.len()
    }
}

/// One append that is counted, also if its request is dropped.
pub(in crate::partition) struct SpaceWaiter<'a, D: Disk>(&'a Partition<D>);

impl<D: Disk> Drop for SpaceWaiter<'_, D> {
    fn drop(&mut self) {
        self.0.space_waiters.set(self.0.space_waiters.get() - 1);
        self.0.disk_waited_us.set(time::monotonic_us());
    }
}

impl<D: Disk> Partition<D> {
    /// Counts an append that waits for room. Its records are not in the log meanwhile, so no offset shows that it waits.
    pub(in crate::partition) fn space_waiter(&self) -> SpaceWaiter<'_, D> {
        self.space_waiters.set(self.space_waiters.get() + 1);
        SpaceWaiter(self)
    }

    /// When an append last waited for the disk: for room, or for the log's load.
    pub(in crate::partition) fn last_disk_wait_us(&self) -> u64 {
        if self.space_waiters.get() > 0 { time::monotonic_us() } else { self.disk_waited_us.get() }
    }

    /// True if this replica is elected and waits: to take up the lead, for room, for a commit, or for a follower in sync to connect. An ISR
    /// below its minimum is left out, because the metadata show it.
    fn waits(&self) -> bool {
        let waits = |leader: &LeaderState| {
            let absent = leader.followers.iter().filter(|follower| follower.subscriber.is_none() && leader.counts(follower.id));
            let misses_follower = !leader.can_skip(absent.map(|follower| follower.id));
            let has_records = self.space_waiters.get() > 0 || leader.high_watermark() < self.log.log_end_offset();
            leader.in_sync_count() >= leader.min_isr() && (misses_follower || has_records)
        };
        self.assigned.borrow().leader == self.broker && !self.high_watermark.is_closed() && self.as_leader(waits).unwrap_or(true)
    }
}
