//! `Store`: all logs of one shard with their journal, checkpoints and cleaner. What the broker calls.
//!
//! The shell spawns `run_journal` and `run_flusher` once each. Appends are synchronous (`log/write/appender.rs`); the flusher
//! (`log/write/flusher.rs`) moves bytes into segments, checkpoints (`checkpoint/cycle.rs`) make that durable and release the journal.
//! Single-threaded; no borrow is held across an await.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use futures_util::future::{Either, select, try_join3};

use crate::checkpoint::table::{BASE_NAME, CheckpointEntry, CheckpointFile, CheckpointTable};
use crate::checkpoint::{Checkpoints, Resting, background, cycle, log_start};
use crate::cleaner::Cleaner;
use crate::cleaner::compaction::{CompactionConfig, CompactionReport};
use crate::cleaner::pace::Pacer;
use crate::cleaner::retention::RetentionReport;
use crate::cleaner::scrub::{ScrubReport, ScrubTerms};
use crate::cleaner::setbacks::{Chore, Setback};
use crate::cleaner::stats::CleanedStats;
use crate::config::{CleanupPolicy, LogConfig, StoreConfig};
use crate::data_dir::{DataDir, JournalId};
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, Poison};
use crate::journal::{FrameCost, Journal, JournalConfig, JournalCosts, JournalStats, JournalUsage, Ticket};
use crate::log::shard_logs::ShardLogs;
use crate::log::write::bulk::{binder, meter};
use crate::log::{Log, ReadError};
use crate::recovery::open_log::open_log;
use crate::recovery::run::SegmentListing;
use crate::segment::name;
use crate::space::budget::Claims;
use crate::space::volume::Volume;

/// Counters and gauges of a store.
#[derive(Clone, Copy, Debug)]
pub struct StoreStats {
    /// Open logs.
    pub logs: usize,
    /// Logs with bytes that are not checkpointed.
    pub dirty_logs: usize,
    /// Memory in tail chunks, bytes, slices held by readers included.
    pub tail_bytes: usize,
    /// Its bound, bytes.
    pub tail_bytes_max: usize,
    /// Bytes of batches that are not flushed to segments.
    pub unflushed_bytes: u64,
    /// How full the journal is.
    pub journal: JournalUsage,
    /// What the journal did.
    pub journal_stats: JournalStats,
    /// What writes and durable writes of the journal have cost recently.
    pub journal_costs: JournalCosts,
    /// Checkpoints written.
    pub checkpoints: u64,
    /// Bytes written to segments, padding included.
    pub segment_bytes_written: u64,
    /// Bytes of batches that have bypassed the journal.
    pub placed_bytes: u64,
    /// Those of them that were acknowledged from the arena, and written behind.
    pub behind_bytes: u64,
    /// Bytes of batches that were copied into the journal.
    pub journaled_bytes: u64,
    /// Bytes that all stores of the disk have lately written for each byte of batches; 0 before there were any.
    pub amplification: f64,
    /// The time so far in which the disk's bandwidth was used up.
    pub saturated: Duration,
    /// Open segment files.
    pub open_files: usize,
    /// Appends refused because the journal or the tail budget was full.
    pub backpressure: u64,
    /// Blocks of segments that were found to be other than what was written; each is refused to readers.
    pub damaged_blocks: u64,
    /// Bytes of segments that were read to check them before readers got them; again whenever they came from the disk.
    pub checked_bytes: u64,
    /// Free bytes of the device as of the last look, 0 before the first.
    pub free_bytes: u64,
    /// Clients' appends are refused because little space is left.
    pub space_low: bool,
    /// Sidecars of checksums that could not be used and were rebuilt.
    pub sidecars_rebuilt: u64,
    /// What retention, deletion and compaction did.
    pub cleaned: CleanedStats,
}

/// All logs of one shard. Clones share it.
pub struct Store<D: Disk>(Rc<Parts<D>>);

impl<D: Disk> Clone for Store<D> {
    fn clone(&self) -> Self {
        Store(self.0.clone())
    }
}

struct Parts<D: Disk> {
    logs: Rc<ShardLogs<D>>,
    checkpoints: Rc<Checkpoints<D>>,
    cleaner: Cleaner<D>,
    /// What the base checkpoint says of logs that were not opened yet.
    recovered: RefCell<CheckpointTable>,
    /// Logs that lack the records which recovery has deferred. They are not opened.
    deferred: RefCell<BTreeSet<TopicPartition>>,
    /// What recovery saw in the directories, for as long as logs are opened at the start.
    listing: RefCell<Option<Arc<SegmentListing>>>,
}

