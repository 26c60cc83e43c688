//! `Aside`: a part of a busy task that rarely has work, and is polled only after it was woken.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

const WOKEN: u8 = 1;
/// The task is running and is about to look, so it needs no wake-up.
const EXPECTED: u8 = 2;

/// See the head of the file.
pub(crate) struct Aside<F> {
    part: F,
    news: Arc<News>,
    waker: Waker,
}

struct News {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for News {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) == 0 {
            self.task.wake();
        }
    }
}

impl<F: Future + Unpin> Aside<F> {
    pub(crate) fn new(part: F) -> Aside<F> {
        let news = Arc::new(News { state: AtomicU8::new(WOKEN), task: AtomicWaker::new() });
        Aside { part, waker: Waker::from(Arc::clone(&news)), news }
    }

    /// Announces a poll in this turn of the task. What the task does until then does not wake it again.
    pub(crate) fn expect(&self) {
        self.news.state.fetch_or(EXPECTED, Ordering::AcqRel);
    }
}

impl<F: Future + Unpin> Future for Aside<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Aside { part, news, waker } = &mut *self;
        news.task.register(context.waker());
        if news.state.swap(0, Ordering::AcqRel) & WOKEN == 0 {
            return Poll::Pending;
        }
        Pin::new(part).poll(&mut Context::from_waker(waker))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::sync::atomic::AtomicUsize;

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn each_wake_up_brings_one_poll_and_wakes_the_task_unless_that_is_about_to_look() {
        let (polls, kept) = (Cell::new(0), RefCell::new(Waker::noop().clone()));
        let mut aside = Aside::new(std::future::poll_fn(|context| {
            polls.set(polls.get() + 1);
            kept.replace(context.waker().clone());
            Poll::<()>::Pending
        }));
        let wakes = Arc::new(Count(AtomicUsize::new(0)));
        let task = Waker::from(Arc::clone(&wakes));
        let mut turn = |is_expected: bool, is_woken: bool| {
            if is_expected {
                aside.expect();
            }
            if is_woken {
                kept.borrow().wake_by_ref();
            }
            assert!(Pin::new(&mut aside).poll(&mut Context::from_waker(&task)).is_pending());
            (polls.get(), wakes.0.load(Ordering::Relaxed))
        };
        let turns = [(false, false), (false, false), (false, true), (true, true), (true, false), (false, true)];
        assert_eq!(turns.map(|(is_expected, is_woken)| turn(is_expected, is_woken)), [(1, 0), (1, 0), (2, 1), (3, 1), (3, 1), (4, 2)]);
    }
}
