//! Writes the batches that only the journals have to their segments. The sync that follows makes them durable; nothing depends on them
//! before.

use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use futures_util::stream::StreamExt;

use crate::checkpoint::table::{CheckpointEntry, CheckpointTable, RecoveryPoint, SavedProducers};
use crate::data_dir::DataDir;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskBuffer, DiskFile, OpenMode};
use crate::log::producers_file::{load_producers, save_producers};
use crate::recovery::journal_end::{journal_cut, log_continues};
use crate::recovery::redo::{Redo, RedoSegment};
use crate::recovery::run::RecoveryReport;
use crate::segment::name::{self, FileKind};
use crate::segment::sums::{SUM_BLOCK_BYTES, SUMS_FILE_BYTES_MAX, SavedSums, SegmentSums, decode_signed, sign};

/// Size of one write during recovery, bytes.
const WRITE_BYTES: usize = 1 << 20;
/// Partitions that are put back together.
const PUT_BACK_AT_ONCE: usize = 4;
/// Writes of one segment in flight together.
const WRITES_AT_ONCE: usize = 4;
/// Producers kept while redoing a journal; the log's own bound applies from the first append on.
const PRODUCERS_RECOVERED_MAX: usize = crate::log::producer_state::PRODUCERS_MAX;

/// Puts back what the redos of all partitions hold, a few partitions at a time.
pub(crate) async fn put_back_all<D: Disk>(
    (disk, dir): (&D, &DataDir),
    merged: &mut CheckpointTable,
    redos: &mut BTreeMap<TopicPartition, Redo>,
    (now_ms, generation): (i64, u64),
    report: &mut RecoveryReport,
) -> StorageResult<()> {
    let mut work = Vec::new();
    for (tp, redo) in redos.iter_mut() {
        // No table and no folder is left of a removed log, but a journal has its last batches, and the metadata may not be current yet.
        let is_unknown = redo.stopped().is_some() && redo.is_empty() && !merged.contains_key(tp);
        if is_unknown && disk.list_dir(&dir.partition(*tp)).await.is_err_and(|error| error.is_not_found()) {
            tracing::info!(partition = %tp, "the journal has the last records of a log that was removed");
        } else if let Some(why) = redo.stopped() {
            tracing::error!(partition = %tp, why, "recovery skipped the rest of the journal for this partition");
            report.notes.push(format!("{tp}: recovery skipped the rest of the journal from {why}"));
        }
        if !redo.is_empty() {
            let entry = merged.remove(tp).unwrap_or_else(|| CheckpointEntry::empty(redo.start().offset));
            work.push((*tp, entry, redo));
        }
    }
    let work = work.into_iter().map(async |(tp, mut entry, redo)| {
        let mut notes = Vec::new();
        entry.lone_end = entry.lone_end.max(redo.lone_end());
        let done = match put_back(disk, (tp, &dir.partition(tp), &dir.journals()), &mut entry, redo, now_ms, &mut notes).await {
            // Its files are not what the checkpoint says: the others continue.
            Err(error) if matches!(&error, StorageError::Corrupt { path, .. } if *path != dir.journals()) || error.is_not_found() => {
                set_aside(disk, &dir.partition(tp), &mut entry, redo, generation, error, &mut notes).await
            }
            done => done,
        };
        done.map(|()| (tp, entry, notes))
    });
    let mut done = std::pin::pin!(futures_util::stream::iter(work).buffered(PUT_BACK_AT_ONCE));
    while let Some(done) = done.next().await {
        let (tp, entry, notes) = done?;
        merged.insert(tp, entry);
        report.notes.extend(notes);
    }
    Ok(())
}

