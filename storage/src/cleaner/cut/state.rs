//! Changes a log in memory to what its committed cut says: everything that stays is durable in its segments, as after a start. Pure.

use coreline_wire::ids::Offset;

use super::prepare::Prepared;
use crate::log::state::LogState;
use crate::log::write::ack_progress::AckProgress;

/// What the log no longer uses.
pub(super) struct Released {
    /// Ids of its chunks of memory.
    pub(super) chunks: Vec<u64>,
    /// Base offsets of the segments that were removed or shortened.
    pub(super) segments: Vec<Offset>,
    /// Bytes that counted as not flushed.
    pub(super) unflushed: u64,
}

/// Applies the cut.
pub(super) fn apply(state: &mut LogState, cut: Prepared, alignment: u32) -> Released {
    let Prepared { entry, active, head, producers, .. } = cut;
    let unflushed = state.segments.iter().map(|s| u64::from(s.size - s.flushed)).sum();
    let chunks = state.drop_chunks_up_to(Offset::MAX);
    let last_block_was_sent = active.sent > active.size & !(alignment - 1);
    let segments = state.segments.cut(active, |base| entry.keeps_segment(base));
    for segment in state.segments.iter_mut().filter(|s| s.sealed && !s.trimmed) {
        if segment.flushed < segment.size {
            (segment.flushed, segment.sum_marks) = (segment.size, segment.sums.marks());
        }
        (segment.trimmed, segment.allocated) = (true, u64::from(segment.size));
    }
    (state.head_missing, state.image_needed) = (false, head.is_some());
    (state.written_head, state.flushed_head) = (head.clone(), head);

    state.epochs = entry.epochs.clone();
    (state.log_start, state.high_watermark, state.lone_end) = (entry.log_start, entry.high_watermark, entry.lone_end);
    // The entry may name the snapshot that was there before.
    let saved_void_below = state.saved_void_below;
    state.set_producers(producers, true);
    (state.producers_changed, state.saved_void_below) = (false, state.saved_void_below.min(saved_void_below));
    (state.durable_end, state.ack_progress) = (entry.point.offset, AckProgress::new(entry.point.offset));
    state.read_marks.clear();
    state.loose.cut();
    state.cleaned_to = None;
    (state.saved, state.producers_amended) = (entry, None);
    if last_block_was_sent {
        // The next append would write that block again.
        state.roll_active();
    }
    state.check();
    Released { chunks, segments, unflushed }
}
