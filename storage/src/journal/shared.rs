//! `SharedFrames`: frames that are built in memory which outlives the process. What is pushed there is safe from the end of the process at
//! once; the device gets it later. [`left`] reads the frames that a process left, [`save_left`] makes them durable.
//!
//! Layout (native byte order, `FORMAT.md`): words with the journal's identity, the newest frame whose bytes may be overwritten, and for
//! each frame its number, its place and how much of it is complete. A frame's place is used again only after it and all frames before it
//! are written, so everything that the files lack is here without a gap, except for frames that found no room.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{Ordering, fence};

use bytes::{Buf, Bytes};

use super::Identity;
use super::frame::{ENTRY_HEADER_BYTES, FRAME_HEADER_BYTES, FrameHeader};
use crate::error::{StorageError, StorageResult};
use crate::io::shared_memory::{Piece, SharedMemory, WORDS_BYTES};
use crate::io::{Disk, IoResult};
use crate::limits::{ALIGNMENT_MAX, JOURNAL_FRAME_BYTES_MAX, SHARED_MEMORY_BYTES_MAX};

/// Says that the words are valid, and their version.
const MAGIC: u64 = u64::from_ne_bytes(*b"CLSHM\0\0\x01");
const WORD_MAGIC: usize = 0;
const WORD_JOURNAL: usize = 1;
const WORD_GENERATION: usize = 2;
/// Frames up to this one may be overwritten.
const WORD_FREED: usize = 3;
/// Words of the frames: number, first byte, bytes and entries that are complete.
const WORD_FRAMES: usize = 8;
const WORDS_PER_FRAME: usize = 3;
/// From the oldest frame that is not written to the newest one at most; later ones are built elsewhere.
const FRAMES_MAX: u64 = 128;
const _: () = assert!((WORD_FRAMES + WORDS_PER_FRAME * FRAMES_MAX as usize) * 8 <= WORDS_BYTES);
/// Less contiguous room than this is not used for a frame, unless its entry needs no more.
const ROOM_MIN: usize = 256 * 1024;

/// The frames of a running journal.
pub(super) struct SharedFrames {
    memory: SharedMemory,
    /// Frames lie below this.
    len: usize,
    /// Frames that are not written yet, or were not when the newest one began.
    frames: VecDeque<InUse>,
}

struct InUse {
    sequence: u64,
    start: usize,
    end: usize,
}

impl SharedFrames {
    /// Begins to use new memory, which is zero.
    pub(super) fn new(memory: SharedMemory, identity: Identity) -> SharedFrames {
        memory.word(WORD_JOURNAL).store(identity.journal, Ordering::Relaxed);
        memory.word(WORD_GENERATION).store(identity.generation, Ordering::Relaxed);
        memory.word(WORD_MAGIC).store(MAGIC, Ordering::Release);
        SharedFrames { len: memory.len(), memory, frames: VecDeque::new() }
    }

    /// Leaves the memory from `len` on to the arena.
    pub(super) fn below(self, len: usize) -> SharedFrames {
        SharedFrames { len, ..self }
    }

