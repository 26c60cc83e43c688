//! `DiskStats`: what a shard has asked of its disk.

/// Counters of one shard's disk since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// Direct writes completed.
    pub writes: u64,
    /// Bytes of these writes.
    pub bytes_written: u64,
    /// Direct reads completed.
    pub reads: u64,
    /// Bytes of these reads.
    pub bytes_read: u64,
    /// Flushes of files, directories and the file system.
    pub syncs: u64,
    /// Operations that failed.
    pub errors: u64,
}
