//! The search of one block of `--objective` for the highest rate that meets it. Pure.
//!
//! It starts at the target's last answer, takes growing steps until the outcome changes, and bisects. There is no confirmation as in `slo`:
//! the other blocks repeat the search, and the interval of the ratio shows how sure it is.

use super::{levels, trials};
use crate::error::BenchError;
use crate::objective::Objective;
use crate::result::RunResult;
use crate::result::figures::HIGHEST_RATE;
use crate::result::search::Purpose;
use crate::scenario::Scenario;
use crate::slo;

/// The first step, and how close the rates that met and missed the objective are at the end.
const STEP: f64 = 1.2;
const STEP_MAX: f64 = STEP * STEP * STEP * STEP;
/// The search gives up after so many trials, or below this rate.
const TRIALS_MAX: usize = 20;
const RATE_MIN: f64 = 100.0;

/// The run with the highest rate that met the objective, or an invalid one. `one` makes a run.
pub(super) fn search(
    scenario: &Scenario,
    objective: &Objective,
    start: Option<f64>,
    one: &mut dyn FnMut(&Scenario) -> Result<RunResult, BenchError>,
) -> Result<RunResult, BenchError> {
    let mut search = HighestRate::from(start.or(scenario.stream().load.rate).unwrap_or(1000.0));
    let mut best = None;
    loop {
        let rate = search.rate();
        let mut result = one(&slo::at_rate(&levels::loaded(scenario, Some(rate)), rate, objective, &trials(scenario), false))?;
        if result.target.died.is_some() {
            return Ok(result);
        }
        let trial = slo::judge(&result, objective, rate, Purpose::Climb);
        // The figures of this run are compared too, so it must be valid and must have delivered its rate in time.
        let met = trial.met && result.verdict.valid && trial.delivered >= crate::conclusion::DELIVERED_MIN;
        if met {
            result.figures.insert(HIGHEST_RATE.into(), rate);
            best = Some(result.clone());
        }
        if !search.record(met) {
            result.verdict.valid = false;
            result.verdict.reasons.push(format!("the objective was never met: not even at {rate} records/s"));
            return Ok(best.unwrap_or(result));
        }
    }
}

pub(super) struct HighestRate {
    next: f64,
    step: f64,
    met: Option<f64>,
    missed: Option<f64>,
    trials: usize,
}

impl HighestRate {
    pub(super) fn from(start: f64) -> HighestRate {
        HighestRate { next: start, step: STEP, met: None, missed: None, trials: 0 }
    }

    /// The rate to try.
    pub(super) fn rate(&self) -> f64 {
        self.next.ceil()
    }

    /// Takes the outcome at that rate; returns whether the search continues.
    pub(super) fn record(&mut self, met: bool) -> bool {
        *(if met { &mut self.met } else { &mut self.missed }) = Some(self.next);
        self.trials += 1;
        self.next = match self.met.zip(self.missed) {
            Some((met, missed)) if missed / met < STEP * 1.01 => return false,
            Some((met, missed)) => (met * missed).sqrt(),
            None if met => self.next * self.step,
            None => self.next / self.step,
        };
        self.step = (self.step * self.step).min(STEP_MAX);
        self.trials < TRIALS_MAX && (self.met.is_some() || self.next >= RATE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(start: f64, limit: f64) -> HighestRate {
        let mut search = HighestRate::from(start);
        while search.record(search.rate() <= limit) {}
        search
    }

    #[test]
    fn the_limit_is_found_from_both_sides_and_at_once_from_the_last_answer() {
        for limit in [300.0, 9_000.0, 10_500.0, 2e6] {
            let found = search(10_000.0, limit).met.unwrap();
            assert!(found <= limit && found * STEP * 1.01 > limit, "{found} for {limit}");
            assert_eq!(search(found, limit).trials, 2);
        }
        assert_eq!(search(10_000.0, 0.0).met, None);
    }
}
