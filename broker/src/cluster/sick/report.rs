//! `Evidence`: what a node's heartbeat says of its own progress and of its peers'. `Collector` makes it from the node's signs. Pure.
//!
//! Only what has lasted is reported, so a new controller can judge by the first heartbeats that it gets.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use coreline_wire::ids::BrokerId;
use serde::{Deserialize, Serialize};

/// Most nodes in each list, so that a heartbeat passes where large packets do not.
const NAMED_MAX: usize = 32;
/// A node that is late now and then is reported if that happens in so many different seconds,
const LATE_SECONDS: usize = 4;
/// within this time.
const LATE_WITHIN: Duration = Duration::from_secs(6);
/// A disk that is silent for this long is slow.
pub(super) const DISK_SLOW: Duration = Duration::from_millis(250);
/// And for this long, it hangs.
pub(super) const DISK_HUNG: Duration = Duration::from_secs(1);
/// A disk is still called slow for this long, because most looks fall between its calls.
const DISK_SLOW_FOR: Duration = Duration::from_secs(4);

/// The order of the fields is the format between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cluster) struct Evidence {
    /// The node asks to be fenced, because a shard is stuck or its process ends.
    pub(in crate::cluster) is_withdrawn: bool,
    pub(super) stuck_shard: Option<u16>,
    pub(super) disk: DiskState,
    /// It has applied no metadata for a session, although the controller has more.
    pub(super) has_stalled_metadata: bool,
    /// The nodes whose replicas store records later than their peers, in the partitions that this node leads. It may name itself.
    pub(super) late: Vec<BrokerId>,
    /// The nodes that its small packets reach, and its full-size ones do not.
    pub(super) drops_large: Vec<BrokerId>,
}

/// How a node's disks answer. It names the cause of lateness, and is no reason for a verdict by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DiskState {
    #[default]
    Quick,
    Slow,
    Hung,
    /// One of several hangs, and will take only its own replicas offline.
    OneHung,
}

/// When lateness counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Less does not.
    pub(super) floor: Duration,
    /// This much does at once.
    pub(super) standstill: Duration,
    pub(super) session: Duration,
}

impl Limits {
    /// Who allows a node a longer silence allows it more lateness too. A latency objective lowers the floor.
    pub(super) fn new(session: Duration, objective: Option<Duration>) -> Limits {
        let session = session.max(Duration::from_secs(3));
        let by_objective = objective.map_or(Duration::MAX, |objective| (10 * objective).max(session / 15));
        Limits { floor: by_objective.min(session / 8), standstill: session / 2, session }
    }
}

/// The node's memory of its last few seconds.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Collector {
    /// When each node was late, at most once in a second.
    late_at: BTreeMap<BrokerId, VecDeque<Instant>>,
    disk_slow_at: Option<Instant>,
    /// The applied entry, and since when the node has known of later ones.
    behind: Option<(u64, Instant)>,
}

impl Collector {
    /// The nodes to report. `seen` is how late each was since the last call, beyond what its distance explains.
    pub(super) fn late(&mut self, seen: &BTreeMap<BrokerId, Duration>, limits: Limits, now: Instant) -> Vec<BrokerId> {
        self.late_at.values_mut().for_each(|times| times.retain(|at| now - *at < LATE_WITHIN));
        self.late_at.retain(|_, times| !times.is_empty());
        for (node, _) in seen.iter().filter(|(_, by)| **by >= limits.floor) {
            let times = self.late_at.entry(*node).or_default();
            if times.back().is_none_or(|last| now - *last >= Duration::from_secs(1)) {
                times.push_back(now);
            }
        }
        let has_lasted =
            |(node, times): &(&BrokerId, &VecDeque<Instant>)| times.len() >= LATE_SECONDS || seen.get(node) >= Some(&limits.standstill);
        self.late_at.iter().filter(has_lasted).map(|(node, _)| *node).take(NAMED_MAX).collect()
    }

    /// The state of disks that have been silent for so long.
    pub(super) fn disk(&mut self, silence: Duration, has_other_disks: bool, now: Instant) -> DiskState {
        if silence >= DISK_SLOW {
            self.disk_slow_at = Some(now);
        }
        match silence >= DISK_HUNG {
            true if has_other_disks => DiskState::OneHung,
            true => DiskState::Hung,
            false if self.disk_slow_at.is_some_and(|at| now - at < DISK_SLOW_FOR) => DiskState::Slow,
            false => DiskState::Quick,
        }
    }

    /// True if the node has stayed at entry `applied` for a session, while the controller had more.
    pub(super) fn has_stalled_metadata(&mut self, applied: u64, of_controller: u64, limits: Limits, now: Instant) -> bool {
        let known = self.behind.filter(|(entry, _)| *entry == applied);
        self.behind = known.or(Some((applied, now))).filter(|_| applied < of_controller);
        self.behind.is_some_and(|(_, since)| now - since >= limits.session)
    }
}

/// At most as many nodes as a heartbeat names.
pub(super) fn some_of(nodes: impl Iterator<Item = BrokerId>) -> Vec<BrokerId> {
    nodes.take(NAMED_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEAT: Duration = Duration::from_millis(500);

    fn limits() -> Limits {
        Limits::new(Duration::from_secs(3), None)
    }

    /// The first of 60 heartbeats that names a node which is late by `late_ms(beat)`.
    fn first_report(limits: Limits, late_ms: impl Fn(u32) -> u64) -> Option<u32> {
        let (mut collector, start) = (Collector::default(), coreline_dataplane::time::now());
        let seen = |beat| BTreeMap::from([(BrokerId::new(3), Duration::from_millis(late_ms(beat)))]);
        (0..60).find(|beat| !collector.late(&seen(*beat), limits, start + BEAT * *beat).is_empty())
    }

    #[test]
    fn lateness_is_reported_if_it_is_long_or_keeps_coming() {
        assert_eq!(first_report(limits(), |beat| 500 * u64::from(beat)), Some(3), "a hang");
        assert_eq!(first_report(limits(), |_| 500), Some(6), "a slow disk");
        assert_eq!(first_report(limits(), |_| 250), None, "below the floor");
        assert_eq!(first_report(limits(), |beat| if beat % 20 < 4 { 1_000 } else { 0 }), None, "two bad seconds in ten");
        assert_eq!(first_report(Limits::new(Duration::from_secs(3), Some(Duration::from_millis(10))), |_| 250), Some(6));
        assert_eq!(first_report(Limits::new(Duration::from_secs(60), None), |_| 5_000), None, "a patient cluster");
    }

    #[test]
    fn metadata_stand_still_only_while_the_node_is_behind_and_applies_nothing() {
        let first = |applied: fn(u64) -> u64| {
            let (mut collector, start) = (Collector::default(), coreline_dataplane::time::now());
            (0..60).find(|beat| collector.has_stalled_metadata(applied((*beat).into()), 100, limits(), start + BEAT * *beat))
        };
        assert_eq!([first(|_| 100), first(|beat| beat), first(|beat| beat.min(10))], [None, None, Some(16)]);
    }

    #[test]
    fn the_largest_heartbeat_is_a_small_packet() {
        let most = some_of((0..1_000).map(|less| BrokerId::new(i32::MAX - less)));
        let evidence = Evidence { late: most.clone(), drops_large: most, ..Evidence::default() };
        assert!(postcard::to_stdvec(&evidence).unwrap().len() < 400);
    }
}
