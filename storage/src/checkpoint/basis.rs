//! The basis of a large checkpoint table: a whole table in a file of its own, so that checkpoints write only the entries that differ.
//!
//! A new basis is written when the differences since the last one have cost as much as it does. It goes into the one of two files that the
//! newest table does not name.

use std::path::PathBuf;
use std::sync::Arc;

use coreline_wire::ids::{TopicId, TopicPartition};

use super::table::{self, CheckpointEntry, CheckpointFile, CheckpointTable, EncodedTable, KIND, TABLE_BYTES_MAX, TableHead};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::snapshot_file::{open_envelope, seal_envelope};

/// Most entries of a table without a basis, and most that the shard encodes itself.
const SMALL_ENTRIES_MAX: usize = 256;

/// Sorted by partition.
type Entries = Vec<(TopicPartition, CheckpointEntry)>;

/// What a table says of its basis.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(super) struct Reference {
    sequence: u64,
    /// It is in the second file.
    slot: bool,
    /// Its entries that count no more.
    removed: Vec<([u8; 16], i32)>,
}

/// The basis of one table.
#[derive(Debug)]
pub(super) struct Basis {
    dir: PathBuf,
    name: String,
    /// Empty unless this run has written one.
    entries: Arc<Entries>,
    sequence: u64,
    slot: bool,
    /// Entries that tables have listed since it was written.
    spent: usize,
    is_retired: bool,
}

/// The next table, as its differences from the basis.
pub(super) struct Draft {
    basis: Arc<Entries>,
    /// For each entry of the basis: whether it is unchanged, or `None` if its log is gone.
    same: Vec<Option<bool>>,
    changed: Entries,
    count: usize,
}

impl Basis {
    pub(super) fn new(dir: PathBuf, name: &str) -> Basis {
        Basis { dir, name: name.to_owned(), entries: Arc::default(), sequence: 0, slot: true, spent: 0, is_retired: false }
    }

    pub(super) fn draft(&self) -> Draft {
        Draft { basis: Arc::clone(&self.entries), same: vec![None; self.entries.len()], changed: Vec::new(), count: 0 }
    }

    /// Makes all further tables whole.
    pub(super) fn retire(&mut self) {
        self.is_retired = true;
    }

    /// The whole table of which `changes` are the differences.
    pub(super) async fn read<D: Disk>(&mut self, disk: &D, named: &Reference, changes: CheckpointTable) -> StorageResult<CheckpointTable> {
        let path = self.path(named.slot);
        let damaged = |why: &str| StorageError::corrupt(&path, None, format!("{why}. Restore the data directory from a backup"));
        let bytes = disk.read_file(&path, TABLE_BYTES_MAX).await?.ok_or_else(|| damaged("this part of a checkpoint table is missing"))?;
        let snapshot = open_envelope(&path, &bytes, KIND, table::VERSION_WITH_CHANGES)?;
        let (head, mut whole) = table::decode(snapshot.version, &snapshot.bytes).map_err(|why| damaged(&why))?;
        if (head.sequence, &head.name) != (named.sequence, &self.name) {
            return Err(damaged(&format!("the file has sequence {} of table {}, not {}", head.sequence, head.name, named.sequence)));
        }
        for (topic, partition) in &named.removed {
            whole.remove(&TopicPartition { topic: TopicId(*topic), partition: *partition });
        }
        whole.extend(changes);
        self.slot = named.slot;
        Ok(whole)
    }

    /// Removes the files, which no table names any more.
    pub(super) async fn remove<D: Disk>(&mut self, disk: &D) -> StorageResult<()> {
        self.entries = Arc::default();
        disk.remove_file(&self.path(false)).await?;
        Ok(disk.remove_file(&self.path(true)).await?)
    }

    fn path(&self, slot: bool) -> PathBuf {
        self.dir.join(format!("{}.basis{}", self.name, u8::from(slot)))
    }

    /// Writes the file that is not in use, durably.
    async fn write_next<D: Disk>(&self, disk: &D, sequence: u64, whole: EncodedTable) -> StorageResult<()> {
        let new = self.dir.join(format!("{}.new", self.name));
        disk.write_file(&new, &disk.compute(move || seal_envelope(KIND, whole.version, sequence, &whole.bytes)).await).await?;
        disk.rename(&new, &self.path(!self.slot)).await?;
        Ok(disk.sync_dir(&self.dir).await?)
    }
}

impl Draft {
    pub(super) fn add(&mut self, tp: TopicPartition, entry: &CheckpointEntry) {
        let place = self.basis.binary_search_by_key(&tp, |(tp, _)| *tp);
        if !place.is_ok_and(|place| *self.same[place].insert(self.basis[place].1 == *entry)) {
            self.changed.push((tp, entry.clone()));
        }
        self.count += 1;
    }

    /// Writes the table durably, in the form that costs least.
    pub(super) async fn write<D: Disk>(self, disk: &D, file: &mut CheckpointFile, head: TableHead) -> StorageResult<()> {
        let (basis, sequence) = (&file.basis, head.sequence);
        let gone = self.same.iter().zip(&*self.basis).filter(|(same, _)| same.is_none());
        let removed: Vec<_> = gone.map(|(_, (tp, _))| (tp.topic.0, tp.partition)).collect();
        let spent = basis.spent + self.changed.len() + removed.len();
        if basis.is_retired || self.count <= SMALL_ENTRIES_MAX {
            file.write(disk, sequence, &self.encode(disk, head, None).await.0).await?;
            if !file.basis.entries.is_empty() {
                file.basis.remove(disk).await?;
            }
        } else if spent < self.count {
            let named = Reference { sequence: basis.sequence, slot: basis.slot, removed };
            file.write(disk, sequence, &self.encode(disk, head, Some(named)).await.0).await?;
            file.basis.spent = spent;
        } else {
            let ((whole, entries), slot) = (self.encode(disk, head.clone(), None).await, !basis.slot);
            basis.write_next(disk, sequence, whole).await?;
            let named = Reference { sequence, slot, removed: Vec::new() };
            file.write(disk, sequence, &table::encode_changes(&head, std::iter::empty(), Some(named))).await?;
            (file.basis.sequence, file.basis.slot, file.basis.spent) = (sequence, slot, 0);
            let old = std::mem::replace(&mut file.basis.entries, Arc::new(entries));
            disk.compute(move || drop(old)).await;
        }
        Ok(())
    }

    /// The differences from the named basis; without one, all entries.
    async fn encode<D: Disk>(self, disk: &D, head: TableHead, named: Option<Reference>) -> (EncodedTable, Entries) {
        let Draft { basis, same, changed: mut entries, count } = self;
        let count = if named.is_some() { entries.len() } else { count };
        let encode = move || {
            if named.is_none() {
                entries.extend(same.iter().zip(&*basis).filter(|(same, _)| **same == Some(true)).map(|(_, entry)| entry.clone()));
            }
            entries.sort_by_key(|(tp, _)| *tp);
            (table::encode_changes(&head, entries.iter().map(|(tp, entry)| (*tp, entry)), named), entries)
        };
        if count <= SMALL_ENTRIES_MAX { encode() } else { disk.compute(encode).await }
    }
}
