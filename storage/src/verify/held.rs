//! Records that only the journals contain. The next start writes them to the segments, so verification treats them as part of the segments.
//!
//! Makes the same decisions as a start (`recovery/redo.rs`), one journal after the other, and like a start keeps the needed content of a
//! journal in memory while reading it.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use coreline_wire::record::{Origin, RawBatch};

use super::{Fate, Finding, Item, Severity, Visitor};
use crate::checkpoint::table::{CheckpointEntry, CheckpointTable, RecoveryPoint};
use crate::data_dir::{DataDir, JournalId};
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, OfflineDisk, OpenMode};
use crate::journal::{self, EntryHeader, FrameId, ReplayEnd, ReplayReport};
use crate::recovery::deferred::Deferred;
use crate::recovery::journal_end::{is_beyond, log_continues};
use crate::recovery::redo::{Redo, RedoBatch, RedoSegment};
use crate::recovery::run::Coverage;
use crate::segment::name;
use crate::segment::sums::{SUMS_FILE_BYTES_MAX, decode_signed};

/// Journal content by partition, with an entry for every partition in any journal.
pub(super) type AllHeld = BTreeMap<TopicPartition, Held>;

/// Content of the journals for one partition.
#[derive(Default)]
pub(super) struct Held {
    /// The decisions of the next start, based on the journals read so far.
    redo: Option<Redo>,
    /// It was already reported that recovery of this partition stops.
    stopped: bool,
    /// A journal has announced bulk data.
    is_anchored: bool,
    /// The start of the last block, up to the recovery point.
    pub(super) head: Option<Head>,
    /// Batches that are missing in the segments, with their positions. Kept only for visitors that want them.
    pub(super) batches: Vec<(RecoveryPoint, Bytes)>,
}

impl Held {
    /// Whether a segment file has batches that the journals have lost. `table` is the end of the log according to the checkpoint.
    pub(super) async fn lacks(&self, table: Option<RecoveryPoint>, (log, base, size): (&Path, Offset, u64)) -> bool {
        let (end, longer) = match &self.redo {
            Some(redo) => (Some(redo.end), redo.is_exceeded_by(base, size)),
            None => (table, table.is_some_and(|point| is_beyond(&point, base, size))),
        };
        match end.filter(|_| longer) {
            Some(end) => log_continues(&OfflineDisk, log, &end, base).await.unwrap_or(false),
            None => false,
        }
    }

    /// The same for an anchored log, whose file may be longer without a loss. Its checksums cover only what was durable in a journal.
    pub(super) async fn lacks_summed(&self, dir: &Path, tp: TopicPartition, base: Offset) -> bool {
        let Some(end) = self.redo.as_ref().map(|redo| redo.end).filter(|end| end.segment_base <= base && !self.stopped) else {
            return false;
        };
        let Ok(Some(file)) = OfflineDisk.read_file(&dir.join(name::sums_file(base)), SUMS_FILE_BYTES_MAX).await else { return false };
        let known = if base == end.segment_base { end.position } else { 0 };
        self.is_anchored && decode_signed(base, tp, &file).is_ok_and(|sidecar| sidecar.sums.end() > known)
    }

    /// Reports and keeps the records that the next start will write from this journal.
    async fn keep(&mut self, dir: &DataDir, journal: &Path, tp: TopicPartition, visitor: &mut dyn Visitor) {
        let Some(redo) = &mut self.redo else { return };
        if let Some(why) = redo.stopped.as_deref()
            && !std::mem::replace(&mut self.stopped, true)
        {
            // The next start keeps the records before this point and loses the ones after it.
            visitor.report(Severity::Damage, journal, format!("records of partition {tp} are skipped from here on: {why}"));
        }
        if redo.is_empty() {
            return;
        }
        if let Some(bytes) = redo.head.as_deref() {
            let start = u64::from(redo.start.position) - bytes.len() as u64;
            self.head = Some(Head { start, bytes: bytes.to_vec() });
        }
        visitor.item(Item::Held {
            tp,
            batches: redo.batches.len() as u64,
            records: redo.batches.iter().map(|batch| batch.header.record_count.max(0) as u64).sum(),
            bytes: redo.segments.iter().map(|segment| u64::from(segment.end - segment.start)).sum(),
        });
        for segment in &redo.segments {
            let path = dir.partition(tp).join(name::log_file(segment.base_offset));
            let batches = || redo.batches.iter().filter(|batch| batch.at.segment_base == segment.base_offset);
            let found = bytes_of(&path, segment, batches()).await.unwrap_or_else(|error| vec![Err(error)]);
            for (batch, bytes) in batches().zip(found) {
                match bytes {
                    Ok(bytes) if visitor.wants_journal_batches() => self.batches.push((batch.at, bytes)),
                    Ok(_) => {}
                    Err(error) => visitor.report_error(&path, Severity::Damage, &error),
                }
            }
        }
        self.is_anchored |= redo.has_leftovers();
        redo.written();
    }
}

/// The batches that a redo adds to a segment. Those in placed blocks are read from its file, and compared with what the journal says.
async fn bytes_of(
    path: &Path,
    segment: &RedoSegment,
    batches: impl Iterator<Item = &RedoBatch>,
) -> StorageResult<Vec<StorageResult<Bytes>>> {
    let Some(rest) = segment.after_placed() else { return Ok(segment.batches.iter().cloned().map(Ok).collect()) };
    let from = segment.start.min(rest.start);
    let mut bytes = OfflineDisk.open(path, OpenMode::Read).await?.read_at(u64::from(from), (rest.start - from) as usize).await?;
    if bytes.len() < (rest.start - from) as usize {
        return Err(StorageError::corrupt(path, None, format!("the file ends before position {}, up to which it was flushed", rest.start)));
    }
    rest.batches.iter().for_each(|batch| bytes.extend_from_slice(batch));
    let mut bytes = Bytes::from(bytes).split_off((segment.start - from) as usize);
    let checked = batches.map(|batch| {
        let found = bytes.split_to(batch.header.size_bytes());
        let why = match RawBatch::new(found.clone()).validate(Origin::Log) {
            Ok(valid) if *valid.header() == batch.header => return Ok(found),
            Ok(_) => "the header of the batch differs from the one in the journal".to_string(),
            Err(error) => error.to_string(),
        };
        Err(StorageError::corrupt(path, Some(u64::from(batch.at.position)), why))
    });
    Ok(checked.collect())
}

