//! `DiskFullRetry`: repeats writes of the quorum on a full disk until there is space or the quorum stops. A write that failed was not
//! acknowledged, and a retry writes the same bytes to the same place.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::error::StorageResult;
use coreline_storage::io::Disk;

/// Time between two attempts.
const RETRY: Duration = Duration::from_millis(250);

/// Switches the retries on and off for all writers of a quorum, which share it through clones. Retries are off at first, so that a start on
/// a full disk fails with an error.
#[derive(Clone, Debug, Default)]
pub struct DiskFullRetry(Rc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_on: Cell<bool>,
    /// Each write that waits holds a clone.
    waiting: Rc<()>,
}

impl DiskFullRetry {
    /// Sets whether writes are retried. When retries are switched off, waiting writes fail.
    pub fn set(&self, waits: bool) {
        self.0.is_on.set(waits);
    }

    /// True while a write waits for space.
    pub fn is_waiting(&self) -> bool {
        Rc::strong_count(&self.0.waiting) > 1
    }

    /// Runs a write, and repeats it while the disk is full and retries are on.
    pub async fn write<D: Disk, T>(&self, disk: &D, mut attempt: impl AsyncFnMut() -> StorageResult<T>) -> StorageResult<T> {
        let mut waiting = None;
        loop {
            match attempt().await {
                Err(error) if error.is_disk_full() && self.0.is_on.get() => {
                    if waiting.replace(Rc::clone(&self.0.waiting)).is_none() {
                        tracing::error!(%error, "the disk is full: metadata changes wait until there is space");
                    }
                    disk.sleep(RETRY).await;
                }
                done => return done,
            }
        }
    }
}
