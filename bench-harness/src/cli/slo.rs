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
    /// Exit with 1 if the rate is below this: records per second, or a factor of the scenario's load such as 2x. Lower rates are not tried.
    #[arg(long, value_name = "RATE", value_parser = amount)]
    at_least: Option<Amount>,
    /// Lowest rate or factor to try.
    #[arg(long, value_name = "RATE", default_value = "10", value_parser = amount)]
    min_rate: Amount,
    /// Highest rate or factor to try.
    #[arg(long, value_name = "RATE", default_value = "5M", value_parser = amount)]
    max_rate: Amount,
    /// Duration of each trial [default: --duration, or else 10s; with streams their whole duration].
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

/// How much load.
#[derive(Clone, Copy)]
enum Amount {
    Rate(f64),
    Factor(f64),
}

fn amount(text: &str) -> Result<Amount, String> {
    if text.ends_with(['x', 'X']) { units::factor(text).map(Amount::Factor) } else { units::rate(text).map(Amount::Rate) }
}

pub(super) fn run(arguments: &Arguments) -> Result<u8, BenchError> {
    let objective = super::objective::parse(&arguments.objective)?;
    let mut scenario = arguments.scenario.load(&arguments.server, arguments.target.spec()?.as_slice())?;
    let named = super::target_of(arguments.target.text(), &scenario).to_owned();
    scenario.title = scenario.heading_without_rate();
    let base_rate = slo::base_rate(&scenario);
    let rate_of = |amount| match amount {
        Amount::Rate(rate) => Ok(rate),
        Amount::Factor(factor) => base_rate.map(|rate| rate * factor).ok_or_else(|| {
            BenchError::Config(format!("{factor}x: {} has neither streams nor a constant rate; write records per second", scenario.name))
        }),
    };
    let (at_least, min_rate, ceiling) =
        (arguments.at_least.map(rate_of).transpose()?, rate_of(arguments.min_rate)?, rate_of(arguments.max_rate)?);
    // A shorter trial might miss the bursts.
    let usual_s = if scenario.has_named_streams() { scenario.duration_s } else { TRIAL_S };
    let plan = Plan {
        // A miss at --at-least answers the question.
        floor: at_least.map_or(min_rate, |least| least.min(ceiling).max(min_rate)),
        ceiling,
        trial_s: arguments.trial.or(arguments.scenario.duration).unwrap_or(usual_s),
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
        slo::run(&scenario, &objective, &plan, server, &flag, &mut show, &mut |trial| live.borrow_mut().line(&trial_line(trial, base_rate)))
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
        Some(rate) if result.answer.sure != Sure::Never && at_least.is_none_or(|least| rate >= least) => EXIT_OK,
        _ => EXIT_INVALID,
    })
}
