//! `coreline backup create|list|verify|restore`: the arguments and the output.

use clap::{Args, Subcommand};
use coreline_http::Addressing;
use coreline_transfer::address::StoreAddress;
use coreline_transfer::backup::{self, CreateOptions, RestoreOptions, Restored, Store, Summary};

use crate::failure::Failure;
use crate::hosted;
use crate::moment::show_bytes;
use crate::out::{Out, Row};
use crate::remote::{Invocation, Remote};
use crate::restore::{Choice, Restoring, connect};

#[derive(Subcommand, Debug)]
pub(crate) enum BackupCommand {
    /// Back up records, topic settings, group offsets, schemas, ACLs and quotas, but no passwords. Copies only what the place lacks.
    Create(Create),
    /// List the backups in a place.
    List(PlaceArgs),
    /// Check that the backups in a place are complete and undamaged. Needs no cluster.
    Verify(Verify),
    /// Restore a backup, or some of its topics, with the same offsets. The topics must not exist.
    Restore(Restore),
}

#[derive(Args, Debug)]
pub(crate) struct PlaceArgs {
    /// A directory, or s3://BUCKET/PREFIX with keys in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY.
    #[arg(value_name = "PLACE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    place: String,
    /// Address of the S3 service [default: $AWS_ENDPOINT_URL, else Amazon's in $AWS_REGION].
    #[arg(long, value_name = "URL", aliases = ["endpoint-url", "s3-endpoint"])]
    endpoint: Option<String>,
    /// Whether the bucket's name goes into the path or the host name [default: as the service needs it, if that is known; else path].
    #[arg(long, value_name = "STYLE")]
    addressing_style: Option<Addressing>,
}

#[derive(Args, Debug)]
pub(crate) struct Create {
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    choice: Choice,
    /// Afterwards remove all but the newest N backups [default: keep all].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Copy everything again, and use no file of earlier backups.
    #[arg(long)]
    full: bool,
    /// Check permissions and space, and show how much would be copied.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Verify {
    #[command(flatten)]
    place: PlaceArgs,
    /// Only this backup [default: all].
    #[arg(long, value_name = "N")]
    backup: Option<u32>,
    /// Check only that all files are there, and show how much would be read.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    place: PlaceArgs,
    #[command(flatten)]
    choice: Choice,
    /// Which backup [default: the newest].
    #[arg(long, value_name = "N")]
    backup: Option<u32>,
    /// Restore the one --topic under this name.
    #[arg(long = "as", value_name = "NAME", requires = "topics")]
    name: Option<String>,
    /// Replicas of each partition [default: as before, at most one per node; the cluster's default for a single node's backup].
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    #[command(flatten)]
    common: Restoring,
    /// Leave out the ACLs, and go on even if this cluster does not protect the topics as the original did.
    #[arg(long, alias = "without-acls")]
    no_acls: bool,
    /// Add the missing ACLs, quotas and group settings also to a cluster in use, or with --topic. They may have been revoked.
    #[arg(long)]
    with_rules: bool,
    /// Restore no topics, and only add the missing ACLs, quotas and group settings.
    #[arg(long, conflicts_with_all = ["with_rules", "name", "cancel"])]
    only_rules: bool,
    /// Leave out the schemas, even if the records carry ids that mean something else in this cluster.
    #[arg(long, alias = "without-schemas")]
    no_schemas: bool,
    /// Go on although the backup could not be shown to be free of deleted keys and aborted records.
    #[arg(long)]
    allow_unproven: bool,
    /// Leave out the offsets of these groups, by name or pattern; repeatable.
    #[arg(long, value_name = "GROUP")]
    exclude_group: Vec<String>,
}

pub(crate) fn run(args: &Invocation<BackupCommand>) -> Result<(), Failure> {
    if hosted::is_active() {
        return Err(Failure::Usage("this command uses files; run it in a terminal".into()));
    }
    let out = &mut args.remote.out();
    match &args.command {
        BackupCommand::Create(Create { place, choice, keep, full, dry_run }) => {
            let (place, mut session) = (place.open()?, args.remote.open()?);
            let options = CreateOptions { selection: choice.selection()?, keep: *keep, full: *full, dry_run: *dry_run };
            let (state, bytes) = if *dry_run { ("would be written", "or so to copy") } else { ("is complete", "copied") };
            backup::create(&mut session.cluster, &place, &options, |summary| print(out, summary, state, bytes))
        }
        BackupCommand::List(place) => backup::list(&place.open()?, |all| out.rows(all)),
        BackupCommand::Verify(Verify { place, backup: number, dry_run }) => {
            let (state, bytes) = if *dry_run { ("has all its files", "to read") } else { ("is sound", "verified") };
            print(out, &backup::verify(&place.open()?, *number, *dry_run)?, state, bytes)
        }
        BackupCommand::Restore(one) => restore(one, &args.remote, out),
    }
}

