//! `coreline cluster health`: what is wrong with a cluster, and the next step for each problem.

use std::collections::BTreeMap;

use coreline_wire::ErrorCode;
use serde::Serialize;

use super::cluster_quorum::{self, Quorum};
use super::cluster_state::{self, Disk, Node, Placed, State, some_of};
use super::cluster_wait::WaitArg;
use super::failure::Failure;
use super::moment::show_bytes;
use super::out::{Row, list, or_dash};
use super::remote::Remote;
use super::topic_show::count;
use crate::client::{ClientError, Cluster, Partition};

#[derive(Serialize)]
struct UnwellRow {
    topic: String,
    partition: i32,
    /// `no leader`, `below min ISR` or `under-replicated`.
    problem: &'static str,
    leader: Option<i32>,
    /// Replicas that are out of sync.
    missing: Vec<i32>,
}

impl Row for UnwellRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "PROBLEM", "LEADER", "MISSING"];
    fn cells(&self) -> Vec<String> {
        vec![self.topic.clone(), self.partition.to_string(), self.problem.to_string(), or_dash(self.leader), list(&self.missing)]
    }
}

#[derive(Serialize)]
struct Finding {
    what: String,
    /// What the operator can do.
    next: String,
}

#[derive(Serialize)]
struct Health {
    healthy: bool,
    brokers: usize,
    controller: Option<i32>,
    partitions: usize,
    unwell: Vec<UnwellRow>,
    /// The worst first.
    problems: Vec<Finding>,
    /// What is worth knowing about a healthy cluster too.
    notes: Vec<Finding>,
    /// Partitions that are being reassigned.
    moving: usize,
}

/// Everything that is judged.
#[derive(Default)]
struct Facts {
    state: State,
    /// `None` if the cluster does not describe its quorum; the error says why it has no leader.
    quorum: Option<Result<Quorum, String>>,
    disks: BTreeMap<i32, Result<Disk, ClientError>>,
    min_isr: BTreeMap<Partition, usize>,
    awaited: BTreeMap<Partition, Vec<i32>>,
}

/// Prints the health; an error if there is a problem.
pub(crate) fn health(remote: &Remote, wait: &WaitArg) -> Result<(), Failure> {
    let mut wait = wait.start();
    let (health, gave_up) = loop {
        // The node that answers may be the one that has just been started, so a wait includes the connection.
        let found = remote.open().and_then(|mut session| Ok(judge(&gather(&mut session.cluster)?)));
        let open = match &found {
            Ok(health) if health.healthy && health.moving == 0 => None,
            Ok(health) => Some(health.problems.iter().chain(&health.notes).next().map_or_else(String::new, |first| first.what.clone())),
            Err(Failure::Failed(why)) => Some(why.clone()),
            Err(_) => None,
        };
        match wait.as_mut().zip(open).map(|(wait, open)| wait.pause(&open)) {
            Some(Ok(())) => {}
            Some(Err(gave_up)) => break (found?, Some(gave_up)),
            None => break (found?, None),
        }
    };
    let mut out = remote.out();
    if out.json {
        out.value(&health)?;
    } else {
        let state = if health.healthy { "healthy" } else { "not healthy" };
        let controller = health.controller.map_or("no controller".to_string(), |id| format!("controller {id}"));
        let (brokers, partitions) = (count(health.brokers, "broker"), count(health.partitions, "partition"));
        out.line(&format!("{state}: {brokers}, {controller}, {partitions}, {} unwell", health.unwell.len()))?;
        out.table(&health.unwell)?;
        for (kind, findings) in [("problem", &health.problems), ("note", &health.notes)] {
            for finding in findings {
                out.line(&format!("{kind}: {}", finding.what))?;
                out.line(&format!("  next: {}", finding.next))?;
            }
        }
    }
    out.flush()?;
    gave_up.or((!health.healthy).then_some(Failure::Reported)).map_or(Ok(()), Err)
}

