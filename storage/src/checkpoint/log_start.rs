//! Log start offsets: moves them for retention and DeleteRecords, durably before the answer, and removes the segments below.
//!
//! Callers: `Store::delete_records`, the sweep of `cleaner/retention/`, and each checkpoint cycle for what a crash or a recovery point has
//! left.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

use coreline_wire::ids::{Offset, TopicPartition};

use super::Checkpoints;
use super::cycle::{unless_full, write_table};
use super::table::{CheckpointEntry, RecoveryPoint};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::cut::Cuts;
use crate::log::shard_logs::ShardLogs;
use crate::log::{LogInner, ReadError};
use crate::segment::name;

/// Moves the starts of many logs with one table write, each as far as it may be; answers, in order, when that is durable.
pub(crate) async fn delete_before<D: Disk>(
    checkpoints: &Checkpoints<D>,
    moves: &[(Rc<LogInner<D>>, Offset)],
) -> StorageResult<Vec<Result<Offset, ReadError>>> {
    let store = &checkpoints.logs;
    let cuts: Vec<Cuts> = moves.iter().map(|(log, _)| log.state.borrow().cuts).collect();
    // Readable in a class below durable: a log must not start after what a crash leaves of it.
    let unflushed = moves.iter().filter_map(|(log, before)| {
        let state = log.state.borrow();
        (*before > state.durable_end && *before <= state.ack_progress.ack_end()).then_some(state.last_ticket)
    });
    if let Some(newest) = unflushed.max() {
        unless_full(store, store.wait_durable(newest)).await??;
    }
    let mut file = checkpoints.lock().await;
    store.poison.check()?;
    let mut entries: BTreeMap<TopicPartition, CheckpointEntry> = BTreeMap::new();
    let mut answers = Vec::with_capacity(moves.len());
    for (index, (log, before)) in moves.iter().enumerate() {
        store.give_way(index).await;
        let (state, before) = (log.state.borrow(), *before);
        // After a cut, other records may have these offsets, and may not be committed.
        let is_overtaken = !state.cuts.none_since(cuts[index]) && before > state.high_watermark;
        answers.push(if is_overtaken || before > state.durable_end || before < Offset::ZERO {
            Err(ReadError::OffsetOutOfRange { offset: before, log_start: state.log_start, log_end: state.durable_end })
        } else if before > state.log_start && state.closed {
            Err(StorageError::Closed.into())
        } else {
            // A log that is named twice goes as far as it was asked to.
            if before > state.log_start && entries.get(&log.tp).is_none_or(|entry| entry.log_start < before) {
                entries.insert(log.tp, CheckpointEntry { log_start: before, ..state.saved.clone() });
            }
            Ok(before)
        });
    }
    if !entries.is_empty() && !planted!(LogStartNotPersisted) {
        write_table(checkpoints, &mut file, &entries).await?;
    }
    for (index, ((log, _), answer)) in moves.iter().zip(&mut answers).enumerate() {
        store.give_way(index).await;
        if let Ok(start) = answer {
            if *start > log.state.borrow().log_start {
                log_start_moved(store, log, *start);
            }
            *start = log.state.borrow().log_start;
        }
    }
    let gone = take_segments_below_start(checkpoints, moves.iter().map(|(log, _)| log).filter(|log| entries.contains_key(&log.tp))).await;
    drop(file);
    gone.remove().await?;
    Ok(answers)
}

