//! `coreline migrate`: the arguments and the output.

use std::time::Duration;

use clap::{Args, ValueEnum};
use coreline_transfer::migrate::{self, Options, Plan, Reporter, TopicRow};
use coreline_transfer::selection::Selection;

use crate::failure::Failure;
use crate::moment::{parse_duration, show_bytes};
use crate::out::{Out, Row};
use crate::remote::{Remote, Source};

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
    /// Remove the ACLs of --fence acl from the source, so that it takes writes again. Needs no target.
    #[arg(long, conflicts_with_all = ["once", "verify", "cutover", "cancel"])]
    unfence: bool,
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
    /// Where the defaults of a target in use keep fewer records, give the topics the source's values as their own settings.
    #[arg(long)]
    pin_retention: bool,
    /// Copy no ACLs, and cut over even if only the source enforces ACLs.
    #[arg(long)]
    without_acls: bool,
    /// Give the target a new range of producer ids, if its own overlap with the source's. Restart its producers before the cutover.
    #[arg(long, conflicts_with_all = ["cancel", "unfence", "source_lost"])]
    new_producer_ids: bool,
    #[command(flatten)]
    source: Source,
    /// Also copy and follow this schema registry, with its ids. Its login is basic.auth.user.info of --from-config.
    #[arg(long, value_name = "URL", help_heading = "Source")]
    from_registry: Option<String>,
    /// Go on without something of that registry that cannot be copied, by the name that the command printed; repeatable.
    #[arg(long, value_name = "NAME", requires = "from_registry", help_heading = "Source")]
    skip_schema: Vec<String>,
    /// When the source has come to rest, unlock the topics here. The source gets none of their later records.
    #[arg(long, help_heading = CUTOVER)]
    cutover: bool,
    /// How to stop the source's producers [default: you stop them].
    #[arg(long, value_name = "HOW", requires = "cutover", help_heading = CUTOVER)]
    fence: Option<FenceKind>,
    /// Cut over even if the target gives a permission for these topics that the source does not give.
    #[arg(long, help_heading = CUTOVER)]
    keep_rights: bool,
    /// Cut over even if users have a password only on the source.
    #[arg(long, help_heading = CUTOVER)]
    without_users: bool,
    /// Shell command that cuts the clients off from the source, but not this host.
    #[arg(long, value_name = "COMMAND", requires = "cutover", help_heading = CUTOVER)]
    fence_command: Option<String>,
    /// Shell command that undoes it if the cutover is given up.
    #[arg(long, value_name = "COMMAND", requires = "fence_command", help_heading = CUTOVER)]
    unfence_command: Option<String>,
    /// Shell command that sends the clients here, once the topics are unlocked.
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
    /// The source is gone: abort its open transactions and unlock what was copied.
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
    let to = args.remote.settings_with(&args.remote.client_config()?)?;
    let from = args.source.settings(&args.remote).map_err(migrate::of_source)?;
    let options = Options {
        dry_run: args.dry_run,
        once: args.once,
        verify: args.verify,
        cancel: args.cancel,
        unfence: args.unfence,
        replicas: args.replicas,
        rate: args.rate,
        keep_local: args.keep_local,
        pin_retention: args.pin_retention,
        without_acls: args.without_acls,
        without_users: args.without_users,
        new_producer_ids: args.new_producer_ids,
        from_registry: args.from_registry.as_ref().map(|url| args.source.registry(url, to.timeout)).transpose()?,
        skip_schema: args.skip_schema.clone(),
        cutover: args.cutover,
        acl_fence: matches!(args.fence, Some(FenceKind::Acl)),
        keep_rights: args.keep_rights,
        fence_command: args.fence_command.clone(),
        unfence_command: args.unfence_command.clone(),
        switch_command: args.switch_command.clone(),
        max_lag: args.max_lag,
        quiet_time: args.quiet_time,
        cutover_timeout: args.cutover_timeout,
        watch: args.watch,
        source_lost: args.source_lost,
    };
    migrate::run(&options, selection, from, to, &mut args.remote.out())
}

impl Reporter for Out {
    fn plan(&mut self, plan: &Plan) -> Result<(), Failure> {
        self.value_or(plan, |out| {
            out.table(&plan.topics)?;
            let mut lines = plan.summary();
            lines.extend(plan.unsupported.iter().map(|what| format!("not supported by the target: {what}")));
            lines.extend(plan.default_changes.iter().chain(&plan.rule_changes).map(|change| format!("would {change}")));
            lines.iter().chain(&plan.rule_differences).try_for_each(|line| out.line(line))
        })
    }

    fn cancel_plan(&mut self, topics: &[String], rule_changes: &[String], lines: &[String]) -> Result<(), Failure> {
        let names = if topics.is_empty() { "no topic".to_owned() } else { topics.join(", ") };
        self.value_or(&serde_json::json!({ "status": "would be deleted", "topics": topics, "rule_changes": rule_changes }), |out| {
            lines.iter().try_for_each(|line| out.line(line))?;
            out.line(&format!("would delete the copies of {names}"))
        })
    }

    fn outcome(&mut self, status: &str, topics: &[String], sentence: &str) -> Result<(), Failure> {
        self.value_or_line(&serde_json::json!({ "status": status, "topics": topics }), sentence)
    }
}

impl Row for TopicRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITIONS", "REPLICAS", "SIZE", "COPIED", "DURABILITY", "SETTINGS"];
    fn cells(&self) -> Vec<String> {
        let [size, copied] = [self.bytes, self.copied_bytes].map(|bytes| show_bytes(bytes as i64));
        let settings = Vec::from_iter(self.settings.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
        cells![self.name, self.partitions, self.replicas, size, copied, self.durability, settings]
    }
}

pub(crate) fn parse_rate(text: &str) -> Result<u64, String> {
    let lower = text.to_ascii_lowercase();
    let bare = lower.trim_end_matches("/s").trim_end_matches('b').trim_end_matches('i');
    let scaled = [('k', 10), ('m', 20), ('g', 30)].into_iter().find_map(|(unit, bits)| Some((bare.strip_suffix(unit)?, bits)));
    let (number, bits) = scaled.unwrap_or((bare, 0));
    let rate = number.trim().parse::<f64>().ok().map(|number| (number * f64::from(1 << bits)) as u64);
    rate.filter(|rate| *rate >= 1024).ok_or_else(|| "use bytes per second with K, M or G, such as 100M, and at least 1K".to_owned())
}
