//! `Changes`: the subscriptions of one replica connection whose partitions have changed, so that its work never depends on idle ones.

use std::cell::RefCell;
use std::collections::VecDeque;

use hashbrown::HashSet;

use crate::runtime::credits::WakerCell;

/// Names a subscription within its connection. The follower counts them up and never uses one twice.
pub type Number = u64;

/// Numbers in the order of their arrival, each at most once.
#[derive(Debug, Default)]
pub struct NumberQueue {
    order: VecDeque<Number>,
    members: HashSet<Number>,
}

impl NumberQueue {
    /// Adds a number at the end, unless it is waiting already.
    pub fn push(&mut self, number: Number) {
        if self.members.insert(number) {
            self.order.push_back(number);
        }
        self.check();
    }

    /// Takes the oldest number.
    pub fn pop(&mut self) -> Option<Number> {
        let number = self.order.pop_front()?;
        self.members.remove(&number);
        self.check();
        Some(number)
    }

    /// True if no number waits.
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    fn check(&self) {
        assert_eq!(self.order.len(), self.members.len(), "each waiting subscription is queued exactly once");
    }
}

/// Partitions add to it, and the task of the connection takes from it.
#[derive(Default)]
pub struct Changes {
    urgent: RefCell<NumberQueue>,
    deferred: RefCell<NumberQueue>,
    pub(crate) task: WakerCell,
}

impl Changes {
    /// Notes a change that the other node must learn at once.
    pub fn push(&self, number: Number) {
        self.urgent.borrow_mut().push(number);
        self.task.wake();
    }

    /// Notes a change that can wait for [`Changes::release_deferred`].
    pub fn defer(&self, number: Number) {
        self.deferred.borrow_mut().push(number);
    }

    /// Makes all deferred changes urgent.
    pub(crate) fn release_deferred(&self) {
        let (mut urgent, mut deferred) = (self.urgent.borrow_mut(), self.deferred.borrow_mut());
        while let Some(number) = deferred.pop() {
            urgent.push(number);
        }
    }

    /// Takes the oldest urgent change.
    pub fn pop(&self) -> Option<Number> {
        self.urgent.borrow_mut().pop()
    }

    /// True if there is no urgent change.
    pub fn is_empty(&self) -> bool {
        self.urgent.borrow().is_empty()
    }
}
