//! `LeadState`: which cue each load host gets, and when. No I/O; the time is an argument.
//!
//! If one host fails, the load is no longer the one that was asked for, so all others end too.

use super::clocks::{Clocks, Moment, Reading};
use super::messages::{Cue, Done, Failure, Report};

const SECOND_NS: u64 = 1_000_000_000;
/// From a cue to its time, beside the round trip. A host looks for cues every 50 ms, and wants its start 100 ms ahead.
const NOTICE_NS: u64 = 400_000_000;

/// The leader's view of a run, once each host has its task.
#[derive(Debug, Default)]
pub(super) struct LeadState {
    hosts: Vec<Host>,
    /// A run with a backlog that ends early would be blamed for not reading it.
    may_end_early: bool,
    is_interrupted: bool,
    /// By the leader's monotonic clock.
    start_ns: Option<u64>,
    has_ended_warm_up: bool,
    /// The last cue that ended the run.
    ending: Option<Cue>,
}

#[derive(Debug, Default)]
struct Host {
    is_ready: bool,
    is_warm: bool,
    has_measured: bool,
    clocks: Clocks,
    end: Option<Result<Box<Done>, Failure>>,
}

/// How it went for one host.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) clock: Option<Reading>,
    pub(super) end: Result<Box<Done>, Failure>,
}

impl LeadState {
    pub(super) fn new(hosts: usize, may_end_early: bool) -> LeadState {
        LeadState { hosts: (0..hosts).map(|_| Host::default()).collect(), may_end_early, ..LeadState::default() }
    }

    pub(super) fn hear(&mut self, host: usize, report: Report, heard: Moment) {
        let was_stopped = self.ending == Some(Cue::Stop);
        let own = &mut self.hosts[host];
        match report {
            Report::Ready => own.is_ready = true,
            Report::Warm => own.is_warm = true,
            Report::Phase(phase) => own.has_measured |= phase == "measured",
            Report::Clocks(of_host) => own.clocks.hear(of_host, heard),
            Report::Done(done) if done.result.interrupted && !was_stopped => self.lose(host, "a signal has stopped its load tester".into()),
            Report::Done(done) => _ = own.end.get_or_insert(Ok(done)),
            Report::Failed(failure) => _ = own.end.get_or_insert(Err(failure)),
            Report::Hello(_) | Report::Second(_) => {}
        }
    }

    /// Does nothing to a host that has ended.
    pub(super) fn lose(&mut self, host: usize, why: String) {
        self.hosts[host].end.get_or_insert(Err(Failure { why, is_usage: false }));
    }

    pub(super) fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// The cues that are due, each with its host.
    #[must_use]
    pub(super) fn cues(&mut self, now_ns: u64) -> Vec<(usize, Cue)> {
        if let Some(ending) = self.wanted_ending() {
            let is_new = self.ending != Some(Cue::Stop) && self.ending.replace(ending) != Some(ending);
            return if is_new { self.for_all(ending) } else { Vec::new() };
        }
        match self.start_ns {
            None if self.hosts.iter().all(|host| host.is_ready) => self.start(now_ns),
            Some(start_ns) if !self.has_ended_warm_up && self.hosts.iter().all(|host| host.is_warm) => {
                self.has_ended_warm_up = true;
                let second = (now_ns + self.notice_ns()).saturating_sub(start_ns).div_ceil(SECOND_NS) as u32;
                self.for_all(Cue::MeasureFrom { second })
            }
            _ => Vec::new(),
        }
    }

    fn wanted_ending(&self) -> Option<Cue> {
        let has_failed =
            |host: &Host| host.end.as_ref().is_some_and(|end| !end.as_ref().is_ok_and(|done| done.result.target.died.is_none()));
        let all_measure = self.hosts.iter().all(|host| host.has_measured || host.end.is_some());
        match () {
            () if self.is_interrupted => Some(Cue::Stop),
            () if !self.hosts.iter().any(has_failed) => None,
            () if self.may_end_early && all_measure => Some(Cue::EndEarly),
            () => Some(Cue::Stop),
        }
    }

    /// The clocks are read only now, because they drift while a slow host creates its topics.
    fn start(&mut self, now_ns: u64) -> Vec<(usize, Cue)> {
        let Some(readings) = self.hosts.iter().map(|host| host.clocks.reading()).collect::<Option<Vec<_>>>() else {
            let hosts = self.hosts.iter_mut().enumerate();
            return hosts.filter_map(|(i, host)| host.clocks.asks(now_ns).then_some((i, Cue::ReadClocks))).collect();
        };
        let start_ns = *self.start_ns.insert(now_ns + self.notice_ns());
        readings.into_iter().map(|reading| Cue::StartAt { ns: reading.on_host(start_ns) }).enumerate().collect()
    }

