//! What a replica has seen in the store, and the looks that keep that up to date.
//!
//! | when | the replica looks at |
//! |---|---|
//! | a pack is committed | its index |
//! | after a start, after a wrong answer of the store, daily, and in each round while something is missing | the listing of the packs whose records it has; all packs if it leads or has found a loss |
//! | a proof, a read or `coreline tier verify` has found damage | every byte of that pack |
//!
//! While the store lacks records that the replica has, it removes none, and uploads them again.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use coreline_storage::io::Disk;
use coreline_tier::Flaw;
use coreline_tier::entry::Entry;
use coreline_tier::library::Library;
use coreline_tier::name::Folder;
use coreline_tier::proof::{Depth, Lack, overlap};
use coreline_wire::ids::Offset;

use super::Tier;
use super::release::Outrun;
use super::repair::Holes;
use crate::partition::{Partition, PartitionManager};
use crate::tier::{Duty, Lane, Tiering};

/// Most packs of a partition that are read again in each round. Further damage is found when those are mended or given up.
const SUSPECTS_MAX: usize = 32;
/// A follower leaves the upload to the leader, and to each replica before it, for so many rounds.
const ROUNDS_PER_REPLICA: u32 = 2;
/// A replica with only a part of a pack's records waits so many more for one that has all.
const ROUNDS_FOR_HOLES: u32 = 8;

/// What a replica knows of the store. None of it outlasts the process.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// Local retention has passed the records below this offset.
    pub(super) expired_to: Offset,
    pub(super) outrun: Outrun,
    /// The offsets whose packs it has seen, with the node's count of doubts at the time.
    seen: Option<(Range<Offset>, u64)>,
    /// It has compared all packs with the listing, and found nothing.
    is_complete: bool,
    /// It has found a loss, which the leader may not notice once that is mended. So it looks at all packs until nothing is missing.
    has_found_loss: bool,
    /// An offset in each pack that was found damaged.
    suspects: BTreeSet<Offset>,
    /// The rounds for which the store has lacked records that this replica has; `None` if it is not known to.
    lacking_rounds: Option<u32>,
}

/// What one look is about.
struct Look {
    folder: Folder,
    entry: Arc<Entry>,
    offsets: Range<Offset>,
    depth: Depth,
    suspects: BTreeSet<Offset>,
    /// The offsets that the replica has.
    held: Range<Offset>,
}

/// What the store lacks, oldest first.
struct Lacks {
    all: Vec<Lack>,
    /// Those of them that concern records which the replica has.
    own: Vec<Lack>,
}

impl Knowledge {
    pub(super) fn is_lacking(&self) -> bool {
        self.lacking_rounds.is_some()
    }

    /// True if it has something to report also as a follower.
    pub(super) fn has_found_loss(&self) -> bool {
        self.has_found_loss || self.is_lacking()
    }

    /// The store cannot give this offset, which the replica has.
    pub(super) fn found_damage(&mut self, offset: Offset) {
        if self.suspects.len() >= SUSPECTS_MAX {
            self.suspects.pop_first();
        }
        self.suspect(offset);
        self.lacking_rounds.get_or_insert(0);
    }

    /// Somebody could not read this offset from the store.
    pub(super) fn suspect(&mut self, offset: Offset) {
        self.seen = None;
        if self.suspects.len() < SUSPECTS_MAX {
            self.suspects.insert(offset);
        }
    }

    /// The next look compares all packs with the listing.
    pub(super) fn grow_old(&mut self) {
        self.seen = None;
    }

    /// The end of what it has seen from this offset on.
    fn seen_to(&self, from: Offset, doubts: u64) -> Option<Offset> {
        self.seen.as_ref().filter(|(offsets, then)| offsets.start <= from && *then == doubts).map(|(offsets, _)| offsets.end)
    }
}

impl Look {
    fn take(self, library: &Library) -> Result<Lacks, Flaw> {
        let Look { folder, entry, .. } = &self;
        let mut all = library.survey(*folder, entry, self.offsets.clone(), self.depth)?;
        for offset in self.suspects.range(entry.log_start..entry.end) {
            if !all.iter().any(|lack| lack.offsets.contains(offset)) {
                all.extend(library.survey(*folder, entry, *offset..offset.next(), Depth::Bytes)?);
            }
        }
        all.sort_by_key(|lack| lack.offsets.start);
        let mut own = Vec::new();
        for lack in all.iter().filter(|lack| !overlap(&lack.offsets, &self.held).is_empty()) {
            // The damage may lie in another part of the pack.
            match lack.pack.map(|pack| library.check_bytes(*folder, &pack, overlap(&lack.offsets, &self.held))) {
                None | Some(Err(Flaw::Damage { .. })) => own.push(lack.clone()),
                Some(checked) => checked?,
            }
        }
        Ok(Lacks { all, own })
    }
}

impl<D: Disk> Partition<D> {
    /// While the store does not answer: the end of the records whose packs this replica has seen there.
    pub(super) fn seen_before_silence(&self, tiering: &Tiering, tier: &Tier) -> Option<Offset> {
        let (sight, from) = (tiering.node.sight(), self.held(&tier.entry).start);
        self.knowledge().seen_to(from, sight.doubts).filter(|_| sight.is_own && sight.is_silent)
    }

    /// True if damage was found that no look has dealt with yet. Reads nothing.
    pub(super) fn has_fresh_damage(&self) -> bool {
        self.knowledge().lacking_rounds == Some(0)
    }

