//! Long waits (long polls) and the watchdog: a waiting request does not count as pending work, but from its wake-up to its next poll it
//! does. If the executor misses the wake-up, the watchdog then repairs that.
//!
//! The future is polled with a wrapper around its waker that records wake-ups.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use futures_util::task::AtomicWaker;

use crate::runtime::watchdog::Pulse;
use crate::spare;

/// Waits for a future; counts as pending work of the shard from each wake-up to the next poll.
pub async fn parked<T>(pulse: Arc<Pulse>, wait: impl Future<Output = T>) -> T {
    // A spare one that some waker still refers to cannot be used.
    let spare = spare::take::<Spot>().filter(|spot| Arc::strong_count(&spot.noted) == 2 && Arc::ptr_eq(&spot.noted.pulse, &pulse));
    let spot = spare.unwrap_or_else(|| Spot::new(pulse));
    let (taken, mut wait) = (spot.take(), pin!(wait));
    let output = poll_fn(|cx| wait.as_mut().poll(&mut taken.context(cx))).await;
    drop(taken);
    spare::keep(spot);
    output
}

struct Noted {
    pulse: Arc<Pulse>,
    /// True if it was woken and not polled since.
    woken: AtomicBool,
    task: AtomicWaker,
}

impl Noted {
    fn answered(&self) {
        if self.woken.swap(false, Ordering::AcqRel) {
            self.pulse.end_work();
        }
    }
}

impl Wake for Noted {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.woken.swap(true, Ordering::AcqRel) {
            self.pulse.begin_work();
        }
        self.task.wake();
    }
}

/// A place for one such wait after another. Between them its waker does nothing.
struct Spot {
    noted: Arc<Noted>,
    waker: Waker,
}

/// A wait, until it is dropped.
struct Taken<'a>(&'a Spot);

impl Spot {
    fn new(pulse: Arc<Pulse>) -> Spot {
        let noted = Arc::new(Noted { pulse, woken: AtomicBool::new(true), task: AtomicWaker::new() });
        Spot { waker: Waker::from(Arc::clone(&noted)), noted }
    }

    fn take(&self) -> Taken<'_> {
        self.noted.woken.store(false, Ordering::Release);
        Taken(self)
    }
}

impl Taken<'_> {
    /// Begins a poll, and returns the context for it.
    fn context(&self, of_task: &Context<'_>) -> Context<'_> {
        self.0.noted.task.register(of_task.waker());
        self.0.noted.answered();
        Context::from_waker(&self.0.waker)
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        // A later wake-up finds no task, and must not add pending work that never ends.
        let noted = &self.0.noted;
        noted.task.take();
        if noted.woken.swap(true, Ordering::AcqRel) {
            noted.pulse.end_work();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use futures_channel::oneshot;

    use super::*;

    #[test]
    fn it_is_work_from_the_wake_up_to_the_poll() {
        let pulse = Pulse::for_shards(1).remove(0);
        let (sender, receiver) = oneshot::channel::<u32>();
        let mut waiting = pin!(parked(Arc::clone(&pulse), receiver));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(waiting.as_mut().poll(&mut cx).is_pending());
        assert_eq!(pulse.work_outstanding(), 0, "a wait is no work");
        sender.send(7).expect("it waits");
        assert_eq!(pulse.work_outstanding(), 1, "woken and not polled");
        assert_eq!(waiting.as_mut().poll(&mut cx), Poll::Ready(Ok(7)));
        assert_eq!(pulse.work_outstanding(), 0);
    }

    #[test]
    fn a_wait_that_is_given_up_leaves_no_work() {
        let pulse = Pulse::for_shards(1).remove(0);
        let mut cx = Context::from_waker(Waker::noop());
        let wakers = std::cell::RefCell::new(Vec::<Waker>::new());
        for woken_before in [false, true] {
            let mut waiting = Box::pin(parked(
                Arc::clone(&pulse),
                std::future::poll_fn(|cx| {
                    wakers.borrow_mut().push(cx.waker().clone());
                    Poll::<()>::Pending
                }),
            ));
            assert!(waiting.as_mut().poll(&mut cx).is_pending());
            let waker = wakers.borrow_mut().pop().expect("registered");
            if woken_before {
                waker.wake_by_ref();
                assert_eq!(pulse.work_outstanding(), 1);
            }
            drop(waiting);
            waker.wake();
            assert_eq!(pulse.work_outstanding(), 0, "woken before it was given up: {woken_before}");
        }
    }
}
