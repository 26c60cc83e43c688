//! When the clocks of two nodes agree, and what health says about those that do not. Pure.
//!
//! A clock that the majority outvotes harms nothing, so it is only a note.

use super::judge::{condition, conditions};
use super::{Facts, Finding, Symptom, links};

/// Clocks that differ by no more than this agree.
pub const AGREE_WITHIN_MS: u64 = 5_000;
/// If no majority agrees and the clocks differ by more than this, nothing expires by time.
pub const DISPUTE_MAX_MS: u64 = 60_000;

const STOPPED: &str = "nothing expires by time there, and compaction waits";

/// The nodes on which nothing expires, each with whether it sees a clock that differs from its own.
fn stopped(facts: &Facts) -> impl Iterator<Item = (i32, bool)> {
    let stopped = conditions(facts).filter(|(_, own)| own.expires_nothing);
    stopped.map(|(id, own)| (id, own.bad_links.iter().any(links::Link::has_wrong_clock)))
}

pub(super) fn problems(facts: &Facts) -> Vec<Finding> {
    let disputed = stopped(facts).filter(|(_, sees_wrong_clock)| *sees_wrong_clock);
    let next = "set the wrong clock, or start the nodes that are down so that a majority agrees";
    disputed.map(|(id, _)| Symptom::WrongClock.finding(format!("node {id} cannot tell which clock is right: {STOPPED}"), next)).collect()
}

pub(super) fn notes(facts: &Facts) -> Vec<Finding> {
    let mut notes = Vec::new();
    for (id, _) in stopped(facts).filter(|(_, sees_wrong_clock)| !sees_wrong_clock) {
        let what = format!("node {id} cannot confirm its clock with other nodes: {STOPPED}");
        notes.push(Symptom::WrongClock.finding(what, "if that lasts, check its links, and start or decommission the nodes that are down"));
    }
    for (id, jump_ms) in conditions(facts).filter_map(|(id, own)| Some((id, own.clock_jump_ms?))) {
        let side = if jump_ms > 0 { "ahead" } else { "back" };
        let what = format!("the clock of node {id} has jumped {} s {side}: {STOPPED}", seconds(jump_ms));
        notes.push(Symptom::WrongClock.finding(what, "set the clock; if it is right, restart the node, or wait for up to a day"));
    }
    let outvoted_by = |id: i32| condition(facts, id)?.clock_ahead_ms;
    for (id, ahead_ms) in facts.reports.keys().filter_map(|id| Some((id, outvoted_by(*id)?))) {
        let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let what = format!("the clock of node {id} is {} s {side} those of most nodes, so it uses their time", seconds(ahead_ms));
        notes.push(Symptom::WrongClock.finding(what, "check the time service of its host; the node needs no restart"));
    }
    for (from, link) in links::all(facts).filter(|(_, link)| facts.state.is_live(link.peer) && link.has_wrong_clock()) {
        let to = link.peer;
        let is_named = outvoted_by(from).or(outvoted_by(to)).is_some();
        // Both ends see it.
        if let Some(ms) = link.clock_offset_ms.filter(|ms| *ms > 0 && !is_named) {
            let what = format!("the clock of node {to} is {} s ahead of that of node {from}", seconds(ms));
            notes.push(Symptom::WrongClock.finding(what, "check the time service of both hosts"));
        }
    }
    notes
}

fn seconds(ms: i64) -> u64 {
    (ms.unsigned_abs() + 500) / 1_000
}

#[cfg(test)]
mod tests {
    use crate::health::links::Link;
    use crate::health::{Condition, Facts, Report, State, judge};

    /// Whether the cluster is healthy and what health says, if its first two nodes report this.
    fn said(first: Condition, second: Condition) -> (bool, Vec<String>) {
        let reports = (1..).zip([first, second, Condition::default()].map(Report::Given)).collect();
        let health = judge(&Facts { state: State::sample(&["", "", ""], &[&[1, 2, 3]]), reports, ..Facts::default() });
        (health.healthy, health.problems.into_iter().chain(health.notes).map(|finding| finding.what).collect())
    }

    fn sees(peer: i32, ahead_ms: i64) -> Condition {
        Condition { bad_links: vec![Link { peer, clock_offset_ms: Some(ahead_ms), ..Link::default() }], ..Condition::default() }
    }

    #[test]
    fn an_outvoted_clock_is_named_once_and_only_a_dispute_that_stops_expiry_is_a_problem() {
        let outvoted = said(Condition { clock_ahead_ms: Some(-599_990), ..sees(2, 600_000) }, sees(1, -600_000));
        assert_eq!(outvoted, (true, vec!["the clock of node 1 is 600 s behind those of most nodes, so it uses their time".into()]));
        assert_eq!(said(sees(2, 9_000), sees(1, -9_000)), (true, vec!["the clock of node 2 is 9 s ahead of that of node 1".into()]));
        let (is_healthy, disputed) = said(Condition { expires_nothing: true, ..sees(2, 600_000) }, sees(1, -600_000));
        assert!(!is_healthy && disputed[0].starts_with("node 1 cannot tell which") && disputed[1].contains("600 s ahead"), "{disputed:?}");
        let (is_healthy, unheard) = said(Condition { expires_nothing: true, ..Condition::default() }, Condition::default());
        assert!(is_healthy && unheard[0].starts_with("node 1 cannot confirm"), "{unheard:?}");
    }
}
