//! Decides about one append: whether it is a retry, whether it is valid, its offsets, epoch and timestamp, and whether the segment rolls
//! first. Pure.
//!
//! Caller: `log/write/appender.rs`, which executes the plan.

use coreline_wire::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use coreline_wire::record::{BatchHeader, TimestampType};

use crate::config::LogConfig;
use crate::log::producer_state::{BatchMark, ProducerBatch, ProducerError, ProducerTable, ProducerVerdict};
use crate::log::{AppendContext, AppendError, AppendOrigin};
use crate::segment::Segment;

/// The parts of a log that an append depends on.
#[derive(Clone, Copy, Debug)]
pub struct AppendView<'a> {
    /// The log's configuration.
    pub config: &'a LogConfig,
    /// The log's producers.
    pub producers: &'a ProducerTable,
    /// The active segment.
    pub active: &'a Segment,
    /// Newest leader epoch in the log, -1 for none.
    pub latest_epoch: LeaderEpoch,
    /// A number that differs between logs, for `segment.jitter.ms`.
    pub salt: u64,
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum AppendPlan {
    /// It is already in the log: do nothing.
    Duplicate(BatchMark),
    /// Append it.
    Append(Placement),
}

/// Offsets, epoch and time that a batch gets in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Offset of its first record.
    pub base_offset: Offset,
    /// Offset after its last record.
    pub next_offset: Offset,
    /// Leader epoch stamped on it.
    pub leader_epoch: LeaderEpoch,
    /// The broker's time stamped on it.
    pub log_append_time_ms: Option<i64>,
    /// Largest timestamp it has in the log.
    pub max_timestamp_ms: i64,
    /// Start a new segment first.
    pub roll: bool,
}

/// Makes the decision.
#[inline]
pub fn plan(view: &AppendView<'_>, header: &BatchHeader, ctx: &AppendContext) -> Result<AppendPlan, AppendError> {
    let bytes = header.size_bytes();
    let config = view.config;
    let from_client = ctx.origin == AppendOrigin::Client;
    // The leader may have a larger `segment.bytes`: such a batch gets a segment of its own.
    if bytes > config.segment_bytes as usize && !ctx.origin.is_replica() {
        return Err(AppendError::LargerThanSegment { bytes, bytes_max: config.segment_bytes as usize });
    }
    if from_client && bytes > config.max_message_bytes as usize {
        return Err(AppendError::TooLarge { bytes, bytes_max: config.max_message_bytes as usize });
    }
    if from_client && let Some(batch) = &producer_batch(header) {
        match view.producers.check_as(batch, header.attributes.is_transactional()) {
            Ok(ProducerVerdict::Append) if !view.producers.has_room_for(batch.producer_id) => return Err(AppendError::TooManyProducers),
            Ok(ProducerVerdict::Append) => {}
            Ok(ProducerVerdict::Duplicate(mark)) => return Ok(AppendPlan::Duplicate(mark)),
            Err(error) => return Err(refused(batch.producer_id, error)),
        }
        if !header.attributes.is_transactional() && view.producers.open_transaction(batch.producer_id).is_some() {
            return Err(AppendError::InTransaction(batch.producer_id));
        }
    }
    let end = view.active.next_offset;
    let (base_offset, leader_epoch) = match ctx.origin {
        AppendOrigin::Client | AppendOrigin::Coordinator => (end, ctx.leader_epoch),
        AppendOrigin::Replica | AppendOrigin::ReplicaOfCoordinator => {
            (Offset::new(header.base_offset), LeaderEpoch::new(header.partition_leader_epoch))
        }
    };
    // A leader that has compacted its log sends batches with gaps between them.
    if base_offset < end {
        return Err(AppendError::OffsetMismatch { expected: end, found: base_offset });
    }
    if leader_epoch < view.latest_epoch {
        return Err(AppendError::EpochBackwards { current: view.latest_epoch, found: leader_epoch });
    }
    if header.last_offset_delta < 0 {
        return Err(AppendError::OffsetOverflow(base_offset));
    }
    let next_offset = base_offset.checked_add(i64::from(header.last_offset_delta) + 1).ok_or(AppendError::OffsetOverflow(base_offset))?;
    if from_client {
        check_timestamps(config, header, ctx.now_ms)?;
    }
    let stamped = config.timestamp_type == TimestampType::LogAppendTime && !ctx.origin.is_replica();
    let log_append_time_ms = stamped.then_some(ctx.now_ms);
    let max_timestamp_ms = log_append_time_ms.unwrap_or(header.max_timestamp);
    let place = RollQuestion { bytes, next_offset, max_timestamp_ms, now_ms: ctx.now_ms };
    Ok(AppendPlan::Append(Placement {
        base_offset,
        next_offset,
        leader_epoch,
        log_append_time_ms,
        max_timestamp_ms,
        roll: must_roll(view, &place),
    }))
}

