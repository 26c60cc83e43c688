//! Reads a journal after a crash: every entry of the last generation that was not released, in order, up to the first bad or missing frame.
//!
//! Frames that the files lack may be in shared memory ([`shared`]): they are read after those of the files.
//!
//! Each frame contains the newest frame that was durable when it was sent. This tells what a bad frame means: if another valid frame of the
//! generation or the journal's state says that it was durable, the disk has lost acknowledged bytes ([`ReplayEnd::Corrupt`]); otherwise the
//! crash interrupted its write ([`ReplayEnd::Torn`]).

use std::cell::Cell;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::frame::{self, FILE_UNIT, FRAME_HEADER_BYTES, FrameHeader};
use super::read_ahead::ReadAhead;
use super::recycle;
use super::shared;
use super::state::JournalState;
use super::{EntryHeader, FrameId, Proof, ReplayEnd, ReplayReport, Ticket};
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, OpenMode};
use crate::limits::{ALIGNMENT_MIN, JOURNAL_FRAME_BYTES_MAX};

/// Bytes per read.
const READ_BYTES: usize = 4 * 1024 * 1024;

/// Size from which a released frame is skipped by reading only its header. Smaller frames are read, many at once.
const STEP_OVER_BYTES_MIN: u32 = 256 * 1024;
/// After the stop position, later frames are searched at least this far, whatever is there: two frames of the greatest size.
const SEARCH_BYTES_MIN: u64 = 2 * JOURNAL_FRAME_BYTES_MAX as u64;

/// Takes an entry, the frame in which it ends, and its data. Keeping some of the data keeps up to 4 MiB around it in memory.
type Visit<'a> = &'a mut dyn FnMut(FrameId, EntryHeader, &Bytes) -> StorageResult<()>;

/// Reads the frames of the last generation in `dir`, in order, and passes each whole entry to `visit`. Stops at the first bad or missing
/// frame; the report states why.
///
/// Released frames are skipped as far as they are known: from the journal itself, and from `needless`, which returns the newest frame of a
/// generation up to which the checkpoint tables have everything (0 if unknown). An error of `visit` ends the replay and is returned.
/// Changes nothing on the disk. A directory that does not exist or was never opened as a journal is reported as empty.
pub async fn replay<D: Disk>(disk: &D, dir: &Path, needless: &dyn Fn(u64) -> u64, visit: Visit<'_>) -> StorageResult<ReplayReport> {
    let mut report = ReplayReport::default();
    let found = match recycle::list(disk, dir).await {
        Err(StorageError::Io(e)) if e.is_not_found() => return Ok(report),
        other => other?,
    };
    let (_, state) = JournalState::read(disk, dir).await?;
    let Some((mut state, state_damaged)) = state else {
        if found.is_empty() {
            return Ok(report);
        }
        return Err(StorageError::corrupt(dir, None, "the directory has frames but no journal state"));
    };
    let mut files = Vec::new();
    let has_front = |(number, _, size): &(u64, PathBuf, u64)| number + 1 == state.front && *size >= state.front_bytes;
    let front_lost = state.front > 0 && !found.iter().any(has_front);
    for (_, path, size) in found {
        files.push(FrameFile::open(disk, path, size, state).await?);
    }
    let generation = files.iter().filter_map(|f| f.front).map(|f| f.generation).max().unwrap_or(0);
    if generation > state.generation {
        if !state_damaged {
            let why = format!("the journal state has generation {}, but there are frames of generation {generation}", state.generation);
            return Err(StorageError::corrupt(dir, None, why));
        }
        // The damaged copy was the newer one. Its fields are taken from the frames instead.
        state = JournalState { generation, released: 0, reached: 0, base: 0, table: 0, front: 0, ..state };
        files.iter_mut().for_each(|f| f.state = state);
    }
    (report.generation, report.base_table, report.newest_table) = (state.generation, state.base, state.table);
    let covered = needless(state.generation);
    let memory = match disk.left_in_memory(dir).await {
        Ok(Some(memory)) => Some(memory),
        Ok(None) | Err(_) => shared::saved(disk, dir).await?,
    };
    let split = Cell::new(false);
    let reading = Replay {
        dir,
        released: state.released.max(covered),
        given_up: state.released,
        reached: state.reached,
        report,
        visit: &mut *visit,
        entry: None,
        front_lost: (front_lost && state.front > 0).then_some(state.front_bytes),
        state_damaged,
        memory: memory.map(|memory| (memory, state)),
        split: (covered > state.released).then_some(&split),
    };
    match reading.read(files).await {
        // The tables may release the first frames of an entry but not its last one. Then everything is read, to get the whole entry.
        Err(_) if split.get() => Box::pin(replay(disk, dir, &|_| 0, visit)).await,
        read => read,
    }
}

