//! Keeps what a follower is about to cut, if it may have been acknowledged and no other replica has it. Caller: `follower.rs`.
//!
//! That can be in two cases. After an unclean election or `coreline cluster recover`, a follower's high watermark lags, so it cannot tell
//! which of those records were acknowledged, and keeps all. After any other change of leader, only records with `acks=1` can be among
//! them. The leader marks those in its log before it appends them, and tells its followers, because its own disk may never return.

use std::cell::Cell;

use coreline_storage::Log;
use coreline_storage::io::Disk;
use coreline_storage::log::KeepError;
use coreline_wire::ids::Offset;

use super::divergence::Mismatch;
use super::follower::RepairError;
use crate::partition::Partition;
use crate::planted::planted;

/// What a replica remembers of it.
#[derive(Default)]
pub(in crate::partition) struct Keeping {
    /// The bytes that `lost/tails/` would have needed at the last try; 0 if it had room.
    needed: Cell<u64>,
}

/// Whether a log may have records with `acks=1` that are not committed.
pub(in crate::partition) fn has_lone_records<D: Disk>(log: &Log<D>) -> bool {
    log.lone_end() > log.recovered_high_watermark()
}

/// Where the copy of a log begins that agrees with its leader's up to `agreed`; `None` if nobody was told of any later record.
pub(crate) fn first_to_keep<D: Disk>(log: &Log<D>, agreed: Offset, is_unclean: bool) -> Option<Offset> {
    // A clean election keeps all that was committed.
    let (floor, end) = if is_unclean { (log.log_start_offset(), Offset::MAX) } else { (log.recovered_high_watermark(), log.lone_end()) };
    Some(agreed.max(floor)).filter(|from| *from < end.min(log.log_end_offset()))
}

impl<D: Disk> Partition<D> {
    /// Comes before the repair of a mismatch that leaves the log at `end`. The log must stay as it is after an error.
    pub(in crate::partition) async fn keep_only_copy(&self, mismatch: Mismatch, end: Offset, bytes_max: u64) -> Result<(), RepairError> {
        let Some(from) = self.passed_over_from(mismatch, end).filter(|_| bytes_max > 0 && !planted!(OnlyCopyErased)) else {
            self.only_copy.needed.set(0);
            return Ok(());
        };
        let (to, kept) = (self.log.log_end_offset().previous(), self.log.keep_tail(&self.name(), from, bytes_max).await);
        self.only_copy.needed.set(if let Err(KeepError::NoRoom { needed }) = kept { needed } else { 0 });
        let file = kept.map_err(|why| RepairError::NotKept { from, to, why })?;
        tracing::warn!(
            partition = %self.id, topic = %self.topic, %from, %to,
            "the leader lacks these records, which may have been acknowledged: they stay in {}, which `coreline log lost` reads", file.display()
        );
        Ok(())
    }

    /// The bytes of `lost/tails/` for whose lack this replica is out of sync.
    pub(in crate::partition) fn lost_bytes_needed(&self) -> u64 {
        Some(self.only_copy.needed.get()).filter(|needed| *needed > 0 && !self.is_electable()).unwrap_or(0)
    }

    /// Notes that a leader may acknowledge the batches that begin below `end` without waiting for followers.
    #[inline]
    pub(crate) fn note_lone_end(&self, end: Offset) {
        self.log.set_lone_end(self.log.lone_end().max(end));
    }

    /// What a leader tells its followers of that; `None` if all such records are committed.
    #[inline]
    pub(crate) fn lone_end_to_tell(&self) -> Option<Offset> {
        Some(self.log.lone_end().min(self.acks_limit.get())).filter(|end| *end > self.high_watermark.get())
    }

    /// After a change of leader. The mark must not cover the next leader's records, nor those whose answers a handover has held back.
    pub(in crate::partition) fn settle_lone_end(&self, has_lost_lead: bool) {
        let answered = if has_lost_lead { self.acks_limit.get() } else { Offset::MAX };
        self.log.set_lone_end(self.log.lone_end().min(self.log.log_end_offset()).min(answered));
    }

    /// The first of the records that an election may have passed over.
    fn passed_over_from(&self, mismatch: Mismatch, end: Offset) -> Option<Offset> {
        // A log with a batch of a later leader has been compared with that leader's before. The records of a cut are kept already.
        let is_cut = self.void_from().is_some_and(|from| from <= end);
        let is_unclean = self.assigned.borrow().unclean_epoch > self.log.latest_epoch() && !is_cut;
        if !is_unclean && !has_lone_records(&self.log) {
            return None;
        }
        let from = match mismatch {
            Mismatch::Diverging { .. } => end,
            // The leader has removed all these offsets. Without a tier, they are deleted.
            Mismatch::StartAt(_) => self.agrees_with_tier_up_to()?,
        };
        first_to_keep(&self.log, from, is_unclean)
    }
}
