//! `coreline config list|get|set|unset`: settings of topics, brokers, groups, client metrics and loggers, in a running cluster or stored by
//! a stopped broker.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, ValueEnum};

use super::change::{self, Consent};
use super::overview;
use super::rows::{self, Change, ConfigRow, Effect, Resource};
use super::units;
use crate::client::many::only;
use crate::failure::Failure;
use crate::out::Out;
use crate::outcome::report;
use crate::remote::Remote;

/// Settings of a running cluster or a stopped broker.
#[derive(Subcommand, Debug)]
pub enum ConfigCommand {
    /// List settings that differ from the defaults, or all with --all. Omit NAME for everything of that kind, and KIND for the whole
    /// cluster.
    List {
        /// The cluster.
        #[command(flatten)]
        remote: Remote,
        /// Kind of resource.
        #[arg(value_enum, value_name = "KIND")]
        kind: Option<Kind>,
        /// Name of the resource, see `coreline config get --help`.
        #[arg(value_name = "NAME")]
        name: Option<String>,
        /// Include defaults.
        #[arg(short = 'a', long, conflicts_with = "data_dir")]
        all: bool,
        /// The data directory to read instead.
        #[command(flatten)]
        stored: Stored,
    },
    /// Print the values of settings.
    Get {
        /// The cluster.
        #[command(flatten)]
        remote: Remote,
        /// The resource.
        #[command(flatten)]
        target: Target,
        /// Names of the settings.
        #[arg(required = true, value_name = "CONFIG")]
        names: Vec<String>,
    },
    /// Change settings. A change that deletes records at once says how many, and needs --execute.
    Set {
        /// The cluster.
        #[command(flatten)]
        remote: Remote,
        /// The resource.
        #[command(flatten)]
        target: Target,
        /// Settings to change. Times and sizes may have a unit, such as 7d or 1GiB.
        #[arg(required = true, value_name = "CONFIG=VALUE")]
        changes: Vec<String>,
        /// How far it may go.
        #[command(flatten)]
        consent: Consent,
    },
    /// Reset settings to their defaults. A change that deletes records at once says how many, and needs --execute.
    Unset {
        /// The cluster.
        #[command(flatten)]
        remote: Remote,
        /// The resource.
        #[command(flatten)]
        target: Target,
        /// Names of the settings.
        #[arg(required = true, value_name = "CONFIG")]
        names: Vec<String>,
        /// How far it may go.
        #[command(flatten)]
        consent: Consent,
    },
}

/// The resource.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Kind of resource.
    #[arg(value_enum, value_name = "KIND")]
    kind: Kind,
    /// Name of the topic, group or subscription; for brokers, the id, or `all` for the defaults of all brokers.
    #[arg(value_name = "NAME")]
    name: String,
    /// The data directory to use instead.
    #[command(flatten)]
    stored: Stored,
}

/// A stopped broker instead of a cluster.
#[derive(Args, Clone, Debug)]
pub struct Stored {
    /// Use the settings stored in the data directory of a stopped broker instead of a cluster.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["brokers", "profile"])]
    data_dir: Option<PathBuf>,
}

/// Kinds of resources that have settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// A topic.
    #[value(alias = "topics")]
    Topic,
    /// A broker.
    #[value(alias = "brokers")]
    Broker,
    /// A consumer group.
    #[value(alias = "groups")]
    Group,
    /// A client metrics subscription.
    ClientMetrics,
    /// Log levels of a broker, by logger.
    #[value(alias = "broker-loggers")]
    BrokerLogger,
}

impl Kind {
    fn resource(self, name: &str) -> Result<Resource, Failure> {
        let broker = || {
            let id = name.parse();
            id.map_err(|_| Failure::Usage(format!("'{name}' is not a broker id; use an id from `coreline cluster brokers`, or `all`")))
        };
        Ok(match (self, name) {
            (Kind::Topic, name) => Resource::Topic(name.to_string()),
            (Kind::Group, name) => Resource::Group(name.to_string()),
            (Kind::ClientMetrics, name) => Resource::ClientMetrics(name.to_string()),
            (Kind::Broker, "all") => Resource::Brokers,
            (Kind::Broker, _) => Resource::Broker(broker()?),
            (Kind::BrokerLogger, _) => Resource::BrokerLogger(broker()?),
        })
    }
}

impl Target {
    fn resource(&self) -> Result<Resource, Failure> {
        self.kind.resource(&self.name)
    }
}

