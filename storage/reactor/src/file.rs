//! A file with direct I/O through the driver. An operation that has been polled runs to its end, also if its future is dropped.
//!
//! EAGAIN and EINTR are no verdict of the disk, so the operation is submitted again. Only a future that is awaited does that.
//! The same holds for ENOMEM, without a time limit, but not for a flush.

#![allow(unsafe_code)]

use std::any::Any;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use glommio::io::DmaBuffer;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};

use crate::driver::Held;
use crate::file_call::FileCall;
use crate::operation::Operation;
use crate::pool::spawn_blocking;
use crate::reactor::Reactor;
use crate::scheduler::allocate_dma_buffer;
use crate::timer::sleep;

/// Most times that one operation is submitted. With the pauses that is about a minute; then its error counts.
const ATTEMPTS_MAX: u32 = 600;
/// The pause after the second refusal. It doubles up to the longest.
const PAUSE_MIN: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Lets the kernel start up to so many threads for this executor's operations on files.
pub fn allow_kernel_workers(most: u32) {
    Reactor::current().driver.borrow().allow_workers(most);
}

/// The files of one disk. If it hangs, the operations of other lanes go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lane(u32);

impl Lane {
    /// For files that name no disk.
    const COMMON: Lane = Lane(0);

    /// One that no other file has yet.
    pub fn apart() -> Lane {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        Lane(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// The owner of the bytes of one vectored write.
pub trait Parts {
    /// The bytes, in order.
    fn parts(&self) -> Vec<&[u8]>;
}

/// See the module documentation. Positions, lengths and addresses must be aligned as the device demands. Reads and writes may be short.
#[derive(Debug)]
pub struct DirectFile(Rc<Descriptor>);

/// The driver's operations share the outer count, threads of the pool the inner one.
#[derive(Debug)]
struct Descriptor {
    file: Arc<File>,
    lane: Lane,
}

impl DirectFile {
    /// Opens a file as open(2) does.
    pub async fn open(path: &Path, flags: OFlag, mode: u32) -> io::Result<DirectFile> {
        DirectFile::open_in(Lane::COMMON, path, flags, mode).await
    }

    /// The same for a file of this lane.
    pub async fn open_in(lane: Lane, path: &Path, flags: OFlag, mode: u32) -> io::Result<DirectFile> {
        let path = Rc::new(CString::new(path.as_os_str().as_bytes())?);
        let call = FileCall::Open { path: path.as_ptr(), flags: (flags | OFlag::O_CLOEXEC).bits(), mode };
        // SAFETY: the path is held.
        let fd = unsafe { until_answered(call, lane, [Some(path), None]) }.await?;
        // SAFETY: the result is a new descriptor that has no other owner.
        let file = unsafe { File::from_raw_fd(fd as RawFd) };
        // Not a flag of the open: a tmpfs refuses it before Linux 6.6, and has no cache to bypass.
        match fcntl(&file, FcntlArg::F_SETFL(flags | OFlag::O_DIRECT)) {
            Err(error) if fstatfs(&file)?.filesystem_type() != TMPFS_MAGIC => Err(error.into()),
            _ => Ok(DirectFile(Rc::new(Descriptor { file: Arc::new(file), lane }))),
        }
    }

    /// Reads up to `len` bytes, which must not be 0.
    pub async fn read_at(&self, position: u64, len: usize) -> io::Result<DmaBuffer> {
        let mut buffer = allocate_dma_buffer(len);
        let call = FileCall::Read { fd: self.number(), into: buffer.as_mut_ptr(), len: length(len)?, position };
        let buffer = Rc::new(buffer);
        // SAFETY: the buffer is held, its bytes do not move with it, and nobody looks at them before the read has completed.
        let read = unsafe { self.run(call, Some(buffer.clone())) }.await?;
        let mut buffer = Rc::into_inner(buffer).expect("a complete operation holds nothing");
        buffer.trim_to_size(read);
        Ok(buffer)
    }

    /// Writes a buffer and returns the number of bytes written.
    pub async fn write_at(&self, buffer: Rc<DmaBuffer>, position: u64) -> io::Result<usize> {
        let call = FileCall::Write { fd: self.number(), from: buffer.as_ptr(), len: length(buffer.len())?, position };
        // SAFETY: the buffer is held, and cannot be changed while it is shared.
        unsafe { self.run(call, Some(buffer)) }.await
    }

    /// The same for the bytes that `of` finds in their owner.
    pub async fn write_bytes_at<T: 'static>(&self, owner: Rc<T>, of: fn(&T) -> &[u8], position: u64) -> io::Result<usize> {
        let bytes = of(&owner);
        let call = FileCall::Write { fd: self.number(), from: bytes.as_ptr(), len: length(bytes.len())?, position };
        // SAFETY: the owner is held. It stays shared, so what was borrowed from it stays valid.
        unsafe { self.run(call, Some(owner)) }.await
    }

    /// Writes up to 1,024 parts as one, and returns the number of bytes written.
    pub async fn write_parts_at(&self, owner: Rc<dyn Parts>, position: u64) -> io::Result<usize> {
        self.write_parts(owner, position, 0).await
    }

    /// The same, and the bytes are durable afterwards. Unlike a separate flush, this needs no thread of the kernel.
    pub async fn write_parts_durably_at(&self, owner: Rc<dyn Parts>, position: u64) -> io::Result<usize> {
        self.write_parts(owner, position, libc::RWF_DSYNC).await
    }

    async fn write_parts(&self, owner: Rc<dyn Parts>, position: u64, flags: i32) -> io::Result<usize> {
        let vector = |part: &[u8]| libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() };
        let vectors: Vec<libc::iovec> = owner.parts().into_iter().map(vector).collect();
        let call = FileCall::WriteParts { fd: self.number(), parts: vectors.as_ptr(), count: length(vectors.len())?, position, flags };
        // SAFETY: the vectors are held, and so is the owner. It stays shared, so what was borrowed from it stays valid.
        unsafe { self.run(call, Some(Rc::new((vectors, owner)))) }.await
    }

    /// Flushes the completed writes to the device (`fdatasync`).
    pub async fn sync_data(&self) -> io::Result<()> {
        let call = FileCall::SyncData { fd: self.number() };
        // SAFETY: the call names no memory.
        unsafe { self.run(call, None) }.await.map(drop)
    }

    /// Reserves space for the first `len` bytes. Size and content stay as they are.
    pub async fn reserve(&self, len: u64) -> io::Result<()> {
        let call = FileCall::Allocate { fd: self.number(), position: 0, len, mode: libc::FALLOC_FL_KEEP_SIZE };
        // SAFETY: the call names no memory.
        unsafe { self.run(call, None) }.await.map(drop)
    }

    /// Reserves space for a range, and makes the file at least that long. The content stays as it is, and new bytes read as zeros.
    pub async fn extend(&self, position: u64, len: u64) -> io::Result<()> {
        let call = FileCall::Allocate { fd: self.number(), position, len, mode: 0 };
        // SAFETY: the call names no memory.
        unsafe { self.run(call, None) }.await.map(drop)
    }

    /// The size in bytes. The inode of an open file is in memory, so this does not wait for the device.
    pub fn size(&self) -> io::Result<u64> {
        Ok(self.0.file.metadata()?.len())
    }

    /// Sets the size. The ring can do that only from Linux 6.9 on, so the pool does.
    pub async fn truncate(&self, size: u64) -> io::Result<()> {
        let file = Arc::clone(&self.0.file);
        spawn_blocking(move || file.set_len(size)).await
    }

    fn number(&self) -> RawFd {
        self.0.file.as_raw_fd()
    }

    /// # Safety
    /// The call names this file, and no memory but that of `memory`.
    unsafe fn run(&self, call: FileCall, memory: Option<Rc<dyn Any>>) -> impl Future<Output = io::Result<usize>> {
        // SAFETY: both are held.
        unsafe { until_answered(call, self.0.lane, [Some(self.0.clone()), memory]) }
    }
}

impl AsFd for DirectFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.file.as_fd()
    }
}

