//! What `backup restore` and `tier restore` have in common on the command line: their options, and their connection to the cluster.

use clap::Args;
use coreline_text::figures::count;
use coreline_transfer::restore::Options;
use coreline_transfer::selection::Selection;
use coreline_wire::message::import::CLIENT_ID;

use crate::client::{Cluster, Settings};
use crate::failure::Failure;
use crate::out::Out;
use crate::pattern::Pattern;
use crate::remote::Remote;

/// Which topics a command is about.
#[derive(Args, Debug)]
pub(crate) struct Choice {
    /// Only these topics, by name or pattern; repeatable.
    #[arg(short, long = "topic", alias = "topics", value_name = "TOPIC,...", value_delimiter = ',')]
    topics: Vec<String>,
    /// Not these topics.
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    exclude: Vec<String>,
}

impl Choice {
    pub(crate) fn selection(&self) -> Result<Selection, Failure> {
        Selection::new(&self.topics, &self.exclude)
    }

    pub(crate) fn has(&self, topic: &str) -> Result<bool, Failure> {
        let fits = |patterns: &[String]| Ok::<_, Failure>(Pattern::parse_all(patterns, false)?.iter().any(|pattern| pattern.fits(topic)));
        Ok((self.topics.is_empty() || fits(&self.topics)?) && !fits(&self.exclude)?)
    }
}

/// The options of both commands.
#[derive(Args, Debug)]
pub(crate) struct Restoring {
    /// Replace a setting of the topics, such as retention.ms=-1; repeatable.
    #[arg(short, long = "config", value_name = "CONFIG=VALUE")]
    configs: Vec<String>,
    /// Go on although a topic's own retention.ms will delete restored records at once.
    #[arg(long)]
    allow_expired: bool,
    /// Keep all records of tiered topics on the nodes' disks, and leave out the settings of tiered storage.
    #[arg(long)]
    keep_local: bool,
    /// Where the defaults of a cluster in use keep fewer records, give the topics the values that they inherited as their own settings.
    #[arg(long)]
    pin_retention: bool,
    /// Delete the topics of an unfinished restore instead.
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Make all checks, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Restoring {
    /// With the options that the two commands word differently.
    pub(crate) fn options(&self, choice: &Choice, name: Option<String>, replicas: Option<i16>, no_acls: bool) -> Result<Options, Failure> {
        let Restoring { allow_expired, keep_local, pin_retention, dry_run, .. } = *self;
        let configs = self.configs.iter().map(|config| crate::key_value(config)).collect::<Result<_, _>>()?;
        Ok(Options { selection: choice.selection()?, name, replicas, configs, allow_expired, keep_local, pin_retention, no_acls, dry_run })
    }

    pub(crate) fn print_cancelled(&self, out: &mut Out, names: &[String]) -> Result<(), Failure> {
        let line =
            format!("{} {} of an unfinished restore", if self.dry_run { "would delete" } else { "deleted" }, count(names.len(), "topic"));
        out.value_or_line(names, &line)
    }
}

/// Connects to a cluster that can import topics.
pub(crate) fn connect(remote: &Remote) -> Result<Cluster, Failure> {
    let mut cluster = Cluster::connect(Settings { client_id: CLIENT_ID.into(), ..remote.settings_with(&remote.client_config()?)? })?;
    if !cluster.can_import()? {
        return Err(Failure::Failed("this cluster cannot restore: all its nodes must run this release of Coreline or a later one".into()));
    }
    Ok(cluster)
}
