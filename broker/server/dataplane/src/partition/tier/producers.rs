//! A log that has begun above records of the tier: it reads their producers from a pack, and until then takes no batch that may repeat one.
//!
//! The log saves the lack with its producers, so a replica that has them needs no store after a restart.

use std::time::Duration;

use coreline_storage::io::Disk;
use coreline_storage::log::producer_state::{ProducerTable, RETRIES_WITHIN_MS, sequence_after};
use coreline_tier::Flaw;
use coreline_tier::library::Library;
use coreline_tier::pack::Open;
use coreline_wire::ids::{Offset, ProducerId};
use coreline_wire::record::BatchHeader;

use super::Tier;
use super::upload::read_producers;
use crate::partition::Partition;
use crate::planted::planted;
use crate::tier::{Lane, Tiering};
use crate::time;

impl<D: Disk> Partition<D> {
    /// True if a leader cannot tell yet whether the tier has this batch already.
    #[inline(always)]
    pub(in crate::partition) fn may_repeat_tiered(&self, header: &BatchHeader) -> bool {
        // The tier has only transactions that have ended, and their batches are never taken for retries.
        self.log.lacks_earlier_producers() && header.producer_id >= 0 && !header.attributes.is_transactional() && self.must_ask_tier(header)
    }

    #[cold]
    fn must_ask_tier(&self, header: &BatchHeader) -> bool {
        let has_earlier = |tier: Tier| tier.entry.packs.is_some() && tier.entry.log_start < self.log.log_start_offset();
        if !self.tier().is_some_and(has_earlier) || planted!(TierProducersIgnored) {
            return false;
        }
        let is_known = self.log.producer(ProducerId::new(header.producer_id)).is_some_and(|known| {
            known.epoch.get() != header.producer_epoch || header.base_sequence == sequence_after(known.last_sequence, 1)
        });
        if is_known || self.log.is_duplicate(header) {
            return false;
        }
        let since = self.tiered.refuses_since.get().unwrap_or_else(time::now);
        self.tiered.refuses_since.set(Some(since));
        // No producer retries for longer, so a long outage does not keep new ones out.
        time::now() - since < Duration::from_millis(RETRIES_WITHIN_MS.unsigned_abs())
    }

    /// True if the log lacks producers, and the metadata have the pack before its start. Reads nothing.
    pub(super) fn can_learn_producers(&self, tier: &Tier) -> bool {
        self.log.lacks_earlier_producers() && self.log.log_start_offset() <= tier.entry.end && !planted!(TierProducersIgnored)
    }

    pub(super) async fn learn_producers(&self, tiering: &Tiering, tier: &Tier) -> Result<(), String> {
        let local_start = self.log.log_start_offset();
        let producers = match self.producers_before(tiering, tier, local_start).await {
            Ok((producers, _)) => producers,
            // Unless the store is known to be the right one, a missing pack may be an outage.
            Err(damage @ Flaw::Damage { .. }) if tiering.node.may_upload() => {
                tracing::warn!(partition = %self.id, topic = %self.topic, "retries of tiered batches may be stored twice: {damage}");
                ProducerTable::default()
            }
            Err(flaw) => return Err(format!("the producers of the tier are not known, and new ones may have to wait: {flaw}")),
        };
        // A log that was begun anew meanwhile may have skipped later batches of these producers.
        if self.log.log_start_offset() == local_start && !self.repairing.get() && self.log.adopt_producers(producers) {
            self.tiered.refuses_since.set(None);
        }
        Ok(())
    }

    /// The producers at the end of the pack that has the record before this offset.
    pub(super) async fn producers_before(
        &self,
        tiering: &Tiering,
        tier: &Tier,
        offset: Offset,
    ) -> Result<(ProducerTable, Vec<Open>), Flaw> {
        let Some(packs) = tier.entry.packs.filter(|_| offset > tier.entry.log_start) else { return Ok(Default::default()) };
        if let Some(outage) = tiering.node.outage().filter(|_| !tier.entry.has_open_transactions) {
            return Err(Flaw::Outage(outage));
        }
        let folder = tier.folder;
        let job = move |library: &Library| read_producers(library, folder, &library.pack_with(folder, &packs.newest, offset.previous())?);
        tiering.run(Lane::Read, job).await
    }
}
