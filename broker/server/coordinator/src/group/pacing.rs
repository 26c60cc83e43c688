//! `Pacing`: when a group computes its target assignment, so that changes which come together share one (KIP-1263).
//!
//! A small group assigns each change at once, and so does a large one after a quiet interval. Further changes wait until the group has
//! been quiet for that interval again. Diverges: Kafka assigns once in each interval, so a long wave of joins costs many assignments.

/// A group with at most so many members and partitions or tasks is small: its assignment costs about as much as a request.
pub(super) const SMALL_MEMBERS: usize = 16;
const SMALL_PARTITIONS: usize = 256;
/// A group that never becomes quiet is assigned after so many intervals.
const INTERVALS_MAX: i64 = 5;
/// Members that wait for the assignment are not asked to return sooner than this.
pub(super) const WAIT_MIN_MS: i64 = 100;

/// For static members that return, a classic group writes about so many of its members in a millisecond at most.
const MEMBERS_WRITTEN_PER_MS: usize = 10;
const PAUSE_MAX_MS: usize = 1_000;

/// How long a classic group waits after such a write. It grows with the record, so that the cost per second does not.
pub(super) fn pause_after_record_ms(members: usize) -> i32 {
    if members <= SMALL_MEMBERS { 0 } else { (members / MEMBERS_WRITTEN_PER_MS).min(PAUSE_MAX_MS) as i32 }
}

/// The epochs of a group and of its target assignment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Epochs {
    pub(super) group: i32,
    pub(super) assignment: i32,
}

/// See the module documentation. Times are in ticks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Pacing {
    epochs: Option<Epochs>,
    /// When a change or an assignment last became durable. The time of its decision would count a slow assignment as quiet.
    changed_ms: Option<i64>,
    /// Since when the assignment is older than the group.
    outdated_ms: Option<i64>,
}

impl Pacing {
    /// Notes the epochs after a write.
    pub(super) fn written(&mut self, epochs: Epochs, now_ms: i64) {
        if self.epochs.replace(epochs) != Some(epochs) {
            self.changed_ms = Some(now_ms);
        }
        self.outdated_ms = (epochs.group > epochs.assignment).then(|| self.outdated_ms.unwrap_or(now_ms));
    }

    /// How long an outdated assignment still has to wait; `None` if it is due. `partitions` is only called for few members.
    pub(super) fn wait_ms(&self, members: usize, partitions: impl FnOnce() -> usize, interval_ms: i32, now_ms: i64) -> Option<i32> {
        let interval_ms = i64::from(interval_ms);
        let quiet_ms = self.changed_ms? + interval_ms;
        let due_ms = self.outdated_ms.map_or(quiet_ms, |since_ms| quiet_ms.min(since_ms + INTERVALS_MAX * interval_ms));
        if due_ms <= now_ms || members <= SMALL_MEMBERS && partitions() <= SMALL_PARTITIONS {
            return None;
        }
        // The change that is being decided starts a new interval, so an earlier heartbeat would mostly come in vain.
        i32::try_from(interval_ms.max(WAIT_MIN_MS)).ok()
    }
}

/// Spaces out work that visits a whole group, such as the check of its invariants, so that its cost per change does not grow with it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Sweep {
    changes: usize,
}

impl Sweep {
    /// Counts a change. True after each change of a small group, and in a larger one after as many changes as it has members.
    pub(super) fn is_due(&mut self, members: usize) -> bool {
        self.changes += 1;
        let is_due = members <= SMALL_MEMBERS || self.changes >= members;
        if is_due {
            self.changes = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_group_that_has_just_changed_waits() {
        let mut pacing = Pacing::default();
        assert_eq!(pacing.wait_ms(500, || 0, 1_000, 0), None);
        pacing.written(Epochs { group: 2, assignment: 2 }, 100);
        let waits = [(16, 256, 1_000, 100), (17, 1, 1_000, 1_099), (1, 257, 1_000, 100), (17, 1, 1_000, 1_100), (17, 1, 0, 100)];
        let waits = waits.map(|(members, partitions, interval_ms, now_ms)| pacing.wait_ms(members, || partitions, interval_ms, now_ms));
        assert_eq!(waits, [None, Some(1_000), Some(1_000), None, None]);
        pacing.written(Epochs { group: 2, assignment: 2 }, 1_050);
        assert_eq!(pacing.wait_ms(17, || 1, 1_000, 1_100), None, "members that reconcile change nothing");
    }

    #[test]
    fn steady_changes_do_not_put_the_assignment_off_for_ever() {
        let mut pacing = Pacing::default();
        let first_due = (0..100).find(|step| {
            pacing.written(Epochs { group: 3 + step, assignment: 2 }, 500 * i64::from(*step));
            pacing.wait_ms(100, || 0, 1_000, 500 * i64::from(*step)).is_none()
        });
        assert_eq!(first_due, Some(10));
    }
}
