//! `Store`: the named files of a directory or an S3 bucket. A file appears whole or not at all, and is durable when it is written.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use coreline_http::{Addressing, Bucket, Entry};

use super::directory::{self, Lock};
use super::flaw::Flaw;
use crate::failure::Failure;
use crate::moment::show_bytes;

#[derive(Args, Debug)]
pub(super) struct PlaceArgs {
    /// A directory, or s3://BUCKET/PREFIX with keys in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY.
    #[arg(value_name = "PLACE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    place: String,
    /// Address of the S3 service [default: $AWS_ENDPOINT_URL, else Amazon's in $AWS_REGION].
    #[arg(long, value_name = "URL", aliases = ["endpoint-url", "s3-endpoint"])]
    endpoint: Option<String>,
    /// Whether the bucket's name goes into the path or the host name [default: as the service needs it, if that is known; else path].
    #[arg(long, value_name = "STYLE")]
    addressing_style: Option<Addressing>,
}

pub(super) enum Store {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

impl PlaceArgs {
    /// Neither reads nor writes.
    pub(super) fn open(&self) -> Result<Store, Failure> {
        match self.place.split_once("://") {
            Some(("s3", path)) => {
                let bucket = Bucket::new(path, self.endpoint.clone(), self.addressing_style).map_err(Failure::Usage)?;
                Ok(Store::Bucket(Box::new(bucket)))
            }
            _ if self.endpoint.is_some() => Err(Failure::Usage("--endpoint needs a place of the form s3://BUCKET/PREFIX".into())),
            Some(("file", path)) => Ok(Store::Directory(path.into())),
            None if !self.place.starts_with("s3:") => Ok(Store::Directory(PathBuf::from(&self.place))),
            _ => Err(Failure::Usage(format!("'{}' is neither a directory nor of the form s3://BUCKET/PREFIX", self.place))),
        }
    }
}

impl Store {
    /// The files of a folder, by `FOLDER/NAME`.
    pub(super) fn list(&self, folder: &str) -> Result<BTreeMap<String, Entry>, Failure> {
        let listed = match self {
            Store::Bucket(bucket) => bucket.list(folder),
            Store::Directory(root) => directory::list(root, folder),
        };
        self.judge("list", folder, listed)
    }

    pub(super) fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Flaw> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let read = match self {
            _ if bytes.is_empty() => Ok(()),
            Store::Bucket(bucket) => bucket.read(name, range.start, &mut bytes),
            Store::Directory(root) => File::open(root.join(name)).and_then(|file| file.read_exact_at(&mut bytes, range.start)),
        };
        read.map(|()| bytes.into()).map_err(|error| self.unreadable(name, error))
    }

    /// With `is_new` it fails if the file exists.
    pub(super) fn write(&self, name: &str, pieces: &[&[u8]], is_new: bool) -> Result<(), Failure> {
        let written = match self {
            Store::Bucket(bucket) => bucket.write(name, &pieces.concat(), is_new),
            Store::Directory(root) => directory::write(root, name, pieces, is_new),
        };
        self.judge("write", name, written)
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), Failure> {
        let removed = match self {
            Store::Bucket(bucket) => bucket.remove(name),
            Store::Directory(root) => fs::remove_file(root.join(name)),
        };
        self.judge("remove", name, removed)
    }

    /// Fails if a directory cannot take that much. A bucket tells only by its first write.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), Failure> {
        let Store::Directory(root) = self else { return Ok(()) };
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
        let Store::Directory(root) = self else { return Ok(None) };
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
        match self {
            Store::Directory(root) => f.write_str(root.to_string_lossy().trim_end_matches('/')),
            Store::Bucket(bucket) => bucket.fmt(f),
        }
    }
}
