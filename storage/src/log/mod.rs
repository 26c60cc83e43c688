//! `Log`: one partition's log on one shard. Append, read, look up by time and epoch, move the log start.
//!
//! Standing relations: `log start <= durable end <= acknowledged end <= log end`; `recovery point <= log end`. `append` is synchronous and
//! ordered. An appended batch has the durability that its class promises once `ack_end_offset` has passed it, and is durable once
//! `durable_end_offset` has. Reads never block the thread. Callers: the broker's partition, the coordinators' driver.

pub mod aborted;
pub(crate) mod aborted_file;
pub(crate) mod committed;
pub mod cut;
mod damage;
mod errors;
mod fields;
pub(crate) mod index_loader;
pub mod leader_epoch;
mod lending_plan;
pub(crate) mod load;
pub(crate) mod moving;
mod open_files;
pub mod producer_state;
pub(crate) mod producers_file;
pub(crate) mod read;
mod replica;
pub mod saved;
mod segment_ref;
pub(crate) mod shard_logs;
#[cfg(test)]
mod slab_reuse_tests;
pub(crate) mod spare;
mod spare_plan;
pub mod state;
pub(crate) mod sums;
pub mod tail;
mod tail_copy;
pub(crate) mod tail_memory;
mod tiered;
pub mod transactions;
pub(crate) mod write;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset, Position, TopicPartition};
use coreline_wire::record::ValidBatch;

pub use self::errors::{AppendError, ReadError};
pub use self::read::read_plan;
pub use self::read::reader::Reader;
use self::read::{reader, timestamp, uncached};
pub use self::tail_copy::KeepError;
use self::write::appender;
use self::write::bulk::settle;
pub use self::write::{ack_progress, append_plan};
use crate::config::{DurabilityClass, LogConfig};
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, SendFile};
use crate::journal::Ticket;
use crate::log::shard_logs::ShardLogs;
use crate::notify::Notify;
use read_plan::ReadRequest;
use state::LogState;

/// The source of a batch, which decides what is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A producer: everything is checked, offsets are assigned.
    Client,
    /// A coordinator of this broker: offsets are assigned, timestamps are not checked.
    Coordinator,
    /// A leader: offsets and epochs are kept and must not go back. Gaps and batches above `segment.bytes` are accepted, sequences are
    /// not checked.
    Replica,
    /// The same for what a coordinator has written, which may use the reserve of the disk on every replica.
    ReplicaOfCoordinator,
}

/// Parameters of an append besides the batch.
#[derive(Clone, Copy, Debug)]
pub struct AppendContext {
    /// Wall clock, ms since 1970.
    pub now_ms: i64,
    /// Leader epoch under which a client's or coordinator's batch is written.
    pub leader_epoch: LeaderEpoch,
    /// Source of the batch.
    pub origin: AppendOrigin,
}

/// Where a batch was put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// The broker's time stamped on it, ms; `None` for `CreateTime`.
    pub log_append_time_ms: Option<i64>,
    /// Log start offset at that moment.
    pub log_start_offset: Offset,
    /// A retry of an idempotent producer whose batch is already in the log; nothing was written.
    pub duplicate: bool,
    /// Durable when `Store::wait_durable` returns for this ticket; `durable_end_offset` is then above `last_offset`.
    pub ticket: Ticket,
}

/// A piece of an answer.
#[derive(Clone, Debug)]
pub enum ReadSpan {
    /// Bytes in memory.
    Memory(Bytes),
    /// Bytes of a file.
    File {
        /// The file.
        file: Arc<SendFile>,
        /// Position of the first byte.
        position: Position,
        /// Number of bytes.
        len: u32,
        /// Bytes after them that a reader in sequence will want next and that never change either; 0 when it is not known to read in
        /// sequence.
        ahead: u32,
    },
}

