//! `Roster`: the nodes of the cluster as the watcher finds them: up, down, or up and closed to the watcher. It logs each change.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::evidence::{Cause, Trouble};
use super::keeper::Seen;
use super::placement::Spare;
use super::probe::{Answers, Probe};
use super::{SECOND, log};
use crate::client::obstacle::Obstacle;
use crate::error::BenchError;

/// A node that leaves a question open for so much longer than usual may be named for the records of that time.
const SILENT_NS: u64 = 2 * SECOND;
/// After so long it counts as down. Its last answer was up to a second before the question.
const DOWN_NS: u64 = 3 * SECOND;
/// An older list of the nodes that are up does not outweigh a node's answer.
const LISTED_NS: u64 = 10 * SECOND;

#[derive(Default)]
pub(super) struct Roster {
    members: BTreeMap<i32, Member>,
    /// When the cluster has answered last.
    seen_ns: Option<u64>,
    looked_ns: u64,
}

#[derive(Default)]
struct Member {
    /// With the address and the host name that it asks. A node that was never listed as up has none.
    probe: Option<(Probe, SocketAddr, Option<String>)>,
    is_listed: bool,
    unresolved: Option<String>,
    spare: Option<Spare>,
    /// As it was logged.
    cause: Option<Cause>,
    joined_ns: u64,
    answered_ns: u64,
}

/// A node at one moment.
pub(super) struct Standing {
    pub(super) node: i32,
    pub(super) is_up: bool,
    pub(super) spare: Option<Spare>,
    /// What may explain slow records, and since when. A short silence does, although the node counts as up.
    pub(super) trouble: Option<(Trouble, u64)>,
}

impl Roster {
    pub(super) fn follow(&mut self, seen: &Seen, now_ns: u64) -> Result<(), BenchError> {
        for (node, _) in self.members.extract_if(.., |node, _| !seen.members.contains(node)) {
            log(&format!("node {node} has left the cluster"));
        }
        for &id in &seen.members {
            if !self.members.contains_key(&id) && self.seen_ns.is_some() {
                log(&format!("node {id} has joined the cluster"));
            }
            let member = self.members.entry(id).or_insert_with(|| Member { joined_ns: now_ns, ..Member::default() });
            member.is_listed = seen.listed.contains(&id);
            member.unresolved = seen.topology.unresolved.get(&id).cloned();
            let before = std::mem::replace(&mut member.spare, seen.spared.get(&id).copied());
            if let Some(spare) = member.spare.filter(|_| member.spare != before) {
                log(&format!("node {id} is {}, so the watcher gives it no partition", spare.words()));
            }
            let Some(node) = seen.topology.nodes.iter().find(|node| node.id == id) else { continue };
            let host = seen.topology.hosts.get(&id).cloned();
            if member.probe.as_ref().is_none_or(|(_, address, asked)| *address != node.address || *asked != host) {
                member.probe = Some((Probe::start(node.address, seen.topology.access(node))?, node.address, host));
            }
        }
        self.seen_ns = Some(now_ns);
        Ok(())
    }

    /// See [`Probe::doubt`].
    pub(super) fn doubt(&self) {
        self.members.values().flat_map(|member| &member.probe).for_each(|(probe, ..)| probe.doubt());
    }

    /// Whether every node has been away since that time. The failure of another connection counts for the only node.
    pub(super) fn have_all_failed(&self, since_ns: u64, has_one_failed: bool) -> bool {
        let has_failed = |member: &Member| member.probe.as_ref().is_none_or(|(probe, ..)| probe.answers().failed_ns >= since_ns);
        has_one_failed && (self.members.len() == 1 || self.members.values().all(has_failed))
    }

    /// When a connection to any node has failed last.
    pub(super) fn failed_ns(&self) -> u64 {
        self.members.values().flat_map(|member| &member.probe).map(|(probe, ..)| probe.answers().failed_ns).max().unwrap_or(0)
    }

    /// This process has not stood still since `awake_ns`.
    pub(super) fn look(&mut self, now_ns: u64, awake_ns: u64) -> Vec<Standing> {
        let is_list_fresh = self.seen_ns.is_some_and(|seen_ns| now_ns < seen_ns + LISTED_NS);
        let looked_ns = std::mem::replace(&mut self.looked_ns, now_ns);
        let look = |(&node, member): (&i32, &mut Member)| {
            let answers = member.probe.as_ref().map_or_else(Answers::default, |(probe, ..)| probe.answers());
            let silent_ns = answers.asked_ns.map_or(0, |asked_ns| now_ns.saturating_sub(asked_ns.max(awake_ns)));
            let is_answering = member.probe.is_some() && answers.failure.is_none();
            let down = |words: String| Trouble { cause: Cause::NodeDown, words };
            let is = match &answers.obstacle {
                _ if silent_ns > DOWN_NS => Some(down(
                    answers.failure.as_ref().map_or("it does not answer".to_owned(), |why| format!("it does not answer ({why})")),
                )),
                _ if !member.is_listed && (is_list_fresh || !is_answering) => Some(down("the cluster does not list it as up".to_owned())),
                Some((Obstacle::Name, words)) => {
                    Some(Trouble { cause: Cause::Own(Obstacle::Name), words: member.unresolved.as_ref().unwrap_or(words).clone() })
                }
                Some((obstacle, words)) => Some(Trouble { cause: Cause::Own(*obstacle), words: format!("node {node}: {words}") }),
                None => None,
            };
            member.tell(node, is.as_ref());
            // A node that has restarted between two questions has answered again by now.
            let since_ns = std::mem::replace(&mut member.answered_ns, answers.answered_ns).max(awake_ns).max(member.joined_ns);
            let is_suspect = silent_ns > SILENT_NS + answers.usual_ns() || answers.failure.is_some() || answers.failed_ns > looked_ns;
            let is_up = !matches!(member.cause, Some(Cause::NodeDown | Cause::Own(Obstacle::Name)));
            let trouble = is.or(is_suspect.then(|| down(String::new())));
            Standing { node, is_up, spare: member.spare, trouble: trouble.map(|trouble| (trouble, since_ns)) }
        };
        self.members.iter_mut().map(look).collect()
    }
}

impl Member {
    fn tell(&mut self, node: i32, is: Option<&Trouble>) {
        let before = std::mem::replace(&mut self.cause, is.map(|trouble| trouble.cause));
        match is {
            _ if before == self.cause => {}
            Some(Trouble { cause: Cause::NodeDown, words }) => log(&format!("node {node} is down: {words}")),
            Some(Trouble { cause, words }) => log(&format!("the watcher cannot use node {node}, cause {}: {words}", cause.word())),
            None if before == Some(Cause::NodeDown) => log(&format!("node {node} is up again")),
            None => log(&format!("the watcher can use node {node} again")),
        }
    }
}
