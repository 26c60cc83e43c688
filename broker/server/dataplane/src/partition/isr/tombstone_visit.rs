//! `Visit`: when a slow follower has to return to the ISR of a compacted partition for a while. Pure.
//!
//! Compaction keeps all tombstones and markers while a replica is out of the ISR. A follower that stays slow must not make them pile up
//! for ever, so it returns once in `delete.retention.ms`. Caller: `eviction.rs`.

/// A visit ends after this time, also if the log was not due for compaction.
const VISIT_MAX_US: u64 = 600_000_000;
/// It lasts this long after the leader has begun a pass: two rounds of `log.cleaner.backoff.ms` by default, for those of the followers.
const AFTER_PASS_US: u64 = 30_000_000;

/// See the head of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::partition) enum Visit {
    /// All replicas are in sync.
    #[default]
    Needless,
    /// Deletions are held since this time.
    Awaited { since_us: u64 },
    /// No follower is kept out until this time. The log has had `passes` before.
    Running { passes: u32, until_us: u64 },
}

impl Visit {
    /// The state now. `passes` is `Log::deleting_passes`.
    #[must_use]
    pub(in crate::partition) fn after(self, holds_deletions: bool, passes: u32, delete_retention_us: u64, now_us: u64) -> Visit {
        match self {
            Visit::Running { passes: before, until_us } if now_us < until_us => {
                let until_us = if passes == before { until_us } else { until_us.min(now_us + AFTER_PASS_US) };
                Visit::Running { passes, until_us }
            }
            _ if !holds_deletions => Visit::Needless,
            Visit::Awaited { since_us } if now_us - since_us < delete_retention_us => self,
            Visit::Awaited { .. } => Visit::Running { passes, until_us: now_us + VISIT_MAX_US },
            Visit::Needless | Visit::Running { .. } => Visit::Awaited { since_us: now_us },
        }
    }

    pub(in crate::partition) fn is_running(self) -> bool {
        matches!(self, Visit::Running { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which visits begin and end, with a retention of an hour and a pass so many seconds into each visit.
    fn visits(pass_after: u64) -> Vec<u64> {
        let (mut visit, mut passes, mut changes) = (Visit::default(), 0, Vec::<u64>::new());
        for second in 0..8_000 {
            passes += u32::from(visit.is_running() && changes.last().map(|began| began + pass_after) == Some(second));
            let next = visit.after(!visit.is_running(), passes, 3_600_000_000, second * 1_000_000);
            changes.extend((next.is_running() != visit.is_running()).then_some(second));
            visit = next;
        }
        changes
    }

    #[test]
    fn a_visit_comes_once_in_the_retention_and_ends_soon_after_a_pass() {
        assert_eq!(visits(10), [3_600, 3_640, 7_241, 7_281]);
        assert_eq!(visits(9_999), [3_600, 4_200, 7_801]);
    }
}
