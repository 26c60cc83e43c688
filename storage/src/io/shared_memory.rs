//! `SharedMemory`: memory that outlives the process: a file in a tmpfs, mapped shared. It is lost when the machine stops.
//!
//! One process writes it; the next one reads what is left ([`read_left`]). The head of the file names its owner, so that memory of
//! data directories that are gone can be removed ([`remove_orphans`]). All pages are allocated before their first use: a full tmpfs is an
//! error then, not a fault later. `PrivateMemory` lends the same pieces from memory that ends with the process.

#![allow(unsafe_code)]

use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::ptr::NonNull;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, Flock, FlockArg};
use nix::unistd::{Whence, lseek};

use super::slabs::{self, HUGE_PAGE_BYTES, SLAB_BYTES, Slab};
use crate::limits::{ALIGNMENT_MAX, ALIGNMENT_MIN};

/// Bytes at the start of the memory that are read and written as [`SharedMemory::word`]s.
pub(crate) const WORDS_BYTES: usize = 4096;
/// The tmpfs that every Linux system has.
pub const DEFAULT_DIR: &str = "/dev/shm";
/// Bytes of a file before its memory: they name the owner.
const OWNER_BYTES: usize = 4096;
const NAME_PREFIX: &str = "coreline-";
/// The newest file name of a directory is the journal's id; a longer path is cut.
const OWNER_PATH_MAX: usize = 3500;
/// Moves memory into huge pages, also in a tmpfs that was mounted without them. Not every C library names it.
const MADV_COLLAPSE: libc::c_int = 25;

/// The memory. Clones share it.
#[derive(Clone)]
pub struct SharedMemory(Rc<Region>);

struct Region {
    start: NonNull<u8>,
    len: usize,
    /// Ranges that a [`Piece`] has.
    lent: RefCell<Vec<Range<usize>>>,
    keeper: Keeper,
}

#[allow(dead_code, reason = "they keep the memory")]
enum Keeper {
    Mapped(Arc<MappedMemory>),
    /// Of [`PrivateMemory`].
    Slab(Slab),
    /// Of a simulated disk, which reads it after the end of its simulated process.
    Simulated(Rc<dyn std::any::Any>),
}

/// New memory, before a thread begins to use it.
pub struct MappedMemory {
    /// The whole file, with the bytes that name the owner: a mapping begins at a page, and pages may be larger than those.
    start: NonNull<u8>,
    len: usize,
    _addresses: Addresses,
    /// Locked as long as it is open.
    file: Flock<File>,
}

// SAFETY: it is the only owner of the mapping, which belongs to no thread; it gives out no reference into it.
unsafe impl Send for MappedMemory {}
// SAFETY: a shared reference only passes addresses to the kernel.
unsafe impl Sync for MappedMemory {}

/// Reserved addresses, among which a file can be mapped at the start of a huge page.
struct Addresses(*mut libc::c_void, usize);

impl Addresses {
    fn reserve(len: usize) -> io::Result<Addresses> {
        // SAFETY: a new mapping without access, at an address that the kernel chooses.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), len, libc::PROT_NONE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1, 0) };
        if start == libc::MAP_FAILED { Err(io::Error::last_os_error()) } else { Ok(Addresses(start, len)) }
    }
}

impl Drop for Addresses {
    fn drop(&mut self) {
        // SAFETY: `reserve` has mapped them, and they are unmapped only here. Every pointer into them is in the `Region` that owns this,
        // or in a `Piece`, which keeps the region.
        unsafe { libc::munmap(self.0, self.1) };
    }
}