struct Replay<'a> {
    dir: &'a Path,
    released: u64,
    /// Frames up to here may have been overwritten.
    given_up: u64,
    /// Frames up to here were durable, according to the journal's state.
    reached: u64,
    report: ReplayReport,
    visit: Visit<'a>,
    /// An entry with some fragments still missing: its header, total length and data so far.
    entry: Option<(EntryHeader, u32, Vec<u8>)>,
    /// Previous size of the file with frame 1, if that file is missing or shorter.
    front_lost: Option<u64>,
    state_damaged: bool,
    /// Shared memory of an earlier process, and the journal's state.
    memory: Option<(Bytes, JournalState)>,
    /// Where the tables say from where on frames are needed: set when that is in the middle of an entry.
    split: Option<&'a Cell<bool>>,
}

impl Replay<'_> {
    async fn read<D: Disk>(mut self, mut files: Vec<FrameFile<D>>) -> StorageResult<ReplayReport> {
        files.sort_by_key(|f| f.first_sequence().unwrap_or(u64::MAX));
        self.released = files.iter().filter_map(FrameFile::first).map(|f| f.released).fold(self.released, u64::max);
        if self.state_damaged {
            // The unreadable copy may have been the newer one. Its released mark is taken from the frames instead.
            for file in &mut files {
                self.released = self.released.max(file.newest_released().await?);
            }
        }
        self.report.released = Ticket(self.released);
        // All frames of a file are released if the next file begins at or below the first frame that is not released.
        let released = self.released;
        let begins_released = |f: &FrameFile<D>| f.first_sequence().is_some_and(|s| s <= released + 1);
        let begin = files.iter().filter(|f| begins_released(f)).count().saturating_sub(1);
        let mut chain: Vec<FrameFile<D>> = files.split_off(begin);

        let mut expected = match chain.first().and_then(FrameFile::first_sequence) {
            None => self.released + 1,
            Some(first) => first.min(self.released + 1),
        };
        let mut stopped: Option<(usize, u64)> = None;
        for index in 0..chain.len() {
            if chain[index].first_sequence() != Some(expected) {
                break;
            }
            if let Some((before, _)) = stopped {
                chain[before].bytes.close();
            }
            stopped = Some((index, self.read_file(&mut chain[index], 0, &mut expected).await?));
        }
        // Frames above the released mark of the journal's state were never overwritten, so they should be there.
        let first_missing = if stopped.is_some() { expected } else { self.released };
        let missing = (Ticket(first_missing.max(self.given_up + 1)), Ticket(self.released));
        if stopped.is_none() || expected <= self.released {
            // The missing frames are released: continue with the first frame that is not, wherever it is.
            expected = expected.max(self.released + 1);
            stopped = self.read_from(&mut chain, &mut expected).await?;
        }
        loop {
            let (end, released) = self.classify(&mut chain, stopped, expected).await?;
            if released < expected || !matches!(end, ReplayEnd::Corrupt { .. }) {
                self.report.end = end;
                self.read_memory(expected)?;
                self.report.lost_end =
                    Some(missing).filter(|(first, last)| self.report.frames == 0 && !self.state_damaged && first <= last);
                return Ok(self.report);
            }
            // Later frames show that the damaged one was released.
            (self.released, self.entry, expected) = (released, None, released + 1);
            self.report.released = self.report.released.max(Ticket(released));
            stopped = self.read_from(&mut chain, &mut expected).await?;
        }
    }

    /// Reads the frames from `expected` on that a process had pushed and not written when it ended.
    fn read_memory(&mut self, expected: u64) -> StorageResult<()> {
        let Some((memory, state)) = self.memory.take().filter(|_| !matches!(self.report.end, ReplayEnd::Corrupt { .. })) else {
            return Ok(());
        };
        let Some(frames) = shared::left(&memory, state.journal, state.generation, expected - 1) else { return Ok(()) };
        self.report.has_memory = true;
        for (header, bytes) in frames {
            self.take_frame(Path::new("shared memory"), 0, &header, &bytes)?;
            self.report.end = ReplayEnd::End;
        }
        // Each counts as an entry of its anchor's frame: what covers or voids that does the same to it.
        for (anchor, header, data) in super::arena::left(&memory).filter(|(anchor, ..)| anchor.0 > self.released) {
            let sequence = if planted!(CutKeepsArena) { Ticket::LOOSE } else { anchor };
            (self.visit)(FrameId { generation: state.generation, sequence }, header, &data)?;
        }
        Ok(())
    }

    /// Looks for frame `expected` anywhere and reads on from it; where reading stopped, when it was there.
    async fn read_from<D: Disk>(&mut self, chain: &mut [FrameFile<D>], expected: &mut u64) -> StorageResult<Option<(usize, u64)>> {
        let mut stopped = None;
        let mut found = true;
        // A file with a damaged first frame is sorted last, so the frames after its own may be in a file before it: search again.
        while std::mem::take(&mut found) {
            for (index, file) in chain.iter_mut().enumerate() {
                // Frame 1 can only be at the start of a file.
                let cannot_have_it = self.released == 0 && file.is_of_earlier_generation();
                if cannot_have_it || file.first_sequence().is_some_and(|first| first > *expected) {
                    continue;
                }
                let mut position = 0;
                while position < file.size {
                    let Some((header, _)) = file.frame_at(position).await? else {
                        position += ALIGNMENT_MIN as u64;
                        continue;
                    };
                    if header.sequence == *expected {
                        position = self.read_file(file, position, expected).await?;
                        stopped = Some((index, position));
                        found = true;
                        break;
                    }
                    position += u64::from(header.len);
                }
                file.bytes.close();
            }
        }
        Ok(stopped)
    }

    /// Reads consecutive frames from a position on. Returns the position after the last one.
    async fn read_file<D: Disk>(&mut self, file: &mut FrameFile<D>, from: u64, expected: &mut u64) -> StorageResult<u64> {
        let mut position = from;
        // The last released frame is read in full. If its header had a damaged length, skipping it would miss the first frame that is
        // needed.
        while *expected < self.released
            && let Some(header) = file.header_at(position).await?
            && header.sequence == *expected
            && header.len >= STEP_OVER_BYTES_MIN
        {
            *expected += 1;
            position += u64::from(header.len);
        }
        loop {
            let path = file.path.clone();
            let Some((header, bytes)) = file.frame_at(position).await? else {
                return Ok(position);
            };
            if header.sequence != *expected && !planted!(SequenceNotChecked) {
                return Ok(position);
            }
            self.report.released = self.report.released.max(Ticket(header.released));
            self.take_frame(&path, position, &header, &bytes)?;
            *expected += 1;
            position += u64::from(header.len);
        }
    }

    fn take_frame(&mut self, path: &Path, position: u64, header: &FrameHeader, bytes: &Bytes) -> StorageResult<()> {
        if header.sequence <= self.released {
            return Ok(());
        }
        if self.report.first == Ticket(0) {
            self.report.first = Ticket(header.sequence);
        }
        self.report.last = Ticket(header.sequence);
        self.report.frames += 1;
        for entry in frame::entries(bytes, header) {
            let (entry, fragment, data) = entry.map_err(|why| StorageError::corrupt(path, Some(position), why))?;
            if fragment.at == 0 && data.len() == fragment.total as usize {
                self.entry = None;
                self.give(entry, &bytes.slice_ref(data))?;
            } else if fragment.at == 0 {
                self.entry = Some((entry, fragment.total, data.to_vec()));
            } else if let Some((first, total, mut gathered)) = self.entry.take() {
                if (first, total, gathered.len()) != (entry, fragment.total, fragment.at as usize) {
                    return Err(StorageError::corrupt(path, Some(position), "fragments of an entry do not follow each other"));
                }
                gathered.extend_from_slice(data);
                if gathered.len() == total as usize {
                    self.give(entry, &Bytes::from(gathered))?;
                } else {
                    self.entry = Some((entry, total, gathered));
                }
            } else if let Some(split) = self.split.filter(|_| self.report.entries == 0) {
                split.set(true);
                return Err(StorageError::Closed);
            }
            // Otherwise this is a later fragment without the first one. The first one is in a released frame, so the whole entry is
            // released.
        }
        Ok(())
    }

    fn give(&mut self, header: EntryHeader, data: &Bytes) -> StorageResult<()> {
        self.report.entries += 1;
        self.report.data_bytes += data.len() as u64;
        (self.visit)(FrameId { generation: self.report.generation, sequence: self.report.last }, header, data)
    }

    /// Determines why reading stopped before frame `expected`: searches for later frames, and for one that records `expected` as durable.
    /// Also returns the newest released mark in them.
    async fn classify<D: Disk>(
        &self,
        chain: &mut [FrameFile<D>],
        stopped: Option<(usize, u64)>,
        expected: u64,
    ) -> StorageResult<(ReplayEnd, u64)> {
        let (mut proof, mut later, mut released) = (None, false, 0);
        for (index, file) in chain.iter_mut().enumerate() {
            let from = match stopped {
                Some((last, position)) if index == last => position,
                // All frames of this file come before `expected`.
                Some(_) if file.first_sequence().is_some_and(|first| first < expected) => continue,
                _ => 0,
            };
            // A file that this generation has not used is read just far enough to detect that the disk lost only its first frame.
            let unused = file.is_of_earlier_generation() || (from == 0 && file.is_zero_at(0).await?);
            let search_bytes = match stopped {
                // The missing frame follows damaged released frames, which can end anywhere: search the whole file.
                None if self.released > 0 => u64::MAX,
                _ if unused => JOURNAL_FRAME_BYTES_MAX as u64,
                _ => SEARCH_BYTES_MIN,
            };
            let mut position = from;
            while position < file.size {
                let Some((header, last_generation)) = file.any_frame_at(position).await? else {
                    if position >= from.saturating_add(search_bytes) && file.is_zero_at(position).await? {
                        // The rest of the file is zeros that were never overwritten.
                        break;
                    }
                    position += ALIGNMENT_MIN as u64;
                    continue;
                };
                if last_generation && header.sequence >= expected {
                    later = true;
                    released = released.max(header.released);
                    if header.completed >= expected {
                        proof = proof.max(Some(header.sequence));
                    }
                } else if position >= from.saturating_add(search_bytes) {
                    // This is an intact older frame. Files are written from the start, so no later frame follows it.
                    break;
                }
                position += u64::from(header.len);
            }
            file.bytes.close();
        }
        let (file, position) = match stopped {
            Some((index, position)) => (chain[index].path.clone(), position),
            None => (self.dir.to_path_buf(), 0),
        };
        let begun = match stopped {
            Some((index, position)) => chain[index].header_at(position).await?.filter(|h| h.sequence == expected),
            // It may be the first frame of a file.
            None => {
                let headers = chain.iter_mut().map(async |file| file.header_at(0).await);
                let headers = futures_util::future::try_join_all(headers).await?;
                headers.into_iter().flatten().find(|h| h.sequence == expected)
            }
        };
        // Frames are contiguous, so a truncation can only have removed this frame if it does not fit between the stop position and the end
        // of the file.
        let cut = stopped.and_then(|(index, position)| {
            let (size, had) = (chain[index].size, chain[index].had);
            let needed = position + begun.map_or(ALIGNMENT_MIN as u64, |header| u64::from(header.len));
            let was_longer = size < had || !size.is_multiple_of(ALIGNMENT_MIN as u64) || begun.is_some();
            (needed > size && was_longer).then_some(Proof::FileSize(had.max(needed)))
        });
        let cut = cut.or(self.front_lost.filter(|_| stopped.is_none()).map(Proof::FileSize));
        let proof = proof.map(|frame| Proof::Frame(Ticket(frame))).or(cut);
        if let Some(proof) = proof.or_else(|| (expected <= self.reached).then_some(Proof::State(Ticket(self.reached)))) {
            return Ok((ReplayEnd::Corrupt { file, position, expected: Ticket(expected), proof }, released));
        }
        let begun = begun.is_some();
        let end = match (begun || later, stopped) {
            (true, _) => ReplayEnd::Torn { file, position },
            (false, Some(_)) => ReplayEnd::End,
            (false, None) => ReplayEnd::Empty,
        };
        Ok((end, released))
    }
}

