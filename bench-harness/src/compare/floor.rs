//! A floor beside a comparison: one more block of the same load, and the distance of both targets from it.

use super::{Plan, highest_rate, levels};
use crate::error::BenchError;
use crate::result::RunResult;
use crate::result::comparison::CompareResult;
use crate::result::distance::compared;
use crate::result::figures::HIGHEST_RATE;
use crate::result::floor::Distance;
use crate::scenario::Scenario;

/// The comparison's load on a floor, of which `run` makes one run. With load levels it is that of the highest level.
pub(crate) fn on_floor(
    result: &CompareResult,
    scenario: &Scenario,
    plan: &Plan,
    run: &mut dyn FnMut(&Scenario) -> Result<RunResult, BenchError>,
) -> Result<RunResult, BenchError> {
    match (&plan.objective, result.levels.as_ref().and_then(|levels| levels.at.last())) {
        (Some(objective), _) => {
            let [a, b] = values(result, HIGHEST_RATE);
            highest_rate::search(scenario, objective, a.zip(b).map(|(a, b)| a.max(b)), run)
        }
        (None, Some(level)) => run(&levels::loaded(scenario, Some(level.rate))),
        (None, None) => run(scenario),
    }
}

/// The distances of A and of B from that run.
pub(crate) fn distances(result: &CompareResult, plan: &Plan, floor: &RunResult) -> [Vec<Distance>; 2] {
    [0, 1].map(|side| {
        // The other figures of a search are those of different loads.
        let figures = compared(floor).filter(|figure| plan.objective.is_none() || figure.name == HIGHEST_RATE);
        figures.filter_map(|figure| Some(Distance::of(values(result, &figure.label())[side]?, &figure))).collect()
    })
}

/// A figure of A and of B, at the highest level.
fn values(result: &CompareResult, figure: &str) -> [Option<f64>; 2] {
    let level = result.levels.as_ref().and_then(|levels| levels.at.last()).map(|level| level.percent);
    result.rows.iter().find(|row| row.figure == figure && row.level == level).map_or([None; 2], |row| [row.a, row.b])
}
