//! The rules of health: what is wrong with a cluster, and the next step for each problem. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::{count, list, show_bytes};

use super::{
    Apart, Condition, Facts, Finding, Health, Node, Placed, Report, Symptom, UnwellRow, clocks, closed, defaults, io_modes, limits, links,
    racks, sick,
};
use crate::state;

/// Stands for a topic that the client may not describe.
pub(super) const HIDDEN: &str = "(hidden)";

/// Decides.
pub fn judge(facts: &Facts) -> Health {
    let state = &facts.state;
    let mut unwell = Vec::new();
    for p in &state.partitions {
        let missing: Vec<i32> = p.replicas.iter().filter(|id| !p.in_sync.contains(id)).copied().collect();
        let problem = match p.leader {
            None => "no leader",
            Some(id) if state.find(id).is_some_and(|node| is_damaged(facts, node, p)) => "damaged",
            Some(_) if is_below_min_isr(facts, p) => "below min ISR",
            Some(_) if facts.min_racks.contains_key(&p.name) => "too few racks",
            Some(_) if !missing.is_empty() => "under-replicated",
            Some(_) => continue,
        };
        let topic = shown(facts, &p.name.0).to_owned();
        unwell.push(UnwellRow { topic, partition: p.name.1, problem: problem.to_owned(), leader: p.leader, missing });
    }
    let controller = state.controller;
    let closed = closed::judge(facts);
    let (reached, near) = limits::judge(facts);
    let problems = [
        of_partitions(facts),
        racks::problems(facts),
        links::problems(facts),
        of_nodes(facts),
        of_stalls(facts),
        of_repairs(facts),
        of_background(facts),
        clocks::problems(facts),
        reached,
        of_addresses(facts),
        closed.problems,
        defaults::problems(facts),
    ];
    let problems: Vec<Finding> = of_quorum(facts, controller).into_iter().chain(problems.into_iter().flatten()).collect();
    let silent = state.nodes.iter().filter_map(|node| unseen(facts, node));
    let unknown: Vec<Finding> = facts.unseen.iter().cloned().chain(silent).chain(closed.unknown).collect();
    let notes = [links::notes(facts), clocks::notes(facts), notes(facts), near, closed.notes, defaults::notes(facts), racks::notes(facts)];
    Health {
        healthy: unwell.is_empty() && problems.is_empty() && unknown.is_empty(),
        brokers: state.nodes.iter().filter(|node| !node.fenced).count(),
        controller,
        partitions: facts.partitions,
        unwell,
        problems,
        unknown,
        refused: false,
        copies: closed.copies,
        standbys: closed.standbys,
        io: io_modes::nodes(facts),
        notes: notes
            .into_iter()
            .flatten()
            .chain(of_open(facts))
            .chain(of_unenforced(facts))
            .chain(super::denials::notes(facts))
            .chain(of_deleted(facts))
            .chain(io_modes::note(facts))
            .collect(),
        moving: state.partitions.iter().filter(|p| p.moving_to.is_some()).count(),
    }
}

fn of_deleted(facts: &Facts) -> Option<Finding> {
    let mut what = format!("the disks still have the files of {}", count(facts.deleted_topics, "deleted topic"));
    if let unlike @ 1.. = facts.unlike_successors {
        what +=
            &format!("; {unlike} of them {} been made anew with other partitions or settings", if unlike == 1 { "has" } else { "have" });
    }
    let next = "`coreline topic list --deleted` shows sizes and the time left; `coreline topic undelete` brings one back";
    (facts.deleted_topics > 0).then(|| Symptom::DeletedTopic.finding(what, next))
}

/// The name of a topic, if the client may know it.
pub(super) fn shown<'a>(facts: &Facts, topic: &'a str) -> &'a str {
    if facts.hidden.contains(topic) { HIDDEN } else { topic }
}

pub(super) fn some_of(facts: &Facts, partitions: &[&Placed]) -> String {
    state::some_labelled(partitions, |p| format!("{}:{}", shown(facts, &p.name.0), p.name.1))
}

