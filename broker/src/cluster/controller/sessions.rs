//! When the quorum's leader has last heard of each live node, and whose session has ended. Pure; nothing of it is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coreline_wire::ids::BrokerId;

use super::absences::Absences;
use crate::cluster::sick::probation::ProbationState;
use crate::cluster::sick::report::Evidence;

/// A node that is live and has room for this long gets its preferred partitions back.
const STEADY_AFTER: Duration = Duration::from_secs(30);

/// One run of a node: its id and its broker epoch.
pub(in crate::cluster) type Run = (BrokerId, i64);

/// The sessions of the nodes that are not fenced.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Sessions {
    live: BTreeMap<Run, Session>,
    reviewed_at: Option<Instant>,
    /// The nodes and disks that are away. Like the sessions, they begin anew with each election.
    pub(super) absences: Absences,
    /// Likewise, the evidence on sick nodes.
    pub(in crate::cluster) probation: ProbationState,
    /// New evidence has come since the last review.
    pub(super) has_news: bool,
    /// The nodes that have asked to be fenced since the last look.
    pub(super) withdrawn: BTreeSet<Run>,
}

#[derive(Clone, Copy, Debug)]
struct Session {
    since: Instant,
    heard_at: Instant,
    /// Whether its disk is full, from a heartbeat since the last [`Sessions::take_reports`].
    full: Option<bool>,
    /// Its heartbeats come from a release that has all features of this one.
    upgraded: bool,
}

impl Sessions {
    /// Notes a heartbeat, which says whether the node's disk is full. One with an old broker epoch has no effect.
    pub(in crate::cluster) fn beat(&mut self, run: Run, full: bool, now: Instant) {
        if let Some(session) = self.live.get_mut(&run) {
            *session = Session { since: if full { now } else { session.since }, heard_at: now, full: Some(full), ..*session };
        }
    }

    /// Takes the evidence of a heartbeat from a registered run.
    pub(in crate::cluster) fn hear(&mut self, run: Run, evidence: Evidence, now: Instant) {
        if evidence.is_withdrawn && self.live.contains_key(&run) {
            self.withdrawn.insert(run);
        }
        self.probation.hear(run, evidence, now);
        self.has_news = true;
    }

    /// Has these nodes become steady only a while from now.
    pub(super) fn unsettle(&mut self, nodes: &[BrokerId]) {
        self.live.iter_mut().filter(|((id, _), _)| nodes.contains(id)).for_each(|(_, session)| session.since = session.heard_at);
    }

    /// The nodes that have sent a heartbeat since the last call, each with whether its disk is full.
    pub(super) fn take_reports(&mut self) -> Vec<(Run, bool)> {
        self.live.iter_mut().filter_map(|(run, session)| Some((*run, session.full.take()?))).collect()
    }

    pub(in crate::cluster) fn note_upgraded(&mut self, run: Run) {
        self.live.entry(run).and_modify(|session| session.upgraded = true);
    }

    pub(super) fn upgraded(&self) -> Vec<Run> {
        self.live.iter().filter(|(_, session)| session.upgraded).map(|(run, _)| *run).collect()
    }

    /// Gives a node a whole session again.
    pub(super) fn heard(&mut self, run: Run, now: Instant) {
        if let Some(session) = self.live.get_mut(&run) {
            session.heard_at = now;
        }
    }

    /// Takes the nodes that are live in the metadata, and returns those that have been silent for `timeout`. A node that is new here gets a
    /// whole session. So do all if this call is late, because their heartbeats may then be unread.
    pub(super) fn review(&mut self, live: impl Iterator<Item = Run>, now: Instant, timeout: Duration) -> Vec<Run> {
        let late = self.reviewed_at.replace(now).is_some_and(|before| now - before > (timeout / 2).max(Duration::from_millis(500)));
        let known =
            |run: Run| (run, self.live.get(&run).copied().unwrap_or(Session { since: now, heard_at: now, full: None, upgraded: false }));
        self.live = live.map(known).collect();
        if late {
            self.live.values_mut().for_each(|session| session.heard_at = now);
        }
        for (run, session) in &self.live {
            assert!([session.since, session.heard_at, now].is_sorted(), "the session of {run:?} is {session:?} at {now:?}");
        }
        self.live.iter().filter(|(_, session)| now - session.heard_at >= timeout).map(|(run, _)| *run).collect()
    }

    /// The nodes that have been live for a while.
    pub(in crate::cluster) fn steady(&self, now: Instant) -> Vec<BrokerId> {
        self.live.iter().filter(|(_, session)| now - session.since >= STEADY_AFTER).map(|((id, _), _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use coreline_dataplane::time;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);
    const A: Run = (BrokerId::new(1), 5);
    const B: Run = (BrokerId::new(2), 6);

    #[test]
    fn a_node_that_never_speaks_or_speaks_with_an_old_epoch_expires() {
        let (mut sessions, start) = (Sessions::default(), time::now());
        for second in 0..=30 {
            let now = start + Duration::from_secs(second);
            sessions.beat(A, false, now);
            sessions.beat((B.0, B.1 - 1), false, now);
            let live = if second == 4 { &[A][..] } else { &[A, B] };
            let expired = sessions.review(live.iter().copied(), now, TIMEOUT);
            assert_eq!(expired, if second == 3 || second >= 8 { vec![B] } else { vec![] }, "second {second}");
            assert_eq!(sessions.steady(now), if second == 30 { vec![A.0] } else { vec![] });
        }
    }

    #[test]
    fn a_node_is_steady_only_a_while_after_its_disk_was_full() {
        let (mut sessions, start) = (Sessions::default(), time::now());
        sessions.review([A].into_iter(), start, TIMEOUT);
        sessions.beat(A, true, start + STEADY_AFTER);
        assert_eq!((sessions.take_reports(), sessions.take_reports()), (vec![(A, true)], vec![]));
        sessions.beat(A, false, start + STEADY_AFTER + TIMEOUT);
        assert_eq!((sessions.steady(start + STEADY_AFTER + TIMEOUT), sessions.steady(start + 2 * STEADY_AFTER)), (vec![], vec![A.0]));
    }

    #[test]
    fn a_leader_that_was_stalled_fences_nobody() {
        let (mut sessions, start) = (Sessions::default(), time::now());
        for (second, expired) in [(0, 0), (10, 0), (11, 0), (12, 0), (13, 1)] {
            assert_eq!(sessions.review([A].into_iter(), start + Duration::from_secs(second), TIMEOUT).len(), expired, "second {second}");
        }
    }
}
