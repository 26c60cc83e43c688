//! `LinkRecord`: what the probes of one link have shown. Pure. `probe.rs` sends them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use coreline_health::health::links::{Link, Reach};

/// The answered probes that loss is counted over.
const PROBES_KEPT: usize = 40;
/// The last of them, whose quickest gives the round trip and the clock's offset.
const PROBES_TIMED: usize = 8;

/// A link that has held up a probe explains late records for this long.
const DOUBTED_FOR: Duration = Duration::from_secs(3);

/// How one attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Answered(Answer),
    /// The other host has acknowledged nothing of the probe.
    Lost,
    /// No probe was sent, or the host has it and its process has not answered.
    Failed(Reach),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) round_trip: Duration,
    pub(super) clock_offset_ms: i64,
    pub(super) packets: u32,
    pub(super) sent_again: u32,
}

/// See the head of the file.
#[derive(Debug, Default)]
pub(in crate::cluster) struct LinkRecord {
    /// The broker epoch of the other node's run.
    epoch: i64,
    reach: Reach,
    was_lost: bool,
    doubted_at: Option<Instant>,
    answers: VecDeque<Answer>,
    sent_again_total: u64,
}

impl LinkRecord {
    /// Takes the outcome of an attempt that was made for the run with this broker epoch.
    pub(super) fn note(&mut self, epoch: i64, outcome: Outcome) {
        if self.epoch != epoch {
            *self = LinkRecord { epoch, sent_again_total: self.sent_again_total, ..LinkRecord::default() };
        }
        let was_lost = std::mem::replace(&mut self.was_lost, outcome == Outcome::Lost);
        match outcome {
            Outcome::Answered(answer) => {
                self.answers.truncate(PROBES_KEPT - 1);
                self.answers.push_front(answer);
                self.sent_again_total += u64::from(answer.sent_again);
                self.reach = Reach::Good;
            }
            // A lost probe ends its connection. So this one had a new connection, whose small packets have passed.
            Outcome::Lost if was_lost => self.reach = Reach::DropsLarge,
            Outcome::Lost => {}
            Outcome::Failed(reach) => self.reach = reach,
        }
        // Old figures would go on naming a loss that nobody measures.
        if matches!(self.reach, Reach::Silent | Reach::DropsLarge) {
            self.answers.clear();
        }
    }

    /// Notes that the other host has not acknowledged a probe in its usual time.
    pub(super) fn doubt(&mut self, now: Instant) {
        self.doubted_at = Some(now);
    }

    /// True if records may be late because of the link itself.
    pub(super) fn is_doubted(&self, now: Instant) -> bool {
        let is_bad = matches!(self.reach, Reach::Silent | Reach::DropsLarge) || self.describe(0, self.epoch).is_lossy();
        is_bad || self.doubted_at.is_some_and(|at| now - at < DOUBTED_FOR)
    }

    /// True if a new connection that succeeds now shows that the old ones may have died: a firewall forgot them, or they wait out a cut.
    pub(super) fn doubts_old_connections(&self) -> bool {
        self.was_lost && self.reach != Reach::DropsLarge || self.reach == Reach::Silent
    }

    /// The link to the run with this broker epoch.
    pub(super) fn describe(&self, peer: i32, epoch: i64) -> Link {
        let unknown = Link { peer, sent_again_total: self.sent_again_total, ..Link::default() };
        if self.epoch != epoch {
            return unknown;
        }
        let quickest = self.answers.iter().take(PROBES_TIMED).min_by_key(|answer| answer.round_trip);
        Link {
            reach: self.reach,
            round_trip_us: quickest.map(|answer| answer.round_trip.as_micros() as u64),
            clock_offset_ms: quickest.map(|answer| answer.clock_offset_ms),
            packets: self.answers.iter().map(|answer| u64::from(answer.packets)).sum(),
            sent_again: self.answers.iter().map(|answer| u64::from(answer.sent_again)).sum(),
            ..unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answered(ms: u64) -> Outcome {
        Outcome::Answered(Answer { round_trip: Duration::from_millis(ms), clock_offset_ms: ms as i64, packets: 7, sent_again: 1 })
    }

    fn after(outcomes: &[Outcome]) -> LinkRecord {
        let mut record = LinkRecord::default();
        outcomes.iter().for_each(|outcome| record.note(5, *outcome));
        record
    }

    #[test]
    fn large_packets_vanish_only_if_a_new_connection_loses_its_probe_too() {
        let (good, lost, silent) = (answered(1), Outcome::Lost, Outcome::Failed(Reach::Silent));
        for (outcomes, reach, renews) in [
            (&[good, lost][..], Reach::Good, true),
            (&[good, lost, lost], Reach::DropsLarge, false),
            (&[good, lost, silent], Reach::Silent, true),
            (&[good, lost, good, lost], Reach::Good, true),
            (&[lost, lost, good], Reach::Good, false),
        ] {
            let record = after(outcomes);
            assert_eq!((record.describe(2, 5).reach, record.doubts_old_connections()), (reach, renews), "{outcomes:?}");
        }
    }

    #[test]
    fn the_figures_are_those_of_recent_probes_to_the_present_run() {
        let record = after(&Vec::from_iter((1..=100).map(answered)));
        let link = record.describe(2, 5);
        assert_eq!((link.round_trip_us, link.clock_offset_ms), (Some(93_000), Some(93)));
        assert_eq!((link.packets, link.sent_again, link.sent_again_total), (280, 40, 100));
        assert_eq!(record.describe(2, 6), Link { peer: 2, sent_again_total: 100, ..Link::default() });
    }
}
