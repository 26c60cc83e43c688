//! Partitions whose folder is a symbolic link: where a link leads, and the flush of the other file systems behind links. Blocking.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Where a path leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// The same for all paths to one folder.
    pub real: PathBuf,
    /// The last part of the path is a symbolic link.
    pub is_link: bool,
}

/// Fails if nothing is there, also behind a link.
pub(super) fn resolve(path: &Path) -> io::Result<Resolved> {
    let is_link = fs::symlink_metadata(path)?.is_symlink();
    Ok(Resolved { real: fs::canonicalize(path)?, is_link })
}

/// Opens a file on each file system that holds partitions of the data directory at `root` without being its own.
pub(super) fn other_file_systems(root: &Path) -> io::Result<Vec<File>> {
    let topics = root.join("topics");
    // A start creates the folder if it is missing, and reports why it cannot be read.
    let entries = fs::read_dir(&topics).into_iter().flatten().flatten();
    let links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink())).map(|entry| entry.path());
    let mut devices = BTreeSet::from([fs::metadata(root)?.dev()]);
    let mut files = Vec::new();
    for folder in links.chain([topics.clone()]) {
        // The partition of a link that leads nowhere is fenced, so nothing is written there.
        let Ok(found) = fs::metadata(&folder) else { continue };
        if !found.is_dir() || devices.contains(&found.dev()) {
            continue;
        }
        // Only the flush of a regular file is sure to reach the device. One without a name leaves nothing behind.
        let unnamed = File::options().write(true).custom_flags(libc::O_TMPFILE).open(&folder);
        if let Ok(file) = unnamed.or_else(|_| File::open(&folder)) {
            devices.insert(found.dev());
            files.push(file);
        }
    }
    Ok(files)
}

/// Makes everything durable that was written to the file system of this file.
pub(super) fn sync_file_system(file: &File) -> io::Result<()> {
    nix::unistd::syncfs(file)?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn each_other_file_system_behind_links_is_flushed_once() {
        let root = tempfile::tempdir().unwrap();
        let near = tempfile::tempdir().unwrap();
        let far = tempfile::tempdir_in("/dev/shm").unwrap();
        let topics = root.path().join("topics");
        fs::create_dir(&topics).unwrap();
        symlink(near.path(), topics.join("near")).unwrap();
        symlink(near.path().join("gone"), topics.join("dangling")).unwrap();
        assert!(other_file_systems(root.path()).unwrap().is_empty());

        symlink(far.path(), topics.join("far")).unwrap();
        symlink(far.path(), topics.join("again")).unwrap();
        let device = |path: &Path| fs::metadata(path).unwrap().dev();
        let expected = Vec::from_iter(Some(device(far.path())).filter(|far| *far != device(root.path())));
        let files = other_file_systems(root.path()).unwrap();
        assert_eq!(Vec::from_iter(files.iter().map(|file| file.metadata().unwrap().dev())), expected);
        files.iter().for_each(|file| sync_file_system(file).unwrap());
        assert_eq!(fs::read_dir(far.path()).unwrap().count(), 0);
    }
}
