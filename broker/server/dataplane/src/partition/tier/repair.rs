//! Uploads again, from any replica, what the store has lost. The metadata do not change, so it needs no leader and no controller.
//!
//! A pack that a catalog or the metadata name is written under that name (`coreline_tier::mending`). If the names are lost with all their
//! catalogs, the records go into new packs. The known packs that follow are then lost too, and their new catalogs list the new ones.

use std::ops::Range;
use std::sync::Arc;

use coreline_storage::io::Disk;
use coreline_tier::Flaw;
use coreline_tier::catalog::{Catalog, Pack};
use coreline_tier::entry::{Change, Entry};
use coreline_tier::library::Library;
use coreline_tier::pack;
use coreline_tier::proof::{Lack, overlap};
use coreline_wire::ids::{LeaderEpoch, Offset};

use super::Tier;
use super::upload::{Draft, Head};
use crate::metrics::Counter;
use crate::partition::{Partition, PartitionManager};
use crate::tier::{Lane, Tiering, ownership};

/// Whether a pack is written although some of its records are on no side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holes {
    Refused,
    Allowed,
}

impl<D: Disk> Partition<D> {
    /// Uploads this replica's part of what the store lacks, oldest first. One pack that cannot be mended does not hold up the others.
    pub(super) async fn mend(
        &self,
        partitions: &PartitionManager<D>,
        tiering: &Tiering,
        tier: &Tier,
        lacks: &[Lack],
        holes: Holes,
    ) -> Result<(), Flaw> {
        let (mut previous, mut outcome) = (None, Ok(()));
        for lack in lacks {
            if !self.knows_transactions().await {
                break;
            }
            // Only stable records have known outcomes.
            let held = self.held(&tier.entry);
            let mut own = overlap(&lack.offsets, &(held.start..self.log.last_stable_offset(held.end)));
            let from = own.start;
            while !own.is_empty() && self.still_has(tier) {
                let Some(_slot) = tiering.upload_slot().await else { return outcome };
                match self.upload_again(partitions, tiering, tier, (own.clone(), lack.pack, previous), holes).await {
                    Ok(Some(pack)) => {
                        tiering.metrics.add(Counter::TierBytesUploaded, pack.bytes.into());
                        own.start = pack.end().min(own.end);
                        previous = Some(pack);
                    }
                    Ok(None) => break,
                    Err(damage @ Flaw::Damage { .. }) => {
                        outcome = outcome.and(Err(damage));
                        break;
                    }
                    Err(outage) => return Err(outage),
                }
            }
            if own.start > from {
                let to = own.start.previous();
                tracing::warn!(partition = %self.id, topic = %self.topic, %from, %to, "uploaded records again: {}", lack.flaw);
            }
        }
        tiering.node.forget(tier.folder);
        outcome
    }

    /// Writes one pack with the first of these offsets: the known one, or a new one. `None` if that has to wait.
    async fn upload_again(
        &self,
        partitions: &PartitionManager<D>,
        tiering: &Tiering,
        tier: &Tier,
        (mut offsets, known, previous): (Range<Offset>, Option<Pack>, Option<Pack>),
        holes: Holes,
    ) -> Result<Option<Pack>, Flaw> {
        // The log may still have records that the log start has passed, and with them all of the pack.
        offsets.start = known.map_or(offsets.start, |pack| pack.from.max(self.log.log_start_offset()));
        let is_steady = || !self.repairing.get() && !self.log.is_disk_hung() && self.held(&tier.entry).end >= offsets.end;
        let range = self.read_range(tiering, offsets.clone(), None, is_steady).await.map_err(Flaw::Outage)?;
        if range.pieces.is_empty() || !is_steady() || known.is_some() && range.end < offsets.end {
            return Ok(None);
        }
        let image = partitions.image();
        let epoch = self.epoch_at(range.end.previous()).max(LeaderEpoch::ZERO);
        let mut draft = self.draft(&image, tier, epoch, Head::default(), range)?;
        draft.is_at_log_end = false;
        draft.label.from = known.map_or(offsets.start, |pack| pack.from);
        draft.label.position = known.map_or(self.position_in_tier(&tier.entry, offsets.start).await, |pack| pack.position);
        let end = known.map_or(draft.range.end, |pack| pack.end());
        draft.context.epochs.retain(|(_, start)| *start < end);
        let (entry, check, buffers) = (Arc::clone(&tier.entry), ownership(&image), tiering.node.buffers.clone());
        let job = move |library: &Library| {
            let library = &library.afresh();
            check(library)?;
            draft.head = head_before(library, &entry, &draft, previous)?;
            match known {
                Some(pack) => write_again(library, draft, pack, entry.log_start, holes),
                None => {
                    let (change, written) = draft.write(library, &buffers, None)?;
                    written.map(|()| if let Change::Add { pack, .. } = change { Some(pack) } else { None })
                }
            }
        };
        tiering.run(Lane::Upload, job).await
    }

