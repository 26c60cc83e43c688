//! A value that grows (a high watermark), and the requests that wait for it to reach a threshold.
//!
//! Delayed produces wait for `high watermark >= last offset + 1`, delayed fetches for `high watermark > fetch offset`. A waiter is
//! completed exactly once: by the advance that passes its threshold, by `interrupt`, by `close`, or by being dropped. Single-threaded.

use std::cell::{Cell, RefCell};
use std::fmt::Display;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use coreline_wire::ids::Offset;

use super::waiters::Waiters;

/// The value and its waiters, whose number is limited by the connections and the requests in flight (`limits.rs`).
#[derive(Debug)]
pub struct Watermark<T: Copy = Offset> {
    value: Cell<T>,
    closed: Cell<bool>,
    interruptions: Cell<u32>,
    waiters: RefCell<Waiters<T, Who>>,
}

#[derive(Debug)]
enum Who {
    Task(Waker),
    /// With the number that it is told.
    Listener(Rc<dyn Listener>, usize),
}

impl Who {
    fn wake(&self) {
        match self {
            Who::Task(waker) => waker.wake_by_ref(),
            Who::Listener(listener, number) => listener.tell(*number),
        }
    }
}

/// Waits for many watermarks at once, and has to know which of them has moved.
pub(crate) trait Listener {
    /// The wait with this number has ended. This must not use the watermark.
    fn tell(&self, number: usize);
}

impl std::fmt::Debug for dyn Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Listener")
    }
}

/// Why a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reached {
    /// The value is at or above the threshold.
    Yes,
    /// The watermark was closed: the partition is gone or its log is poisoned.
    Closed,
    /// The conditions of the wait have changed, such as the partition's leader.
    Interrupted,
}

impl<T: Copy + Ord + Display + Default> Default for Watermark<T> {
    fn default() -> Self {
        Watermark::new(T::default())
    }
}

impl<T: Copy + Ord + Display> Watermark<T> {
    /// Starts at `value`.
    pub fn new(value: T) -> Watermark<T> {
        Watermark { value: Cell::new(value), closed: Cell::new(false), interruptions: Cell::new(0), waiters: RefCell::new(Waiters::new()) }
    }

    /// The current value.
    pub fn get(&self) -> T {
        self.value.get()
    }

    /// Number of waiters.
    pub fn waiting(&self) -> usize {
        self.waiters.borrow().len()
    }

    /// Raises the value and wakes the waiters that it satisfies.
    ///
    /// Panics if the value would decrease: a high watermark never does within a leader epoch.
    #[inline]
    pub fn advance(&self, value: T) {
        let before = self.value.get();
        assert!(value >= before, "high watermark regression {} -> {}", { before }, { value });
        self.value.set(value);
        if value > before && !self.waiters.borrow().is_empty() {
            self.wake_up_to(value);
        }
    }

    #[inline(never)]
    fn wake_up_to(&self, value: T) {
        // Waking only schedules a task, so nobody else uses the waiters meanwhile.
        self.waiters.borrow_mut().remove_up_to(value, Who::wake);
    }

    /// Ends all current and future waits with [`Reached::Closed`].
    pub fn close(&self) {
        self.closed.set(true);
        self.interrupt();
    }

    /// Sets any value after a log was truncated, and interrupts all waits.
    pub fn reset(&self, value: T) {
        self.interrupt();
        self.value.set(value);
    }

    /// Ends all current waits with [`Reached::Interrupted`].
    pub fn interrupt(&self) {
        self.interruptions.set(self.interruptions.get().wrapping_add(1));
        let due = self.waiters.borrow_mut().take_all(|_| true);
        due.iter().for_each(Who::wake);
    }

    /// Ends the waits of listeners only, for a change that concerns no task.
    pub(crate) fn tell_listeners(&self) {
        let due = self.waiters.borrow_mut().take_all(|who| matches!(who, Who::Listener(..)));
        due.iter().for_each(Who::wake);
    }

    /// True once closed.
    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Waits until the value is at least `at_least`.
    pub fn at_least(&self, at_least: T) -> AtLeast<'_, T> {
        AtLeast { watermark: self, at_least, interruptions: self.interruptions.get(), key: None }
    }
}