impl MappedMemory {
    /// Makes `len` bytes of zeros in `file`, in place of what was there. `owner` is the directory that it belongs to.
    /// Another `later` bytes follow them, which have no pages yet.
    pub fn create(file: &Path, owner: &Path, len: usize, later: usize) -> io::Result<MappedMemory> {
        assert!(len > WORDS_BYTES && len.is_multiple_of(ALIGNMENT_MIN), "shared memory of {len} bytes");
        let opened = open(OpenOptions::new().read(true).write(true).create(true), file)?;
        let mut opened = lock(opened, file)?;
        opened.set_len(0)?;
        let provided = OWNER_BYTES + len;
        let len = provided + later;
        opened.set_len(len as u64)?;
        opened.write_all(&owner_page(owner))?;
        let addresses = Addresses::reserve(len + HUGE_PAGE_BYTES)?;
        let aligned = addresses.0.map_addr(|address| address.next_multiple_of(HUGE_PAGE_BYTES));
        // SAFETY: a new shared mapping of a file that this process alone writes (it has the lock) and nobody shortens. It replaces only
        // addresses that were reserved for it.
        let start = unsafe {
            let protection = libc::PROT_READ | libc::PROT_WRITE;
            libc::mmap(aligned, len, protection, libc::MAP_SHARED | libc::MAP_FIXED, opened.as_raw_fd(), 0)
        };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let start = NonNull::new(start.cast()).ok_or_else(|| io::Error::other("mapped at address 0"))?;
        let mapped = MappedMemory { start, len, _addresses: addresses, file: opened };
        mapped.provide(0..provided)?;
        Ok(mapped)
    }

    /// Gives a range of the file its pages, huge ones if possible.
    fn provide(&self, range: Range<usize>) -> io::Result<()> {
        if slabs::host_allows_huge_pages() {
            let first = range.start.next_multiple_of(HUGE_PAGE_BYTES);
            for at in (first..range.end).step_by(HUGE_PAGE_BYTES).filter(|at| at + HUGE_PAGE_BYTES <= range.end) {
                // The kernel needs one small page to make a huge one. With all of them it would clear every byte and then copy it.
                allocate(&self.file, at..at + ALIGNMENT_MIN)?;
                // SAFETY: advice on a part of the mapping, which changes no content. If it fails, as before Linux 6.1, small pages serve.
                unsafe { libc::madvise(self.start.as_ptr().add(at).cast(), HUGE_PAGE_BYTES, MADV_COLLAPSE) };
            }
        }
        allocate(&self.file, range)
    }
}

impl From<MappedMemory> for SharedMemory {
    fn from(mapped: MappedMemory) -> SharedMemory {
        // SAFETY: `create` has mapped more than `OWNER_BYTES`.
        let (start, len) = (unsafe { mapped.start.add(OWNER_BYTES) }, mapped.len - OWNER_BYTES);
        SharedMemory(Rc::new(Region { start, len, lent: RefCell::default(), keeper: Keeper::Mapped(Arc::new(mapped)) }))
    }
}

impl SharedMemory {
    /// Over memory that a simulated disk keeps.
    ///
    /// # Safety
    /// `start` is aligned to a page and valid for `len` bytes as long as `keeper` lives, and nobody else writes there meanwhile.
    pub(super) unsafe fn simulated(start: NonNull<u8>, len: usize, keeper: Rc<dyn std::any::Any>) -> SharedMemory {
        SharedMemory(Rc::new(Region { start, len, lent: RefCell::default(), keeper: Keeper::Simulated(keeper) }))
    }

    /// A job for another thread that allocates the pages from `start` on. It must succeed before they are used.
    pub(crate) fn provision(&self, start: usize) -> impl FnOnce() -> io::Result<()> + Send + use<> {
        let mapped = if let Keeper::Mapped(mapped) = &self.0.keeper { Some(Arc::clone(mapped)) } else { None };
        move || {
            let Some(mapped) = mapped else { return Ok(()) };
            let range = OWNER_BYTES + start..mapped.len;
            // What it has got by then would keep the tmpfs full for the other shards.
            mapped.provide(range.clone()).inspect_err(|_| drop(free(&mapped.file, range)))
        }
    }

    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.0.len
    }

    /// Never: there are at least the words.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// One of the words at the start.
    ///
    /// # Panics
    /// When `index` is beyond [`WORDS_BYTES`].
    pub fn word(&self, index: usize) -> &AtomicU64 {
        assert!(index < WORDS_BYTES / 8, "word {index}");
        // SAFETY: within the memory, which is aligned to 4 KiB; no `Piece` covers the words, so that they are only accessed as atomics.
        unsafe { AtomicU64::from_ptr(self.0.start.as_ptr().cast::<u64>().add(index)) }
    }

    /// Takes a range after the words for exclusive use; `None` while any of it is in use.
    ///
    /// # Panics
    /// When the range is not in the memory or touches the words.
    pub fn take(&self, range: Range<usize>) -> Option<Piece> {
        assert!(WORDS_BYTES <= range.start && range.start < range.end && range.end <= self.0.len, "a piece at {range:?}");
        let mut lent = self.0.lent.borrow_mut();
        if lent.iter().any(|taken| taken.start < range.end && range.start < taken.end) {
            return None;
        }
        lent.push(range.clone());
        Some(Piece { region: Rc::clone(&self.0), range })
    }
}

