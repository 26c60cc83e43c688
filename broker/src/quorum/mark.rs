//! `quorum/mark`: the last entry that was durable and committed when the mark was written.
//!
//! With the mark, a start detects that the end of the log was lost. A log that was cut after a whole frame looks complete by itself.
//!
//! Appends are answered without waiting for the mark, which is written at most once per [`PAUSE`] and at a clean stop. The last entries
//! before a kill may therefore not be covered. A corrupt mark is replaced, and a failed write is only logged. Applied entries are never
//! taken back, so the mark stays valid with several voters.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use coreline_storage::snapshot_file::{Snapshot, SnapshotFile, SnapshotKind};
use futures_util::lock::Mutex;
use openraft::AsyncRuntime;

use super::home::{Home, Placed};
use super::runtime::QuorumRuntime;
use super::types::LogId;

/// Time from a new entry to the write of the mark. Entries in between share the write.
const PAUSE: Duration = Duration::from_secs(1);
const NAME: &str = "mark";
const KIND: SnapshotKind = *b"CLQM";
const VERSION: u32 = 1;
const BYTES_MAX: usize = 4096;

/// The mark's file and its next content.
#[derive(Clone)]
pub struct Mark<D: Disk>(Rc<Inner<D>>);

struct Inner<D: Disk> {
    disk: D,
    file: Mutex<Placed<D>>,
    home: Rc<Home<D>>,
    reached: Cell<u64>,
    written: Cell<u64>,
    /// The last write has failed, and that was logged.
    fails: Cell<bool>,
    /// True while a task waits to write the mark.
    waits: Cell<bool>,
    /// A committed entry in whose place a leader has another one, and whether it was applied in this run.
    lost: Cell<Option<(u64, bool)>>,
}

/// Reads the mark in `dir`: the index of an entry that the log must have, if there is a mark.
///
/// # Errors
/// `Corrupt` when there is a mark but no copy of it can be read; `NewerFormat`; a disk error.
pub async fn read<D: Disk>(disk: &D, dir: &Path) -> StorageResult<(SnapshotFile, Option<u64>)> {
    let (file, found) = SnapshotFile::open(disk, dir, NAME, KIND, VERSION, BYTES_MAX).await?;
    Ok((file, found.and_then(|found| index(&found))))
}

fn index(found: &Snapshot) -> Option<u64> {
    Some(u64::from_le_bytes(found.bytes.as_slice().try_into().ok()?))
}

impl<D: Disk> Mark<D> {
    /// Opens the mark and returns it with its index, or 0 if there is none.
    ///
    /// # Errors
    /// `NewerFormat` or a disk error. A corrupt mark is no error.
    pub(super) async fn open(home: Rc<Home<D>>, disk: D, dir: &Path) -> StorageResult<(Mark<D>, u64)> {
        let (file, index) = match read(&disk, dir).await {
            Err(error @ StorageError::Corrupt { .. }) => {
                tracing::warn!(%error, "cannot read the mark of the metadata log; creating a new one");
                let mut nothing = SnapshotFile::absent(dir, NAME, KIND, VERSION);
                nothing.remove(&disk).await?;
                (nothing, None)
            }
            found => found?,
        };
        let index = index.unwrap_or(0);
        let inner = Inner {
            file: Mutex::new((disk.clone(), file)),
            disk,
            home,
            reached: Cell::new(index),
            written: Cell::new(index),
            fails: Cell::new(false),
            waits: Cell::new(false),
            lost: Cell::new(None),
        };
        Ok((Mark(Rc::new(inner)), index))
    }

    /// Notes that the leader has another entry at `index`. If this one was committed, a voter has forgotten it.
    pub(super) fn note_other_entry(&self, index: u64, applied: Option<LogId>) {
        let is_applied = applied.is_some_and(|last| index <= last.index);
        if (is_applied || index <= self.0.reached.get())
            && self.lost_applied().is_none()
            && self.0.lost.replace(Some((index, is_applied))).is_none()
        {
            tracing::error!(entry = index, "the cluster has lost committed changes of the metadata: a voter's disk was rolled back");
        }
    }

    /// An entry that the quorum has lost and that is part of this member's image, which therefore cannot follow the leader.
    pub(super) fn lost_applied(&self) -> Option<u64> {
        self.0.lost.get().and_then(|(index, is_applied)| is_applied.then_some(index))
    }

    /// Notes the last applied entry and schedules a write of the mark.
    pub fn reached(&self, last: Option<LogId>) {
        let inner = &self.0;
        inner.reached.set(last.map_or(0, |id| id.index).max(inner.reached.get()));
        if inner.reached.get() > inner.written.get() && !inner.waits.replace(true) {
            let mark = self.clone();
            drop(QuorumRuntime::spawn(async move {
                mark.0.disk.sleep(PAUSE).await;
                mark.0.waits.set(false);
                mark.write().await;
            }));
        }
    }

    /// Writes the mark if a newer entry was applied.
    pub async fn write(&self) {
        let inner = &self.0;
        let mut file = inner.file.lock().await;
        let reached = inner.reached.get();
        if reached <= inner.written.get() {
            return;
        }
        let write = async |(disk, file): &mut Placed<D>| file.write(disk, VERSION, &reached.to_le_bytes()).await;
        match inner.home.write(&mut *file, &inner.home.mark, write).await {
            Ok(()) => {
                inner.written.set(reached);
                inner.fails.set(false);
            }
            Err(_) if inner.fails.replace(true) => {}
            // No entry is lost, and the next write covers this one too.
            Err(error) => tracing::warn!(%error, "cannot write the mark of the metadata log"),
        }
    }
}

/// The error message when the log ends before the marked entry.
pub(crate) fn shorter_than_mark(last: Option<LogId>, mark: u64) -> String {
    format!(
        "the metadata log ends at entry {:?}, but entry {mark} was durable: the end of the log was lost. Restore quorum/ from a copy; to continue without the \
         lost entries, remove mark.a and mark.b there",
        last.map(|id| id.index)
    )
}