pub(super) fn condition(facts: &Facts, id: i32) -> Option<&Condition> {
    if let Some(Report::Given(condition)) = facts.reports.get(&id) { Some(condition) } else { None }
}

/// The nodes that have answered.
pub(super) fn conditions(facts: &Facts) -> impl Iterator<Item = (i32, &Condition)> {
    facts.reports.keys().filter_map(|id| Some((*id, condition(facts, *id)?)))
}

fn unseen(facts: &Facts, node: &Node) -> Option<Finding> {
    let why = match facts.reports.get(&node.id) {
        _ if node.fenced => return None,
        Some(Report::Given(_)) => return None,
        Some(Report::Missing(why)) => why,
        None => "it was not asked",
    };
    Some(Symptom::NodeDown.finding(format!("node {} does not answer: {why}", node.id), "check that it runs and can be reached"))
}

fn of_stalls(facts: &Facts) -> Vec<Finding> {
    let next =
        "check the disks of that node and its followers, and the network between them; a follower that is the cause soon leaves the ISR";
    let what = |id, stalled| format!("writes with acks=all stand still in {} led by node {id}", count(stalled, "partition"));
    conditions(facts).filter(|(_, own)| own.stalled > 0).map(|(id, own)| Symptom::OutOfSync.finding(what(id, own.stalled), next)).collect()
}

fn of_repairs(facts: &Facts) -> Vec<Finding> {
    let waiting = conditions(facts).map(|(_, own)| own.repairs_without_room).fold(facts.repairs_without_room, usize::max);
    let what = format!("the re-replication of {} waits, because no node has room for a copy", count(waiting, "partition"));
    let next = "bring the absent replicas back, free or add space, or add a node";
    Vec::from_iter((waiting > 0).then(|| Symptom::OutOfSync.finding(what, next)))
}

fn of_background(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for (id, own) in conditions(facts) {
        if own.is_short {
            let next = "raise its limit of open files (`ulimit -n`, LimitNOFILE) or give it more memory; it goes on by itself";
            let what = format!("node {id} waits for a file descriptor or for memory, and cannot open files");
            found.push(Symptom::StoppedWork.finding(what, next));
        }
        found.extend(super::queues::problems(id, own));
        for setback in &own.setbacks {
            let (partition, why) = match &setback.partition {
                // The error names a path.
                Some((topic, index)) if facts.hidden.contains(topic) => (format!("{HIDDEN}:{index}"), "see its log"),
                Some((topic, index)) => (format!("{topic}:{index}"), &*setback.error),
                None => ("a deleted partition".to_owned(), "see its log"),
            };
            let next = "remove the cause; the node tries again by itself, at least every five minutes";
            found.push(Symptom::StoppedWork.finding(format!("the {} of {partition} has stopped on node {id}: {why}", setback.work), next));
        }
    }
    found
}

/// What the live replicas have of the first few of these partitions, so that the operator knows what an election would keep.
fn holdings(facts: &Facts, partitions: &[&Placed]) -> String {
    let of_one = |p: &&Placed| {
        let end = |id: &i32| Some(format!("at offset {} on node {id}", condition(facts, *id)?.leaderless_ends.get(&p.label())?));
        let ends: Vec<String> = p.replicas.iter().filter_map(end).collect();
        (!ends.is_empty()).then(|| format!("; {}:{} ends {}", shown(facts, &p.name.0), p.name.1, ends.join(" and ")))
    };
    partitions.iter().filter_map(of_one).take(3).collect()
}

