//! What retention would leave of a log with other limits than its own. Nothing is removed or rolled.

use coreline_wire::ids::Offset;

use super::plan::{RetentionPlan, SegmentAge, plan};
use super::{Limits, SEGMENTS_MAX, date_by_file};
use crate::config::LogConfig;
use crate::error::StorageError;
use crate::io::Disk;
use crate::log::{Log, index_loader};

/// A record that arrives at most so long after its timestamp is punctual.
const PUNCTUAL_WITHIN_MS: i64 = 60_000;

impl<D: Disk> Log<D> {
    /// The start that a round of retention would give the log `ahead_ms` from now, if nothing were appended; `None` if too many indexes
    /// are left to read. A segment with both late and punctual records may stay longer, so the real start is never later.
    pub async fn start_with(
        &self,
        limits: Limits,
        ages_from_arrival: bool,
        now_ms: i64,
        ahead_ms: i64,
    ) -> Result<Option<Offset>, StorageError> {
        let _reading = self.begin_read().await;
        let (log, store) = (self.current(), self.current().store()?);
        let config = LogConfig { retention_ms: limits.ms, retention_bytes: limits.bytes, ages_from_arrival, ..LogConfig::default() };
        for _ in 0..SEGMENTS_MAX {
            date_by_file(&store, log, if ages_from_arrival { 0..0 } else { 0..i64::MAX }, now_ms).await;
            let decision = {
                let state = log.state.borrow();
                let ages = state.segments.iter().map(|segment| SegmentAge {
                    base_offset: segment.base_offset,
                    next_offset: segment.next_offset,
                    size: segment.size,
                    max_timestamp_ms: segment.max_timestamp_ms,
                    min_timestamp_ms: Some(segment.oldest_timestamp.map_or(i64::MAX, |(ms, _)| ms)),
                    arrival_ms: segment.arrival_ms.unwrap_or(now_ms),
                });
                plan(&config, &Vec::from_iter(ages), state.log_start, state.log_end(), now_ms.saturating_add(ahead_ms))
            };
            match decision {
                RetentionPlan::Keep => return Ok(Some(self.log_start_offset())),
                RetentionPlan::MoveLogStart { to, .. } => return Ok(Some(to)),
                RetentionPlan::NeedTimestamp { segment_base } => index_loader::ensure(&store, log, segment_base).await?,
                RetentionPlan::NeedOldest { .. } => unreachable!("every segment has a smallest timestamp"),
            }
        }
        Ok(None)
    }

    /// The offsets that came so late that the log's own retention, counted from their arrival, may outlast `retention_ms` counted from
    /// their timestamps.
    pub async fn outlasting(&self, retention_ms: i64, now_ms: i64) -> Result<u64, StorageError> {
        let _reading = self.begin_read().await;
        let (log, store) = (self.current(), self.current().store()?);
        let own_ms = log.config.borrow().retention_ms;
        date_by_file(&store, log, 0..0, now_ms).await;
        let stays_until = |arrival_ms: Option<i64>| arrival_ms.unwrap_or(now_ms).saturating_add(own_ms);
        let staying = Vec::from_iter(
            log.state.borrow().segments.iter().filter(|s| s.size > 0 && stays_until(s.arrival_ms) > now_ms).map(|s| s.base_offset),
        );
        let mut offsets = 0;
        for base in staying {
            index_loader::ensure(&store, log, base).await?;
            let state = log.state.borrow();
            let Some(segment) = state.segments.get(base) else { continue };
            let goes_at = |newest_ms: i64| newest_ms.saturating_add(retention_ms).saturating_add(PUNCTUAL_WITHIN_MS.min(own_ms / 10));
            if segment.max_timestamp_ms.is_some_and(|newest_ms| newest_ms >= 0 && goes_at(newest_ms) < stays_until(segment.arrival_ms)) {
                offsets += (segment.next_offset - base.max(state.log_start)).max(0).unsigned_abs();
            }
        }
        Ok(offsets)
    }

    /// The offset below which all records are older than this time.
    pub async fn end_of_older(&self, time_ms: i64) -> Result<Offset, StorageError> {
        let end = self.log_end_offset();
        Ok(self.offset_for_timestamp(time_ms.max(0), end).await?.map_or(end, |record| record.offset))
    }

    /// The first offset and the bytes of the segment that takes the appends.
    pub fn active_segment(&self) -> (Offset, u32) {
        let state = self.current().state.borrow();
        (state.segments.active().base_offset, state.segments.active().size)
    }
}
