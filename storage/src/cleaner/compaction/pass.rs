//! One compaction pass over a log: collects the keys of its dirty part, rewrites its segments without superseded records, and replaces
//! them.
//!
//! Reads and writes go through the disk's own queue. Decompression, hashing and compression run on pool threads, one chunk at a time, so
//! the shard's event loop only waits. Bytes per second are bounded. Segments are replaced one by one, oldest first. A pass that ends early
//! keeps the segments it has replaced; the next start removes its unfinished files.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::ids::Offset;
use hashbrown::{HashMap, HashSet};

use super::chunks::{Chunks, Step};
use super::filter::{Filtered, Pass, Stop};
use super::key_map::KeyMap;
use super::plan::{Dirty, SegmentFacts, groups};
use super::swap::{self, NewSegment, SwapFile};
use super::{CompactionConfig, CompactionReport, facts};
use crate::cleaner::Cleaner;
use crate::cleaner::pace::{Credit, Work};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::log::moving::Stage;
use crate::log::{LogInner, committed, load};
use crate::segment::name;

/// Makes the pass. `None` when it ended early because the log was changed meanwhile (deleted, shortened).
pub(super) async fn run<D: Disk>(
    cleaner: &Cleaner<D>,
    log: &Rc<LogInner<D>>,
    dirty: Dirty,
    now_ms: i64,
    config: &CompactionConfig,
) -> StorageResult<Option<CompactionReport>> {
    // Producers may not have been read since the start.
    load::load(&cleaner.logs, log).await?;
    if dirty.end > log.state.borrow().last_stable_offset() {
        return Ok(None);
    }
    let Some(all) = committed::aborted(&cleaner.logs, log, Offset::ZERO, dirty.end).await? else { return Ok(None) };
    let mut aborted: HashMap<_, Vec<_>> = HashMap::new();
    for one in all.into_iter().filter(|one| one.last_offset < dirty.end || !planted!(LaterAbortMarkerMissed)) {
        aborted.entry(one.producer_id).or_default().push(one);
    }
    let sources: Vec<SegmentFacts> = facts(log).into_iter().filter(|s| s.settled && s.base_offset < dirty.end).collect();
    let pass = Pass {
        // As many keys as there can be records.
        keys: KeyMap::new(config.keys_bytes, config.load_factor, u64::try_from(dirty.end - dirty.from).unwrap_or(0)),
        now_ms,
        delete_retention_ms: log.config.borrow().delete_retention_ms,
        holds_deletions: log.holds_deletions.get(),
        last_of_producer: log.state.borrow().producers.last_offsets().collect(),
        log_end: log.state.borrow().log_end(),
        aborted,
        void_below: log.state.borrow().saved_void_below,
        open_transactions: HashSet::new(),
        scratch: Vec::new(),
    };
    let ended = match compact(cleaner, log, &sources, dirty, pass, &mut Throttle::new(cleaner, log, dirty, config)).await {
        Ok(report) => return Ok(report.inspect(|report| log.state.borrow_mut().forget_aborted_below(report.cleaned_to))),
        Err(ended) => ended,
    };
    if let Err(error) = swap::discard(cleaner, log).await {
        tracing::warn!(partition = %log.tp, %error, "cannot remove the files of a cancelled compaction, the next start removes them");
    }
    match ended {
        Ended::Gone => Ok(None),
        Ended::Failed(error) => Err(error),
    }
}

/// Why a try ended without an exchange.
enum Ended {
    /// The log was changed meanwhile.
    Gone,

    /// An error.
    Failed(StorageError),
}

impl From<StorageError> for Ended {
    fn from(error: StorageError) -> Self {
        Ended::Failed(error)
    }
}

