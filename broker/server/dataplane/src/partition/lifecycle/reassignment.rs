//! Replicas that come to this node, leave it, or are damaged: empties their logs in the background, and opens those that are wanted.
//!
//! Unlike the partitions of a deleted topic, such a partition can return. Its log is therefore reset durably before it is removed and
//! before it is used again, so that recovery never applies journal entries or a checkpoint of one copy to another. Caller:
//! `replication/`.

use std::rc::Rc;

use coreline_storage::StorageError;
use coreline_storage::disks::Trouble;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{BrokerId, Offset};
use futures_util::future::join_all;

use crate::metadata::PartitionImage;
use crate::partition::PartitionManager;

/// Most logs that are emptied at the same time. They share one checkpoint.
const MOVES_MAX: usize = 64;

impl<D: Disk> PartitionManager<D> {
    /// True if [`PartitionManager::settle_moved`] has work.
    pub fn has_moved(&self) -> bool {
        !self.moved.borrow().is_subset(&self.settling.borrow())
    }

    /// Gives up the damaged replicas that no election can need any more, because another node leads and has everything acknowledged.
    pub(crate) fn give_up_damaged(&self) {
        let image = self.image();
        self.fenced.borrow_mut().retain(|id| {
            let Some(partition) = image.partition(*id).filter(|_| !self.roomless.borrow().contains(id)) else { return true };
            let is_needed = self.is_needed(partition);
            if !is_needed {
                let topic = image.topic_name(id.topic).map_or("", |name| name);
                tracing::warn!(partition = %id, topic, leader = %partition.leader, "removing a damaged replica to copy it from the leader");
                self.moved.borrow_mut().insert(*id);
            }
            is_needed
        });
    }

    /// Closes a damaged replica that no election can need any more. It is emptied and opened again like one that has just come.
    pub fn give_up(&self, id: TopicPartition) {
        let (image, Ok(replica)) = (self.image(), self.get(id)) else { return };
        if let Some(partition) = image.partition(id).filter(|partition| !self.is_needed(partition)) {
            tracing::warn!(partition = %id, topic = %replica.topic, leader = %partition.leader, "removing a damaged replica to copy it from the leader");
            self.remove(id);
            self.moved.borrow_mut().insert(id);
        }
    }

    fn is_needed(&self, partition: &PartitionImage) -> bool {
        partition.isr.contains(&self.broker) || partition.elr.contains(&self.broker) || partition.leader == BrokerId::NONE
    }

    /// Handles some of the replicas that have come or left. Those with an error wait for the next call. Must not be cancelled.
    pub(crate) async fn settle_moved(&self) -> Result<(), StorageError> {
        // An earlier call may still wait for a disk that hangs.
        let ids: Vec<TopicPartition> = self.moved.borrow().difference(&self.settling.borrow()).copied().take(MOVES_MAX).collect();
        self.settling.borrow_mut().extend(ids.iter().filter_map(|id| self.moved.borrow_mut().take(id)));
        let settle = async |id| {
            let settled = self.settle(id).await;
            self.settling.borrow_mut().remove(&id);
            settled.inspect_err(|_| self.moved.borrow_mut().extend([id]))
        };
        join_all(ids.into_iter().map(settle)).await.into_iter().collect()
    }

    async fn settle(&self, id: TopicPartition) -> Result<(), StorageError> {
        // A change during the previous call has queued it again.
        let is_offline = self.stores().trouble_of(id) == Some(Trouble::Offline);
        if self.get(id).is_ok() || self.rests(id) || !self.owners().holds(id) || is_offline && self.fenced.borrow().contains(&id) {
            return Ok(());
        }
        if let Some(log) = self.stores().log(id).filter(|_| !is_offline) {
            if self.awaits_comparison(id, &log) {
                return Ok(());
            }
            log.reset(Offset::ZERO).await?;
        }
        self.spare_if_unreadable(&self.image(), id);
        let wanted = || {
            let image = self.image();
            let topic =
                image.topic(id.topic).filter(|topic| topic.partition(id.partition).is_some_and(|p| p.replicas.contains(&self.broker)))?;
            Some((topic.clone(), Rc::new((self.resolve)(&image, &topic.name))))
        };
        if let Some((_, config)) = wanted() {
            self.stores().renew_log(id, config.log.clone()).await?;
            let _changes = self.changes.lock().await;
            if let Some((topic, config)) = wanted() {
                return self.open(id, &topic, config).await;
            }
        }
        self.stores().give_up_log(id).await
    }
}
