//! Looks into a partition's folder without changing it: whether it has records, and whether it is the log that a table describes.

use std::path::{Path, PathBuf};

use coreline_wire::ids::{Offset, TopicPartition};

use crate::checkpoint::table::CheckpointEntry;
use crate::data_dir::{DataDir, lost};
use crate::error::StorageResult;
use crate::io::{DirEntry, Disk, DiskFile, OpenMode};
use crate::segment::name::{self, FileKind};
use crate::segment::sums::{SUM_BLOCK_BYTES, SUMS_FILE_BYTES_MAX, decode_signed};

/// A `.log` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SegmentFile {
    base: Offset,
    size: u64,
}

/// The folder of a partition on one disk.
pub(super) struct Folder<'a, D: Disk> {
    disk: &'a D,
    path: PathBuf,
    tp: TopicPartition,
    segments: Vec<SegmentFile>,
    /// A compaction was interrupted, so that segments and their checksums may be of different generations.
    is_compacting: bool,
}

impl<'a, D: Disk> Folder<'a, D> {
    /// One that cannot be listed has no segments.
    pub(super) async fn list(disk: &'a D, dir: &DataDir, tp: TopicPartition) -> Folder<'a, D> {
        let path = dir.partition(tp);
        let mut segments = Vec::new();
        let mut is_compacting = false;
        for file in disk.list_dir(&path).await.unwrap_or_default() {
            match name::parse(&file.name) {
                FileKind::Log(base) => segments.push(SegmentFile { base, size: file.size_bytes }),
                FileKind::Compacted(..) | FileKind::CompactedSums(..) => is_compacting = true,
                _ => {}
            }
        }
        Folder { disk, path, tp, segments, is_compacting }
    }

    pub(super) fn has_segment(&self, base: Offset) -> bool {
        self.segments.iter().any(|segment| segment.base == base)
    }

    /// Whether it has all records up to the entry's recovery point. `all` are the partition's folders on all disks.
    pub(super) async fn agrees_with(&self, entry: &CheckpointEntry, all: &[&Folder<'_, D>]) -> bool {
        let point = entry.point;
        let log_start = entry.log_start.min(point.offset);
        let sealed = Vec::from_iter(self.segments.iter().copied().filter(|segment| segment.base < point.segment_base));
        if sealed.first().map_or(point.segment_base, |first| first.base) > log_start {
            return false;
        }
        for (index, segment) in sealed.iter().enumerate() {
            let next = sealed.get(index + 1).map_or(point.segment_base, |next| next.base);
            if next <= log_start {
                continue;
            }
            // A move that was broken off has left the rest in the other folder.
            let has_more = |other: &SegmentFile| {
                (segment.base..next).contains(&other.base) && (other.base > segment.base || other.size > segment.size)
            };
            let is_whole = match self.ends_at(*segment, next).await {
                Some(is_whole) => is_whole,
                None => !all.iter().flat_map(|folder| &folder.segments).any(has_more),
            };
            if !is_whole {
                return false;
            }
        }
        point.position == 0 || self.has_last_block(entry).await.unwrap_or(false)
    }

    /// What the checksum file of a sealed segment says; `None` if it cannot tell.
    async fn ends_at(&self, segment: SegmentFile, next: Offset) -> Option<bool> {
        if self.is_compacting {
            return None;
        }
        let file = self.disk.read_file(&self.path.join(name::sums_file(segment.base)), SUMS_FILE_BYTES_MAX).await.ok()??;
        let sidecar = decode_signed(segment.base, self.tp, &file).ok()?;
        let written = u64::from(sidecar.sums.end());
        if written > segment.size {
            return Some(false);
        }
        let is_of_whole_segment = written == segment.size && sidecar.next_offset >= Offset::ZERO;
        is_of_whole_segment.then_some(sidecar.next_offset == next)
    }

    async fn has_last_block(&self, entry: &CheckpointEntry) -> StorageResult<bool> {
        let end = entry.point.position;
        let from = end - end % SUM_BLOCK_BYTES;
        let file = self.disk.open(&self.path.join(name::log_file(entry.point.segment_base)), OpenMode::Read).await?;
        if file.size().await? < u64::from(end) {
            return Ok(false);
        }
        let Some(sum) = entry.sums.prefix.filter(|_| from < end) else { return Ok(true) };
        let block = file.read_at(u64::from(from), (end - from) as usize).await?;
        Ok(crc32fast::hash(&block) == sum)
    }
}

/// True unless a folder is known to have no bytes of records.
pub(super) async fn may_have_records<D: Disk>(disk: &D, path: &Path) -> bool {
    // Unknown files include those that recovery has set aside.
    let has_records = |file: &DirEntry| match name::parse(&file.name) {
        FileKind::Other if file.name == crate::cleaner::scrub_mark::NAME => false,
        FileKind::Log(_) | FileKind::Compacted(..) | FileKind::Kept(_) | FileKind::Other => file.size_bytes > 0 || file.is_dir,
        _ => false,
    };
    match disk.list_dir(path).await {
        Ok(files) => files.iter().any(has_records),
        Err(error) => !error.is_not_found(),
    }
}

/// Moves a partition's folder to `lost/` if it may have records, and says so with the reason.
pub(super) async fn keep_in_lost<D: Disk>(disk: &D, dir: &DataDir, tp: TopicPartition, from: &Path, why: &str) -> StorageResult<()> {
    if may_have_records(disk, from).await {
        let to = lost::keep(disk, dir, from, &tp.to_string()).await?;
        tracing::warn!(partition = %tp, "{} {why}: it was moved to {}, where it stays until you remove it", from.display(), to.display());
    }
    Ok(())
}
