//! Decides which deleted topics are no longer kept, and why. Pure; `shard/topic/deletion.rs` measures the times and the disks.

use std::time::Duration;

/// Most deletions that are noted. Beyond it the oldest ones end.
pub(crate) const DELETIONS_MAX: usize = 10_000;

/// What a node knows of the note of one deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The time since this node first saw the note, by its monotonic clock. The deletion is at least that old.
    pub waited: Duration,
    /// How long the note stays.
    pub delay: Duration,
    /// The partitions that it keeps; 0 if the topic was brought back.
    pub partitions: usize,
    /// It has records on a disk of this node that is short of space.
    pub takes_scarce_space: bool,
}

/// Why a deleted topic is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Its time is over.
    Expired,
    /// A disk is short of space.
    Space,
    /// There are too many partitions or deleted topics.
    Limit,
    /// The deleted topics take more than their share of a node's memory.
    Memory,
}

impl Reason {
    /// For the log.
    pub fn words(self) -> &'static str {
        match self {
            Reason::Expired => "file.delete.delay.ms has passed",
            Reason::Space => "a disk is short of space",
            Reason::Limit => "the cluster has too many partitions or deleted topics",
            Reason::Memory => {
                "the deleted topics have more partitions than deleted.topics.max.partitions, which follows this node's memory"
            }
        }
    }
}

/// The places of the notes that end now. `waiting` has the oldest first.
///
/// `excess_partitions` is what the cluster has beyond its limit, and `None` on a node that is not the controller. Such a node judges only
/// its own disks and its memory, which allows for `kept_max` partitions, so that one node's settings and count decide about the time.
pub fn due(waiting: &[Waiting], excess_partitions: Option<usize>, kept_max: usize) -> Vec<(usize, Reason)> {
    let is_controller = excess_partitions.is_some();
    let own_reason = |one: &Waiting| match one {
        _ if is_controller && one.waited >= one.delay => Some(Reason::Expired),
        _ if one.takes_scarce_space => Some(Reason::Space),
        _ => None,
    };
    let mut due = Vec::from_iter(waiting.iter().enumerate().filter_map(|(place, one)| Some((place, own_reason(one)?))));
    let mut freed: usize = due.iter().map(|(place, _)| waiting[*place].partitions).sum();
    let excess_kept = waiting.iter().map(|one| one.partitions).sum::<usize>().saturating_sub(kept_max);
    for (place, one) in waiting.iter().enumerate().filter(|(_, one)| own_reason(one).is_none()) {
        let frees = |excess: usize| freed < excess && one.partitions > 0;
        let is_beyond_limit = excess_partitions.is_some_and(|excess| frees(excess) || waiting.len() - due.len() > DELETIONS_MAX);
        if is_beyond_limit || frees(excess_kept) {
            due.push((place, if is_beyond_limit { Reason::Limit } else { Reason::Memory }));
            freed += one.partitions;
        }
    }
    due
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRESH: Waiting =
        Waiting { waited: Duration::from_millis(59_999), delay: Duration::from_secs(60), partitions: 3, takes_scarce_space: false };

    fn due(waiting: &[Waiting], excess_partitions: Option<usize>) -> Vec<(usize, Reason)> {
        super::due(waiting, excess_partitions, usize::MAX)
    }

    #[test]
    fn any_node_frees_the_oldest_that_its_memory_does_not_allow_for() {
        assert_eq!(super::due(&[FRESH; 3], None, 9), []);
        assert_eq!(super::due(&[FRESH; 3], None, 5), [(0, Reason::Memory), (1, Reason::Memory)]);
    }

    #[test]
    fn nothing_goes_early_and_only_the_controller_counts_the_time() {
        let old = Waiting { waited: FRESH.delay, ..FRESH };
        assert_eq!(due(&vec![FRESH; DELETIONS_MAX], Some(0)), []);
        assert_eq!(due(&[old, FRESH], None), []);
        assert_eq!(due(&[old, FRESH], Some(0)), [(0, Reason::Expired)]);
    }

    #[test]
    fn a_short_disk_frees_only_what_is_on_it() {
        assert_eq!(due(&[FRESH, Waiting { takes_scarce_space: true, ..FRESH }], None), [(1, Reason::Space)]);
    }

    #[test]
    fn a_limit_takes_the_oldest_and_no_more_than_it_needs() {
        let (returned, old) = (Waiting { partitions: 0, ..FRESH }, Waiting { waited: FRESH.delay, ..FRESH });
        assert_eq!(due(&[returned, FRESH, FRESH, FRESH], Some(4)), [(1, Reason::Limit), (2, Reason::Limit)]);
        assert_eq!(due(&[FRESH, old], Some(3)), [(1, Reason::Expired)]);
        assert_eq!(due(&vec![FRESH; DELETIONS_MAX + 1], Some(0)), [(0, Reason::Limit)]);
    }
}
