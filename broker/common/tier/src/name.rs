//! The names in a store: `tiers/TIER/PARTITION/END-EPOCH-RANDOM`. Pure.

use std::fmt;
use std::str::FromStr;

use coreline_wire::ids::{LeaderEpoch, Offset, PartitionIndex};
use serde::{Deserialize, Serialize};

/// The folder of all tiers.
pub const TIERS: &str = "tiers";

/// A random id of a tier, a store or its owner, written as 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Id(pub [u8; 16]);

/// The packs of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Folder {
    /// Drawn when tiering is switched on for a topic. The topic's id would not do: a migration and a restore use it again.
    pub tier: Id,
    /// The partition's number.
    pub partition: PartitionIndex,
}

/// The name of a pack in its folder. No name is used twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PackName {
    /// The offset after its last batch.
    pub end: Offset,
    /// The epoch of the leader that wrote it.
    pub epoch: LeaderEpoch,
    /// Tells it from another try of the same leader.
    pub random: u64,
}

impl Folder {
    /// The name of a pack in the store.
    pub fn object(&self, pack: PackName) -> String {
        format!("{self}/{pack}")
    }

    /// A text that sorts after the names of all packs up to this end, and before those of later ones.
    pub(crate) fn name_after(&self, end: Offset) -> String {
        format!("{self}/{:020}.", end.get())
    }

    /// Splits the name of an object; `None` if it is no pack.
    pub fn of_object(object: &str) -> Option<(Folder, PackName)> {
        let mut parts = object.strip_prefix(TIERS)?.strip_prefix('/')?.split('/');
        let folder = Folder { tier: parts.next()?.parse().ok()?, partition: parts.next()?.parse().ok()? };
        let mut numbers = parts.next()?.split('-');
        let name = PackName {
            end: Offset::new(numbers.next()?.parse().ok()?),
            epoch: LeaderEpoch::new(numbers.next()?.parse().ok()?),
            random: u64::from_str_radix(numbers.next()?, 16).ok()?,
        };
        (folder.object(name) == object).then_some((folder, name))
    }

    /// The same, also for what an interrupted write of a pack has left in a directory.
    pub fn of_object_or_part(object: &str) -> Option<(Folder, PackName)> {
        let whole = object.strip_suffix(PART_SUFFIX).and_then(|rest| rest.split_once('.')).map_or(object, |(whole, _)| whole);
        Folder::of_object(whole)
    }
}

/// Ends the name of a file that is being written.
pub(crate) const PART_SUFFIX: &str = ".part";

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl FromStr for Id {
    type Err = String;

    fn from_str(text: &str) -> Result<Id, String> {
        let number = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32);
        number.map(|number| Id(number.to_be_bytes())).ok_or_else(|| format!("'{text}' is not an id of 32 hexadecimal digits"))
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TIERS}/{}/{}", self.tier, self.partition)
    }
}

impl fmt::Display for PackName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}-{:016x}", self.end.get(), self.epoch.get(), self.random)
    }
}
