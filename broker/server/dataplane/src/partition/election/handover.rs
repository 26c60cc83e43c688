//! `Handover`: the leader's side of a planned change of leader, which loses no record that was acknowledged. Pure.
//!
//! ```text
//!  Resting --> Waiting: the successor copies the log --> Asked: the controller lets it lead
//!     ^------------' too slow
//! ```
//! Outside `Resting`, `acks=1` is answered only for records that the successor has, or must have before the controller is asked. That
//! alone makes the change safe, however late the controller acts. Appends are also held, so that none has to be sent twice, but only
//! briefly: they hold up the whole shard. `controller/src/handover.rs` is the other side. Caller: `replication/handovers.rs`.
//! Only a leader with a slow disk gives up the wait. The `acks=1` records that its successor lacks then go to `lost/tails/`.

use coreline_wire::ids::{BrokerId, Offset};

use crate::partition::replica::leader::LeaderState;
use crate::planted::planted;

/// How long the first attempt waits for the successor. It doubles with each further one, so that a distant successor gets there too.
const PATIENCE_US: u64 = 100_000;
/// The longest patience is above the lag at which a follower leaves the ISR by default.
const DOUBLINGS_MAX: u32 = 7;
/// Pause after an attempt that was given up.
const REST_US: u64 = 1_000_000;
/// A leader with a slow disk waits this long, and then goes whatever its successor has.
const SLOW_PATIENCE_US: u64 = 1_000_000;
/// How long appends are held for the controller's decision.
const HELD_FOR_CONTROLLER_US: u64 = 250_000;

/// The way of one successor to the lead, within one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::partition) struct Handover {
    successor: BrokerId,
    phase: Phase,
    failures: u32,
    /// Appends wait until this time.
    held_until_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Resting {
        until_us: u64,
    },
    /// `end` is the log end offset when the attempt began. Records below it may be acknowledged by the leader alone.
    Waiting {
        end: Offset,
        since_us: u64,
    },
    /// It is never given up, because the controller may act on a request whose answer was lost.
    Asked {
        end: Offset,
    },
}

/// What the caller has to do next.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Look again after this many microseconds.
    Wait(u64),
    /// The attempt has ended, because this successor is too far behind. Another one follows.
    GaveUp(BrokerId),
    /// Ask the controller for the change, naming this partition epoch.
    Ask(i32),
}

impl LeaderState {
    /// Follows the successor that the metadata name. Any other change has moved the partition epoch, so earlier requests are void.
    pub(in crate::partition) fn set_successor(&mut self, successor: Option<BrokerId>) {
        if self.handover.as_ref().map(|handover| handover.successor) != successor {
            let begin = |successor| Handover { successor, phase: Phase::Resting { until_us: 0 }, failures: 0, held_until_us: 0 };
            self.handover = successor.map(begin).map(Box::new);
        }
    }

    /// True while the metadata name a successor.
    pub fn has_successor(&self) -> bool {
        self.handover.is_some()
    }

    /// Takes the next step of the handover, if there is one. `is_slow` says that this node gives up its leads because of its disk.
    pub fn hand_over(&mut self, log_end: Offset, is_slow: bool, now_us: u64) -> Option<Step> {
        // With a slack the successor would give the lead back for any record that it lacks. The end of the slack brings the next look.
        let awaits_end = self.slack().is_some() && self.in_sync_count() >= self.min_isr();
        let handover = self.handover.as_mut()?;
        if awaits_end {
            return Some(Step::Wait(REST_US));
        }
        if let Phase::Resting { until_us } = handover.phase {
            if now_us < until_us {
                return Some(Step::Wait(until_us - now_us));
            }
            handover.phase = Phase::Waiting { end: log_end, since_us: now_us };
            handover.held_until_us = if handover.failures == 0 { now_us + PATIENCE_US } else { 0 };
        }
        if let Phase::Waiting { end, since_us } = handover.phase {
            let waited_us = now_us.saturating_sub(since_us);
            let has_all = self.followers.iter().any(|follower| follower.id == handover.successor && follower.is_level(end));
            let patience_us = if is_slow { SLOW_PATIENCE_US } else { PATIENCE_US << handover.failures.min(DOUBLINGS_MAX) };
            if !has_all && waited_us < patience_us {
                // Looks become rarer with the wait, and never add more than a quarter to it.
                return Some(Step::Wait((waited_us / 4).max(1_000).min(patience_us - waited_us)));
            }
            if !has_all && !is_slow {
                handover.phase = Phase::Resting { until_us: now_us + REST_US };
                handover.failures = handover.failures.saturating_add(1);
                return Some(Step::GaveUp(handover.successor));
            }
            handover.phase = Phase::Asked { end };
            handover.held_until_us = now_us + HELD_FOR_CONTROLLER_US;
        }
        Some(Step::Ask(self.partition_epoch))
    }

