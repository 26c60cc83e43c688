//! The folder `lost/` of a data directory, for records that are not served and not proven to be unwanted. Nothing removes them from there.

use std::path::{Path, PathBuf};

use crate::data_dir::DataDir;
use crate::io::{Disk, IoResult};

/// Moves a file or folder of the data directory there, durably. Returns its new path, which has a number at its end if `name` is taken.
pub(crate) async fn keep<D: Disk>(disk: &D, dir: &DataDir, from: &Path, name: &str) -> IoResult<PathBuf> {
    let to = free_path(disk, dir, name).await?;
    let parent = from.parent().unwrap_or(dir.root());
    // A creation that became durable after the rename would bring the old name back.
    disk.sync_dir(parent).await?;
    disk.rename(from, &to).await?;
    disk.sync_dir(&dir.root().join("lost")).await?;
    disk.sync_dir(parent).await?;
    Ok(to)
}

/// Creates the folder, and returns a path in it that is not taken.
pub(crate) async fn free_path<D: Disk>(disk: &D, dir: &DataDir, name: &str) -> IoResult<PathBuf> {
    let lost = dir.root().join("lost");
    disk.create_dir(&lost).await?;
    disk.sync_dir(dir.root()).await?;
    let taken = disk.list_dir(&lost).await?;
    let mut free = name.to_owned();
    let mut number = 0;
    while taken.binary_search_by(|entry| entry.name.cmp(&free)).is_ok() {
        number += 1;
        free = format!("{name}.{number}");
    }
    Ok(lost.join(free))
}
