//! `--fail-if-worse`: the newest result of each series against those before it. Pure.

use super::{Figure, History, Line, Series};
use crate::result::figures::{HIGHEST_RATE, is_gated};
use crate::stats::gate::{Candidate, Estimate, Gate, Outcome};

/// Older results say little about today's host.
const EARLIER_MAX: usize = 20;

impl History {
    /// Judges the `chosen` figures, or else the main ones. A series without a chosen figure gets no gate, unless none has one.
    pub(crate) fn gate(&mut self, limit: f64, chosen: Option<&str>) {
        let gates: Vec<Gate> = self.series.iter().map(|series| of_series(series, limit, chosen)).collect();
        let has_any = gates.iter().any(|gate| !gate.figures.is_empty());
        for (series, gate) in self.series.iter_mut().zip(gates) {
            series.gate = Some(gate).filter(|gate| !gate.figures.is_empty() || !has_any || chosen.is_none());
        }
    }
}

fn of_series(series: &Series, limit: f64, chosen: Option<&str>) -> Gate {
    let newest = series.results.len().saturating_sub(1);
    let is_valid = series.results.last().is_some_and(|result| result.valid);
    let candidate = |line: &Line| {
        let estimate = |figure: &Figure| Estimate::of_result(figure.value, figure.interval.map(|interval| (interval, figure.pairs)));
        // A change before the newest result has been accepted.
        let since = line.changes.iter().map(|change| change.at).rfind(|at| *at < newest).unwrap_or(0);
        let earlier = (since..newest).rev().filter(|at| series.results[*at].valid).filter_map(|at| line.values[at].as_ref());
        let earlier: Vec<Estimate> = earlier.take(EARLIER_MAX).map(estimate).collect();
        let own = estimate(line.values.get(newest)?.as_ref()?);
        let estimate = if is_valid { own.against(&earlier) } else { Err("the newest result is invalid".to_owned()) };
        Some(Candidate { figure: line.figure.clone(), better: line.better, estimate })
    };
    // The other figures of a search in a comparison are those of different loads.
    let chosen = chosen.or(series.figures.iter().any(|line| line.figure.starts_with(HIGHEST_RATE)).then_some(HIGHEST_RATE));
    // Of a comparison only the ratios are comparable between days.
    let is_judged = |line: &&Line| !line.is_of_one_side() && is_gated(line.figure.trim_end_matches(", B/A"), chosen);
    let mut gate = Gate::judge(limit, series.figures.iter().filter(is_judged).filter_map(candidate).collect());
    if !is_valid && gate.figures.is_empty() {
        gate.add(Outcome::CannotTell, "the newest result is invalid".to_owned());
    }
    gate
}