/// A slab that is lent in pieces like shared memory, but ends with the process.
pub(crate) struct PrivateMemory(SharedMemory);

impl PrivateMemory {
    pub(crate) fn new(slab: Slab) -> PrivateMemory {
        let region = Region { start: slab.address(0), len: SLAB_BYTES, lent: RefCell::default(), keeper: Keeper::Slab(slab) };
        PrivateMemory(SharedMemory(Rc::new(region)))
    }

    /// The first free range of this length that is aligned for any disk.
    pub(crate) fn take(&self, len: usize) -> Option<Piece> {
        (ALIGNMENT_MAX..=SLAB_BYTES.checked_sub(len)?).step_by(ALIGNMENT_MAX).find_map(|start| self.0.take(start..start + len))
    }
}

/// A range of the memory in exclusive use.
pub struct Piece {
    region: Rc<Region>,
    range: Range<usize>,
}

impl Piece {
    /// Length in bytes.
    pub fn len(&self) -> usize {
        self.range.len()
    }

    /// Whether it was cut to nothing.
    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// The bytes.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: within the memory that `region` keeps. `SharedMemory::take` gives no byte to two pieces, so only `&mut self` can write
        // there.
        unsafe { std::slice::from_raw_parts(self.region.start.as_ptr().add(self.range.start), self.range.len()) }
    }

    /// The bytes, for writing.
    #[inline]
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `bytes`, and `&mut self` is the only access to this piece.
        unsafe { std::slice::from_raw_parts_mut(self.region.start.as_ptr().add(self.range.start), self.range.len()) }
    }

    /// Gives back what is after the first `len` bytes.
    pub fn shorten(&mut self, len: usize) {
        assert!(len <= self.range.len(), "{len} of {} bytes", self.range.len());
        let end = self.range.start + len;
        if let Some(lent) = self.region.lent.borrow_mut().iter_mut().find(|lent| lent.start == self.range.start) {
            lent.end = end;
        }
        self.range.end = end;
    }

    /// False for a piece of `PrivateMemory`, which is freed only with its last piece.
    pub(crate) fn outlives_process(&self) -> bool {
        !matches!(self.region.keeper, Keeper::Slab(_))
    }

    /// Gives back all of it.
    pub fn release(&mut self) {
        self.region.lent.borrow_mut().retain(|lent| lent.start != self.range.start);
        self.range = 0..0;
    }
}

impl coreline_reactor::Parts for Piece {
    fn parts(&self) -> Vec<&[u8]> {
        vec![self.bytes()]
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.release();
    }
}

/// The file in `memory_dir` for a directory: a copy or a restored backup of a data directory gets memory of its own.
pub fn file_of(memory_dir: &Path, owner: &Path) -> io::Result<PathBuf> {
    let (found, name) = (std::fs::metadata(owner)?, owner.file_name().unwrap_or_default().display());
    Ok(memory_dir.join(format!("{NAME_PREFIX}{name}-{:x}-{:x}", found.dev(), found.ino())))
}

