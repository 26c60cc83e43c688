//! The parts that pages are made of: tables, cards, notices, menus, and numbers as people read them.

use coreline_reports::embed::show_time;
use maud::{Markup, html};

use crate::limits::ROWS;
use crate::pace;
use crate::params::link;
use crate::records::bytes;
use crate::reply::Trouble;
use crate::site::Visit;

/// Stands for a figure that is not known.
pub(crate) const NONE: &str = "–";

/// A name that a client has chosen.
pub(crate) fn name(text: &str) -> Markup {
    // Nearly every row has a name or a time.
    pace::step();
    html! { bdi { (bytes::line(text.as_bytes(), 300)) } }
}

pub(crate) fn topic_link(topic: &str) -> Markup {
    html! { a href=(link("/records", &[("topic", topic)])) { (name(topic)) } }
}

/// A message of the command line, which has commands between backticks.
pub(crate) fn sentence(text: &str) -> Markup {
    let shown = &text[..text.floor_char_boundary(2_000)];
    html! {
        @for (place, part) in shown.split('`').enumerate() {
            @if place % 2 == 1 { code { (bytes::text(part.as_bytes())) } } @else { (bytes::text(part.as_bytes())) }
        }
        @if shown.len() < text.len() { "…" }
    }
}

/// The tone is `good`, `warn`, `bad` or `info`.
pub(crate) fn notice(tone: &str, text: &str) -> Markup {
    html! { p.notice.(tone) role=[(tone == "bad").then_some("alert")] { (sentence(text)) } }
}

/// A notice for each node that a list lacks.
pub(crate) fn left_out(nodes: &[coreline_reports::embed::LeftOut], what: &str) -> Markup {
    html! { @for one in nodes { (notice("warn", &crate::outage::silent(what, one))) } }
}

pub(crate) fn badge(tone: &str, text: &str) -> Markup {
    html! { span.badge.(tone) { (text) } }
}

pub(crate) fn card(title: &str, body: Markup) -> Markup {
    html! { section.card { h2 { (title) } (body) } }
}

/// A part of a page that may fail alone.
pub(crate) fn or_notice(part: Result<Markup, Trouble>) -> Markup {
    part.unwrap_or_else(|trouble| notice("warn", &trouble.why))
}

pub(crate) fn empty(what: &str, next: &str) -> Markup {
    html! { .empty { strong { (what) } p { (sentence(next)) } } }
}

pub(crate) fn figures(all: &[(&str, String)]) -> Markup {
    html! { dl.figures { @for (label, value) in all { div { dt { (label) } dd { (name(value)) } } } } }
}

/// A title that begins with `#` is above numbers.
pub(crate) fn table(titles: &[&str], rows: Markup) -> Markup {
    html! {
        .scroll { table {
            thead { tr { @for title in titles { th.n[title.starts_with('#')] scope="col" { (title.trim_start_matches('#')) } } } }
            tbody { (rows) }
        } }
    }
}

/// A command to copy.
pub(crate) fn command(line: &str) -> Markup {
    html! { .command { code { (line) } button.small.copy type="button" { "Copy" } } }
}

/// The button that leads to the form of a change, unless the console is read-only or the user may not make it.
pub(crate) fn action(visit: &Visit<'_>, class: &str, label: &str, change: &str, fields: &[(&str, &str)]) -> Markup {
    let is_offered = !visit.site.options.is_read_only && visit.offers.has(change);
    html! { @if is_offered { a.button.(class) href=(link(&format!("/change/{change}"), fields)) { (label) } } }
}

/// Links to sister pages, each a path and a title.
pub(crate) fn tabs(visit: &Visit<'_>, all: &[(&str, &str)], fields: &[(&str, &str)]) -> Markup {
    html! {
        nav.tabs aria-label="Views" {
            @for (path, title) in all {
                a href=(link(path, fields)) aria-current=[(*path == visit.request.path).then_some("page")] { (title) }
            }
        }
    }
}

/// A menu of values with their titles.
pub(crate) fn select(field: &str, label: &str, menu: &[(&str, &str)], chosen: &str) -> Markup {
    html! {
        select name=(field) aria-label=(label) {
            @for (value, title) in menu { option value=(value) selected[*value == chosen] { (title) } }
        }
    }
}

/// The form that narrows a list by the field `q`.
pub(crate) fn filter(visit: &Visit<'_>, label: &str, more: Markup) -> Markup {
    html! {
        form.toolbar.instant role="search" {
            input type="search" name="q" value=(visit.params.get("q")) placeholder=(label) aria-label=(label) autocomplete="off";
            (more)
            button { "Filter" }
        }
    }
}

pub(crate) fn passes_filter(visit: &Visit<'_>, name: &str) -> bool {
    !visit.params.has("q") || name.to_lowercase().contains(&visit.params.get("q").trim().to_lowercase())
}

/// The rows of the page that a field names, and the links to the other pages.
pub(crate) fn paged<'a, T>(visit: &Visit<'_>, field: &str, all: &'a [T]) -> Result<(&'a [T], Markup), Trouble> {
    let count = all.len();
    let last = count.div_ceil(ROWS).max(1);
    let page = if visit.params.has(field) { (visit.params.number(field)? as usize).clamp(1, last) } else { 1 };
    let rows = (page - 1) * ROWS..count.min(page * ROWS);
    let links = html! {
        @if last > 1 {
            nav.pager aria-label="Pages" {
                span { (number(rows.start as i64 + 1)) " to " (number(rows.end as i64)) " of " (number(count as i64)) }
                @for (title, to) in [("First", 1), ("Previous", page - 1), ("Next", page + 1), ("Last", last)] {
                    a.button.small href=[(to != page && (1..=last).contains(&to)).then(|| visit.here(&[(field, &to.to_string())]))] {
                        (title)
                    }
                }
            }
        }
    };
    Ok((&all[rows], links))
}

/// `1,234,567`. Offsets are shown without commas, to be copied.
pub(crate) fn number(value: i64) -> String {
    let mut text = value.to_string();
    for at in (1 + usize::from(value < 0)..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// `1 record`, `2 records`.
pub(crate) fn count(value: usize, noun: &str) -> String {
    format!("{} {noun}{}", number(value as i64), if value == 1 { "" } else { "s" })
}

pub(crate) fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 10.0 { format!("{per_second:.1}") } else { number(per_second.round() as i64) }
}

pub(crate) fn known(value: Option<impl ToString>) -> String {
    value.map_or_else(|| NONE.to_owned(), |value| value.to_string())
}

/// A sum or a maximum over parts, of which some may not be known. Zero then says nothing.
pub(crate) fn at_least(value: i64, is_whole: bool, show: fn(i64) -> String) -> String {
    match value {
        _ if is_whole => show(value),
        0 => "not known".to_owned(),
        _ => format!("≥ {}", show(value)),
    }
}

pub(crate) fn duration(ms: i64) -> String {
    match ms.max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", number(seconds / 86_400)),
    }
}

/// In UTC, like the command line and the log.
pub(crate) fn time(ms: i64) -> String {
    pace::step();
    if ms < 0 { NONE.to_owned() } else { show_time(ms).replace('T', " ").replace('Z', "") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_grouped_and_exact() {
        assert_eq!(
            [0, 999, -999, 1_000, -123_456, i64::MAX].map(number),
            ["0", "999", "-999", "1,000", "-123,456", "9,223,372,036,854,775,807"]
        );
    }
}
