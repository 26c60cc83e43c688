//! The memory of a shard's requests. Those in flight have one limit, and big frames that are still arriving have the same once more.
//!
//! | a connection that holds | is read |
//! |---|---|
//! | more than its allowance | while it holds under a quarter of what is free, so that no few connections take all |
//! | at most its allowance | while anything is free; its small frames always |
//!
//! A request that only waits for replicas or other clients is *parked*: it gives back what it no longer needs. Parked requests count for
//! the limit only beyond half as much again.
//!
//! Above the limit for arriving frames, only frames with a *pass* are read, so that some finish and give their memory up. Passes go out in
//! order: the next when a frame with one is complete, or after a while, so that a silent client holds nobody up for long.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::receive_buffer::ReceiveBuffer;
use crate::limits::{CONNECTION_ALLOWANCE_BYTES, PATIENT_FETCH_BYTES_MAX, UNAPPENDED_BYTES_MAX};
use crate::purgatory::AppendQueue;
use crate::runtime::clock;
use crate::runtime::credits::WakerCell;
use crate::time;

/// Time without progress of any frame with a pass, after which one more goes out.
const PASS_STALLED: Duration = Duration::from_millis(20);
/// Fewer bytes are no progress.
const PROGRESS_BYTES: usize = 64 * 1024;
/// A waiting request that keeps its frame is parked only above this size.
const PARKED_BYTES_MIN: usize = 1024;

/// The request memory of one shard.
pub struct RequestMemory(Rc<Counts>);

#[derive(Default)]
struct Counts {
    bytes_max: usize,
    /// Bytes of the requests in flight that are not parked.
    active: Cell<usize>,
    parked: Cell<usize>,
    /// The connections that wait until something is free, and the task of the first.
    waiting: AppendQueue,
    first_waiting: WakerCell,
    arriving: Cell<usize>,
    /// The frames that wait for a pass, by ticket.
    queue: RefCell<BTreeMap<u64, Waker>>,
    last_ticket: Cell<u64>,
    /// When the next pass goes out; `None` for at once.
    pass_due: Cell<Option<Instant>>,
}

/// What one connection holds.
pub(super) struct Account {
    counts: Rc<Counts>,
    active: Cell<usize>,
    parked: Cell<usize>,
    /// Its reader, while that waits for the connection's own requests.
    reader: WakerCell,
}

impl RequestMemory {
    /// With the limit of `request.memory.bytes`.
    pub fn new(bytes_max: usize) -> RequestMemory {
        RequestMemory(Rc::new(Counts { bytes_max, ..Counts::default() }))
    }

    /// Bytes of the requests in flight.
    pub fn used(&self) -> usize {
        self.0.active.get() + self.0.parked.get()
    }

    /// For a new connection.
    pub(super) fn account(&self) -> Rc<Account> {
        Rc::new(Account { counts: Rc::clone(&self.0), active: Cell::new(0), parked: Cell::new(0), reader: WakerCell::default() })
    }
}

impl Counts {
    /// The bytes that count for the limit.
    #[inline]
    fn counted(&self) -> usize {
        self.active.get() + self.parked.get().saturating_sub(self.bytes_max / 2)
    }

    #[inline]
    fn has_room(&self) -> bool {
        self.counted() <= self.bytes_max
    }

    async fn wait_for_room(&self) {
        if !self.has_room() {
            let _first = self.waiting.enter().await;
            self.first_waiting.wait_until(|| self.has_room()).await;
        }
    }

    fn is_crowded(&self) -> bool {
        self.arriving.get() > self.bytes_max
    }

    fn wake_first(&self) {
        let first = self.queue.borrow().values().next().cloned();
        first.into_iter().for_each(Waker::wake);
    }
}

impl Account {
    /// Counts a request's bytes until the guard is dropped.
    #[inline]
    pub(super) fn hold(self: &Rc<Self>, bytes: usize) -> HeldMemory {
        self.active.set(self.active.get() + bytes);
        self.counts.active.set(self.counts.active.get() + bytes);
        HeldMemory { account: Rc::clone(self), active: bytes, parked: 0 }
    }

    /// For the frames that the connection receives.
    pub(super) fn arriving(self: &Rc<Self>) -> Arriving {
        Arriving { account: Rc::clone(self), bytes: 0, ticket: None, pass: None }
    }

