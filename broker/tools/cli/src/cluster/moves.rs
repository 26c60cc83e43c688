//! `coreline cluster move`, `replace`, `balance` and `coreline topic replicas`: the commands that reassign partitions (KIP-455).
//!
//! The cluster drops an old replica only when the new ones are in sync. Only `topic replicas` and a file change the number of copies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use coreline_balancer::reassignment::{self, Plan, changed};
use coreline_wire::ErrorCode;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId};
use serde::Serialize;

use super::reassignment_file::{self, Reassignment};
use super::state::{self, Placed, State, selection, size, some_of};
use super::wait::WaitArg;
use crate::client::offsets::by_topic;
use crate::client::{ClientError, Partition, To, topic_name};
use crate::failure::Failure;
use crate::moment::show_bytes;
use crate::out::{Row, harmless};
use crate::pattern::Pattern;
use crate::remote::Session;
use crate::topic::show::{count, no_topic_fits};

/// Partitions in one request.
const PARTITIONS_AT_ONCE: usize = 5_000;

#[derive(Args, Debug)]
pub(crate) struct PlanArgs {
    /// Only show what would move.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    #[command(flatten)]
    wait: WaitArg,
}

#[derive(Args, Debug)]
pub(crate) struct MoveArgs {
    /// A topic, or some of its partitions such as orders:0,2 [default: all that are moving].
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    partitions: Option<String>,
    /// The nodes, as many as there are replicas. The first one leads; with several partitions they lead in turn.
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', requires = "partitions")]
    to: Vec<i32>,
    /// End the moves, and keep the replicas that the partitions had before.
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
    /// The JSON of kafka-reassign-partitions.sh, or a plan that --dry-run has printed; `-` is standard input.
    #[arg(long, value_name = "FILE", aliases = ["reassignment-json-file", "from-file"], conflicts_with_all = ["partitions", "to"])]
    file: Option<PathBuf>,
    /// With a file: also delete replicas where it names fewer than a partition has.
    #[arg(long, conflicts_with_all = ["dry_run", "to", "cancel"])]
    execute: bool,
    #[command(flatten)]
    plan: PlanArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ReplaceArgs {
    /// Id of the node that gives up its replicas.
    #[arg(value_name = "NODE")]
    node: i32,
    /// Id of the node that gets them.
    #[arg(long, value_name = "NODE")]
    with: i32,
    #[command(flatten)]
    plan: PlanArgs,
}

#[derive(Args, Debug)]
#[command(allow_missing_positional = true)]
pub(crate) struct ReplicasArgs {
    /// A topic name or pattern: * matches any text, ? one character.
    #[arg(value_name = "TOPIC|PATTERN", required_unless_present = "all")]
    topic: Option<String>,
    /// The number of replicas of each partition.
    #[arg(value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    replicas: u16,
    /// All topics, except the internal ones.
    #[arg(long, conflicts_with = "topic")]
    all: bool,
    /// Delete replicas where there are more than N, instead of only listing them.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    #[command(flatten)]
    plan: PlanArgs,
}

#[derive(Serialize)]
struct MoveRow {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    /// The size of the leader's log, once for each new replica.
    bytes: Option<i64>,
    status: &'static str,
    /// Why it failed.
    message: Option<String>,
}

impl Row for MoveRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "FROM", "TO", "TO-COPY", "STATUS"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.from, self.to, self.bytes.map(show_bytes), self.status]
    }
}

