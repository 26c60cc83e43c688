//! `SegmentRef`: one segment of an open log, for a task that reads or checks it. The segment may be cut, replaced or removed between two
//! awaits. `read/scan.rs` reads its bytes, `read/locate.rs` finds its batches, and `sums.rs` compares it with its checksums.

use std::path::PathBuf;

use coreline_wire::ids::Offset;

use super::LogInner;
use super::shard_logs::ShardLogs;
use crate::error::StorageError;
use crate::io::Disk;
use crate::segment::name;

/// See the module documentation.
pub(crate) struct SegmentRef<'a, D: Disk> {
    pub(super) store: &'a ShardLogs<D>,
    pub(super) log: &'a LogInner<D>,
    pub(super) base: Offset,
    /// Checked reads go through the page cache where they can, instead of straight to the disk.
    pub(super) uses_cache: bool,
}

impl<D: Disk> ShardLogs<D> {
    /// The segment with this base offset.
    pub(crate) fn segment<'a>(&'a self, log: &'a LogInner<D>, base: Offset) -> SegmentRef<'a, D> {
        SegmentRef { store: self, log, base, uses_cache: false }
    }
}

impl<D: Disk> SegmentRef<'_, D> {
    /// Compaction and cuts change it, and positions of another generation are invalid. `None` if the segment is gone.
    pub(super) fn generation(&self) -> Option<u32> {
        self.log.state.borrow().segments.get(self.base).map(|s| s.generation)
    }

    /// The file with its batches.
    pub(super) fn path(&self) -> PathBuf {
        self.log.path(&name::log_file(self.base))
    }

    /// The error for damage in that file.
    pub(crate) fn corrupt(&self, position: impl Into<u64>, why: impl Into<String>) -> StorageError {
        StorageError::corrupt(&self.path(), Some(position.into()), why)
    }
}
