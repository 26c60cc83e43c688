//! Retention: moves the log start offset past segments that are too old or exceed the size limit. The next checkpoint removes their files.
//!
//! `plan.rs` decides, this file executes: one table write for all logs of a sweep. The broker calls it every
//! `log.retention.check.interval.ms`, and for compacted logs every `log.cleaner.backoff.ms`, between compactions.

mod forecast;
pub mod plan;

use std::ops::Range;
use std::rc::Rc;

use coreline_wire::ids::{Offset, TopicPartition};
use coreline_wire::record::BatchHeader;
use coreline_wire::record::batch::HEADER_BYTES;

use super::Cleaner;
use super::setbacks::Chore;
use crate::checkpoint::log_start::move_log_starts;
use crate::config::{CleanupPolicy, LogConfig};
use crate::error::StorageError;
use crate::io::Disk;
use crate::log::cut::Cuts;
use crate::log::read::scan;
use crate::log::shard_logs::ShardLogs;
use crate::log::{Log, LogInner, index_loader};
use crate::segment::{Segment, name};
use plan::{RetentionPlan, SegmentAge, plan};

/// What a sweep did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionReport {
    /// The logs whose start moved, each with the offsets that it has lost.
    pub removed: Vec<(TopicPartition, Range<Offset>)>,
    /// Segments below the new starts.
    pub segments: usize,
    /// Their bytes.
    pub bytes: u64,
}

/// Limits of age and size, as `retention.ms` and `retention.bytes` have them: a negative one is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Age in milliseconds.
    pub ms: i64,
    /// Size in bytes.
    pub bytes: i64,
}

impl Limits {
    /// Keeps everything.
    pub const NONE: Limits = Limits { ms: -1, bytes: -1 };
}

/// How old a segment is whose records have timestamps in the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FutureRecords {
    /// As they say, so it stays.
    Stay,
    /// As old as its last append. For a removal that leaves a copy elsewhere, so late records go by their timestamps.
    AgeFromAppend,
}

impl<D: Disk> Log<D> {
    /// A time by which the record at this offset had come to the cluster, if one is known.
    pub fn arrival_ms(&self, offset: Offset) -> Option<i64> {
        self.current().state.borrow().segments.floor(offset)?.arrival_ms
    }

    /// The same with the end of its segment, also right after a restart.
    pub async fn find_arrival(&self, offset: Offset, now_ms: i64) -> Option<(Offset, i64)> {
        let _reading = self.begin_read().await;
        date_by_file(&*self.current().store().ok()?, self.current(), 0..0, now_ms).await;
        let state = self.current().state.borrow();
        state.segments.floor(offset).and_then(|segment| Some((segment.next_offset, segment.arrival_ms?)))
    }

    /// Notes that the batch that was just appended is a copy of one which had come by this time.
    pub fn backdate(&self, arrival_ms: i64) {
        let mut state = self.current().state.borrow_mut();
        let active = state.segments.active_mut();
        (active.arrival_ms, active.is_misdated) = (active.arrival_ms.map(|now_ms| now_ms.min(arrival_ms)), true);
    }

    /// The start that retention with these limits would give the log, whatever its own settings are; `None` if all stays. Removes
    /// nothing, but rolls the active segment if that has expired.
    pub async fn expired_below(&self, limits: Limits, future: FutureRecords, now_ms: i64) -> Result<Option<Offset>, StorageError> {
        let _reading = self.begin_read().await;
        let decided = decide(&*self.current().store()?, self.current(), Some((limits, future)), now_ms).await?;
        Ok(decided.map(|(to, ..)| to))
    }
}