/// What to do with a plan.
#[derive(Clone, Copy, PartialEq)]
enum Action {
    Start,
    Cancel,
    /// Print it with this status.
    Show(&'static str),
}

impl PlanArgs {
    fn action(&self) -> Action {
        if self.dry_run { Action::Show("would move") } else { Action::Start }
    }
}

/// Starts, cancels or lists the moves of partitions.
pub(crate) fn move_partitions(session: &mut Session, args: &MoveArgs) -> Result<(), Failure> {
    let is_file = |name: &&str| args.to.is_empty() && (name.ends_with(".json") || Path::new(name).is_file());
    let named_file = args.partitions.as_deref().filter(is_file);
    let chosen = args.partitions.as_deref().filter(|_| named_file.is_none()).map(selection).transpose()?;
    let state = state::read(&mut session.cluster)?;
    // A topic may be called `plan.json` too, and then its name means the topic.
    let named_topic = named_file.filter(|name| state.partitions.iter().any(|p| p.name.0 == *name));
    let chosen = chosen.or(named_topic.map(|name| (name.to_owned(), None)));
    let partitions = match args.file.as_deref().or(named_file.filter(|_| named_topic.is_none()).map(Path::new)) {
        Some(path) => {
            let plan = plan_of_file(&state, reassignment_file::read(path)?)?;
            if !args.cancel {
                return carry_out_file(session, &state, changed(plan), args);
            }
            plan.into_iter().map(|(p, _)| p).collect()
        }
        None if args.execute => return Err(Failure::Usage("--execute is for a file; name one with --file".into())),
        None => chosen.map_or_else(|| Ok(state.partitions.iter().collect()), |chosen| state::select(&state, &chosen))?,
    };
    if args.to.is_empty() {
        let moving = partitions.into_iter().filter(|p| p.moving_to.is_some());
        let plan = moving.map(|p| (p, if args.cancel { p.replicas.clone() } else { p.target().to_vec() })).collect();
        let cancel = if args.plan.dry_run { Action::Show("would be cancelled") } else { Action::Cancel };
        return carry_out(session, &state, plan, if args.cancel { cancel } else { Action::Show("moving") }, &args.plan);
    }
    if args.to.iter().collect::<BTreeSet<_>>().len() < args.to.len() {
        return Err(Failure::Usage("--to names a node twice".into()));
    }
    if let Some(p) = partitions.iter().find(|p| p.target().len() != args.to.len()) {
        let (has, named, topic) = (count(p.target().len(), "replica"), count(args.to.len(), "node"), &p.name.0);
        let why = format!("{} has {has}, but --to names {named}; `coreline topic replicas {topic} N` changes the number", p.label());
        return Err(Failure::Failed(why));
    }
    let in_turn = |(turn, p)| (p, args.to.iter().cycle().skip(turn % args.to.len()).take(args.to.len()).copied().collect());
    carry_out(session, &state, changed(partitions.into_iter().enumerate().map(in_turn).collect()), args.plan.action(), &args.plan)
}

/// All of the file is checked before anything moves.
fn plan_of_file(state: &State, reassignments: Vec<Reassignment>) -> Result<Plan<'_>, Failure> {
    let known: BTreeMap<&Partition, &Placed> = state.partitions.iter().map(|p| (&p.name, p)).collect();
    let mut plan = Plan::new();
    for Reassignment { topic, partition, replicas, .. } in reassignments {
        let name = (topic, partition);
        let missing = || format!("nothing was moved: the file names {}:{partition}, which does not exist", name.0);
        plan.push((*known.get(&name).ok_or_else(|| Failure::Failed(missing()))?, replicas));
    }
    Ok(plan)
}

/// As with `topic replicas`, a plan with fewer replicas is only shown unless `--execute` is given.
fn carry_out_file(session: &mut Session, state: &State, plan: Plan<'_>, args: &MoveArgs) -> Result<(), Failure> {
    let fewer: Vec<&Placed> = plan.iter().filter(|(p, replicas)| replicas.len() < p.target().len()).map(|(p, _)| *p).collect();
    if fewer.is_empty() || args.execute {
        return carry_out(session, state, plan, args.plan.action(), &args.plan);
    }
    carry_out(session, state, plan, Action::Show("would move"), &args.plan)?;
    let needs = format!("the file names fewer replicas for {}; add --execute to delete the others", some_of(&fewer));
    if args.plan.dry_run {
        note!("{needs}");
        return Ok(());
    }
    Err(Failure::Failed(format!("nothing was moved: {needs}")))
}

/// Gives the replicas of one node to another.
pub(crate) fn replace(session: &mut Session, args: &ReplaceArgs) -> Result<(), Failure> {
    let (old, new) = (args.node, args.with);
    if old == new {
        return Err(Failure::Usage(
            "a node cannot replace itself; start it with an empty data directory to copy its replicas again".into(),
        ));
    }
    let state = state::read_whole(&mut session.cluster)?;
    let (both, held): (Vec<&Placed>, Vec<&Placed>) =
        state.partitions.iter().filter(|p| p.target().contains(&old)).partition(|p| p.target().contains(&new));
    if held.is_empty() && both.is_empty() {
        state::named_node(&state, old)?;
    }
    state::named_node(&state, new)?;
    let plan = held.into_iter().map(|p| (p, p.target().iter().map(|id| if *id == old { new } else { *id }).collect())).collect();
    carry_out(session, &state, plan, args.plan.action(), &args.plan)?;
    if !both.is_empty() {
        let both = harmless(&some_of(&both));
        note!("node {new} already has {both}; `coreline cluster decommission {old}` moves these to other nodes");
    } else if !args.plan.dry_run {
        note!("node {old} stays in the cluster until `coreline cluster decommission {old}`");
    }
    Ok(())
}

