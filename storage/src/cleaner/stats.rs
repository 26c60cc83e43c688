//! `CleanedStats`: what retention, deletion, compaction and the scrubber of a store did.

/// What retention, deletion and compaction did since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanedStats {
    /// Segments removed below a log start.
    pub segments_removed: u64,
    /// Their bytes.
    pub bytes_removed: u64,
    /// Directories of deleted logs removed.
    pub logs_removed: u64,
    /// Compactions that replaced segments.
    pub compactions: u64,
    /// Bytes that compaction read.
    pub compaction_bytes_read: u64,
    /// Bytes that compaction wrote.
    pub compaction_bytes_written: u64,
    /// Records that compaction left out.
    pub records_compacted: u64,
    /// Bytes of finished segments that the scrubber has looked at.
    pub scrubbed_bytes: u64,
    /// How long a pass of the scrubber takes, as last measured; 0 while it is off.
    pub scrub_pass_seconds: u64,
}
