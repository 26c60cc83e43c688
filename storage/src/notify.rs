//! A wake-up for tasks of one shard: "something has changed since generation n".
//!
//! Single-threaded. A waiter reads `generation`, checks its condition, then awaits `changed(generation)`: a change in between is never
//! missed.

use std::cell::Cell;

use crate::signal::Signal;

/// The wake-up.
#[derive(Default)]
pub(crate) struct Notify {
    generation: Cell<u64>,
    signal: Signal,
}

impl Notify {
    /// Number of changes so far.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Wakes all waiting tasks.
    pub(crate) fn notify(&self) {
        self.generation.set(self.generation.get() + 1);
        self.signal.notify();
    }

    /// Waits until the generation is not `since` any more.
    pub(crate) fn changed(&self, since: u64) -> impl Future<Output = ()> {
        self.signal.until(move || (self.generation.get() != since).then_some(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, poll_once};

    #[test]
    fn a_change_before_the_wait_is_not_missed() {
        let notify = Notify::default();
        let since = notify.generation();
        assert!(block_on(poll_once(notify.changed(since))).is_none());
        notify.notify();
        assert!(block_on(poll_once(notify.changed(since))).is_some());
        assert!(block_on(poll_once(notify.changed(notify.generation()))).is_none());
    }
}