impl<D: Disk> Cleaner<D> {
    /// Applies time and size retention to every open log that it concerns, as of `now_ms` (wall clock). A log that cannot be read
    /// is passed over and logged. A caller that does not know the time gives 0: then only sizes count.
    pub(crate) async fn apply_retention(
        &self,
        now_ms: i64,
        concerns: impl Fn(TopicPartition, CleanupPolicy) -> bool,
    ) -> Result<RetentionReport, StorageError> {
        let store = &self.logs;
        let mut report = RetentionReport::default();
        let mut moves: Vec<(Rc<LogInner<D>>, Offset, Cuts)> = Vec::new();
        for (index, log) in store.snapshot().values().enumerate() {
            store.give_way(index).await;
            if store.is_closing() {
                return Err(StorageError::Closed);
            }
            let log = log.inner().clone();
            if !concerns(log.tp, log.config.borrow().cleanup_policy) {
                continue;
            }
            if self.compacting.get() == Some(log.tp) {
                // As in Kafka: its segments are being read, and one that goes would make all of that vain. The next sweep looks at it.
                continue;
            }
            let cuts = log.state.borrow().cuts;
            match decide(store, &log, None, now_ms).await.inspect(|_| self.forget_setback(Chore::Retention, log.tp)) {
                Ok(Some((to, segments, bytes))) => {
                    report.segments += segments;
                    report.bytes += bytes;
                    moves.push((log, to, cuts));
                }
                Ok(None) => {}
                Err(error) => self.note_setback(Chore::Retention, log.tp, &error),
            }
        }
        if !moves.is_empty() {
            report.removed = move_log_starts(&self.checkpoints, &moves).await?;
        }
        Ok(report)
    }
}

/// New log start of one log with what goes: segments, bytes. Rolls the active segment when it goes too.
async fn decide<D: Disk>(
    store: &ShardLogs<D>,
    log: &Rc<LogInner<D>>,
    instead: Option<(Limits, FutureRecords)>,
    now_ms: i64,
) -> Result<Option<(Offset, usize, u64)>, StorageError> {
    let undated_from_ms = if matches!(instead, Some((_, FutureRecords::AgeFromAppend))) { now_ms.saturating_add(1) } else { i64::MAX };
    load_first_timestamp(store, log).await?;
    date_files(store, log).await;
    for _ in 0..SEGMENTS_MAX {
        let config = rules(log, instead);
        date_by_file(store, log, if config.ages_from_arrival { 0..0 } else { 0..undated_from_ms }, now_ms).await;
        let decision = {
            let mut state = log.state.borrow_mut();
            if state.closed || state.cuts.is_running() {
                return Ok(None);
            }
            let ages: Vec<SegmentAge> = state
                .segments
                .iter()
                .map(|s| SegmentAge {
                    base_offset: s.base_offset,
                    next_offset: s.next_offset,
                    size: s.size,
                    max_timestamp_ms: s.max_timestamp_ms.map(|max| if max < undated_from_ms { max } else { i64::MAX }),
                    min_timestamp_ms: s.oldest_timestamp.filter(|(_, size)| *size == s.size).map(|(ms, _)| ms),
                    arrival_ms: s.arrival_ms.unwrap_or(now_ms),
                })
                .collect();
            let high_watermark =
                if planted!(RetentionAboveWatermark) { state.durable_end } else { state.high_watermark.min(state.durable_end) };
            let decision = plan(&config, &ages, state.log_start, high_watermark, now_ms);
            if let RetentionPlan::MoveLogStart { roll: true, .. } = decision {
                state.roll_active();
                // The next checkpoint removes what the log start has passed already.
                store.mark_dirty(log.tp);
            }
            decision
        };
        match decision {
            RetentionPlan::Keep => return Ok(None),
            RetentionPlan::NeedTimestamp { segment_base } => match index_loader::ensure(store, log, segment_base).await {
                Err(error) if error.is_unreadable() => {
                    tracing::warn!(partition = %log.tp, segment = segment_base.get(), %error, "cannot read record timestamps, retention uses the modification time of the segment file");
                    if let Some(segment) = log.state.borrow_mut().segments.get_mut(segment_base) {
                        segment.max_timestamp_ms = Some(i64::MAX);
                    }
                }
                done => done?,
            },
            RetentionPlan::NeedOldest { segment_base } => load_oldest_timestamp(store, log, segment_base).await?,
            RetentionPlan::MoveLogStart { to, segments, bytes, .. } => return Ok(Some((to, segments, bytes))),
        }
    }
    Ok(None)
}

/// The settings of the log, with other limits if the caller has some.
fn rules<D: Disk>(log: &LogInner<D>, instead: Option<(Limits, FutureRecords)>) -> LogConfig {
    let mut config = LogConfig::clone(&log.config.borrow());
    if let Some((limits, future)) = instead {
        config.cleanup_policy.delete = true;
        config.retention_ms = limits.ms;
        config.retention_bytes = limits.bytes;
        config.ages_from_arrival &= future == FutureRecords::Stay;
    }
    config
}

