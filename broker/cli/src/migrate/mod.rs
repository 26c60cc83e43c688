//! `coreline migrate`: copies another cluster into closed topics, follows it, and opens the topics at the cutover.
//!
//! The command keeps no file. Its progress is the target's log ends, and what else it must remember is in the notes of closed topics.
//!
//! | file | owns |
//! |---|---|
//! | `survey` | which topics the two clusters have, and what is to be done with each |
//! | `plan`, `obstacles` | the checks before the first change, and `--dry-run` |
//! | `track`, `copier` | the decisions about one partition; the threads that copy batches |
//! | `follow` | keeping topics and partitions up with the source |
//! | `mirror` | the same for settings and group offsets |
//! | `doubts` | what follows when the copy has passed a gap |
//! | `rule_plan`, `rule_sync` | which ACLs, quotas and group settings change; reading and changing them |
//! | `registry` | following the source's schema registry |
//! | `memo` | the note of each copy |
//! | `marks`, `ledger` | what is remembered from wave to wave; the topic that keeps it |
//! | `cutover`, `fence` | the steps of the cutover; shutting out the source's clients |
//! | `protection` | whether a cutover would open a protected topic to everybody |
//! | `lockout` | whether the ACL fence would shut out the command too |
//! | `verify` | comparing the records of both clusters |
//! | `abandon` | `--cancel` and `--source-lost` |
//! | `trouble` | which errors are waited out |

mod abandonment;
mod copier;
mod cutover;
mod doubts;
mod fence;
mod ledger;
mod lockout;
mod memo;
mod migration;
mod mirror;
mod obstacles;
mod plan;
mod protection;
mod registry;
mod rule_sync;
mod survey;
mod track;
mod trouble;
mod verify;

use std::time::Duration;

use clap::{Args, ValueEnum};
use coreline_text::figures::count;
use coreline_wire::message::import::CLIENT_ID;

use self::migration::Migration;
use self::registry::Follower;
use self::survey::Clusters;
use self::trouble::{OnSide, Outcome, Trouble};
use crate::client::{Cluster, Partition, Settings};
use crate::failure::Failure;
use crate::moment::parse_duration;
use crate::out::{Out, harmless};
use crate::remote::{Remote, Session, Source};
use crate::transfer::selection::Selection;

const CUTOVER: &str = "Cutover";

/// Move from Kafka.
#[derive(Args, Debug)]
pub struct MigrateArgs {
    /// Check and show what would be done; change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Stop when the copy has caught up, instead of following the source.
    #[arg(long, conflicts_with = "cutover")]
    once: bool,
    /// Only compare the records of both clusters. With --once or --cutover, compare after copying.
    #[arg(long)]
    verify: bool,
    /// Delete the unfinished copy from this cluster.
    #[arg(long, conflicts_with_all = ["once", "verify", "cutover"])]
    cancel: bool,
    /// Only these topics, by name or with * and ?; repeatable [default: all].
    #[arg(long, value_name = "PATTERN", value_delimiter = ',', alias = "topics")]
    topic: Vec<String>,
    /// Not these topics; repeatable.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    exclude: Vec<String>,
    /// Replicas of each partition [default: as on the source, at most one per node].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// Most bytes per second, such as 100M.
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    /// Keep all records of tiered topics on the nodes' disks, and leave out the settings of tiered storage.
    #[arg(long)]
    keep_local: bool,
    /// Copy no ACLs, and cut over even if only the source enforces rights.
    #[arg(long)]
    without_acls: bool,
    #[command(flatten)]
    source: Source,
    /// Also copy and follow this schema registry, with its ids. Its login is basic.auth.user.info of --from-config.
    #[arg(long, value_name = "URL", help_heading = "Source")]
    from_registry: Option<String>,
    /// Go on without something of that registry that cannot be copied, by the name that the command printed; repeatable.
    #[arg(long, value_name = "NAME", requires = "from_registry", help_heading = "Source")]
    skip_schema: Vec<String>,
    /// When the source has come to rest, open the topics here. There is no way back.
    #[arg(long, help_heading = CUTOVER)]
    cutover: bool,
    /// How to stop the source's producers [default: you stop them].
    #[arg(long, value_name = "HOW", requires = "cutover", help_heading = CUTOVER)]
    fence: Option<FenceKind>,
    /// Cut over even if the target gives a right to these topics that the source does not give.
    #[arg(long, help_heading = CUTOVER)]
    keep_rights: bool,
    /// Shell command that cuts the clients off from the source, but not this host.
    #[arg(long, value_name = "COMMAND", requires = "cutover", help_heading = CUTOVER)]
    fence_command: Option<String>,
    /// Shell command that undoes it if the cutover is given up.
    #[arg(long, value_name = "COMMAND", requires = "fence_command", help_heading = CUTOVER)]
    unfence_command: Option<String>,
    /// Shell command that sends the clients here, once the topics are open.
    #[arg(long, value_name = "COMMAND", requires = "cutover", help_heading = CUTOVER)]
    switch_command: Option<String>,
    /// Begin the cutover when the copy is at most this far behind.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration, help_heading = CUTOVER)]
    max_lag: Duration,
    /// How long no log end and no group offset of the source may move.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration, help_heading = CUTOVER)]
    quiet_time: Duration,
    /// Give up if the source does not come to rest in this time [default: 2m with a fence, else never].
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "cutover", help_heading = CUTOVER)]
    cutover_timeout: Option<Duration>,
    /// How long to watch the source for late writes afterwards.
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration, help_heading = CUTOVER)]
    watch: Duration,
    /// The source is gone: abort its open transactions and open what was copied.
    #[arg(long, requires = "cutover", conflicts_with_all = ["verify", "fence", "fence_command"], help_heading = CUTOVER)]
    source_lost: bool,
    #[command(flatten)]
    remote: Remote,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FenceKind {
    /// Deny everybody writes to the topics. Applications see errors.
    Acl,
}

