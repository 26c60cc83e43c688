//! One segment of a log: how far it reaches, how much of it is on the disk, and its sparse indexes.
//!
//! Active -> Sealed -> (deleted). Positions: `flushed <= written <= size`; below `flushed` the file's bytes are durable, and below
//! `send_mark` they never change again. Pure bookkeeping; the flusher and the reader do the I/O. The index files' bytes are described in
//! `FORMAT.md`.

pub(crate) mod files;
pub mod name;
pub mod offset_index;
pub mod set;
pub mod sums;
pub mod time_index;

use coreline_wire::ids::Offset;
use offset_index::{OffsetEntry, OffsetIndex};
use sums::{SegmentSums, SumMarks, VerifiedBlocks};
use time_index::{TimeEntry, TimeIndex};

/// State of one segment.
#[derive(Clone, Debug, Default)]
pub struct Segment {
    /// Offset of the first batch it may hold; its name.
    pub base_offset: Offset,
    /// Offset after its last batch.
    pub next_offset: Offset,
    /// End of its batches, bytes; what comes after it in the file is padding.
    pub size: u32,
    /// Below this position the file holds the bytes (not necessarily durable).
    pub written: u32,
    /// Below this position the file's bytes are durable.
    pub flushed: u32,
    /// Below this aligned position the binder has made the file durable, often ahead of `written`. These blocks are not written again.
    pub placed: u32,
    /// No more batches will be added.
    pub sealed: bool,
    /// Sealed, flushed, and cut to its exact size.
    pub trimmed: bool,
    /// When its first batch was appended, ms; `None` while empty and after a restart.
    pub first_append_ms: Option<i64>,
    /// Largest timestamp of its first batch, ms; `None` while empty, and after a restart until it is loaded.
    pub first_timestamp_ms: Option<i64>,
    /// When its last batch was appended here, ms; `None` after a restart.
    pub last_append_ms: Option<i64>,
    /// When its last batch came to the cluster, ms, or a later time; `None` after a restart until retention has looked at its file.
    pub arrival_ms: Option<i64>,
    /// Its file was written long after `arrival_ms`, and has yet to get that as its modification time.
    pub is_misdated: bool,
    /// The smallest timestamp in its batch headers, ms, and the size up to which retention has looked for that.
    pub oldest_timestamp: Option<(i64, u32)>,
    /// Raised by each compaction that replaced its file and by each cut: positions of another generation mean nothing.
    pub generation: u32,
    /// The file exists.
    pub on_disk: bool,
    /// Space reserved in the file, bytes.
    pub allocated: u64,
    /// The file may be this long although less is written, because its size was set ahead.
    pub extended: u64,
    /// Sparse indexes of the batches from `index_from` on.
    pub index: SegmentIndex,
    /// Position from which `index` is complete; 0 = all of it.
    pub index_from: u32,
    /// Bytes of offset index entries that were unloaded since it was complete.
    pub unloaded_bytes: u32,
    /// How far the index files reach that were saved last.
    pub index_saved: u32,
    /// Largest timestamp in the whole segment, ms, `i64::MIN` while it is empty; `None` after a restart until its index was loaded.
    pub max_timestamp_ms: Option<i64>,
    /// Checksums of its bytes up to `written`; after `flushed` while nothing of a segment found on the disk was needed yet.
    pub sums: SegmentSums,
    /// The sums at the end of `flushed`.
    pub sum_marks: SumMarks,
    /// How far the sidecar reaches that was saved last.
    pub sums_saved: u32,
    /// Blocks whose bytes on the disk were found to have their sums.
    pub verified: VerifiedBlocks,
    /// Bytes below this position may have been passed to `sendfile`.
    pub sent: u32,
}

impl Segment {
    /// A new segment without a file.
    pub fn new(base_offset: Offset) -> Segment {
        Segment { base_offset, next_offset: base_offset, max_timestamp_ms: Some(i64::MIN), ..Segment::default() }
    }

    /// A segment that is on the disk with `size` durable bytes; its indexes are not loaded.
    pub fn on_disk(base_offset: Offset, next_offset: Offset, size: u32, sealed: bool) -> Segment {
        Segment {
            next_offset,
            size,
            written: size,
            flushed: size,
            sealed,
            trimmed: sealed,
            on_disk: true,
            allocated: u64::from(size),
            index_from: size,
            max_timestamp_ms: if size == 0 { Some(i64::MIN) } else { None },
            ..Segment::new(base_offset)
        }
    }

    /// Below this position the file's bytes never change: what `sendfile` may serve.
    pub(crate) fn send_mark(&self, alignment: u32) -> u32 {
        if self.sealed && self.flushed == self.size { self.size } else { self.flushed & !(alignment - 1) }
    }

