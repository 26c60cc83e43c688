//! `DirectDisk`: the production disk, with direct I/O through the shard's ring. Each shard creates one on its own executor.
//!
//! The ring does opens, aligned reads and writes, `fdatasync` and space reservation. Separate threads do the writes that producers wait
//! for, and checksums of stored records. The executor's pool does small files, rename, unlink, directories, `fsync` of directories and
//! `syncfs`. Nothing else blocks the shard's thread.

mod file;

use std::cell::Cell;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coreline_reactor::{DirectFile, DmaBuffer, Lane, Tick};
use nix::fcntl::{OFlag, PosixFadviseAdvice, posix_fadvise};

use crate::io::DiskSpace;

use super::block_sums;
use super::blocking::{blocking, fine_if_absent, too_long, write_small};
use super::check_threads::CheckThreads;
use super::device::{Calls, Device};
use super::in_flight::{Journals, Work};
use super::memory_files::MemoryFiles;
use super::probe::{DiskProbe, FLUSH_FILE};
use super::shared_memory::SharedMemory;
use super::shortage::{self, IdleFiles, Waiting};
use super::write_threads::WriteThreads;
use super::{DirEntry, Disk, DiskBuffer, IoError, IoOp, IoResult, OpenMode, Resolved, closer, freeing, links, regular};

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
pub struct DirectDisk(Rc<Inner>);

struct Inner {
    probe: DiskProbe,
    started: Tick,
    /// Opened before the first write, so that `syncfs` reports every write-back error since then.
    root: Arc<File>,
    flush_file: Arc<File>,
    /// A file on each other file system that holds the folders of partitions.
    linked: Arc<[File]>,
    write_threads: WriteThreads,
    check_threads: CheckThreads,
    memory: MemoryFiles,
    calls: Calls,
    journals: &'static Journals,
    lane: Lane,
}

/// A file open for direct I/O. Clones share the descriptor.
#[derive(Clone)]
pub struct DirectDiskFile(Rc<FileInner>);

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

impl DirectDisk {
    /// Opens the disk below `root`, an existing directory: probes the device's alignment and opens descriptors for flushing. Everything
    /// below `root` must be on one file system, except what links in `topics/` lead to.
    pub async fn open(root: &Path) -> IoResult<DirectDisk> {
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
        let path = root.to_path_buf();
        let linked = blocking(IoOp::Open, root, move || links::other_file_systems(&path)).await?;
        let no_threads = |error| IoError::new(IoOp::Open, root, None, error);
        let check_threads = CheckThreads::of_disk(root, CHECK_THREADS).await.map_err(no_threads)?;
        let write_threads = WriteThreads::of_disk(root, WRITE_THREADS).map_err(no_threads)?;
        Ok(DirectDisk(Rc::new(Inner {
            probe,
            started: Tick::origin(),
            journals: Journals::beside(flush_file.as_fd()),
            root: Arc::new(dir),
            flush_file: Arc::new(flush_file),
            linked: linked.into(),
            write_threads,
            check_threads,
            memory: MemoryFiles::default(),
            calls: Calls::default(),
            lane: Lane::apart(),
        })))
    }

    /// Sets the directory for memory that outlives the process, in a tmpfs. Without it there is none. Only the first call counts.
    pub fn set_memory_dir(&self, dir: PathBuf) {
        self.0.memory.dir.get_or_init(|| dir);
    }

    /// Keeps this disk apart from the others of its node. Only the first call counts.
    pub fn set_device(&self, device: Arc<Device>) {
        self.0.calls.0.get_or_init(|| device);
        coreline_reactor::allow_kernel_workers(super::device::KERNEL_WORKERS_MAX);
        // A shard that sleeps in one file system would take the node's other disks along.
        coreline_reactor::begin_files_elsewhere();
    }

    /// Runs `call` with the path on the pool, and again after a shortage.
    async fn on_path<T: Send + 'static>(
        &self,
        op: IoOp,
        path: &Path,
        call: impl Fn(&Path) -> io::Result<T> + Clone + Send + 'static,
    ) -> IoResult<T> {
        let attempt = async || {
            let (owned, call) = (path.to_path_buf(), call.clone());
            self.0.calls.blocking(op, path, move || call(&owned)).await
        };
        shortage::outlast(self, Waiting::begin, attempt).await
    }
}

impl Disk for DirectDisk {
    type File = DirectDiskFile;
    type Buffer = DmaBuffer;

    fn alignment(&self) -> usize {
        self.0.probe.alignment
    }

    fn durable_write_is_one_request(&self) -> Option<bool> {
        self.0.probe.durable_write_is_one_request()
    }

