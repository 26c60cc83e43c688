//! `cluster.a` and `cluster.b` in the data directory: what a node remembers of its cluster. A directory that has them never runs alone.

use coreline_storage::data_dir::DataDir;
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use coreline_storage::snapshot_file::{SnapshotFile, SnapshotKind};
use serde::{Deserialize, Serialize};

const NAME: &str = "cluster";
const KIND: SnapshotKind = *b"CLND";
const VERSION: u32 = 1;
const BYTES_MAX: usize = 4096;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFile {
    /// Empty until the founder has registered.
    pub cluster_id: String,
    /// See `Hello::generation`.
    pub generation: u64,
    /// The broker epoch of the last registration, -1 before the first. It is saved before the node serves, so an older one is a copy's.
    pub epoch: i64,
    /// The last run stopped cleanly, and no later start has got as far as its registration.
    pub clean: bool,
}

impl NodeFile {
    /// Reads the file; `None` if the directory belongs to no cluster.
    ///
    /// # Errors
    /// Damage to both copies, a newer format, or a disk error.
    pub async fn read<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<Option<NodeFile>> {
        let (_, found) = SnapshotFile::open(disk, dir.root(), NAME, KIND, VERSION, BYTES_MAX).await?;
        let decoded = found.map(|found| postcard::from_bytes(&found.bytes).map_err(|error| (found.path, error)));
        decoded.transpose().map_err(|(path, error)| StorageError::corrupt(&path, None, format!("cannot be decoded: {error}")))
    }

    /// Writes both copies, so that damage to one does not bring back older content.
    ///
    /// # Errors
    /// A disk error.
    pub async fn write<D: Disk>(&self, disk: &D, dir: &DataDir) -> StorageResult<()> {
        let (mut file, _) = SnapshotFile::open(disk, dir.root(), NAME, KIND, VERSION, BYTES_MAX).await?;
        let bytes = postcard::to_stdvec(self).expect("the content has no sequence of unknown length");
        file.write(disk, VERSION, &bytes).await?;
        file.write(disk, VERSION, &bytes).await
    }
}
