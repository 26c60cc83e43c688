//! Runs recovery once per process, before the shards open their stores; `open_log.rs` opens single logs.
//!
//! Recovery syncs the file system, reads the checkpoint tables, replays the journals, writes missing batches to the segments, syncs again
//! and writes the base table. After that the content of the journals is not needed. If recovery crashes, the next one gives the same
//! result. Its time depends on the size of the journals, not of the data. An unreadable table is an error that names the file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use coreline_wire::ids::{Offset, TopicPartition};
use futures_util::stream::{StreamExt, TryStreamExt};

use crate::checkpoint::table::{BASE_NAME, CheckpointEntry, CheckpointFile, CheckpointTable, Covered, table_names};
use crate::cleaner::compaction::swap;
use crate::cleaner::cut;
use crate::data_dir::{DataDir, JournalId};
use crate::error::{StorageError, StorageResult};
use crate::io::{DirEntry, Disk};
use crate::journal::{self, EntryHeader, FrameId, ReplayEnd, ReplayReport};
use crate::log::producers_file;
use crate::recovery::deferred::Deferrals;
use crate::recovery::journal_end::{is_beyond, journal_cut, log_continues};
use crate::recovery::sorted::Sorted;
use crate::recovery::write::put_back_all;
use crate::recovery::{lacking, lost_memory};
use crate::segment::name::{self, FileKind};

/// What recovery found and did.
#[derive(Clone, Debug, Default)]
pub struct RecoveryReport {
    /// Journals in the data directory, all drained: their ids may be given to `Store::open` again.
    pub journals: Vec<JournalId>,
    /// Partitions that have a log.
    pub partitions: usize,
    /// Journal entries that were put back into segments.
    pub entries_redone: u64,
    /// Their bytes.
    pub bytes_redone: u64,
    /// Journal entries that the segments had already, or that a cut has removed.
    pub entries_skipped: u64,
    /// Partitions on the disk or in a journal that `exists` denied, directories that no table names among them: left alone.
    /// `Store::delete_log` removes their files.
    pub unknown: Vec<TopicPartition>,
    /// Those of `unknown` that a checkpoint table or a journal names: the store wrote them, so the metadata knew them once.
    pub forgotten: Vec<TopicPartition>,
    /// What an operator should know: torn ends, files set aside.
    pub notes: Vec<String>,
    /// A journal has lost its end: any partition may lack acknowledged records.
    pub lost_journal_end: bool,
    /// Changes whenever a start misses shared memory in which acknowledged records may have been; 0 if none ever has.
    pub memory_loss: u32,
    /// Partitions that a checkpoint table names and that have no directory.
    pub absent: Vec<TopicPartition>,
    /// Partitions that were left alone because their folder is away, blocked or emptied. They must not be opened here.
    pub waiting: Vec<TopicPartition>,
    /// The segments on the disk when recovery was done; see `Store::know_segments`.
    pub segments: SegmentListing,
}