impl ReadSpan {
    /// Number of bytes.
    pub fn len(&self) -> usize {
        match self {
            ReadSpan::Memory(bytes) => bytes.len(),
            ReadSpan::File { len, .. } => *len as usize,
        }
    }
    /// True when there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Whole batches of a log, in order. `Send`: it may cross to the shard that owns the connection.
#[derive(Clone, Debug)]
#[must_use]
pub struct ReadPlan {
    /// The pieces, in order.
    pub spans: Vec<ReadSpan>,
    /// Bytes in all pieces.
    pub bytes: usize,
    /// Offset of the next read; the requested offset if there are no batches.
    pub next_offset: Offset,
}

impl ReadPlan {
    /// A plan without batches.
    pub fn empty(offset: Offset) -> ReadPlan {
        ReadPlan { spans: Vec::new(), bytes: 0, next_offset: offset }
    }
}

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    /// Its offset.
    pub offset: Offset,
    /// Its timestamp, ms.
    pub timestamp_ms: i64,
    /// Leader epoch of its batch.
    pub leader_epoch: LeaderEpoch,
}

/// One partition's log. Clones share it.
pub struct Log<D: Disk>(moving::Handle<D>);

pub(crate) struct LogInner<D: Disk> {
    pub(crate) tp: TopicPartition,
    /// Directory of the partition.
    pub(crate) dir: PathBuf,
    store: Weak<ShardLogs<D>>,
    pub(crate) state: RefCell<LogState>,
    pub(crate) config: RefCell<LogConfig>,
    on_ack_end: RefCell<Option<AckEndCallback>>,
    pub(crate) on_log_start: RefCell<Option<Box<dyn Fn()>>>,
    /// Incremented before and after compaction or a cut replaces segment files: odd while files are being renamed.
    pub(crate) swaps: Cell<u64>,
    /// Compaction has finished replacing files.
    swapped: Notify,
    /// The durable end has moved, or the log was closed.
    pub(crate) durable: Notify,
    /// Durable (or written) end that is not reported to the log yet; see `acks.rs`.
    pub(crate) completed_end: Cell<Option<Offset>>,
    /// An append has put it among the dirty logs of its store since the last checkpoint, so the next one need not.
    pub(crate) is_listed_dirty: Cell<bool>,
    front: Cell<Option<uncached::Front>>,
    /// See [`Log::hold_deletions`].
    pub(crate) holds_deletions: Cell<bool>,
    /// See [`Log::compact_below`].
    pub(crate) compacts_below: Cell<Offset>,
    /// See [`Log::set_has_tier`].
    pub(crate) has_tier: Cell<bool>,
    /// The flusher or the binder is writing to a segment; the other one waits.
    is_written: Cell<bool>,
    pub(crate) moving: moving::Moving<D>,
}

type AckEndCallback = Rc<dyn Fn(Offset)>;

impl<D: Disk> Clone for Log<D> {
    fn clone(&self) -> Self {
        Log(moving::Handle { opened: self.inner().clone() })
    }
}

impl<D: Disk> std::fmt::Debug for Log<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Log").field("partition", &self.0.tp).finish_non_exhaustive()
    }
}

impl<D: Disk> Log<D> {
    pub(crate) fn new(store: &Rc<ShardLogs<D>>, tp: TopicPartition, state: LogState, config: LogConfig) -> Log<D> {
        let opened = Rc::new(LogInner {
            tp,
            dir: store.dir.partition(tp),
            store: Rc::downgrade(store),
            state: RefCell::new(state),
            config: RefCell::new(config),
            on_ack_end: RefCell::default(),
            on_log_start: RefCell::default(),
            swaps: Cell::new(0),
            swapped: Notify::default(),
            durable: Notify::default(),
            completed_end: Cell::new(None),
            is_listed_dirty: Cell::new(false),
            front: Cell::new(None),
            holds_deletions: Cell::new(false),
            compacts_below: Cell::new(Offset::MAX),
            has_tier: Cell::new(false),
            is_written: Cell::new(false),
            moving: moving::Moving::new(),
        });
        Log(moving::Handle { opened })
    }

    pub(crate) fn inner(&self) -> &Rc<LogInner<D>> {
        &self.0.opened
    }

