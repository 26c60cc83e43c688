//! Copies the files of a log to another disk, byte for byte and with their checksums, in passes while the log grows. Nothing here flushes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use crate::error::{StorageError, StorageResult};
use crate::io::{DirEntry, Disk, DiskFile, OpenMode, padded};
use crate::limits::ALIGNMENT_MAX;
use crate::log::LogInner;
use crate::log::shard_logs::ShardLogs;
use crate::segment::name::{self, FileKind};

/// Bytes that are copied at once, a multiple of any alignment.
const PIECE_BYTES: u64 = 512 << 10;
/// The room on the target is checked after so many bytes of a file.
const ROOM_EVERY_BYTES: u64 = 16 * PIECE_BYTES;

/// A copy in progress. It is void once compaction or a cut has replaced files of the log.
pub(super) struct LogCopy<'a, D: Disk> {
    log: &'a LogInner<D>,
    source: &'a ShardLogs<D>,
    target: &'a ShardLogs<D>,
    folder: PathBuf,
    /// Bytes copied of each file.
    done: BTreeMap<String, u64>,
}

impl<'a, D: Disk> LogCopy<'a, D> {
    /// Begins in `folder`, which is emptied.
    pub(super) async fn begin(log: &'a LogInner<D>, [source, target]: [&'a ShardLogs<D>; 2], folder: PathBuf) -> StorageResult<Self> {
        target.disk.create_dir(&folder).await?;
        let copy = LogCopy { log, source, target, folder, done: BTreeMap::new() };
        copy.remove_all_but(&BTreeSet::new()).await?;
        let bytes = log.state.borrow().segments.size_bytes();
        target.check_space_for(&copy.folder, bytes).await?;
        Ok(copy)
    }

    /// Copies what no longer changes; everything in the `last` pass, during which the log must rest. `before` is called with the size of
    /// each piece. Returns the number of bytes.
    pub(super) async fn pass(&mut self, last: bool, before: &impl AsyncFn(u64) -> StorageResult<()>) -> StorageResult<u64> {
        let (mut bytes, mut names) = (0, BTreeSet::new());
        for file in self.source.disk.list_dir(&self.log.dir).await? {
            let Some(end) = self.wanted(&file, last) else { continue };
            let done = self.done.get(&file.name).copied();
            if done != Some(end) {
                let grown = done.filter(|_| matches!(name::parse(&file.name), FileKind::Log(_))).unwrap_or(0).min(end);
                match self.copy(&file.name, grown - grown % ALIGNMENT_MAX as u64..end, before).await {
                    // Retention has removed it.
                    Err(error) if error.is_not_found() && self.wanted(&file, last).is_none() => continue,
                    copied => copied?,
                }
                bytes += end - grown;
                self.done.insert(file.name.clone(), end);
            }
            names.insert(file.name);
        }
        self.remove_all_but(&names).await?;
        self.done.retain(|name, _| names.contains(name));
        let state = self.log.state.borrow();
        let mut needed = state.segments.iter().filter(|s| last && s.size > 0).map(|s| name::log_file(s.base_offset));
        let lacks = needed.find(|file| !names.contains(file));
        lacks.map_or(Ok(bytes), |file| Err(StorageError::corrupt(&self.log.path(&file), None, "the file is missing")))
    }

    /// How much of a file this pass copies.
    fn wanted(&self, file: &DirEntry, last: bool) -> Option<u64> {
        let segments = &self.log.state.borrow().segments;
        match name::parse(&file.name) {
            FileKind::Log(base) => {
                segments.get(base).map(|s| u64::from(if last || s.trimmed { s.size } else { s.written - s.written % ALIGNMENT_MAX as u32 }))
            }
            FileKind::OffsetIndex(base) | FileKind::TimeIndex(base) | FileKind::Sums(base) => {
                segments.get(base).filter(|s| last || s.trimmed).map(|_| file.size_bytes)
            }
            // The scrubber may be writing it. Without it, the copy is checked in the next pass.
            FileKind::Other if file.name == crate::cleaner::scrub_mark::NAME => None,
            _ => (last && !file.is_dir).then_some(file.size_bytes),
        }
    }

    async fn copy(&self, name: &str, range: Range<u64>, before: &impl AsyncFn(u64) -> StorageResult<()>) -> StorageResult<()> {
        let (disk, mode) = (&self.target.disk, if self.done.contains_key(name) { OpenMode::ReadWrite } else { OpenMode::CreateNew });
        let from = self.source.disk.open(&self.log.path(name), OpenMode::Read).await?;
        let to = disk.open(&self.folder.join(name), mode).await?;
        for at in range.clone().step_by(PIECE_BYTES as usize) {
            let len = PIECE_BYTES.min(range.end - at);
            before(len).await?;
            if (at - range.start).is_multiple_of(ROOM_EVERY_BYTES) {
                self.target.check_space_for(&self.folder, ROOM_EVERY_BYTES.min(range.end - at)).await?;
            }
            let bytes = from.read_at(at, len as usize).await?;
            if bytes.len() as u64 != len {
                let why = format!("the file ends before byte {}", range.end);
                return Err(StorageError::corrupt(from.path(), Some(at + bytes.len() as u64), why));
            }
            to.write_at(padded(disk, &bytes), at).await?;
        }
        to.truncate(range.end).await?;
        // Retention takes it for the arrival of the records. Without it they only stay longer.
        if let Ok(Some(ms)) = self.source.disk.modified_ms(from.path()).await {
            let _ = disk.set_modified_ms(to.path(), ms).await;
        }
        Ok(())
    }

    async fn remove_all_but(&self, names: &BTreeSet<String>) -> StorageResult<()> {
        for file in self.target.disk.list_dir(&self.folder).await?.iter().filter(|file| !names.contains(&file.name)) {
            self.target.disk.remove_file(&self.folder.join(&file.name)).await?;
        }
        Ok(())
    }
}
