//! `AppendQueue`: a lock for tasks of one shard that is granted first come, first served.
//!
//! The order is fixed when [`AppendQueue::enter`] is called, not when the future is first polled. Each step takes logarithmic time.
//! Single-threaded; the number of requests in flight limits the queue.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

#[derive(Debug, Default)]
struct Entries {
    next_number: u64,
    /// By number; the first one holds the lock or may take it.
    open: BTreeMap<u64, Option<Waker>>,
}

impl Entries {
    fn is_first(&self, number: u64) -> bool {
        self.open.first_key_value().is_some_and(|(first, _)| *first == number)
    }

    fn leave(&mut self, number: u64) {
        let was_first = self.is_first(number);
        self.open.remove(&number);
        if was_first && let Some((_, Some(waker))) = self.open.first_key_value() {
            waker.wake_by_ref();
        }
    }
}

/// The lock; clones share the queue.
#[derive(Clone, Debug, Default)]
pub struct AppendQueue {
    entries: Rc<RefCell<Entries>>,
}

/// An entry of the queue; resolves when it is first. Dropping it leaves the queue.
#[derive(Debug)]
#[must_use = "dropping it leaves the queue"]
pub struct Enter {
    entries: Rc<RefCell<Entries>>,
    /// `None` once it has resolved.
    number: Option<u64>,
}

/// Holds the lock; dropping it lets the next one enter.
#[derive(Debug)]
pub struct Inside {
    entries: Rc<RefCell<Entries>>,
    number: u64,
}

impl AppendQueue {
    /// Joins the end of the queue.
    pub fn enter(&self) -> Enter {
        let mut entries = self.entries.borrow_mut();
        let number = entries.next_number;
        entries.next_number += 1;
        entries.open.insert(number, None);
        Enter { entries: Rc::clone(&self.entries), number: Some(number) }
    }

    /// Number of entries, including the holder of the lock.
    pub fn len(&self) -> usize {
        self.entries.borrow().open.len()
    }

    /// True if the lock is free and nothing waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Future for Enter {
    type Output = Inside;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Inside> {
        let number = self.number.expect("not polled after it resolved");
        if self.entries.borrow().is_first(number) {
            self.number = None;
            return Poll::Ready(Inside { entries: Rc::clone(&self.entries), number });
        }
        self.entries.borrow_mut().open.insert(number, Some(cx.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Enter {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.entries.borrow_mut().leave(number);
        }
    }
}

impl Drop for Inside {
    fn drop(&mut self) {
        self.entries.borrow_mut().leave(self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;

    #[test]
    fn entries_are_served_in_the_order_in_which_they_were_made() {
        block_on(async {
            let gate = AppendQueue::default();
            let (first, mut second, mut third) = (gate.enter(), gate.enter(), gate.enter());
            assert!(poll_once(&mut third).await.is_none(), "polled first, but third in line");
            assert!(poll_once(&mut second).await.is_none());
            let inside = first.await;
            assert!(poll_once(&mut second).await.is_none());
            drop(inside);
            let inside = second.await;
            drop(third);
            drop(inside);
            assert!(gate.is_empty());
        });
    }

    #[test]
    fn one_who_gives_up_lets_the_next_in() {
        block_on(async {
            let gate = AppendQueue::default();
            let first = gate.enter();
            let mut second = gate.enter();
            assert!(poll_once(&mut second).await.is_none());
            drop(first);
            let _inside = second.await;
            assert_eq!(gate.len(), 1);
        });
    }
}
