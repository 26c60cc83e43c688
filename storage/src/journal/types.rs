//! The journal's public types: tickets, entries, settings, counters and reports.

use std::path::PathBuf;

use coreline_wire::ids::{LeaderEpoch, Offset, Position, TopicPartition};

use crate::config::{StoreConfig, SyncMode};
use crate::error::{StorageError, StorageResult};
use crate::io::Poison;
use crate::limits::{
    ALIGNMENT_MAX, JOURNAL_FILE_BYTES_MAX, JOURNAL_FILE_BYTES_MIN, JOURNAL_FILES_MAX, JOURNAL_FILES_MIN, JOURNAL_FRAME_BYTES_MAX,
    JOURNAL_FRAMES_PER_FILE_MIN, JOURNAL_IN_FLIGHT_MAX,
};
use crate::space::budget::Claims;

/// Sequence number of a frame within a journal's generation. Everything pushed under it is durable when `Journal::completed` reaches it.
/// `Ticket(0)` is always complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

impl Ticket {
    /// Of a batch that has no entry yet. `Store::wait_durable` waits for everything that was appended before the call.
    pub(crate) const LOOSE: Ticket = Ticket(u64::MAX);
}

/// A frame among all that a journal ever had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameId {
    /// The generation of the journal.
    pub generation: u64,
    /// The frame's sequence in it.
    pub sequence: Ticket,
}

/// What an entry holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// A record batch, to be written at its position.
    Batch = 1,
    /// The image of a segment's last, partly filled block, taken before that block is overwritten in place.
    BlockImage = 2,
    /// The description of batches that are durable in their segment, from its position on. Also an anchor.
    Placed = 3,
    /// Nothing: says that the log's files may have bytes of which the journal does not know.
    Anchor = 4,
    /// A record batch in shared memory, of which the journal's files may have an entry too.
    Loose = 5,
}

/// Where an entry's bytes belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHeader {
    /// The partition.
    pub partition: TopicPartition,
    /// Base offset of the segment.
    pub segment_base: Offset,
    /// Byte position in the segment.
    pub position: Position,
    /// First offset in the bytes.
    pub base_offset: Offset,
    /// Last offset in the bytes.
    pub last_offset: Offset,
    /// Leader epoch of the bytes.
    pub leader_epoch: LeaderEpoch,
    /// What the bytes are.
    pub kind: EntryKind,
    /// They begin below the log's [`lone_end`](crate::Log::lone_end).
    pub is_lone: bool,
}

/// Settings of a journal.
#[derive(Clone, Debug)]
pub struct JournalConfig {
    /// Size of a file in bytes: 1 MiB to 4 GiB, a multiple of 64 KiB. Default 64 MiB.
    pub file_bytes: u64,
    /// Bound for all files together in bytes, at least two files; rounded down to whole files. Default 256 MiB. At the bound `push` fails
    /// with `Full`.
    pub journal_bytes_max: u64,
    /// Frames in flight, 1 to 16. Default 2.
    pub in_flight_max: usize,
    /// Bytes that may wait for the device before `push` fails with `Full`. Default 16 MiB. An empty queue takes an entry of any size.
    pub pending_bytes_max: usize,
    /// Bytes of memory that outlives the process, in which frames are built: 0 for none, or 512 KiB to 1 GiB, a multiple of 64 KiB. Default
    /// 0.
    pub shared_memory_bytes: usize,
    /// Bytes of such memory for batches without an entry, a multiple of 64 KiB. Default 0.
    pub arena_bytes: usize,
    /// How frames are made durable.
    pub sync_mode: SyncMode,
    /// The flag that remembers device errors; share one per data directory.
    pub poison: Poison,
    /// The claims on free disk space; share one per data directory. Two files are created in any case, more only as far as their space can
    /// be claimed.
    pub claims: Claims,
    /// Sequence of the checkpoint table `base` that covers all earlier generations; 0 if there is none. The journal's state records it, so
    /// that a start can detect an older table.
    pub base_table: u64,
}

impl Default for JournalConfig {
    fn default() -> Self {
        JournalConfig {
            file_bytes: 64 << 20,
            journal_bytes_max: 256 << 20,
            in_flight_max: 2,
            pending_bytes_max: 16 << 20,
            shared_memory_bytes: 0,
            arena_bytes: 0,
            sync_mode: SyncMode::Probe,
            poison: Poison::new(),
            claims: Claims::default(),
            base_table: 0,
        }
    }
}

impl JournalConfig {
    /// The settings for the journal of a store.
    pub(crate) fn of(config: &StoreConfig, poison: Poison, claims: Claims) -> JournalConfig {
        let file_bytes = config.journal_file_bytes.max(JOURNAL_FILE_BYTES_MIN).next_multiple_of(64 << 10);
        JournalConfig {
            file_bytes,
            journal_bytes_max: config.journal_bytes_max.max(3 * file_bytes),
            sync_mode: config.journal_sync_mode,
            shared_memory_bytes: config.shared_memory_bytes,
            arena_bytes: config.arena_bytes,
            poison,
            claims,
            ..JournalConfig::default()
        }
    }
}

/// How full a journal is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalUsage {
    /// Bytes of frames that are not released yet, rounded up to a step.
    pub bytes_used: u64,
    /// Bound in bytes.
    pub bytes_limit: u64,
    /// Oldest frame that is not released.
    pub oldest: Ticket,
    /// Newest frame that holds an entry.
    pub newest: Ticket,
}

