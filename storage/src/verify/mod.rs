//! Verifies the data directory of a stopped broker: reads every file, reports its content and any damage, and changes nothing.
//!
//! Everything is reported to a visitor at once, so memory use does not grow with the data. The caller holds the directory's lock
//! (`DataDir::lock_existing`). The files of the metadata quorum are checked by the broker crate.

mod copies;
mod held;
mod segment;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use coreline_wire::ids::{Offset, TopicPartition};
use coreline_wire::record::BatchHeader;

use crate::checkpoint::table::{BASE_NAME, CheckpointEntry, CheckpointFile, CheckpointTable, SavedProducers, table_names};
use crate::cleaner::compaction::swap::{self, Exchange, SwapContent};
use crate::data_dir::{DataDir, JournalId};
use crate::disks::staging;
use crate::error::{StorageError, StorageResult};
use crate::io::{DirEntry, Disk, OfflineDisk};
use crate::journal::EntryHeader;
use crate::recovery::run::Coverage;
use crate::segment::name::{self, FileKind};
pub use copies::damaged_copy;
use held::{AllHeld, Held};
use segment::LogFile;
pub use segment::walk_file;

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// For information; the data is fine.
    Note,
    /// The broker rebuilds it from the records.
    Repairable,
    /// The data is not reliable: the broker refuses to serve it or to start.
    Damage,
}

/// An unexpected state of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its severity.
    pub severity: Severity,
    /// The file or directory.
    pub path: PathBuf,
    /// Byte position, if there is one.
    pub position: Option<u64>,
    /// What is wrong.
    pub why: String,
}

/// An item that verification reports.
#[derive(Debug)]
pub enum Item<'a> {
    /// An unexpected state.
    Finding(Finding),
    /// An entry of a checkpoint table. Entries of older tables come first.
    Checkpoint {
        /// Name of the table.
        table: &'a str,
        /// Its sequence.
        sequence: u64,
        /// The partition.
        tp: TopicPartition,
        /// The table's entry for the partition.
        entry: &'a CheckpointEntry,
    },
    /// A journal entry that is not released.
    JournalEntry {
        /// The journal's name.
        journal: &'a str,
        /// The entry.
        header: &'a EntryHeader,
        /// Bytes of its data.
        bytes: usize,
    },
    /// A journal, after reading it.
    Journal {
        /// Its name.
        journal: &'a str,
        /// Generation of its frames.
        generation: u64,
        /// Number of frames that are not released.
        frames: u64,
        /// Number of entries in these frames.
        entries: u64,
    },
    /// A batch.
    Batch {
        /// The partition.
        tp: TopicPartition,
        /// Its segment.
        segment: Offset,
        /// Position in it.
        position: u64,
        /// Its header.
        header: &'a BatchHeader,
        /// All its bytes.
        bytes: &'a Bytes,
        /// The batch is only in a journal; the next start writes it to this position.
        in_journal: bool,
    },
    /// Summary of a partition's records that only a journal has. The next start appends them to the segments.
    Held {
        /// The partition.
        tp: TopicPartition,
        /// Batches.
        batches: u64,
        /// Records in them.
        records: u64,
        /// Their bytes.
        bytes: u64,
    },
    /// An index file.
    Index {
        /// The partition.
        tp: TopicPartition,
        /// The file's name.
        file: String,
        /// Entries.
        entries: usize,
        /// Bytes of the segment that the index covers.
        covered: u32,
    },
    /// A segment, after reading it.
    Segment(SegmentSummary),
    /// The newest replacement of segments by compaction.
    Exchange {
        /// The partition.
        tp: TopicPartition,
        /// Number of the compaction.
        sequence: u64,
        /// Compaction has processed all records below this offset.
        cleaned_to: Offset,
        /// Base offsets of the new segments.
        new: &'a [Offset],
        /// Base offsets of the replaced segments.
        old: &'a [Offset],
        /// The replacement was interrupted; the next start completes it.
        unfinished: bool,
    },
    /// The saved producer state of a partition.
    Producers {
        /// The partition.
        tp: TopicPartition,
        /// Number of producers.
        producers: usize,
        /// Offset after the last batch that the state includes.
        offset: Offset,
    },
}

