//! Read-only lookups on the owner shard: offsets by time and by epoch, log sizes, producers.

use std::rc::Rc;
use std::time::Instant;

use coreline_storage::TimestampOffset;
use coreline_storage::io::Disk;
use coreline_storage::log::producer_state::ActiveProducer;
use coreline_wire::TopicPartition;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};
use futures_util::stream::{self, StreamExt};

use crate::error::storage_error_code;
use crate::partition::messages::{EpochFound, EpochQuery, LogSize, OffsetFound, OffsetQuery};
use crate::partition::replica::leader::LeaderState;
use crate::partition::{Partition, PartitionManager};
use crate::runtime::yield_budget::{Pace, STEPS_PER_TURN};
use crate::time;

/// Searches in tiers that one request has under way on a shard: as many as the node has threads for.
const SEARCHES_AT_ONCE: usize = 16;

/// The protocol's negative timestamps.
pub mod marker {
    /// Offset after the last readable record.
    pub const LATEST: i64 = -1;
    /// First offset of the log.
    pub const EARLIEST: i64 = -2;
    /// Offset of the record with the largest timestamp (KIP-734).
    pub const MAX_TIMESTAMP: i64 = -3;
    /// First offset that is on this node (KIP-405).
    pub const EARLIEST_LOCAL: i64 = -4;
    /// Last offset in tiered storage (KIP-1005).
    pub const LATEST_TIERED: i64 = -5;
    /// First offset not yet in tiered storage.
    pub const EARLIEST_PENDING_UPLOAD: i64 = -6;
    /// Those below this one never come from a client.
    pub(super) const ARRIVALS: i64 = i64::MIN / 2;

    /// Asks when the record at this offset has arrived.
    pub fn arrival_of(offset: i64) -> i64 {
        i64::MIN + offset.clamp(0, i64::MAX / 2)
    }
}

/// Answers each query in order.
pub async fn list_offsets<D: Disk>(partitions: &PartitionManager<D>, queries: &[OffsetQuery]) -> Vec<OffsetFound> {
    let (mut answers, began) = (Vec::with_capacity(queries.len()), time::now());
    let (mut pace, mut searches) = (Pace::new(), Vec::new());
    for query in queries {
        pace.step().await;
        let found = match partitions.get(query.partition) {
            Err(code) => OffsetFound::failed(code),
            Ok(partition) if partition.has_tier() && matches!(query.timestamp, marker::MAX_TIMESTAMP | 0..) => {
                searches.push((answers.len(), partition, query));
                OffsetFound::failed(ErrorCode::RequestTimedOut)
            }
            Ok(partition) => list_offset(partitions, &partition, query, began).await,
        };
        answers.push(found);
    }
    // These wait for the store, so they do that side by side.
    for some in searches.chunks(STEPS_PER_TURN) {
        let search = async |(place, partition, query): &(usize, Rc<Partition<D>>, &OffsetQuery)| {
            (*place, Box::pin(list_offset(partitions, partition, query, began)).await)
        };
        let found: Vec<_> = Box::pin(stream::iter(some).map(&search).buffer_unordered(SEARCHES_AT_ONCE).collect()).await;
        found.into_iter().for_each(|(place, found)| answers[place] = found);
        pace.steps(some.len()).await;
    }
    answers
}

async fn list_offset<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    query: &OffsetQuery,
    began: Instant,
) -> OffsetFound {
    let is_known = !query.committed_only || partition.knows_transactions().await;
    if let Err(code) = partition.check_epoch(query.current_leader_epoch) {
        return OffsetFound::failed(code);
    }
    let (log, end) = (&partition.log, if query.committed_only { partition.last_stable_offset() } else { partition.high_watermark.get() });
    let found = |offset, timestamp, leader_epoch| OffsetFound { error: ErrorCode::None, offset, timestamp, leader_epoch };
    let with_epoch = |offset: Option<Offset>| match offset.map(|offset| (offset, partition.epoch_at(offset))) {
        None => found(Offset::NONE, -1, LeaderEpoch::NONE),
        // An empty log has no epoch. Its next record gets the current one.
        Some((offset, epoch)) if epoch < LeaderEpoch::ZERO && !partition.is_remote(offset) => found(offset, -1, partition.leader_epoch()),
        Some((offset, epoch)) => found(offset, -1, epoch),
    };
    // An answer that depends on the high watermark must not be lower than one of the previous leader (KIP-207).
    let is_behind = partition.as_leader(LeaderState::is_behind_earlier_leader) == Some(true);
    let result = match query.timestamp {
        marker::LATEST | marker::MAX_TIMESTAMP if is_behind => return OffsetFound::failed(ErrorCode::OffsetNotAvailable),
        marker::LATEST | marker::MAX_TIMESTAMP | 0.. if !is_known => return OffsetFound::failed(ErrorCode::OffsetNotAvailable),
        marker::LATEST => return found(end, -1, partition.leader_epoch()),
        marker::EARLIEST => return with_epoch(Some(partition.log_start())),
        marker::EARLIEST_LOCAL => return with_epoch(Some(log.log_start_offset().max(partition.log_start()))),
        marker::LATEST_TIERED => return with_epoch(partition.tier_ends().last_uploaded),
        marker::EARLIEST_PENDING_UPLOAD => return with_epoch(partition.tier_ends().first_pending),
        ..marker::ARRIVALS => {
            let known = Box::pin(log.find_arrival(Offset::new(query.timestamp - i64::MIN), time::now_ms())).await;
            let (until, by_ms) = known.unwrap_or((Offset::NONE, -1));
            return found(until, by_ms, LeaderEpoch::NONE);
        }
        marker::MAX_TIMESTAMP => log.max_timestamp(end).await,
        timestamp => log.offset_for_timestamp(timestamp, end).await,
    };
    // The tier comes second, so that it has what local retention has removed during the first search.
    let result = match result {
        Ok(local) if partition.tier().is_some() => match Box::pin(with_tier(partitions, partition, query.timestamp, local, began)).await {
            Ok(record) => Ok(record.filter(|record| record.offset < end)),
            Err(code) => return OffsetFound::failed(code),
        },
        result => result,
    };
    match result {
        Ok(Some(record)) => found(record.offset, record.timestamp_ms, record.leader_epoch),
        Ok(None) if is_behind => OffsetFound::failed(ErrorCode::OffsetNotAvailable),
        Ok(None) => found(Offset::NONE, -1, LeaderEpoch::NONE),
        Err(error) => {
            tracing::error!(partition = %partition.id, topic = %partition.topic, timestamp = query.timestamp, %error, "offset lookup failed");
            OffsetFound::failed(storage_error_code(&error))
        }
    }
}

