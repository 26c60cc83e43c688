//! The part of a log that checkpoints save: recovery point, checksums, leader epochs, producers. `checkpoint/table.rs` has the format on
//! disk.

use std::cmp::Ordering;

use coreline_wire::ids::Offset;

use super::leader_epoch::LeaderEpochs;
use crate::journal::FrameId;
use crate::segment::sums::SavedSums;

/// Where recovery of a partition starts: below it the segments have everything, durably.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecoveryPoint {
    /// Base offset of the segment.
    pub segment_base: Offset,
    /// Position in it, the end of a batch.
    pub position: u32,
    /// Offset after that batch.
    pub offset: Offset,
}

/// What the checkpoint says about one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointEntry {
    /// First offset a client may read.
    pub log_start: Offset,
    /// High watermark at the time; a hint.
    pub high_watermark: Offset,
    /// See [`Log::lone_end`](crate::Log::lone_end). The disk has it only while it lies above the high watermark.
    pub lone_end: Offset,
    /// Where recovery starts.
    pub point: RecoveryPoint,
    /// Checksums of the segment's bytes below the recovery point, as far as the sidecar does not have them.
    pub sums: SavedSums,
    /// Leader epochs that start below the recovery point.
    pub epochs: LeaderEpochs,
    /// The producers.
    pub producers: SavedProducers,
    /// The newest cut of the log since the journal was opened.
    pub cut: Option<SavedCut>,
}

/// What recovery has to know of a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedCut {
    /// The journal of the log.
    pub journal: u64,
    /// The partition's entries in this frame and in earlier ones of its generation are void.
    pub frame: FrameId,
    /// The files may still have removed batches: recovery first cuts them back to the recovery point.
    pub unfinished: bool,
}

/// Where a partition's producer snapshot is. It may reach further than the recovery point, but only over durable batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SavedProducers {
    /// No producer has state.
    #[default]
    None,
    /// Small: the snapshot's bytes.
    Inline(Vec<u8>),
    /// Large: in the file named by this offset.
    File(Offset),
    /// Such a file, and a later snapshot that has only the producers which were active since.
    Amended(Offset, Vec<u8>),
}

impl SavedProducers {
    /// The offset in the name of the file that they need.
    pub fn file(&self) -> Option<Offset> {
        match self {
            SavedProducers::File(offset) | SavedProducers::Amended(offset, _) => Some(*offset),
            SavedProducers::None | SavedProducers::Inline(_) => None,
        }
    }

    /// A byte alone, which is no snapshot: the producers are to be found in the log.
    pub(crate) fn lost() -> SavedProducers {
        SavedProducers::Inline(vec![0])
    }
}

impl CheckpointEntry {
    /// The entry of a log that starts, empty, at `offset`.
    pub fn empty(offset: Offset) -> CheckpointEntry {
        CheckpointEntry {
            log_start: offset,
            high_watermark: offset,
            lone_end: Offset::ZERO,
            point: RecoveryPoint { segment_base: offset, position: 0, offset },
            sums: SavedSums::empty(),
            epochs: LeaderEpochs::default(),
            producers: SavedProducers::None,
            cut: None,
        }
    }

    /// Whether records above the high watermark may have been acknowledged.
    pub(crate) fn has_lone_records(&self) -> bool {
        self.lone_end > self.high_watermark
    }

    /// Whether a cut has taken the log back to nothing. Without a directory, that is a log which has left this node.
    pub fn is_given_up(&self) -> bool {
        self.cut.is_some() && self.point.offset == Offset::ZERO
    }

    /// Whether recovery empties the folder, because the log has left this disk or was begun anew a moment ago.
    pub(crate) fn voids_all_files(&self) -> bool {
        self.is_given_up() && self.has_unfinished_cut()
    }

    /// Whether a journal entry of the partition in this frame is from before a cut.
    pub(crate) fn voids(&self, journal: u64, frame: FrameId) -> bool {
        self.cut
            .is_some_and(|cut| cut.journal == journal && cut.frame.generation == frame.generation && frame.sequence <= cut.frame.sequence)
    }

    /// Whether the files may still have batches that a cut has removed.
    pub(crate) fn has_unfinished_cut(&self) -> bool {
        self.cut.is_some_and(|cut| cut.unfinished)
    }

    /// Whether the files of a segment stay when the log is cut back to the recovery point.
    pub(crate) fn keeps_segment(&self, base: Offset) -> bool {
        match base.cmp(&self.point.segment_base) {
            Ordering::Less => self.log_start < self.point.segment_base,
            Ordering::Equal => self.point.position > 0,
            Ordering::Greater => false,
        }
    }
}
