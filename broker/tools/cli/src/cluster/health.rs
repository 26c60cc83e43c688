//! `coreline cluster health`: asks a broker for its verdict, checks that clients here reach every node, and prints both.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use coreline_reports::cluster::health::look;

use super::wait::WaitArg;
use crate::client::{ClientError, Cluster};
use crate::failure::Failure;
use crate::health::{Finding, Health, UnwellRow};
use crate::out::Row;
use crate::remote::Remote;
use crate::topic::show::count;

/// A wait without a limit ends when connections were accepted and closed for this long. That is how a listener treats a client of the
/// wrong protocol, but also how a proxy behaves while its broker starts.
const CLOSED_FOR_MAX: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    wait: WaitArg,
    /// Show instead what would happen if all nodes of this rack failed now. Exit code 1 if anything would stop or could be lost.
    #[arg(long, value_name = "RACK", conflicts_with = "wait")]
    without_rack: Option<String>,
    /// Ask the broker that runs on this data directory, without a login. Overrides --brokers. For the broker's user and root.
    #[arg(long, value_name = "DATA_DIR", help_heading = crate::remote::HEADING)]
    local: Option<PathBuf>,
}

impl Row for UnwellRow {
    const HEAD: &'static [&'static str] = &["TOPIC", "PARTITION", "PROBLEM", "LEADER", "MISSING"];
    fn cells(&self) -> Vec<String> {
        cells![self.topic, self.partition, self.problem, self.leader, self.missing]
    }
}

/// Prints the health; an error unless the cluster is healthy.
pub(crate) fn health(remote: &Remote, args: &HealthArgs) -> Result<(), Failure> {
    let (remote, mut wait, mut closed_since) = (remote.through(args.local.clone()), args.wait.start(), None);
    if let Some(rack) = &args.without_rack {
        return super::rack_loss::without_rack(&mut remote.open()?, rack);
    }
    let config = remote.client_config()?;
    let (health, gave_up) = loop {
        // The node that answers may be the one that has just been started, so a wait includes the connection.
        let (began, found) = (Instant::now(), Cluster::connect(remote.settings_with(&config)?).and_then(|mut cluster| look(&mut cluster)));
        let was_closed = found.as_ref().is_err_and(|error| error.to_string().contains("closed the connection"));
        closed_since = closed_since.or(Some(began)).filter(|_| was_closed && !args.wait.has_limit());
        let open = match &found {
            Ok(health) if health.refused || health.healthy && health.moving == 0 => None,
            Ok(health) => Some(findings(health).next().map_or_else(String::new, |(_, first)| first.what.clone())),
            Err(error) if !may_pass(error) || closed_since.is_some_and(|since| since.elapsed() >= CLOSED_FOR_MAX) => None,
            Err(error) => Some(error.to_string()),
        };
        match wait.as_mut().zip(open).map(|(wait, open)| wait.pause(&open)) {
            Some(Ok(())) => {}
            Some(Err(gave_up)) => break (found?, Some(gave_up)),
            None => break (found?, None),
        }
    };
    remote.out().value_or(&health, |out| {
        let state = health.state();
        let controller = health.controller.map_or("no controller".to_string(), |id| format!("controller {id}"));
        let (brokers, partitions) = (count(health.brokers, "broker"), count(health.partitions, "partition"));
        let figures = format!("{brokers}, {controller}, {partitions}, {} unhealthy", health.unwell.len());
        out.line(&format!("{state}: {}", if health.refused { "the cluster does not tell this client" } else { &figures }))?;
        out.table(&health.unwell)?;
        for (kind, finding) in findings(&health) {
            out.line(&format!("{kind}: {}", finding.what))?;
            out.line(&format!("  next: {}", finding.next))?;
            if !finding.see.is_empty() {
                out.line(&format!("  see: {}", finding.see))?;
            }
        }
        Ok(())
    })?;
    gave_up.or((!health.healthy).then_some(Failure::Reported)).map_or(Ok(()), Err)
}

fn findings(health: &Health) -> impl Iterator<Item = (&'static str, &Finding)> {
    let kinds = [("problem", &health.problems), ("not known", &health.unknown), ("note", &health.notes)];
    kinds.into_iter().flat_map(|(kind, findings)| findings.iter().map(move |finding| (kind, finding)))
}

/// False for an error that waiting cannot mend.
fn may_pass(error: &ClientError) -> bool {
    match error {
        ClientError::Login { why, .. } => why.starts_with("no broker runs"),
        ClientError::Unreachable { tried } => !tried.iter().all(|why| why.contains("not from a Kafka listener")),
        ClientError::NoTopic { .. } => true,
        error => error.is_retriable(),
    }
}
