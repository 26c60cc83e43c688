//! Compares blocks read from the disk with the segment's checksums; loads, completes and saves the checksum file.
//!
//! A damaged block is not served: every read that touches it fails, with an error that names file, position and offset. (A block that
//! leaves the page cache between its check and the answer is not checked a second time; the scrubber finds such damage.) A checksum file
//! that is missing, unreadable or incomplete is rebuilt from the segment, whose batches are all validated on the way.

use std::ops::Range;
use std::os::fd::AsFd;

use bytes::Bytes;
use coreline_wire::ids::{Offset, Position};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use super::write::segment_writer::segment_file;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, page_cache};
use crate::limits::READ_AHEAD_BYTES;
use crate::log::segment_ref::SegmentRef;
use crate::segment::name;
use crate::segment::sums::{SUM_BLOCK_BYTES, SUMS_FILE_BYTES_MAX, SegmentSums, Sidecar, decode_signed, extend_sum, sign};

impl<D: Disk> SegmentRef<'_, D> {
    /// Makes sure that the bytes `from..to` of a segment's file, below its send mark, are what was written there. Fine if the segment is
    /// gone.
    pub(crate) async fn ensure_verified(&self, from: u32, to: u32) -> StorageResult<()> {
        let SegmentRef { store, log, base, .. } = *self;
        super::load::load_head_for(store, log, base, to).await?;
        self.forget_evicted(from, to).await?;
        let mut unknown = 0;
        loop {
            let Some(blocks) = self.unverified(from, to) else { return Ok(()) };
            let swaps = log.swaps.get();
            self.load_sums().await?;
            if log.swaps.get() != swaps {
                continue;
            }
            // What is expected, as of one moment; the log may grow while the disk is read.
            let Some((expected, end)) = self.expected_sums(blocks.clone()) else {
                // They were forgotten meanwhile, because memory was short.
                unknown += 1;
                if unknown < ATTEMPTS_MAX {
                    continue;
                }
                debug_assert!(false, "blocks {blocks:?} of segment {base} have no sums");
                return Err(StorageError::corrupt(&log.path(&name::sums_file(base)), None, "cannot load the checksums of the segment"));
            };
            let found = self.found_sums(&expected, end).await;
            if log.swaps.get() != swaps {
                // Compaction has put another file in its place: what was expected is not what was read.
                continue;
            }
            let found = found?;
            let Some(found) = found else { return Ok(()) };
            for ((block, sum), found) in expected.into_iter().zip(found) {
                let block_end = (block + 1).saturating_mul(SUM_BLOCK_BYTES).min(end);
                if sum != found {
                    return Err(self.report_damage(block, block_end));
                }
                if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
                    segment.verified.note(block, block_end);
                }
            }
        }
    }

    /// Reads bytes `from..to` of a segment's file, below its send mark, straight from the disk, and checks the blocks that they lie in.
    /// `None` when the segment was exchanged meanwhile.
    pub(crate) async fn read_checked(&self, file: &D::File, from: u32, to: u32) -> StorageResult<Option<Vec<u8>>> {
        let start = from / SUM_BLOCK_BYTES * SUM_BLOCK_BYTES;
        let begun = self.generation();
        for _ in 0..ATTEMPTS_MAX {
            let loaded = self.load_sums().await;
            if self.generation() != begun {
                return Ok(None);
            }
            loaded?;
            let blocks = from / SUM_BLOCK_BYTES..to.div_ceil(SUM_BLOCK_BYTES);
            // They may be forgotten meanwhile, because memory was short.
            let Some((expected, end)) = self.expected_sums(blocks.clone()) else { continue };
            let read = file.read_at(u64::from(start), (end - start) as usize).await;
            if self.generation() != begun {
                return Ok(None);
            }
            let mut bytes = match read {
                // The error says where the read began. Block by block it says which of them the device cannot read.
                Err(_) if blocks.len() > 1 => {
                    for at in blocks.map(|block| block * SUM_BLOCK_BYTES) {
                        file.read_at(u64::from(at), (end.min(at.saturating_add(SUM_BLOCK_BYTES)) - at) as usize).await?;
                    }
                    continue;
                }
                read => read?,
            };
            if let Some((block, block_end)) = mismatches(expected, end, &bytes).next() {
                return Err(self.report_damage(block, block_end));
            }
            bytes.truncate((to - start) as usize);
            bytes.drain(..(from - start) as usize);
            return Ok(Some(bytes));
        }
        Err(StorageError::corrupt(&self.log.path(&name::sums_file(self.base)), None, "cannot load the checksums of the segment"))
    }

    /// Blocks that have left the page cache since they were checked are checked again, those besides that a reader in sequence has read
    /// ahead soon: the disk may return something else. One question to the kernel where all are there.
    async fn forget_evicted(&self, from: u32, to: u32) -> StorageResult<()> {
        let SegmentRef { store, log, base, .. } = *self;
        if !store.open.send_supported.get() {
            return Ok(());
        }
        // Blocks, and how far each was checked.
        let checked = {
            let state = log.state.borrow();
            let Some(segment) = state.segments.get(base) else { return Ok(()) };
            let mark = segment.send_mark(store.disk.alignment() as u32);
            let blocks = from / SUM_BLOCK_BYTES..to.saturating_add(READ_AHEAD_BYTES as u32).min(mark).div_ceil(SUM_BLOCK_BYTES);
            blocks.filter_map(|block| Some((block, segment.verified.checked_to(block)?.min(mark)))).collect::<Vec<_>>()
        };
        let (Some(&(first, _)), Some(&(_, last_end))) = (checked.first(), checked.last()) else { return Ok(()) };
        let Some(file) = self.send_file().await? else { return Ok(()) };
        let is_cached =
            |first: u32, end: u32| page_cache::has_pages(file.held().as_fd(), u64::from(first * SUM_BLOCK_BYTES), u64::from(end));
        if !is_cached(first, last_end)
            && let Some(segment) = log.state.borrow_mut().segments.get_mut(base)
        {
            checked.into_iter().filter(|(block, end)| !is_cached(*block, *end)).for_each(|(block, _)| segment.verified.forget(block));
        }
        Ok(())
    }

    /// The next blocks to check, at most a step's.
    fn unverified(&self, from: u32, to: u32) -> Option<Range<u32>> {
        let state = self.log.state.borrow();
        let segment = state.segments.get(self.base).filter(|_| !state.deleted)?;
        let to = to.min(segment.send_mark(self.store.disk.alignment() as u32));
        let blocks = segment.verified.missing(from.min(to), to)?;
        Some(blocks.start..blocks.end.min(blocks.start + STEP_BLOCKS))
    }

    /// Sums of blocks that can be checked now, and the position up to which the last of them goes.
    pub(crate) fn expected_sums(&self, blocks: Range<u32>) -> Option<(Vec<(u32, u32)>, u32)> {
        let state = self.log.state.borrow();
        let segment = state.segments.get(self.base).filter(|_| !state.deleted)?;
        let mark = segment.send_mark(self.store.disk.alignment() as u32);
        let end = blocks.end.saturating_mul(SUM_BLOCK_BYTES).min(mark);
        let mut expected = Vec::new();
        for block in blocks {
            let whole = (block + 1).saturating_mul(SUM_BLOCK_BYTES) <= end;
            let sum = if whole { segment.sums.block(block) } else { segment.sum_marks.sum_at(end) };
            expected.push((block, sum?));
        }
        Some((expected, end))
    }

    /// Sums of what the disk has. Through the page cache and off this thread where `sendfile` will read; `None` when the segment is gone.
    async fn found_sums(&self, blocks: &[(u32, u32)], end: u32) -> StorageResult<Option<Vec<u32>>> {
        let SegmentRef { store, log, base, .. } = *self;
        let (Some((first, _)), Some((last, _))) = (blocks.first(), blocks.last()) else { return Ok(Some(Vec::new())) };
        let from = first * SUM_BLOCK_BYTES;
        let begun = self.generation();
        let file = if store.open.send_supported.get() { self.send_file().await? } else { None };
        let (sums, bytes) = match file {
            Some(file) => store.disk.block_sums(file.held(), &self.path(), u64::from(from)..u64::from(end), SUM_BLOCK_BYTES).await?,
            None if store.open.send_supported.get() || self.generation() != begun => return Ok(None),
            None => {
                let bytes = segment_file(store, log, base).await?.read_at(u64::from(from), (end - from) as usize).await?;
                (bytes.chunks(SUM_BLOCK_BYTES as usize).map(|block| extend_sum(0, block)).collect(), bytes.len() as u64)
            }
        };
        if bytes != u64::from(end - from) || sums.len() != (last - first) as usize + 1 {
            return Err(self.corrupt(u64::from(from) + bytes, format!("the file ends before position {end}")));
        }
        store.damage.checked_bytes.update(|before| before + bytes);
        Ok(Some(sums))
    }

    /// Reports and counts a block whose checksum does not match: once for each block.
    pub(crate) fn report_damage(&self, block: u32, end: u32) -> StorageError {
        let SegmentRef { store, log, base, .. } = *self;
        let start = block * SUM_BLOCK_BYTES;
        let offset = {
            let state = log.state.borrow();
            let near = state.segments.get(base).and_then(|s| s.index.offsets.floor_by_position(Position::from(start)));
            base + near.map_or(0, |entry| i64::from(entry.relative_offset))
        };
        let path = self.path();
        let why = format!("checksum mismatch in bytes {start}..{end}, from about offset {offset}; reads of these records fail");
        let error = StorageError::corrupt(&path, Some(u64::from(start)), why);
        if store.damage.note_block(log.tp, base, block) {
            tracing::error!(partition = %log.tp, %error, "damaged data");
        }
        error
    }

    /// Makes sure that all of a segment's sums are known. Fine if the segment is gone.
    pub(crate) async fn load_sums(&self) -> StorageResult<()> {
        let SegmentRef { store, log, base, .. } = *self;
        if self.missing_sums().is_none() {
            return Ok(());
        }
        // The checkpoint has the newest sums of the active segment, and they come with its last block. If that is damaged, they are
        // computed.
        let _ = super::load::load_head_for(store, log, base, u32::MAX).await;
        let swaps = log.steady().await;
        let Some(wanted) = self.missing_sums() else { return Ok(()) };
        let loaded = self.load_wanted(wanted).await;
        if log.swaps.get() != swaps {
            // Compaction has put another file in its place, with sums of its own.
            return Ok(());
        }
        let Some((head, saved)) = loaded? else { return Ok(()) };
        let mut state = log.state.borrow_mut();
        let Some(segment) = state.segments.get_mut(base) else { return Ok(()) };
        if wanted.whole && segment.sums.end() == 0 {
            segment.sum_marks = head.marks();
            segment.sums = head;
            segment.sums_saved = saved;
        } else if !wanted.whole && segment.sums.first() == wanted.first {
            segment.sums.prepend(head);
            segment.sums_saved = segment.sums_saved.max(saved);
        }
        Ok(())
    }

    /// The sums that are wanted, and how far the sidecar had them.
    async fn load_wanted(&self, wanted: Wanted) -> StorageResult<Option<(SegmentSums, u32)>> {
        let SegmentRef { store, log, base, .. } = *self;
        let path = log.path(&name::sums_file(base));
        let rebuilt = || {
            store.damage.sidecars_rebuilt.update(|count| count + 1);
            Sidecar::default()
        };
        let Sidecar { sums: mut head, resume, .. } = match store.disk.read_file(&path, SUMS_FILE_BYTES_MAX).await {
            Ok(None) => Sidecar::default(),
            Ok(Some(file)) => match decode_signed(base, log.tp, &file) {
                Ok(sidecar) => reach(sidecar, wanted).map_err(|why| StorageError::corrupt(&self.path(), None, why))?,
                Err(why) => {
                    tracing::warn!(file = %path.display(), why, "cannot use the checksum file, rebuilding it from the log");
                    rebuilt()
                }
            },
            // Like one that is missing: what it would say is in the data, as far as the batches' own checksums go.
            Err(error) => {
                tracing::warn!(%error, "cannot use the checksum file, rebuilding it from the log");
                rebuilt()
            }
        };
        let saved = head.end();
        self.complete_sums(&mut head, resume, wanted.to).await?;
        Ok(Some((head, saved)))
    }

    fn missing_sums(&self) -> Option<Wanted> {
        let state = self.log.state.borrow();
        let segment = state.segments.get(self.base).filter(|_| !state.deleted)?;
        if segment.sums.end() < segment.written {
            return Some(Wanted { whole: true, first: 0, to: segment.size, next_offset: segment.sealed.then_some(segment.next_offset) });
        }
        let first = segment.sums.first();
        (first > 0).then_some(Wanted { whole: false, first, to: first * SUM_BLOCK_BYTES, next_offset: None })
    }

    /// Hashes the log's own bytes from where `sums` ends up to `to`; every batch on the way is checked. `resume` is the start of a batch at
    /// or before the end.
    async fn complete_sums(&self, sums: &mut SegmentSums, resume: u32, to: u32) -> StorageResult<()> {
        let (mut position, mut offset, mut window) = (resume, self.base, WINDOW_BYTES);
        while sums.end() < to {
            let size = self.log.state.borrow().segments.get(self.base).map_or(0, |s| s.size);
            let end = size.min(position.saturating_add(window));
            let Some(bytes) = self.read_raw(position, end).await? else { return Ok(()) };
            let taken =
                check_batches(&bytes, self.base, &mut offset).map_err(|(at, why)| self.corrupt(u64::from(position) + at as u64, why))?;
            match taken {
                Taken::Bytes(taken) => {
                    let upto = taken.min((to - position.min(to)) as usize);
                    let skip = (sums.end().saturating_sub(position) as usize).min(upto);
                    sums.extend(position + skip as u32, &bytes[skip..upto], SUM_BLOCK_BYTES, position + upto as u32);
                    (position, window) = (position + taken as u32, WINDOW_BYTES);
                }
                Taken::Needs(len) if end < size => window = u32::try_from(len).unwrap_or(u32::MAX),
                Taken::Needs(_) => {
                    return Err(self.corrupt(position, "the last batch is truncated"));
                }
            }
        }
        Ok(())
    }

    /// Saves a segment's sidecar; durable with the next sync of the file system.
    pub(crate) async fn save_sums(&self) -> StorageResult<()> {
        let SegmentRef { store, log, base, .. } = *self;
        match self.load_sums().await {
            // An unreadable segment gets no checksum file; reads of it return the error.
            Err(error) if error.is_of_one_log() => {
                tracing::error!(partition = %log.tp, %error, "cannot compute the checksums of the segment");
                return Ok(());
            }
            other => other?,
        }
        let encoded = {
            let state = log.state.borrow();
            let Some(segment) = state.segments.get(base).filter(|_| !state.deleted) else { return Ok(()) };
            let end = segment.sums.end();
            let near = segment.index.offsets.floor_by_position(Position::from(end)).map_or(0, |entry| entry.position);
            let resume = if end == segment.size { end } else { near };
            // The log's end is not that of the bytes written so far: a crash may take what lies between.
            let next_offset = if end == segment.size { segment.next_offset } else { UNKNOWN_OFFSET };
            segment.sums.encode(base, next_offset, resume).map(|bytes| (sign(bytes, log.tp), end))
        };
        let Some((bytes, end)) = encoded else { return Ok(()) };
        match store.disk.write_file_unsynced(&log.path(&name::sums_file(base)), &bytes).await {
            // What is in memory stays in the checkpoint.
            Err(error) if error.is_disk_full() => return Ok(()),
            written => store.poison.guard(written)?,
        }
        if let Some(segment) = log.state.borrow_mut().segments.get_mut(base) {
            segment.sums_saved = segment.sums_saved.max(end);
            segment.sums.forget_below(segment.sums_saved);
        }
        Ok(())
    }
}