/// Runs the command.
pub(crate) fn run(args: &MigrateArgs) -> Result<(), Failure> {
    let selection = Selection::new(&args.topic, &args.exclude)?;
    let to = Settings { client_id: CLIENT_ID.to_owned(), ..args.remote.settings_with(&args.remote.client_config()?)? };
    let from = args.source.settings(&args.remote).map_err(trouble::of_source)?;
    let stop = to.stop.clone();
    let mut session = Session { cluster: Cluster::connect(to).on_target()?, out: args.remote.out(), stop: stop.clone() };
    if !session.cluster.can_import().on_target()? {
        return Err(Failure::Failed("the target cannot import: --brokers must name a Coreline of this release, --from the source".into()));
    }
    session.catch_interrupts()?;
    let result = carry_out(args, selection, Settings { stop, ..from }, session.cluster.sibling(), &mut session.out);
    session.out.flush()?;
    match result {
        Err(_) if session.stop.is_raised() => Err(session.interrupted("interrupted; the same command resumes".into())),
        result => Ok(result?),
    }
}

fn carry_out(args: &MigrateArgs, selection: Selection, from: Settings, mut target: Cluster, out: &mut Out) -> Outcome<()> {
    let mut registry = Follower::new(args, &mut target, &from.stop)?;
    if args.cancel || args.source_lost {
        return abandonment::run(args, &selection, &from, &mut target, registry, out);
    }
    let source = Cluster::connect(from.clone()).on_source()?;
    let mut clusters = Clusters { source, target, selection, from };
    let is_reading = args.verify && !args.once && !args.cutover;
    plan::check_rights(args, &mut clusters, is_reading)?;
    let survey = clusters.survey()?;
    survey.check(&clusters.selection)?;
    for name in &survey.replaced {
        note!("topic '{}' is left alone: it was cut over, and the target has shrunk it or made it anew since", harmless(name));
    }
    if is_reading {
        registry.iter_mut().try_for_each(|registry| registry.verify(&mut clusters.target))?;
        return verify::run(&mut clusters, &survey, out);
    }
    if survey.copied.is_empty() && survey.refused.is_empty() {
        if let Some(registry) = registry.as_mut().filter(|_| !args.dry_run) {
            registry.finish_alone(&mut clusters.target, false)?;
        }
        return cutover::after_the_fact(args, &mut clusters, &survey, out);
    }
    let had_imports = survey.ledger.probe(&mut clusters.target)?;
    registry.iter_mut().try_for_each(|registry| registry.check(args, &mut clusters.target))?;
    plan::check_and_show(args, &mut clusters, &survey, had_imports, out)?;
    if args.dry_run {
        return Ok(());
    }
    let mut migration = Migration::begin(args, clusters, survey, had_imports)?;
    migration.registry = registry;
    if args.cutover {
        return cutover::run(migration, out);
    }
    let followed = migration.follow();
    if migration.clusters.from.stop.is_raised() && migration.rest().is_err() {
        note!("the target has not learned that the copy rests, so `coreline cluster health` reports it until the next run");
    }
    followed?;
    if args.verify {
        migration.registry.iter_mut().try_for_each(|registry| registry.verify(&mut migration.clusters.target))?;
        verify::run(&mut migration.clusters, &migration.survey, out)?;
    }
    migration.persist(Migration::rest)?;
    let topics = migration.survey.names();
    conclude(out, "copied", &topics, &format!("copied {}; they are closed to clients until --cutover", count(topics.len(), "topic")))
}

/// Prints the result of the command.
fn conclude(out: &mut Out, status: &str, topics: &[String], sentence: &str) -> Outcome<()> {
    if out.json { out.value(&serde_json::json!({ "status": status, "topics": topics })) } else { out.line(sentence) }?;
    out.flush().map_err(Trouble::from)
}

fn named((topic, index): &Partition) -> String {
    format!("topic '{topic}' partition {index}")
}

fn parse_rate(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let bare = lower.trim_end_matches("/s").trim_end_matches('b').trim_end_matches('i');
    let scaled = [('k', 10), ('m', 20), ('g', 30)].into_iter().find_map(|(unit, bits)| Some((bare.strip_suffix(unit)?, bits)));
    let (number, bits) = scaled.unwrap_or((bare, 0));
    let rate = number.trim().parse::<f64>().ok().map(|number| (number * f64::from(1 << bits)) as u64);
    rate.filter(|rate| *rate >= 1024).ok_or_else(|| "use bytes per second with K, M or G, such as 100M, and at least 1K".to_owned())
}
