//! `Files`: the numbered files of the log. Nothing is flushed, and no file stays open, so that a failed disk can be unmounted.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The log's folder in the first data directory.
pub const FOLDER: &str = "slow-requests";
const ENDING: &str = ".slow";
/// A file of this size gets a successor.
pub(super) const FILE_BYTES: u64 = 4 << 20;
/// Older ones are removed.
pub(super) const FILES_MAX: usize = 8;
/// More than an entry with the most partitions takes.
const LINE_BYTES_MAX: u64 = 256 << 10;
/// The last room on a disk is for records and for the next start.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// See the head of the file.
#[derive(Debug)]
pub(super) struct Files {
    folder: PathBuf,
    /// The last file may end inside a line: nothing was written yet, or the last write has failed.
    may_be_cut: bool,
}

impl Files {
    pub(super) fn new(data_dir: &Path) -> Files {
        Files { folder: data_dir.join(FOLDER), may_be_cut: true }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn append(&mut self, text: &str) -> io::Result<()> {
        let may_be_cut = std::mem::replace(&mut self.may_be_cut, true);
        // The mount point of a disk that is gone has to stay empty.
        if !["meta.a", "meta.b"].iter().any(|name| self.folder.with_file_name(name).exists()) {
            return Err(io::Error::other("the data directory is gone"));
        }
        let volume = nix::sys::statvfs::statvfs(self.folder.parent().unwrap_or(&self.folder))?;
        if volume.blocks_available().saturating_mul(volume.fragment_size()) < FREE_BYTES_MIN {
            return Err(io::Error::other("the disk is nearly full"));
        }
        DirBuilder::new().mode(0o700).create(&self.folder).or_else(|error| if self.folder.is_dir() { Ok(()) } else { Err(error) })?;
        let numbers = self.numbers()?;
        let last = numbers.last().copied().unwrap_or(0);
        let open = |number| open(&self.path(number), OpenOptions::new().append(true).create(true).mode(0o600));
        let has_room = |file: &File| file.metadata().is_ok_and(|found| found.len() < FILE_BYTES);
        let mut file = match open(last).ok().filter(has_room) {
            Some(file) => file,
            None => {
                let next = open(last + 1)?;
                // One that cannot be removed must not stop the log.
                numbers.iter().rev().skip(FILES_MAX - 1).for_each(|old| _ = fs::remove_file(self.path(*old)));
                next
            }
        };
        if may_be_cut {
            file.write_all(b"\n")?;
        }
        file.write_all(text.as_bytes())?;
        self.may_be_cut = false;
        Ok(())
    }

    /// Passes on every line that can be read, the oldest first.
    pub(super) fn read(&self, mut take: impl FnMut(&[u8])) {
        let (numbers, mut line) = (self.numbers().unwrap_or_default(), Vec::new());
        for number in &numbers[numbers.len().saturating_sub(FILES_MAX)..] {
            let Ok(file) = open(&self.path(*number), OpenOptions::new().read(true)) else { continue };
            let mut reader = BufReader::with_capacity(64 << 10, file.take(4 * FILE_BYTES));
            while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
                take(&line);
                line.clear();
            }
            line.clear();
        }
    }

    /// In order.
    fn numbers(&self) -> io::Result<Vec<u64>> {
        let number = |entry: fs::DirEntry| Some(u64::from(entry.file_name().to_str()?.strip_suffix(ENDING)?.parse::<u32>().ok()?));
        let mut numbers: Vec<u64> = fs::read_dir(&self.folder)?.flatten().filter_map(number).collect();
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(format!("{number:08}{ENDING}"))
    }
}

/// Neither follows a link nor waits at a pipe.
fn open(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let file = options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("it is not a file")) }
}
