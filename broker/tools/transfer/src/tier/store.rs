//! Opens a store for a command: only for reading, and with a few tries for each request.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use coreline_reports::failure::Failure;
use coreline_tier::Flaw;
use coreline_tier::catalog::Pack;
use coreline_tier::library::Library;
use coreline_tier::name::Folder;
use coreline_tier::objects::{Address, Objects};
use coreline_wire::ids::Offset;

use crate::address::{Medium, StoreAddress};
use crate::pause;

/// The pauses between tries.
const PAUSES_MS: [u64; 3] = [100, 400, 1500];

/// The names and sizes of objects.
pub(super) type Listing = BTreeMap<String, u64>;

/// Asks the store nothing yet. `usual_endpoint` counts unless the user has named one.
pub(super) fn open(address: &StoreAddress, usual_endpoint: Option<String>) -> Result<Library, Failure> {
    let url = match address.medium("store")? {
        Medium::Bucket(_) => address.url.clone(),
        Medium::Directory(path) => absolute(path)?,
    };
    let endpoint = address.endpoint.clone().or(usual_endpoint);
    let objects = Address { url, endpoint, addressing: address.addressing, keys_file: None }.open().map_err(Failure::Usage)?;
    Ok(Library::new(Arc::new(ReadOnly(objects))))
}

/// Checks that a pack is there with its records from `log_start` on, and reads its index. With `reads_all` it reads every byte of those.
pub(super) fn check_pack(
    library: &Library,
    listing: &Listing,
    folder: Folder,
    pack: &Pack,
    log_start: Offset,
    reads_all: bool,
) -> Result<(), Flaw> {
    let object = folder.object(pack.name);
    let Some(length) = listing.get(&object) else { return Err(library.damage(&object, "is missing")) };
    let index = library.index(folder, pack)?;
    let expected = u64::from(pack.index_bytes) + index.bytes_for(log_start..pack.end());
    if *length < expected {
        return Err(library.damage(&object, &format!("is too short: it has {length} of {expected} bytes")));
    }
    if reads_all { library.check_bytes(folder, pack, log_start..pack.end()) } else { Ok(()) }
}

fn absolute(path: &str) -> Result<String, Failure> {
    let whole = std::path::absolute(path).map_err(|error| Failure::Usage(format!("'{path}' is not a directory: {error}")))?;
    Ok(whole.components().collect::<std::path::PathBuf>().display().to_string())
}

struct ReadOnly(Arc<dyn Objects>);

impl Objects for ReadOnly {
    fn url(&self) -> String {
        self.0.url()
    }

    fn read(&self, name: &str, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
        with_retries(|| self.0.read(name, position, bytes))
    }

    fn list(&self, folder: &str) -> io::Result<Listing> {
        with_retries(|| self.0.list(folder))
    }

    fn write(&self, _: &str, _: &[u8], _: bool) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }
}

fn with_retries<T>(request: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for pause_ms in PAUSES_MS {
        match request() {
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => pause(Duration::from_millis(pause_ms)),
            answer => return answer,
        }
    }
    request()
}
