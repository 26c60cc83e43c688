//! `DiskProbe`: properties of the file system and the device below a data directory that matter for direct I/O.
//!
//! The alignment comes from `statx` (`STATX_DIOALIGN`, Linux 6.1) and is at least 4096 bytes. FUA comes from the block queue in sysfs and
//! is only a hint.

#![allow(unsafe_code)]

use std::ffi::CString;
use std::io;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::limits::{ALIGNMENT_MAX, ALIGNMENT_MIN};

/// A file in the root of the data directory. Its `fdatasync` after `syncfs` flushes the device's write cache, and `DiskProbe` reads the
/// alignment from it.
pub(super) const FLUSH_FILE: &str = ".flush";

/// Properties of a data directory's device. Its calls block: use it on a blocking thread or before the executors start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DiskProbe {
    /// The probed directory.
    pub(super) root: PathBuf,
    /// Alignment in bytes of positions and lengths of direct I/O: the device's, at least 4096, a power of two.
    pub(super) alignment: usize,
    /// Whether the device has FUA, a durable write without a separate flush; `None` if unknown.
    pub(super) fua: Option<bool>,
    /// Whether the device keeps writes in a volatile cache (`queue/write_cache` says "write back"); `None` if unknown.
    pub(super) volatile_cache: Option<bool>,
}

impl DiskProbe {
    /// Probes the file system below `root`. Directories have no direct-I/O alignment, so this asks `.flush`, which must exist.
    pub(super) fn of(root: &Path) -> io::Result<DiskProbe> {
        let (memory, offset) = dio_alignment(&root.join(FLUSH_FILE))?.map_or((0, 0), |(memory, offset)| (memory as usize, offset as usize));
        // Buffers come from glommio's allocator, which aligns to 4096 bytes.
        if memory > ALIGNMENT_MIN || offset > ALIGNMENT_MAX || (offset > 0 && !offset.is_power_of_two()) {
            let why = format!(
                "direct I/O asks for memory aligned to {memory} and positions to {offset} bytes; up to {ALIGNMENT_MIN} and {ALIGNMENT_MAX} are supported"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        let fua = queue(root, "fua").map(|text| text.trim() == "1");
        let volatile_cache = queue(root, "write_cache").map(|text| text.trim() == "write back");
        Ok(DiskProbe { root: root.to_path_buf(), alignment: offset.max(ALIGNMENT_MIN), fua, volatile_cache })
    }

    /// Whether a durable write is a single request: the device has FUA, or no volatile cache that must be flushed.
    pub(crate) fn durable_write_is_one_request(&self) -> Option<bool> {
        match (self.fua, self.volatile_cache) {
            (Some(true), _) | (_, Some(false)) => Some(true),
            (Some(false), Some(true)) => Some(false),
            _ => None,
        }
    }
}

/// Whether an optional call has failed because the kernel, the file system or a sandbox lacks it or one of its flags.
pub(super) fn is_lacking(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EPERM | libc::EINVAL))
}

/// Memory and offset alignment of a file; `None` if the file system reports none (0 or no support).
fn dio_alignment(path: &Path) -> io::Result<Option<(u32, u32)>> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut out = MaybeUninit::<libc::statx>::zeroed();
    // SAFETY: `path` is NUL-terminated and `out` is valid for writing one `statx`; both outlive the call.
    let result = unsafe { libc::statx(libc::AT_FDCWD, path.as_ptr(), 0, libc::STATX_DIOALIGN, out.as_mut_ptr()) };
    if result != 0 {
        let error = io::Error::last_os_error();
        return if is_lacking(&error) { Ok(None) } else { Err(error) };
    }
    // SAFETY: zeroed memory is a valid `statx` (integers only), whether or not the kernel filled it.
    let out = unsafe { out.assume_init() };
    let is_reported = out.stx_mask & libc::STATX_DIOALIGN != 0 && out.stx_dio_mem_align > 0 && out.stx_dio_offset_align > 0;
    Ok(is_reported.then_some((out.stx_dio_mem_align, out.stx_dio_offset_align)))
}

/// An attribute of the block queue of the device below `root`. A partition uses the queue of its disk.
fn queue(root: &Path, attribute: &str) -> Option<String> {
    let dev = std::fs::metadata(root).ok()?.dev();
    let node = PathBuf::from(format!("/sys/dev/block/{}:{}", libc::major(dev), libc::minor(dev)));
    let found = ["queue", "../queue"].map(|queue| std::fs::read_to_string(node.join(queue).join(attribute)).ok());
    found.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_durable_write_is_one_request_with_fua_or_without_a_cache() {
        let probe = |fua, volatile_cache| {
            let root = PathBuf::from("/");
            DiskProbe { root, alignment: 4096, fua, volatile_cache }.durable_write_is_one_request()
        };
        assert_eq!(probe(Some(true), Some(true)), Some(true));
        assert_eq!(probe(Some(false), Some(false)), Some(true), "nothing to flush");
        assert_eq!(probe(Some(false), Some(true)), Some(false));
        assert_eq!(probe(Some(false), None), None);
        assert_eq!(probe(None, Some(true)), None, "a network file system has no queue");
    }

    #[test]
    fn a_directory_has_an_alignment_of_at_least_a_page() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::File::create(dir.path().join(FLUSH_FILE)).unwrap();
        let probe = DiskProbe::of(dir.path()).unwrap();
        assert!(probe.alignment >= 4096 && probe.alignment.is_power_of_two(), "{probe:?}");
        let missing = DiskProbe::of(&dir.path().join("missing"));
        assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