impl<D: Disk> Store<D> {
    /// Opens the shard's journal (its content was recovered before) and the checkpoint. `recover` must have run in this process.
    /// Device errors poison this store alone: see `open_on`.
    pub async fn open(disk: D, dir: &DataDir, journal: JournalId, config: StoreConfig) -> StorageResult<Self> {
        Store::open_on(disk, Arc::new(Volume::new(dir.clone(), Poison::new(), Claims::default())), journal, config).await
    }

    /// As `open`, beside the stores of other shards on the same volume.
    pub async fn open_on(disk: D, volume: Arc<Volume>, journal_id: JournalId, config: StoreConfig) -> StorageResult<Self> {
        let Volume { dir, poison, claims, .. } = &*volume;
        config.validate().map_err(|why| StorageError::InvalidConfig { name: "store", value: 0, why })?;
        let (base, recovered) = CheckpointFile::open(&disk, dir, BASE_NAME).await?;
        let recovered = recovered
            .ok_or_else(|| StorageError::corrupt(&dir.checkpoints().join(BASE_NAME), None, "the file is missing: recovery has not run"))?;
        let deferred = RefCell::new(dir.list_deferred(&disk).await?.into_iter().collect());
        let (mut table, _) = CheckpointFile::open(&disk, dir, &journal_id.to_string()).await?;
        table.start_after(base.sequence());
        let journal_config = JournalConfig { base_table: base.sequence(), ..JournalConfig::of(&config, poison.clone(), claims.clone()) };
        let journal = Journal::open(disk.clone(), dir.journal(journal_id), journal_config).await?;
        let logs = Rc::new(ShardLogs::new(disk, volume, config, journal));
        let holder = Rc::downgrade(&logs);
        logs.disk.offer_idle_files(holder);
        let checkpoints = Rc::new(Checkpoints::new(logs.clone(), table, journal_id));
        let cleaner = Cleaner::new(logs.clone(), checkpoints.clone());
        Ok(Store(Rc::new(Parts { logs, checkpoints, cleaner, recovered: RefCell::new(recovered), deferred, listing: RefCell::default() })))
    }

    /// Logs opened from now on need not look at their directories: this is what recovery, in this process, left there. `None` ends that; a
    /// log that is created, deleted or written to after recovery must not be opened by an old listing. Nor is there a log then that the
    /// checkpoint knows and this store has not opened, but for those that other shards have or that were refused.
    pub fn know_segments(&self, listing: Option<Arc<SegmentListing>>) {
        if listing.is_none() {
            self.0.recovered.borrow_mut().clear();
        }
        *self.0.listing.borrow_mut() = listing;
    }

    /// Has a log that comes from another shard opened by this entry.
    pub(crate) fn know_log(&self, tp: TopicPartition, entry: CheckpointEntry) {
        self.0.recovered.borrow_mut().insert(tp, entry);
    }

    /// At a start: keeps the entry of a log that rests, so that it can be opened later.
    pub(crate) fn keep_unopened(&self, tp: TopicPartition) {
        let Some(entry) = self.0.recovered.borrow_mut().remove(&tp) else { return };
        let listing = self.0.listing.borrow();
        let bytes = listing.iter().filter_map(|all| all.get(&tp)).flatten().map(|(_, bytes)| bytes).sum();
        self.0.checkpoints.keep_resting(tp, Resting { entry, bytes, is_in_base: true });
    }

    /// Has a log that rests opened by its entry.
    pub(crate) fn recall(&self, tp: TopicPartition) {
        self.0.checkpoints.resting.borrow().get(&tp).inspect(|resting| self.know_log(tp, resting.entry.clone()));
    }

    /// Whether a checkpoint knows a log that was not opened since the start: what is not there of it is lost, not new.
    pub fn has_saved(&self, tp: TopicPartition) -> bool {
        self.0.recovered.borrow().contains_key(&tp)
    }

    pub(crate) fn saved_epoch(&self, tp: TopicPartition) -> Option<LeaderEpoch> {
        self.0.recovered.borrow().get(&tp).map(|entry| entry.epochs.latest())
    }

    /// Whether a log that is not open may have acknowledged records above its high watermark.
    pub(crate) fn has_lone_records(&self, tp: TopicPartition) -> bool {
        self.0.recovered.borrow().get(&tp).is_some_and(|entry| entry.has_lone_records())
    }