/// The start of a segment's last block, as the next start will write it.
pub(super) struct Head {
    /// Position in the segment.
    pub(super) start: u64,
    /// The bytes up to the recovery point.
    pub(super) bytes: Vec<u8>,
}

impl Head {
    /// Overwrites `bytes` with the image where they overlap. `bytes` were read at `position`; `len` is the length that was requested.
    pub(super) fn lay_over(&self, bytes: &mut Vec<u8>, position: u64, len: usize) {
        let (from, to) = (self.start.max(position), self.end().min(position + len as u64));
        if from >= to {
            return;
        }
        let at = (from - position) as usize..(to - position) as usize;
        if bytes.len() < at.end {
            bytes.resize(at.end, 0);
        }
        bytes[at].copy_from_slice(&self.bytes[(from - self.start) as usize..(to - self.start) as usize]);
    }

    /// Position after the image.
    pub(super) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

/// Reports the entries that a start has deferred, and the missing segments that only they know of.
pub(super) async fn deferred(dir: &DataDir, tp: TopicPartition, entry: Option<&CheckpointEntry>, visitor: &mut dyn Visitor) {
    let why = "these records of the journal wait for the folder of their partition; the first start that can use it adds them";
    visitor.report(Severity::Note, dir.deferred(tp), why);
    if !visitor.wants(tp) || visitor.fate(tp) != Fate::Exists {
        return;
    }
    let Ok(Some(deferred)) = Deferred::read(&OfflineDisk, dir, tp).await else { return };
    if entry.is_none_or(|entry| entry.is_given_up() || entry.point != deferred.from) {
        return;
    }
    for base in deferred.placed_segments() {
        let path = dir.partition(tp).join(name::log_file(base));
        if OfflineDisk.open(&path, OpenMode::Read).await.is_err_and(|error| error.is_not_found()) {
            let why = format!("the file is missing, but {} refers to its records", dir.deferred(tp).display());
            visitor.report(Severity::Damage, path, why);
        }
    }
}

/// Reads a journal. Returns its report unless the journal is damaged.
pub(super) async fn journal(
    dir: &DataDir,
    id: JournalId,
    table: &CheckpointTable,
    coverage: Option<&Coverage>,
    all: &mut AllHeld,
    visitor: &mut dyn Visitor,
) -> Option<ReplayReport> {
    let (name, path) = (&id.to_string(), &dir.journal(id));
    let needless = |generation| coverage.map_or(0, |coverage| coverage.needless(id, generation));
    let drained = |generation| coverage.is_some_and(|coverage| coverage.is_drained(id, generation));
    let mut take = |frame: FrameId, header: EntryHeader, data: &Bytes| {
        if !visitor.continues() {
            return Err(StorageError::Closed);
        }
        let held = all.entry(header.partition).or_default();
        if visitor.wants(header.partition) {
            visitor.item(Item::JournalEntry { journal: name, header: &header, bytes: data.len() });
            let entry = table.get(&header.partition);
            if visitor.fate(header.partition) == Fate::Exists && !coverage.is_some_and(|coverage| coverage.is_void(id, frame, entry)) {
                let redo = held.redo.get_or_insert_with(|| {
                    Redo::new(
                        entry.map(|e| e.point),
                        entry.map_or(LeaderEpoch::NONE, |e| e.epochs.latest()),
                        OfflineDisk.alignment() as u32,
                    )
                });
                redo.offer(&header, data);
            }
        }
        Ok(())
    };
    let replayed = journal::replay(&OfflineDisk, path, &needless, &mut take).await;
    let report = match replayed {
        Err(StorageError::Closed) => return None,
        Err(error) => {
            visitor.report_error(path, Severity::Damage, &error);
            return None;
        }
        Ok(report) => report,
    };
    for (tp, held) in all.iter_mut() {
        held.keep(dir, path, *tp, visitor).await;
    }
    if let Some(why) = report.lost_end_text().filter(|_| !drained(report.generation)) {
        visitor.report(Severity::Note, path, why);
    }
    visitor.item(Item::Journal { journal: name, generation: report.generation, frames: report.frames, entries: report.entries });
    let (file, position, severity, why) = match &report.end {
        ReplayEnd::Empty | ReplayEnd::End => return Some(report),
        ReplayEnd::Torn { file, position } => {
            (file, position, Severity::Note, "the process stopped while writing this frame; the next start ignores it".to_string())
        }
        ReplayEnd::Corrupt { file, position, expected, .. } if drained(report.generation) => {
            let why = format!("frame {} cannot be read; an earlier start has already recovered its records", expected.0);
            (file, position, Severity::Note, why)
        }
        ReplayEnd::Corrupt { file, position, expected, proof } => {
            (file, position, Severity::Damage, format!("frame {} is missing although {proof}", expected.0))
        }
    };
    visitor.item(Item::Finding(Finding { severity, path: file.clone(), position: Some(*position), why }));
    // A damaged journal gets no further findings.
    (severity != Severity::Damage).then_some(report)
}