impl RecoveryReport {
    /// Adds the report of a second recovery of the same directory, which finds the journals drained.
    pub(crate) fn continue_with(&mut self, later: RecoveryReport) {
        self.entries_redone += later.entries_redone;
        self.bytes_redone += later.bytes_redone;
        self.partitions = later.partitions;
        self.absent = later.absent;
        self.waiting = later.waiting;
        self.segments = later.segments;
        for note in later.notes {
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
    }
}

/// Segment files by partition, as (base offset, bytes) in the order of their names. A partition that has a directory has an entry.
pub type SegmentListing = BTreeMap<TopicPartition, Vec<(Offset, u64)>>;

/// Brings segments and checkpoint up to what the journals hold. The caller holds the data directory's lock.
pub async fn recover<D: Disk>(
    disk: &D,
    dir: &DataDir,
    exists: &dyn Fn(TopicPartition) -> bool,
    now_ms: i64,
) -> StorageResult<RecoveryReport> {
    recover_without(disk, dir, exists, &|_| false, now_ms).await
}

/// The same, but the folders and table entries of partitions that are away stay as they are, and their journal entries are deferred.
pub(crate) async fn recover_without<D: Disk>(
    disk: &D,
    dir: &DataDir,
    exists: &dyn Fn(TopicPartition) -> bool,
    is_away: &dyn Fn(TopicPartition) -> bool,
    now_ms: i64,
) -> StorageResult<RecoveryReport> {
    for path in [dir.root(), &dir.journals(), &dir.topics(), &dir.checkpoints()] {
        disk.create_dir(path).await?;
    }
    // Nothing may be decided by bytes that were never durable.
    disk.sync_all().await?;
    let mut report = RecoveryReport::default();
    let Tables { mut base, mut merged, sequence_max, others, coverage } = read_tables(disk, dir).await?;
    let folders = BTreeSet::from_iter(dir.list_partitions(disk).await?);
    let blocked = BTreeSet::from_iter(dir.list_blocked(disk).await?);
    let waits = |tp| exists(tp) && (blocked.contains(&tp) || is_away(tp));
    // The files of an unknown partition are kept in case the metadata are the wrong ones, and so its last records must be.
    let defers = |tp| if exists(tp) { waits(tp) } else { folders.contains(&tp) };
    finish_cuts(disk, dir, &merged, &|tp| blocked.contains(&tp) || waits(tp)).await?;
    let mut drained = Vec::new();
    report.journals = dir.list_journals(disk).await?;
    let mut sorted = Sorted::new(exists, &defers, disk.alignment() as u32);
    sorted.unknown.extend(merged.keys().filter(|tp| !exists(**tp)));
    let (began, mut read, mut written) = (disk.now(), Duration::ZERO, Duration::ZERO);
    for id in report.journals.clone() {
        let at = disk.now();
        journal::save_left(disk, &dir.journal(id)).await?;
        let replayed = replay_journal((disk, dir), (id, &coverage), &merged, &mut sorted, &mut report).await?;
        let is_missed = !replayed.has_memory && !coverage.is_drained(id, replayed.generation) && !planted!(LostMemoryUnnoticed);
        if is_missed && journal::was_memory_in_use(disk, &dir.journal(id)).await? {
            lost_memory::note(disk, dir, sequence_max + 1).await?;
            report.notes.push(format!("{}: {}", dir.journal(id).display(), lost_memory::NOTE));
        }
        drained.push(Covered { journal: id.0, generation: replayed.generation, up_to: u64::MAX });
        let found = lacking::among_redos((disk, dir), &merged, &sorted.redos).await;
        if !found.is_empty() {
            // A redo does not keep the entries themselves, so the journal is read once more.
            sorted.deferrals.append(copy_entries((disk, dir), (id, &coverage), &merged, &|tp| found.contains_key(&tp)).await?);
            sorted.leave_alone(found);
        }
        let replayed_at = disk.now();
        put_back_all((disk, dir), &mut merged, &mut sorted.redos, (now_ms, sequence_max + 1), &mut report).await?;
        read += replayed_at - at;
        written += disk.now() - replayed_at;
    }
    let mut redone = sorted.take_deferred((disk, dir), &merged, &mut report).await?;
    sorted.leave_alone(lacking::among_redos((disk, dir), &merged, &sorted.redos).await);
    sorted.leave_alone(lacking::among_cuts((disk, dir), &merged).await);
    let Sorted { mut unknown, mut redos, deferrals, mut lacking, .. } = sorted;
    lacking.retain(|tp, _| exists(*tp) && !waits(*tp));
    redone.retain(|tp| !lacking.contains_key(tp));
    for path in lacking.values() {
        report.notes.push(format!("{} is missing or incomplete: the partition stays offline until its files are back", path.display()));
    }
    if !redone.is_empty() {
        // The others were put back after their journal.
        let mut resumed = redos.extract_if(.., |tp, redo| redone.contains(tp) && !redo.is_empty()).collect();
        put_back_all((disk, dir), &mut merged, &mut resumed, (now_ms, sequence_max + 1), &mut report).await?;
        redos.append(&mut resumed);
    }
    deferrals.save(disk, dir, &mut merged).await?;
    let with_deferred = BTreeSet::from_iter(dir.list_deferred(disk).await?);
    let waits = |tp| waits(tp) || lacking.contains_key(&tp);
    for (tp, entry) in merged.iter_mut().filter(|(tp, entry)| entry.producers.file().is_some() && exists(**tp) && !waits(**tp)) {
        if let Some(folded) = producers_file::fold(disk, &dir.partition(*tp), &entry.producers).await {
            entry.producers = folded;
        }
    }
    // Whose files may be longer than what was taken of the journals: they are looked at one by one when they are opened.
    let odd: BTreeSet<TopicPartition> = redos.iter().filter(|(_, redo)| redo.may_be_exceeded()).map(|(tp, _)| *tp).collect();
    let left_alone = BTreeSet::from_iter(merged.keys().copied().filter(|tp| !exists(*tp) || waits(*tp)));
    let stale_snapshots = list_all(disk, dir, &merged, (&left_alone, &odd), sequence_max, &mut report).await?;
    // Directories that no table names, and entries of which nothing is left: of deleted partitions, as a rule.
    let present: BTreeSet<TopicPartition> = dir.list_partitions(disk).await?.into_iter().collect();
    unknown.retain(|tp| present.contains(tp) || !merged.contains_key(tp));
    report.forgotten = unknown.iter().copied().collect();
    // An entry that voids all files would void those that an operator has brought.
    merged.retain(|tp, entry| present.contains(tp) && !waits(*tp) || exists(*tp) && !entry.is_given_up());
    let traces = BTreeSet::from_iter(merged.keys().chain(&present).chain(&blocked).copied().filter(|tp| waits(*tp)));
    report.waiting = traces.into_iter().collect();
    report.absent = merged.keys().copied().filter(|tp| !present.contains(tp)).collect();
    report.memory_loss = lost_memory::last(disk, dir).await?;
    unknown.extend(present.iter().chain(&blocked).chain(&with_deferred).copied().filter(|tp| !exists(*tp)));
    if !planted!(RecoveryTableBeforeSync) {
        disk.sync_all().await?;
    }
    // This table voids all entries of the journals, and the files are cut unless they are away.
    for (tp, entry) in &mut merged {
        entry.cut.take_if(|cut| !(cut.unfinished && waits(*tp)));
    }
    base.write_all(disk, base.head(sequence_max + 1, drained), &merged).await?;
    // Everything is in the base table now.
    for mut table in others {
        table.remove(disk).await?;
    }
    for path in stale_snapshots {
        disk.remove_file(&path).await?;
    }
    for tp in &redone {
        disk.remove_file(&dir.deferred(*tp)).await?;
    }
    if !redone.is_empty() {
        disk.sync_dir(&dir.all_deferred()).await?;
    }
    report.partitions = merged.len();
    report.unknown = unknown.into_iter().collect();
    tracing::info!(
        partitions = report.partitions,
        journals = report.journals.len(),
        entries = report.entries_redone,
        bytes = report.bytes_redone,
        skipped = report.entries_skipped,
        reading_ms = read.as_millis() as u64,
        writing_ms = written.as_millis() as u64,
        all_ms = (disk.now() - began).as_millis() as u64,
        "recovery finished"
    );
    Ok(report)
}

/// Removes from the files what cuts have removed from their logs. What was appended since is in a journal.
async fn finish_cuts<D: Disk>(
    disk: &D,
    dir: &DataDir,
    merged: &CheckpointTable,
    is_away: &dyn Fn(TopicPartition) -> bool,
) -> StorageResult<()> {
    let unfinished = merged.iter().filter(|(tp, entry)| entry.has_unfinished_cut() && !is_away(**tp) && !planted!(CutNotFinished));
    let work = unfinished.map(async |(tp, entry)| match cut::files::trim(disk, &dir.partition(*tp), entry).await {
        // The partition was deleted, or opening its log reports what is missing.
        Err(error) if error.is_not_found() => Ok(()),
        done => done,
    });
    Ok(futures_util::stream::iter(work).buffer_unordered(cut::LOGS_AT_ONCE).try_collect().await?)
}

/// In place of [`recover`] for a directory that `DataDir::open_or_format` has formatted in this very process: there is nothing to read, so
/// nothing that a sync would have to make trustworthy first. Syncing a whole file system waits for what other programs have written.
pub async fn begin_empty<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<RecoveryReport> {
    let (mut base, table) = CheckpointFile::open(disk, dir, BASE_NAME).await?;
    assert!(table.is_none(), "a directory formatted by this process has no checkpoint yet");
    base.write_all(disk, base.head(1, Vec::new()), &CheckpointTable::new()).await?;
    Ok(RecoveryReport::default())
}

/// What the tables say of the journals, so that no more is read of them than is needed. An older copy of a table does not fit to what the
/// journals know.
pub(crate) struct Coverage {
    base: u64,
    covers: Vec<Covered>,
    /// The tables of journals, with their sequences.
    tables: Vec<(JournalId, u64)>,
}

impl Coverage {
    /// Of the tables that count, `base` among them.
    pub(crate) fn new<'a>(base: &CheckpointFile, tables: impl Iterator<Item = &'a CheckpointFile>) -> Coverage {
        let mut covers = base.covers().to_vec();
        let mut named = Vec::new();
        for table in tables.filter(|table| table.sequence() > base.sequence()) {
            covers.extend_from_slice(table.covers());
            named.extend(JournalId::parse(table.name()).map(|id| (id, table.sequence())));
        }
        Coverage { base: base.sequence(), covers, tables: named }
    }

