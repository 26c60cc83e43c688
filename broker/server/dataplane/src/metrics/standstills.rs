//! `StandstillSums`: a node's standstills of the last 15 minutes, by interval, shard and cause. Pure.

use std::collections::BTreeMap;

use coreline_health::latency::samples::{KEPT_MS, Standstill, StandstillCause};

use super::history::interval_of;

/// At most one row for each interval, shard and cause.
#[derive(Debug, Default)]
pub(crate) struct StandstillSums(BTreeMap<(i64, u16, StandstillCause), Standstill>);

impl StandstillSums {
    /// Adds one that ended at this time.
    pub(crate) fn add(&mut self, ended_ms: i64, shard: u16, cause: StandstillCause, length_us: u64) {
        let at_ms = interval_of(ended_ms);
        let one = Standstill { shard, cause, count: 1, total_us: length_us, longest_us: length_us };
        let rows = self.0.len();
        self.0.entry((at_ms, shard, cause)).and_modify(|sum| add_to(sum, &one)).or_insert(one);
        if self.0.len() > rows {
            // In both directions, because the clock may be set back.
            self.0.retain(|(other_ms, ..), _| (other_ms - at_ms).abs() <= KEPT_MS);
        }
    }

    /// The sums over the intervals that begin at the chosen times, by shard and cause.
    pub(crate) fn within(&self, is_chosen: impl Fn(i64) -> bool) -> Vec<Standstill> {
        let mut sums = BTreeMap::new();
        for (_, row) in self.0.iter().filter(|((at_ms, ..), _)| is_chosen(*at_ms)) {
            sums.entry((row.shard, row.cause)).and_modify(|sum| add_to(sum, row)).or_insert(*row);
        }
        sums.into_values().collect()
    }
}

fn add_to(sum: &mut Standstill, more: &Standstill) {
    sum.count = sum.count.saturating_add(more.count);
    sum.total_us += more.total_us;
    sum.longest_us = sum.longest_us.max(more.longest_us);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standstills_add_up_within_a_window_and_old_ones_go() {
        let mut sums = StandstillSums::default();
        for (ended_ms, length_us) in [(4_000, 900), (6_000, 500), (7_000, 200), (12_000, 100)] {
            sums.add(ended_ms, 1, StandstillCause::Stop, length_us);
        }
        let stops = Standstill { shard: 1, cause: StandstillCause::Stop, count: 3, total_us: 800, longest_us: 500 };
        assert_eq!(sums.within(|at_ms| at_ms >= 5_000), [stops]);
        sums.add(KEPT_MS + 10_000, 0, StandstillCause::CpuQuota, 1);
        assert_eq!(sums.within(|_| true).iter().map(|row| row.total_us).collect::<Vec<_>>(), [1, 100]);
    }
}
