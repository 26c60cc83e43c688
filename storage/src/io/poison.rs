//! `Poison`: remembers the first failed write or flush of a data directory. From then on every check fails.
//!
//! A failed flush is never retried, because Linux reports the error once and then marks the lost pages as clean. Everything that writes to
//! the same data directory shares one `Poison`; clones share it across threads.

use std::sync::{Arc, OnceLock};

use super::{IoError, IoOp, IoResult};
use crate::error::{StorageError, StorageResult};

/// The first device failure of a data directory, if any. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Poison(Arc<OnceLock<Arc<str>>>);

impl Poison {
    /// Starts without a failure.
    pub fn new() -> Poison {
        Poison::default()
    }

    /// Of a directory that is known to be unusable.
    pub(crate) fn with_cause(cause: &str) -> Poison {
        Poison(Arc::new(OnceLock::from(Arc::from(cause))))
    }

    /// Fails with `Poisoned` and the first failure, if there was one.
    #[inline]
    pub fn check(&self) -> StorageResult<()> {
        match self.0.get() {
            None => Ok(()),
            Some(cause) => Err(StorageError::Poisoned { cause: cause.clone() }),
        }
    }

    /// Whether there was a failure.
    pub fn is_poisoned(&self) -> bool {
        self.0.get().is_some()
    }

    /// The first failure.
    pub fn cause(&self) -> Option<Arc<str>> {
        self.0.get().cloned()
    }

    /// Records a failure; only the first is kept.
    pub fn set(&self, cause: impl std::fmt::Display) {
        let mut first = false;
        let cause = self.0.get_or_init(|| {
            first = true;
            Arc::from(cause.to_string())
        });
        if first {
            tracing::error!(%cause, "device error: no more writes to the data directory");
        }
    }

    /// Passes on the result of a disk operation. A failed write, flush, rename, removal or truncation poisons the directory. Failed reads,
    /// opens and listings do not, nor does a failed reservation of space, which changes nothing.
    pub fn guard<T>(&self, result: IoResult<T>) -> StorageResult<T> {
        result.map_err(|e| {
            if poisons(&e) {
                self.set(&e);
            }
            StorageError::Io(e)
        })
    }

    /// The same for work that touches no file that counts: a full disk ends that work and nothing else.
    pub(crate) fn guard_unless_full<T>(&self, result: IoResult<T>) -> StorageResult<T> {
        match result {
            Err(error) if error.is_disk_full() => Err(error.into()),
            other => self.guard(other),
        }
    }
}

fn poisons(error: &IoError) -> bool {
    match error.op {
        IoOp::Write | IoOp::Sync | IoOp::Rename | IoOp::Remove | IoOp::Truncate => true,
        IoOp::Open | IoOp::Read | IoOp::List | IoOp::Allocate | IoOp::CreateDir => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn eio(op: IoOp) -> IoResult<()> {
        Err(IoError::new(op, Path::new("f"), Some(4096), std::io::Error::from_raw_os_error(libc::EIO)))
    }

    #[test]
    fn the_first_failed_write_is_remembered_and_shared() {
        let poison = Poison::new();
        let other = poison.clone();
        assert!(poison.check().is_ok());
        assert!(poison.guard(eio(IoOp::Read)).is_err());
        assert!(!other.is_poisoned(), "a failed read concerns one file");
        assert!(poison.guard(eio(IoOp::Sync)).is_err());
        other.set("second");
        let StorageError::Poisoned { cause } = other.check().unwrap_err() else { panic!("not poisoned") };
        assert!(cause.starts_with("flush of f at byte 4096"), "{cause}");
    }
}
