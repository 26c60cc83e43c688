//! Writes the batches that only the journals have to their segments. The sync that follows makes them durable; nothing depends on them
//! before.

use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use futures_util::TryStreamExt;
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
        let is_unknown = redo.stopped.is_some() && redo.is_empty() && !merged.contains_key(tp);
        if is_unknown && disk.list_dir(&dir.partition(*tp)).await.is_err_and(|error| error.is_not_found()) {
            tracing::info!(partition = %tp, "the journal has the last records of a log that was removed");
        } else if let Some(why) = redo.stopped.as_deref() {
            tracing::error!(partition = %tp, why, "recovery skipped the rest of the journal for this partition");
            report.notes.push(format!("{tp}: recovery skipped the rest of the journal from {why}"));
        }
        if !redo.is_empty() {
            let entry = merged.remove(tp).unwrap_or_else(|| CheckpointEntry::empty(redo.start.offset));
            work.push((*tp, entry, redo));
        }
    }
    let work = work.into_iter().map(async |(tp, mut entry, redo)| {
        let mut folder = Folder { disk, tp, path: dir.partition(tp), journals: dir.journals(), notes: Vec::new() };
        entry.lone_end = entry.lone_end.max(redo.lone_end);
        let done = match folder.put_back(&mut entry, redo, now_ms).await {
            // Its files are not what the checkpoint says: the others continue.
            Err(error) if matches!(&error, StorageError::Corrupt { path, .. } if *path != dir.journals()) || error.is_not_found() => {
                folder.set_aside(&mut entry, redo, generation, error).await
            }
            done => done,
        };
        done.map(|()| (tp, entry, folder.notes))
    });
    let mut done = std::pin::pin!(futures_util::stream::iter(work).buffered(PUT_BACK_AT_ONCE));
    while let Some(done) = done.next().await {
        let (tp, entry, notes) = done?;
        merged.insert(tp, entry);
        report.notes.extend(notes);
    }
    Ok(())
}

/// The folder of one partition that is put back.
struct Folder<'a, D: Disk> {
    disk: &'a D,
    tp: TopicPartition,
    path: PathBuf,
    journals: PathBuf,
    /// For the report.
    notes: Vec<String>,
}

