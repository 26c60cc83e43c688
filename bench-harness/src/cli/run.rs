//! `coreline-bench run`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::ArgPredicate;

use super::floor::Floors;
use super::hosts::{Asked, HostsArguments};
use super::objective;
use super::progress::Live;
use super::{ScenarioArguments, ServerArguments, TargetArguments, check_writable, interrupt, print, to_json, write_files};
use crate::adapter::Spec;
use crate::conclusion::decide;
use crate::error::{BenchError, EXIT_INTERRUPTED, EXIT_INVALID, EXIT_OK, EXIT_TARGET};
use crate::objective::Objective;
use crate::probe;
use crate::report::{hdr, html, omb, openmetrics, terminal};
use crate::result::RunResult;
use crate::run as runs;
use crate::run::session::{self, Around};

#[derive(Args)]
#[command(mut_arg("scenario", |scenario| {
    scenario.required(false).required_unless_present("objective").default_value_if("objective", ArgPredicate::IsPresent, objective::SCENARIO)
}))]
pub(super) struct Arguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    /// Ends with met (exit code 0), missed (1) or cannot tell (4), such as 'p99(e2e) < 5ms'. The default scenario is then end-to-end.
    #[arg(long)]
    objective: Option<String>,
    #[command(flatten)]
    target: TargetArguments,
    /// Repeats the load on a server that stores nothing and on one with the same promise, and shows how many times worse the target is.
    #[arg(long)]
    floor: bool,
    #[command(flatten)]
    server: ServerArguments,
    #[command(flatten)]
    hosts: HostsArguments,
    #[command(flatten)]
    outputs: Outputs,
}

// The files for a result. A doc comment would replace the help of the command.
#[derive(Args)]
pub(super) struct Outputs {
    /// Writes the result as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Writes a report for the browser.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Writes the result in the format of OpenMessaging Benchmark.
    #[arg(long, value_name = "FILE")]
    omb: Option<PathBuf>,
    /// Writes the histograms as an HdrHistogram log.
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,
    /// Writes the figures as OpenMetrics text.
    #[arg(long, value_name = "FILE")]
    openmetrics: Option<PathBuf>,
}

impl Outputs {
    pub(super) fn paths(&self) -> [&Option<PathBuf>; 5] {
        [&self.json, &self.html, &self.omb, &self.hdr, &self.openmetrics]
    }

    pub(super) fn check(&self) -> Result<(), BenchError> {
        check_writable(&self.paths())
    }

    /// Prints the result and writes the files.
    pub(super) fn write(&self, result: &RunResult) -> Result<(), BenchError> {
        print(&terminal::run(result))?;
        write_files(
            &[
                (&self.json, &|| to_json(result)),
                (&self.html, &|| Ok(html::run(result))),
                (&self.omb, &|| to_json(&omb::export(result))),
                (&self.hdr, &|| hdr::log(result).map_err(|error| BenchError::host("writing an HdrHistogram log", error))),
                (&self.openmetrics, &|| Ok(openmetrics::text(result))),
            ],
            result.interrupted,
        )
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let objective = arguments.objective.as_deref().map(objective::parse).transpose()?;
    let load = if arguments.hosts.is_given() { ScenarioArguments::load_for_any_host } else { ScenarioArguments::load };
    let mut scenario = load(&arguments.scenario, &arguments.server, arguments.target.spec()?.as_slice())?;
    let named = super::target_of(arguments.target.text(), &scenario).to_owned();
    arguments.outputs.check()?;
    let target = arguments.target.spec_for(&scenario)?;
    arguments.server.check(&[&target])?;
    if (arguments.floor || matches!(target, Spec::Floor | Spec::StoringFloor(_)))
        && (scenario.restart.is_some() || scenario.start_up.is_some())
    {
        return Err(BenchError::Config(format!("{} restarts the server, and the floor forgets its topics", scenario.name)));
    }
    objective.iter().try_for_each(|objective| objective::check(&scenario, objective))?;
    if arguments.hosts.is_given() {
        let (result, is_interrupted) = arguments.hosts.run(&Asked {
            source: &arguments.scenario,
            scenario: &scenario,
            named: arguments.target.spec()?,
            target: &target,
            server: &arguments.server,
            objective: objective.as_ref(),
        })?;
        return finish(&arguments.outputs, result, objective.as_ref(), is_interrupted);
    }
    arguments.server.admin.as_deref().map(objective::reach_admin).transpose()?;
    let flag = interrupt()?;
    let disk = arguments.server.make_disk()?;
    // Read now, so that it delays neither the measurement nor the end.
    let _ = probe::own_sha256();
    let mut live = Live::new(arguments.server.quiet);
    live.line(&format!("{}: {}\ntarget {}", scenario.name, scenario.title, named));
    let around = Around { asks_nodes: true, objective, ..arguments.server.around() };
    let mut server = None;
    let outcome = arguments.server.prepare(&target, disk.as_ref(), &flag).and_then(|prepared| {
        let (server, bytes) = (server.insert(prepared), scenario.bytes_max());
        server.admit(&mut scenario.guard, arguments.server.consent, bytes, &flag)?;
        session::run_fresh(&scenario, server, &around, &flag, &mut |event| live.show(&event))
    });
    live.end();
    let mut result = match outcome {
        Err(BenchError::Interrupted) => runs::interrupted(&scenario, &target.to_string()),
        outcome => outcome?,
    };
    if arguments.floor && !result.interrupted {
        Floors { server: &arguments.server, disk: disk.as_ref(), flag: &flag, live: &mut live }.add_to_run(&mut result, &scenario, &target);
    }
    let is_interrupted = result.interrupted;
    finish(&arguments.outputs, result, around.objective.as_ref(), is_interrupted)
}

/// Writes the result and returns the exit code. The loss of a load host may cut a run short that the user has not interrupted.
fn finish(outputs: &Outputs, mut result: RunResult, objective: Option<&Objective>, is_interrupted: bool) -> Result<u8, BenchError> {
    if result.objective.is_none() {
        // The run was interrupted before it began.
        result.objective = objective.map(|objective| decide(&result, objective).conclusion);
    }
    outputs.write(&result)?;
    let result = result.unless_stopped()?;
    Ok(match result.objective.as_ref().map(|conclusion| conclusion.holds) {
        _ if is_interrupted => EXIT_INTERRUPTED,
        _ if result.target.died.is_some() => EXIT_TARGET,
        Some(holds) => objective::exit_code(holds),
        None if result.load_hosts.iter().any(|host| host.missing.is_some()) => EXIT_TARGET,
        None if result.verdict.valid => EXIT_OK,
        None => EXIT_INVALID,
    })
}
