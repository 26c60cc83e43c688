//! `Pacer`: how compaction, moves between disks, the scrubber and tiered storage ask their node for a share of its background budget.
//!
//! The node decides on the shares. The parts of a floor that only the work itself knows are kept here: a [`Credit`] for new records, so
//! that it keeps up with producers, and no pace at all on a disk that is nearly full.

use std::rc::Rc;
use std::time::Duration;

use super::Cleaner;
use crate::io::{Disk, DiskSpace};

/// Background work, first served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Uploads to tiered storage, without which the disk fills up.
    Upload,
    /// Reads from tiered storage.
    RemoteRead,
    /// Reads and writes of compaction.
    Compaction,
    /// Copies of logs to another disk.
    Move,
    /// Reads of the scrubber.
    Scrub,
}

/// The node's budget, as one shard sees it.
pub trait Pacer {
    /// Takes `bytes` of the share of `work`, or says for how long that is used up. The share may change meanwhile, so ask again sooner.
    fn take(&self, work: Work, bytes: u64) -> Result<(), Duration>;

    /// True while the node holds a latency objective.
    fn has_objective(&self) -> bool {
        false
    }
}

/// Bytes of work that new records have caused, and that need no share of the budget.
#[derive(Clone, Copy, Debug)]
pub struct Credit {
    /// Bytes of work for each new byte.
    factor: u64,
    size_bytes: u64,
    left_bytes: u64,
}

impl Credit {
    /// No credit yet, for something that has `size_bytes` now.
    pub fn new(size_bytes: u64, factor: u64) -> Credit {
        Credit { factor, size_bytes, left_bytes: 0 }
    }

    /// Adds the growth up to `size_bytes`, and pays for `bytes` of work if that is enough.
    pub fn pays(&mut self, size_bytes: u64, bytes: u64) -> bool {
        let earned = size_bytes.saturating_sub(self.size_bytes).saturating_mul(self.factor);
        self.size_bytes = size_bytes;
        self.left_bytes = self.left_bytes.saturating_add(earned);
        let is_enough = self.left_bytes >= bytes;
        if is_enough {
            self.left_bytes -= bytes;
        }
        is_enough
    }
}

impl<D: Disk> Cleaner<D> {
    /// From now on the background work of these logs asks `pacer`.
    pub(crate) fn pace_with(&self, pacer: Rc<dyn Pacer>) {
        self.pacer.replace(Some(pacer));
    }

    /// See [`Pacer::take`].
    pub(crate) fn take_share(&self, work: Work, bytes: u64) -> Result<(), Duration> {
        self.pacer.borrow().as_ref().map_or(Ok(()), |pacer| pacer.take(work, bytes))
    }

    /// See [`Pacer::has_objective`].
    pub(crate) fn has_objective(&self) -> bool {
        self.pacer.borrow().as_ref().is_some_and(|pacer| pacer.has_objective())
    }

    /// True if making room on this disk matters more than latency.
    pub(crate) fn needs_room(&self) -> bool {
        is_nearly_full(self.logs.space.last_seen().unwrap_or_else(|| self.logs.volume.space()))
    }
}

impl<D: Disk> crate::log::Log<D> {
    /// True if making room on its disk matters more than latency.
    pub fn is_disk_nearly_full(&self) -> bool {
        self.current().store().is_ok_and(|logs| is_nearly_full(logs.space.last_seen().unwrap_or_else(|| logs.volume.space())))
    }
}

fn is_nearly_full(space: DiskSpace) -> bool {
    space.free < space.total / 100 * (100 - NEARLY_FULL_PERCENT)
}

/// Above this use of a disk, compaction and uploads are not paced.
const NEARLY_FULL_PERCENT: u64 = 85;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_pays_for_work_and_shrinking_takes_nothing_back() {
        let mut credit = Credit::new(1_000, 3);
        assert!(!credit.pays(1_000, 1), "what was there before");
        assert!(!credit.pays(1_030, 100));
        assert!(!credit.pays(500, 100), "retention");
        assert!(credit.pays(504, 100));
        assert!(!credit.pays(504, 3));
    }

    #[test]
    fn a_disk_is_nearly_full_above_85_percent_and_not_while_its_size_is_unknown() {
        let full = [(150, 1_000), (149, 1_000), (0, 0)].map(|(free, total)| is_nearly_full(DiskSpace { free, total }));
        assert_eq!(full, [false, true, false]);
    }
}
