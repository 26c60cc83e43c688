//! `coreline cluster decommission`: has the controller empty a node and take it out, and shows how far it is or why it stands still.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use clap::Args;
use coreline_wire::message::deleted_topics::KeptTopic;
use serde::Serialize;

use super::nodes::switch;
use super::state::{self, Disk, LEAVING, Node, Placed, State, size, some_of};
use super::wait::WaitArg;
use crate::client::ClientError;
use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::out::harmless;
use crate::remote::Session;
use crate::topic::show::count;

/// The rate is that of this much time.
const RATE_WINDOW: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct DecommissionArgs {
    /// Id of the node, which may be down.
    #[arg(value_name = "NODE")]
    node: i32,
    #[command(flatten)]
    wait: WaitArg,
    /// Keep the node. Replicas that have moved or are being copied do not return; `coreline cluster balance` fills it again.
    #[arg(long, conflicts_with = "wait")]
    cancel: bool,
    /// Go on although the node is down and has the only replica of a deleted topic, which is then purged.
    #[arg(long, conflicts_with = "cancel")]
    execute: bool,
}

#[derive(Serialize)]
struct Progress {
    node: i32,
    /// `leaving`, `removed`, `cancelled` or `not leaving`.
    status: &'static str,
    partitions: usize,
    /// Still to copy.
    bytes: i64,
    /// Why it does not go on.
    blocked: Option<String>,
}

impl Progress {
    fn sentence(&self) -> String {
        let Progress { node, status, partitions, bytes, blocked } = self;
        match (*status, blocked) {
            ("removed", _) => format!("node {node} is out of the cluster; its process ends, and its data directory can be deleted"),
            ("leaving", None) if *partitions == 0 => format!("node {node} is empty and is being removed"),
            ("leaving", _) => {
                let why = blocked.as_ref().map(|why| format!("; {why}")).unwrap_or_default();
                format!("node {node} is leaving: {} and {} left{why}", count(*partitions, "partition"), show_bytes(*bytes))
            }
            _ => format!("node {node} stays in the cluster, with {}", count(*partitions, "partition")),
        }
    }
}

/// Starts, follows or cancels a decommission. Repeating the command shows the progress.
pub(crate) fn decommission(session: &mut Session, args: &DecommissionArgs) -> Result<(), Failure> {
    let id = args.node;
    let state = state::read(&mut session.cluster)?;
    let was_leaving = state::named_node(&state, id)?.leaving;
    if state::hides_topics(&mut session.cluster)? {
        note!("this user may not describe all topics, so node {id} may hold more than is shown; keep it running until it is out");
    }
    if !was_leaving && !args.cancel {
        let disks = state::disks(&state, &mut session.cluster);
        check_room(&state, &disks, id)?;
        let kept = coreline_reports::topic::kept(&mut session.cluster)?;
        let stranded = Vec::from_iter(kept.iter().filter(|topic| is_stranded(&state, &disks, id, topic)));
        for topic in &stranded {
            let when = if state.is_live(id) { " if the node goes down before it is empty" } else { "" };
            note!("this purges the deleted topic '{}'{when}: no other running node has all of it", harmless(&topic.name));
        }
        if !stranded.is_empty() && !state.is_live(id) && !args.execute {
            return Err(Failure::Failed(format!("nothing was changed; start node {id} first, or add --execute to go on")));
        }
    }
    if was_leaving == args.cancel {
        switch(session, &state, id, &[LEAVING], !args.cancel)?;
        if !args.cancel && state.nodes.iter().filter(|node| !node.leaving).count() == 3 {
            note!("two nodes will remain, and only three survive the loss of any one; --cancel keeps node {id}");
        }
    }
    let (mut wait, mut samples) = (args.wait.start(), VecDeque::new());
    let mut has_looked_again = false;
    let progress = loop {
        let state = state::read(&mut session.cluster)?;
        let mut progress = progress(&state, &state::disks(&state, &mut session.cluster), id);
        if args.cancel && was_leaving {
            progress.status = "cancelled";
        }
        // The list of nodes and their settings are two answers. A node that is removed in between seems to stay.
        if wait.is_some() && progress.status == "not leaving" && !std::mem::replace(&mut has_looked_again, true) {
            continue;
        }
        let Some(wait) = wait.as_mut().filter(|_| progress.status == "leaving") else { break progress };
        samples.retain(|(at, _): &(Instant, i64)| at.elapsed() < RATE_WINDOW);
        let rate = samples
            .front()
            .map(|(at, bytes)| (bytes - progress.bytes) as f64 / at.elapsed().as_secs_f64())
            .filter(|rate| *rate >= 1.0 && progress.bytes > 0 && progress.blocked.is_none());
        samples.push_back((Instant::now(), progress.bytes));
        let speed = rate.map(|rate| format!(", {}/s, about {:.0} s to go", show_bytes(rate as i64), progress.bytes as f64 / rate));
        wait.pause(&(progress.sentence() + &speed.unwrap_or_default()))?;
    };
    if wait.is_some() && progress.status != "removed" {
        return Err(Failure::Failed(format!("the decommission of node {id} was cancelled")));
    }
    session.out.value_or_line(&progress, &progress.sentence())
}

/// Whether a partition of a deleted topic is on no running node that stays.
fn is_stranded(state: &State, disks: &BTreeMap<i32, Result<Disk, ClientError>>, id: i32, topic: &KeptTopic) -> bool {
    let staying = || state.nodes.iter().filter(|node| node.id != id && !node.leaving);
    let is_held = |partition| staying().any(|node| size(disks, Some(node.id), &(topic.hidden_name.clone(), partition)).is_some());
    !(0..topic.partitions).all(is_held)
}

