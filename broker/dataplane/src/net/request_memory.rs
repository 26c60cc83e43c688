//! The memory of a shard's requests. Those in flight have one bound, and big frames that are still arriving have the same once more.
//!
//! Above the first, no connection is read. Above the second, only frames with a *pass* are, so that some finish and give their memory up.
//! Passes go out in order: the next when a frame with one is complete, or after a while, so that a silent client holds nobody up for long.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::receive_buffer::ReceiveBuffer;
use crate::runtime::clock;
use crate::time;

/// Time without progress of any frame with a pass, after which one more goes out.
const PASS_STALLED: Duration = Duration::from_millis(20);
/// Fewer bytes are no progress.
const PROGRESS_BYTES: usize = 64 * 1024;

/// See the module documentation.
pub struct RequestMemory(Rc<Counts>);

#[derive(Default)]
struct Counts {
    bytes_max: usize,
    used: Cell<usize>,
    waiting: RefCell<Vec<Waker>>,
    arriving: Cell<usize>,
    /// The frames that wait for a pass, by ticket.
    queue: RefCell<BTreeMap<u64, Waker>>,
    last_ticket: Cell<u64>,
    /// When the next pass goes out; `None` for at once.
    pass_due: Cell<Option<Instant>>,
}

impl RequestMemory {
    /// With the bound of `request.memory.bytes`.
    pub fn new(bytes_max: usize) -> RequestMemory {
        RequestMemory(Rc::new(Counts { bytes_max, ..Counts::default() }))
    }

    /// Bytes of the requests in flight.
    pub fn used(&self) -> usize {
        self.0.used.get()
    }

    /// Counts a request's bytes until the guard is dropped.
    #[inline]
    pub fn hold(&self, bytes: usize) -> HeldMemory {
        self.0.used.set(self.used() + bytes);
        HeldMemory { counts: Rc::clone(&self.0), bytes }
    }

    /// Whether the requests in flight are below their bound.
    pub fn has_room(&self) -> bool {
        self.used() <= self.0.bytes_max
    }

    /// Waits until they are.
    pub async fn wait_for_room(&self) {
        poll_fn(|cx| {
            if self.has_room() {
                return Poll::Ready(());
            }
            self.0.waiting.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// The account of one connection.
    pub(super) fn arriving(&self) -> Arriving {
        Arriving { memory: RequestMemory(Rc::clone(&self.0)), bytes: 0, ticket: None, pass: None }
    }
}

impl Counts {
    fn is_crowded(&self) -> bool {
        self.arriving.get() > self.bytes_max
    }

    fn wake_first(&self) {
        let first = self.queue.borrow().values().next().cloned();
        first.into_iter().for_each(Waker::wake);
    }
}

/// See [`RequestMemory::hold`].
pub struct HeldMemory {
    counts: Rc<Counts>,
    bytes: usize,
}

impl Drop for HeldMemory {
    #[inline]
    fn drop(&mut self) {
        let counts = &self.counts;
        counts.used.set(counts.used.get() - self.bytes);
        if counts.used.get() <= counts.bytes_max && !counts.waiting.borrow().is_empty() {
            counts.waiting.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// The frame that a connection is receiving.
pub(super) struct Arriving {
    memory: RequestMemory,
    bytes: usize,
    ticket: Option<u64>,
    /// With a pass: the bytes that had arrived at its last progress.
    pass: Option<usize>,
}

impl Arriving {
    /// Counts the buffer before a read. False if the read must [`wait`](Arriving::wait).
    #[inline]
    pub(super) fn may_read(&mut self, buffer: &mut ReceiveBuffer) -> bool {
        let counts = &self.memory.0;
        let is_calm = self.bytes == 0 && buffer.pending_bytes() == 0 && !counts.is_crowded() && counts.queue.borrow().is_empty();
        if is_calm { self.memory.has_room() } else { self.may_read_on(buffer) }
    }

    fn may_read_on(&mut self, buffer: &mut ReceiveBuffer) -> bool {
        let is_new = self.bytes == 0;
        self.count(buffer.big_frame_capacity().max(if self.pass.is_some() { self.bytes } else { 0 }));
        let counts = &self.memory.0;
        if let Some(before) = &mut self.pass {
            if buffer.pending_bytes() >= *before + PROGRESS_BYTES {
                *before = buffer.pending_bytes();
                counts.pass_due.set(Some(time::now() + PASS_STALLED));
            }
        } else if counts.is_crowded() || (is_new && !counts.queue.borrow().is_empty()) {
            buffer.tighten();
            if self.bytes > 0 {
                counts.last_ticket.set(counts.last_ticket.get() + 1);
                self.ticket.get_or_insert(counts.last_ticket.get());
                self.count(buffer.big_frame_capacity());
                return false;
            }
        }
        self.memory.has_room()
    }

    /// Waits until the connection may be read. A frame with a pass counts whole, because nothing holds it back any more.
    pub(super) async fn wait(&mut self, buffer: &ReceiveBuffer) {
        let counts = Rc::clone(&self.memory.0);
        let Some(ticket) = self.ticket else { return self.memory.wait_for_room().await };
        let until = async |is_met: &dyn Fn() -> bool| {
            let look = |waker: &Waker| {
                counts.queue.borrow_mut().insert(ticket, waker.clone());
                if is_met() { Poll::Ready(()) } else { Poll::Pending }
            };
            poll_fn(|cx| look(cx.waker())).await;
        };
        until(&|| counts.queue.borrow().keys().next() == Some(&ticket)).await;
        let pause = || counts.pass_due.get().filter(|due| counts.is_crowded() && *due > time::now()).map(|due| due - time::now());
        loop {
            self.memory.wait_for_room().await;
            let Some(left) = pause() else { break };
            let _ = clock::within(left, until(&|| pause().is_none())).await;
        }
        counts.pass_due.set(Some(time::now() + PASS_STALLED));
        self.pass = Some(buffer.pending_bytes());
        self.count(buffer.frame_bytes().ok().flatten().unwrap_or(self.bytes));
        self.leave_queue();
    }

    /// The frame is complete.
    #[inline]
    pub(super) fn end(&mut self) {
        if self.bytes > 0 {
            self.count(0);
            if self.pass.take().is_some() {
                self.memory.0.pass_due.set(None);
            }
            self.leave_queue();
        }
    }

    fn leave_queue(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.memory.0.queue.borrow_mut().remove(&ticket);
        }
        self.memory.0.wake_first();
    }

    fn count(&mut self, bytes: usize) {
        let all = &self.memory.0.arriving;
        all.set(all.get() - std::mem::replace(&mut self.bytes, bytes) + bytes);
    }
}

impl Drop for Arriving {
    #[inline]
    fn drop(&mut self) {
        self.end();
    }
}