/// Keeps what only the journal has of a partition into whose files it cannot be put, and lets the checkpoint say where the log ends: it is
/// not opened without that, so nobody takes what is left for all there was.
async fn set_aside<D: Disk>(
    disk: &D,
    dir: &Path,
    entry: &mut CheckpointEntry,
    redo: &mut Redo,
    generation: u64,
    error: StorageError,
    notes: &mut Vec<String>,
) -> StorageResult<()> {
    let path = dir.join(name::cut_file(redo.start().segment_base, generation));
    let content: Vec<u8> = redo.segments().iter().flat_map(|segment| &segment.batches).flatten().copied().collect();
    disk.create_dir(dir).await?;
    if disk.write_file(&path, &content).await.is_err() {
        return Err(error);
    }
    notes.push(format!("{error}: the partition stays offline; its records from the journal were saved to {}", path.display()));
    // Later segments, were they whole, would look like all there is after what is lost.
    for segment in redo.segments().iter().filter(|segment| segment.base_offset > redo.start().segment_base) {
        let path = dir.join(name::log_file(segment.base_offset));
        if segment.placed.is_empty() {
            disk.remove_file(&path).await?;
        } else if let Err(error) = disk.rename(&path, &dir.join(name::cut_file(segment.base_offset, generation))).await
            && !error.is_not_found()
        {
            return Err(error.into());
        }
    }
    (entry.sums, entry.producers) = (redo.sums(&entry.sums), SavedProducers::lost());
    redo.batches().iter().for_each(|batch| {
        entry.epochs.observe(LeaderEpoch::new(batch.header.partition_leader_epoch), Offset::new(batch.header.base_offset))
    });
    entry.point = redo.end();
    redo.written();
    Ok(())
}

/// Writes what a redo holds and brings the partition's checkpoint entry up to it.
async fn put_back<D: Disk>(
    disk: &D,
    (tp, dir, journals): (TopicPartition, &Path, &Path),
    entry: &mut CheckpointEntry,
    redo: &mut Redo,
    now_ms: i64,
    notes: &mut Vec<String>,
) -> StorageResult<()> {
    disk.create_dir(dir).await?;
    let mut producers = match load_producers(disk, dir, &entry.producers).await {
        Ok(producers) => producers,
        Err(error @ StorageError::NewerFormat { .. }) => return Err(error),
        Err(error) => {
            // Rebuilt from the log when it is opened. Also a file that can be read the next time says nothing of what is put back here.
            notes.push(format!("{}: {error}", dir.display()));
            entry.producers = SavedProducers::lost();
            None
        }
    };
    let end = redo.end();
    let start = redo.start();
    let segments: Vec<&RedoSegment> = redo.segments().iter().collect();
    check_end(disk, (dir, journals), redo).await?;
    if redo.has_leftovers() && !planted!(LeftoversKept) {
        remove_leftovers(disk, dir, end).await?;
    }
    if segments.is_empty()
        && let Some(head) = redo.head()
    {
        let block = RedoSegment::empty(start.segment_base, start.position);
        write_segment(disk, dir, &block, Some(head), false).await?;
    }
    if segments.first().is_some_and(|s| s.base_offset != start.segment_base) {
        // The checkpointed segment got nothing more: it is sealed now.
        cut_to_size(disk, dir, start).await?;
        save_sums(disk, (tp, dir), &RedoSegment::empty(start.segment_base, start.position), &entry.sums, start.offset).await?;
    }
    for (index, segment) in segments.iter().enumerate() {
        let head = redo.head().filter(|_| segment.base_offset == start.segment_base);
        let next = segments.get(index + 1);
        match segment.after_placed() {
            Some(rest) => {
                check_placed(disk, dir, segment, rest.start).await?;
                write_segment(disk, dir, &rest, None, next.is_some()).await?;
            }
            None => write_segment(disk, dir, segment, head, next.is_some()).await?,
        }
        // Files of an earlier life may not fit any more.
        if segment.start == 0 {
            let base = segment.base_offset;
            for file in [name::offset_index_file(base), name::time_index_file(base), name::sums_file(base)] {
                disk.remove_file(&dir.join(file)).await?;
            }
        }
        if let Some(next) = next {
            save_sums(disk, (tp, dir), segment, &entry.sums, next.base_offset).await?;
        }
    }
    let mut epochs = entry.epochs.clone();
    for batch in redo.batches() {
        let header = &batch.header;
        epochs.observe(LeaderEpoch::new(header.partition_leader_epoch), Offset::new(header.base_offset));
        if let Some((table, covered)) = &mut producers
            && Offset::new(header.base_offset) >= *covered
        {
            table.observe(header, batch.marker, now_ms, PRODUCERS_RECOVERED_MAX);
        }
    }
    // A snapshot that has all of it already stays as it is: nothing replaces a file that a table on the disk names.
    match producers.filter(|(_, covered)| *covered != end.offset) {
        Some((table, covered)) if !table.fits(covered, end.offset) => entry.producers = SavedProducers::lost(),
        Some((mut table, _)) => {
            table.truncate_back(end.offset);
            entry.producers = save_producers(disk, dir, &table, end.offset).await?;
        }
        None => {}
    }
    entry.epochs = epochs;
    entry.sums = redo.sums(&entry.sums);
    entry.point = end;
    entry.log_start = entry.log_start.min(end.offset);
    redo.written();
    Ok(())
}