    /// Marks the log as deleted and releases its memory. Returns the number of unflushed bytes and the ids of its chunks.
    pub(crate) fn close(&self) -> (u64, Vec<u64>) {
        let mut state = self.0.state.borrow_mut();
        state.closed = true;
        state.deleted = true;
        let chunks = state.drop_chunks_up_to(Offset::MAX);
        let unflushed = state.segments.iter().map(|s| u64::from(s.size - s.flushed)).sum();
        drop(state);
        self.0.durable.notify();
        (unflushed, chunks)
    }

    /// The partition.
    pub fn topic_partition(&self) -> TopicPartition {
        self.0.tp
    }

    /// The synchronous, ordered part: checks, assigns offsets, puts the bytes into the tail and the journal's frame. On an error nothing
    /// was written.
    pub fn append(&self, batch: &ValidBatch, ctx: AppendContext) -> Result<Appended, AppendError> {
        let log = &*self.0;
        let store = log.store()?;
        let appended = appender::append(log, &store, batch, &ctx)?;
        if log.config.borrow().durability != DurabilityClass::Durable {
            log.advance_ack_end();
        }
        Ok(appended)
    }

    /// The same for one of several batches, `run_bytes` in all, that are acknowledged together. A long run is written only once.
    pub fn append_in_run(&self, batch: &ValidBatch, ctx: AppendContext, run_bytes: usize) -> Result<Appended, AppendError> {
        self.0.store()?.bulk.pace.borrow_mut().announced = run_bytes;
        self.append(batch, ctx)
    }

    /// Loads the end of the log, which `Store::open_log_unloaded` does not read and appends need. Cheap if it is loaded. Waits for a
    /// truncation that is running.
    pub async fn load(&self) -> StorageResult<()> {
        self.wait_for_cut().await;
        let _reading = self.begin_read().await;
        let store = self.0.store()?;
        load::load(&store, &self.0).await.inspect_err(|error| self.note_failed_read(error))
    }

    /// First offset a client may read.
    #[inline]
    pub fn log_start_offset(&self) -> Offset {
        self.0.state.borrow().log_start
    }

    /// Offset after the last batch.
    #[inline]
    pub fn log_end_offset(&self) -> Offset {
        self.0.state.borrow().log_end()
    }

    /// Offset after the last durable batch.
    pub fn durable_end_offset(&self) -> Offset {
        self.0.state.borrow().durable_end
    }

    /// The acknowledged end: every batch below it has the durability its class promises and may be acknowledged and read. Never below the
    /// durable end.
    pub fn ack_end_offset(&self) -> Offset {
        self.0.state.borrow().ack_progress.ack_end()
    }

    /// The log start, the acknowledged end and the log end.
    #[inline]
    pub fn offsets(&self) -> (Offset, Offset, Offset) {
        let state = self.0.state.borrow();
        (state.log_start, state.ack_progress.ack_end(), state.log_end())
    }

    /// The high watermark as of the last checkpoint, never below the log start; what the broker starts from.
    pub fn recovered_high_watermark(&self) -> Offset {
        let state = self.0.state.borrow();
        state.high_watermark.clamp(state.log_start, state.durable_end)
    }

    /// Sets the high watermark that the next checkpoint saves. Reads return the batches above it as memory, never as file spans.
    #[inline]
    pub fn set_high_watermark(&self, offset: Offset) {
        let mut state = self.0.state.borrow_mut();
        state.high_watermark = offset;
        state.producers.settle(offset);
    }

    /// A leader may have acknowledged batches that begin below this offset before they were committed (`acks=1`).
    #[inline]
    pub fn lone_end(&self) -> Offset {
        self.0.state.borrow().lone_end
    }

    /// Sets [`Log::lone_end`]. If that comes before the append of such a batch, it outlasts every crash that the batch does.
    #[inline]
    pub fn set_lone_end(&self, offset: Offset) {
        self.0.state.borrow_mut().lone_end = offset;
    }

    /// Calls `f` with the new acknowledged end whenever it has advanced. Replaces an earlier one. `f` may append.
    pub fn on_ack_end(&self, f: impl Fn(Offset) + 'static) {
        *self.0.on_ack_end.borrow_mut() = Some(Rc::new(f));
    }