    fn notice_ns(&self) -> u64 {
        NOTICE_NS + self.hosts.iter().filter_map(|host| host.clocks.reading()).map(|reading| reading.round_trip_ns).max().unwrap_or(0)
    }

    fn for_all(&self, cue: Cue) -> Vec<(usize, Cue)> {
        (0..self.hosts.len()).filter(|host| !self.has_ended(*host)).map(|host| (host, cue)).collect()
    }

    pub(super) fn has_started(&self) -> bool {
        self.start_ns.is_some()
    }

    pub(super) fn has_ended(&self, host: usize) -> bool {
        self.hosts[host].end.is_some()
    }

    pub(super) fn is_over(&self) -> bool {
        self.hosts.iter().all(|host| host.end.is_some())
    }

    pub(super) fn outcomes(self) -> Vec<Outcome> {
        let unended = || Err(Failure { why: "it has not ended".to_owned(), is_usage: false });
        self.hosts.into_iter().map(|host| Outcome { clock: host.clocks.reading(), end: host.end.unwrap_or_else(unended) }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment { monotonic_ns: 50 * SECOND_NS, unix_ns: 0 };

    /// Two hosts whose monotonic clocks are 0 and 7 s ahead, and their starts.
    fn started(may_end_early: bool) -> (LeadState, Vec<(usize, Cue)>) {
        let mut state = LeadState::new(2, may_end_early);
        state.hear(0, Report::Ready, NOW);
        assert_eq!(state.cues(NOW.monotonic_ns), [], "one is not ready");
        state.hear(1, Report::Ready, NOW);
        loop {
            let cues = state.cues(NOW.monotonic_ns);
            if state.has_started() {
                return (state, cues);
            }
            assert_eq!(cues, [(0, Cue::ReadClocks), (1, Cue::ReadClocks)]);
            state.hear(0, Report::Clocks(NOW), NOW);
            state.hear(1, Report::Clocks(Moment { monotonic_ns: 57 * SECOND_NS, ..NOW }), NOW);
        }
    }

    #[test]
    fn all_start_at_one_moment_and_measure_when_the_last_is_warm() {
        let (mut state, starts) = started(true);
        assert_eq!(starts, [(0, Cue::StartAt { ns: 50_400_000_000 }), (1, Cue::StartAt { ns: 57_400_000_000 })]);
        state.hear(1, Report::Warm, NOW);
        assert_eq!(state.cues(60 * SECOND_NS), []);
        state.hear(0, Report::Warm, NOW);
        assert_eq!(state.cues(70_200_000_000), [0, 1].map(|host| (host, Cue::MeasureFrom { second: 21 })));
        assert_eq!(state.cues(71 * SECOND_NS), []);
    }

    #[test]
    fn a_lost_host_ends_the_others_with_a_drain_if_they_have_something_to_check() {
        for (may_end_early, phase, ending) in
            [(true, "measured", Cue::EndEarly), (true, "warmup", Cue::Stop), (false, "measured", Cue::Stop)]
        {
            let (mut state, _) = started(may_end_early);
            state.hear(0, Report::Phase(phase.into()), NOW);
            state.lose(1, "gone".into());
            assert_eq!((state.cues(0), state.cues(0)), (vec![(0, ending)], vec![]));
            state.interrupt();
            assert_eq!(state.cues(0).len(), usize::from(ending == Cue::EndEarly), "Ctrl-C cuts the drain short");
        }
    }

    #[test]
    fn a_host_that_was_stopped_by_somebody_else_is_missing() {
        let interrupted = || {
            let mut done = Box::new(Done { result: Default::default(), sampled: Err(crate::stages::sampled::Unsampled::NotKept) });
            done.result.interrupted = true;
            Report::Done(done)
        };
        let (mut state, _) = started(true);
        state.hear(0, interrupted(), NOW);
        assert_eq!(state.cues(0), [(1, Cue::Stop)]);
        state.hear(1, interrupted(), NOW);
        state.lose(1, "its ssh has ended".into());
        assert!(state.is_over());
        assert_eq!(state.outcomes().iter().map(|outcome| outcome.end.is_ok()).collect::<Vec<_>>(), [false, true]);
    }
}