/// The file in which an earlier process has left the memory of a directory. Name and inode of the directory last; its device number may
/// change whenever its volume is attached, and only keeps clones of a volume apart while both are there.
pub(crate) fn find_left(memory_dir: &Path, owner: &Path) -> io::Result<Option<PathBuf>> {
    let own = std::fs::metadata(owner)?;
    let exact = file_of(memory_dir, owner)?;
    if exact.try_exists()? {
        return Ok(Some(exact));
    }
    let (ending, of_earlier_release) = (format!("-{:x}", own.ino()), format!("{NAME_PREFIX}{:x}-{:x}", own.dev(), own.ino()));
    let made_at = |path: &Path| {
        let name = path.file_name()?.to_str().filter(|name| name.starts_with(NAME_PREFIX) && name.ends_with(&ending))?;
        let (mut file, mut head) = (open(OpenOptions::new().read(true), path).ok()?, vec![0; OWNER_BYTES]);
        file.read_exact(&mut head).ok()?;
        let (named, made_at) = (owner_in(&head).map(|(_, named)| named), file.metadata().ok()?.modified().ok()?);
        if name == of_earlier_release {
            return named.is_none_or(|named| named.file_name() == owner.file_name()).then_some(made_at);
        }
        let named = named.filter(|named| named.file_name() == owner.file_name())?;
        let is_of_clone = std::fs::metadata(named).is_ok_and(|other| other.dev() != own.dev());
        (!is_of_clone && lock(file, path).is_ok()).then_some(made_at)
    };
    let paths = std::fs::read_dir(memory_dir)?.flatten().map(|entry| entry.path());
    Ok(paths.filter_map(|path| Some((made_at(&path)?, path))).max().map(|(_, path)| path))
}

/// Refuses a directory that is not in a tmpfs: elsewhere a store to mapped memory can wait for the disk, or fail when it is full.
pub(crate) fn check_dir(dir: &Path) -> io::Result<()> {
    let found = nix::sys::statfs::statfs(dir)?.filesystem_type();
    if found == nix::sys::statfs::TMPFS_MAGIC {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::Unsupported, format!("{} is not in a tmpfs", dir.display())))
}

/// What a process left in `file`, if there is any.
pub(crate) fn read_left(file: &Path) -> io::Result<Option<Bytes>> {
    let opened = match open(OpenOptions::new().read(true), file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let end = (opened.metadata()?.len() as usize).min(OWNER_BYTES + crate::limits::SHARED_MEMORY_BYTES_MAX);
    let mut bytes = vec![0; end.saturating_sub(OWNER_BYTES)];
    // Most of the file is a hole unless the arena was used, and zeros that are not touched cost nothing.
    let mut from = OWNER_BYTES;
    while from < end {
        let data = match lseek(&opened, from as libc::off_t, Whence::SeekData) {
            Err(Errno::ENXIO) => break,
            data => (data? as usize).min(end - 1),
        };
        from = (lseek(&opened, data as libc::off_t, Whence::SeekHole)? as usize).clamp(data + 1, end);
        opened.read_exact_at(&mut bytes[data - OWNER_BYTES..from - OWNER_BYTES], data as u64)?;
    }
    Ok(Some(Bytes::from(bytes)).filter(|bytes| bytes.len() > WORDS_BYTES))
}

/// Removes the file; fine if it does not exist.
pub fn remove(file: &Path) -> io::Result<()> {
    super::blocking::fine_if_absent(std::fs::remove_file(file))
}

/// Removes this user's memory of directories that do not exist any more and that no process uses. Other containers see other directories:
/// only what was made in this mount namespace is judged.
pub(crate) fn remove_orphans(memory_dir: &Path) {
    let Ok(entries) = std::fs::read_dir(memory_dir) else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        if !entry.file_name().to_string_lossy().starts_with(NAME_PREFIX) {
            continue;
        }
        let Ok(mut file) = open(OpenOptions::new().read(true), &path) else { continue };
        let mut page = vec![0; OWNER_BYTES];
        if file.read_exact(&mut page).is_err() {
            continue;
        }
        let is_orphan = owner_in(&page).is_some_and(|(namespace, owner)| {
            namespace == mount_namespace() && std::fs::symlink_metadata(owner).is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
        });
        if is_orphan && lock(file, &path).is_ok() {
            let _ = std::fs::remove_file(&path);
        }
    }
}

/// Opens a regular file of this user, not through a link that somebody else may have put there.
fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_CLOEXEC | libc::O_NONBLOCK).open(path)?;
    let found = file.metadata()?;
    if !found.is_file() || found.uid() != nix::unistd::geteuid().as_raw() {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the file belongs to another user"));
    }
    Ok(file)
}

