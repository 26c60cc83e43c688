//! Keeps a replica that a reassignment adds out of the ISR until it has flushed its copy, whatever the topic's durability class.
//!
//! The old replica goes when the new one is in sync. In the weaker classes, a power cut could otherwise take records that had been safe on
//! the old disk for days. So the new replica reports only what is durable, until it has caught up and flushed once. After that it is a
//! follower like any other: a replica that always reported its durable end might never reach the high watermark of a busy topic.

use std::rc::Rc;

use coreline_storage::io::Disk;
use coreline_wire::ids::{LeaderEpoch, Offset};

use crate::partition::Partition;
use crate::partition::role::FollowerState;
use crate::planted::planted;
use crate::runtime::task_queue::{self, Queue};

/// The flush that follows the copying.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::partition) enum CopyFlush {
    #[default]
    Due,
    Running(LeaderEpoch),
    /// It holds for one leader epoch, because another leader may have the log cut.
    Done(LeaderEpoch),
}

impl<D: Disk> Partition<D> {
    /// The acknowledged end that this follower reports to the leader of `epoch`.
    pub(in crate::partition) fn reported_end(&self, epoch: LeaderEpoch) -> Offset {
        let ack_end = self.log.ack_end_offset();
        if self.owes_flush(epoch) { self.log.durable_end_offset().min(ack_end) } else { ack_end }
    }

    /// Starts the flush if this is a new replica that has just copied all committed records of its leader.
    pub(crate) fn flush_copy(self: &Rc<Self>, leader: FollowerState) {
        let (epoch, end) = (leader.epoch, self.log.log_end_offset());
        if !self.owes_flush(epoch) || end < leader.high_watermark || self.copy_flush.get() == CopyFlush::Running(epoch) {
            return;
        }
        self.copy_flush.set(CopyFlush::Running(epoch));
        let (partition, log) = (Rc::downgrade(self), self.log.clone());
        let flush = async move {
            // After an error the log is cut or gone, or the disk has failed. The leader's next records begin another flush.
            let outcome = log.wait_durable(end).await.map_or(CopyFlush::Due, |()| CopyFlush::Done(epoch));
            if let Some(partition) = partition.upgrade().filter(|partition| partition.copy_flush.get() == CopyFlush::Running(epoch)) {
                partition.copy_flush.set(outcome);
                partition.tell_watchers();
            }
        };
        task_queue::spawn(Queue::Background, "replica_moves", flush).detach();
    }

    fn owes_flush(&self, epoch: LeaderEpoch) -> bool {
        let is_new = self.assigned.borrow().adding.contains(&self.broker) && !self.is_electable();
        is_new && self.copy_flush.get() != CopyFlush::Done(epoch) && !planted!(RemovedBeforeFlush)
    }
}
