//! Access to the kernel: the traits `Disk`, `DiskFile` and `DiskBuffer`. The rest of the crate does all its I/O through them.
//!
//! Every write is direct I/O (aligned position, aligned length), and every flush is a call of its own, so that a simulated disk can record
//! operations and decide what survives a crash. Single-threaded: futures are not `Send`.

use std::future::Future;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

pub mod aligned;
mod block_sums;
mod blocking;
pub(crate) mod buffers;
mod check_threads;
pub(crate) mod closer;
pub mod descriptors;
mod device;
pub mod direct;
#[cfg(test)]
mod direct_tests;
pub mod disk_space;
mod freeing;
mod gathered;
pub mod host_memory;
pub mod in_flight;
mod links;
pub(crate) mod loans;
mod lost_cpu;
mod memory_files;
pub mod offline;
pub mod page_cache;
mod partial;
mod place;
pub mod poison;
pub mod priority;
mod probe;
mod read_rate;
pub(crate) mod read_throttle;
pub(crate) mod regular;
mod scraps;
pub mod send_file;
pub mod shared_memory;
pub mod shortage;
pub mod sim;
pub(crate) mod slabs;
pub(crate) mod streaming;
mod write_threads;

use bytes::Bytes;

pub use crate::error::{IoError, IoOp, IoResult};
pub use aligned::{Chunk, ChunkPool, Slice};
pub use device::Device;
pub use direct::DirectDisk;
pub use disk_space::DiskSpace;
pub use gathered::Gathered;
pub use in_flight::{JournalIo, Journals};
pub use links::Resolved;
pub use loans::Loan;
pub use lost_cpu::PROC_UNITS;
pub use offline::OfflineDisk;
pub use poison::Poison;
pub use read_rate::backlog_meets_producers;
pub use read_throttle::ReadThrottle;
pub use scraps::{Room, Scraps};
pub use send_file::SendFile;
pub use shared_memory::{Piece, SharedMemory};
pub use sim::SimDisk;
pub use slabs::thread_time;

/// How to open a file for direct I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Existing file, read only.
    Read,
    /// Existing file, read and write.
    ReadWrite,
    /// New file (an error if it exists), read and write.
    CreateNew,
    /// Existing file, read and write, each write durable when it completes (`O_DSYNC`).
    ReadWriteDsync,
}

/// An entry of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// File name without its directory.
    pub name: String,
    /// True for a directory, also behind a symbolic link.
    pub is_dir: bool,
    /// Size in bytes (0 for a directory).
    pub size_bytes: u64,
}

/// An aligned, zero-filled buffer for direct I/O.
pub trait DiskBuffer: 'static {
    /// Length in bytes, a multiple of the disk's alignment.
    fn len(&self) -> usize {
        self.bytes().len()
    }
    /// True when the length is zero.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The content.
    fn bytes(&self) -> &[u8];
    /// The content, for writing.
    fn bytes_mut(&mut self) -> &mut [u8];
    /// Shortens the buffer to `len` bytes, a multiple of the disk's alignment. It cannot grow again.
    fn shorten(&mut self, len: usize);
}

/// The buffer of a disk that does no direct I/O.
impl DiskBuffer for Vec<u8> {
    fn bytes(&self) -> &[u8] {
        self
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        self
    }

    fn shorten(&mut self, len: usize) {
        assert!(len <= self.len());
        self.truncate(len);
    }
}

