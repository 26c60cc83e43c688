//! `Throttles`: the node's two rates for replicas that catch up, the pauses that follow from them, and the pace that applies
//! without any setting.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::pace::{IDLE_US, NODE_CONNECTIONS, Rate, Requests, Waits};
use crate::config::Settings;
use crate::quota::byte_debt::{ByteDebt, CatchUpDebts};

/// Longest pause that is announced. It is determined again before it ends, so that a new rate takes effect.
const PAUSE_MAX_US: u64 = 1_000_000;

/// Shortest time between two additions of a shard to the node's numbers of requests.
const SHARED_EVERY_US: u64 = 50_000;

/// A shard's view of the throttles. Without a rate, nothing is counted and no lock is taken.
pub(super) struct Throttles {
    debts: Arc<CatchUpDebts>,
    leader_rate: Cell<Option<i64>>,
    follower_rate: Cell<Option<i64>>,
    waits: RefCell<Waits>,
    /// Requests that the other shards do not know yet, and when they are to learn of them.
    unshared: Cell<(Requests, u64)>,
    pace: RefCell<Rate>,
}

impl Throttles {
    pub(super) fn new(debts: Arc<CatchUpDebts>) -> Throttles {
        Throttles {
            debts,
            leader_rate: Cell::new(None),
            follower_rate: Cell::new(None),
            waits: RefCell::new(Waits::new()),
            unshared: Cell::default(),
            pace: RefCell::default(),
        }
    }

    /// Counts a produce request that has waited this long.
    pub(super) fn produced(&self, wait_us: u64, now_us: u64) {
        let (shared, (before, due_us)) = (&self.debts.producers, self.unshared.get());
        let is_slow = self.waits.borrow_mut().note(wait_us, now_us >= shared.disturbed_until_us.load(Relaxed), now_us);
        let requests = Requests { all: before.all + 1, slow: before.slow + u64::from(is_slow) };
        if now_us < due_us {
            return self.unshared.set((requests, due_us));
        }
        shared.all.fetch_add(requests.all, Relaxed);
        shared.slow.fetch_add(requests.slow, Relaxed);
        shared.active_until_us.store(now_us + IDLE_US, Relaxed);
        self.unshared.set((Requests::default(), now_us + SHARED_EVERY_US));
    }

    /// Bytes per second for a connection on which replicas catch up; `None` if the node has no producers.
    pub(super) fn pace(&self, now_us: u64) -> Option<u64> {
        let (shared, mut pace) = (&self.debts.producers, self.pace.borrow_mut());
        if now_us >= shared.active_until_us.load(Relaxed) {
            return None;
        }
        let rate = pace.get(Requests { all: shared.all.load(Relaxed), slow: shared.slow.load(Relaxed) }, now_us);
        // Not at every call, because all shards read it for each request.
        if !pace.is_stuck(now_us) && shared.disturbed_until_us.load(Relaxed) < now_us + IDLE_US / 2 {
            shared.disturbed_until_us.store(now_us + IDLE_US, Relaxed);
        }
        Some(rate * NODE_CONNECTIONS / self.debts.paced.load(Relaxed).max(NODE_CONNECTIONS))
    }

    /// Counts a connection among those that share the node's pace, until the result is dropped.
    pub(super) fn share_pace(&self) -> Paced<'_> {
        self.debts.paced.fetch_add(1, Relaxed);
        Paced(&self.debts)
    }

    pub(super) fn set_rates(&self, settings: &Settings) {
        self.leader_rate.set(settings.leader_replication_throttled_rate);
        self.follower_rate.set(settings.follower_replication_throttled_rate);
    }

    /// Counts bytes for a throttled replica.
    pub(super) fn sent(&self, bytes: u32, now_us: u64) {
        pause_us(&self.debts.sent, bytes, self.leader_rate.get(), now_us);
    }

    /// Counts bytes of a throttled replica.
    pub(super) fn received(&self, bytes: u32, now_us: u64) {
        pause_us(&self.debts.received, bytes, self.follower_rate.get(), now_us);
    }

    /// The time from which this node may send to throttled replicas again; 0 for at once.
    pub(super) fn sending_allowed_us(&self, now_us: u64) -> u64 {
        match pause_us(&self.debts.sent, 0, self.leader_rate.get(), now_us) {
            0 => 0,
            pause_us => now_us + pause_us,
        }
    }

    /// How long leaders must not send to this node's throttled replicas.
    pub(super) fn receiving_pause_us(&self, now_us: u64) -> u64 {
        pause_us(&self.debts.received, 0, self.follower_rate.get(), now_us)
    }
}

/// See [`Throttles::share_pace`].
pub(super) struct Paced<'a>(&'a CatchUpDebts);

impl Drop for Paced<'_> {
    fn drop(&mut self) {
        self.0.paced.fetch_sub(1, Relaxed);
    }
}

fn pause_us(debt: &ByteDebt, bytes: u32, rate: Option<i64>, now_us: u64) -> u64 {
    rate.map_or(0, |rate| debt.add(bytes, rate.unsigned_abs(), now_us).min(PAUSE_MAX_US))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_of_a_node_does_not_grow_with_its_shards() {
        let node = Arc::<CatchUpDebts>::default();
        let of_all = |count| {
            let shards: Vec<_> = (0..count).map(|_| Throttles::new(Arc::clone(&node))).collect();
            let _copying: Vec<_> = shards.iter().map(Throttles::share_pace).collect();
            shards[0].produced(100, 1);
            shards.iter().filter_map(|shard| shard.pace(2)).sum::<u64>()
        };
        assert_eq!([64, 2, 1].map(of_all), [16_000_000, 16_000_000, 8_000_000]);
    }
}
