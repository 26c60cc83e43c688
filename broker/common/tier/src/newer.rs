//! `Newer`: packs that a store has beyond the tier end in the metadata. Before a claim, they show that the metadata are an older copy.

use std::collections::BTreeMap;

use coreline_wire::ids::{Offset, PartitionIndex};
use serde::{Deserialize, Serialize};

use crate::Flaw;
use crate::library::Library;
use crate::name::{Folder, Id, PackName, TIERS};
use crate::report::LedPartition;

/// Those packs of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newer {
    /// Its topic.
    pub topic: String,
    /// Its number. The metadata may lack it.
    pub partition: i32,
    /// The tier end in the metadata.
    pub tier_end: i64,
    /// The offset after the pack that reaches furthest.
    pub end: i64,
}

impl Newer {
    /// True if the cluster would give their offsets to other records, or may have done so. `leader` is the partition as it leads it.
    pub fn would_be_lost(&self, leader: Option<&LedPartition>) -> bool {
        let Some(leader) = leader.filter(|leader| self.end <= leader.high_watermark) else { return true };
        // Its records have left the disk, so the metadata once had the packs, and the leader commits them again.
        let is_adopted = leader.local_start > self.tier_end;
        // Otherwise the log may have taken other records at those offsets.
        !is_adopted
    }
}

impl Library {
    /// The packs of a tier that end above the tier end of their partition, the furthest last.
    pub fn packs_beyond(&self, tier: Id, end_of: impl Fn(PartitionIndex) -> Offset) -> Result<BTreeMap<Folder, Vec<PackName>>, Flaw> {
        let mut all: BTreeMap<Folder, Vec<PackName>> = BTreeMap::new();
        let listed = self.list(&format!("{TIERS}/{tier}"))?;
        for (folder, name) in listed.keys().filter_map(|object| Folder::of_object(object)) {
            if name.end > end_of(folder.partition) {
                all.entry(folder).or_default().push(name);
            }
        }
        Ok(all)
    }

    /// The same in short.
    pub fn newer(&self, topic: &str, tier: Id, end_of: impl Fn(PartitionIndex) -> Offset) -> Result<Vec<Newer>, Flaw> {
        let mut all = Vec::new();
        for (folder, names) in self.packs_beyond(tier, &end_of)? {
            let Some(&last) = names.last() else { continue };
            let (partition, end) = (folder.partition, last.end.get());
            all.push(Newer { topic: topic.to_owned(), partition, tier_end: end_of(partition).get(), end });
        }
        Ok(all)
    }
}
