//! The traits `Disk` and `DiskFile` for the simulated disk. Each call becomes events of the model, with the checks of a real file system.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;

use super::model::{Node, Op};
use super::{SIM_ALIGNMENT, SLEEP_POLLS, SimDisk, SimFile, yield_now};
use crate::io::DiskSpace;
use crate::io::in_flight::Work;
use crate::io::shared_memory::{Piece, SharedMemory};
use crate::io::{DirEntry, Disk, DiskFile, Gathered, IoError, IoOp, IoResult, OpenMode};

impl Disk for SimDisk {
    type File = SimFile;
    type Buffer = Vec<u8>;

    fn alignment(&self) -> usize {
        SIM_ALIGNMENT
    }

    fn buffer(&self, len: usize) -> Vec<u8> {
        assert!(len > 0 && len.is_multiple_of(SIM_ALIGNMENT), "buffer of {len} bytes is not aligned");
        vec![0; len]
    }

    fn buffer_for_overwrite(&self, len: usize) -> Vec<u8> {
        // Filled with garbage, to detect callers that rely on zeros.
        let mut buffer = self.buffer(len);
        buffer.fill(0xa5);
        buffer
    }

    fn now(&self) -> Duration {
        self.shared_time().map_or_else(|| self.0.borrow().clock, |time| time.now())
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> IoResult<SimFile> {
        self.with_descriptor(IoOp::Open, path, async || self.read_only(IoOp::Open, path, None).await).await?;
        let inode = match (self.node(path), mode) {
            (None, OpenMode::CreateNew) => {
                self.check_parent(path, IoOp::Open)?;
                self.create(path).await?
            }
            (Some(_), OpenMode::CreateNew) => return Err(IoError::os(IoOp::Open, path, libc::EEXIST)),
            (Some(Node::File(inode)), _) => inode,
            (Some(Node::Dir), _) => return Err(IoError::os(IoOp::Open, path, libc::EISDIR)),
            (None, _) => return Err(IoError::os(IoOp::Open, path, libc::ENOENT)),
        };
        Ok(SimFile {
            disk: self.clone(),
            inode,
            path: Rc::from(path),
            writable: mode != OpenMode::Read,
            dsync: mode == OpenMode::ReadWriteDsync,
        })
    }

    async fn shared_memory(&self, dir: &Path, len: usize, later: usize) -> IoResult<Option<SharedMemory>> {
        Ok(Some(self.new_memory(dir, len + later)))
    }

    async fn left_in_memory(&self, dir: &Path) -> IoResult<Option<Bytes>> {
        Ok(self.memory_left(dir))
    }

    async fn remove_shared_memory(&self, dir: &Path) -> IoResult<()> {
        self.remove_memory(dir);
        Ok(())
    }

    async fn read_file(&self, path: &Path, len_max: usize) -> IoResult<Option<Vec<u8>>> {
        self.with_descriptor(IoOp::Read, path, async || self.read_only(IoOp::Read, path, None).await).await?;
        let bytes = match self.node(path) {
            None => return Ok(None),
            Some(Node::Dir) => return Err(IoError::os(IoOp::Read, path, libc::EISDIR)),
            Some(Node::File(inode)) => self.0.borrow().model.content(inode).map(|c| c.read(0, usize::MAX)).unwrap_or_default(),
        };
        if bytes.len() > len_max {
            let why = format!("{} bytes long, more than the {len_max} such a file can have", bytes.len());
            return Err(IoError::new(IoOp::Read, path, None, io::Error::new(io::ErrorKind::InvalidData, why)));
        }
        Ok(Some(bytes))
    }

    async fn write_file(&self, path: &Path, bytes: &[u8]) -> IoResult<()> {
        self.with_descriptor(IoOp::Open, path, async || self.write_small(path, bytes, true).await).await
    }

    async fn write_file_unsynced(&self, path: &Path, bytes: &[u8]) -> IoResult<()> {
        self.with_descriptor(IoOp::Open, path, async || self.write_small(path, bytes, false).await).await
    }

    fn silent_work(&self, limit: Duration) -> Option<(Work, Duration)> {
        self.hung(limit)
    }

    async fn rename(&self, from: &Path, to: &Path) -> IoResult<()> {
        self.check_parent(to, IoOp::Rename)?;
        match self.node(from) {
            Some(Node::Dir) if self.node(to).is_some() => return Err(IoError::os(IoOp::Rename, from, libc::ENOTEMPTY)),
            Some(_) => {}
            None => return Err(IoError::os(IoOp::Rename, from, libc::ENOENT)),
        }
        let op = Op::Rename { from: from.to_path_buf(), to: to.to_path_buf() };
        self.perform(op, IoOp::Rename, from, None).await
    }

    async fn remove_file(&self, path: &Path) -> IoResult<()> {
        match self.node(path) {
            None => self.read_only(IoOp::Remove, path, None).await,
            Some(_) => self.perform(Op::Remove { path: path.to_path_buf() }, IoOp::Remove, path, None).await,
        }
    }

    async fn create_dir(&self, path: &Path) -> IoResult<()> {
        self.check_parent(path, IoOp::CreateDir)?;
        match self.node(path) {
            Some(Node::Dir) => self.read_only(IoOp::CreateDir, path, None).await,
            Some(Node::File(_)) => Err(IoError::os(IoOp::CreateDir, path, libc::EEXIST)),
            None => self.perform(Op::CreateDir { path: path.to_path_buf() }, IoOp::CreateDir, path, None).await,
        }
    }

    async fn remove_dir_all(&self, path: &Path) -> IoResult<()> {
        self.with_descriptor(IoOp::Remove, path, async || Ok(())).await?;
        match self.node(path) {
            None => self.read_only(IoOp::Remove, path, None).await,
            Some(_) => self.perform(Op::RemoveDirAll { path: path.to_path_buf() }, IoOp::Remove, path, None).await,
        }
    }

    async fn list_dir(&self, path: &Path) -> IoResult<Vec<DirEntry>> {
        self.with_descriptor(IoOp::List, path, async || self.read_only(IoOp::List, path, None).await).await?;
        if self.node(path) != Some(Node::Dir) {
            return Err(IoError::os(IoOp::List, path, libc::ENOENT));
        }
        let state = self.0.borrow();
        let children = state.model.names().iter().filter(|(name, _)| name.parent() == Some(path));
        let entries = children.map(|(name, node)| DirEntry {
            name: name.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default(),
            is_dir: *node == Node::Dir,
            size_bytes: match node {
                Node::File(inode) => state.model.size(*inode),
                Node::Dir => 0,
            },
        });
        Ok(entries.collect())
    }

    async fn sync_dir(&self, path: &Path) -> IoResult<()> {
        self.with_descriptor(IoOp::Sync, path, async || Ok(())).await?;
        if self.node(path) != Some(Node::Dir) {
            return Err(IoError::os(IoOp::Sync, path, libc::ENOENT));
        }
        self.perform(Op::SyncDir { path: path.to_path_buf() }, IoOp::Sync, path, None).await
    }

    async fn sync_all(&self) -> IoResult<()> {
        self.perform(Op::SyncAll, IoOp::Sync, Path::new("/"), None).await
    }

    async fn place_of(&self, file: &Path) -> IoResult<String> {
        self.read_only(IoOp::List, file, None).await?;
        let Some(Node::File(inode)) = self.node(file) else { return Err(IoError::os(IoOp::List, file, libc::ENOENT)) };
        Ok(format!("inode {inode}, volume {}\n", self.0.borrow().model.volume))
    }

    fn is_short(&self) -> bool {
        self.lacks_descriptors()
    }

    fn note_full_journal(&self) {
        self.0.borrow().hanging.lanes.note_full_journal(self.now_ms());
    }

    async fn space(&self) -> IoResult<DiskSpace> {
        self.read_only(IoOp::List, Path::new("/"), None).await?;
        let state = self.0.borrow();
        Ok(match state.capacity_bytes {
            None => DiskSpace { free: 1 << 50, total: 1 << 50 },
            Some(total) => DiskSpace { free: total.saturating_sub(self.used_bytes()), total },
        })
    }

    async fn sleep(&self, duration: Duration) {
        if let Some(time) = self.shared_time() {
            return if duration.is_zero() { yield_now().await } else { time.sleep(duration).await };
        }
        let sleeper = {
            let state = &mut *self.0.borrow_mut();
            state.next_sleeper += 1;
            let key = (state.clock + duration, state.next_sleeper);
            state.sleepers.insert(key);
            Sleeper { disk: self.clone(), key }
        };
        let mut polls = 0;
        loop {
            yield_now().await;
            polls += 1;
            let state = &mut *self.0.borrow_mut();
            if state.is_halted() {
                continue;
            }
            let mine = sleeper.key.0;
            if state.clock_runs && polls >= SLEEP_POLLS && state.sleepers.first() == Some(&sleeper.key) {
                state.clock = state.clock.max(mine);
            }
            if state.clock >= mine {
                break;
            }
        }
    }
}

/// Removes a sleeper from the list when it wakes or is dropped.
struct Sleeper {
    disk: SimDisk,
    key: (Duration, u64),
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        self.disk.0.borrow_mut().sleepers.remove(&self.key);
    }
}

