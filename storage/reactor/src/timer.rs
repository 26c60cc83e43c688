//! Waits for a time. The earliest deadline is the timeout of the shard's sleep, so a timer costs no operation on the ring.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::deadlines::{DeadlineKey, Deadlines};
use crate::driver::Wait;
use crate::reactor::Reactor;
use crate::tick::Tick;

/// Longer waits end after this time: a hundred years.
const LONGEST: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The pending timers of an executor.
pub(crate) struct Timers {
    origin: Tick,
    deadlines: RefCell<Deadlines>,
}

impl Timers {
    pub(crate) fn new(origin: Tick) -> Timers {
        Timers { origin, deadlines: RefCell::default() }
    }

    /// Rounded down.
    fn us_at(&self, time: Tick) -> u64 {
        time.us_since(self.origin)
    }

    /// How long the executor may sleep.
    pub(crate) fn wait_from(&self, now: Tick) -> Wait {
        match self.deadlines.borrow().next_us().map(|next_us| next_us.saturating_sub(self.us_at(now))) {
            None => Wait::ForEver,
            Some(0) => Wait::No,
            Some(us) => Wait::AtMost(Duration::from_micros(us)),
        }
    }

    pub(crate) fn wake_due(&self, now: Tick) {
        let now_us = self.us_at(now);
        while let Some(waker) = { self.deadlines.borrow_mut().pop_due(now_us) } {
            waker.wake();
        }
    }
}

/// Waits for `duration` from now, and never less.
pub fn sleep(duration: Duration) -> Timer {
    Timer { until: Tick::now() + duration.min(LONGEST), set: None }
}

/// See [`sleep`]. Dropping it cancels it.
#[must_use = "a timer does nothing unless awaited"]
pub struct Timer {
    until: Tick,
    set: Option<(Rc<Reactor>, DeadlineKey)>,
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if Tick::now() >= self.until {
            return Poll::Ready(());
        }
        if let Some((reactor, key)) = &self.set {
            reactor.timers.deadlines.borrow_mut().set_waker(*key, cx.waker());
        } else {
            let reactor = Reactor::current();
            // Rounded up: a timer that was woken early would not be woken again.
            let key = reactor.timers.deadlines.borrow_mut().set(reactor.timers.us_at(self.until) + 1, cx.waker().clone());
            self.set = Some((reactor, key));
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some((reactor, key)) = &self.set {
            reactor.timers.deadlines.borrow_mut().clear(*key);
        }
    }
}

impl std::fmt::Debug for Timer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Timer").field(&self.until).finish()
    }
}
