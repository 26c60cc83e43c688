//! `ConsumerCount`: how many connections of a shard have a subscription, and so may hold credits of the mesh between their fetches.

use std::cell::Cell;
use std::rc::Rc;

/// The number of `CountedConsumer`s that are alive.
#[derive(Debug, Default)]
pub struct ConsumerCount(Cell<usize>);

/// Counts as one consumer until it is dropped.
#[derive(Debug)]
pub(crate) struct CountedConsumer(Rc<ConsumerCount>);

impl ConsumerCount {
    /// Adds a consumer.
    pub(crate) fn enter(self: &Rc<Self>) -> CountedConsumer {
        self.0.set(self.0.get() + 1);
        CountedConsumer(Rc::clone(self))
    }

    #[inline]
    pub(crate) fn get(&self) -> usize {
        self.0.get()
    }
}

impl Drop for CountedConsumer {
    fn drop(&mut self) {
        let ConsumerCount(count) = &*self.0;
        count.set(count.get().checked_sub(1).expect("it was counted when it was made"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_guards_count() {
        let count = Rc::<ConsumerCount>::default();
        let (first, second, other_owner) = (count.enter(), count.enter(), Rc::clone(&count));
        assert_eq!(count.get(), 2);
        drop(first);
        assert_eq!(count.get(), 1);
        drop(second);
        assert_eq!(other_owner.get(), 0);
    }
}
