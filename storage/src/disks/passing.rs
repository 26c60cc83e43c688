//! Passes a log from one shard of a node to another. No file moves, and no two shards ever have the log open.
//!
//! 1. The old shard ends all work on the log, writes checkpoints until its journal has nothing that recovery needs, and closes the log.
//! 2. The new shard's table lists the log, with the same entry.
//! 3. The old shard's table forgets it.
//! 4. The new shard opens it.
//!
//! At any moment a table has the entry, and no other table contradicts it. The notes that the log has left other disks pass in the same
//! way. Steps 1 to 3 may be repeated after an error. They leave out a disk that is offline, because no shard writes to it again.

use std::time::Duration;

use coreline_wire::ids::{Offset, TopicPartition};

use super::Stores;
use super::remains::Trace;
use crate::checkpoint::passing::Listing;
use crate::checkpoint::table::CheckpointEntry;
use crate::config::LogConfig;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::Log;
use crate::log::moving::Stage;
use crate::store::Store;

/// Time between two looks at something that ends soon.
const POLL: Duration = Duration::from_millis(1);

/// All that a shard knows of a partition which it has closed for another shard.
#[derive(Clone, Debug)]
#[must_use]
pub struct Parcel {
    tp: TopicPartition,
    home: Option<usize>,
    /// By disk.
    listings: Vec<(usize, Listing)>,
    /// `None` if the log was not open.
    config: Option<LogConfig>,
    /// How far each segment was given to `sendfile`. A cut below that has to replace the file.
    sent: Vec<(Offset, u32)>,
    /// The disk to which it shall move.
    wish: Option<usize>,
    trace: Option<Trace>,
    /// The start has found it.
    is_old: bool,
}

impl Parcel {
    /// Its partition.
    pub fn partition(&self) -> TopicPartition {
        self.tp
    }
}

impl<D: Disk> Stores<D> {
    /// Step 1, on the old shard. From the first call on the log takes no appends. Needs `run_journal` and `run_flusher`.
    pub async fn release_log(&self, tp: TopicPartition) -> StorageResult<Parcel> {
        self.log(tp).inspect(|log| log.current().moving.begin_leaving(self.arrival(tp).map(|arrival| arrival.disk)));
        self.end_move_and_clear(tp).await?;
        let (home, log) = (self.home(tp), self.log(tp));
        log.iter().for_each(|log| log.inner().set_stage(Stage::Held));
        let mut listings = Vec::new();
        for (disk, store) in self.each().filter(|(disk, _)| self.is_online(*disk)) {
            if home != Some(disk) && !store.checkpoints().may_have_had(tp) {
                continue;
            }
            store.cleaner().wait_removed(tp).await?;
            let is_cut = || log.as_ref().is_some_and(|log| log.inner().state.borrow().cuts.is_running());
            wait_while(store, || store.cleaner().is_compacting(tp) || is_cut()).await?;
            store.checkpoints().drain(tp).await?;
            listings.extend(store.checkpoints().departure(tp).map(|listing| (disk, listing)));
        }
        let (trace, is_old) = (self.0.remains.of(tp), self.0.remains.is_old(tp));
        let mut parcel = Parcel { tp, home, listings, config: None, sent: Vec::new(), wish: None, trace, is_old };
        if let Some(((disk, store), log)) = home.zip(self.of(tp)).zip(log) {
            self.close_into(&mut parcel, disk, store, &log).await?;
        }
        Ok(parcel)
    }

