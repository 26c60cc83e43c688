//! What a node knows of its link to another, and what health says about that. Pure.

use serde::{Deserialize, Serialize};

use super::clocks::AGREE_WITHIN_MS;
use super::judge::conditions;
use super::{Facts, Finding, Symptom};

/// A link is lossy if at least this many percent of its packets are sent again,
const LOSSY_PERCENT: u64 = 2;
/// and at least so many.
const LOSSY_PACKETS: u64 = 5;

/// The way from one node to another, as its probes find it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    /// The other node.
    pub peer: i32,
    /// What gets through.
    pub reach: Reach,
    /// The shortest of the last round trips.
    pub round_trip_us: Option<u64>,
    /// How far the other node's clock is ahead.
    pub clock_offset_ms: Option<i64>,
    /// Packets of the recent probes.
    pub packets: u64,
    /// Those that were sent again.
    pub sent_again: u64,
    /// The same since this node's start.
    pub sent_again_total: u64,
}

/// What gets through on a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reach {
    /// Full-size packets pass, and are answered.
    Good,
    /// The host says that no process listens, or the process refuses the connection.
    Refused,
    /// Not even the host answers.
    Silent,
    /// The host takes connections, and the process does not answer them.
    Mute,
    /// Small packets pass, and full-size ones do not.
    DropsLarge,
    /// No probe has told yet, or the other node's release takes none.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Link {
    /// True if health may have something to say about it.
    pub fn is_bad(&self) -> bool {
        matches!(self.reach, Reach::Silent | Reach::Mute | Reach::DropsLarge) || self.is_lossy() || self.has_wrong_clock()
    }

    /// True if so many packets are lost that producers notice it.
    pub fn is_lossy(&self) -> bool {
        self.sent_again >= LOSSY_PACKETS && self.sent_again.saturating_mul(100) >= self.packets.saturating_mul(LOSSY_PERCENT)
    }

    pub(super) fn has_wrong_clock(&self) -> bool {
        self.clock_offset_ms.is_some_and(|ms| ms.unsigned_abs() > AGREE_WITHIN_MS)
    }
}

/// The bad links of all nodes that have answered, each with the node at its near end.
pub(super) fn all(facts: &Facts) -> impl Iterator<Item = (i32, &Link)> {
    conditions(facts).flat_map(|(id, own)| own.bad_links.iter().map(move |link| (id, link)))
}

pub(super) fn problems(facts: &Facts) -> Vec<Finding> {
    let next = "check the MTU of both hosts and of all switches and tunnels between them";
    let holes = all(facts).filter(|(_, link)| link.reach == Reach::DropsLarge);
    holes
        .map(|(from, link)| Symptom::BadLink.finding(format!("large packets from node {from} to node {} vanish", link.peer), next))
        .collect()
}

/// A link that is cut or lossy is a problem only through the replicas that it keeps out of sync.
pub(super) fn notes(facts: &Facts) -> Vec<Finding> {
    let mut notes = Vec::new();
    for (from, link) in all(facts).filter(|(_, link)| facts.state.is_live(link.peer)) {
        let to = link.peer;
        if link.reach == Reach::Silent {
            let what = format!("node {from} does not reach node {to}");
            notes.push(Symptom::BadLink.finding(what, "check the network and the firewalls between them"));
        }
        if link.is_lossy() {
            let percent = link.sent_again.saturating_mul(100) / link.packets.max(1);
            let what = format!("about {percent} % of the packets from node {from} to node {to} are sent again");
            notes.push(Symptom::BadLink.finding(what, "check cables, ports and the load of the network between them"));
        }
    }
    notes
}

/// What the others find at the address of a fenced node, unless that is a closed port.
pub(super) fn of_fenced(facts: &Facts, id: i32, address: &str) -> Option<Finding> {
    let finds = |reach| all(facts).any(|(_, link)| link.peer == id && link.reach == reach);
    if finds(Reach::Mute) {
        let what =
            format!("node {id} ({address}) does not answer, although its host does: its process is paused or stuck, or its disk hangs");
        return Some(
            Symptom::SickNode.finding(what, "read its log and the kernel's. It returns by itself when that ends; otherwise restart it"),
        );
    }
    finds(Reach::Silent).then(|| {
        let what = format!("node {id} ({address}) cannot be reached: the other nodes cannot tell whether its host or the network is down");
        Symptom::NodeDown.finding(what, format!("check both; `coreline cluster decommission {id}` removes it for good"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Condition, Report, State, judge};

    /// What health says if node 1 reports this link to node 2, and whether that is "healthy".
    fn said(link: Link, is_fenced: bool) -> (bool, String) {
        let mut state = State::sample(&["", "", ""], &[&[1, 3]]);
        state.nodes[1].fenced = is_fenced;
        let mut reports: std::collections::BTreeMap<_, _> = (1..=3).map(|id| (id, Report::Given(Condition::default()))).collect();
        let bad_links = Vec::from_iter(Some(Link { peer: 2, ..link }).filter(Link::is_bad));
        reports.insert(1, Report::Given(Condition { bad_links, ..Condition::default() }));
        let health = judge(&Facts { state, reports, ..Facts::default() });
        (health.healthy, health.problems.iter().chain(&health.notes).map(|finding| &*finding.what).collect())
    }

    #[test]
    fn a_bad_link_is_named_with_its_fault_and_a_good_one_is_not() {
        let reaching = |reach| Link { reach, ..Link::default() };
        let good = Link { packets: 300, sent_again: 4, clock_offset_ms: Some(900), ..reaching(Reach::Good) };
        assert_eq!(said(good.clone(), false), (true, String::new()));
        for (link, is_fenced, is_healthy, words) in [
            (reaching(Reach::DropsLarge), false, false, "large packets from node 1 to node 2 vanish"),
            (reaching(Reach::Silent), false, true, "node 1 does not reach node 2"),
            (Link { sent_again: 15, ..good.clone() }, false, true, "about 5 % of the packets from node 1 to node 2"),
            (Link { clock_offset_ms: Some(600_000), ..good }, false, true, "the clock of node 2 is 600 s ahead"),
            (reaching(Reach::Silent), true, false, "cannot tell whether its host or the network"),
            (reaching(Reach::Mute), true, false, "although its host does"),
            (reaching(Reach::Refused), true, false, "is down or still starting"),
        ] {
            let (healthy, text) = said(link, is_fenced);
            assert!(healthy == is_healthy && text.contains(words), "{words}: {healthy}, {text}");
        }
    }
}
