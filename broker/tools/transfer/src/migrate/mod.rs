//! `coreline migrate`: copies another cluster into closed topics, follows it, and opens the topics at the cutover.
//!
//! The command keeps no file. Its progress is the target's log ends, and what else it must remember is in the notes of closed topics.
//!
//! | file | owns |
//! |---|---|
//! | `survey` | which topics the two clusters have, and what is to be done with each |
//! | `plan`, `obstacles` | the checks before the first change, and `--dry-run` |
//! | `migration` | keeping topics and partitions up with the source |
//! | `mirror` | the same for settings and group offsets |
//! | `doubts` | what follows when the copy has passed a gap |
//! | `inheritance` | the defaults that come along, and the topics that would keep less without them |
//! | `rule_sync` | reading and changing ACLs, quotas and group settings |
//! | `registry` | following the source's schema registry |
//! | `ledger` | the topic that keeps what is remembered from wave to wave |
//! | `cutover`, `fence` | the steps of the cutover; shutting out the source's clients |
//! | `protection` | whether a cutover would open a protected topic to everybody |
//! | `users` | whether a cutover would lock users out |
//! | `lockout` | whether the ACL fence would shut out the command too |
//! | `verify` | comparing the records of both clusters |
//! | `abandonment` | `--cancel` and `--source-lost` |

mod abandonment;
pub(crate) mod cutover;
pub(crate) mod doubts;
mod fence;
pub(crate) mod inheritance;
mod ledger;
mod lockout;
pub(crate) mod migration;
pub(crate) mod mirror;
mod obstacles;
pub(crate) mod plan;
pub(crate) mod protection;
pub(crate) mod registry;
pub(crate) mod rule_sync;
pub(crate) mod survey;
mod users;
pub(crate) mod verify;

use std::sync::Arc;
use std::time::Duration;

use coreline_client::{Cluster, Settings};
use coreline_http::Registry;
use coreline_reports::failure::Failure;
use coreline_reports::interrupt;
use coreline_text::figures::count;
use coreline_text::visible::harmless;
use coreline_wire::message::import::CLIENT_ID;

use self::migration::Migration;
pub use self::plan::{Plan, TopicRow};
use self::registry::Follower;
use crate::copy::clusters::Clusters;
pub use crate::copy::trouble::of_source;
use crate::copy::trouble::{OnSide, Outcome};
use crate::selection::Selection;

/// What a migration is asked for. `coreline migrate --help` explains each field under the same name.
#[allow(missing_docs)]
#[derive(Default)]
pub struct Options {
    pub dry_run: bool,
    pub once: bool,
    pub verify: bool,
    pub cancel: bool,
    pub unfence: bool,
    pub replicas: Option<i16>,
    /// Bytes per second.
    pub rate: Option<u64>,
    pub keep_local: bool,
    pub pin_retention: bool,
    pub without_acls: bool,
    pub without_users: bool,
    pub new_producer_ids: bool,
    pub from_registry: Option<Arc<Registry>>,
    pub skip_schema: Vec<String>,
    pub cutover: bool,
    /// `--fence acl`.
    pub acl_fence: bool,
    pub keep_rights: bool,
    pub fence_command: Option<String>,
    pub unfence_command: Option<String>,
    pub switch_command: Option<String>,
    pub max_lag: Duration,
    pub quiet_time: Duration,
    pub cutover_timeout: Option<Duration>,
    pub watch: Duration,
    pub source_lost: bool,
}

/// Gets the results of a migration when they are known. A cutover goes on to watch the source after its result.
pub trait Reporter {
    /// The plan of a dry run.
    fn plan(&mut self, plan: &Plan) -> Result<(), Failure>;
    /// The copies and the rules that a cancel would remove. `lines` say what it would do to the rules.
    fn cancel_plan(&mut self, topics: &[String], rule_changes: &[String], lines: &[String]) -> Result<(), Failure>;
    /// What has become of these topics: as a word for programs, and as a sentence.
    fn outcome(&mut self, status: &str, topics: &[String], sentence: &str) -> Result<(), Failure>;
}

/// Migrates the selected topics between the clusters that these settings lead to.
pub fn run(args: &Options, selection: Selection, from: Settings, to: Settings, out: &mut dyn Reporter) -> Result<(), Failure> {
    if args.unfence {
        return Ok(fence::unfence(args, &selection, from, out)?);
    }
    let stop = to.stop.clone();
    let mut target = Cluster::connect(Settings { client_id: CLIENT_ID.to_owned(), ..to }).on_target()?;
    if !target.can_import().on_target()? {
        return Err(Failure::Failed("the target cannot import: --brokers must name a Coreline of this release, --from the source".into()));
    }
    interrupt::catch(&stop)?;
    match carry_out(args, selection, Settings { stop: stop.clone(), ..from }, target, out) {
        Err(_) if stop.is_raised() => Err(interrupt::failure(&stop, "interrupted; the same command resumes".into())),
        result => Ok(result?),
    }
}

fn carry_out(args: &Options, selection: Selection, from: Settings, mut target: Cluster, out: &mut dyn Reporter) -> Outcome<()> {
    let mut registry = Follower::new(args, &mut target, &from.stop)?;
    if args.cancel || args.source_lost {
        return abandonment::run(args, &selection, &from, &mut target, registry, out);
    }
    let source = Cluster::connect(from.clone()).on_source()?;
    let mut clusters = Clusters { source, target, selection, from, is_standby: false, views: Default::default() };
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
    conclude(out, "copied", &topics, &format!("copied {}; they are locked until --cutover", count(topics.len(), "topic")))
}

fn conclude(out: &mut dyn Reporter, status: &str, topics: &[String], sentence: &str) -> Outcome<()> {
    Ok(out.outcome(status, topics, sentence)?)
}
