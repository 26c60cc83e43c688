//! Verifies the segments of one partition: every batch, the block checksums, and the indexes against the batches.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use coreline_wire::record::batch::HEADER_BYTES;
use coreline_wire::record::{BatchHeader, Origin, RawBatch};

use super::held::Head;
use super::{Finding, Item, SegmentSummary, Severity, Visitor};
use crate::checkpoint::table::CheckpointEntry;
use crate::error::StorageResult;
use crate::io::offline::OfflineFile;
use crate::io::{Disk, DiskFile, OfflineDisk, OpenMode};
use crate::log::sums::UNKNOWN_OFFSET;
use crate::segment::offset_index::OffsetIndex;
use crate::segment::sums::{SUM_BLOCK_BYTES, SUMS_FILE_BYTES_MAX, SegmentSums, decode_signed, extend_sum};
use crate::segment::time_index::TimeIndex;
use crate::segment::{OFFSET_INDEX_MAGIC, TIME_INDEX_MAGIC, decode_index_file, name};

/// Verifies the segments, oldest first.
pub(super) async fn walk(
    dir: &Path,
    tp: TopicPartition,
    entry: &CheckpointEntry,
    head: Option<&Head>,
    logs: &[LogFile],
    visitor: &mut dyn Visitor,
) {
    let point = entry.point;
    let mut wrong = |base: Offset, why: String| visitor.report(Severity::Damage, dir.join(name::log_file(base)), why);
    if point.position > 0 && !logs.iter().any(|log| log.base == point.segment_base) {
        wrong(point.segment_base, format!("the file is missing, but the checkpoint expects {} bytes", point.position));
    }
    // The segment at the checkpoint may have no file yet.
    let first = logs.first().map_or(point.segment_base, |log| log.base);
    if first > entry.log_start {
        wrong(first, format!("this is the first segment, but the log starts at offset {}: segments are missing", entry.log_start));
    }
    let mut next_offset = None;
    for (index, &LogFile { base, size, waits }) in logs.iter().enumerate() {
        let limit = if base == point.segment_base { u64::from(point.position) } else { size };
        if !visitor.continues() {
            return;
        }
        if base > point.segment_base {
            // Written after the checkpoint: only the journal decides which of its records are valid.
            continue;
        }
        if let Some(expected) = next_offset.filter(|expected| *expected > base) {
            let why = format!("the segment starts at offset {base}, but the previous one ends at {expected}");
            visitor.report(Severity::Damage, dir.join(name::log_file(base)), why);
        }
        let following = (base != point.segment_base).then(|| logs.get(index + 1).map_or(point.segment_base, |next| next.base));
        let (log, sums) = match waits {
            Some(of) => (name::compacted_file(base, of), name::compacted_sums_file(base, of)),
            None => (name::log_file(base), name::sums_file(base)),
        };
        // An index beside a new segment that is not renamed yet belongs to the old segment.
        let indexed = waits.is_none();
        let head = head.filter(|_| base == point.segment_base);
        let mut check = SegmentCheck { dir, tp, base, size, limit, entry, head, log, sums, indexed, following, alone: false };
        next_offset = check.walk(visitor).await;
    }
}

/// Reads the batches of a single segment file in any directory, up to the last complete one; zeros may follow it. Ignores the checkpoint,
/// the journal and the checksums.
pub async fn walk_file(path: &Path, tp: TopicPartition, visitor: &mut dyn Visitor) -> StorageResult<()> {
    let file = OfflineDisk.open(path, OpenMode::Read).await?;
    let size = file.size().await?;
    let dir = path.parent().unwrap_or(Path::new(""));
    let log = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let base = name::base_of(&log).unwrap_or(Offset::ZERO);
    let entry = CheckpointEntry::empty(base);
    let check = SegmentCheck {
        dir,
        tp,
        base,
        size,
        limit: size,
        entry: &entry,
        head: None,
        log,
        sums: String::new(),
        indexed: false,
        following: None,
        alone: true,
    };
    let summary = check.batches(&file, &mut BTreeMap::new(), 0, visitor).await;
    visitor.item(Item::Segment(summary));
    Ok(())
}

