//! The files of aborted transactions (`ABRT`): checkpoints write and remove them, readers and compaction read them.
//!
//! A file counts only while the producer snapshot names it, so a lost file is never taken for "none aborted".

use std::path::Path;

use super::LogInner;
use super::aborted::{Aborted, AbortedFile, decode_list, encode_list};
use super::fields::Fields;
use super::shard_logs::ShardLogs;
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::segment::name::{self, FileKind};
use crate::snapshot_file::{SnapshotKind, open_envelope, seal_envelope};

const KIND: SnapshotKind = *b"ABRT";
const VERSION: u32 = 1;
/// Largest file that is read, bytes.
const FILE_BYTES_MAX: usize = 1 << 20;

/// Reads a file and compares it with its summary.
pub(crate) async fn read<D: Disk>(disk: &D, dir: &Path, file: AbortedFile) -> StorageResult<Vec<Aborted>> {
    let path = dir.join(name::aborted_file(file.last_offset));
    let bytes = disk.read_file(&path, FILE_BYTES_MAX).await?.ok_or_else(|| StorageError::corrupt(&path, None, "missing"))?;
    let content = open_envelope(&path, &bytes, KIND, VERSION)?;
    let all = decode_list(&mut Fields { bytes: &content.bytes }).map_err(|why| StorageError::corrupt(&path, None, why))?;
    if AbortedFile::of(&all) != Some(file) {
        return Err(StorageError::corrupt(&path, None, "the file lists other transactions than the producer state expects"));
    }
    Ok(all)
}

/// Moves a log's older aborted transactions to files, if a snapshot is due that will name them. Durable with the next sync of the file
/// system. The caller holds the checkpoint lock.
pub(crate) async fn write_due<D: Disk>(store: &ShardLogs<D>, log: &LogInner<D>) -> StorageResult<()> {
    loop {
        let due = {
            let state = log.state.borrow();
            state.producers.transactions().filter(|_| state.producers_changed).and_then(|all| all.next_file()).map(<[_]>::to_vec)
        };
        let Some((file, all)) = due.and_then(|all| Some((AbortedFile::of(&all)?, all))) else { return Ok(()) };
        let (path, mut content) = (log.path(&name::aborted_file(file.last_offset)), Vec::new());
        encode_list(&all, &mut content);
        store.write_whole_file(&path, &seal_envelope(KIND, VERSION, file.last_offset.get() as u64, &content)).await?;
        if let Some(transactions) = log.state.borrow_mut().producers.transactions_mut() {
            transactions.aborted.filed(&all);
        }
    }
}

/// Removes all files of a partition but those that its durable snapshot names. The caller holds the checkpoint lock.
pub(crate) async fn remove_others<D: Disk>(store: &ShardLogs<D>, dir: &Path, named: &[AbortedFile]) -> StorageResult<()> {
    // Files that are left over only take space, and the next removal finds them.
    for file in store.disk.list_dir(dir).await.unwrap_or_default() {
        if let FileKind::Aborted(last) = name::parse(&file.name)
            && named.binary_search_by_key(&last, |file| file.last_offset).is_err()
        {
            store.poison.guard(store.disk.remove_file(&dir.join(&file.name)).await)?;
        }
    }
    Ok(())
}
