//! `coreline topic|group|config|quota|cluster|produce|consume|offsets|profile`: commands for any cluster that speaks the Kafka protocol.
//!
//! Exit codes: 0 success, 1 the cluster is unreachable or returned an error, or the requested thing does not exist, 2 wrong usage. Every
//! command prints a table, or JSON with `--json`; `cli.md` documents fields and formats.
//! The Kafka client is in `coreline_client`, and the rules of health and latency are in `coreline_health`.
//! What the console shows too, such as decoded records and the rows that are read from a cluster, is in `coreline_reports`.
//!
//! | file | owns |
//! |---|---|
//! | `remote`, `profile` | the selected cluster and the client settings |
//! | `hosted` | running a command for the web console |
//! | `out` | output |
//! | `template/`, `record_input`, `console_property` | parsing and printing of records and their formats |
//! | `input`, `csv` | the input of `produce`; rows and fields of CSV |
//! | `kafka_words` | options of Kafka's own tools |
//! | `topic/`, `group/`, `transaction/`, `offsets/`, `config/`, `quota`, `clients`, `acl/`, `cluster/`, `produce/`, `consume/` | the commands |
//! | `user`, `token`, `password`, `local` | users and tokens, their secrets, and the operator socket |
//! | `backup`, `migrate`, `restore`, `standby`, `tier/` | the arguments and the output of what `coreline_transfer` does |
//! | `schema/` | the schema registry |
//! | `explain` | why a record was late |
//! | `ready` | the health check of a container |
//! | `inspect` | what a running broker adds to a debug bundle |
//! | `outcome` | the result of each item that a command changes |
//! | `help`, `examples`, `completions` | help, examples, shell completion and man pages |

/// Tells the user something beside a command's output: on standard error, or through the program that runs the command.
macro_rules! note {
    ($($text:tt)*) => { coreline_reports::notes::note(format!($($text)*)) };
}

/// The cells of a table's row, each as [`out::cell`] shows it.
macro_rules! cells {
    ($($value:expr),+ $(,)?) => { vec![$(crate::out::cell(&$value)),+] };
}

mod acl;
mod backup;
mod clients;
mod cluster;
pub mod completions;
mod config;
mod console_property;
mod consume;
mod csv;
pub mod examples;
mod explain;
mod group;
pub mod help;
pub mod hosted;
mod input;
pub mod inspect;
pub mod kafka_words;
mod local;
mod migrate;
mod offsets;
mod out;
mod outcome;
mod password;
mod produce;
mod profile;
mod quota;
mod ready;
mod record_input;
mod remote;
mod restore;
mod schema;
mod standby;
mod template;
mod tier;
mod token;
mod topic;
mod transaction;
mod user;

pub use coreline_auth::{self as tls, scram};
pub use coreline_health::health;
pub use coreline_reports::{coding, failure, now_ms};

use clap::Subcommand;
use coreline_client as client;
use coreline_reports::notes::notify;
use coreline_reports::{decode, moment, partition_list, pattern, range, record_json};

use crate::client::metadata::Topic;
use crate::client::{Partition, client_config};
use crate::local::LocalRemote;
use crate::remote::Invocation;
pub use client::flexible::Own;
pub use config::command::{ConfigCommand, StoredSettings};
pub use config::{command as config_command, rows as config_rows};
use failure::Failure;

