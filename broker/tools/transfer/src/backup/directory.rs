//! The files of a backup directory, which several hosts may share over NFS.
//!
//! The lock only spares a second writer its work. Where it does not hold, no file is damaged either: each write has a temporary name of
//! its own, and only one writer can give a manifest its name.
//!
//! The directory of tiered storage does not serve here: it must exist beforehand, flushes after each MiB to spare a journal, and lets
//! two writers pass its check for a new name.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use coreline_tier::objects::Objects;

const LOCK: &str = "lock";
/// How the name of a file that is being written begins and ends.
const TEMPORARY_PREFIX: &str = "writing";
const TEMPORARY_SUFFIX: &str = ".tmp";
/// How often the lock file may be replaced under a command that tries to lock it. After that the directory counts as busy.
const LOCK_TRIES: usize = 10;

/// Keeps other writers out until it is dropped.
pub(super) struct Lock {
    path: PathBuf,
    _file: File,
}

impl Lock {
    /// Creates the directory, and removes what killed commands have left. `None` if another command has the lock.
    pub(super) fn take(root: &Path) -> io::Result<Option<Lock>> {
        create_dir(root)?;
        // Linux keeps the lock of an NFS directory to one host. That of a file which is open for writing goes to the server.
        let path = root.join(LOCK);
        for _ in 0..LOCK_TRIES {
            let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&path)?;
            if is_held(&file) {
                return Ok(None);
            }
            // The last holder may have removed the file since it was opened here.
            if is_same_file(&file, &path) {
                remove_temporary_files(root);
                return Ok(Some(Lock { path, _file: file }));
            }
        }
        Ok(None)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // A file that stays is locked again by the next command.
        let _ = fs::remove_file(&self.path);
    }
}

/// The directory at this path, which need not exist yet.
pub(super) struct Directory(pub(super) PathBuf);

impl Objects for Directory {
    fn url(&self) -> String {
        self.0.to_string_lossy().trim_end_matches('/').to_owned()
    }

    fn read(&self, name: &str, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut read = vec![0; bytes];
        File::open(self.0.join(name))?.read_exact_at(&mut read, position)?;
        Ok(read)
    }

    fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()> {
        let path = self.0.join(name);
        let folder = path.parent().unwrap_or(&self.0);
        create_dir(folder)?;
        let random = super::random_name().map_err(io::Error::other)?;
        let temporary = self.0.join(format!("{TEMPORARY_PREFIX}-{random}{TEMPORARY_SUFFIX}"));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
        let written = file.write_all(bytes).and_then(|()| file.sync_all());
        let named = written.and_then(|()| if is_new { name_once(&file, &temporary, &path) } else { fs::rename(&temporary, &path) });
        drop(file);
        // It is gone after a rename, and the next lock removes it otherwise.
        let _ = fs::remove_file(&temporary);
        named?;
        File::open(folder)?.sync_all()
    }

    fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        let mut all = BTreeMap::new();
        let entries = match fs::read_dir(self.0.join(folder)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(all),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let bytes = match entry.path().metadata() {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                metadata => metadata?.len(),
            };
            all.insert(format!("{folder}/{}", entry.file_name().display()), bytes);
        }
        Ok(all)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name)).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }
}

/// Unlike a rename, a link never replaces a file, also on NFS.
fn name_once(file: &File, temporary: &Path, path: &Path) -> io::Result<()> {
    match fs::hard_link(temporary, path) {
        Ok(()) => Ok(()),
        // NFS reports an error if the answer to a link was lost and the request is repeated.
        Err(_) if is_same_file(file, path) => Ok(()),
        Err(_) if path.try_exists()? => Err(io::Error::other("another backup has written it meanwhile")),
        // Not every file system has links.
        Err(_) => fs::rename(temporary, path),
    }
}

/// Takes the lock unless another has it. Not every network file system has locks, and such a one counts as free.
fn is_held(file: &File) -> bool {
    matches!(file.try_lock(), Err(TryLockError::WouldBlock))
}

fn is_same_file(file: &File, path: &Path) -> bool {
    let opened = file.metadata().ok();
    let named = path.metadata().ok();
    opened.zip(named).is_some_and(|(opened, named)| opened.dev() == named.dev() && opened.ino() == named.ino())
}

/// A writer that the lock has not kept out fails at its rename.
fn remove_temporary_files(root: &Path) {
    for entry in fs::read_dir(root).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_temporary) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Earlier releases have no random part in the name.
fn is_temporary(name: &str) -> bool {
    let Some(middle) = name.strip_prefix(TEMPORARY_PREFIX).and_then(|rest| rest.strip_suffix(TEMPORARY_SUFFIX)) else { return false };
    middle.is_empty() || middle.strip_prefix('-').is_some_and(|random| random.len() == 8 && u32::from_str_radix(random, 16).is_ok())
}

/// Durably, and for the owner alone, since no ACL protects the records here.
fn create_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = path.parent().filter(|above| !above.as_os_str().is_empty());
    above.map_or(Ok(()), create_dir)?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::open(above.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(root: &Path) -> Vec<String> {
        let mut names = Vec::from_iter(fs::read_dir(root).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()));
        names.sort();
        names
    }

    #[test]
    fn a_host_that_holds_only_the_lock_file_keeps_others_out() {
        let root = tempfile::tempdir().unwrap();
        let other_host = File::create(root.path().join(LOCK)).unwrap();
        other_host.lock().unwrap();
        for name in ["writing-0badf00d.tmp", "writing.tmp", "writing-notes.tmp"] {
            fs::write(root.path().join(name), "half").unwrap();
        }
        assert!(Lock::take(root.path()).unwrap().is_none());
        assert_eq!(names(root.path()).len(), 4);

        other_host.unlock().unwrap();
        let lock = Lock::take(root.path()).unwrap();
        assert!(lock.is_some());
        assert!(Lock::take(root.path()).unwrap().is_none());
        drop(lock);
        assert_eq!(names(root.path()), ["writing-notes.tmp"]);
    }

    #[test]
    fn writers_without_a_lock_keep_their_files_apart_and_one_gets_the_manifest() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let directory = &Directory(root.to_owned());
        let writer = |number: u8| {
            for pack in 0..10 {
                directory.write(&format!("packs/{number}-{pack}"), &[number; 10_000], false).unwrap();
            }
            directory.write("backups/1", &[number], true).is_ok().then_some(number)
        };
        let winners: Vec<u8> = std::thread::scope(|scope| {
            let running = [0, 1, 2].map(|number| scope.spawn(move || writer(number)));
            running.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
        });
        assert_eq!(fs::read(root.join("backups/1")).unwrap(), winners);
        let packs = directory.list("packs").unwrap();
        assert_eq!(packs.len(), 30);
        for name in packs.keys() {
            assert_eq!(fs::read(root.join(name)).unwrap(), [name.as_bytes()["packs/".len()] - b'0'; 10_000]);
        }
        assert_eq!(names(root), ["backups", "packs"]);
    }
}
