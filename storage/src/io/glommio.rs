//! `GlommioDisk`: the production disk, with direct I/O through the shard's ring. Each shard creates one on its own executor.
//!
//! The ring does opens, aligned reads and writes, `fdatasync` and space reservation. Separate threads do the writes that producers wait
//! for, and checksums of stored records. The executor's pool does small files, rename, unlink, directories, `fsync` of directories and
//! `syncfs`. Nothing else blocks the shard's thread.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use coreline_reactor::{DirectFile, DmaBuffer};
use futures_util::StreamExt;
use nix::fcntl::{OFlag, PosixFadviseAdvice, posix_fadvise};

use crate::io::DiskSpace;

use super::block_sums;
use super::blocking::{blocking, fine_if_absent, too_long, write_small};
use super::check_threads::CheckThreads;
use super::device::{Calls, Device};
use super::disk_stats::DiskStats;
use super::in_flight::Work;
use super::memory_files::MemoryFiles;
use super::probe::{DiskProbe, FLUSH_FILE};
use super::shared_memory::{Piece, SharedMemory};
use super::write_threads::{WriteThreads, Written};
use super::{
    Chunk, DirEntry, Disk, DiskBuffer, DiskFile, Gathered, IoError, IoOp, IoResult, OpenMode, Sleep, closer, descriptors, regular,
};

/// Largest single read submitted to the ring, in bytes.
const READ_BYTES_MAX: usize = 1 << 20;
/// Reads in flight at once for a long range.
const READS_AT_ONCE: usize = 4;
/// Threads for writes that a producer waits for; matches the default number of journal frames in flight.
const WRITE_THREADS: usize = 2;
/// Threads that check old records before they are served.
const CHECK_THREADS: usize = 2;

/// Direct I/O through the ring. Clones share it. Must be used on the executor it was opened on.
#[derive(Clone)]
pub struct GlommioDisk(Rc<Inner>);

struct Inner {
    probe: DiskProbe,
    started: Instant,
    stats: Cell<DiskStats>,
    /// Opened before the first write, so that `syncfs` reports every write-back error since then.
    root: Arc<File>,
    flush_file: Arc<File>,
    write_threads: WriteThreads,
    check_threads: CheckThreads,
    memory: MemoryFiles,
    calls: Calls,
}

/// A file open for direct I/O. Clones share the descriptor.
#[derive(Clone)]
pub struct GlommioFile(Rc<FileInner>);

struct FileInner {
    file: DirectFile,
    path: Arc<Path>,
    disk: Rc<Inner>,
    /// The file was removed or is about to be.
    removed: Cell<bool>,
}

impl Drop for FileInner {
    /// The descriptor closes on this thread, after its last operation. For a removed file that would free the space here, so the closer
    /// gets a copy that is closed later.
    fn drop(&mut self) {
        if self.removed.get()
            && let Ok(copy) = self.file.as_fd().try_clone_to_owned()
        {
            closer::close_later(copy);
        }
    }
}

impl DiskBuffer for DmaBuffer {
    fn len(&self) -> usize {
        DmaBuffer::len(self)
    }

    fn bytes(&self) -> &[u8] {
        self.as_bytes()
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self.as_bytes_mut()
    }

    fn shorten(&mut self, len: usize) {
        self.trim_to_size(len);
    }
}

impl GlommioDisk {
    /// Opens the disk below `root`, an existing directory: probes the device's alignment and opens descriptors for flushing. Everything
    /// below `root` must be on one file system.
    pub async fn open(root: &Path) -> IoResult<GlommioDisk> {
        let path = root.to_path_buf();
        let (probe, dir, flush_file) = blocking(IoOp::Open, root, move || {
            let dir = File::open(&path)?;
            let flush_file = regular::open(File::options().write(true).create(true).truncate(false), &path.join(FLUSH_FILE));
            let flush_file = flush_file.map_err(|e| match e.kind() {
                io::ErrorKind::InvalidData => io::Error::new(e.kind(), format!("{FLUSH_FILE}: {e}")),
                _ => e,
            })?;
            let probe = DiskProbe::of(&path)?;
            // The pool's threads are not pinned to a CPU.
            closer::start();
            Ok((probe, dir, flush_file))
        })
        .await?;
        let no_threads = |error| IoError::new(IoOp::Open, root, None, error);
        let check_threads = CheckThreads::of_disk(root, CHECK_THREADS).await.map_err(no_threads)?;
        let write_threads = WriteThreads::of_disk(root, WRITE_THREADS).map_err(no_threads)?;
        Ok(GlommioDisk(Rc::new(Inner {
            probe,
            started: super::in_flight::start(),
            stats: Cell::default(),
            root: Arc::new(dir),
            flush_file: Arc::new(flush_file),
            write_threads,
            check_threads,
            memory: MemoryFiles::default(),
            calls: Calls::default(),
        })))
    }