/// Reads the batch headers of a segment for their smallest timestamp. Damage may hide any, so it counts as the oldest.
async fn load_oldest_timestamp<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset) -> Result<(), StorageError> {
    let Some((size, generation)) = log.state.borrow().segments.get(base).map(|s| (s.size, s.generation)) else { return Ok(()) };
    let mut oldest_ms = i64::MAX;
    let note = |batch: &scan::ScannedBatch| {
        let times = [batch.header.base_timestamp, batch.header.max_timestamp];
        oldest_ms = times.into_iter().filter(|ms| *ms >= 0).fold(oldest_ms, i64::min);
        true
    };
    match store.segment(log, base).scan(0, size, note).await {
        Err(error) if error.is_unreadable() => oldest_ms = 0,
        done => done?,
    }
    if let Some(segment) = log.state.borrow_mut().segments.get_mut(base).filter(|s| s.generation == generation) {
        segment.oldest_timestamp = Some((oldest_ms, size));
    }
    Ok(())
}

/// After a restart, a segment whose largest timestamp is outside `telling_ms` has arrived when its file was written. Where that is
/// not known, it ages from now on.
async fn date_by_file<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, telling_ms: Range<i64>, now_ms: i64) {
    // A date is kept, so an unknown time would make the segments look old for good.
    if now_ms == 0 {
        return;
    }
    let is_undated = |s: &&Segment| {
        s.arrival_ms.is_none() && (telling_ms.is_empty() || s.max_timestamp_ms.is_some_and(|max| !telling_ms.contains(&max)))
    };
    let undated: Vec<Offset> = log.state.borrow().segments.iter().filter(is_undated).map(|s| s.base_offset).collect();
    for base in undated {
        let modified = store.disk.modified_ms(&log.path(&name::log_file(base))).await.ok().flatten();
        if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
            // An append may have come meanwhile.
            segment.arrival_ms.get_or_insert(modified.unwrap_or(now_ms).min(now_ms));
        }
    }
}

/// Gives the files that a replica has copied or compaction has rewritten the time of their records' arrival, for the next start.
async fn date_files<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) {
    let is_due = |s: &&Segment| s.is_misdated && s.trimmed;
    let due = Vec::from_iter(log.state.borrow().segments.iter().filter(is_due).map(|s| (s.base_offset, s.generation, s.arrival_ms)));
    for (base, generation, arrival_ms) in due {
        // A file that keeps its later time only stays longer.
        if let Some(arrival_ms) = arrival_ms {
            let _ = store.disk.set_modified_ms(&log.path(&name::log_file(base)), arrival_ms).await;
        }
        if let Some(segment) = log.state.borrow_mut().segments.get_mut(base).filter(|s| s.generation == generation) {
            segment.is_misdated = false;
        }
    }
}

/// After a restart the time of the active segment's first batch, which decides when it rolls, is unknown: reads it once.
async fn load_first_timestamp<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>) -> Result<(), StorageError> {
    let base = {
        let state = log.state.borrow();
        let active = state.segments.active();
        if active.size == 0 || active.first_timestamp_ms.is_some() {
            return Ok(());
        }
        active.base_offset
    };
    let first = match first_timestamp(store, log, base).await {
        // Rolled by when its first append of this process came.
        Err(error) if error.is_unreadable() => Some(-1),
        first => first?,
    };
    if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
        segment.first_timestamp_ms = first;
    }
    Ok(())
}

/// Largest timestamp of a segment's first batch, ms; `None` when the segment is empty or gone.
pub(crate) async fn first_timestamp<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, base: Offset) -> Result<Option<i64>, StorageError> {
    let size = log.state.borrow().segments.get(base).map_or(0, |s| s.size);
    if (size as usize) < HEADER_BYTES {
        return Ok(None);
    }
    let Some(bytes) = store.segment(log, base).read_range(0, HEADER_BYTES as u32).await? else { return Ok(None) };
    match BatchHeader::parse(&bytes) {
        Ok(header) => Ok(Some(header.max_timestamp)),
        Err(why) => Err(StorageError::corrupt(&log.path(&name::log_file(base)), Some(0), why.to_string())),
    }
}

/// Largest number of segments whose timestamps are looked up in one sweep of a log; the rest waits for the next.
const SEGMENTS_MAX: usize = 1024;

#[cfg(test)]
mod tests;
