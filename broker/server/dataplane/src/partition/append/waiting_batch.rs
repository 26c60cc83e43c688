//! `WaitingBatch`: a batch that cannot be appended in the turn in which it arrives, and all that it may wait for.
//!
//! ```text
//! its validation ──► earlier batches of its sender ──► a handover, room or the log's load ──► append.rs
//! (validation.rs)    for its partition                 (as often as `append` says so)
//! ```
//!
//! It is in its queue of `order.rs` from its arrival to its end. Callers: `driver.rs` and `first_batch.rs`.

use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::Offset;
use coreline_wire::record::batch::ValidBatch;

use super::order::{Entry, Key, Sender};
use super::validation::{self, Validation, leading};
use super::{AppendBlocked, AppendDeadline, Attempt, ProduceOptions, Unacknowledged, in_log, why_closed};
use crate::error::storage_error_code;
use crate::partition::append;
use crate::partition::messages::{Acks, Appender, Produced};
use crate::partition::transaction::AdmissionOrder;
use crate::partition::{Partition, PartitionManager};
use crate::runtime::{clock, task_queue};
use crate::time::{self, monotonic_us};

/// Longest time that batches wait for a log to load, from the start of the load.
const LOADING_MAX: Duration = Duration::from_secs(1);
/// A client's batch of up to this size may take room that larger ones wait for. It delays them little, and they would delay it much.
const PASSING_BYTES_MAX: usize = 4 << 10;

/// What the batches of one request have in common on their owner shard.
pub(in crate::partition) struct Arrival<'a, D: Disk> {
    pub(in crate::partition) partitions: &'a PartitionManager<D>,
    pub(in crate::partition) options: &'a ProduceOptions,
    pub(in crate::partition) sender: Sender,
    /// When the first one was looked at.
    pub(in crate::partition) began_us: u64,
}

impl<D: Disk> Clone for Arrival<'_, D> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<D: Disk> Copy for Arrival<'_, D> {}

/// A batch in the queue of its sender and partition.
pub(in crate::partition) struct WaitingBatch<D: Disk> {
    /// Its index in its request.
    pub(in crate::partition) index: usize,
    partition: Rc<Partition<D>>,
    validation: Validation,
    entry: Entry,
}

/// How a batch that is not refused has ended its wait.
pub(in crate::partition) enum Waited<D: Disk> {
    Appended(Rc<Partition<D>>, Unacknowledged),
    /// It needs the word of its coordinator first.
    Unadmitted(Rc<Partition<D>>, ValidBatch),
}

impl<D: Disk> WaitingBatch<D> {
    /// Joins its queue, so that no later batch passes it.
    #[cold]
    pub(in crate::partition) fn new(
        arrival: Arrival<'_, D>,
        index: usize,
        partition: &Rc<Partition<D>>,
        validation: Validation,
    ) -> WaitingBatch<D> {
        let entry = arrival.partitions.order.enter(Key::Batches(arrival.sender, partition.id));
        WaitingBatch { index, partition: Rc::clone(partition), validation, entry }
    }

    /// Leaves the queue at its end. The caller must deal with the result before another task runs.
    pub(in crate::partition) async fn wait(self, arrival: Arrival<'_, D>) -> Result<Waited<D>, Produced> {
        let WaitingBatch { partition, validation, mut entry, .. } = self;
        // Before it is first, so that the batches of a queue are decompressed in parallel.
        let batch = validation::end(arrival, partition.id, validation).await.map_err(|refusal| in_log(&partition, refusal))?;
        arrival.deadline().bound(entry.until_first()).await.ok_or_else(|| Produced::failed(ErrorCode::RequestTimedOut, None))?;
        // It may have been deleted or opened again meanwhile.
        let partition = leading(arrival.partitions, partition.id, arrival.options.appender)?;
        Ok(match arrival.append_when_possible(&partition, &batch, AdmissionOrder::Arrived).await? {
            Some(appended) => Waited::Appended(partition, appended),
            None => Waited::Unadmitted(partition, batch),
        })
    }
}