    /// Frames of a journal up to here are no longer needed; 0 when no table says so.
    pub(crate) fn needless(&self, id: JournalId, generation: u64) -> u64 {
        let of_it = |c: &&Covered| c.journal == id.0 && c.generation == generation && c.up_to != u64::MAX;
        self.covers.iter().filter(of_it).map(|c| c.up_to).max().unwrap_or(0)
    }

    /// An earlier start has put everything of this generation into the segments: nothing of it is needed any more.
    pub(crate) fn is_drained(&self, id: JournalId, generation: u64) -> bool {
        self.covers.iter().any(|c| c.journal == id.0 && c.generation == generation && c.up_to == u64::MAX)
    }

    /// Whether a journal entry must not be redone, whatever its position: it is from before a cut of its log, covered by a table, or of a
    /// generation that is drained, after which the log may have been cut with another journal.
    pub(crate) fn is_void(&self, id: JournalId, frame: FrameId, entry: Option<&CheckpointEntry>) -> bool {
        let is_cut = entry.is_some_and(|entry| entry.voids(id.0, frame)) && !planted!(CutEntriesRedone);
        // A replay may read such frames for the sake of a split entry. Another shard may have cut the log since.
        let is_covered = frame.sequence.0 <= self.needless(id, frame.generation) && frame.sequence.0 > 0 && !planted!(CutEntriesRedone);
        is_cut || is_covered || (self.is_drained(id, frame.generation) && !planted!(DrainedEntriesRedone))
    }

