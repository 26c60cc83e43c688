//! Placed blocks *settle* once their entry is durable: they count as flushed, readers may get them from the file, and their memory is free
//! for new records. Nothing waits for a checkpoint, so a stream of bulk data needs little memory and few checkpoints.
//!
//! The journal still needs the entries until a checkpoint covers them. The tail would say which these are, so `Settling` remembers them.

use std::collections::VecDeque;
use std::rc::Rc;

use coreline_wire::ids::Offset;

use crate::io::Disk;
use crate::journal::Ticket;
use crate::log::LogInner;
use crate::log::saved::RecoveryPoint;
use crate::log::shard_logs::ShardLogs;
use crate::log::state::{BlockHead, LogState};
use crate::log::write::segment_writer::sum_up;

/// Runs that wait for more before they settle take at most this part of the tail's budget together.
const UNSETTLED_PART: usize = 8;

/// A placed run whose entry is pushed.
#[derive(Clone, Copy, Debug)]
pub(super) struct BoundRun {
    pub(super) segment_base: Offset,
    /// The end of its last whole block.
    pub(super) file_end: u32,
    /// Its entry is durable when the durable end has reached this.
    pub(super) next_offset: Offset,
}

/// Batches that may have left the memory.
#[derive(Clone, Copy, Debug)]
struct Settled {
    segment_base: Offset,
    /// The end of the last of them.
    end: u32,
    /// The oldest frame that one of them needs.
    first_frame: Ticket,
}

/// The placed runs of one log that no checkpoint covers, oldest first. Each has a live entry, so the journal's size bounds them.
#[derive(Debug, Default)]
pub(crate) struct Settling {
    bound: VecDeque<BoundRun>,
    settled: VecDeque<Settled>,
}

impl Settling {
    pub(super) fn add(&mut self, run: BoundRun) {
        let last = self.bound.back().map(|last| (last.segment_base, last.file_end));
        assert!(last < Some((run.segment_base, run.file_end)), "{run:?} is placed after {last:?}");
        self.bound.push_back(run);
    }

    /// Whether placed blocks have yet to settle.
    pub(crate) fn has_bound(&self) -> bool {
        !self.bound.is_empty()
    }

    /// The oldest frame that settled batches need.
    pub(crate) fn first_live_frame(&self) -> Option<Ticket> {
        self.settled.iter().map(|settled| settled.first_frame).min().filter(|_| !planted!(SettledEntriesReleased))
    }

    /// A checkpoint has this recovery point.
    pub(crate) fn covered(&mut self, point: &RecoveryPoint) {
        while self.settled.pop_front_if(|settled| (settled.segment_base, settled.end) <= (point.segment_base, point.position)).is_some() {}
    }
}

/// The durable end of a log has moved.
pub(crate) fn settle_if_worthwhile<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>) {
    // Each settling leaves an entry in two queues, so it waits for several runs if they are short.
    let own_share = store.config.tail_budget_bytes / UNSETTLED_PART / store.dirty_count().max(1);
    settle(store, log, own_share.min(store.config.flush_chunk_bytes / 2) as u32);
}

/// Settles the runs of a log whose entries are durable, if they have `least_bytes` together or their segment is finished.
pub(crate) fn settle<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, least_bytes: u32) {
    loop {
        let settled = settle_one_segment(&mut log.state.borrow_mut(), least_bytes, store.disk.alignment() as u32);
        let Some((run, bytes)) = settled else { return };
        store.memory.flushed(u64::from(bytes));
        if store.memory.note_settled(log, (run.segment_base, run.file_end), bytes as usize) {
            store.wake_background();
        }
        if store.has_waiting_appends() {
            store.wake_appends();
        }
    }
}

/// Returns the last run that has settled, and the bytes that are flushed now and were not before.
fn settle_one_segment(state: &mut LogState, least_bytes: u32, alignment: u32) -> Option<(BoundRun, u32)> {
    let bound = &mut state.loose.settling.bound;
    let base = bound.front().filter(|_| !state.deleted)?.segment_base;
    let is_durable = |run: &BoundRun| run.next_offset <= state.durable_end;
    let count = bound.partition_point(|run| run.segment_base == base && is_durable(run));
    let run = bound[count.checked_sub(1)?];
    let segment = state.segments.get(base).expect("a segment stays until a checkpoint covers it");
    let flushed = segment.flushed;
    assert!(segment.written < run.file_end && run.file_end <= segment.placed, "{run:?} settles at {}", segment.written);
    if run.file_end - flushed < least_bytes && !segment.sealed {
        return None;
    }
    bound.drain(..count);

    let whole = state.tail.batches_from_position(base, flushed).take_while(|(of, batch)| *of == base && batch.end <= run.file_end);
    let each = whole.map(|(_, batch)| Settled { segment_base: base, end: batch.end, first_frame: batch.ticket_first });
    let all = each.reduce(|before, next| Settled { first_frame: before.first_frame.min(next.first_frame), ..next });
    state.loose.settling.settled.extend(all);

    sum_up(state, base, run.file_end, run.file_end, alignment);
    let segment = state.segments.get_mut(base).expect("found above");
    segment.written = run.file_end;
    segment.flushed = run.file_end;
    segment.sum_marks = segment.sums.marks();
    // A partly filled block of this segment has been written again, whole.
    let is_replaced = |head: &mut BlockHead| head.segment_base == base;
    state.written_head.take_if(is_replaced);
    state.flushed_head.take_if(is_replaced);
    state.debug_check();
    Some((run, run.file_end - flushed))
}
