//! `ShardLogs`: the open logs of one shard and what they share: disk, journal, memory, open files, and the tasks that wait for space or
//! durability.
//!
//! Checkpoints, cleaning and recovery are built on it; `store.rs` combines them. Single-threaded; no borrow is held across an await.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_wire::ids::{Offset, TopicPartition};
use futures_util::future::{Either, select};

use super::cut::CutQueue;
use super::damage::Damage;
use super::open_files::OpenFiles;
use super::read::pieces::Pieces;
use super::tail_memory::TailMemory;
use super::write::acks::Acks;
use super::write::bulk::Bulk;
use super::write::bulk::pace::Pace;
use super::{Log, LogInner};
use crate::config::StoreConfig;
use crate::data_dir::DataDir;
use crate::error::{StorageError, StorageResult};
use crate::io::shortage::IdleFiles;
use crate::io::{Disk, Poison};
use crate::journal::{Journal, Ticket};
use crate::limits::ALIGNMENT_MIN;
use crate::notify::Notify;
use crate::space::guard::{SpaceGuard, Usage};
use crate::space::volume::Volume;

/// See the module documentation.
pub(crate) struct ShardLogs<D: Disk> {
    pub(crate) disk: D,
    pub(crate) dir: DataDir,
    pub(crate) volume: Arc<Volume>,
    pub(crate) config: StoreConfig,
    pub(crate) journal: Journal<D>,
    pub(crate) poison: Poison,
    pub(crate) memory: TailMemory<D>,
    pub(crate) pieces: Pieces,
    pub(crate) open: OpenFiles<D>,
    pub(crate) acks: Acks<D>,
    pub(crate) bulk: Bulk<D>,
    pub(crate) space: SpaceGuard,
    pub(crate) damage: Damage,
    pub(crate) cuts: CutQueue<D>,
    /// Bytes that were appended to compacted logs.
    pub(crate) compactable_bytes: Cell<u64>,
    /// Shared with the passes over all logs, and copied if it changes during one.
    logs: RefCell<Rc<BTreeMap<TopicPartition, Log<D>>>>,
    /// Logs that the checkpoint does not cover.
    dirty: RefCell<BTreeSet<TopicPartition>>,
    /// What the background tasks wait on.
    pub(crate) work: Notify,
    /// Memory or journal may have been freed.
    freed: Notify,
    waiting_appends: Cell<usize>,
    /// Since the last checkpoint began, a log has changed in another way than by an append to its active segment.
    pub(crate) has_other_changes: Cell<bool>,
    /// Appends refused because the journal or the tail budget was full.
    pub(crate) refused_appends: Cell<u64>,
    /// Bytes written to segments so far, padding included.
    pub(crate) segment_bytes_written: Cell<u64>,
    closing: Cell<bool>,
}

impl<D: Disk> ShardLogs<D> {
    /// A shard without logs.
    pub(crate) fn new(disk: D, volume: Arc<Volume>, config: StoreConfig, journal: Journal<D>) -> ShardLogs<D> {
        let (dir, poison, claims) = (volume.dir.clone(), volume.poison.clone(), volume.claims.clone());
        ShardLogs {
            memory: TailMemory::new(config.tail_budget_bytes.next_multiple_of(ALIGNMENT_MIN)),
            pieces: Pieces::new(config.uncached_budget_bytes),
            open: OpenFiles::new(&config, disk.alignment()),
            acks: Acks::default(),
            bulk: Bulk::new(Pace::new(config.bypass)),
            space: SpaceGuard::new(claims, config.free_bytes_min == Some(0)),
            damage: Damage::default(),
            cuts: CutQueue::default(),
            compactable_bytes: Cell::new(0),
            disk,
            dir,
            volume,
            config,
            journal,
            poison,
            logs: RefCell::default(),
            dirty: RefCell::default(),
            work: Notify::default(),
            freed: Notify::default(),
            waiting_appends: Cell::new(0),
            has_other_changes: Cell::new(false),
            refused_appends: Cell::new(0),
            segment_bytes_written: Cell::new(0),
            closing: Cell::new(false),
        }
    }

    /// The open log of a partition.
    pub(crate) fn log(&self, tp: TopicPartition) -> Option<Log<D>> {
        self.logs.borrow().get(&tp).cloned()
    }

    /// All open logs, in the order of their partitions.
    pub(crate) fn open_logs(&self) -> Vec<Log<D>> {
        self.logs.borrow().values().cloned().collect()
    }

    /// The same for work that recurs. Making the list touches each log, which holds a shard with 50,000 for 4 ms.
    pub(crate) fn snapshot(&self) -> Rc<BTreeMap<TopicPartition, Log<D>>> {
        Rc::clone(&self.logs.borrow())
    }