    /// Notes a batch put at the end.
    #[inline]
    pub(crate) fn add_batch(
        &mut self,
        bytes: u32,
        next_offset: Offset,
        base_offset: Offset,
        max_timestamp_ms: i64,
        interval_bytes: u32,
        now_ms: i64,
    ) {
        debug_assert!(!self.sealed && base_offset >= self.next_offset && next_offset > base_offset);
        let at = OffsetEntry { relative_offset: (base_offset - self.base_offset).min(i64::from(u32::MAX)) as u32, position: self.size };
        self.index.add_batch(at, bytes, base_offset, max_timestamp_ms, interval_bytes);
        if self.size == 0 {
            self.first_timestamp_ms = Some(max_timestamp_ms);
        }
        self.max_timestamp_ms = self.max_timestamp_ms.map(|max| max.max(max_timestamp_ms));
        self.size += bytes;
        self.next_offset = next_offset;
        self.first_append_ms.get_or_insert(now_ms);
        (self.last_append_ms, self.arrival_ms) = (Some(now_ms), Some(now_ms));
    }

    /// Forgets the loaded indexes of a sealed segment, and the sums that the sidecar has.
    pub(crate) fn unload_index(&mut self) {
        self.sums.forget_below(self.sums_saved);
        self.unloaded_bytes += self.index.offsets.size_bytes() as u32;
        self.index = SegmentIndex::default();
        self.index_from = self.size;
    }
}

/// Both indexes of a run of batches and the largest timestamp among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    /// Offset -> position.
    pub offsets: OffsetIndex,
    /// Time -> position.
    pub times: TimeIndex,
    /// Largest timestamp and the base offset of the first batch that has it.
    pub max_timestamp: Option<(i64, Offset)>,
    /// Damage has hidden batches of which it does not know.
    pub has_gaps: bool,
    bytes_since_entry: u32,
}

impl SegmentIndex {
    /// Puts together what index files hold.
    pub fn from_parts(offsets: OffsetIndex, times: TimeIndex, max_timestamp: Option<(i64, Offset)>) -> SegmentIndex {
        SegmentIndex { offsets, times, max_timestamp, has_gaps: false, bytes_since_entry: 0 }
    }

    /// Largest timestamp, `i64::MIN` without any; `i64::MAX` where damage hides some: what is not known is not old.
    pub fn newest_ms(&self) -> i64 {
        if self.has_gaps { i64::MAX } else { self.max_timestamp.map_or(i64::MIN, |(max, _)| max) }
    }

    /// The start of a batch, as late as it is known at or below an offset, and the largest timestamp before it.
    pub(crate) fn largest_before(&self, relative_offset: i64) -> Option<(u32, i64)> {
        let entries = self.times.entries();
        let after = entries.partition_point(|e| i64::from(e.relative_offset) <= relative_offset);
        entries[..after].last().filter(|_| !self.has_gaps).map(|e| (e.position, e.max_timestamp_ms))
    }

    /// Memory it takes, bytes.
    pub fn memory_bytes(&self) -> usize {
        self.offsets.size_bytes() + self.times.entries().len() * TimeIndex::ENTRY_BYTES
    }

    /// Notes a batch that starts at `at`.
    #[inline]
    pub(crate) fn add_batch(&mut self, at: OffsetEntry, bytes: u32, base_offset: Offset, max_timestamp_ms: i64, interval_bytes: u32) {
        // Only a batch after a huge gap is beyond 31 bits. It is alone in its segment and is found without an entry.
        let fits = at.relative_offset <= i32::MAX as u32;
        if fits && (self.offsets.entries().is_empty() || self.bytes_since_entry >= interval_bytes) {
            self.bytes_since_entry = 0;
            self.offsets.push(at);
            if let Some((max_timestamp_ms, _)) = self.max_timestamp {
                self.times.push(TimeEntry { max_timestamp_ms, relative_offset: at.relative_offset, position: at.position });
            }
        }
        self.bytes_since_entry = self.bytes_since_entry.saturating_add(bytes);
        if self.max_timestamp.is_none_or(|(max, _)| max < max_timestamp_ms) {
            self.max_timestamp = Some((max_timestamp_ms, base_offset));
        }
    }

    /// The index for a cut at `position`, after which the log ends at `end`. Also returns the position from which the caller has to add the
    /// remaining batches again: the largest timestamp may have been in a removed batch.
    pub fn cut(&self, position: u32, end: Offset) -> (SegmentIndex, u32) {
        let (resume, max_timestamp) = match self.max_timestamp {
            Some((_, offset)) if offset >= end => {
                // The timestamp rises between two entries, so the batches after the last but one replace this placeholder offset.
                let entry = self.times.entries().iter().rev().filter(|e| e.position <= position).nth(1);
                entry.map_or((0, None), |e| (e.position, Some((e.max_timestamp_ms, Offset::NONE))))
            }
            kept => (position, kept),
        };
        let (offsets, times) = (self.offsets.below(resume), self.times.below(resume));
        // The first batch that is added again gets its entries back.
        (SegmentIndex { offsets, times, max_timestamp, has_gaps: self.has_gaps, bytes_since_entry: u32::MAX }, resume)
    }

