//! The task that gives a journal its shared memory: the frames' part with the first entry that could use it, and the much larger arena with
//! the first busy log. After a clean stop it removes both.

use super::arena::Arena;
use super::shared::{SharedFrames, mark_in_use};
use super::{Inner, State};
use crate::error::StorageResult;
use crate::io::{Disk, IoResult, SharedMemory};

impl<D: Disk> Inner<D> {
    /// Ends when the writer has drained the journal or has ended. Without memory the journal works too, so no error is passed on.
    pub(super) async fn provide_shared_memory(&self) -> StorageResult<()> {
        if self.config.shared_memory_bytes == 0 || !self.until_wanted(|state| state.shared_memory_wanted).await {
            return Ok(());
        }
        match self.provide_frames().await {
            Ok(None) => return Ok(()),
            Ok(Some(memory)) => self.provide_arena(memory).await,
            Err(error) => {
                tracing::warn!(%error, "no shared memory for the journal: replicated records are acknowledged after their write");
            }
        }
        let drained = self.work.until(|| {
            let state = self.state.borrow();
            if state.ended { Some(false) } else { state.drained.then_some(true) }
        });
        // A stop on a full disk may leave loose batches.
        if drained.await
            && self.state.borrow().held_bytes == 0
            && let Err(error) = self.remove_shared_memory().await
        {
            tracing::warn!(%error, "shared memory of the journal is not removed");
        }
        Ok(())
    }

    /// False if the writer ends first.
    async fn until_wanted(&self, is_wanted: impl Fn(&State<D>) -> bool) -> bool {
        let look = || {
            let state = self.state.borrow();
            if state.drained || state.ended { Some(false) } else { is_wanted(&state).then_some(true) }
        };
        self.work.until(look).await
    }

    async fn provide_frames(&self) -> IoResult<Option<SharedMemory>> {
        let bytes = self.config.shared_memory_bytes;
        let Some(memory) = self.disk.shared_memory(&self.dir, bytes, self.config.arena_bytes).await? else { return Ok(None) };
        let frames = SharedFrames::new(memory.clone(), self.identity).below(bytes);
        mark_in_use(&self.disk, &self.dir, true).await?;
        self.disk.sync_dir(&self.dir).await?;
        tracing::debug!(journal = %self.dir.display(), bytes, "replicated records are acknowledged from shared memory");
        self.state.borrow_mut().frames.shared = Some(frames);
        Ok(Some(memory))
    }

    async fn provide_arena(&self, memory: SharedMemory) {
        if self.config.arena_bytes == 0 || !self.until_wanted(|state| state.arena_wanted).await {
            return;
        }
        let start = self.config.shared_memory_bytes;
        match self.disk.compute(memory.provision(start)).await {
            Ok(()) => self.state.borrow_mut().arena = Arena::new(memory, start),
            Err(error) => {
                let bytes = self.config.arena_bytes;
                tracing::warn!(%error, bytes, "journal.memory.dir has no room for journal.bypass.memory.bytes: busy logs are written twice");
            }
        }
    }

    async fn remove_shared_memory(&self) -> IoResult<()> {
        self.state.borrow_mut().arena = None;
        self.state.borrow_mut().frames.shared = None;
        mark_in_use(&self.disk, &self.dir, false).await?;
        self.disk.sync_dir(&self.dir).await?;
        self.disk.remove_shared_memory(&self.dir).await
    }
}
