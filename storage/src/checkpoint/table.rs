//! The checkpoint table: for each partition the recovery point, up to which its segments are durable, with checksums, leader epochs and
//! producers.
//!
//! There is one table per journal (`checkpoint/<journal id>`) and one that recovery writes (`checkpoint/base`). If several tables have an
//! entry for a partition, the table with the highest sequence wins. A table contains its name and the journal frames that it covers, so
//! that a start notices a table that was replaced by another or an older one. Content: rkyv in the checksummed envelope of `snapshot_file`.
//! Callers: `cycle.rs` (writes), recovery (reads).

use std::collections::BTreeMap;
use std::path::PathBuf;

use coreline_wire::ids::{LeaderEpoch, Offset, TopicId, TopicPartition};
use rkyv::rancor;

use super::basis::{Basis, Reference};
use crate::data_dir::DataDir;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::journal::{FrameId, Ticket};
use crate::log::leader_epoch::{EpochStart, LeaderEpochs};
use crate::log::producer_state::ProducerTable;
pub use crate::log::saved::{CheckpointEntry, RecoveryPoint, SavedCut, SavedProducers};
use crate::segment::sums::SavedSums;
use crate::snapshot_file::{SnapshotFile, SnapshotKind};

/// Entries of one table.
pub type CheckpointTable = BTreeMap<TopicPartition, CheckpointEntry>;

/// A table as it lies on the disk.
#[derive(Debug)]
pub struct CheckpointFile {
    file: SnapshotFile,
    sequence: u64,
    name: String,
    /// The one that is there when another should be.
    alone: Option<PathBuf>,
    covers: Vec<Covered>,
    /// Of the newest content.
    version: u32,
    pub(super) basis: Basis,
}

/// Frames of a journal that a table makes no longer needed, with those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Covered {
    /// The journal.
    pub journal: u64,
    /// Its generation.
    pub generation: u64,
    /// Frames of this generation up to here, and all of earlier ones.
    pub up_to: u64,
}

/// What a table says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableHead {
    /// Higher than that of every table before it.
    pub sequence: u64,
    /// Its name, without generation.
    pub name: String,
    /// Frames of journals that are not needed any more because of it.
    pub covers: Vec<Covered>,
}

impl CheckpointFile {
    /// Opens a table: the file for writing, and what it holds (with its sequence). A damaged file is an error that names it: a table is
    /// never taken for empty because it cannot be read.
    pub async fn open<D: Disk>(disk: &D, dir: &DataDir, name: &str) -> StorageResult<(CheckpointFile, Option<CheckpointTable>)> {
        let (file, snapshot) = SnapshotFile::open(disk, &dir.checkpoints(), name, KIND, VERSION_WITH_CHANGES, TABLE_BYTES_MAX).await?;
        let (name, mut basis) = (name.to_string(), Basis::new(dir.checkpoints(), name));
        let Some(snapshot) = snapshot else {
            return Ok((CheckpointFile { file, sequence: 0, name, alone: None, covers: Vec::new(), version: 0, basis }, None));
        };
        let path = snapshot.path.clone();
        // The damaged generation may have been the newer one: then what is left does not match the journal any more.
        if let Some(damaged) = snapshot.damaged {
            let why = format!(
                "the other copy of this file cannot be read and may be newer ({damaged}). Restore the data directory from a backup"
            );
            return Err(StorageError::corrupt(&path, None, why));
        }
        snapshot.check_version(VERSION)?;
        let (head, mut table, reference) =
            decode_changes(snapshot.version, &snapshot.bytes).map_err(|why| StorageError::corrupt(&path, None, why))?;
        if head.name != name {
            let why = format!("the file is a copy of the checkpoint table {:?}. Restore the data directory from a backup", head.name);
            return Err(StorageError::corrupt(&path, None, why));
        }
        if let Some(reference) = reference {
            table = basis.read(disk, &reference, table).await?;
        }
        let (alone, version) = (snapshot.alone.then_some(path), snapshot.version);
        Ok((CheckpointFile { file, sequence: head.sequence, name, alone, covers: head.covers, version, basis }, Some(table)))
    }

