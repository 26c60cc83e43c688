//! Timers in a plain list: an executor has about ten, and setting one allocates nothing.

use std::{
    future::Future,
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use crate::reactor::Reactor;

/// The pending timers of an executor.
#[derive(Default)]
pub(crate) struct Timers {
    pending: Vec<(u64, Instant, Waker)>,
    last_id: u64,
}

impl Timers {
    /// Wakes those that are due. Returns the next deadline and the number of woken tasks.
    pub(crate) fn process(&mut self) -> (Option<Instant>, usize) {
        let (now, before) = (Instant::now(), self.pending.len());
        self.pending.retain(|(_, when, waker)| {
            if *when <= now {
                waker.wake_by_ref();
            }
            *when > now
        });
        (self.pending.iter().map(|timer| timer.1).min(), before - self.pending.len())
    }
}

/// Completes at a point in time, never before it.
#[derive(Debug)]
pub struct Timer {
    /// 0 until it is polled.
    id: u64,
    when: Instant,
    reactor: Weak<Reactor>,
}

impl Timer {
    pub fn new(dur: Duration) -> Timer {
        Timer { id: 0, when: Instant::now() + dur, reactor: Rc::downgrade(&crate::executor().reactor()) }
    }
}

impl Future for Timer {
    type Output = Instant;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Instant> {
        if Instant::now() >= self.when {
            return Poll::Ready(self.when);
        }
        let reactor = self.reactor.upgrade().expect("a timer is polled on its executor");
        let mut timers = reactor.timers.borrow_mut();
        match timers.pending.iter_mut().find(|timer| timer.0 == self.id) {
            Some(timer) => timer.2.clone_from(cx.waker()),
            None => {
                timers.last_id += 1;
                self.id = timers.last_id;
                timers.pending.push((self.id, self.when, cx.waker().clone()));
            }
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(reactor) = self.reactor.upgrade() {
            reactor.timers.borrow_mut().pending.retain(|timer| timer.0 != self.id);
        }
    }
}

pub async fn sleep(wait: Duration) {
    Timer::new(wait).await;
}
