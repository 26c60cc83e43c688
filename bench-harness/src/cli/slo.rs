//! `coreline-bench slo`.

use std::path::PathBuf;

use clap::Args;

use super::progress::Live;
use super::{ScenarioArguments, ServerArguments, TargetArguments, check_writable, interrupt, print, to_json, write_files};
use crate::error::{BenchError, EXIT_INTERRUPTED, EXIT_INVALID, EXIT_OK, EXIT_TARGET};
use crate::probe;
use crate::report::conclusion::{search_page, trial_line};
use crate::report::terminal;
use crate::result::search::Sure;
use crate::run::Progress;
use crate::slo::{self, Plan};
use crate::units;

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    scenario: ScenarioArguments,
    /// The objective, such as 'p99.9(e2e) <= 5ms and errors == 0'.
    #[arg(long)]
    objective: String,
    #[command(flatten)]
    target: TargetArguments,
    /// Exit with 1 if the rate is below this, records per second. Lower rates are not tried.
    #[arg(long, value_name = "RATE", value_parser = units::rate)]
    at_least: Option<f64>,
    /// Lowest rate to try.
    #[arg(long, value_name = "RATE", default_value = "10", value_parser = units::rate)]
    min_rate: f64,
    /// Highest rate to try.
    #[arg(long, value_name = "RATE", default_value = "5M", value_parser = units::rate)]
    max_rate: f64,
    /// Duration of each trial [default: --duration or 10s].
    #[arg(long, value_name = "TIME", value_parser = units::seconds_within(1..=86_400))]
    trial: Option<u32>,
    /// Warm-up before each trial except the first.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = units::seconds_within(0..=3_600))]
    trial_warmup: u32,
    #[command(flatten)]
    server: ServerArguments,
    /// Writes the search as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Writes a report for the browser.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

/// Default duration of a trial, seconds.
const TRIAL_S: u32 = 10;

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let objective = super::objective::parse(&arguments.objective)?;
    let mut scenario = arguments.scenario.load(&arguments.server, arguments.target.spec()?.as_slice())?;
    let named = super::target_of(arguments.target.text(), &scenario).to_owned();
    scenario.title = scenario.heading_without_rate();
    let plan = Plan {
        // A miss at --at-least answers the question.
        floor: arguments.at_least.map_or(arguments.min_rate, |least| least.min(arguments.max_rate).max(arguments.min_rate)),
        ceiling: arguments.max_rate,
        trial_s: arguments.trial.or(arguments.scenario.duration).unwrap_or(TRIAL_S),
        warmup_s: arguments.trial_warmup,
    };
    slo::check(&scenario, &objective, &plan)?;
    check_writable(&[&arguments.json, &arguments.html])?;
    let target = arguments.target.spec_for(&scenario)?;
    arguments.server.check(&[&target])?;
    let flag = interrupt()?;
    let disk = arguments.server.make_disk()?;
    // Read now, so that it delays neither the measurement nor the end.
    let _ = probe::own_sha256();
    let live = std::cell::RefCell::new(Live::new(arguments.server.quiet));
    live.borrow_mut().line(&format!("{}: {}\ntarget {}, objective {}", scenario.name, scenario.title, named, objective.text));
    let mut server = None;
    let outcome = arguments.server.prepare(&target, disk.as_ref(), &flag).and_then(|prepared| {
        let server = server.insert(prepared);
        server.admit(&mut scenario.guard, arguments.server.consent, None, &flag)?;
        server.start_fresh()?;
        let mut show = |event: Progress<'_>| live.borrow_mut().show(&event);
        slo::run(&scenario, &objective, &plan, server, &flag, &mut show, &mut |trial| live.borrow_mut().line(&trial_line(trial)))
    });
    live.borrow_mut().end();
    let result = match outcome {
        Err(BenchError::Interrupted) => slo::interrupted_before(&scenario, &objective, &target.to_string()),
        outcome => outcome?,
    };
    if let Some(server) = &mut server {
        let _ = server.stop();
    }
    print(&terminal::slo(&result))?;
    write_files(&[(&arguments.json, &|| to_json(&result)), (&arguments.html, &|| Ok(search_page(&result)))], result.interrupted)?;
    Ok(match result.answer.rate {
        _ if result.interrupted => EXIT_INTERRUPTED,
        _ if result.ended.is_some() => EXIT_TARGET,
        Some(rate) if result.answer.sure != Sure::Never && arguments.at_least.is_none_or(|least| rate >= least) => EXIT_OK,
        _ => EXIT_INVALID,
    })
}