    /// Partitions of the open logs, in order.
    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        self.logs.borrow().keys().copied().collect()
    }

    /// Number of open logs.
    pub(crate) fn count(&self) -> usize {
        self.logs.borrow().len()
    }

    /// Adds a log that was opened. Two openers may have met: the first one's log stays, and is the answer.
    pub(crate) fn add(&self, tp: TopicPartition, log: Log<D>) -> Log<D> {
        Rc::make_mut(&mut self.logs.borrow_mut()).entry(tp).or_insert(log).clone()
    }

    /// Closes the log of a partition and releases its memory and open files.
    pub(crate) fn remove(&self, tp: TopicPartition) {
        let log = Rc::make_mut(&mut self.logs.borrow_mut()).remove(&tp);
        let mut bases = Vec::new();
        if let Some(log) = log {
            log.inner().is_listed_dirty.set(false);
            bases.extend(log.inner().state.borrow().segments.iter().map(|s| s.base_offset));
            let (unflushed, chunks) = log.close();
            chunks.into_iter().for_each(|id| self.memory.forget_chunk(id));
            self.memory.flushed(unflushed);
        }
        self.dirty.borrow_mut().remove(&tp);
        self.pieces.forget(tp);
        self.damage.forget_log(tp);
        self.open.forget_log(tp, bases.into_iter());
    }

    /// Open logs that the checkpoint does not cover.
    pub(crate) fn dirty_logs(&self) -> Vec<Log<D>> {
        let logs = self.logs.borrow();
        self.dirty.borrow().iter().filter_map(|tp| logs.get(tp).cloned()).collect()
    }

    /// Number of such logs.
    pub(crate) fn dirty_count(&self) -> usize {
        self.dirty.borrow().len()
    }

    /// A log has changed in a way that the next checkpoint has to save.
    pub(crate) fn mark_dirty(&self, tp: TopicPartition) {
        self.dirty.borrow_mut().insert(tp);
        self.has_other_changes.set(true);
        self.work.notify();
    }

    /// A checkpoint was written: forgets the logs that it covers.
    pub(crate) fn forget_clean(&self) {
        let logs = self.logs.borrow();
        let stays = |log: &LogInner<D>| {
            log.is_listed_dirty.set(false);
            log.state.borrow().is_dirty()
        };
        self.dirty.borrow_mut().retain(|tp| logs.get(tp).is_some_and(|log| stays(log.inner())));
    }

    /// Wakes the background tasks.
    pub(crate) fn wake_background(&self) {
        self.work.notify();
    }

    /// Memory or journal was freed: appends may try again.
    pub(crate) fn wake_appends(&self) {
        self.freed.notify();
    }

    /// Takes no more appends.
    pub(crate) fn close(&self) {
        self.closing.set(true);
        for log in self.open_logs() {
            log.inner().state.borrow_mut().closed = true;
        }
        self.wake_everyone();
    }

    /// True while the store is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.get()
    }

    /// Wakes all tasks that wait for space or durability, after a device error or at shutdown.
    pub(crate) fn wake_everyone(&self) {
        self.freed.notify();
        self.work.notify();
        self.cuts.changed.notify();
        self.bulk.progress.notify();
        for log in self.open_logs() {
            log.inner().durable.notify();
        }
    }

    /// Notes an append: its log is dirty and waits for its ticket; with `for_write` the acknowledgement waits until the frame is written.
    #[inline]
    pub(crate) fn note_append(&self, log: &Rc<LogInner<D>>, ticket: Ticket, end_offset: Offset, bytes: usize, for_write: bool) {
        self.space.accepted(bytes as u64);
        if self.memory.appended(bytes as u64) {
            self.work.notify();
        }
        if !log.is_listed_dirty.replace(true) {
            self.dirty.borrow_mut().insert(log.tp);
        }
        debug_assert!(self.dirty.borrow().contains(&log.tp), "no checkpoint would save {}", log.tp);
        if ticket != Ticket::LOOSE {
            self.acks.push(ticket, log, end_offset, for_write);
        }
    }

    /// Counts a refused append and pushes the flusher.
    pub(crate) fn note_backpressure(&self) {
        self.refused_appends.set(self.refused_appends.get() + 1);
        self.bulk.hasten();
        self.work.notify();
    }

    /// Appends wait for memory or journal.
    pub(crate) fn has_waiting_appends(&self) -> bool {
        self.waiting_appends.get() > 0
    }

    /// Updates the free space of the device if it may have changed.
    pub(crate) async fn refresh_space(&self) {
        let usage = || Usage {
            unflushed: self.memory.unflushed(),
            written: self.segment_bytes_written.get(),
            waited_for: self.has_waiting_appends(),
            all_written: self.dirty.borrow().is_empty(),
        };
        self.space.refresh(&self.disk, &self.config, usage).await;
    }

    /// An error of a full disk when there is no room for `bytes` more: see [`SpaceGuard::check_for`].
    pub(crate) async fn check_space_for(&self, dir: &Path, bytes: u64) -> StorageResult<()> {
        self.space.check_for(&self.disk, &self.config, dir, bytes).await
    }

    /// Writes a small file that the next checkpoint will name; durable with the next sync of the file system. On a full disk no part of it
    /// is left.
    pub(crate) async fn write_whole_file(&self, path: &Path, bytes: &[u8]) -> StorageResult<()> {
        let written = self.disk.write_file_unsynced(path, bytes).await;
        if written.as_ref().is_err_and(|error| error.is_disk_full()) {
            self.poison.guard(self.disk.remove_file(path).await)?;
        }
        self.poison.guard_unless_full(written)
    }

    /// What the journal must have room for before a batch of `bytes` is taken: the batch, the image of a block before it, their headers,
    /// and the padding when they come to lie in two frames. So that no push is refused after one that was taken.
    pub(crate) fn journal_bytes(&self, bytes: usize) -> usize {
        bytes + 4 * self.disk.alignment()
    }

    /// Waits until the journal and the tail budget take an append of `bytes` again. Another task may take the place first: try, and wait
    /// again.
    pub(crate) async fn wait_space(&self, bytes: usize) -> StorageResult<()> {
        /// Also a wait that is given up is over.
        struct Waiting<'a>(&'a Cell<usize>);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.set(self.0.get() - 1);
            }
        }
        self.waiting_appends.set(self.waiting_appends.get() + 1);
        let _waiting = Waiting(&self.waiting_appends);
        let journal_bytes = self.journal_bytes(bytes);
        let budget = self.memory.pool().budget_bytes();
        if bytes > budget {
            return Err(StorageError::EntryTooLarge { bytes: bytes as u64, bytes_max: budget as u64 });
        }
        loop {
            let since = self.freed.generation();
            self.volume.check()?;
            if self.is_closing() {
                return Err(StorageError::Closed);
            }
            if !self.journal.try_reserve(journal_bytes) {
                self.work.notify();
                self.disk.note_full_journal();
                // Nothing reports free space on the device either: poll it.
                let wait = pin!(self.journal.wait_space(journal_bytes));
                if let Either::Left((waited, _)) = select(wait, pin!(self.disk.sleep(JOURNAL_CHECK_EVERY))).await {
                    waited?;
                }
                self.refresh_space().await;
                continue;
            }
            if self.memory.evict(bytes.next_multiple_of(4096).min(budget), EVICT_SCAN_MAX) {
                return Ok(());
            }
            self.work.notify();
            self.memory.pool().note_wait(bytes);
            // Memory that readers release does not notify: poll it.
            select(pin!(self.freed.changed(since)), pin!(self.disk.sleep(MEMORY_CHECK_EVERY))).await;
        }
    }

    /// Asks for a ticket to become durable; does not wait.
    pub(crate) fn want_durable(&self, ticket: Ticket) {
        if ticket == Ticket::LOOSE {
            self.bulk.hasten();
        } else {
            self.journal.want_durable(ticket);
        }
    }

    /// Waits until every batch that was appended so far has its journal entry, and returns the newest frame.
    pub(crate) async fn wait_bound(&self) -> StorageResult<Ticket> {
        let round = self.bulk.hasten();
        while !self.bulk.is_done(round) {
            self.journal.check_alive()?;
            self.bulk.progress.changed(self.bulk.progress.generation()).await;
        }
        Ok(self.journal.usage().newest)
    }

    /// Waits until a ticket is durable and reported to its logs.
    pub(crate) async fn wait_durable(&self, ticket: Ticket) -> StorageResult<()> {
        let ticket = match ticket {
            Ticket::LOOSE if planted!(SavedWhileLoose) => self.journal.usage().newest,
            Ticket::LOOSE => self.wait_bound().await?,
            ticket => ticket,
        };
        self.journal.wait(ticket).await?;
        self.acks.report_all(&self.disk).await;
        Ok(())
    }

    /// In a loop over many logs: lets other tasks run after every few of them.
    pub(crate) async fn give_way(&self, index: usize) {
        if index % LOGS_PER_TURN == LOGS_PER_TURN - 1 {
            self.disk.sleep(Duration::ZERO).await;
        }
    }
}

impl<D: Disk> IdleFiles for ShardLogs<D> {
    fn close_some(&self) {
        self.open.files().shed(SHED_FILES);
    }
}

/// Files closed at once when descriptors are short.
const SHED_FILES: usize = 16;
/// Logs processed before other tasks run.
pub(crate) const LOGS_PER_TURN: usize = 64;
/// How often an append that waits for memory looks whether readers have given some back.
const MEMORY_CHECK_EVERY: Duration = Duration::from_millis(10);
/// The same for room in the journal, which may need another file on the device.
const JOURNAL_CHECK_EVERY: Duration = Duration::from_millis(250);
/// Chunks looked at by one eviction on the append path.
pub(crate) const EVICT_SCAN_MAX: usize = 256;