/// The sequence numbers of an idempotent producer's batch; control batches have none.
#[inline]
pub(crate) fn producer_batch(header: &BatchHeader) -> Option<ProducerBatch> {
    let idempotent = header.producer_id >= 0 && header.base_sequence >= 0 && !header.attributes.is_control();
    idempotent.then_some(ProducerBatch {
        producer_id: ProducerId::new(header.producer_id),
        epoch: ProducerEpoch::new(header.producer_epoch),
        first_sequence: header.base_sequence,
        last_offset_delta: header.last_offset_delta,
    })
}

/// Facts of the new batch that decide whether the active segment rolls.
struct RollQuestion {
    bytes: usize,
    next_offset: Offset,
    max_timestamp_ms: i64,
    now_ms: i64,
}

#[inline]
fn must_roll(view: &AppendView<'_>, batch: &RollQuestion) -> bool {
    let (config, active) = (view.config, view.active);
    if active.size == 0 {
        return false;
    }
    let full = active.size as usize + batch.bytes > config.segment_bytes as usize;
    let index_full = active.unloaded_bytes as usize + active.index.offsets.size_bytes() >= config.segment_index_bytes as usize;
    // As Kafka: age counts by the records' timestamps where they have any, so that a segment holds records of one time also while data is
    // moved.
    let waited_ms = match active.first_timestamp_ms {
        Some(first) if first >= 0 => batch.max_timestamp_ms.saturating_sub(first),
        _ => active.first_append_ms.map_or(0, |first| batch.now_ms.saturating_sub(first)),
    };
    let old = waited_ms > config.roll_ms().saturating_sub(jitter_ms(config, view.salt, active.base_offset));
    // Indexes hold offsets relative to the segment's base in 31 bits.
    let too_far = batch.next_offset - active.base_offset > i64::from(i32::MAX);
    full || index_full || old || too_far
}

/// The amount by which a segment's age limit is reduced: evenly spread over `0..segment.jitter.ms`, always the same for one segment.
#[inline]
fn jitter_ms(config: &LogConfig, salt: u64, base_offset: Offset) -> i64 {
    let most = config.segment_jitter_ms.min(config.roll_ms());
    if most == 0 {
        return 0;
    }
    // The finisher of splitmix64: neighbours get unrelated values.
    let mut x = (salt ^ base_offset.get() as u64).wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    ((x ^ (x >> 31)) % most as u64) as i64
}

/// Looks at the header's base and max timestamps: the records in between are not looked at without decompressing.
#[inline]
fn check_timestamps(config: &LogConfig, header: &BatchHeader, now_ms: i64) -> Result<(), AppendError> {
    let min_ms = now_ms.saturating_sub(config.timestamp_before_max_ms);
    let max_ms = now_ms.saturating_add(config.timestamp_after_max_ms);
    let invalid = |timestamp_ms| Err(AppendError::InvalidTimestamp { timestamp_ms, min_ms, max_ms });
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime {
        return invalid(header.max_timestamp);
    }
    if config.timestamp_type == TimestampType::LogAppendTime {
        return Ok(());
    }
    // -1 stands for "no timestamp", which producers may send.
    let stamped = header.max_timestamp >= 0;
    if stamped && header.max_timestamp > max_ms {
        return invalid(header.max_timestamp);
    }
    if stamped && header.base_timestamp < min_ms {
        return invalid(header.base_timestamp);
    }
    Ok(())
}

fn refused(producer_id: ProducerId, error: ProducerError) -> AppendError {
    match error {
        ProducerError::OutOfOrderSequence { expected, found } => AppendError::OutOfOrderSequence { producer_id, expected, found },
        ProducerError::InvalidProducerEpoch { current, found } => AppendError::InvalidProducerEpoch { producer_id, current, found },
    }
}

impl AppendOrigin {
    pub(in crate::log) fn is_replica(self) -> bool {
        matches!(self, AppendOrigin::Replica | AppendOrigin::ReplicaOfCoordinator)
    }

