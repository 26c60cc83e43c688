//! The files of a partition in a cut. Before the commit, indexes and checksums are shortened, which leaves them right for the uncut log.
//! After it, and again at a start that finds the cut unfinished, `trim` removes the batches. Nothing here flushes.

use std::path::Path;

use coreline_wire::ids::Position;

use crate::checkpoint::table::{CheckpointEntry, RecoveryPoint, SavedProducers};
use crate::error::{StorageError, StorageResult};
use crate::io::{Disk, DiskFile, IoResult, OpenMode, padded};
use crate::log::index_loader::{self, IndexToSave};
use crate::log::producer_state::ProducerTable;
use crate::log::shard_logs::ShardLogs;
use crate::log::{LogInner, sums};
use crate::segment::name::{self, FileKind};
use crate::segment::sums::{SUM_BLOCK_BYTES, sign};

/// Bytes that are copied at once, a multiple of any alignment.
const COPY_BYTES: u32 = 512 << 10;
/// Times that checksums are loaded; they may be unloaded meanwhile when memory is short.
const ATTEMPTS_MAX: usize = 16;

/// Makes sure that the index files of the point's segment cover nothing after it. Returns how far they reach.
pub(super) async fn shorten_indexes<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, point: RecoveryPoint) -> StorageResult<u32> {
    let base = point.segment_base;
    index_loader::ensure(store, log, base).await?;
    let shortened = {
        let mut state = log.state.borrow_mut();
        let segment = state.segments.get_mut(base).ok_or(StorageError::Closed)?;
        if (1..=point.position).contains(&segment.index_saved) || planted!(IndexNotCut) {
            return Ok(segment.index_saved.min(point.position));
        }
        let was_saved = std::mem::take(&mut segment.index_saved) > 0;
        (was_saved && segment.index_from == 0).then(|| segment.index.cut(point.position, point.offset))
    };
    for file in [name::offset_index_file(base), name::time_index_file(base)] {
        store.poison.guard(store.disk.remove_file(&log.path(&file)).await)?;
    }
    if let Some((mut index, resume)) = shortened {
        index_loader::extend(store, log, base, &mut index, resume..point.position).await?;
        if !index.has_gaps {
            index_loader::save(store, log, base, IndexToSave::up_to(point, index)).await?;
        }
    }
    Ok(log.state.borrow().segments.get(base).map_or(0, |s| s.index_saved))
}

/// Leaves exactly the whole blocks below the point in the checksum file of its segment.
pub(super) async fn shorten_sums<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, point: RecoveryPoint) -> StorageResult<()> {
    let (base, blocks) = (point.segment_base, point.position / SUM_BLOCK_BYTES);
    let (path, end) = (log.path(&name::sums_file(base)), blocks * SUM_BLOCK_BYTES);
    for _ in 0..ATTEMPTS_MAX {
        store.segment(log, base).load_sums().await?;
        let encoded = {
            let mut state = log.state.borrow_mut();
            let segment = state.segments.get_mut(base).ok_or(StorageError::Closed)?;
            segment.sums_saved = segment.sums_saved.min(end);
            let resume = segment.index.offsets.floor_by_position(Position::from(end)).map_or(0, |entry| entry.position);
            segment.sums.clone().cut(blocks).encode(base, sums::UNKNOWN_OFFSET, resume)
        };
        match encoded {
            Some(_) if blocks == 0 => return store.poison.guard(store.disk.remove_file(&path).await),
            Some(bytes) => return store.poison.guard_unless_full(store.disk.write_file_unsynced(&path, &sign(bytes, log.tp)).await),
            None => {}
        }
    }
    Err(StorageError::corrupt(&path, None, "cannot load the checksums of the segment"))
}

/// Copies the bytes below the point to a new file. Shortening the segment's own file would change pages that a socket may still send.
pub(super) async fn copy<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>, point: RecoveryPoint) -> StorageResult<()> {
    let path = log.path(&name::kept_file(point.segment_base));
    store.check_space_for(&log.dir, u64::from(point.position)).await?;
    store.poison.guard_unless_full(store.disk.remove_file(&path).await)?;
    let file = store.poison.guard_unless_full(store.disk.open(&path, OpenMode::CreateNew).await)?;
    let copied = async {
        for from in (0..point.position).step_by(COPY_BYTES as usize) {
            let to = point.position.min(from + COPY_BYTES);
            let bytes = store.segment(log, point.segment_base).read_range(from, to).await?.ok_or(StorageError::Closed)?;
            store.poison.guard_unless_full(file.write_at(padded(&store.disk, &bytes), u64::from(from)).await)?;
        }
        Ok(())
    };
    let copied = copied.await;
    if copied.is_err() {
        file.will_be_removed();
        store.poison.guard_unless_full(store.disk.remove_file(&path).await)?;
    }
    copied
}

/// Puts the copy in the place of its segment. Both have the same bytes below the point, so a crash may leave either.
pub(super) async fn use_copy<D: Disk>(disk: &D, dir: &Path, point: RecoveryPoint) -> IoResult<()> {
    disk.rename(&dir.join(name::kept_file(point.segment_base)), &dir.join(name::log_file(point.segment_base))).await
}

/// Removes everything after the entry's recovery point from the files, and the segments and producer snapshots that the entry does not
/// need; repeatable.
pub(crate) async fn trim<D: Disk>(disk: &D, dir: &Path, entry: &CheckpointEntry) -> IoResult<()> {
    let point = entry.point;
    let may_have_transactions = match &entry.producers {
        SavedProducers::None => false,
        SavedProducers::Inline(snapshot) => ProducerTable::has_transactions(snapshot),
        SavedProducers::File(_) | SavedProducers::Amended(..) => true,
    };
    for file in disk.list_dir(dir).await? {
        let path = dir.join(&file.name);
        let kind = name::parse(&file.name);
        let stays = match kind {
            FileKind::Log(base) | FileKind::OffsetIndex(base) | FileKind::TimeIndex(base) | FileKind::Sums(base) => {
                entry.keeps_segment(base)
            }
            FileKind::ProducerSnapshot(offset) => entry.producers.file() == Some(offset),
            FileKind::Aborted(last) => last < point.offset && may_have_transactions,
            FileKind::Kept(_) => false,
            FileKind::Compacted(..) | FileKind::CompactedSums(..) | FileKind::Other => true,
        };
        if !stays {
            disk.remove_file(&path).await?;
        } else if kind == FileKind::Log(point.segment_base) && file.size_bytes > u64::from(point.position) {
            disk.open(&path, OpenMode::ReadWrite).await?.truncate(u64::from(point.position)).await?;
        }
    }
    Ok(())
}