    /// Refuses tables that are older than a journal: it was opened after a newer base, knows a newer table of its own, or has given up
    /// frames that no table makes no longer needed.
    pub(crate) fn check(&self, dir: &DataDir, id: JournalId, replayed: &ReplayReport) -> StorageResult<()> {
        let tables = dir.checkpoints();
        let (path, newest, why) = if replayed.base_table > self.base {
            let newest = format!("was opened after table {}", replayed.base_table);
            (tables.join(BASE_NAME), newest, format!("the table has sequence {}", self.base))
        } else if let Some(found) = self.older_than(id, replayed.newest_table) {
            let newest = format!("refers to table {}", replayed.newest_table);
            (tables.join(id.to_string()), newest, format!("the table has sequence {found}"))
        } else {
            let covers = |c: &Covered| {
                c.journal == id.0
                    && (c.generation > replayed.generation || (c.generation == replayed.generation && c.up_to >= replayed.released.0))
            };
            if replayed.released.0 == 0 || self.covers.iter().any(covers) {
                return Ok(());
            }
            let newest = format!("has released its frames up to {} of generation {}", replayed.released.0, replayed.generation);
            (tables.join(id.to_string()), newest, "no table covers them".to_string())
        };
        let why = format!(
            "{why}, but the journal {} {newest}: this is an older copy of the table, and acknowledged records may be missing. Restore the data directory from a backup",
            dir.journal(id).display()
        );
        Err(StorageError::corrupt(&path, None, why))
    }

