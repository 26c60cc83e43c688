//! `PartitionPlan`: which segments of a partition stay as they are, what the others will hold, and the partition's new checkpoint entry.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use coreline_wire::message::import::RETIRED_PRODUCER;
use coreline_wire::record::batch::HEADER_BYTES;
use futures_lite::future::block_on;

use super::batches::{Found, Scanner};
use super::gap::Gaps;
use super::journaled::Pieces;
use super::source::{self, SegmentFile, Source};
use super::{Keep, Outcome};
use crate::checkpoint::table::{CheckpointEntry, RecoveryPoint, SavedProducers};
use crate::cleaner::compaction::swap::{self, Exchange};
use crate::error::StorageResult;
use crate::io::{DirEntry, Disk, OfflineDisk};
use crate::log::leader_epoch::LeaderEpochs;
use crate::log::producers_file::load_producers;
use crate::segment::name::{self, FileKind};
use crate::segment::sums::{SUMS_FILE_BYTES_MAX, SegmentSums, Sidecar, decode_signed};

/// No batch of the last segment is believed to lie further from its base offset.
const OFFSETS_MAX: i64 = 1 << 40;

pub(super) struct PartitionPlan {
    pub(super) outcome: Outcome,
    /// Without the checksums, which come from writing the last segment.
    pub(super) entry: CheckpointEntry,
    /// The segments to write, with the last one in any case.
    pub(super) segments: Vec<SegmentPlan>,
    /// Names of the files to put aside.
    pub(super) obsolete: Vec<String>,
}

pub(super) struct SegmentPlan {
    pub(super) base: Offset,
    /// The base offset of the next segment.
    pub(super) following: Option<Offset>,
    pub(super) file: SegmentFile,
    pub(super) uses_journal: bool,
    pub(super) steps: Vec<Step>,
    pub(super) size: u64,
    /// A new file replaces the old one. Otherwise that only gets the journal's bytes, as in a recovery.
    pub(super) is_copied: bool,
}

/// The next bytes of a repaired segment.
pub(super) enum Step {
    Take(Range<u64>),
    Add(Vec<u8>),
}

impl SegmentPlan {
    fn take(&mut self, range: Range<u64>) {
        self.is_copied |= range.start != self.size;
        self.size += range.end - range.start;
        match self.steps.last_mut() {
            Some(Step::Take(last)) if last.end == range.start => last.end = range.end,
            _ => self.steps.push(Step::Take(range)),
        }
    }

    fn add(&mut self, bytes: Vec<u8>) {
        self.is_copied = true;
        self.size += bytes.len() as u64;
        self.steps.push(Step::Add(bytes));
    }
}

/// The walk through one partition.
struct Walk<'a> {
    dir: &'a Path,
    keep: Keep,
    saved: &'a CheckpointEntry,
    pieces: &'a Pieces,
    exchange: Option<&'a Exchange>,
    gaps: Gaps<'a>,
    epochs: LeaderEpochs,
    outcome: Outcome,
}

