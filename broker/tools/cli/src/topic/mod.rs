//! `coreline topic`: the arguments of create, list, describe, alter, delete, undelete, add-partitions, shrink, replicas and trim.

mod change;
mod deleted;
pub(crate) mod show;
mod shrink;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use self::change::Before;
use self::shrink::ShrinkArgs;
use crate::cluster::moves::{self, ReplicasArgs};
use crate::config::change::Consent;
use crate::config::units;
use crate::failure::Failure;
use crate::pattern::Pattern;
use crate::remote::Invocation;

#[derive(Subcommand, Debug)]
pub(crate) enum TopicCommand {
    /// Create topics.
    Create(CreateArgs),
    /// List topics.
    List(ListArgs),
    /// Show settings and partitions of topics, with leaders and offsets.
    Describe(DescribeArgs),
    /// Change the settings of topics. A change that deletes records says how many and when, and needs --execute.
    Alter(AlterArgs),
    /// Delete topics with all their records. They can be brought back for file.delete.delay.ms, a minute by default.
    Delete(DeleteArgs),
    /// Bring deleted topics back with their records, their settings and the offsets of their groups.
    Undelete(UndeleteArgs),
    /// Add partitions to topics. Keys then map to different partitions.
    AddPartitions(AddArgs),
    /// Merge the partitions of a topic into fewer, keeping all records and each key's order. Stop its clients first.
    Shrink(ShrinkArgs),
    /// Change the number of replicas of topics.
    Replicas(ReplicasArgs),
    /// Delete the records of a topic before an offset or time.
    Trim(TrimArgs),
}

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Number of partitions [default: the broker's setting].
    #[arg(short = 'p', long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) partitions: Option<i32>,
    /// Replicas of each partition [default: the broker's setting].
    #[arg(short = 'r', long, alias = "replication-factor", value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    pub(crate) replicas: Option<i16>,
    /// A topic setting; repeatable.
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE")]
    pub(crate) configs: Vec<String>,
    /// Leave topics that already exist as they are, and show where they differ.
    #[arg(long)]
    pub(crate) if_not_exists: bool,
    /// Check the change without applying it.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// Only topics with matching names: * matches any text, ? one character.
    #[arg(value_name = "TOPIC|PATTERN")]
    pub(crate) patterns: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole name.
    #[arg(short = 'r', long)]
    pub(crate) regex: bool,
    /// Include internal topics.
    #[arg(short = 'i', long)]
    pub(crate) internal: bool,
    /// List the deleted topics that can still be brought back.
    #[arg(long, conflicts_with = "internal")]
    pub(crate) deleted: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DescribeArgs {
    /// Topic names or patterns: * matches any text, ? one character.
    #[arg(required = true, value_name = "TOPIC|PATTERN")]
    pub(crate) topics: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole name.
    #[arg(short = 'r', long)]
    pub(crate) regex: bool,
    /// Show all settings, including defaults.
    #[arg(short = 'a', long)]
    pub(crate) all_configs: bool,
}

#[derive(Args, Debug)]
pub(crate) struct AlterArgs {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// A setting to change; repeatable.
    #[arg(short = 's', long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// A setting to reset to its default; repeatable.
    #[arg(short = 'u', long = "unset", value_name = "KEY")]
    pub(crate) unset: Vec<String>,
    #[command(flatten)]
    pub(crate) consent: Consent,
}

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// Topic names or patterns: * matches any text, ? one character.
    #[arg(required = true, value_name = "TOPIC|PATTERN")]
    pub(crate) topics: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole name.
    #[arg(short = 'r', long)]
    pub(crate) regex: bool,
    /// Delete the topics that a pattern matches, instead of only listing them. Not needed for plain names.
    #[arg(long)]
    pub(crate) execute: bool,
    /// Only show what would be deleted.
    #[arg(long, conflicts_with = "execute")]
    pub(crate) dry_run: bool,
    /// Ignore topics that do not exist.
    #[arg(long)]
    pub(crate) if_exists: bool,
    /// Remove the files at once, so that nothing can be brought back. If no topic has the name, purge those that were deleted under it.
    #[arg(long)]
    pub(crate) purge: bool,
    /// With --purge: purge only topics that are deleted already, and leave a new one with the same name alone.
    #[arg(long, requires = "purge")]
    pub(crate) deleted: bool,
}

