//! The first screen of a comparison's page: one sentence, one table and one chart. Pure.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::page::escape;
use super::plot::{self, Line, Marks};
use super::{html, names, promise, summary, utc};
use crate::number::rounded;
use crate::objective::{Figure, Latency, Objective, Outcome, Term, show_time};
use crate::result::Metric;
use crate::result::comparison::{Answer, CompareResult, Course, Level, Row};
use crate::result::conclusion::{Conclusion, Holds};
use crate::result::figures::metric;
use crate::stats::latency::Latency as Histogram;
use crate::stats::{Winner, gate};

/// A row of the table.
struct Entry<'a> {
    subject: String,
    asked: String,
    /// The figure of A and of B, each with its mark.
    cells: [(String, Option<Mark>); 2],
    /// `None` for all records.
    course: Option<&'a Course>,
}

/// Whether it is good, and a word that says so without the colour.
type Mark = (Option<bool>, &'static str);

const MISSED: Mark = (Some(false), "missed");
const OPEN: Mark = (None, "cannot tell");

pub(super) fn html(result: &CompareResult) -> String {
    let names = names::of(result);
    let terms = result.objective.as_deref().and_then(|text| Objective::parse(text).ok()).map(|it| it.terms).unwrap_or_default();
    let terms = if result.answers.is_some() { &terms[..] } else { &[] };
    let day = result.blocks.first().map_or(String::new(), |first| utc(first.started_unix_ms, ". Measured on %F"));
    format!(
        "<section id=\"first\" class=\"{}\"><h1>{}</h1><p class=\"soft\">{}</p>{}{}</section>",
        if result.is_valid() { "valid" } else { "invalid" },
        escape(&summary::sentence(result)),
        escape(&format!("{}{day}.", result.title.trim_end_matches('.'))),
        table(result, terms, &names),
        chart(result, terms, &names)
    )
}

fn table(result: &CompareResult, terms: &[Term], names: &[String; 2]) -> String {
    let asked = if terms.is_empty() { "figure" } else { "objective" };
    let mut out = format!("<div class=\"rows\"><table class=\"words\"><tr><th>stream</th><th>{asked}</th>");
    for (side, name) in names.iter().enumerate() {
        let _ = write!(out, "<th class=\"side c{side}\">{}</th><th>its promise</th>", escape(name));
    }
    out.push_str("</tr>");
    for Entry { subject, asked, cells, course } in entries(result, terms) {
        let _ = write!(out, "<tr><td>{}</td><td>{}</td>", escape(&subject), escape(&asked));
        for (side, (figure, mark)) in cells.into_iter().enumerate() {
            let mark = mark.filter(|_| result.is_valid()).map_or(String::new(), |(is_good, word)| {
                format!(" <span class=\"{}\">{word}</span>", is_good.map_or("soft", |is_good| if is_good { "good" } else { "bad" }))
            });
            let (settings, acks) =
                course.map_or((&result.sides()[side].1.promise, &result.durability), |own| (&own.promise[side], &own.durability));
            let _ =
                write!(out, "<td><b>{}</b>{mark}</td><td class=\"soft\">{}</td>", escape(&figure), escape(&promise::brief(settings, acks)));
        }
        out.push_str("</tr>");
    }
    out + "</table></div>"
}

fn entries<'a>(result: &'a CompareResult, terms: &[Term]) -> Vec<Entry<'a>> {
    let course =
        |name: Option<&str>| result.streams.iter().find(|course| Some(course.stream.as_str()) == name || result.streams.len() == 1);
    let of_term = |answers: &[Answer; 2], place: usize, term: &Term| {
        let course = course(term.stream.as_deref());
        let cells = answers.each_ref().map(|answer| cell(&answer.conclusion, term, &answer.conclusion.terms[place]));
        let subject = term.stream.clone().unwrap_or_else(|| subject(course));
        Entry { subject, asked: format!("{} {} {}", term.figure, term.comparison, term.limit()), cells, course }
    };
    let judged = |answers: &[Answer; 2]| Vec::from_iter(terms.iter().enumerate().map(|(place, term)| of_term(answers, place, term)));
    if let Some(levels) = result.levels.as_ref().filter(|_| result.headroom.is_some()) {
        let at_levels = levels.at.iter().flat_map(|level| {
            let at = |entry: Entry<'a>| Entry { subject: format!("{} × {}", f64::from(level.percent) / 100.0, entry.subject), ..entry };
            level.answers.iter().flat_map(judged).map(at)
        });
        return at_levels.collect();
    }
    let mut all = match &result.answers {
        Some(answers) => judged(answers),
        None => Vec::from_iter(summary::main_rows(result).map(|row| of_row(result, row, course(None)))),
    };
    // Of many streams only the first rows are seen.
    all.sort_by_key(|entry| entry.cells.iter().all(|(_, mark)| mark.is_none_or(|(is_good, _)| is_good != Some(false))));
    let is_named = |course: &Course| terms.iter().any(|term| term.stream.as_ref() == Some(&course.stream));
    all.extend(result.streams.iter().filter(|course| result.streams.len() > 1 && !is_named(course)).map(|course| of_stream(course, terms)));
    all
}

