//! `deferred/<partition>`: the journal entries of a partition whose folder a start could not use, until a later start can.
//!
//! A start drains the journals, so without this file their records would be gone when the folder returns. The partition is not opened
//! meanwhile, and its entry in the table stays as it was. Callers: `run.rs`, `repair/`, and `disks/misplaced.rs`, which passes it on.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::Bytes;
use coreline_wire::ids::{Offset, TopicPartition};

use crate::checkpoint::table::{CheckpointEntry, CheckpointTable, RecoveryPoint};
use crate::data_dir::{DataDir, lost};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::journal::{EntryHeader, EntryKind, copied};
use crate::snapshot_file::{SnapshotKind, open_envelope, seal_envelope};

const KIND: SnapshotKind = *b"DEFR";
const VERSION: u32 = 1;
/// A longer file counts as damaged. One holds what a journal has of one partition, and recovery keeps as much in memory anyway.
const FILE_BYTES_MAX: usize = 64 << 30;

/// The content of the file.
#[derive(Debug)]
pub(crate) struct Deferred {
    /// The recovery point that the entries continue.
    pub(crate) from: RecoveryPoint,
    /// See `journal/copied.rs`.
    pub(crate) entries: Bytes,
}

impl Deferred {
    /// `None` if the partition has no such file.
    pub(crate) async fn read<D: Disk>(disk: &D, dir: &DataDir, tp: TopicPartition) -> StorageResult<Option<Deferred>> {
        let path = dir.deferred(tp);
        let Some(file) = disk.read_file(&path, FILE_BYTES_MAX).await? else { return Ok(None) };
        let content = open_envelope(&path, &file, KIND, VERSION)?.bytes;
        let deferred = Deferred::decode(&content).ok_or_else(|| StorageError::corrupt(&path, None, "the recovery point is cut short"))?;
        Ok(Some(deferred))
    }

    /// The segments with bytes that the entries refer to, and that are only in the partition's folder.
    pub(crate) fn placed_segments(&self) -> BTreeSet<Offset> {
        let mut segments = BTreeSet::new();
        let visit = |header: &EntryHeader, _: &Bytes| {
            // Retention may have removed those before the recovery point.
            if header.kind == EntryKind::Placed && header.segment_base >= self.from.segment_base {
                segments.insert(header.segment_base);
            }
        };
        // The recovery that takes the entries reports one that cannot be read.
        let _ = copied::each(&self.entries, visit);
        segments
    }

    fn decode(content: &[u8]) -> Option<Deferred> {
        let (segment_base, rest) = content.split_first_chunk()?;
        let (offset, rest) = rest.split_first_chunk()?;
        let (position, entries) = rest.split_first_chunk()?;
        let from = RecoveryPoint {
            segment_base: Offset::new(i64::from_le_bytes(*segment_base)),
            offset: Offset::new(i64::from_le_bytes(*offset)),
            position: u32::from_le_bytes(*position),
        };
        Some(Deferred { from, entries: Bytes::copy_from_slice(entries) })
    }

    /// Durable when it returns.
    pub(crate) async fn write<D: Disk>(&self, disk: &D, dir: &DataDir, tp: TopicPartition) -> StorageResult<()> {
        let mut content = Vec::new();
        content.extend(self.from.segment_base.get().to_le_bytes());
        content.extend(self.from.offset.get().to_le_bytes());
        content.extend(self.from.position.to_le_bytes());
        content.extend_from_slice(&self.entries);
        let folder = dir.all_deferred();
        disk.create_dir(&folder).await?;
        disk.sync_dir(dir.root()).await?;
        let unfinished = folder.join("new");
        disk.write_file(&unfinished, &seal_envelope(KIND, VERSION, 1, &content)).await?;
        disk.sync_dir(&folder).await?;
        disk.rename(&unfinished, &dir.deferred(tp)).await?;
        Ok(disk.sync_dir(&folder).await?)
    }
}

/// Moves the file of a partition to `lost/`, and returns where it is then. `None` if there is no such file.
pub(crate) async fn keep_in_lost<D: Disk>(disk: &D, dir: &DataDir, tp: TopicPartition) -> StorageResult<Option<PathBuf>> {
    if !dir.list_deferred(disk).await?.contains(&tp) {
        return Ok(None);
    }
    Ok(Some(lost::keep(disk, dir, &dir.deferred(tp), &format!("{tp}.deferred")).await?))
}

/// The entries that one recovery defers.
#[derive(Debug, Default)]
pub(super) struct Deferrals(BTreeMap<TopicPartition, Vec<u8>>);

impl Deferrals {
    pub(super) fn add(&mut self, header: &EntryHeader, data: &[u8]) {
        copied::append(self.0.entry(header.partition).or_default(), header, data);
    }

    /// Adds those of a later journal.
    pub(super) fn append(&mut self, later: Deferrals) {
        for (tp, mut entries) in later.0 {
            self.0.entry(tp).or_default().append(&mut entries);
        }
    }

    /// What [`Deferrals::save`] would write.
    pub(super) fn into_files(self, table: &CheckpointTable) -> impl Iterator<Item = (TopicPartition, Deferred)> {
        let from = |tp| table.get(&tp).map(|entry| entry.point).unwrap_or_default();
        self.0.into_iter().map(move |(tp, entries)| (tp, Deferred { from: from(tp), entries: entries.into() }))
    }

    /// Writes the files. Each of their partitions has an entry in the table afterwards, by which a later start looks for its folder.
    pub(super) async fn save<D: Disk>(self, disk: &D, dir: &DataDir, table: &mut CheckpointTable) -> StorageResult<()> {
        for (tp, entries) in self.0 {
            let entry = table.entry(tp).or_insert_with(|| CheckpointEntry::empty(Offset::ZERO));
            if entry.is_given_up() {
                // It has records again, so it has not left.
                entry.cut = None;
            }
            Deferred { from: entry.point, entries: entries.into() }.write(disk, dir, tp).await?;
        }
        Ok(())
    }
}