/// The blocks whose bytes lack their expected sums, each with its end. `bytes` begin with the first block, and should reach up to `end`.
pub(crate) fn mismatches(expected: Vec<(u32, u32)>, end: u32, bytes: &[u8]) -> impl Iterator<Item = (u32, u32)> {
    let mut found = bytes.chunks(SUM_BLOCK_BYTES as usize);
    expected.into_iter().filter_map(move |(block, sum)| {
        let block_end = (block + 1).saturating_mul(SUM_BLOCK_BYTES).min(end);
        let len = (block_end - block * SUM_BLOCK_BYTES) as usize;
        let is_sound = found.next().is_some_and(|bytes| bytes.len() == len && extend_sum(0, bytes) == sum);
        (!is_sound).then_some((block, block_end))
    })
}

/// What of a segment's sums is not known.
#[derive(Clone, Copy)]
struct Wanted {
    /// Everything: nothing was hashed in this process.
    whole: bool,
    /// First block that is known.
    first: u32,
    /// Sums are wanted up to this position.
    to: u32,
    /// Where the next segment begins, of one that is sealed.
    next_offset: Option<Offset>,
}

/// Of a sidecar that goes beyond what is wanted of it only the whole blocks are used. One of a sealed segment tells where that ended: an
/// error text when the file or the segment after it does not agree.
fn reach(sidecar: Sidecar, wanted: Wanted) -> Result<Sidecar, String> {
    let Sidecar { sums, next_offset, resume } = sidecar;
    if wanted.whole && sums.end() > wanted.to {
        return Err(format!("the file has {} bytes, but {} were written", wanted.to, sums.end()));
    }
    let is_complete = wanted.whole && sums.end() == wanted.to && next_offset != UNKNOWN_OFFSET;
    if let Some(next) = wanted.next_offset.filter(|next| is_complete && *next != next_offset) {
        return Err(format!("the segment ends at offset {next_offset}, but the next one starts at {next}: segments are missing"));
    }
    if sums.end() <= wanted.to {
        return Ok(Sidecar { sums, next_offset, resume });
    }
    Ok(Sidecar { sums: sums.cut(wanted.first), next_offset, resume: wanted.to })
}

