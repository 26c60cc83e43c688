//! The floor beside a comparison: one more block of the same load, and the distance of both targets from it.

use super::{CompareResult, Plan, highest_rate, levels};
use crate::error::BenchError;
use crate::floor::distance::{Distance, compared};
use crate::result::RunResult;
use crate::scenario::Scenario;

/// Adds the distances; `on_floor` makes one run. With load levels they are those of the highest level.
pub(crate) fn add_floor(
    result: &mut CompareResult,
    scenario: &Scenario,
    plan: &Plan,
    on_floor: &mut dyn FnMut(&Scenario) -> Result<RunResult, BenchError>,
) -> Result<(), BenchError> {
    let level = result.levels.as_ref().and_then(|levels| levels.at.last());
    let row = |figure: &str| result.rows.iter().find(|row| row.figure == figure && row.level == level.map(|level| level.percent));
    let floor = match (&plan.objective, level) {
        (Some(objective), _) => {
            let start = row(highest_rate::FIGURE).and_then(|row| Some(row.a?.max(row.b?)));
            highest_rate::search(scenario, objective, start, on_floor)?
        }
        (None, Some(level)) => on_floor(&levels::loaded(scenario, Some(level.rate)))?,
        (None, None) => on_floor(scenario)?,
    };
    // The other figures of a search are those of different loads.
    for figure in compared(&floor).filter(|figure| plan.objective.is_none() || figure.name == highest_rate::FIGURE) {
        let Some(row) = row(&figure.label()) else { continue };
        result.a.floor.extend(row.a.map(|own| Distance::of(own, &figure)));
        result.b.floor.extend(row.b.map(|own| Distance::of(own, &figure)));
    }
    Ok(())
}