/// A segment file.
#[derive(Clone, Copy)]
pub(super) struct LogFile {
    pub(super) base: Offset,
    pub(super) size: u64,
    /// Set for a new segment of this compaction that is not renamed yet.
    pub(super) waits: Option<u64>,
}

/// For each position that an index refers to: the base offset of the batch that was found there.
type Starts = BTreeMap<u32, Option<Offset>>;

/// One segment to verify.
struct SegmentCheck<'a> {
    dir: &'a Path,
    tp: TopicPartition,
    base: Offset,
    size: u64,
    /// Number of valid bytes.
    limit: u64,
    entry: &'a CheckpointEntry,
    /// The start of the last block, which the next start will write.
    head: Option<&'a Head>,
    /// Name of the segment file.
    log: String,
    /// Name of the checksum file.
    sums: String,
    /// The segment may have indexes.
    indexed: bool,
    /// Base offset of the next segment.
    following: Option<Offset>,
    /// Only this file is verified, without a checkpoint. It may end with reserved space.
    alone: bool,
}

impl SegmentCheck<'_> {
    fn finding(&self, severity: Severity, file: &str, position: Option<u64>, why: impl Into<String>) -> Item<'static> {
        Item::Finding(Finding { severity, path: self.dir.join(file), position, why: why.into() })
    }

    fn damage(&self, position: Option<u64>, why: String) -> Item<'static> {
        self.finding(Severity::Damage, &self.log, position, why)
    }

    /// Verifies the segment. Returns the offset after the last readable batch.
    async fn walk(&mut self, visitor: &mut dyn Visitor) -> Option<Offset> {
        // The next start restores the missing end of the last block.
        if let Some(head) = self.head.filter(|head| self.size >= head.start) {
            self.size = self.size.max(head.end());
        }
        if self.size < self.limit {
            visitor.item(self.damage(Some(self.size), format!("the file ends here, but the checkpoint expects {} bytes", self.limit)));
        }
        self.limit = self.limit.min(self.size);
        let file = match OfflineDisk.open(&self.dir.join(&self.log), OpenMode::Read).await {
            Ok(file) => file,
            Err(error) => {
                visitor.report_error(self.dir, Severity::Damage, &error.into());
                return None;
            }
        };
        if let Err(error) = self.last_block(&file, visitor).await {
            visitor.report_error(self.dir, Severity::Damage, &error);
        }
        let offsets = self.index(&name::offset_index_file(self.base), OFFSET_INDEX_MAGIC, OffsetIndex::ENTRY_BYTES, visitor).await;
        let times = self.index(&name::time_index_file(self.base), TIME_INDEX_MAGIC, TimeIndex::ENTRY_BYTES, visitor).await;
        let checked = self.blocks(&file, visitor).await.unwrap_or_else(|error| {
            visitor.report_error(self.dir, Severity::Damage, &error);
            0
        });
        let named = self.named_positions(offsets.as_deref(), times.as_deref());
        let mut starts = named.keys().map(|position| (*position, None)).collect();
        let summary = self.batches(&file, &mut starts, checked, visitor).await;
        for (position, relative) in named {
            let offset = self.base + i64::from(relative);
            if starts[&position] != Some(offset) && u64::from(position) < summary.bytes {
                let why = format!("the index has offset {offset} at position {position}, where no such batch starts");
                visitor.item(self.finding(Severity::Repairable, &name::offset_index_file(self.base), None, why));
                break;
            }
        }
        let next_offset = summary.next_offset;
        visitor.item(Item::Segment(summary));
        Some(next_offset)
    }

    /// Reports a last block that differs from the journal's copy.
    async fn last_block(&self, file: &OfflineFile, visitor: &mut dyn Visitor) -> StorageResult<()> {
        let Some(head) = self.head else { return Ok(()) };
        if file.read_at(head.start, head.bytes.len()).await? != head.bytes {
            let why = "checksum mismatch in the last block; the next start restores it from the journal";
            visitor.item(self.finding(Severity::Repairable, &self.log, Some(head.start), why));
        }
        Ok(())
    }

    /// Bytes of the segment as they will be after the next start.
    async fn bytes(&self, file: &OfflineFile, position: u64, len: usize) -> StorageResult<Vec<u8>> {
        let mut bytes = file.read_at(position, len).await?;
        if let Some(head) = self.head {
            head.lay_over(&mut bytes, position, len);
        }
        Ok(bytes)
    }

    /// The encoded entries of an index file.
    async fn index(&self, file: &str, magic: &[u8; 8], entry_bytes: usize, visitor: &mut dyn Visitor) -> Option<Vec<u8>> {
        if !self.indexed {
            return None;
        }
        let bytes = match OfflineDisk.read_file(&self.dir.join(file), INDEX_BYTES_MAX).await {
            Ok(bytes) => bytes?,
            Err(error) => {
                visitor.report_error(self.dir, Severity::Repairable, &error.into());
                return None;
            }
        };
        match decode_index_file(magic, self.base, entry_bytes, &bytes) {
            Ok((header, entries)) => {
                let (tp, file) = (self.tp, file.to_string());
                visitor.item(Item::Index { tp, file, entries: entries.len() / entry_bytes, covered: header.covered });
                Some(entries.to_vec())
            }
            Err(why) => {
                visitor.item(self.finding(Severity::Repairable, file, None, why));
                None
            }
        }
    }

    /// The batch positions in the indexes, with their relative offsets.
    fn named_positions(&self, offsets: Option<&[u8]>, times: Option<&[u8]>) -> BTreeMap<u32, u32> {
        let limit = u32::try_from(self.limit).unwrap_or(u32::MAX);
        let offsets = offsets.and_then(|bytes| OffsetIndex::decode(bytes, limit).ok()).unwrap_or_default();
        let times = times.and_then(|bytes| TimeIndex::decode(bytes, limit).ok()).unwrap_or_default();
        let offsets = offsets.entries().iter().map(|e| (e.position, e.relative_offset));
        offsets.chain(times.entries().iter().map(|e| (e.position, e.relative_offset))).collect()
    }

    /// Compares the blocks with the checksum file and with the checksums in the checkpoint. Returns the number of compared blocks.
    async fn blocks(&self, file: &OfflineFile, visitor: &mut dyn Visitor) -> StorageResult<u64> {
        let sidecar = match OfflineDisk.read_file(&self.dir.join(&self.sums), SUMS_FILE_BYTES_MAX).await? {
            None => None,
            Some(bytes) => match decode_signed(self.base, self.tp, &bytes) {
                Ok(sidecar) => Some(sidecar),
                Err(why) => {
                    visitor.item(self.finding(Severity::Repairable, &self.sums, None, why));
                    None
                }
            },
        };
        let point = self.entry.point;
        let active = self.base == point.segment_base;
        let saved = active.then(|| SegmentSums::from_saved(&self.entry.sums, point.position));
        if let (Some(sidecar), Some(following)) = (&sidecar, self.following) {
            if u64::from(sidecar.sums.end()) > self.size {
                let why = format!("the file ends here, but {} bytes were written", sidecar.sums.end());
                visitor.item(self.damage(Some(self.size), why));
            } else if u64::from(sidecar.sums.end()) == self.size && ![following, UNKNOWN_OFFSET].contains(&sidecar.next_offset) {
                let end = sidecar.next_offset;
                let why = format!("the segment ends at offset {end}, but the next one starts at {following}: segments are missing");
                visitor.item(self.damage(None, why));
            }
        }
        let mut checked = 0;
        for block in 0..self.limit.div_ceil(u64::from(SUM_BLOCK_BYTES)) as u32 {
            if !visitor.continues() {
                break;
            }
            let start = u64::from(block) * u64::from(SUM_BLOCK_BYTES);
            let end = (start + u64::from(SUM_BLOCK_BYTES)).min(self.limit);
            let whole = end - start == u64::from(SUM_BLOCK_BYTES);
            let expected = match (&saved, &sidecar) {
                (Some(saved), _) if whole && saved.block(block).is_some() => saved.block(block),
                (Some(_), _) if !whole && active => self.entry.sums.prefix,
                (_, Some(sidecar)) if whole => sidecar.sums.block(block),
                (_, Some(sidecar)) if u64::from(sidecar.sums.end()) == end => Some(sidecar.sums.marks().end.sum),
                _ => None,
            };
            let Some(expected) = expected else { continue };
            let bytes = self.bytes(file, start, (end - start) as usize).await?;
            checked += 1;
            if extend_sum(0, &bytes) != expected {
                let why = format!("checksum mismatch in bytes {start}..{end}");
                visitor.item(self.damage(Some(start), why));
            }
        }
        Ok(checked)
    }

    /// Reads the batches until the first unreadable one.
    async fn batches(&self, file: &OfflineFile, starts: &mut Starts, blocks_checked: u64, visitor: &mut dyn Visitor) -> SegmentSummary {
        let mut summary = SegmentSummary {
            tp: self.tp,
            base_offset: self.base,
            bytes: 0,
            batches: 0,
            records: 0,
            next_offset: self.base,
            max_timestamp: -1,
            blocks_checked,
        };
        let mut epoch = LeaderEpoch::NONE;
        let mut window = Bytes::new();
        while summary.bytes < self.limit && visitor.continues() {
            let position = summary.bytes;
            let left = self.limit - position;
            let header = loop {
                let wanted = match BatchHeader::parse(&window) {
                    Ok(header) if window.len() >= header.size_bytes() => break Ok(header),
                    Ok(header) if header.size_bytes() as u64 <= left => header.size_bytes(),
                    Ok(header) => break Err(format!("a batch of {} bytes, but only {left} bytes are left", header.size_bytes())),
                    Err(_) if window.len() < HEADER_BYTES && left >= HEADER_BYTES as u64 => HEADER_BYTES,
                    Err(error) => break Err(error.to_string()),
                };
                match self.read(file, position, wanted).await {
                    Ok(bytes) => window = bytes,
                    Err(error) => break Err(error.to_string()),
                }
            };
            let header = match header {
                Ok(header) => header,
                Err(_) if self.alone && self.is_zero_from(file, position).await => break,
                Err(why) => {
                    visitor.item(self.damage(Some(position), format!("{why}; the rest of the segment was not read")));
                    break;
                }
            };
            let bytes = window.split_to(header.size_bytes());
            if let Err(error) = RawBatch::new(bytes.clone()).validate(Origin::Log) {
                visitor.item(self.damage(Some(position), format!("the batch at offset {}: {error}", header.base_offset)));
            }
            if Offset::new(header.base_offset) < summary.next_offset {
                let why = format!("batch has base offset {}, expected {} or later", header.base_offset, summary.next_offset);
                visitor.item(self.damage(Some(position), why));
            }
            if LeaderEpoch::new(header.partition_leader_epoch) < epoch {
                let why = format!("leader epoch {} after {epoch}", header.partition_leader_epoch);
                visitor.item(self.damage(Some(position), why));
            }
            epoch = LeaderEpoch::new(header.partition_leader_epoch);
            starts.entry(u32::try_from(position).unwrap_or(u32::MAX)).and_modify(|start| *start = Some(Offset::new(header.base_offset)));
            visitor.item(Item::Batch { tp: self.tp, segment: self.base, position, header: &header, bytes: &bytes, in_journal: false });
            summary.batches += 1;
            summary.records += u64::try_from(header.record_count).unwrap_or(0);
            summary.next_offset = Offset::new(header.next_offset());
            summary.max_timestamp = summary.max_timestamp.max(header.max_timestamp);
            summary.bytes += bytes.len() as u64;
        }
        summary
    }

    /// Whether there are only zeros from a position on.
    async fn is_zero_from(&self, file: &OfflineFile, mut position: u64) -> bool {
        while position < self.limit {
            match self.read(file, position, 0).await {
                Ok(bytes) if !bytes.is_empty() && bytes.iter().all(|byte| *byte == 0) => position += bytes.len() as u64,
                _ => return false,
            }
        }
        true
    }

    /// Reads at least `len` bytes at a position, or more to fill the window; fewer at the end.
    async fn read(&self, file: &OfflineFile, position: u64, len: usize) -> StorageResult<Bytes> {
        let want = (len.max(WINDOW_BYTES) as u64).min(self.limit - position) as usize;
        Ok(self.bytes(file, position, want).await?.into())
    }
}

/// Bytes per read.
const WINDOW_BYTES: usize = 1 << 20;
/// Largest index file that is read, in bytes.
const INDEX_BYTES_MAX: usize = 64 << 20;
