//! Gives the space of large removed files back in small steps, on a thread that runs only meanwhile. Blocking.
//!
//! A file system that frees a whole segment at once keeps its device busy, with `discard` for about a millisecond per megabyte, and the
//! journal's writes wait behind that. So the file is held open across its removal, and then shortened from its end. Whenever that is not
//! safe or room is short, the file is just closed, and its space returns as it would have without this.

#![allow(unsafe_code)]

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::statfs::{EXT4_SUPER_MAGIC, FsType, fstatfs};

use super::page_cache::page_bytes;
use super::priority;

/// A socket may still have pages of the file from `sendfile`. A cut within a folio would zero its rest, and with pages of 4 KiB no folio
/// crosses a multiple of this.
const STEP_BYTES: u64 = 2 << 20;
const PAGE_BYTES: u64 = 4096;
/// After a step the device has so many times as long for others, but at most the second value.
const PAUSE: (u32, Duration) = (8, Duration::from_millis(20));
/// There are no pauses while a device has more than this to free.
const PAUSED_BYTES_MAX: u64 = 4 << 30;
/// Most files that wait on all devices. Further ones are freed at once.
const FILES_MAX: usize = 32;
/// With less room than this part of the file system, or these bytes, space matters more than latency.
const ROOM_MIN: (u64, u64) = (6, 1 << 30);
/// The shard closes its own descriptors within this time after the removal. A file that is open for longer has a reader.
const CLOSED_WITHIN: Duration = Duration::from_millis(600);
const LOOK_EVERY: Duration = Duration::from_millis(50);
const XFS: FsType = FsType(0x5846_5342);
/// Linux's command of `fcntl` that chooses the signal of a descriptor.
const F_SETSIG: libc::c_int = 10;

/// The files of each device that has a thread. A hung device holds up no other.
static WAITING: Mutex<BTreeMap<u64, VecDeque<Held>>> = Mutex::new(BTreeMap::new());

/// A large file that is about to lose its name, or has lost it.
struct Held {
    file: File,
    device: u64,
    bytes: u64,
    since: Instant,
}

/// Runs `remove`, which takes the name of the file at `path` or gives it to another.
pub(super) fn of_file(path: &Path, remove: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let held = Held::open(path);
    remove()?;
    held.into_iter().for_each(hand_over);
    Ok(())
}

/// Runs `remove`, which removes this folder with its files.
pub(super) fn of_folder(path: &Path, remove: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let held: Vec<Held> = entries.filter_map(|entry| Held::open(&entry.path())).take(FILES_MAX).collect();
    remove()?;
    held.into_iter().for_each(hand_over);
    Ok(())
}

fn waiting() -> MutexGuard<'static, BTreeMap<u64, VecDeque<Held>>> {
    WAITING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn hand_over(held: Held) {
    let (device, mut all) = (held.device, waiting());
    let has_place = all.values().map(VecDeque::len).sum::<usize>() < FILES_MAX;
    let start = || std::thread::Builder::new().name("free".into()).spawn(move || run(device)).is_ok();
    if has_place && (all.contains_key(&device) || start()) {
        all.entry(device).or_default().push_back(held);
    }
    // Otherwise `held` is closed after this, and so not under the lock.
    drop(all);
}

#[allow(clippy::disallowed_methods, reason = "this thread is no shard")]
fn run(device: u64) {
    priority::behind_shards();
    while let Some((held, backlog_bytes)) = next(device) {
        // An open that had found the name before the removal has ended after the first pause.
        std::thread::sleep((held.since + LOOK_EVERY).saturating_duration_since(Instant::now()));
        while !held.is_only_descriptor() && held.since.elapsed() < CLOSED_WITHIN {
            std::thread::sleep(LOOK_EVERY);
        }
        // After an error the close frees the rest.
        let _ = held.shorten(|took| {
            if backlog_bytes <= PAUSED_BYTES_MAX {
                std::thread::sleep((took * PAUSE.0).min(PAUSE.1));
            }
            has_room(&held.file)
        });
    }
}

