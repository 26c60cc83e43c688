//! Blocking calls of the file system, made on the executor's pool.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::device::Calls;
use super::{IoError, IoOp, IoResult, regular};

/// Runs a blocking call on the executor's pool; a panic becomes an error.
pub(super) async fn blocking<T: Send + 'static>(
    op: IoOp,
    path: &Path,
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> IoResult<T> {
    Calls::default().blocking(op, path, call).await
}

pub(super) async fn write_small(calls: &Calls, path: &Path, bytes: &[u8], sync: bool) -> IoResult<()> {
    let (owned, bytes): (PathBuf, Vec<u8>) = (path.to_path_buf(), bytes.to_vec());
    let write = move || {
        let file = regular::open(File::options().write(true).create(true).truncate(true).mode(mode_of_new(&owned)), &owned);
        let mut file = file.map_err(|e| (IoOp::Open, e))?;
        file.write_all(&bytes).map_err(|e| (IoOp::Write, e))?;
        if sync { file.sync_all().map_err(|e| (IoOp::Sync, e)) } else { Ok(()) }
    };
    let outcome = calls.blocking(IoOp::Write, path, move || Ok(write())).await?;
    outcome.map_err(|(op, e)| IoError::new(op, path, None, e))
}

/// The files of the metadata quorum hold credentials, and are for their owner alone.
pub(super) fn mode_of_new(path: &Path) -> u32 {
    if path.parent().is_some_and(|dir| dir.ends_with("quorum") || dir.ends_with("quorum.old")) { 0o600 } else { 0o640 }
}

pub(super) fn fine_if_absent(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

pub(super) fn too_long(len: u64, len_max: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the file has {len} bytes, more than the limit of {len_max}"))
}