    /// Puts the index of the part before this one in front.
    pub(crate) fn prepend(&mut self, head: SegmentIndex) {
        let head_max = head.max_timestamp.map_or(i64::MIN, |(max, _)| max);
        self.has_gaps |= head.has_gaps;
        self.offsets.prepend(head.offsets);
        self.times.prepend(head.times, head_max);
        if self.max_timestamp.is_none_or(|(max, _)| max <= head_max) {
            self.max_timestamp = head.max_timestamp.or(self.max_timestamp);
        }
    }
}

/// What an index file says besides its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexFileHeader {
    /// Base offset of the segment.
    pub base_offset: Offset,
    /// Bytes of the segment that the index covers.
    pub covered: u32,
    /// Offset after the last batch covered.
    pub next_offset: Offset,
    /// Largest timestamp covered and the base offset of the first batch that has it.
    pub max_timestamp: Option<(i64, Offset)>,
}

/// Bytes of an index file: which of the two it is, its header, its entries.
pub(crate) fn encode_index_file(magic: &[u8; 8], header: &IndexFileHeader, entry_bytes: usize, entries: &[u8]) -> Vec<u8> {
    let (max_timestamp, max_timestamp_offset) = header.max_timestamp.unwrap_or((i64::MIN, Offset::NONE));
    let mut out = Vec::with_capacity(INDEX_HEADER_BYTES + entries.len());
    out.extend_from_slice(magic);
    out.extend_from_slice(&INDEX_VERSION.to_le_bytes());
    out.extend_from_slice(&(entry_bytes as u16).to_le_bytes());
    out.extend_from_slice(&((entries.len() / entry_bytes) as u32).to_le_bytes());
    out.extend_from_slice(&header.base_offset.get().to_le_bytes());
    out.extend_from_slice(&header.next_offset.get().to_le_bytes());
    out.extend_from_slice(&max_timestamp.to_le_bytes());
    out.extend_from_slice(&max_timestamp_offset.get().to_le_bytes());
    out.extend_from_slice(&header.covered.to_le_bytes());
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(entries);
    let crc = crc32fast::hash(&out);
    out[52..56].copy_from_slice(&crc.to_le_bytes());
    out
}