/// Access to the settings that a stopped broker has stored in its data directory.
pub trait StoredSettings {
    /// All stored settings, or those of one kind of resource.
    fn all(&self, dir: &Path, kind: Option<Kind>) -> Result<Vec<(Resource, Vec<ConfigRow>)>, Failure>;
    /// The stored settings of a resource, sorted by name; for a broker, including those of all brokers.
    fn describe(&self, dir: &Path, resource: &Resource) -> Result<Vec<ConfigRow>, Failure>;
    /// Changes stored settings, with the same checks as a running broker.
    fn alter(&self, dir: &Path, resource: &Resource, changes: &[Change], dry_run: bool) -> Result<Effect, Failure>;
}

/// Runs a command.
pub fn run(command: &ConfigCommand, settings: &dyn StoredSettings) -> Result<(), Failure> {
    match command {
        ConfigCommand::List { remote, kind, name: None, all, stored } => match &stored.data_dir {
            Some(dir) => overview::print(&mut remote.out(), settings.all(dir, *kind)?),
            None => overview::list(&mut remote.open()?, *kind, *all),
        },
        ConfigCommand::List { remote, kind, name: Some(name), all, stored } => {
            let resource = kind.unwrap_or(Kind::Topic).resource(name)?;
            let (mut out, mut rows) = describe(remote, stored, &resource, None, settings)?;
            rows.retain(|row| *all || is_set(row, &resource));
            out.rows(&rows)
        }
        ConfigCommand::Get { remote, target, names } => {
            let resource = target.resource()?;
            let (mut out, rows) = describe(remote, &target.stored, &resource, Some(names), settings)?;
            if let Some(name) = names.iter().find(|name| !rows.iter().any(|row| row.name == **name)) {
                let (kind, of) = (resource.kind_and_name().0, &target.name);
                return Err(Failure::Failed(match &target.stored.data_dir {
                    Some(dir) => format!(
                        "'{name}' of {resource} is not stored; list the stored settings with `coreline config list {kind} {of} --data-dir {}`",
                        dir.display()
                    ),
                    None => format!("{resource} has no setting '{name}'; list all with `coreline config list {kind} {of} --all`"),
                }));
            }
            match (rows.as_slice(), names.as_slice()) {
                // A single value is printed alone, for `$(...)`.
                ([row], [_]) => out.value_or_line(&rows, row.value.as_deref().unwrap_or_default()),
                _ => out.value_or(&rows, |out| out.table(&rows)),
            }
        }
        ConfigCommand::Set { remote, target, changes, consent } => {
            let changes: Vec<Change> =
                changes.iter().map(|c| units::setting(c).map(|(name, value)| (name, Some(value)))).collect::<Result<_, _>>()?;
            alter(remote, target, &changes, *consent, settings)
        }
        ConfigCommand::Unset { remote, target, names, consent } => {
            let changes: Vec<Change> = names.iter().map(|name| (name.clone(), None)).collect();
            alter(remote, target, &changes, *consent, settings)
        }
    }
}

/// Settings of a running cluster or a stopped broker, and the output to print them to.
fn describe(
    remote: &Remote,
    stored: &Stored,
    resource: &Resource,
    names: Option<&[String]>,
    settings: &dyn StoredSettings,
) -> Result<(Out, Vec<ConfigRow>), Failure> {
    if let Some(dir) = &stored.data_dir {
        let mut rows = settings.describe(dir, resource)?;
        rows.retain(|row| names.is_none_or(|names| names.contains(&row.name)));
        return Ok((remote.out(), rows));
    }
    let mut session = remote.open()?;
    let rows = rows::describe(&mut session.cluster, resource, names)?;
    Ok((session.out, rows))
}

/// Whether the setting is not a default: set on the topic or group itself, or anywhere for a broker.
pub fn is_set(row: &ConfigRow, resource: &Resource) -> bool {
    match resource {
        Resource::Topic(_) => row.source == "topic",
        Resource::Group(_) => row.source == "group",
        Resource::BrokerLogger(_) => true,
        Resource::ClientMetrics(_) | Resource::Broker(_) | Resource::Brokers => row.source != "default",
    }
}

fn alter(remote: &Remote, target: &Target, changes: &[Change], consent: Consent, settings: &dyn StoredSettings) -> Result<(), Failure> {
    let resource = target.resource()?;
    let (outcome, mut out) = match &target.stored.data_dir {
        Some(dir) => {
            let effect = settings.alter(dir, &resource, changes, true)?;
            let differences = change::differences(&resource, Some(&settings.describe(dir, &resource)?), changes);
            let apply = || settings.alter(dir, &resource, changes, false).map(drop);
            let (outcome, applies) = change::conclude(&resource, differences, &effect, consent);
            applies.then(apply).transpose()?;
            (outcome, remote.out())
        }
        None => {
            let mut session = remote.open()?;
            (only(change::in_cluster(&mut session.cluster, std::slice::from_ref(&resource), changes, consent))?, session.out)
        }
    };
    report(&mut out, "config", &[outcome])
}