/// Evens out replicas, bytes and leaders.
pub(crate) fn balance(session: &mut Session, args: &PlanArgs) -> Result<(), Failure> {
    let mut state = state::read_whole(&mut session.cluster)?;
    for (topic, racks) in state::setting(&mut session.cluster, &Vec::from_iter(&state.partitions), "leader.racks")? {
        state.leader_racks.insert(topic, racks.split(',').map(|rack| rack.trim().to_owned()).collect());
    }
    // The plan would be for a cluster that is about to change, and would copy the same partitions twice.
    if let Some(node) = state.nodes.iter().find(|node| !node.takes_replicas()) {
        let (id, why) = (node.id, if node.leaving { "being decommissioned" } else { "down" });
        return Err(Failure::Failed(format!("node {id} is {why}; balance when it is back or out of the cluster")));
    }
    let disks = state::disks(&state, &mut session.cluster);
    let plan = reassignment::balance(&state, &|p| size(&disks, p.leader, &p.name).unwrap_or(0));
    carry_out(session, &state, plan, args.action(), args)
}

/// Changes the replication factor of topics. Fewer replicas are only shown unless `--execute` is given.
pub(crate) fn replicas(session: &mut Session, args: &ReplicasArgs) -> Result<(), Failure> {
    let (pattern, factor) = (Pattern::parse(args.topic.as_deref().unwrap_or("*"), false)?, usize::from(args.replicas));
    let state = if args.all { state::read_whole(&mut session.cluster)? } else { state::read(&mut session.cluster)? };
    let chosen: Vec<&Placed> = state.partitions.iter().filter(|p| pattern.fits(&p.name.0) && !(p.internal && pattern.is_open())).collect();
    if chosen.is_empty() && !args.all {
        return Err(no_topic_fits(&pattern));
    }
    let plan = reassignment::with_factor(&state, &chosen, factor);
    let reached = plan.iter().filter(|(_, replicas)| replicas.len() == factor).count();
    if reached < chosen.iter().filter(|p| p.target().len() != factor).count() {
        let live = count(state.nodes.iter().filter(|node| node.takes_replicas()).count(), "live node");
        return Err(Failure::Failed(format!("cannot place {factor} replicas on {live}; `coreline cluster nodes` lists them")));
    }
    let fewer: Vec<&Placed> = plan.iter().map(|(p, _)| *p).filter(|p| p.target().len() > factor).collect();
    if fewer.is_empty() || args.execute || args.plan.dry_run {
        return carry_out(session, &state, plan, args.plan.action(), &args.plan);
    }
    carry_out(session, &state, plan, Action::Show("would move"), &args.plan)?;
    Err(Failure::Failed(format!("nothing was changed; add --execute to delete replicas of {}", some_of(&fewer))))
}

fn carry_out(session: &mut Session, state: &State, plan: Plan<'_>, action: Action, args: &PlanArgs) -> Result<(), Failure> {
    let disks = if plan.is_empty() { BTreeMap::new() } else { state::disks(state, &mut session.cluster) };
    let mut arriving: BTreeMap<i32, i64> = BTreeMap::new();
    let mut rows = Vec::new();
    for (p, to) in &plan {
        let (bytes, added) = (size(&disks, p.leader, &p.name), to.iter().filter(|id| !p.replicas.contains(id)));
        added.clone().filter(|id| !p.is_on(**id)).for_each(|id| *arriving.entry(*id).or_default() += bytes.unwrap_or(0));
        let status = match action {
            Action::Start => "moving",
            Action::Cancel => "cancelled",
            Action::Show(status) => status,
        };
        let (bytes, (topic, partition)) = (bytes.map(|bytes| bytes * added.count() as i64), p.name.clone());
        rows.push(MoveRow { topic, partition, from: p.replicas.clone(), to: to.clone(), bytes, status, message: None });
    }
    for (id, bytes) in arriving {
        let node = state::named_node(state, id)?;
        let why = match disks.get(&id).and_then(|disk| disk.as_ref().ok()?.free_bytes) {
            _ if node.fenced => "is down".to_string(),
            _ if node.leaving => "is being decommissioned".to_string(),
            _ if node.cordoned && action != Action::Cancel => "has all its directories in cordoned.log.dirs".to_string(),
            _ if node.full && action != Action::Cancel => "has a full disk".to_string(),
            Some(free) if free < bytes => format!("would get {}, but has only {} free", show_bytes(bytes), show_bytes(free)),
            _ => continue,
        };
        return Err(Failure::Failed(format!("nothing was moved: node {id} {why}")));
    }
    if matches!(action, Action::Start | Action::Cancel) {
        rows.chunks_mut(PARTITIONS_AT_ONCE)
            .try_for_each(|some| submit(session, &state::receiver(state), some, action == Action::Cancel))?;
    }
    let waited = if action == Action::Show("would move") { Ok(()) } else { follow(session, &mut rows, args) };
    if rows.is_empty() { session.out.value_or_line(&rows, "nothing to move") } else { session.out.rows(&rows) }?;
    let mut failed = rows.iter().filter_map(|row| Some((row, row.message.as_ref()?))).peekable();
    let outcome = if failed.peek().is_some() { Err(Failure::Reported) } else { Ok(()) };
    failed.for_each(|(row, why)| note!("{}:{}: {}", harmless(&row.topic), row.partition, harmless(why)));
    waited.and(outcome)
}