    pub(in crate::log) fn uses_reserve(self) -> bool {
        matches!(self, AppendOrigin::Coordinator | AppendOrigin::ReplicaOfCoordinator)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coreline_wire::record::Attributes;

    const CLIENT: AppendContext = AppendContext { now_ms: 1_000_000, leader_epoch: LeaderEpoch::new(3), origin: AppendOrigin::Client };

    fn header(records: i32, bytes: usize) -> BatchHeader {
        BatchHeader {
            base_offset: 0,
            batch_length: bytes as i32 - 12,
            partition_leader_epoch: -1,
            magic: 2,
            crc: 0,
            attributes: Attributes(0),
            last_offset_delta: records - 1,
            base_timestamp: 999_000,
            max_timestamp: 999_500,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: records,
        }
    }

    fn decide(config: &LogConfig, active: &Segment, header: &BatchHeader, ctx: &AppendContext) -> Result<AppendPlan, AppendError> {
        let producers = ProducerTable::default();
        plan(&AppendView { config, producers: &producers, active, latest_epoch: LeaderEpoch::new(3), salt: 7 }, header, ctx)
    }

    fn placement(result: Result<AppendPlan, AppendError>) -> Placement {
        match result {
            Ok(AppendPlan::Append(placement)) => placement,
            other => panic!("not an append: {other:?}"),
        }
    }

    fn active(size: u32, next_offset: i64) -> Segment {
        Segment {
            size,
            next_offset: Offset::new(next_offset),
            first_append_ms: Some(990_000),
            first_timestamp_ms: Some(990_000),
            ..Segment::new(Offset::new(100))
        }
    }

    #[test]
    fn offsets_and_epoch_are_assigned() {
        let p = placement(decide(&LogConfig::default(), &active(500, 120), &header(5, 200), &CLIENT));
        assert_eq!(
            (p.base_offset.get(), p.next_offset.get(), p.leader_epoch.get(), p.roll, p.log_append_time_ms),
            (120, 125, 3, false, None)
        );
        assert_eq!(p.max_timestamp_ms, 999_500);
    }

    #[test]
    fn rolls_when_full_old_far_or_its_index_is_full() {
        let config = LogConfig { segment_bytes: 4096, segment_ms: 20_000, ..LogConfig::default() };
        let h = header(1, 200);
        assert!(!placement(decide(&config, &active(3896, 120), &h, &CLIENT)).roll);
        assert!(placement(decide(&config, &active(3897, 120), &h, &CLIENT)).roll);
        assert!(!placement(decide(&config, &active(0, 100), &header(1, 4096), &CLIENT)).roll, "an empty segment is not rolled");
        let at = |max_timestamp| BatchHeader { max_timestamp, ..h };
        assert!(!placement(decide(&config, &active(10, 120), &at(1_010_000), &CLIENT)).roll, "not beyond segment.ms");
        assert!(placement(decide(&config, &active(10, 120), &at(1_010_001), &CLIENT)).roll);
        let later = AppendContext { now_ms: 1_010_001, ..CLIENT };
        assert!(!placement(decide(&config, &active(10, 120), &h, &later)).roll, "records have timestamps: the clock does not count");
        let untimed = Segment { first_timestamp_ms: Some(-1), ..active(10, 120) };
        assert!(placement(decide(&config, &untimed, &h, &later)).roll);
        let compacted = LogConfig {
            cleanup_policy: crate::config::CleanupPolicy { delete: false, compact: true },
            max_compaction_lag_ms: 9_000,
            ..config.clone()
        };
        assert!(placement(decide(&compacted, &active(10, 120), &at(999_001), &CLIENT)).roll, "in time for its compaction");
        assert!(placement(decide(&config, &active(10, 100 + i64::from(i32::MAX)), &h, &CLIENT)).roll);
        let mut full = active(0, 100);
        for i in 0..128 {
            full.add_batch(1, Offset::new(101 + i), Offset::new(100 + i), 0, 0, 0);
        }
        assert!(placement(decide(&LogConfig { segment_index_bytes: 1024, ..config }, &full, &h, &CLIENT)).roll);
    }

    #[test]
    fn jitter_spreads_the_age_and_stays_the_same() {
        let config = LogConfig { segment_ms: 20_000, segment_jitter_ms: 5_000, ..LogConfig::default() };
        let of = |salt| jitter_ms(&config, salt, Offset::new(100));
        let all: Vec<i64> = (0..1000).map(of).collect();
        assert!(all.iter().all(|ms| (0..5_000).contains(ms)));
        assert!(all.iter().any(|ms| *ms < 500) && all.iter().any(|ms| *ms >= 4_500));
        assert_eq!(of(7), of(7));
        let h = BatchHeader { max_timestamp: 990_000 + 20_000 - of(7) + 1, ..header(1, 200) };
        assert!(placement(decide(&config, &active(10, 120), &h, &CLIENT)).roll);
        let h = BatchHeader { max_timestamp: 990_000 + 20_000 - of(7), ..header(1, 200) };
        assert!(!placement(decide(&config, &active(10, 120), &h, &CLIENT)).roll);
        assert_eq!(jitter_ms(&LogConfig { segment_jitter_ms: 0, ..config }, 7, Offset::new(100)), 0);
    }

    #[test]
    fn sizes_are_limited() {
        let config = LogConfig { segment_bytes: 4096, max_message_bytes: 1000, ..LogConfig::default() };
        assert!(matches!(decide(&config, &active(0, 100), &header(1, 1001), &CLIENT), Err(AppendError::TooLarge { .. })));
        assert!(matches!(decide(&config, &active(0, 100), &header(1, 4097), &CLIENT), Err(AppendError::LargerThanSegment { .. })));
        let coordinator = AppendContext { origin: AppendOrigin::Coordinator, ..CLIENT };
        assert!(decide(&config, &active(0, 100), &header(1, 1001), &coordinator).is_ok());
    }

    #[test]
    fn timestamps_are_limited_for_clients_only() {
        let config = LogConfig { timestamp_after_max_ms: 100, timestamp_before_max_ms: 5_000, ..LogConfig::default() };
        let at = |base, max| BatchHeader { base_timestamp: base, max_timestamp: max, ..header(1, 100) };
        let a = active(0, 100);
        assert!(decide(&config, &a, &at(995_000, 1_000_100), &CLIENT).is_ok());
        assert!(matches!(
            decide(&config, &a, &at(995_000, 1_000_101), &CLIENT),
            Err(AppendError::InvalidTimestamp { timestamp_ms: 1_000_101, .. })
        ));
        assert!(matches!(
            decide(&config, &a, &at(994_999, 999_000), &CLIENT),
            Err(AppendError::InvalidTimestamp { timestamp_ms: 994_999, .. })
        ));
        assert!(decide(&config, &a, &at(-1, -1), &CLIENT).is_ok(), "no timestamp");
        let replica = AppendContext { origin: AppendOrigin::Replica, ..CLIENT };
        let mut h = at(1, 1);
        h.base_offset = 100;
        h.partition_leader_epoch = 3;
        assert!(decide(&config, &a, &h, &replica).is_ok());
    }

    #[test]
    fn log_append_time_is_stamped_and_never_taken_from_a_client() {
        let config = LogConfig { timestamp_type: TimestampType::LogAppendTime, ..LogConfig::default() };
        let old = BatchHeader { base_timestamp: 0, max_timestamp: 0, ..header(1, 100) };
        let p = placement(decide(&config, &active(0, 100), &old, &CLIENT));
        assert_eq!((p.log_append_time_ms, p.max_timestamp_ms), (Some(1_000_000), 1_000_000));
        let claimed = BatchHeader { attributes: Attributes(0).with_timestamp_type(TimestampType::LogAppendTime), ..old };
        assert!(matches!(decide(&config, &active(0, 100), &claimed, &CLIENT), Err(AppendError::InvalidTimestamp { .. })));
    }

    #[test]
    fn a_replica_keeps_offsets_and_epochs_and_never_goes_back() {
        let replica = AppendContext { origin: AppendOrigin::Replica, ..CLIENT };
        let mut h = header(2, 100);
        h.base_offset = 120;
        h.partition_leader_epoch = 7;
        let p = placement(decide(&LogConfig::default(), &active(10, 120), &h, &replica));
        assert_eq!((p.base_offset.get(), p.leader_epoch.get()), (120, 7));
        h.base_offset = 125;
        assert_eq!(placement(decide(&LogConfig::default(), &active(10, 120), &h, &replica)).next_offset.get(), 127, "a gap");
        let small = LogConfig { segment_bytes: 64, ..LogConfig::default() };
        assert!(placement(decide(&small, &active(10, 120), &h, &replica)).roll, "larger than a segment");
        h.base_offset = 119;
        assert!(matches!(decide(&LogConfig::default(), &active(10, 120), &h, &replica), Err(AppendError::OffsetMismatch { .. })));
        h.base_offset = 120;
        h.partition_leader_epoch = 2;
        assert!(matches!(decide(&LogConfig::default(), &active(10, 120), &h, &replica), Err(AppendError::EpochBackwards { .. })));
    }

    #[test]
    fn retries_are_found_before_anything_else_is_checked() {
        let mut producers = ProducerTable::default();
        let h = BatchHeader { producer_id: 9, producer_epoch: 0, base_sequence: 0, ..header(2, 100) };
        producers.apply(&producer_batch(&h).unwrap(), Offset::new(40), -1, 0, 10);
        let config = LogConfig::default();
        let a = active(10, 120);
        let view = AppendView { config: &config, producers: &producers, active: &a, latest_epoch: LeaderEpoch::new(3), salt: 7 };
        assert!(
            matches!(plan(&view, &h, &CLIENT), Ok(AppendPlan::Duplicate(mark)) if (mark.base_offset.get(), mark.last_offset.get()) == (40, 41))
        );
        let gap = BatchHeader { base_sequence: 5, ..h };
        assert!(matches!(
            plan(&view, &gap, &CLIENT),
            Err(AppendError::OutOfOrderSequence { producer_id, expected: 2, found: 5 }) if producer_id.get() == 9
        ));
    }
}