/// A file of frames.
struct FrameFile<D: Disk> {
    path: PathBuf,
    bytes: ReadAhead<D::File>,
    size: u64,
    /// Minimum size that the file once had, according to its frames.
    had: u64,
    state: JournalState,
    /// The first frame of the file, if it is valid and of this journal; of any generation.
    front: Option<FrameHeader>,
}

impl<D: Disk> FrameFile<D> {
    async fn open(disk: &D, path: PathBuf, size: u64, state: JournalState) -> StorageResult<FrameFile<D>> {
        let file = disk.open(&path, OpenMode::Read).await?;
        let front = front_frame(&file, size, state.journal).await?;
        let bytes = ReadAhead::new(file, size, READ_BYTES);
        Ok(FrameFile { path, bytes, size, had: 0, state, front })
    }

    /// The newest released mark in any frame of the file.
    async fn newest_released(&mut self) -> StorageResult<u64> {
        let (mut newest, mut position) = (0, 0);
        while position < self.size {
            let header = self.frame_at(position).await?.map(|(header, _)| header);
            newest = newest.max(header.map_or(0, |h| h.released));
            position += header.map_or(ALIGNMENT_MIN as u64, |h| u64::from(h.len));
        }
        self.bytes.close();
        Ok(newest)
    }

    /// The first frame of the file, if it is valid and of the last generation.
    fn first(&self) -> Option<FrameHeader> {
        self.front.filter(|f| f.generation == self.state.generation)
    }

