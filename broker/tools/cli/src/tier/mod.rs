//! `coreline tier status|claim|verify|restore`: the arguments and the output.

mod status;

use std::collections::BTreeSet;

use clap::{Args, Subcommand};
use coreline_text::figures::count;
use coreline_tier::name::Id;
use coreline_tier::objects::Addressing;
use coreline_transfer::address::StoreAddress;
use coreline_transfer::tier::{self, ClaimOptions, PartitionRow, RestoreOptions, TopicRow};

use crate::failure::Failure;
use crate::hosted;
use crate::moment::show_bytes;
use crate::out::Row;
use crate::remote::{Invocation, Remote, Session};
use crate::restore::{Choice, Restoring, connect};

#[derive(Subcommand, Debug)]
pub(crate) enum TierCommand {
    /// Show remote storage, and what each tiered topic has there and on the nodes' disks.
    Status(status::StatusArgs),
    /// Check that remote storage has all remote segments of this cluster, and that they are undamaged. Changes nothing.
    Verify(Verify),
    /// List the topics in remote storage, or import them with the same offsets. Needs nothing of the cluster that wrote them.
    Restore(Restore),
    /// Make this cluster the owner of its remote storage, after a copy or a move of its data directories.
    Claim(Claim),
}

/// How a bucket is reached.
#[derive(Args, Debug)]
struct Service {
    /// Address of the S3 service [default: the nodes' for their remote storage, else $AWS_ENDPOINT_URL, else Amazon's in $AWS_REGION].
    #[arg(long, value_name = "URL", aliases = ["endpoint-url", "s3-endpoint"])]
    endpoint: Option<String>,
    /// Whether the bucket's name goes into the path or the host name [default: as the service needs it, if that is known; else path].
    #[arg(long, value_name = "STYLE")]
    addressing_style: Option<Addressing>,
}

