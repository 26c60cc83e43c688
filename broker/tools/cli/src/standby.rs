//! `coreline standby`: the arguments and the output.

use std::time::Duration;

use clap::builder::Resettable;
use clap::{Args, Subcommand};
use coreline_health::health::standby::{Role, Verdict};
use coreline_transfer::migrate::{self, of_source};
use coreline_transfer::standby::{self, Options, Report, Status};

use crate::client::Settings;
use crate::failure::Failure;
use crate::migrate::parse_rate;
use crate::moment::parse_duration;
use crate::out::Out;
use crate::remote::{Invocation, Remote, Source};

/// Keep a second cluster current, and switch to it.
#[derive(Subcommand, Debug)]
pub enum StandbyCommand {
    /// Make this cluster the standby of another one, and keep it current. After a switch, it copies the other way.
    Follow(Follow),
    /// Show what a takeover would lose now. Exits with 1 if that is too much, or something holds the copy up. Both sites can tell.
    Status,
    /// Make this standby the live site.
    #[command(mut_arg("from", |from| from.required_unless_present(Resettable::Reset).help("Bootstrap brokers of the source [default: those that the standby has copied from]")))]
    Promote(Promote),
    /// Make this cluster the standby of the live site, and move the records that only this one has to lost/tails/.
    #[command(mut_arg("from", |from| from.required_unless_present("cancel")))]
    Rejoin(Rejoin),
    /// Let the live site forget a standby that is gone for good, so that its health passes again.
    Forget {
        /// The standby's address as `status` prints it [default: all].
        address: Option<String>,
    },
}

/// The options of the copy.
#[derive(Args, Debug)]
struct Copying {
    /// Replicas of each partition [default: as on the source, at most one per node].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// Keep all records of tiered topics on the nodes' disks, and leave out the settings of tiered storage.
    #[arg(long)]
    keep_local: bool,
    /// Copy no ACLs, and go on even if only the source enforces ACLs.
    #[arg(long)]
    without_acls: bool,
    /// Remove a topic before it is copied anew, for lack of disk space. A promotion meanwhile lacks its records.
    #[arg(long)]
    without_fallback: bool,
    #[command(flatten)]
    source: Source,
}

/// The arguments of `follow`.
#[derive(Args, Debug)]
pub struct Follow {
    /// Most bytes per second, such as 100M.
    #[arg(long, value_name = "BYTES", value_parser = parse_rate)]
    rate: Option<u64>,
    /// Time between two recovery points. Each holds up the source's transaction commits for two or three round trips.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    recovery_point_interval: Duration,
    #[command(flatten)]
    copying: Copying,
    /// Follow this schema registry instead of the source's own. Its login is basic.auth.user.info of --from-config.
    #[arg(long, value_name = "URL", help_heading = "Source")]
    from_registry: Option<String>,
}

/// The arguments of `promote`.
#[derive(Args, Debug)]
pub struct Promote {
    /// Do it. Without this, only print what would be done.
    #[arg(long)]
    execute: bool,
    /// The source is gone: open what was copied, so that every transaction is whole or absent.
    #[arg(long)]
    source_lost: bool,
    /// Shell command that moves the clients' bootstrap name here, once this cluster is open.
    #[arg(long, value_name = "COMMAND")]
    switch_command: Option<String>,
    #[command(flatten)]
    copying: Copying,
}

/// The arguments of `rejoin`.
#[derive(Args, Debug)]
pub struct Rejoin {
    /// Do it. Without this, only print what would be done.
    #[arg(long)]
    execute: bool,
    /// Go on although this site was promoted later than the source, or has nothing in common with it. It loses all that the source lacks.
    #[arg(long)]
    discard_this_site: bool,
    /// Undo a rejoin that has locked this cluster, and has cut nothing yet.
    #[arg(long, conflicts_with = "discard_this_site")]
    cancel: bool,
    #[command(flatten)]
    copying: Copying,
}

impl Copying {
    fn options(&self, execute: bool) -> Options {
        let Copying { replicas, keep_local, without_acls, without_fallback, .. } = *self;
        let max_lag = Duration::from_secs(1);
        // A command that is meant to end gives up after a while of errors.
        let copy = migrate::Options { dry_run: !execute, once: true, replicas, keep_local, without_acls, max_lag, ..Default::default() };
        Options { copy, point_every: Duration::from_millis(500), without_fallback, discards_this_site: false }
    }

