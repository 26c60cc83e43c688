//! What takes records from a tiered partition: retention over both tiers and DeleteRecords, which commit the new log start first, and the
//! sweep of packs below the committed log start.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coreline_controller::tiers::TierChange;
use coreline_storage::StorageError;
use coreline_storage::cleaner::retention::{FutureRecords, Limits};
use coreline_storage::io::Disk;
use coreline_tier::entry::Change;
use coreline_tier::search::Retention;
use coreline_wire::error_code::ErrorCode;
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::Tier;
use crate::partition::{Partition, PartitionManager};
use crate::planted::planted;
use crate::tier::{Duty, Lane, Tiering};
use crate::time;

impl<D: Disk> Partition<D> {
    /// The change that retention over both tiers asks of a leader.
    pub(super) async fn expire(&self, tiering: &Tiering, tier: &Tier, epoch: LeaderEpoch) -> Result<Option<TierChange>, String> {
        let (total, now_ms) = (tier.rules.total, time::passed_ms());
        let of_log = |error: StorageError| format!("the local log cannot be read: {error}");
        if tier.entry.packs.is_none() {
            let start = if total == Limits::NONE {
                None
            } else {
                self.log.expired_below(total, FutureRecords::Stay, now_ms).await.map_err(of_log)?
            };
            let start = start.filter(|start| *start > tier.entry.log_start);
            return Ok(start.map(|log_start| self.tier_change(tier, epoch, Change::Trim { log_start, first: None })));
        }
        let retention = self.retention_of_packs(tier, total, now_ms).await.map_err(of_log)?;
        if !retention.is_due(&tier.entry) {
            return Ok(None);
        }
        if let Some(outage) = tiering.node.outage().filter(|_| !tiering.node.has_seen_store()) {
            return Err(outage);
        }
        let (folder, entry) = (tier.folder, Arc::clone(&tier.entry));
        let change = tiering.run(Lane::Upkeep, move |library| library.expire(folder, &entry, retention)).await;
        Ok(Some(self.tier_change(tier, epoch, change.map_err(|flaw| flaw.to_string())?)))
    }

    async fn retention_of_packs(&self, tier: &Tier, total: Limits, now_ms: i64) -> Result<Retention, StorageError> {
        // Local bytes below the tier end are in packs too, and count once.
        let pending = if total.bytes >= 0 { self.log.bytes_from(tier.entry.end).await? } else { 0 };
        Ok(Retention {
            kept_since_ms: (total.ms >= 0).then(|| now_ms.saturating_sub(total.ms)),
            ages_from_upload: self.config().log.ages_from_arrival,
            kept_bytes: u64::try_from(total.bytes).ok().map(|bytes| bytes.saturating_sub(pending)),
        })
    }

    /// The log start that these limits would lead to; `None` if that cannot be told. `local` is the same for the local log alone, which
    /// counts once no pack is left.
    pub(in crate::partition) async fn tier_start_with(
        &self,
        tiering: &Tiering,
        (total, ages_from_upload): (Limits, bool),
        now_ms: i64,
        local: Offset,
    ) -> Option<Offset> {
        let tier = self.tier()?;
        let retention = Retention { ages_from_upload, ..self.retention_of_packs(&tier, total, now_ms).await.ok()? };
        let (folder, mut entry) = (tier.folder, tier.entry);
        while retention.is_due(&entry) {
            let present = Arc::clone(&entry);
            let change = tiering.run(Lane::Upkeep, move |library| library.expire(folder, &present, retention)).await.ok()?;
            entry = Arc::new(entry.after(&change).filter(|next| *next != *entry)?);
        }
        Some(if entry.packs.is_some() { entry.log_start } else { entry.log_start.max(local) })
    }

    /// Removes a leader's packs below the log start, once `file.delete.delay.ms` has passed for readers that are under way.
    pub(super) async fn sweep(&self, partitions: &PartitionManager<D>, tiering: &Tiering) -> Option<TierChange> {
        let (tier, epoch) = self.led_tier()?;
        let start = if planted!(LivePackSwept) { self.log.log_start_offset() } else { tier.entry.log_start };
        let delay = Duration::from_millis(u64::try_from(self.config().log.file_delete_delay_ms).unwrap_or(0));
        let pending = self.tiered.sweep.get().filter(|(end, _)| *end > tier.entry.swept_to);
        let pending = pending.or((start > tier.entry.swept_to).then(|| Some((start, time::now().checked_add(delay)?))).flatten());
        self.tiered.sweep.set(pending);
        let (end, _) = pending.filter(|(_, at)| time::now() >= *at && tiering.may_remove())?;
        let swept = tiering.sweep(&|| partitions.image(), tier.folder, end).await;
        tiering.note(self.id, Duty::Sweep, &swept);
        swept.ok()?;
        self.tiered.sweep.set(None);
        Some(self.tier_change(&tier, epoch, Change::Swept(end)))
    }
}

/// Commits the new log starts of those partitions that have a tier. One that is not committed turns into an error that clients retry.
pub(in crate::partition) async fn commit_starts<D: Disk>(
    partitions: &PartitionManager<D>,
    checked: &mut [Result<(Rc<Partition<D>>, Offset), ErrorCode>],
) {
    let (mut places, mut changes) = (Vec::new(), Vec::new());
    for (place, (partition, before)) in checked.iter().enumerate().filter_map(|(place, part)| Some((place, part.as_ref().ok()?))) {
        if let Some(tier) = partition.tier().filter(|tier| *before > tier.entry.log_start) {
            places.push(place);
            changes.push(partition.tier_change(&tier, partition.leader_epoch(), Change::Trim { log_start: *before, first: None }));
        }
    }
    let granted = match partitions.tiering.get() {
        Some(tiering) if !changes.is_empty() => {
            crate::runtime::credits::waits_for_nodes();
            tiering.commit(changes).await
        }
        _ => vec![false; places.len()],
    };
    for (place, is_granted) in places.into_iter().zip(granted) {
        // The log may have been cut during the wait.
        let still_leads = checked[place]
            .as_ref()
            .is_ok_and(|(one, before)| one.check_epoch(LeaderEpoch::NONE).is_ok() && *before <= one.high_watermark.get());
        if !is_granted || !still_leads {
            checked[place] = Err(ErrorCode::NotLeaderOrFollower);
        }
    }
}