    #[inline]
    fn is_within_allowance(&self) -> bool {
        self.active.get() + self.parked.get() <= CONNECTION_ALLOWANCE_BYTES
    }

    /// The most that it may hold and still be read, if it is beyond its allowance.
    fn active_bytes_max(&self) -> usize {
        let free = self.counts.bytes_max.saturating_sub(self.counts.counted());
        (free / 4).clamp(CONNECTION_ALLOWANCE_BYTES, UNAPPENDED_BYTES_MAX)
    }

    /// Whether the connection has to wait for its own requests.
    #[inline]
    fn holds_too_much(&self) -> bool {
        // A long poll alone never stops the Produce requests behind it.
        let parked_max = || (self.counts.bytes_max / 4).max(PATIENT_FETCH_BYTES_MAX);
        !self.is_within_allowance() && (self.active.get() > self.active_bytes_max() || self.parked.get() > parked_max())
    }

    /// Whether the connection or the shard has used half of what it may. Requests from before then may keep their memory to their end.
    #[inline]
    pub(super) fn is_short(&self) -> bool {
        let counts = &self.counts;
        2 * counts.counted() > counts.bytes_max || (!self.is_within_allowance() && 2 * self.active.get() > self.active_bytes_max())
    }
}

/// The bytes of one request.
pub struct HeldMemory {
    account: Rc<Account>,
    active: usize,
    parked: usize,
}

impl HeldMemory {
    /// The request only waits from now on, and needs at most so many of its bytes. Further calls change nothing.
    #[inline]
    pub(super) fn park(&mut self, needed_bytes: usize) {
        if self.active > 0 {
            let Account { counts, parked, .. } = &*self.account;
            self.parked = needed_bytes.min(self.active);
            parked.set(parked.get() + self.parked);
            counts.parked.set(counts.parked.get() + self.parked);
            self.give_back_active();
        }
    }

    /// The same for a request that keeps its frame. A small one is not worth it.
    #[inline]
    pub(super) fn park_whole(&mut self) {
        if self.active > PARKED_BYTES_MIN {
            self.park(self.active);
        }
    }

    #[inline]
    fn give_back_active(&mut self) {
        let Account { counts, active, reader, .. } = &*self.account;
        let bytes = std::mem::take(&mut self.active);
        active.set(active.get() - bytes);
        counts.active.set(counts.active.get() - bytes);
        reader.wake();
        counts.first_waiting.wake();
    }
}

impl Drop for HeldMemory {
    #[inline]
    fn drop(&mut self) {
        if self.parked > 0 {
            let Account { counts, parked, .. } = &*self.account;
            parked.set(parked.get() - self.parked);
            counts.parked.set(counts.parked.get() - self.parked);
        }
        self.give_back_active();
    }
}

/// The frame that a connection is receiving.
pub(super) struct Arriving {
    account: Rc<Account>,
    bytes: usize,
    ticket: Option<u64>,
    /// With a pass: the bytes that had arrived at its last progress.
    pass: Option<usize>,
}

impl Arriving {
    /// Counts the buffer before a read. False if the read must [`wait`](Arriving::wait).
    #[inline]
    pub(super) fn may_read(&mut self, buffer: &mut ReceiveBuffer) -> bool {
        let counts = &self.account.counts;
        let is_calm = self.bytes == 0 && buffer.pending_bytes() == 0 && !counts.is_crowded() && counts.queue.borrow().is_empty();
        (is_calm && self.account.is_within_allowance() && counts.has_room()) || self.may_read_on(buffer)
    }