fn of_addresses(facts: &Facts) -> Vec<Finding> {
    let shared = facts.advertised.iter().filter(|(_, nodes)| nodes.len() > 1).map(|(address, nodes)| {
        let what = format!("nodes {} all advertise {address}: clients reach only one of them", list(&Vec::from_iter(nodes.clone())));
        Symptom::WrongAddress.finding(what, "give each node an address of its own in advertised.listeners (--advertise)")
    });
    let apart = facts.apart.iter().filter_map(|(address, apart)| match apart {
        Apart::OtherCluster => Some(Symptom::WrongAddress.finding(
            format!("{address} of cluster.join belongs to another cluster: clients of both see different records"),
            "copy the topics that you need from it and start it with a new data directory, or take it out of cluster.join",
        )),
        Apart::NotJoined => Some(
            Symptom::WrongAddress.finding(format!("{address} of cluster.join runs, but has not joined"), "its log says what it waits for"),
        ),
        Apart::Silent => None,
    });
    shared.chain(apart).collect()
}

fn is_below_min_isr(facts: &Facts, p: &Placed) -> bool {
    facts.min_isr.get(&p.name).is_some_and(|min| p.in_sync.len() < *min)
}

fn of_open(facts: &Facts) -> Option<Finding> {
    let open = conditions(facts).filter(|(_, own)| !own.open.is_empty());
    let nodes: Vec<String> = open.map(|(id, own)| format!("{} of node {id}", own.open.join(","))).collect();
    let next = "protect them (docs/operate/security.md), or name them in insecure.listeners if that is intended";
    let what = format!("other hosts can use these listeners without authentication: {}", nodes.join("; "));
    (!nodes.is_empty()).then(|| Symptom::OpenPort.finding(what, next))
}

fn of_unenforced(facts: &Facts) -> Option<Finding> {
    let mode_of = |id: &i32| Some(format!("{} on node {id}", condition(facts, *id)?.unenforced_mode.as_ref()?));
    let modes = facts.reports.keys().filter_map(mode_of).collect::<Vec<_>>().join(", ");
    let what = format!("clients log in, but no ACL is enforced, so every user may read and delete everything: authorization is {modes}");
    (!modes.is_empty()).then(|| Symptom::NoAuthorization.finding(what, "add ACLs, and then run `coreline acl mode on`"))
}

fn of_quorum(facts: &Facts, controller: Option<i32>) -> Option<Finding> {
    if controller.is_none() {
        let what = "the metadata quorum has no leader: failed leaders are not replaced, and what is shown here may be out of date";
        let next = "start the nodes that are down, and check the network between the nodes; most voters must run";
        return facts.lost_majority.clone().or_else(|| Some(Symptom::NoController.finding(what, next)));
    }
    let voters = facts.voters.as_ref()?;
    let (live, staying) =
        (voters.iter().filter(|id| facts.state.is_live(**id)).count(), facts.state.nodes.iter().filter(|node| node.takes_replicas()));
    (live < 3 && staying.count() >= 3).then(|| {
        let what = format!("the metadata quorum has {} of 3 and would not survive the loss of a node", count(live, "live voter"));
        let next = match voters.iter().find(|id| facts.state.find(**id).is_some_and(|node| node.fenced && !node.leaving)) {
            Some(id) => format!("start node {id}; its vote goes to another node only if it is decommissioned"),
            None => "wait: a node gets a vote when it has caught up; `coreline cluster quorum` shows its lag".to_owned(),
        };
        Symptom::TooFewCopies.finding(what, next)
    })
}

fn of_partitions(facts: &Facts) -> Vec<Finding> {
    let mut waiting: BTreeMap<&[i32], Vec<&Placed>> = BTreeMap::new();
    for p in facts.state.partitions.iter().filter(|p| p.leader.is_none()) {
        waiting.entry(facts.awaited.get(&p.name).map_or(&[], Vec::as_slice)).or_default().push(p);
    }
    let give_up = "`coreline cluster elect --unclean` shows how to go on with the loss of records";
    let leaderless = waiting.into_iter().map(|(nodes, partitions)| {
        let what = format!("no leader for {}: nobody can read or write there{}", some_of(facts, &partitions), holdings(facts, &partitions));
        let are_live = nodes.iter().all(|id| condition(facts, *id).is_some_and(|own| !own.directories.is_empty()));
        let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        let unmounted = "If a node was started without its volume, mount that and restart it";
        let next = match nodes.is_empty() {
            true => format!("no replica is known to have all records. {unmounted}; otherwise {give_up}"),
            false if are_live => format!("bring back the disk of node {}; if it is lost, {give_up}", nodes.join(" or ")),
            false => format!("start node {}; if its disk is lost, {give_up}", nodes.join(" or ")),
        };
        Symptom::NoLeader.finding(what, next)
    });
    let below: Vec<&Placed> = facts.state.partitions.iter().filter(|p| p.leader.is_some() && is_below_min_isr(facts, p)).collect();
    let below = (!below.is_empty()).then(|| {
        let what = format!("too few replicas in sync for {}: producers with acks=all are refused", some_of(facts, &below));
        Symptom::OutOfSync
            .finding(what, "bring the missing replicas back; lowering the topic's min.insync.replicas accepts writes with fewer copies")
    });
    leaderless.chain(below).collect()
}

