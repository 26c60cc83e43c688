//! The counters and gauges of several stores as those of one. Free space, saturation and the costs of a write are those of the worst disk.

use crate::store::StoreStats;

pub(super) fn add(mut sum: StoreStats, one: StoreStats) -> StoreStats {
    macro_rules! add {
        ($($($field:ident).+),+) => { $(sum.$($field).+ += one.$($field).+;)+ };
    }
    add!(logs, dirty_logs, tail_bytes, tail_bytes_max, unflushed_bytes, checkpoints, segment_bytes_written, placed_bytes, open_files);
    add!(
        behind_bytes,
        journaled_bytes,
        backpressure,
        damaged_blocks,
        checked_bytes,
        sidecars_rebuilt,
        journal.bytes_used,
        journal.bytes_limit
    );
    add!(journal_stats.frames, journal_stats.frames_awaited, journal_stats.bytes, journal_stats.entries, journal_stats.data_bytes);
    add!(journal_stats.zero_bytes);
    add!(journal_stats.flushes, journal_stats.files_recycled, journal_stats.files_created, journal_stats.pushes_refused);
    add!(cleaned.segments_removed, cleaned.bytes_removed, cleaned.logs_removed, cleaned.compactions, cleaned.records_compacted);
    add!(cleaned.compaction_bytes_read, cleaned.compaction_bytes_written, cleaned.scrubbed_bytes);
    sum.free_bytes = sum.free_bytes.min(one.free_bytes);
    sum.cleaned.scrub_pass_seconds = sum.cleaned.scrub_pass_seconds.max(one.cleaned.scrub_pass_seconds);
    sum.amplification = sum.amplification.max(one.amplification);
    sum.saturated = sum.saturated.max(one.saturated);
    sum.space_low |= one.space_low;
    if one.journal_costs.durable.p99_ns > sum.journal_costs.durable.p99_ns {
        sum.journal_costs = one.journal_costs;
    }
    sum
}
