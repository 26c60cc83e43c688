//! What stands behind a comparison's sentence: whether it is fair, and each side's answer, promise, latency and cost.

use std::fmt::Write;

use super::page::escape;
use super::{conclusion, names, promise, summary};
use crate::number::rounded;
use crate::objective::show_time;
use crate::result::comparison::{CompareResult, Side};
use crate::result::conclusion::{Conclusion, Holds};
use crate::result::figures::HIGHEST_RATE;
use crate::result::validity::NOTE_ON_COLD_JVM;

/// The typical value of a figure on one side; with levels at the highest.
fn value(result: &CompareResult, side: Side, figure: &str) -> Option<f64> {
    result.rows.iter().rfind(|row| row.figure == figure).and_then(|row| [row.a, row.b][side as usize])
}

/// A side's answer to the objective in one line.
fn answer(result: &CompareResult, side: Side) -> Option<(Holds, String)> {
    let objective = result.objective.as_ref()?;
    if let Some(levels) = result.levels.as_ref().filter(|_| result.headroom.is_some()) {
        let own = levels.at.iter().filter_map(|level| Some((level.percent, level.answers.as_ref()?[side as usize].conclusion.holds)));
        let each = Vec::from_iter(own.clone().map(|(percent, holds)| format!("{holds} at {percent} %")));
        return Some((own.clone().next()?.1, format!("{}: {objective}", each.join(", "))));
    }
    let Some(own) = result.answers.as_ref().map(|answers| &answers[side as usize]) else {
        return Some(match value(result, side, HIGHEST_RATE) {
            Some(rate) => (Holds::Met, format!("met {objective} up to about {} records/s", rounded(rate))),
            None => (Holds::Missed, format!("met {objective} at no rate that was tried")),
        });
    };
    let measured = own.conclusion.terms.iter().map(|term| if term.measured.is_some() { term.shown.as_str() } else { "nothing" });
    let (holds, measured) = (own.conclusion.holds, measured.collect::<Vec<_>>().join(", "));
    Some((holds, format!("{holds}: {objective} (measured {measured}; {} of {} blocks missed it alone)", own.blocks_missed, own.blocks)))
}

fn cost(result: &CompareResult, side: Side) -> String {
    let figures = [
        ("server CPU % of a core", "% of a core"),
        ("server CPU s/M records", "CPU-s per million records"),
        ("server RSS MB", "MB of memory"),
        ("server disk writes bytes/byte in", "bytes to disk per byte"),
    ];
    let known = figures.iter().filter_map(|(figure, unit)| Some(format!("{} {unit}", rounded(value(result, side, figure)?))));
    match known.collect::<Vec<_>>().join(", ") {
        known if !known.is_empty() => known,
        _ if result.sides()[side as usize].1.is_elsewhere() => {
            "not measured, because the load tester has not started this server".to_owned()
        }
        _ => "not measured".to_owned(),
    }
}

/// Of all records; empty if the blocks had different loads.
fn latency(result: &CompareResult, side: Side) -> String {
    let figures = ["produce p50", "produce p99", "e2e p50", "e2e p99"].into_iter().filter(|_| !result.streams.is_empty());
    let known = figures.filter_map(|figure| Some(format!("{figure} {}", show_time(1e3 * value(result, side, &format!("{figure} us"))?))));
    known.collect::<Vec<_>>().join(", ")
}

/// Label, and the text for A and for B.
fn facts(result: &CompareResult) -> impl Iterator<Item = (&'static str, [String; 2])> {
    let promises = result.sides().map(|(_, target)| format!("{}, in a cluster of {}", promise::words(&target.promise), target.brokers));
    let of_both = |fact: fn(&CompareResult, Side) -> String| [Side::A, Side::B].map(|side| fact(result, side));
    let all = [("promise", promises), ("latency", of_both(latency)), ("cost", of_both(cost))];
    all.into_iter().filter(|(_, sides)| !result.blocks.is_empty() && sides.iter().any(|text| !text.is_empty()))
}

/// What makes the figures unfair or unsound. The reasons stand far below these lines.
fn cautions(result: &CompareResult) -> impl Iterator<Item = &'static str> {
    let is_cold = result.notes.iter().any(|note| note.starts_with(NOTE_ON_COLD_JVM));
    let is_invalid = !result.is_valid();
    let cold = is_cold.then_some("Kafka was not warm, so it looks slower than it is; --keep 60 warms it up.");
    cold.into_iter().chain(is_invalid.then_some("Do not quote these figures: some blocks are invalid or missing, see below."))
}

fn sides(result: &CompareResult) -> impl Iterator<Item = (Side, String)> {
    [Side::A, Side::B].into_iter().zip(names::of(result))
}

/// The answers that have their reasons listed: those at the first load that each side has not met, or else at the lowest.
fn explained(result: &CompareResult) -> impl Iterator<Item = (String, &Conclusion)> {
    sides(result).filter_map(|(side, name)| {
        let levels = result.levels.iter().flat_map(|levels| &levels.at);
        let mut own = levels.filter_map(|level| Some((level.percent, &level.answers.as_ref()?[side as usize].conclusion)));
        Some(match own.find(|(_, conclusion)| conclusion.holds != Holds::Met) {
            Some((percent, conclusion)) => (format!("{side}, {name}, at {}", summary::times_today(percent)), conclusion),
            None => (format!("{side}, {name}"), &result.answers.as_ref()?[side as usize].conclusion),
        })
    })
}

pub(super) fn text(result: &CompareResult) -> String {
    let mut out = summary::sentence(result) + "\n\n";
    out.extend(promise::warning(result).map(|warning| warning + "\n"));
    for (side, name) in sides(result) {
        out.extend(answer(result, side).map(|(_, line)| format!("{side}, {name}, {line}\n")));
    }
    for (label, sides) in facts(result) {
        let _ = writeln!(out, "{label:<12}A: {}\n{:<12}B: {}", sides[0], "", sides[1]);
    }
    out.extend(cautions(result).map(|line| format!("{line}\n")));
    for (whose, own) in explained(result) {
        let _ = write!(out, "\n{whose}:\n{}", conclusion::evidence(own));
    }
    out + "\n"
}

pub(super) fn html(result: &CompareResult) -> String {
    let mut out = String::new();
    let warning = promise::warning(result).map(|warning| escape(&warning.replace('`', "")));
    out.extend(warning.map(|warning| format!("<div class=\"verdict bad\" id=\"promises\"><strong>{warning}</strong></div>")));
    for (side, name) in sides(result) {
        let Some((holds, line)) = answer(result, side) else { continue };
        let line = escape(&format!("{side}, {name}, {line}"));
        let _ = write!(out, "<div class=\"{}\" id=\"answer-{side}\"><strong>{line}</strong></div>", conclusion::class(holds));
    }
    let [a, b] = names::of(result).map(|name| escape(&name));
    let _ = write!(out, "<table class=\"words\"><tr><th></th><th>A, {a}</th><th>B, {b}</th></tr>");
    for (label, [a, b]) in facts(result) {
        let _ = write!(out, "<tr><th>{label}</th><td>{}</td><td>{}</td></tr>", escape(&a), escape(&b));
    }
    out.push_str("</table>");
    out.extend(cautions(result).map(|line| format!("<p>{line}</p>")));
    out.extend(result.gate.as_ref().map(super::gate::html));
    for (whose, own) in explained(result) {
        let heading = escape(&format!("{whose}: {}", own.holds));
        let _ = write!(out, "<h2>{heading}</h2>{}", conclusion::lists(own));
    }
    out
}
