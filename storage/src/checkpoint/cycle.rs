//! One checkpoint of a store.
//!
//! A cycle writes the batches whose journal files are to be released, cuts sealed segments to size, saves indexes and producers, syncs the
//! file system ONCE, writes the checkpoint table, releases the journal and evicts flushed memory. Nothing here runs on the append path.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::rc::Rc;

use coreline_wire::ids::{Offset, TopicPartition};
use futures_util::lock::MutexGuard;
use futures_util::stream::{self, StreamExt};

use super::Checkpoints;
use super::log_start::take_segments_below_start;
use super::table::{CheckpointEntry, CheckpointFile, Covered, RecoveryPoint, SavedCut, SavedProducers};
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, IoOp};
use crate::journal::Ticket;
use crate::log::aborted::AbortedFile;
use crate::log::producers_file::{PRODUCERS_INLINE_BYTES_MAX, amendment, file_content, fold};
use crate::log::shard_logs::ShardLogs;
use crate::log::state::BlockHead;
use crate::log::write::flusher::{FlushMode, flush_all};
use crate::log::write::segment_writer::{give_back, segment_file};
use crate::log::write::write_size::WriteSize;
use crate::log::{Log, LogInner, aborted_file, index_loader};
use crate::segment::sums::{SavedSums, SumMarks};
use crate::segment::{Segment, name};

/// Flushes everything and writes the last checkpoint. Appends have stopped.
pub(crate) async fn final_checkpoint<D: Disk>(checkpoints: &Checkpoints<D>) -> StorageResult<()> {
    let store = &checkpoints.logs;
    let file = checkpoints.lock().await;
    let newest = unless_full(store, store.wait_bound()).await??;
    unless_full(store, store.wait_durable(newest)).await??;
    cycle(checkpoints, file, newest, WriteSize::urgent(&store.config), true).await
}

/// One checkpoint. Partly filled blocks are written where they hold bytes of frames up to `horizon`.
pub(super) async fn cycle<D: Disk>(
    checkpoints: &Checkpoints<D>,
    mut file: MutexGuard<'_, CheckpointFile>,
    horizon: Ticket,
    size: WriteSize,
    last: bool,
) -> StorageResult<()> {
    let store = &checkpoints.logs;
    let logs = store.dirty_logs();
    flush_all(store, &logs, FlushMode::Checkpoint(horizon), size).await?;
    if last {
        end_files(store).await?;
    }
    let mut flushed: Vec<Flushed<D>> = Vec::with_capacity(logs.len());
    // When the disk is full nothing of it comes into a table.
    gather(checkpoints, &logs, last, &mut flushed).await?;
    if !planted!(CheckpointBeforeFlush) {
        super::sync::sync_all(checkpoints).await?;
    }
    let (mut stale_snapshots, mut swept) = (Vec::new(), Vec::new());
    checkpoints.table_behind.set(true);
    for (index, mut done) in flushed.into_iter().enumerate() {
        store.give_way(index).await;
        swept.extend(done.aborted_files.take().map(|named| (done.log.dir.clone(), named)));
        stale_snapshots.extend(done.apply(store));
    }
    if last {
        for log in store.open_logs() {
            let mut state = log.inner().state.borrow_mut();
            (state.saved.high_watermark, state.saved.lone_end) = (state.high_watermark, state.lone_end);
        }
        stale_snapshots.extend(leave_no_changes(checkpoints, &mut file).await?);
    }
    for _ in 0..TABLES_PER_CYCLE {
        let before = checkpoints.covered.replace(needless(store));
        store.bulk.covered.set(store.bulk.covered.get().max(checkpoints.covered.get()));
        if let Err(error) = write_table(checkpoints, &mut file, &BTreeMap::new()).await {
            // No table says so: there is still something to do.
            checkpoints.covered.set(before);
            return Err(error);
        }
        store.forget_clean();
        // Only what the table says is durable: a start compares the two.
        store.journal.release(checkpoints.covered.get());
        // What a log held that was deleted meanwhile must not wait for the next append: there may be no room for it.
        if store.dirty_count() > 0 || needless(store) == checkpoints.covered.get() {
            break;
        }
    }
    for (index, log) in logs.iter().enumerate() {
        store.give_way(index).await;
        log.inner().state.borrow_mut().loose.is_barred = false;
        bound_idle_index(store, log.inner());
    }
    let wanted_free = store.memory.room_after_checkpoint();
    while !store.memory.evict(wanted_free, EVICTED_PER_TURN) {
        let before = store.memory.pool().used_bytes();
        store.disk.sleep(std::time::Duration::ZERO).await;
        store.memory.evict(wanted_free, EVICTED_PER_TURN);
        if store.memory.pool().used_bytes() >= before {
            break;
        }
    }
    checkpoints.written.set(checkpoints.written.get() + 1);
    for path in stale_snapshots {
        store.poison.guard(store.disk.remove_file(&path).await)?;
    }
    for (dir, named) in swept {
        aborted_file::remove_others(store, &dir, &named).await?;
    }
    let gone = take_segments_below_start(checkpoints, logs.iter().map(Log::inner)).await;
    drop(file);
    gone.remove().await
}