    /// Opens a partition's log, or creates it.
    pub async fn open_log(&self, tp: TopicPartition, config: LogConfig) -> StorageResult<Log<D>> {
        let log = self.open_log_unloaded(tp, config).await?;
        log.load().await?;
        Ok(log)
    }

    /// The same without reading the end of an existing log, so that many are opened quickly: the first append gets `NotLoaded`.
    pub async fn open_log_unloaded(&self, tp: TopicPartition, config: LogConfig) -> StorageResult<Log<D>> {
        config.validate().map_err(|why| StorageError::InvalidConfig { name: "log", value: 0, why })?;
        if let Some(log) = self.log(tp) {
            log.update_config(config);
            return Ok(log);
        }
        self.0.cleaner.forget_setback(Chore::Removal, tp);
        let entry = self.0.recovered.borrow().get(&tp).cloned();
        if self.0.deferred.borrow().contains(&tp) {
            let dir = &self.0.logs.dir;
            let segment = name::log_file(entry.map_or(Offset::ZERO, |entry| entry.point.segment_base));
            let why = format!("the records in {} wait for the files of this log: put them back and restart", dir.deferred(tp).display());
            return Err(StorageError::corrupt(&dir.partition(tp).join(segment), None, why));
        }
        // Only with an entry: what recovery did not know may have come since.
        let listed = entry.as_ref().and_then(|_| self.0.listing.borrow().as_ref()?.get(&tp).cloned());
        let log = open_log(&self.0.logs, tp, entry, listed, config).await;
        if log.as_ref().is_err_and(StorageError::is_disk_full) {
            self.0.logs.space.set_short(true);
        }
        let log = log?;
        if self.0.logs.is_closing() {
            return Err(StorageError::Closed);
        }
        let log = self.0.logs.add(tp, log);
        self.0.checkpoints.note_arrival(tp);
        self.0.recovered.borrow_mut().remove(&tp);
        Ok(log)
    }

    /// The open log of a partition.
    pub fn log(&self, tp: TopicPartition) -> Option<Log<D>> {
        self.0.logs.log(tp)
    }

    /// Closes a partition's log and removes its files in the background. Also for a partition that is not open, when only its files are
    /// left.
    pub async fn delete_log(&self, tp: TopicPartition) -> StorageResult<()> {
        self.0.logs.remove(tp);
        self.0.recovered.borrow_mut().remove(&tp);
        self.0.checkpoints.forget_resting(tp);
        self.0.deferred.borrow_mut().remove(&tp);
        self.0.cleaner.remove_directory(tp);
        Ok(())
    }

    /// As `delete_log`, for a partition that lives on elsewhere: checkpoints record that its files are not missing. If it returns, it needs
    /// `renew_log`.
    pub async fn give_up_log(&self, tp: TopicPartition) -> StorageResult<()> {
        self.0.checkpoints.note_departure(tp);
        self.delete_log(tp).await
    }

    /// Opens an empty log in place of whatever an earlier log of this partition has left, durably: recovery will use neither its checkpoint
    /// nor its journal entries. Needs `run_flusher`.
    pub async fn renew_log(&self, tp: TopicPartition, config: LogConfig) -> StorageResult<Log<D>> {
        self.delete_log(tp).await?;
        self.0.cleaner.wait_removed(tp).await?;
        let log = self.open_log_unloaded(tp, config).await?;
        log.reset(Offset::ZERO).await?;
        Ok(log)
    }

    /// Moves the start of a log up to `before` and returns the log start once that is durable. Never moves back; beyond the durable end is
    /// `OffsetOutOfRange`. Segments wholly below it are removed in the background.
    pub async fn delete_records(&self, log: &Log<D>, before: Offset) -> Result<Offset, ReadError> {
        self.delete_records_of_many(&[(log, before)]).await?.pop().unwrap_or(Err(StorageError::Closed.into()))
    }

    /// The same for many logs with one write, answered in order.
    pub async fn delete_records_of_many(&self, moves: &[(&Log<D>, Offset)]) -> StorageResult<Vec<Result<Offset, ReadError>>> {
        let moves: Vec<_> = moves.iter().map(|(log, before)| (log.current().clone(), *before)).collect();
        log_start::delete_before(&self.0.checkpoints, &moves).await
    }

