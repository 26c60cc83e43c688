//! What the users of a log see of its disk, and of its move to another one: appends wait for a moment, then readers too, and then every
//! `Log` that they hold leads to the new place. `disks/mover.rs` takes the steps.

use std::cell::{Cell, OnceCell};
use std::ops::Deref;
use std::rc::Rc;

use super::{Log, LogInner};
use crate::error::StorageResult;
use crate::io::Disk;

/// How far a move is. Each stage includes the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Resting,
    /// No compaction begins.
    Copying,
    /// Appends and cuts wait.
    Held,
    /// Reads of files wait.
    Switching,
}

/// Of a log that passes to another shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leaving {
    /// The disk to which it was moving.
    pub(crate) wish: Option<usize>,
}

/// A log's part in its move.
pub(crate) struct Moving<D: Disk> {
    stage: Cell<Stage>,
    readers: Cell<usize>,
    leaving: Cell<Option<Leaving>>,
    successor: OnceCell<Rc<LogInner<D>>>,
}

impl<D: Disk> Moving<D> {
    pub(super) fn new() -> Moving<D> {
        Moving { stage: Cell::new(Stage::Resting), readers: Cell::new(0), leaving: Cell::new(None), successor: OnceCell::new() }
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage.get()
    }

    /// From now on it begins no move to another disk. The first wish stays.
    pub(crate) fn begin_leaving(&self, wish: Option<usize>) {
        self.leaving.set(self.leaving.get().or(Some(Leaving { wish })));
    }

    pub(crate) fn leaving(&self) -> Option<Leaving> {
        self.leaving.get()
    }

    pub(crate) fn has_readers(&self) -> bool {
        self.readers.get() > 0
    }
}

/// Leads to a log wherever it is now. The tasks of a store use `opened`, so that they never follow it into another store.
pub(super) struct Handle<D: Disk> {
    pub(super) opened: Rc<LogInner<D>>,
}

impl<D: Disk> Deref for Handle<D> {
    type Target = Rc<LogInner<D>>;

    fn deref(&self) -> &Rc<LogInner<D>> {
        let mut log = &self.opened;
        while let Some(next) = log.moving.successor.get() {
            log = next;
        }
        log
    }
}

/// The files of a log stay where they are until this is dropped.
pub(crate) struct Reading<'a>(&'a Cell<usize>);

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

impl<D: Disk> Log<D> {
    /// As `Store::wait_space`, for the store that has this log.
    pub async fn wait_space(&self, bytes: usize) -> StorageResult<()> {
        self.0.store()?.wait_space(bytes).await
    }

    /// True while its disk is one of several and does not answer.
    pub fn is_disk_hung(&self) -> bool {
        self.0.store().is_ok_and(|store| store.volume.hangs())
    }

    pub(crate) fn current(&self) -> &Rc<LogInner<D>> {
        &self.0
    }

    pub(crate) async fn begin_read(&self) -> Reading<'_> {
        while self.0.moving.stage() == Stage::Switching {
            self.0.durable.changed(self.0.durable.generation()).await;
        }
        let readers = &self.0.moving.readers;
        readers.set(readers.get() + 1);
        Reading(readers)
    }
}

impl<D: Disk> LogInner<D> {
    pub(crate) fn set_stage(&self, stage: Stage) {
        self.moving.stage.set(stage);
        // A closed log is left alone by retention and DeleteRecords.
        let mut state = self.state.borrow_mut();
        state.closed = stage >= Stage::Held || state.deleted || self.store.upgrade().is_none_or(|store| store.is_closing());
        drop(state);
        self.durable.notify();
    }

    /// Sends all users of this log, which its store has closed, to its copy.
    pub(crate) fn pass_on(&self, copy: &Log<D>) {
        let mut state = self.state.borrow_mut();
        let offsets = (copy.log_start_offset(), copy.log_end_offset());
        assert_eq!((state.log_start, state.log_end()), offsets, "partition {}: the log and its copy differ", self.tp);
        copy.set_high_watermark(state.high_watermark);
        copy.set_lone_end(state.lone_end);
        copy.0.config.replace(self.config.borrow().clone());
        copy.0.on_ack_end.replace(self.on_ack_end.take());
        copy.0.on_log_start.replace(self.on_log_start.take());
        copy.0.holds_deletions.set(self.holds_deletions.get());
        copy.0.compacts_below.set(self.compacts_below.get());
        copy.0.has_tier.set(self.has_tier.get());
        copy.0.moving.leaving.set(self.moving.leaving.get());
        // The rest stays in memory for as long as the partition is open.
        state.producers = Default::default();
        state.segments.iter_mut().for_each(|segment| segment.unload_index());
        assert!(self.moving.successor.set(copy.current().clone()).is_ok(), "partition {}: it has left twice", self.tp);
    }
}
