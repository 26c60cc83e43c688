//! The figures of a comparison that `--fail-if-worse` judges, and what else bears on its outcome. Pure.

use crate::conclusion::STALL_S_MIN;
use crate::objective::show_time;
use crate::result::comparison::{CompareResult, Measured, Row, Side};
use crate::result::figures::{HIGHEST_RATE, is_gated};
use crate::result::validity::is_harm;
use crate::stats::Winner;
use crate::stats::gate::{Candidate, Estimate, Gate, Outcome};

/// Whether B is worse than A by more than the share `limit`, in the `chosen` figures or else in the main ones.
pub(crate) fn gate(result: &CompareResult, limit: f64, chosen: Option<&str>) -> Gate {
    // The other figures of a search are those of different loads.
    let chosen = chosen.or(result.is_search().then_some(HIGHEST_RATE));
    let candidate = |row: &Row| Candidate {
        figure: row.label(),
        better: row.better,
        estimate: match row.verdict {
            Winner::Stolen => Err("the hypervisor took much more from one side".to_owned()),
            _ => Estimate::of_ratio(row.ratio),
        },
    };
    let judged = result.rows.iter().filter(|row| is_gated(&row.label(), chosen) && row.a.is_some() && row.b.is_some());
    let mut gate = Gate::judge(limit, judged.map(candidate).collect());
    let mut of_b = result.blocks.iter().filter(|measured| measured.block.side == Side::B).flat_map(|measured| &measured.verdict.reasons);
    if let Some(harm) = of_b.find(|reason| is_harm(reason)) {
        gate.add(Outcome::Worse, format!("B: {harm}"));
    }
    if let Some(why) = stall(&result.blocks) {
        gate.add(Outcome::CannotTell, why);
    }
    // What delays both sides can hide a difference, but cannot make one.
    if !result.is_valid() || result.rows.iter().any(|row| row.verdict == Winner::Invalid) {
        gate.figures.iter_mut().for_each(|figure| figure.outcome = figure.outcome.max(Outcome::CannotTell));
        if gate.outcome != Outcome::Worse {
            gate.add(Outcome::CannotTell, "the comparison is invalid or incomplete, which can hide a difference".to_owned());
        }
    }
    gate
}

/// Names a stall of B that is twice as long as any of A. One stall proves no regression, but no figure of a long comparison would show it.
fn stall(blocks: &[Measured]) -> Option<String> {
    let longest = |side: Side| {
        let own = blocks.iter().filter(|measured| measured.block.side == side);
        own.filter_map(|measured| Some((measured.longest_stall_s?, measured.block))).max_by(|one, other| one.0.total_cmp(&other.0))
    };
    let ((of_a, _), (of_b, block)) = (longest(Side::A)?, longest(Side::B)?);
    (of_b >= STALL_S_MIN.max(2.0 * of_a)).then(|| {
        let [of_a, of_b] = [of_a, of_b].map(|seconds| show_time(seconds * 1e9));
        format!("{block}: the server held a record up for {of_b} while the load generator went on; A did so for at most {of_a}")
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Collected, blocks, tests::plan};
    use super::*;
    use crate::result::{Metric, RunResult};
    use crate::scenario::{Overrides, load};
    use crate::stats::SplitMix64;
    use crate::stats::merged::tests::block as histogram;

    /// Ten pairs and two noise pairs on a host whose blocks differ by up to 3 %. `change` gets each block with its place.
    fn compared(seed: u64, change: impl Fn(usize, Side, &mut RunResult)) -> (CompareResult, Outcome) {
        let (mut collected, mut random) = (Collected::default(), SplitMix64::new(seed));
        for (place, block) in blocks(10, 2).enumerate() {
            let mut result = RunResult::default();
            result.verdict.valid = true;
            result.measured.latency.insert(Metric::E2eResponse, histogram(97.0 + random.below(600) as f64 / 100.0, 0));
            change(place, block.side, &mut result);
            collected.add(block, false, result);
        }
        let result = collected.finish(&load("end-to-end", &Overrides::default()).unwrap(), &plan(10, None), false, false, None);
        let outcome = gate(&result, 0.1, None).outcome;
        (result, outcome)
    }

    fn slow(result: &mut RunResult, us: f64, stalled: u64) {
        result.measured.latency.insert(Metric::E2eResponse, histogram(us, stalled));
    }

    #[test]
    fn a_build_passes_against_itself_and_never_with_a_stall_however_few_records_that_has_held_up() {
        for (place, _) in blocks(10, 2).enumerate().filter(|(_, block)| block.side == Side::B) {
            let seed = place as u64;
            assert_eq!(compared(seed, |_, _, _| {}).1, Outcome::NotWorse, "seed {seed}");
            let records = if place % 2 == 0 { 1 } else { 300 };
            let (_, outcome) = compared(seed, |at, _, result| _ = (at == place).then(|| slow(result, 100.0, records)));
            assert_eq!(outcome, Outcome::CannotTell, "block {place}");
        }
        assert_eq!(compared(1, |_, side, result| _ = (side == Side::B).then(|| slow(result, 130.0, 0))).1, Outcome::Worse);
    }

    #[test]
    fn an_invalid_comparison_has_no_winner_and_passes_nothing() {
        let faster = |_, side, result: &mut RunResult| _ = (side == Side::B).then(|| slow(result, 50.0, 0));
        assert!(compared(1, faster).0.rows.iter().all(|row| row.verdict == Winner::B));
        let (result, outcome) = compared(1, |place, side, result| {
            faster(place, side, result);
            result.verdict.valid = place != 3;
            result.verdict.reasons.extend((place == 3).then(|| "5 records were given up".to_owned()));
        });
        assert!(outcome == Outcome::CannotTell && !result.rows.is_empty() && result.rows.iter().all(|row| row.verdict == Winner::Invalid));
    }
}
