//! A simulated process that has no file descriptor left for a while.

use std::path::Path;
use std::time::Duration;

use super::SimDisk;
use crate::io::{Disk, IoError, IoOp, IoResult, shortage};

impl SimDisk {
    /// Lets all calls that need a descriptor find none for this long. Zero ends a shortage.
    pub fn lack_descriptors(&self, time: Duration) {
        // The caller's clock may be ahead of that of the disk's node, for which the present would then be a shortage.
        let until = if time.is_zero() { time } else { self.now() + time };
        self.0.borrow_mut().short_until = until;
    }

    pub(super) fn lacks_descriptors(&self) -> bool {
        let until = self.0.borrow().short_until;
        !until.is_zero() && self.now() < until
    }

    /// Runs a call that needs a descriptor, as a real disk does.
    pub(super) async fn with_descriptor<T>(&self, op: IoOp, path: &Path, call: impl AsyncFn() -> IoResult<T>) -> IoResult<T> {
        let attempt = async || match self.lacks_descriptors() {
            true => Err(IoError::os(op, path, libc::EMFILE)),
            false => call().await,
        };
        shortage::outlast(self, |_| (), attempt).await
    }
}