/// Summary of a segment's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The partition.
    pub tp: TopicPartition,
    /// Its base offset.
    pub base_offset: Offset,
    /// Bytes of batches.
    pub bytes: u64,
    /// Batches.
    pub batches: u64,
    /// Records.
    pub records: u64,
    /// Offset after the last one.
    pub next_offset: Offset,
    /// Largest timestamp, ms; -1 for none.
    pub max_timestamp: i64,
    /// Number of 64 KiB blocks whose checksum was checked.
    pub blocks_checked: u64,
}

/// Status of a partition in the cluster metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The partition exists, or the metadata is not available.
    Exists,
    /// The topic was deleted: the next start removes the files.
    Removed,
    /// The metadata does not contain the partition: the next start leaves the files alone.
    Unknown,
}

/// Receives the items and decides what is verified. A closure can be used as a visitor that receives all items.
pub trait Visitor {
    /// Receives an item.
    fn item(&mut self, item: Item<'_>);

    /// Whether to continue; called before each partition, batch and journal entry.
    fn continues(&self) -> bool {
        true
    }

    /// Whether to read this partition, including its journal entries.
    fn wants(&self, _tp: TopicPartition) -> bool {
        true
    }

    /// Whether to report batches that only the journals have. They are kept in memory and reported after those of the segments.
    fn wants_journal_batches(&self) -> bool {
        false
    }

    /// Status of the partition in the cluster metadata.
    fn fate(&self, _tp: TopicPartition) -> Fate {
        Fate::Exists
    }
}

impl<F: FnMut(Item<'_>)> Visitor for F {
    fn item(&mut self, item: Item<'_>) {
        self(item);
    }
}

impl dyn Visitor + '_ {
    /// Reports a finding about a whole file or directory.
    fn report(&mut self, severity: Severity, path: impl Into<PathBuf>, why: impl Into<String>) {
        self.item(Item::Finding(Finding { severity, path: path.into(), position: None, why: why.into() }));
    }

    /// Reports an error. The path is the one in the error, if it has one.
    fn report_error(&mut self, path: &Path, severity: Severity, error: &StorageError) {
        self.item(Item::Finding(of_error(path, severity, error)));
    }
}

/// Passes on all items except findings; for files that no start reads.
struct NoFindings<'v>(&'v mut dyn Visitor);

impl Visitor for NoFindings<'_> {
    fn item(&mut self, item: Item<'_>) {
        if !matches!(item, Item::Finding(_)) {
            self.0.item(item);
        }
    }

    fn continues(&self) -> bool {
        self.0.continues()
    }
}

/// Verifies the whole directory. Fails only if the directory itself cannot be read.
pub async fn walk(dir: &DataDir, visitor: &mut dyn Visitor) -> StorageResult<()> {
    let no_identity =
        || StorageError::corrupt(dir.root(), None, "the directory has no identity (meta.a or meta.b): is this a data directory?");
    if let Err(error) = dir.read_meta(&OfflineDisk).await.and_then(|meta| meta.ok_or_else(no_identity)) {
        visitor.report_error(dir.root(), Severity::Damage, &error);
    }
    copies::clean_shutdown(dir, visitor).await;
    copies::identity_and_tables(dir, &table_names(&OfflineDisk, dir).await.unwrap_or_default(), visitor).await;
    let (table, coverage) = tables(dir, visitor).await.unwrap_or_else(|error| {
        visitor.report_error(&dir.root().join("checkpoint"), Severity::Damage, &error);
        (CheckpointTable::new(), None)
    });
    let mut all_held = AllHeld::new();
    for id in dir.list_journals(&OfflineDisk).await.unwrap_or_default() {
        let replayed = held::journal(dir, id, &table, coverage.as_ref(), &mut all_held, visitor).await;
        copies::journal_state(&dir.journal(id), visitor).await;
        if let (Some(coverage), Some(replayed)) = (&coverage, replayed)
            && let Err(error) = coverage.check(dir, id, &replayed)
        {
            visitor.report_error(dir.root(), Severity::Damage, &error);
        }
    }
    let mut partitions: Vec<TopicPartition> = dir.list_partitions(&OfflineDisk).await?;
    let staged = staging::list(&OfflineDisk, dir).await?;
    for (tp, state) in &staged {
        let why = "the partition was moving between data directories; the next start goes on with that";
        visitor.report(Severity::Note, state.path(dir, *tp), why);
    }
    for tp in dir.list_deferred(&OfflineDisk).await? {
        held::deferred(dir, tp, table.get(&tp), visitor).await;
    }
    partitions.extend(table.keys().chain(all_held.keys()).filter(|tp| staged.iter().all(|(moving, _)| moving != *tp)));
    partitions.sort();
    partitions.dedup();
    for tp in partitions {
        if !visitor.continues() {
            break;
        }
        if visitor.wants(tp) {
            partition(&dir.partition(tp), tp, table.get(&tp), all_held.remove(&tp), visitor).await;
        }
    }
    Ok(())
}

