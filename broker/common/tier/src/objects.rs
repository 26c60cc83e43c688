//! `Objects`: a store, whatever it is made of, and how its address is read.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use coreline_http::Addressing;
use coreline_http::{Bucket, Entry};

use crate::directory::Directory;
use crate::steps::Pacer;

/// Named objects that are written whole. A missing one gives `NotFound`, a short one `UnexpectedEof`; any other error is an outage. A
/// store that does not answer, or asks for a later try, gives `TimedOut`.
pub trait Objects: Send + Sync {
    /// The address, for messages.
    fn url(&self) -> String;
    /// Differs when the address has come to mean another place, as that of a directory does when its volume is unmounted.
    fn place(&self) -> Option<String> {
        Some(self.url())
    }
    /// Reads so many bytes, at least one.
    fn read(&self, name: &str, position: u64, bytes: usize) -> io::Result<Vec<u8>>;
    /// Writes an object durably. With `is_new` it does not replace another one, if the store can check that.
    fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()>;
    /// Writes an object that is replaced again and again, and removes its old versions if the store keeps any.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.write(name, bytes, false)
    }
    /// The names and sizes of all objects below a folder.
    fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>>;
    /// The same, but it may leave out the names that sort after `bound`.
    fn list_before(&self, folder: &str, _bound: &str) -> io::Result<BTreeMap<String, u64>> {
        self.list(folder)
    }
    /// As [`Objects::list`], with the storage class of each object if the store has classes.
    fn entries(&self, folder: &str) -> io::Result<BTreeMap<String, Entry>> {
        Ok(self.list(folder)?.into_iter().map(|(name, bytes)| (name, Entry { bytes, class: None })).collect())
    }
    /// Removes an object, if it exists.
    fn remove(&self, name: &str) -> io::Result<()>;
}

/// Where a store is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Address {
    /// `s3://BUCKET/PREFIX`, or the absolute path of a directory.
    pub url: String,
    /// The S3 service, unless the environment names it.
    pub endpoint: Option<String>,
    /// Where the bucket's name goes, unless the endpoint decides.
    pub addressing: Option<Addressing>,
    /// The file with the bucket's keys, unless the environment has them.
    pub keys_file: Option<PathBuf>,
}

impl Address {
    /// The directory, if it is one.
    pub fn directory(&self) -> Option<&Path> {
        Some(Path::new(self.url.strip_prefix("file://").unwrap_or(&self.url))).filter(|path| path.is_absolute())
    }

    /// Checks the address, without asking the store.
    pub fn open(&self) -> Result<Arc<dyn Objects>, String> {
        self.open_paced(Arc::new(|_, bytes| bytes))
    }

    /// The same. A directory asks the pacer before each step of a read or write.
    pub fn open_paced(&self, pacer: Pacer) -> Result<Arc<dyn Objects>, String> {
        match (self.url.strip_prefix("s3://"), self.directory()) {
            (Some(path), _) => Ok(Arc::new(Bucket::for_server(path, self.endpoint.clone(), self.addressing, self.keys_file.clone())?)),
            (None, Some(root)) => Ok(Arc::new(Directory { root: root.to_owned(), pacer })),
            (None, None) => Err(format!("'{}' is neither s3://BUCKET/PREFIX nor an absolute path", self.url)),
        }
    }
}

impl Objects for Bucket {
    fn url(&self) -> String {
        self.to_string()
    }

    fn read(&self, name: &str, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut read = vec![0; bytes];
        Bucket::read(self, name, position, &mut read)?;
        Ok(read)
    }

    fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()> {
        Bucket::write(self, name, bytes, is_new)
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        Bucket::replace(self, name, bytes)
    }

    fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        Ok(Bucket::list(self, folder)?.into_iter().map(|(name, entry)| (name, entry.bytes)).collect())
    }

    fn list_before(&self, folder: &str, bound: &str) -> io::Result<BTreeMap<String, u64>> {
        Ok(Bucket::list_before(self, folder, Some(bound))?.into_iter().map(|(name, entry)| (name, entry.bytes)).collect())
    }

    fn entries(&self, folder: &str) -> io::Result<BTreeMap<String, Entry>> {
        Bucket::list(self, folder)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match Bucket::remove(self, name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}
