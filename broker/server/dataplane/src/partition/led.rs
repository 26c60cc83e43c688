//! `LedPartition`: what share groups need to know of a partition without waiting, whatever disk it is on.

use coreline_storage::io::Disk;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::Partition;
use crate::purgatory::Watermark;

/// The readable part of a leader's log.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The log start offset.
    pub start: Offset,
    /// The high watermark, or the last stable offset.
    pub end: Offset,
    /// Whether another node could have taken over.
    pub is_replicated: bool,
    /// Whether clients should look for a successor.
    pub is_cut_off: bool,
}

/// A partition on its owner shard.
pub trait LedPartition {
    /// Fails unless this node leads, and the topic is open to clients.
    fn bounds(&self, committed_only: bool) -> Result<Bounds, ErrorCode>;
    /// The mark that follows [`Bounds::end`]. Waits for it end when the lead is lost.
    fn end_mark(&self, committed_only: bool) -> &Watermark;
    /// Below this offset the log has the records that the leader of `epoch` had. The log end offset if that epoch is unknown.
    fn agrees_below(&self, epoch: LeaderEpoch) -> Offset;
}

impl<D: Disk> LedPartition for Partition<D> {
    fn bounds(&self, committed_only: bool) -> Result<Bounds, ErrorCode> {
        self.check_epoch(LeaderEpoch::NONE)?;
        if self.closed().is_some() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let end = if committed_only { self.last_stable_offset() } else { self.high_watermark.get() };
        Ok(Bounds {
            epoch: self.leader_epoch(),
            start: self.log_start().min(end),
            end,
            is_replicated: self.replica_count() > 1,
            is_cut_off: self.is_cut_off(),
        })
    }

    fn end_mark(&self, committed_only: bool) -> &Watermark {
        if !committed_only {
            return &self.high_watermark;
        }
        self.move_stable();
        &self.stable
    }

    fn agrees_below(&self, epoch: LeaderEpoch) -> Offset {
        Some(self.epoch_end_offset(epoch).1).filter(|end| *end >= Offset::ZERO).unwrap_or_else(|| self.log.log_end_offset())
    }
}