    /// Room for the next frame, `len_min` to `len_max` bytes; `None` when there is none. `written`: all frames up to this one are.
    pub(super) fn begin(&mut self, sequence: u64, len_min: usize, len_max: usize, written: u64) -> Option<Piece> {
        let written = if planted!(SharedFramesFreedEarly) { u64::MAX } else { written };
        while self.frames.front().is_some_and(|frame| frame.sequence <= written) {
            self.frames.pop_front();
        }
        // Its words are those of the frame FRAMES_MAX before it, which may still be needed.
        if self.frames.front().is_some_and(|oldest| sequence - oldest.sequence >= FRAMES_MAX) {
            return None;
        }
        let all = first_place()..self.len;
        let (after, before) = match (self.frames.front(), self.frames.back()) {
            // From the front, where the memory is in the CPU's caches.
            (None, _) | (_, None) => (all, 0..0),
            (Some(oldest), Some(newest)) if newest.end > oldest.start => (newest.end..all.end, all.start..oldest.start),
            (Some(oldest), Some(newest)) => (newest.end..oldest.start, 0..0),
        };
        let needed = len_min.max(len_max.min(ROOM_MIN));
        let room = [after, before].into_iter().find(|room| room.len() >= needed)?;
        let (start, end) = (room.start, room.end.min(room.start + len_max));
        // Before the first byte changes, for whoever reads after the end of this process. A fence, because the bytes are no atomics.
        self.memory.word(WORD_FREED).store(written.min(sequence - 1), Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let piece = self.memory.take(start..end)?;
        let word = word_of(sequence);
        self.memory.word(word + 2).store(0, Ordering::Release);
        self.memory.word(word + 1).store(start as u64, Ordering::Release);
        self.memory.word(word).store(sequence, Ordering::Release);
        self.frames.push_back(InUse { sequence, start, end });
        Some(piece)
    }

    /// The first `used` bytes of the newest frame hold `entries` entries: from now on they outlive the process.
    #[inline]
    pub(super) fn publish(&self, sequence: u64, used: usize, entries: u32) {
        debug_assert_eq!(self.frames.back().map(|frame| frame.sequence), Some(sequence));
        self.memory.word(word_of(sequence) + 2).store((used as u64) << 32 | u64::from(entries), Ordering::Release);
    }

    /// The newest frame gets no more entries and takes `len` bytes.
    pub(super) fn end(&mut self, sequence: u64, len: usize) {
        if let Some(frame) = self.frames.back_mut().filter(|frame| frame.sequence == sequence) {
            frame.end = frame.start + len;
        }
    }
}

/// Place of the first frame, aligned for every device.
fn first_place() -> usize {
    WORDS_BYTES.next_multiple_of(ALIGNMENT_MAX)
}

fn word_of(sequence: u64) -> usize {
    WORD_FRAMES + WORDS_PER_FRAME * (sequence % FRAMES_MAX) as usize
}

/// File for a copy of the memory in the journal's directory.
const COPY_NAME: &str = "memory";
const COPY_CRC_BYTES: usize = 8;

/// An empty file in the journal's directory, there for as long as acknowledged records may be in shared memory alone.
const IN_USE_NAME: &str = "memory-in-use";

/// Makes or removes the mark that the memory is in use. The caller flushes the directory.
pub(super) async fn mark_in_use<D: Disk>(disk: &D, dir: &Path, is_in_use: bool) -> IoResult<()> {
    let path = dir.join(IN_USE_NAME);
    if is_in_use { disk.write_file(&path, &[]).await } else { disk.remove_file(&path).await }
}

/// Whether the last process that had the journal open ended while it used shared memory.
pub(crate) async fn was_memory_in_use<D: Disk>(disk: &D, dir: &Path) -> IoResult<bool> {
    Ok(disk.list_dir(dir).await?.iter().any(|file| file.name == IN_USE_NAME))
}

/// Copies what a process has left in shared memory to the journal's directory, durably. Recovery does this before it writes any of it to a
/// segment: if the power fails then, the next recovery needs the same frames again.
pub async fn save_left<D: Disk>(disk: &D, dir: &Path) -> StorageResult<()> {
    let left = disk.left_in_memory(dir).await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the journal's shared memory: records of the last milliseconds may be missing");
        None
    });
    let Some(packed) = left.and_then(|memory| packed(&memory)) else { return Ok(()) };
    let new = dir.join(format!("{COPY_NAME}.new"));
    let mut copy = u64::from(crc32fast::hash(&packed)).to_le_bytes().to_vec();
    copy.extend(packed);
    disk.write_file(&new, &copy).await?;
    disk.rename(&new, &dir.join(COPY_NAME)).await?;
    disk.sync_dir(dir).await?;
    Ok(())
}

/// The copy that [`save_left`] has made.
pub(super) async fn saved<D: Disk>(disk: &D, dir: &Path) -> StorageResult<Option<Bytes>> {
    let path = dir.join(COPY_NAME);
    let Some(copy) = disk.read_file(&path, COPY_CRC_BYTES + SHARED_MEMORY_BYTES_MAX).await? else { return Ok(None) };
    let mut copy = Bytes::from(copy);
    if copy.len() < COPY_CRC_BYTES || u64::from(crc32fast::hash(&copy[COPY_CRC_BYTES..])) != copy.get_u64_le() {
        return Err(StorageError::corrupt(&path, None, "checksum mismatch"));
    }
    Ok(Some(copy))
}