impl<D: Disk> Arrival<'_, D> {
    pub(in crate::partition) fn deadline(&self) -> AppendDeadline {
        self.options.deadline(self.began_us)
    }

    /// Whether a valid batch has to wait for others before it may try the log.
    #[inline]
    pub(in crate::partition) fn must_queue(&self, partition: &Partition<D>, batch: &ValidBatch) -> bool {
        !self.partitions.order.is_empty() && self.has_queue(partition, batch)
    }

    #[inline(never)]
    fn has_queue(&self, partition: &Partition<D>, batch: &ValidBatch) -> bool {
        self.partitions.order.has(Key::Batches(self.sender, partition.id)) || self.must_queue_for_room(partition, batch)
    }

    /// Without this, a stream of new batches could take all room that becomes free.
    fn must_queue_for_room(&self, partition: &Partition<D>, batch: &ValidBatch) -> bool {
        let may_pass = batch.size_bytes() <= PASSING_BYTES_MAX || matches!(self.options.appender, Appender::Coordinator { .. });
        !may_pass && self.partitions.order.has(self.room_of(partition))
    }

    fn room_of(&self, partition: &Partition<D>) -> Key {
        Key::Room(self.partitions.stores().home(partition.id).unwrap_or(0))
    }

    /// Appends a batch as soon as nothing blocks it. `None` if it needs the word of its coordinator.
    pub(in crate::partition) async fn append_when_possible(
        self,
        partition: &Partition<D>,
        batch: &ValidBatch,
        order: AdmissionOrder,
    ) -> Result<Option<Unacknowledged>, Produced> {
        let refuse = |code| Produced::failed(code, None);
        // It stays first until it has got its room.
        let mut first_for_room = None;
        if self.must_queue_for_room(partition, batch) {
            first_for_room = Some(self.queue_for_room(partition).await.map_err(refuse)?);
        }
        loop {
            match append::append(self.partitions, partition, batch, self.options, order, (self.began_us, time::now_ms()))? {
                Attempt::Appended(appended) => return Ok(Some(appended)),
                Attempt::Unadmitted => return Ok(None),
                Attempt::Blocked(AppendBlocked::NoRoom(bytes)) => {
                    if first_for_room.is_none() {
                        first_for_room = Some(self.queue_for_room(partition).await.map_err(refuse)?);
                    }
                    self.wait_for_room(partition, bytes).await.map_err(refuse)?;
                }
                Attempt::Blocked(AppendBlocked::Handover(left)) => {
                    first_for_room = None;
                    // Ends when the lead has moved.
                    clock::within(left, partition.high_watermark.at_least(Offset::MAX)).await;
                }
                Attempt::Blocked(AppendBlocked::NotLoaded) => {
                    first_for_room = None;
                    self.wait_for_load(partition).await.map_err(refuse)?;
                }
            }
        }
    }

    async fn queue_for_room(self, partition: &Partition<D>) -> Result<Entry, ErrorCode> {
        let _waiter = partition.space_waiter();
        let mut entry = self.partitions.order.enter(self.room_of(partition));
        self.deadline().bound(entry.until_first()).await.ok_or(ErrorCode::RequestTimedOut)?;
        Ok(entry)
    }

    async fn wait_for_room(self, partition: &Partition<D>, bytes: usize) -> Result<(), ErrorCode> {
        let _waiter = partition.space_waiter();
        let waited = self.deadline().bound(partition.log.wait_space(bytes)).await;
        waited.ok_or(ErrorCode::RequestTimedOut)?.map_err(|error| storage_error_code(&error))?;
        // So that other tasks run even if the store reports space that the append does not get.
        task_queue::reactor_turn().await;
        if partition.high_watermark.is_closed() { Err(why_closed(self.partitions, partition)) } else { Ok(()) }
    }

    async fn wait_for_load(self, partition: &Partition<D>) -> Result<(), ErrorCode> {
        let mut entry = self.partitions.order.enter(Key::Loads(self.sender));
        self.deadline().bound(entry.until_first()).await.ok_or(ErrorCode::RequestTimedOut)?;
        let mut loaded = partition.load_until(LOADING_MAX).await;
        // A load that takes longer goes on, and need not keep the next one waiting.
        drop(entry);
        // A producer with acks=0 would not send the batch again.
        while loaded.is_none() && self.options.acks == Acks::None {
            loaded = partition.wait_for_load(LOADING_MAX).await;
        }
        partition.disk_waited_us.set(monotonic_us());
        // If the load still searches the whole log for producers: every client retries after this code.
        loaded.unwrap_or(Err(ErrorCode::NotEnoughReplicas))
    }
}