async fn compact<D: Disk>(
    cleaner: &Cleaner<D>,
    log: &Rc<LogInner<D>>,
    sources: &[SegmentFacts],
    dirty: Dirty,
    mut pass: Pass,
    io: &mut Throttle<'_, D>,
) -> Result<Option<CompactionReport>, Ended> {
    let store = &cleaner.logs;
    let mut complete = true;
    'learn: for source in sources.iter().filter(|s| s.next_offset > dirty.from) {
        let mut chunks = Chunks::new(source.size, io.read_bytes);
        while let Some(chunk) = next_chunk(source, &mut chunks, io).await? {
            let at = chunks.position();
            let (learnt, back) = store.disk.compute(move || (pass.learn(chunk, dirty.from), pass)).await;
            pass = back;
            if !learnt.map_err(|stop| ended(log, source, at, stop))? {
                complete = false;
                break 'learn;
            }
        }
    }
    if complete {
        // What comes after the last batch of the part is a gap.
        pass.keys.set_latest(dirty.end.previous());
    }
    let cleaned_to = pass.keys.latest().next();
    if cleaned_to <= dirty.from {
        return Ok(None);
    }
    let sources: Vec<SegmentFacts> = sources.iter().copied().filter(|s| s.base_offset < cleaned_to).collect();
    let groups = groups(&log.config.borrow(), &sources);
    let mut report = CompactionReport {
        partition: log.tp,
        segments_before: sources.len(),
        segments_after: 0,
        bytes_before: sources.iter().map(|s| u64::from(s.size)).sum(),
        bytes_after: 0,
        records_dropped: 0,
        cleaned_to,
    };
    let mut swap_file = SwapFile::open(&store.disk, &log.dir).await?;
    // What the next exchange replaces, and by what. Each takes place as soon as there is something to put there, so that no more room is
    // needed than for one segment; a pass that ends early has done less, and the next one learns the same keys again.
    let (mut replaced, mut new_segments): (Vec<SegmentFacts>, Vec<NewSegment<D>>) = (Vec::new(), Vec::new());
    // Where the next new segment begins: earlier than its group when nothing is left of the groups before it, so that there is never a gap.
    let mut begins: Option<Offset> = None;
    let mut dropped_now = 0;
    for (number, group) in groups.iter().enumerate() {
        let (is_last, group) = (number + 1 == groups.len(), &sources[group.clone()]);
        let (Some(first), Some(last)) = (group.first(), group.last()) else { continue };
        let interval = log.config.borrow().index_interval_bytes;
        let base = match begins.take() {
            Some(base) if last.next_offset - base <= i64::from(i32::MAX) => base,
            Some(base) => {
                // Too far for one segment.
                let mut empty = NewSegment::new(base, first.base_offset, interval);
                empty.finish_empty(store, log, swap_file.next_generation()).await?;
                new_segments.push(empty);
                first.base_offset
            }
            None => first.base_offset,
        };
        let mut new = NewSegment::new(base, last.next_offset, interval);
        let dropped_before = report.records_dropped;
        for source in group {
            let mut chunks = Chunks::new(source.size, io.read_bytes);
            while let Some(chunk) = next_chunk(source, &mut chunks, io).await? {
                let at = chunks.position();
                let (filtered, back) = store.disk.compute(move || (pass.filter(chunk), pass)).await;
                pass = back;
                let Filtered { bytes, batches, dropped } = filtered.map_err(|stop| ended(log, source, at, stop))?;
                report.records_dropped += dropped;
                io.spend(bytes.len()).await?;
                store.check_space_for(&log.dir, bytes.len() as u64).await?;
                cleaner.stats.borrow_mut().compaction_bytes_written += bytes.len() as u64;
                new.push(store, log, swap_file.next_generation(), &bytes, &batches).await?;
            }
        }
        dropped_now += report.records_dropped - dropped_before;
        replaced.extend_from_slice(group);
        if !new.finish(store).await? {
            if !is_last {
                begins = Some(base);
                continue;
            }
            // An empty segment keeps the place.
            new.finish_empty(store, log, swap_file.next_generation()).await?;
        }
        new_segments.push(new);
        report.segments_after += new_segments.len();
        report.bytes_after += new_segments.iter().map(|new| u64::from(new.size)).sum::<u64>();
        let seen_to = if is_last { cleaned_to } else { dirty.from };
        if !swap::exchange(cleaner, log, &mut swap_file, &replaced, std::mem::take(&mut new_segments), seen_to).await? {
            return Err(Ended::Gone);
        }
        cleaner.stats.borrow_mut().records_compacted += std::mem::take(&mut dropped_now);
        replaced.clear();
    }
    cleaner.stats.borrow_mut().compactions += 1;
    Ok(Some(report))
}

fn ended<D: Disk>(log: &LogInner<D>, source: &SegmentFacts, chunk_at: u32, Stop::Damaged(at, why): Stop) -> Ended {
    let path = log.path(&name::log_file(source.base_offset));
    Ended::Failed(StorageError::corrupt(&path, Some(u64::from(chunk_at) + at as u64), why))
}