    /// Looks at what is due, and uploads again what the store lacks if it is this replica's turn.
    pub(super) async fn audit(&self, partitions: &PartitionManager<D>, tiering: &Tiering) {
        let Some(tier) = self.tier() else { return };
        let mut outcome = self.look(tiering, &tier).await;
        if let Ok(Some(Lacks { own, .. })) = &outcome
            && let Some(holes) = self.turn_to_mend().filter(|_| !own.is_empty())
        {
            outcome = match self.mend(partitions, tiering, &tier, own, holes).await {
                Ok(()) => self.look(tiering, &tier).await,
                Err(flaw) => Err(flaw),
            };
        }
        self.knowledge().lacking_rounds.iter_mut().for_each(|rounds| *rounds = rounds.saturating_add(1));
        let watches_all = self.watches_all();
        let verdict = match outcome {
            Ok(None) => return,
            Err(_) if !self.still_has(&tier) => return,
            Err(flaw) => Err(flaw.to_string()),
            Ok(Some(Lacks { all, own })) => match (own.first(), all.first().filter(|_| watches_all)) {
                (Some(lack), _) => Err(format!("{}; this replica keeps its records until they are uploaded again", lack.flaw)),
                (None, Some(lack)) => Err(lack.flaw.to_string()),
                (None, None) => Ok(()),
            },
        };
        tiering.note(self.id, Duty::Audit, &verdict);
    }

    /// True if the store is known to list all uploaded records of this log, if need be after they were uploaded again.
    pub(super) async fn secure_held(&self, partitions: &PartitionManager<D>, tiering: &Tiering, tier: &Tier) -> bool {
        let held = self.held(&tier.entry);
        if held.is_empty() || tiering.node.outage().is_some() {
            return held.is_empty() || self.seen_before_silence(tiering, tier) >= Some(held.end);
        }
        self.knowledge().grow_old();
        let Ok(Some(Lacks { own, .. })) = self.look(tiering, tier).await else { return false };
        own.is_empty()
            || self.mend(partitions, tiering, tier, &own, Holes::Refused).await.is_ok()
                && matches!(self.look(tiering, tier).await, Ok(Some(lacks)) if lacks.own.is_empty())
    }

    /// `None` if no look is due, or its outcome is out of date.
    async fn look(&self, tiering: &Tiering, tier: &Tier) -> Result<Option<Lacks>, Flaw> {
        let (sight, held, watches_all) = (tiering.node.sight(), self.held(&tier.entry), self.watches_all());
        let has_trouble = tiering.has_trouble(self.id, Duty::Audit) || tiering.has_failed_read(self.id);
        let (seen_to, suspects) = {
            let known = self.knowledge();
            let is_settled = !has_trouble && known.suspects.is_empty() && (known.is_complete || !watches_all);
            (known.seen_to(held.start, sight.doubts).filter(|_| is_settled), known.suspects.clone())
        };
        let (offsets, depth) = match seen_to {
            Some(seen_to) if seen_to.max(held.start) >= held.end => return Ok(None),
            Some(seen_to) => (seen_to.max(held.start)..held.end, Depth::Index),
            None if watches_all => (tier.entry.log_start..tier.entry.end, Depth::Listing),
            None => (held.clone(), Depth::Listing),
        };
        let look =
            Look { folder: tier.folder, entry: Arc::clone(&tier.entry), offsets, depth, suspects: suspects.clone(), held: held.clone() };
        let lacks = tiering.run(Lane::Proof, move |library| look.take(&library.afresh())).await?;
        if self.tier().is_none_or(|now| now.folder != tier.folder) || !lacks.all.is_empty() && !self.still_has(tier) {
            return Ok(None);
        }
        if has_trouble {
            // Another replica may have written a pack again.
            tiering.node.forget(tier.folder);
        }
        let mut known = self.knowledge();
        // A proof may have found further damage during the look.
        let has_news = !known.suspects.is_subset(&suspects);
        let watched = if watches_all { &lacks.all } else { &lacks.own };
        known.suspects.retain(|offset| !suspects.contains(offset) || watched.iter().any(|lack| lack.offsets.contains(offset)));
        known.is_complete = lacks.all.is_empty() && (known.is_complete || watches_all && depth == Depth::Listing);
        known.has_found_loss = !lacks.own.is_empty() || known.has_found_loss && !known.is_complete;
        if !lacks.own.is_empty() {
            known.seen = None;
            known.lacking_rounds.get_or_insert(0);
        } else if !has_news {
            known.seen = Some((held, sight.doubts));
            known.lacking_rounds = None;
        }
        Ok(Some(lacks))
    }

    fn watches_all(&self) -> bool {
        self.led_tier().is_some() || self.knowledge().has_found_loss
    }

    /// `None` while another replica has its turn.
    fn turn_to_mend(&self) -> Option<Holes> {
        let assigned = self.assigned.borrow();
        let followers_before = assigned.replicas.iter().filter(|id| **id != assigned.leader).take_while(|id| **id != self.broker).count();
        let before = if assigned.leader == self.broker { 0 } else { 1 + followers_before as u32 };
        let waited = self.knowledge().lacking_rounds?.checked_sub(before * ROUNDS_PER_REPLICA)?;
        Some(if waited >= ROUNDS_FOR_HOLES { Holes::Allowed } else { Holes::Refused })
    }
}
