//! The task that gives loose batches their journal entries, in rounds: the group commit of bulk data.
//!
//! A round takes all loose runs, writes and flushes the long ones side by side, and pushes the entries together, so that they share a
//! frame. If producers wait for that frame, so does the next round. The binder needs neither the checkpoint lock nor new room in the
//! journal, so whoever holds the lock may wait for it.

use std::convert::Infallible;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::{LeaderEpoch, Offset, Position};
use coreline_wire::record::BatchHeader;
use futures_util::future::select;
use futures_util::stream::{self, StreamExt};

use super::loose::Run;
use super::pace::Streak;
use super::placed::Placed;
use super::settle::BoundRun;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile};
use crate::journal::{EntryHeader, EntryKind, Ticket};
use crate::log::LogInner;
use crate::log::shard_logs::ShardLogs;
use crate::log::write::segment_writer::{Ahead, SegmentWrite, Until, gather, reserve_space, segment_file, write_to};

/// Ends only with an error of the device or the journal.
pub(crate) async fn run<D: Disk>(store: &ShardLogs<D>) -> StorageResult<Infallible> {
    let bulk = &store.bulk;
    loop {
        while bulk.waiting.borrow().is_empty() {
            bulk.work.changed(bulk.work.generation()).await;
        }
        let urgent = async {
            while !bulk.is_urgent.get() {
                bulk.work.changed(bulk.work.generation()).await;
            }
        };
        select(pin!(urgent), pin!(async { store.disk.sleep(UNAWAITED_DELAY).await })).await;
        bulk.is_urgent.set(false);
        bulk.rounds_begun.set(bulk.rounds_begun.get() + 1);
        let placed_before = bulk.placed_bytes.get();
        // Boxed, so that a store without bulk data does not pay for the size of this future.
        let awaited_frame = Box::pin(round(store)).await?;
        bulk.rounds_done.set(bulk.rounds_begun.get());
        bulk.progress.notify();
        if bulk.placed_bytes.get() / SPACE_LOOK_BYTES > placed_before / SPACE_LOOK_BYTES {
            // That task looks at the free space, for which no round should wait.
            store.wake_background();
        }
        // Begun at once, the next round would have the one batch that came meanwhile, and the device a frame for each batch.
        if let Some(frame) = awaited_frame {
            store.journal.wait(frame).await?;
        }
    }
}

/// Returns the frame with the entries, if acknowledgements wait for it.
async fn round<D: Disk>(store: &ShardLogs<D>) -> StorageResult<Option<Ticket>> {
    let (logs, arena_end) = (store.bulk.waiting.take(), store.journal.arena_end());
    let mut runs = Vec::with_capacity(logs.len());
    for log in &logs {
        runs.extend(log.state.borrow_mut().loose.runs.drain(..).map(|run| (log, run, None)));
    }
    if let Some(after) = runs.iter().map(|(_, run, _)| run.after).max().filter(|_| !planted!(LooseWithoutAnchor)) {
        store.journal.wait(after).await?;
    }
    let files = store.bulk.raise(&store.bulk.uses_files);
    let is_awaited = runs.iter().any(|(_, run, _)| !run.is_in_arena);
    let at_once = if is_awaited { RUNS_AT_ONCE } else { UNAWAITED_RUNS_AT_ONCE };
    let arena_bytes: usize = runs.iter().filter(|(_, run, _)| run.is_in_arena).map(|(_, run, _)| (run.to - run.from) as usize).sum();
    let began = (arena_bytes > 0).then(|| store.disk.now());
    let placing = stream::iter(&mut runs).for_each_concurrent(at_once, async |(log, run, placed)| {
        if let Some(entry) = describe(store, log, run) {
            // A failed device has poisoned the store. After any other error, such as a full disk, the journal takes a copy.
            *placed = place(store, log, run).await.ok().map(|()| entry);
        }
    });
    placing.await;
    drop(files);
    if let Some(began) = began {
        store.bulk.brake.borrow_mut().note_round(arena_bytes, store.disk.now().saturating_sub(began));
    }
    store.poison.check()?;
    for (index, (log, run, placed)) in runs.into_iter().enumerate() {
        store.give_way(index).await;
        bind(store, log, &run, placed)?;
        store.journal.give_back(run.held_bytes);
    }
    store.journal.bound_arena(arena_end);
    Ok(is_awaited.then(|| store.journal.usage().newest))
}

/// The `Placed` entry of a run, if placing it pays.
fn describe<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, run: &Run) -> Option<Vec<u8>> {
    let (state, bytes, alignment) = (log.state.borrow(), (run.to - run.from) as usize, store.disk.alignment());
    if state.deleted || bytes < store.bulk.pace.borrow().run_bytes_min() || bytes <= run.to as usize % alignment {
        return None;
    }
    let hashed = state.segments.get(run.segment_base)?.sums.marks().end;
    Some(Placed::encode(&state.tail, run, hashed, alignment as u32)).filter(|entry| entry.len() < bytes)
}