/// Sends reassignments, and notes those that are refused.
fn submit(session: &mut Session, to: &To, rows: &mut [MoveRow], cancel: bool) -> Result<(), ClientError> {
    let mut rows: BTreeMap<Partition, &mut MoveRow> = rows.iter_mut().map(|row| ((row.topic.clone(), row.partition), row)).collect();
    let one = |p: &Partition| {
        let replicas = (!cancel).then(|| rows[p].to.iter().copied().map(BrokerId).collect());
        ReassignablePartition::default().with_partition_index(p.1).with_replicas(replicas)
    };
    let names: Vec<Partition> = rows.keys().cloned().collect();
    let topics = by_topic(&names, one, |name, all| ReassignableTopic::default().with_name(topic_name(name)).with_partitions(all));
    let request = AlterPartitionReassignmentsRequest::default().with_topics(topics).with_timeout_ms(session.cluster.timeout_ms());
    let topics = session.cluster.ask(
        to,
        |_| request.clone(),
        |answer| {
            ClientError::check(answer.error_code, answer.error_message.as_deref(), || "reassignment".into()).map(|()| answer.responses)
        },
    )?;
    for (topic, p) in topics.iter().flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p))).filter(|(_, p)| p.error_code != 0) {
        if let Some(row) = rows.get_mut(&(topic.name.to_string(), p.partition_index)) {
            let why = p.error_message.as_ref().map_or_else(|| ErrorCode::from_code(p.error_code).to_string(), ToString::to_string);
            (row.status, row.message) = ("failed", Some(why));
        }
    }
    Ok(())
}

/// With `--wait`, waits until the moves have ended, and notes how.
fn follow(session: &mut Session, rows: &mut [MoveRow], args: &PlanArgs) -> Result<(), Failure> {
    let Some(mut wait) = args.wait.start() else { return Ok(()) };
    // The node that answers may not know the moves yet, so one look does not show that a move was cancelled.
    let mut looks_without_moves = 0;
    loop {
        let state = state::read(&mut session.cluster)?;
        let now: BTreeMap<&Partition, &Placed> = state.partitions.iter().map(|p| (&p.name, p)).collect();
        let mut open = Vec::new();
        for row in rows.iter_mut().filter(|row| row.status == "moving") {
            match now.get(&(row.topic.clone(), row.partition)) {
                Some(p) if p.moving_to.is_none() && p.replicas == row.to => row.status = "moved",
                Some(p) if p.moving_to.is_some() || looks_without_moves < 3 => open.push(*p),
                _ => (row.status, row.message) = ("failed", Some("the move was cancelled or changed, or the topic was deleted".into())),
            }
        }
        if open.is_empty() {
            return Ok(());
        }
        looks_without_moves += usize::from(open.iter().all(|p| p.moving_to.is_none()));
        let is_stuck = open.iter().any(|p| p.leader.is_none() || p.target().iter().any(|id| !state.is_live(*id)));
        let stuck = if is_stuck { "; some have no leader or a node that is down, see `coreline cluster health`" } else { "" };
        wait.pause(&format!("still moving {}{stuck}", some_of(&open)))?;
    }
}