/// What a look at the front of some bytes gives.
enum Taken {
    /// Whole batches of this length.
    Bytes(usize),
    /// The first batch needs this many.
    Needs(usize),
}

/// Checks the whole batches at the front of `bytes`: checksum, and offsets that do not go back. On an error: where and why.
fn check_batches(bytes: &Bytes, base: Offset, next_offset: &mut Offset) -> Result<Taken, (usize, String)> {
    let mut at = 0;
    while bytes.len() - at >= HEADER_BYTES {
        let header = BatchHeader::parse(&bytes[at..]).map_err(|e| (at, e.to_string()))?;
        let size = header.size_bytes();
        if bytes.len() - at < size {
            break;
        }
        RawBatch::new(bytes.slice(at..at + size)).validate(Origin::Log).map_err(|e| (at, e.to_string()))?;
        if Offset::new(header.base_offset) < *next_offset || Offset::new(header.base_offset) < base {
            return Err((at, format!("batch has base offset {}, expected {next_offset} or later", header.base_offset)));
        }
        *next_offset = Offset::new(header.next_offset());
        at += size;
    }
    if at > 0 {
        return Ok(Taken::Bytes(at));
    }
    let size = BatchHeader::parse(bytes).map_or(HEADER_BYTES, |header| header.size_bytes());
    Ok(Taken::Needs(size))
}

/// Stands in a sidecar for the offset after bytes that end within a batch, or before the last one.
pub(crate) const UNKNOWN_OFFSET: Offset = Offset::NONE;
/// Times that sums are looked for.
const ATTEMPTS_MAX: usize = 16;
/// Blocks checked in one step.
const STEP_BLOCKS: u32 = 16;
/// Bytes read at once while a sidecar is completed.
const WINDOW_BYTES: u32 = 256 << 10;
