//! `Progress`: how old the whole copy is and what holds it up, for the target's health. No I/O.

use std::collections::BTreeMap;

use coreline_client::{Partition, named};
use coreline_health::health::copies::{Cause, Hold, Pulse};

use super::track::Track;
use super::trouble::TARGET;

/// Errors hold the copy up once they have lasted this long. Those of an election pass sooner.
pub(crate) const STUCK_MS: i64 = 10_000;
/// A copy that moves on, but has not caught up, has overcome its errors after this time without one.
const CALM_MS: i64 = STUCK_MS / 2;
/// Most characters of a reason.
const WHY_MAX: usize = 400;

/// See the module documentation. Times are milliseconds since 1970.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The copy has all that the source had at this time; 0 if it has never caught up.
    pub(crate) copied_ms: i64,
    /// Every topic that is to be copied has its tracks.
    pub(crate) has_all_topics: bool,
    /// When the source last listed its topics.
    pub(crate) surveyed_ms: i64,
    /// The first thing that the operator must mend.
    pub(crate) obstacle: Option<String>,
    /// A step that the source or the target refuses, which may be the cause of all other errors.
    pub(crate) refusal: Option<String>,
    /// A step beside the copying of batches that has been failing for a while.
    pub(crate) failure: Option<String>,
    setback: Option<Setback>,
    /// The highest sum of the copy's log ends so far.
    offsets: i64,
}

/// Errors that the copy has not overcome.
#[derive(Debug)]
struct Setback {
    first_ms: i64,
    last_ms: i64,
    why: String,
}

impl Progress {
    /// Takes an error that may pass.
    pub(crate) fn fail(&mut self, why: &str, now_ms: i64) {
        let first_ms = self.setback.as_ref().map_or(now_ms, |setback| setback.first_ms);
        self.setback = Some(Setback { first_ms, last_ms: now_ms, why: why.to_owned() });
    }

    /// Brings [`Progress::copied_ms`] up to date, and judges.
    pub(crate) fn look(&mut self, tracks: &BTreeMap<Partition, Track>, now_ms: i64) -> Pulse {
        let wanted = || tracks.iter().filter(|(_, track)| !track.is_gone);
        // A topic that is newer than the last listing has no track.
        let caught_up_ms = wanted().map(|(_, track)| track.caught_up_ms).fold(self.surveyed_ms, i64::min);
        self.copied_ms = self.copied_ms.max(if self.has_all_topics { caught_up_ms } else { 0 });
        let offsets = wanted().filter_map(|(_, track)| track.copy).fold(0_i64, |sum, copy| sum.saturating_add(copy.end));
        let has_moved = offsets > self.offsets;
        self.offsets = self.offsets.max(offsets);
        self.setback.take_if(|setback| self.copied_ms > setback.last_ms || has_moved && now_ms - setback.last_ms > CALM_MS);
        // Nobody is asked about such a partition, so it gives no error.
        if let Some((partition, _)) = wanted().find(|(_, track)| track.leader < 0) {
            self.fail(&format!("source: {} has no leader", named(partition)), now_ms);
        }
        let lasting = self.setback.as_ref().filter(|setback| now_ms - setback.first_ms >= STUCK_MS).map(|setback| &setback.why);
        let side = |why: &String| if why.starts_with(TARGET) { Cause::Target } else { Cause::Source };
        let [lasting, failure] = [lasting, self.failure.as_ref()].map(|why| why.map(|why| (side(why), why)));
        let [refusal, obstacle] = [&self.refusal, &self.obstacle].map(|why| why.as_ref().map(|why| (Cause::Refusal, why)));
        let hold = refusal.or(lasting).or(failure).or(obstacle);
        Pulse { at_ms: now_ms, hold: hold.map(|(cause, why)| Hold { cause, why: why.chars().take(WHY_MAX).collect() }) }
    }

    /// A topic's copy begins anew.
    pub(crate) fn restart(&mut self) {
        (self.copied_ms, self.has_all_topics, self.offsets) = (0, false, 0);
    }
}

#[cfg(test)]
mod tests {
    use coreline_wire::message::import::LogState;

    use super::*;

    fn cause(progress: &mut Progress, tracks: &[Track], now_ms: i64) -> Option<Cause> {
        let tracks = (0..).zip(tracks).map(|(index, track)| (("t".to_owned(), index), track.clone())).collect();
        progress.look(&tracks, now_ms).hold.map(|hold| hold.cause)
    }

    fn track(caught_up_ms: i64, end: i64) -> Track {
        Track { caught_up_ms, copy: Some(LogState { end, ..LogState::default() }), ..Track::default() }
    }

    #[test]
    fn the_oldest_partition_gives_the_age_and_a_lasting_error_the_hold() {
        let progress = &mut Progress { has_all_topics: true, surveyed_ms: i64::MAX, ..Progress::default() };
        let gone = Track { is_gone: true, leader: -1, ..track(1, 0) };
        progress.fail("target: full", 1_000);
        assert_eq!(cause(progress, &[track(900, 1), track(2_000, 1), gone], 2_000), None);
        progress.fail("target: full", 11_000);
        assert_eq!(cause(progress, &[track(900, 1), track(11_000, 2)], 11_000), Some(Cause::Target));
        assert_eq!(progress.copied_ms, 900);
        assert_eq!(cause(progress, &[track(12_000, 1), track(12_000, 2)], 12_000), None);
        let leaderless = [Track { leader: -1, ..track(12_000, 1) }];
        assert_eq!([13_000, 23_000].map(|now_ms| cause(progress, &leaderless, now_ms)), [None, Some(Cause::Source)]);
    }

    #[test]
    fn a_first_copy_overcomes_an_error_by_moving_on() {
        for (end, expected) in [(1, Some(Cause::Source)), (2, None)] {
            let progress = &mut Progress { has_all_topics: true, surveyed_ms: i64::MAX, ..Progress::default() };
            progress.fail("source: gone", 1_000);
            assert_eq!(cause(progress, &[track(0, 1)], 1_000), None);
            assert_eq!(cause(progress, &[track(0, end)], 20_000), expected);
        }
    }
}