    /// The sequence of a journal's table, or 0 without one, where that is older than `newest` and no later recovery has taken its place.
    fn older_than(&self, id: JournalId, newest: u64) -> Option<u64> {
        let found = self.tables.iter().find(|(journal, _)| *journal == id).map_or(0, |(_, sequence)| *sequence);
        (newest > self.base && newest > found).then_some(found)
    }
}

struct Tables {
    /// For writing.
    base: CheckpointFile,
    /// All entries, those of the newest sequence last.
    merged: CheckpointTable,
    sequence_max: u64,
    /// For removal.
    others: Vec<CheckpointFile>,
    coverage: Coverage,
}

/// What the tables of a directory say together.
pub(crate) async fn merged_table<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<CheckpointTable> {
    Ok(read_tables(disk, dir).await?.merged)
}

async fn read_tables<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<Tables> {
    let (base, base_table) = CheckpointFile::open(disk, dir, BASE_NAME).await?;
    let journals = dir.list_journals(disk).await?;
    if base_table.is_none() && !journals.is_empty() {
        return Err(tables_lost(dir));
    }
    let mut tables: Vec<(u64, CheckpointTable)> = vec![(base.sequence(), base_table.unwrap_or_default())];
    base.check_alone()?;
    let mut others = Vec::new();
    for name in table_names(disk, dir).await? {
        if name != BASE_NAME {
            let (file, table) = CheckpointFile::open(disk, dir, &name).await?;
            if file.sequence() > base.sequence() {
                file.check_alone()?;
                if let Some(id) = JournalId::parse(&name).filter(|id| !journals.contains(id)) {
                    return Err(journal_lost(dir, &dir.journal(id)));
                }
            }
            tables.push((file.sequence(), table.unwrap_or_default()));
            others.push(file);
        }
    }
    tables.sort_by_key(|(sequence, _)| *sequence);
    let sequence_max = tables.last().map_or(0, |(sequence, _)| *sequence);
    if planted!(TableOrderReversed) {
        tables.reverse();
    }
    let mut merged = CheckpointTable::new();
    for (_, table) in tables {
        merged.extend(table);
    }
    if journals.is_empty() && !merged.is_empty() {
        return Err(journal_lost(dir, &dir.journals()));
    }
    let coverage = Coverage::new(&base, others.iter());
    Ok(Tables { base, merged, sequence_max, others, coverage })
}

/// A journal is made before the table of its store and before the first partition, and is never removed: what only it held is lost with it.
pub(crate) fn journal_lost(dir: &DataDir, at: &Path) -> StorageError {
    let tables = dir.checkpoints();
    let why = format!(
        "the checkpoint tables in {} refer to a journal that is missing: acknowledged records may be lost. Restore the data directory from a backup",
        tables.display()
    );
    StorageError::corrupt(at, None, why)
}

/// A table is written before the first journal is made: without any, what the journals hold cannot be put back.
pub(crate) fn tables_lost(dir: &DataDir) -> StorageError {
    let why = "there is a journal, but the checkpoint tables (base.a and base.b) are missing. Restore the data directory from a backup";
    StorageError::corrupt(&dir.checkpoints(), None, why)
}