#[derive(Args, Debug)]
pub(crate) struct Verify {
    /// A directory, or s3://BUCKET/PREFIX with keys in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY [default: the nodes' remote storage].
    #[arg(value_name = "STORE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    store: Option<String>,
    #[command(flatten)]
    service: Service,
    #[command(flatten)]
    choice: Choice,
    /// Read every byte, and not only the index and the length of each remote segment.
    #[arg(long)]
    full: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// A directory, or s3://BUCKET/PREFIX with keys in $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY. It is only read.
    #[arg(value_name = "STORE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    store: String,
    #[command(flatten)]
    service: Service,
    /// Only list the topics in remote storage. Needs no cluster.
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    list: bool,
    #[command(flatten)]
    choice: Choice,
    /// Only the topic with this tier, as --list shows it; repeatable. For a deleted topic, or one of several with a name.
    #[arg(long = "tier", value_name = "ID")]
    tiers: Vec<Id>,
    /// Restore the one chosen topic under this name.
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Go on even if the ACLs of that name allow more than those of the old one.
    #[arg(long, requires = "name")]
    no_acls: bool,
    /// Replicas of each partition [default: the cluster's].
    #[arg(short, long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    #[command(flatten)]
    common: Restoring,
    /// Read all remote segments first. Of a damaged partition, restore only the newest ones that are sound and follow each other.
    #[arg(long)]
    skip_damaged: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Claim {
    /// Take over remote storage, instead of only saying what that means.
    #[arg(long)]
    execute: bool,
    /// Take remote storage that has lost its remote segments, although the replicas no longer have all of their records.
    #[arg(long)]
    empty: bool,
    /// Remove the remote segments whose records this cluster lacks, because it is an older copy. Their offsets are used again.
    #[arg(long)]
    discard_newer: bool,
}

pub(crate) fn run(args: &Invocation<TierCommand>) -> Result<(), Failure> {
    if matches!(args.command, TierCommand::Verify(_) | TierCommand::Restore(_)) && hosted::is_active() {
        return Err(Failure::Usage("this command reads remote storage itself; run it in a terminal".into()));
    }
    match &args.command {
        TierCommand::Status(one) => status::run(one, &mut args.remote.open()?),
        TierCommand::Verify(one) => verify(one, &mut args.remote.open()?),
        TierCommand::Restore(one) => restore(one, &args.remote),
        TierCommand::Claim(one) => claim(one, &mut args.remote.open()?),
    }
}

fn verify(args: &Verify, session: &mut Session) -> Result<(), Failure> {
    let store = args.service.address(args.store.as_deref().unwrap_or_default());
    let found = tier::verify(&mut session.cluster, &store, &args.choice.selection()?, args.full)?;
    session.out.value_or(&found, |out| {
        for object in &found.orphans {
            out.line(&format!("orphan: {object} is not committed; unless its upload is under way, it goes when retention passes it"))?;
        }
        found.unknown.iter().try_for_each(|name| out.line(&format!("unknown: {name} belongs to no topic of this cluster, and stays")))?;
        if !found.failures.is_empty() {
            return Ok(());
        }
        let counts = [(found.topics.len(), "topic"), (found.partitions, "partition"), (found.packs, "remote segment")];
        let counts = counts.map(|(number, noun)| count(number, noun)).join(", ");
        let (state, how) = if args.full { ("is sound", "verified") } else { ("has all its remote segments", "that --full would read") };
        out.line(&format!("{} {state}: {counts}, {} {how}", found.store, size(found.bytes)))
    })?;
    if found.failures.is_empty() { Ok(()) } else { Err(Failure::Failed(found.failures.join("; "))) }
}

fn restore(args: &Restore, remote: &Remote) -> Result<(), Failure> {
    let options = RestoreOptions {
        common: args.common.options(&args.choice, args.name.clone(), args.replicas, args.no_acls)?,
        store: args.service.address(&args.store),
        tiers: args.tiers.clone(),
        skip_damaged: args.skip_damaged,
    };
    let out = &mut remote.out();
    if args.common.cancel {
        return args.common.print_cancelled(out, &tier::cancel_restore(&mut connect(remote)?, &options)?);
    }
    if args.list {
        return out.rows(&tier::list(&options)?);
    }
    let rows = tier::restore(|| connect(remote), &options)?;
    out.rows(&rows)?;
    if !out.json {
        let verb = if args.common.dry_run { "would restore" } else { "restored" };
        let topics = rows.iter().map(|row| &row.topic).collect::<BTreeSet<_>>().len();
        out.line(&format!("{verb} {}, {}", count(topics, "topic"), size(rows.iter().map(|row| row.bytes).sum())))?;
    }
    out.flush()?;
    note!("each partition ends with its last upload, so partitions end at different moments, and a transaction may be there only in part");
    note!("remote storage has no group offsets, ACLs or schemas, and may still have records that were deleted after the last upload");
    Ok(())
}

fn claim(args: &Claim, session: &mut Session) -> Result<(), Failure> {
    let status =
        tier::claim(&mut session.cluster, ClaimOptions { execute: args.execute, empty: args.empty, discard_newer: args.discard_newer })?;
    let store = status.store.as_deref().unwrap_or_default();
    session.out.value_or(&serde_json::json!({ "store": store, "claimed": args.execute }), |out| {
        if args.execute {
            return out.line(&format!("this cluster owns {store} now; `coreline tier status` shows when all nodes use it"));
        }
        status.warnings().iter().try_for_each(|warning| out.line(warning))?;
        out.line(&format!("a claim makes this cluster the owner of {store}: it uploads there, and removes what it has deleted"))?;
        out.line("another cluster that uses this remote storage stops uploading, and can lose its tiered records for good")?;
        out.line("claim it only if the cluster that this one was copied from is gone, and never in a drill")
    })?;
    if !args.execute {
        note!("nothing was changed; add --execute to take over remote storage");
    }
    Ok(())
}

impl Service {
    fn address(&self, url: &str) -> StoreAddress {
        StoreAddress { url: url.to_owned(), endpoint: self.endpoint.clone(), addressing: self.addressing_style }
    }
}

pub(super) fn size(bytes: u64) -> String {
    show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

impl Row for TopicRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "TIER", "PARTITIONS", "SIZE", "LAST-UPLOAD", "DAMAGE"];

    fn cells(&self) -> Vec<String> {
        let TopicRow { topic, tier, partitions, bytes, last_upload, deleted, damage } = self;
        let topic = if *deleted { format!("{topic} (deleted)") } else { topic.clone() };
        cells![topic, tier, partitions, size(*bytes), last_upload, damage.first()]
    }
}

impl Row for PartitionRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "START", "END", "SIZE", "NEWEST-RECORD"];

    fn cells(&self) -> Vec<String> {
        let PartitionRow { topic, partition, start, end, bytes, newest_record } = self;
        cells![topic, partition, start, end, size(*bytes), newest_record]
    }
}
