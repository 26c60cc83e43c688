//! Scrubber: compares every block of finished segments with its checksum, at a bounded number of bytes per second.
//!
//! It uses direct reads, which return the content of the disk and not of the page cache. A damaged block is reported, counted and refused
//! to readers (`log/sums.rs`) until a read finds it intact. Caller: the broker's cleaner.

use std::time::Duration;

use coreline_wire::ids::{Offset, TopicPartition};

use super::Cleaner;
use super::pace::Work;
use crate::error::StorageError;
use crate::io::{Disk, DiskFile};
use crate::log::write::segment_writer::segment_file;
use crate::log::{LogInner, sums};
use crate::segment::sums::{SUM_BLOCK_BYTES, extend_sum};

/// What a pass has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// Segments looked at.
    pub segments: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Blocks that are not what was written, and places that cannot be read.
    pub damaged: u64,
}

impl<D: Disk> Cleaner<D> {
    /// One pass over the finished segments of all open logs, at most `bytes_per_second` (at least 64 KiB). Ends early after
    /// `stop_cleaning`; an error only of the device's poison. Damage is in the report, the log and the count of damaged blocks.
    pub(crate) async fn scrub(&self, bytes_per_second: u64) -> Result<ScrubReport, StorageError> {
        let store = &self.logs;
        let mut report = ScrubReport::default();
        // By name: a pass may take days, and logs that are deleted meanwhile must not be kept for it.
        let partitions: Vec<TopicPartition> = store.partitions();
        for tp in partitions {
            let Some(log) = store.log(tp) else { continue };
            let log = log.inner();
            let bases: Vec<Offset> = {
                let state = log.state.borrow();
                let point = state.saved.point.segment_base;
                state
                    .segments
                    .iter()
                    .filter(|s| s.sealed && s.trimmed && s.base_offset < point && s.size > 0)
                    .map(|s| s.base_offset)
                    .collect()
            };
            for base in bases {
                match scrub_segment(self, log, base, bytes_per_second.max(BYTES_PER_SECOND_MIN), &mut report).await {
                    Ok(true) => {}
                    Ok(false) => return Ok(report),
                    Err(error) if error.is_of_one_log() => {
                        report.damaged += 1;
                        if error.is_unreadable() {
                            store.damage.note_log(tp);
                        }
                        tracing::error!(partition = %log.tp, segment = base.get(), %error, "scrubber cannot read the rest of the segment");
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(report)
    }
}

/// False if the shard is shutting down. Fine if the segment goes or is exchanged meanwhile.
async fn scrub_segment<D: Disk>(
    cleaner: &Cleaner<D>,
    log: &LogInner<D>,
    base: Offset,
    bytes_per_second: u64,
    report: &mut ScrubReport,
) -> Result<bool, StorageError> {
    let store = &cleaner.logs;
    let swaps = log.steady().await;
    let gone = || log.swaps.get() != swaps || log.state.borrow().is_without(base);
    // A cut may have made it the active segment since the pass began.
    if !log.state.borrow().segments.get(base).is_some_and(|s| s.trimmed) {
        return Ok(true);
    }
    let mut block = 0;
    report.segments += 1;
    loop {
        let size = log.state.borrow().segments.get(base).map_or(0, |s| s.size);
        if u64::from(block) * u64::from(SUM_BLOCK_BYTES) >= u64::from(size) {
            break;
        }
        let blocks = block..size.div_ceil(SUM_BLOCK_BYTES).min(block + STEP_BLOCKS);
        let from = u64::from(block * SUM_BLOCK_BYTES);
        if !pause(cleaner, u64::from(STEP_BLOCKS * SUM_BLOCK_BYTES), bytes_per_second).await? {
            return Ok(false);
        }
        let read = async {
            sums::load(store, log, base).await?;
            let Some((expected, end)) = sums::expected(store, log, base, blocks.clone()).filter(|_| !gone()) else { return Ok(None) };
            let bytes = segment_file(store, log, base).await?.read_at(from, (u64::from(end) - from) as usize).await?;
            Ok::<_, StorageError>(Some((expected, end, bytes)))
        };
        let read = read.await;
        if gone() {
            break;
        }
        block = blocks.end;
        // Sums that were forgotten meanwhile, because memory was short: the next pass.
        let Some((expected, end, bytes)) = read? else { continue };
        report.bytes += bytes.len() as u64;
        cleaner.stats.update(|stats| stats.scrubbed_bytes += bytes.len() as u64);
        let mut found = bytes.chunks(SUM_BLOCK_BYTES as usize);
        for (block, sum) in expected {
            let block_end = (block + 1).saturating_mul(SUM_BLOCK_BYTES).min(end);
            let len = (block_end - block * SUM_BLOCK_BYTES) as usize;
            if !found.next().is_some_and(|bytes| bytes.len() == len && extend_sum(0, bytes) == sum) {
                report.damaged += 1;
                // Told, and looked at again before it is served.
                let _ = sums::damaged(store, log, base, block, block_end);
                if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
                    segment.verified.forget(block);
                }
            }
        }
    }
    if !gone()
        && let Some(segment) = log.state.borrow_mut().segments.get_mut(base)
    {
        segment.sums.forget_below(segment.sums_saved);
    }
    Ok(true)
}

/// Waits as long as `bytes` take and the node's budget asks, in short steps, so that a stop is not kept waiting; false then.
async fn pause<D: Disk>(cleaner: &Cleaner<D>, bytes: u64, bytes_per_second: u64) -> Result<bool, StorageError> {
    let store = &cleaner.logs;
    let (began, usual) = (store.disk.now(), Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64));
    loop {
        if cleaner.is_stopped() {
            return Ok(false);
        }
        store.poison.check()?;
        let waited = store.disk.now().saturating_sub(began);
        let left = match usual.saturating_sub(waited) {
            Duration::ZERO => {
                let wanted = cleaner.take_share(Work::Scrub, bytes).err().unwrap_or_default();
                wanted.min((usual * SLOWED_MAX).saturating_sub(waited))
            }
            left => left,
        };
        if left.is_zero() {
            return Ok(true);
        }
        store.disk.sleep(left.min(PAUSE_STEP)).await;
    }
}

/// Blocks read at once: 1 MiB.
const STEP_BLOCKS: u32 = 16;
/// The budget makes a pass at most this many times as long.
const SLOWED_MAX: u32 = 8;
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
const PAUSE_STEP: Duration = Duration::from_millis(200);