/// A command that connects to a cluster.
#[derive(Subcommand, Debug)]
#[allow(private_interfaces, reason = "other crates only parse a command and run it")]
pub enum ToolCommand {
    #[command(alias = "topics")]
    /// Manage topics: create, list, describe, alter, delete, add partitions, shrink, replicas, trim.
    Topic(Invocation<topic::TopicCommand>),
    /// Inspect and operate the cluster: health, nodes, drain, decommission, move, balance.
    Cluster(Invocation<cluster::ClusterCommand>),
    /// Say why a record was late, or the requests of a client at some time.
    Explain(Box<explain::ExplainArgs>),
    /// Ask whether one node is ready, as a container's health check. Exit code 1 if it is not.
    Ready(ready::ReadyArgs),
    /// Send records to a topic, from standard input, a file or the command line.
    Produce(Box<produce::ProduceArgs>),
    /// Read records from topics.
    Consume(Box<consume::ConsumeArgs>),
    #[command(alias = "groups")]
    /// Manage consumer groups: list, describe, lag, members, delete, reset.
    Group(Invocation<group::GroupCommand>),
    /// Show and change offsets of topics and groups.
    Offsets(Invocation<offsets::OffsetsCommand>),
    #[command(aliases = ["transactions", "txn"])]
    /// Inspect and end transactions: list, describe, abort.
    Transaction(Invocation<transaction::TransactionCommand>),
    #[command(alias = "schemas")]
    /// Manage the schema registry: list, get, register, test, delete, config, mode, import, export.
    Schema(Box<Invocation<schema::SchemaCommand>>),
    /// Move from Kafka: copy topics, offsets, ACLs and quotas, follow them, and cut over.
    Migrate(Box<migrate::MigrateArgs>),
    /// Keep a second cluster current, and switch to it: follow, status, promote, rejoin.
    Standby(Box<Invocation<standby::StandbyCommand>>),
    /// Back up a running cluster to a directory or an S3 bucket: create, list, verify, restore.
    Backup(Box<Invocation<backup::BackupCommand>>),
    /// Operate tiered storage: status, verify, restore, claim.
    Tier(Box<Invocation<tier::TierCommand>>),
    #[command(alias = "clients")]
    /// See who is connected, and who sends most: list.
    Client(Invocation<clients::ClientCommand>),
    /// Manage client quotas: list, set, unset.
    Quota(quota::QuotaArgs),
    #[command(alias = "users")]
    /// Manage users: list, create, password, delete.
    User(Invocation<user::UserCommand, LocalRemote>),
    #[command(alias = "tokens")]
    /// Manage delegation tokens: create, list, renew, expire.
    Token(Invocation<token::TokenCommand, LocalRemote>),
    #[command(alias = "acls")]
    /// Manage ACLs: list, add, remove, check, mode.
    Acl(Invocation<acl::AclCommand, LocalRemote>),
    /// Manage profiles, which are named clusters.
    Profile(profile::ProfileArgs),
}

/// Runs a command and returns the exit code.
pub fn run(command: &ToolCommand) -> i32 {
    exit_code(carry_out(command))
}

fn carry_out(command: &ToolCommand) -> Result<(), Failure> {
    match command {
        ToolCommand::Topic(args) => topic::run(args),
        ToolCommand::Cluster(args) => cluster::run(args),
        ToolCommand::Explain(args) => explain::run(args),
        ToolCommand::Ready(args) => ready::run(args),
        ToolCommand::Produce(args) => produce::run(args),
        ToolCommand::Consume(args) => consume::run(args),
        ToolCommand::Group(args) => group::run(args),
        ToolCommand::Offsets(args) => offsets::run(args),
        ToolCommand::Transaction(args) => transaction::run(args),
        ToolCommand::Schema(args) => schema::run(args),
        ToolCommand::Migrate(args) => migrate::run(args),
        ToolCommand::Standby(invocation) => standby::run(invocation),
        ToolCommand::Backup(args) => backup::run(args),
        ToolCommand::Tier(args) => tier::run(args),
        ToolCommand::Client(args) => clients::run(args),
        ToolCommand::Quota(args) => quota::run(args),
        ToolCommand::User(args) => user::run(args),
        ToolCommand::Token(args) => token::run(args),
        ToolCommand::Acl(args) => acl::run(args),
        ToolCommand::Profile(args) => profile::run(args),
    }
}

/// Runs a command on the settings of a running cluster, or on those in `stored`, and returns the exit code.
pub fn run_config(command: &ConfigCommand, stored: &dyn StoredSettings) -> i32 {
    exit_code(config::command::run(command, stored))
}

/// Prints text and returns the exit code. A closed output is not an error.
pub fn print(text: &str) -> i32 {
    exit_code(completions::print(text))
}

/// Prints the error, if any, and returns the exit code.
pub fn exit_code(result: Result<(), Failure>) -> i32 {
    match result {
        Ok(()) => 0,
        Err(failure) => {
            if let Some(sentence) = failure.sentence() {
                eprintln!("coreline: {}", out::harmless(sentence));
            }
            failure.exit_code()
        }
    }
}

/// Parses `KEY=VALUE`.
fn key_value(text: &str) -> Result<(String, String), Failure> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_string(), value.to_string())),
        _ => Err(Failure::Usage(format!("'{text}' is not KEY=VALUE"))),
    }
}

/// All partitions of the topics, or only these of each; a missing partition is an error.
fn choose_partitions(topics: &[Topic], only: Option<&[i32]>) -> Result<Vec<Partition>, Failure> {
    let mut chosen = Vec::new();
    for topic in topics {
        let all = Vec::from_iter(topic.partitions.iter().map(|p| p.index));
        if let Some(index) = only.into_iter().flatten().find(|index| !all.contains(index)) {
            return Err(Failure::Failed(format!("topic '{}' has no partition {index}, only 0 to {}", topic.name, all.len() as i32 - 1)));
        }
        chosen.extend(only.unwrap_or(&all).iter().map(|index| (topic.name.clone(), *index)));
    }
    chosen.sort();
    Ok(chosen)
}

#[cfg(test)]
mod record_json_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_read() {
        assert_eq!(key_value("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert!(key_value("a").is_err() && key_value("=b").is_err());
    }
}
