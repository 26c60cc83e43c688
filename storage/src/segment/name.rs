//! File names of a segment: base offset as 20 decimal digits, then what the file holds.
//!
//! Callers: recovery (listing), flusher (creating), segment set (deleting).

use coreline_wire::ids::Offset;

/// Name of the file with the batches.
pub fn log_file(base_offset: Offset) -> String {
    format!("{base_offset:020}.log")
}

/// Name of the sparse offset index.
pub(crate) fn offset_index_file(base_offset: Offset) -> String {
    format!("{base_offset:020}.index")
}

/// Name of the sparse time index.
pub(crate) fn time_index_file(base_offset: Offset) -> String {
    format!("{base_offset:020}.timeindex")
}

/// Name of the sidecar of checksums.
pub fn sums_file(base_offset: Offset) -> String {
    format!("{base_offset:020}.sums")
}

/// Name of the producer snapshot that covers everything below `offset`.
pub(crate) fn producer_snapshot_file(offset: Offset) -> String {
    format!("{offset:020}.producers")
}

/// Name of the file of aborted transactions whose last marker has this offset.
pub(crate) fn aborted_file(last_offset: Offset) -> String {
    format!("{last_offset:020}.aborted")
}

/// Name that a log file beyond the recovered end is moved to; never read again, kept for inspection.
pub(crate) fn cut_file(base_offset: Offset, generation: u64) -> String {
    format!("{base_offset:020}.log.cut.{generation}")
}

/// Name of a compacted segment before the exchange that puts it in its place.
pub fn compacted_file(base_offset: Offset, generation: u64) -> String {
    format!("{base_offset:020}.log.compacted.{generation}")
}

/// Name of its checksums before that exchange.
pub(crate) fn compacted_sums_file(base_offset: Offset, generation: u64) -> String {
    format!("{base_offset:020}.sums.compacted.{generation}")
}

/// Name of the copy that replaces a segment which is cut below bytes that `sendfile` may still send.
pub(crate) fn kept_file(base_offset: Offset) -> String {
    format!("{base_offset:020}.log.kept")
}

/// The offset that a file's name begins with.
pub(crate) fn base_of(name: &str) -> Option<Offset> {
    let (digits, _) = name.split_once('.')?;
    let whole = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
    if whole { digits.parse().ok().map(Offset::new) } else { None }
}

/// What a file of a partition's directory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// Batches of the segment with this base offset.
    Log(Offset),
    /// Offset index.
    OffsetIndex(Offset),
    /// Time index.
    TimeIndex(Offset),
    /// Checksums.
    Sums(Offset),
    /// Producer snapshot as of this offset.
    ProducerSnapshot(Offset),
    /// Aborted transactions, the last of them with its marker at this offset.
    Aborted(Offset),
    /// Compacted batches of the segment with this base offset, of an exchange with this generation that is not finished.
    Compacted(Offset, u64),
    /// Its checksums.
    CompactedSums(Offset, u64),
    /// A copy of the part of this segment that a cut keeps, not renamed yet.
    Kept(Offset),
    /// Anything else.
    Other,
}

/// Reads a file name.
pub fn parse(name: &str) -> FileKind {
    let Some(base) = base_of(name) else { return FileKind::Other };
    let extension = &name[21..];
    match extension {
        "log" => FileKind::Log(base),
        "index" => FileKind::OffsetIndex(base),
        "timeindex" => FileKind::TimeIndex(base),
        "sums" => FileKind::Sums(base),
        "log.kept" => FileKind::Kept(base),
        "producers" => FileKind::ProducerSnapshot(base),
        "aborted" => FileKind::Aborted(base),
        other => match other.split_once(".compacted.").map(|(of, generation)| (of, generation.parse())) {
            Some(("log", Ok(generation))) => FileKind::Compacted(base, generation),
            Some(("sums", Ok(generation))) => FileKind::CompactedSums(base, generation),
            _ => FileKind::Other,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_sort_by_offset() {
        for base in [0, 7, 123_456_789, i64::MAX].map(Offset::new) {
            assert_eq!(parse(&log_file(base)), FileKind::Log(base));
            assert_eq!(parse(&offset_index_file(base)), FileKind::OffsetIndex(base));
            assert_eq!(parse(&time_index_file(base)), FileKind::TimeIndex(base));
            assert_eq!(parse(&producer_snapshot_file(base)), FileKind::ProducerSnapshot(base));
            assert_eq!(parse(&compacted_file(base, 12)), FileKind::Compacted(base, 12));
            assert_eq!(parse(&compacted_sums_file(base, 12)), FileKind::CompactedSums(base, 12));
            assert_eq!(base_of(&compacted_file(base, 12)), Some(base));
        }
        assert!(log_file(Offset::new(9)) < log_file(Offset::new(10)));
    }

    #[test]
    fn other_names_are_other() {
        for name in [
            "",
            "x",
            "1.log",
            "0000000000000000000x.log",
            "99999999999999999999.log",
            "00000000000000000000.log.cut.1",
            "00000000000000000000.log.compacted.x",
            "00000000000000000000",
        ] {
            assert_eq!(parse(name), FileKind::Other, "{name}");
        }
    }
}
