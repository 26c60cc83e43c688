//! Local retention: a replica removes uploaded records from its disk only on a proof of its own.
//!
//! | the store | the proof |
//! |---|---|
//! | answers | The replica has just read these records from it, and their checksums were right. |
//! | does not answer | The replica has seen their packs there, and nothing has spoken against that since (`audit.rs`). |
//! | is another one, refuses, or lacks some of them | There is none. |
//!
//! Neither a commit nor the leader's local start is a proof: the store may have lost a pack since, or be the leader's own directory.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coreline_storage::StorageError;
use coreline_storage::cleaner::retention::{FutureRecords, Limits};
use coreline_storage::io::Disk;
use coreline_tier::Flaw;
use coreline_tier::catalog::Pack;
use coreline_wire::ids::Offset;
use futures_util::stream::{self, StreamExt, TryStreamExt};

use super::Tier;
use crate::partition::{Partition, PartitionManager};
use crate::planted::planted;
use crate::tier::node::Sight;
use crate::tier::{Duty, Lane, Tiering};
use crate::time;

/// A proof ends with the segment that has so many packs before it, so that it is still fresh when it is used.
const PACKS_PER_PROOF: usize = 8;
/// Packs of one partition that are read at the same time.
const PACKS_AT_ONCE: usize = 2;
/// How long a proof counts for a follower that begins anew. That follower asks its leader again much sooner.
const FRESH_FOR: Duration = Duration::from_secs(30);

/// Whether a follower's log has to begin anew, because the leader has removed all of its records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outrun {
    #[default]
    No,
    AwaitsProof,
    /// The store had its records up to this offset at this time.
    Proven(Offset, Instant),
}

/// The store has the records of a replica below `end`.
pub(super) struct Proof<D: Disk> {
    partition: Rc<Partition<D>>,
    tier: Tier,
    end: Offset,
    sight: Sight,
}

impl<D: Disk> Proof<D> {
    /// The local start that it allows at this moment.
    pub(super) fn into_move(self, tiering: &Tiering) -> Option<(Rc<Partition<D>>, Offset)> {
        let tier = self.partition.tier().filter(|now| now.folder == self.tier.folder && tiering.node.sight() == self.sight)?;
        let start = self.partition.release_due_to(&tier)?.min(self.end);
        Some((self.partition, start))
    }
}

impl<D: Disk> Partition<D> {
    /// Finds out what local retention wants to remove, and which records have waited for their upload. Returns the local start that needs
    /// no answer of the store.
    pub(super) async fn review_local_retention(&self, tiering: &Tiering, tier: &Tier) -> Result<Offset, StorageError> {
        let expired = async |limits: Limits| match limits {
            Limits::NONE => Ok(None),
            _ => self.log.expired_below(limits, FutureRecords::AgeFromAppend, time::now_ms()).await,
        };
        let wanted = expired(tier.rules.local).await?.unwrap_or(Offset::ZERO);
        if let Some(lag) = tier.rules.copy_lag {
            let ripe_to = expired(lag).await?.unwrap_or(Offset::ZERO);
            self.tiered.ripe_to.set(ripe_to.max(wanted));
        }
        self.knowledge().expired_to = wanted;
        let released = match self.seen_before_silence(tiering, tier) {
            _ if planted!(LocalDeletionBeforeCommit) => wanted,
            _ if planted!(CommitTakenForProof) && tiering.node.has_seen_store() => self.whole_segments(wanted, tier.entry.end),
            Some(seen_to) => self.release_due_to(tier).map_or(Offset::ZERO, |due| self.whole_segments(due, seen_to)),
            None => Offset::ZERO,
        };
        Ok(released.max(tier.entry.log_start))
    }

    /// The local start that is due once the store is proven to have the records below it. Reads nothing.
    pub(super) fn release_due_to(&self, tier: &Tier) -> Option<Offset> {
        let held = self.held(&tier.entry);
        let known = Some(self.knowledge()).filter(|known| !known.is_lacking())?;
        // A leader of an earlier release admits to the ISR only a follower that has removed as much as itself.
        let of_leader = self.following(self.leader_epoch()).map(|leader| leader.log_start).filter(|start| *start <= held.end);
        let due = self.whole_segments(known.expired_to, held.end).max(of_leader.unwrap_or(Offset::ZERO));
        (held.start < due && due <= self.high_watermark.get()).then_some(due)
    }

    /// True if this follower has records that its leader has removed, and has reason to doubt that the store has them.
    pub(in crate::partition) fn may_have_last_copy(&self, tiering: &Tiering) -> bool {
        let (Some(tier), Some(leader)) = (self.tier(), self.following(self.leader_epoch())) else { return false };
        let held = self.held(&tier.entry);
        held.start < held.end.min(leader.log_start) && (self.knowledge().is_lacking() || !tiering.node.sight().is_own)
    }

    /// Only whole segments free any space.
    fn whole_segments(&self, wanted: Offset, bound: Offset) -> Offset {
        if wanted > bound { self.log.segment_start(bound) } else { wanted }
    }

    /// The offsets that wait for a proof. Reads nothing.
    pub(super) fn proof_due(&self, tier: &Tier) -> Option<Range<Offset>> {
        let held = self.held(&tier.entry);
        let is_outrun = self.knowledge().outrun == Outrun::AwaitsProof && !self.knowledge().is_lacking();
        let end = if is_outrun { held.end } else { self.release_due_to(tier)? };
        Some(held.start..end).filter(|offsets| !offsets.is_empty())
    }

