//! Describes where a file of the data directory is, in terms that a copy of the directory does not share. Blocking.
//!
//! A copy by files has other inodes and birth times. A volume that is made from a snapshot has another serial number. Device numbers and
//! paths are left out, because they change from boot to boot.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Files below `/sys/dev/block/MAJOR:MINOR` that name a volume. Those above it are for a partition.
const VOLUME_NAMES: [&str; 7] = ["dm/uuid", "wwid", "serial", "device/wwid", "../wwid", "../serial", "../device/wwid"];
/// The times of one file may come from clocks that are this far apart.
const CLOCKS_APART: Duration = Duration::from_millis(100);

/// One line for a file at the top of the data directory.
pub(super) fn describe(file: &Path) -> io::Result<String> {
    let found = fs::metadata(file)?;
    let device = format!("/sys/dev/block/{}:{}", libc::major(found.dev()), libc::minor(found.dev()));
    let volume = VOLUME_NAMES.iter().find_map(|name| fs::read_to_string(Path::new(&device).join(name)).ok()).unwrap_or_default();
    let born = found.created().ok();
    let is_mixed =
        born.is_some_and(|born| ["journal", "checkpoint", "quorum"].iter().any(|dir| was_put_back(&file.with_file_name(dir), born, 1)));
    let born_ns = born.and_then(|born| born.duration_since(SystemTime::UNIX_EPOCH).ok()).unwrap_or_default().as_nanos();
    Ok(format!("inode {}, born {born_ns}, volume {:?}{}\n", found.ino(), volume.trim(), if is_mixed { ", among copies" } else { "" }))
}

/// True if a file was created after `since` and after its own last change, as by `rsync -a`, which leaves unchanged files alone.
fn was_put_back(dir: &Path, since: SystemTime, depth: u8) -> bool {
    fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => depth > 0 && was_put_back(&entry.path(), since, depth - 1),
        Ok(found) => found
            .created()
            .ok()
            .zip(found.modified().ok())
            .is_some_and(|(born, changed)| born > since && born.duration_since(changed).is_ok_and(|later| later > CLOCKS_APART)),
        Err(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_keeps_the_place_and_a_copy_or_a_file_that_was_put_back_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let [first, renamed, copy] = ["first", "renamed", "copy"].map(|name| dir.path().join(name));
        fs::write(&first, "").unwrap();
        let place = describe(&first).unwrap();
        fs::write(&first, &place).unwrap();
        fs::rename(&first, &renamed).unwrap();
        fs::copy(&renamed, &copy).unwrap();
        assert_eq!([&renamed, &copy].map(|file| describe(file).unwrap() == place), [true, false]);

        assert!(!was_put_back(dir.path(), SystemTime::UNIX_EPOCH, 0));
        fs::File::open(&copy).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        let born = fs::metadata(&copy).unwrap().created();
        assert_eq!(was_put_back(dir.path(), SystemTime::UNIX_EPOCH, 0), born.is_ok());
        assert!(!born.is_ok_and(|born| was_put_back(dir.path(), born, 0)), "it was there when the place was noted");
    }
}