/// Refuses to cut off what a journal has given to the last segment and does not have any more.
async fn check_end<D: Disk>(disk: &D, (dir, journals): (&Path, &Path), redo: &Redo) -> StorageResult<()> {
    let end = redo.end();
    let path = dir.join(name::log_file(end.segment_base));
    let size = match disk.open(&path, OpenMode::Read).await {
        Ok(file) => file.size().await?,
        Err(error) if error.is_not_found() => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if redo.is_exceeded_by(end.segment_base, size) && log_continues(disk, &path, &end, end.segment_base).await? {
        return Err(journal_cut(journals, &path, size - u64::from(end.position)));
    }
    Ok(())
}

/// Removes what was written of loose batches. Without their anchor, a later start would take them for records that a journal has lost.
async fn remove_leftovers<D: Disk>(disk: &D, dir: &Path, end: RecoveryPoint) -> StorageResult<()> {
    let size = u64::from(end.position).next_multiple_of(disk.alignment() as u64);
    for file in disk.list_dir(dir).await? {
        let path = dir.join(&file.name);
        match name::parse(&file.name) {
            FileKind::Log(base) if base > end.segment_base => disk.remove_file(&path).await?,
            FileKind::Log(base) if base == end.segment_base && file.size_bytes > size => {
                disk.open(&path, OpenMode::ReadWrite).await?.truncate(size).await?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Refuses a file that ends before its placed bytes do. They have no other copy, so their blocks are never written again.
async fn check_placed<D: Disk>(disk: &D, dir: &Path, segment: &RedoSegment, end: u32) -> StorageResult<()> {
    let path = dir.join(name::log_file(segment.base_offset));
    let file = disk.open(&path, OpenMode::ReadWrite).await?;
    let size = file.size().await?;
    if size < u64::from(end) {
        return Err(StorageError::corrupt(&path, Some(size), format!("the file ends before position {end}, up to which it was flushed")));
    }
    if planted!(RedoBelowPlaced) {
        let mut block = disk.buffer(disk.alignment());
        let position = u64::from(end) - block.len() as u64;
        block.bytes_mut().copy_from_slice(&file.read_at(position, disk.alignment()).await?);
        file.write_at(Rc::new(block), position).await?;
    }
    Ok(())
}

/// Writes the bytes of one segment in place; `head` is what stands before them in their first block, when the journal has it.
async fn write_segment<D: Disk>(disk: &D, dir: &Path, segment: &RedoSegment, head: Option<&[u8]>, sealed: bool) -> StorageResult<()> {
    let path = dir.join(name::log_file(segment.base_offset));
    let file = match disk.open(&path, OpenMode::ReadWrite).await {
        Ok(file) => file,
        Err(error) if error.is_not_found() && segment.start == 0 => disk.open(&path, OpenMode::CreateNew).await?,
        Err(error) => return Err(error.into()),
    };
    let alignment = disk.alignment();
    let head_len = segment.start as usize % alignment;
    let block_start = segment.start as usize - head_len;
    let head_bytes = match head {
        Some(head) => head.to_vec(),
        None => {
            let head = file.read_at(block_start as u64, head_len).await?;
            if head.len() != head_len {
                return Err(StorageError::corrupt(
                    &path,
                    Some((block_start + head.len()) as u64),
                    format!("the file ends before the checkpoint position {}", segment.start),
                ));
            }
            head
        }
    };
    let size = segment.end as usize;
    let mut content: VecDeque<Bytes> = iter::once(Bytes::from(head_bytes)).chain(segment.batches.iter().cloned()).collect();
    let mut from = block_start;
    if head.is_none() && head_len > 0 {
        // No image: the block was full when it was written, so it is there. It is not written again: that could tear what only it holds.
        let on_disk = file.read_at(block_start as u64, alignment).await?;
        let (mut block, mut behind) = (vec![0; alignment], content.clone());
        take_into(&mut block, &mut behind);
        if on_disk == block {
            (from, content) = (block_start + alignment, behind);
        }
    }
    let end = size.next_multiple_of(alignment);
    let pieces = (from..end).step_by(WRITE_BYTES).map(|at| {
        let mut buffer = disk.buffer_for_overwrite(WRITE_BYTES.min(end - at));
        take_into(buffer.bytes_mut(), &mut content);
        file.write_at(Rc::new(buffer), at as u64)
    });
    // In any order: nothing of it counts before the sync that follows.
    let mut writes = std::pin::pin!(futures_util::stream::iter(pieces).buffer_unordered(WRITES_AT_ONCE));
    while let Some(written) = writes.next().await {
        written?;
    }
    let file_size = if sealed && !planted!(TornTailNotCut) { size } else { size.next_multiple_of(alignment) } as u64;
    if file.size().await? != file_size {
        file.truncate(file_size).await?;
    }
    Ok(())
}

/// Gives a segment that is finished now its checksums: `saved` are those that the checkpoint has, those before them are in the sidecar.
/// Without all of them there is none, and whoever reads the segment makes it.
async fn save_sums<D: Disk>(
    disk: &D,
    (tp, dir): (TopicPartition, &Path),
    segment: &RedoSegment,
    saved: &SavedSums,
    next_offset: Offset,
) -> StorageResult<()> {
    let path = dir.join(name::sums_file(segment.base_offset));
    let known = segment.start.is_multiple_of(SUM_BLOCK_BYTES) || saved.prefix.is_some();
    let mut sums = if segment.start == 0 { SegmentSums::default() } else { SegmentSums::from_saved(saved, segment.start) };
    segment.extend_sums(&mut sums);
    if sums.first() > 0
        && let Ok(Some(file)) = disk.read_file(&path, SUMS_FILE_BYTES_MAX).await
        && let Ok(before) = decode_signed(segment.base_offset, tp, &file)
        && before.sums.end() / SUM_BLOCK_BYTES >= sums.first()
    {
        sums.prepend(before.sums);
    }
    match sums.encode(segment.base_offset, next_offset, segment.end).filter(|_| known) {
        Some(bytes) => match disk.write_file_unsynced(&path, &sign(bytes, tp)).await {
            Err(error) if error.is_disk_full() => Ok(disk.remove_file(&path).await?),
            written => Ok(written?),
        },
        None => Ok(disk.remove_file(&path).await?),
    }
}

/// Fills `out` with the next bytes of `content`, and with zeros after its end.
fn take_into(mut out: &mut [u8], content: &mut VecDeque<Bytes>) {
    while !out.is_empty() {
        let Some(front) = content.front_mut() else {
            return out.fill(0);
        };
        let taken = front.split_to(front.len().min(out.len()));
        let (filled, rest) = out.split_at_mut(taken.len());
        filled.copy_from_slice(&taken);
        out = rest;
        if front.is_empty() {
            content.pop_front();
        }
    }
}

/// Ends a file where its last batch does.
async fn cut_to_size<D: Disk>(disk: &D, dir: &Path, point: RecoveryPoint) -> StorageResult<()> {
    let path = dir.join(name::log_file(point.segment_base));
    let file = disk.open(&path, OpenMode::ReadWrite).await?;
    let size = file.size().await?;
    if size < u64::from(point.position) {
        return Err(StorageError::corrupt(&path, Some(size), format!("the file ends before the checkpoint position {}", point.position)));
    }
    if size != u64::from(point.position) {
        file.truncate(u64::from(point.position)).await?;
    }
    Ok(())
}