/// Reads an index file; an error text when it is not whole, of another kind, of another segment or of another version.
pub fn decode_index_file<'a>(
    magic: &[u8; 8],
    base_offset: Offset,
    entry_bytes: usize,
    file: &'a [u8],
) -> Result<(IndexFileHeader, &'a [u8]), &'static str> {
    let (fixed, entries) = file.split_first_chunk::<INDEX_HEADER_BYTES>().ok_or("shorter than its header")?;
    let long = |at: usize| i64::from_le_bytes(std::array::from_fn(|i| fixed[at + i]));
    let int = |at: usize| u32::from_le_bytes(std::array::from_fn(|i| fixed[at + i]));
    let short = |at: usize| u16::from_le_bytes(std::array::from_fn(|i| fixed[at + i]));
    if &fixed[..8] != magic {
        return Err("another kind of file");
    }
    if crc_around(file, 52) != int(52) {
        return Err("bad checksum");
    }
    if short(8) != INDEX_VERSION || usize::from(short(10)) != entry_bytes {
        return Err("another version");
    }
    if entries.len() != int(12) as usize * entry_bytes {
        return Err("another number of entries than it says");
    }
    if Offset::new(long(16)) != base_offset || Offset::new(long(24)) < base_offset {
        return Err("of another segment");
    }
    let max_timestamp = (long(40) >= 0).then(|| (long(32), Offset::new(long(40))));
    Ok((IndexFileHeader { base_offset, covered: int(48), next_offset: Offset::new(long(24)), max_timestamp }, entries))
}

/// The CRC-32 of a file that has it in the four bytes at `at`, which count as zeros.
fn crc_around(file: &[u8], at: usize) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    [&file[..at], &[0; 4], &file[at + 4..]].into_iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

/// First bytes of an offset index file.
pub const OFFSET_INDEX_MAGIC: &[u8; 8] = b"CLN-OIDX";
/// First bytes of a time index file.
pub const TIME_INDEX_MAGIC: &[u8; 8] = b"CLN-TIDX";
/// Bytes before the first entry.
pub const INDEX_HEADER_BYTES: usize = 60;
const INDEX_VERSION: u16 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    fn filled() -> Segment {
        let mut s = Segment::new(Offset::new(100));
        for i in 0..10 {
            s.add_batch(1000, Offset::new(100 + (i + 1) * 5), Offset::new(100 + i * 5), 1_000 + (i % 4) * 10, 2500, 77);
        }
        s
    }

    #[test]
    fn indexes_grow_by_the_interval() {
        let s = filled();
        assert_eq!(s.size, 10_000);
        assert_eq!(s.next_offset.get(), 150);
        assert_eq!(s.first_append_ms, Some(77));
        assert_eq!(s.index.offsets.entries().iter().map(|e| e.position).collect::<Vec<_>>(), [0, 3000, 6000, 9000]);
        assert_eq!(
            s.index.times.entries().iter().map(|e| (e.max_timestamp_ms, e.position)).collect::<Vec<_>>(),
            [(1020, 3000), (1030, 6000)]
        );
        assert_eq!(s.index.max_timestamp, Some((1030, Offset::new(115))));
    }

    #[test]
    fn an_index_built_in_two_parts_finds_the_same() {
        let whole = filled();
        let mut head = SegmentIndex::default();
        let mut tail = SegmentIndex::default();
        for i in 0..10u32 {
            let part = if i < 5 { &mut head } else { &mut tail };
            let at = OffsetEntry { relative_offset: i * 5, position: i * 1000 };
            part.add_batch(at, 1000, Offset::new(100 + i64::from(i) * 5), 1_000 + i64::from(i % 4) * 10, 2500);
        }
        tail.prepend(head);
        assert_eq!(tail.max_timestamp, whole.index.max_timestamp);
        for ts in [990, 1000, 1015, 1030, 1031] {
            assert!(tail.times.search_start(ts) <= 3000 || ts > 1030);
        }
    }

    #[test]
    fn index_files_round_trip_and_any_changed_byte_is_found() {
        let s = filled();
        let header = IndexFileHeader {
            base_offset: Offset::new(100),
            covered: s.size,
            next_offset: s.next_offset,
            max_timestamp: s.index.max_timestamp,
        };
        let mut entries = Vec::new();
        s.index.offsets.encode(&mut entries);
        let file = encode_index_file(OFFSET_INDEX_MAGIC, &header, 8, &entries);
        assert_eq!(decode_index_file(OFFSET_INDEX_MAGIC, Offset::new(100), 8, &file), Ok((header, entries.as_slice())));
        assert!(decode_index_file(TIME_INDEX_MAGIC, Offset::new(100), 8, &file).is_err());
        assert!(decode_index_file(OFFSET_INDEX_MAGIC, Offset::new(101), 8, &file).is_err());
        for at in 0..file.len() {
            let mut bad = file.clone();
            bad[at] ^= 0x10;
            assert!(decode_index_file(OFFSET_INDEX_MAGIC, Offset::new(100), 8, &bad).is_err(), "byte {at}");
            assert!(decode_index_file(OFFSET_INDEX_MAGIC, Offset::new(100), 8, &file[..at]).is_err(), "cut {at}");
        }
    }

    #[test]
    fn the_send_mark_is_whole_blocks_until_the_segment_is_sealed_and_flushed() {
        let mut s = filled();
        assert_eq!(s.send_mark(4096), 0);
        s.written = 9000;
        s.flushed = 9000;
        assert_eq!(s.send_mark(4096), 8192);
        s.sealed = true;
        assert_eq!(s.send_mark(4096), 8192);
        s.flushed = s.size;
        assert_eq!(s.send_mark(4096), 10_000);
    }

    #[test]
    fn an_index_that_is_cut_has_the_times_of_the_batches_that_stay() {
        let times = [5, 7, 7, 3, 9, 9, 9, 2, 11, 4, 12, 12];
        let add = |index: &mut SegmentIndex, batches: std::ops::Range<u32>, interval| {
            for n in batches {
                index.add_batch(
                    OffsetEntry { relative_offset: n, position: 10 * n },
                    10,
                    Offset::new(n.into()),
                    times[n as usize],
                    interval,
                );
            }
        };
        for (interval, kept) in [0, 20, 30].into_iter().flat_map(|interval| (1..12).map(move |kept| (interval, kept))) {
            let (mut whole, mut expected) = (SegmentIndex::default(), SegmentIndex::default());
            add(&mut whole, 0..12, interval);
            add(&mut expected, 0..kept, interval);
            let (mut cut, resume) = whole.cut(10 * kept, Offset::new(kept.into()));
            add(&mut cut, resume / 10..kept, interval);
            assert_eq!((cut.offsets, cut.times, cut.max_timestamp), (expected.offsets, expected.times, expected.max_timestamp), "{kept}");
        }
    }
}