/// The next whole batches of a segment.
async fn next_chunk<D: Disk>(source: &SegmentFacts, chunks: &mut Chunks, io: &mut Throttle<'_, D>) -> Result<Option<Bytes>, Ended> {
    let Throttle { cleaner, log, .. } = *io;
    loop {
        let range = match chunks.step().map_err(|stop| ended(log, source, chunks.position(), stop))? {
            Step::Read(range) => range,
            Step::Batches(bytes) => return Ok(Some(bytes)),
            Step::End => return Ok(None),
        };
        // The log may have been deleted, the segment removed by DeleteRecords, the policy changed. A cut waits for the pass.
        let size = log.state.borrow().segments.get(source.base_offset).map(|s| s.size);
        if size != Some(source.size) || log.state.borrow().cuts.is_running() || !log.config.borrow().cleanup_policy.compact {
            return Err(Ended::Gone);
        }
        io.spend(range.len()).await?;
        let window = cleaner.logs.segment(log, source.base_offset).read_range(range.start, range.end).await?.ok_or(Ended::Gone)?;
        cleaner.stats.borrow_mut().compaction_bytes_read += window.len() as u64;
        chunks.add(&window);
    }
}

/// Bounds the bytes per second, and lets everybody else run between two steps.
pub(super) struct Throttle<'a, D: Disk> {
    cleaner: &'a Cleaner<D>,
    log: &'a LogInner<D>,
    is_overdue: bool,
    /// With it a pass ends before as many dirty bytes have come again, so the backlog does not grow.
    credit: Credit,
    bytes_per_second: f64,
    read_bytes: u32,
    /// When the bytes spent so far are paid for.
    paid: Duration,
}

impl<'a, D: Disk> Throttle<'a, D> {
    fn new(cleaner: &'a Cleaner<D>, log: &'a LogInner<D>, dirty: Dirty, config: &CompactionConfig) -> Throttle<'a, D> {
        Throttle {
            cleaner,
            log,
            is_overdue: dirty.overdue,
            credit: Credit::new(cleaner.logs.compactable_bytes.get(), dirty.cost_per_byte()),
            bytes_per_second: config.bytes_per_second.max(BYTES_PER_SECOND_MIN),
            read_bytes: config.read_bytes.clamp(READ_BYTES_MIN, READ_BYTES_MAX),
            paid: cleaner.logs.disk.now(),
        }
    }

    /// Waits until `bytes` more may be read or written. `Closed` if the shard is shutting down.
    async fn spend(&mut self, bytes: usize) -> StorageResult<()> {
        while let Err(wait) = self.take_share(bytes as u64) {
            self.wait(wait.min(WAIT_STEP)).await?;
        }
        let now = self.cleaner.logs.disk.now();
        let wait = self.paid.saturating_sub(now);
        self.paid = self.paid.max(now) + Duration::from_secs_f64((bytes as f64 / self.bytes_per_second).min(3600.0));
        // Also without a bound: this goes through the reactor, so others get their turn.
        self.wait(wait).await
    }

    /// Takes bytes of the node's budget, unless the pass is urgent or new records have paid for them.
    fn take_share(&mut self, bytes: u64) -> Result<(), Duration> {
        // A cut and a deletion wait for the end of the pass.
        let is_in_the_way = self.log.state.borrow().cuts.is_running() || self.log.state.borrow().closed;
        let is_urgent = self.is_overdue || is_in_the_way || self.cleaner.needs_room();
        if is_urgent || self.credit.pays(self.cleaner.logs.compactable_bytes.get(), bytes) {
            return Ok(());
        }
        self.cleaner.take_share(Work::Compaction, bytes)
    }

    /// Sleeps in short steps, so that a stop is not kept waiting.
    async fn wait(&self, mut left: Duration) -> StorageResult<()> {
        loop {
            // A log that passes to another shard is not served until the pass has ended.
            if self.cleaner.is_stopped() || self.log.moving.stage() >= Stage::Held {
                return Err(StorageError::Closed);
            }
            self.cleaner.logs.poison.check()?;
            let step = left.min(WAIT_STEP);
            self.cleaner.logs.disk.sleep(step).await;
            left -= step;
            if left.is_zero() {
                return Ok(());
            }
        }
    }
}

const WAIT_STEP: Duration = Duration::from_millis(100);
const BYTES_PER_SECOND_MIN: f64 = 1024.0;
const READ_BYTES_MIN: u32 = 64 << 10;
const READ_BYTES_MAX: u32 = 8 << 20;