    /// `acks=1` may be answered for the records below this offset.
    pub(in crate::partition) fn acks_limit(&self) -> Offset {
        let Some(handover) = &self.handover else { return Offset::MAX };
        match handover.phase {
            Phase::Resting { .. } => Offset::MAX,
            _ if planted!(AcknowledgedDuringHandover) => Offset::MAX,
            Phase::Waiting { end, .. } | Phase::Asked { end } => {
                let successor = self.followers.iter().find(|follower| follower.id == handover.successor);
                successor.map_or(end, |follower| follower.ack_end.max(end))
            }
        }
    }

    /// Until when appends wait for the handover; `None` if there is none.
    pub(in crate::partition) fn held_until_us(&self) -> Option<u64> {
        self.handover.as_ref().map(|handover| handover.held_until_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::PartitionImage;
    use crate::partition::replica::leader::tests::{image, leader, subscribe, who};

    fn name(state: &mut LeaderState, successor: i32, partition_epoch: i32) {
        state.apply(&PartitionImage { last_leader: successor.into(), ..image(&[1, 2, 3], partition_epoch) }, 2, 0);
    }

    /// The log ends at 100, and the successor 2 has 50 records.
    fn handing_over() -> LeaderState {
        let mut state = leader(&[1, 2, 3]);
        subscribe(&mut state, who(2), 50, 0).unwrap();
        name(&mut state, 2, 1);
        state
    }

    #[test]
    fn the_controller_is_asked_when_the_successor_has_the_log_and_later_records_wait_for_it() {
        let mut state = handing_over();
        assert_eq!((state.acks_limit(), state.hand_over(100.into(), false, 0)), (Offset::MAX, Some(Step::Wait(1_000))));
        assert_eq!((state.acks_limit().get(), state.held_until_us()), (100, Some(PATIENCE_US)));
        state.progress(who(2), 100.into(), Offset::ZERO, 100.into(), 0);
        assert_eq!(state.hand_over(100.into(), false, 1_000), Some(Step::Ask(1)));
        // The controller is silent, and appends go on.
        state.progress(who(2), 120.into(), Offset::ZERO, 150.into(), 0);
        assert_eq!((state.hand_over(150.into(), false, 60_000_000), state.acks_limit().get()), (Some(Step::Ask(1)), 120));
        name(&mut state, 2, 2);
        assert_eq!((state.hand_over(150.into(), false, 60_000_000), state.acks_limit().get()), (Some(Step::Ask(2)), 120));
        name(&mut state, 3, 3);
        assert!(matches!(state.hand_over(150.into(), false, 60_000_000), Some(Step::Wait(_))), "node 3 has not even subscribed");
        name(&mut state, -1, 4);
        assert_eq!((state.hand_over(150.into(), false, 60_000_000), state.acks_limit(), state.held_until_us()), (None, Offset::MAX, None));
    }

    #[test]
    fn each_attempt_waits_twice_as_long_and_only_the_first_holds_appends() {
        let (mut state, mut now_us, mut given_up_ms) = (handing_over(), 0, Vec::new());
        while given_up_ms.len() < 3 {
            match state.hand_over(100.into(), false, now_us).unwrap() {
                Step::Wait(us) => now_us += us,
                Step::GaveUp(_) => {
                    assert_eq!(state.acks_limit(), Offset::MAX);
                    given_up_ms.push(now_us / 1000);
                }
                Step::Ask(_) => panic!("the successor lacks records"),
            }
            assert!(state.held_until_us() <= Some(PATIENCE_US));
        }
        assert_eq!(given_up_ms, [100, 1_300, 2_700]);
    }

    #[test]
    fn a_slow_leader_waits_a_second_and_goes() {
        let mut state = handing_over();
        let steps = [0, 999_000, 1_000_000].map(|now_us| state.hand_over(100.into(), true, now_us).unwrap());
        assert_eq!(steps, [Step::Wait(1_000), Step::Wait(1_000), Step::Ask(1)]);
    }
}
