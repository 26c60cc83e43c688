//! Checks which parts of a file are in the page cache, and asks for others, without waiting for the device.

#![allow(unsafe_code)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

/// Distance between the tested bytes on kernels that cannot count cached pages.
const PROBE_BYTES: usize = 16 * 1024;

/// The kernel cuts one request to the device's read-ahead or its largest transfer, which are rarely below this.
const ADVISED_BYTES: u64 = 128 << 10;

/// Begins to read a range. The first call gives the device large requests where it takes them; the others find those pages present.
/// A failure only leaves the work to the reads that follow.
pub fn ask_for(file: BorrowedFd<'_>, from: u64, to: u64) {
    let steps = (from..to).step_by(ADVISED_BYTES as usize).skip(1).map(|at| (at, ADVISED_BYTES.min(to - at)));
    for (at, len) in [(from, to - from)].into_iter().chain(steps) {
        let _ = posix_fadvise(file, at as libc::off_t, len as libc::off_t, PosixFadviseAdvice::POSIX_FADV_WILLNEED);
    }
}

#[repr(C)]
struct CachestatRange {
    position: u64,
    len: u64,
}

#[repr(C)]
#[derive(Default)]
struct Cachestat {
    cached: u64,
    dirty: u64,
    writeback: u64,
    evicted: u64,
    recently_evicted: u64,
}

/// Whether a range that is not empty can be read without waiting for the device.
///
/// The kernel also counts pages that are still being read as cached, so both ends of the range are tested with a non-blocking read as well.
/// This is exact for a file that is read in pieces, each as a whole. On kernels that cannot count cached pages (before 6.5), non-blocking
/// reads test the whole range; a miss may start the read.
pub fn is_resident(file: BorrowedFd<'_>, from: u64, to: u64) -> bool {
    let ends = || can_read_now(file, from) && can_read_now(file, to.saturating_sub(1));
    match is_counted(file, from, to.saturating_sub(from)) {
        Ok(resident) => resident && ends(),
        Err(_) => (from..to).step_by(PROBE_BYTES).all(|at| can_read_now(file, at)) && ends(),
    }
}

/// Whether the page cache has a page for every part of the range, even if it is still being read.
pub(crate) fn has_pages(file: BorrowedFd<'_>, from: u64, to: u64) -> bool {
    is_counted(file, from, to - from).unwrap_or_else(|_| is_resident(file, from, to))
}

/// Whether the kernel can report what is in the page cache for this file, which must have at least one byte.
pub fn reports_residency(file: BorrowedFd<'_>) -> bool {
    is_counted(file, 0, 1).is_ok()
        || match read_without_waiting(file, 0) {
            Ok(_) => true,
            Err(error) => error.kind() == io::ErrorKind::WouldBlock,
        }
}

/// Whether the kernel has a page for every part of the range (`cachestat`, Linux 6.5).
fn is_counted(file: BorrowedFd<'_>, position: u64, len: u64) -> io::Result<bool> {
    const SYS_CACHESTAT: libc::c_long = 451;
    let range = CachestatRange { position, len };
    let mut stat = Cachestat::default();
    // SAFETY: both pointers are to live structs of the layout that the call defines.
    let rc = unsafe { libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), &raw const range, &raw mut stat, 0) };
    if rc < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(stat.cached >= pages_of(position, len, page_bytes()))
}

/// Number of pages that a range touches.
fn pages_of(position: u64, len: u64, page_bytes: u64) -> u64 {
    (position + len).div_ceil(page_bytes) - position / page_bytes
}

/// The size of a page of memory: 4 KiB on most machines, 16 or 64 KiB on some with ARM processors.
pub fn page_bytes() -> u64 {
    // SAFETY: no pointers. The C library answers without a system call.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

fn can_read_now(file: BorrowedFd<'_>, position: u64) -> bool {
    read_without_waiting(file, position).is_ok_and(|read| read == 1)
}

fn read_without_waiting(file: BorrowedFd<'_>, position: u64) -> io::Result<usize> {
    let mut byte = 0u8;
    let iov = libc::iovec { iov_base: (&raw mut byte).cast(), iov_len: 1 };
    let position = libc::off_t::try_from(position).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    // SAFETY: one iovec, which describes one live byte.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &raw const iov, 1, position, libc::RWF_NOWAIT) };
    usize::try_from(read).map_err(|_| io::Error::last_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_counted_in_the_size_that_the_kernel_has() {
        assert!(page_bytes().is_power_of_two() && page_bytes() >= 4096);
        for (position, len, page_bytes, pages) in [
            (0, 1, 4096, 1),
            (4095, 2, 4096, 2),
            (0, 262_144, 4096, 64),
            (0, 262_144, 65_536, 4),
            (65_000, 1_000, 65_536, 2),
            (4096, 4096, 16_384, 1),
        ] {
            assert_eq!(pages_of(position, len, page_bytes), pages, "{len} bytes at {position} with pages of {page_bytes}");
        }
    }
}
