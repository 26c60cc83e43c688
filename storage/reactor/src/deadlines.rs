//! The ordered deadlines of one shard with their wakers. The current time is an argument.
//!
//! There is one deadline per request in flight, long poll and sleeping task.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::task::Waker;

use hashbrown::HashMap;

/// Identifies a pending deadline. The number distinguishes deadlines with the same time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DeadlineKey {
    at_us: u64,
    number: u64,
}

/// The pending deadlines.
#[derive(Debug, Default)]
pub struct Deadlines {
    waiting: HashMap<DeadlineKey, Waker>,
    /// The earliest is always pending. Cleared ones stay until they are the earliest, or until they are the majority.
    order: BinaryHeap<Reverse<DeadlineKey>>,
    next_number: u64,
}

impl Deadlines {
    /// Sets a deadline, in microseconds of the caller's clock.
    pub fn set(&mut self, at_us: u64, waker: Waker) -> DeadlineKey {
        let key = DeadlineKey { at_us, number: self.next_number };
        self.next_number += 1;
        self.waiting.insert(key, waker);
        self.order.push(Reverse(key));
        key
    }

    /// Replaces the waker of a pending deadline.
    pub fn set_waker(&mut self, key: DeadlineKey, waker: &Waker) {
        if let Some(kept) = self.waiting.get_mut(&key) {
            kept.clone_from(waker);
        }
    }

    /// Whether a deadline has been neither cleared nor popped.
    pub fn is_pending(&self, key: DeadlineKey) -> bool {
        self.waiting.contains_key(&key)
    }

    /// Removes a deadline, if it is still pending.
    pub fn clear(&mut self, key: DeadlineKey) {
        self.remove(key);
    }

    fn remove(&mut self, key: DeadlineKey) -> Option<Waker> {
        let waker = self.waiting.remove(&key)?;
        if self.order.len() > 2 * self.waiting.len() {
            self.order.retain(|key| self.waiting.contains_key(&key.0));
        }
        while self.order.peek().is_some_and(|key| !self.waiting.contains_key(&key.0)) {
            self.order.pop();
        }
        Some(waker)
    }

    /// The earliest deadline.
    pub fn next_us(&self) -> Option<u64> {
        self.order.peek().map(|key| key.0.at_us)
    }

    /// Removes and returns the earliest deadline if it has passed.
    pub fn pop_due(&mut self, now_us: u64) -> Option<Waker> {
        let due = self.order.peek().filter(|key| key.0.at_us <= now_us)?;
        self.remove(due.0)
    }

    /// Number of pending deadlines.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// True if no deadline is pending.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_come_due_in_order_and_only_once() {
        let mut deadlines = Deadlines::default();
        let late = deadlines.set(30, Waker::noop().clone());
        deadlines.set(10, Waker::noop().clone());
        let same = deadlines.set(10, Waker::noop().clone());
        assert_eq!(deadlines.next_us(), Some(10));
        assert!(deadlines.pop_due(9).is_none());
        deadlines.clear(same);
        deadlines.clear(same);
        assert_eq!(deadlines.len(), 2);
        assert!(deadlines.pop_due(10).is_some());
        assert!(deadlines.pop_due(29).is_none());
        assert_eq!(deadlines.next_us(), Some(30));
        assert!(deadlines.pop_due(31).is_some());
        deadlines.set_waker(late, Waker::noop());
        assert!(deadlines.is_empty(), "a deadline that has come stays away");
        assert_eq!(deadlines.next_us(), None);
    }
}
