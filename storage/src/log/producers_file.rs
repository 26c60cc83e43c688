//! Where the producers of a log are saved: in the checkpoint table when they are few, else in a file of their own (`PROD`).
//! While few of many are active, the file stays and the table has an amendment to it.

use std::path::Path;

use coreline_wire::ids::Offset;

use super::producer_state::ProducerTable;
use super::saved::SavedProducers;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::segment::name;
use crate::snapshot_file::{SnapshotKind, open_envelope, seal_envelope};

/// The saved producers and the offset up to which they are known; `Ok(None)` never stands for damage.
pub(crate) async fn load_producers<D: Disk>(
    disk: &D,
    dir: &Path,
    saved: &SavedProducers,
) -> StorageResult<Option<(ProducerTable, Offset)>> {
    match saved {
        SavedProducers::None => Ok(Some((ProducerTable::default(), Offset::ZERO))),
        SavedProducers::Inline(bytes) => {
            let decoded = ProducerTable::decode(bytes)
                .map_err(|why| StorageError::corrupt(dir, None, format!("producers in the checkpoint: {why}")))?;
            Ok(Some(decoded))
        }
        SavedProducers::File(offset) | SavedProducers::Amended(offset, _) => {
            let path = dir.join(name::producer_snapshot_file(*offset));
            let bytes = disk.read_file(&path, PRODUCERS_BYTES_MAX).await?.ok_or_else(|| StorageError::corrupt(&path, None, "missing"))?;
            let snapshot = open_envelope(&path, &bytes, PRODUCERS_KIND, PRODUCERS_VERSION)?;
            let decode = |bytes| ProducerTable::decode(bytes).map_err(|why| StorageError::corrupt(&path, None, why));
            let mut decoded = decode(&snapshot.bytes)?;
            if let SavedProducers::Amended(_, amendment) = saved {
                let (later, covered) = decode(amendment)?;
                decoded.0.amend(later);
                decoded.1 = covered;
            }
            Ok(Some(decoded))
        }
    }
}

/// Saves the producers known up to `offset`; durable with the next sync of the file system.
pub(crate) async fn save_producers<D: Disk>(disk: &D, dir: &Path, table: &ProducerTable, offset: Offset) -> StorageResult<SavedProducers> {
    if table.is_empty() {
        return Ok(SavedProducers::None);
    }
    let bytes = table.encode(offset);
    if bytes.len() <= PRODUCERS_INLINE_BYTES_MAX {
        return Ok(SavedProducers::Inline(bytes));
    }
    disk.write_file_unsynced(&dir.join(name::producer_snapshot_file(offset)), &file_content(&bytes, offset)).await?;
    Ok(SavedProducers::File(offset))
}

/// An amendment to the file of the offset `since`, unless it is large, or those before it (`spent` bytes) have cost as much as a new file.
pub(crate) fn amendment(table: &ProducerTable, since: Offset, end: Offset, spent: usize) -> Option<Vec<u8>> {
    let whole = table.least_bytes();
    (since < end && spent < whole).then(|| table.encode_since(since, end)).filter(|bytes| bytes.len() <= AMENDMENT_BYTES_MAX.min(whole / 4))
}

/// Makes one snapshot of a file and its amendment, which every release reads; durable with the next sync of the file system. `None` if
/// there is no amendment, or it has to stay because a file cannot be read or written.
pub(crate) async fn fold<D: Disk>(disk: &D, dir: &Path, saved: &SavedProducers) -> Option<SavedProducers> {
    let SavedProducers::Amended(..) = saved else { return None };
    let (table, covered) = load_producers(disk, dir, saved).await.ok()??;
    save_producers(disk, dir, &table, covered).await.ok()
}

/// The file of a snapshot, in the oldest version that can hold it.
pub(crate) fn file_content(snapshot: &[u8], offset: Offset) -> Vec<u8> {
    let version = if ProducerTable::has_transactions(snapshot) { PRODUCERS_VERSION } else { 1 };
    seal_envelope(PRODUCERS_KIND, version, offset.get() as u64, snapshot)
}

/// Kind of a producer snapshot file.
pub(crate) const PRODUCERS_KIND: SnapshotKind = *b"PROD";
/// Newest version of its content; that of a snapshot with transactions.
pub(crate) const PRODUCERS_VERSION: u32 = 2;
/// A producer snapshot up to this size lies in the checkpoint table itself, which saves a file per partition and cycle.
pub(crate) const PRODUCERS_INLINE_BYTES_MAX: usize = 1024;
/// Largest amendment, which each table may repeat.
const AMENDMENT_BYTES_MAX: usize = 16 << 10;
/// Largest producer snapshot that is read, bytes.
const PRODUCERS_BYTES_MAX: usize = 512 << 20;