/// An open file. Clones share the descriptor; it is closed with the last clone.
pub trait DiskFile: Clone + 'static {
    /// The disk's buffer type.
    type Buffer: DiskBuffer;
    /// Writes the whole buffer at an aligned position. Writes everything or returns an error, never less.
    fn write_at(&self, buffer: Rc<Self::Buffer>, position: u64) -> impl Future<Output = IoResult<()>>;
    /// Like `write_at`, from several places in memory.
    fn write_gathered(&self, bytes: Rc<Gathered<Self::Buffer>>, position: u64) -> impl Future<Output = IoResult<()>>;
    /// Like `write_gathered`, and these bytes are durable afterwards. Earlier writes to the file need not be.
    fn write_gathered_durably(&self, bytes: Rc<Gathered<Self::Buffer>>, position: u64) -> impl Future<Output = IoResult<()>> {
        async move {
            self.write_gathered(bytes, position).await?;
            self.sync().await
        }
    }
    /// Like `write_at`, for a write that a producer waits for. With `sync`, everything written to this file so far is durable afterwards.
    /// Returns the duration of that flush, or 0 if it was not measured separately.
    fn write_now(&self, buffer: Rc<Self::Buffer>, position: u64, sync: bool) -> impl Future<Output = IoResult<Duration>> {
        async move {
            self.write_at(buffer, position).await?;
            if sync {
                self.sync().await?;
            }
            Ok(Duration::ZERO)
        }
    }
    /// As `write_now`, from shared memory.
    fn write_piece_now(&self, piece: Rc<Piece>, position: u64, sync: bool) -> impl Future<Output = IoResult<Duration>>;
    /// As `write_at`, from shared memory.
    fn write_piece_at(&self, piece: Rc<Piece>, position: u64) -> impl Future<Output = IoResult<()>> {
        async move { self.write_piece_now(piece, position, false).await.map(drop) }
    }
    /// Reads up to `len` bytes from any position; shorter only at the end of the file.
    fn read_at(&self, position: u64, len: usize) -> impl Future<Output = IoResult<Vec<u8>>>;
    /// Reads a range that begins at an aligned position into an empty chunk, and computes the CRC-32 of each `block` bytes. On another
    /// thread, which lets the journal go first; `Unsupported` on a simulated disk.
    fn read_summed(&self, range: Range<u64>, _block: u32, _memory: Chunk) -> impl Future<Output = IoResult<(Chunk, Vec<u32>)>> {
        std::future::ready(Err(IoError::new(IoOp::Read, self.path(), Some(range.start), std::io::ErrorKind::Unsupported.into())))
    }
    /// Makes everything written to this file durable (`fdatasync`).
    fn sync(&self) -> impl Future<Output = IoResult<()>>;
    /// Size in bytes.
    fn size(&self) -> impl Future<Output = IoResult<u64>>;
    /// Reserves space without changing the file's size.
    fn allocate(&self, position: u64, len: u64) -> impl Future<Output = IoResult<()>>;
    /// Like `allocate`, and a shorter file grows to the end of the range if the file system can do that. New bytes read as zeros.
    fn extend(&self, position: u64, len: u64) -> impl Future<Output = IoResult<()>> {
        self.allocate(position, len)
    }
    /// Shortens or extends the file. It must not be shortened below bytes that were passed to `sendfile`.
    fn truncate(&self, size: u64) -> impl Future<Output = IoResult<()>>;
    /// Path by which the file was opened; later renames are not reflected.
    fn path(&self) -> &Path;
    /// Announces that the file will be removed. Closing its last descriptor then frees its space, which must not happen on this thread.
    fn will_be_removed(&self) {}
}

