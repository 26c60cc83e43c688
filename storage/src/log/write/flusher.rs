//! Writes batches from memory to segment files: whole blocks, in aligned direct writes, in order, and only batches that are durable
//! in the journal. It leaves out the blocks that the binder has placed (`bulk/settle.rs`).
//!
//! `next_write` decides (pure), `flush_log` executes. A partly filled last block is written only for a checkpoint and only if no batch
//! follows it. The next append then puts the image of that block into the journal first (see `LogState::image_needed`), so a block with
//! acknowledged bytes is never rewritten in place without a copy of them in the journal. The checkpoint makes the writes durable.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use futures_util::lock::Mutex;
use futures_util::stream::StreamExt;

use super::bulk::settle;
use super::segment_writer::{Ahead, SegmentWrite, Until, gather, reserve_space, segment_file, sum_up, write_to};
use super::write_size::WriteSize;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskBuffer, Gathered};
use crate::journal::Ticket;
use crate::log::shard_logs::ShardLogs;
use crate::log::state::{BlockHead, LogState};
use crate::log::{Log, LogInner};

/// How far a flush goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushMode {
    /// Only large writes of whole blocks.
    WriteBehind,
    /// Whole blocks, and the partly filled last one when it holds bytes whose journal frame is not above the ticket.
    Checkpoint(Ticket),
}

/// Whether a log has enough for a write before the next checkpoint, once it is durable in the journal.
pub(crate) fn has_large_write(state: &LogState, write_bytes: u32, alignment: u32) -> bool {
    let segment = state.segments.iter().find(|s| s.written < s.size);
    segment.is_some_and(|s| s.sealed || s.size - (s.written & !(alignment - 1)) >= write_bytes)
}

/// The next write a log needs, or `None`. `completed` is the newest durable journal frame; `write_bytes` and `alignment` are powers of two
/// or multiples.
pub(crate) fn next_write(state: &LogState, mode: FlushMode, completed: Ticket, write_bytes: u32, alignment: u32) -> Option<SegmentWrite> {
    let floor = |position: u32| position & !(alignment - 1);
    let segment = state.segments.iter().find(|s| s.written < s.size)?;
    let base = segment.base_offset;
    let from = floor(segment.written);
    if mode == FlushMode::WriteBehind && !has_large_write(state, write_bytes, alignment) {
        return None;
    }
    let mut durable = segment.written;
    for (segment_base, batch) in state.tail.batches_from_position(base, segment.written) {
        if segment_base != base || batch.ticket > completed {
            break;
        }
        durable = batch.end;
        if durable - from >= write_bytes {
            break;
        }
    }
    if durable - from > write_bytes {
        return Some(SegmentWrite { segment_base: base, from, to: from + write_bytes, partial: false });
    }
    let whole = floor(durable);
    let all = durable == segment.size;
    if all && segment.sealed {
        return Some(SegmentWrite { segment_base: base, from, to: durable, partial: false });
    }
    let ragged = durable > whole.max(segment.written);
    let write_ragged = match mode {
        FlushMode::WriteBehind => {
            let large = whole > segment.written && whole - from >= write_bytes;
            return large.then_some(SegmentWrite { segment_base: base, from, to: whole, partial: false });
        }
        FlushMode::Checkpoint(horizon) => {
            let oldest = state.tail.batches_from_position(base, whole.max(segment.written)).next();
            all && ragged && oldest.is_some_and(|(_, batch)| batch.ticket <= horizon)
        }
    };
    let to = if write_ragged { durable } else { whole };
    (to > segment.written).then_some(SegmentWrite { segment_base: base, from, to, partial: write_ragged })
}

/// Bytes that are gathered for writes before other tasks run.
const FILLED_PER_TURN: u64 = 256 << 10;
/// Longest wait for the end of a frame. A write has the bytes of several times as long, so the flusher keeps up.
const GAP_WAIT_MAX: Duration = Duration::from_millis(1);

/// Keeps the logs of one flush, which share a task, from all filling their buffers in the same turn.
struct Turns {
    filled: Cell<u64>,
    line: Mutex<()>,
    size: WriteSize,
}

impl Turns {
    async fn wait<D: Disk>(&self, store: &ShardLogs<D>) {
        let _first = self.line.lock().await;
        if self.size.waits_for_gap && self.filled.get() >= FILLED_PER_TURN.min(self.size.bytes as u64) {
            select(pin!(store.journal.until_next_durable()), pin!(store.disk.sleep(GAP_WAIT_MAX))).await;
            self.filled.set(0);
        } else if self.filled.get() >= FILLED_PER_TURN {
            store.disk.sleep(Duration::ZERO).await;
            self.filled.set(0);
        }
    }
}

