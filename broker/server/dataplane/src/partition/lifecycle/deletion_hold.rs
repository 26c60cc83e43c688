//! Holds back a damaged or departing replica from being emptied, if an election may have passed over acknowledged records of it.
//!
//! Such a replica does not follow, so `only_copy.rs` never sees it. `replication/comparisons.rs` asks the leader and keeps what it lacks.

use std::cell::RefCell;
use std::collections::BTreeSet;

use coreline_storage::io::Disk;
use coreline_storage::{Log, StorageError};
use coreline_wire::TopicPartition;
use coreline_wire::ids::LeaderEpoch;

use crate::metadata::MetadataImage;
use crate::partition::PartitionManager;
use crate::partition::replica::only_copy::has_lone_records;
use crate::planted::planted;

/// Each replica of the shard is in at most one of the sets.
#[derive(Default)]
pub(in crate::partition) struct PassedOver {
    waiting: RefCell<BTreeSet<TopicPartition>>,
    compared: RefCell<BTreeSet<TopicPartition>>,
}

/// A log with a batch of a later leader has been compared with that leader's before.
fn may_be_passed_over(image: &MetadataImage, id: TopicPartition, last_epoch: LeaderEpoch) -> bool {
    let has_records = last_epoch != LeaderEpoch::NONE;
    has_records && image.partition(id).is_some_and(|partition| partition.unclean_epoch > last_epoch) && !planted!(OnlyCopyErased)
}

impl<D: Disk> PartitionManager<D> {
    /// At a start: removes a log that does not belong here any more. One that has to be compared first is left to `reassignment.rs`.
    pub async fn give_up_found(&self, image: &MetadataImage, id: TopicPartition) -> Result<(), StorageError> {
        let has_left = image.partition(id).is_some_and(|partition| !partition.replicas.contains(&self.broker));
        let is_doubted = self.stores().saved_epoch(id).is_some_and(|last_epoch| may_be_passed_over(image, id, last_epoch));
        let is_doubted = is_doubted || self.stores().has_lone_records(id);
        if let Some(name) = image.topic_name(id.topic).filter(|_| has_left && is_doubted) {
            if self.stores().open_log_unloaded(id, (self.resolve)(image, name).log).await.is_ok() {
                self.moved.borrow_mut().insert(id);
                return Ok(());
            }
            self.spare_if_unreadable(image, id);
        }
        self.stores().give_up_log(id).await
    }

    /// True if the log must not be emptied yet. It returns to `reassignment.rs` after [`PartitionManager::end_comparison`].
    pub(in crate::partition) fn awaits_comparison(&self, id: TopicPartition, log: &Log<D>) -> bool {
        let is_compared = self.passed_over.compared.borrow_mut().remove(&id);
        let waits = !is_compared && (may_be_passed_over(&self.image(), id, log.latest_epoch()) || has_lone_records(log));
        let mut waiting = self.passed_over.waiting.borrow_mut();
        match waits {
            true => waiting.insert(id),
            false => waiting.remove(&id),
        };
        waits
    }

    /// A log that cannot be opened cannot be compared either, so its whole folder is kept.
    pub(in crate::partition) fn spare_if_unreadable(&self, image: &MetadataImage, id: TopicPartition) {
        if let Some(partition) = image.partition(id).filter(|_| !planted!(OnlyCopyErased)) {
            self.stores().spare_unreadable_before(id, partition.unclean_epoch);
        }
    }

    /// The replicas that wait for a comparison.
    pub(crate) fn to_compare(&self) -> Vec<TopicPartition> {
        Vec::from_iter(self.passed_over.waiting.borrow().iter().copied())
    }

    /// The leader has all its records, or the others are kept.
    pub(crate) fn end_comparison(&self, id: TopicPartition) {
        if self.passed_over.waiting.borrow_mut().remove(&id) {
            self.passed_over.compared.borrow_mut().insert(id);
            self.moved.borrow_mut().insert(id);
        }
    }
}
