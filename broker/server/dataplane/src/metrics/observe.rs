//! Metrics about records: copied from the storage layer (totals with each snapshot, durations with each journal frame), and counted by
//! topic for produce and fetch.

use coreline_storage::journal::FrameCost;
use coreline_storage::store::StoreStats;
use coreline_wire::TopicId;

use super::registry::{Counter, Gauge, Timing};
use super::shard::ShardMetrics;

impl ShardMetrics {
    /// Copies the storage layer's counters; called before a snapshot.
    pub fn observe_store(&self, stats: &StoreStats) {
        self.total(Counter::JournalFrames, stats.journal_stats.frames);
        self.total(Counter::JournalBytes, stats.journal_stats.bytes);
        self.total(Counter::JournalFlushes, stats.journal_stats.flushes);
        self.total(Counter::AppendWaits, stats.backpressure);
        self.total(Counter::Checkpoints, stats.checkpoints);
        self.total(Counter::SegmentBytes, stats.segment_bytes_written);
        self.total(Counter::BypassedBytes, stats.placed_bytes);
        self.total(Counter::JournalRouteBytes, stats.journaled_bytes);
        self.total(Counter::PlacedRouteBytes, stats.placed_bytes - stats.behind_bytes);
        self.total(Counter::BehindRouteBytes, stats.behind_bytes);
        // Every shard of a disk has the same time, which must count once in their sum.
        self.total(Counter::DiskSaturated, if self.shard() == 0 { stats.saturated.as_millis() as u64 } else { 0 });
        self.set(Gauge::WriteAmplification, (stats.amplification * 1e3) as i64);
        self.total(Counter::DamagedBlocks, stats.damaged_blocks);
        self.total(Counter::CheckedBytes, stats.checked_bytes);
        self.total(Counter::ChecksumsRebuilt, stats.sidecars_rebuilt);
        self.set(Gauge::DiskFreeBytes, gauge(stats.free_bytes));
        self.set(Gauge::SpaceLow, i64::from(stats.space_low));
        self.total(Counter::SegmentsRemoved, stats.cleaned.segments_removed);
        self.total(Counter::SegmentBytesRemoved, stats.cleaned.bytes_removed);
        self.total(Counter::LogsRemoved, stats.cleaned.logs_removed);
        self.total(Counter::Compactions, stats.cleaned.compactions);
        self.total(Counter::CompactionBytesRead, stats.cleaned.compaction_bytes_read);
        self.total(Counter::CompactionBytesWritten, stats.cleaned.compaction_bytes_written);
        self.total(Counter::RecordsCompacted, stats.cleaned.records_compacted);
        self.total(Counter::ScrubbedBytes, stats.cleaned.scrubbed_bytes);
        self.set(Gauge::Partitions, gauge(stats.logs as u64));
        self.set(Gauge::JournalUsedBytes, gauge(stats.journal.bytes_used));
        let costs = &stats.journal_costs;
        self.set(Gauge::ReplicatedCostP50, gauge(costs.written.p50_ns));
        self.set(Gauge::ReplicatedCostP99, gauge(costs.written.p99_ns));
        self.set(Gauge::DurableCostP50, gauge(costs.durable.p50_ns));
        self.set(Gauge::DurableCostP99, gauge(costs.durable.p99_ns));
        self.set(Gauge::TailBytes, gauge(stats.tail_bytes as u64));
        self.set(Gauge::UnflushedBytes, gauge(stats.unflushed_bytes));
        self.set(Gauge::OpenSegmentFiles, gauge(stats.open_files as u64));
    }

    /// Counts an appended batch.
    #[inline]
    pub fn appended(&self, topic: TopicId, records: u64, bytes: u64) {
        self.inc(Counter::BatchesAppended);
        self.add(Counter::RecordsAppended, records);
        self.add(Counter::BytesAppended, bytes);
        self.traffic(topic, |traffic| {
            traffic.produces += 1;
            traffic.records_in += records;
            traffic.bytes_in += bytes;
        });
    }

    /// Counts that appended records came with acks=1, or else with acks=0.
    pub(crate) fn appended_without_all_acks(&self, topic: TopicId, records: u64, is_answered: bool) {
        self.traffic(topic, |traffic| traffic.records_by_acks[usize::from(is_answered)] += records);
    }

    /// Counts one partition of a fetch response.
    pub fn fetched(&self, topic: TopicId, bytes: u64) {
        self.fetched_from(topic, 1, bytes);
    }

    /// The same for several partitions of a topic.
    #[inline]
    pub(crate) fn fetched_from(&self, topic: TopicId, partitions: u64, bytes: u64) {
        self.add(Counter::BytesFetched, bytes);
        self.traffic(topic, |traffic| {
            traffic.fetches += partitions;
            traffic.bytes_out += bytes;
        });
    }

    /// Records the durations of one group commit; the callback of `Store::set_on_frame`.
    pub fn observe_frame(&self, cost: FrameCost) {
        self.time(Timing::JournalQueue, cost.queued_ns / 1000);
        self.time(Timing::JournalWrite, cost.write_ns / 1000);
        if cost.flush_ns > 0 {
            self.time(Timing::JournalFlush, cost.flush_ns / 1000);
        }
    }
}

fn gauge(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::super::topics::Traffic;
    use super::*;

    #[test]
    fn traffic_is_kept_of_the_topics_that_there_are() {
        let (metrics, [kept, gone]) = (ShardMetrics::new(0), [1, 2].map(|id| TopicId([id; 16])));
        for topic in [kept, gone, kept] {
            metrics.appended(topic, 3, 100);
            metrics.fetched(topic, 10);
        }
        assert_eq!((metrics.counter(Counter::RecordsAppended), metrics.counter(Counter::BytesFetched)), (9, 30));
        let traffic = Traffic { bytes_in: 200, records_in: 6, produces: 2, bytes_out: 20, fetches: 2, ..Traffic::default() };
        assert_eq!(metrics.topics(|topic| topic == kept), [(kept, traffic)]);
        assert_eq!(metrics.topics(|_| true).len(), 1, "a topic that is gone is forgotten");
    }

    #[test]
    fn a_frame_is_timed_by_its_parts() {
        let metrics = ShardMetrics::new(0);
        metrics.observe_frame(FrameCost { bytes: 4096, entries: 1, queued_ns: 5_000, write_ns: 70_000, flush_ns: 0 });
        metrics.observe_frame(FrameCost { bytes: 4096, entries: 1, queued_ns: 5_000, write_ns: 30_000, flush_ns: 900_000 });
        let timings = metrics.snapshot().timings;
        let sum = |t: Timing| timings[t as usize].as_ref().map_or((0, 0), |b| (b.count, b.sum_us));
        assert_eq!((sum(Timing::JournalQueue), sum(Timing::JournalWrite), sum(Timing::JournalFlush)), ((2, 10), (2, 100), (1, 900)));
    }
}
