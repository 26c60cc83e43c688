//! Copies the end of a log to one file of `lost/tails/` before it is cut. The file gets its name when it is complete.

use std::path::{Path, PathBuf};

use coreline_wire::ids::Offset;
use coreline_wire::message::standby::{Room, TailKind};

use super::Log;
use super::shard_logs::ShardLogs;
use crate::data_dir::tails::{FIRST_WORDS, Tail};
use crate::error::{IoError, StorageError, StorageResult};
use crate::io::{Disk, DiskFile, OpenMode, padded};

/// Bytes that are read at once. Many logs of a shard may be copied at the same time.
const COPY_BYTES: u32 = 256 << 10;

/// Why a tail was not kept.
#[derive(Debug, thiserror::Error)]
pub enum KeepError {
    /// The folder would exceed its bound.
    #[error("lost/tails/ would have {needed} bytes")]
    NoRoom {
        /// With this tail.
        needed: u64,
    },
    /// It could not be read or written.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl From<IoError> for KeepError {
    fn from(error: IoError) -> KeepError {
        KeepError::Storage(error.into())
    }
}

impl<D: Disk> Log<D> {
    /// Copies the batches from this offset on, durably, unless the folder has them or would exceed `folder_bytes_max`. Returns the file.
    /// Damaged bytes are copied as they are. The log must not be appended to or cut meanwhile.
    pub async fn keep_tail(&self, topic: &str, from: Offset, folder_bytes_max: u64) -> Result<PathBuf, KeepError> {
        let store = self.0.store()?;
        let tail = Tail { partition: self.0.tp, last_epoch: self.latest_epoch(), from, end: self.log_end_offset(), kind: TailKind::Lost };
        if let Some(path) = store.kept(tail).await? {
            return Ok(path);
        }
        let _reading = self.begin_read().await;
        let swaps = self.0.swaps.get();
        let ranges = self.ranges_from(from).await?;
        let bytes = ranges.iter().map(|range| u64::from(range.to - range.from)).sum();
        let fill = async |copy: &mut Writer<'_, D>| {
            for range in &ranges {
                for at in (range.from..range.to).step_by(COPY_BYTES as usize) {
                    copy.add(&self.read_unchecked(&store, range.segment_base, at..range.to.min(at + COPY_BYTES)).await?).await?;
                }
            }
            // Compaction has moved the batches.
            if self.0.swaps.get() == swaps { Ok(()) } else { Err(StorageError::Closed) }
        };
        store.keep(topic, tail, bytes, folder_bytes_max, fill).await
    }
}

impl<D: Disk> ShardLogs<D> {
    /// The same for batches that the caller has read.
    pub(crate) async fn keep_batches(&self, topic: &str, tail: Tail, batches: &[u8], folder_bytes_max: u64) -> Result<(), KeepError> {
        let fill = async |copy: &mut Writer<'_, D>| {
            for piece in batches.chunks(COPY_BYTES as usize) {
                copy.add(piece).await?;
            }
            Ok(())
        };
        if self.kept(tail).await?.is_none() {
            self.keep(topic, tail, batches.len() as u64, folder_bytes_max, fill).await?;
        }
        Ok(())
    }

    pub(crate) async fn room_to_keep(&self, folder_bytes_max: u64) -> StorageResult<Room> {
        self.volume.tails.review(&self.disk, &self.dir).await?;
        let free_bytes = self.space.room_for(&self.disk, &self.config).await;
        Ok(Room { allowed_bytes: folder_bytes_max.saturating_sub(self.volume.tails.bytes()), free_bytes })
    }

    /// The file, if the folder has it already.
    async fn kept(&self, tail: Tail) -> StorageResult<Option<PathBuf>> {
        if !self.volume.tails.has(&self.disk, &self.dir, tail).await? {
            return Ok(None);
        }
        // A process that was killed may not have flushed its name.
        let folder = Tail::folder(&self.dir);
        self.disk.sync_dir(&folder).await?;
        Ok(Some(folder.join(tail.to_string())))
    }

    /// `fill` writes the `bytes` of the batches.
    async fn keep(
        &self,
        topic: &str,
        tail: Tail,
        bytes: u64,
        folder_bytes_max: u64,
        fill: impl AsyncFnOnce(&mut Writer<'_, D>) -> StorageResult<()>,
    ) -> Result<PathBuf, KeepError> {
        let (disk, folder, first_line) = (&self.disk, Tail::folder(&self.dir), format!("{FIRST_WORDS}{topic}\n"));
        let bytes = bytes + first_line.len() as u64;
        let room = self.volume.tails.reserve(bytes, folder_bytes_max).map_err(|needed| KeepError::NoRoom { needed })?;
        self.check_space_for(self.dir.root(), bytes).await?;
        for created in [&self.dir.root().join("lost"), &folder] {
            disk.create_dir(created).await?;
            disk.sync_dir(created.parent().unwrap_or(created)).await?;
        }
        let (path, partial) = (folder.join(tail.to_string()), folder.join(format!("{}.partial", tail.partition)));
        disk.remove_file(&partial).await?;
        let copied = async {
            let mut copy = Writer::create(self, &partial, first_line.into_bytes()).await?;
            fill(&mut copy).await?;
            copy.finish().await
        };
        if let Err(error) = copied.await {
            // The log still has all of it, and the next try begins anew.
            disk.remove_file(&partial).await?;
            return Err(error.into());
        }
        disk.rename(&partial, &path).await?;
        disk.sync_dir(&folder).await?;
        room.fill(tail);
        Ok(path)
    }
}

/// A new file that takes bytes of any length.
struct Writer<'a, D: Disk> {
    disk: &'a D,
    file: D::File,
    /// Bytes of the whole blocks in the file.
    written: u64,
    waiting: Vec<u8>,
}

impl<'a, D: Disk> Writer<'a, D> {
    async fn create(store: &'a ShardLogs<D>, path: &Path, first: Vec<u8>) -> StorageResult<Writer<'a, D>> {
        Ok(Writer { disk: &store.disk, file: store.disk.open(path, OpenMode::CreateNew).await?, written: 0, waiting: first })
    }

    async fn add(&mut self, bytes: &[u8]) -> StorageResult<()> {
        self.waiting.extend_from_slice(bytes);
        self.write(self.waiting.len() - self.waiting.len() % self.disk.alignment()).await
    }

    async fn finish(mut self) -> StorageResult<()> {
        self.write(self.waiting.len()).await?;
        self.file.truncate(self.written).await?;
        Ok(self.file.sync().await?)
    }

    async fn write(&mut self, bytes: usize) -> StorageResult<()> {
        if bytes > 0 {
            self.file.write_at(padded(self.disk, &self.waiting[..bytes]), self.written).await?;
            self.waiting.drain(..bytes);
            self.written += bytes as u64;
        }
        Ok(())
    }
}
