//! The manual's page that the findings of health refer to. The console has it built in, because a node may be far from any other copy.

use std::sync::LazyLock;

use maud::{Markup, html};
use regex::Regex;

use crate::layout::{Page, Section};
use crate::parts::{notice, sentence, table};
use crate::reply::Trouble;
use crate::site::Visit;

const TEXT: &str = include_str!("../../../../docs/operate/troubleshooting.md");

/// The link to the place that a finding names. A node of another release may name another page.
pub(super) fn link(place: &str) -> Markup {
    let anchor = place.strip_prefix("docs/operate/troubleshooting.md#");
    html! { @if let Some(anchor) = anchor { a href={ "/troubleshooting#" (anchor) } { "Troubleshooting" } } @else { (place) } }
}

#[allow(clippy::unnecessary_wraps, reason = "all pages have one type")]
pub(super) fn page(_: &mut Visit<'_>) -> Result<Page, Trouble> {
    let body = html! {
        // A link leads into the middle, where a command for node 3 could pass for advice on this cluster.
        .pinned { (notice("info", "This is the manual. Its commands are examples: put in your own node, topic and paths.")) }
        .card.manual {
            @for (place, part) in TEXT.split("```").enumerate() {
                // The first line of code names its language.
                @if place % 2 == 1 { pre { @for line in part.trim_end().lines().skip(1) { (line.trim_start()) "\n" } } }
                @else { @for text in part.split("\n\n").map(str::trim).filter(|text| !text.is_empty()) { (block(text)) } }
            }
        }
    };
    Ok(Page::new(Section::Overview, "Troubleshooting", body))
}

/// Knows as much of Markdown as that page uses.
fn block(text: &str) -> Markup {
    let title = text.trim_start_matches('#').trim();
    let anchor = || title.to_lowercase().replace(' ', "-");
    let lines = Vec::from_iter(text.lines());
    html! {
        @if text.starts_with("###") { h3 id=(anchor()) { (title) } }
        @else if text.starts_with("##") { h2 id=(anchor()) { (title) } }
        @else if text.starts_with('|') {
            (table(&cells(lines[0]), html! {
                @for row in lines.iter().skip(2) { tr { @for cell in cells(row) { td { (inline(cell)) } } } }
            }))
        } @else if !text.starts_with('#') {
            @for step in lines.chunk_by(|_, next| !next.starts_with(|c: char| c.is_ascii_digit())) { p { (inline(&step.join(" "))) } }
        }
    }
}

fn cells(row: &str) -> Vec<&str> {
    row.trim().trim_matches('|').split('|').map(str::trim).collect()
}

/// A link to another page of the manual becomes that page's name.
fn inline(text: &str) -> Markup {
    static MARKED: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\[([^\]]+)\]\(([^)]+)\)|\*\*([^*]+)\*\*").expect("it is valid"));
    let mut marks = MARKED.captures_iter(text);
    html! {
        @for plain in MARKED.split(text) {
            (sentence(plain))
            @if let Some(mark) = marks.next() {
                @match mark.get(2).map(|target| target.as_str()) {
                    None => { strong { (sentence(&mark[3])) } }
                    Some(target) if target.starts_with('#') => { a href=(target) { (sentence(&mark[1])) } }
                    Some(target) => { (sentence(&mark[1])) span.muted { " (" (target) ")" } }
                }
            }
        }
    }
}