/// A file system below a data directory. A call that lacks a file descriptor or memory waits for it (`shortage.rs`).
pub trait Disk: Clone + 'static {
    /// The disk's file type.
    type File: DiskFile<Buffer = Self::Buffer>;
    /// The disk's buffer type.
    type Buffer: DiskBuffer;

    /// Alignment in bytes of positions and lengths of direct I/O, a power of two, at least 4096.
    fn alignment(&self) -> usize;
    /// Whether a durable write (`O_DSYNC`) is a single request to the device, without a separate flush; `None` if unknown.
    fn durable_write_is_one_request(&self) -> Option<bool> {
        None
    }
    /// Where the writes of this disk's journals are counted.
    fn journals(&self) -> &'static Journals {
        Journals::on_device(0)
    }
    /// Whether this process is busy reading old records beside producers.
    fn reads_backlog(&self) -> bool {
        false
    }
    /// A zero-filled buffer; `len` is a multiple of the alignment.
    fn buffer(&self, len: usize) -> Self::Buffer;
    /// Like `buffer`, but with unspecified content: the caller must fill every byte that it writes.
    fn buffer_for_overwrite(&self, len: usize) -> Self::Buffer;
    /// Monotonic time since an arbitrary start; virtual on a simulated disk.
    fn now(&self) -> Duration;
    /// Makes `len + later` bytes of zeros for the owner of `dir`, in memory that outlives this process, though not the machine; they take
    /// the place of what an earlier process left. The last `later` bytes take no memory until [`SharedMemory::provision`] has run for them.
    /// `None` where there is no such memory.
    fn shared_memory(&self, dir: &Path, len: usize, later: usize) -> impl Future<Output = IoResult<Option<SharedMemory>>>;
    /// What an earlier process left there.
    fn left_in_memory(&self, dir: &Path) -> impl Future<Output = IoResult<Option<Bytes>>>;
    /// Removes it; fine if there is none.
    fn remove_shared_memory(&self, dir: &Path) -> impl Future<Output = IoResult<()>>;
    /// Opens or creates a file for direct I/O.
    fn open(&self, path: &Path, mode: OpenMode) -> impl Future<Output = IoResult<Self::File>>;
    /// A read-only descriptor through the page cache, for `sendfile`; `Unsupported` on a simulated disk.
    fn open_for_send(&self, path: &Path) -> impl Future<Output = IoResult<Arc<OwnedFd>>> {
        std::future::ready(unsupported(IoOp::Open, path))
    }
    /// CRC-32 of each `block` bytes of a range of a file opened by `open_for_send`, and the number of bytes read. Reads through the page
    /// cache, on another thread; `Unsupported` on a simulated disk.
    fn block_sums(&self, _: &Arc<OwnedFd>, path: &Path, _: Range<u64>, _block: u32) -> impl Future<Output = IoResult<(Vec<u32>, u64)>> {
        std::future::ready(unsupported(IoOp::Read, path))
    }
    /// Reads a whole small file; fails if it is longer than `len_max` bytes. `None` if it does not exist.
    fn read_file(&self, path: &Path, len_max: usize) -> impl Future<Output = IoResult<Option<Vec<u8>>>>;
    /// Creates or replaces a small file and makes its content durable. The directory entry is durable only after `sync_dir`.
    fn write_file(&self, path: &Path, bytes: &[u8]) -> impl Future<Output = IoResult<()>>;
    /// Like `write_file` without the flush: the content is durable after the next `sync_all`.
    fn write_file_unsynced(&self, path: &Path, bytes: &[u8]) -> impl Future<Output = IoResult<()>>;
    /// Renames within the file system.
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = IoResult<()>>;
    /// Removes a file. Succeeds if it does not exist.
    fn remove_file(&self, path: &Path) -> impl Future<Output = IoResult<()>>;
    /// Creates a directory. Succeeds if it exists.
    fn create_dir(&self, path: &Path) -> impl Future<Output = IoResult<()>>;
    /// Removes a directory and its content. Succeeds if it does not exist.
    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = IoResult<()>>;
    /// Entries of a directory, sorted by name.
    fn list_dir(&self, path: &Path) -> impl Future<Output = IoResult<Vec<DirEntry>>>;
    /// Lists several directories; the results have the order of `paths`.
    fn list_dirs(&self, paths: &[PathBuf]) -> impl Future<Output = Vec<IoResult<Vec<DirEntry>>>> {
        async move {
            let mut lists = Vec::with_capacity(paths.len());
            for path in paths {
                lists.push(self.list_dir(path).await);
            }
            lists
        }
    }
    /// Where a path leads. A disk with symbolic links fails if nothing is there.
    fn resolve(&self, path: &Path) -> impl Future<Output = IoResult<Resolved>> {
        std::future::ready(Ok(Resolved { real: path.to_path_buf(), is_link: false }))
    }
    /// Makes a directory's entries durable (`fsync`).
    fn sync_dir(&self, path: &Path) -> impl Future<Output = IoResult<()>>;
    /// Makes everything written below the data directory durable (`syncfs`).
    fn sync_all(&self) -> impl Future<Output = IoResult<()>>;
    /// Runs a long computation on another thread; a simulated disk runs it in place.
    fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
        async move { work() }
    }
    /// Time of the last modification in ms since 1970; `None` if unknown.
    fn modified_ms(&self, _path: &Path) -> impl Future<Output = IoResult<Option<i64>>> {
        std::future::ready(Ok(None))
    }
    /// Sets that time.
    fn set_modified_ms(&self, _path: &Path, _ms: i64) -> impl Future<Output = IoResult<()>> {
        std::future::ready(Ok(()))
    }
    /// Where a file at the top of the data directory is. The text stays across renames and boots, and differs in a copy of the directory.
    /// Empty if the disk cannot tell.
    fn place_of(&self, _file: &Path) -> impl Future<Output = IoResult<String>> {
        std::future::ready(Ok(String::new()))
    }
    /// Notes that an append waits for a checkpoint, so that the calls of that checkpoint count as hung sooner.
    fn note_full_journal(&self) {}
    /// Work on this disk that hangs, and for how long it has. `limit` is the time that a write may take.
    fn silent_work(&self, _limit: Duration) -> Option<(in_flight::Work, Duration)> {
        None
    }
    /// Names files that may be closed when a call of this shard lacks a descriptor.
    fn offer_idle_files(&self, _holder: Weak<dyn shortage::IdleFiles>) {}
    /// True while a call of this process waits for a descriptor or for memory.
    fn is_short(&self) -> bool {
        false
    }
    /// Free and total space of the file system.
    fn space(&self) -> impl Future<Output = IoResult<DiskSpace>>;
    /// Waits. With a duration of zero, lets the reactor and all other tasks of the shard run. Simulated disks may use virtual time.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()>;
}

/// The entries of a directory, or none if it does not exist.
pub(crate) async fn list_if_present<D: Disk>(disk: &D, path: &Path) -> IoResult<Vec<DirEntry>> {
    match disk.list_dir(path).await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        listed => listed,
    }
}

/// A copy of some bytes for a direct write, with zeros up to the disk's alignment.
pub(crate) fn padded<D: Disk>(disk: &D, bytes: &[u8]) -> Rc<D::Buffer> {
    let mut buffer = disk.buffer(bytes.len().next_multiple_of(disk.alignment()));
    buffer.bytes_mut()[..bytes.len()].copy_from_slice(bytes);
    Rc::new(buffer)
}

fn unsupported<T>(op: IoOp, path: &Path) -> IoResult<T> {
    Err(IoError::new(op, path, None, std::io::ErrorKind::Unsupported.into()))
}
