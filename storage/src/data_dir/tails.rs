//! The folder `lost/tails/`: the ends of logs that a follower or a standby has cut, and that may be the only copy. See `FORMAT.md`.
//!
//! Only an operator removes them, so their bound refuses further ones. `log/tail_copy.rs` writes them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use coreline_wire::ids::{LeaderEpoch, Offset, TopicPartition};
use coreline_wire::message::standby::TailKind;

use crate::data_dir::DataDir;
use crate::io::{Disk, IoResult, list_if_present};

/// A file's first line is this and the topic's name. The batches follow it.
pub const FIRST_WORDS: &str = "coreline tail 1 ";

/// What a file has. Its name says all of this, so the same records are never kept twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tail {
    /// Whose records they were.
    pub partition: TopicPartition,
    /// The files of one kind sort together, because a transaction's marker is in a file of its own kind.
    pub kind: TailKind,
    /// The leader epoch of the last batch.
    pub last_epoch: LeaderEpoch,
    /// The first offset that was cut. The file may begin with a few earlier batches.
    pub from: Offset,
    /// The offset after the last one.
    pub end: Offset,
}

impl Tail {
    /// The folder in a data directory.
    pub fn folder(dir: &DataDir) -> PathBuf {
        dir.root().join("lost").join("tails")
    }

    /// Reads a file's name.
    pub fn parse(name: &str) -> Option<Tail> {
        let [partition, from, end, last_epoch, extension] = name.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Tail {
            partition: DataDir::parse_partition(partition)?,
            last_epoch: LeaderEpoch::new(last_epoch.parse().ok()?),
            from: Offset::new(from.parse().ok()?),
            end: Offset::new(end.parse().ok()?),
            kind: TailKind::ALL.into_iter().find(|kind| kind.extension() == extension)?,
        })
    }
}

/// The name of its file.
impl fmt::Display for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{}.{}", self.partition, self.from, self.end, self.last_epoch, self.kind.extension())
    }
}

/// What the shards know of one folder, so that nobody waits for a disk to learn it.
#[derive(Debug, Default)]
pub struct Tails(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    is_listed: bool,
    /// With their bytes.
    files: BTreeMap<Tail, u64>,
    /// Bytes of the files that are being written.
    reserved: u64,
    /// Counts the files that this process has added.
    added: u64,
}

/// Room for a file that is being written.
pub(crate) struct Reservation<'a> {
    tails: &'a Tails,
    bytes: u64,
}

impl Tails {
    /// The first `count` files of one kind, and the number of all such.
    pub fn first(&self, count: usize, kind: TailKind) -> (Vec<Tail>, usize) {
        let known = self.known();
        let files = known.files.keys().copied().filter(|tail| tail.kind == kind);
        (files.clone().take(count).collect(), files.count())
    }

    /// The bytes of all files.
    pub fn bytes(&self) -> u64 {
        self.known().files.values().sum()
    }

    /// Lists the folder, unless it is known to be empty: an operator may have removed files.
    pub(crate) async fn review<D: Disk>(&self, disk: &D, dir: &DataDir) -> IoResult<()> {
        let may_differ = |known: &Known| !known.is_listed || !known.files.is_empty();
        if may_differ(&self.known()) { self.list(disk, dir).await } else { Ok(()) }
    }

    /// Whether the folder has this file. Only the first call lists it.
    pub(crate) async fn has<D: Disk>(&self, disk: &D, dir: &DataDir, tail: Tail) -> IoResult<bool> {
        if !self.known().is_listed {
            self.list(disk, dir).await?;
        }
        Ok(self.known().files.contains_key(&tail))
    }

    /// The error has the bytes that the folder would need.
    pub(crate) fn reserve(&self, bytes: u64, bytes_max: u64) -> Result<Reservation<'_>, u64> {
        let mut known = self.known();
        let needed = known.files.values().sum::<u64>() + known.reserved + bytes;
        if needed > bytes_max {
            return Err(needed);
        }
        known.reserved += bytes;
        Ok(Reservation { tails: self, bytes })
    }

    async fn list<D: Disk>(&self, disk: &D, dir: &DataDir) -> IoResult<()> {
        let added = self.known().added;
        let entries = list_if_present(disk, &Tail::folder(dir)).await?;
        let mut known = self.known();
        // Otherwise the list may lack a file that was finished meanwhile.
        if known.added == added {
            known.files = entries.iter().filter_map(|entry| Some((Tail::parse(&entry.name)?, entry.size_bytes))).collect();
            known.is_listed = true;
        }
        Ok(())
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation<'_> {
    /// The file is complete and durable.
    pub(crate) fn fill(self, tail: Tail) {
        let mut known = self.tails.known();
        known.files.insert(tail, self.bytes);
        known.added += 1;
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.tails.known().reserved -= self.bytes;
    }
}
