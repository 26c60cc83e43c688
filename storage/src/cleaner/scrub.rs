//! Scrubber: compares every block of finished segments with its checksum, at a bounded number of bytes per second.
//!
//! It uses direct reads, which return the content of the disk and not of the page cache. A damaged block is reported, counted and refused
//! to readers (`log/sums.rs`) until a read finds it intact. The log that has waited longest goes first, and a check that a restart has
//! interrupted goes on where it was (`scrub_mark.rs`). Caller: the broker's cleaner.

use std::time::Duration;

use coreline_wire::ids::{Offset, TopicPartition};

use super::Cleaner;
use super::pace::Work;
use super::scrub_mark::ScrubMark;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile};
use crate::log::write::segment_writer::segment_file;
use crate::log::{LogInner, sums};
use crate::segment::Segment;
use crate::segment::sums::SUM_BLOCK_BYTES;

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

/// The settings of the scrubber, and the time. They are asked for at each step, because a pass can take weeks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubTerms {
    /// At least 64 KiB are read in a second; 0 ends the pass.
    pub bytes_per_second: u64,
    /// Time between two checks of a log. With 0 all logs are checked from their start, and nothing is noted.
    pub interval_ms: i64,
    /// Wall clock.
    pub now_ms: i64,
}

impl ScrubTerms {
    /// The time that one step may take.
    fn step(self) -> Duration {
        Duration::from_secs_f64(STEP_BYTES as f64 / self.bytes_per_second.max(BYTES_PER_SECOND_MIN) as f64)
    }
}

/// The check of one log.
struct Check<'a, D: Disk> {
    cleaner: &'a Cleaner<D>,
    log: &'a LogInner<D>,
    terms: &'a dyn Fn() -> ScrubTerms,
    mark: ScrubMark,
    saved_at: Duration,
}

impl<D: Disk> Cleaner<D> {
    /// One pass over the finished segments of the logs that are due, and the time at which the next log is. Ends early after
    /// `stop_cleaning`; an error only of the device's poison. Damage is in the report, the log and the count of damaged blocks.
    pub(crate) async fn scrub(&self, terms: &dyn Fn() -> ScrubTerms) -> StorageResult<(ScrubReport, i64)> {
        self.scrubs_since.set(Some(self.logs.disk.now()));
        let outcome = self.scrub_pass(terms).await;
        self.scrubs_since.set(None);
        outcome
    }

    async fn scrub_pass(&self, terms: &dyn Fn() -> ScrubTerms) -> StorageResult<(ScrubReport, i64)> {
        let (store, mut report) = (&self.logs, ScrubReport::default());
        let ScrubTerms { interval_ms, now_ms, .. } = terms();
        // By name: a pass may take days, and logs that are deleted meanwhile must not be kept for it.
        let mut queue: Vec<(i64, TopicPartition, ScrubMark)> = Vec::new();
        for (index, tp) in store.partitions().into_iter().enumerate().take_while(|_| !self.is_stopped()) {
            store.give_way(index).await;
            let Some(log) = store.log(tp).filter(|log| !finished(log.inner(), |_| ()).is_empty()) else { continue };
            let mark = if interval_ms > 0 { ScrubMark::read(&store.disk, log.inner()).await } else { ScrubMark::default() };
            queue.push((mark.due_ms(now_ms, interval_ms), tp, mark));
        }
        queue.sort_unstable_by_key(|(due_ms, tp, _)| (*due_ms, *tp));
        let next_pass_ms = now_ms.saturating_add(interval_ms);
        for (due_ms, tp, mark) in queue {
            if due_ms > terms().now_ms {
                return Ok((report, due_ms.min(next_pass_ms)));
            }
            let Some(log) = store.log(tp) else { continue };
            let mark = if mark.next.is_some() { mark } else { ScrubMark { began_ms: terms().now_ms, next: Some((Offset::ZERO, 0)) } };
            let mut check = Check { cleaner: self, log: log.inner(), terms, mark, saved_at: store.disk.now() };
            if !check.run(&mut report).await? {
                return Ok((report, now_ms));
            }
        }
        Ok((report, next_pass_ms))
    }

    /// Notes how long a pass over all logs takes: at this rate, or as long as the running one has taken if that is more.
    pub(crate) async fn measure_scrub(&self, terms: ScrubTerms) {
        let mut steps = 0;
        for (index, log) in self.logs.snapshot().values().enumerate() {
            self.logs.give_way(index).await;
            steps += finished(log.inner(), |segment| u64::from(segment.size).div_ceil(STEP_BYTES)).iter().sum::<u64>();
        }
        let running = self.scrubs_since.get().map_or(0, |since| self.logs.disk.now().saturating_sub(since).as_secs());
        let seconds = if terms.bytes_per_second == 0 { 0 } else { running.max((terms.step().as_secs_f64() * steps as f64) as u64) };
        self.stats.borrow_mut().scrub_pass_seconds = seconds;
    }
}