impl<D: Disk> Folder<'_, D> {
    fn log_file(&self, base: Offset) -> PathBuf {
        self.path.join(name::log_file(base))
    }

    /// Keeps what only the journal has of a partition into whose files it cannot be put, and lets the checkpoint say where the log ends: it
    /// is not opened without that, so nobody takes what is left for all there was.
    async fn set_aside(&mut self, entry: &mut CheckpointEntry, redo: &mut Redo, generation: u64, error: StorageError) -> StorageResult<()> {
        let path = self.path.join(name::cut_file(redo.start.segment_base, generation));
        let content: Vec<u8> = redo.segments.iter().flat_map(|segment| &segment.batches).flatten().copied().collect();
        self.disk.create_dir(&self.path).await?;
        if self.disk.write_file(&path, &content).await.is_err() {
            return Err(error);
        }
        self.notes.push(format!("{error}: the partition stays offline; its records from the journal were saved to {}", path.display()));
        // Later segments, were they whole, would look like all there is after what is lost.
        for segment in redo.segments.iter().filter(|segment| segment.base_offset > redo.start.segment_base) {
            let path = self.log_file(segment.base_offset);
            if segment.placed.is_empty() {
                self.disk.remove_file(&path).await?;
            } else if let Err(error) = self.disk.rename(&path, &self.path.join(name::cut_file(segment.base_offset, generation))).await
                && !error.is_not_found()
            {
                return Err(error.into());
            }
        }
        entry.producers = SavedProducers::lost();
        advance(entry, redo);
        Ok(())
    }

    /// Writes what a redo holds and brings the partition's checkpoint entry up to it.
    async fn put_back(&mut self, entry: &mut CheckpointEntry, redo: &mut Redo, now_ms: i64) -> StorageResult<()> {
        self.disk.create_dir(&self.path).await?;
        let mut producers = match load_producers(self.disk, &self.path, &entry.producers).await {
            Ok(producers) => producers,
            Err(error @ StorageError::NewerFormat { .. }) => return Err(error),
            Err(error) => {
                // Rebuilt from the log when it is opened. Also a file that can be read the next time says nothing of what is put back here.
                self.notes.push(format!("{}: {error}", self.path.display()));
                entry.producers = SavedProducers::lost();
                None
            }
        };
        let (start, end, segments) = (redo.start, redo.end, &redo.segments);
        self.check_end(redo).await?;
        if redo.has_leftovers() && !planted!(LeftoversKept) {
            self.remove_leftovers(end).await?;
        }
        if segments.is_empty()
            && let Some(head) = redo.head.as_deref()
        {
            let block = RedoSegment::empty(start.segment_base, start.position);
            self.write_segment(&block, Some(head), false).await?;
        }
        if segments.first().is_some_and(|s| s.base_offset != start.segment_base) {
            // The checkpointed segment got nothing more: it is sealed now.
            self.cut_to_size(start).await?;
            self.save_sums(&RedoSegment::empty(start.segment_base, start.position), &entry.sums, start.offset).await?;
        }
        for (index, segment) in segments.iter().enumerate() {
            let head = redo.head.as_deref().filter(|_| segment.base_offset == start.segment_base);
            let next = segments.get(index + 1);
            match segment.after_placed() {
                Some(rest) => {
                    self.check_placed(segment, rest.start).await?;
                    self.write_segment(&rest, None, next.is_some()).await?;
                }
                None => self.write_segment(segment, head, next.is_some()).await?,
            }
            // Files of an earlier life may not fit any more.
            if segment.start == 0 {
                let base = segment.base_offset;
                for file in [name::offset_index_file(base), name::time_index_file(base), name::sums_file(base)] {
                    self.disk.remove_file(&self.path.join(file)).await?;
                }
            }
            if let Some(next) = next {
                self.save_sums(segment, &entry.sums, next.base_offset).await?;
            }
        }
        for batch in &redo.batches {
            let header = &batch.header;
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
                entry.producers = save_producers(self.disk, &self.path, &table, end.offset).await?;
            }
            None => {}
        }
        entry.log_start = entry.log_start.min(end.offset);
        advance(entry, redo);
        Ok(())
    }

    /// Refuses to cut off what a journal has given to the last segment and does not have any more.
    async fn check_end(&self, redo: &Redo) -> StorageResult<()> {
        let end = redo.end;
        let path = self.log_file(end.segment_base);
        let size = match self.disk.open(&path, OpenMode::Read).await {
            Ok(file) => file.size().await?,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        if redo.is_exceeded_by(end.segment_base, size) && log_continues(self.disk, &path, &end, end.segment_base).await? {
            return Err(journal_cut(&self.journals, &path, size - u64::from(end.position)));
        }
        Ok(())
    }

    /// Removes what was written of loose batches. Without their anchor, a later start would take them for records that a journal has lost.
    async fn remove_leftovers(&self, end: RecoveryPoint) -> StorageResult<()> {
        let size = u64::from(end.position).next_multiple_of(self.disk.alignment() as u64);
        for file in self.disk.list_dir(&self.path).await? {
            let path = self.path.join(&file.name);
            match name::parse(&file.name) {
                FileKind::Log(base) if base > end.segment_base => self.disk.remove_file(&path).await?,
                FileKind::Log(base) if base == end.segment_base && file.size_bytes > size => {
                    self.disk.open(&path, OpenMode::ReadWrite).await?.truncate(size).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Refuses a file that ends before its placed bytes do. They have no other copy, so their blocks are never written again.
    async fn check_placed(&self, segment: &RedoSegment, end: u32) -> StorageResult<()> {
        let path = self.log_file(segment.base_offset);
        let file = self.disk.open(&path, OpenMode::ReadWrite).await?;
        let size = file.size().await?;
        if size < u64::from(end) {
            let why = format!("the file ends before position {end}, up to which it was flushed");
            return Err(StorageError::corrupt(&path, Some(size), why));
        }
        if planted!(RedoBelowPlaced) {
            let mut block = self.disk.buffer(self.disk.alignment());
            let position = u64::from(end) - block.len() as u64;
            block.bytes_mut().copy_from_slice(&file.read_at(position, self.disk.alignment()).await?);
            file.write_at(Rc::new(block), position).await?;
        }
        Ok(())
    }

    /// Writes the bytes of one segment in place; `head` is what stands before them in their first block, when the journal has it.
    async fn write_segment(&self, segment: &RedoSegment, head: Option<&[u8]>, sealed: bool) -> StorageResult<()> {
        let path = self.log_file(segment.base_offset);
        let file = match self.disk.open(&path, OpenMode::ReadWrite).await {
            Ok(file) => file,
            Err(error) if error.is_not_found() && segment.start == 0 => self.disk.open(&path, OpenMode::CreateNew).await?,
            Err(error) => return Err(error.into()),
        };
        let alignment = self.disk.alignment();
        let head_len = segment.start as usize % alignment;
        let block_start = segment.start as usize - head_len;
        let head_bytes = match head {
            Some(head) => head.to_vec(),
            None => {
                let head = file.read_at(block_start as u64, head_len).await?;
                if head.len() != head_len {
                    let why = format!("the file ends before the checkpoint position {}", segment.start);
                    return Err(StorageError::corrupt(&path, Some((block_start + head.len()) as u64), why));
                }
                head
            }
        };
        let size = segment.end as usize;
        let mut content: VecDeque<Bytes> = iter::once(Bytes::from(head_bytes)).chain(segment.batches.iter().cloned()).collect();
        let mut from = block_start;
        if head.is_none() && head_len > 0 {
            // No image: the block was full when it was written, so it is there. It is not written again: that could tear what only it
            // holds.
            let on_disk = file.read_at(block_start as u64, alignment).await?;
            let (mut block, mut behind) = (vec![0; alignment], content.clone());
            take_into(&mut block, &mut behind);
            if on_disk == block {
                (from, content) = (block_start + alignment, behind);
            }
        }
        let end = size.next_multiple_of(alignment);
        let pieces = (from..end).step_by(WRITE_BYTES).map(|at| {
            let mut buffer = self.disk.buffer_for_overwrite(WRITE_BYTES.min(end - at));
            take_into(buffer.bytes_mut(), &mut content);
            file.write_at(Rc::new(buffer), at as u64)
        });
        // In any order: nothing of it counts before the sync that follows.
        futures_util::stream::iter(pieces).buffer_unordered(WRITES_AT_ONCE).try_collect::<()>().await?;
        let file_size = if sealed && !planted!(TornTailNotCut) { size } else { size.next_multiple_of(alignment) } as u64;
        if file.size().await? != file_size {
            file.truncate(file_size).await?;
        }
        Ok(())
    }

    /// Gives a segment that is finished now its checksums: `saved` are those that the checkpoint has, those before them are in the sidecar.
    /// Without all of them there is none, and whoever reads the segment makes it.
    async fn save_sums(&self, segment: &RedoSegment, saved: &SavedSums, next_offset: Offset) -> StorageResult<()> {
        let path = self.path.join(name::sums_file(segment.base_offset));
        let known = segment.start.is_multiple_of(SUM_BLOCK_BYTES) || saved.prefix.is_some();
        let mut sums = if segment.start == 0 { SegmentSums::default() } else { SegmentSums::from_saved(saved, segment.start) };
        segment.extend_sums(&mut sums);
        if sums.first() > 0
            && let Ok(Some(file)) = self.disk.read_file(&path, SUMS_FILE_BYTES_MAX).await
            && let Ok(before) = decode_signed(segment.base_offset, self.tp, &file)
            && before.sums.end() / SUM_BLOCK_BYTES >= sums.first()
        {
            sums.prepend(before.sums);
        }
        match sums.encode(segment.base_offset, next_offset, segment.end).filter(|_| known) {
            Some(bytes) => match self.disk.write_file_unsynced(&path, &sign(bytes, self.tp)).await {
                Err(error) if error.is_disk_full() => Ok(self.disk.remove_file(&path).await?),
                written => Ok(written?),
            },
            None => Ok(self.disk.remove_file(&path).await?),
        }
    }

    /// Ends a file where its last batch does.
    async fn cut_to_size(&self, point: RecoveryPoint) -> StorageResult<()> {
        let path = self.log_file(point.segment_base);
        let file = self.disk.open(&path, OpenMode::ReadWrite).await?;
        let size = file.size().await?;
        if size < u64::from(point.position) {
            let why = format!("the file ends before the checkpoint position {}", point.position);
            return Err(StorageError::corrupt(&path, Some(size), why));
        }
        if size != u64::from(point.position) {
            file.truncate(u64::from(point.position)).await?;
        }
        Ok(())
    }
}

/// Moves a partition's checkpoint entry to the end of a redo whose bytes are written.
fn advance(entry: &mut CheckpointEntry, redo: &mut Redo) {
    for batch in &redo.batches {
        entry.epochs.observe(LeaderEpoch::new(batch.header.partition_leader_epoch), Offset::new(batch.header.base_offset));
    }
    entry.sums = redo.sums(&entry.sums);
    entry.point = redo.end;
    redo.written();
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