    /// Calls `f` whenever retention or a deletion of records has moved the log start. Replaces an earlier one. `f` must not use the log.
    pub fn on_log_start(&self, f: impl Fn() + 'static) {
        *self.0.on_log_start.borrow_mut() = Some(Box::new(f));
    }

    /// Waits until the durable end is at least `offset`, asking for a flush where the class does without. `Poisoned` after a device error,
    /// `Closed` after the log was deleted or the store shut down, `Truncated` if the log is cut below `offset` meanwhile.
    pub async fn wait_durable(&self, offset: Offset) -> StorageResult<()> {
        let cuts = self.0.state.borrow().cuts;
        loop {
            let since = self.0.durable.generation();
            if self.0.state.borrow().cuts.removes(offset, cuts) {
                return Err(StorageError::Truncated { offset });
            }
            if self.durable_end_offset() >= offset {
                return Ok(());
            }
            let store = self.0.store()?;
            store.poison.check()?;
            if self.0.state.borrow().closed && self.0.moving.stage() < moving::Stage::Held {
                return Err(StorageError::Closed);
            }
            store.want_durable(self.0.state.borrow().last_ticket);
            self.0.durable.changed(since).await;
        }
    }

    /// Whole batches from the one that contains `offset` on, below `upper` (exclusive), at most `max_bytes`; with `at_least_one` the first
    /// batch is taken whatever its size. Empty when `offset` is at or above `upper` but not above the log end.
    pub async fn read(&self, offset: Offset, max_bytes: u32, upper: Offset, at_least_one: bool) -> Result<ReadPlan, ReadError> {
        self.read_for(Reader::Sendfile, ReadRequest { offset, max_bytes, upper, at_least_one }).await
    }

    /// As `read`, in the way that suits the reader.
    pub async fn read_for(&self, reader: Reader, request: ReadRequest) -> Result<ReadPlan, ReadError> {
        let _reading = self.begin_read().await;
        if self.is_disk_hung() && self.is_only_on_disk(request.offset) {
            self.0.store()?.volume.check()?;
        }
        reader::read(&self.0, request, reader).await.inspect_err(|e| self.note_read_error(e))
    }

    /// Whether the log has this offset, but not in memory.
    pub fn is_only_on_disk(&self, offset: Offset) -> bool {
        let state = self.0.state.borrow();
        (state.log_start..state.tail.first_offset().unwrap_or_else(|| state.log_end())).contains(&offset)
    }

    /// As `read` for records in memory, without waiting or allocating: passes their bytes to `found` and returns the offset after them.
    /// `None` if `read` has to answer.
    pub fn read_cached(
        &self,
        offset: Offset,
        max_bytes: u32,
        upper: Offset,
        at_least_one: bool,
        found: impl FnMut(crate::io::Slice),
    ) -> Option<Offset> {
        reader::read_cached(&self.0, ReadRequest { offset, max_bytes, upper, at_least_one }, found)
    }

    /// First record below `upper` whose timestamp is at least `timestamp_ms`, exact to the record.
    pub async fn offset_for_timestamp(&self, timestamp_ms: i64, upper: Offset) -> StorageResult<Option<TimestampOffset>> {
        let _reading = self.begin_read().await;
        timestamp::first_at_or_after(&self.0, timestamp_ms, upper).await
    }

    /// First record with the largest timestamp below `upper`.
    pub async fn max_timestamp(&self, upper: Offset) -> StorageResult<Option<TimestampOffset>> {
        let _reading = self.begin_read().await;
        timestamp::largest(&self.0, upper).await
    }

