//! Removes old records and checks the others: retention, compaction, cuts, removal of deleted logs, the scrubber, and their counters.

pub mod compaction;
pub(crate) mod cut;
pub(crate) mod linked;
pub mod pace;
mod removal;
pub mod retention;
pub mod scrub;
pub(crate) mod scrub_mark;
pub mod setbacks;
pub mod stats;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::TopicPartition;

use crate::checkpoint::Checkpoints;
use crate::error::StorageError;
use crate::io::Disk;
use crate::log::shard_logs::ShardLogs;
use setbacks::{Chore, Setback, Setbacks};
use stats::CleanedStats;

/// The cleaner of one shard's logs.
pub(crate) struct Cleaner<D: Disk> {
    logs: Rc<ShardLogs<D>>,
    checkpoints: Rc<Checkpoints<D>>,
    /// Without the removed segments, which the checkpoints count.
    stats: RefCell<CleanedStats>,
    /// Logs that were deleted and whose directories are to be removed.
    deleted: RefCell<Vec<TopicPartition>>,
    /// The one whose directory is being removed.
    removing: Cell<Option<TopicPartition>>,
    /// The log that is being compacted: its directory stays and it is not cut until that is over.
    compacting: Cell<Option<TopicPartition>>,
    /// Logs that compaction has looked at since all that were due had a turn.
    had_their_turn: RefCell<BTreeSet<TopicPartition>>,
    setbacks: RefCell<Setbacks>,
    /// When the running pass of the scrubber began.
    scrubs_since: Cell<Option<Duration>>,
    stopped: Cell<bool>,
    pacer: RefCell<Option<Rc<dyn pace::Pacer>>>,
}

impl<D: Disk> Cleaner<D> {
    /// A cleaner for these logs.
    pub(crate) fn new(logs: Rc<ShardLogs<D>>, checkpoints: Rc<Checkpoints<D>>) -> Cleaner<D> {
        Cleaner {
            logs,
            checkpoints,
            stats: RefCell::default(),
            deleted: RefCell::default(),
            removing: Cell::new(None),
            compacting: Cell::new(None),
            had_their_turn: RefCell::default(),
            setbacks: RefCell::default(),
            scrubs_since: Cell::new(None),
            stopped: Cell::new(false),
            pacer: RefCell::default(),
        }
    }

    /// Removes the directory of a deleted log in the background.
    pub(crate) fn remove_directory(&self, tp: TopicPartition) {
        self.deleted.borrow_mut().push(tp);
        self.had_their_turn.borrow_mut().remove(&tp);
        [Chore::Compaction, Chore::Retention].into_iter().for_each(|chore| self.forget_setback(chore, tp));
        self.logs.wake_background();
    }

    /// Logs a failure, and notes it until the work succeeds.
    fn note_setback(&self, chore: Chore, tp: TopicPartition, error: &StorageError) {
        let wait = self.setbacks.borrow_mut().note(chore, tp, error, self.logs.disk.now());
        tracing::error!(partition = %tp, %error, "{} failed, and is tried again after at least {} s", chore.name(), wait.as_secs());
    }

    pub(crate) fn forget_setback(&self, chore: Chore, tp: TopicPartition) {
        self.setbacks.borrow_mut().clear(chore, tp);
    }

    /// The work whose last attempt has failed.
    pub(crate) fn setbacks(&self) -> Vec<Setback> {
        let mut setbacks = self.setbacks.borrow_mut();
        // A log may have moved to another disk or shard.
        setbacks.retain(|setback| setback.chore == Chore::Removal || self.logs.log(setback.partition).is_some());
        setbacks.all().cloned().collect()
    }

    /// Stops compaction and the scrubber at their next step, permanently: the shard is shutting down.
    pub(crate) fn stop(&self) {
        self.stopped.set(true);
    }

    pub(crate) fn is_compacting(&self, tp: TopicPartition) -> bool {
        self.compacting.get() == Some(tp)
    }

    fn is_stopped(&self) -> bool {
        self.stopped.get() || self.logs.is_closing()
    }

    /// The counters so far.
    pub(crate) fn stats(&self) -> CleanedStats {
        let (segments_removed, bytes_removed) = self.checkpoints.removed.get();
        CleanedStats { segments_removed, bytes_removed, ..*self.stats.borrow() }
    }
}
