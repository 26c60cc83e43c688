//! What `backup restore` and `tier restore` have in common: their options, and their connection to the cluster.

pub(crate) mod retired_producers;

use clap::Args;
use coreline_wire::message::import::CLIENT_ID;

use crate::client::{Cluster, Settings};
use crate::failure::Failure;
use crate::remote::{Remote, Session};
use crate::transfer::some_of;

/// The options of both commands.
#[derive(Args, Debug)]
pub(crate) struct Restoring {
    /// Replace a setting of the topics, such as retention.ms=-1; repeatable.
    #[arg(short, long = "config", value_name = "CONFIG=VALUE")]
    pub(crate) configs: Vec<String>,
    /// Go on although a topic's own retention.ms will delete restored records at once.
    #[arg(long)]
    allow_expired: bool,
    /// Keep all records of tiered topics on the nodes' disks, and leave out the settings of tiered storage.
    #[arg(long)]
    pub(crate) keep_local: bool,
    /// Delete the topics of an unfinished restore instead.
    #[arg(long)]
    pub(crate) cancel: bool,
    /// Make all checks, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Restoring {
    /// Refuses a restore in which these topics would lose records at once.
    pub(crate) fn check_expired(&self, topics: &[&String]) -> Result<(), Failure> {
        if topics.is_empty() || self.allow_expired {
            return Ok(());
        }
        Err(Failure::Failed(format!(
            "retention would delete old records of {} right after the restore; -c retention.ms=-1 keeps them, and --allow-expired lets them go",
            some_of(topics)
        )))
    }
}

/// Connects to a cluster that can import topics.
pub(crate) fn connect(remote: &Remote) -> Result<Session, Failure> {
    let settings = Settings { client_id: CLIENT_ID.into(), ..remote.settings_with(&remote.client_config()?)? };
    let mut session = Session { stop: settings.stop.clone(), cluster: Cluster::connect(settings)?, out: remote.out() };
    if !session.cluster.can_import()? {
        return Err(Failure::Failed("this cluster cannot restore: all its nodes must run this release of Coreline or a later one".into()));
    }
    Ok(session)
}