/// Merges all tables, with newer entries replacing older ones. Also returns how far they cover the journals.
async fn tables(dir: &DataDir, visitor: &mut dyn Visitor) -> StorageResult<(CheckpointTable, Option<Coverage>)> {
    let mut read = Vec::new();
    let mut files = Vec::new();
    let mut alone = Vec::new();
    let names = table_names(&OfflineDisk, dir).await?;
    let journals = dir.list_journals(&OfflineDisk).await.unwrap_or_default();
    if !names.iter().any(|name| name == BASE_NAME) && !journals.is_empty() {
        visitor.report_error(dir.root(), Severity::Damage, &crate::recovery::run::tables_lost(dir));
    }
    for name in names {
        match CheckpointFile::open(&OfflineDisk, dir, &name).await {
            Ok((file, Some(table))) => {
                if let Err(error) = file.check_alone() {
                    alone.push((file.sequence(), error));
                }
                read.push((file.sequence(), name, table));
                files.push(file);
            }
            Ok((_, None)) => {}
            Err(error) => visitor.report_error(dir.root(), Severity::Damage, &error),
        }
    }
    // A table older than the base was about to be removed, so damage to it is only a note.
    let base = read.iter().find(|(_, name, _)| name == BASE_NAME).map_or(0, |(sequence, ..)| *sequence);
    for (sequence, error) in alone {
        let severity = if sequence >= base { Severity::Damage } else { Severity::Note };
        visitor.report_error(dir.root(), severity, &error);
    }
    let lost = read.iter().filter(|(sequence, ..)| *sequence > base).filter_map(|(_, name, _)| JournalId::parse(name));
    let mut lost: Vec<PathBuf> = lost.filter(|id| !journals.contains(id)).map(|id| dir.journal(id)).collect();
    if lost.is_empty() && journals.is_empty() && read.iter().any(|(.., table)| !table.is_empty()) {
        lost.push(dir.journals());
    }
    for path in lost {
        visitor.report_error(dir.root(), Severity::Damage, &crate::recovery::run::journal_lost(dir, &path));
    }
    let base_file = read.iter().position(|(_, name, _)| name == BASE_NAME).map(|at| &files[at]);
    let coverage = base_file.map(|base| Coverage::new(base, files.iter()));
    read.sort_by_key(|(sequence, ..)| *sequence);
    let mut merged = CheckpointTable::new();
    for (sequence, name, table) in read {
        for (tp, entry) in table.iter().filter(|(tp, _)| visitor.wants(**tp)).collect::<Vec<_>>() {
            visitor.item(Item::Checkpoint { table: &name, sequence, tp: *tp, entry });
        }
        merged.extend(table);
    }
    Ok((merged, coverage))
}

/// Verifies one partition: its segments, then the records that only the journals have.
async fn partition(dir: &Path, tp: TopicPartition, entry: Option<&CheckpointEntry>, held: Option<Held>, visitor: &mut dyn Visitor) {
    let why = match visitor.fate(tp) {
        Fate::Exists => {
            segments(dir, tp, entry, held.as_ref(), visitor).await;
            for (at, bytes) in held.map(|held| held.batches).unwrap_or_default() {
                if visitor.continues()
                    && let Ok(header) = BatchHeader::parse(&bytes)
                {
                    let (segment, position) = (at.segment_base, u64::from(at.position));
                    visitor.item(Item::Batch { tp, segment, position, header: &header, bytes: &bytes, in_journal: true });
                }
            }
            return;
        }
        Fate::Removed => "belongs to a deleted topic: the next start removes it",
        Fate::Unknown => {
            "belongs to a partition that is not in the cluster metadata: the next start ignores it; if its topic was deleted, remove the directory"
        }
    };
    if OfflineDisk.list_dir(dir).await.is_ok() {
        visitor.report(Severity::Note, dir, why);
        segments(dir, tp, entry, None, &mut NoFindings(visitor)).await;
    }
}

