//! An operation of the driver as a future, which may be dropped at any time.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use crate::driver::{Driver, Outcome};
use crate::reactor::Reactor;

pub(crate) struct Operation {
    reactor: Rc<Reactor>,
    /// `None` once the outcome is taken.
    key: Option<usize>,
}

impl Operation {
    /// `start` gets this thread's driver, and returns the key of the operation that it has started there.
    #[inline(always)]
    pub(crate) fn start(start: impl FnOnce(&mut Driver) -> usize) -> Operation {
        let reactor = Reactor::current();
        let key = start(&mut reactor.driver.borrow_mut());
        Operation { reactor, key: Some(key) }
    }
}

impl Future for Operation {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        let key = self.key.expect("an operation is not polled after its end");
        let outcome = ready!(self.reactor.driver.borrow_mut().poll(key, cx.waker()));
        self.key = None;
        Poll::Ready(outcome)
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.reactor.driver.borrow_mut().abandon(key);
        }
    }
}
