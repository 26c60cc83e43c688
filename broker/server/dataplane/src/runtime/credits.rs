//! Counted permits that are granted in the order of the requests, and a slot for one waiting task.
//!
//! Single-threaded. Callers: the mesh (open requests of a lane), the network side (memory of a shard).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// What a request of the mesh may wait for. Each kind has its own credits, so that requests of one kind never block those of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// CPU time of the other shard, or its disk.
    Ordinary,
    /// Space for the appended records.
    Append,
    /// An external event (a long poll). This kind has the most credits.
    Parked,
}

/// Counted permits, granted in order.
pub(crate) struct Credits {
    available: Cell<usize>,
    waiters: RefCell<VecDeque<Rc<CreditWaiter>>>,
    open: Cell<bool>,
}

#[derive(Default)]
struct CreditWaiter {
    granted: Cell<bool>,
    dropped: Cell<bool>,
    waker: WakerCell,
}

impl Credits {
    pub(crate) fn new(available: usize) -> Self {
        Credits { available: Cell::new(available), waiters: RefCell::default(), open: Cell::new(false) }
    }

    /// Takes a permit if that needs no wait.
    pub(crate) fn try_take(&self) -> bool {
        let is_free = !self.open.get() && self.available.get() > 0 && self.waiters.borrow().is_empty();
        self.available.set(self.available.get() - usize::from(is_free));
        is_free || self.open.get()
    }

    pub(crate) async fn take(&self) {
        if self.try_take() {
            return;
        }
        let waiter = Rc::new(CreditWaiter::default());
        self.waiters.borrow_mut().push_back(Rc::clone(&waiter));
        let guard = CreditGuard { credits: self, waiter };
        guard.waiter.waker.wait_until(|| guard.waiter.granted.get()).await;
        // The permit is used, so the guard must not return it.
        guard.waiter.granted.set(false);
    }

    pub(crate) fn give(&self) {
        if self.open.get() {
            return;
        }
        while let Some(waiter) = { self.waiters.borrow_mut().pop_front() } {
            if !waiter.dropped.get() {
                waiter.granted.set(true);
                waiter.waker.wake();
                return;
            }
        }
        self.available.set(self.available.get() + 1);
    }

    pub(crate) fn open_all(&self) {
        self.open.set(true);
        let waiters = std::mem::take(&mut *self.waiters.borrow_mut());
        for waiter in waiters {
            waiter.granted.set(true);
            waiter.waker.wake();
        }
    }
}

struct CreditGuard<'a> {
    credits: &'a Credits,
    waiter: Rc<CreditWaiter>,
}

impl Drop for CreditGuard<'_> {
    fn drop(&mut self) {
        self.waiter.dropped.set(true);
        // Granted but not used: pass it on to the next waiter.
        if self.waiter.granted.get() {
            self.credits.give();
        }
    }
}

thread_local! {
    static WAITS_FOR_NODES: Cell<bool> = const { Cell::new(false) };
}

/// Says that the request of the mesh that is running waits for other nodes or in a queue from now on, so that it need not keep its credit.
/// A node that hangs, or one client's backlog, would otherwise stop all requests between two shards.
pub fn waits_for_nodes() {
    WAITS_FOR_NODES.set(true);
}

/// Calls `then` once if `request` waits after [`waits_for_nodes`], and keeps the result for as long as the request runs.
pub(crate) fn on_waiting_for_nodes<F: Future + Unpin, T>(mut request: F, then: impl Fn() -> T) -> impl Future<Output = F::Output> {
    let mut kept = None;
    std::future::poll_fn(move |cx| {
        WAITS_FOR_NODES.set(false);
        let polled = std::pin::Pin::new(&mut request).poll(cx);
        if polled.is_pending() && WAITS_FOR_NODES.get() {
            kept.get_or_insert_with(&then);
        }
        polled
    })
}

/// A slot for one waiting task of this shard.
#[derive(Default)]
pub struct WakerCell(RefCell<Option<Waker>>);

impl WakerCell {
    /// Wakes the task, if one waits.
    #[inline]
    pub fn wake(&self) {
        let waker = self.0.borrow_mut().take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Has this task woken by the next `wake`.
    #[inline]
    pub(crate) fn set(&self, waker: &Waker) {
        match &mut *self.0.borrow_mut() {
            Some(known) => known.clone_from(waker),
            none => *none = Some(waker.clone()),
        }
    }

    /// The same with a waker that the caller no longer needs.
    #[inline]
    pub(crate) fn put(&self, waker: Waker) {
        self.0.replace(Some(waker));
    }

    /// Takes the waker of the waiting task, if one waits and has not been woken.
    #[inline]
    pub(crate) fn take(&self) -> Option<Waker> {
        self.0.take()
    }

    /// Waits until `ready`, which is asked again after each wake.
    pub async fn wait_until(&self, ready: impl Fn() -> bool) {
        std::future::poll_fn(|cx| {
            if ready() {
                return Poll::Ready(());
            }
            *self.0.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Waits for the next `wake`.
    pub(crate) async fn wait_once(&self) {
        let mut registered = false;
        std::future::poll_fn(|cx| {
            if registered && self.0.borrow().is_none() {
                return Poll::Ready(());
            }
            registered = true;
            *self.0.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn permits_go_out_in_the_order_asked_for() {
        let credits = Credits::new(1);
        assert!(credits.take().now_or_never().is_some());
        let mut second = Box::pin(credits.take());
        let mut third = Box::pin(credits.take());
        assert!((&mut second).now_or_never().is_none());
        assert!((&mut third).now_or_never().is_none());
        credits.give();
        assert!((&mut third).now_or_never().is_none(), "the third must not overtake the second");
        assert!((&mut second).now_or_never().is_some());
        credits.give();
        assert!((&mut third).now_or_never().is_some());
        assert_eq!(credits.available.get(), 0);
    }

    #[test]
    fn a_waiter_that_goes_away_loses_no_permit() {
        let credits = Credits::new(1);
        assert!(credits.take().now_or_never().is_some());
        let mut granted_then_dropped = Box::pin(credits.take());
        let mut next = Box::pin(credits.take());
        assert!((&mut granted_then_dropped).now_or_never().is_none());
        assert!((&mut next).now_or_never().is_none());
        credits.give();
        drop(granted_then_dropped);
        assert!((&mut next).now_or_never().is_some());
        credits.give();
        assert_eq!(credits.available.get(), 1);
    }
}