    fn first_sequence(&self) -> Option<u64> {
        self.first().map(|f| f.sequence)
    }

    /// Whether the file starts with a frame of an earlier generation. Files are written from the start, so it should then have no frame of
    /// the last generation.
    fn is_of_earlier_generation(&self) -> bool {
        self.front.is_some_and(|f| f.generation < self.state.generation)
    }

    /// Whether the block at `position` contains only zeros.
    async fn is_zero_at(&mut self, position: u64) -> StorageResult<bool> {
        let block = self.bytes.bytes(position, ALIGNMENT_MIN).await?;
        Ok(block.is_some_and(|block| block.iter().all(|byte| *byte == 0)))
    }

    /// The header at `position`, if it is of the last generation. The checksum is not checked, and only the header's block is read.
    async fn header_at(&self, position: u64) -> StorageResult<Option<FrameHeader>> {
        let head = self.bytes.alone(position, ALIGNMENT_MIN).await?;
        Ok(frame::peek(&head).filter(|h| self.is_last_generation(h)))
    }

    /// The valid frame of the last generation at `position`.
    async fn frame_at(&mut self, position: u64) -> StorageResult<Option<(FrameHeader, Bytes)>> {
        let found = self.checked_frame(position, Self::is_last_generation).await?;
        self.had = self.had.max(found.as_ref().map_or(0, |(header, _)| u64::from(header.file_units) * FILE_UNIT));
        Ok(found)
    }