    /// Refuses a table whose other generation is gone: that may have been the newer one. Not for a table that a newer one covers: it was
    /// being removed.
    pub(crate) fn check_alone(&self) -> StorageResult<()> {
        let why = "the other copy of this file is missing and may have been newer. Restore the data directory from a backup";
        self.alone.as_ref().map_or(Ok(()), |path| Err(StorageError::corrupt(path, None, why)))
    }

    /// Frames of journals that are not needed any more because of it; none when there is no table.
    pub fn covers(&self) -> &[Covered] {
        &self.covers
    }

    /// What the next write, under `sequence`, says of itself.
    pub fn head(&self, sequence: u64, covers: Vec<Covered>) -> TableHead {
        TableHead { sequence, name: self.name.clone(), covers }
    }

    /// Its name: `base`, or a journal's id.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sequence of the newest content, 0 when there is none.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Makes the next write's sequence at least one above `sequence`.
    pub fn start_after(&mut self, sequence: u64) {
        self.sequence = self.sequence.max(sequence);
    }

    /// Writes the table durably under a sequence above all that were written before.
    pub async fn write<D: Disk>(&mut self, disk: &D, sequence: u64, content: &EncodedTable) -> StorageResult<()> {
        assert!(sequence > self.sequence, "checkpoint sequence {} after {}", sequence, self.sequence);
        self.file.write(disk, content.version, &content.bytes).await?;
        (self.sequence, self.version) = (sequence, content.version);
        Ok(())
    }

    /// Writes all entries of a table, without a basis.
    pub(crate) async fn write_all<D: Disk>(&mut self, disk: &D, head: TableHead, table: &CheckpointTable) -> StorageResult<()> {
        self.write(disk, head.sequence, &encode(&head, table.iter().map(|(tp, entry)| (*tp, entry)))).await
    }

    /// Whether the newest content has a basis or amended producers.
    pub(super) fn has_changes(&self) -> bool {
        self.version == VERSION_WITH_CHANGES
    }

    /// Removes the table.
    pub async fn remove<D: Disk>(&mut self, disk: &D) -> StorageResult<()> {
        self.file.remove(disk).await?;
        self.basis.remove(disk).await
    }
}

/// Name of the table that recovery writes.
pub(crate) const BASE_NAME: &str = "base";

/// Names of the tables in the data directory, without generation.
pub(crate) async fn table_names<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<Vec<String>> {
    let mut names: Vec<String> = Vec::new();
    for entry in disk.list_dir(&dir.checkpoints()).await? {
        if let Some((name, "a" | "b")) = entry.name.rsplit_once('.')
            && names.last().is_none_or(|last| last != name)
        {
            names.push(name.to_string());
        }
    }
    Ok(names)
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct TableOnDisk {
    sequence: u64,
    name: String,
    /// (journal, generation, up to)
    covers: Vec<(u64, u64, u64)>,
    entries: Vec<EntryOnDisk>,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct EntryOnDisk {
    topic: [u8; 16],
    partition: i32,
    log_start: i64,
    /// See [`pack_watermark`].
    high_watermark: i64,
    segment_base: i64,
    position: u32,
    offset: i64,
    sums_first: u32,
    sums: Vec<u32>,
    /// -1 when it is not known.
    sums_prefix: i64,
    epochs: Vec<(i32, i64)>,
    /// Offset in the name of the producer snapshot file, -1 for none.
    producers_file: i64,
    producers_inline: Vec<u8>,
}

/// The content of versions 4 and 5.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct TableWithCutsOnDisk {
    table: TableOnDisk,
    cuts: Vec<CutOnDisk>,
}

/// The content of version 6.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct ChangesOnDisk {
    content: TableWithCutsOnDisk,
    basis: Option<Reference>,
}

#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct CutOnDisk {
    topic: [u8; 16],
    partition: i32,
    journal: u64,
    generation: u64,
    frame: u64,
    unfinished: bool,
}

