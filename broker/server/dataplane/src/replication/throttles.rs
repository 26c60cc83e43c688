//! `Throttles`: the node's two rates for replicas that catch up, and the pauses that follow from them.

use std::cell::Cell;
use std::sync::Arc;

use crate::config::Settings;
use crate::quota::byte_debt::{ByteDebt, CatchUpDebts};

/// Longest pause that is announced. It is determined again before it ends, so that a new rate takes effect.
pub(super) const PAUSE_MAX_US: u64 = 1_000_000;

/// A shard's view of the throttles. Without a rate, nothing is counted and no lock is taken.
pub(super) struct Throttles {
    debts: Arc<CatchUpDebts>,
    leader_rate: Cell<Option<i64>>,
    follower_rate: Cell<Option<i64>>,
}

impl Throttles {
    pub(super) fn new(debts: Arc<CatchUpDebts>) -> Throttles {
        Throttles { debts, leader_rate: Cell::new(None), follower_rate: Cell::new(None) }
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

fn pause_us(debt: &ByteDebt, bytes: u32, rate: Option<i64>, now_us: u64) -> u64 {
    rate.map_or(0, |rate| debt.add(bytes, rate.unsigned_abs(), now_us).min(PAUSE_MAX_US))
}
