//! What the tables of two shards on one disk say of a log that passes from one to the other. Caller: `disks/passing.rs`.
//!
//! The sequences of two shards' tables are not ordered. So both list the log only while it is closed, and then with the same content.

use std::collections::BTreeMap;
use std::time::Duration;

use coreline_wire::ids::TopicPartition;
use futures_util::lock::MutexGuard;

use super::cycle::{cycle, write_table};
use super::sync::Awaited;
use super::table::{CheckpointEntry, CheckpointFile, SavedCut};
use super::{Checkpoints, DEPARTED_MAX};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::write::write_size::WriteSize;

/// Pause after a checkpoint that has not covered enough of the journal.
const DRAIN_PAUSE: Duration = Duration::from_millis(1);
/// Interval for noticing that a checkpoint has been written.
const COVERED_POLL: Duration = Duration::from_millis(100);

/// What a table says of a partition that its shard has not opened.
#[derive(Clone, Debug)]
pub(crate) enum Listing {
    /// The log is on this disk.
    Log(CheckpointEntry),
    /// It has left this disk.
    Departure(SavedCut),
}

impl<D: Disk> Checkpoints<D> {
    /// True if this run may have had the partition on this disk, although it has no log here now.
    pub(crate) fn may_have_had(&self, tp: TopicPartition) -> bool {
        let departed = self.departed.borrow();
        departed.contains_key(&tp) || departed.len() >= DEPARTED_MAX
    }

    /// The note that a partition has left this disk.
    pub(crate) fn departure(&self, tp: TopicPartition) -> Option<Listing> {
        self.departed.borrow().get(&tp).copied().map(Listing::Departure)
    }

    /// Writes checkpoints until recovery needs nothing of what the journal has now, and the log of `tp` is saved. That takes no appends.
    pub(crate) async fn drain(&self, tp: TopicPartition) -> StorageResult<()> {
        let _awaited = Awaited::begin(self);
        let mut last_frame = None;
        loop {
            let file = self.lock_while_open().await?;
            let horizon = self.durable_frame().await?;
            let last_frame = *last_frame.get_or_insert(horizon);
            let is_dirty = || self.logs.log(tp).is_some_and(|log| log.inner().state.borrow().is_dirty());
            if is_dirty() {
                self.logs.mark_dirty(tp);
            }
            cycle(self, file, horizon, WriteSize::urgent(&self.logs.config), false).await?;
            self.logs.wake_appends();
            if self.covered.get() >= last_frame && !is_dirty() {
                return Ok(());
            }
            self.logs.disk.sleep(DRAIN_PAUSE).await;
        }
    }

    /// Waits until the background task has written a table with which recovery needs nothing of what the journal has now. The wait can be
    /// dropped at any time.
    pub(crate) async fn cover_present(&self) -> StorageResult<()> {
        let (frame, written) = (self.durable_frame().await?, self.written.get());
        while self.covered.get() < frame || self.written.get() == written {
            self.logs.volume.check()?;
            if self.logs.is_closing() {
                return Err(StorageError::Closed);
            }
            self.has_departure.set(true);
            self.logs.wake_background();
            self.logs.disk.sleep(COVERED_POLL).await;
        }
        // `covered` moves before its table is written, which happens under the lock.
        drop(self.lock_while_open().await?);
        if self.covered.get() < frame { Err(StorageError::Full) } else { Ok(()) }
    }

    /// Makes the next tables say this of a partition.
    pub(crate) fn keep_listing(&self, tp: TopicPartition, listing: Listing) {
        match listing {
            Listing::Log(entry) => drop(self.expected.borrow_mut().insert(tp, entry)),
            Listing::Departure(cut) => drop(self.departed.borrow_mut().insert(tp, cut)),
        }
    }

    /// Writes a table that says this of a partition, or with `None` nothing.
    pub(crate) async fn save_listing(&self, tp: TopicPartition, listing: Option<Listing>) -> StorageResult<()> {
        let mut file = self.lock_while_open().await?;
        assert!(self.logs.log(tp).is_none(), "partition {tp} is open while it passes to another shard");
        self.note_arrival(tp);
        if let Some(listing) = listing {
            self.keep_listing(tp, listing);
        }
        write_table(self, &mut file, &BTreeMap::new()).await
    }

    /// Nothing is written after the last checkpoint, or after a failure of the disk.
    pub(crate) async fn lock_while_open(&self) -> StorageResult<MutexGuard<'_, CheckpointFile>> {
        let file = self.lock().await;
        self.logs.poison.check()?;
        if self.logs.is_closing() { Err(StorageError::Closed) } else { Ok(file) }
    }
}
