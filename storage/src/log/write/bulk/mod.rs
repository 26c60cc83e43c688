//! Bulk data is written once: long runs of batches go to their segments, and the journal gets only a description of them.
//!
//! A batch without a journal entry is *loose*, and so are all later batches of its log. The binder *binds* them in rounds: it *places* a
//! long run (makes its whole blocks durable in the segment, then pushes a `Placed` entry) and copies a short one into the journal. A
//! durable batch is acknowledged when that entry is durable. A batch of a weaker class is written *behind*: it waits in the arena, which
//! outlives the process, and is acknowledged at once.
//!
//! | file | owns |
//! |---|---|
//! | `loose.rs` | the loose batches of one log, and its anchor; pure |
//! | `pace.rs` | which batches are worth placing, by the run that their log gathers; pure |
//! | `behind.rs` | which logs are written behind, and how their producers slow down; pure |
//! | `meter.rs` | the reports by which the shards of a disk find out whether short runs are worth placing too |
//! | `gather.rs` | when a round begins, and how wide it is; pure |
//! | `binder.rs` | the rounds |
//! | `placed.rs` | the bytes of a `Placed` entry; pure |
//! | `settle.rs` | placed blocks count as flushed, and leave the memory |

pub(crate) mod behind;
pub(crate) mod binder;
mod gather;
pub(crate) mod loose;
pub(crate) mod meter;
pub(crate) mod pace;
pub(crate) mod placed;
pub(crate) mod settle;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use crate::io::Disk;
use crate::journal::Ticket;
use crate::log::LogInner;
use crate::notify::Notify;
use behind::Brake;
use gather::Gathered;
use loose::{Loose, Wait};
use meter::Meter;
use pace::Pace;

/// What the logs of a shard share for their loose batches.
pub(crate) struct Bulk<D: Disk> {
    pub(crate) pace: RefCell<Pace>,
    pub(in crate::log) brake: RefCell<Brake>,
    /// A checkpoint may have released frames up to here, so an anchor in them does not count.
    pub(crate) covered: Cell<Ticket>,
    pub(crate) meter: Meter,
    /// The logs whose producers wait for the next round.
    awaited: RefCell<Waiting<D>>,
    /// The logs with batches in the arena. A round may leave them to a later one, so that their runs grow.
    behind: RefCell<Waiting<D>>,
    /// The next round takes all of them, at once.
    is_urgent: Cell<bool>,
    rounds_begun: Cell<u64>,
    rounds_done: Cell<u64>,
    /// The current round has begun to use files.
    uses_files: Cell<bool>,
    /// Bytes of batches that were placed so far.
    pub(crate) placed_bytes: Cell<u64>,
    /// Those of them that came from the arena.
    pub(crate) behind_bytes: Cell<u64>,
    /// Bytes of batches that were copied into the journal, at once or by a round.
    pub(crate) journaled_bytes: Cell<u64>,
    work: Notify,
    /// A round or a write has ended, or the store has failed.
    pub(in crate::log) progress: Notify,
}

/// Logs with loose batches. One is listed again if it gets more after a round has bound it, so the batches bound their number.
struct Waiting<D: Disk> {
    logs: Vec<Rc<LogInner<D>>>,
    bytes: usize,
    /// When the first of them was listed.
    since: Duration,
}

impl<D: Disk> Default for Waiting<D> {
    fn default() -> Self {
        Waiting { logs: Vec::new(), bytes: 0, since: Duration::ZERO }
    }
}

impl<D: Disk> Waiting<D> {
    fn gathered(&self) -> Option<Gathered> {
        (!self.logs.is_empty()).then_some(Gathered { logs: self.logs.len(), bytes: self.bytes, since: self.since })
    }
}

impl<D: Disk> Bulk<D> {
    pub(crate) fn new(pace: Pace) -> Bulk<D> {
        Bulk {
            pace: RefCell::new(pace),
            brake: RefCell::default(),
            covered: Cell::default(),
            meter: Meter::default(),
            awaited: RefCell::default(),
            behind: RefCell::default(),
            is_urgent: Cell::new(false),
            rounds_begun: Cell::new(0),
            rounds_done: Cell::new(0),
            uses_files: Cell::new(false),
            placed_bytes: Cell::new(0),
            behind_bytes: Cell::new(0),
            journaled_bytes: Cell::new(0),
            work: Notify::default(),
            progress: Notify::default(),
        }
    }

    /// A log has got a loose batch of so many bytes.
    pub(in crate::log) fn enlist(
        &self,
        log: &Rc<LogInner<D>>,
        loose: &mut Loose,
        wait: Wait,
        bytes: usize,
        now: impl FnOnce() -> Duration,
    ) {
        let is_listed = loose.wait >= Some(wait);
        loose.wait = loose.wait.max(Some(wait));
        let mut waiting = if loose.wait == Some(Wait::Awaited) { &self.awaited } else { &self.behind }.borrow_mut();
        waiting.bytes += bytes;
        if is_listed {
            return;
        }
        waiting.logs.push(log.clone());
        if waiting.logs.len() == 1 {
            waiting.since = now();
            self.work.notify();
        }
    }

    /// Has everything that is loose now bound without delay. Returns the round that does so.
    pub(in crate::log) fn hasten(&self) -> u64 {
        let needs_another = !self.awaited.borrow().logs.is_empty() || !self.behind.borrow().logs.is_empty();
        if needs_another && !self.is_urgent.replace(true) {
            self.work.notify();
        }
        self.rounds_begun.get() + u64::from(needs_another)
    }

    /// Whether a round has pushed its entries.
    pub(in crate::log) fn is_done(&self, round: u64) -> bool {
        self.rounds_done.get() >= round
    }

    /// Waits until no file is in use of a log that was deleted before. Never waits for the journal, which may need that log's space.
    pub(crate) async fn wait_for_files(&self) {
        let round = self.rounds_begun.get();
        while self.uses_files.get() && !self.is_done(round) {
            self.progress.changed(self.progress.generation()).await;
        }
    }

    /// Sets a flag for as long as the result lives.
    pub(in crate::log) fn raise<'a>(&'a self, flag: &'a Cell<bool>) -> Raised<'a> {
        assert!(!flag.replace(true), "two tasks write the same files");
        Raised { flag, lowered: &self.progress }
    }
}

/// See [`Bulk::raise`].
pub(in crate::log) struct Raised<'a> {
    flag: &'a Cell<bool>,
    lowered: &'a Notify,
}

impl Drop for Raised<'_> {
    fn drop(&mut self) {
        self.flag.set(false);
        self.lowered.notify();
    }
}