fn of_nodes(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for node in &facts.state.nodes {
        let (id, address) = (node.id, &node.address);
        let is_behind = |p: &&Placed| p.leader.is_some() && p.replicas.contains(&id) && !p.in_sync.contains(&id);
        let behind: Vec<&Placed> = facts.state.partitions.iter().filter(is_behind).collect();
        let damaged = facts.state.partitions.iter().filter(|p| is_damaged(facts, node, p));
        let (damaged, only_copies): (Vec<&Placed>, Vec<&Placed>) = damaged.partition(|p| p.replicas.len() > 1);
        let own = condition(facts, id);
        let directories = own.map_or(&[][..], |own| &own.directories);
        found.extend(directories.iter().map(|dir| Finding { what: format!("node {id}: {}", dir.what), ..dir.clone() }));
        found.extend(own.and_then(|own| of_tiering(id, own)));
        let has_own_words = node.fenced && node.leaving || own.is_some_and(|own| own.failure.is_some() || own.full);
        if let Some(sick) = sick::of_node(facts, node).filter(|_| !has_own_words) {
            found.push(sick);
            continue;
        }
        found.push(match own {
            // Kafka keeps the registrations of brokers that were removed long ago.
            _ if node.fenced && !facts.state.is_coreline && behind.is_empty() => continue,
            _ if node.fenced && node.leaving => Symptom::Maintenance.finding(
                format!("node {id} is down and being decommissioned"),
                format!("`coreline cluster decommission {id} --wait` follows it"),
            ),
            _ if node.fenced && facts.following.contains(&id) => Symptom::NodeDown.finding(
                format!("node {id} ({address}) is starting"),
                "wait while it recovers its logs; if that does not end, read its log",
            ),
            _ if node.fenced => Symptom::NodeDown.finding(
                format!("node {id} ({address}) is down or still starting"),
                format!(
                    "start it, with an empty data directory if its disk is lost; `coreline cluster decommission {id}` removes it for good"
                ),
            ),
            Some(Condition { failure: Some(why), .. }) => Symptom::SickNode.finding(
                format!("node {id} cannot work: {why}"),
                "read its log and the kernel's; after a new disk it copies its partitions again",
            ),
            _ if !directories.is_empty() => continue,
            _ if node.full || own.is_some_and(|own| own.full) => Symptom::FullDisk.finding(
                format!("the disk of node {id} is full: it takes no records, and replicas with room go on without it"),
                "free or add space there, lower retention, or add a node and run `coreline cluster balance`; it then returns by itself",
            ),
            _ if !only_copies.is_empty() => Symptom::DamagedRecords.finding(
                format!("the disk of node {id} cannot read all records of {}, and there is no other replica", some_of(facts, &only_copies)),
                "stop the node and run `coreline log verify`; restore the files from a backup, or delete the topic",
            ),
            _ if !damaged.is_empty() => Symptom::DamagedRecords.finding(
                format!("the disk of node {id} cannot read all records of {}", some_of(facts, &damaged)),
                "it copies them again as soon as enough intact replicas are in sync; read its log, and replace the disk if this repeats",
            ),
            Some(own) if !own.bad_certificates.is_empty() => Symptom::Certificate.finding(
                format!("node {id} has an expired or refused certificate for {}", own.bad_certificates.join(", ")),
                "its log says why; replace the files before you restart it",
            ),
            Some(own) if own.has_slow_disk => Symptom::SickNode.finding(
                format!("the disk of node {id} is too slow for the latency objective, so other replicas lead in its place"),
                "check the disk and what else uses it; the node leads again by itself when it holds the objective",
            ),
            _ if !behind.is_empty() => {
                let free = own.and_then(|own| own.free_bytes).map(|free| format!(" ({} free)", show_bytes(free)));
                Symptom::OutOfSync.finding(
                    format!("node {id} is live, but out of sync for {}", some_of(facts, &behind)),
                    format!(
                        "wait while it catches up; if the number does not fall, check its log, its network and its disk{}",
                        free.unwrap_or_default()
                    ),
                )
            }
            Some(own) if own.is_not_serving => {
                Symptom::NodeDown.finding(format!("node {id} is starting or stopping"), "wait; if that does not end, read its log")
            }
            Some(own) if own.lacks_metadata => Symptom::StaleMetadata.finding(
                format!("node {id} lacks the newest metadata, and may not know what it leads"),
                "if that lasts, check its disk and its connection to the controller",
            ),
            _ => continue,
        });
    }
    found
}

