//! The charts of the latency page as SVG. Widths are percentages and colours are classes, so the stylesheet decides about both. Pure.

use coreline_reports::latency::{Column, HeatMap, Stack, StageShare, show_share, show_us};
use maud::{Markup, html};

use crate::parts::{count, time};

/// Shades of the heat map, `heat1` and up in the stylesheet.
const SHADES: usize = 6;
/// Height of its cells together, in pixels.
const HEIGHT: usize = 192;

/// The time of day.
pub(super) fn clock(ms: i64) -> String {
    time(ms).get(11..19).unwrap_or_default().to_owned()
}

fn percent(share: f64) -> String {
    format!("{:.2}%", share * 100.0)
}

pub(super) fn heat_map(map: &HeatMap, objective_us: Option<u64>, chosen: Option<i64>, link: &dyn Fn(i64) -> String) -> Markup {
    let (rows, columns) = (map.bounds_us.len().max(1), map.columns.len().max(1));
    let most = map.columns.iter().flat_map(|column| &column.requests).copied().fold(2, u64::max);
    let bound =
        |row: usize| map.bounds_us.get(row).copied().flatten().map_or_else(|| "> 60 s".to_owned(), |us| format!("≤ {}", show_us(us)));
    let last_used = map.columns.iter().rfind(|column| column.requests.iter().any(|requests| *requests > 0)).map(|column| column.at_ms);
    // Above the rows whose requests all meet it.
    let meeting = objective_us.map(|limit| map.bounds_us.iter().filter(|bound| bound.is_some_and(|us| us <= limit)).count());
    html! {
        .heat {
            svg.axis height=(HEIGHT) aria-hidden="true" {
                @for row in (0..rows).rev().step_by(rows.div_ceil(8)) {
                    text x="100%" y=(percent(1.0 - (row as f64 + 0.5) / rows as f64)) { (bound(row)) }
                }
            }
            svg.cells height=(HEIGHT) viewBox={ "0 0 " (columns) " " (rows) } preserveAspectRatio="none"
                role="group" aria-label="Heat map" {
                @for (x, column) in map.columns.iter().enumerate() {
                    @if column.gap { rect.gap x=(x) width="1" height=(rows) {} }
                    @if let Some(highest) = column.requests.iter().rposition(|requests| *requests > 0) {
                        // One stop for Tab; the arrow keys lead to the other columns.
                        a href=(link(column.at_ms)) tabindex=(if last_used == Some(column.at_ms) { 0 } else { -1 }) {
                            @let requests = count(column.requests.iter().sum::<u64>() as usize, "request");
                            title { (clock(column.at_ms)) ": " (requests) ", slowest " (bound(highest)) }
                            (cells(x, column, most))
                            rect.column.chosen[chosen == Some(column.at_ms)] x=(x) width="1" height=(rows) {}
                        }
                    }
                }
                @if let Some(y) = meeting.map(|meeting| rows - meeting) { line.objective x2=(columns) y1=(y) y2=(y) {} }
            }
            .times {
                @for step in 0..=4 { @if let Some(column) = map.columns.get((columns - 1) * step / 4) { span { (clock(column.at_ms)) } } }
            }
            .legend {
                span { "1 " @for shade in 1..=SHADES { b class={ "heat" (shade) } {} } (count(most as usize, "request")) }
                @if map.columns.iter().any(|column| column.gap) { span { b.gap {} "not counted" } }
                @if let Some(us) = objective_us { span { b.objective {} "objective: p99 ≤ " (show_us(us)) } }
                span { "Times are UTC. Choose a column to see only those 5 s." }
            }
        }
    }
}

/// Shades follow the logarithm, so that a single slow request shows beside a million quick ones.
fn cells(x: usize, column: &Column, most: u64) -> Markup {
    let shade = |requests: u64| 1 + ((requests as f64).log(most as f64) * (SHADES - 1) as f64).round() as usize;
    html! {
        @for (y, requests) in column.requests.iter().rev().enumerate().filter(|(_, requests)| **requests > 0) {
            path class={ "heat" (shade(*requests)) } d={ "M" (x) " " (y) "h.92v.92h-.92z" } {}
        }
    }
}

pub(super) fn stacks(all: &[Stack]) -> Markup {
    html! {
        @for stack in all {
            .stack {
                div { strong { (stack.name) } small { (count(stack.requests as usize, "request")) ", mean " (show_us(stack.mean_us)) } }
                div { (bar(&stack.stages)) (legend(&stack.stages)) }
            }
        }
    }
}

/// The colour is that of the cause; the stylesheet shades the stages of one cause.
fn class(stage: &StageShare) -> String {
    format!("stage {:?} {}", stage.cause, stage.stage)
}

pub(super) fn bar(stages: &[StageShare]) -> Markup {
    let starts = stages.iter().scan(0.0, |sum: &mut f64, stage| Some(std::mem::replace(sum, *sum + stage.share)));
    html! {
        svg.bar role="img" aria-label="Shares of the stages" {
            @for (stage, start) in stages.iter().zip(starts) {
                rect class=(class(stage)) x=(percent(start)) width=(percent(stage.share)) height="100%" {
                    title { (stage.stage) ": " (show_us(stage.mean_us)) ", waiting for " (stage.cause.words()) }
                }
            }
        }
    }
}

pub(super) fn legend(stages: &[StageShare]) -> Markup {
    html! {
        .legend {
            @for stage in stages.iter().filter(|stage| stage.share >= 0.02) {
                span { b class=(class(stage)) {} (stage.stage) " " (show_share(stage.share)) }
            }
        }
    }
}
