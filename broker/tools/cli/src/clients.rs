//! `coreline client list`: prints who is connected to the cluster, as text or JSON.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use coreline_reports::clients::{Client, List, Mistake, Order, Question, ROWS_MAX, ago, fetch, unknown};
use coreline_reports::latency::show_us;
use coreline_text::figures::{count, show_bytes};

use crate::failure::Failure;
use crate::out::{Out, list, quoted, table};
use crate::remote::Invocation;

/// The text has so many mistakes; JSON has all.
const MISTAKES_SHOWN: usize = 10;

#[derive(Subcommand, Debug)]
pub(crate) enum ClientCommand {
    /// List the clients, heaviest first, and their usual mistakes. Those that have gone stay for 15 minutes.
    ///
    /// A row has all connections with one user, client id and host. Rates and records in a batch are those of the last 15 to 30 s. Closed
    /// connections, throttle time and errors count from the client's first connection. Brief clients with numbered ids share a row.
    List(ListArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// The column to sort by; bytes is the sum of in and out.
    #[arg(long, value_name = "COLUMN", value_enum, default_value_t, ignore_case = true)]
    sort: Order,
    /// Only clients that write or read this topic, or were last refused for it. Bytes are then those of its records.
    #[arg(short = 't', long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only this client id, or with * at its end all that begin so.
    #[arg(long, value_name = "ID", alias = "client-id")]
    client: Option<String>,
    /// Only the clients of this user.
    #[arg(long, value_name = "NAME")]
    of_user: Option<String>,
    /// Only the connections to this node.
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// List each open connection.
    #[arg(long)]
    connections: bool,
    /// How many rows to list.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=ROWS_MAX as i64))]
    top: u16,
    /// Ask only the broker that runs on this data directory, without a login. For the broker's user and root.
    #[arg(long, value_name = "DATA_DIR", help_heading = crate::remote::HEADING)]
    local: Option<PathBuf>,
}

pub(crate) fn run(invocation: &Invocation<ClientCommand>) -> Result<(), Failure> {
    let ClientCommand::List(args) = &invocation.command;
    let question = Question {
        topic: args.topic.clone(),
        client_id: args.client.clone(),
        user: args.of_user.clone(),
        by_connection: args.connections,
        order: args.sort,
        rows: args.top.into(),
    };
    let mut session = invocation.remote.through(args.local.clone()).open()?;
    let found = fetch(&mut session.cluster, &question, args.node)?;
    session.out.value_or(&found, |out| print(out, &found, &question))
}

fn print(out: &mut Out, found: &List, question: &Question) -> Result<(), Failure> {
    for node in &found.missing {
        out.line(&format!("left out: {}", unknown(node)))?;
    }
    let place = if question.by_connection { ["NODE", "SHARD", "LISTENER", "OPENED"] } else { ["NODES", "OPEN", "CLOSED", "GONE"] };
    let figures = ["IN/S", "OUT/S", "REQ/S", "REC/BATCH", "THROTTLED", "ERRORS"];
    let head = [&["CLIENT-ID", "USER", "ADDRESS"][..], &figures, &place, &["SOFTWARE", "TOPICS", "LAST-ERROR"]].concat();
    let lines = table(&head, &Vec::from_iter(found.clients.iter().map(cells)));
    if found.clients.is_empty() {
        out.line(if found.missing.is_empty() { "no client fits" } else { "no client of the other nodes fits" })?;
    } else {
        out.title(&lines[0])?;
        lines[1..].iter().try_for_each(|line| out.line(line))?;
    }
    if found.more > 0 {
        out.line(&format!("and at least {} more; --top lists them", found.more))?;
    }
    for Mistake { user, client_id, address, what, next, .. } in found.mistakes.iter().take(MISTAKES_SHOWN) {
        out.line("")?;
        out.line(&format!("Client {} of user {} at {address} {what}.", quoted(client_id), quoted(user)))?;
        out.line(&format!("  next: {next}"))?;
    }
    if found.mistakes.len() > MISTAKES_SHOWN {
        out.line(&format!("and {}; --json lists them", count(found.mistakes.len() - MISTAKES_SHOWN, "further mistake")))?;
    }
    let of_topic = question.topic.as_ref().filter(|_| !found.clients.is_empty());
    let of_topic =
        of_topic.map(|topic| format!("IN/S and OUT/S are those of topic '{topic}', the rest those of the connections that use it."));
    for (place, note) in of_topic.iter().chain(&found.notes).enumerate() {
        if place == 0 {
            out.line("")?;
        }
        out.line(&format!("note: {note}"))?;
    }
    Ok(())
}

fn cells(client: &Client) -> Vec<String> {
    let (rates, total) = (&client.per_second, &client.total);
    let [bytes_in, bytes_out] = [rates.bytes_in, rates.bytes_out].map(|rate| show_bytes(rate.round() as i64));
    let (requests, records) = (format!("{:.1}", rates.requests), client.records_per_batch().map(|records| format!("{records:.1}")));
    let throttled = (total.throttle_ms > 0).then(|| show_us(total.throttle_ms.saturating_mul(1_000)));
    let client_id = Some(&client.client_id).filter(|id| !id.is_empty());
    let who = cells![client_id, client.user, client.show_address(), bytes_in, bytes_out, requests, records, throttled, total.errors];
    let place = match &client.connection {
        Some(connection) => cells![connection.node, connection.shard, connection.listener, ago(client.since_ms)],
        None => cells![client.nodes, client.connections, total.closed_connections, (client.connections == 0).then(|| ago(client.last_ms))],
    };
    let topics = Vec::from_iter(client.topics.iter().map(String::as_str).chain(client.has_more_topics.then_some("...")));
    let last_error = client.last_error.as_ref().map(|error| format!("{}, {}", error.show(), ago(error.at_ms)));
    [who, place, cells![client.software, list(&topics), last_error]].concat()
}
