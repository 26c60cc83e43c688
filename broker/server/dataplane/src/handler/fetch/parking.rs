//! `Parking`: what wakes the fetches of one connection without news: their timer, and the broker's stop. Both outlast each fetch.

use std::rc::{Rc, Weak};
use std::task::Waker;

use crate::runtime::clock::Alarm;
use crate::shard::Shard;

/// The timer of a connection's fetches, and their wait for the broker's stop. Dropping it ends both.
pub(crate) struct Parking {
    alarm: Alarm,
    shard: Weak<Shard>,
    /// Its key among the waiters of `Shard::stopping`.
    stop_key: Option<u64>,
}

impl Parking {
    pub(crate) fn new(shard: &Rc<Shard>) -> Parking {
        Parking { alarm: Alarm::default(), shard: Rc::downgrade(shard), stop_key: None }
    }

    /// Call after each poll that has left a fetch waiting.
    #[inline]
    pub(crate) fn wake_by(&mut self, deadline_us: u64, waker: &Waker) {
        self.alarm.wake_by(deadline_us, waker);
    }

    /// Replaces the waker of an earlier call.
    pub(crate) fn wake_at_stop(&mut self, waker: &Waker) {
        self.forget_stop();
        self.stop_key = self.shard.upgrade().map(|shard| shard.stopping.watch(1, waker.clone()));
    }

    fn forget_stop(&mut self) {
        if let Some((key, shard)) = self.stop_key.take().zip(self.shard.upgrade()) {
            shard.stopping.unwatch(key);
        }
    }
}

impl Drop for Parking {
    fn drop(&mut self) {
        self.forget_stop();
    }
}