/// The next file of a device, and the bytes that wait behind it. After `None` its thread has to end.
fn next(device: u64) -> Option<(Held, u64)> {
    let mut all = waiting();
    let files = all.get_mut(&device)?;
    let next = files.pop_front().map(|held| (held, files.iter().map(|other| other.bytes).sum()));
    if next.is_none() {
        all.remove(&device);
    }
    next
}

/// False also on a file system whose removed files may still have readers elsewhere, or keep a name.
fn has_room(file: &File) -> bool {
    let Ok(found) = fstatfs(file) else { return false };
    let free_bytes = found.blocks_available().saturating_mul(found.block_size().unsigned_abs());
    let is_local = [EXT4_SUPER_MAGIC, XFS].contains(&found.filesystem_type());
    is_local && found.blocks_available() >= found.blocks() / ROOM_MIN.0 && free_bytes >= ROOM_MIN.1
}

impl Held {
    /// `None` for a file that is better freed at once.
    fn open(path: &Path) -> Option<Held> {
        let found =
            fs::symlink_metadata(path).ok().filter(|found| found.is_file() && found.len() > STEP_BYTES && page_bytes() == PAGE_BYTES)?;
        let file = File::options().write(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path).ok().filter(has_room)?;
        Some(Held { file, device: found.dev(), bytes: found.len(), since: Instant::now() })
    }

    /// True if no process has the file open or mapped otherwise. Only then does the kernel grant a lease for writing.
    fn is_only_descriptor(&self) -> bool {
        // SAFETY: commands with a number as their argument, on a descriptor that is open.
        let control = |command, argument: libc::c_int| unsafe { libc::fcntl(self.file.as_raw_fd(), command, argument) == 0 };
        // An open during the lease sends a signal. The usual one would end the process, and this one is ignored.
        control(F_SETSIG, libc::SIGURG) && control(libc::F_SETLEASE, libc::F_WRLCK) && control(libc::F_SETLEASE, libc::F_UNLCK)
    }

    /// Cuts the file down while `goes_on` says so, which gets the time of the last step. A file with another name or a reader stays whole.
    fn shorten(&self, mut goes_on: impl FnMut(Duration) -> bool) -> io::Result<()> {
        let found = self.file.metadata()?;
        if found.nlink() > 0 || !self.is_only_descriptor() {
            return Ok(());
        }
        for step in (0..found.len().div_ceil(STEP_BYTES)).rev() {
            let began = Instant::now();
            self.file.set_len(step * STEP_BYTES)?;
            if !goes_on(began.elapsed()) {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    const BYTES: usize = 5 << 20;

    /// Removes a file after `meanwhile`, and returns its size in MiB after each step, with what `meanwhile` has returned.
    fn sizes<T>(meanwhile: impl FnOnce(&Path) -> T) -> (Vec<u64>, T) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        // Opened only once, because a child that another test is starting keeps a copy of each descriptor for a moment.
        let mut file = File::create(&path).unwrap();
        file.write_all(&vec![7; BYTES]).unwrap();
        let (held, kept) = (Held { file, device: 0, bytes: BYTES as u64, since: Instant::now() }, meanwhile(&path));
        fs::remove_file(&path).unwrap();
        let mut sizes = Vec::new();
        let note = |_| {
            sizes.push(held.file.metadata().unwrap().len() >> 20);
            true
        };
        held.shorten(note).unwrap();
        (sizes, kept)
    }

    #[test]
    fn a_removed_file_shrinks_in_aligned_steps() {
        assert_eq!(sizes(|_| ()).0, [4, 2, 0]);
    }

    #[test]
    fn a_file_with_a_reader_or_another_name_stays_whole() {
        let (steps, mut reader) = sizes(|path| File::open(path).unwrap());
        assert_eq!((steps, reader.read_to_end(&mut Vec::new()).unwrap()), (vec![], BYTES));
        assert_eq!(sizes(|path| fs::hard_link(path, path.with_extension("kept")).unwrap()).0, [0; 0]);
    }

    #[test]
    fn a_removal_that_fails_leaves_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        fs::write(&path, vec![7; BYTES]).unwrap();
        assert!(of_file(&path, || Err(io::Error::other("refused"))).is_err());
        assert!(of_folder(dir.path(), || Err(io::Error::other("refused"))).is_err());
        assert_eq!(fs::read(&path).unwrap(), vec![7; BYTES]);
    }
}
