//! `Walk`: visits all partitions of a shard, and lets other tasks run in between.
//!
//! A list of them would not do: making it touches each partition, which holds a shard with 50,000 for 4 ms.

use std::rc::Rc;

use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;

use super::{Partition, PartitionManager};
use crate::runtime::yield_budget::Pace;

/// A visit takes about as long as this number of lookups, because the partition is rarely in the CPU's caches.
const STEPS_OF_A_VISIT: usize = 4;

/// Visits in the order of ids, so a partition that is open all the time comes exactly once, whatever is opened or closed meanwhile.
pub struct Walk<'a, D: Disk> {
    partitions: &'a PartitionManager<D>,
    last: Option<TopicPartition>,
    pace: Pace,
}

impl<D: Disk> PartitionManager<D> {
    /// Begins before the first partition.
    pub fn walk(&self) -> Walk<'_, D> {
        Walk { partitions: self, last: None, pace: Pace::new() }
    }
}

impl<D: Disk> Walk<'_, D> {
    /// The next open partition. No borrow may be held across this call.
    pub async fn next(&mut self) -> Option<Rc<Partition<D>>> {
        self.pace.steps(STEPS_OF_A_VISIT).await;
        let partition = self.partitions.first_after(self.last)?;
        self.last = Some(partition.id);
        Some(partition)
    }
}
