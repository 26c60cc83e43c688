//! The flush of the file system in a checkpoint. Many shards on one disk share it, and one that has little to write waits for the others.
//!
//! Nobody's acknowledgement depends on that wait. It ends when the store gets busy, or somebody needs the checkpoint lock.

use super::Checkpoints;
use super::background::wait;
use crate::error::StorageResult;
use crate::io::Disk;

/// Up to so many stores flush by themselves: under a trickle that is at most once a second.
const ALONE_MAX: u64 = 2;
/// A store with more unflushed bytes does not wait.
const CALM_BYTES: u64 = 4 << 20;

/// Makes everything durable that the store has written. The caller holds the checkpoint lock.
pub(super) async fn sync_all<D: Disk>(checkpoints: &Checkpoints<D>) -> StorageResult<()> {
    let (store, syncs) = (&checkpoints.logs, &checkpoints.logs.volume.syncs);
    if store.volume.claims.stores() <= ALONE_MAX {
        return store.poison.guard(store.disk.sync_all().await);
    }
    // More than half of the interval, so that there are fewer than two flushes in each.
    let (wanted, began, gap) = (syncs.next(), store.disk.now(), store.config.flush_interval * 5 / 8);
    while is_calm(checkpoints) && !syncs.is_due(wanted, store.disk.now(), gap) {
        wait(store, store.work.generation()).await;
    }
    checkpoints.idled.set(store.disk.now() - began);
    syncs.reach(wanted, &store.disk, &store.poison).await
}

fn is_calm<D: Disk>(checkpoints: &Checkpoints<D>) -> bool {
    let (store, journal) = (&checkpoints.logs, checkpoints.logs.journal.usage());
    let is_awaited = checkpoints.awaited.get() > 0 || store.has_waiting_appends() || store.is_closing();
    let is_little = store.memory.unflushed() < CALM_BYTES.min(store.config.tail_budget_bytes as u64 / 4);
    !is_awaited && is_little && journal.bytes_used < journal.bytes_limit / 2
}

/// Somebody waits for the running checkpoint, until this is dropped.
pub(super) struct Awaited<'a, D: Disk>(&'a Checkpoints<D>);

impl<'a, D: Disk> Awaited<'a, D> {
    pub(super) fn begin(checkpoints: &'a Checkpoints<D>) -> Self {
        checkpoints.awaited.set(checkpoints.awaited.get() + 1);
        if checkpoints.logs.volume.claims.stores() > ALONE_MAX {
            checkpoints.logs.wake_background();
        }
        Awaited(checkpoints)
    }
}

impl<D: Disk> Drop for Awaited<'_, D> {
    fn drop(&mut self) {
        self.0.awaited.set(self.0.awaited.get() - 1);
    }
}