async fn segments(dir: &Path, tp: TopicPartition, entry: Option<&CheckpointEntry>, held: Option<&Held>, visitor: &mut dyn Visitor) {
    let files = match OfflineDisk.list_dir(dir).await {
        Ok(files) => files,
        Err(error) if error.is_not_found() && entry.is_none_or(|e| e.point.position == 0 && e.log_start >= e.point.segment_base) => return,
        Err(error) => return visitor.report_error(dir, Severity::Damage, &error.into()),
    };
    let mut logs: Vec<LogFile> = Vec::new();
    for file in &files {
        match name::parse(&file.name) {
            FileKind::Log(base) => logs.push(LogFile { base, size: file.size_bytes, waits: None }),
            FileKind::Other if ["compaction.a", "compaction.b", crate::cleaner::scrub_mark::NAME].contains(&file.name.as_str()) => {}
            FileKind::Other if !file.is_dir => {
                visitor.report(Severity::Note, dir.join(&file.name), "unknown file, or one that recovery has set aside");
            }
            _ => {}
        }
    }
    exchange(dir, tp, &files, &mut logs, visitor).await;
    logs.sort_unstable_by_key(|log| log.base);
    producers(dir, tp, entry, visitor).await;
    let cut = entry.filter(|entry| entry.has_unfinished_cut());
    if let Some(entry) = cut {
        let why = format!("the log was truncated to offset {}; the next start removes what is left of the old records", entry.point.offset);
        visitor.report(Severity::Note, dir, why);
        logs.retain(|log| entry.keeps_segment(log.base));
    }
    let none = Held::default();
    let (held_or_none, point) = (held.unwrap_or(&none), entry.map(|entry| entry.point));
    for log in logs.iter().filter(|log| log.waits.is_none() && cut.is_none()) {
        let path = dir.join(name::log_file(log.base));
        if held_or_none.lacks(point, (&path, log.base, log.size)).await || held_or_none.lacks_summed(dir, tp, log.base).await {
            let why = "the segment has records that neither the checkpoint nor the journal contains: the end of the journal is lost, with acknowledged records";
            visitor.report(Severity::Damage, path, why);
        }
    }
    let Some(entry) = entry else {
        if held.is_none() && logs.iter().any(|log| log.size > 0) {
            let why = "the directory has records, but neither a checkpoint nor a journal contains this partition";
            visitor.report(Severity::Damage, dir, why);
        }
        return;
    };
    // Segments below the log start offset were removed, but came back because of a crash.
    while let [old, next, ..] = logs[..]
        && next.base <= entry.log_start.min(entry.point.segment_base)
    {
        let why = "the segment is below the log start offset: the next start removes it";
        visitor.report(Severity::Note, dir.join(name::log_file(old.base)), why);
        logs.remove(0);
    }
    let empty = logs.iter().filter(|log| log.size == 0 && log.waits.is_none() && log.base < entry.point.segment_base);
    let empty: Vec<Offset> = empty.map(|log| log.base).collect();
    let emptied = swap::emptied(&OfflineDisk, dir, tp, empty.clone()).await.unwrap_or_default();
    for base in empty.into_iter().filter(|base| !emptied.contains(base)) {
        visitor.report(Severity::Damage, dir.join(name::log_file(base)), "the segment is empty, but the log continues after it");
    }
    segment::walk(dir, tp, entry, held.and_then(|held| held.head.as_ref()), &logs, visitor).await;
}