fn lock(file: File, path: &Path) -> io::Result<Flock<File>> {
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|(_, _)| io::Error::new(io::ErrorKind::WouldBlock, format!("another process uses {}", path.display())))
}

fn allocate(file: &File, range: Range<usize>) -> io::Result<()> {
    nix::fcntl::posix_fallocate(file, range.start as libc::off_t, range.len() as libc::off_t).map_err(io::Error::from)
}

fn free(file: &File, range: Range<usize>) -> io::Result<()> {
    let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    nix::fcntl::fallocate(file, hole, range.start as libc::off_t, range.len() as libc::off_t).map_err(io::Error::from)
}

/// Two lines: the mount namespace, and the directory, in which the second ends with the first zero.
fn owner_page(owner: &Path) -> Vec<u8> {
    let owner = std::path::absolute(owner).unwrap_or_else(|_| owner.to_path_buf());
    let mut page = format!("{}\n", mount_namespace()).into_bytes();
    page.extend(owner.as_os_str().as_encoded_bytes().iter().take(OWNER_PATH_MAX));
    page.resize(OWNER_BYTES, 0);
    page
}

fn owner_in(page: &[u8]) -> Option<(String, PathBuf)> {
    let text = page.split(|byte| *byte == 0).next()?;
    let (namespace, owner) = std::str::from_utf8(text).ok()?.split_once('\n')?;
    // A path that was cut would look like one that is gone.
    (!owner.is_empty() && owner.len() < OWNER_PATH_MAX).then(|| (namespace.to_string(), PathBuf::from(owner)))
}