/// Cuts back the active segments whose size was set ahead, so that a stopped broker's files end with their records.
async fn end_files<D: Disk>(store: &ShardLogs<D>) -> StorageResult<()> {
    let is_longer = |log: &Log<D>| {
        let state = log.inner().state.borrow();
        let active = state.segments.active();
        active.extended > u64::from(active.size).next_multiple_of(store.disk.alignment() as u64)
    };
    let end = async |log: Log<D>| {
        let log = log.inner();
        let base = log.state.borrow().segments.active().base_offset;
        let ended = async { give_back(store, log, &segment_file(store, log, base).await?, base).await };
        if let Err(error) = ended.await {
            tracing::warn!(%error, "cannot cut the segment back to its records");
        }
    };
    stream::iter(store.open_logs().into_iter().filter(is_longer)).for_each_concurrent(store.config.flush_concurrency, end).await;
    store.poison.check()
}

/// Before the last table of a run: makes it and its older copy stand alone, as earlier releases need. Returns the producer snapshots that
/// it will not name.
async fn leave_no_changes<D: Disk>(checkpoints: &Checkpoints<D>, file: &mut CheckpointFile) -> StorageResult<Vec<PathBuf>> {
    let (store, mut folded, mut stale) = (&checkpoints.logs, Vec::new(), Vec::new());
    for log in store.open_logs() {
        let saved = log.inner().state.borrow().saved.producers.clone();
        if let Some(producers) = fold(&store.disk, &log.inner().dir, &saved).await {
            stale.extend(saved.file().map(|offset| log.inner().path(&name::producer_snapshot_file(offset))));
            folded.push((log, producers));
        }
    }
    if !folded.is_empty() {
        store.poison.guard(store.disk.sync_all().await)?;
    }
    for (log, producers) in folded {
        log.inner().state.borrow_mut().saved.producers = producers;
    }
    file.basis.retire();
    if file.has_changes() {
        write_table(checkpoints, file, &BTreeMap::new()).await?;
    }
    Ok(stale)
}

/// Finishes sealed segments, saves indexes, checksums and producers, and notes what the sync that follows makes durable.
async fn gather<D: Disk>(checkpoints: &Checkpoints<D>, logs: &[Log<D>], last: bool, flushed: &mut Vec<Flushed<D>>) -> StorageResult<()> {
    // At the end also of logs that have come to rest, or their first readers would have to build them from the records.
    let all = last.then(|| checkpoints.logs.open_logs());
    save_indexes(checkpoints, all.as_deref().unwrap_or(logs), last).await?;
    let mut places = Vec::new();
    let gathered = gather_logs(&checkpoints.logs, logs, flushed, &mut places).await;
    if gathered.is_err() {
        // Producers that were taken once have to be taken again.
        for place in places {
            let state = &mut *flushed[place].log.state.borrow_mut();
            (state.producers_changed, state.producers_amended) = (true, None);
        }
    }
    gathered
}

