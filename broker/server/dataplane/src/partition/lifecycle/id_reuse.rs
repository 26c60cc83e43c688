//! Topics whose id may have had an earlier life: voids what the disks of a shard have of that, whether or not it has replicas now.

use coreline_storage::io::Disk;

use crate::partition::PartitionManager;

impl<D: Disk> PartitionManager<D> {
    /// The caller holds the lock of changes. After a failure the next publication tries again, and the topics wait.
    pub(in crate::partition) async fn void_earlier_lives(&self) {
        let topics = Vec::from_iter(self.image().imports.reborn.keys().copied());
        if topics.is_empty() {
            return;
        }
        if let Err(error) = Box::pin(self.stores().void_remains(&topics)).await {
            tracing::warn!(%error, "cannot clear away the logs of a deleted topic whose id returns; its import waits");
        }
    }

    /// True while a disk of this shard that works may have a log of an earlier life.
    pub(in crate::partition) fn has_earlier_life(&self) -> bool {
        // A log on its way to another shard may be one.
        self.image().imports.reborn.keys().any(|topic| self.stores().has_remains_of(*topic) || !self.departures.are_finished())
    }
}
