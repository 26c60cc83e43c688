//! The file `lives`, the stamp of a data directory: it has nothing of the topics whose ids have returned up to this metadata position.
//!
//! Restore and migration bring topic ids back. Each directory is cleared (`remains.rs`) and stamped before the metadata note the new life
//! of an id. A directory with a lower stamp is therefore a copy from before that life, and what it has of the id goes to `lost/`.

use std::collections::{BTreeMap, BTreeSet};

use coreline_wire::ids::{TopicId, TopicPartition};

use super::Stores;
use super::folder;
use super::start::{Inventory, OpenDisks};
use crate::checkpoint::table::{BASE_NAME, CheckpointFile};
use crate::cleaner::linked;
use crate::data_dir::DataDir;
use crate::error::{StorageError, StorageResult, fine_if_full};
use crate::io::Disk;
use crate::limits::SMALL_FILE_BYTES_MAX;
use crate::recovery::deferred;
use crate::snapshot_file::{SnapshotKind, open_envelope, seal_envelope};

const KIND: SnapshotKind = *b"LIFE";
const VERSION: u32 = 1;

/// The topics whose id has returned, with the position of the metadata log at which their present life began.
pub type Lives = BTreeMap<TopicId, u64>;

/// What the file says. `None` if it is damaged, or missing: an earlier release may have formatted the directory after the id returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp(Option<u64>);

impl Stamp {
    async fn read<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<Stamp> {
        let path = dir.lives();
        let Some(file) = disk.read_file(&path, SMALL_FILE_BYTES_MAX).await? else { return Ok(Stamp(None)) };
        match open_envelope(&path, &file, KIND, VERSION) {
            Ok(content) => Ok(Stamp(content.bytes.as_slice().try_into().ok().map(u64::from_le_bytes))),
            Err(StorageError::Corrupt { .. }) => Ok(Stamp(None)),
            Err(error) => Err(error),
        }
    }

    /// Whether the directory is known to be from before the present life of the partition's topic.
    pub(super) fn is_before(self, lives: &Lives, tp: TopicPartition) -> bool {
        self.0.zip(lives.get(&tp.topic)).is_some_and(|(stamp, life)| stamp < *life)
    }
}

/// Durable when it returns. A stamp never goes back.
async fn raise<D: Disk>(disk: &D, dir: &DataDir, position: u64) -> StorageResult<()> {
    if Stamp::read(disk, dir).await? < Stamp(Some(position)) {
        let unfinished = dir.lives().with_extension("new");
        disk.write_file(&unfinished, &seal_envelope(KIND, VERSION, 1, &position.to_le_bytes())).await?;
        disk.sync_dir(dir.root()).await?;
        disk.rename(&unfinished, &dir.lives()).await?;
    }
    // Also if the stamp was there: the call that wrote it may have been broken off.
    Ok(disk.sync_dir(dir.root()).await?)
}

impl<D: Disk> OpenDisks<D> {
    /// The stamps of those of these directories that can be read.
    pub(super) async fn stamps(&self, indexes: &BTreeSet<usize>) -> StorageResult<BTreeMap<usize, Stamp>> {
        let mut stamps = BTreeMap::new();
        for (index, disk, dir) in self.online().filter(|(index, ..)| indexes.contains(index)) {
            stamps.extend(self.judge(index, Stamp::read(disk, dir).await)?.map(|stamp| (index, stamp)));
        }
        Ok(stamps)
    }

    /// Before a directory is formatted. Folders that an operator has moved into it are no older than the other directories.
    pub(super) async fn stamp_new(&self, disk: &D, dir: &DataDir) -> StorageResult<()> {
        let stamps = self.stamps(&self.known().map(|(index, ..)| index).collect()).await?;
        match stamps.into_values().max() {
            Some(Stamp(Some(position))) if position > 0 => raise(disk, dir, position).await,
            _ => Ok(()),
        }
    }

