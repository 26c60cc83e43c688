//! `Allowance`: turns a rate into the pieces that one connection sends to replicas that catch up. Pure.
//!
//! The rate is the connection's part of the node's budget for background work (`quota/budget.rs`).

/// Smallest piece that is sent, unless less is missing.
pub(super) const PACED_BYTES: u32 = 128 << 10;
/// Most bytes that a connection saves up from its rate, and from new records.
const SAVED_MAX: (i64, i64) = (512 << 10, 64 << 20);

/// The bytes that one connection may send to replicas that catch up.
#[derive(Default)]
pub(super) struct Allowance {
    /// Bytes per second; `None` for no limit.
    rate: Option<u64>,
    bytes: i64,
    at_us: u64,
}

impl Allowance {
    /// Adds what the rate has allowed until now, and goes on with another one.
    pub(super) fn set_rate(&mut self, rate: Option<u64>, now_us: u64) {
        let earned = self.rate.map_or(0, |rate| rate * (now_us - self.at_us).min(1_000_000) / 1_000_000) as i64;
        (self.rate, self.bytes, self.at_us) = (rate, (self.bytes + earned).min(self.bytes.max(SAVED_MAX.0)), now_us);
        assert!(self.bytes <= SAVED_MAX.1, "a connection has saved up {} bytes", self.bytes);
    }

    /// Counts bytes that were sent, and those by which their log has grown meanwhile. So a copy ends, however much is produced.
    pub(super) fn spend(&mut self, sent: u32, grown: u64) {
        if self.rate.is_some() {
            self.bytes = (self.bytes.saturating_add_unsigned(grown) - i64::from(sent)).min(SAVED_MAX.1);
        }
    }

    pub(super) fn is_limited(&self) -> bool {
        self.rate.is_some()
    }

    /// When the next piece is allowed.
    pub(super) fn due_us(&self) -> u64 {
        match (self.rate, u64::try_from(i64::from(PACED_BYTES) - self.bytes)) {
            (Some(rate), Ok(missing @ 1..)) => self.at_us + (missing * 1_000_000).div_ceil(rate).min(1_000_000),
            _ => 0,
        }
    }

    /// The size of that piece.
    pub(super) fn piece(&self, most: u32) -> u32 {
        self.rate.map_or(most, |_| self.bytes.clamp(PACED_BYTES.into(), most.into()) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_records_come_on_top_of_the_rate() {
        let mut allowance = Allowance::default();
        allowance.set_rate(Some(u64::from(PACED_BYTES) * 10), 0);
        assert_eq!(allowance.due_us(), 100_000);
        allowance.set_rate(Some(u64::from(PACED_BYTES) * 10), 100_000);
        assert_eq!((allowance.due_us(), allowance.piece(1 << 20)), (0, PACED_BYTES));
        allowance.spend(PACED_BYTES, u64::from(PACED_BYTES) * 2);
        assert_eq!((allowance.due_us(), allowance.piece(1 << 20)), (0, 2 * PACED_BYTES));
        allowance.spend(3 * PACED_BYTES, 0);
        assert_eq!(allowance.due_us(), 300_000);
        allowance.set_rate(None, 100_000);
        assert_eq!((allowance.due_us(), allowance.piece(1 << 20)), (0, 1 << 20));
    }
}