fn subject(course: Option<&Course>) -> String {
    course.map(|course| course.stream.clone()).filter(|name| !name.is_empty()).unwrap_or_else(|| "all records".to_owned())
}

fn cell(conclusion: &Conclusion, term: &Term, outcome: &Outcome) -> (String, Option<Mark>) {
    let Some(value) = outcome.measured else { return ("too few records".to_owned(), None) };
    let is_decisive = !outcome.met || conclusion.terms.iter().all(|term| term.met);
    let mark = match conclusion.holds {
        Holds::Missed if !outcome.met => MISSED,
        Holds::Missed if is_decisive => (Some(false), "fell behind"),
        Holds::CannotTell if is_decisive => OPEN,
        _ => (Some(true), "met"),
    };
    let figure = match term.figure {
        Figure::RecordsPerSecond => format!("{}/s", rounded(value)),
        Figure::BytesPerSecond => format!("{} MB/s", rounded(value / 1e6)),
        _ => outcome.shown.clone(),
    };
    (figure, Some(mark))
}

fn of_row<'a>(result: &CompareResult, row: &Row, course: Option<&'a Course>) -> Entry<'a> {
    let gated = result.gate.iter().flat_map(|gate| &gate.figures).find(|gated| gated.figure == row.label());
    let marks = match (gated.map(|gated| gated.outcome), row.verdict) {
        (Some(gate::Outcome::NotWorse), _) => [None, Some((Some(true), "not worse"))],
        (Some(gate::Outcome::CannotTell), _) => [None, Some(OPEN)],
        (Some(gate::Outcome::Worse), _) => [None, Some((Some(false), "worse"))],
        (None, winner) => [Winner::A, Winner::B].map(|side| (winner == side).then_some((Some(true), "better"))),
    };
    let figure = |value: Option<f64>| value.map_or("not measured".to_owned(), |value| summary::with_unit(&row.figure, value));
    Entry {
        subject: subject(course),
        asked: summary::plain_name(row),
        cells: [(figure(row.a), marks[0]), (figure(row.b), marks[1])],
        course,
    }
}

