//! Compaction: of each key only the newest record stays; offsets, order and everything a reader relies on stay as they are.
//!
//! | file | owns |
//! |---|---|
//! | `plan.rs` | which part of which log is due, which segments become one; pure |
//! | `key_map.rs` | the newest offset of each key, in bounded memory |
//! | `chunks.rs` | which bytes of a segment are read next, and its whole batches; pure |
//! | `filter.rs` | what stays of a batch; pure |
//! | `pass.rs` | one pass over a log: reads, filters on pool threads, writes new segment files |
//! | `swap.rs` | the crash-safe exchange of old files for new ones, also at the next start |
//!
//! Nothing here runs on the append path, touches the active segment, or anything at or above the last stable offset and the recovery point.

mod chunks;
pub mod filter;
pub mod key_map;
mod pass;
pub mod plan;
pub(crate) mod swap;

use std::rc::Rc;

use coreline_wire::TopicPartition;
use coreline_wire::ids::Offset;

use super::Cleaner;
use super::setbacks::Chore;
use crate::cleaner::retention::first_timestamp;
use crate::error::StorageResult;
use crate::io::Disk;
use crate::log::cut::Cuts;
use crate::log::moving::Stage;
use crate::log::shard_logs::ShardLogs;
use crate::log::{LogInner, index_loader};
use plan::{Dirty, Judgement, LogFacts, SegmentFacts, judge};

/// Bounds of compaction, per shard.
#[derive(Clone, Copy, Debug)]
pub struct CompactionConfig {
    /// Memory for keys while a log is compacted, bytes; more keys than fit need several passes (`log.cleaner.dedupe.buffer.size`).
    pub keys_bytes: usize,
    /// How full that memory may become, 0.1 to 0.99 (`log.cleaner.io.buffer.load.factor`).
    pub load_factor: f64,
    /// Bytes read and filtered at a time, 64 KiB to 8 MiB; a larger batch is read whole (`log.cleaner.io.buffer.size`).
    pub read_bytes: u32,
    /// Bytes read and written in a second at most (`log.cleaner.io.max.bytes.per.second`).
    pub bytes_per_second: f64,
}

impl Default for CompactionConfig {
    fn default() -> Self {
        CompactionConfig { keys_bytes: 128 << 20, load_factor: 0.9, read_bytes: 512 << 10, bytes_per_second: f64::MAX }
    }
}

/// What a pass did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionReport {
    /// The log.
    pub partition: TopicPartition,
    /// Segments before.
    pub segments_before: usize,
    /// Segments that took their place.
    pub segments_after: usize,
    /// Their bytes before.
    pub bytes_before: u64,
    /// Their bytes after.
    pub bytes_after: u64,
    /// Records left out.
    pub records_dropped: u64,
    /// Every record below this offset was looked at.
    pub cleaned_to: Offset,
}

impl<D: Disk> Cleaner<D> {
    /// Makes one pass over the log that needs it most, as of `now_ms` (wall clock); `None` when none is due. A log that cannot be read or
    /// written is tried again later (`setbacks.rs`).
    pub(crate) async fn compact_next(&self, now_ms: i64, config: &CompactionConfig) -> StorageResult<Option<CompactionReport>> {
        let store = &self.logs;
        let Some((log, dirty, cuts)) = find_dirtiest(self, now_ms).await? else { return Ok(None) };
        if !log.state.borrow().cuts.none_since(cuts) || log.moving.stage() != Stage::Resting {
            return Ok(None);
        }
        self.compacting.set(Some(log.tp));
        let outcome = pass::run(self, &log, dirty, now_ms, config).await;
        self.compacting.set(None);
        // A deletion or a cut may have waited for the end.
        store.wake_background();
        store.cuts.changed.notify();
        // Whatever came of it: others that are due go first.
        self.had_their_turn.borrow_mut().insert(log.tp);
        match outcome {
            Ok(report) => Ok(report.inspect(|_| self.forget_setback(Chore::Compaction, log.tp))),
            Err(error) if log.state.borrow().closed || self.stopped.get() => {
                tracing::debug!(partition = %log.tp, %error, "compaction cancelled");
                Ok(None)
            }
            Err(error) => {
                self.note_setback(Chore::Compaction, log.tp, &error);
                Err(error)
            }
        }
    }
}

/// A log, its part to compact, and its cuts when that was decided.
type Candidate<D> = (Rc<LogInner<D>>, Dirty, Cuts);

