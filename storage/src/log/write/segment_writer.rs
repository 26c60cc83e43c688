//! The one writer of a log's segments, for the flusher and the binder: opens the file, reserves space, gathers the bytes from the tail and
//! writes them. The callers decide what is written and when, and hold `LogInner::is_written` meanwhile.

use std::rc::Rc;

use coreline_wire::ids::Offset;

use super::bulk::meter;
use crate::error::StorageResult;
use crate::io::{Disk, DiskBuffer, DiskFile, Gathered, OpenMode};
use crate::limits::ALIGNMENT_MIN;
use crate::log::LogInner;
use crate::log::shard_logs::ShardLogs;
use crate::log::state::LogState;
use crate::log::tail::Tail;
use crate::segment::name;
use crate::segment::sums::{SUM_BLOCK_BYTES, SegmentSums};

/// Most runs of blocks that a write takes from the tail itself; the rest is copied. The kernel takes 1,024 parts.
const LENT_RUNS_MAX: usize = 256;
/// Segments below this size get no reservation, unless their size is set ahead.
const RESERVE_FROM_BYTES: u64 = 1 << 20;

/// One write to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) struct SegmentWrite {
    /// The segment.
    pub segment_base: Offset,
    /// Aligned position of the first byte.
    pub from: u32,
    /// Position after the last byte of batches; the rest of its block is padding.
    pub to: u32,
    /// More may be appended to the last block: it was written before it was full.
    pub partial: bool,
}

/// What holds for the bytes of a write when it has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    Written,
    Durable,
}

/// What is prepared ahead of a growing segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ahead {
    Space,
    /// A write below the size needs no thread of the kernel. Only for anchored logs, whose files a start cuts back. Without `flushes` the
    /// caller makes the size durable before the next durable write.
    SpaceAndSize {
        flushes: bool,
    },
}

/// Writes to an open segment. Any error but that of a full disk ends the store.
pub(super) async fn write_to<D: Disk>(
    store: &ShardLogs<D>,
    file: &D::File,
    position: u32,
    bytes: Gathered<D::Buffer>,
    until: Until,
) -> StorageResult<()> {
    let bytes = Rc::new(bytes);
    let written = match until {
        Until::Written => file.write_gathered(bytes.clone(), u64::from(position)).await,
        Until::Durable => file.write_gathered_durably(bytes.clone(), u64::from(position)).await,
    };
    store.poison.guard_unless_full(written)?;
    store.segment_bytes_written.update(|before| before + bytes.buffer.len() as u64);
    meter::report_if_due(store);
    if let Some(bytes) = Rc::into_inner(bytes) {
        store.open.buffers().put(bytes.buffer);
    }
    Ok(())
}

/// The bytes of a write: what the last block held already, then batches from the tail, then padding.
pub(super) fn gather<D: Disk>(store: &ShardLogs<D>, state: &LogState, step: &SegmentWrite) -> Gathered<D::Buffer> {
    let len = (step.to - step.from) as usize;
    let mut buffer = store.open.buffers().take(&store.disk, len.next_multiple_of(store.disk.alignment()));
    let bytes = buffer.bytes_mut();
    bytes[len..].fill(0);
    let mut from = step.from;
    if let Some(head) = state.written_head.as_ref().filter(|h| h.segment_base == step.segment_base && h.start == step.from) {
        bytes[..head.bytes.len()].copy_from_slice(&head.bytes);
        from = head.end();
    }
    let mut copy = |from: u32, to: u32| {
        let copied = state.tail.copy_to(step.segment_base, from, to, &mut bytes[(from - step.from) as usize..]);
        assert_eq!(copied, (to - from) as usize, "unflushed bytes of segment {} left the memory", step.segment_base);
    };
    let mut lent = Vec::new();
    let lent_max = if store.disk.alignment() == ALIGNMENT_MIN { LENT_RUNS_MAX } else { 0 };
    for (position, blocks) in state.tail.blocks(step.segment_base, from, step.to).take(lent_max) {
        copy(from, position);
        from = position + blocks.as_ref().len() as u32;
        lent.push(((position - step.from) as usize, blocks));
    }
    copy(from, step.to);
    Gathered { buffer, lent }
}