pub(super) fn plan(
    dir: &Path,
    (tp, keep): (TopicPartition, Keep),
    entry: Option<&CheckpointEntry>,
    pieces: &Pieces,
    progress: &mut dyn FnMut(u64),
) -> StorageResult<PartitionPlan> {
    let listed = source::list(dir)?;
    let exchange = block_on(swap::read_exchange(&OfflineDisk, dir, &listed)).ok().flatten();
    let files = segment_files(dir, &listed, entry, exchange.as_ref(), pieces);
    let saved = entry.cloned().unwrap_or_else(|| CheckpointEntry::empty(files.keys().next().copied().unwrap_or(Offset::ZERO)));
    let gaps = Gaps::new(dir, block_on(load_producers(&OfflineDisk, dir, &saved.producers)).ok().flatten());
    let (epochs, outcome) = (LeaderEpochs::default(), Outcome::default());
    let mut walk = Walk { dir, keep, saved: &saved, pieces, exchange: exchange.as_ref(), gaps, epochs, outcome };
    let (mut segments, mut intact, mut files) = (Vec::new(), BTreeSet::new(), files.into_iter().peekable());
    while let Some((base, file)) = files.next().filter(|_| walk.outcome.cut_at.is_none()) {
        let sums = block_on(OfflineDisk.read_file(&dir.join(name::sums_file(base)), SUMS_FILE_BYTES_MAX)).ok().flatten();
        let is_in_place = file.path.ends_with(name::log_file(base));
        let sidecar = sums.and_then(|bytes| decode_signed(base, tp, &bytes).ok()).filter(|_| is_in_place);
        let following = files.peek().map(|(base, _)| *base);
        let mut segment = SegmentPlan { base, following, file, uses_journal: false, steps: Vec::new(), size: 0, is_copied: !is_in_place };
        match walk.segment(&mut segment, sidecar.as_ref(), progress)? {
            true => _ = intact.insert(base),
            false => segments.push(segment),
        }
    }
    let Walk { mut epochs, outcome, gaps, .. } = walk;
    let (last, end) = (segments.last().expect("the last segment is always written"), Offset::new(outcome.end));
    assert!(last.following.is_none() && (last.size > 0 || last.base == end), "{tp} ends at {end} in segment {}", last.base);
    let point = RecoveryPoint { segment_base: last.base, position: last.size as u32, offset: end };
    let is_same = point == saved.point && gaps.saved.is_some() && segments.iter().all(|segment| !segment.is_copied);
    let log_start = saved.log_start.min(end);
    epochs.truncate_front(log_start);
    epochs.truncate_back(end);
    let producers = if is_same { saved.producers.clone() } else { SavedProducers::lost() };
    let high_watermark = saved.high_watermark.clamp(log_start, end);
    let is_obsolete = |file: &String| match name::parse(file) {
        FileKind::Log(base) => !intact.contains(&base) && segments.binary_search_by_key(&base, |segment| segment.base).is_err(),
        FileKind::OffsetIndex(base) | FileKind::TimeIndex(base) | FileKind::Sums(base) => !intact.contains(&base),
        FileKind::ProducerSnapshot(_) | FileKind::Aborted(_) => !is_same,
        FileKind::Compacted(..) | FileKind::CompactedSums(..) | FileKind::Kept(_) => true,
        FileKind::Other => {
            let fits = |it: &Exchange| it.damaged.is_none() && it.content.cleaned_to <= last.base;
            file.starts_with("compaction.") && !exchange.as_ref().is_some_and(fits)
        }
    };
    let obsolete = listed.into_iter().map(|file| file.name).filter(is_obsolete).collect();
    let entry = CheckpointEntry {
        high_watermark,
        lone_end: saved.lone_end.min(end),
        point,
        epochs,
        producers,
        ..CheckpointEntry::empty(log_start)
    };
    Ok(PartitionPlan { outcome, entry, segments, obsolete })
}

/// The segments that the log should have, at least one, whether their files exist or not.
fn segment_files(
    dir: &Path,
    listed: &[DirEntry],
    entry: Option<&CheckpointEntry>,
    exchange: Option<&Exchange>,
    pieces: &Pieces,
) -> BTreeMap<Offset, SegmentFile> {
    let mut files = BTreeMap::new();
    let is_replaced = |base: &Offset| exchange.is_some_and(|it| it.content.old.contains(base) && !it.content.new.contains(base));
    for listed in listed {
        let file = SegmentFile { path: dir.join(&listed.name), size: listed.size_bytes };
        match name::parse(&listed.name) {
            FileKind::Log(base) if !is_replaced(&base) => _ = files.entry(base).or_insert(file),
            FileKind::Compacted(base, of) if exchange.is_some_and(|it| it.generation == of) => _ = files.insert(base, file),
            _ => {}
        }
    }
    if let Some(entry) = entry.filter(|entry| entry.has_unfinished_cut()) {
        files.retain(|base, _| entry.keeps_segment(*base));
        files.entry(entry.point.segment_base).and_modify(|file| file.size = file.size.min(u64::from(entry.point.position)));
    }
    let summed = listed.iter().filter_map(|file| if let FileKind::Sums(base) = name::parse(&file.name) { Some(base) } else { None });
    let first = files.keys().copied().chain(summed).min().or(pieces.segments.keys().next().copied());
    let start = entry.map(|entry| entry.log_start).or(first).unwrap_or(Offset::ZERO);
    // Compaction merges segments, so an earlier name says nothing.
    let cleaned_to = exchange.map_or(Offset::ZERO, |it| it.content.cleaned_to);
    let missing = |base| SegmentFile { path: dir.join(name::log_file(base)), size: 0 };
    for base in pieces.segments.keys().copied().chain(entry.map(|entry| entry.point.segment_base)).filter(|base| *base >= cleaned_to) {
        files.entry(base).or_insert_with(|| missing(base));
    }
    let first = files.range(..=start).next_back().map_or(start, |(base, _)| *base);
    files.entry(first).or_insert_with(|| missing(first));
    files.split_off(&first)
}