fn gather(cluster: &mut Cluster) -> Result<Facts, ClientError> {
    let state = State::read(cluster)?;
    let is_cluster = state.is_coreline && state.nodes.len() > 1;
    let quorum = is_cluster.then(|| cluster.briefly(cluster_quorum::read).map_err(|error| error.to_string()));
    let disks = if is_cluster { state.disks(cluster, false) } else { BTreeMap::new() };
    let short = state.partitions.iter().filter(|p| p.leader.is_none() || p.in_sync.len() < p.replicas.len());
    let (led, leaderless): (Vec<&Placed>, Vec<&Placed>) = short.partition(|p| p.leader.is_some());
    let (min_isr, awaited) = (cluster_state::min_isr(cluster, &led)?, cluster_state::awaited(cluster, &leaderless)?);
    Ok(Facts { state, quorum, disks, min_isr, awaited })
}

fn judge(facts: &Facts) -> Health {
    let state = &facts.state;
    let mut unwell = Vec::new();
    for p in &state.partitions {
        let missing: Vec<i32> = p.replicas.iter().filter(|id| !p.in_sync.contains(id)).copied().collect();
        let problem = match p.leader {
            None => "no leader",
            Some(_) if is_below_min_isr(facts, p) => "below min ISR",
            Some(_) if !missing.is_empty() => "under-replicated",
            Some(_) => continue,
        };
        unwell.push(UnwellRow { topic: p.name.0.clone(), partition: p.name.1, problem, leader: p.leader, missing });
    }
    let controller = facts.quorum.as_ref().map_or(state.controller, |quorum| quorum.as_ref().ok().map(|quorum| quorum.leader));
    let problems: Vec<Finding> = of_quorum(facts, controller).into_iter().chain(of_partitions(facts)).chain(of_nodes(facts)).collect();
    Health {
        healthy: unwell.is_empty() && problems.is_empty(),
        brokers: state.nodes.iter().filter(|node| !node.fenced).count(),
        controller,
        partitions: state.partitions.len(),
        unwell,
        problems,
        notes: notes(state),
        moving: state.partitions.iter().filter(|p| p.moving_to.is_some()).count(),
    }
}

fn finding(what: impl Into<String>, next: impl Into<String>) -> Finding {
    Finding { what: what.into(), next: next.into() }
}

fn is_below_min_isr(facts: &Facts, p: &Placed) -> bool {
    facts.min_isr.get(&p.name).is_some_and(|min| p.in_sync.len() < *min)
}

fn of_quorum(facts: &Facts, controller: Option<i32>) -> Option<Finding> {
    if controller.is_none() {
        let what = "the metadata quorum has no leader: failed leaders are not replaced, and what is shown here may be out of date";
        return Some(finding(what, "start the nodes that are down, and check the network between the nodes; most voters must run"));
    }
    let voters = facts.quorum.as_ref()?.as_ref().ok()?.voters();
    let (live, staying) =
        (voters.iter().filter(|id| facts.state.is_live(**id)).count(), facts.state.nodes.iter().filter(|node| node.takes_replicas()));
    (live < 3 && staying.count() >= 3).then(|| {
        let what = format!("the metadata quorum has {} of 3 and would not survive the loss of a node", count(live, "live voter"));
        match voters.iter().find(|id| facts.state.find(**id).is_some_and(|node| node.fenced && !node.leaving)) {
            Some(id) => finding(what, format!("start node {id}; its vote goes to another node only if it is decommissioned")),
            None => finding(what, "wait: a node gets a vote when it has caught up; `coreline cluster quorum` shows its lag"),
        }
    })
}