/// Removes memory, mark and copy: they are of an earlier opening of the journal.
pub(super) async fn forget_left<D: Disk>(disk: &D, dir: &Path) -> StorageResult<()> {
    if was_memory_in_use(disk, dir).await? {
        mark_in_use(disk, dir, false).await?;
    }
    if let Err(error) = disk.remove_shared_memory(dir).await {
        tracing::warn!(%error, "old shared memory of the journal is not removed");
    }
    disk.remove_file(&dir.join(COPY_NAME)).await?;
    Ok(())
}

/// The same memory with nothing in it but the frames and loose batches that may be needed; `None` when there are none.
fn packed(memory: &Bytes) -> Option<Vec<u8>> {
    let freed = word(memory, WORD_FREED)?;
    let mut packed = memory.get(..WORDS_BYTES)?.to_vec();
    packed[WORD_FRAMES * 8..].fill(0);
    let mut frames: Vec<u64> = (0..FRAMES_MAX).filter_map(|index| word(memory, word_of(index))).filter(|n| *n > freed).collect();
    frames.sort_unstable();
    for (header, bytes) in frames.into_iter().filter_map(|sequence| frame(memory, sequence)) {
        let at = word_of(header.sequence);
        let filled = u64::from(header.len) << 32 | u64::from(header.entries);
        for (index, value) in [(at, header.sequence), (at + 1, packed.len() as u64), (at + 2, filled)] {
            packed[index * 8..index * 8 + 8].copy_from_slice(&value.to_ne_bytes());
        }
        packed.extend_from_slice(&bytes);
    }
    super::arena::pack(memory, &mut packed);
    (word(memory, WORD_MAGIC)? == MAGIC && packed.len() > WORDS_BYTES).then_some(packed)
}

pub(super) fn word(memory: &Bytes, index: usize) -> Option<u64> {
    let bytes = memory.get(index * 8..index * 8 + 8)?;
    Some(u64::from_ne_bytes(bytes.try_into().ok()?))
}

/// What is complete of a frame, with a header as in a file.
fn frame(memory: &Bytes, sequence: u64) -> Option<(FrameHeader, Bytes)> {
    let at = word_of(sequence);
    let (found, start, filled) = (word(memory, at)?, word(memory, at + 1)?, word(memory, at + 2)?);
    let (used, entries) = ((filled >> 32) as usize, filled as u32);
    let possible = found == sequence
        && (FRAME_HEADER_BYTES..=JOURNAL_FRAME_BYTES_MAX).contains(&used)
        && entries as usize <= used / ENTRY_HEADER_BYTES;
    let start = usize::try_from(start).ok().filter(|start| possible && *start <= memory.len().saturating_sub(used))?;
    let header = FrameHeader {
        journal: word(memory, WORD_JOURNAL)?,
        generation: word(memory, WORD_GENERATION)?,
        sequence,
        completed: 0,
        released: 0,
        file_units: 0,
        len: used as u32,
        payload_len: (used - FRAME_HEADER_BYTES) as u32,
        entries,
    };
    Some((header, memory.slice(start..start + used)))
}

