//! Appends that wait for their journal frame, and the report to their logs once it is written or durable: a bounded number at a time.
//! Also the appends in the arena whose acknowledgement is put off to slow their producer down.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use coreline_wire::ids::Offset;

use crate::io::Disk;
use crate::journal::Ticket;
use crate::log::LogInner;
use crate::notify::Notify;

/// Appends reported to their logs in one step. A frame with more of them is reported in several steps, so that the shard's other tasks run
/// in between.
const REPORTED_AT_ONCE: usize = 256;
const PUT_OFF_SLACK: Duration = Duration::from_micros(200);

/// An append whose journal frame is not reported yet.
struct PendingAppend<D: Disk> {
    ticket: Ticket,
    log: Rc<LogInner<D>>,
    end_offset: Offset,
}

/// An append that outlives the process, and whose acknowledgement is put off to slow its producer down.
struct PutOff<D: Disk> {
    due: Duration,
    log: Rc<LogInner<D>>,
    /// `LogInner::swaps` at the append. After a cut the offsets may be those of other batches.
    swaps: u64,
    end_offset: Offset,
}

/// Appends of a shard that are not acknowledged yet.
pub(crate) struct Acks<D: Disk> {
    /// Appends whose frame is not durable yet.
    durable: Pending<D>,
    /// Appends of class `Replicated` whose frame is not written yet.
    written: Pending<D>,
    more: Notify,
    /// In the order of the appends, and only of the last 50 ms.
    put_off: RefCell<VecDeque<PutOff<D>>>,
    first_put_off: Notify,
}

impl<D: Disk> Default for Acks<D> {
    fn default() -> Self {
        Acks {
            durable: Pending::default(),
            written: Pending::default(),
            more: Notify::default(),
            put_off: RefCell::default(),
            first_put_off: Notify::default(),
        }
    }
}

impl<D: Disk> Acks<D> {
    /// Adds an append that ends at `end_offset` and waits for the frame `ticket` to be durable, and with `for_write` to be written.
    #[inline]
    pub(crate) fn push(&self, ticket: Ticket, log: &Rc<LogInner<D>>, end_offset: Offset, for_write: bool) {
        self.durable.push(ticket, log, end_offset);
        if for_write {
            self.written.push(ticket, log, end_offset);
        }
    }

    /// Adds an append in the arena that is acknowledged at the time `due`, or when it is durable.
    pub(crate) fn put_off(&self, due: Duration, log: &Rc<LogInner<D>>, end_offset: Offset) {
        let mut put_off = self.put_off.borrow_mut();
        put_off.push_back(PutOff { due, log: log.clone(), swaps: log.swaps.get(), end_offset });
        if put_off.len() == 1 {
            self.first_put_off.notify();
        }
    }

    /// Background task: reports the appends that were put off.
    pub(crate) async fn report_when_due(&self, disk: &D) -> Infallible {
        loop {
            let Some(due) = self.put_off.borrow().front().map(|first| first.due) else {
                self.first_put_off.changed(self.first_put_off.generation()).await;
                continue;
            };
            disk.sleep(due.saturating_sub(disk.now())).await;
            // One wake-up serves all that are nearly due.
            let until = disk.now() + PUT_OFF_SLACK;
            for _ in 0..REPORTED_AT_ONCE {
                let Some(done) = self.put_off.borrow_mut().pop_front_if(|first| first.due <= until) else { break };
                if done.log.swaps.get() == done.swaps {
                    done.log.set_written_end(done.end_offset);
                }
            }
        }
    }

    /// Frames up to `ticket` are durable: moves the durable ends of their logs forward, in order.
    pub(crate) fn frame_durable(&self, ticket: Ticket) {
        self.durable.reached.set(ticket);
        self.report_first();
    }

    /// Frames up to `ticket` are written: the same for logs whose appends are acknowledged then.
    pub(crate) fn frame_written(&self, ticket: Ticket) {
        self.written.reached.set(ticket);
        self.report_first();
    }

    /// Reports the first of them; `report_the_rest` does the others.
    fn report_first(&self) {
        if self.report_some() {
            self.more.notify();
        }
    }

    /// Reports some of the appends whose frames are durable or written; true if there are more.
    pub(crate) fn report_some(&self) -> bool {
        let more = self.durable.report_some(|log, end| log.set_durable_end(end));
        self.written.report_some(|log, end| log.set_written_end(end)) || more
    }

    /// Reports all of them, in steps between which other tasks run.
    pub(crate) async fn report_all(&self, disk: &D) {
        while self.report_some() {
            disk.sleep(Duration::ZERO).await;
        }
    }

    /// Background task: reports what `frame_durable` and `frame_written` have left.
    pub(crate) async fn report_the_rest(&self, disk: &D) -> Infallible {
        loop {
            let since = self.more.generation();
            self.report_all(disk).await;
            self.more.changed(since).await;
        }
    }

    /// Forgets all appends: no more acknowledgements.
    pub(crate) fn clear(&self) {
        self.durable.queue.borrow_mut().clear();
        self.written.queue.borrow_mut().clear();
        self.put_off.borrow_mut().clear();
    }
}

/// Appends in the order of their frames, which all wait for the same event: their frame is durable, or it is written.
struct Pending<D: Disk> {
    queue: RefCell<VecDeque<PendingAppend<D>>>,
    /// The event has happened for frames up to this one.
    reached: Cell<Ticket>,
    /// Empty between two reports; keeps its memory.
    advanced: Cell<Vec<Rc<LogInner<D>>>>,
}

impl<D: Disk> Default for Pending<D> {
    fn default() -> Self {
        Pending { queue: RefCell::default(), reached: Cell::new(Ticket(0)), advanced: Cell::default() }
    }
}

impl<D: Disk> Pending<D> {
    /// Adds an append that ends at `end_offset` and waits for the frame `ticket`.
    #[inline]
    fn push(&self, ticket: Ticket, log: &Rc<LogInner<D>>, end_offset: Offset) {
        let mut queue = self.queue.borrow_mut();
        match queue.back_mut() {
            Some(last) if last.ticket == ticket && Rc::ptr_eq(&last.log, log) => last.end_offset = end_offset,
            _ => queue.push_back(PendingAppend { ticket, log: log.clone(), end_offset }),
        }
    }

    /// Calls `report` for the logs of the oldest appends whose event has happened, once per log with its highest end. Returns whether
    /// some are left.
    fn report_some(&self, report: impl Fn(&Rc<LogInner<D>>, Offset)) -> bool {
        let reached = self.reached.get();
        let has_some = || self.queue.borrow().front().is_some_and(|front| front.ticket <= reached);
        if !has_some() {
            return false;
        }
        let mut advanced = self.advanced.take();
        {
            let mut queue = self.queue.borrow_mut();
            for _ in 0..REPORTED_AT_ONCE {
                let Some(done) = queue.pop_front_if(|front| front.ticket <= reached) else { break };
                if done.log.completed_end.replace(Some(done.end_offset)).is_none() {
                    advanced.push(done.log);
                }
            }
        }
        for log in advanced.drain(..) {
            if let Some(end) = log.completed_end.take() {
                report(&log, end);
            }
        }
        self.advanced.set(advanced);
        has_some()
    }
}
