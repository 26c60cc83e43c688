//! `Room`: what the nodes have reported of their disks, and the rule for how full a copy that the cluster begins by itself may make one.
//!
//! Pure. The quorum's leader measures it, and nothing of it is stored. `spread.rs` applies it to every placement.

use std::collections::BTreeMap;

use coreline_metadata::MetadataImage;
use coreline_metadata::planted::planted;
use coreline_wire::ids::{BrokerId, TopicPartition};

/// No copy fills a disk to so many percent, together with the copies that run, unless its replica is small by [`SMALL_PART`].
pub const FILL_PERCENT: u64 = 80;
/// A copy is cancelled when all disks of its target are this full.
pub const CANCEL_PERCENT: u64 = 90;
/// A replica of at most this part of a disk may be copied up to the second mark, so that a large disk at the first still takes small ones.
const SMALL_PART: u64 = 1_000;

/// The disks and replicas of the nodes at one moment. The default has no figures, and restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// The disks that take replicas, of each node that has answered.
    disks: BTreeMap<BrokerId, Vec<Space>>,
    /// The size of each leader's log; `None` if only the disks were measured.
    sizes: Option<BTreeMap<TopicPartition, u64>>,
    /// The bytes that each replica still had to copy.
    lacking: BTreeMap<(TopicPartition, BrokerId), u64>,
}

/// One disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The bytes in use.
    pub used: u64,
    /// Its size.
    pub total: u64,
}

/// The disks of one node, with the copies that run or are planned counted as done.
#[derive(Clone, Debug)]
pub(super) enum Budget {
    /// Nobody has asked.
    Unmeasured,
    /// Empty if the node has not answered.
    Disks(Vec<Space>),
}

/// Who chooses the disk of a copy.
#[derive(Clone, Copy, Debug)]
pub(super) enum DiskChoice {
    /// The node takes the one with the most free space.
    ByNode,
    /// The balancer tells the node.
    Named,
}

impl Space {
    fn is_below(self, percent: u64, more: u64) -> bool {
        100 * (u128::from(self.used) + u128::from(more)) < u128::from(percent) * u128::from(self.total)
    }

    fn takes(self, bytes: u64) -> bool {
        self.is_below(if bytes <= self.total / SMALL_PART { CANCEL_PERCENT } else { FILL_PERCENT }, bytes) || planted!(RoomIgnored)
    }

    fn free(self) -> u64 {
        self.total.saturating_sub(self.used)
    }
}

impl Room {
    /// Only the disks, which is enough for new partitions.
    pub fn of_disks(disks: BTreeMap<BrokerId, Vec<Space>>) -> Room {
        Room { disks, ..Room::default() }
    }

    /// Adds the sizes of the replicas, which were measured with the disks and after this image.
    #[must_use]
    pub fn with_replicas(mut self, image: &MetadataImage, replicas: &BTreeMap<(TopicPartition, BrokerId), u64>) -> Room {
        let mut sizes = BTreeMap::new();
        for (tp, partition) in image.all_partitions() {
            // A partition that rests needs no room, because a disk that runs short frees it.
            let Some(&size) = replicas.get(&(tp, partition.leader)).or(image.is_resting(tp).then_some(&0)) else { continue };
            sizes.insert(tp, size);
            for &id in partition.replicas.iter() {
                // Replicas in sync differ in size by their segments.
                let held = if partition.isr.contains(&id) { size } else { replicas.get(&(tp, id)).copied().unwrap_or(0) };
                self.lacking.insert((tp, id), size.saturating_sub(held));
            }
        }
        Room { sizes: Some(sizes), ..self }
    }

    /// True if the sizes of the replicas are known.
    pub fn has_replicas(&self) -> bool {
        self.sizes.is_some()
    }

    /// The bytes of a new copy; `None` if its leader was asked and has not told.
    pub(super) fn size_of(&self, tp: TopicPartition) -> Option<u64> {
        self.sizes.as_ref().map_or(Some(0), |sizes| sizes.get(&tp).copied())
    }

    /// The bytes that a replica adds to its node's disk after the measurement.
    pub(super) fn to_come(&self, tp: TopicPartition, id: BrokerId) -> u64 {
        self.lacking.get(&(tp, id)).copied().or_else(|| self.size_of(tp)).unwrap_or(0)
    }

    pub(super) fn budget(&self, id: BrokerId) -> Budget {
        match self.disks.get(&id) {
            None if self.sizes.is_none() => Budget::Unmeasured,
            disks => Budget::Disks(disks.cloned().unwrap_or_default()),
        }
    }

    /// True if the copies to this node have to end.
    pub(super) fn is_endangered(&self, image: &MetadataImage, id: BrokerId) -> bool {
        let are_all_over = |disks: &Vec<Space>| !disks.is_empty() && disks.iter().all(|disk| !disk.is_below(CANCEL_PERCENT, 0));
        image.is_full(id) || self.disks.get(&id).is_some_and(are_all_over) && !planted!(RoomIgnored)
    }
}

impl Budget {
    /// Whether the node may get a copy of so many bytes.
    pub(super) fn fits(&self, bytes: u64, choice: DiskChoice) -> bool {
        let Budget::Disks(disks) = self else { return true };
        match choice {
            DiskChoice::ByNode => disks.iter().max_by_key(|disk| disk.free()).is_some_and(|disk| disk.takes(bytes)),
            DiskChoice::Named => disks.iter().any(|disk| disk.takes(bytes)),
        }
    }

    /// True if the node is known to have no disk below the mark. A new partition is empty, but it grows.
    pub(super) fn is_short(&self) -> bool {
        matches!(self, Budget::Disks(disks) if !disks.is_empty() && disks.iter().all(|disk| !disk.is_below(FILL_PERCENT, 0)))
    }

    pub(super) fn take(&mut self, bytes: u64) {
        if let Budget::Disks(disks) = self
            && let Some(disk) = disks.iter_mut().max_by_key(|disk| disk.free())
        {
            disk.used = disk.used.saturating_add(bytes);
        }
    }
}