    /// Moves what the directories have of earlier lives to `lost/`, and stamps them. Follows their recovery, and comes before the stores
    /// are opened. [`Inventory::disown`] must have seen those of these lives whose topics exist, and the loss must have been reported.
    pub async fn clear_earlier_lives(&self, lives: &Lives) -> StorageResult<()> {
        // Also before any id has returned, so that a copy that is taken now can be told from a directory of an earlier release.
        let newest = lives.values().max().copied().unwrap_or(0);
        for (index, disk, dir) in self.online() {
            let cleared = async {
                let stamp = Stamp::read(disk, dir).await?;
                if stamp >= Stamp(Some(newest)) || dir.read_meta(disk).await?.is_none() {
                    return Ok(());
                }
                if lives.is_empty() {
                    // A start must not fail on a full disk for a stamp that nothing needs yet.
                    return fine_if_full(raise(disk, dir, newest).await);
                }
                if stamp == Stamp(None) {
                    let path = dir.lives();
                    tracing::warn!(
                        "{} is missing or damaged: cannot tell whether the directory is from before a restore of topics",
                        path.display()
                    );
                }
                clear(disk, dir, &|tp| stamp.is_before(lives, tp)).await?;
                raise(disk, dir, newest).await
            };
            self.judge(index, cleared.await)?;
        }
        Ok(())
    }
}

/// Recovery has drained the journals and left `base` as the only table. Repeatable.
async fn clear<D: Disk>(disk: &D, dir: &DataDir, is_earlier: &dyn Fn(TopicPartition) -> bool) -> StorageResult<()> {
    let folders = [dir.list_partitions(disk).await?, dir.list_blocked(disk).await?].concat();
    for tp in folders.into_iter().filter(|tp| is_earlier(*tp)) {
        folder::keep_in_lost(disk, dir, tp, &dir.partition(tp), "is of an earlier topic with the same id").await?;
        linked::remove_folder(disk, &dir.partition(tp), tp).await?;
    }
    for tp in dir.list_deferred(disk).await?.into_iter().filter(|tp| is_earlier(*tp)) {
        deferred::keep_in_lost(disk, dir, tp).await?;
    }
    disk.sync_dir(&dir.topics()).await?;
    let (mut base, table) = CheckpointFile::open(disk, dir, BASE_NAME).await?;
    let Some(mut table) = table.filter(|table| table.keys().any(|tp| is_earlier(*tp))) else { return Ok(()) };
    table.retain(|tp, _| !is_earlier(*tp));
    base.write_all(disk, base.head(base.sequence() + 1, base.covers().to_vec()), &table).await
}

impl Inventory {
    /// Forgets the logs of earlier lives, also of those that were not known at the recovery. Returns the partitions that have had only
    /// such a log, and so begin empty.
    pub fn disown(&mut self, lives: &Lives) -> BTreeSet<TopicPartition> {
        let stamps = &self.stamps;
        let is_earlier = |tp, disk| stamps.get(&disk).is_some_and(|stamp| stamp.is_before(lives, tp));
        self.earlier.extend(self.homes.extract_if(.., |tp, disk| is_earlier(*tp, *disk)).map(|(tp, _)| tp));
        self.surplus.retain(|(tp, disk)| !is_earlier(*tp, *disk));
        let emptied = BTreeSet::from_iter(self.earlier.iter().copied().filter(|tp| !self.homes.contains_key(tp)));
        self.unfinished.retain(|(tp, _)| !emptied.contains(tp));
        self.fenced.retain(|tp, _| !emptied.contains(tp));
        emptied
    }
}

impl<D: Disk> Stores<D> {
    /// Stamps all directories, once no shard has remains of the ids that have returned up to this position. Only one shard may call it.
    pub async fn stamp(&self, position: u64) -> StorageResult<()> {
        let mut stamped = self.0.stamped.lock().await;
        if *stamped >= position {
            return Ok(());
        }
        for disk in 0..self.node().volumes().len() {
            let logs = self.working(disk)?.logs();
            self.unless_lost(disk, raise(&logs.disk, &logs.dir, position)).await??;
        }
        *stamped = position;
        Ok(())
    }
}
