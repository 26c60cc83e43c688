//! `SharedSyncs`: one flush of a file system (`syncfs`) serves all shards that asked before it began. Caller: `checkpoint/sync.rs`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;

use crate::error::StorageResult;
use crate::io::{Disk, Poison};

/// The flushes of one volume, numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct SharedSyncs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    begun: u64,
    done: u64,
    begun_at: Duration,
    /// While a flush runs: the stores that wait for its end, each at most once.
    waiting: Option<Vec<oneshot::Sender<()>>>,
}

/// Wakes them, also if the flush is given up.
struct Running<'a>(&'a SharedSyncs);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let _woken_without_the_lock = self.0.state().waiting.take();
    }
}

impl SharedSyncs {
    /// The first flush that covers what has been written by now. One that is running may have passed it already.
    pub(crate) fn next(&self) -> u64 {
        self.state().begun + u64::from(!planted!(EarlierSyncCounts))
    }

    /// Whether that flush has begun, or the last one began at least `gap` ago.
    pub(crate) fn is_due(&self, wanted: u64, now: Duration, gap: Duration) -> bool {
        let state = self.state();
        state.begun >= wanted || now >= state.begun_at + gap
    }

    /// Returns when that flush or a later one has succeeded.
    pub(crate) async fn reach<D: Disk>(&self, wanted: u64, disk: &D, poison: &Poison) -> StorageResult<()> {
        let number = loop {
            let (waiter, ended) = oneshot::channel();
            {
                let state = &mut *self.state();
                poison.check()?;
                match &mut state.waiting {
                    _ if state.done >= wanted => return Ok(()),
                    Some(waiting) => waiting.push(waiter),
                    None => {
                        (state.begun, state.begun_at, state.waiting) = (state.begun + 1, disk.now(), Some(Vec::new()));
                        break state.begun;
                    }
                }
            }
            let _ = ended.await;
        };
        let _running = Running(self);
        assert!(number >= wanted, "flush {number} cannot stand for flush {wanted}");
        poison.guard(disk.sync_all().await)?;
        self.state().done = number;
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
