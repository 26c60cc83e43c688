//! Finds the partitions that this node leads and that acknowledge nothing, although their metadata look well. Caller: `shard/health.rs`.
//!
//! A follower that is cut off, or whose disk hangs, stays in the ISR for `replica.lag.time.max.ms`. Only the leader knows it earlier.

use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::ids::Offset;

use super::leader::LeaderState;
use super::{Partition, PartitionManager};
use crate::runtime::clock;
use crate::runtime::yield_budget::Pace;
use crate::time;

/// Pause before the second look. It doubles from look to look.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

impl<D: Disk> PartitionManager<D> {
    /// Counts the partitions that stand still for all of `limit`. It returns as soon as each has moved or has nothing to wait for.
    pub(super) async fn count_stalled(&self, limit: Duration) -> usize {
        let (deadline, mut pause, mut pace) = (time::now() + limit, FIRST_PAUSE, Pace::new());
        let mut waiting: Vec<(Offset, Rc<Partition<D>>)> = Vec::new();
        for partition in self.all() {
            waiting.extend(partition.waits().then(|| (partition.high_watermark.get(), partition)));
            pace.step().await;
        }
        while !waiting.is_empty() && time::now() < deadline {
            clock::sleep(pause.min(deadline.saturating_duration_since(time::now()))).await;
            pause *= 2;
            waiting.retain(|(before, partition)| partition.high_watermark.get() == *before && partition.waits());
        }
        waiting.len()
    }
}

impl<D: Disk> Partition<D> {
    /// True if this replica is elected and waits: to take up the lead, for a commit, or for a follower in sync to connect. An ISR below its
    /// minimum is left out, because the metadata show it.
    fn waits(&self) -> bool {
        let waits = |leader: &LeaderState| {
            let misses_follower = leader.followers.iter().any(|follower| follower.subscriber.is_none() && leader.counts(follower.id));
            leader.in_sync_count() >= leader.min_isr() && (misses_follower || leader.high_watermark() < self.log.log_end_offset())
        };
        self.assigned.borrow().leader == self.broker && !self.high_watermark.is_closed() && self.as_leader(waits).unwrap_or(true)
    }
}