/// Submits an operation until the kernel has done it or has failed at it.
///
/// # Safety
/// As for `Driver::start_file`.
async unsafe fn until_answered(call: FileCall, lane: Lane, held: Held) -> io::Result<usize> {
    let mut attempts = 0;
    loop {
        // SAFETY: the caller has made the same promise, and each attempt holds the memory itself.
        let result = Operation::start(|driver| unsafe { driver.start_file(call, lane, held.clone()) }).await.result();
        attempts += 1;
        let may_wait = |error: &io::Error| error.raw_os_error() == Some(libc::ENOMEM) && !matches!(call, FileCall::SyncData { .. });
        match result.as_ref().err().and_then(|error| pause_before_next(error, attempts).or(may_wait(error).then_some(PAUSE_MAX))) {
            Some(pause) => sleep(pause).await,
            None => return result,
        }
    }
}

/// How long to wait before another attempt; `None` if the error counts. Any other error of a flush may have lost data, and is final.
pub(crate) fn pause_before_next(error: &io::Error, attempts: u32) -> Option<Duration> {
    let is_passing = matches!(error.raw_os_error(), Some(libc::EAGAIN | libc::EINTR));
    match attempts {
        _ if !is_passing || attempts >= ATTEMPTS_MAX => None,
        ..=1 => Some(Duration::ZERO),
        _ => Some(PAUSE_MIN.saturating_mul(2u32.saturating_pow(attempts - 2)).min(PAUSE_MAX)),
    }
}

fn length(len: usize) -> io::Result<u32> {
    u32::try_from(len).map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, format!("{len} is too much for one operation")))
}