/// The log with the largest dirty share among those that are due and had no turn yet; then they all may have another.
async fn find_dirtiest<D: Disk>(cleaner: &Cleaner<D>, now_ms: i64) -> StorageResult<Option<Candidate<D>>> {
    let store = &cleaner.logs;
    let (mut best, mut others): (Option<Candidate<D>>, bool) = (None, false);
    for (index, log) in store.snapshot().values().enumerate() {
        store.give_way(index).await;
        if cleaner.is_stopped() {
            return Ok(None);
        }
        let log = log.inner();
        if !log.config.borrow().cleanup_policy.compact {
            cleaner.forget_setback(Chore::Compaction, log.tp);
            continue;
        }
        if cleaner.setbacks.borrow().waits(Chore::Compaction, log.tp, store.disk.now()) {
            continue;
        }
        let cuts = log.state.borrow().cuts;
        let dirty = match judge_log(store, log, cuts, now_ms).await {
            _ if !log.state.borrow().cuts.none_since(cuts) => continue,
            Ok(dirty) => dirty,
            Err(error) => {
                cleaner.note_setback(Chore::Compaction, log.tp, &error);
                continue;
            }
        };
        if dirty.is_none_or(|d| !d.due) {
            cleaner.forget_setback(Chore::Compaction, log.tp);
        }
        if dirty.is_some_and(|d| d.due) && cleaner.had_their_turn.borrow().contains(&log.tp) {
            others = true;
            continue;
        }
        if let Some(dirty) = dirty.filter(|d| d.due && best.as_ref().is_none_or(|(_, b, _)| b.dirty_ppm < d.dirty_ppm)) {
            best = Some((log.clone(), dirty, cuts));
        }
    }
    if best.is_none() && others {
        cleaner.had_their_turn.borrow_mut().clear();
        return Box::pin(find_dirtiest(cleaner, now_ms)).await;
    }
    Ok(best)
}

async fn judge_log<D: Disk>(store: &ShardLogs<D>, log: &Rc<LogInner<D>>, cuts: Cuts, now_ms: i64) -> StorageResult<Option<Dirty>> {
    let was_cut = || !log.state.borrow().cuts.none_since(cuts);
    let known = log.state.borrow().cleaned_to;
    let cleaned_to = match known {
        Some(offset) => offset,
        None => swap::cleaned_to(&store.disk, &log.dir).await?,
    };
    if was_cut() {
        return Ok(None);
    }
    log.state.borrow_mut().cleaned_to = Some(cleaned_to);
    for _ in 0..SEGMENTS_MAX {
        let judgement = {
            let state = log.state.borrow();
            if state.closed || log.moving.stage() != Stage::Resting {
                return Ok(None);
            }
            let segments = facts(log);
            judge(&LogFacts {
                config: &log.config.borrow(),
                segments: &segments,
                log_start: state.log_start,
                cleaned_to,
                last_stable: state.last_stable_offset().min(log.compacts_below.get()),
                now_ms,
            })
        };
        match judgement {
            Judgement::Clean => return Ok(None),
            Judgement::Dirty(dirty) => return Ok(Some(dirty)),
            Judgement::NeedTimestamps { segment_base } => {
                index_loader::ensure(store, log, segment_base).await?;
                let first = first_timestamp(store, log, segment_base).await?;
                if was_cut() {
                    return Ok(None);
                }
                if let Some(segment) = log.state.borrow_mut().segments.get_mut(segment_base) {
                    segment.first_timestamp_ms = Some(first.unwrap_or(-1));
                    segment.max_timestamp_ms = Some(segment.max_timestamp_ms.unwrap_or(i64::MIN));
                }
            }
        }
    }
    Ok(None)
}

/// What there is to know about a log's segments.
fn facts<D: Disk>(log: &LogInner<D>) -> Vec<SegmentFacts> {
    let state = log.state.borrow();
    let below = state.saved.point.segment_base;
    let fact = |s: &crate::segment::Segment| SegmentFacts {
        base_offset: s.base_offset,
        next_offset: s.next_offset,
        size: s.size,
        max_timestamp_ms: s.max_timestamp_ms,
        first_timestamp_ms: s.first_timestamp_ms,
        settled: s.sealed && s.trimmed && s.base_offset < below,
    };
    state.segments.iter().map(fact).collect()
}

/// Largest number of segments whose timestamps are looked up in one look at a log.
const SEGMENTS_MAX: usize = 4096;

#[cfg(test)]
mod tests;
