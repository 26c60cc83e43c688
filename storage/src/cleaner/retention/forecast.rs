//! What retention would leave of a log with other limits than its own. Nothing is removed or rolled.

use coreline_wire::ids::Offset;

use super::Limits;
use super::plan::{RetentionPlan, SegmentAge, plan};
use crate::config::LogConfig;
use crate::error::StorageError;
use crate::io::Disk;
use crate::log::Log;

impl<D: Disk> Log<D> {
    /// The start that the log would have at `now_ms`. Records age by their timestamps, and those without one count as expired, so the
    /// real start is never later.
    pub async fn start_with(&self, limits: Limits, now_ms: i64) -> Result<Offset, StorageError> {
        let young_from = if limits.ms < 0 { Offset::ZERO } else { self.end_of_older(now_ms.saturating_sub(limits.ms)).await? };
        let state = self.current().state.borrow();
        let ages = state.segments.iter().map(|segment| SegmentAge {
            base_offset: segment.base_offset,
            next_offset: segment.next_offset,
            size: segment.size,
            max_timestamp_ms: Some(if segment.next_offset <= young_from { 0 } else { now_ms }),
            min_timestamp_ms: None,
            arrival_ms: now_ms,
        });
        let config = LogConfig { retention_ms: limits.ms, retention_bytes: limits.bytes, ages_from_arrival: false, ..LogConfig::default() };
        Ok(match plan(&config, &Vec::from_iter(ages), state.log_start, state.log_end(), now_ms) {
            RetentionPlan::MoveLogStart { to, .. } => to,
            _ => state.log_start,
        })
    }

    /// The offset below which all records are older than this time.
    pub async fn end_of_older(&self, time_ms: i64) -> Result<Offset, StorageError> {
        let end = self.log_end_offset();
        Ok(self.offset_for_timestamp(time_ms.max(0), end).await?.map_or(end, |record| record.offset))
    }

    /// The first offset of the segment that takes the appends.
    pub fn active_base_offset(&self) -> Offset {
        self.current().state.borrow().segments.active().base_offset
    }
}