    /// Sets the directory for memory that outlives the process, in a tmpfs. Without it there is none. Only the first call counts.
    pub fn set_memory_dir(&self, dir: PathBuf) {
        self.0.memory.set_dir(dir);
    }

    /// Keeps this disk apart from the others of its node. Only the first call counts.
    pub fn set_device(&self, device: Arc<Device>) {
        self.0.calls.0.get_or_init(|| device);
    }

    /// What the device said about itself.
    pub fn probe(&self) -> &DiskProbe {
        &self.0.probe
    }

    /// Counters since the disk was opened.
    pub fn stats(&self) -> DiskStats {
        self.0.stats.get()
    }

    fn count<T>(&self, result: IoResult<T>, syncs: u64) -> IoResult<T> {
        self.0.count(result, |stats, _| stats.syncs += syncs)
    }
}

impl Inner {
    fn count<T>(&self, result: IoResult<T>, done: impl FnOnce(&mut DiskStats, &T)) -> IoResult<T> {
        let mut stats = self.stats.get();
        match &result {
            Ok(value) => done(&mut stats, value),
            Err(_) => stats.errors += 1,
        }
        self.stats.set(stats);
        result
    }
}

impl Disk for GlommioDisk {
    type File = GlommioFile;
    type Buffer = DmaBuffer;

    fn alignment(&self) -> usize {
        self.0.probe.alignment
    }

    fn durable_write_is_one_request(&self) -> Option<bool> {
        self.0.probe.durable_write_is_one_request()
    }

    fn buffer(&self, len: usize) -> DmaBuffer {
        let mut buffer = self.buffer_for_overwrite(len);
        buffer.as_bytes_mut().fill(0);
        buffer
    }

    fn buffer_for_overwrite(&self, len: usize) -> DmaBuffer {
        assert!(len > 0 && len.is_multiple_of(self.alignment()), "buffer of {len} bytes is not aligned");
        coreline_reactor::allocate_dma_buffer(len)
    }