/// Makes all whole blocks of the segment durable, up to the end of a run.
async fn place<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, run: &Run) -> StorageResult<()> {
    while log.is_written.get() {
        store.bulk.progress.changed(store.bulk.progress.generation()).await;
    }
    let _writing = store.bulk.raise(&log.is_written);
    store.poison.check()?;
    let (base, alignment) = (run.segment_base, store.disk.alignment());
    let floor = |position: u32| position - position % alignment as u32;
    let live = || Some(log.state.borrow()).filter(|state| !state.deleted).ok_or(StorageError::Closed);
    let (written, flushed, placed) = live()?.segments.get(base).map(|s| (s.written, s.flushed, s.placed)).ok_or(StorageError::Closed)?;
    let all = SegmentWrite { segment_base: base, from: floor(written).max(placed), to: floor(run.to), partial: false };
    let file = segment_file(store, log, base).await?;
    reserve_space(store, log, &file, &all, Ahead::SpaceAndSize).await;
    store.poison.check()?;
    let write_bytes = (WRITE_CHUNKS * store.config.flush_chunk_bytes).next_multiple_of(alignment) as u32;
    // The entry vouches for the whole file up to the run. A durable write covers only its own bytes, and not those of the flusher before
    // it.
    let follows_durable = all.from <= flushed.max(placed) || planted!(PlacedAfterUnflushed);
    let is_one_step = follows_durable && all.to - all.from <= write_bytes && !planted!(PlacedBeforeSync);
    for from in (all.from..all.to).step_by(write_bytes as usize) {
        let step = SegmentWrite { from, to: all.to.min(from + write_bytes), ..all };
        let bytes = gather(store, &*live()?, &step);
        write_to(store, &file, from, bytes, if is_one_step { Until::Durable } else { Until::Written }).await?;
    }
    if !is_one_step && !planted!(PlacedBeforeSync) {
        store.poison.guard(file.sync().await)?;
    }
    if placed == 0 && !planted!(PlacedBeforeDirSync) {
        // The file may be new, and its directory too.
        for dir in [&log.dir, &store.dir.topics()] {
            store.poison.guard(store.disk.sync_dir(dir).await)?;
        }
    }
    log.state.borrow_mut().segments.get_mut(base).ok_or(StorageError::Closed)?.placed = all.to;
    Ok(())
}

/// Pushes the entry of a run that is placed, or else its batches.
fn bind<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, run: &Run, placed: Option<Vec<u8>>) -> StorageResult<()> {
    let state = &mut *log.state.borrow_mut();
    let lone_end = state.lone_end;
    let entry = |kind, position: u32, first: &BatchHeader, last: &BatchHeader| EntryHeader {
        partition: log.tp,
        segment_base: run.segment_base,
        position: Position::from(position),
        base_offset: Offset::new(first.base_offset),
        last_offset: Offset::new(last.last_offset()),
        leader_epoch: LeaderEpoch::new(last.partition_leader_epoch),
        kind,
        is_lone: first.base_offset < lone_end.get(),
    };
    let batches: Vec<_> = state.tail.whole_batches(run.segment_base, run.from, run.to).collect();
    let (Some((_, first, _)), Some((_, last, _))) = (batches.first(), batches.last()) else {
        assert!(state.deleted, "{run:?} of {} has left the memory", log.tp);
        return Ok(());
    };
    if let Some(placed) = placed {
        let ticket = store.journal.push_held(entry(EntryKind::Placed, run.from, first, last), &placed)?;
        state.tail.bind(run.segment_base, run.from, run.to, ticket);
        state.loose.anchored(ticket);
        let file_end = run.to - run.to % store.disk.alignment() as u32;
        state.loose.settling.add(BoundRun { segment_base: run.segment_base, file_end, next_offset: Offset::new(last.next_offset()) });
        let bytes = run.to - run.from;
        store.bulk.placed_bytes.set(store.bulk.placed_bytes.get() + u64::from(bytes));
        if run.is_in_arena {
            store.bulk.behind_bytes.set(store.bulk.behind_bytes.get() + u64::from(bytes));
        } else {
            state.loose.streak = Streak::after(bytes as usize, store.disk.now());
        }
    } else {
        state.loose.streak = Streak::default();
        store.bulk.journaled_bytes.update(|all| all + u64::from(run.to - run.from));
        for (position, header, bytes) in &batches {
            let ticket = store.journal.push_held(entry(EntryKind::Batch, *position, header, header), bytes.as_ref())?;
            state.tail.bind(run.segment_base, *position, position + header.size_bytes() as u32, ticket);
            store.acks.push(ticket, log, Offset::new(header.next_offset()), false);
        }
    }
    let (ticket, end) = (store.journal.usage().newest, Offset::new(last.next_offset()));
    if end == state.log_end() {
        state.last_ticket = ticket;
    }
    store.acks.push(ticket, log, end, false);
    Ok(())
}

/// Longest time that batches in the arena wait for their round.
const UNAWAITED_DELAY: Duration = Duration::from_millis(100);
/// The free space is looked at whenever so much more is placed.
const SPACE_LOOK_BYTES: u64 = 8 << 20;
/// Runs that are written at the same time.
const RUNS_AT_ONCE: usize = 16;
/// The same if nobody waits for the round. They keep the device busy, and a durable write of another log has little ahead of it.
const UNAWAITED_RUNS_AT_ONCE: usize = 4;
/// Largest write, in the flusher's chunks.
const WRITE_CHUNKS: usize = 4;
