//! `Log::truncate` and `Log::reset`, both called a cut: the request, its queue, and what others see of a log while it is cut.
//!
//! A log takes no appends from the request to the answer. `cleaner/cut/` executes all waiting requests together, in the flusher's task, so
//! a caller that gives up interrupts nothing.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use coreline_wire::ids::Offset;
use futures_channel::oneshot;

use super::moving::Stage;
use super::{Log, LogInner};
use crate::error::{StorageError, StorageResult};
use crate::io::Disk;
use crate::notify::Notify;

impl<D: Disk> Log<D> {
    /// Removes every batch that contains an offset at or above `offset`, durably, and returns the new log end: the end of the last batch
    /// that stays. That is below `offset` if `offset` lies inside a batch or after a gap. If no record stays, the log also starts there.
    ///
    /// Does no I/O if there is nothing to remove; needs `Store::run_flusher` otherwise. After a full disk or a read error the log is
    /// unchanged; after `Poisoned` or `Closed` a restart finds it either cut or unchanged.
    pub async fn truncate(&self, offset: Offset) -> StorageResult<Offset> {
        self.cut(Cut::Truncate(offset)).await
    }

    /// Empties the log, durably: it starts and ends at `start`, without leader epochs and producers. Reads no records, so it also works on
    /// a damaged log. The next batch must not begin below `start`. Errors as for `truncate`.
    pub async fn reset(&self, start: Offset) -> StorageResult<()> {
        self.cut(Cut::Reset(start)).await.map(drop)
    }

    async fn cut(&self, cut: Cut) -> StorageResult<Offset> {
        let (Cut::Truncate(offset) | Cut::Reset(offset)) = cut;
        if offset < Offset::ZERO {
            return Err(StorageError::NegativeOffset(offset));
        }
        self.wait_for_cut().await;
        let store = self.0.store()?;
        store.poison.check()?;
        let (answer, answered) = oneshot::channel();
        let request = {
            let mut state = self.0.state.borrow_mut();
            if state.closed || store.cuts.closed.get() {
                return Err(StorageError::Closed);
            }
            let end = state.log_end();
            let cut = match cut {
                // An epoch whose records are all deleted starts at the log end. Recovery has to know that it is gone.
                Cut::Truncate(_) if offset >= end && state.epochs.entries().last().is_some_and(|e| e.start_offset >= end) => {
                    Cut::Truncate(end)
                }
                Cut::Truncate(_) if offset >= end => return Ok(end),
                cut => cut,
            };
            let kept_end = if let Cut::Truncate(offset) = cut { offset } else { Offset::MIN };
            state.cuts = Cuts { begun: state.cuts.begun + 1, running: true, kept_end };
            CutRequest { log: self.0.clone(), cut, ack_end: state.ack_progress.ack_end(), answer: Some(answer) }
        };
        store.cuts.waiting.borrow_mut().push(request);
        store.cuts.changed.notify();
        self.0.durable.notify();
        answered.await.unwrap_or_else(|_| store.poison.check().and(Err(StorageError::Closed)))
    }

    /// Waits until no cut of this log is running, and no move holds it.
    pub(super) async fn wait_for_cut(&self) {
        while self.0.state.borrow().cuts.running || self.0.moving.stage() >= Stage::Held {
            self.0.durable.changed(self.0.durable.generation()).await;
        }
    }
}

/// What to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The batches with offsets from this one on.
    Truncate(Offset),
    /// Everything; the log continues at this offset.
    Reset(Offset),
}

/// The cuts of one log. A task that decides something across an await keeps a copy and compares it afterwards.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cuts {
    begun: u64,
    running: bool,
    /// The newest cut keeps nothing beyond this offset.
    kept_end: Offset,
}

impl Cuts {
    /// A cut is requested and not answered yet.
    pub fn is_running(&self) -> bool {
        self.running
    }

    /// No cut was running at any time since `earlier`.
    pub(crate) fn none_since(&self, earlier: Cuts) -> bool {
        !earlier.running && self.begun == earlier.begun
    }

    /// Whether a cut since `earlier` removes records below `end`. After several cuts that is assumed.
    pub fn removes(&self, end: Offset, earlier: Cuts) -> bool {
        match self.begun - earlier.begun + u64::from(earlier.running) {
            0 => false,
            1 => end > self.kept_end,
            _ => true,
        }
    }
}

/// A cut that is not answered yet. The log takes appends again when it is dropped.
pub(crate) struct CutRequest<D: Disk> {
    pub(crate) log: Rc<LogInner<D>>,
    pub(crate) cut: Cut,
    /// The acknowledged end that was reported last.
    ack_end: Offset,
    answer: Option<oneshot::Sender<StorageResult<Offset>>>,
}

impl<D: Disk> CutRequest<D> {
    /// Answers with the new log end, or with the reason why the log is unchanged.
    pub(crate) fn answer(mut self, result: StorageResult<Offset>) {
        let (log, reported) = (self.log.clone(), self.ack_end);
        if let Ok(end) = result {
            let cuts = &mut log.state.borrow_mut().cuts;
            cuts.kept_end = cuts.kept_end.min(end);
        }
        if let Some(answer) = self.answer.take() {
            // The caller may have given up.
            drop(answer.send(result));
        }
        drop(self);
        let ack_end = log.state.borrow().ack_progress.ack_end();
        if ack_end > reported {
            log.report_ack_end(ack_end);
        }
    }
}

impl<D: Disk> Drop for CutRequest<D> {
    fn drop(&mut self) {
        self.log.state.borrow_mut().cuts.running = false;
        self.log.durable.notify();
    }
}

/// The cuts of a shard that have not begun: at most one for each log.
pub(crate) struct CutQueue<D: Disk> {
    waiting: RefCell<Vec<CutRequest<D>>>,
    closed: Cell<bool>,
    /// There is a new request, a compaction has ended, or the store is closing.
    pub(crate) changed: Notify,
}

impl<D: Disk> Default for CutQueue<D> {
    fn default() -> Self {
        CutQueue { waiting: RefCell::default(), closed: Cell::new(false), changed: Notify::default() }
    }
}

impl<D: Disk> CutQueue<D> {
    /// Whether there is such a request.
    pub(crate) fn has(&self, is_ready: impl Fn(&CutRequest<D>) -> bool) -> bool {
        self.waiting.borrow().iter().any(is_ready)
    }

    /// Takes out all such requests.
    pub(crate) fn take(&self, is_ready: impl Fn(&CutRequest<D>) -> bool) -> Vec<CutRequest<D>> {
        let (ready, others) = self.waiting.take().into_iter().partition(is_ready);
        self.waiting.replace(others);
        ready
    }

    /// Fails the waiting requests and all later ones.
    pub(crate) fn close(&self) {
        self.closed.set(true);
        drop(self.waiting.take());
    }
}
