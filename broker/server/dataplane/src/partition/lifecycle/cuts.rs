//! Carries out the cuts of a standby's logs. The command has put the records into `lost/tails/` before.
//!
//! Only an elected replica cuts by itself, before it leads. Followers then truncate as after any election.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};
use coreline_wire::message::standby::Cut;
use futures_util::future::join_all;

use crate::partition::election::succession::Trust;
use crate::partition::replica::divergence::Mismatch;
use crate::partition::{Partition, PartitionManager};
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;

/// Most logs that are cut at the same time, which limits open files and memory.
const AT_ONCE: usize = 128;
/// Time before the next try for a log that is being repaired, or whose disk fails.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The elected replicas that wait for their cuts.
#[derive(Default)]
pub(in crate::partition) struct DueCuts {
    partitions: RefCell<BTreeSet<TopicPartition>>,
    task: WakerCell,
}

impl<D: Disk> Partition<D> {
    /// The last cut of this partition, whether or not this log has had it.
    pub(in crate::partition) fn last_cut(&self) -> Option<Cut> {
        self.config.borrow().bounds.as_ref()?.cuts.get(&self.id.partition).copied()
    }

    /// The offset from which this log is void, if it is.
    pub(in crate::partition) fn void_from(&self) -> Option<Offset> {
        let cut = self.last_cut().filter(|cut| self.log.latest_epoch().get() <= cut.last_epoch)?;
        Some(Offset::new(cut.offset)).filter(|from| *from < self.log.log_end_offset())
    }

    /// Compaction and uploads stay below this offset, because a standby may still cut the rest.
    pub(in crate::partition) fn settled_end(&self) -> Offset {
        let config = self.config.borrow();
        if !config.closed.is_some_and(|closed| closed.is_of_standby) {
            return Offset::MAX;
        }
        config.bounds.as_ref().and_then(|bounds| bounds.settled.get(&self.id.partition)).map_or(Offset::ZERO, |end| Offset::new(*end))
    }

    fn cut_to_make(&self) -> Option<Offset> {
        self.void_from().filter(|_| self.assigned.borrow().leader == self.broker)
    }
}

impl<D: Disk> PartitionManager<D> {
    /// Comes after each change of a role.
    pub(in crate::partition) fn note_due_cut(&self, partition: &Partition<D>) {
        if partition.cut_to_make().is_some() {
            self.due_cuts.partitions.borrow_mut().insert(partition.id);
            self.due_cuts.task.wake();
        }
    }

    /// Runs until it is cancelled. A cut that storage has begun is completed or undone by the next start.
    pub async fn make_cuts(&self) {
        let due = &self.due_cuts;
        loop {
            due.task.wait_until(|| !due.partitions.borrow().is_empty()).await;
            for some in Vec::from_iter(due.partitions.take()).chunks(AT_ONCE) {
                join_all(some.iter().map(|id| self.make_cut(*id))).await;
            }
            clock::sleep(RETRY_AFTER).await;
        }
    }

    async fn make_cut(&self, id: TopicPartition) {
        let Ok(partition) = self.get(id) else { return };
        let (Some(end), epoch) = (partition.cut_to_make(), partition.leader_epoch()) else { return };
        if !partition.log.is_disk_hung() && partition.begin_repair(epoch) {
            let (topic, log_end) = (&partition.topic, partition.log.log_end_offset());
            match partition.change_log(epoch, Mismatch::Diverging { epoch: LeaderEpoch::NONE, end }).await {
                Ok(()) => tracing::info!(partition = %id, %topic, from = %end, to = %log_end.previous(), "cut a log of the standby"),
                Err(error) if partition.should_log_error() => tracing::error!(partition = %id, %topic, %error, "cannot cut the log"),
                Err(_) => {}
            }
            if matches!(*partition.trust.borrow(), Trust::InDoubt(_)) {
                // The others are compared with the new log.
                partition.trust.replace(Trust::Unproven);
            }
            partition.end_repair();
        }
        self.assigned(&partition);
    }
}