    /// Waits until the journal and the tail budget take an append of `bytes` again. Another task may take the place first: try, and wait
    /// again.
    pub async fn wait_space(&self, bytes: usize) -> StorageResult<()> {
        self.0.logs.wait_space(bytes).await
    }

    /// Waits until a ticket is durable.
    pub async fn wait_durable(&self, ticket: Ticket) -> StorageResult<()> {
        self.0.logs.wait_durable(ticket).await
    }

    /// The journal's writer and the binder: spawn it once. Ends after `shutdown`, or with the device's error.
    pub async fn run_journal(&self) -> StorageResult<()> {
        let logs = self.0.logs.clone();
        let weak = Rc::downgrade(&logs);
        logs.journal.set_on_written(move |ticket| {
            if let Some(logs) = weak.upgrade() {
                logs.acks.frame_written(ticket);
                meter::report_if_due(&logs);
            }
        });
        let writing = pin!(logs.journal.run(|ticket| logs.acks.frame_durable(ticket)));
        let binding = async {
            let Err(error) = binder::run(&logs).await;
            // The writer ends by itself: it is closed, or finds the poison.
            if !matches!(error, StorageError::Closed) {
                logs.poison.set(&error);
                logs.journal.close();
            }
            std::future::pending().await
        };
        let reporting = futures_lite::future::or(logs.acks.report_the_rest(&logs.disk), logs.acks.report_when_due(&logs.disk));
        let reporting = pin!(futures_lite::future::or(reporting, binding));
        let result = match select(writing, crate::aside::Aside::new(reporting)).await {
            Either::Left((result, _)) => result,
            Either::Right((never, _)) => match never {},
        };
        while logs.acks.report_some() {}
        logs.wake_everyone();
        result
    }

    /// The flusher, checkpoints, cuts and the removal of deleted logs: spawn it once. Ends after `shutdown`, or with the device's error.
    pub async fn run_flusher(&self) -> StorageResult<()> {
        let cleaner = &self.0.cleaner;
        let tasks = try_join3(background::run(&self.0.checkpoints), cleaner.remove_deleted(), cleaner.run_cuts());
        let spare = crate::log::spare::run(&self.0.logs, || self.0.cleaner.has_objective());
        let result = futures_lite::future::or(tasks, spare).await.map(|_| ());
        if let Err(error) = &result {
            // Also an error that is no failed write ends the flusher, and without it nothing can be promised for long.
            self.0.logs.poison.set(error);
            self.0.logs.wake_everyone();
        }
        result
    }

    /// Applies time and size retention to every open log, as of `now_ms` (wall clock). A log that cannot be read is skipped, with an error
    /// in the broker's log.
    pub async fn apply_retention(&self, now_ms: i64) -> StorageResult<RetentionReport> {
        self.apply_retention_where(now_ms, |_, _| true).await
    }

    /// The same for the logs that it concerns, by their partition and cleanup policy.
    pub async fn apply_retention_where(
        &self,
        now_ms: i64,
        concerns: impl Fn(TopicPartition, CleanupPolicy) -> bool,
    ) -> StorageResult<RetentionReport> {
        self.0.cleaner.apply_retention(now_ms, concerns).await
    }

    /// Makes one compaction pass over the log that needs it most, as of `now_ms` (wall clock); `None` when none is due. A log that cannot
    /// be read or written is among the [`Store::setbacks`], and is tried again later.
    pub async fn compact_next(&self, now_ms: i64, config: &CompactionConfig) -> StorageResult<Option<CompactionReport>> {
        self.0.cleaner.compact_next(now_ms, config).await
    }

    /// One pass of the scrubber over the finished segments of all open logs, at most `bytes_per_second` (at least 64 KiB). Ends early after
    /// `stop_cleaning`; an error only of the device's poison. Damage is in the report, the log and the count of damaged blocks.
    pub async fn scrub(&self, bytes_per_second: u64) -> StorageResult<ScrubReport> {
        let terms = ScrubTerms { bytes_per_second: bytes_per_second.max(1), interval_ms: 0, now_ms: 0 };
        Ok(self.scrub_due(&|| terms).await?.0)
    }

    /// The same for the logs that are due, from where an earlier run has stopped. Also returns the wall clock at which the next one is due.
    pub async fn scrub_due(&self, terms: &dyn Fn() -> ScrubTerms) -> StorageResult<(ScrubReport, i64)> {
        self.0.cleaner.scrub(terms).await
    }