/// All but the indexes; `places` are those in `flushed` whose producers were taken.
async fn gather_logs<D: Disk>(
    store: &Rc<ShardLogs<D>>,
    logs: &[Log<D>],
    flushed: &mut Vec<Flushed<D>>,
    places: &mut Vec<usize>,
) -> StorageResult<()> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    for (index, log) in logs.iter().enumerate() {
        store.give_way(index).await;
        let log = log.inner();
        let trimmed = trim_sealed(store, log).await?;
        save_active_sums(store, log).await?;
        aborted_file::write_due(store, log).await?;
        let mut done = Flushed::capture(log, trimmed);
        if let Some(producers) = take_producers(&mut done) {
            bytes += producers.0.len();
            places.push(flushed.len());
            taken.push((flushed.len(), producers));
        }
        flushed.push(done);
        if bytes > PRODUCERS_BYTES_AT_ONCE {
            save_producers(store, &std::mem::take(&mut taken), flushed).await?;
            bytes = 0;
        }
    }
    save_producers(store, &taken, flushed).await
}

/// Saves the indexes of active segments that have grown a lot: of a few in each cycle, in turn, since after a start all of them are due.
async fn save_indexes<D: Disk>(checkpoints: &Checkpoints<D>, logs: &[Log<D>], last: bool) -> StorageResult<()> {
    let store = &checkpoints.logs;
    let from = logs.partition_point(|log| log.inner().tp < checkpoints.index_turn.get());
    let mut left = if last { usize::MAX } else { INDEXES_PER_CYCLE };
    for (index, log) in logs[from..].iter().chain(&logs[..from]).enumerate() {
        store.give_way(index).await;
        if left == 0 {
            checkpoints.index_turn.set(log.inner().tp);
            break;
        }
        left -= usize::from(save_active_index(store, log.inner(), last).await?);
    }
    Ok(())
}

/// A log that has come to rest counts with its active segment's index among those that may be unloaded.
fn bound_idle_index<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>) {
    let (base, bytes) = {
        let state = log.state.borrow();
        if state.is_dirty() {
            return;
        }
        (state.segments.active().base_offset, state.segments.active().index.memory_bytes())
    };
    if bytes > IDLE_INDEX_BYTES {
        index_loader::keep_within_bound(store, log, base, bytes);
    }
}

/// What of one log will be durable after the sync.
struct Flushed<D: Disk> {
    log: Rc<LogInner<D>>,
    written: Vec<(Offset, u32, SumMarks)>,
    /// `None` for a log whose end was not read: then it did not change either.
    head: Option<Option<BlockHead>>,
    trimmed: Vec<Offset>,
    /// Taken in the same moment as the producers. Placed blocks settle during the sync too, and the producers would not know their batches.
    point: RecoveryPoint,
    sums: SavedSums,
    producers: Option<SavedProducers>,
    /// With `producers`: they list no aborted transaction below this offset.
    void_below: Option<Offset>,
    /// With `producers`, if other files of aborted transactions are to be removed: those that they name.
    aborted_files: Option<Vec<AbortedFile>>,
}

impl<D: Disk> Flushed<D> {
    fn capture(log: &Rc<LogInner<D>>, trimmed: Vec<Offset>) -> Flushed<D> {
        let state = log.state.borrow();
        let written = state.segments.iter().filter(|s| s.flushed < s.written).map(|s| (s.base_offset, s.written, s.sums.marks())).collect();
        let head = (!state.head_missing).then(|| state.written_head.clone());
        let (point, sums) = state.point_after_sync(&trimmed);
        Flushed { log: log.clone(), written, head, trimmed, point, sums, producers: None, void_below: None, aborted_files: None }
    }

