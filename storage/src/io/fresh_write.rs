//! Measures a small durable write into reserved space, which is what placing a run costs besides its bytes.
//!
//! Such a write also changes the file's extents. That takes half as long again as a write in place on ext4 without a journal, and three to
//! five times as long where the file system commits a log for it. So the journal's own probe cannot tell.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{FallocateFlags, fallocate};

const WRITES: usize = 8;
/// On a slow disk fewer writes decide, so that a start is not delayed.
const TIME_MAX: Duration = Duration::from_millis(5);

/// The quickest of a few such writes in this directory. The file has no name, so no crash leaves it there. Blocks.
pub(super) fn quickest(dir: &Path, alignment: usize) -> io::Result<Duration> {
    let file = File::options().write(true).mode(0o600).custom_flags(libc::O_TMPFILE | libc::O_DIRECT | libc::O_DSYNC).open(dir)?;
    fallocate(&file, FallocateFlags::empty(), 0, (WRITES * alignment) as libc::off_t)?;
    let memory = vec![0u8; 2 * alignment];
    let block = &memory[memory.as_ptr().addr().wrapping_neg() % alignment..][..alignment];
    let (mut quickest, mut spent) = (Duration::MAX, Duration::ZERO);
    for number in 0..WRITES {
        let began = Instant::now();
        file.write_all_at(block, (number * alignment) as u64)?;
        let took = began.elapsed();
        quickest = quickest.min(took);
        // The first one also makes the file durable, and may wait for what the device had in its cache.
        spent += if number == 0 { Duration::ZERO } else { took };
        if spent >= TIME_MAX {
            break;
        }
    }
    Ok(quickest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_stays_in_the_directory_and_a_missing_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        match quickest(dir.path(), 4096) {
            Ok(time) => assert!(time < Duration::MAX),
            // A file system without such files.
            Err(error) => assert!(matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EINVAL)), "{error}"),
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        assert_eq!(quickest(&dir.path().join("missing"), 4096).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
