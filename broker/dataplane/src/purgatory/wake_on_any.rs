//! Waits until any of very many events. They share one waker, so the cost of a wake-up does not depend on their number.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

use crate::spare;

/// An event that any of its wakers triggers once.
#[derive(Debug)]
pub struct WakeOnAny(Arc<Event>);

#[derive(Debug, Default)]
struct Event {
    come: AtomicBool,
    task: AtomicWaker,
}

impl Default for WakeOnAny {
    fn default() -> Self {
        let event = spare::take::<Arc<Event>>().filter(|event| Arc::strong_count(event) == 1).unwrap_or_default();
        event.come.store(false, Ordering::Release);
        WakeOnAny(event)
    }
}

impl WakeOnAny {
    /// A waker that triggers the event.
    pub fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.0))
    }

    /// Whether the event was triggered.
    pub fn has_come(&self) -> bool {
        self.0.come.load(Ordering::Acquire)
    }

    /// Waits for the event.
    pub async fn come(&self) {
        poll_fn(|cx| {
            self.0.task.register(cx.waker());
            if self.has_come() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

impl Drop for WakeOnAny {
    fn drop(&mut self) {
        self.0.task.take();
        spare::keep(Arc::clone(&self.0));
    }
}

impl Wake for Event {
    fn wake(self: Arc<Self>) {
        self.come.store(true, Ordering::Release);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn any_of_its_own_wakers_ends_the_wait_and_none_of_an_earlier_one() {
        let earlier = WakeOnAny::default().waker();
        let event = WakeOnAny::default();
        let wakers = [event.waker(), event.waker()];
        earlier.wake();
        assert_eq!(event.come().now_or_never(), None);
        wakers[1].wake_by_ref();
        assert_eq!(event.come().now_or_never(), Some(()));
        drop((wakers, event));
        assert!(!WakeOnAny::default().has_come());
    }
}