async fn replay_journal<D: Disk>(
    (disk, dir): (&D, &DataDir),
    (id, coverage): (JournalId, &Coverage),
    merged: &CheckpointTable,
    sorted: &mut Sorted<'_>,
    report: &mut RecoveryReport,
) -> StorageResult<ReplayReport> {
    let mut visit = |frame: FrameId, header: EntryHeader, data: &Bytes| {
        let entry = merged.get(&header.partition);
        sorted.take(&header, data, entry, coverage.is_void(id, frame, entry), report);
        Ok(())
    };
    let replayed = journal::replay(disk, &dir.journal(id), &|generation| coverage.needless(id, generation), &mut visit).await?;
    coverage.check(dir, id, &replayed)?;
    if let Some(why) = replayed.lost_end_text().filter(|_| !coverage.is_drained(id, replayed.generation)) {
        report.lost_journal_end = true;
        report.notes.push(format!("{}: {why}", dir.journal(id).display()));
    }
    match &replayed.end {
        ReplayEnd::Empty | ReplayEnd::End => Ok(replayed),
        ReplayEnd::Torn { file, position } => {
            let dropped =
                "its records and later ones are dropped; they were not acknowledged as durable, unless the disk has damaged the frame";
            report.notes.push(format!("{}: the process stopped while writing a frame at byte {position}: {dropped}", file.display()));
            Ok(replayed)
        }
        ReplayEnd::Corrupt { file, position, expected, .. } if coverage.is_drained(id, replayed.generation) => {
            let what = format!("{}: frame {} cannot be read at byte {position}", file.display(), expected.0);
            report.notes.push(format!("{what}; an earlier start has already recovered its records"));
            Ok(replayed)
        }
        ReplayEnd::Corrupt { file, position, expected, proof } => {
            let why = format!(
                "frame {} is missing, although {proof}: acknowledged records cannot be read. Restore the data directory from a backup",
                expected.0
            );
            Err(StorageError::corrupt(file, Some(*position), why))
        }
    }
}

/// The entries that a journal has of some partitions, as they would be deferred.
async fn copy_entries<D: Disk>(
    (disk, dir): (&D, &DataDir),
    (id, coverage): (JournalId, &Coverage),
    merged: &CheckpointTable,
    is_wanted: &dyn Fn(TopicPartition) -> bool,
) -> StorageResult<Deferrals> {
    let mut sorted = Sorted::new(is_wanted, is_wanted, disk.alignment() as u32);
    replay_journal((disk, dir), (id, coverage), merged, &mut sorted, &mut RecoveryReport::default()).await?;
    Ok(sorted.deferrals)
}

/// Before a recovery: those of some partitions in which the journals have placed bytes, with the segments that hold them.
pub(crate) async fn placed_segments<D: Disk>(
    disk: &D,
    dir: &DataDir,
    is_wanted: &dyn Fn(TopicPartition) -> bool,
) -> StorageResult<BTreeMap<TopicPartition, BTreeSet<Offset>>> {
    let Tables { merged, coverage, .. } = read_tables(disk, dir).await?;
    let mut all = Deferrals::default();
    for id in dir.list_journals(disk).await? {
        journal::save_left(disk, &dir.journal(id)).await?;
        all.append(copy_entries((disk, dir), (id, &coverage), &merged, is_wanted).await?);
    }
    let placed = all.into_files(&merged).map(|(tp, deferred)| (tp, deferred.placed_segments()));
    Ok(placed.filter(|(_, segments)| !segments.is_empty()).collect())
}

