//! `coreline cluster elect`: gives partitions their preferred leader, or a leader at the price of records.

use std::collections::BTreeMap;

use clap::Args;
use coreline_wire::ErrorCode;
use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use serde::Serialize;

use super::state::{self, Placed, selection, some_of};
use crate::client::offsets::by_topic;
use crate::client::{ClientError, Partition, To, topic_name};
use crate::failure::Failure;
use crate::out::Row;
use crate::remote::Session;

#[derive(Args, Debug)]
pub(crate) struct ElectArgs {
    /// A topic, or some of its partitions such as orders:0,2 [default: all].
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    partitions: Option<String>,
    /// Elect any live replica of partitions without a leader. The records that it lacks are lost for good.
    #[arg(long)]
    unclean: bool,
    /// Hold the unclean elections, instead of only listing them.
    #[arg(long, requires = "unclean")]
    execute: bool,
}

#[derive(Serialize)]
struct ElectionRow {
    topic: String,
    partition: i32,
    /// Before the election.
    leader: Option<i32>,
    replicas: Vec<i32>,
    /// For a partition without a leader: the nodes whose return would give it one.
    waits_for: Vec<i32>,
    status: String,
}

impl Row for ElectionRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "LEADER-BEFORE", "REPLICAS", "WAITS-FOR", "STATUS"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.leader, self.replicas, self.waits_for, self.status]
    }
}

/// Holds elections. Unclean ones are only shown unless `--execute` is given.
pub(crate) fn elect(session: &mut Session, args: &ElectArgs) -> Result<(), Failure> {
    let chosen = args.partitions.as_deref().map(selection).transpose()?;
    let state = state::read(&mut session.cluster)?;
    let mut due = chosen.map_or_else(|| Ok(state.partitions.iter().collect()), |chosen| state::select(&state, &chosen))?;
    due.retain(|p| if args.unclean { p.leader.is_none() } else { p.leader != p.target().first().copied() });
    let leaderless: Vec<&Placed> = due.iter().copied().filter(|p| p.leader.is_none()).collect();
    let mut awaited = state::awaited(&mut session.cluster, &leaderless)?;
    let only_shown = args.unclean && !args.execute;
    let codes = if only_shown || due.is_empty() { BTreeMap::new() } else { hold(session, &state::receiver(&state), &due, args.unclean)? };
    let mut failed = Vec::new();
    let rows = due.iter().map(|p| {
        let status = match codes.get(&p.name) {
            None if only_shown && state.nodes.iter().any(|node| !node.fenced && p.is_on(node.id)) => Ok("would lose records".to_string()),
            None if only_shown => Ok("needs `coreline cluster replace` first: no replica is live".to_string()),
            Some(ErrorCode::None) => Ok("elected".to_string()),
            Some(ErrorCode::ElectionNotNeeded) => Ok("not needed".to_string()),
            Some(ErrorCode::PreferredLeaderNotAvailable) => {
                Err("first replica is out of sync or drained, or did not catch up in time".to_string())
            }
            Some(ErrorCode::EligibleLeadersNotAvailable) => Err("no replica is live".to_string()),
            other => Err(other.unwrap_or(&ErrorCode::UnknownServerError).to_string()),
        };
        failed.extend(status.is_err().then_some(*p));
        let ((topic, partition), mut waits_for) = (p.name.clone(), awaited.remove(&p.name).unwrap_or_default());
        // After commits without a late follower, a replica that runs may wait to compare its log with another.
        let is_down = |id: &i32| !state.nodes.iter().any(|node| node.id == *id && !node.fenced);
        if waits_for.iter().any(is_down) {
            waits_for.retain(is_down);
        }
        ElectionRow {
            topic,
            partition,
            leader: p.leader,
            replicas: p.target().to_vec(),
            waits_for,
            status: status.unwrap_or_else(|why| why),
        }
    });
    let rows: Vec<ElectionRow> = rows.collect();
    if rows.is_empty() && !session.out.json {
        let seen = if state::hides_topics(&mut session.cluster)? { " that this user may describe" } else { "" };
        let leader = if args.unclean { "a leader" } else { "its preferred leader" };
        return session.out.line(&format!("every partition{seen} has {leader}"));
    }
    session.out.rows(&rows)?;
    if only_shown && !rows.is_empty() {
        note!("nothing was elected; start a node of WAITS-FOR if you can, or add --execute to give up the records only it has");
    }
    let next = match args.unclean {
        true => "give them a live replica with `coreline cluster replace` or `move`, then elect again",
        false => "see `coreline cluster health`",
    };
    if failed.is_empty() { Ok(()) } else { Err(Failure::Failed(format!("no election for {}: {next}", some_of(&failed)))) }
}

fn hold(session: &mut Session, to: &To, partitions: &[&Placed], unclean: bool) -> Result<BTreeMap<Partition, ErrorCode>, ClientError> {
    let names: Vec<Partition> = partitions.iter().map(|p| p.name.clone()).collect();
    let topics = by_topic(&names, |p| p.1, |name, all| TopicPartitions::default().with_topic(topic_name(name)).with_partitions(all));
    let request = ElectLeadersRequest::default().with_election_type(i8::from(unclean)).with_topic_partitions(Some(topics));
    let request = request.with_timeout_ms(session.cluster.timeout_ms());
    session.cluster.ask(
        to,
        |_| request.clone(),
        |answer| {
            ClientError::check(answer.error_code, None, || "election".into())?;
            let results = answer.replica_election_results.iter().flat_map(|topic| topic.partition_result.iter().map(move |p| (topic, p)));
            Ok(results.map(|(topic, p)| ((topic.topic.to_string(), p.partition_id), ErrorCode::from_code(p.error_code))).collect())
        },
    )
}
