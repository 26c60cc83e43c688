//! The answer of a comparison in one sentence, and its figures in plain words. Pure.

use super::{names, promise};
use crate::number::{number, rounded};
use crate::objective::{percent, show_time};
use crate::result::comparison::{CompareResult, Level, Measured, Row};
use crate::result::conclusion::Holds;
use crate::result::figures::{HIGHEST_RATE, bare};
use crate::result::validity::{LATE, NOTE_ON_COLD_JVM};
use crate::stats::gate::Outcome;
use crate::stats::{Better, Winner};

/// The figures that can stand for a comparison, by preference, each with its name and unit.
const MAIN: [(&str, &str, &str); 12] = [
    (HIGHEST_RATE, "highest rate", "records/s"),
    ("start_to_first_ack_s", "time to the first record", "s"),
    ("acknowledged bytes MB/s", "produce rate", "MB/s"),
    ("received bytes MB/s", "read rate", "MB/s"),
    ("e2e p99 us", "end-to-end p99", ""),
    ("produce p99 us", "produce p99", ""),
    ("e2e p50 us", "end-to-end median", ""),
    ("produce p50 us", "produce median", ""),
    ("acknowledged records/s", "record rate", "records/s"),
    ("server CPU s/M records", "CPU time per record", "us"),
    ("server CPU % of a core", "CPU use", "% of a core"),
    ("server RSS MB", "memory", "MB"),
];

/// A row's figure in plain words.
pub(super) fn plain_name(row: &Row) -> String {
    let known = MAIN.iter().find(|(figure, ..)| *figure == bare(&row.figure) && row.name() == row.figure);
    known.map_or_else(|| row.name(), |(_, name, _)| (*name).to_owned())
}

/// A value of a figure, with its unit if that is known.
pub(super) fn with_unit(figure: &str, value: f64) -> String {
    match MAIN.iter().find(|(own, ..)| *own == figure) {
        _ if figure.ends_with(" us") => show_time(value * 1e3),
        Some((.., unit)) => format!("{} {unit}", rounded(value)),
        None => rounded(value),
    }
}

/// Such as `produce p99 1.54 s`.
pub(crate) fn with_name(figure: &str, value: f64) -> String {
    match figure.strip_suffix(" us") {
        Some(name) => format!("{name} {}", show_time(value * 1e3)),
        None => format!("{figure} {}", rounded(value)),
    }
}

/// Those of the main figures that were measured; with levels, at the highest. The other figures of a search are those of different loads.
pub(super) fn main_rows(result: &CompareResult) -> impl Iterator<Item = &Row> {
    let figures = &MAIN[..if result.is_search() { 1 } else { MAIN.len() }];
    figures.iter().filter_map(|(figure, ..)| result.rows.iter().rfind(|row| row.figure == *figure))
}

/// The answer to what was asked, with what makes it unfair.
pub(crate) fn sentence(result: &CompareResult) -> String {
    let names = names::of(result);
    let of_gate = result.gate.as_ref().map(|gate| {
        let ([a, b], limit) = (&names, percent(gate.limit));
        match gate.outcome {
            Outcome::NotWorse => format!("{b} is at most {limit} % worse than {a}"),
            Outcome::CannotTell => format!("the gate cannot tell whether {b} is over {limit} % worse than {a}"),
            Outcome::Worse => format!("{b} fails the gate of {limit} % against {a}"),
        }
    });
    if !result.is_valid() {
        let failed = result.gate.as_ref().is_some_and(|gate| gate.outcome == Outcome::Worse);
        let gate = if failed { ", and the gate has failed" } else { "" };
        return format!("This comparison is invalid and names no winner{gate}: {}.", why_invalid(result, &names));
    }
    let of_objective = match (result.headroom, &result.levels, &result.answers) {
        (Some(factors), Some(levels), _) => Some(of_headroom(factors, &levels.at, &names)),
        (_, _, Some(answers)) => Some(of_answers(answers.each_ref().map(|answer| answer.conclusion.holds), &names)),
        _ => None,
    };
    let answer = of_objective.into_iter().chain(of_gate).reduce(|first, second| format!("{first}; {second}"));
    let answer = answer.unwrap_or_else(|| of_figure(result, &names));
    let is_cold = result.notes.iter().any(|note| note.starts_with(NOTE_ON_COLD_JVM));
    let cautions = [(promise::differ(result), "their promises differ"), (is_cold, "Kafka was not warm")];
    let cautions = Vec::from_iter(cautions.into_iter().filter_map(|(applies, words)| applies.then_some(words))).join(", and ");
    // A name keeps its letters.
    let (first, rest) = answer.split_at(if names.iter().any(|name| answer.starts_with(name)) { 0 } else { 1 });
    format!("{}{rest}{}{cautions}.", first.to_uppercase(), if cautions.is_empty() { "" } else { "; but " })
}

