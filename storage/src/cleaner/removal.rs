//! Removes the directories of deleted logs, independently of the checkpoints: a directory may hold thousands of segments.

use std::pin::pin;
use std::time::Duration;

use coreline_wire::ids::TopicPartition;
use futures_util::future::select;

use super::setbacks::Chore;
use super::{Cleaner, linked};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;

impl<D: Disk> Cleaner<D> {
    /// The background task: ends when the store closes, or when the device has failed.
    pub(crate) async fn remove_deleted(&self) -> StorageResult<()> {
        let store = &self.logs;
        loop {
            let since = store.work.generation();
            if store.is_closing() {
                return Ok(());
            }
            store.poison.check()?;
            // The one that is being compacted waits for the end of that.
            let next = self.deleted.borrow().iter().position(|tp| self.compacting.get() != Some(*tp));
            let again = || self.setbacks.borrow().due(Chore::Removal, store.disk.now());
            self.removing.set(next.map(|at| self.deleted.borrow_mut().swap_remove(at)).or_else(again));
            let Some(tp) = self.removing.get() else {
                select(pin!(store.work.changed(since)), pin!(store.disk.sleep(CHECK_EVERY))).await;
                continue;
            };
            // A cycle that has begun might still write into it; no later one does.
            drop(self.checkpoints.lock().await);
            store.bulk.wait_for_files().await;
            if store.log(tp).is_some() {
                self.forget_setback(Chore::Removal, tp);
                continue;
            }
            store.open.files().remove_partition(tp);
            // Nothing that was acknowledged depends on it. A device that is broken shows where it is written to.
            let removed = async {
                linked::remove_folder(&store.disk, &store.dir.partition(tp), tp).await?;
                if store.dir.list_deferred(&store.disk).await?.contains(&tp) {
                    store.disk.remove_file(&store.dir.deferred(tp)).await?;
                }
                Ok::<_, StorageError>(())
            };
            if let Err(error) = removed.await {
                self.note_setback(Chore::Removal, tp, &error);
                continue;
            }
            self.forget_setback(Chore::Removal, tp);
            self.stats.borrow_mut().logs_removed += 1;
        }
    }

    /// Waits until the directory of a deleted log is removed, or that has failed. It is not tried again then, because the caller
    /// may use its name.
    pub(crate) async fn wait_removed(&self, tp: TopicPartition) -> StorageResult<()> {
        while self.removing.get() == Some(tp) || self.deleted.borrow().contains(&tp) {
            self.logs.poison.check()?;
            if self.logs.is_closing() {
                return Err(StorageError::Closed);
            }
            self.logs.disk.sleep(REMOVED_POLL).await;
        }
        self.forget_setback(Chore::Removal, tp);
        Ok(())
    }
}

/// Interval for noticing that a directory is removed.
const REMOVED_POLL: Duration = Duration::from_millis(5);
/// Interval for noticing that a compaction has ended; deletions wake the task.
const CHECK_EVERY: Duration = Duration::from_millis(250);