/// Carries the checksums of a segment on to `to`: from memory, so that they say what the disk ought to hold. `write_end` is where the
/// write ends that these bytes belong to.
pub(super) fn sum_up(state: &mut LogState, base: Offset, to: u32, write_end: u32, alignment: u32) {
    let LogState { segments, tail, .. } = state;
    let Some(segment) = segments.get_mut(base) else { return };
    let crossing = tail.batches_from_position(base, write_end).next().filter(|(of, _)| *of == base);
    let boundary = crossing.map_or(write_end, |(_, batch)| batch.position.min(write_end));
    sum_from_tail(&mut segment.sums, tail, base, to, alignment, boundary);
}

/// Hashes only the bytes for which the tail has no early sum. `boundary` is where the last whole batch ends.
fn sum_from_tail(sums: &mut SegmentSums, tail: &Tail, base: Offset, to: u32, alignment: u32, boundary: u32) {
    let last_aligned = to - to % alignment;
    if boundary == sums.end() {
        sums.extend(boundary, &[], alignment, boundary);
    }
    while sums.end() < to {
        let from = sums.end();
        let block = from / SUM_BLOCK_BYTES;
        // A checkpoint needs the sums at the last two, so no step passes over them.
        let stops = [to, (block + 1) * SUM_BLOCK_BYTES, boundary, last_aligned];
        let end = stops.into_iter().filter(|stop| *stop > from).fold(to, u32::min);
        let whole = if end.is_multiple_of(SUM_BLOCK_BYTES) { tail.early_sum(base, block) } else { None };
        if let Some(sum) = whole {
            sums.adopt(block, sum, boundary);
        } else if let Some(prefix) = tail.early_prefix(base, from, end) {
            sums.adopt_prefix(prefix, alignment, boundary);
        }
        for bytes in tail.shares(base, sums.end(), end) {
            sums.extend(sums.end(), bytes.as_ref(), alignment, boundary);
        }
        assert_eq!(sums.end(), end, "bytes of segment {base} left the memory before they were hashed");
    }
}

/// The segment's file, opened or created.
pub(crate) async fn segment_file<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset) -> StorageResult<D::File> {
    let key = (log.tp, base);
    if let Some(file) = store.open.files().direct(key) {
        return Ok(file);
    }
    let path = log.path(&name::log_file(base));
    let exists = log.state.borrow().segments.get(base).is_some_and(|s| s.on_disk);
    let file = if exists {
        loop {
            // Compaction may put another file in its place meanwhile.
            let swaps = log.steady().await;
            let file = store.disk.open(&path, OpenMode::ReadWrite).await?;
            if log.swaps.get() == swaps {
                break file;
            }
        }
    } else {
        let file = store.disk.open(&path, OpenMode::CreateNew).await?;
        if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
            segment.on_disk = true;
        }
        file
    };
    // The descriptor of a segment that was removed meanwhile would never be closed.
    if !log.state.borrow().is_without(base) {
        store.open.files().put_direct(key, file.clone());
    }
    Ok(file)
}

/// Prepares the file for a write and those after it, in doubling steps. A failure is not an error: the write itself may still succeed.
pub(super) async fn reserve_space<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, file: &D::File, step: &SegmentWrite, ahead: Ahead) {
    let alignment = store.disk.alignment() as u64;
    let end = u64::from(step.to).next_multiple_of(alignment);
    let (prepared, unit) = match (log.state.borrow().segments.get(step.segment_base), ahead) {
        (Some(segment), Ahead::Space) if !segment.sealed && end >= RESERVE_FROM_BYTES => (segment.allocated, RESERVE_FROM_BYTES),
        (Some(segment), Ahead::SpaceAndSize { .. }) if !segment.sealed => (segment.extended.max(u64::from(step.from)), alignment),
        _ => return,
    };
    if end <= prepared || store.config.preallocate_step_bytes == 0 {
        return;
    }
    let limit = u64::from(log.config.borrow().segment_bytes).next_multiple_of(alignment);
    let target = (end + end.min(store.config.preallocate_step_bytes)).next_multiple_of(unit).min(limit.max(end));
    if !store.space.may_reserve(target - end) {
        return;
    }
    let reserved = match ahead {
        Ahead::Space => file.allocate(prepared, target - prepared).await,
        Ahead::SpaceAndSize { .. } => file.extend(prepared, target - prepared).await,
    };
    let is_prepared = match reserved {
        // A durable write does not make the size durable that was set before it.
        Ok(()) => {
            ahead != (Ahead::SpaceAndSize { flushes: true })
                || planted!(SizeAheadNotFlushed)
                || store.poison.guard(file.sync().await).is_ok()
        }
        Err(error) if error.is_disk_full() => {
            // The call may have done a part. The write needs less and may still find its place.
            if let Err(error) = give_back(store, log, file, step.segment_base).await {
                store.poison.set(&error);
            }
            false
        }
        Err(error) => {
            tracing::warn!(%error, "cannot preallocate disk space for the segment");
            // Not tried again for each write, and cut back like any other in case it has done a part.
            true
        }
    };
    if is_prepared && let Some(segment) = log.state.borrow_mut().segments.get_mut(step.segment_base) {
        segment.allocated = segment.allocated.max(target);
        if ahead != Ahead::Space {
            segment.extended = target;
        }
    }
}

