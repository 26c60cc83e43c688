//! What a log does for its other replicas: it keeps the deletions that they lack, and names the epochs by which logs are compared.

use coreline_wire::ids::{LeaderEpoch, Offset};

use super::Log;
use crate::io::Disk;

impl<D: Disk> Log<D> {
    /// Makes compaction keep all tombstones and transaction markers, whatever their age, or ends that. Another replica may lack them.
    pub fn hold_deletions(&self, is_held: bool) {
        self.0.holds_deletions.set(is_held);
    }

    /// Lets no record from this offset on replace an earlier one, because it may still be cut.
    pub fn compact_below(&self, end: Offset) {
        self.0.compacts_below.set(end);
    }

    /// The newest leader epochs with records, at most `count`, each with the offset after its last record.
    pub fn newest_epochs(&self, count: usize) -> Vec<(LeaderEpoch, Offset)> {
        let state = self.0.state.borrow();
        let mut end = state.log_end();
        state.epochs.entries().iter().rev().take(count).map(|one| (one.epoch, std::mem::replace(&mut end, one.start_offset))).collect()
    }

    /// Newest leader epoch in the log, -1 for none.
    pub fn latest_epoch(&self) -> LeaderEpoch {
        self.0.state.borrow().epochs.latest()
    }
}