fn of_partitions(facts: &Facts) -> Vec<Finding> {
    let mut waiting: BTreeMap<&[i32], Vec<&Placed>> = BTreeMap::new();
    for p in facts.state.partitions.iter().filter(|p| p.leader.is_none()) {
        waiting.entry(facts.awaited.get(&p.name).map_or(&[], Vec::as_slice)).or_default().push(p);
    }
    let give_up = "`coreline cluster elect --unclean` shows how to go on with the loss of records";
    let leaderless = waiting.into_iter().map(|(nodes, partitions)| {
        let what = format!("no leader for {}: nobody can read or write there", some_of(&partitions));
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        match nodes.is_empty() {
            true => finding(what, format!("no replica is known to have all records. If a node was started without its volume, mount that and restart it; otherwise {give_up}")),
            false => finding(what, format!("start node {}; if its disk is lost, {give_up}", nodes.join(" or "))),
        }
    });
    let below: Vec<&Placed> = facts.state.partitions.iter().filter(|p| p.leader.is_some() && is_below_min_isr(facts, p)).collect();
    let below = (!below.is_empty()).then(|| {
        let what = format!("too few replicas in sync for {}: producers with acks=all are refused", some_of(&below));
        finding(what, "bring the missing replicas back; lowering the topic's min.insync.replicas accepts writes with fewer copies")
    });
    leaderless.chain(below).collect()
}

fn of_nodes(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for node in &facts.state.nodes {
        let (id, address) = (node.id, &node.address);
        let is_behind = |p: &&Placed| p.leader.is_some() && p.replicas.contains(&id) && !p.in_sync.contains(&id);
        let behind: Vec<&Placed> = facts.state.partitions.iter().filter(is_behind).collect();
        let damaged = damaged_on(&facts.state, node, true);
        found.push(match facts.disks.get(&id) {
            // Kafka keeps the registrations of brokers that were removed long ago.
            _ if node.fenced && !facts.state.is_coreline && behind.is_empty() => continue,
            _ if node.fenced && node.leaving => finding(
                format!("node {id} is down and being decommissioned"),
                format!("`coreline cluster decommission {id} --wait` follows it"),
            ),
            _ if is_starting(facts, node) => {
                finding(format!("node {id} ({address}) is starting"), "wait while it recovers its logs; if that does not end, read its log")
            }
            _ if node.fenced => finding(
                format!("node {id} ({address}) is down or still starting"),
                format!(
                    "start it, with an empty data directory if its disk is lost; `coreline cluster decommission {id}` removes it for good"
                ),
            ),
            _ if node.full => finding(
                format!("the disk of node {id} is full: it takes no records, and replicas with room go on without it"),
                "free or add space there, lower retention, or add a node and run `coreline cluster balance`; it then returns by itself",
            ),
            _ if !damaged.is_empty() => finding(
                format!("the disk of node {id} cannot read all records of {}", some_of(&damaged)),
                "it copies them again as soon as enough intact replicas are in sync; read its log, and replace the disk if this repeats",
            ),
            Some(Err(error @ ClientError::Kafka { code: ErrorCode::KafkaStorageError, .. })) => {
                finding(format!("node {id} cannot use its disk: {error}"), "read its log; after a new disk it copies its partitions again")
            }
            Some(Err(error)) => finding(format!("node {id} does not answer: {error}"), "check that it runs and can be reached from here"),
            disk if !behind.is_empty() => {
                let free = disk.and_then(|disk| disk.as_ref().ok()?.free_bytes).map(|free| format!(" ({} free)", show_bytes(free)));
                finding(
                    format!("node {id} is live, but out of sync for {}", some_of(&behind)),
                    format!(
                        "wait while it catches up; if the number does not fall, check its log and its disk{}",
                        free.unwrap_or_default()
                    ),
                )
            }
            _ => continue,
        });
    }
    found
}

fn is_starting(facts: &Facts, node: &Node) -> bool {
    node.fenced && matches!(&facts.quorum, Some(Ok(quorum)) if quorum.is_followed_by(node.id))
}

/// The damaged replicas of a node that have other replicas, or those that have none.
fn damaged_on<'a>(state: &'a State, node: &Node, has_others: bool) -> Vec<&'a Placed> {
    let is_damaged = |p: &&Placed| !node.damaged.is_empty() && (p.replicas.len() > 1) == has_others && node.damaged.contains(&p.label());
    state.partitions.iter().filter(is_damaged).collect()
}