/// Ends the file with its last written block, which frees what was prepared ahead.
pub(crate) async fn give_back<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, file: &D::File, base: Offset) -> StorageResult<()> {
    let Some(used) = log.state.borrow().segments.get(base).map(|segment| segment.written.max(segment.placed)) else { return Ok(()) };
    // Never longer than it is: its size may be all that shows a loss.
    let size = u64::from(used).next_multiple_of(store.disk.alignment() as u64).min(file.size().await?);
    file.truncate(size).await?;
    store.poison.guard(file.sync().await)?;
    if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
        segment.allocated = size;
        segment.extended = size;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::io::ChunkPool;
    use crate::journal::{EntryData, Ticket};
    use crate::log::tail::TailBatch;

    /// A tail with batches of these sizes, each loose or not, and the end of each.
    fn tail_of(pool: &ChunkPool, data: &[u8], batches: &[(u32, bool)]) -> (Tail, Vec<u32>) {
        let mut tail = Tail::default();
        let mut ends = Vec::new();
        for (number, &(size, is_loose)) in (0..).zip(batches) {
            let position = ends.last().copied().unwrap_or(0);
            let batch = TailBatch {
                position,
                end: position + size,
                base_offset: Offset::new(number),
                next_offset: Offset::new(number + 1),
                max_timestamp_ms: 0,
                ticket_first: Ticket(0),
                ticket: if is_loose { Ticket::LOOSE } else { Ticket(0) },
            };
            let (head, rest) = data[position as usize..batch.end as usize].split_at(61);
            tail.reserve(pool, number as u64, Offset::ZERO, position, size as usize, 128 << 10).unwrap();
            tail.push(batch, EntryData([head, rest]));
            ends.push(batch.end);
        }
        (tail, ends)
    }

    proptest! {
        #[test]
        fn early_sums_give_the_same_sums_and_marks_as_the_bytes(
            batches in prop::collection::vec((prop_oneof![61u32..3000, 61u32..150_000, Just(4096), Just(65_536)], any::<bool>()), 1..16),
            writes in prop::collection::vec((1u32..120_000, 0u8..3), 1..24),
            alignment in prop_oneof![Just(4096u32), Just(16_384)],
        ) {
            let size: u32 = batches.iter().map(|(size, _)| size).sum();
            let data: Vec<u8> = (0..size).map(|at| (at % 251) as u8).collect();
            let pool = ChunkPool::new(64 << 20);
            let (tail, ends) = tail_of(&pool, &data, &batches);
            let last_end = |position: u32| ends.iter().copied().rfind(|end| *end <= position).unwrap_or(0);
            let mut from_tail = SegmentSums::default();
            let mut from_bytes = SegmentSums::default();
            for (step, kind) in writes {
                let from = from_bytes.end();
                let batch_end = ends.iter().copied().find(|end| *end >= from + step).unwrap_or(size);
                let to = match kind {
                    0 => batch_end,
                    1 => batch_end - batch_end % alignment,
                    _ => (from + step).next_multiple_of(alignment).min(size),
                };
                if to > from {
                    sum_from_tail(&mut from_tail, &tail, Offset::ZERO, to, alignment, last_end(to));
                    from_bytes.extend(from, &data[from as usize..to as usize], alignment, last_end(to));
                    prop_assert_eq!(&from_tail, &from_bytes);
                }
            }
        }
    }
}
