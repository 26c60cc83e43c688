//! `Home`: keeps the writers of the metadata log's files in step with `relocation.rs`, which moves those files to another disk.
//!
//! A move copies what is in memory, and memory changes only after a write has returned. So no write returns while a move is under way, and
//! one that a move has overtaken is repeated in the new place.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::time::Duration;

use coreline_dataplane::purgatory::Watermark;
use coreline_dataplane::runtime::clock;
use coreline_metadata::planted::planted;
use coreline_storage::disks::NodeDisks;
use coreline_storage::error::{StorageError, StorageResult};
use coreline_storage::io::Disk;
use coreline_storage::snapshot_file::SnapshotFile;
use futures_lite::future::or;

use super::log_file::LogFiles;

/// A small file, and the disk that it is on.
pub(super) type Placed<D> = (D, SnapshotFile);

/// Shared by the writers of one log.
pub(super) struct Home<D: Disk> {
    /// Set once the log can move: the disks, and the time that a write may take.
    watched: OnceCell<(Arc<NodeDisks>, Duration)>,
    /// Odd while a move is under way.
    phase: Watermark<i64>,
    moves: Watermark<i64>,
    is_overdue: Cell<bool>,
    /// The files in the new place, until their writers take them.
    pub(super) log: Cell<Option<LogFiles<D>>>,
    pub(super) snapshot: Cell<Option<Placed<D>>>,
    pub(super) mark: Cell<Option<Placed<D>>>,
}

impl<D: Disk> Default for Home<D> {
    fn default() -> Self {
        let (watched, is_overdue, log, snapshot, mark) = Default::default();
        Home { watched, phase: Watermark::new(0), moves: Watermark::new(0), is_overdue, log, snapshot, mark }
    }
}

impl<D: Disk> Home<D> {
    /// Runs `attempt` on `files`, or on those that a move has put into `moved`. If the log can move, an error of the disk takes that
    /// offline and the write waits for another one.
    pub(super) async fn write<F>(
        &self,
        files: &mut F,
        moved: &Cell<Option<F>>,
        mut attempt: impl AsyncFnMut(&mut F) -> StorageResult<()>,
    ) -> StorageResult<()> {
        loop {
            self.at_rest().await;
            if let Some(moved) = moved.take() {
                *files = moved;
            }
            let next_move = self.moves.get() + 1;
            let outcome = or(attempt(files), self.overtaken(next_move)).await;
            self.is_overdue.set(false);
            if let (Some((disks, _)), Err(error)) = (self.watched.get(), &outcome)
                && self.moves.get() < next_move
                && disks.volumes()[disks.metadata_disk()].fail_unless_short(error)
            {
                self.moves.at_least(next_move).await;
            }
            self.at_rest().await;
            if self.moves.get() < next_move {
                return outcome;
            } else if planted!(OvertakenWriteDropped) {
                return Ok(());
            }
        }
    }

    async fn overtaken(&self, next_move: i64) -> StorageResult<()> {
        while let Some((_, limit)) = self.watched.get()
            && clock::within(*limit, self.moves.at_least(next_move)).await.is_none()
        {
            self.is_overdue.set(true);
        }
        self.moves.at_least(next_move).await;
        Err(StorageError::Closed)
    }

    async fn at_rest(&self) {
        while self.is_moving() {
            self.phase.at_least(self.phase.get() + 1).await;
        }
    }

    pub(super) fn watch(&self, disks: Arc<NodeDisks>, write_limit: Duration) {
        self.watched.get_or_init(|| (disks, write_limit));
    }

    /// True while a write takes longer than it may.
    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue.get()
    }

    pub(super) fn is_moving(&self) -> bool {
        self.phase.get() % 2 == 1
    }

    /// Holds up all writers.
    pub(super) fn begin_move(&self) {
        self.phase.advance(self.phase.get() | 1);
    }

    /// Lets them go on: with these log, snapshot and mark files, or else where they were.
    pub(super) fn end_move(&self, files: Option<(LogFiles<D>, Placed<D>, Placed<D>)>) {
        assert!(self.is_moving(), "a move of the metadata log ends that has not begun");
        if let Some((log, snapshot, mark)) = files {
            self.log.set(Some(log));
            self.snapshot.set(Some(snapshot));
            self.mark.set(Some(mark));
            self.is_overdue.set(false);
            self.moves.advance(self.moves.get() + 1);
        }
        self.phase.advance(self.phase.get() + 1);
    }
}