    fn now(&self) -> Duration {
        self.0.started.elapsed()
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> IoResult<GlommioFile> {
        let flags = match mode {
            OpenMode::Read => OFlag::O_RDONLY,
            OpenMode::ReadWrite => OFlag::O_RDWR,
            OpenMode::CreateNew => OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL,
            OpenMode::ReadWriteDsync => OFlag::O_RDWR | OFlag::O_DSYNC,
        };
        let watched = self.0.calls.begin(if mode == OpenMode::CreateNew { Work::FileSystem } else { Work::Lookup });
        let opened = watched.during(DirectFile::open(path, flags, super::blocking::mode_of_new(path))).await;
        let opened = opened.map_err(|e| IoError::new(IoOp::Open, path, None, e));
        let file = self.count(opened, 0)?;
        Ok(GlommioFile(Rc::new(FileInner { file, path: Arc::from(path), disk: self.0.clone(), removed: Cell::new(false) })))
    }

    async fn shared_memory(&self, dir: &Path, len: usize) -> IoResult<Option<SharedMemory>> {
        self.0.memory.make(dir, len).await
    }

    async fn left_in_memory(&self, dir: &Path) -> IoResult<Option<Bytes>> {
        self.0.memory.left(dir).await
    }

    async fn remove_shared_memory(&self, dir: &Path) -> IoResult<()> {
        self.0.memory.remove(dir).await
    }

    async fn open_for_send(&self, path: &Path) -> IoResult<Arc<OwnedFd>> {
        let owned = path.to_path_buf();
        let file = self
            .0
            .calls
            .blocking(IoOp::Open, path, move || {
                let file = File::options().read(true).custom_flags(libc::O_NOATIME).open(&owned).or_else(|e| {
                    // Only the owner may use O_NOATIME.
                    if e.raw_os_error() == Some(libc::EPERM) { File::open(&owned) } else { Err(e) }
                })?;
                // Disables the kernel's read-ahead. The broker reads ahead itself, because only it knows how far the bytes are final, and it
                // must know which pages are still being read. An error is harmless apart from that.
                let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
                Ok(file)
            })
            .await;
        Ok(Arc::new(OwnedFd::from(self.count(file, 0)?)))
    }

    async fn block_sums(&self, file: &Arc<OwnedFd>, path: &Path, range: Range<u64>, block: u32) -> IoResult<(Vec<u32>, u64)> {
        let file = file.clone();
        let _watched = self.0.calls.begin_if_apart(Work::Read);
        let read = self.0.check_threads.run(move |throttle| Ok(block_sums::read(&file, range, block, throttle))).await;
        let read = read.map_err(|e| IoError::new(IoOp::Read, path, None, e));
        self.count(read.and_then(|sums| sums.map_err(|(at, e)| IoError::new(IoOp::Read, path, Some(at), e))), 0)
    }

    async fn read_file(&self, path: &Path, len_max: usize) -> IoResult<Option<Vec<u8>>> {
        let owned = path.to_path_buf();
        let read = self
            .0
            .calls
            .blocking(IoOp::Read, path, move || {
                let file = match regular::open(File::options().read(true), &owned) {
                    Ok(file) => file,
                    Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
                    Err(e) => return Err(e),
                };
                let len = file.metadata()?.len();
                if len > len_max as u64 {
                    return Err(too_long(len, len_max));
                }
                // The file may grow in the meantime: never read more than the limit.
                let mut bytes = Vec::with_capacity(len as usize + 1);
                file.take(len_max as u64 + 1).read_to_end(&mut bytes)?;
                if bytes.len() > len_max {
                    return Err(too_long(bytes.len() as u64, len_max));
                }
                Ok(Some(bytes))
            })
            .await;
        self.count(read, 0)
    }

    async fn write_file(&self, path: &Path, bytes: &[u8]) -> IoResult<()> {
        let result = write_small(&self.0.calls, path, bytes, true).await;
        self.count(result, 1)
    }

    async fn write_file_unsynced(&self, path: &Path, bytes: &[u8]) -> IoResult<()> {
        let result = write_small(&self.0.calls, path, bytes, false).await;
        self.count(result, 0)
    }

    async fn rename(&self, from: &Path, to: &Path) -> IoResult<()> {
        let (source, target) = (from.to_path_buf(), to.to_path_buf());
        let result = self.0.calls.blocking(IoOp::Rename, from, move || std::fs::rename(source, target)).await;
        self.count(result, 0)
    }

    async fn remove_file(&self, path: &Path) -> IoResult<()> {
        let owned = path.to_path_buf();
        let result = self.0.calls.blocking(IoOp::Remove, path, move || fine_if_absent(std::fs::remove_file(owned))).await;
        self.count(result, 0)
    }

    async fn create_dir(&self, path: &Path) -> IoResult<()> {
        let owned = path.to_path_buf();
        let result = self
            .0
            .calls
            .blocking(IoOp::CreateDir, path, move || match std::fs::create_dir(&owned) {
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists && owned.is_dir() => Ok(()),
                other => other,
            })
            .await;
        self.count(result, 0)
    }

    async fn remove_dir_all(&self, path: &Path) -> IoResult<()> {
        let owned = path.to_path_buf();
        let result = self.0.calls.blocking(IoOp::Remove, path, move || fine_if_absent(std::fs::remove_dir_all(owned))).await;
        self.count(result, 0)
    }

    async fn list_dir(&self, path: &Path) -> IoResult<Vec<DirEntry>> {
        let owned = path.to_path_buf();
        let result = self.0.calls.blocking(IoOp::List, path, move || regular::list(&owned)).await;
        self.count(result, 0)
    }

    async fn list_dirs(&self, paths: &[PathBuf]) -> Vec<IoResult<Vec<DirEntry>>> {
        // One call to the pool for all directories.
        let owned = paths.to_vec();
        let listed = self
            .0
            .calls
            .blocking(IoOp::List, &self.0.probe.root, move || Ok(owned.iter().map(|path| regular::list(path)).collect::<Vec<_>>()))
            .await;
        let whole = |path: &PathBuf, list: io::Result<_>| self.count(list.map_err(|e| IoError::new(IoOp::List, path, None, e)), 0);
        match listed {
            Ok(lists) => paths.iter().zip(lists).map(|(path, list)| whole(path, list)).collect(),
            Err(error) => paths.iter().map(|path| whole(path, Err(io::Error::other(error.to_string())))).collect(),
        }
    }

    async fn sync_dir(&self, path: &Path) -> IoResult<()> {
        let owned = path.to_path_buf();
        let result = self.0.calls.blocking(IoOp::Sync, path, move || File::open(owned)?.sync_all()).await;
        self.count(result, 1)
    }

    async fn sync_all(&self) -> IoResult<()> {
        let (root, flush_file) = (self.0.root.clone(), self.0.flush_file.clone());
        let result = self
            .0
            .calls
            .blocking_as(Work::SyncAll, IoOp::Sync, &self.0.probe.root, move || {
                nix::unistd::syncfs(&*root)?;
                // If direct overwrites changed no metadata, XFS considers its log clean and `syncfs` sends no flush to the device. `fdatasync`
                // of a regular file always sends one, also on ext4.
                flush_file.sync_data()
            })
            .await;
        self.count(result, 1)
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        coreline_reactor::spawn_blocking(work).await
    }

    async fn modified_ms(&self, path: &Path) -> IoResult<Option<i64>> {
        let owned = path.to_path_buf();
        let found = self.0.calls.blocking(IoOp::List, path, move || std::fs::metadata(&owned)?.modified()).await;
        let since = self.count(found, 0)?.duration_since(std::time::UNIX_EPOCH).ok();
        Ok(since.and_then(|since| i64::try_from(since.as_millis()).ok()))
    }

    async fn place_of(&self, file: &Path) -> IoResult<String> {
        let owned = file.to_path_buf();
        self.0.calls.blocking(IoOp::List, file, move || super::place::describe(&owned)).await
    }

    fn note_full_journal(&self) {
        self.0.calls.note_full_journal();
    }

    fn silent_work(&self, limit: Duration) -> Option<(Work, Duration)> {
        self.0.calls.hung(limit)
    }

    async fn space(&self) -> IoResult<DiskSpace> {
        let root = self.0.root.clone();
        let found = self
            .0
            .calls
            .blocking(IoOp::List, &self.0.probe.root, move || {
                let found = nix::sys::statvfs::fstatvfs(&*root)?;
                // Without free inodes no file can be created. Some file systems do not count inodes.
                let has_inodes = found.files() == 0 || found.files_available() > 0;
                let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
                Ok(DiskSpace { free: if has_inodes { bytes(found.blocks_available()) } else { 0 }, total: bytes(found.blocks()) })
            })
            .await;
        self.count(found, 0)
    }

    async fn sleep(&self, duration: Duration) {
        // Zero means to let other tasks run, which an expired timer would not do.
        if duration.is_zero() {
            return coreline_reactor::turn().await;
        }
        Sleep::new(duration).await;
    }
}

impl FileInner {
    fn error(&self, op: IoOp, position: Option<u64>, source: io::Error) -> IoError {
        IoError::new(op, &self.path, position, source)
    }