impl SimFile {
    fn check_writable(&self, op: IoOp, position: u64) -> IoResult<()> {
        if self.writable {
            return Ok(());
        }
        Err(IoError::new(op, &self.path, Some(position), io::Error::from_raw_os_error(libc::EBADF)))
    }
}

impl DiskFile for SimFile {
    type Buffer = Vec<u8>;

    async fn write_at(&self, buffer: Rc<Vec<u8>>, position: u64) -> IoResult<()> {
        self.check_writable(IoOp::Write, position)?;
        if !position.is_multiple_of(SIM_ALIGNMENT as u64) || !buffer.len().is_multiple_of(SIM_ALIGNMENT) {
            let why = format!("{} bytes at {position} are not aligned to {SIM_ALIGNMENT}", buffer.len());
            return Err(IoError::new(IoOp::Write, &self.path, Some(position), io::Error::new(io::ErrorKind::InvalidInput, why)));
        }
        let end = position + buffer.len() as u64;
        self.disk.check_space(self.inode, end, IoOp::Write, &self.path)?;
        let write = Op::Write { inode: self.inode, position, data: super::content::shared(&buffer), dsync: self.dsync };
        let _watched = self.disk.begin(Work::Write);
        self.disk.perform(write, IoOp::Write, &self.path, Some(position)).await
    }