    fn journals(&self) -> &'static Journals {
        self.0.journals
    }

    fn reads_backlog(&self) -> bool {
        super::backlog_meets_producers()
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
        Tick::now().since(self.0.started)
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> IoResult<DirectDiskFile> {
        let flags = match mode {
            OpenMode::Read => OFlag::O_RDONLY,
            OpenMode::ReadWrite => OFlag::O_RDWR,
            OpenMode::CreateNew => OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL,
            OpenMode::ReadWriteDsync => OFlag::O_RDWR | OFlag::O_DSYNC,
        };
        let attempt = async || {
            let watched = self.0.calls.begin(if mode == OpenMode::CreateNew { Work::FileSystem } else { Work::Lookup });
            let opened = watched.during(DirectFile::open_in(self.0.lane, path, flags, super::blocking::mode_of_new(path))).await;
            opened.map_err(|e| IoError::new(IoOp::Open, path, None, e))
        };
        let file = shortage::outlast(self, Waiting::begin, attempt).await?;
        Ok(DirectDiskFile(Rc::new(FileInner { file, path: Arc::from(path), disk: self.0.clone(), removed: Cell::new(false) })))
    }

    async fn shared_memory(&self, dir: &Path, len: usize, later: usize) -> IoResult<Option<SharedMemory>> {
        self.0.memory.make(dir, len, later).await
    }

    async fn left_in_memory(&self, dir: &Path) -> IoResult<Option<Bytes>> {
        self.0.memory.left(dir).await
    }

    async fn remove_shared_memory(&self, dir: &Path) -> IoResult<()> {
        self.0.memory.remove(dir).await
    }

    async fn open_for_send(&self, path: &Path) -> IoResult<Arc<OwnedFd>> {
        let owned = path.to_path_buf();
        let open = move || {
            let file = File::options().read(true).custom_flags(libc::O_NOATIME).open(&owned).or_else(|e| {
                // Only the owner may use O_NOATIME.
                if super::probe::is_lacking(&e) { File::open(&owned) } else { Err(e) }
            })?;
            // Disables the kernel's read-ahead. The broker reads ahead itself, because only it knows how far the bytes are final,
            // and it must know which pages are still being read. An error is harmless apart from that.
            let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM);
            Ok(Arc::new(OwnedFd::from(file)))
        };
        self.0.calls.blocking(IoOp::Open, path, open).await
    }

    async fn block_sums(&self, file: &Arc<OwnedFd>, path: &Path, range: Range<u64>, block: u32) -> IoResult<(Vec<u32>, u64)> {
        let file = file.clone();
        let _watched = self.0.calls.begin_if_apart(Work::Read);
        let read = self.0.check_threads.run(move |throttle| Ok(block_sums::read(&file, range, block, throttle))).await;
        let sums = read.map_err(|e| IoError::new(IoOp::Read, path, None, e))?;
        sums.map_err(|(at, e)| IoError::new(IoOp::Read, path, Some(at), e))
    }

    async fn read_file(&self, path: &Path, len_max: usize) -> IoResult<Option<Vec<u8>>> {
        let read = move |path: &Path| {
            let file = match regular::open(File::options().read(true), path) {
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
        };
        self.on_path(IoOp::Read, path, read).await
    }

    async fn write_file(&self, path: &Path, bytes: &[u8]) -> IoResult<()> {
        shortage::outlast(self, Waiting::begin, async || write_small(&self.0.calls, path, bytes, true).await).await
    }

    async fn write_file_unsynced(&self, path: &Path, bytes: &[u8]) -> IoResult<()> {
        shortage::outlast(self, Waiting::begin, async || write_small(&self.0.calls, path, bytes, false).await).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> IoResult<()> {
        let target = to.to_path_buf();
        self.on_path(IoOp::Rename, from, move |from| freeing::of_file(&target, || std::fs::rename(from, &target))).await
    }

    async fn remove_file(&self, path: &Path) -> IoResult<()> {
        self.on_path(IoOp::Remove, path, |path| freeing::of_file(path, || fine_if_absent(std::fs::remove_file(path)))).await
    }

    async fn create_dir(&self, path: &Path) -> IoResult<()> {
        let create = |path: &Path| match std::fs::create_dir(path) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
            other => other,
        };
        self.on_path(IoOp::CreateDir, path, create).await
    }

    async fn remove_dir_all(&self, path: &Path) -> IoResult<()> {
        let remove = |path: &Path| freeing::of_folder(path, || fine_if_absent(std::fs::remove_dir_all(path)));
        self.on_path(IoOp::Remove, path, remove).await
    }

    async fn list_dir(&self, path: &Path) -> IoResult<Vec<DirEntry>> {
        self.on_path(IoOp::List, path, regular::list).await
    }

    async fn list_dirs(&self, paths: &[PathBuf]) -> Vec<IoResult<Vec<DirEntry>>> {
        // One call to the pool for all directories.
        let owned = paths.to_vec();
        let list = move || Ok(owned.iter().map(|path| regular::list(path)).collect::<Vec<_>>());
        let whole = |path: &PathBuf, list: io::Result<_>| list.map_err(|e| IoError::new(IoOp::List, path, None, e));
        let mut lists: Vec<_> = match self.0.calls.blocking(IoOp::List, &self.0.probe.root, list).await {
            Ok(lists) => paths.iter().zip(lists).map(|(path, list)| whole(path, list)).collect(),
            Err(error) => paths.iter().map(|path| whole(path, Err(io::Error::other(error.to_string())))).collect(),
        };
        for (path, list) in paths.iter().zip(&mut lists).filter(|(_, list)| list.as_ref().is_err_and(IoError::is_shortage)) {
            *list = self.list_dir(path).await;
        }
        lists
    }

    async fn resolve(&self, path: &Path) -> IoResult<Resolved> {
        self.on_path(IoOp::List, path, links::resolve).await
    }

    async fn sync_dir(&self, path: &Path) -> IoResult<()> {
        // Only the open is repeated.
        let attempt = async || {
            let owned = path.to_path_buf();
            let opened = self.0.calls.blocking(IoOp::Sync, path, move || Ok(File::open(owned).map(|dir| dir.sync_all()))).await?;
            opened.map_err(|e| IoError::new(IoOp::Open, path, None, e))
        };
        let flushed = shortage::outlast(self, Waiting::begin, attempt).await.map_err(|error| error.source).flatten();
        flushed.map_err(|e| IoError::new(IoOp::Sync, path, None, e))
    }

    async fn sync_all(&self) -> IoResult<()> {
        let (root, flush_file) = (self.0.root.clone(), self.0.flush_file.clone());
        let linked = self.0.linked.clone();
        let sync = move || {
            linked.iter().try_for_each(links::sync_file_system)?;
            nix::unistd::syncfs(&*root)?;
            // If direct overwrites changed no metadata, XFS considers its log clean and `syncfs` sends no flush to the device.
            // `fdatasync` of a regular file always sends one, also on ext4.
            flush_file.sync_data()
        };
        self.0.calls.blocking_as(Work::SyncAll, IoOp::Sync, &self.0.probe.root, sync).await
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        coreline_reactor::spawn_blocking(work).await
    }

    async fn modified_ms(&self, path: &Path) -> IoResult<Option<i64>> {
        let found = self.on_path(IoOp::List, path, |path| std::fs::metadata(path)?.modified()).await?;
        let since = found.duration_since(std::time::UNIX_EPOCH).ok();
        Ok(since.and_then(|since| i64::try_from(since.as_millis()).ok()))
    }

    async fn set_modified_ms(&self, path: &Path, ms: i64) -> IoResult<()> {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(ms.unsigned_abs());
        self.on_path(IoOp::Open, path, move |path| std::fs::File::open(path)?.set_modified(time)).await
    }

    async fn place_of(&self, file: &Path) -> IoResult<String> {
        self.on_path(IoOp::List, file, super::place::describe).await
    }

    fn offer_idle_files(&self, holder: Weak<dyn IdleFiles>) {
        shortage::enlist(holder);
    }

    fn is_short(&self) -> bool {
        shortage::is_waiting()
    }

    fn note_full_journal(&self) {
        self.0.calls.note_full_journal();
    }

    fn silent_work(&self, limit: Duration) -> Option<(Work, Duration)> {
        self.0.calls.hung(limit)
    }

    async fn space(&self) -> IoResult<DiskSpace> {
        let root = self.0.root.clone();
        let look = move || {
            let found = nix::sys::statvfs::fstatvfs(&*root)?;
            // Without free inodes no file can be created. Some file systems do not count inodes.
            let has_inodes = found.files() == 0 || found.files_available() > 0;
            let space = DiskSpace::of(&found);
            Ok(if has_inodes { space } else { DiskSpace { free: 0, ..space } })
        };
        self.0.calls.blocking(IoOp::List, &self.0.probe.root, look).await
    }

    async fn sleep(&self, duration: Duration) {
        // Zero means to let other tasks run, which an expired timer would not do.
        if duration.is_zero() {
            return coreline_reactor::turn().await;
        }
        coreline_reactor::sleep(duration).await;
    }
}