    /// Brings [`CleanedStats::scrub_pass_seconds`] up to date.
    pub async fn measure_scrub(&self, terms: ScrubTerms) {
        self.0.cleaner.measure_scrub(terms).await;
    }

    /// The background work whose last attempt has failed.
    pub fn setbacks(&self) -> Vec<Setback> {
        self.0.cleaner.setbacks()
    }

    /// Makes compaction, the scrubber and moves from this disk take their bytes from a budget, within their own limits.
    pub fn pace_with(&self, pacer: Rc<dyn Pacer>) {
        self.0.cleaner.pace_with(pacer);
    }

    /// Stops compaction and the scrubber at their next step, permanently: the shard is shutting down.
    pub fn stop_cleaning(&self) {
        self.0.cleaner.stop();
    }

    /// Takes no more appends, flushes everything, writes the last checkpoint; `run_journal` and `run_flusher` end. `run_journal` must be
    /// running.
    pub async fn shutdown(&self) -> StorageResult<()> {
        let logs = &self.0.logs;
        logs.close();
        let result = cycle::final_checkpoint(&self.0.checkpoints).await;
        logs.journal.close();
        let ended = cycle::unless_full(logs, logs.journal.wait_ended()).await;
        let result = result.and(ended);
        logs.open.files().clear();
        logs.acks.clear();
        result
    }

    /// True if reads from files are copied to memory, because the disk has no `sendfile`.
    pub fn copies_reads(&self) -> bool {
        !self.0.logs.open.send_supported.get()
    }

    /// The logs in which a reader or the scrubber has met damage. A log stays among them until it is deleted or renewed.
    pub fn damaged_logs(&self) -> BTreeSet<TopicPartition> {
        self.0.logs.damage.logs()
    }

    /// True if half of the journal or of the memory waits for the flusher, so that appends may soon have to wait.
    pub fn is_pressed(&self) -> bool {
        let (logs, journal) = (&self.0.logs, self.0.logs.journal.usage());
        journal.bytes_used >= journal.bytes_limit / 2 || logs.memory.unflushed() >= logs.config.tail_budget_bytes as u64 / 2
    }

    /// Counters and gauges.
    pub fn stats(&self) -> StoreStats {
        let logs = &self.0.logs;
        let amplification = logs.volume.bandwidth().amplification();
        StoreStats {
            amplification,
            saturated: logs.volume.saturation().time,
            logs: logs.count(),
            dirty_logs: logs.dirty_count(),
            tail_bytes: logs.memory.pool().used_bytes() + logs.memory.pool().spare_bytes(),
            tail_bytes_max: logs.memory.pool().budget_bytes(),
            unflushed_bytes: logs.memory.unflushed(),
            journal: logs.journal.usage(),
            journal_stats: logs.journal.stats(),
            journal_costs: logs.journal.costs(),
            checkpoints: self.0.checkpoints.written.get(),
            segment_bytes_written: logs.segment_bytes_written.get(),
            placed_bytes: logs.bulk.placed_bytes.get(),
            behind_bytes: logs.bulk.behind_bytes.get(),
            journaled_bytes: logs.bulk.journaled_bytes.get(),
            open_files: logs.open.files().len(),
            backpressure: logs.refused_appends.get(),
            free_bytes: logs.space.free_bytes(),
            space_low: logs.space.is_low(),
            damaged_blocks: logs.damage.blocks.get(),
            checked_bytes: logs.damage.checked_bytes.get(),
            sidecars_rebuilt: logs.damage.sidecars_rebuilt.get(),
            cleaned: self.0.cleaner.stats(),
        }
    }

    /// For tests: decides about short runs in place of the disk's bandwidth, from now on.
    #[cfg(any(feature = "planted-bugs", debug_assertions))]
    pub fn impose(&self, short_runs: crate::space::bandwidth::ShortRuns) {
        self.0.logs.bulk.meter.is_overruled.set(true);
        meter::adopt(&self.0.logs, short_runs);
    }

    pub(crate) fn cleaner(&self) -> &Cleaner<D> {
        &self.0.cleaner
    }

    pub(crate) fn logs(&self) -> &Rc<ShardLogs<D>> {
        &self.0.logs
    }

    pub(crate) fn checkpoints(&self) -> &Checkpoints<D> {
        &self.0.checkpoints
    }

    /// Calls `hook` after each group commit with what it cost.
    pub fn set_on_frame(&self, hook: impl FnMut(FrameCost) + 'static) {
        self.0.logs.journal.set_on_frame(hook);
    }
}