fn notes(state: &State) -> Vec<Finding> {
    let mut notes = Vec::new();
    let moving: Vec<&Placed> = state.partitions.iter().filter(|p| p.moving_to.is_some()).collect();
    if !moving.is_empty() {
        notes.push(finding(format!("moving {}", some_of(&moving)), "`coreline cluster move` lists them"));
    }
    for node in state.nodes.iter().filter(|node| !node.fenced) {
        let (id, damaged) = (node.id, damaged_on(state, node, false));
        if !damaged.is_empty() {
            let what = format!("the disk of node {id} cannot read all records of {}, and there is no other replica", some_of(&damaged));
            notes.push(finding(what, "stop the node and run `coreline log verify`; restore the files from a backup"));
        }
        if node.leaving {
            notes.push(finding(
                format!("node {id} is being decommissioned"),
                format!("`coreline cluster decommission {id} --wait` follows it"),
            ));
        } else if node.drained {
            notes.push(finding(format!("node {id} is drained"), format!("`coreline cluster resume {id}` lets it lead again")));
        }
    }
    let single: Vec<&Placed> = state.partitions.iter().filter(|p| p.target().len() == 1).collect();
    let staying = state.nodes.iter().filter(|node| !node.leaving).count();
    if staying == 2 && state.is_coreline {
        notes.push(finding("with two nodes, the cluster does not survive the loss of the one that votes", "add a third node"));
    }
    if staying > 1 && !single.is_empty() {
        let next = format!("`coreline topic replicas --all {}` copies every topic to more nodes", staying.min(3));
        notes.push(finding(format!("only one replica of {}", some_of(&single)), next));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_has_its_next_step() {
        let mut facts = Facts { state: State::sample(&["", "", ""], &[&[1, 2, 3], &[1, 2], &[1, 2, 3], &[2]]), ..Facts::default() };
        let well = judge(&facts);
        assert!(well.healthy && well.notes[0].next.contains("topic replicas --all 3"));
        facts.state.nodes[1].fenced = true;
        for (p, in_sync) in facts.state.partitions.iter_mut().zip([&[1, 3][..], &[1], &[1], &[]]) {
            (p.in_sync, p.leader) = (in_sync.to_vec(), in_sync.first().copied());
            facts.min_isr.insert(p.name.clone(), p.replicas.len().div_ceil(2));
        }
        facts.awaited.insert(("t".into(), 3), vec![2]);
        let health = judge(&facts);
        let problems: Vec<_> = health.unwell.iter().map(|row| row.problem).collect();
        assert_eq!(problems, ["under-replicated", "under-replicated", "below min ISR", "no leader"]);
        let said: Vec<String> = health.problems.iter().map(|finding| format!("{} | {}", finding.what, finding.next)).collect();
        let expected =
            ["(t:3): nobody can read or write there | start node 2;", "(t:2): producers", "node 2 () is down", "node 3 is live, but"];
        assert!(said.len() == 4 && said.iter().zip(expected).all(|(said, part)| said.contains(part)), "{said:#?}");
    }

    #[test]
    fn full_and_damaged_disks_are_named() {
        let mut facts = Facts { state: State::sample(&["", "", ""], &[&[1, 2, 3], &[3]]), ..Facts::default() };
        let nodes = &mut facts.state.nodes;
        (nodes[0].full, nodes[1].damaged, nodes[2].damaged) = (true, ["t:0".into(), "gone:0".into()].into(), ["t:1".into()].into());
        let health = judge(&facts);
        let said: Vec<&str> = health.problems.iter().chain(&health.notes).map(|finding| &*finding.what).collect();
        let expected = ["node 1 is full", "node 2 cannot read all records of 1 partition (t:0)", "(t:1), and there is no other replica"];
        assert!(health.problems.len() == 2 && said.iter().zip(expected).all(|(said, part)| said.contains(part)), "{said:#?}");
    }

    #[test]
    fn a_quorum_without_a_leader_is_a_problem_although_all_partitions_look_well() {
        let facts = Facts { state: State::sample(&["", ""], &[&[1, 2]]), quorum: Some(Err("none".into())), ..Facts::default() };
        let health = judge(&facts);
        assert_eq!((health.healthy, health.controller, health.unwell.len()), (false, None, 0));
    }
}