/// The content of a table's file.
#[derive(Clone, Debug)]
pub struct EncodedTable {
    /// Its format version: the oldest that can hold it.
    pub version: u32,
    /// Its bytes.
    pub bytes: Vec<u8>,
}

/// Bytes of a table.
pub fn encode<'a>(head: &TableHead, entries: impl Iterator<Item = (TopicPartition, &'a CheckpointEntry)>) -> EncodedTable {
    encode_changes(head, entries, None)
}

/// The same for a table that may have only what differs from a basis.
pub(super) fn encode_changes<'a>(
    head: &TableHead,
    entries: impl Iterator<Item = (TopicPartition, &'a CheckpointEntry)>,
    basis: Option<Reference>,
) -> EncodedTable {
    let mut cuts = Vec::new();
    let entries = entries
        .inspect(|(tp, e)| {
            cuts.extend(e.cut.map(|SavedCut { journal, frame, unfinished }| CutOnDisk {
                topic: tp.topic.0,
                partition: tp.partition,
                journal,
                generation: frame.generation,
                frame: frame.sequence.0,
                unfinished,
            }));
        })
        .map(|(tp, e)| EntryOnDisk {
            topic: tp.topic.0,
            partition: tp.partition,
            log_start: e.log_start.get(),
            high_watermark: pack_watermark(e),
            segment_base: e.point.segment_base.get(),
            position: e.point.position,
            offset: e.point.offset.get(),
            sums_first: e.sums.first,
            sums: e.sums.full.clone(),
            sums_prefix: e.sums.prefix.map_or(-1, i64::from),
            epochs: e.epochs.entries().iter().map(|s| (s.epoch.get(), s.start_offset.get())).collect(),
            producers_file: e.producers.file().map_or(-1, Offset::get),
            producers_inline: match &e.producers {
                SavedProducers::Inline(bytes) | SavedProducers::Amended(_, bytes) => bytes.clone(),
                SavedProducers::None | SavedProducers::File(_) => Vec::new(),
            },
        })
        .collect();
    let covers = head.covers.iter().map(|c| (c.journal, c.generation, c.up_to)).collect();
    let table = TableOnDisk { sequence: head.sequence, name: head.name.clone(), covers, entries };
    let has_transactions = table.entries.iter().any(|entry| ProducerTable::has_transactions(&entry.producers_inline));
    let has_changes = basis.is_some() || table.entries.iter().any(|entry| entry.producers_file != -1 && !entry.producers_inline.is_empty());
    let (version, bytes) = match (has_transactions, cuts.is_empty()) {
        _ if has_changes => {
            (VERSION_WITH_CHANGES, rkyv::to_bytes::<rancor::Error>(&ChangesOnDisk { content: TableWithCutsOnDisk { table, cuts }, basis }))
        }
        (false, true) => (VERSION, rkyv::to_bytes::<rancor::Error>(&table)),
        (false, false) => (VERSION_WITH_CUTS, rkyv::to_bytes::<rancor::Error>(&TableWithCutsOnDisk { table, cuts })),
        (true, _) => (VERSION_WITH_TRANSACTIONS, rkyv::to_bytes::<rancor::Error>(&TableWithCutsOnDisk { table, cuts })),
    };
    EncodedTable { version, bytes: bytes.expect("plain data into memory does not fail").into_vec() }
}

/// The high watermark, or a negative number that also has the end of the acknowledged records above it. An earlier release takes that for
/// a hint that is too low and begins with the log start, so a node can go back.
fn pack_watermark(entry: &CheckpointEntry) -> i64 {
    if !entry.has_lone_records() {
        return entry.high_watermark.get();
    }
    // Both bounds err on the safe side. The journal has what lies above the recovery point.
    let below_point = (entry.point.offset - entry.lone_end).clamp(0, u16::MAX.into());
    !((entry.high_watermark.get().min(i64::MAX >> u16::BITS) << u16::BITS) | below_point)
}