    async fn close_into(&self, parcel: &mut Parcel, disk: usize, store: &Store<D>, log: &Log<D>) -> StorageResult<()> {
        let (tp, log) = (parcel.tp, log.inner());
        let mut lock = None;
        if self.is_online(disk) {
            log.set_stage(Stage::Switching);
            wait_while(store, || log.moving.has_readers()).await?;
            // A checkpoint that has begun may still write into its folder, or remove segments there.
            lock = Some(store.checkpoints().lock().await);
            store.checkpoints().wait_for_removals().await;
            store.logs().bulk.wait_for_files().await;
            let state = log.state.borrow();
            if state.is_dirty() {
                // Work that had begun before the log was held has changed it. The next attempt saves that.
                return Err(StorageError::Closed);
            }
            let listing =
                Listing::Log(CheckpointEntry { high_watermark: state.high_watermark, lone_end: state.lone_end, ..state.saved.clone() });
            store.checkpoints().keep_listing(tp, listing.clone());
            parcel.listings.push((disk, listing));
            parcel.sent = state.segments.iter().filter(|one| one.sent > 0).map(|one| (one.base_offset, one.sent)).collect();
            parcel.config = Some(log.config.borrow().clone());
            parcel.wish = log.moving.leaving().and_then(|leaving| leaving.wish);
        }
        store.logs().remove(tp);
        store.logs().open.files().remove_partition(tp);
        // Those who wait find it closed.
        log.set_stage(Stage::Resting);
        drop(lock);
        Ok(())
    }

    /// Step 2, on the new shard.
    pub async fn list_log(&self, parcel: &Parcel) -> StorageResult<()> {
        for (store, listing) in self.listed_in(parcel).filter(|_| !planted!(PassedLogUnlisted)) {
            store.checkpoints().save_listing(parcel.tp, Some(listing.clone())).await?;
        }
        Ok(())
    }

    /// Step 3, on the old shard.
    pub async fn unlist_log(&self, parcel: &Parcel) -> StorageResult<()> {
        for (store, _) in self.listed_in(parcel).filter(|_| !planted!(PassedLogStaysListed)) {
            store.checkpoints().save_listing(parcel.tp, None).await?;
        }
        self.0.remains.forget(parcel.tp);
        if self.node().are_several() {
            self.set_home(parcel.tp, None);
        }
        Ok(())
    }

    /// Step 4, on the new shard. The partition is this shard's also after an error, which the next attempt to open it gets again.
    pub async fn take_log(&self, parcel: Parcel) -> StorageResult<()> {
        let tp = parcel.tp;
        if self.node().are_several() {
            self.set_home(tp, parcel.home);
        }
        for (store, listing) in self.listed_in(&parcel) {
            // A task that still had the log of an earlier stay may have opened a file that has been replaced since.
            store.logs().open.files().remove_partition(tp);
            if let Listing::Log(entry) = listing {
                store.know_log(tp, entry.clone());
            }
        }
        if parcel.is_old {
            self.0.remains.note_old(tp);
        }
        if let Some(trace) = parcel.trace {
            self.0.remains.note(tp, trace);
        }
        let Some(config) = parcel.config else { return Ok(()) };
        let log = self.open_log_unloaded(tp, config).await?;
        for (base, sent) in parcel.sent {
            if let Some(segment) = log.inner().state.borrow_mut().segments.get_mut(base) {
                segment.sent = sent;
            }
        }
        self.0.moves.wish(tp, parcel.wish);
        Ok(())
    }

    pub(super) fn is_online(&self, disk: usize) -> bool {
        let has_failed = || self.node().are_several() && self.node().volumes()[disk].poison.is_poisoned();
        self.each().any(|(opened, _)| opened == disk) && !has_failed()
    }

    fn listed_in<'a>(&'a self, parcel: &'a Parcel) -> impl Iterator<Item = (&'a Store<D>, &'a Listing)> {
        let working = parcel.listings.iter().filter(|(disk, _)| self.is_online(*disk));
        working.filter_map(|(disk, listing)| Some((self.each().find(|(at, _)| at == disk)?.1, listing)))
    }
}

async fn wait_while<D: Disk>(store: &Store<D>, is_busy: impl Fn() -> bool) -> StorageResult<()> {
    while is_busy() {
        store.logs().poison.check()?;
        store.logs().disk.sleep(POLL).await;
    }
    Ok(())
}
