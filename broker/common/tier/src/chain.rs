//! `Chain`: the packs that a partition's catalogs list, as far as those can be read, and the offsets that none of them has.

use std::ops::Range;

use coreline_wire::ids::Offset;

use crate::catalog::{Link, Pack};
use crate::entry::Entry;
use crate::library::Library;
use crate::name::{Folder, PackName};
use crate::{Flaw, unless_outage};

/// The packs above a log start.
#[derive(Debug, Default)]
pub struct Chain {
    /// Oldest first.
    pub packs: Vec<Pack>,
    /// The offsets whose packs are not known, because the packs that list them are damaged. The last two of those are among `packs`.
    pub unlisted: Vec<Range<Offset>>,
    /// The packs whose catalogs were needed and could not be read.
    pub unreadable: Vec<Pack>,
}

impl Chain {
    /// Fails only in an outage.
    pub fn of(library: &Library, folder: Folder, entry: &Entry) -> Result<Chain, Flaw> {
        Chain::within(library, folder, entry, entry.log_start..entry.end)
    }

    /// Only the packs with some of these offsets.
    pub fn within(library: &Library, folder: Folder, entry: &Entry, offsets: Range<Offset>) -> Result<Chain, Flaw> {
        let mut chain = Chain::default();
        let mut open = Vec::from_iter(entry.packs.map(|packs| (packs.newest, offsets.start)));
        while let Some((link, from)) = open.pop() {
            let Ok(catalog) = unless_outage(library.catalog(folder, &link))? else {
                chain.add_unlisted(&link, from);
                continue;
            };
            let groups = catalog.groups_above(from).filter(|group| group.from < offsets.end);
            open.extend(groups.map(|group| (group.last, group.from.max(from))));
            chain.packs.extend(catalog.recent.iter().filter(|pack| pack.end() > from));
        }
        chain.packs.retain(|pack| pack.end() > offsets.start && pack.from < offsets.end && !pack.is_unknown());
        chain.packs.sort_by_key(Pack::end);
        chain.packs.dedup();
        Ok(chain)
    }

    fn add_unlisted(&mut self, link: &Link, from: Offset) {
        self.packs.extend(link.before.into_iter().chain([link.pack]));
        self.unreadable.extend(link.before.into_iter().chain([link.pack]));
        self.unlisted.extend(Some(from..link.before.unwrap_or(link.pack).from).filter(|offsets| !offsets.is_empty()));
    }

    /// False if the pack is certain not to belong to it.
    pub fn may_have(&self, name: PackName) -> bool {
        let is_listed = self.packs.binary_search_by_key(&name.end, Pack::end).is_ok_and(|at| self.packs[at].name == name);
        is_listed || self.unlisted.iter().any(|offsets| offsets.start < name.end && name.end <= offsets.end)
    }

    /// The parts of these offsets that lie in no known pack.
    pub fn gaps(&self, offsets: Range<Offset>) -> Vec<Range<Offset>> {
        let mut gaps = Vec::new();
        let mut reached = offsets.start;
        for pack in &self.packs {
            gaps.push(reached..pack.from);
            reached = reached.max(pack.end());
        }
        gaps.push(reached..offsets.end);
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::ids::LeaderEpoch;

    use super::*;

    fn pack(from: i64, end: i64) -> Pack {
        let name = PackName { end: Offset::new(end), epoch: LeaderEpoch::ZERO, random: 1 };
        Pack { name, from: Offset::new(from), position: 0, bytes: 1, index_bytes: 1, newest_ms: 0, written_ms: 0 }
    }

    #[test]
    fn gaps_are_found_at_both_ends_and_between_packs() {
        let chain = Chain { packs: vec![pack(5, 10), pack(10, 20), pack(25, 30)], ..Chain::default() };
        let gaps = |start, end| {
            Vec::from_iter(chain.gaps(Offset::new(start)..Offset::new(end)).into_iter().map(|gap| (gap.start.get(), gap.end.get())))
        };
        assert_eq!(gaps(7, 30), [(20, 25)]);
        assert_eq!(gaps(0, 31), [(0, 5), (20, 25), (30, 31)]);
    }

    #[test]
    fn a_pack_is_no_orphan_where_the_catalog_is_lost() {
        let mut chain = Chain::default();
        chain.add_unlisted(&Link { pack: pack(30, 40), before: Some(pack(20, 30)) }, Offset::new(5));
        assert!(chain.may_have(pack(30, 40).name) && chain.may_have(pack(10, 20).name));
        assert!(!chain.may_have(pack(20, 25).name) && !chain.may_have(PackName { random: 2, ..pack(30, 40).name }));
    }
}