    /// Answer to OffsetForLeaderEpoch by a leader of epoch `current`: (largest epoch not above the asked one, where it ended); (-1, -1)
    /// when unknown.
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch, current: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let state = self.0.state.borrow();
        state.epochs.end_offset(epoch, current, state.log_end())
    }

    /// Leader epoch of the batch at `offset`, -1 when unknown.
    pub fn leader_epoch_at(&self, offset: Offset) -> LeaderEpoch {
        self.0.state.borrow().epochs.at(offset)
    }

    /// Bytes of batches, in memory and on the disk.
    pub fn size_bytes(&self) -> u64 {
        self.0.state.borrow().segments.size_bytes()
    }

    /// Number of segments, the active one included.
    pub fn segment_count(&self) -> usize {
        self.0.state.borrow().segments.count()
    }

    /// Configuration for what is appended from now on. An invalid one is refused by name and the old one stays. With a stronger durability
    /// class what was appended before is flushed too.
    pub fn update_config(&self, config: LogConfig) {
        match config.validate() {
            Ok(()) => {
                let before = self.0.config.replace(config);
                if self.0.config.borrow().durability < before.durability
                    && let Ok(store) = self.0.store()
                {
                    store.want_durable(self.0.state.borrow().last_ticket);
                }
            }
            Err(why) => tracing::error!(partition = %self.0.tp, why, "invalid log configuration ignored, the previous one stays in effect"),
        }
    }
}

impl<D: Disk> LogInner<D> {
    /// The store, while it lives.
    #[inline]
    pub(crate) fn store(&self) -> StorageResult<Rc<ShardLogs<D>>> {
        self.store.upgrade().ok_or(StorageError::Closed)
    }

    /// Moves the durable end forward and wakes those who wait for it.
    pub(crate) fn set_durable_end(self: &Rc<Self>, end: Offset) {
        {
            let mut state = self.state.borrow_mut();
            if state.closed && end > state.log_end() || end <= state.durable_end {
                return;
            }
            state.durable_end = end;
        }
        self.advance_ack_end();
        self.durable.notify();
        if self.state.borrow().loose.settling.has_bound()
            && let Ok(store) = self.store()
        {
            settle::settle_if_worthwhile(&store, self);
        }
    }

    /// Batches of class replicated are written up to `end`.
    pub(crate) fn set_written_end(&self, end: Offset) {
        {
            let mut state = self.state.borrow_mut();
            if state.closed && end > state.log_end() {
                return;
            }
            state.ack_progress.written(end);
        }
        self.advance_ack_end();
    }

    /// Moves the acknowledged end as far as it may go and reports it to the callback.
    #[inline]
    fn advance_ack_end(&self) {
        let advanced = {
            let mut state = self.state.borrow_mut();
            let advanced = state.advance_ack_end();
            state.debug_check();
            // Batches that are about to be removed are not acknowledged; the end of the cut reports the others.
            advanced.filter(|_| !state.cuts.is_running())
        };
        if let Some(end) = advanced {
            self.report_ack_end(end);
        }
    }

    #[inline]
    fn report_ack_end(&self, end: Offset) {
        let callback = self.on_ack_end.borrow().clone();
        if let Some(callback) = callback {
            callback(end);
        }
    }

    /// A number that differs between logs and survives restarts.
    pub(crate) fn salt(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.tp.topic.0;
        u64::from_le_bytes([a, b, c, d, e, f, g, h]) ^ (self.tp.partition as u64) << 32
    }

    /// Compaction or a cut starts to replace files: nobody opens one until the returned gate is dropped.
    pub(crate) fn begin_swap(&self) -> SwapGate<'_, D> {
        self.swaps.set(self.swaps.get() + 1);
        SwapGate(self)
    }

    /// Waits while files are being renamed and returns `swaps`. A file opened afterwards belongs to the log's segments if `swaps` is
    /// unchanged.
    pub(crate) async fn steady(&self) -> u64 {
        loop {
            let since = self.swapped.generation();
            let swaps = self.swaps.get();
            if swaps.is_multiple_of(2) {
                return swaps;
            }
            self.swapped.changed(since).await;
        }
    }

    /// Path of a file of this partition.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

/// Held while compaction or a cut replaces files.
pub(crate) struct SwapGate<'a, D: Disk>(&'a LogInner<D>);

impl<D: Disk> Drop for SwapGate<'_, D> {
    fn drop(&mut self) {
        self.0.swaps.set(self.0.swaps.get() + 1);
        self.0.swapped.notify();
    }
}