/// Moves the starts of many logs with one table write. Each comes with its cuts at the time of the decision; one that was cut since, is
/// deleted or is further already is passed over. Returns the offsets that each has lost.
pub(crate) async fn move_log_starts<D: Disk>(
    checkpoints: &Checkpoints<D>,
    moves: &[(Rc<LogInner<D>>, Offset, Cuts)],
) -> StorageResult<Vec<(TopicPartition, Range<Offset>)>> {
    let store = &checkpoints.logs;
    let mut file = checkpoints.lock().await;
    store.poison.check()?;
    let mut entries = BTreeMap::new();
    for (log, to, cuts) in moves {
        let state = log.state.borrow();
        if !state.closed && state.cuts.none_since(*cuts) && *to > state.log_start && *to <= state.durable_end {
            entries.insert(log.tp, CheckpointEntry { log_start: *to, ..state.saved.clone() });
        }
    }
    if !planted!(RetentionNotPersisted) {
        write_table(checkpoints, &mut file, &entries).await?;
    }
    let moved = || moves.iter().filter(|(log, ..)| entries.contains_key(&log.tp));
    let lost = moved().map(|(log, to, _)| (log.tp, log.state.borrow().log_start..*to)).collect();
    moved().for_each(|(log, to, _)| log_start_moved(store, log, *to));
    // At once: on a full disk no checkpoint may succeed before there is room again.
    let gone = take_segments_below_start(checkpoints, moved().map(|(log, ..)| log)).await;
    drop(file);
    gone.remove().await?;
    Ok(lost)
}

/// The table that says so is durable.
fn log_start_moved<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, to: Offset) {
    let mut state = log.state.borrow_mut();
    state.log_start = state.log_start.max(to);
    state.saved.log_start = state.log_start;
    state.epochs.truncate_front(to);
    state.high_watermark = state.high_watermark.max(to);
    state.check();
    drop(state);
    log.on_log_start.borrow().iter().for_each(|moved| moved());
    // The flusher removes what lies below.
    store.mark_dirty(log.tp);
}

/// Takes out sealed segments that lie wholly below the log start; the table that says so is durable, and the caller holds its lock. Returns
/// their files: they are removed without the lock, since they may be thousands.
pub(crate) async fn take_segments_below_start<'a, 'c, D: Disk>(
    checkpoints: &'c Checkpoints<D>,
    logs: impl Iterator<Item = &'a Rc<LogInner<D>>>,
) -> Removal<'c, D> {
    let store = &checkpoints.logs;
    let mut gone = Vec::new();
    for (index, log) in logs.enumerate() {
        store.give_way(index).await;
        loop {
            let taken = {
                let mut state = log.state.borrow_mut();
                let start = state.saved.log_start;
                let point: RecoveryPoint = state.saved.point;
                // The recovery point's segment must stay: recovery begins there.
                let droppable = state.segments.iter().next().is_some_and(|s| s.base_offset < point.segment_base);
                if droppable { state.segments.take_below(start) } else { None }
            };
            let Some(segment) = taken else { break };
            let base = segment.base_offset;
            // Readers hold their own descriptors: the bytes stay until they are done.
            store.open.forget_segment((log.tp, base));
            let (segments, bytes) = checkpoints.removed.get();
            checkpoints.removed.set((segments + 1, bytes + u64::from(segment.size)));
            let files = [name::offset_index_file(base), name::time_index_file(base), name::sums_file(base), name::log_file(base)];
            gone.extend(files.iter().map(|file| log.path(file)));
        }
    }
    checkpoints.removing.set(checkpoints.removing.get() + 1);
    Removal { checkpoints, files: gone }
}

/// Files that nothing refers to any more. No log start moves back while it exists, so their names are not used again meanwhile.
#[must_use]
pub(crate) struct Removal<'a, D: Disk> {
    checkpoints: &'a Checkpoints<D>,
    files: Vec<PathBuf>,
}

impl<D: Disk> Removal<'_, D> {
    /// Removes them.
    pub(crate) async fn remove(self) -> StorageResult<()> {
        let store = &self.checkpoints.logs;
        for file in &self.files {
            store.poison.guard(store.disk.remove_file(file).await)?;
        }
        Ok(())
    }
}

impl<D: Disk> Drop for Removal<'_, D> {
    fn drop(&mut self) {
        self.checkpoints.removing.set(self.checkpoints.removing.get() - 1);
        self.checkpoints.removal_ended.notify();
    }
}
