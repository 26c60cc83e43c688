//! `OfflineDisk`: reads files on the caller's thread, without an executor, and refuses every change. For tools that inspect the directory
//! of a stopped broker.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::{DirEntry, Disk, DiskFile, Gathered, IoError, IoOp, IoResult, OpenMode, Piece, SharedMemory, regular, unsupported};
use crate::io::DiskSpace;
use crate::limits::ALIGNMENT_MIN;

/// A read-only disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct OfflineDisk;

/// A file open for reading.
#[derive(Clone, Debug)]
pub struct OfflineFile(Rc<(File, PathBuf)>);

fn wrap<T>(op: IoOp, path: &Path, result: io::Result<T>) -> IoResult<T> {
    result.map_err(|e| IoError::new(op, path, None, e))
}

impl Disk for OfflineDisk {
    type File = OfflineFile;
    type Buffer = Vec<u8>;

    fn alignment(&self) -> usize {
        ALIGNMENT_MIN
    }

    fn buffer(&self, len: usize) -> Vec<u8> {
        vec![0; len]
    }

    fn buffer_for_overwrite(&self, len: usize) -> Vec<u8> {
        self.buffer(len)
    }

    fn now(&self) -> Duration {
        Duration::ZERO
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> IoResult<OfflineFile> {
        if mode != OpenMode::Read {
            return unsupported(IoOp::Open, path);
        }
        Ok(OfflineFile(Rc::new((wrap(IoOp::Open, path, regular::open(File::options().read(true), path))?, path.to_path_buf()))))
    }

    async fn shared_memory(&self, _dir: &Path, _len: usize, _later: usize) -> IoResult<Option<SharedMemory>> {
        Ok(None)
    }

    async fn left_in_memory(&self, _dir: &Path) -> IoResult<Option<Bytes>> {
        Ok(None)
    }

    async fn remove_shared_memory(&self, _dir: &Path) -> IoResult<()> {
        Ok(())
    }

    async fn read_file(&self, path: &Path, len_max: usize) -> IoResult<Option<Vec<u8>>> {
        let file = match regular::open(File::options().read(true), path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => wrap(IoOp::Open, path, other)?,
        };
        let mut bytes = Vec::new();
        wrap(IoOp::Read, path, file.take(len_max as u64 + 1).read_to_end(&mut bytes))?;
        if bytes.len() > len_max {
            let why = format!("the file is longer than the limit of {len_max} bytes");
            return wrap(IoOp::Read, path, Err(io::Error::new(io::ErrorKind::InvalidData, why)));
        }
        Ok(Some(bytes))
    }

    async fn write_file(&self, path: &Path, _bytes: &[u8]) -> IoResult<()> {
        unsupported(IoOp::Write, path)
    }

    async fn write_file_unsynced(&self, path: &Path, _bytes: &[u8]) -> IoResult<()> {
        unsupported(IoOp::Write, path)
    }

    async fn rename(&self, from: &Path, _to: &Path) -> IoResult<()> {
        unsupported(IoOp::Rename, from)
    }

    async fn remove_file(&self, path: &Path) -> IoResult<()> {
        unsupported(IoOp::Remove, path)
    }

    async fn create_dir(&self, path: &Path) -> IoResult<()> {
        unsupported(IoOp::CreateDir, path)
    }

    async fn remove_dir_all(&self, path: &Path) -> IoResult<()> {
        unsupported(IoOp::Remove, path)
    }

    async fn list_dir(&self, path: &Path) -> IoResult<Vec<DirEntry>> {
        wrap(IoOp::List, path, regular::list(path))
    }

    async fn sync_dir(&self, path: &Path) -> IoResult<()> {
        unsupported(IoOp::Sync, path)
    }

    async fn sync_all(&self) -> IoResult<()> {
        unsupported(IoOp::Sync, Path::new("/"))
    }

    async fn space(&self) -> IoResult<DiskSpace> {
        unsupported(IoOp::List, Path::new("/"))
    }

    async fn sleep(&self, _duration: Duration) {}
}

impl DiskFile for OfflineFile {
    type Buffer = Vec<u8>;

    async fn write_at(&self, _buffer: Rc<Vec<u8>>, _position: u64) -> IoResult<()> {
        unsupported(IoOp::Write, &self.0.1)
    }

    async fn write_gathered(&self, _bytes: Rc<Gathered<Self::Buffer>>, _position: u64) -> IoResult<()> {
        unsupported(IoOp::Write, &self.0.1)
    }

    async fn write_piece_now(&self, _piece: Rc<Piece>, _position: u64, _sync: bool) -> IoResult<Duration> {
        unsupported(IoOp::Write, &self.0.1)
    }

    async fn read_at(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        let (file, path) = &*self.0;
        let size = wrap(IoOp::Read, path, file.metadata())?.len();
        // Allocate for the bytes that exist, not for the requested length.
        let mut bytes = vec![0; len.min(usize::try_from(size.saturating_sub(position)).unwrap_or(usize::MAX))];
        file.read_exact_at(&mut bytes, position).map_err(|e| IoError::new(IoOp::Read, path, Some(position), e))?;
        Ok(bytes)
    }

    async fn sync(&self) -> IoResult<()> {
        unsupported(IoOp::Sync, &self.0.1)
    }

    async fn size(&self) -> IoResult<u64> {
        Ok(wrap(IoOp::List, &self.0.1, self.0.0.metadata())?.len())
    }

    async fn allocate(&self, _position: u64, _len: u64) -> IoResult<()> {
        unsupported(IoOp::Allocate, &self.0.1)
    }

    async fn truncate(&self, _size: u64) -> IoResult<()> {
        unsupported(IoOp::Truncate, &self.0.1)
    }

    fn path(&self) -> &Path {
        &self.0.1
    }
}
