//! `MemoryFiles`: makes, reads and removes the shared memory of journals, off the shard's thread.

use std::cell::OnceCell;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::blocking::blocking;
use super::shared_memory::{self, MappedMemory, SharedMemory};
use super::{IoOp, IoResult};

/// Where the memory of a disk's journals is. Without a directory there is none.
#[derive(Default)]
pub(super) struct MemoryFiles {
    /// In a tmpfs.
    pub(super) dir: OnceCell<PathBuf>,
}

impl MemoryFiles {
    /// Makes the memory of the journal in `owner`; `None` without a directory, or without an owner.
    pub(super) async fn make(&self, owner: &Path, len: usize, later: usize) -> IoResult<Option<SharedMemory>> {
        let Some(dir) = self.dir.get().cloned() else { return Ok(None) };
        let owned = owner.to_path_buf();
        let make = move || {
            let file = match shared_memory::file_of(&dir, &owned) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
                other => other?,
            };
            shared_memory::check_dir(file.parent().unwrap_or(&dir)).map_err(|e| named(&file, e))?;
            shared_memory::remove_orphans(&dir);
            MappedMemory::create(&file, &owned, len, later).map(Some).map_err(|e| named(&file, e))
        };
        Ok(blocking(IoOp::Allocate, owner, make).await?.map(SharedMemory::from))
    }

    /// What an earlier process left there.
    pub(super) async fn left(&self, owner: &Path) -> IoResult<Option<Bytes>> {
        Ok(self.with_left(IoOp::Read, owner, shared_memory::read_left).await?.flatten())
    }

    /// Removes it.
    pub(super) async fn remove(&self, owner: &Path) -> IoResult<()> {
        self.with_left(IoOp::Remove, owner, shared_memory::remove).await.map(drop)
    }

    /// Runs a blocking call with the file that `owner` has, if any. The previous run may have used the default directory.
    async fn with_left<T: Send + 'static>(&self, op: IoOp, owner: &Path, call: fn(&Path) -> io::Result<T>) -> IoResult<Option<T>> {
        let (dirs, owned) = ([self.dir.get().cloned(), Some(shared_memory::DEFAULT_DIR.into())], owner.to_path_buf());
        let found = move || {
            // What cannot be searched counts as lost, and recovery says so.
            let file = dirs.iter().flatten().find_map(|dir| shared_memory::find_left(dir, &owned).ok()?);
            file.map(|file| call(&file).map_err(|e| named(&file, e))).transpose()
        };
        blocking(op, owner, found).await
    }
}

fn named(file: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}