/// The high watermark and the lone end of an entry whose recovery point has this offset.
fn unpack_watermark(packed: i64, point: i64) -> (Offset, Offset) {
    match packed {
        0.. => (Offset::new(packed), Offset::ZERO),
        _ => (Offset::new(!packed >> u16::BITS), Offset::new(point.saturating_sub(!packed & i64::from(u16::MAX)))),
    }
}

/// Reads a table's bytes, which must be aligned for rkyv. An error text for what `encode` cannot have written.
pub fn decode(version: u32, bytes: &[u8]) -> Result<(TableHead, CheckpointTable), String> {
    decode_changes(version, bytes).map(|(head, table, _)| (head, table))
}

fn decode_changes(version: u32, bytes: &[u8]) -> Result<(TableHead, CheckpointTable, Option<Reference>), String> {
    let mut basis = None;
    let content = match version {
        ..VERSION_WITH_CUTS => {
            rkyv::from_bytes::<TableOnDisk, rancor::Error>(bytes).map(|table| TableWithCutsOnDisk { table, cuts: Vec::new() })
        }
        VERSION_WITH_CHANGES => rkyv::from_bytes::<ChangesOnDisk, rancor::Error>(bytes).map(|changes| {
            basis = changes.basis;
            changes.content
        }),
        _ => rkyv::from_bytes::<TableWithCutsOnDisk, rancor::Error>(bytes),
    };
    let TableWithCutsOnDisk { table, cuts } = content.map_err(|e| e.to_string())?;
    let covers = table.covers.into_iter().map(|(journal, generation, up_to)| Covered { journal, generation, up_to }).collect();
    let head = TableHead { sequence: table.sequence, name: table.name, covers };
    let mut entries = CheckpointTable::new();
    for e in table.entries {
        let tp = TopicPartition { topic: TopicId(e.topic), partition: e.partition };
        let start = |(epoch, offset)| EpochStart { epoch: LeaderEpoch::new(epoch), start_offset: Offset::new(offset) };
        let epochs = e.epochs.into_iter().map(start).collect();
        let (high_watermark, lone_end) = unpack_watermark(e.high_watermark, e.offset);
        let entry = CheckpointEntry {
            log_start: Offset::new(e.log_start),
            high_watermark,
            lone_end,
            point: RecoveryPoint { segment_base: Offset::new(e.segment_base), position: e.position, offset: Offset::new(e.offset) },
            sums: SavedSums { first: e.sums_first, full: e.sums, prefix: u32::try_from(e.sums_prefix).ok() },
            epochs: LeaderEpochs::from_entries(epochs).map_err(|why| format!("{tp}: {why}"))?,
            producers: match (e.producers_file, e.producers_inline) {
                (-1, inline) if inline.is_empty() => SavedProducers::None,
                (-1, inline) => SavedProducers::Inline(inline),
                (offset, inline) if inline.is_empty() => SavedProducers::File(Offset::new(offset)),
                (offset, amendment) => SavedProducers::Amended(Offset::new(offset), amendment),
            },
            cut: None,
        };
        if entry.log_start < Offset::ZERO || entry.point.segment_base < Offset::ZERO || entry.point.offset < entry.point.segment_base {
            return Err(format!("{tp}: impossible offsets"));
        }
        // At the front of a segment nothing lies before the point but the segment's own first offset: logs have no gap at their end.
        if entry.point.position == 0 && entry.point.offset != entry.point.segment_base {
            return Err(format!("{tp}: offset {} at the front of segment {}", entry.point.offset, entry.point.segment_base));
        }
        if entries.insert(tp, entry).is_some() {
            return Err(format!("{tp} twice"));
        }
    }
    for CutOnDisk { topic, partition, journal, generation, frame, unfinished } in cuts {
        let tp = TopicPartition { topic: TopicId(topic), partition };
        let entry = entries.get_mut(&tp).ok_or_else(|| format!("{tp}: a truncation without an entry"))?;
        entry.cut = Some(SavedCut { journal, frame: FrameId { generation, sequence: Ticket(frame) }, unfinished });
    }
    Ok((head, entries, basis))
}

