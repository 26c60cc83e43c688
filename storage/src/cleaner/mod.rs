//! Removes old records and checks the others: retention, compaction, cuts, removal of deleted logs, the scrubber, and their counters.

pub mod compaction;
pub(crate) mod cut;
pub(crate) mod linked;
pub mod pace;
mod removal;
pub mod retention;
pub mod scrub;
pub mod stats;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use coreline_wire::ids::TopicPartition;

use crate::checkpoint::Checkpoints;
use crate::io::Disk;
use crate::log::shard_logs::ShardLogs;
use stats::{Cleaned, CleanedStats};

/// The cleaner of one shard's logs.
pub(crate) struct Cleaner<D: Disk> {
    logs: Rc<ShardLogs<D>>,
    checkpoints: Rc<Checkpoints<D>>,
    stats: Cleaned,
    /// Logs that were deleted and whose directories are to be removed.
    deleted: RefCell<Vec<TopicPartition>>,
    /// The one whose directory is being removed.
    removing: Cell<Option<TopicPartition>>,
    /// The log that is being compacted: its directory stays and it is not cut until that is over.
    compacting: Cell<Option<TopicPartition>>,
    /// Logs that compaction has looked at since all that were due had a turn.
    had_their_turn: RefCell<BTreeSet<TopicPartition>>,
    stopped: Cell<bool>,
    pacer: RefCell<Option<Rc<dyn pace::Pacer>>>,
}

impl<D: Disk> Cleaner<D> {
    /// A cleaner for these logs.
    pub(crate) fn new(logs: Rc<ShardLogs<D>>, checkpoints: Rc<Checkpoints<D>>) -> Cleaner<D> {
        Cleaner {
            logs,
            checkpoints,
            stats: Cleaned::default(),
            deleted: RefCell::default(),
            removing: Cell::new(None),
            compacting: Cell::new(None),
            had_their_turn: RefCell::default(),
            stopped: Cell::new(false),
            pacer: RefCell::default(),
        }
    }

    /// Removes the directory of a deleted log in the background.
    pub(crate) fn remove_directory(&self, tp: TopicPartition) {
        self.deleted.borrow_mut().push(tp);
        self.logs.wake_background();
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
        let (segments_removed, bytes_removed) = self.checkpoints.removed();
        CleanedStats { segments_removed, bytes_removed, ..self.stats.get() }
    }
}
