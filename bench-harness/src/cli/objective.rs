//! Checks `--objective` and `--admin` before anything is measured.

use crate::adapter::Spec;
use crate::error::{BenchError, EXIT_CANNOT_TELL, EXIT_INVALID, EXIT_OK};
use crate::objective::Objective;
use crate::result::conclusion::Holds;
use crate::scenario::Scenario;
use crate::slo::{self, Plan};
use crate::stages::Scrape;

/// The scenario of `run --objective` if the command line names none.
pub(super) const SCENARIO: &str = "end-to-end";

pub(super) fn parse(text: &str) -> Result<Objective, BenchError> {
    let example = "for example: --objective 'p99(e2e) < 5ms and errors == 0'";
    Objective::parse(text).map_err(|error| BenchError::Config(format!("{error}\n{example}")))
}

/// Refuses an objective that the scenario does not measure.
pub(super) fn check(scenario: &Scenario, objective: &Objective) -> Result<(), BenchError> {
    // No rate is ruled out here: a run with too few records says how long it must be.
    slo::check(scenario, objective, &Plan { floor: 0.0, ceiling: f64::INFINITY, trial_s: scenario.duration_s, warmup_s: 0 })
}

pub(super) fn exit_code(holds: Holds) -> u8 {
    match holds {
        Holds::Met => EXIT_OK,
        Holds::Missed => EXIT_INVALID,
        Holds::CannotTell => EXIT_CANNOT_TELL,
    }
}

/// `HOST:PORT` of `--admin`, which may be written as the broker logs it.
pub(super) fn admin_address(text: &str) -> Result<String, String> {
    let address = text.strip_prefix("http://").unwrap_or(text).trim_end_matches("/metrics").trim_end_matches('/');
    if address.contains(',') || Spec::brokers(address).is_err() {
        return Err("write one address, such as 127.0.0.1:9644; `run` and `slo` get the stages of all nodes without --admin".to_owned());
    }
    Ok(address.to_owned())
}

/// Refuses an `--admin` that serves no metrics.
pub(super) fn reach_admin(address: &str) -> Result<(), BenchError> {
    let advice = "name a node's admin listener, such as 127.0.0.1:9644, or leave --admin out";
    Scrape::fetch(address).map(drop).map_err(|error| BenchError::target(address, format!("--admin: {error}; {advice}")))
}
