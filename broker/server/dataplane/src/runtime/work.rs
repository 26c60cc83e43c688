//! Charges CPU time to requests, on the shard of the connection and on others, for the request_percentage quota.
//!
//! While a charged future is polled, its account is the current one of the thread. Calls over the mesh made meanwhile are measured on the
//! other shard, and their time is returned with the response. This costs two clock readings per poll, and none without such a quota.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;

use crate::time::{self, Tick};

/// Receives the charged time.
pub trait Account {
    /// Adds time that the request used on a shard's thread, in nanoseconds.
    fn charge(&self, ns: u64);
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Account>>> = const { RefCell::new(None) };
}

/// The current account of this thread, if there is one.
pub fn current() -> Option<Rc<dyn Account>> {
    CURRENT.with_borrow(Option::clone)
}

/// Polls a future and charges the time of each poll to the account.
pub fn charged<F: Future + Unpin>(account: Rc<dyn Account>, mut future: F) -> impl Future<Output = F::Output> + Unpin {
    poll_fn(move |cx| {
        let _charging = Charging::begin(Rc::clone(&account));
        Pin::new(&mut future).poll(cx)
    })
}

/// Charges an account until it is dropped, which must be in the same poll. Then it restores the previous account, also after a panic.
pub(crate) struct Charging {
    outer: Option<Rc<dyn Account>>,
    began: Tick,
}

impl Charging {
    pub(crate) fn begin(account: Rc<dyn Account>) -> Charging {
        Charging { outer: CURRENT.replace(Some(account)), began: time::tick() }
    }
}

impl Drop for Charging {
    fn drop(&mut self) {
        CURRENT.replace(self.outer.take()).iter().for_each(|account| account.charge(nanoseconds(self.began)));
    }
}

/// Polls a future and adds the time of each poll to `into`, if it is set.
pub fn measured<F: Future + Unpin>(into: Option<Rc<Cell<u64>>>, mut future: F) -> impl Future<Output = F::Output> + Unpin {
    poll_fn(move |cx| {
        let Some(into) = &into else { return Pin::new(&mut future).poll(cx) };
        let began = time::tick();
        let polled = Pin::new(&mut future).poll(cx);
        into.set(into.get().saturating_add(nanoseconds(began)));
        polled
    })
}

fn nanoseconds(began: Tick) -> u64 {
    time::tick().ns_since(began)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use std::panic::{AssertUnwindSafe, catch_unwind};

    use futures_util::FutureExt;

    use super::*;

    #[derive(Default)]
    struct Sum(Cell<u64>);

    impl Account for Sum {
        fn charge(&self, ns: u64) {
            self.0.set(self.0.get() + ns);
        }
    }

    fn busy() {
        let began = Instant::now();
        while began.elapsed().as_micros() < 200 {}
    }

    #[test]
    fn whose_turn_it_is_is_charged_and_the_outer_one_comes_back() {
        let (outer, inner) = (Rc::new(Sum::default()), Rc::new(Sum::default()));
        let is_current = |sum: &Rc<Sum>| current().is_some_and(|now| std::ptr::addr_eq(Rc::as_ptr(&now), Rc::as_ptr(sum)));
        let nested = charged(
            inner.clone(),
            poll_fn(|_| {
                assert!(is_current(&inner));
                busy();
                std::task::Poll::Ready(())
            }),
        );
        let mut nested = nested;
        let whole = charged(
            outer.clone(),
            poll_fn(|cx| {
                assert!(is_current(&outer));
                let polled = Pin::new(&mut nested).poll(cx);
                assert!(is_current(&outer));
                polled
            }),
        );
        assert_eq!(whole.now_or_never(), Some(()));
        assert!(current().is_none());
        assert!(inner.0.get() >= 200_000 && outer.0.get() >= inner.0.get());
    }

    #[test]
    fn a_poll_that_panics_leaves_no_account_behind() {
        let sum = Rc::new(Sum::default());
        let failing = charged(sum, poll_fn(|_| -> std::task::Poll<()> { panic!("planted") }));
        assert!(catch_unwind(AssertUnwindSafe(|| failing.now_or_never())).is_err());
        assert!(current().is_none());
        let time = Rc::new(Cell::new(0));
        assert_eq!(measured(Some(time.clone()), std::future::ready(7).inspect(|_| busy())).now_or_never(), Some(7));
        assert!(time.get() >= 200_000);
    }
}
