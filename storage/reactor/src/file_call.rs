//! `FileCall`: one operation on a file, as an entry of the ring or as the system call that does the same.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::os::fd::RawFd;

use io_uring::types::{Fd, FsyncFlags};
use io_uring::{opcode, squeue};
use nix::errno::Errno;

/// It owns nothing. Whoever starts it keeps its descriptor and memory.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FileCall {
    Open { path: *const libc::c_char, flags: i32, mode: u32 },
    Read { fd: RawFd, into: *mut u8, len: u32, position: u64 },
    Write { fd: RawFd, from: *const u8, len: u32, position: u64 },
    WriteParts { fd: RawFd, parts: *const libc::iovec, count: u32, position: u64, flags: i32 },
    SyncData { fd: RawFd },
    Allocate { fd: RawFd, position: u64, len: u64, mode: i32 },
}

// SAFETY: the addresses are used only by `run`, whose caller vouches for them.
unsafe impl Send for FileCall {}

thread_local!(static FLAGS: Cell<squeue::Flags> = const { Cell::new(squeue::Flags::empty()) });

/// Has kernel threads begin all of this thread's operations on files from now on.
///
/// Otherwise the kernel begins a write inside the call that submits it, and ext4 may sleep there for as long as its device hangs.
pub fn begin_files_elsewhere() {
    FLAGS.set(squeue::Flags::ASYNC);
}

impl FileCall {
    #[inline(always)]
    pub(crate) fn entry(self) -> squeue::Entry {
        let entry = match self {
            FileCall::Open { path, flags, mode } => return opcode::OpenAt::new(Fd(libc::AT_FDCWD), path).flags(flags).mode(mode).build(),
            FileCall::Read { fd, into, len, position } => opcode::Read::new(Fd(fd), into, len).offset(position).build(),
            FileCall::Write { fd, from, len, position } => opcode::Write::new(Fd(fd), from, len).offset(position).build(),
            FileCall::WriteParts { fd, parts, count, position, flags } => {
                opcode::Writev::new(Fd(fd), parts, count).offset(position).rw_flags(flags).build()
            }
            FileCall::SyncData { fd } => opcode::Fsync::new(Fd(fd)).flags(FsyncFlags::DATASYNC).build(),
            FileCall::Allocate { fd, position, len, mode } => opcode::Fallocate::new(Fd(fd), len).offset(position).mode(mode).build(),
        };
        entry.flags(FLAGS.get())
    }

    /// Blocks until the call has ended, and answers as the ring would: a count or a descriptor, or the error's number, negated.
    ///
    /// # Safety
    /// The descriptor and the memory are valid, and no other thread changes that memory or looks at what is read.
    pub(crate) unsafe fn run(self) -> i32 {
        // SAFETY: the caller has promised that.
        let result = unsafe {
            match self {
                FileCall::Open { path, flags, mode } => libc::openat(libc::AT_FDCWD, path, flags, mode) as isize,
                FileCall::Read { fd, into, len, position } => libc::pread(fd, into.cast(), len as usize, position as i64),
                FileCall::Write { fd, from, len, position } => libc::pwrite(fd, from.cast(), len as usize, position as i64),
                FileCall::WriteParts { fd, parts, count, position, flags: 0 } => libc::pwritev(fd, parts, count as i32, position as i64),
                FileCall::WriteParts { fd, parts, count, position, flags } => {
                    libc::pwritev2(fd, parts, count as i32, position as i64, flags)
                }
                FileCall::SyncData { fd } => libc::fdatasync(fd) as isize,
                FileCall::Allocate { fd, position, len, mode } => libc::fallocate(fd, mode, position as i64, len as i64) as isize,
            }
        };
        if result < 0 {
            return -Errno::last_raw();
        }
        i32::try_from(result).expect("Linux moves less than 2 GiB in one call")
    }
}