    async fn write_gathered(&self, bytes: Rc<Gathered<Vec<u8>>>, position: u64) -> IoResult<()> {
        let is_aligned = |part: &[u8]| part.as_ptr().addr().is_multiple_of(SIM_ALIGNMENT) && part.len().is_multiple_of(SIM_ALIGNMENT);
        assert!(bytes.lent.iter().all(|(place, slice)| place.is_multiple_of(SIM_ALIGNMENT) && is_aligned(slice.as_ref())));
        self.write_at(Rc::new(bytes.to_vec()), position).await
    }

    async fn write_gathered_durably(&self, bytes: Rc<Gathered<Vec<u8>>>, position: u64) -> IoResult<()> {
        SimFile { dsync: true, ..self.clone() }.write_gathered(bytes, position).await
    }

    async fn write_piece_now(&self, piece: Rc<Piece>, position: u64, sync: bool) -> IoResult<Duration> {
        self.write_at(Rc::new(piece.bytes().to_vec()), position).await?;
        if sync {
            self.sync().await?;
        }
        Ok(Duration::ZERO)
    }

    async fn read_at(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        self.disk.begin(Work::Read).during(self.disk.read_only(IoOp::Read, &self.path, Some(position))).await?;
        let state = self.disk.0.borrow();
        Ok(state.model.content(self.inode).map(|c| c.read(position, len)).unwrap_or_default())
    }

    async fn sync(&self) -> IoResult<()> {
        let _watched = self.disk.begin(Work::Write);
        let op = Op::SyncFile { inode: self.inode };
        self.disk.perform(op, IoOp::Sync, &self.path, None).await
    }

    async fn size(&self) -> IoResult<u64> {
        self.disk.read_only(IoOp::List, &self.path, None).await?;
        Ok(self.disk.0.borrow().model.size(self.inode))
    }

    async fn allocate(&self, position: u64, len: u64) -> IoResult<()> {
        self.check_writable(IoOp::Allocate, position)?;
        let _watched = self.disk.begin(Work::Write);
        self.disk.read_only(IoOp::Allocate, &self.path, Some(position)).await?;
        self.disk.check_space(self.inode, position + len, IoOp::Allocate, &self.path)
    }

    async fn extend(&self, position: u64, len: u64) -> IoResult<()> {
        self.allocate(position, len).await?;
        if self.size().await? >= position + len {
            return Ok(());
        }
        self.truncate(position + len).await
    }

    async fn truncate(&self, size: u64) -> IoResult<()> {
        self.check_writable(IoOp::Truncate, size)?;
        let _watched = self.disk.begin(Work::Write);
        let op = Op::SetSize { inode: self.inode, size };
        self.disk.perform(op, IoOp::Truncate, &self.path, Some(size)).await
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
