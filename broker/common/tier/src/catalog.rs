//! The catalog of a partition's packs, which each pack carries for those before it. Pure.
//!
//! It lists the newest packs one by one, and older ones in groups. The last pack of a group lists the others, so any offset is at most
//! three indexes away from the metadata, and no object is ever written again.

use std::ops::Range;

use coreline_wire::ids::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::name::PackName;

/// Packs in a group. Few in a debug build, so that tests get groups; a group of any size can be read.
pub(crate) const GROUP_PACKS: usize = if cfg!(debug_assertions) { 4 } else { 256 };

/// The largest timestamp of a group whose catalog could not be read.
pub(crate) const UNKNOWN_MS: i64 = i64::MAX;

/// What is known of a pack without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pack {
    /// Its name, which has its end.
    pub name: PackName,
    /// The end of the pack before it. The first batch of a first pack may begin earlier.
    pub from: Offset,
    /// Bytes of the batches of all earlier packs.
    pub position: u64,
    /// Bytes of its batches.
    pub bytes: u32,
    /// Bytes of its index, with the header.
    pub index_bytes: u32,
    /// The largest timestamp of its records; negative if they have none.
    pub newest_ms: i64,
    /// When it was written.
    pub written_ms: i64,
}

/// The way to a catalog. If the pack's index is damaged, that of the one before it has all the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The last pack of the catalog.
    pub pack: Pack,
    /// The last but one.
    pub before: Option<Pack>,
}

/// Packs that follow each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Leads to their list.
    pub last: Link,
    /// The first one's `from`.
    pub from: Offset,
    /// The largest timestamp in all of them.
    pub newest_ms: i64,
}

/// Packs in the order of their offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The older ones.
    pub groups: Vec<Group>,
    /// The newer ones.
    pub recent: Vec<Pack>,
}

impl Pack {
    /// The offset after its last batch.
    pub fn end(&self) -> Offset {
        self.name.end
    }

    /// True for the stand-in of [`Catalog::unknown`], which names no object.
    pub fn is_unknown(&self) -> bool {
        self.index_bytes == 0
    }

    /// The time from which retention counts its age.
    pub fn aged_from_ms(&self) -> i64 {
        if self.newest_ms < 0 { self.written_ms } else { self.newest_ms }
    }
}

impl Catalog {
    /// Stands in for a catalog that cannot be read. Its packs are found again when one of the link's two is put back.
    pub fn behind(last: Link, log_start: Offset) -> Catalog {
        Catalog { groups: vec![Group { last, from: log_start, newest_ms: UNKNOWN_MS }], recent: Vec::new() }
    }

    /// Stands in for the packs of these offsets, whose names are lost. A reader looks for them in the store's listing, so they are found
    /// again when they are put back. The position and the time are those at their end, by which they expire.
    pub fn unknown(offsets: Range<Offset>, position: u64, newest_ms: i64) -> Catalog {
        let name = PackName { end: offsets.end, epoch: LeaderEpoch::ZERO, random: 0 };
        let pack = Pack { name, from: offsets.start, position, bytes: 0, index_bytes: 0, newest_ms, written_ms: 0 };
        Catalog::behind(Link { pack, before: None }, offsets.start)
    }

    /// The groups that reach above an offset. The catalog of a group names the groups before it again, and its `from` leaves those out.
    pub(crate) fn groups_above(&self, offset: Offset) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(move |group| group.last.pack.end() > offset)
    }

    /// What the next pack carries: a full list becomes a group, and groups below the log start go.
    pub fn for_next_pack(mut self, log_start: Offset) -> Catalog {
        if let [first, .., before, pack] = self.recent[..]
            && self.recent.len() >= GROUP_PACKS
        {
            let newest_ms = self.recent.drain(..).map(|pack| pack.newest_ms).fold(-1, i64::max);
            self.groups.push(Group { last: Link { pack, before: Some(before) }, from: first.from, newest_ms });
        }
        self.groups.retain(|group| group.last.pack.end() > log_start);
        self
    }
}
