//! A comparison as one HTML file: its first screen, and folded below it the reasons, the method, all figures and the raw data.

use std::collections::BTreeMap;

use super::html::{around, changed, folded, limits, section, stage_shares, verdict};
use super::page::{escape, page, pairs};
use super::plot::{self, Line, Marks};
use super::terminal::{interval, verdict_text};
use super::{first_screen, metric_name, names, number, opening, promise, summary, terminal};
use crate::objective::{self, show_time};
use crate::report::host_line;
use crate::result::Metric;
use crate::result::comparison::{CompareResult, Course, Levels, Moment, Side};
use crate::stats::Winner;
use crate::stats::latency::Latency;

/// The report of a comparison.
pub fn page_of(result: &CompareResult) -> String {
    let mut body = first_screen::html(result);
    body.push_str(&folded("Reasons, promises and cost", &opening::html(result)));
    body.push_str(&folded("Method and notes", &method(result)));
    let courses = String::from_iter(result.streams.iter().map(|course| over_time(result, course)));
    body.extend((!courses.is_empty()).then(|| folded("Each stream over time", &courses)));
    body.push_str(&folded("All figures", &figures(result)));
    let disk = result.disk.as_ref().and_then(|disk| serde_json::to_value(disk).ok());
    body.push_str(&around(disk.as_ref(), Some(&result.host)));
    body.push_str(&folded("Scenario", &pairs(result.settings.clone())));
    body.push_str(&folded("As text", &format!("<pre>{}</pre>", escape(&terminal::compare(result)))));
    let [a, b] = names::of(result);
    let title = format!("{}{}: {a} and {b}", if result.is_valid() { "" } else { "INVALID " }, result.scenario);
    page(&title, &body, result, &format!("{}-compare.json", result.scenario))
}

fn method(result: &CompareResult) -> String {
    let mut body = String::new();
    let [a, b] = [&result.a, &result.b].map(terminal::described);
    let sides = format!("{}: A is {}, B is {}; {}", result.scenario, a.trim_end(), b.trim_end(), result.durability);
    body.push_str(&format!("<p class=\"soft\">{}</p>", escape(&sides)));
    changed(&mut body, &result.overrides);
    body.push_str(&format!("<p class=\"soft\">The load tester's host: {}</p>", escape(&host_line(&result.host))));
    let blocks = format!("Blocks: {}", terminal::blocks_line(result));
    let capacity = result.levels.as_ref().map(|levels| format!("Levels: {}", terminal::capacity_line(levels)));
    let notes: Vec<String> = [blocks].into_iter().chain(capacity).chain(result.remarks()).chain(result.notes.iter().cloned()).collect();
    verdict(&mut body, result.complaints.is_empty(), result.interrupted, &result.complaints, &notes);
    body
}

fn figures(result: &CompareResult) -> String {
    let mut body = table(result);
    let limit_lines = terminal::limit_lines(result);
    if !limit_lines.is_empty() {
        body.push_str(&section("Floor and limits", &pairs(limit_lines.into_iter().map(|(label, line)| (label.to_owned(), line)))));
    }
    body.push_str(&latencies(result, &result.latency, ""));
    if let Some(levels) = &result.levels {
        body.push_str(&by_load(result, levels));
        for level in &levels.at {
            body.push_str(&latencies(result, &level.latency, &format!(" at {} %", level.percent)));
        }
    }
    for (side, stages) in &result.stages {
        let html = stage_shares(stages);
        if !html.is_empty() {
            body.push_str(&format!("<p>{side}, its last block:</p>{html}"));
        }
    }
    body + &blocks_over_time(result)
}

/// One stream: what it is, and its latency on both sides over the measured seconds. The rate has a plot if it has bursts.
fn over_time(result: &CompareResult, course: &Course) -> String {
    let line = |side: Side, label: String, value: &dyn Fn(&Moment) -> Option<f64>| Line {
        label,
        points: course.moments[side as usize].iter().filter_map(|moment| Some((f64::from(moment.at_s), value(moment)?))).collect(),
    };
    let (mut html, names) = (String::new(), names::of(result));
    for latency in [objective::Latency::E2e, objective::Latency::Produce] {
        let times = |moment: &Moment| if latency == objective::Latency::E2e { moment.e2e_ns } else { moment.produce_ns };
        let of = |(side, place, name): (Side, usize, &str)| {
            line(side, format!("{} {name}", names[side as usize]), &|moment| Some(times(moment)?[place] as f64))
        };
        let lines = [(Side::A, 1, "p99"), (Side::B, 1, "p99"), (Side::A, 0, "p50"), (Side::B, 0, "p50")].map(of);
        let limits = limits(result.objective.as_deref(), |term| term.covers(&course.stream) && term.figure.latency() == Some(latency));
        // The wait for the acknowledgement is a part of the other.
        if lines.iter().any(|line| line.points.len() > 1) && (html.is_empty() || !limits.is_empty()) {
            let title = format!("{latency} latency (logarithmic) by second of the measured phase, all blocks together");
            html.push_str(&plot::over_time(&title, &lines, &[], &Marks { limits, start_unix_ms: None }, true, show_time));
        }
    }
    let rate = line(Side::A, "records that were due".to_owned(), &|moment| Some(moment.records_per_s));
    let mean = rate.points.iter().map(|(_, rate)| rate).sum::<f64>() / rate.points.len() as f64;
    if rate.points.iter().any(|(_, rate)| *rate > 1.5 * mean) {
        html.push_str(&plot::over_time("records per second", &[rate], &[], &Marks::default(), false, number));
    }
    if course.stream.is_empty() {
        return if html.is_empty() { html } else { section("Over time", &html) };
    }
    let [a, b] = course.promise.each_ref().map(promise::words);
    let about = [course.title.clone(), course.durability.clone(), format!("{}: {a}", names[0]), format!("{}: {b}", names[1])]
        .map(|line| escape(&line))
        .join("<br>");
    section(&format!("Stream {}", course.stream), &format!("<p class=\"soft\">{about}</p>{html}"))
}