    /// Reads those offsets from the store, or the first of them.
    pub(super) async fn prove(self: Rc<Self>, tiering: &Tiering) -> Option<Proof<D>> {
        let (tier, sight) = (self.tier()?, tiering.node.sight());
        let offsets = self.proof_due(&tier).filter(|_| sight.is_own && !sight.is_silent)?;
        let outcome = self.read_back(tiering, &tier, offsets).await;
        match &outcome {
            Err(_) if !self.still_has(&tier) => return None,
            Err((offset, Flaw::Damage { .. })) => self.knowledge().found_damage(*offset),
            _ => {}
        }
        tiering.note(self.id, Duty::Proof, &outcome.as_ref().map_err(|(_, flaw)| format!("records stay on the disk, because {flaw}")));
        let end = outcome.ok()?;
        if self.knowledge().outrun == Outrun::AwaitsProof && end >= self.held(&tier.entry).end {
            self.knowledge().outrun = Outrun::Proven(end, time::now());
        }
        Some(Proof { partition: self, tier, end, sight })
    }

    /// Returns the end of what was read, or an offset that could not be.
    async fn read_back(&self, tiering: &Tiering, tier: &Tier, mut offsets: Range<Offset>) -> Result<Offset, (Offset, Flaw)> {
        let (folder, store) = (tier.folder, tiering.node.afresh());
        let (library, entry, all) = (Arc::clone(&store), Arc::clone(&tier.entry), offsets.clone());
        let packs = tiering.run(Lane::Proof, move |_| library.packs_with(folder, &entry, all)).await;
        let packs = packs.map_err(|flaw| (offsets.start, flaw))?;
        let mut borders = packs.iter().skip(PACKS_PER_PROOF).map(|pack| self.log.segment_start(pack.from));
        if let Some(border) = borders.find(|border| *border > offsets.start).filter(|_| self.knowledge().outrun != Outrun::AwaitsProof) {
            offsets.end = offsets.end.min(border);
        }
        let read = async |pack: Pack| {
            let (library, wanted) = (Arc::clone(&store), offsets.clone());
            let read = tiering.run(Lane::Proof, move |_| library.check_bytes(folder, &pack, wanted)).await;
            read.map_err(|flaw| (pack.from.max(offsets.start), flaw))
        };
        let wanted = packs.into_iter().filter(|pack| pack.from < offsets.end);
        stream::iter(wanted).map(Ok).try_for_each_concurrent(PACKS_AT_ONCE, &read).await?;
        Ok(offsets.end)
    }

    /// False if a follower that has to begin anew at this offset may have the last copy of some records. It then gets a proof, or uploads
    /// them again, and is asked again later.
    pub(in crate::partition) fn may_begin_at(&self, start: Offset) -> bool {
        let Some(Tier { entry, .. }) = self.tier().filter(|_| !planted!(OutrunLogDropped)) else { return true };
        let (held, end) = (self.held(&entry), self.log.log_end_offset());
        // The metadata here do not have the leader's last commits yet.
        let lacks_commits = entry.packs.is_some() && held.start < end && entry.end < end.min(start);
        let mut known = self.knowledge();
        let is_proven = matches!(known.outrun, Outrun::Proven(end, at) if end >= held.end && time::now() - at < FRESH_FOR);
        let may_begin = !lacks_commits && (held.is_empty() || is_proven && !known.is_lacking());
        known.outrun = if may_begin { Outrun::No } else { Outrun::AwaitsProof };
        may_begin
    }

    /// Lets such a follower go on while the store does not answer.
    pub(super) fn review_outrun(&self, tiering: &Tiering, tier: &Tier) {
        let (end, seen_to) = (self.held(&tier.entry).end, self.seen_before_silence(tiering, tier));
        let mut known = self.knowledge();
        if known.outrun == Outrun::AwaitsProof && seen_to >= Some(end) {
            known.outrun = Outrun::Proven(end, time::now());
        }
    }
}

/// Moves local starts. What a follower has not confirmed or is about to cut stays for the next round. True if any has moved.
pub(super) async fn move_local_starts<D: Disk>(partitions: &PartitionManager<D>, due: &[(Rc<Partition<D>>, Offset)]) -> bool {
    let is_due = |(partition, start): &&(Rc<Partition<D>>, Offset)| {
        let is_usable = !partition.repairing.get() && !partition.log.is_disk_hung() && !partition.high_watermark.is_closed();
        is_usable && partition.log.log_start_offset() < *start && *start <= partition.high_watermark.get()
    };
    let due: Vec<_> = due.iter().filter(is_due).collect();
    if due.is_empty() {
        return false;
    }
    let moves: Vec<_> = due.iter().map(|(partition, start)| (&partition.log, *start)).collect();
    match partitions.stores().delete_records_of_many(&moves).await {
        Ok(_) | Err(StorageError::Closed) => {}
        Err(error) => tracing::error!(partitions = due.len(), %error, "cannot apply local retention"),
    }
    due.iter().for_each(|(partition, _)| partition.tell_watchers());
    due.iter().any(|(partition, start)| partition.log.log_start_offset() >= *start)
}