    fn check_aligned(&self, op: IoOp, position: u64, len: usize) -> IoResult<()> {
        let alignment = self.disk.probe.alignment;
        if position.is_multiple_of(alignment as u64) && len.is_multiple_of(alignment) {
            return Ok(());
        }
        let why = format!("{len} bytes at {position} are not aligned to {alignment}");
        Err(self.error(op, Some(position), io::Error::new(io::ErrorKind::InvalidInput, why)))
    }

    async fn write_whole(&self, buffer: Rc<DmaBuffer>, position: u64) -> IoResult<u64> {
        self.check_aligned(IoOp::Write, position, buffer.as_bytes().len())?;
        let written = self.file.write_at(buffer.clone(), position).await;
        let written = written.map_err(|e| self.error(IoOp::Write, Some(position), e))?;
        self.write_rest(buffer.as_bytes(), position, written).await
    }

    /// What is left of a write that ended after `done` bytes.
    async fn write_rest(&self, all: &[u8], position: u64, mut done: usize) -> IoResult<u64> {
        let len = all.len();
        let wrap = |at: usize, e: io::Error| self.error(IoOp::Write, Some(position + at as u64), e);
        // Short writes are rare (a nearly full device, a signal), so the rest may be copied.
        while done < len {
            let alignment = self.disk.probe.alignment;
            let from = done - done % alignment;
            let mut rest = coreline_reactor::allocate_dma_buffer(len - from);
            rest.as_bytes_mut().copy_from_slice(&all[from..]);
            let written = self.file.write_at(Rc::new(rest), position + from as u64).await.map_err(|e| wrap(from, e))?;
            if from + written <= done {
                return Err(wrap(done, io::Error::from(io::ErrorKind::WriteZero)));
            }
            done = from + written;
        }
        Ok(len as u64)
    }

