//! Repairs the store of a stopped broker: keeps every sound batch of its segments and journals at its offset, and lists the lost offsets.
//!
//! [`survey`] reads and decides. [`Plan::stage`] writes the new files beside the old ones, and [`commit`] exchanges them. The result has
//! one checkpoint table and an empty journal. It is a tool's code: it blocks, and the caller holds the directory's lock.
//!
//! | file | owns |
//! |---|---|
//! | `journaled` | which bytes of which segment the journals have |
//! | `source` | a segment's file with those bytes laid over it |
//! | `batches` | finding the sound batches in it |
//! | `gap` | what takes the place of lost offsets |
//! | `partition` | the plan for one partition |
//! | `staging` | the new files, and their exchange |

mod batches;
mod gap;
mod journaled;
mod partition;
mod source;
mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use coreline_wire::ids::{LeaderEpoch, TopicPartition};
use futures_lite::future::block_on;

use crate::checkpoint::table::{self, CheckpointTable, Covered};
use crate::data_dir::DataDir;
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, OfflineDisk};
use crate::snapshot_file::open_envelope;
use journaled::Journaled;
use partition::PartitionPlan;
pub use staging::{commit, finish, is_interrupted};

/// How much of a partition is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Every sound batch.
    Everything,
    /// The batches before the first loss. A replica with a hole would count as complete, but one that ends early catches up.
    Prefix,
    /// Its topic is deleted: the files are left to the next start.
    Nothing,
}

/// What a repair makes of a partition.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Number of records that are kept.
    pub records: u64,
    /// The offsets that are lost, with the segment that should have them.
    pub lost: Vec<(Range<i64>, PathBuf)>,
    /// With [`Keep::Prefix`]: the offset at which the log now ends, if it was longer.
    pub cut_at: Option<i64>,
    /// Producer and first offset of transactions that count as aborted, because their outcome may be among the lost offsets.
    pub aborted: Vec<(i64, i64)>,
    /// The same for those for which the lost offsets have no room for a marker. The producer's next marker decides them.
    pub undecided: Vec<(i64, i64)>,
    /// The offset after the last batch.
    pub end: i64,
    /// The newest leader epoch of its batches.
    pub epoch: Option<LeaderEpoch>,
    /// The highest producer id of its batches.
    pub producer_id: Option<i64>,
}

/// The repair of one data directory.
#[must_use]
pub struct Plan {
    dir: DataDir,
    memory_dir: PathBuf,
    /// The newest readable entry of each partition.
    table: CheckpointTable,
    covers: Vec<Covered>,
    /// The entries that stay as they are.
    moving: CheckpointTable,
    partitions: BTreeMap<TopicPartition, PartitionPlan>,
}

/// Reads the whole store and changes nothing. `progress` gets the number of bytes read since its last call.
pub fn survey(
    dir: &DataDir,
    memory_dir: &Path,
    keep: &dyn Fn(TopicPartition) -> Keep,
    progress: &mut dyn FnMut(u64),
) -> StorageResult<Plan> {
    let (table, covers) = readable_tables(dir)?;
    let mut plan =
        Plan { dir: dir.clone(), memory_dir: memory_dir.to_owned(), table, covers, moving: BTreeMap::new(), partitions: BTreeMap::new() };
    let mut left = BTreeSet::from_iter(block_on(dir.list_partitions(&OfflineDisk))?);
    left.extend(plan.table.iter().filter(|(_, entry)| !entry.is_given_up()).map(|(tp, _)| *tp));
    // A partition on its way between two directories has no files here yet, or none any more.
    let moving = source::list(&dir.root().join("moving"))?;
    let moving = moving.iter().filter_map(|entry| DataDir::parse_partition(entry.name.rsplit_once('.')?.0));
    let moving = BTreeSet::from_iter(moving.filter(|tp| !dir.partition(*tp).exists()));
    plan.moving = moving.iter().filter_map(|tp| Some((*tp, plan.table.get(tp)?.clone()))).collect();
    let keep = |tp| if moving.contains(&tp) { Keep::Nothing } else { keep(tp) };
    let mut from = Some(TopicPartition::default());
    while let Some(first) = from {
        let mut journaled = Journaled::read(&plan, first)?;
        from = journaled.until;
        left.extend(journaled.partitions());
        for tp in left.range(first..).copied().take_while(|tp| from.is_none_or(|until| *tp < until)).filter(|tp| keep(*tp) != Keep::Nothing)
        {
            let planned = partition::plan(&dir.partition(tp), (tp, keep(tp)), plan.table.get(&tp), &journaled.take(tp), progress)?;
            plan.partitions.insert(tp, planned);
        }
    }
    Ok(plan)
}

impl Plan {
    /// What becomes of each partition.
    pub fn outcomes(&self) -> impl Iterator<Item = (TopicPartition, &Outcome)> {
        self.partitions.iter().map(|(tp, plan)| (*tp, &plan.outcome))
    }

    /// The disk space that the repair takes.
    pub fn bytes_needed(&self) -> u64 {
        self.segments().map(|segment| if segment.is_copied { segment.size } else { segment.size.saturating_sub(segment.file.size) }).sum()
    }

    /// The bytes that [`Plan::stage`] reports as its progress.
    pub fn bytes_staged(&self) -> u64 {
        self.segments().map(|segment| segment.size).sum()
    }

    fn segments(&self) -> impl Iterator<Item = &partition::SegmentPlan> {
        self.partitions.values().flat_map(|plan| &plan.segments)
    }
}

/// Merges every copy of a table that can be read. An older one only knows less of what is lost.
fn readable_tables(dir: &DataDir) -> StorageResult<(CheckpointTable, Vec<Covered>)> {
    let mut tables = Vec::new();
    for name in BTreeSet::from_iter(block_on(table::table_names(&OfflineDisk, dir)).unwrap_or_default()) {
        let copy = |ending| {
            let path = dir.checkpoints().join(format!("{name}.{ending}"));
            let bytes = block_on(OfflineDisk.read_file(&path, table::TABLE_BYTES_MAX)).ok()??;
            let snapshot = open_envelope(&path, &bytes, table::KIND, u32::MAX).ok()?;
            table::decode(snapshot.version, &snapshot.bytes).ok()
        };
        match block_on(table::CheckpointFile::open(&OfflineDisk, dir, &name)) {
            Ok((file, found)) => tables.extend(found.map(|found| (file.head(file.sequence(), file.covers().to_vec()), found))),
            Err(error @ StorageError::NewerFormat { .. }) => return Err(error),
            Err(_) => tables.extend(["a", "b"].into_iter().filter_map(copy)),
        }
    }
    tables.sort_by_key(|(head, _)| head.sequence);
    let base = tables.iter().rposition(|(head, _)| head.name == table::BASE_NAME).unwrap_or(0);
    let covers = tables.iter().flat_map(|(head, _)| head.covers.iter().copied()).collect();
    let mut merged = CheckpointTable::new();
    tables.into_iter().skip(base).for_each(|(_, table)| merged.extend(table));
    Ok((merged, covers))
}