/// A stream without a term of its own: the figure that it adds to, or else its p99.
fn of_stream<'a>(course: &'a Course, terms: &[Term]) -> Entry<'a> {
    let histograms = |figure: Figure| course.latency.get(&metric(figure.latency()?));
    let shared = terms.iter().find(|term| term.stream.is_none() && histograms(term.figure).is_some());
    let figure = shared.map_or(Figure::Quantile(widest(&course.latency), 0.99), |term| term.figure);
    let value = |side: usize| match (figure, &histograms(figure)?[side]) {
        (Figure::Quantile(_, quantile), own) => own.quantile(quantile).map(|ns| ns as f64),
        (Figure::Mean(_), own) => own.mean(),
        (_, own) => own.max().map(|ns| ns as f64),
    };
    let cells = [0, 1].map(|side| {
        let is_above = value(side).zip(shared).is_some_and(|(ns, term)| !term.comparison.holds(ns, term.value));
        (value(side).map_or("too few records".to_owned(), show_time), is_above.then_some((Some(false), "above")))
    });
    let asked = match shared {
        Some(_) => format!("{figure}, part of all"),
        None if terms.is_empty() => figure.to_string(),
        None => format!("{figure}, no limit"),
    };
    Entry { subject: course.stream.clone(), asked, cells, course: Some(course) }
}

/// From end to end, if that was measured.
fn widest(latency: &BTreeMap<Metric, [Histogram; 2]>) -> Latency {
    if latency.contains_key(&Metric::E2eResponse) { Latency::E2e } else { Latency::Produce }
}

/// The latency of the first term that a side has missed, or else of the first term, or else of all records.
fn chart(result: &CompareResult, terms: &[Term], names: &[String; 2]) -> String {
    let levels = result.levels.as_ref().map_or(&[][..], |levels| &levels.at);
    let answers = || levels.iter().filter_map(|level| level.answers.as_ref()).chain(&result.answers).flatten();
    let is_missed = |place: usize| answers().any(|own| own.conclusion.terms.get(place).is_some_and(|it| !it.met && it.measured.is_some()));
    let term = terms.iter().enumerate().filter(|(_, term)| term.figure.latency().is_some()).min_by_key(|(place, _)| !is_missed(*place));
    let stream = term.and_then(|(_, term)| term.stream.as_deref());
    let own = result.streams.iter().find(|course| Some(course.stream.as_str()) == stream && !course.latency.is_empty());
    let all = own.map(|course| &course.latency).or(levels.last().map(|level| &level.latency)).unwrap_or(&result.latency);
    let latency = term.and_then(|(_, term)| term.figure.latency()).unwrap_or_else(|| widest(all));
    let is_shown = |other: &Term| match term {
        Some((_, term)) if result.headroom.is_some() => other == term,
        _ => other.stream.as_deref() == stream && other.figure.latency() == Some(latency),
    };
    let marks = Marks { limits: html::limits(result.objective.as_deref(), is_shown), start_unix_ms: None };
    let whose = stream.unwrap_or("all records");
    if result.headroom.is_some() {
        let line = |side: usize| {
            let point = |level: &Level| {
                let of_term = |(place, _): (usize, &Term)| level.answers.as_ref()?[side].conclusion.terms[place].measured;
                let ns = term.map_or_else(|| Some(level.latency.get(&metric(latency))?[side].quantile(0.99)? as f64), of_term)?;
                Some((f64::from(level.percent) / 100.0, ns))
            };
            Line { label: names[side].clone(), points: levels.iter().filter_map(point).collect() }
        };
        let figure = term.map_or(Figure::Quantile(latency, 0.99), |(_, term)| term.figure);
        return plot::by_load(&format!("{figure} of {whose} by multiple of today's load; lower is better"), &[line(0), line(1)], &marks);
    }
    match all.get(&metric(latency)).filter(|_| !result.is_search()) {
        Some([a, b]) => {
            let what = if latency == Latency::E2e { "End-to-end".to_owned() } else { format!("{latency:?}") };
            let title = format!("{what} latency of {whose} by percentile; lower is better");
            plot::percentiles(&title, &[(names[0].clone(), a), (names[1].clone(), b)], &marks)
        }
        None => {
            let ratio = |row: &Row| Some((summary::plain_name(row), row.ratio?, matches!(row.verdict, Winner::A | Winner::B)));
            plot::ratios(&format!("{} / {}", names[1], names[0]), &Vec::from_iter(summary::main_rows(result).filter_map(ratio)))
        }
    }
}
