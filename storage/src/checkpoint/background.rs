//! The background task of a store: when segments are written ahead of a checkpoint, and when one begins.
//!
//! Checkpoints begin under journal or memory pressure, and after 32 MiB of journal, 256 MiB of placed runs or `flush_interval` if a log has
//! unsaved changes. `trickle.rs` stretches that interval.

use futures_util::future::select;
use std::pin::pin;

use super::Checkpoints;
use super::cycle::{FULL_RETRY, cycle, needless};
use super::trickle::Unsaved;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::io::shortage::IdleFiles;
use crate::journal::{JournalStats, Ticket};
use crate::limits::RESTART_BYTES;
use crate::log::Log;
use crate::log::shard_logs::ShardLogs;
use crate::log::write::flusher::{FlushMode, flush_all, has_large_write};
use crate::log::write::write_size::{WriteSize, write_bytes_for};

/// Ends when the store closes, or with the device's error.
pub(crate) async fn run<D: Disk>(checkpoints: &Checkpoints<D>) -> StorageResult<()> {
    let store = &checkpoints.logs;
    let mut last_cycle = store.disk.now();
    let mut last_bytes = 0;
    let mut last_placed = 0;
    let mut last_journaled = 0;
    let mut last_flusher_bytes = 0;
    // At the last cycle, and at the one before.
    let mut last_awaited = [0; 2];
    let mut last_completed = Ticket(0);
    let mut last_released = None;
    let mut last_flush = last_cycle;
    // The journal's newest frame, and when it was first seen.
    let mut last_append = (Ticket(0), last_cycle);
    // The unflushed bytes when the logs were last searched in vain for a large write.
    let mut searched_at = 0;
    let mut last_freeing = last_cycle;
    loop {
        let since = store.work.generation();
        if store.is_closing() {
            return Ok(());
        }
        store.poison.check()?;
        let now = store.disk.now();
        store.pieces.expire(now);
        if now >= last_freeing + BLOCKS_KEPT && store.memory.pool().free_unused() {
            last_freeing = now;
        }
        if store.disk.is_short() {
            // Another shard may wait for what this one keeps open.
            store.close_some();
        }
        store.refresh_space().await;
        let usage = store.journal.usage();
        let journal_pressed = usage.bytes_used.saturating_mul(2) >= usage.bytes_limit;
        let memory_pressed = store.memory.unflushed().saturating_mul(2) >= store.config.tail_budget_bytes as u64;
        let since_last = store.disk.now().saturating_sub(last_cycle);
        // What a start has to read is bounded by bytes too: where much is written, cycles come sooner.
        let JournalStats { bytes, frames_awaited, .. } = store.journal.stats();
        let written = bytes - last_bytes;
        let (placed, journaled) = (store.bulk.placed_bytes.get(), store.bulk.journaled_bytes.get());
        let much = written >= RESTART_BYTES || placed - last_placed >= PLACED_BYTES;
        let is_soon = since_last < store.config.flush_interval / 8 && store.memory.held_back().is_none();
        if usage.newest != last_append.0 {
            last_append = (usage.newest, store.disk.now());
        }
        let unsaved = Unsaved {
            logs: store.dirty_count(),
            bytes: store.memory.unflushed(),
            mostly_placed: Some(placed - last_placed).filter(|placed| *placed > journaled - last_journaled),
            is_only_appends: !store.has_other_changes.get() && !checkpoints.has_departure.get(),
            is_short_of_memory: store.memory.pool().used_bytes() >= store.config.tail_budget_bytes / 2,
            age: since_last,
            silence: store.disk.now().saturating_sub(last_append.1),
        };
        let can_wait = unsaved.can_wait(store.config.flush_interval, store.disk.alignment());
        let due = (since_last >= store.config.flush_interval && !can_wait) || (much && !is_soon) || store.memory.is_pinned();
        let waited_for = store.has_waiting_appends();
        // Bytes count as unflushed until a checkpoint, also when the flusher has kept up and has written them.
        let written_ahead = flusher_bytes(store).saturating_sub(last_flusher_bytes);
        let is_pressed = journal_pressed || memory_pressed || waited_for;
        let is_behind = is_pressed || store.memory.unflushed().saturating_sub(written_ahead) >= RESTART_BYTES / 2;
        let is_awaited = frames_awaited > last_awaited[1];
        let largest = store.config.flush_chunk_bytes * if is_awaited { 1 } else { UNAWAITED_CHUNKS };
        let write_bytes = if is_behind { largest } else { write_bytes_for(written, since_last, is_awaited).min(largest) };
        let gives_way = is_awaited && !is_pressed;
        let size = WriteSize { bytes: write_bytes, gives_way, waits_for_gap: gives_way && write_bytes < largest };
        // Writes that hold up nobody are cheaper in a row, after one flush of the journal.
        let write_behind_bytes = largest as u64 * if is_awaited { 2 } else { UNAWAITED_WRITES };
        // Also if only frames of deleted logs are left and appends wait for their space.
        let dirty =
            store.dirty_count() > 0 || checkpoints.has_departure.get() || (waited_for && needless(store) > checkpoints.covered.get());
        if dirty && (journal_pressed || memory_pressed || due || waited_for) {
            // What no acknowledgement waited for becomes durable here, at the latest.
            store.journal.flush_written().await?;
            // Everything durable goes under pressure, and where last blocks are little beside what is written. Otherwise only what was
            // durable at the last cycle, so that busy partitions keep their last block.
            let completed = store.journal.completed();
            let few =
                (written + placed - last_placed) / (store.dirty_count() as u64).max(1) >= LAST_BLOCK_SHARE * store.disk.alignment() as u64;
            let horizon = if due && !few && !journal_pressed && !memory_pressed && !waited_for { last_completed } else { completed };
            let file = checkpoints.lock().await;
            // The last checkpoint may have had the lock, and nothing is written after it.
            if store.is_closing() {
                return Ok(());
            }
            let had_other_changes = store.has_other_changes.take();
            match cycle(checkpoints, file, horizon, size, false).await {
                Err(error) if error.is_disk_full() && !store.poison.is_poisoned() => {
                    store.has_other_changes.set(store.has_other_changes.get() || had_other_changes);
                    wait_for_room(store, &error).await;
                    continue;
                }
                done => done?,
            }
            store.space.note_written();
            last_completed = completed;
            last_cycle = store.disk.now().saturating_sub(checkpoints.idled.take());
            last_flush = last_cycle;
            last_flusher_bytes = flusher_bytes(store);
            searched_at = 0;
            // What was written meanwhile counts for the next one.
            last_bytes = bytes;
            (last_placed, last_journaled) = (placed, journaled);
            last_awaited = [frames_awaited, last_awaited[0]];
            store.wake_appends();
            // Without progress (everything is in flight) wait for the journal instead of turning in a circle.
            let released = store.journal.usage().oldest;
            if last_released == Some(released) {
                wait(store, since).await;
            }
            last_released = Some(released);
            // Let the tasks that wait for the lock run before the next cycle.
            store.disk.sleep(std::time::Duration::ZERO).await;
            continue;
        }
        if can_wait && store.disk.now().saturating_sub(last_flush) >= store.config.flush_interval {
            // The weaker classes promise this flush, with or without a checkpoint.
            last_flush = store.disk.now();
            store.journal.flush_written().await?;
        }
        let is_ready = |log: &Log<D>| {
            let state = log.inner().state.borrow();
            let is_binders = state.last_ticket == Ticket::LOOSE || state.loose.settling.has_bound();
            !is_binders && has_large_write(&state, write_bytes as u32, store.disk.alignment() as u32)
        };
        let unflushed = store.memory.unflushed();
        searched_at = searched_at.min(unflushed);
        let may_have_write = unflushed - searched_at >= write_behind_bytes;
        let has_write = may_have_write && store.dirty_logs().iter().any(is_ready);
        if may_have_write && !has_write && unsaved.has_many_logs() {
            searched_at = unflushed;
        }
        if has_write {
            store.journal.flush_written().await?;
            let _lock = checkpoints.lock().await;
            match flush_all(store, &store.dirty_logs(), FlushMode::WriteBehind, size).await {
                Err(error) if error.is_disk_full() && !store.poison.is_poisoned() => wait_for_room(store, &error).await,
                done => done?,
            }
        }
        store.memory.wake_after(write_behind_bytes);
        if !dirty && since_last >= store.config.flush_interval * IDLE_INTERVALS {
            store.memory.pool().shrink();
            store.open.buffers().clear();
        }
        wait(store, since).await;
    }
}

