//! The task that gives loose batches their journal entries, in rounds: the group commit of bulk data.
//!
//! A round takes the loose runs, writes and flushes those that are worth it side by side, and pushes the entries together, so that they
//! share a frame. If producers wait for that frame, so does the next round. The binder needs neither the checkpoint lock nor new room in
//! the journal, so whoever holds the lock may wait for it.

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::{LeaderEpoch, Offset, Position};
use coreline_wire::record::BatchHeader;
use futures_lite::future::or;
use futures_util::stream::{self, StreamExt};

use super::Waiting;
use super::behind::FREE_SHARE;
use super::gather::{BEHIND_LATE, runs_at_once};
use super::loose::Run;
use super::pace::{PLACED_BYTES_MIN, Streak};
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
        let takes_all = until_due(store).await;
        bulk.is_urgent.set(false);
        bulk.rounds_begun.set(bulk.rounds_begun.get() + 1);
        let placed_before = bulk.placed_bytes.get();
        // Boxed, so that a store without bulk data does not pay for the size of this future.
        let awaited_frame = Box::pin(round(store, takes_all)).await?;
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

/// Waits for the next round. True if that takes the batches in the arena too.
async fn until_due<D: Disk>(store: &ShardLogs<D>) -> bool {
    let bulk = &store.bulk;
    let mut seen_bytes = 0;
    loop {
        let (since, now) = (bulk.work.generation(), store.disk.now());
        let (awaited, behind) = (bulk.awaited.borrow().gathered(), bulk.behind.borrow().gathered());
        let behind_until = behind.map(|behind| behind.behind_until(now));
        if bulk.is_urgent.get() || behind_until == Some(None) {
            return true;
        }
        let until = match awaited {
            Some(awaited) => {
                let is_growing = awaited.bytes > std::mem::replace(&mut seen_bytes, awaited.bytes);
                let until = awaited.awaited_until(now).filter(|_| is_growing && bulk.pace.borrow().places_short(false));
                if until.is_none() {
                    return behind.is_none();
                }
                until
            }
            None => behind_until.flatten(),
        };
        match until {
            Some(until) => or(bulk.work.changed(since), store.disk.sleep(until - now)).await,
            None => bulk.work.changed(since).await,
        }
    }
}

/// Returns the frame with the entries, if acknowledgements wait for it.
async fn round<D: Disk>(store: &ShardLogs<D>, takes_all: bool) -> StorageResult<Option<Ticket>> {
    let bulk = &store.bulk;
    let (awaited, behind) = (bulk.awaited.take(), if takes_all { bulk.behind.take() } else { Waiting::default() });
    let arena_end = (takes_all || planted!(WaitingRunsLeaveArena)).then(|| store.journal.arena_end());
    let mut runs = Vec::with_capacity(awaited.logs.len() + behind.logs.len());
    for log in awaited.logs.iter().chain(&behind.logs) {
        let loose = &mut log.state.borrow_mut().loose;
        let is_short = loose.is_short;
        runs.extend(loose.take_runs().map(|run| Taken { log, run, is_short, entry: None }));
    }
    if let Some(after) = runs.iter().map(|taken| taken.run.after).max().filter(|_| !planted!(LooseWithoutAnchor)) {
        store.journal.wait(after).await?;
    }
    let is_awaited = runs.iter().any(|taken| !taken.run.is_in_arena);
    let arena_bytes: usize = runs.iter().filter(|taken| taken.run.is_in_arena).map(|taken| taken.run.bytes()).sum();
    let late_at = behind.gathered().map_or(Duration::MAX, |behind| behind.since + BEHIND_LATE);
    let began = store.disk.now();
    place_all(store, &mut runs, is_awaited, late_at).await?;
    let ended = store.disk.now();
    // Producers that write behind feel a round only when it is late, or slows them down.
    if is_awaited || ended >= late_at || store.journal.arena_share() > FREE_SHARE {
        store.journal.note_wait(ended.saturating_sub(began));
    }
    bulk.brake.borrow_mut().note_round(arena_bytes, ended.saturating_sub(began));
    store.poison.check()?;
    for (index, taken) in runs.into_iter().enumerate() {
        store.give_way(index).await;
        let held_bytes = taken.run.held_bytes;
        bind(store, taken)?;
        store.journal.give_back(held_bytes);
    }
    if let Some(end) = arena_end {
        store.journal.bound_arena(end);
    }
    Ok(is_awaited.then(|| store.journal.usage().newest))
}

/// A run in a round.
struct Taken<'a, D: Disk> {
    log: &'a Rc<LogInner<D>>,
    run: Run,
    /// See `Loose::is_short`.
    is_short: bool,
    /// Its `Placed` entry, once it is durable in its segment.
    entry: Option<Vec<u8>>,
}

