//! `Clocks`: what the clocks of the nodes show, and which time of day this node goes by. Pure. `apply.rs` applies it.
//!
//! Each clock is kept as its *origin*: the time that it showed when this node's monotonic clock began, in microseconds. So no reading
//! changes when this node's own clock jumps, and that of a node which is down still counts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coreline_dataplane::time::Origins;
use coreline_health::health::clocks::{AGREE_WITHIN_MS, DISPUTE_MAX_MS};
use coreline_wire::ids::BrokerId;

/// A probe that took longer says too little of the other clock.
const ROUND_TRIP_MAX_US: i64 = 2_000_000;
/// Two readings of this node's own clock differ by less unless it was set.
const OWN_JITTER_US: u64 = 1_000;
/// The end of the year 9999. Later answers count as this, so that no sum overflows.
const TIME_MAX_MS: i64 = 253_402_300_799_999;

/// The readings of this node's clock and of the others.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Clocks {
    own_us: i64,
    others: BTreeMap<BrokerId, Heard>,
}

/// What the probes have learned of another node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heard {
    Origin(i64),
    /// No probe has been answered yet.
    Silence,
}

/// Another node in the metadata.
#[derive(Clone, Copy, Debug)]
pub(super) struct Other {
    pub(super) id: BrokerId,
    pub(super) is_live: bool,
}

/// The decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum ClockStatus {
    /// There is no other node.
    Alone,
    /// A node that should answer has not yet.
    Unheard,
    /// Most clocks agree with this node's, or none that is known contradicts it.
    Confirmed,
    /// Most clocks agree with this origin, and this node's does not.
    Outvoted { origin_us: i64 },
    /// The clocks differ, and no majority agrees.
    Disputed { earliest_us: i64, latest_us: i64 },
}

impl Clocks {
    /// Takes a reading of this node's own clock.
    pub(super) fn read_own(&mut self, origin_us: i64) {
        // Otherwise the time of day could go back by the error of a reading.
        if origin_us.abs_diff(self.own_us) >= OWN_JITTER_US {
            self.own_us = origin_us;
        }
    }

    /// Takes the answer to a probe that was under way during `between_us` on the monotonic clock.
    pub(in crate::cluster) fn hear(&mut self, id: BrokerId, shown_ms: i64, between_us: RangeInclusive<i64>) {
        let (sent_us, answered_us) = between_us.into_inner();
        if !(0..=ROUND_TRIP_MAX_US).contains(&(answered_us - sent_us)) {
            return self.note_attempt(id);
        }
        let shown_us = shown_ms.clamp(0, TIME_MAX_MS) * 1_000;
        let least_us = shown_us - answered_us;
        // The answer is rounded down to milliseconds.
        let most_us = shown_us + 999 - sent_us;
        let origin_us = match self.others.get(&id) {
            // A slow probe then moves nothing, and a quick one corrects what a slow one has left.
            Some(Heard::Origin(known_us)) => (*known_us).clamp(least_us, most_us),
            _ => least_us.midpoint(most_us),
        };
        self.others.insert(id, Heard::Origin(origin_us));
    }

    /// Notes that a probe was tried, with or without an answer.
    pub(in crate::cluster) fn note_attempt(&mut self, id: BrokerId) {
        self.others.entry(id).or_insert(Heard::Silence);
    }

    /// Forgets a node that has left the cluster.
    pub(in crate::cluster) fn forget(&mut self, id: BrokerId) {
        self.others.remove(&id);
    }

    /// Decides. `is_only_voter` says that this node can be in the cluster without reaching any other.
    pub(super) fn judge(&self, others: &[Other], is_only_voter: bool) -> ClockStatus {
        if others.is_empty() {
            return ClockStatus::Alone;
        }
        let mut origins = vec![self.own_us];
        let mut is_one_awaited = false;
        for other in others {
            match self.others.get(&other.id) {
                Some(Heard::Origin(origin_us)) => origins.push(*origin_us),
                Some(Heard::Silence) => is_one_awaited |= other.is_live,
                None => is_one_awaited = true,
            }
        }
        let nodes = others.len() + 1;
        let agree = |one_us: i64, other_us: i64| one_us.abs_diff(other_us) <= AGREE_WITHIN_MS * 1_000;
        let has_majority = |origin_us: &i64| 2 * origins.iter().filter(|other_us| agree(*origin_us, **other_us)).count() > nodes;
        if has_majority(&self.own_us) {
            return ClockStatus::Confirmed;
        }
        let mut backed = Vec::from_iter(origins.iter().copied().filter(has_majority));
        backed.sort_unstable();
        if let Some(&origin_us) = backed.get(backed.len() / 2) {
            return ClockStatus::Outvoted { origin_us };
        }
        // This node has registered with the help of another, whatever its metadata say of that one.
        let is_cut_off = origins.len() == 1 && !is_only_voter;
        if is_one_awaited || is_cut_off {
            return ClockStatus::Unheard;
        }
        if origins.iter().all(|origin_us| agree(self.own_us, *origin_us)) {
            return ClockStatus::Confirmed;
        }
        let earliest_us = origins.iter().copied().fold(self.own_us, i64::min);
        let latest_us = origins.iter().copied().fold(self.own_us, i64::max);
        ClockStatus::Disputed { earliest_us, latest_us }
    }