/// Looks at every partition's files, many directories at a time, and notes the segments. Returns the producer snapshots that `merged` does
/// not name: a table on the disk may.
async fn list_all<D: Disk>(
    disk: &D,
    dir: &DataDir,
    merged: &CheckpointTable,
    (left_alone, odd): (&BTreeSet<TopicPartition>, &BTreeSet<TopicPartition>),
    generation: u64,
    report: &mut RecoveryReport,
) -> StorageResult<Vec<PathBuf>> {
    let mut stale_snapshots = Vec::new();
    let known: Vec<(TopicPartition, &CheckpointEntry)> =
        merged.iter().filter(|(tp, _)| !left_alone.contains(tp)).map(|(tp, entry)| (*tp, entry)).collect();
    let lists = futures_util::stream::iter(known.chunks(LIST_DIRS).map(async |some| {
        let dirs: Vec<_> = some.iter().map(|(tp, _)| dir.partition(*tp)).collect();
        (some, disk.list_dirs(&dirs).await)
    }));
    let mut lists = std::pin::pin!(lists.buffered(LISTS_AT_ONCE));
    while let Some((some, lists)) = lists.next().await {
        for ((tp, entry), files) in some.iter().zip(lists) {
            let files = match files {
                Ok(files) => files,
                Err(error) if error.is_not_found() => continue,
                // This concerns one log only: opening it returns the same error.
                Err(error) => {
                    report.notes.push(error.to_string());
                    continue;
                }
            };
            // Finishes or undoes a compaction that was interrupted.
            let (folder, notes) = (dir.partition(*tp), &mut report.notes);
            let settled = async {
                if !swap::settle(disk, &folder, &files).await? {
                    return Ok(files);
                }
                notes.push(format!("{}: completed an interrupted compaction", folder.display()));
                Ok::<_, StorageError>(disk.list_dir(&folder).await?)
            };
            let files = match settled.await {
                Ok(files) => files,
                // This concerns one log only: without a listing, opening it returns the same error.
                Err(error) if error.is_of_one_log() => {
                    report.notes.push(error.to_string());
                    continue;
                }
                Err(error) => return Err(error),
            };
            let is_stale =
                |file: &&DirEntry| matches!(name::parse(&file.name), FileKind::ProducerSnapshot(of) if entry.producers.file() != Some(of));
            stale_snapshots.extend(files.iter().filter(is_stale).map(|file| dir.partition(*tp).join(&file.name)));
            let segments = segments_of((disk, dir), (*tp, odd.contains(tp)), files, entry, generation, report).await?;
            report.segments.insert(*tp, segments);
        }
    }
    Ok(stale_snapshots)
}

/// The segments among a partition's files. What comes after the recovered end is removed when it is empty, and else kept for inspection:
/// when it was acknowledged, the start is refused.
async fn segments_of<D: Disk>(
    (disk, dir): (&D, &DataDir),
    (tp, is_odd): (TopicPartition, bool),
    files: Vec<DirEntry>,
    entry: &CheckpointEntry,
    generation: u64,
    report: &mut RecoveryReport,
) -> StorageResult<Vec<(Offset, u64)>> {
    let (point, mut segments) = (entry.point, Vec::new());
    for file in files {
        let path = dir.partition(tp).join(&file.name);
        match name::parse(&file.name) {
            FileKind::Log(base) => {
                let lost = !is_odd
                    && is_beyond(&point, base, file.size_bytes)
                    && match log_continues(disk, &path, &point, base).await {
                        // This concerns one log only: opening it returns the same error.
                        Err(error) if error.is_of_one_log() => false,
                        found => found?,
                    };
                if lost {
                    let known = if base == point.segment_base { point.position } else { 0 };
                    return Err(journal_cut(&dir.journals(), &path, file.size_bytes - u64::from(known)));
                }
                if base <= point.segment_base {
                    segments.push((base, file.size_bytes));
                } else if file.size_bytes == 0 {
                    disk.remove_file(&path).await?;
                } else {
                    let aside = dir.partition(tp).join(name::cut_file(base, generation));
                    disk.rename(&path, &aside).await?;
                    let (from, to) = (path.display(), aside.display());
                    report.notes.push(format!("{from} starts after the recovered end of the log and was moved to {to}"));
                }
            }
            FileKind::OffsetIndex(base) | FileKind::TimeIndex(base) | FileKind::Sums(base) if base > point.segment_base => {
                disk.remove_file(&path).await?;
            }
            FileKind::Kept(_) => disk.remove_file(&path).await?,
            _ => {}
        }
    }
    Ok(segments)
}
/// Directories listed by one call, and calls in flight.
const LIST_DIRS: usize = 128;
const LISTS_AT_ONCE: usize = 4;
