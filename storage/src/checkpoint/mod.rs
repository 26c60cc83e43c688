//! Checkpoints: they allow the journal to be released. `table` is the file, `cycle` writes it, `background` decides when,
//! `basis` keeps idle partitions out of it, `log_start` moves log start offsets.

pub(crate) mod background;
mod basis;
pub(crate) mod cycle;
pub(crate) mod log_start;
mod moving;
pub(crate) mod passing;
mod sync;
pub mod table;
mod trickle;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use coreline_wire::ids::TopicPartition;
use futures_util::lock::{Mutex, MutexGuard};

use crate::data_dir::JournalId;
use crate::io::Disk;
use crate::journal::{FrameId, Ticket};
use crate::log::shard_logs::ShardLogs;
use crate::notify::Notify;
use table::{CheckpointFile, SavedCut};

/// Most logs whose departure the tables of one run record. The next start takes care of further ones.
const DEPARTED_MAX: usize = 65_536;

/// What stays in memory of a log that rests.
#[derive(Clone)]
pub(crate) struct Resting {
    pub(crate) entry: table::CheckpointEntry,
    /// The size of its segments.
    pub(crate) bytes: u64,
    /// It has not been open since the start, so the base table has this entry.
    pub(crate) is_in_base: bool,
}

/// The checkpoints of one shard's logs.
pub(crate) struct Checkpoints<D: Disk> {
    logs: Rc<ShardLogs<D>>,
    /// One checkpoint, write-behind pass, exchange of segments or removal at a time.
    file: Mutex<CheckpointFile>,
    pub(crate) journal_id: JournalId,
    /// Frames of the journal up to here are not needed beside what is saved; changes under the lock of `file`.
    covered: Cell<Ticket>,
    /// The log whose index the next checkpoint looks at first.
    index_turn: Cell<TopicPartition>,
    /// What is saved of the logs in memory is newer than any table on the disk: a recovery would still write into segments that seem
    /// finished.
    pub(crate) table_behind: Cell<bool>,
    /// Checkpoints written.
    pub(crate) written: Cell<u64>,
    /// Segments below a log start that were removed, and their bytes.
    pub(crate) removed: Cell<(u64, u64)>,
    /// Tasks that are removing the files of such segments, without the lock.
    removing: Cell<usize>,
    removal_ended: Notify,
    /// Logs that have left this node. The table lists them as empty, or their entries in the base table and the journal would count again.
    departed: RefCell<BTreeMap<TopicPartition, SavedCut>>,
    /// One of them is in no table yet, or a table is wanted for another reason.
    has_departure: Cell<bool>,
    /// Logs that are about to arrive from another disk, or that pass between two shards, with their entries.
    expected: RefCell<BTreeMap<TopicPartition, table::CheckpointEntry>>,
    /// See `disks/resting.rs`. Shared with a table that is being written, and copied if it changes meanwhile.
    pub(crate) resting: RefCell<Rc<BTreeMap<TopicPartition, Resting>>>,
    /// Tasks that wait for the running checkpoint.
    awaited: Cell<usize>,
    /// How long the last checkpoint has waited for other shards.
    idled: Cell<std::time::Duration>,
}

impl<D: Disk> Checkpoints<D> {
    /// Of these logs, whose journal has this id.
    pub(crate) fn new(logs: Rc<ShardLogs<D>>, file: CheckpointFile, journal_id: JournalId) -> Checkpoints<D> {
        Checkpoints {
            logs,
            file: Mutex::new(file),
            journal_id,
            covered: Cell::new(Ticket(0)),
            index_turn: Cell::default(),
            table_behind: Cell::new(false),
            written: Cell::new(0),
            removed: Cell::default(),
            removing: Cell::new(0),
            removal_ended: Notify::default(),
            departed: RefCell::default(),
            has_departure: Cell::new(false),
            expected: RefCell::default(),
            resting: RefCell::default(),
            awaited: Cell::new(0),
            idled: Cell::default(),
        }
    }

    /// While it is held no segment of any log is written, exchanged or removed by others.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, CheckpointFile> {
        if let Some(file) = self.file.try_lock() {
            return file;
        }
        let _awaited = sync::Awaited::begin(self);
        self.file.lock().await
    }

    /// Waits until the files of all segments below a log start are removed, so that their names can be used again. The caller holds the
    /// lock.
    pub(crate) async fn wait_for_removals(&self) {
        while self.removing.get() > 0 {
            self.removal_ended.changed(self.removal_ended.generation()).await;
        }
    }

    /// Makes the next tables say that nothing is left of a log, until it is opened again.
    pub(crate) fn note_departure(&self, tp: TopicPartition) {
        self.expected.borrow_mut().remove(&tp);
        let (journal, mut departed) = (&self.logs.journal, self.departed.borrow_mut());
        if departed.len() < DEPARTED_MAX {
            let frame = FrameId { generation: journal.generation(), sequence: journal.usage().newest };
            departed.insert(tp, SavedCut { journal: self.journal_id.0, frame, unfinished: true });
            self.has_departure.set(true);
        }
    }

    /// Notes that a log is open, and so has an entry of its own.
    pub(crate) fn note_arrival(&self, tp: TopicPartition) {
        self.departed.borrow_mut().remove(&tp);
        self.expected.borrow_mut().remove(&tp);
        self.forget_resting(tp);
    }

    /// No table or journal has a log any more, so later tables need not say that it has left.
    pub(crate) fn forget_departure(&self, tp: TopicPartition) {
        self.departed.borrow_mut().remove(&tp);
    }
}
