//! `disks.a` and `disks.b`: the list of a node's data directories, in each of them. By it a start tells a missing mount from a new disk.
//!
//! A node that has only ever had one directory has no such file.

use rkyv::rancor;

use crate::data_dir::{DataDir, Meta};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::limits::SMALL_FILE_BYTES_MAX;
use crate::snapshot_file::{SnapshotFile, SnapshotKind};

const NAME: &str = "disks";
const KIND: SnapshotKind = *b"DSKS";
const VERSION: u32 = 1;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Roster {
    /// The directory id in `meta`, which all directories of a node share.
    pub node: [u8; 16],
    /// The member that has this file.
    pub own: u64,
    /// Among the files of a node, the highest counts.
    pub sequence: u64,
    /// A member was given up, and no start has reported its partitions as lost yet.
    pub has_loss: bool,
    /// The sequence at which the metadata log has last moved while the node ran.
    pub metadata_since: u64,
    /// The first has the metadata log.
    pub members: Vec<Member>,
}

/// One directory.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Member {
    /// 0 for the directory that the node began with.
    pub id: u64,
    /// Where it was last seen. For messages; never opened.
    pub path: String,
    /// A sequence that its file has reached. With a lower one it is an old copy.
    pub seen: u64,
}

impl Roster {
    /// What a directory without the file stands for.
    pub fn alone(dir: &DataDir, meta: &Meta) -> Roster {
        let members = vec![Member { id: 0, path: dir.absolute(), seen: 0 }];
        Roster { node: meta.directory_id, own: 0, sequence: 0, has_loss: false, metadata_since: 0, members }
    }

    /// Reads the roster of a directory with this identity.
    pub async fn read<D: Disk>(disk: &D, dir: &DataDir, meta: &Meta) -> StorageResult<Roster> {
        let (_, found) = SnapshotFile::open(disk, dir.root(), NAME, KIND, VERSION, SMALL_FILE_BYTES_MAX).await?;
        let found = found.and_then(|found| rkyv::from_bytes::<Roster, rancor::Error>(&found.bytes).ok());
        match found.filter(|roster| roster.node == meta.directory_id && !roster.members.is_empty()) {
            Some(roster) => Ok(roster),
            None if dir.is_one_of_several(disk).await? => {
                Err(StorageError::corrupt(dir.root(), None, "the list of the node's data directories (disks.a or disks.b) is missing"))
            }
            None => Ok(Roster::alone(dir, meta)),
        }
    }

    /// The same for a directory that is known to be formatted.
    pub async fn of<D: Disk>(disk: &D, dir: &DataDir) -> StorageResult<Roster> {
        let meta = dir.read_meta(disk).await?.ok_or_else(|| StorageError::corrupt(dir.root(), None, "the identity has gone"))?;
        Roster::read(disk, dir, &meta).await
    }

    /// Durable when it returns.
    pub async fn write<D: Disk>(&self, disk: &D, dir: &DataDir) -> StorageResult<()> {
        let (mut file, _) = SnapshotFile::open(disk, dir.root(), NAME, KIND, VERSION, SMALL_FILE_BYTES_MAX).await?;
        file.write(disk, VERSION, &rkyv::to_bytes::<rancor::Error>(self).expect("plain data into memory does not fail")).await
    }

    /// Raises the sequence. The clock orders the files of directories that have not seen each other.
    pub fn advance(&mut self, now_ms: i64) {
        self.sequence = self.sequence.saturating_add(1).max(now_ms.max(0).unsigned_abs());
    }

    /// Takes another member off the list. If that had the metadata log, this directory gets it.
    pub fn give_up(&mut self, id: u64, now_ms: i64) {
        assert_ne!(id, self.own, "a directory gives itself up");
        if self.members[0].id == id {
            self.members.sort_by_key(|member| member.id != self.own);
        }
        self.members.retain(|member| member.id != id);
        self.has_loss = true;
        self.advance(now_ms);
    }

    /// Names this directory as the one with the metadata log.
    pub fn take_metadata(&mut self, now_ms: i64) {
        self.members.sort_by_key(|member| member.id != self.own);
        self.advance(now_ms);
        self.metadata_since = self.sequence;
    }

    /// Whether this directory has the metadata log, as far as it knows.
    pub fn has_metadata(&self) -> bool {
        self.members[0].id == self.own
    }
}