/// Reports the state of compaction. If a replacement of segments was interrupted, `logs` gets the new segments, as after the next start.
async fn exchange(dir: &Path, tp: TopicPartition, files: &[DirEntry], logs: &mut Vec<LogFile>, visitor: &mut dyn Visitor) {
    let found = match swap::read_exchange(&OfflineDisk, dir, files).await {
        Ok(Some(found)) => found,
        Ok(None) => return,
        Err(error) => return visitor.report_error(dir, Severity::Damage, &error),
    };
    let Exchange { generation, content, damaged, staged, unfinished } = found;
    if let Some(why) = damaged {
        visitor.report(Severity::Repairable, dir, format!("one copy of the file compaction is unusable: {why}"));
    }
    if unfinished {
        visitor.report(Severity::Note, dir, format!("compaction {generation} was interrupted; the next start completes it"));
    }
    for (name, of) in staged.iter().filter(|(_, of)| *of != generation) {
        let why = format!("left over from compaction {of}, which was cancelled; the next start removes it");
        visitor.report(Severity::Note, dir.join(name), why);
    }
    let SwapContent { cleaned_to, new, old } = content;
    visitor.item(Item::Exchange { tp, sequence: generation, cleaned_to, new: &new, old: &old, unfinished });
    if !unfinished {
        return;
    }
    logs.retain(|log| old.binary_search(&log.base).is_err() || new.binary_search(&log.base).is_ok());
    for file in files {
        if let FileKind::Compacted(base, of) = name::parse(&file.name)
            && of == generation
        {
            logs.retain(|log| log.base != base);
            logs.push(LogFile { base, size: file.size_bytes, waits: Some(of) });
        }
    }
}

async fn producers(dir: &Path, tp: TopicPartition, entry: Option<&CheckpointEntry>, visitor: &mut dyn Visitor) {
    let Some(saved) = entry.map(|entry| &entry.producers).filter(|saved| **saved != SavedProducers::lost()) else { return };
    match crate::log::producers_file::load_producers(&OfflineDisk, dir, saved).await {
        Ok(Some((table, offset))) if *saved != SavedProducers::None => {
            visitor.item(Item::Producers { tp, producers: table.len(), offset });
            for file in table.transactions().map_or(&[][..], |all| all.aborted.files()) {
                if let Err(error) = crate::log::aborted_file::read(&OfflineDisk, dir, *file).await {
                    visitor.report_error(dir, Severity::Repairable, &error);
                }
            }
        }
        Ok(_) => {}
        Err(error) => visitor.report_error(dir, Severity::Repairable, &error),
    }
}

/// Converts an error to a finding. The path is the one in the error, if it has one.
fn of_error(path: &Path, severity: Severity, error: &StorageError) -> Finding {
    match error {
        StorageError::Corrupt { path, position, why } => Finding { severity, path: path.clone(), position: *position, why: why.clone() },
        StorageError::Io(e) => {
            Finding { severity, path: e.path.clone(), position: e.position, why: format!("cannot be read: {}", e.source) }
        }
        StorageError::NewerFormat { path, .. } => Finding { severity, path: path.clone(), position: None, why: error.to_string() },
        other => Finding { severity, path: path.to_path_buf(), position: None, why: other.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;

    use super::*;
    use crate::checkpoint::table::RecoveryPoint;

    /// The checkpoint is at the start of a segment that has no file yet. The segments before it must exist anyway.
    #[test]
    fn lost_segments_are_missed_before_a_segment_without_a_file() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("partition");
        let mut entry = CheckpointEntry::empty(Offset::new(0));
        entry.point = RecoveryPoint { segment_base: Offset::new(50), position: 0, offset: Offset::new(50) };
        let damage = |entry: &CheckpointEntry| {
            let mut damage = Vec::new();
            let mut visitor = |item: Item<'_>| {
                if let Item::Finding(Finding { severity: Severity::Damage, why, .. }) = item {
                    damage.push(why);
                }
            };
            block_on(segments(&dir, TopicPartition::default(), Some(entry), None, &mut visitor));
            damage.join("; ")
        };
        let gone = CheckpointEntry { log_start: Offset::new(50), ..entry.clone() };
        assert_eq!(damage(&gone), "", "nothing that counts was ever there");
        assert!(damage(&entry).contains("cannot be read"));
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(damage(&gone), "");
        assert!(damage(&entry).contains("segments are missing"));
        std::fs::write(dir.join(name::log_file(Offset::new(0))), []).unwrap();
        assert!(damage(&entry).contains("the segment is empty"));
    }
}