/// Flushes logs, a few at a time. After an error no other log is begun, and those that were are waited for: an operation that is abandoned
/// happens all the same, so that a segment's file would be there that nobody knows of, or a write would come after its own repetition.
pub(crate) async fn flush_all<D: Disk>(store: &ShardLogs<D>, logs: &[Log<D>], mode: FlushMode, size: WriteSize) -> StorageResult<()> {
    let failed: RefCell<Option<StorageError>> = RefCell::new(None);
    let unwritten = |log: &Log<D>| -> u64 {
        let state = log.inner().state.borrow();
        state.segments.iter().rev().map(|s| u64::from(s.size.saturating_sub(s.written))).take_while(|bytes| *bytes > 0).sum()
    };
    let at_once = size.at_once(&store.config, logs.iter().map(unwritten));
    let write_bytes = size.bytes.next_multiple_of(store.disk.alignment()) as u32;
    let turns = Turns { filled: Cell::new(0), line: Mutex::new(()), size };
    let flush = async |log: &Log<D>| {
        if failed.borrow().is_some() {
            return;
        }
        if let Err(error) = flush_log(store, log.inner(), mode, write_bytes, &turns).await {
            let mut failed = failed.borrow_mut();
            // What ends the store goes before what is tried again.
            if failed.as_ref().is_none_or(StorageError::is_disk_full) {
                *failed = Some(error);
            }
        }
    };
    futures_util::stream::iter(logs).for_each_concurrent(at_once, flush).await;
    failed.into_inner().map_or(Ok(()), Err)
}

/// Writes everything that `mode` asks for. The caller holds the checkpoint lock, so that one log is flushed by one task at a time.
async fn flush_log<D: Disk>(
    store: &ShardLogs<D>,
    log: &Rc<LogInner<D>>,
    mode: FlushMode,
    write_bytes: u32,
    turns: &Turns,
) -> StorageResult<()> {
    let alignment = store.disk.alignment() as u32;
    // A busy log grows while it is flushed: what comes after this moment is left to the next flush.
    let target = {
        let state = log.state.borrow();
        (state.segments.active().base_offset, state.segments.active().size)
    };
    loop {
        turns.wait(store).await;
        store.poison.check()?;
        settle::settle(store, log, 0);
        let (step, placed) = {
            let state = log.state.borrow();
            let reached = state.segments.iter().find(|s| s.written < s.size).is_none_or(|s| (s.base_offset, s.written) >= target);
            if reached || state.deleted {
                return Ok(());
            }
            let Some(step) = next_write(&state, mode, store.journal.completed(), write_bytes, alignment) else { return Ok(()) };
            (step, state.segments.get(step.segment_base).map_or(0, |segment| segment.placed))
        };
        if step.from < placed {
            // The entry of these blocks is not durable yet, and what follows them is later still.
            return Ok(());
        }
        if log.is_written.get() {
            store.bulk.progress.changed(store.bulk.progress.generation()).await;
            continue;
        }
        let _writing = store.bulk.raise(&log.is_written);
        let (bytes, head_before) = {
            let mut state = log.state.borrow_mut();
            let bytes = gather(store, &state, &step);
            let head_before = state.written_head.clone();
            if step.partial {
                // From this moment on, not from the write's end: an append that comes while the write is in flight needs the image already.
                state.written_head = Some(head_of(&step, bytes.buffer.bytes(), alignment));
                state.image_needed = !planted!(BlockImageOmitted);
            }
            (bytes, head_before)
        };
        sum_up_in_turns(store, log, &step).await;
        if log.state.borrow().deleted {
            return Ok(());
        }
        let written = bytes.buffer.len() as u64;
        turns.filled.set(turns.filled.get() + written);
        match write_step(store, log, &step, bytes).await {
            // Nothing is lost: the bytes are in the journal and in memory, and are written again when there is space. What the block holds
            // on the disk is what it held before, and its image lies in the journal before the first batch after it.
            Err(error) if error.is_disk_full() => {
                let mut state = log.state.borrow_mut();
                state.written_head = head_before;
                state.image_needed = false;
                return Err(error);
            }
            written => written?,
        }
        store.refresh_space().await;
        let mut state = log.state.borrow_mut();
        let whole_block = !step.partial;
        let Some(segment) = state.segments.get_mut(step.segment_base) else { return Ok(()) };
        segment.written = step.to;
        if whole_block && state.written_head.as_ref().is_some_and(|head| (head.segment_base, head.start) < (step.segment_base, step.to)) {
            state.written_head = None;
        }
    }
}