    async fn read_some(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        let alignment = self.disk.probe.alignment as u64;
        let (start, end) = (position - position % alignment, (position + len as u64).next_multiple_of(alignment));
        // Allocate for the bytes that exist, not for the requested length.
        let mut bytes = Vec::with_capacity(len.min(READS_AT_ONCE * READ_BYTES_MAX));
        let pieces = (start..end).step_by(READ_BYTES_MAX).map(async |at| {
            let want = READ_BYTES_MAX.min((end - at) as usize);
            (at, want, self.file.read_at(at, want).await)
        });
        let mut reads = std::pin::pin!(futures_util::stream::iter(pieces).buffered(READS_AT_ONCE));
        while let Some((at, want, read)) = reads.next().await {
            let read = read.map_err(|e| self.error(IoOp::Read, Some(at), e))?;
            let skip = position.saturating_sub(at) as usize;
            if read.len() <= skip {
                break;
            }
            let take = (read.len() - skip).min(len - bytes.len());
            bytes.extend_from_slice(&read.as_bytes()[skip..skip + take]);
            if read.len() < want {
                break;
            }
        }
        Ok(bytes)
    }
}

impl AsFd for GlommioFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.file.as_fd()
    }
}

impl GlommioFile {
    fn count_write(&self, written: IoResult<u64>) -> IoResult<()> {
        let counted = self.0.disk.count(written, |stats, bytes| {
            stats.writes += 1;
            stats.bytes_written += bytes;
        });
        counted.map(drop)
    }

    /// Does what a thread has left of a write and its flush; how long the flush took.
    async fn finish_write(&self, written: io::Result<Written>, all: &[u8], position: u64, sync: bool) -> IoResult<Duration> {
        let written = written.map_err(|e| self.0.error(IoOp::Write, Some(position), e));
        let Written { bytes, flush } = self.0.disk.count(written, |stats, written| stats.syncs += u64::from(written.flush.is_some()))?;
        self.count_write(self.0.write_rest(all, position, bytes).await)?;
        match flush {
            None if sync => self.timed_sync().await,
            flush => Ok(flush.unwrap_or_default()),
        }
    }

    async fn timed_sync(&self) -> IoResult<Duration> {
        let began = Instant::now();
        self.sync().await?;
        Ok(began.elapsed())
    }
}

impl DiskFile for GlommioFile {
    type Buffer = DmaBuffer;

    async fn write_at(&self, buffer: Rc<DmaBuffer>, position: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.count_write(self.0.write_whole(buffer, position).await)
    }

