//! Finds out what the store lacks of a partition's committed packs. A commit says only that a pack was there once.
//!
//! All of it is meant for a [`Library::afresh`].

use std::ops::Range;

use coreline_wire::ids::Offset;

use crate::catalog::Pack;
use crate::chain::Chain;
use crate::entry::Entry;
use crate::library::{Library, MISSING};
use crate::name::Folder;
use crate::{Flaw, unless_outage};

/// How closely packs are looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The store lists them with their lengths. It suits many packs.
    Listing,
    /// Their indexes can be read. It suits a few.
    Index,
    /// All that they have above the log start can be read.
    Bytes,
}

/// Offsets of which some or all cannot be read from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lack {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// Their pack; `None` if no catalog names one.
    pub pack: Option<Pack>,
    /// The damage.
    pub flaw: Flaw,
}

/// The offsets that two ranges have in common.
pub fn overlap(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    let start = one.start.max(other.start);
    start..one.end.min(other.end).max(start)
}

impl Library {
    /// What the store lacks of the packs with these offsets, oldest first. Fails only in an outage.
    pub fn survey(&self, folder: Folder, entry: &Entry, offsets: Range<Offset>, depth: Depth) -> Result<Vec<Lack>, Flaw> {
        if offsets.is_empty() {
            return Ok(Vec::new());
        }
        let chain = Chain::within(self, folder, entry, offsets.clone())?;
        let listed = if depth == Depth::Listing { self.list(&folder.to_string())? } else { Default::default() };
        let gaps = chain.gaps(offsets).into_iter();
        let mut lacks = Vec::from_iter(gaps.map(|gap| Lack { flaw: self.no_pack(folder, gap.clone()), offsets: gap, pack: None }));
        for pack in &chain.packs {
            let kept = pack.from.max(entry.log_start)..pack.end();
            let holds_catalog = Some(pack.name) == entry.newest() || chain.unreadable.contains(pack);
            let checked = match (depth, listed.get(&folder.object(pack.name))) {
                (Depth::Listing, None) => Err(self.damage(&folder.object(pack.name), MISSING)),
                (Depth::Listing, Some(length)) if *length >= u64::from(pack.index_bytes) + u64::from(pack.bytes) && !holds_catalog => {
                    Ok(())
                }
                (Depth::Listing, Some(length)) => self.check_length(folder, pack, kept.clone(), *length),
                (Depth::Index, _) => self.index(folder, pack).map(drop),
                (Depth::Bytes, _) => self.check_bytes(folder, pack, kept.clone()),
            };
            lacks.extend(unless_outage(checked)?.err().map(|flaw| Lack { offsets: kept, pack: Some(*pack), flaw }));
        }
        lacks.sort_by_key(|lack| lack.offsets.start);
        Ok(lacks)
    }

    /// The packs that have these offsets, oldest first. Fails if the catalogs name none for some of them.
    pub fn packs_with(&self, folder: Folder, entry: &Entry, offsets: Range<Offset>) -> Result<Vec<Pack>, Flaw> {
        let chain = Chain::within(self, folder, entry, offsets.clone())?;
        match chain.gaps(offsets).into_iter().next() {
            Some(gap) => Err(self.no_pack(folder, gap)),
            None => Ok(chain.packs),
        }
    }

    /// Reads what a pack has of these offsets, and compares it with the checksums.
    pub fn check_bytes(&self, folder: Folder, pack: &Pack, offsets: Range<Offset>) -> Result<(), Flaw> {
        self.index(folder, pack)?.parts_for(offsets).try_for_each(|part| self.part(folder, pack, part).map(drop))
    }

    /// A pack that was written again may be short of records that have been given up since.
    fn check_length(&self, folder: Folder, pack: &Pack, offsets: Range<Offset>, length: u64) -> Result<(), Flaw> {
        let needed = u64::from(pack.index_bytes) + self.index(folder, pack)?.bytes_for(offsets);
        if length < needed { Err(self.damage(&folder.object(pack.name), "is too short")) } else { Ok(()) }
    }
}
