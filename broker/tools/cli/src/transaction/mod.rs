//! `coreline transaction`: the arguments of list, describe and abort, and the abort command.
//!
//! An abort throws away the work of a running application, so it takes no patterns and only shows what it would do unless `--execute` is
//! given. It never writes a marker into a transaction that a coordinator knows: that would abort one partition and commit the others.

mod show;

use std::time::Duration;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};

use self::show::{State, chosen, hanging};
use crate::failure::Failure;
use crate::moment::parse_duration;
use crate::outcome::{Outcome, each, report};
use crate::pattern::Pattern;
use crate::remote::{Invocation, Session};
use crate::topic::show::count;

#[derive(Subcommand, Debug)]
pub(crate) enum TransactionCommand {
    /// List transactional ids with the state and age of their transaction.
    List(ListArgs),
    /// Show the partitions of a transaction: where it begins, and which markers are missing.
    Describe {
        /// Transactional ids or patterns: * matches any text, ? one character.
        #[arg(required = true, value_name = "ID|PATTERN")]
        ids: Vec<String>,
        /// Treat the patterns as regular expressions that match the whole id.
        #[arg(short = 'r', long)]
        regex: bool,
    },
    /// Abort open transactions and fence their producers. Only shows what it would abort unless --execute is given.
    Abort(AbortArgs),
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Transactional ids or patterns: * matches any text, ? one character.
    #[arg(value_name = "ID|PATTERN")]
    ids: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole id.
    #[arg(short = 'r', long)]
    regex: bool,
    /// Only ids in these states.
    #[arg(long = "state", value_name = "STATE,...", value_enum, value_delimiter = ',', ignore_case = true)]
    pub(crate) states: Vec<State>,
    /// Only transactions that have been open for longer than this.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) older_than: Option<Duration>,
    /// Only transactions that are open in this topic; repeatable.
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// List the transactions that are open in a partition although no coordinator knows them.
    #[arg(long, conflicts_with_all = ["ids", "regex", "states", "older_than"])]
    hanging: bool,
}

#[derive(Args, Debug)]
pub(crate) struct AbortArgs {
    /// Transactional ids.
    #[arg(value_name = "ID", required_unless_present = "hanging", conflicts_with_all = ["hanging", "topics"])]
    ids: Vec<String>,
    /// Abort the transactions that are open in a partition although no coordinator knows them.
    #[arg(long)]
    hanging: bool,
    /// With --hanging: only in this topic; repeatable.
    #[arg(short = 't', long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Abort them.
    #[arg(long)]
    execute: bool,
    /// Only show what would be aborted, as without --execute.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<TransactionCommand>) -> Result<(), Failure> {
    match &args.command {
        TransactionCommand::List(list) if list.hanging => show::list_hanging(&mut args.remote.open()?, &list.topics),
        TransactionCommand::List(list) => {
            let patterns = Pattern::parse_all(&list.ids, list.regex)?;
            show::list(&mut args.remote.open()?, &patterns, list)
        }
        TransactionCommand::Describe { ids, regex } => {
            let patterns = Pattern::parse_all(ids, *regex)?;
            show::describe(&mut args.remote.open()?, &patterns)
        }
        TransactionCommand::Abort(abort) if abort.hanging => abort_hanging(&mut args.remote.open_live()?, abort),
        TransactionCommand::Abort(abort) => {
            let names = abort.ids.iter().map(|id| Pattern::name(id)).collect::<Result<Vec<_>, _>>()?;
            abort_by_id(&mut args.remote.open()?, &names, abort.execute)
        }
    }
}

/// An id without an open transaction is left alone, so that an idle producer is not fenced.
fn abort_by_id(session: &mut Session, names: &[Pattern], execute: bool) -> Result<(), Failure> {
    let found = chosen(session, names)?;
    let by_id = BTreeMap::from_iter(found.iter().map(|one| (one.id.as_str(), one)));
    let spared = |id: &str| match by_id.get(id).map(|one| one.state.as_str()) {
        Some("Ongoing") => None,
        Some("PrepareCommit") => Some(Outcome {
            message: Some("its commit is decided; `coreline transaction describe` shows which markers are missing".into()),
            ..Outcome::done(id, "failed")
        }),
        Some("PrepareAbort") => Some(Outcome::done(id, "is being aborted")),
        _ => Some(Outcome::done(id, "nothing is open")),
    };
    let ids: Vec<&str> = found.iter().map(|one| one.id.as_str()).collect();
    if execute {
        return each(session, "transaction", &ids, |session, id| match spared(id) {
            Some(outcome) => Ok(outcome),
            None => session.cluster.fence(by_id[id]).map(|()| Outcome::done(id, "aborted")),
        });
    }
    let outcomes: Vec<Outcome> = ids.iter().map(|id| spared(id).unwrap_or_else(|| Outcome::done(id, "would be aborted"))).collect();
    report(&mut session.out, "transaction", &outcomes)?;
    match ids.iter().filter(|id| spared(id).is_none()).count() {
        0 => {}
        open => note!(
            "nothing was aborted; add --execute to abort {}; a producer that still runs is fenced and must be restarted",
            count(open, "transaction")
        ),
    }
    Ok(())
}

fn abort_hanging(session: &mut Session, args: &AbortArgs) -> Result<(), Failure> {
    let found = hanging(session, &args.topics)?;
    let names: Vec<String> = found.iter().map(|one| format!("{}:{}={}", one.partition.0, one.partition.1, one.first_offset)).collect();
    if !args.execute {
        let outcomes: Vec<Outcome> = names.iter().map(|name| Outcome::done(name, "would be aborted")).collect();
        report(&mut session.out, "transaction", &outcomes)?;
        if !found.is_empty() {
            note!("nothing was aborted; add --execute to abort {}", count(found.len(), "hanging transaction"));
        }
        return Ok(());
    }
    let mut next = found.iter();
    each(session, "transaction", &names, |session, name| {
        next.next().map_or(Ok(()), |open| session.cluster.write_abort_marker(open)).map(|()| Outcome::done(name, "aborted"))
    })
}