/// The frames after frame `after` that a process left in `memory`, as far as there is no gap. `None` when the memory is not of this opening
/// of the journal, or not complete from there on.
pub(super) fn left(
    memory: &Bytes,
    journal: u64,
    generation: u64,
    after: u64,
) -> Option<impl Iterator<Item = (FrameHeader, Bytes)> + use<>> {
    let of_it = word(memory, WORD_MAGIC)? == MAGIC
        && word(memory, WORD_JOURNAL)? == journal
        && (word(memory, WORD_GENERATION)? == generation || planted!(GenerationNotChecked))
        && word(memory, WORD_FREED)? <= after;
    let memory = memory.clone();
    of_it.then(|| (after + 1..).map_while(move |sequence| frame(&memory, sequence)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::shared_memory::MappedMemory;

    const IDENTITY: Identity = Identity { journal: 7, generation: 3 };
    const MIB: usize = 1 << 20;

    fn frames() -> (SharedFrames, std::path::PathBuf, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("memory");
        let memory = MappedMemory::create(&file, dir.path(), 2 * MIB + first_place(), 0).unwrap();
        (SharedFrames::new(memory.into(), IDENTITY), file, dir)
    }

    fn numbers(file: &std::path::Path, generation: u64, after: u64) -> Option<Vec<(u64, u32, u8)>> {
        let memory = crate::io::shared_memory::read_left(file).unwrap().unwrap();
        left(&memory, 7, generation, after).map(|frames| frames.map(|(h, bytes)| (h.sequence, h.entries, bytes[100])).collect())
    }

    #[test]
    fn what_is_complete_is_found_by_the_next_process_from_the_first_frame_that_the_files_lack() {
        let (mut frames, file, _dir) = frames();
        let mut pieces = Vec::new();
        for sequence in 1..=3 {
            let mut piece = frames.begin(sequence, 4096, MIB, 0).unwrap();
            piece.bytes_mut()[100] = sequence as u8 * 10;
            frames.publish(sequence, 4000, sequence as u32);
            piece.bytes_mut()[5000] = 1;
            frames.end(sequence, 4096);
            piece.shorten(4096);
            pieces.push(piece);
        }
        assert_eq!(numbers(&file, 3, 0), Some(vec![(1, 1, 10), (2, 2, 20), (3, 3, 30)]));
        assert_eq!(numbers(&file, 3, 2), Some(vec![(3, 3, 30)]));
        assert_eq!(numbers(&file, 3, 3), Some(vec![]));
        assert_eq!(numbers(&file, 4, 0), None, "another opening of the journal");
        pieces.clear();
        // Frames 1 and 2 are written: their place is used again.
        drop(frames.begin(4, 4096, MIB, 2));
        assert_eq!(numbers(&file, 3, 1), None, "the files end before what the memory still has");
        assert_eq!(numbers(&file, 3, 2).map(|found| found.len()), Some(1), "nothing is complete in frame 4");
    }

    #[test]
    fn no_frame_is_overwritten_before_it_and_all_before_it_are_written() {
        let (mut frames, _file, _dir) = frames();
        let begin = |frames: &mut SharedFrames, sequence, written| {
            let piece = frames.begin(sequence, 4096, MIB, written).map(|piece| piece.len());
            frames.end(sequence, MIB);
            piece
        };
        assert_eq!([begin(&mut frames, 1, 0), begin(&mut frames, 2, 0), begin(&mut frames, 3, 0)], [Some(MIB), Some(MIB), None]);
        assert_eq!(begin(&mut frames, 4, 1), Some(MIB), "the place of frame 1, whose piece is gone");
        assert_eq!(begin(&mut frames, 5, 1), None);
        assert_eq!(begin(&mut frames, 6, 5), Some(MIB));
        assert_eq!(frames.frames[0].start, first_place(), "with nothing in use it begins at the front");
    }

    #[test]
    fn the_words_of_a_frame_that_is_not_written_stay() {
        let (mut frames, file, _dir) = frames();
        drop(frames.begin(1, 4096, 4096, 0).unwrap());
        frames.publish(1, 4000, 1);
        // Those in between were built elsewhere.
        assert!(frames.begin(1 + FRAMES_MAX, 4096, 4096, 0).is_none());
        assert_eq!(numbers(&file, 3, 0).map(|found| found.len()), Some(1));
        assert!(frames.begin(1 + FRAMES_MAX, 4096, 4096, 1).is_some());
    }

    #[test]
    fn arbitrary_words_never_panic() {
        let mut bytes = vec![0u8; 8192];
        let mut rng = crate::io::sim::Rng::new(5);
        for round in 0..2000 {
            for chunk in bytes.chunks_mut(8) {
                chunk.copy_from_slice(&if round % 2 == 0 { rng.next_u64() } else { rng.below(9000) << 32 | rng.below(200) }.to_ne_bytes());
            }
            for (index, word) in [(0, MAGIC), (1, 7), (2, 3), (3, 0), (word_of(1), 1), (word_of(2), 2)] {
                bytes[index * 8..index * 8 + 8].copy_from_slice(&word.to_ne_bytes());
            }
            let found = left(&Bytes::copy_from_slice(&bytes), 7, 3, 0).unwrap();
            assert!(found.take(1000).all(|(header, bytes)| bytes.len() == header.len as usize));
        }
    }
}
