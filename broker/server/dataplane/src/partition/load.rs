//! The load of each replica, for the balancer: a count of its work, its size and its disk. Nothing is read until the controller asks.

use std::time::Duration;

use coreline_balancer::{COPIED_BATCH_WORK, REQUEST_WORK, ReplicaLoad};
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;

use super::{Partition, PartitionManager};
use crate::time;

/// The balancer leaves a replica alone for this long after an operator has chosen its place.
pub const PLACED_FOR: Duration = Duration::from_secs(24 * 3600);

impl<D: Disk> Partition<D> {
    /// Counts a batch that this leader has appended, and sends to its followers.
    pub(super) fn count_produce(&self, bytes: usize) {
        self.count_work(REQUEST_WORK + (bytes * self.replica_count()) as u64);
    }

    /// Counts a batch from the leader.
    pub(super) fn count_copy(&self, bytes: usize) {
        self.count_work(COPIED_BATCH_WORK + bytes as u64);
    }

    /// Counts a read of records for a consumer.
    pub(super) fn count_fetch(&self, bytes: u64) {
        self.count_work(REQUEST_WORK + bytes);
    }

    fn count_work(&self, work: u64) {
        self.work.set(self.work.get().wrapping_add(work));
    }

    fn is_placed(&self) -> bool {
        self.placed_at.get().is_some_and(|at| time::now() < at + PLACED_FOR)
    }
}

impl<D: Disk> PartitionManager<D> {
    /// The load of all open replicas.
    pub(super) async fn loads(&self) -> Vec<ReplicaLoad> {
        let mut loads = Vec::with_capacity(self.len());
        let mut walk = self.walk();
        while let Some(replica) = walk.next().await {
            let Some(disk) = self.stores().home(replica.id) else { continue };
            // The balancer moves no partition that lacks a report. A new replica would copy only what the leader has.
            if self.tiering.get().is_some_and(|tiering| replica.may_have_last_copy(tiering)) {
                continue;
            }
            loads.push(ReplicaLoad {
                partition: replica.id,
                disk,
                moving_to: self.stores().arrival(replica.id).map(|arrival| arrival.disk),
                is_placed: replica.is_placed(),
                size_bytes: replica.log.size_bytes(),
                work: replica.work.get(),
            });
        }
        loads
    }

    /// Moves a log to a disk for the balancer, or names the disk for a replica that is about to come. False if it is refused.
    pub(super) async fn balance_to(&self, id: TopicPartition, disk: usize) -> bool {
        let is_allowed = disk < self.stores().node().volumes().len() && !self.get(id).is_ok_and(|replica| replica.is_placed());
        is_allowed && matches!(self.move_log(id, disk).await, ErrorCode::None | ErrorCode::ReplicaNotAvailable)
    }
}