    fn source(&self, remote: &Remote) -> Result<Settings, Failure> {
        self.source.settings(remote).map_err(of_source)
    }
}

/// Runs the command.
pub(crate) fn run(invocation: &Invocation<StandbyCommand>) -> Result<(), Failure> {
    let (remote, out) = (&invocation.remote, &mut invocation.remote.out());
    let to = remote.settings_with(&remote.client_config()?)?;
    match &invocation.command {
        StandbyCommand::Follow(args) => {
            let mut options = Options { point_every: args.recovery_point_interval, ..args.copying.options(true) };
            (options.copy.once, options.copy.rate) = (false, args.rate);
            options.copy.from_registry =
                args.from_registry.as_ref().map(|url| args.copying.source.registry(url, to.timeout)).transpose()?;
            standby::follow(&options, args.copying.source(remote)?, to)
        }
        StandbyCommand::Status => show_status(out, &standby::status(to)?),
        StandbyCommand::Promote(args) => {
            let mut options = args.copying.options(args.execute);
            (options.copy.source_lost, options.copy.switch_command) = (args.source_lost, args.switch_command.clone());
            let stored = |addresses: &[String]| args.copying.source.or_at(addresses.join(",")).settings(remote).map_err(of_source);
            let from = |addresses: &[String]| args.copying.source(remote).or_else(|_| stored(addresses));
            show_report(out, &standby::promote(&options, from, to)?, args.execute)
        }
        StandbyCommand::Rejoin(args) => {
            let options = Options { discards_this_site: args.discard_this_site, ..args.copying.options(args.execute) };
            let report = if args.cancel {
                standby::cancel_rejoin(&options, to)
            } else {
                standby::rejoin(&options, args.copying.source(remote)?, to)
            };
            show_report(out, &report?, args.execute)
        }
        StandbyCommand::Forget { address } => {
            let forgotten = standby::forget(to, address.clone())?;
            let line = |address| format!("forgot the standby at {address}; a `follow` that still runs makes it known again");
            out.value_or(&forgotten, |out| forgotten.iter().try_for_each(|address| out.line(&line(address))))
        }
    }
}

fn show_report(out: &mut Out, report: &Report, is_executed: bool) -> Result<(), Failure> {
    out.value_or(report, |out| report.steps.iter().try_for_each(|line| out.line(line)))?;
    if !is_executed {
        note!("nothing was changed; add --execute to do this");
    }
    Ok(())
}

fn show_status(out: &mut Out, status: &Status) -> Result<(), Failure> {
    let seconds = |ms: i64| format!("{:.1} s", ms as f64 / 1000.0);
    let (loss, held) = (|age_ms| Verdict { age_ms, hold: None }.loss(), |why: &String| format!("held up: {why}"));
    let mut lines = Vec::new();
    match status.state {
        Role::Live if status.standbys.is_empty() => lines.push("this cluster is live, and knows of no standby".to_owned()),
        Role::Live => lines.push("this cluster is live".to_owned()),
        Role::Standby => {
            let point = |ms| format!("the recovery point for transactions and group offsets is {} old", seconds(ms));
            let lag = status.lag_ms.map_or_else(String::new, |ms| format!("; records were {} behind at the last report", seconds(ms)));
            lines.push(format!("this cluster is the standby of {}", status.source.join(",")));
            lines.extend(
                status.age_ms.map(|ms| format!("the copy is at most {} old, which is what a takeover would lose{lag}", seconds(ms))),
            );
            lines.push(status.recovery_point_age_ms.map_or("there is no recovery point yet".to_owned(), point));
        }
        _ => lines.push(format!("this cluster is locked, and the other site is {}", status.source.join(","))),
    }
    for standby in &status.standbys {
        lines.push(format!("it has a standby at {}: {}", standby.address, loss(standby.age_ms)));
        lines.extend(standby.held_up_by.iter().map(held));
    }
    lines.extend(status.remarks.iter().map(|remark| format!("note: {remark}")));
    lines.extend(status.held_up_by.iter().filter(|_| status.state != Role::Live).map(held));
    out.value_or(status, |out| lines.iter().try_for_each(|line| out.line(line)))?;
    if status.held_up_by.is_some() { Err(Failure::Reported) } else { Ok(()) }
}