/// Counters of a journal since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalStats {
    /// Frames written, each by one device write.
    pub frames: u64,
    /// Those of them that an acknowledgement has waited for.
    pub frames_awaited: u64,
    /// Bytes of the frames, padding included.
    pub bytes: u64,
    /// Bytes of zeros with which new files were filled while it ran.
    pub zero_bytes: u64,
    /// Entries in the frames.
    pub entries: u64,
    /// Bytes of the entries' data.
    pub data_bytes: u64,
    /// Flushes. 0 with `Dsync`, unless some entries were pushed as not durable.
    pub flushes: u64,
    /// Number of times a file was reused.
    pub files_recycled: u64,
    /// Files created.
    pub files_created: u64,
    /// Pushes refused because the journal was full.
    pub pushes_refused: u64,
}

/// Cost of one group commit, passed to the hook of `Journal::set_on_frame`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameCost {
    /// Bytes of the frame.
    pub bytes: u64,
    /// Entries in the frame.
    pub entries: u32,
    /// From its first entry to the start of its write, in nanoseconds.
    pub queued_ns: u64,
    /// The write, in nanoseconds (with `Dsync` this includes the flush).
    pub write_ns: u64,
    /// From the end of the write until a flush covered it, in nanoseconds; 0 when the write itself was durable, or when the frame does not
    /// need to be.
    pub flush_ns: u64,
}

/// Where a replay ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ReplayEnd {
    /// There is no frame of the last generation.
    #[default]
    Empty,
    /// No frame of the generation follows the last one: a clean end, or a frame that never reached the disk.
    End,
    /// The frame after the last good one is damaged and was never reported as durable: a crash interrupted its write.
    Torn {
        /// File of the damaged frame.
        file: PathBuf,
        /// Position of the damaged frame.
        position: u64,
    },
    /// A frame that was reported as durable is damaged or missing; later frames or the journal's state prove it.
    Corrupt {
        /// File where the frame should be, or the journal's directory if a whole file is missing.
        file: PathBuf,
        /// Position of the frame; 0 if unknown.
        position: u64,
        /// The frame that is missing.
        expected: Ticket,
        /// The evidence that the frame was durable.
        proof: Proof,
    },
}

/// The evidence that a missing frame was durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The newest frame that records it as durable.
    Frame(Ticket),
    /// The journal's state file, which records frames up to this one as durable.
    State(Ticket),
    /// The frame's file once had at least this many bytes.
    FileSize(u64),
}

impl std::fmt::Display for Proof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Proof::Frame(frame) => write!(f, "frame {} says that it was durable", frame.0),
            Proof::FileSize(bytes) => write!(f, "its file had at least {bytes} bytes and is now truncated or missing"),
            Proof::State(reached) => write!(f, "the journal's state says that frames up to {} were durable", reached.0),
        }
    }
}

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayReport {
    /// The generation that was read.
    pub generation: u64,
    /// Sequence of the checkpoint table `base` after which that generation was opened; 0 if unknown.
    pub base_table: u64,
    /// Sequence of the newest checkpoint table of this journal that its state records; 0 if there is none.
    pub newest_table: u64,
    /// The newest frame known to be released in that generation.
    pub released: Ticket,
    /// Frames read.
    pub frames: u64,
    /// Whole entries passed to the visitor.
    pub entries: u64,
    /// Bytes of their data.
    pub data_bytes: u64,
    /// First frame read; `Ticket(0)` if there is none.
    pub first: Ticket,
    /// Last good frame.
    pub last: Ticket,
    /// Why the replay ended.
    pub end: ReplayEnd,
    /// First and last of the released frames that are missing at the end of the journal, where no later frame exists either. These frames
    /// are not needed, but any frames after them are lost.
    pub lost_end: Option<(Ticket, Ticket)>,
    /// Shared memory of this generation was found, and it continues where the files end.
    pub has_memory: bool,
}

impl ReplayReport {
    /// Describes `lost_end` to an operator; `None` if nothing is missing.
    pub(crate) fn lost_end_text(&self) -> Option<String> {
        let (first, last) = self.lost_end?;
        Some(format!(
            "frames {} to {} are missing: their records are in the segments, but any records acknowledged after them are lost",
            first.0, last.0
        ))
    }
}

impl JournalConfig {
    /// Checks each setting against its range and against the others.
    pub fn validate(&self) -> StorageResult<()> {
        let check = |good: bool, name: &'static str, value: u64, why: &'static str| {
            if good { Ok(()) } else { Err(StorageError::InvalidConfig { name, value, why }) }
        };
        let file_bytes_good = (JOURNAL_FILE_BYTES_MIN..=JOURNAL_FILE_BYTES_MAX).contains(&self.file_bytes);
        let whole = self.file_bytes.is_multiple_of(ALIGNMENT_MAX as u64);
        check(file_bytes_good && whole, "journal file size", self.file_bytes, "must be 1 MiB to 4 GiB and a multiple of 64 KiB")?;
        let files = self.journal_bytes_max / self.file_bytes;
        let files_good = (JOURNAL_FILES_MIN..=JOURNAL_FILES_MAX).contains(&files);
        check(files_good, "journal size", self.journal_bytes_max, "must be 2 to 4096 journal files")?;
        let in_flight_good = (1..=JOURNAL_IN_FLIGHT_MAX).contains(&self.in_flight_max);
        check(in_flight_good, "journal frames in flight", self.in_flight_max as u64, "must be 1 to 16")?;
        check(self.pending_bytes_max > 0, "journal queue", self.pending_bytes_max as u64, "must not be 0")
    }

    /// Largest frame in bytes: 4 MiB, or a quarter of a file if that is less.
    pub(super) fn frame_bytes_max(&self) -> usize {
        let quarter = self.file_bytes / JOURNAL_FRAMES_PER_FILE_MIN;
        let quarter = quarter - quarter % ALIGNMENT_MAX as u64;
        quarter.min(JOURNAL_FRAME_BYTES_MAX as u64) as usize
    }
}