impl<T: Copy + Ord> Watermark<T> {
    /// Wakes `waker` when the value, which is below `at_least`, reaches it. Returns the key for [`Watermark::unwatch`].
    pub fn watch(&self, at_least: T, waker: Waker) -> u64 {
        self.waiters.borrow_mut().add(at_least, Who::Task(waker))
    }

    /// The same for a listener, which is told `number`.
    pub(crate) fn listen(&self, at_least: T, listener: Rc<dyn Listener>, number: usize) -> u64 {
        self.waiters.borrow_mut().add(at_least, Who::Listener(listener, number))
    }

    /// Removes a waiter, unless it was woken.
    pub(crate) fn unwatch(&self, key: u64) {
        self.waiters.borrow_mut().remove(key);
    }
}

/// The wait; dropping it removes the waiter.
#[derive(Debug)]
#[must_use = "a wait does nothing unless awaited"]
pub struct AtLeast<'a, T: Copy + Ord = Offset> {
    watermark: &'a Watermark<T>,
    at_least: T,
    interruptions: u32,
    key: Option<u64>,
}

impl<T: Copy + Ord + Unpin> Future for AtLeast<'_, T> {
    type Output = Reached;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Reached> {
        let w = self.watermark;
        if w.value.get() >= self.at_least {
            return Poll::Ready(Reached::Yes);
        }
        if w.closed.get() {
            return Poll::Ready(Reached::Closed);
        }
        if w.interruptions.get() != self.interruptions {
            return Poll::Ready(Reached::Interrupted);
        }
        let mut waiters = w.waiters.borrow_mut();
        match self.key.and_then(|key| waiters.get_mut(key)) {
            Some(Who::Task(waker)) => waker.clone_from(cx.waker()),
            _ => {
                drop(waiters);
                self.key = Some(w.watch(self.at_least, cx.waker().clone()));
            }
        }
        Poll::Pending
    }
}

impl<T: Copy + Ord> Drop for AtLeast<'_, T> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.watermark.unwatch(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    struct Count(AtomicUsize);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll(f: &mut AtLeast<'_, i64>, count: &Arc<Count>) -> Poll<Reached> {
        let waker = Waker::from(count.clone());
        Pin::new(f).poll(&mut Context::from_waker(&waker))
    }

    #[test]
    fn a_waiter_is_woken_once_by_the_advance_that_passes_it() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let w = Watermark::new(5);
        let mut at7 = w.at_least(7);
        let mut at9 = w.at_least(9);
        assert_eq!(poll(&mut at7, &count), Poll::Pending);
        assert_eq!(poll(&mut at7, &count), Poll::Pending, "polling again keeps one registration");
        assert_eq!(poll(&mut at9, &count), Poll::Pending);
        assert_eq!(w.waiting(), 2);
        w.advance(6);
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
        w.advance(8);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_eq!(poll(&mut at7, &count), Poll::Ready(Reached::Yes));
        assert_eq!(w.waiting(), 1);
        drop(at9);
        assert_eq!(w.waiting(), 0, "a dropped wait leaves nothing behind");
    }

    #[test]
    fn close_ends_every_wait() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let w = Watermark::new(0);
        let mut wait = w.at_least(1);
        assert_eq!(poll(&mut wait, &count), Poll::Pending);
        w.close();
        assert_eq!(poll(&mut wait, &count), Poll::Ready(Reached::Closed));
        assert_eq!(poll(&mut w.at_least(3), &count), Poll::Ready(Reached::Closed));
        assert_eq!(poll(&mut w.at_least(0), &count), Poll::Ready(Reached::Yes), "what was reached stays reached");
    }

    #[test]
    fn an_interruption_ends_current_waits_and_no_later_one() {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        let w = Watermark::new(5);
        let mut wait = w.at_least(7);
        assert_eq!(poll(&mut wait, &count), Poll::Pending);
        w.reset(3);
        assert_eq!((count.0.load(Ordering::Relaxed), poll(&mut wait, &count)), (1, Poll::Ready(Reached::Interrupted)));
        assert_eq!((w.get(), poll(&mut w.at_least(4), &count)), (3, Poll::Pending));
    }

    #[test]
    #[should_panic(expected = "regression")]
    fn going_back_is_a_programmers_error() {
        Watermark::new(5).advance(4);
    }
}