/// Opens the segment and writes to it. An error but that of a full disk ends the store.
async fn write_step<D: Disk>(
    store: &ShardLogs<D>,
    log: &LogInner<D>,
    step: &SegmentWrite,
    bytes: Gathered<D::Buffer>,
) -> StorageResult<()> {
    let file = segment_file(store, log, step.segment_base).await?;
    reserve_space(store, log, &file, step, Ahead::Space).await;
    write_to(store, &file, step.from, bytes, Until::Written).await
}

/// Hashes what a write adds to its segment. Others run after each chunk.
async fn sum_up_in_turns<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, step: &SegmentWrite) {
    let mut to = step.from;
    while !log.state.borrow().deleted {
        to = step.to.min(to + store.config.flush_chunk_bytes as u32);
        sum_up(&mut log.state.borrow_mut(), step.segment_base, to, step.to, store.disk.alignment() as u32);
        if to == step.to {
            return;
        }
        store.disk.sleep(Duration::ZERO).await;
    }
}

fn head_of(step: &SegmentWrite, written: &[u8], alignment: u32) -> BlockHead {
    let start = step.to & !(alignment - 1);
    let bytes = &written[(start - step.from) as usize..(step.to - step.from) as usize];
    BlockHead { segment_base: step.segment_base, start, bytes: Bytes::copy_from_slice(bytes) }
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::Offset;

    use super::*;
    use crate::checkpoint::table::CheckpointEntry;
    use crate::log::state::tests::{state_with, tail_batch};
    use crate::segment::Segment;
    use crate::segment::set::SegmentSet;

    const ALL: Ticket = Ticket(u64::MAX);

    /// Batches of 3000 bytes; batch n has ticket n + 1.
    fn state(batches: u32) -> LogState {
        let mut state = state_with(SegmentSet::new(Segment::new(Offset::new(0))), CheckpointEntry::empty(Offset::new(0)));
        for i in 0..batches {
            tail_batch(&mut state, 0, i * 3000, 3000, i64::from(i), i64::from(i) + 1);
        }
        state
    }

    fn next(state: &LogState, mode: FlushMode, completed: u64) -> Option<(u32, u32, bool)> {
        next_write(state, mode, Ticket(completed), 16 << 10, 4096).map(|w| (w.from, w.to, w.partial))
    }

    #[test]
    fn write_behind_takes_only_large_runs_of_whole_blocks() {
        assert_eq!(next(&state(5), FlushMode::WriteBehind, 9), None);
        assert_eq!(next(&state(6), FlushMode::WriteBehind, 9), Some((0, 16 << 10, false)));
        assert_eq!(next(&state(6), FlushMode::WriteBehind, 5), None, "the sixth is not durable yet");
        let mut sealed = state(2);
        sealed.segments.roll();
        assert_eq!(next(&sealed, FlushMode::WriteBehind, 9), Some((0, 6000, false)));
    }

    #[test]
    fn a_checkpoint_takes_the_last_block_only_when_it_is_old_and_nothing_lies_behind() {
        assert_eq!(next(&state(3), FlushMode::Checkpoint(ALL), 3), Some((0, 9000, true)));
        assert_eq!(next(&state(3), FlushMode::Checkpoint(Ticket(2)), 3), Some((0, 8192, false)), "the third is too young");
        assert_eq!(next(&state(3), FlushMode::Checkpoint(Ticket(3)), 3), Some((0, 9000, true)));
        assert_eq!(next(&state(3), FlushMode::Checkpoint(ALL), 2), Some((0, 4096, false)), "the third is in flight");
        assert_eq!(next(&state(1), FlushMode::Checkpoint(ALL), 0), None);
        let mut written = state(3);
        written.segments.active_mut().written = 9000;
        assert_eq!(next(&written, FlushMode::Checkpoint(ALL), 3), None);
    }

    #[test]
    fn a_block_that_was_written_partly_is_written_again_from_its_start() {
        let mut s = state(4);
        s.segments.active_mut().written = 9000;
        assert_eq!(next(&s, FlushMode::Checkpoint(ALL), 4), Some((8192, 12_000, true)));
        assert_eq!(next(&s, FlushMode::Checkpoint(Ticket(0)), 4), None, "no whole block yet");
    }

    #[test]
    fn a_sealed_segment_is_written_to_its_end_before_the_next_one() {
        let mut s = state(2);
        s.segments.roll();
        tail_batch(&mut s, 2, 0, 3000, 2, 3);
        assert_eq!(next(&s, FlushMode::Checkpoint(Ticket(0)), 3), Some((0, 6000, false)));
        s.segments.get_mut(Offset::new(0)).unwrap().written = 6000;
        assert_eq!(next_write(&s, FlushMode::Checkpoint(ALL), Ticket(3), 4096, 4096).unwrap().segment_base, Offset::new(2));
    }
}
