//! Counts the records that a change of settings would take from the partitions that this node leads. Nothing is changed.
//!
//! The count is one of offsets, so it includes markers and what compaction has removed.

use coreline_storage::StorageError;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};

use crate::config::shortening::{Compaction, Shortening, is_protected};
use crate::partition::{Partition, PartitionManager};
use crate::runtime::yield_budget::Pace;
use crate::time;

/// What expires within this time goes at once. Otherwise a retention of a few milliseconds would seem harmless while producers write.
const AT_ONCE_MS: i64 = 10_000;

/// The count of each part, in order. `None` means that this node cannot tell.
pub(in crate::partition) async fn losses<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(TopicPartition, Shortening)],
) -> Vec<Option<u64>> {
    let (mut pace, mut all) = (Pace::new(), Vec::with_capacity(parts.len()));
    for (id, shortening) in parts {
        pace.step().await;
        all.push(loss(partitions, *id, shortening, time::now_ms() + AT_ONCE_MS).await);
    }
    all
}

async fn loss<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, shortening: &Shortening, at_ms: i64) -> Option<u64> {
    let partition = partitions.get(id).ok()?;
    partition.check_epoch(LeaderEpoch::NONE).ok()?;
    let (log, start, limits) = (&partition.log, partition.log_start(), shortening.limits());
    let mut kept_from = log.start_with(limits, at_ms).await.ok()?;
    if partition.has_tier() && !shortening.drops_tier {
        kept_from = Box::pin(partition.tier_start_with(partitions.tiering.get()?, limits, at_ms, kept_from)).await?;
    }
    // The active segment stays only until it is rolled, which the next write may do.
    let is_too_large = u64::try_from(limits.bytes).is_ok_and(|most| log.size_bytes() > most);
    if kept_from <= start && is_too_large && is_protected(&partitions.image(), &partition.name()) {
        kept_from = log.log_end_offset();
    }
    let compacted = match shortening.compaction {
        Some(compaction) => newly_compacted(&partition, compaction, kept_from, at_ms).await.ok()?,
        None => 0,
    };
    Some((kept_from - start).max(0).unsigned_abs() + compacted)
}

/// The records from `from` on that compaction reaches only now. Each of them replaces at most one other; the keys are not read.
async fn newly_compacted<D: Disk>(partition: &Partition<D>, compaction: Compaction, from: Offset, at_ms: i64) -> Result<u64, StorageError> {
    let log = &partition.log;
    let older_than = |age_ms: i64| log.end_of_older(at_ms.saturating_sub(age_ms));
    let rolls = older_than(compaction.roll_ms).await? > log.active_base_offset();
    let sealed_to = if rolls { log.log_end_offset() } else { log.active_base_offset() };
    let to = if compaction.lag_ms > 0 { sealed_to.min(older_than(compaction.lag_ms).await?) } else { sealed_to };
    let from = match compaction.former_lag_ms {
        Some(lag_ms) => from.max(older_than(lag_ms.saturating_add(AT_ONCE_MS)).await?),
        None => from,
    };
    Ok((to - from).max(0).unsigned_abs())
}