    fn may_read_on(&mut self, buffer: &mut ReceiveBuffer) -> bool {
        let is_new = self.bytes == 0;
        self.count(buffer.big_frame_capacity().max(if self.pass.is_some() { self.bytes } else { 0 }));
        let counts = &self.account.counts;
        if let Some(before) = &mut self.pass {
            if buffer.pending_bytes() >= *before + PROGRESS_BYTES {
                *before = buffer.pending_bytes();
                counts.pass_due.set(Some(time::now() + PASS_STALLED));
            }
        } else if self.ticket.is_none() && self.account.holds_too_much() {
            // Without a ticket, or others would wait for this connection's own requests.
            return false;
        } else if counts.is_crowded() || (is_new && !counts.queue.borrow().is_empty()) {
            buffer.tighten();
            if self.bytes > 0 {
                counts.last_ticket.set(counts.last_ticket.get() + 1);
                self.ticket.get_or_insert(counts.last_ticket.get());
                self.count(buffer.big_frame_capacity());
                return false;
            }
        }
        if counts.has_room() {
            return true;
        }
        // Heartbeats, commits and single records go on. The read takes no more than a small frame.
        let is_small = self.bytes == 0 && self.account.active.get() <= CONNECTION_ALLOWANCE_BYTES;
        if is_small {
            buffer.tighten();
        }
        is_small
    }

    /// Waits until the connection may be read. A frame with a pass counts whole, because nothing holds it back any more.
    pub(super) async fn wait(&mut self, buffer: &mut ReceiveBuffer) {
        let account = Rc::clone(&self.account);
        let counts = &account.counts;
        if self.ticket.is_none() && self.pass.is_none() && account.holds_too_much() {
            account.reader.wait_until(|| !account.holds_too_much()).await;
            if self.may_read_on(buffer) {
                return;
            }
        }
        let Some(ticket) = self.ticket else { return counts.wait_for_room().await };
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
            counts.wait_for_room().await;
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
                self.account.counts.pass_due.set(None);
            }
            self.leave_queue();
        }
    }

    fn leave_queue(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.account.counts.queue.borrow_mut().remove(&ticket);
        }
        self.account.counts.wake_first();
    }

    fn count(&mut self, bytes: usize) {
        let all = &self.account.counts.arriving;
        all.set(all.get() - std::mem::replace(&mut self.bytes, bytes) + bytes);
    }
}

impl Drop for Arriving {
    #[inline]
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Takes requests of a mebibyte for as long as the connection is read.
    fn fill(account: &Rc<Account>) -> Vec<HeldMemory> {
        std::iter::from_fn(|| may_read(account, MIB).then(|| account.hold(MIB))).take(1_000).collect()
    }

    /// Whether a frame of this size is read on after its length.
    fn may_read(account: &Rc<Account>, frame_bytes: usize) -> bool {
        let mut buffer = ReceiveBuffer::new(100 * MIB);
        buffer.put(&(frame_bytes as u32).to_be_bytes(), true);
        account.arriving().may_read(&mut buffer)
    }

    #[test]
    fn a_connection_takes_a_part_of_what_is_free() {
        let memory = RequestMemory::new(20 * MIB);
        let held = [(); 4].map(|()| fill(&memory.account()));
        assert_eq!(held.each_ref().map(Vec::len), [5, 4, 3, 2]);
        assert_eq!(fill(&RequestMemory::new(512 * MIB).account()).len(), 1 + UNAPPENDED_BYTES_MAX / MIB);
    }

    #[test]
    fn small_frames_are_read_when_others_hold_everything() {
        let memory = RequestMemory::new(2 * MIB);
        let held = [(); 3].map(|()| fill(&memory.account()));
        let quiet = memory.account();
        assert!(may_read(&quiet, 200) && !may_read(&quiet, MIB));
        let _own = quiet.hold(CONNECTION_ALLOWANCE_BYTES + 1);
        assert!(!may_read(&quiet, 200));
        let mut room = Box::pin(memory.0.wait_for_room());
        assert!((&mut room).now_or_never().is_none());
        drop(held);
        assert!(room.now_or_never().is_some());
    }

    #[test]
    fn a_parked_request_makes_room_and_what_it_keeps_has_a_limit() {
        let memory = RequestMemory::new(8 * MIB);
        let account = memory.account();
        let mut held = fill(&account);
        held.iter_mut().for_each(|request| request.park(100));
        assert_eq!(memory.used(), 100 * held.len());
        while may_read(&account, MIB) {
            held.push(account.hold(MIB));
            held.iter_mut().for_each(HeldMemory::park_whole);
        }
        assert_eq!(memory.used() / MIB, 2);
        assert!(may_read(&memory.account(), MIB));
        drop(held);
        assert_eq!(memory.used(), 0);
    }
}