pub(crate) const KIND: SnapshotKind = *b"CKPT";
/// Of a table without cuts; the oldest version that a release wrote, too.
const VERSION: u32 = 3;
/// Of a table with cuts. A release that does not know them must refuse it, or it would recover removed records.
const VERSION_WITH_CUTS: u32 = 4;
/// The same content with transactions in a producer snapshot. A release that does not know them would show aborted records.
const VERSION_WITH_TRANSACTIONS: u32 = 5;
/// Of a table with a basis or amended producers. A clean stop leaves none.
pub(super) const VERSION_WITH_CHANGES: u32 = 6;
/// Largest table, bytes: about a million partitions with small producer snapshots.
pub(crate) const TABLE_BYTES_MAX: usize = 512 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(offset: i64) -> CheckpointEntry {
        CheckpointEntry {
            log_start: Offset::new(5),
            high_watermark: Offset::new(9),
            lone_end: Offset::ZERO,
            point: RecoveryPoint { segment_base: Offset::new(5), position: 4711, offset: Offset::new(offset) },
            sums: SavedSums { first: 3, full: vec![1, 2], prefix: Some(77) },
            epochs: LeaderEpochs::from_entries(vec![EpochStart { epoch: LeaderEpoch::new(1), start_offset: Offset::new(5) }]).unwrap(),
            producers: SavedProducers::Inline(vec![1, 2, 3]),
            cut: None,
        }
    }

    fn head(sequence: u64) -> TableHead {
        let covers = vec![Covered { journal: 0xab, generation: 3, up_to: 77 }, Covered { journal: 7, generation: 1, up_to: u64::MAX }];
        TableHead { sequence, name: BASE_NAME.to_string(), covers }
    }

    fn aligned(bytes: &[u8]) -> rkyv::util::AlignedVec<16> {
        let mut aligned = rkyv::util::AlignedVec::<16>::new();
        aligned.extend_from_slice(bytes);
        aligned
    }

    #[test]
    fn a_table_round_trips() {
        let tp = |p| TopicPartition { topic: TopicId([7; 16]), partition: p };
        let mut table: CheckpointTable = [
            (tp(0), entry(10)),
            (tp(1), CheckpointEntry { producers: SavedProducers::File(Offset::new(44)), ..entry(11) }),
            (tp(2), CheckpointEntry::empty(Offset::new(0))),
            (tp(3), CheckpointEntry { lone_end: Offset::new(11), ..entry(14) }),
        ]
        .into();
        let cut = SavedCut { journal: 0xab, frame: FrameId { generation: 3, sequence: Ticket(80) }, unfinished: true };
        for (version, cut) in [(3, None), (4, Some(cut))] {
            table.get_mut(&tp(1)).unwrap().cut = cut;
            let encoded = encode(&head(3), table.iter().map(|(tp, e)| (*tp, e)));
            assert_eq!(encoded.version, version);
            assert_eq!(decode(version, &aligned(&encoded.bytes)), Ok((head(3), table.clone())));
        }
    }

    #[test]
    fn impossible_tables_are_refused() {
        let tp = TopicPartition::default();
        for bad in [entry(4), CheckpointEntry { log_start: Offset::new(-1), ..entry(10) }] {
            assert!(decode(3, &aligned(&encode(&head(1), [(tp, &bad)].into_iter()).bytes)).is_err());
        }
        let ahead =
            CheckpointEntry { point: RecoveryPoint { segment_base: Offset::new(5), position: 0, offset: Offset::new(6) }, ..entry(10) };
        assert!(decode(3, &aligned(&encode(&head(1), [(tp, &ahead)].into_iter()).bytes)).unwrap_err().contains("front of segment 5"));
        let twice = aligned(&encode(&head(1), [(tp, &entry(10)), (tp, &entry(11))].into_iter()).bytes);
        assert!(decode(3, &twice).unwrap_err().contains("twice"));
        assert!(decode(3, &twice[..10]).is_err());
    }
}