/// Something of each finished segment.
fn finished<D: Disk, T>(log: &LogInner<D>, of: impl Fn(&Segment) -> T) -> Vec<T> {
    let state = log.state.borrow();
    let point = state.saved.point.segment_base;
    state.segments.iter().filter(|s| s.sealed && s.trimmed && s.base_offset < point && s.size > 0).map(of).collect()
}

impl<D: Disk> Check<'_, D> {
    /// False if the pass has to end.
    async fn run(&mut self, report: &mut ScrubReport) -> StorageResult<bool> {
        let (log, (from, block)) = (self.log, self.mark.next.unwrap_or_default());
        for base in finished(log, |segment| segment.base_offset).into_iter().filter(|base| *base >= from) {
            match scrub_segment(self, base, if base == from { block } else { 0 }, report).await {
                Ok(true) => {}
                Ok(false) => {
                    self.save().await;
                    return Ok(false);
                }
                Err(error) if error.is_of_one_log() => {
                    report.damaged += 1;
                    if error.is_unreadable() {
                        self.cleaner.logs.damage.note_log(log.tp);
                    }
                    tracing::error!(partition = %log.tp, segment = base.get(), %error, "scrubber cannot read the rest of the segment");
                }
                Err(error) => return Err(error),
            }
        }
        self.mark.next = None;
        self.save().await;
        Ok(true)
    }

    async fn reach(&mut self, base: Offset, block: u32) {
        self.mark.next = Some((base, block));
        if self.cleaner.logs.disk.now().saturating_sub(self.saved_at) >= SAVED_EVERY {
            self.save().await;
        }
    }

    async fn save(&mut self) {
        let store = &self.cleaner.logs;
        if (self.terms)().interval_ms > 0 && !store.poison.is_poisoned() {
            // A start forgets the damage that was found, so such a log is due again then.
            let is_damaged = self.mark.next.is_none() && store.damage.logs().contains(&self.log.tp);
            if is_damaged { ScrubMark::default() } else { self.mark }.write(&store.disk, self.log).await;
        }
        self.saved_at = store.disk.now();
    }
}

/// Checks a segment from `block` on. False if the pass has to end. Fine if the segment goes or is exchanged meanwhile.
async fn scrub_segment<D: Disk>(check: &mut Check<'_, D>, base: Offset, mut block: u32, report: &mut ScrubReport) -> StorageResult<bool> {
    let (cleaner, log) = (check.cleaner, check.log);
    let store = &cleaner.logs;
    let swaps = log.steady().await;
    let gone = || log.swaps.get() != swaps || log.state.borrow().is_without(base);
    // A cut may have made it the active segment since the pass began.
    if !log.state.borrow().segments.get(base).is_some_and(|s| s.trimmed) {
        return Ok(true);
    }
    report.segments += 1;
    loop {
        let size = log.state.borrow().segments.get(base).map_or(0, |s| s.size);
        if u64::from(block) * u64::from(SUM_BLOCK_BYTES) >= u64::from(size) {
            break;
        }
        let blocks = block..size.div_ceil(SUM_BLOCK_BYTES).min(block + STEP_BLOCKS);
        let from = u64::from(block * SUM_BLOCK_BYTES);
        check.reach(base, block).await;
        if !pause(cleaner, (check.terms)()).await? {
            return Ok(false);
        }
        let read = async {
            store.segment(log, base).load_sums().await?;
            let Some((expected, end)) = store.segment(log, base).expected_sums(blocks.clone()).filter(|_| !gone()) else { return Ok(None) };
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
        cleaner.stats.borrow_mut().scrubbed_bytes += bytes.len() as u64;
        for (block, block_end) in sums::mismatches(expected, end, &bytes) {
            report.damaged += 1;
            // Told, and looked at again before it is served.
            let _ = store.segment(log, base).report_damage(block, block_end);
            if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
                segment.verified.forget(block);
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

/// Waits as long as a step takes and the node's budget asks, in short steps, so that a stop is not kept waiting; false then.
async fn pause<D: Disk>(cleaner: &Cleaner<D>, terms: ScrubTerms) -> StorageResult<bool> {
    let store = &cleaner.logs;
    let (began, usual) = (store.disk.now(), terms.step());
    loop {
        if cleaner.is_stopped() || terms.bytes_per_second == 0 {
            return Ok(false);
        }
        store.poison.check()?;
        let waited = store.disk.now().saturating_sub(began);
        let left = match usual.saturating_sub(waited) {
            Duration::ZERO => {
                let wanted = cleaner.take_share(Work::Scrub, STEP_BYTES).err().unwrap_or_default();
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
const STEP_BYTES: u64 = (STEP_BLOCKS * SUM_BLOCK_BYTES) as u64;
/// A crash loses this much of the progress.
const SAVED_EVERY: Duration = Duration::from_secs(1);
/// The budget makes a pass at most this many times as long.
const SLOWED_MAX: u32 = 8;
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
const PAUSE_STEP: Duration = Duration::from_millis(200);