/// The better of the log's answer and the tier's.
async fn with_tier<D: Disk>(
    partitions: &PartitionManager<D>,
    partition: &Partition<D>,
    timestamp: i64,
    local: Option<TimestampOffset>,
    began: Instant,
) -> Result<Option<TimestampOffset>, ErrorCode> {
    // The log start is committed, and the log is about to follow.
    if local.is_some_and(|record| record.offset < partition.log_start()) {
        return Err(ErrorCode::OffsetNotAvailable);
    }
    let since_ms = Some(timestamp).filter(|timestamp| *timestamp != marker::MAX_TIMESTAMP);
    let both = partition.search_tier(partitions.tiering.get(), since_ms, began).await?.into_iter().chain(local);
    Ok(both.min_by_key(|record| (if since_ms.is_some() { 0 } else { record.timestamp_ms.saturating_neg() }, record.offset)))
}

/// Answers each query in order.
pub async fn epoch_ends<D: Disk>(partitions: &PartitionManager<D>, queries: &[EpochQuery]) -> Vec<EpochFound> {
    let (mut pace, mut all) = (Pace::new(), Vec::with_capacity(queries.len()));
    for query in queries {
        pace.step().await;
        all.push(epoch_end(partitions, query));
    }
    all
}

fn epoch_end<D: Disk>(partitions: &PartitionManager<D>, query: &EpochQuery) -> EpochFound {
    let checked = partitions.get(query.partition).and_then(|p| p.check_epoch(query.current_leader_epoch).map(|()| p));
    match checked {
        Err(error) => EpochFound { error, leader_epoch: LeaderEpoch::NONE, end_offset: Offset::NONE },
        // The end of that epoch may not be copied yet, and a consumer would take the log end for a truncation.
        Ok(partition) if partition.is_filling() && query.leader_epoch >= partition.log.latest_epoch() => EpochFound {
            error: crate::partition::lifecycle::closed::NOT_YET,
            leader_epoch: LeaderEpoch::NONE,
            end_offset: EpochFound::OPEN_END,
        },
        Ok(partition) => {
            let (leader_epoch, end_offset) = partition.epoch_end_offset(query.leader_epoch);
            EpochFound { error: ErrorCode::None, leader_epoch, end_offset }
        }
    }
}

/// The size of each log, in order. `None` means that the log is not on this shard or cannot be used.
pub(crate) async fn log_sizes<D: Disk>(partitions: &PartitionManager<D>, asked: &[TopicPartition]) -> Vec<Option<LogSize>> {
    let (mut pace, mut all) = (Pace::new(), Vec::with_capacity(asked.len()));
    for id in asked {
        pace.step().await;
        let open = partitions.get(*id).ok().zip(partitions.stores().home(*id)).map(|(partition, disk)| {
            let (bytes, records) = (partition.log.size_bytes(), partition.log.log_end_offset() - partition.log.log_start_offset());
            let lag = |copied: u64| (records as f64 * bytes.saturating_sub(copied) as f64 / bytes.max(1) as f64).ceil() as i64;
            let future = partitions.stores().arrival(*id).map(|arrival| (arrival, lag(arrival.bytes)));
            LogSize { bytes, offset_lag: partition.offset_lag(), disk, future }
        });
        all.push(open.or_else(|| partitions.resting_size(*id)));
    }
    all
}

/// The active producers of each log, in order.
pub async fn producers<D: Disk>(partitions: &PartitionManager<D>, asked: &[TopicPartition]) -> Vec<Result<Vec<ActiveProducer>, ErrorCode>> {
    let (mut pace, mut all) = (Pace::new(), Vec::with_capacity(asked.len()));
    for id in asked {
        pace.step().await;
        let found = match partitions.get(*id) {
            Err(code) => Err(code),
            Ok(partition) => partition.log.producers().await.map_err(|error| storage_error_code(&error)),
        };
        all.push(found);
    }
    all
}