impl Walk<'_> {
    /// Fills in the steps. True if the segment is sealed and all its files can stay.
    fn segment(&mut self, plan: &mut SegmentPlan, sidecar: Option<&Sidecar>, progress: &mut dyn FnMut(u64)) -> StorageResult<bool> {
        let (point, is_compacted) = (self.saved.point, self.exchange.is_some_and(|it| plan.base < it.content.cleaned_to));
        let has_point = plan.base == point.segment_base && self.saved.sums.prefix.is_some() && !is_compacted;
        let of_table = has_point.then(|| SegmentSums::from_saved(&self.saved.sums, point.position));
        let sums: Vec<_> = sidecar.map(|it| &it.sums).into_iter().chain(&of_table).collect();
        let is_whole = sidecar.is_some_and(|it| u64::from(it.sums.end()) == plan.file.size && Some(it.next_offset) == plan.following);
        let alone = is_whole.then(|| Scanner::new(Source::open(&plan.file, &[])?, &sums)).transpose()?.filter(Scanner::is_intact);
        let is_intact = alone.is_some();
        plan.uses_journal = !is_intact && !is_compacted;
        let pieces = if plan.uses_journal { self.pieces.of(plan.base) } else { &[] };
        let mut scanner = alone.map_or_else(|| Scanner::new(Source::open(&plan.file, pieces)?, &sums), Ok)?;
        let bound = plan.following.map_or(plan.base.get().saturating_add(OFFSETS_MAX), Offset::get);
        self.outcome.end = plan.base.get();
        while let Some(found) = scanner.find(self.outcome.end, bound)? {
            progress(found.bytes.len() as u64);
            if found.follows_damage && !self.lose(plan, found.header.base_offset) {
                return Ok(false);
            }
            self.batch(plan, &found);
        }
        // A compacted segment may end early, so only its sidecar can tell that batches are missing.
        let is_read = scanner.position == scanner.source.size;
        let is_named = plan.size > 0 || self.exchange.is_some_and(|it| it.content.new.contains(&plan.base));
        let is_complete = is_read && (is_whole || is_compacted && sidecar.is_none() && is_named);
        let known_end = [Some(point.offset.max(self.saved.log_start).get()), self.pieces.end, sidecar.map(|it| it.next_offset.get())];
        let end = plan.following.map(Offset::get).or(known_end.into_iter().flatten().max()).unwrap_or(0);
        if (!is_complete || plan.following.is_none()) && !self.lose(plan, end) {
            return Ok(false);
        }
        // Only the file `compaction` explains an empty segment, and it may not stay.
        if plan.size == 0 && plan.following.is_some() {
            plan.add(self.gaps.empty_batch(end - 1, self.epoch_for(end - 1)));
        }
        // What follows the last batch may be a damaged one that nothing else knows of.
        plan.is_copied |= scanner.source.read(scanner.position, source::WINDOW_BYTES)?.iter().any(|byte| *byte != 0);
        Ok(is_intact && !plan.is_copied)
    }

    fn batch(&mut self, plan: &mut SegmentPlan, found: &Found) {
        let (mut header, offset) = (found.header, Offset::new(found.header.base_offset));
        let known = Some(self.saved.epochs.at(offset)).filter(|epoch| *epoch != LeaderEpoch::NONE && offset < self.saved.point.offset);
        if !found.is_vouched_for {
            header.partition_leader_epoch = known.map_or(header.partition_leader_epoch, LeaderEpoch::get).max(self.epochs.latest().get());
        }
        let (mut front, end) = ([0; HEADER_BYTES], found.position + found.bytes.len() as u64);
        header.write(&mut front);
        if found.bytes.starts_with(&front) {
            plan.take(found.position..end);
        } else {
            plan.add(front.to_vec());
            plan.take(found.position + HEADER_BYTES as u64..end);
        }
        self.epochs.observe(LeaderEpoch::new(header.partition_leader_epoch), offset);
        self.gaps.observe(&header);
        let outcome = &mut self.outcome;
        if !header.attributes.is_control() && header.next_offset() > self.saved.log_start.get() {
            outcome.records += u64::from(header.record_count.unsigned_abs());
        }
        (outcome.end, outcome.epoch) = (header.next_offset(), Some(self.epochs.latest()));
        outcome.producer_id = outcome.producer_id.max(Some(header.producer_id).filter(|id| *id < RETIRED_PRODUCER));
    }

    /// Gives up the offsets below `to`. False if the log ends here.
    fn lose(&mut self, plan: &mut SegmentPlan, to: i64) -> bool {
        let gap = self.outcome.end..to;
        let readable = gap.start.max(self.saved.log_start.get())..to;
        if !readable.is_empty() {
            self.outcome.lost.push((readable, self.dir.join(name::log_file(plan.base))));
            if self.keep == Keep::Prefix {
                (self.outcome.cut_at, plan.following, plan.is_copied) = (Some(gap.start), None, true);
                return false;
            }
        }
        if !gap.is_empty() {
            let epoch = self.epoch_for(gap.start);
            self.epochs.observe(LeaderEpoch::new(epoch), Offset::new(gap.start));
            plan.add(self.gaps.fill(&gap, epoch, &mut self.outcome));
            self.outcome.end = to;
            // A consumer whose offset has one of these epochs would otherwise take the log for truncated.
            for start in self.saved.epochs.entries().iter().filter(|start| gap.contains(&start.start_offset.get())) {
                self.epochs.observe(start.epoch, start.start_offset);
            }
        }
        true
    }

    fn epoch_for(&self, offset: i64) -> i32 {
        self.saved.epochs.at(Offset::new(offset)).max(self.epochs.latest()).get()
    }
}