    /// The valid frame of this journal at `position`, and whether it is of the last generation.
    async fn any_frame_at(&mut self, position: u64) -> StorageResult<Option<(FrameHeader, bool)>> {
        let found = self.checked_frame(position, |file, header| header.journal == file.state.journal).await?;
        Ok(found.map(|(header, _)| (header, self.is_last_generation(&header))))
    }

    /// Reads and checks the frame at `position`, if its header is wanted.
    async fn checked_frame(
        &mut self,
        position: u64,
        wants: fn(&Self, &FrameHeader) -> bool,
    ) -> StorageResult<Option<(FrameHeader, Bytes)>> {
        let head = self.bytes.bytes(position, FRAME_HEADER_BYTES).await?;
        let Some(header) = head.and_then(|head| frame::peek(&head)).filter(|header| wants(self, header)) else { return Ok(None) };
        let bytes = self.bytes.bytes(position, header.len as usize).await?;
        Ok(bytes.and_then(|bytes| frame::check(&bytes).map(|header| (header, bytes))))
    }

    fn is_last_generation(&self, header: &FrameHeader) -> bool {
        header.journal == self.state.journal && (header.generation == self.state.generation || planted!(GenerationNotChecked))
    }
}

/// The first frame of a file, if it is valid and of this journal.
async fn front_frame<F: DiskFile>(file: &F, size: u64, journal: u64) -> StorageResult<Option<FrameHeader>> {
    let head = file.read_at(0, ALIGNMENT_MIN).await?;
    let Some(header) = frame::peek(&head).filter(|h| h.journal == journal && u64::from(h.len) <= size) else {
        return Ok(None);
    };
    let len = header.len as usize;
    Ok(frame::check(&if len > head.len() { file.read_at(0, len).await? } else { head }))
}
