//! Decides whether a shard lends the pages of its tails to sockets, and how many. Pure. Caller: `spare.rs`.

use std::time::Duration;

use super::spare_plan::CHEAP_SLAB;
use crate::io::host_memory::HostMemory;
use crate::io::slabs::SLAB_BYTES;

/// A loan saves a nanosecond for so many bytes that are not copied into a socket.
const BYTES_PER_SAVED_NANOSECOND: u64 = 10;
/// With so many bytes waiting for new pages, the renewal does not keep up.
const UNRENEWED_BYTES_MAX: usize = 8 * SLAB_BYTES;
/// With less than this part of the memory available nothing is lent, because sockets can keep pages that no loan counts any more.
const AVAILABLE_PART: usize = 8;

/// What one round has shown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Round {
    pub(super) appended_bytes: u64,
    /// What senders would have borrowed. Each reader counts.
    pub(super) asked_bytes: u64,
    /// The CPU time of new pages for one slab.
    pub(super) renewal: Duration,
    pub(super) unrenewed_bytes: usize,
    pub(super) has_objective: bool,
}

impl Round {
    /// Whether further slabs should be lent. Each costs one renewal, however many read it.
    pub(super) fn pays(self) -> bool {
        let saved_ns = self.asked_bytes / BYTES_PER_SAVED_NANOSECOND;
        let spent_ns = self.renewal.as_nanos() * u128::from(self.appended_bytes) / SLAB_BYTES as u128;
        let breaks_objective = self.has_objective && self.renewal > CHEAP_SLAB;
        u128::from(saved_ns) >= spent_ns && !breaks_objective && self.unrenewed_bytes < UNRENEWED_BYTES_MAX
    }
}

/// The most memory that sockets and unread responses may hold of a shard with this budget and so much spare memory.
pub(super) fn lent_bytes_max(host: HostMemory, budget: usize, spare_bytes: usize) -> usize {
    if host.available < host.total / AVAILABLE_PART { 0 } else { (budget + spare_bytes) / 2 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dear_pages_need_more_readers_and_never_break_an_objective() {
        let round = |readers: u64, renewal_us| Round {
            appended_bytes: 100 << 20,
            asked_bytes: readers * (100 << 20),
            renewal: Duration::from_micros(renewal_us),
            ..Round::default()
        };
        assert_eq!([round(0, 800), round(1, 800), round(6, 10_000), round(12, 10_000)].map(Round::pays), [false, true, false, true]);
        assert_eq!([800, 10_000].map(|us| Round { has_objective: true, ..round(12, us) }.pays()), [true, false]);
        assert!(Round { appended_bytes: 0, ..round(0, 10_000) }.pays(), "a backlog at rest");
        assert!(!Round { unrenewed_bytes: UNRENEWED_BYTES_MAX, ..round(6, 800) }.pays());
    }

    #[test]
    fn a_node_that_is_short_of_memory_lends_nothing() {
        let of = |total, available| lent_bytes_max(HostMemory { total, available }, 60, 20);
        assert_eq!([of(800, 100), of(800, 99), of(0, 0)], [40, 0, 40]);
    }
}
