//! Headroom: up to which multiple of the scenario's load each side meets an objective. The multiples are levels, in percent. Pure.

use std::collections::BTreeSet;

use crate::result::comparison::{Level, Measured};
use crate::result::conclusion::Holds;
use crate::result::validity::is_harm;
use crate::scenario::Scenario;

const FACTORS_MAX: usize = 10;

/// The factors of `--scale` as ascending percentages.
pub(crate) fn percents(factors: &[f64]) -> Result<Vec<u32>, String> {
    let percent = |factor: &f64| {
        let is_whole = (factor * 100.0 - (factor * 100.0).round()).abs() < 1e-6;
        let percent = (is_whole && (0.01..=1e4).contains(factor)).then(|| (factor * 100.0).round() as u32);
        percent.ok_or_else(|| format!("{factor} is not a factor from 0.01 to 10000 with at most two decimals"))
    };
    let all: BTreeSet<u32> = factors.iter().map(percent).collect::<Result<_, _>>()?;
    if all.len() > FACTORS_MAX { Err(format!("{} factors, the limit is {FACTORS_MAX}", all.len())) } else { Ok(Vec::from_iter(all)) }
}

/// The scenario as `--scale` makes it with that factor alone.
pub(super) fn scaled(scenario: &Scenario, percent: u32) -> Scenario {
    let mut scaled = scenario.clone();
    scaled.scale_by(f64::from(percent) / 100.0 / scenario.scale);
    scaled
}

fn holds(level: &Level, side: usize) -> Option<Holds> {
    level.answers.as_ref().map(|answers| answers[side].conclusion.holds)
}

/// The levels that a side has met before the first that it has not.
fn met(levels: &[Level], side: usize) -> usize {
    levels.iter().take_while(|level| holds(level, side) == Some(Holds::Met)).count()
}

/// The highest factor of those, on each side.
pub(super) fn factors(levels: &[Level]) -> [Option<f64>; 2] {
    [0, 1].map(|side| levels[..met(levels, side)].last().map(|level| f64::from(level.percent) / 100.0))
}

/// For each side the level halfway from its last that held to its first that missed, unless they are within a fifth of each other.
pub(super) fn between(levels: &[Level]) -> Vec<u32> {
    let of_side = |side: usize| {
        let (held, rest) = levels.split_at(met(levels, side));
        let (low, high) = (held.last()?.percent, rest.first().filter(|level| holds(level, side) == Some(Holds::Missed))?.percent);
        (5 * high > 6 * low && high > low + 1).then_some(low.midpoint(high))
    };
    Vec::from_iter(BTreeSet::from_iter([0, 1].into_iter().filter_map(of_side)))
}

/// Whether the answer rests on a block's figures. That a side is overrun beyond its headroom is the finding, but a loss never is.
pub(super) fn bears_on_answer(levels: &[Level], measured: &Measured) -> bool {
    let side = measured.block.side as usize;
    let held = &levels[..met(levels, side)];
    held.iter().any(|level| Some(level.percent) == measured.block.level) || measured.verdict.reasons.iter().any(|reason| is_harm(reason))
}

#[cfg(test)]
mod tests {
    use super::super::{Collected, Plan, blocks, tests::plan};
    use super::*;
    use crate::conclusion::conclude;
    use crate::objective::Objective;
    use crate::result::comparison::{Block, CompareResult, Side};
    use crate::result::validity::{LOST, UNSENT};
    use crate::result::{Metric, RunResult};
    use crate::scenario::{Overrides, load};
    use crate::stages::sampled::Unsampled;
    use crate::stats::merged::tests::block as histogram;

    /// A is slow beyond `most[0]` percent, and B has this complaint beyond `most[1]`.
    fn compared(most: [u32; 2], complaint: &str) -> CompareResult {
        let (scenario, objective) = (load("end-to-end", &Overrides::default()).unwrap(), Objective::parse("p99(e2e) < 5ms").unwrap());
        let mut collected = Collected::default();
        [collected.targets[0].name, collected.targets[1].name] = ["Old", "New"].map(str::to_owned);
        let measure = |collected: &mut Collected, percents: &[u32]| {
            collected.add_scales(&scenario, percents);
            for block in percents.iter().flat_map(|percent| blocks(2, 0).map(|block| Block { level: Some(*percent), ..block })) {
                let (mut result, is_beyond) = (RunResult::default(), block.level > Some(most[block.side as usize]));
                result.target = collected.targets[block.side as usize].clone();
                result.verdict.reasons.extend((is_beyond && block.side == Side::B).then(|| complaint.to_owned()));
                result.verdict.valid = result.verdict.reasons.is_empty();
                (result.measured.counts.scheduled, result.measured.counts.acked, result.measured.seconds) = (1_000, 1_000, 1.0);
                result
                    .measured
                    .latency
                    .insert(Metric::E2eResponse, histogram(if is_beyond && block.side == Side::A { 9e3 } else { 1e3 }, 0));
                result.objective = Some(conclude(&result, &objective, &Err(Unsampled::NotKept)));
                collected.judge(block, &result, &objective);
                collected.add(block, false, result);
            }
            between(collected.answered(&objective))
        };
        let more = measure(&mut collected, &[100, 200, 400]);
        measure(&mut collected, &more);
        let mut plan = Plan { scales: vec![100, 200, 400], ..plan(2, None) };
        plan.around.objective = Some(objective.clone());
        collected.finish(&scenario, &plan, false, false, None)
    }

    #[test]
    fn each_side_holds_up_to_its_last_level_before_a_miss_and_being_overrun_is_no_fault_of_the_comparison() {
        let said = |most, complaint| crate::report::summary::sentence(&compared(most, complaint));
        assert_eq!(said([170, 900], UNSENT), "Old holds up to 1.5 times today's load, and New up to 4, the most that was tried.");
        assert_eq!(said([50, 310], UNSENT), "Old does not hold today's load, and New holds up to 3 times today's load.");
        assert!(said([170, 310], LOST).starts_with("This comparison is invalid and names no winner"));
        assert_eq!(compared([100, 200], UNSENT).headroom, Some([Some(1.0), Some(2.0)]));
    }

    #[test]
    fn factors_are_sorted_and_odd_ones_refused() {
        assert_eq!(percents(&[4.0, 0.29, 1.5, 4.0]), Ok(vec![29, 150, 400]));
        assert!([0.001, 1.255, 1e9].iter().all(|factor| percents(&[1.0, *factor]).is_err()));
    }
}
