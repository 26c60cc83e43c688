//! Results over time as a table: one line per figure with its changes, or one line per result of a figure.

use std::fmt::Write;

use super::number;
use crate::history::{By, Change, Figure, History, Line, RESULTS_MIN, Series};
use crate::stats::Better;

/// All series; with `only` every result of the figures whose names contain it. Without it the values of A and B in a comparison are shown
/// only if they moved, because only ratios are comparable between days. Writing to a `String` cannot fail.
pub fn text(history: &History, only: Option<&str>) -> String {
    let mut out = String::new();
    for series in &history.series {
        let lines: Vec<&Line> = series.figures.iter().filter(|line| only.is_none_or(|only| line.figure.contains(only))).collect();
        if lines.is_empty() {
            continue;
        }
        head(&mut out, series);
        if only.is_none() && series.results.len() < 2 {
            continue;
        }
        if only.is_none() {
            let _ = writeln!(out, "{:<44}{:>12}{:>12}   moved", "figure", "first", "last");
        }
        for line in lines {
            match only {
                None if line.is_of_one_side() && line.changes.is_empty() => {}
                None => summary(&mut out, series, line),
                Some(_) => every(&mut out, series, line),
            }
        }
    }
    if out.is_empty() {
        let _ = writeln!(out, "no such figure");
    }
    for (file, why) in &history.skipped {
        let _ = writeln!(out, "skipped     {file}: {why}");
    }
    for (series, gate) in history.series.iter().filter_map(|series| Some((series, series.gate.as_ref()?))) {
        let _ = write!(out, "\n{}\n{}", series.of, super::gate::text(gate, "the newest result", "the earlier ones"));
    }
    out
}

fn head(out: &mut String, series: &Series) {
    let results = &series.results;
    let invalid = results.iter().filter(|result| !result.valid).count();
    let left_out = if invalid > 0 { format!(" ({invalid} invalid, not compared)") } else { String::new() };
    let mut days: Vec<String> = [results.first(), results.last()].into_iter().flatten().map(|r| day(r.started_unix_ms)).collect();
    days.dedup();
    let _ = writeln!(out, "\n{}", series.of);
    let plural = if results.len() == 1 { "" } else { "s" };
    let _ = writeln!(out, "{} result{plural}{left_out}, {}", results.len(), days.join(" to "));
    let carry = series.figures.iter().flat_map(|line| line.values.iter().flatten()).any(|value| value.interval.is_some());
    let usable = results.len() - invalid;
    let needed = if carry { 2 } else { RESULTS_MIN };
    if usable < needed {
        let _ = writeln!(out, "too few to find changes: at least {needed} valid results are needed");
    }
}

fn summary(out: &mut String, series: &Series, line: &Line) {
    let valid = line.values.iter().zip(&series.results).filter(|(_, result)| result.valid);
    let known: Vec<&Figure> = valid.filter_map(|(value, _)| value.as_ref()).collect();
    let shown = |figure: Option<&&Figure>| figure.map_or("-".into(), |figure| number(figure.value));
    let moved: Vec<String> = line.changes.iter().map(|change| told(series, line, change)).collect();
    let moved = if moved.is_empty() { "-".to_string() } else { moved.join("; ") };
    let _ = writeln!(out, "{:<44}{:>12}{:>12}   {moved}", line.figure, shown(known.first()), shown(known.last()));
}

fn every(out: &mut String, series: &Series, line: &Line) {
    let _ = writeln!(out, "{}", line.figure);
    for (i, (result, value)) in series.results.iter().zip(&line.values).enumerate() {
        let Some(value) = value else { continue };
        let interval = value.interval.map_or(String::new(), |(low, high)| format!(" [{}, {}]", number(low), number(high)));
        let invalid = if result.valid { "" } else { "  invalid" };
        let moved = line.changes.iter().find(|change| change.at == i);
        let moved = moved.map_or(String::new(), |change| format!("  MOVED {}", told(series, line, change)));
        let _ = writeln!(
            out,
            "  {}  {:>12}{interval:<22}  {}  {}{invalid}{moved}",
            minute(result.started_unix_ms),
            number(value.value),
            result.sha256.join(" "),
            result.file
        );
    }
}

fn told(series: &Series, line: &Line, change: &Change) -> String {
    let way = match ((change.to > change.from), line.better) {
        (true, Better::Higher) | (false, Better::Lower) => "better",
        _ => "worse",
    };
    let by = match change.by {
        By::Intervals => "intervals apart".to_string(),
        By::Ranks(p) => format!("p {}", number(p)),
    };
    let when = series.results.get(change.at).map_or(String::new(), |result| day(result.started_unix_ms));
    format!("{when} {} -> {} ({way}, {:.3} x, {by})", number(change.from), number(change.to), change.to / change.from)
}

/// The UTC date of milliseconds since 1970.
fn day(unix_ms: i64) -> String {
    coreline_text::dates::utc(unix_ms, "%F").unwrap_or_else(|| "unknown day".to_owned())
}

fn minute(unix_ms: i64) -> String {
    let minutes = unix_ms.div_euclid(60_000).rem_euclid(1_440);
    format!("{} {:02}:{:02}", day(unix_ms), minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Found;

    #[test]
    fn days_are_those_of_the_calendar() {
        let seconds = [
            (0, "1970-01-01"),
            (951_782_400, "2000-02-29"),
            (1_795_305_599, "2026-11-21"),
            (4_107_542_400, "2100-03-01"),
            (-1, "1969-12-31"),
        ];
        for (s, shown) in seconds {
            assert_eq!(day(s * 1_000), shown);
        }
        assert_eq!(minute(1_795_305_599_000), "2026-11-21 23:59");
    }

    #[test]
    fn a_move_is_shown_with_when_whither_and_why() {
        let result =
            |i: i64, valid| Found { file: format!("{i}.json"), started_unix_ms: i * 86_400_000, valid, sha256: vec!["ab12".into()] };
        let value = |value: f64| Some(Figure { value, interval: Some((value * 0.9, value * 1.1)), pairs: 10 });
        let line = Line {
            figure: "produce p99 us, B/A".into(),
            better: Better::Lower,
            values: vec![value(2.0), value(9.0), value(1.0)],
            changes: vec![Change { at: 2, from: 2.0, to: 1.0, by: By::Intervals }],
        };
        let results = vec![result(1, true), result(2, false), result(3, true)];
        let series = vec![Series { of: "compare latency: A kafka, B coreline".into(), results, figures: vec![line], gate: None }];
        let history = History { schema: 1, series, skipped: vec![("x.json".into(), "no JSON".into())] };
        let all = text(&history, None);
        assert!(all.contains("1970-01-04 2 -> 1 (better, 0.500 x, intervals apart)") && all.contains("(1 invalid, not compared)"), "{all}");
        assert!(all.contains("skipped     x.json: no JSON"), "{all}");
        let one = text(&history, Some("p99"));
        assert!(one.contains("9 [8.1, 9.9]") && one.contains("ab12") && one.contains("  invalid") && one.contains("MOVED"), "{one}");
        assert!(text(&history, Some("p50")).contains("no such figure"));
        let mut spoilt = history.clone();
        spoilt.series[0].results[2].valid = false;
        assert!(text(&spoilt, None).contains("2           2   "), "the last valid result is the first");
        let mut alone = history.clone();
        alone.series[0].results.truncate(1);
        let said = text(&alone, None);
        assert!(said.contains("1 result, 1970-01-02\n") && said.contains("too few") && !said.contains("B/A"), "{said}");
    }
}