/// Places the runs that are worth it. Those of the arena have waited long enough at `late_at`.
async fn place_all<D: Disk>(store: &ShardLogs<D>, runs: &mut [Taken<'_, D>], is_awaited: bool, late_at: Duration) -> StorageResult<()> {
    let _files = store.bulk.raise(&store.bulk.uses_files);
    let bytes = runs.iter().map(|taken| taken.run.bytes()).sum();
    let at_once = runs_at_once(runs.len(), bytes, is_awaited, store.config.open_files_max);
    // Each flush stands in the disk's queue, and only a few can at once. That takes seconds when many logs begin together.
    let own_flushes = runs.iter().filter(|taken| taken.is_short && needs_own_flush(taken.log, &taken.run)).count();
    let flush = if own_flushes > store.config.flush_concurrency { Flush::OfRound } else { Flush::Own };
    let has_written = Cell::new(false);
    let in_turns = stream::iter(runs.iter_mut().enumerate()).then(async |(index, taken)| {
        store.give_way(index).await;
        taken
    });
    let placing = in_turns.for_each_concurrent(at_once, async |taken| {
        let is_in_time = taken.run.is_in_arena && store.disk.now() < late_at;
        let least_bytes = store.bulk.pace.borrow().run_bytes_min(taken.is_short, is_in_time);
        let Some(entry) = describe(store, taken.log, &taken.run, least_bytes) else { return };
        has_written.set(true);
        // A failed device has poisoned the store. After any other error, such as a full disk, the journal takes a copy.
        if place(store, taken.log, &taken.run, flush).await.is_ok() {
            store.bulk.meter.note_spared(taken.run.bytes() - entry.len(), taken.is_short);
            taken.entry = Some(entry);
        }
    });
    placing.await;
    if flush == Flush::OfRound && has_written.get() && !planted!(RoundNotFlushed) {
        store.poison.guard(store.disk.sync_all().await)?;
    }
    Ok(())
}

/// What makes the runs of a round durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flush {
    /// The write of each, or a flush of its file.
    Own,
    /// One flush of the file system, after all writes and before any entry.
    OfRound,
}

/// Whether a durable write would not be enough for a run: its file is new to the binder, has to grow, or has unflushed bytes.
fn needs_own_flush<D: Disk>(log: &LogInner<D>, run: &Run) -> bool {
    let state = log.state.borrow();
    let segment = state.segments.get(run.segment_base);
    segment.is_some_and(|s| s.placed == 0 || s.extended < u64::from(run.to) || s.written > s.flushed.max(s.placed))
}

/// The `Placed` entry of a run, if placing it pays.
fn describe<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, run: &Run, least_bytes: usize) -> Option<Vec<u8>> {
    let (state, bytes, alignment) = (log.state.borrow(), run.bytes(), store.disk.alignment());
    if state.deleted || bytes < least_bytes || bytes <= run.to as usize % alignment {
        return None;
    }
    let hashed = state.segments.get(run.segment_base)?.sums.marks().end;
    Some(Placed::encode(&state.tail, run, hashed, alignment as u32)).filter(|entry| entry.len() < bytes)
}

/// Writes all whole blocks of the segment up to the end of a run. They are durable afterwards, unless that is left to the round.
async fn place<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, run: &Run, flush: Flush) -> StorageResult<()> {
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
    let flushes = flush == Flush::Own;
    reserve_space(store, log, &file, &all, Ahead::SpaceAndSize { flushes }).await;
    store.poison.check()?;
    let write_bytes = (WRITE_CHUNKS * store.config.flush_chunk_bytes).next_multiple_of(alignment) as u32;
    // The entry vouches for the whole file up to the run. A durable write covers only its own bytes, and not those of the flusher before
    // it.
    let follows_durable = all.from <= flushed.max(placed) || planted!(PlacedAfterUnflushed);
    let is_one_step = flushes && follows_durable && all.to - all.from <= write_bytes && !planted!(PlacedBeforeSync);
    for from in (all.from..all.to).step_by(write_bytes as usize) {
        let step = SegmentWrite { from, to: all.to.min(from + write_bytes), ..all };
        let bytes = gather(store, &*live()?, &step);
        write_to(store, &file, from, bytes, if is_one_step { Until::Durable } else { Until::Written }).await?;
    }
    if flushes && !is_one_step && !planted!(PlacedBeforeSync) {
        store.poison.guard(file.sync().await)?;
    }
    if flushes && placed == 0 && !planted!(PlacedBeforeDirSync) {
        // The file may be new, and its directory too.
        for dir in [&log.dir, &store.dir.topics()] {
            store.poison.guard(store.disk.sync_dir(dir).await)?;
        }
    }
    log.state.borrow_mut().segments.get_mut(base).ok_or(StorageError::Closed)?.placed = all.to;
    Ok(())
}

/// Pushes the entry of a run that is placed, or else its batches.
fn bind<D: Disk>(store: &ShardLogs<D>, Taken { log, run, is_short, entry: placed }: Taken<'_, D>) -> StorageResult<()> {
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
    state.loose.was_placed = placed.is_some();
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
        } else if !is_short && bytes as usize >= PLACED_BYTES_MIN {
            // A short run draws no batches after it once short runs are over.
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

/// The free space is looked at whenever so much more is placed.
const SPACE_LOOK_BYTES: u64 = 8 << 20;
/// Largest write, in the flusher's chunks.
const WRITE_CHUNKS: usize = 4;
