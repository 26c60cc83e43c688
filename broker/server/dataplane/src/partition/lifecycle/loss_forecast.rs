//! Counts the records that a change of settings would take from the partitions that this node leads, and when. Nothing is changed.
//!
//! The count is one of offsets, so it includes markers and what compaction has removed. Keys are not read.

use coreline_storage::StorageError;
use coreline_storage::cleaner::retention::Limits;
use coreline_storage::io::Disk;
use coreline_wire::TopicPartition;
use coreline_wire::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::config::shortening::{Ageing, Compaction, Shortening};
use crate::partition::{Partition, PartitionManager};
use crate::runtime::yield_budget::Pace;
use crate::time;

/// What expires within this time goes at once. Otherwise a retention of a few milliseconds would seem harmless while producers write.
const AT_ONCE_MS: i64 = 10_000;

/// What a partition is asked. It is part of a message between nodes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Question {
    /// In what it would keep less.
    pub shortening: Shortening,
    /// How far [`Forecast::expiring`] looks ahead.
    pub within_ms: i64,
}

/// At most so many of the present records go. No record counts twice. It is part of a message between nodes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Forecast {
    /// With the change.
    pub at_once: u64,
    /// Those that expire within the time of the question.
    pub expiring: u64,
    /// Those that compaction may take when their segments are closed.
    pub compacted: u64,
    /// Those that go after that time, but sooner than they would have.
    pub later: u64,
}

impl std::ops::AddAssign for Forecast {
    fn add_assign(&mut self, other: Forecast) {
        self.at_once = self.at_once.saturating_add(other.at_once);
        self.expiring = self.expiring.saturating_add(other.expiring);
        self.compacted = self.compacted.saturating_add(other.compacted);
        self.later = self.later.saturating_add(other.later);
    }
}

/// The forecast for each part, in order. `None` means that this node cannot tell.
pub(in crate::partition) async fn losses<D: Disk>(
    partitions: &PartitionManager<D>,
    parts: &[(TopicPartition, Question)],
) -> Vec<Option<Forecast>> {
    let (mut pace, mut all) = (Pace::new(), Vec::with_capacity(parts.len()));
    for (id, question) in parts {
        pace.step().await;
        all.push(Box::pin(loss(partitions, *id, question, time::now_ms())).await);
    }
    all
}

async fn loss<D: Disk>(partitions: &PartitionManager<D>, id: TopicPartition, question: &Question, now_ms: i64) -> Option<Forecast> {
    let partition = partitions.get(id).ok()?;
    partition.check_epoch(LeaderEpoch::NONE).ok()?;
    let (shortening, ahead_ms) = (&question.shortening, question.within_ms.saturating_add(AT_ONCE_MS));
    let (log, start, limits) = (&partition.log, partition.log_start(), shortening.limits());
    let (from_arrival, keeps_tier) = (shortening.ageing == Ageing::FromArrival, partition.has_tier() && !shortening.drops_tier);
    let start_after = async |ahead_ms: i64| {
        let local = log.start_with(limits, from_arrival, now_ms, ahead_ms).await.ok()??;
        match keeps_tier {
            true => {
                partition.tier_start_with(partitions.tiering.get()?, (limits, from_arrival), now_ms.saturating_add(ahead_ms), local).await
            }
            false => Some(local),
        }
    };
    let kept_now = start_after(AT_ONCE_MS).await?.max(start);
    let mut kept_soon = start_after(ahead_ms).await?.max(kept_now);
    let (then_ms, end) = (now_ms.saturating_add(ahead_ms), log.log_end_offset());
    if let Some((bytes, roll_ms)) = shortening.oversize
        && i64::from(log.active_segment().1) > bytes
        && log.end_of_older(then_ms.saturating_sub(roll_ms)).await.ok()? > log.active_segment().0
    {
        kept_soon = end;
    }
    let compacted = match shortening.compaction {
        Some(compaction) => reached(&partition, compaction, shortening.hastens(), kept_soon, (now_ms, then_ms)).await.ok()?,
        None => 0,
    };
    let between = |from: Offset, to: Offset| (to - from).max(0).unsigned_abs();
    let sooner = match () {
        () if shortening.concerns_all() && (limits != Limits::NONE || shortening.compaction.is_some()) => between(kept_soon, end),
        // The closed segments stay as they are.
        () if shortening.hastens() => between(log.active_segment().0.max(kept_soon), end),
        () if shortening.concerns_all() => 0,
        // A pack does not tell when each record came. None stays for more than the present retention from now.
        () if keeps_tier => between(kept_soon, start_after(partition.config().log.retention_ms).await?),
        () => log.outlasting(limits.ms, now_ms).await.ok()?.saturating_sub(between(start, kept_soon)),
    };
    Some(Forecast {
        at_once: between(start, kept_now),
        expiring: between(kept_now, kept_soon),
        compacted,
        later: sooner.saturating_sub(compacted),
    })
}

/// The records from `from` on that compaction may remove by `then_ms`, unless the change gives it nothing new to do.
async fn reached<D: Disk>(
    partition: &Partition<D>,
    compaction: Compaction,
    is_hastened: bool,
    from: Offset,
    (now_ms, then_ms): (i64, i64),
) -> Result<u64, StorageError> {
    let log = &partition.log;
    let to = if compaction.lag_ms > 0 { log.end_of_older(then_ms.saturating_sub(compaction.lag_ms)).await? } else { log.log_end_offset() };
    let was_reached = match compaction.former_lag_ms.filter(|_| !is_hastened) {
        Some(lag_ms) => log.end_of_older(now_ms.saturating_sub(lag_ms)).await? >= to,
        None => false,
    };
    Ok(if was_reached { 0 } else { (to - from).max(0).unsigned_abs() })
}
