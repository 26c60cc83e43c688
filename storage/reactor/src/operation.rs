//! An operation on the ring as a future, which may be dropped at any time.

#![allow(unsafe_code)]

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use io_uring::squeue;

use crate::reactor::Reactor;
use crate::ring::{Held, Kind, Outcome};

pub(crate) struct Operation {
    reactor: Rc<Reactor>,
    /// `None` once the outcome is taken.
    key: Option<usize>,
}

impl Operation {
    /// Queues the entry for the next turn of this thread's reactor.
    ///
    /// # Safety
    /// As for `Ring::start`.
    pub(crate) unsafe fn start(kind: Kind, entry: squeue::Entry, held: Held) -> Operation {
        let reactor = Reactor::current();
        // SAFETY: the caller has made the same promise.
        let key = unsafe { reactor.ring.borrow_mut().start(kind, entry, held, None) };
        Operation { reactor, key: Some(key) }
    }
}

impl Future for Operation {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let key = self.key.expect("an operation is not polled after its end");
        let outcome = ready!(self.reactor.ring.borrow_mut().poll(key, cx.waker()));
        self.key = None;
        Poll::Ready(outcome)
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.reactor.ring.borrow_mut().abandon(key);
        }
    }
}