/// About the bytes that the flusher has written to segments so far.
fn flusher_bytes<D: Disk>(store: &ShardLogs<D>) -> u64 {
    store.segment_bytes_written.get().saturating_sub(store.bulk.placed_bytes.get())
}

/// Waits a while before a write is repeated for which the device had no room; logs that are deleted meanwhile make some.
async fn wait_for_room<D: Disk>(store: &ShardLogs<D>, error: &StorageError) {
    store.space.note_full(error);
    store.disk.sleep(FULL_RETRY).await;
}

/// Free blocks of the tails are kept for reuse for about so long to twice that.
const BLOCKS_KEPT: std::time::Duration = std::time::Duration::from_secs(30);
/// Like [`RESTART_BYTES`], for placed bytes. A start does not read them, but their first reader has to index them.
const PLACED_BYTES: u64 = 256 << 20;
/// Largest write to a segment while no acknowledgement waits for the device, in chunks.
const UNAWAITED_CHUNKS: usize = 2;
/// So many of them are collected before any is begun.
const UNAWAITED_WRITES: u64 = 6;
/// Memory that is kept for reuse is freed after so many flush intervals without records. New memory costs a page fault every 4 KiB.
const IDLE_INTERVALS: u32 = 5;
const PAUSE_MIN: std::time::Duration = std::time::Duration::from_millis(1);
const PAUSE_MAX: std::time::Duration = std::time::Duration::from_millis(250);
/// Where each log has written this many blocks since the last cycle, its last one is written too although it is not full.
const LAST_BLOCK_SHARE: u64 = 16;

/// Waits for a wake-up, or for a while.
pub(super) async fn wait<D: Disk>(store: &ShardLogs<D>, since: u64) {
    let pause = (store.config.flush_interval / 4).clamp(PAUSE_MIN, PAUSE_MAX);
    select(pin!(store.work.changed(since)), pin!(store.disk.sleep(pause))).await;
}
