//! `Repairs`: truncates the logs of followers and moves their log start offsets, apart from the connections, which do not wait for it.
//!
//! One task does both, so they never overlap on one log. Many logs share one write. Each partition is queued at most once for each.
//! A second task creates and removes the logs of replicas that move.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_storage::{ReadError, StorageError};
use coreline_wire::TopicPartition;
use coreline_wire::ids::LeaderEpoch;
use futures_util::future::join_all;

use super::Replicas;
use crate::metrics::Counter;
use crate::partition::Partition;
use crate::partition::manager::Replicator;
use crate::partition::replica::divergence::Mismatch;
use crate::partition::replica::follower::RepairError;
use crate::runtime::credits::WakerCell;
use crate::runtime::{ShardId, clock};

/// Most logs that are truncated at the same time, which limits open files and memory.
const TRUNCATIONS_MAX: usize = 128;
/// Pause after an error of the disk.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Time between two lists of `lost/tails/` while it has files.
const TAILS_EVERY: Duration = Duration::from_secs(2);

type Truncation<D> = (Rc<Partition<D>>, LeaderEpoch, Mismatch);

/// The work that waits.
pub(super) struct Repairs<D: Disk> {
    truncations: RefCell<VecDeque<Truncation<D>>>,
    starts: RefCell<BTreeSet<TopicPartition>>,
    task: WakerCell,
    /// The task of [`settle_moved`].
    pub(super) moves: WakerCell,
    /// The task of `comparisons.rs`.
    pub(super) comparisons: WakerCell,
}

impl<D: Disk> Repairs<D> {
    pub(super) fn new() -> Repairs<D> {
        Repairs {
            truncations: RefCell::default(),
            starts: RefCell::default(),
            task: WakerCell::default(),
            moves: WakerCell::default(),
            comparisons: WakerCell::default(),
        }
    }

    /// Repairs a log as the leader of `epoch` requires, and subscribes the partition again afterwards.
    pub(super) fn repair(&self, partition: Rc<Partition<D>>, epoch: LeaderEpoch, mismatch: Mismatch) {
        if !partition.log.is_disk_hung() && partition.begin_repair(epoch) {
            self.truncations.borrow_mut().push_back((partition, epoch, mismatch));
            self.task.wake();
        }
    }

    /// Moves a follower's log start offset to the leader's, if that is due.
    pub(super) fn follow_log_start(&self, partition: &Partition<D>) {
        if partition.start_to_adopt().is_some() && !partition.log.is_disk_hung() {
            self.starts.borrow_mut().insert(partition.id);
            self.task.wake();
        }
    }
}

/// Runs until replication ends. What it has begun by then is completed.
pub(super) async fn run<D: Disk>(replicas: Rc<Replicas<D>>) {
    let repairs = &replicas.repairs;
    let has_work = || !repairs.truncations.borrow().is_empty() || !repairs.starts.borrow().is_empty();
    while replicas.unless_stopped(repairs.task.wait_until(has_work)).await.is_some() {
        let count = repairs.truncations.borrow().len().min(TRUNCATIONS_MAX);
        let truncations: Vec<_> = repairs.truncations.borrow_mut().drain(..count).collect();
        let own = Rc::clone(&replicas);
        let round = async move {
            join_all(truncations.into_iter().map(|truncation| truncate(&own, truncation))).await;
            move_starts(&own).await;
        };
        replicas.partitions.unless_a_disk_hangs("replica_repair", round).await;
    }
}

/// Runs until replication ends, like [`run`].
pub(super) async fn settle_moved<D: Disk>(replicas: Rc<Replicas<D>>) {
    let mut is_logged = false;
    while replicas.unless_stopped(replicas.repairs.moves.wait_until(|| replicas.partitions.has_moved())).await.is_some() {
        let own = Rc::clone(&replicas);
        let round = async move {
            let settled = own.partitions.settle_moved().await;
            own.repairs.moves.wake();
            own.repairs.comparisons.wake();
            settled
        };
        let Some(Err(error)) = replicas.partitions.unless_a_disk_hangs("replica_moves", round).await else {
            is_logged = false;
            continue;
        };
        replicas.shard.metrics.inc(Counter::ReplicaErrors);
        if !std::mem::replace(&mut is_logged, true) {
            tracing::error!(%error, "cannot create or remove the log of a replica that has moved, trying again");
        }
        replicas.unless_stopped(clock::sleep(RETRY_AFTER)).await;
    }
}

/// Notices the files that an operator removes from `lost/tails/`. Runs until it is cancelled.
pub(super) async fn review_tails<D: Disk>(replicas: Rc<Replicas<D>>) {
    if replicas.shard.id != ShardId::METADATA {
        return;
    }
    loop {
        replicas.partitions.stores().look_at_tails().await;
        clock::sleep(TAILS_EVERY).await;
    }
}

async fn truncate<D: Disk>(replicas: &Replicas<D>, (partition, epoch, mismatch): Truncation<D>) {
    let repaired = partition.repair_within(epoch, mismatch, replicas.shard.config.log_dir_lost_max_bytes.unsigned_abs()).await;
    if partition.high_watermark.is_closed() {
        return;
    }
    match repaired {
        Ok(()) => {
            replicas.shard.metrics.inc(Counter::ReplicaTruncations);
            replicas.assigned(&partition);
        }
        // Its fetcher subscribes it again after a pause, and gets the same answer. Health has the reason if that lasts.
        Err(RepairError::AwaitsProof) => replicas.keeper.watch(&partition),
        Err(error) => {
            // It may have been elected meanwhile.
            replicas.keeper.watch(&partition);
            replicas.shard.metrics.inc(Counter::ReplicaErrors);
            if partition.should_log_error() {
                tracing::error!(partition = %partition.id, topic = %partition.topic, %error, "cannot truncate a follower's log");
            }
        }
    }
}

async fn move_starts<D: Disk>(replicas: &Replicas<D>) {
    let partitions = replicas.repairs.starts.take().into_iter().filter_map(|id| replicas.partitions.get(id).ok());
    let due: Vec<_> = partitions.filter_map(|partition| Some((partition.start_to_adopt()?, partition))).collect();
    if due.is_empty() {
        return;
    }
    let moves: Vec<_> = due.iter().map(|(start, partition)| (&partition.log, *start)).collect();
    let error = match replicas.partitions.stores().delete_records_of_many(&moves).await {
        Ok(moved) => moved.into_iter().filter_map(Result::err).min_by_key(is_closed),
        Err(error) => Some(error.into()),
    };
    if let Some(error) = error {
        if !is_closed(&error) && due[0].1.should_log_error() {
            tracing::error!(partitions = due.len(), %error, "cannot delete the records that the leader has deleted, trying again");
        }
        replicas.unless_stopped(clock::sleep(RETRY_AFTER)).await;
    }
    // The fetcher reports the new start, or asks for the move again.
    due.iter().for_each(|(_, partition)| partition.tell_watchers());
}

/// The log has just gone to another disk, and the next try finds it there.
fn is_closed(error: &ReadError) -> bool {
    matches!(error, ReadError::Storage(StorageError::Closed))
}