fn check_room(state: &State, disks: &BTreeMap<i32, Result<Disk, ClientError>>, id: i32) -> Result<(), Failure> {
    let needed = progress(state, disks, id).bytes;
    let others = state.nodes.iter().filter(|node| node.id != id && node.takes_replicas());
    match others.map(|node| disks.get(&node.id)?.as_ref().ok()?.free_bytes).sum::<Option<i64>>() {
        Some(free) if free > 0 && free < needed => Err(Failure::Failed(format!(
            "node {id} holds {}, but the other nodes have only {} free; add a node first",
            show_bytes(needed),
            show_bytes(free)
        ))),
        _ => Ok(()),
    }
}

fn progress(state: &State, disks: &BTreeMap<i32, Result<Disk, ClientError>>, id: i32) -> Progress {
    let held: Vec<&Placed> = state.partitions.iter().filter(|p| p.is_on(id)).collect();
    let left = |p: &&Placed| {
        let copied = size(disks, p.target().iter().copied().find(|other| !p.replicas.contains(other)), &p.name);
        (size(disks, p.leader, &p.name).unwrap_or(0) - copied.unwrap_or(0)).max(0)
    };
    let status = state.find(id).map_or("removed", |node| if node.leaving { "leaving" } else { "not leaving" });
    let blocked = blocked(state, &held, id).filter(|_| status == "leaving");
    Progress { node: id, status, partitions: held.len(), bytes: held.iter().map(left).sum(), blocked }
}

fn blocked(state: &State, held: &[&Placed], id: i32) -> Option<String> {
    let select =
        |test: &dyn Fn(&Placed) -> bool| Some(held.iter().copied().filter(|p| test(p)).collect::<Vec<_>>()).filter(|some| !some.is_empty());
    if let Some(leaderless) = select(&|p| p.leader.is_none()) {
        return Some(format!("there is no leader to copy {} from: see `coreline cluster health`", some_of(&leaderless)));
    }
    let has_place = |p: &Placed| state.nodes.iter().any(|node| node.takes_replicas() && !node.drained && !p.target().contains(&node.id));
    if let Some(homeless) = select(&|p| p.target().contains(&id) && !p.internal && !has_place(p)) {
        return Some(format!("no live node is free for {}: start the nodes that are down, or add one", some_of(&homeless)));
    }
    let is_copied_to = |node: &&Node| held.iter().any(|p| p.target().contains(&node.id) && !p.in_sync.contains(&node.id));
    if let Some(full) = state.nodes.iter().filter(|node| node.full && node.id != id).find(is_copied_to) {
        return Some(format!("the disk of node {} is full: make room there, or add a node and move the replicas to it", full.id));
    }
    if held.iter().all(|p| p.target().contains(&id)) && !held.is_empty() {
        return Some(format!("no copy of {} has begun; if that lasts, no other node has room below 80 % of a disk", some_of(held)));
    }
    let waiting = select(&|p| p.target().iter().any(|other| *other != id && !state.is_live(*other)))?;
    Some(format!("{} may wait for another node that is down: see `coreline cluster health`", some_of(&waiting)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_and_what_stands_in_the_way_is_named() {
        let mut state = State::sample(&["", "", ""], &[&[1, 2], &[2, 3]]);
        let disk =
            |free, bytes| Ok(Disk { total_bytes: None, free_bytes: Some(free), bytes: BTreeMap::from([(("t".to_string(), 0), bytes)]) });
        let disks = BTreeMap::from([(1, disk(1000, 100)), (2, disk(40, 100)), (3, disk(40, 30))]);
        assert!(check_room(&state, &disks, 1).is_err() && check_room(&state, &disks, 2).is_ok());
        (state.nodes[0].leaving, state.nodes[2].fenced) = (true, true);
        assert!(progress(&state, &disks, 1).sentence().contains("no live node is free for 1 partition (t:0)"));
        (state.nodes[2].fenced, state.partitions[0].moving_to) = (false, Some(vec![3, 2]));
        assert_eq!(progress(&state, &disks, 1).sentence(), "node 1 is leaving: 1 partition and 70 B left");
        state.nodes[2].full = true;
        assert!(progress(&state, &disks, 1).sentence().contains("the disk of node 3 is full"));
        state.partitions[0].leader = None;
        assert!(progress(&state, &disks, 1).sentence().contains("no leader to copy"));
    }

    #[test]
    fn a_deleted_topic_is_stranded_if_only_the_leaving_node_has_one_of_its_partitions() {
        let state = State::sample(&["", "", ""], &[]);
        let disk = |partition| Ok(Disk { bytes: BTreeMap::from([(("t (deleted)".to_owned(), partition), 0)]), ..Disk::default() });
        let disks = BTreeMap::from([(1, disk(0)), (2, disk(0)), (3, disk(1))]);
        let (name, hidden_name, id) = ("t".to_owned(), "t (deleted)".to_owned(), coreline_wire::TopicId::ZERO);
        let topic = KeptTopic { name, hidden_name, id, partitions: 2, deleted_at_ms: 0, left_ms: 1 };
        assert_eq!([1, 2, 3].map(|node| is_stranded(&state, &disks, node, &topic)), [false, false, true]);
    }
}
