//! The file `place` in the data directory. It says where it was written, so that a copy of the directory knows that it is one.
//!
//! It is plain text: an operator marks a directory as a copy by writing anything into it, and vouches for one by removing it.

use std::path::PathBuf;

use coreline_storage::data_dir::DataDir;
use coreline_storage::io::{Disk, IoResult};

const BYTES_MAX: usize = 16 << 10;

/// What the file says of its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// There is no file: the directory is new, or of an earlier release.
    Unknown,
    Same,
    /// The directory may lack what its node has acknowledged.
    Copy,
}

pub(crate) fn path(dir: &DataDir) -> PathBuf {
    dir.root().join("place")
}

pub(crate) async fn read<D: Disk>(disk: &D, dir: &DataDir) -> IoResult<Provenance> {
    let Some(noted) = disk.read_file(&path(dir), BYTES_MAX).await? else { return Ok(Provenance::Unknown) };
    Ok(if disk.place_of(&path(dir)).await?.as_bytes() == noted { Provenance::Same } else { Provenance::Copy })
}

/// Keeps the knowledge that the directory is a copy for the next start.
pub(crate) async fn mark_copy<D: Disk>(disk: &D, dir: &DataDir) -> IoResult<()> {
    disk.write_file(&path(dir), b"restored\n").await?;
    disk.sync_dir(dir.root()).await
}

/// Makes the directory an original. The controller must know before whether it was a copy.
pub(super) async fn settle<D: Disk>(disk: &D, dir: &DataDir) -> IoResult<()> {
    let new = path(dir).with_extension("new");
    disk.write_file_unsynced(&new, b"").await?;
    disk.write_file(&new, disk.place_of(&new).await?.as_bytes()).await?;
    disk.rename(&new, &path(dir)).await?;
    disk.sync_dir(dir.root()).await
}