fn mount_namespace() -> String {
    std::fs::read_link("/proc/self/ns/mnt").map(|link| link.display().to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::Ordering;

    const LEN: usize = 64 * 1024;

    fn create(file: &Path, owner: &Path, len: usize) -> io::Result<SharedMemory> {
        MappedMemory::create(file, owner, len, 0).map(SharedMemory::from)
    }

    #[test]
    fn the_later_part_takes_no_pages_until_it_is_provided_and_is_read_back_across_holes() {
        const MIB: usize = 1 << 20;
        let dir = tempfile::tempdir_in(DEFAULT_DIR).unwrap();
        let file = dir.path().join("memory");
        let memory = SharedMemory::from(MappedMemory::create(&file, dir.path(), MIB, 8 * MIB).unwrap());
        let taken_mib = || std::fs::metadata(&file).unwrap().blocks() as usize * 512 / MIB;
        memory.take(8192..8193).unwrap().bytes_mut()[0] = 1;
        // A tmpfs with huge pages rounds up.
        assert!((1..=2).contains(&taken_mib()), "{}", taken_mib());
        memory.provision(MIB)().unwrap();
        assert!(taken_mib() >= 9, "{}", taken_mib());
        memory.take(9 * MIB - 1..9 * MIB).unwrap().bytes_mut()[0] = 2;
        let left = read_left(&file).unwrap().unwrap();
        let written = Vec::from_iter(left.iter().copied().enumerate().filter(|(_, byte)| *byte != 0));
        assert_eq!((left.len(), written), (9 * MIB, vec![(8192, 1), (9 * MIB - 1, 2)]));
    }

    #[test]
    fn what_was_written_is_there_without_its_writer_until_it_is_made_anew() {
        let dir = tempfile::tempdir().unwrap();
        let file = file_of(dir.path(), dir.path()).unwrap();
        assert_eq!(read_left(&file).unwrap(), None);
        let memory = create(&file, dir.path(), LEN).unwrap();
        memory.word(3).store(7, Ordering::Release);
        let mut piece = memory.take(8192..12288).unwrap();
        piece.bytes_mut()[..5].copy_from_slice(b"hello");
        assert!(create(&file, dir.path(), LEN).is_err(), "it is in use");
        // Nothing is flushed or unmapped before it is read, as after `kill -9`.
        let left = read_left(&file).unwrap().unwrap();
        assert_eq!((left.len(), left[24], &left[8192..8197]), (LEN, 7, &b"hello"[..]));
        drop((memory, piece));
        let again = create(&file, dir.path(), LEN).unwrap();
        assert_eq!(again.word(3).load(Ordering::Acquire), 0);
        remove(&file).unwrap();
        remove(&file).unwrap();
        assert_eq!(read_left(&file).unwrap(), None);
    }

    #[test]
    fn no_byte_is_in_two_pieces() {
        let dir = tempfile::tempdir().unwrap();
        let memory = create(&dir.path().join("m"), dir.path(), LEN).unwrap();
        let mut first = memory.take(4096..20480).unwrap();
        assert!(memory.take(16384..24576).is_none());
        first.shorten(8192);
        let second = memory.take(12288..24576).unwrap();
        assert_eq!((first.len(), second.len()), (8192, 12288));
        drop(first);
        assert!(memory.take(4096..12288).is_some());
        assert!(memory.take(4096..16384).is_none(), "the second piece is there");
    }

    #[test]
    fn memory_of_directories_that_are_gone_is_removed() {
        let (dir, owner) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let make = |name: &str, owner: &Path| {
            let path = dir.path().join(name);
            (create(&path, owner, LEN).unwrap(), path)
        };
        let (kept, used, gone) = (make("coreline-1", dir.path()), make("coreline-2", owner.path()), make("coreline-3", owner.path()));
        let other = dir.path().join("somebody-else");
        std::fs::write(&other, b"").unwrap();
        owner.close().unwrap();
        drop((kept.0, gone.0));
        remove_orphans(dir.path());
        assert!(kept.1.exists() && used.1.exists() && other.exists());
        assert!(!gone.1.exists());
        drop(used.0);
    }

    #[test]
    fn a_link_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (link, target) = (dir.path().join("link"), dir.path().join("target"));
        std::fs::write(&target, b"precious").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert!(create(&link, dir.path(), LEN).is_err());
        assert_eq!(std::fs::read(&target).unwrap(), b"precious");
    }

    #[test]
    fn the_file_is_mapped_from_its_start_and_the_memory_begins_at_4096_whatever_the_page_size() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().canonicalize().unwrap().join("m");
        let memory = create(&file, dir.path(), LEN).unwrap();
        memory.word(0).store(u64::MAX, Ordering::Release);
        memory.take(LEN - 1..LEN).unwrap().bytes_mut()[0] = 9;
        let (bytes, maps) = (std::fs::read(&file).unwrap(), std::fs::read_to_string("/proc/self/maps").unwrap());
        assert_eq!((&bytes[4095..4097], &bytes[4095 + LEN..]), (&[0, 255][..], &[9][..]));
        let mapping = maps.lines().find(|line| line.ends_with(file.to_str().unwrap())).unwrap();
        assert_eq!(mapping.split(' ').nth(2), Some("00000000"));
    }

    #[test]
    fn memory_is_found_under_another_device_number_and_its_old_name_but_not_by_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let [owner, copy, other] = ["a/j1", "b/j1", "a/j2"].map(|name| dir.path().join(name));
        [&owner, &copy, &other].into_iter().for_each(|path| std::fs::create_dir_all(path).unwrap());
        let (device, inode) = std::fs::metadata(&owner).map(|found| (found.dev(), found.ino())).unwrap();
        let find = |owner| find_left(dir.path(), owner).unwrap();
        for middle in [format!("{device:x}"), format!("{:x}", device + 1), format!("j1-{:x}", device + 1)] {
            let file = dir.path().join(format!("coreline-{middle}-{inode:x}"));
            drop(create(&file, &other, LEN).unwrap());
            assert_eq!(find(&owner), None, "{middle}: another volume had these numbers");
            drop(create(&file, &owner, LEN).unwrap());
            assert_eq!((find(&owner), find(&copy)), (Some(file.clone()), None), "{middle}");
            remove(&file).unwrap();
        }
        let _running = create(&dir.path().join(format!("coreline-j1-{:x}-{inode:x}", device + 1)), &owner, LEN).unwrap();
        assert_eq!(find(&owner), None, "a broker runs on a clone of the volume");
    }
}