    async fn write_gathered(&self, bytes: Rc<Gathered<DmaBuffer>>, position: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, bytes.buffer.len())?;
        let written = self.0.file.write_parts_at(bytes.clone(), position).await;
        self.count_write(match written.map_err(|e| self.0.error(IoOp::Write, Some(position), e)) {
            Ok(done) if done < bytes.buffer.len() => self.0.write_rest(&bytes.to_vec(), position, done).await,
            whole => whole.map(|len| len as u64),
        })
    }

    async fn write_now(&self, buffer: Rc<DmaBuffer>, position: u64, sync: bool) -> IoResult<Duration> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        self.0.check_aligned(IoOp::Write, position, buffer.as_bytes().len())?;
        let Some(written) = self.0.disk.write_threads.write(self, &buffer, position, sync).await else {
            self.write_at(buffer, position).await?;
            return if sync { self.timed_sync().await } else { Ok(Duration::ZERO) };
        };
        self.finish_write(written, buffer.as_bytes(), position, sync).await
    }

    async fn write_piece_now(&self, piece: Rc<Piece>, position: u64, sync: bool) -> IoResult<Duration> {
        let _watched = self.0.disk.calls.begin_if_apart(Work::Write);
        self.0.check_aligned(IoOp::Write, position, piece.len())?;
        if let Some(written) = self.0.disk.write_threads.write(self, &piece, position, sync).await {
            return self.finish_write(written, piece.bytes(), position, sync).await;
        }
        let mut buffer = coreline_reactor::allocate_dma_buffer(piece.len());
        buffer.as_bytes_mut().copy_from_slice(piece.bytes());
        self.write_at(Rc::new(buffer), position).await?;
        if sync { self.timed_sync().await } else { Ok(Duration::ZERO) }
    }

    async fn read_at(&self, position: u64, len: usize) -> IoResult<Vec<u8>> {
        let read = self.0.disk.calls.begin(Work::Read).during(self.0.read_some(position, len)).await;
        self.0.disk.count(read, |stats, bytes| {
            stats.reads += 1;
            stats.bytes_read += bytes.len() as u64;
        })
    }

    async fn read_summed(&self, range: Range<u64>, block: u32, memory: Chunk) -> IoResult<(Chunk, Vec<u32>)> {
        let (disk, Range { start, end }) = (&self.0.disk, range.clone());
        let failed = |e| self.0.error(IoOp::Read, Some(start), e);
        // The thread needs a descriptor of its own, because it goes on if nobody waits for it any more.
        let (file, alignment) = (self.as_fd().try_clone_to_owned().map_err(failed)?, disk.probe.alignment);
        if descriptors::is_reserved(&file) {
            return Err(failed(io::Error::from_raw_os_error(libc::EMFILE)));
        }
        let _watched = disk.calls.begin_if_apart(Work::Read);
        let read = disk.check_threads.run(move |throttle| block_sums::read_direct(&file, range, (block, alignment), memory, throttle));
        disk.count(read.await.map_err(failed), |stats, _| {
            stats.reads += 1;
            stats.bytes_read += end - start;
        })
    }

    async fn sync(&self) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        let result = self.0.file.sync_data().await;
        let result = result.map_err(|e| self.0.error(IoOp::Sync, None, e));
        self.0.disk.count(result, |stats, _| stats.syncs += 1)
    }

    async fn size(&self) -> IoResult<u64> {
        let result = self.0.file.size();
        result.map_err(|e| self.0.error(IoOp::List, None, e))
    }

    async fn allocate(&self, position: u64, len: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        let result = self.0.file.reserve(position + len).await;
        let result = match result {
            // Some file systems, for example NFS, cannot reserve space; then there is no reservation.
            Err(e) if e.raw_os_error() == Some(libc::EOPNOTSUPP) => Ok(()),
            other => other,
        };
        let result = result.map_err(|e| self.0.error(IoOp::Allocate, Some(position), e));
        self.0.disk.count(result, |_, _| ())
    }

    async fn truncate(&self, size: u64) -> IoResult<()> {
        let _watched = self.0.disk.calls.begin(Work::Write);
        if self.0.disk.calls.0.get().is_some()
            && let Ok(copy) = self.as_fd().try_clone_to_owned()
        {
            // The executor's pool serves the other disks too.
            let result = self.0.disk.calls.blocking(IoOp::Truncate, self.path(), move || File::from(copy).set_len(size)).await;
            return self.0.disk.count(result, |_, _| ());
        }
        let result = self.0.file.truncate(size).await;
        let result = result.map_err(|e| self.0.error(IoOp::Truncate, Some(size), e));
        self.0.disk.count(result, |_, _| ())
    }

    fn path(&self) -> &Path {
        &self.0.path
    }

    fn will_be_removed(&self) {
        self.0.removed.set(true);
    }
}
