//! The two ends of a partition's way to another shard of its node: it is closed on one, and opened on the other.
//!
//! The metadata that name the new shard also raise the leader epoch. The old shard closes the partition before it acts in that epoch, so
//! the move looks like an election of the same replica. Neither shard follows the metadata for a log on its way: the new one compares it
//! with its image when it arrives. `replication/shard_moves.rs` takes the steps.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coreline_storage::StorageError;
use coreline_storage::disks::Parcel;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;

use crate::partition::PartitionManager;
use crate::partition::owners::Stay;
use crate::runtime::ShardId;
use crate::runtime::credits::WakerCell;

/// What the old shard asks of the new one.
#[derive(Clone, Debug)]
pub enum PassingStep {
    /// List the log in the checkpoint tables, once the metadata have reached this position.
    List(Parcel, u64),
    /// Open it.
    Take(Parcel),
}

/// The logs that leave a shard. Each is here once, and only moved partitions are.
#[derive(Default)]
pub struct Departures {
    waiting: RefCell<Vec<(TopicPartition, ShardId)>>,
    /// The waiting ones, and those that the new shard has not opened yet.
    unfinished: Cell<usize>,
    task: WakerCell,
}

impl Departures {
    /// Waits for a log that has to leave, and returns it with its new shard.
    pub async fn next(&self) -> (TopicPartition, ShardId) {
        self.task.wait_until(|| !self.waiting.borrow().is_empty()).await;
        self.waiting.borrow_mut().remove(0)
    }

    /// Notes that one of them has arrived.
    pub fn finish(&self) {
        self.unfinished.set(self.unfinished.get() - 1);
    }

    /// True if no log is on its way from this shard.
    pub(crate) fn are_finished(&self) -> bool {
        self.unfinished.get() == 0
    }
}

impl<D: Disk> PartitionManager<D> {
    /// Closes a partition whose log is open here, and has the log passed to its owner.
    pub(in crate::partition) fn send_away(&self, id: TopicPartition) {
        self.remove(id);
        self.roomless.borrow_mut().remove(&id);
        self.moved.borrow_mut().remove(&id);
        // Nobody follows the ISR for it now.
        self.stores().log(id).inspect(|log| log.hold_deletions(true));
        self.owners().set_stay(id, Stay::Leaving);
        self.departures.waiting.borrow_mut().push((id, self.owners().of(id)));
        self.departures.unfinished.set(self.departures.unfinished.get() + 1);
        self.departures.task.wake();
    }

    /// Closes the log of a partition that is leaving. It may be called again after an error.
    pub async fn release(&self, id: TopicPartition) -> Result<Parcel, StorageError> {
        if self.settling.borrow().contains(&id) {
            return Err(StorageError::Closed);
        }
        self.moved.borrow_mut().remove(&id);
        self.stores().release_log(id).await
    }

    /// Forgets a log that the new shard has listed. It may be called again after an error.
    pub async fn let_go(&self, parcel: &Parcel) -> Result<(), StorageError> {
        self.stores().unlist_log(parcel).await?;
        self.owners().set_stay(parcel.partition(), Stay::Elsewhere);
        Ok(())
    }

    /// Takes a step on the new shard. `List` may be asked for again after an error. After an error of `Take` the shard cannot go on.
    pub(in crate::partition) async fn receive(&self, step: PassingStep) -> Result<(), StorageError> {
        match step {
            // In an older image, a partition that is missing might not be a deleted one.
            PassingStep::List(_, position) if self.image().position.index < position => Err(StorageError::Closed),
            PassingStep::List(parcel, _) => self.stores().list_log(&parcel).await,
            PassingStep::Take(parcel) => {
                let (id, _changes) = (parcel.partition(), self.changes.lock().await);
                self.owners().set_stay(id, Stay::Arriving);
                // If the log cannot be opened, `open` gets the same error and fences the partition.
                let _ = self.stores().take_log(parcel).await;
                let arrived = self.arrive(id).await;
                if self.owners().stay(id) == Stay::Arriving {
                    self.owners().set_stay(id, Stay::Here);
                }
                arrived
            }
        }
    }

    /// Does what the metadata have asked for while the log was on its way.
    async fn arrive(&self, id: TopicPartition) -> Result<(), StorageError> {
        let image = self.image();
        // A topic stays reborn until no log is on its way on any node, and has no records until then.
        let is_deleted = image.partition(id).is_none() || image.imports.reborn.contains_key(&id.topic);
        if is_deleted {
            self.stores().delete_log(id).await?;
            self.void_earlier_lives().await;
        }
        match image.topic(id.topic).filter(|_| image.partition(id).is_some_and(|now| now.replicas.contains(&self.broker))) {
            Some(topic) => self.open(id, topic, Rc::new((self.resolve)(&image, &topic.name))).await?,
            None if is_deleted => {}
            None => drop(self.moved.borrow_mut().insert(id)),
        }
        if let Some(replicator) = self.replicator() {
            replicator.arrived();
        }
        Ok(())
    }
}