#[derive(Args, Debug)]
pub(crate) struct UndeleteArgs {
    /// The names that the topics had, or patterns: * matches any text, ? one character. `coreline topic list --deleted` shows them.
    #[arg(required = true, value_name = "TOPIC|PATTERN")]
    pub(crate) topics: Vec<String>,
    /// Treat the patterns as regular expressions that match the whole name.
    #[arg(short = 'r', long)]
    pub(crate) regex: bool,
    /// Bring back the topics that a pattern matches, instead of only listing them, and let --replace delete a topic that has records.
    #[arg(long)]
    pub(crate) execute: bool,
    /// Only show what would be brought back.
    #[arg(long, conflicts_with = "execute")]
    pub(crate) dry_run: bool,
    /// Bring the topic back under another name.
    #[arg(long = "as", value_name = "NAME")]
    pub(crate) new_name: Option<String>,
    /// Go on even if the ACLs of that name allow more than those of the old one.
    #[arg(long, requires = "new_name")]
    pub(crate) no_acls: bool,
    /// If a topic has the name now, delete it in the same step. It can be brought back in turn.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Go on although consumers have read another topic with the name. They may then skip or repeat records.
    #[arg(long)]
    pub(crate) ignore_consumers: bool,
    /// The id of the topic, if several were deleted under this name.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub(crate) id: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct AddArgs {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,
    /// Number of partitions to add.
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..), required_unless_present = "to")]
    pub(crate) num: Option<i32>,
    /// Total number of partitions, instead of -n.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..), conflicts_with = "num")]
    pub(crate) to: Option<i32>,
    /// Check the change without applying it.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct TrimArgs {
    /// Name of the topic.
    #[arg(value_name = "TOPIC")]
    pub(crate) topic: String,
    /// Delete records before this position: an offset, end, -N before the end, or @TIME.
    #[arg(short = 'o', long, value_name = "OFFSET", allow_hyphen_values = true, required_unless_present = "from_file")]
    offset: Option<String>,
    /// Read an offset for each partition from this file, or from standard input for `-`, as `group reset --from-file` does.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["offset", "partitions"])]
    from_file: Option<PathBuf>,
    /// Only these partitions, such as 0,2 or 0-3.
    #[arg(short = 'p', long, value_name = "LIST")]
    pub(crate) partitions: Option<String>,
    /// Only show what would be deleted.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Runs a command.
pub(crate) fn run(args: &Invocation<TopicCommand>) -> Result<(), Failure> {
    // Check the arguments before connecting.
    match &args.command {
        TopicCommand::Create(create) => {
            let configs = create.configs.iter().map(|c| units::setting(c)).collect::<Result<Vec<_>, _>>()?;
            change::create(&mut args.remote.open()?, create, &configs)
        }
        TopicCommand::List(list) => {
            let patterns = Pattern::parse_all(&list.patterns, list.regex)?;
            match list.deleted {
                true => deleted::list(&mut args.remote.open()?, &patterns),
                false => show::list(&mut args.remote.open()?, list.internal, &patterns),
            }
        }
        TopicCommand::Describe(describe) => {
            let patterns = Pattern::parse_all(&describe.topics, describe.regex)?;
            show::describe(&mut args.remote.open()?, describe.all_configs, &patterns)
        }
        TopicCommand::Alter(alter) => {
            let mut changes = Vec::new();
            for text in &alter.set {
                let (key, value) = units::setting(text)?;
                changes.push((key, Some(value)));
            }
            changes.extend(alter.unset.iter().map(|key| (key.clone(), None)));
            if changes.is_empty() {
                return Err(Failure::Usage("nothing to change; use --set KEY=VALUE or --unset KEY".into()));
            }
            change::alter(&mut args.remote.open()?, alter, &changes)
        }
        TopicCommand::Delete(delete) => {
            let patterns = Pattern::parse_all(&delete.topics, delete.regex)?;
            match delete.deleted {
                true => deleted::purge_matching(&mut args.remote.open_live()?, delete, &patterns),
                false => change::delete(&mut args.remote.open()?, delete, &patterns),
            }
        }
        TopicCommand::Undelete(undelete) => {
            let patterns = Pattern::parse_all(&undelete.topics, undelete.regex)?;
            if (patterns.len() > 1 || patterns.iter().any(Pattern::is_open)) && (undelete.new_name.is_some() || undelete.id.is_some()) {
                return Err(Failure::Usage("--as and --id are for one topic".into()));
            }
            deleted::undelete(&mut args.remote.open()?, undelete, &patterns)
        }
        TopicCommand::AddPartitions(add) => change::add_partitions(&mut args.remote.open()?, add),
        TopicCommand::Shrink(fewer) => shrink::run(&args.remote, fewer),
        TopicCommand::Replicas(replicas) => moves::replicas(&mut args.remote.open()?, replicas),
        TopicCommand::Trim(trim) => {
            let only = trim.partitions.as_deref().map(crate::partition_list).transpose().map_err(Failure::Usage)?;
            let before = match &trim.from_file {
                Some(path) => Before::File(crate::group::offsets_of(path, "")?),
                None => Before::Point(crate::range::point(trim.offset.as_deref().unwrap_or_default())?, only),
            };
            change::trim(&mut args.remote.open_live()?, trim, before)
        }
    }
}