/// Percentiles of both targets, one plot for each common metric.
fn latencies(result: &CompareResult, latency: &BTreeMap<Metric, [Latency; 2]>, at: &str) -> String {
    let mut html = String::new();
    for (metric, [a, b]) in latency.iter().filter(|(_, [a, b])| a.count() > 0 && b.count() > 0) {
        let series = Vec::from_iter(names::of(result).into_iter().zip([a, b]));
        let title = format!("Latency by percentile{at}: {}", metric_name(*metric));
        html.push_str(&section(&title, &plot::percentiles(&title, &series, &Default::default())));
    }
    html
}

/// Response time by load, for both targets.
fn by_load(result: &CompareResult, levels: &Levels) -> String {
    let mut html = String::new();
    for name in ["produce", "e2e"] {
        let line = |side: Side, q: &str| Line {
            label: format!("{side} {q}"),
            points: levels
                .at
                .iter()
                .filter_map(|level| {
                    let figure = format!("{name} {q} us");
                    let row = result.rows.iter().find(|row| row.level == Some(level.percent) && row.figure == figure)?;
                    Some((level.rate, if side == Side::A { row.a? } else { row.b? } * 1e3))
                })
                .collect(),
        };
        let lines: Vec<Line> =
            [(Side::A, "p50"), (Side::B, "p50"), (Side::A, "p99"), (Side::B, "p99")].map(|(side, q)| line(side, q)).into();
        if lines.iter().any(|line| line.points.len() > 1) {
            html.push_str(&plot::by_load(&format!("{name}, response time (logarithmic) by records per second"), &lines, &Marks::default()));
        }
    }
    if html.is_empty() { html } else { section("Latency by load", &html) }
}

fn table(result: &CompareResult) -> String {
    let [a, b] = names::of(result).map(|name| escape(&name));
    let mut html = format!("<p class=\"soft\">{}</p><table>", terminal::ABOUT_ROWS);
    html.push_str(&format!("<tr><th>figure</th><th>A, {a}</th><th>B, {b}</th><th>B / A [95 %]</th><th>noise</th><th>verdict</th></tr>"));
    let mut level = None;
    for row in &result.rows {
        if row.level != level {
            level = row.level;
            let line = terminal::level_line(result.levels.as_ref(), level).unwrap_or_default();
            html.push_str(&format!("<tr><th colspan=\"6\">{}</th></tr>", escape(&line)));
        }
        let shown = |value: Option<f64>| value.map_or("-".to_string(), |value| summary::with_unit(&row.figure, value));
        html.push_str(&format!(
            "<tr><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            escape(row.name().trim_end_matches(" us")),
            shown(row.a),
            shown(row.b),
            row.ratio.map_or("-".into(), interval),
            row.noise.map_or("-".into(), |noise| number(noise.point)),
            verdict_text(row.verdict, row.better)
        ));
    }
    html.push_str("</table>");
    let called = |verdict| matches!(verdict, Winner::A | Winner::B);
    let rows: Vec<_> = result.rows.iter().filter_map(|row| Some((row.label(), row.ratio?, called(row.verdict)))).collect();
    section("Ratios", &(html + &plot::ratios("B / A", &rows)))
}

/// The first common figure block by block, which shows a drift of the host.
fn blocks_over_time(result: &CompareResult) -> String {
    // With levels: the blocks of the highest one.
    let last = result.rows.iter().filter_map(|row| row.level).max();
    let first_row = result.rows.iter().find(|row| row.ratio.is_some() && row.level == last);
    let Some(figure) = first_row.map(|row| &row.figure) else { return String::new() };
    let first = result.blocks.first().map_or(0, |m| m.started_unix_ms);
    let line = |side: Side, label: &str| Line {
        label: label.into(),
        points: result
            .blocks
            .iter()
            .filter(|m| m.block.side == side && m.block.level == last)
            .filter_map(|m| Some(((m.started_unix_ms - first) as f64 / 1000.0, *m.figures.get(figure)?)))
            .collect(),
    };
    let at = terminal::level_line(result.levels.as_ref(), last).map_or(String::new(), |line| format!(", {line}"));
    let title = format!("Block by block: {figure}{at}");
    section(&title, &plot::over_time(&title, &[line(Side::A, "A"), line(Side::B, "B")], &[], &Default::default(), false, number))
}