    /// After the sync: moves the flushed marks and what the next table says. Returns producer snapshots that no table will name any more.
    fn apply(self, store: &ShardLogs<D>) -> Option<PathBuf> {
        let mut state = self.log.state.borrow_mut();
        let state = &mut *state;
        let mut newly = 0u64;
        for (base, written, marks) in self.written {
            if let Some(segment) = state.segments.get_mut(base).filter(|segment| segment.flushed < written) {
                newly += u64::from(written - segment.flushed);
                segment.flushed = written;
                segment.sum_marks = marks;
            }
        }
        if !state.deleted {
            store.memory.flushed(newly);
        }
        for base in self.trimmed {
            if let Some(segment) = state.segments.get_mut(base) {
                segment.trimmed = true;
                segment.allocated = u64::from(segment.size);
            }
        }
        if let Some(head) = self.head {
            let is_replaced = |head: &BlockHead| state.segments.get(head.segment_base).is_some_and(|segment| segment.flushed > head.end());
            state.flushed_head = head.filter(|head| !is_replaced(head));
        }
        state.saved_void_below = self.void_below.unwrap_or(state.saved_void_below);
        let (point, sums) = if planted!(PointAfterProducers) {
            (state.flushed_point(), state.saved_sums(&state.flushed_point()))
        } else {
            (self.point, self.sums)
        };
        state.loose.settling.covered(&point);
        let mut epochs = state.epochs.clone();
        epochs.truncate_back(point.offset);
        let stale = match (&self.producers, state.saved.producers.file()) {
            (Some(new), Some(old)) if new.file() != Some(old) => Some(self.log.path(&name::producer_snapshot_file(old))),
            _ => None,
        };
        state.saved = CheckpointEntry {
            log_start: state.log_start,
            high_watermark: state.high_watermark,
            lone_end: state.lone_end,
            sums,
            point,
            epochs,
            producers: self.producers.unwrap_or_else(|| std::mem::take(&mut state.saved.producers)),
            // The sync has made durable what a cut did to the files.
            cut: state.saved.cut.map(|cut| SavedCut { unfinished: false, ..cut }),
        };
        state.check();
        stale
    }
}

/// Cuts completely written sealed segments to their exact size and saves their indexes. Returns those that will be finished by the sync.
pub(crate) async fn trim_sealed<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>) -> StorageResult<Vec<Offset>> {
    let is_ready = |s: &&Segment| s.sealed && !s.trimmed && s.written == s.size;
    let ready: Vec<_> = log.state.borrow().segments.iter().filter(is_ready).map(|s| (s.base_offset, s.size, s.allocated)).collect();
    for &(base, size, allocated) in &ready {
        if !size.is_multiple_of(store.disk.alignment() as u32) || allocated > u64::from(size) {
            let file = segment_file(store, log, base).await?;
            store.poison.guard(file.truncate(u64::from(size)).await)?;
        }
        if !indexed(store, log, base).await? {
            continue;
        }
        // Sealed and written means that all of it is durable in the journal: the index may be saved.
        if let Some(index) = index_loader::capture(log, base) {
            index_loader::save(store, log, base, index).await?;
        }
        store.segment(log, base).save_sums().await?;
        let bytes = log.state.borrow_mut().segments.get_mut(base).map(|segment| {
            // It may have been unloaded meanwhile.
            if segment.index_from == 0 {
                segment.max_timestamp_ms = Some(segment.index.newest_ms());
            }
            segment.index.memory_bytes()
        });
        if let Some(bytes) = bytes {
            index_loader::keep_within_bound(store, log, base, bytes);
        }
    }
    Ok(ready.into_iter().map(|(base, _, _)| base).collect())
}

