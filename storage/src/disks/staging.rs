//! The folder `moving/` of a data directory: partitions on their way in or out. What tables and journals say of them does not count.

use std::path::{Path, PathBuf};

use coreline_wire::ids::TopicPartition;

use crate::data_dir::DataDir;
use crate::io::{Disk, IoResult, list_if_present};

/// The state of a partition there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Staged {
    /// It is being copied to this disk, or waits for that.
    Partial,
    /// The copy is complete and in a table. It counts as soon as no disk has the partition in `topics/`.
    Ready,
    /// It has moved to another disk.
    Left,
}

impl Staged {
    fn extension(self) -> &'static str {
        match self {
            Staged::Partial => "partial",
            Staged::Ready => "ready",
            Staged::Left => "left",
        }
    }

    pub(crate) fn path(self, dir: &DataDir, tp: TopicPartition) -> PathBuf {
        dir.moving().join(format!("{tp}.{}", self.extension()))
    }
}

pub(crate) async fn list<D: Disk>(disk: &D, dir: &DataDir) -> IoResult<Vec<(TopicPartition, Staged)>> {
    let parse = |name: &str| {
        let (partition, extension) = name.split_once('.')?;
        let staged = [Staged::Partial, Staged::Ready, Staged::Left].into_iter().find(|staged| staged.extension() == extension);
        DataDir::parse_partition(partition).zip(staged)
    };
    Ok(list_if_present(disk, &dir.moving()).await?.iter().filter_map(|entry| parse(&entry.name)).collect())
}

/// Renames a directory over whatever is there, durably.
pub async fn rename<D: Disk>(disk: &D, from: &Path, to: &Path) -> IoResult<()> {
    disk.remove_dir_all(to).await?;
    // A creation that became durable after the rename would bring the old name back.
    if let Some(folder) = from.parent() {
        disk.sync_dir(folder).await?;
    }
    disk.rename(from, to).await?;
    for folder in to.parent().into_iter().chain(from.parent().filter(|folder| to.parent() != Some(folder))) {
        disk.sync_dir(folder).await?;
    }
    Ok(())
}
