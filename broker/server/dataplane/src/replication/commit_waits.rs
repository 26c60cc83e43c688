//! `CommitWaits`: tells each leader of a shard when its oldest batch has waited `replica.commit.wait.ms` for all replicas.
//!
//! A partition is listed once for that batch, not for each one. Without the setting nothing is listed, and the task sleeps.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;

use super::Replicas;
use crate::partition::Partition;
use crate::partition::replica::leader::LeaderState;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::runtime::yield_budget::Pace;
use crate::time::monotonic_us;

/// See the head of the file.
#[derive(Default)]
pub(super) struct CommitWaits {
    listed: RefCell<BinaryHeap<Reverse<(u64, TopicPartition)>>>,
    task: WakerCell,
}

impl CommitWaits {
    /// To be called after an append, and after a change of a partition's settings.
    #[inline]
    pub(super) fn watch<D: Disk>(&self, partition: &Partition<D>) {
        if let Some(due_us) = partition.as_leader(LeaderState::next_due_us).flatten().filter(|due_us| *due_us < partition.due_us.get()) {
            if due_us < self.first_us() {
                self.task.wake();
            }
            partition.due_us.set(due_us);
            self.listed.borrow_mut().push(Reverse((due_us, partition.id)));
        }
    }

    fn first_us(&self) -> u64 {
        self.listed.borrow().peek().map_or(u64::MAX, |Reverse((due_us, _))| *due_us)
    }
}

/// Runs until it is cancelled.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let (waits, mut pace) = (&replicas.commit_waits, Pace::new());
    loop {
        waits.task.wait_until(|| waits.first_us() < u64::MAX).await;
        let (first_us, now_us) = (waits.first_us(), monotonic_us());
        if now_us < first_us {
            clock::within(Duration::from_micros(first_us - now_us), waits.task.wait_until(|| waits.first_us() < first_us)).await;
            continue;
        }
        let first = waits.listed.borrow_mut().pop().and_then(|Reverse((_, id))| replicas.partitions.get(id).ok());
        // A shorter wait may have listed it again.
        if let Some(partition) = first.filter(|partition| partition.due_us.get() == first_us) {
            partition.due_us.set(u64::MAX);
            partition.lead(|leader| leader.end_waits(now_us));
            waits.watch(&partition);
        }
        pace.step().await;
    }
}