/// Makes sure that a segment's index is loaded. False when what it is made from cannot be read: that is a matter of this log alone, and of
/// its readers.
async fn indexed<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, base: Offset) -> StorageResult<bool> {
    match index_loader::ensure(store, log, base).await {
        Ok(()) => Ok(true),
        Err(error) if error.is_of_one_log() => {
            tracing::error!(partition = %log.tp, segment = base.get(), %error, "cannot build the index of the segment");
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// Saves the active segment's index when it has grown a lot, and at shutdown when it is loaded. True when that took a while.
async fn save_active_index<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, last: bool) -> StorageResult<bool> {
    let (base, grown, loaded) = {
        let state = log.state.borrow();
        let active = state.segments.active();
        (active.base_offset, active.size - active.index_saved.min(active.size), active.index_from == 0)
    };
    if grown < if last { INDEX_SAVE_BYTES_LAST } else { INDEX_SAVE_BYTES } || (last && !loaded) {
        return Ok(false);
    }
    if !indexed(store, log, base).await? {
        return Ok(true);
    }
    let index = index_loader::capture(log, base);
    let ticket = log.state.borrow().last_ticket;
    unless_full(store, store.wait_durable(ticket)).await??;
    if let Some(index) = index {
        index_loader::save(store, log, base, index).await?;
        index_loader::keep_active(store, log, base);
    }
    Ok(true)
}

/// Saves the active segment's sidecar when much is in memory (and in the checkpoint) that it does not have.
async fn save_active_sums<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>) -> StorageResult<()> {
    let (base, grown) = {
        let state = log.state.borrow();
        let active = state.segments.active();
        (active.base_offset, active.sums.memory_bytes())
    };
    let share = store.config.tail_budget_bytes / SUMS_PART / store.count().max(1);
    if grown < share.clamp(SUMS_SAVE_BYTES, 8 * SUMS_SAVE_BYTES) { Ok(()) } else { store.segment(log, base).save_sums().await }
}

/// Waits for what the journal does; an error of a full disk when it waits itself, for a file for which there is no room. With the
/// checkpoint lock nobody may wait for that, since deletions, which make room, need it, nor at the end.
pub(crate) async fn unless_full<D: Disk, T>(store: &ShardLogs<D>, wait: impl Future<Output = T>) -> StorageResult<T> {
    let no_room = async {
        loop {
            store.disk.sleep(FULL_RETRY).await;
            if let Some(error) = store.journal.no_room() {
                return Err(error);
            }
        }
    };
    futures_lite::future::or(async { Ok(wait.await) }, no_room).await
}

/// A snapshot of a log's producers: its bytes, the offset up to which it knows them, and the frame of the newest batch in it.
type TakenProducers = (Vec<u8>, Offset, Ticket);

/// Takes a snapshot of the producers when they have changed; of none it is empty.
fn take_producers<D: Disk>(done: &mut Flushed<D>) -> Option<TakenProducers> {
    let state = &mut *done.log.state.borrow_mut();
    if !std::mem::take(&mut state.producers_changed) {
        return None;
    }
    let index = state.producers.transactions().map(|all| &all.aborted);
    done.void_below = index.map(|index| index.void_below());
    done.aborted_files = index.filter(|_| std::mem::take(&mut state.has_stale_aborted)).map(|index| index.files().to_vec());
    let end = state.log_end();
    if let Some((since, spent)) = state.saved.producers.file().zip(state.producers_amended)
        && let Some(bytes) = amendment(&state.producers, since, end, spent)
    {
        state.producers_amended = Some(spent + bytes.len());
        done.producers = Some(SavedProducers::Amended(since, bytes.clone()));
        return Some((bytes, end, state.last_ticket));
    }
    state.producers_amended = Some(0);
    let bytes = if state.producers.is_empty() { Vec::new() } else { state.producers.encode(end) };
    Some((bytes, end, state.last_ticket))
}

/// Waits until every batch in the snapshots is durable, and writes the large ones.
async fn save_producers<D: Disk>(store: &ShardLogs<D>, taken: &[(usize, TakenProducers)], flushed: &mut [Flushed<D>]) -> StorageResult<()> {
    // A batch in a snapshot that a crash takes back would make its retry look like a duplicate.
    if let Some(newest) = taken.iter().filter(|(_, (bytes, ..))| !bytes.is_empty()).map(|(_, (.., ticket))| *ticket).max()
        && !planted!(ProducersBeforeDurable)
    {
        unless_full(store, store.wait_durable(newest)).await??;
    }
    for (index, (place, (bytes, offset, _))) in taken.iter().enumerate() {
        store.give_way(index).await;
        let log = flushed[*place].log.clone();
        flushed[*place].producers = Some(match bytes.len() {
            _ if flushed[*place].producers.is_some() => continue,
            0 => SavedProducers::None,
            len if len <= PRODUCERS_INLINE_BYTES_MAX => SavedProducers::Inline(bytes.clone()),
            _ => {
                // The one before lacks what a recovery point that moves on would leave behind: no checkpoint before there is room.
                store.write_whole_file(&log.path(&name::producer_snapshot_file(*offset)), &file_content(bytes, *offset)).await?;
                SavedProducers::File(*offset)
            }
        });
    }
    Ok(())
}

/// Writes the table of all open logs, with entries replaced by `instead`.
pub(crate) async fn write_table<D: Disk>(
    checkpoints: &Checkpoints<D>,
    file: &mut CheckpointFile,
    instead: &BTreeMap<TopicPartition, CheckpointEntry>,
) -> StorageResult<()> {
    let store = &checkpoints.logs;
    let sequence = file.sequence() + 1;
    let generation = store.journal.generation();
    let head = file.head(sequence, vec![Covered { journal: checkpoints.journal_id.0, generation, up_to: checkpoints.covered.get().0 }]);
    // What is saved of a log changes only under the checkpoint lock, which the caller holds, so the entries fit together although others
    // run in between. A log that comes meanwhile has all it has in the journal; one that goes leaves an entry that nobody asks for.
    let departed =
        |(tp, cut): (&TopicPartition, &SavedCut)| (*tp, CheckpointEntry { cut: Some(*cut), ..CheckpointEntry::empty(Offset::ZERO) });
    let mut draft = file.basis.draft();
    checkpoints.departed.borrow().iter().map(departed).for_each(|(tp, entry)| draft.add(tp, &entry));
    checkpoints.has_departure.set(false);
    checkpoints.expected.borrow().iter().for_each(|(tp, entry)| draft.add(*tp, entry));
    // Both at once, or a log that is opened meanwhile could be in neither.
    let (resting, open) = (Rc::clone(&checkpoints.resting.borrow()), store.snapshot());
    for (index, (tp, resting)) in resting.iter().filter(|(_, resting)| !resting.is_in_base).enumerate() {
        store.give_way(index).await;
        draft.add(*tp, &resting.entry);
    }
    drop(resting);
    for (index, log) in open.values().enumerate() {
        store.give_way(index).await;
        let tp = log.inner().tp;
        draft.add(tp, instead.get(&tp).unwrap_or(&log.inner().state.borrow().saved));
    }
    drop(open);
    let written = draft.write(&store.disk, file, head).await;
    if written.is_ok() {
        checkpoints.table_behind.set(false);
        store.journal.note_table(sequence);
    }
    if let Err(error) = &written
        && !is_full_before_rename(error)
    {
        // After any failure it is unknown which table a restart finds.
        store.poison.set(error);
    }
    written
}

/// No space for the new generation of a table: the one before is untouched, and the write can be repeated.
fn is_full_before_rename(error: &StorageError) -> bool {
    matches!(error, StorageError::Io(e) if e.is_disk_full() && e.op != IoOp::Rename && e.path.extension().is_some_and(|end| end == "new"))
}

/// Up to where no log needs the journal any more for its recovery, when the table says what is saved of each.
pub(super) fn needless<D: Disk>(store: &ShardLogs<D>) -> Ticket {
    let logs = store.dirty_logs();
    let first_live = logs.iter().filter_map(|log| log.inner().state.borrow().first_live_frame()).min();
    let completed = store.journal.completed();
    let first_live = if planted!(JournalReleasedTooEarly) { None } else { first_live };
    first_live.map_or(completed, |ticket| Ticket(ticket.0.saturating_sub(1)).min(completed))
}

/// Tables that one cycle may write.
const TABLES_PER_CYCLE: usize = 2;
/// Indexes of active segments saved by one cycle.
const INDEXES_PER_CYCLE: usize = 8;
/// Bytes of producer snapshots that are in memory together.
const PRODUCERS_BYTES_AT_ONCE: usize = 16 << 20;
/// Chunks of memory looked at in one iteration of the event loop when memory is given back.
const EVICTED_PER_TURN: usize = 4096;
/// An index up to this size stays loaded even when its log is idle.
const IDLE_INDEX_BYTES: usize = 2048;
/// Memory of an active segment's checksums from which on they are saved: those of 2 MiB of batches.
const SUMS_SAVE_BYTES: usize = 128;
/// Few logs wait up to eight times as long: all together may keep this part of the tail's budget, which each table repeats.
const SUMS_PART: usize = 4096;
/// Growth of the active segment after which its index is saved again.
const INDEX_SAVE_BYTES: u32 = 16 << 20;
/// The same at shutdown.
const INDEX_SAVE_BYTES_LAST: u32 = 64 << 10;
/// Between two attempts on a full device.
pub(super) const FULL_RETRY: std::time::Duration = std::time::Duration::from_millis(250);