    /// The time that a node in this standing goes by; `None` is the system's clock.
    pub(super) fn origins(&self, standing: ClockStatus) -> Option<Origins> {
        let certain = |origin_us| Origins { now_us: origin_us, earliest_us: Some(origin_us), latest_us: origin_us };
        match standing {
            ClockStatus::Alone => None,
            ClockStatus::Unheard => Some(Origins { earliest_us: None, ..certain(self.own_us) }),
            ClockStatus::Confirmed => Some(certain(self.own_us)),
            ClockStatus::Outvoted { origin_us } => Some(certain(origin_us)),
            ClockStatus::Disputed { earliest_us, latest_us } => {
                // Compaction also stamps tombstones with the earliest time, so they go that much too soon if that clock is the wrong one.
                let is_usable = latest_us.abs_diff(earliest_us) <= DISPUTE_MAX_MS * 1_000;
                Some(Origins { now_us: self.own_us, earliest_us: is_usable.then_some(earliest_us), latest_us })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;
    const ID: BrokerId = BrokerId::new(1);

    #[derive(Clone, Copy, Debug)]
    enum Peer {
        /// Its origin in seconds.
        At(i64),
        Untried,
        SilentAndLive,
        Down,
    }
    use Peer::*;

    fn judged(own_s: i64, peers: &[Peer], is_only_voter: bool) -> (ClockStatus, Option<Origins>) {
        let mut clocks = Clocks::default();
        clocks.read_own(own_s * SECOND);
        let mut others = Vec::new();
        for (id, peer) in (1..).map(BrokerId::new).zip(peers) {
            match peer {
                At(seconds) => _ = clocks.others.insert(id, Heard::Origin(seconds * SECOND)),
                Untried => {}
                SilentAndLive | Down => clocks.note_attempt(id),
            }
            others.push(Other { id, is_live: !matches!(peer, Down) });
        }
        let standing = clocks.judge(&others, is_only_voter);
        (standing, clocks.origins(standing))
    }

    #[test]
    fn a_node_keeps_its_own_clock_unless_a_majority_of_all_nodes_contradicts_it() {
        let outvoted = |seconds| ClockStatus::Outvoted { origin_us: seconds * SECOND };
        let disputed = |earliest, latest| ClockStatus::Disputed { earliest_us: earliest * SECOND, latest_us: latest * SECOND };
        for (own, peers, expected) in [
            (600, &[][..], ClockStatus::Alone),
            (4, &[At(0), At(0)], ClockStatus::Confirmed),
            (0, &[At(600), At(1)], ClockStatus::Confirmed),
            (0, &[At(1), Untried], ClockStatus::Confirmed),
            (0, &[At(1), Down, Down], ClockStatus::Confirmed),
            (600, &[At(0), At(0)], outvoted(0)),
            (-600, &[At(0), At(2), At(1), At(900)], outvoted(1)),
            (600, &[Untried, Untried], ClockStatus::Unheard),
            (600, &[At(0), SilentAndLive], ClockStatus::Unheard),
            (600, &[Down, Down], ClockStatus::Unheard),
            (600, &[At(0)], disputed(0, 600)),
            (0, &[At(600), Down], disputed(0, 600)),
            (0, &[At(600), At(600), At(0)], disputed(0, 600)),
            (0, &[At(600), At(600), Down, Down], disputed(0, 600)),
        ] {
            assert_eq!(judged(own, peers, false).0, expected, "{own} {peers:?}");
        }
        assert_eq!(judged(600, &[Down, Down], true).0, ClockStatus::Confirmed, "the only voter may be all that is left");
    }

    #[test]
    fn without_a_majority_things_expire_by_the_earliest_clock_or_not_at_all() {
        let origins = |own, peer| judged(own, &[peer], true).1.unwrap();
        assert_eq!(origins(30, At(0)), Origins { now_us: 30 * SECOND, earliest_us: Some(0), latest_us: 30 * SECOND });
        assert_eq!(origins(0, At(600)), Origins { now_us: 0, earliest_us: None, latest_us: 600 * SECOND });
        assert_eq!(origins(0, Untried).earliest_us, None);
        assert_eq!(judged(600, &[], false).1, None);
    }

    #[test]
    fn a_reading_moves_only_as_far_as_a_probe_proves() {
        let mut clocks = Clocks::default();
        let mut after = |shown_ms, between_us| {
            clocks.hear(ID, shown_ms, between_us);
            clocks.others[&ID]
        };
        assert_eq!(after(9_000, 0..=60 * SECOND), Heard::Silence, "this process was paused");
        assert_eq!(after(100_000, 0..=1_001), Heard::Origin(100 * SECOND - 1));
        assert_eq!(after(101_000, SECOND..=2 * SECOND), Heard::Origin(100 * SECOND - 1), "the answer was slow");
        assert_eq!(after(703_000, 3 * SECOND..=3 * SECOND), Heard::Origin(700 * SECOND), "that clock has jumped");
        assert_eq!(after(i64::MAX, 0..=0), Heard::Origin(TIME_MAX_MS * 1_000));
        assert_eq!(after(i64::MIN, 0..=0), Heard::Origin(999));
    }
}
