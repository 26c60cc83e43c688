//! `Sorted`: gives each journal entry of a recovery to the redo of its partition, defers it, or drops it. Caller: `run.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::Bytes;
use coreline_wire::ids::{LeaderEpoch, TopicPartition};

use super::deferred::{self, Deferrals, Deferred};
use super::redo::{Redo, RedoVerdict};
use super::run::RecoveryReport;
use crate::checkpoint::table::{CheckpointEntry, CheckpointTable};
use crate::data_dir::DataDir;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::journal::{EntryHeader, copied};

/// The entries so far.
pub(super) struct Sorted<'a> {
    exists: &'a dyn Fn(TopicPartition) -> bool,
    defers: &'a dyn Fn(TopicPartition) -> bool,
    alignment: u32,
    /// Partitions that `exists` denies.
    pub(super) unknown: BTreeSet<TopicPartition>,
    pub(super) redos: BTreeMap<TopicPartition, Redo>,
    pub(super) deferrals: Deferrals,
    /// Partitions that have turned out to lack a file, with its path. Their entries are deferred too.
    pub(super) lacking: BTreeMap<TopicPartition, PathBuf>,
}

impl<'a> Sorted<'a> {
    pub(super) fn new(exists: &'a dyn Fn(TopicPartition) -> bool, defers: &'a dyn Fn(TopicPartition) -> bool, alignment: u32) -> Self {
        let (unknown, redos, deferrals, lacking) = Default::default();
        Sorted { exists, defers, alignment, unknown, redos, deferrals, lacking }
    }

    /// Takes back the redos of partitions that lack a file. The caller keeps their entries.
    pub(super) fn leave_alone(&mut self, lacking: BTreeMap<TopicPartition, PathBuf>) {
        self.redos.retain(|tp, _| !lacking.contains_key(tp));
        self.lacking.extend(lacking);
    }

    fn defers(&self, tp: TopicPartition) -> bool {
        (self.defers)(tp) || self.lacking.contains_key(&tp)
    }

    /// Takes the next entry. `saved` is what the tables say of its partition.
    pub(super) fn take(
        &mut self,
        header: &EntryHeader,
        data: &Bytes,
        saved: Option<&CheckpointEntry>,
        is_void: bool,
        report: &mut RecoveryReport,
    ) {
        let tp = header.partition;
        let exists = (self.exists)(tp);
        if !exists {
            self.unknown.insert(tp);
        }
        if is_void {
            report.entries_skipped += u64::from(exists);
        } else if self.defers(tp) {
            self.deferrals.add(header, data);
        } else if exists {
            let epoch = saved.map_or(LeaderEpoch::NONE, |saved| saved.epochs.latest());
            let redo = self.redos.entry(tp).or_insert_with(|| Redo::new(saved.map(|saved| saved.point), epoch, self.alignment));
            match redo.offer(header, data) {
                RedoVerdict::Taken => {
                    report.entries_redone += 1;
                    report.bytes_redone += data.len() as u64;
                }
                RedoVerdict::Skipped => report.entries_skipped += 1,
                RedoVerdict::Stopped => {}
            }
        }
    }

    /// After the journals: takes what earlier starts have deferred of partitions that are back. Returns those whose file is not needed
    /// once the next table is durable.
    pub(super) async fn take_deferred<D: Disk>(
        &mut self,
        (disk, dir): (&D, &DataDir),
        table: &CheckpointTable,
        report: &mut RecoveryReport,
    ) -> StorageResult<BTreeSet<TopicPartition>> {
        let mut taken = BTreeSet::new();
        for tp in dir.list_deferred(disk).await? {
            let saved = table.get(&tp);
            if saved.is_some_and(CheckpointEntry::is_given_up) {
                // The log was given up since, or the start that wrote the file has crashed and left the entries in the journal.
                disk.remove_file(&dir.deferred(tp)).await?;
                continue;
            }
            if !(self.exists)(tp) || self.defers(tp) {
                continue;
            }
            // The partition has taken no records since, so a journal can only have the same entries.
            if self.redos.contains_key(&tp) {
                taken.insert(tp);
                continue;
            }
            let path = dir.deferred(tp);
            let Some(Deferred { from, entries }) = Deferred::read(disk, dir, tp).await? else { continue };
            if saved.map(|saved| saved.point) == Some(from) {
                let visit = |header: &EntryHeader, data: &Bytes| self.take(header, data, saved, false, report);
                copied::each(&entries, visit).map_err(|why| StorageError::corrupt(&path, None, why))?;
                taken.insert(tp);
            } else if let Some(kept) = deferred::keep_in_lost(disk, dir, tp).await? {
                report.notes.push(format!(
                    "{} does not continue the log as it is now, and was moved to {}",
                    path.display(),
                    kept.display()
                ));
            }
        }
        Ok(taken)
    }
}
