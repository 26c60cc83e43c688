//! `Volume`: what the shards share of one data directory: its failure, its room, its bandwidth, its flushes, and whether its disk answers.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::bandwidth::{Bandwidth, Saturation};
use super::budget::Claims;
use super::syncs::SharedSyncs;
use crate::data_dir::DataDir;
use crate::data_dir::tails::Tails;
use crate::error::{IoError, IoOp, StorageError, StorageResult};
use crate::io::{Disk, DiskSpace, Poison};

/// Time between two looks at a volume while something waits for it.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// One data directory of a node.
#[derive(Debug)]
pub struct Volume {
    /// Its paths.
    pub dir: DataDir,
    /// Why it is offline until the next start.
    pub poison: Poison,
    /// What the stores have taken of its room.
    pub claims: Claims,
    /// The records that followers have kept in its `lost/`.
    pub tails: Tails,
    pub(crate) syncs: SharedSyncs,
    /// Locked twenty times a second by each store that writes.
    bandwidth: Mutex<Bandwidth>,
    hangs: AtomicBool,
    is_cordoned: AtomicBool,
    free: AtomicU64,
    total: AtomicU64,
}

/// Why a volume takes no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// Until there is room.
    Full,
    /// Until its disk answers. Only noted on a node with several disks.
    Hung,
    /// It has failed or is missing.
    Offline,
}

impl Volume {
    /// A volume whose size is not known yet.
    pub fn new(dir: DataDir, poison: Poison, claims: Claims) -> Volume {
        let (tails, syncs, bandwidth, hangs, is_cordoned, free, total) = Default::default();
        Volume { dir, poison, claims, tails, syncs, bandwidth, hangs, is_cordoned, free, total }
    }

    /// The gravest one.
    pub fn trouble(&self) -> Option<Trouble> {
        let all = [(self.poison.is_poisoned(), Trouble::Offline), (self.hangs(), Trouble::Hung), (self.claims.is_short(), Trouble::Full)];
        all.into_iter().find_map(|(has, trouble)| has.then_some(trouble))
    }

    /// Whether its disk is noted as hung.
    pub fn hangs(&self) -> bool {
        self.hangs.load(Relaxed)
    }

    /// Notes it. True if that is news.
    pub fn note_hang(&self, hangs: bool) -> bool {
        self.hangs.swap(hangs, Relaxed) != hangs
    }

    /// Whether it gets no new partitions while another volume can take them (KIP-1066).
    pub fn is_cordoned(&self) -> bool {
        self.is_cordoned.load(Relaxed)
    }

    /// Notes it. True if that is news.
    pub fn set_cordoned(&self, is_cordoned: bool) -> bool {
        self.is_cordoned.swap(is_cordoned, Relaxed) != is_cordoned
    }

    /// As of the last [`Volume::note_space`].
    pub fn space(&self) -> DiskSpace {
        DiskSpace { free: self.free.load(Relaxed), total: self.total.load(Relaxed) }
    }

    /// Keeps a look at the file system, for those who must not wait for one.
    pub fn note_space(&self, space: DiskSpace) {
        self.free.store(space.free, Relaxed);
        self.total.store(space.total, Relaxed);
    }

    pub(crate) fn bandwidth(&self) -> MutexGuard<'_, Bandwidth> {
        self.bandwidth.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The times so far in which its bandwidth was used up.
    pub fn saturation(&self) -> Saturation {
        self.bandwidth().saturation()
    }

    /// Takes the volume offline if an error says that its device or file system has failed. True if so.
    pub(crate) fn note_error(&self, error: &StorageError) -> bool {
        let codes = [libc::EIO, libc::EROFS, libc::ENODEV, libc::ENXIO, libc::EUCLEAN, libc::ESTALE, libc::ENOTCONN];
        let has_failed = matches!(error, StorageError::Io(e) if e.source.raw_os_error().is_some_and(|code| codes.contains(&code)));
        if has_failed {
            self.poison.set(error);
        }
        has_failed
    }

    /// Takes the volume offline for any error but a lack of space or descriptors. True if so.
    pub fn fail_unless_short(&self, error: &StorageError) -> bool {
        let has_failed = !error.is_disk_full() && !error.is_out_of_descriptors();
        if has_failed {
            self.poison.set(error);
        }
        has_failed
    }

    /// Fails while it is offline or hangs.
    #[inline]
    pub fn check(&self) -> StorageResult<()> {
        self.poison.check()?;
        if self.hangs() {
            let why = io::Error::new(io::ErrorKind::TimedOut, "the disk does not answer");
            return Err(IoError::new(IoOp::Write, self.dir.root(), None, why).into());
        }
        Ok(())
    }

    /// Runs `work`, and drops it if the volume goes offline or hangs first. Any disk serves as the `clock`.
    pub async fn unless_lost<D: Disk, T>(&self, clock: &D, work: impl Future<Output = T>) -> StorageResult<T> {
        let lost = async {
            loop {
                self.check()?;
                clock.sleep(LOOK_EVERY).await;
            }
        };
        futures_lite::future::or(lost, async { Ok(work.await) }).await
    }
}
