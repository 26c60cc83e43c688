//! Runs blocking or long work on the executor's pool of unpinned threads instead of the shard's thread.

use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coreline_storage::io::DiskSpace;
use nix::sys::uio::pread;

use crate::runtime::{clock, simulation, task_queue};

/// A file that pool threads and `sendfile` can read: the storage layer's `SendFile`.
pub trait SendSource: AsFd + fmt::Debug + Send + Sync {}

impl<T: AsFd + fmt::Debug + Send + Sync> SendSource for T {}

/// Runs a long computation; a panic is passed on to the caller.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    if simulation::is_running() {
        // Let other tasks run, as they would with a pool thread.
        task_queue::reactor_turn().await;
        return work();
    }
    coreline_reactor::spawn_blocking(work).await
}

/// The same for a report that is needed all the more if a disk holds the pool up: after a second it is computed here.
pub async fn compute_soon<T: Send + 'static>(work: impl FnOnce() -> T + Clone + Send + 'static) -> T {
    clock::within(Duration::from_secs(1), compute(work.clone())).await.unwrap_or_else(work)
}

/// Reads a complete range of a file.
pub async fn read_range(file: Arc<dyn SendSource>, position: u64, len: u32) -> io::Result<Vec<u8>> {
    coreline_reactor::spawn_blocking(move || {
        let mut bytes = vec![0; len as usize];
        let mut done = 0;
        while done < bytes.len() {
            match pread(file.as_fd(), &mut bytes[done..], (position + done as u64) as i64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => done += n,
                Err(nix::errno::Errno::EINTR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(bytes)
    })
    .await
}

/// Reads the size of a directory's file system.
pub async fn volume(dir: PathBuf) -> io::Result<DiskSpace> {
    if simulation::is_running() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    coreline_reactor::spawn_blocking(move || Ok(DiskSpace::of(&nix::sys::statvfs::statvfs(&dir)?))).await
}
