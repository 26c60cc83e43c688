//! `Store`: the named files of a directory or an S3 bucket. A file appears whole or not at all, and is durable when it is written.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use coreline_http::{Bucket, Entry};
use coreline_reports::failure::Failure;
use coreline_reports::moment::show_bytes;
use coreline_tier::objects::Objects;

use super::directory::{Directory, Lock};
use super::flaw::Flaw;
use crate::address::{Medium, StoreAddress};

/// The place of backups.
pub struct Store {
    objects: Box<dyn Objects>,
    /// `None` for a bucket, which has neither a lock nor a limit.
    root: Option<PathBuf>,
}

impl Store {
    /// Neither reads nor writes.
    pub fn open(address: &StoreAddress) -> Result<Store, Failure> {
        match address.medium("place")? {
            Medium::Directory(path) => Ok(Store::directory(Path::new(path))),
            Medium::Bucket(path) => {
                let bucket = Bucket::new(path, address.endpoint.clone(), address.addressing).map_err(Failure::Usage)?;
                Ok(Store { objects: Box::new(bucket), root: None })
            }
        }
    }

    pub(super) fn directory(root: &Path) -> Store {
        Store { objects: Box::new(Directory(root.to_owned())), root: Some(root.to_owned()) }
    }

    /// The files of a folder, by `FOLDER/NAME`.
    pub(super) fn list(&self, folder: &str) -> Result<BTreeMap<String, Entry>, Failure> {
        self.judge("list", folder, self.objects.entries(folder))
    }

    pub(super) fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Flaw> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let read = self.objects.read(name, range.start, (range.end - range.start) as usize);
        read.map(Bytes::from).map_err(|error| self.unreadable(name, error))
    }

    /// With `is_new` it fails if the file exists.
    pub(super) fn write(&self, name: &str, pieces: &[&[u8]], is_new: bool) -> Result<(), Failure> {
        self.judge("write", name, self.objects.write(name, &pieces.concat(), is_new))
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), Failure> {
        self.judge("remove", name, self.objects.remove(name))
    }

    /// Fails if a directory cannot take that much. A bucket tells only by its first write.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), Failure> {
        let Some(root) = &self.root else { return Ok(()) };
        let existing = root.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
        let disk = nix::unistd::access(existing, nix::unistd::AccessFlags::W_OK).and_then(|()| nix::sys::statvfs::statvfs(existing));
        let free = self.judge("write to", "", disk.map(|disk| disk.blocks_available() * disk.fragment_size()).map_err(io::Error::from))?;
        if free >= bytes {
            return Ok(());
        }
        let [free, bytes] = [free, bytes].map(|bytes| show_bytes(bytes as i64));
        Err(Failure::Failed(format!("{self} has {free} of free disk space, and the backup needs about {bytes}")))
    }

    /// Creates a directory, and keeps other writers out of it until the result is dropped.
    pub(super) fn lock(&self) -> Result<Option<Lock>, Failure> {
        let Some(root) = &self.root else { return Ok(None) };
        match self.judge("write to", "", Lock::take(root))? {
            None => Err(Failure::Failed(format!("another backup is being written to {self}"))),
            lock => Ok(lock),
        }
    }

    pub(super) fn damage(&self, name: &str, why: impl fmt::Display) -> Flaw {
        Flaw::Damaged(format!("{self}/{name} is damaged: {why}"))
    }

    pub(super) fn unreadable(&self, name: &str, why: impl fmt::Display) -> Flaw {
        Flaw::Unreadable(format!("cannot read {self}/{name}: {why}"))
    }

    fn judge<T>(&self, verb: &str, name: &str, result: io::Result<T>) -> Result<T, Failure> {
        result.map_err(|error| Failure::Failed(format!("cannot {verb} {self}/{name}: {error}")))
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.objects.url())
    }
}