fn restore(args: &Restore, remote: &Remote, out: &mut Out) -> Result<(), Failure> {
    let (place, mut cluster) = (args.place.open()?, connect(remote)?);
    let options = RestoreOptions {
        common: args.common.options(&args.choice, args.name.clone(), args.replicas, args.no_acls)?,
        backup: args.backup,
        with_rules: args.with_rules,
        only_rules: args.only_rules,
        no_schemas: args.no_schemas,
        allow_unproven: args.allow_unproven,
        exclude_group: args.exclude_group.clone(),
    };
    if args.common.cancel {
        return args.common.print_cancelled(out, &backup::cancel_restore(&mut cluster, &place, &options)?);
    }
    announce_purges(args, &mut cluster, &place)?;
    print_restored(out, &backup::restore(&mut cluster, &place, &options)?, args.common.dry_run)
}

/// A topic of another cluster that is restored under its name keeps its id, and so takes the place of a deleted one with that id.
fn announce_purges(args: &Restore, cluster: &mut crate::client::Cluster, place: &Store) -> Result<(), Failure> {
    let kept = if args.name.is_some() || args.only_rules { Vec::new() } else { coreline_reports::topic::kept(cluster)? };
    if kept.is_empty() {
        return Ok(());
    }
    let (own, mut saved) = (cluster.metadata(crate::client::metadata::Topics::None)?.cluster_id, Vec::new());
    // The restore itself says what is wrong with the backups.
    _ = backup::list(place, |all| {
        let chosen = all.iter().filter(|one| args.backup.is_none_or(|number| number == one.backup)).max_by_key(|one| one.backup);
        saved = chosen.filter(|one| own.as_ref() != Some(&one.cluster_id)).map(|one| one.topics.clone()).unwrap_or_default();
        Ok(())
    });
    for topic in kept.iter().filter(|topic| saved.contains(&topic.name)) {
        if args.choice.has(&topic.name)? {
            let (name, id) = (crate::out::harmless(&topic.name), topic.id);
            note!(
                "this purges the deleted topic '{name}' ({id}) if an earlier restore has made it. `coreline topic undelete {name}` would bring it \
                 back with its newer records, and --as restores beside it"
            );
        }
    }
    Ok(())
}

impl PlaceArgs {
    fn open(&self) -> Result<Store, Failure> {
        Store::open(&StoreAddress { url: self.place.clone(), endpoint: self.endpoint.clone(), addressing: self.addressing_style })
    }
}

/// Prints a line for each rule and each group that is left out, and then the summary.
fn print_restored(out: &mut Out, restored: &Restored, dry_run: bool) -> Result<(), Failure> {
    if out.json {
        return out.value(restored);
    }
    let Restored { summary, rules_added, rules_left_out, groups_left_out, schemas_added } = restored;
    let (would, added, left_out) = if dry_run { ("would ", "would add", "would leave out") } else { ("", "added", "left out") };
    rules_added.iter().try_for_each(|change| out.line(&format!("{would}{change}")))?;
    if *schemas_added > 0 {
        out.line(&format!("{added} {schemas_added} versions of schemas"))?;
    }
    rules_left_out.iter().try_for_each(|sentence| out.line(&format!("{left_out} {sentence}")))?;
    for (group, why) in groups_left_out {
        out.line(&format!("{left_out} the offsets of group '{group}', because {why}"))?;
    }
    if !rules_left_out.is_empty() {
        out.line("--with-rules adds missing ACLs, quotas and group configs with the topics, and --only-rules afterwards; --dry-run lists them first")?;
    }
    if dry_run { print(out, summary, "would be restored", "to copy") } else { print(out, summary, "is restored", "copied") }
}

/// Prints `backup 1 of TIME {state}: ..., 3 MiB {bytes}`.
fn print(out: &mut Out, summary: &Summary, state: &str, bytes: &str) -> Result<(), Failure> {
    let Summary { backup, time, partitions, groups, .. } = summary;
    let (topics, size) = (summary.topics.len(), show_bytes(summary.bytes as i64));
    let line = format!("backup {backup} of {time} {state}: {topics} topics, {partitions} partitions, {groups} groups, {size} {bytes}");
    out.value_or_line(summary, &line)
}

impl Row for Summary {
    const HEAD: &'static [&'static str] = &["BACKUP", "TIME", "TOPICS", "PARTITIONS", "GROUPS", "SIZE"];

    fn cells(&self) -> Vec<String> {
        cells![self.backup, self.time, self.topics.len(), self.partitions, self.groups, show_bytes(self.bytes as i64)]
    }
}
