//! Deliberate bugs that the crash explorer must find. Built only with debug assertions or the feature `planted-bugs`.
//!
//! `planted!(Name)` marks the place of a bug and is false in a release build. One bug at a time is active, chosen per thread with
//! [`plant`]. `.ci/long planted` prints what finds each of them.

use std::cell::Cell;

macro_rules! bugs {
    ($($(#[doc = $text:literal])+ $name:ident,)+) => {
        /// A bug that can be planted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[doc = $text])+ $name,)+
        }

        impl Bug {
            /// All of them, in order.
            pub const ALL: &'static [Bug] = &[$(Bug::$name),+];
        }
    };
}

bugs! {
    /// Flush mode: a frame is reported durable without a flush after its write.
    JournalFlushSkipped,
    /// Dsync mode: frames are written without `O_DSYNC`.
    JournalDsyncSkipped,
    /// A flush that began before a frame's write had completed counts for it.
    AckBeforeFlush,
    /// The directory is not flushed after a new journal file.
    JournalDirSyncSkipped,
    /// Replay takes whatever valid frame comes next.
    SequenceNotChecked,
    /// Replay takes frames of earlier openings.
    GenerationNotChecked,
    /// Replay does not look at a frame's checksum.
    FrameCrcNotChecked,
    /// A journal opens under the generation it had before.
    GenerationNotRaised,
    /// Released journal files are used again before the released mark is durable.
    RecycledBeforeMark,
    /// The journal's state says that frames are durable which are not yet.
    ReachedAhead,
    /// Shared memory of frames is used again before they are written.
    SharedFramesFreedEarly,
    /// A record is acknowledged although a frame before it is neither written nor in shared memory.
    UnsharedFrameIgnored,
    /// A checkpoint releases every durable frame, needed or not.
    JournalReleasedTooEarly,
    /// The checkpoint table is written before the segments are flushed.
    CheckpointBeforeFlush,
    /// The recovery point covers the batch that is only partly flushed.
    RecoveryPointOffByOne,
    /// The recovery point leaves a sealed segment before that was cut to size.
    PointLeavesUntrimmed,
    /// No image of a partly written block goes before the next append.
    BlockImageOmitted,
    /// A snapshot file is renamed into place before its content is flushed.
    RenameBeforeFsync,
    /// The directory is not flushed after the rename of a snapshot file.
    SnapshotDirSyncSkipped,
    /// Of two generations of a snapshot file the older is read.
    OlderGenerationRead,
    /// Of two tables with the same partition the older entry holds.
    TableOrderReversed,
    /// Deleted records are answered before the new log start is durable.
    LogStartNotPersisted,
    /// A producer snapshot is saved although its newest batch is not durable yet.
    ProducersBeforeDurable,
    /// Recovery leaves a sealed segment as long as its last block.
    TornTailNotCut,
    /// Recovery writes its table before the segments are flushed.
    RecoveryTableBeforeSync,
    /// Retention moves log starts, and its segments go, without the table that says so.
    RetentionNotPersisted,
    /// Compacted segments are not flushed before the exchange.
    CompactedNotFlushed,
    /// A start takes compacted files of whatever exchange for those that count.
    UndecidedExchangeTaken,
    /// A start removes the compacted files of the exchange that was decided.
    DecidedExchangeUndone,
    /// Compaction leaves tombstones out at once, before readers had their time.
    TombstonesAtOnce,
    /// A cut returns without the table that records it. This bug and those up to `CompactionNotCut` need the logs of followers.
    CutNotPersisted,
    /// Recovery takes journal entries from before a cut.
    CutEntriesRedone,
    /// Recovery takes the entries of a journal that an earlier start has drained.
    DrainedEntriesRedone,
    /// Recovery leaves the files of an interrupted cut as they are.
    CutNotFinished,
    /// The table of a cut is written before the records that stay are flushed.
    CutBeforeFlush,
    /// A reset does not wait for earlier appends, whose completions then move the durable end.
    OldCompletionCounts,
    /// A cut leaves the producers as they are.
    ProducersNotCut,
    /// A cut leaves the leader epochs as they are.
    EpochsNotCut,
    /// A cut leaves index files that cover removed batches.
    IndexNotCut,
    /// A cut leaves the list of segments that compaction has replaced.
    CompactionNotCut,
/// A `Placed` entry is pushed without a flush of its segment. This bug and those up to `CutKeepsArena` need bulk data.
PlacedBeforeSync,
/// The same without a flush of the directories.
PlacedBeforeDirSync,
/// Loose batches are written before their anchor and the image of their first block are durable.
LooseWithoutAnchor,
/// A loose batch takes an anchor that a checkpoint has released.
AnchorReleased,
/// A small batch goes to the journal although earlier ones are loose.
CopySkipsLoose,
/// A placed run is made durable by its own write, although earlier writes to its segment are not flushed.
PlacedAfterUnflushed,
/// A size that was set ahead is not flushed before durable writes below it.
SizeAheadNotFlushed,
/// A recovery point covers batches that have settled after the checkpoint took the producers.
PointAfterProducers,
/// The journal releases the entries of placed batches that have left the memory, although no checkpoint covers them.
SettledEntriesReleased,
/// Recovery writes a placed block again.
RedoBelowPlaced,
/// Recovery takes the bytes after the end of an anchored log for a loss of the journal.
LooseIsEvidence,
/// Recovery leaves those bytes in the files.
LeftoversKept,
/// Producers and indexes are saved although they cover loose batches.
SavedWhileLoose,
/// No room is held in the journal for loose batches.
BindingWithoutRoom,
/// Batches leave the arena when their round begins.
ArenaFreedEarly,
/// A round frees the arena of batches that it has left to a later one.
WaitingRunsLeaveArena,
/// A batch is acknowledged from the arena although a frame before it is neither written nor in shared memory.
LooseAfterUnshared,
/// Batches are placed while the table has an unfinished cut.
BulkDuringCut,
/// Recovery takes batches from the arena that a cut has removed.
CutKeepsArena,
/// The size of a journal file is set ahead without a flush. This bug and the next need short runs that are placed.
JournalSizeNotFlushed,
/// A round leaves out the one flush that stands for those of its runs.
RoundNotFlushed,
    /// Retention removes records above the high watermark. The broker's simulation of a cluster finds this one.
    RetentionAboveWatermark,
    /// A call that lacks a file descriptor fails instead of waiting. Found like the one before.
    ShortageIsFailure,
    /// A shard relies on a flush of the file system that began before its writes.
    EarlierSyncCounts,
    /// The copy of a log on another disk counts without a flush.
    MovedBeforeSync,
    /// A log that has moved stays among the partitions of its old disk.
    MovedLogStays,
    /// The old shard's table forgets a log that the new shard's table does not list.
    PassedLogUnlisted,
    /// The old shard's tables go on listing a log that has passed to another shard.
    PassedLogStaysListed,
    /// A start does not notice that the shared memory of a journal is gone. Found like the one before.
    LostMemoryUnnoticed,
    /// A batch with the sequences of an ended transaction is taken for a retry. Found like the one before.
    DuplicateOfEndedTransaction,
    /// A slab is used again with the pages that it has lent to a socket. `io/loans_tests.rs` finds this one.
    LentPageReused,
    /// The last stable offset is one too high. This bug and all after it need transactions.
    StableOffsetOneTooHigh,
    /// A producer expires although it has an open transaction.
    OpenProducerExpired,
    /// A marker has the durability class of its topic.
    MarkerInTopicsClass,
    /// Compaction knows only the abort markers below the end of its pass.
    LaterAbortMarkerMissed,
    /// A cut that removes a marker leaves its transaction closed.
    TransactionNotReopened,
}

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Plants a bug in everything that runs on this thread, or takes it out.
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

pub(crate) fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}
