//! Keeps what a follower is about to cut, if it may have been acknowledged and no other replica has it. Caller: `following.rs`.
//!
//! That can only be after an unclean election, and `coreline cluster recover` counts as one. A follower's high watermark lags, so it cannot
//! tell which of those records were acknowledged, and keeps all.

use std::cell::Cell;

use coreline_storage::io::Disk;
use coreline_storage::log::KeepError;
use coreline_wire::ids::Offset;

use super::Partition;
use super::divergence::Mismatch;
use super::following::RepairError;
use crate::planted::planted;

/// What a replica remembers of it.
#[derive(Default)]
pub(super) struct Keeping {
    /// The bytes that `lost/tails/` would have needed at the last try; 0 if it had room.
    needed: Cell<u64>,
}

impl<D: Disk> Partition<D> {
    /// Comes before the repair of a mismatch that leaves the log at `end`. The log must stay as it is after an error.
    pub(super) async fn keep_only_copy(&self, mismatch: Mismatch, end: Offset, bytes_max: u64) -> Result<(), RepairError> {
        let Some(from) = self.passed_over_from(mismatch, end).filter(|_| bytes_max > 0 && !planted!(OnlyCopyErased)) else {
            self.only_copy.needed.set(0);
            return Ok(());
        };
        let (to, kept) = (self.log.log_end_offset().previous(), self.log.keep_tail(&self.name(), from, bytes_max).await);
        self.only_copy.needed.set(if let Err(KeepError::NoRoom { needed }) = kept { needed } else { 0 });
        let file = kept.map_err(|why| RepairError::NotKept { from, to, why })?;
        tracing::warn!(
            partition = %self.id, topic = %self.topic, %from, %to,
            "the leader lacks these records after an unclean election: they stay in {}, which `coreline log lost` reads", file.display()
        );
        Ok(())
    }

    /// The bytes of `lost/tails/` for whose lack this replica is out of sync.
    pub(super) fn lost_bytes_needed(&self) -> u64 {
        Some(self.only_copy.needed.get()).filter(|needed| *needed > 0 && !self.is_electable()).unwrap_or(0)
    }

    /// The first of the records that an unclean election may have passed over.
    fn passed_over_from(&self, mismatch: Mismatch, end: Offset) -> Option<Offset> {
        // A log with a batch of a later leader has been compared with that leader's before.
        if self.assigned.borrow().unclean_epoch <= self.log.latest_epoch() {
            return None;
        }
        let from = match mismatch {
            Mismatch::Diverging { .. } => end,
            // The leader has removed all these offsets. Without a tier, they are deleted.
            Mismatch::StartAt(_) => self.agrees_with_tier_up_to()?,
            Mismatch::Misplaced(_) => return None,
        };
        Some(from.max(self.log.log_start_offset())).filter(|from| *from < self.log.log_end_offset())
    }
}
