//! The figures of a comparison that `--fail-if-worse` judges, and what else bears on its outcome. Pure.

use super::rows::pairs;
use crate::result::comparison::{CompareResult, Row, Side};
use crate::result::figures::{HIGHEST_RATE, is_gated};
use crate::result::validity::{DAMAGED, LOST};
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
            _ => Estimate::of_pairs(&pairs(&result.blocks, row.level, &row.figure, false)),
        },
    };
    let judged = result.rows.iter().filter(|row| is_gated(&row.label(), chosen) && row.a.is_some() && row.b.is_some());
    let mut gate = Gate::judge(limit, judged.map(candidate).collect());
    let mut of_b = result.blocks.iter().filter(|measured| measured.block.side == Side::B).flat_map(|measured| &measured.verdict.reasons);
    if let Some(harm) = of_b.find(|reason| reason.ends_with(LOST) || reason.ends_with(DAMAGED)) {
        gate.add(Outcome::Worse, format!("B: {harm}"));
    }
    // What delays both sides can hide a difference, but cannot make one.
    if gate.outcome == Outcome::NotWorse && (!result.complaints.is_empty() || result.interrupted) {
        gate.add(Outcome::CannotTell, "the comparison is invalid or incomplete, which can hide a difference".to_owned());
    }
    gate
}