    /// About the bytes of all packs before an offset of this log. Only retention by size depends on it.
    async fn position_in_tier(&self, entry: &Entry, offset: Offset) -> u64 {
        let Some(packs) = entry.packs else { return 0 };
        let bytes_from = async |offset| self.log.bytes_from(offset).await.unwrap_or_else(|_| self.log.estimate_bytes_from(offset));
        let later = bytes_from(offset).await.saturating_sub(bytes_from(entry.end).await);
        (packs.first.position + entry.bytes()).saturating_sub(later).max(packs.first.position)
    }
}

/// The chain up to a draft, as far as the store has it. `previous` was written last, and no catalog may list it yet.
fn head_before(library: &Library, entry: &Entry, draft: &Draft, previous: Option<Pack>) -> Result<Head, Flaw> {
    let (folder, from) = (draft.label.folder, draft.label.from);
    let Some(packs) = entry.packs.filter(|_| from > entry.log_start) else { return Ok(Head::default()) };
    let listed = || library.pack_with(folder, &packs.newest, from.previous());
    let before = previous.filter(|previous| previous.end() == from).map_or_else(listed, Ok);
    match before.and_then(|before| Ok((before, library.catalog_up_to(folder, &before)?))) {
        Ok((before, catalog)) => Head::after(library, folder, &before, catalog.for_next_pack(entry.log_start)),
        Err(Flaw::Damage { .. }) => {
            let first = draft.range.pieces.iter().flat_map(|piece| pack::batches(piece)).next();
            let newest_ms = first.map(|(first, _)| first.max_timestamp).filter(|ms| *ms >= 0).unwrap_or(draft.label.written_ms);
            Ok(Head { catalog: Catalog::unknown(entry.log_start..from, draft.label.position, newest_ms), ..Head::default() })
        }
        Err(outage) => Err(outage),
    }
}

fn write_again(library: &Library, mut draft: Draft, pack: Pack, log_start: Offset, holes: Holes) -> Result<Option<Pack>, Flaw> {
    let folder = draft.label.folder;
    let mut remains = library.remains(folder, &pack, std::mem::take(&mut draft.range.pieces))?;
    if holes == Holes::Refused && !remains.is_whole_from(log_start) {
        return Ok(None);
    }
    draft.range.pieces = remains.batches();
    draft.range.end = pack.end();
    let (own, producers) = draft.conclude()?;
    let context = match remains.context.clone() {
        None => own,
        // The old index may have been written by a replica that had only another part of the records.
        Some(mut old) => {
            old.aborted.extend(own.aborted);
            old.aborted.sort_unstable();
            old.aborted.dedup_by_key(|one| (one.last_offset, one.producer_id));
            old
        }
    };
    let producers = remains.producers.take().unwrap_or(producers.into());
    library.mend(folder, &pack, &remains, (context, &producers), log_start)?;
    Ok(Some(pack))
}
