//! The outcome of `--fail-if-worse` as text and as HTML.

use super::conclusion::list;
use super::page::escape;
use crate::number::rounded;
use crate::objective::percent;
use crate::stats::gate::{Gate, Gated, Outcome};

fn answer(gate: &Gate, new: &str, old: &str) -> String {
    let worse = format!("worse than {old} by more than {} %", percent(gate.limit));
    match gate.outcome {
        Outcome::NotWorse => format!("passed: {new} is not {worse}"),
        Outcome::CannotTell if gate.figures.iter().all(|one| one.ratio.is_none()) => format!("cannot tell whether {new} is {worse}"),
        Outcome::CannotTell => {
            format!("cannot tell whether {new} is {worse}; more or longer runs narrow an interval, and --figure judges fewer")
        }
        Outcome::Worse => format!("FAILED: {new} is {worse}"),
    }
}

/// The worst figures first.
fn lines(gate: &Gate) -> Vec<String> {
    let line = |one: &Gated| {
        let ratio =
            one.ratio.map_or(String::new(), |[point, low, high]| format!(" {} x [{}, {}],", rounded(point), rounded(low), rounded(high)));
        format!("{}:{ratio} {}{}", one.figure, one.outcome, one.why.as_ref().map_or(String::new(), |why| format!(": {why}")))
    };
    let common = gate.figures.first().and_then(|first| first.why.as_ref());
    if let Some(why) = common.filter(|_| gate.figures.iter().all(|one| one.ratio.is_none() && one.why.as_ref() == common)) {
        return gate.reasons.iter().chain([why]).cloned().collect();
    }
    let mut figures: Vec<&Gated> = gate.figures.iter().collect();
    figures.sort_by_key(|one| std::cmp::Reverse(one.outcome));
    gate.reasons.iter().cloned().chain(figures.into_iter().map(line)).collect()
}

/// Its last line is the answer.
pub(super) fn text(gate: &Gate, new: &str, old: &str) -> String {
    format!("gate        {}\n{}\n", lines(gate).join("\n            "), answer(gate, new, old))
}

pub(super) fn html(gate: &Gate) -> String {
    let class = if gate.outcome == Outcome::NotWorse { "verdict" } else { "verdict bad" };
    format!("<div class=\"{class}\" id=\"gate\"><strong>Gate: {}</strong>{}</div>", escape(&answer(gate, "B", "A")), list(&lines(gate)))
}