/// What a server did comes before what the load generator did.
fn why_invalid(result: &CompareResult, names: &[String; 2]) -> String {
    if result.interrupted {
        return "it was interrupted".to_owned();
    }
    let reasons = result.blocks.iter().flat_map(|measured| measured.verdict.reasons.iter().map(move |reason| (measured.block, reason)));
    let named = reasons.filter(|(_, reason)| result.ended.is_none() && result.complaints.iter().any(|one| one.ends_with(*reason)));
    let Some((block, reason)) = named.min_by_key(|(_, reason)| reason.starts_with(LATE)) else {
        return result.complaints.last().and_then(|complaint| complaint.lines().next()).unwrap_or_default().to_owned();
    };
    let own =
        Vec::from_iter(result.blocks.iter().filter(|measured| (measured.block.side, measured.block.level) == (block.side, block.level)));
    let is_alike = |other: &String| other.starts_with(LATE) == reason.starts_with(LATE);
    let invalid = own.iter().filter(|Measured { verdict, .. }| verdict.reasons.iter().any(is_alike)).count();
    let reason = if reason.starts_with(LATE) { "the load generator was late" } else { reason };
    format!("in {invalid} of {} blocks of {}, {reason}", own.len(), names[block.side as usize])
}

fn of_answers(holds: [Holds; 2], [a, b]: &[String; 2]) -> String {
    let does = |holds: Holds| if holds == Holds::Met { "meets" } else { "misses" };
    match holds {
        [Holds::Met, Holds::Met] => format!("both {a} and {b} meet the objective"),
        [Holds::Missed, Holds::Missed] => format!("neither {a} nor {b} meets the objective"),
        [Holds::CannotTell, Holds::CannotTell] => format!("this comparison cannot tell whether {a} or {b} meets the objective"),
        [Holds::CannotTell, own] => format!("{b} {} the objective, and for {a} this comparison cannot tell", does(own)),
        [own, Holds::CannotTell] => format!("{a} {} the objective, and for {b} this comparison cannot tell", does(own)),
        [Holds::Met, Holds::Missed] => format!("{a} meets the objective, and {b} misses it"),
        [Holds::Missed, Holds::Met] => format!("{b} meets the objective, and {a} misses it"),
    }
}

/// Such as `1.5 times today's load`.
pub(super) fn times_today(percent: u32) -> String {
    if percent == 100 { "today's load".to_owned() } else { format!("{} times today's load", f64::from(percent) / 100.0) }
}

fn of_headroom(factors: [Option<f64>; 2], levels: &[Level], names: &[String; 2]) -> String {
    let [a, b] = [0, 1].map(|side| {
        let (name, held) = (&names[side], factors[side].map(|factor| (factor * 100.0).round() as u32));
        let next = levels.iter().find(|level| Some(level.percent) > held);
        let is_open = next.and_then(|level| level.answers.as_ref()).is_some_and(|answers| answers[side].conclusion.holds != Holds::Missed);
        let beyond = if next.is_none() && (side == 1 || factors[0] != factors[1]) { ", the most that was tried" } else { "" };
        let up_to = if is_open { "at least" } else { "up to" };
        match (held, factors[side]) {
            (Some(percent), Some(factor)) if side == 1 && percent != 100 && factors[0].is_some_and(|of_a| of_a != 1.0) => {
                format!("{name} {up_to} {factor}{beyond}")
            }
            (Some(percent), _) => format!("{name} holds {up_to} {}{beyond}", times_today(percent)),
            _ => {
                let load = times_today(next.map_or(100, |level| level.percent));
                if is_open { format!("{name} is not shown to hold {load}") } else { format!("{name} does not hold {load}") }
            }
        }
    });
    format!("{a}, and {b}")
}

fn of_figure(result: &CompareResult, names: &[String; 2]) -> String {
    let [a, b] = names;
    let Some((row, values)) = main_rows(result).find_map(|row| Some((row, [row.a?, row.b?]))) else {
        return format!("no main figure was measured on both {a} and {b}");
    };
    let (name, shown) = (plain_name(row), values.map(|value| with_unit(&row.figure, value)));
    let name = result.objective.as_ref().map_or(name, |objective| format!("rate that meets {objective}"));
    let level = result.levels.iter().flat_map(|levels| &levels.at).find(|level| Some(level.percent) == row.level);
    let at = level.map_or(String::new(), |level| format!(" at {} records/s", number(level.rate)));
    let wins = |side: usize| {
        let way = if row.better == Better::Lower { "lower" } else { "higher" };
        format!("{} has a {way} {name} than {}{at}: {} against {}", names[side], names[1 - side], shown[side], shown[1 - side])
    };
    match row.verdict {
        Winner::A => wins(0),
        Winner::B => wins(1),
        _ => format!("this comparison finds no winner in the {name}{at}: {a} has {}, and {b} {}", shown[0], shown[1]),
    }
}
