//! `ByteDebt`: bytes that were transferred ahead of a rate, for the throttles of replicas that catch up. All shards of a node share it.
//!
//! The debt is kept in bytes and not as a time, so that a new rate applies to it at once.

use std::sync::{Mutex, PoisonError};

/// The debts of a node.
#[derive(Debug, Default)]
pub struct CatchUpDebts {
    /// Against `leader.replication.throttled.rate`.
    pub sent: ByteDebt,
    /// Against `follower.replication.throttled.rate`.
    pub received: ByteDebt,
}

/// Millionths of a byte, and the time in microseconds at which they were owed.
#[derive(Debug, Default)]
pub struct ByteDebt(Mutex<(u64, u64)>);

impl ByteDebt {
    /// Adds `bytes`, and returns the microseconds until everything is paid at `bytes_per_second`.
    pub fn add(&self, bytes: u32, bytes_per_second: u64, now_us: u64) -> u64 {
        let (debt, at_us) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let rate = bytes_per_second.max(1);
        *debt = debt.saturating_sub(now_us.saturating_sub(*at_us).saturating_mul(rate)).saturating_add(u64::from(bytes) * 1_000_000);
        *at_us = now_us.max(*at_us);
        debt.div_ceil(rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_debt_is_paid_at_the_current_rate_and_idle_time_is_not_saved() {
        let debt = ByteDebt::default();
        assert_eq!(debt.add(1000, 100, 60_000_000), 10_000_000);
        assert_eq!(debt.add(0, 100, 64_000_000), 6_000_000);
        assert_eq!(debt.add(0, 600, 64_000_000), 1_000_000);
        assert_eq!(debt.add(0, 600, 99_000_000), 0);
    }
}