fn of_tiering(id: i32, own: &Condition) -> Option<Finding> {
    let mut what = format!("tiered storage on node {id}: {}", own.tier_troubles.first()?);
    if own.tier_troubles.len() > 1 {
        what += ", and more";
    }
    let seconds_left = own.free_bytes.zip(own.tier_growth_bytes_per_s).and_then(|(free, rate)| free.unsigned_abs().checked_div(rate));
    if let Some(seconds) = seconds_left {
        what += &format!(". At the present rate its disk is full in about {} min", seconds / 60);
    }
    let next = "`coreline tier status` names the partitions, and `coreline tier verify` the damaged objects. If remote storage has another owner \
                that is gone for good, or was replaced by an empty one, `coreline tier claim` takes it over";
    Some(Symptom::TierFails.finding(what, next))
}

fn is_damaged(facts: &Facts, node: &Node, p: &Placed) -> bool {
    let reported = condition(facts, node.id).map(|own| &own.damaged);
    [&node.damaged].into_iter().chain(reported).any(|damaged| !damaged.is_empty() && damaged.contains(&p.label()))
}

fn notes(facts: &Facts) -> Vec<Finding> {
    let (state, mut notes) = (&facts.state, super::tails::notes(facts));
    let moving: Vec<&Placed> = state.partitions.iter().filter(|p| p.moving_to.is_some()).collect();
    if !moving.is_empty() {
        notes.push(Symptom::Maintenance.finding(format!("moving {}", some_of(facts, &moving)), "`coreline cluster move` lists them"));
    }
    for node in state.nodes.iter().filter(|node| !node.fenced) {
        let id = node.id;
        let finds_it_late = |leader: &i32| condition(facts, *leader).is_some_and(|leader| leader.slow_followers.contains(&id));
        let leaders = Vec::from_iter(state.nodes.iter().map(|leader| leader.id).filter(finds_it_late));
        if !leaders.is_empty() {
            notes.push(Symptom::SickNode.finding(
                format!("node {id} is often late as a follower of node {}, so batches are committed without it", list(&leaders)),
                "check its disk, its CPU and its network; no producer waits for it, but those batches have one copy fewer for a moment",
            ));
        }
        if node.leaving {
            let has_drained = state.nodes.iter().any(|other| other.drained && !other.leaving);
            let obstacle = if has_drained { "; drained nodes take none of its replicas" } else { "" };
            notes.push(Symptom::Maintenance.finding(
                format!("node {id} is being decommissioned"),
                format!("`coreline cluster decommission {id} --wait` follows it{obstacle}"),
            ));
        } else if node.drained {
            let next = format!("`coreline cluster resume {id}` lets it lead again");
            notes.push(Symptom::Maintenance.finding(format!("node {id} is drained"), next));
        }
    }
    if let Some((number, (topic, index))) = &facts.crowded {
        let what = format!("{} could be in more racks, such as {}:{index}", count(*number, "partition"), shown(facts, topic));
        notes.push(Symptom::TooFewCopies.finding(what, "`coreline cluster balance` spreads the replicas over the racks"));
    }
    let single: Vec<&Placed> = state.partitions.iter().filter(|p| p.target().len() == 1).collect();
    let staying = state.nodes.iter().filter(|node| !node.leaving).count();
    if staying == 2 && state.is_coreline {
        let what = "with two nodes, the cluster does not survive the loss of the one that votes";
        notes.push(Symptom::TooFewCopies.finding(what, "add a third node"));
    }
    if staying > 1 && !single.is_empty() {
        let next = format!("`coreline topic replicas --all {}` copies every topic to more nodes", staying.min(3));
        notes.push(Symptom::TooFewCopies.finding(format!("only one replica of {}", some_of(facts, &single)), next));
    }
    for (address, _) in facts.apart.iter().filter(|(_, apart)| matches!(apart, Apart::Silent)) {
        let what = format!("no node answers at {address} of cluster.join");
        notes.push(Symptom::WrongAddress.finding(what, "start it with --join, or take it out of the list"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::State;

    fn seen(state: State) -> Facts {
        let reports = state.nodes.iter().map(|node| (node.id, Report::Given(Condition::default()))).collect();
        Facts { state, reports, ..Facts::default() }
    }

    #[test]
    fn each_problem_has_its_next_step() {
        let mut facts = seen(State::sample(&["", "", ""], &[&[1, 2, 3], &[1, 2], &[1, 2, 3], &[2]]));
        let well = judge(&facts);
        assert!(well.healthy && well.notes[0].next.contains("topic replicas --all 3"));
        facts.state.nodes[1].fenced = true;
        for (p, in_sync) in facts.state.partitions.iter_mut().zip([&[1, 3][..], &[1], &[1], &[]]) {
            (p.in_sync, p.leader) = (in_sync.to_vec(), in_sync.first().copied());
            facts.min_isr.insert(p.name.clone(), p.replicas.len().div_ceil(2));
        }
        facts.awaited.insert(("t".into(), 3), vec![2]);
        let health = judge(&facts);
        let problems: Vec<_> = health.unwell.iter().map(|row| &*row.problem).collect();
        assert_eq!(problems, ["under-replicated", "under-replicated", "below min ISR", "no leader"]);
        let said: Vec<String> = health.problems.iter().map(|finding| format!("{} | {}", finding.what, finding.next)).collect();
        let expected =
            ["(t:3): nobody can read or write there | start node 2;", "(t:2): producers", "node 2 () is down", "node 3 is live, but"];
        assert!(said.len() == 4 && said.iter().zip(expected).all(|(said, part)| said.contains(part)), "{said:#?}");
    }

    #[test]
    fn stopped_work_and_what_replicas_without_a_leader_have_are_named() {
        let mut facts = seen(State::sample(&["", "", ""], &[&[2, 3]]));
        (facts.state.partitions[0].leader, facts.state.partitions[0].in_sync) = (None, Vec::new());
        let setback = crate::health::Setback { work: "compaction".into(), partition: Some(("t".into(), 4)), error: "t-4: EIO".into() };
        facts.reports.insert(1, Report::Given(Condition { setbacks: vec![setback], is_short: true, ..Condition::default() }));
        for (id, end) in [(2, 0), (3, 70)] {
            facts.reports.insert(id, Report::Given(Condition { leaderless_ends: [("t:0".into(), end)].into(), ..Condition::default() }));
        }
        let said = |facts: &Facts| Vec::from_iter(judge(facts).problems.into_iter().map(|finding| finding.what)).join("\n");
        let ends = "t:0 ends at offset 0 on node 2 and at offset 70 on node 3";
        for part in [ends, "node 1 waits for a file descriptor", "the compaction of t:4 has stopped on node 1: t-4: EIO"] {
            assert!(said(&facts).contains(part), "{}", said(&facts));
        }
        facts.hidden.insert("t".into());
        assert!(!said(&facts).contains("t:") && !said(&facts).contains("t-4"), "{}", said(&facts));
    }

    #[test]
    fn a_late_follower_is_named_in_a_healthy_cluster() {
        let mut facts = seen(State::sample(&["", "", ""], &[&[1, 2, 3], &[1, 3, 2]]));
        facts.reports.insert(1, Report::Given(Condition { slow_followers: [3].into(), ..Condition::default() }));
        let (health, what) = (judge(&facts), "node 3 is often late as a follower of node 1, so batches are committed without it");
        assert!(health.healthy && health.notes.iter().any(|finding| finding.what == what), "{health:?}");
    }

    #[test]
    fn full_and_damaged_disks_are_named() {
        let mut facts = seen(State::sample(&["", "", ""], &[&[1, 2, 3], &[3]]));
        let nodes = &mut facts.state.nodes;
        (nodes[0].full, nodes[1].damaged, nodes[2].damaged) = (true, ["t:0".into(), "gone:0".into()].into(), ["t:1".into()].into());
        let health = judge(&facts);
        let said: Vec<&str> = health.problems.iter().chain(&health.notes).map(|finding| &*finding.what).collect();
        let expected = ["node 1 is full", "node 2 cannot read all records of 1 partition (t:0)", "(t:1), and there is no other replica"];
        assert!(health.problems.len() == 3 && said.iter().zip(expected).all(|(said, part)| said.contains(part)), "{said:#?}");
    }

    #[test]
    fn a_quorum_without_a_leader_is_a_problem_although_all_partitions_look_well() {
        let facts = seen(State { controller: None, ..State::sample(&["", ""], &[&[1, 2]]) });
        let health = judge(&facts);
        assert_eq!((health.healthy, health.controller, health.unwell.len()), (false, None, 0));
    }

    #[test]
    fn what_the_metadata_do_not_show_is_a_problem_and_what_nobody_shows_is_unknown() {
        fn says(facts: &mut Facts, condition: Condition) {
            facts.reports.insert(1, Report::Given(condition));
        }
        let cases: [(fn(&mut Facts), &str); 14] = [
            (|facts| says(facts, Condition { stalled: 1, ..Condition::default() }), "not healthy"),
            (|facts| says(facts, Condition { lacks_metadata: true, ..Condition::default() }), "not healthy"),
            (|facts| says(facts, Condition { is_not_serving: true, ..Condition::default() }), "not healthy"),
            (|facts| facts.apart.push(("n4".into(), Apart::Silent)), "healthy"),
            (|facts| _ = facts.reports.remove(&2), "unknown"),
            (|facts| _ = facts.reports.insert(2, Report::Missing("timed out".into())), "unknown"),
            (|facts| facts.unseen.push(Symptom::StaleMetadata.finding("old metadata", "")), "unknown"),
            (|facts| facts.apart.push(("n4".into(), Apart::OtherCluster)), "not healthy"),
            (|facts| facts.apart.push(("n4".into(), Apart::NotJoined)), "not healthy"),
            (|facts| _ = facts.advertised.insert("lb:1".into(), [1, 3].into()), "not healthy"),
            (|facts| says(facts, Condition { failure: Some("hangs".into()), ..Condition::default() }), "not healthy"),
            (|facts| says(facts, Condition { full: true, ..Condition::default() }), "not healthy"),
            (|facts| says(facts, Condition { damaged: ["t:0".into()].into(), ..Condition::default() }), "not healthy"),
            (|facts| says(facts, Condition { bad_certificates: vec!["SSL".into()], ..Condition::default() }), "not healthy"),
        ];
        for (change, state) in cases {
            let mut facts = seen(State::sample(&["", "", ""], &[&[1, 2, 3]]));
            change(&mut facts);
            assert_eq!(judge(&facts).state(), state, "{facts:?}");
        }
    }
}
