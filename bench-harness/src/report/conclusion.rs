//! The answer to an objective as text and as HTML, and the page of a search.

use std::fmt::Write;

use super::html::{head, section};
use super::page::{escape, page};
use super::{number, terminal};
use crate::objective::Outcome;
use crate::result::conclusion::{Conclusion, Holds};
use crate::result::search::{SloResult, Trial};

/// The labelled lines between the objective and the answer.
fn lines(conclusion: &Conclusion) -> Vec<(&'static str, String)> {
    let terms = conclusion.terms.iter().map(|term| ("term", format!("{}: {}", term.term, term.shown)));
    let mut lines: Vec<_> = terms.collect();
    for (label, sentences) in
        [("why", &conclusion.reasons), ("time", &conclusion.time), ("hosts", &conclusion.hosts), ("note", &conclusion.notes)]
    {
        lines.extend(sentences.iter().map(|sentence| (label, sentence.clone())));
    }
    lines
}

/// Its last line is the answer.
pub(super) fn text(conclusion: &Conclusion) -> String {
    format!("{}{}: {}\n", evidence(conclusion), conclusion.holds, conclusion.objective)
}

/// The same without that line.
pub(super) fn evidence(conclusion: &Conclusion) -> String {
    let mut out = String::new();
    let mut before = "";
    for (label, line) in lines(conclusion) {
        let _ = writeln!(out, "{:<12}{line}", if label == before { "" } else { label });
        before = label;
    }
    out
}

pub(super) fn html(conclusion: &Conclusion) -> String {
    let answer = format!("Objective {}: {}", conclusion.objective, conclusion.holds);
    format!("<div class=\"{}\" id=\"objective\"><strong>{}</strong>{}</div>", class(conclusion.holds), escape(&answer), lists(conclusion))
}

pub(super) fn class(holds: Holds) -> &'static str {
    if holds == Holds::Met { "verdict" } else { "verdict bad" }
}

/// The terms and the sentences, as HTML.
pub(super) fn lists(conclusion: &Conclusion) -> String {
    let terms: Vec<String> = conclusion.terms.iter().map(term_line).collect();
    let mut lists = list(&terms);
    for (heading, sentences) in [
        ("Why", &conclusion.reasons),
        ("Where the time went", &conclusion.time),
        ("The nodes' hosts", &conclusion.hosts),
        ("Notes", &conclusion.notes),
    ] {
        if !sentences.is_empty() {
            let _ = write!(lists, "<b>{heading}</b>{}", list(sentences));
        }
    }
    lists
}

fn term_line(outcome: &Outcome) -> String {
    match outcome.measured {
        None => format!("{} was {}", outcome.term, outcome.shown),
        Some(_) => format!("{} {}: measured {}", outcome.term, if outcome.met { "held" } else { "did not hold" }, outcome.shown),
    }
}

/// What a sentence has between backticks is a command.
pub(super) fn list(sentences: &[String]) -> String {
    let item = |sentence: &String| {
        let mark = |(i, part): (usize, &str)| if i % 2 == 1 { format!("<code>{}</code>", escape(part)) } else { escape(part) };
        format!("<li>{}</li>", sentence.split('`').enumerate().map(mark).collect::<String>())
    };
    format!("<ul>{}</ul>", sentences.iter().map(item).collect::<String>())
}

/// A trial of a search in one line. `base_rate` is that of the factor 1.
pub(crate) fn trial_line(trial: &Trial, base_rate: Option<f64>) -> String {
    let terms: Vec<String> = trial.terms.iter().map(|term| format!("{} ({})", term.term, term.shown)).collect();
    let reasons = if trial.reasons.is_empty() { String::new() } else { format!("; {}", trial.reasons.join("; ")) };
    let factor = base_rate.map_or(String::new(), |base| format!("{:>8} x", number(trial.rate / base)));
    format!("{:>10.0}/s{factor} {:<6} {}{reasons}", trial.rate, trial.holds(), terms.join(", "))
}

/// The report of a search.
pub(crate) fn search_page(result: &SloResult) -> String {
    let mut body = String::new();
    head(&mut body, &result.title, &format!("{}: {}; {}", result.scenario, result.target, result.durability));
    body.push_str(&section("Answer", &format!("<pre>{}</pre>", escape(terminal::slo_answer(result).trim()))));
    if let Some(unmet) = &result.lowest_unmet {
        body.push_str(&section(&format!("At {} records/s", number(unmet.rate)), &html(&unmet.conclusion)));
    }
    let trials: Vec<String> = result.trials.iter().map(|trial| trial_line(trial, result.base_rate)).collect();
    body.push_str(&section("Trials", &format!("<pre>{}</pre>", escape(&trials.join("\n")))));
    page(&format!("{}: {}", result.scenario, result.target), &body, result, &format!("{}.json", result.scenario))
}
