//! Draws the form of a change, and what its command has printed.

use coreline_reports::embed::Ran;
use coreline_text::visible::harmless;
use maud::{Markup, html};
use serde_json::Value;

use super::plan::{Plan, Promise};
use super::{Aftermath, Change, Field, GROWS, Kind};
use crate::layout::Section;
use crate::limits::{PREVIEW_ROWS, ROWS};
use crate::pages::topics::ID_FIELD;
use crate::params::link;
use crate::parts::{NONE, command, count, name, notice, select, sentence, table};
use crate::site::Visit;

/// The fields of commands' rows that a preview shows, with their titles.
const COLUMNS: [(&str, &str); 14] = [
    ("topic", "Topic"),
    ("partition", "#Partition"),
    ("before", "#Offset now"),
    ("after", "#Afterwards"),
    ("start", "#Afterwards"),
    ("end", "#End"),
    ("records", "#Records that go"),
    ("lag", "#Lag afterwards"),
    ("principal", "User"),
    ("permission", "Permission"),
    ("operation", "Operation"),
    ("resource", "Resource"),
    ("name", "Name"),
    ("host", "Host"),
];

/// What a form has beside its fields.
pub(super) struct Parts {
    pub(super) message: Markup,
    pub(super) preview: Option<(Markup, Plan)>,
    pub(super) facts: Vec<(&'static str, String)>,
    pub(super) topic_id: Option<String>,
}

pub(super) fn form(visit: &Visit<'_>, change: &Change, section: Section, Parts { message, preview, facts, topic_id }: Parts) -> Markup {
    let params = visit.params;
    let plan = preview.as_ref().map(|(_, plan)| plan.clone()).or_else(|| change.confirmed(params));
    let shown = change.shown(params, plan.as_ref());
    let previewed = plan.as_ref().map(|plan| format!("{plan}|{}", change.shown(params, None)));
    let (fixed, open): (Vec<&Field>, Vec<&Field>) = change.fields.iter().partition(|field| field.2 == Kind::Fixed);
    // In the address, because a browser changes the line ends in the fields of a form.
    let action = link(&visit.request.path, &fixed.iter().map(|field| (field.0, params.get(field.0))).collect::<Vec<_>>());
    // Such a change shows its preview by itself, if it deletes anything.
    let has_preview_button = change.preview.is_some() && change.promise != Promise::Deletion;
    let may_apply = !has_preview_button || plan.is_some();
    let confirm = change.to_type(params).filter(|_| change.preview.is_none() || plan.is_some());
    let back = if fixed.is_empty() && section == Section::Topics { section.entry().1.to_owned() } else { (change.then)(params) };
    html! {
        form.card.fields #change method="post" action=(action) autocomplete="off" {
            p.muted { (sentence(change.about)) }
            (message)
            input type="hidden" name="token" value=(visit.session.token);
            @if let Some(id) = topic_id { input type="hidden" name=(ID_FIELD) value=(id); }
            dl {
                @for field in fixed.iter().filter(|field| params.has(field.0)) {
                    div { dt { (field.1) } dd { (name(params.get(field.0))) } }
                }
                @for (label, value) in &facts { div { dt { (label) } dd { (value) } } }
            }
            @for (place, one) in open.iter().enumerate() { (field(one, params.get(one.0), place == 0 && preview.is_none())) }
            @if let Some((preview, _)) = &preview { (preview) }
            @if plan.is_some() && change.promise == Promise::Deletion {
                (field(&Field(GROWS, "Also delete the records that are added to this count meanwhile", Kind::Check, ""), params.get(GROWS), false))
            }
            @if let Some(wanted) = confirm {
                label { span { "Type " code { (harmless(wanted)) } " to confirm" } input name="confirm" required autofocus; }
            }
            div { small { "The same in a terminal" } (command(&shown)) }
            .actions {
                @if may_apply {
                    button.primary.danger[confirm.is_some()] name="previewed" value=[previewed] {
                        (change.title)
                    }
                }
                @if has_preview_button { button.primary[!may_apply] formnovalidate[may_apply] { "Preview" } }
                a.button href=(back) { "Cancel" }
            }
        }
    }
}

fn field(Field(key, title, kind, hint): &Field, value: &str, is_first: bool) -> Markup {
    html! {
        div {
            label.check[*kind == Kind::Check] {
                @match kind {
                    Kind::Check => { input type="checkbox" name=(key) checked[!value.is_empty()]; (title) }
                    Kind::Menu(menu) => { (title) (select(key, title, menu, value)) }
                    // A browser drops the first line end.
                    Kind::Lines => { (title) textarea name=(key) spellcheck="false" { "\n" (value) } }
                    Kind::Password => { (title) input type="password" name=(key) autocomplete="new-password" required autofocus[is_first]; }
                    _ => {
                        (title) input name=(key) value=(value) spellcheck="false" required[*kind == Kind::Required] autofocus[is_first];
                    }
                }
            }
            @if !hint.is_empty() { small { (sentence(hint)) } }
        }
    }
}

fn cell(value: &Value) -> Markup {
    match value {
        Value::Null => name(NONE),
        Value::String(text) => name(text),
        other => name(&other.to_string()),
    }
}

/// The old and the new value of each setting that a row changes.
fn differences(row: &Value) -> Markup {
    let value = |value: &Value| html! { @if value.is_null() { "the default" } @else { (cell(value)) } };
    html! {
        @for one in row["changes"].as_array().into_iter().flatten() {
            p { (cell(&one["setting"])) " from " (value(&one["old"])) " to " (value(&one["new"])) }
        }
    }
}

pub(super) fn preview(ran: &Ran) -> Markup {
    let all = ran.output.as_array().map_or(&[][..], Vec::as_slice);
    let (keys, titles): (Vec<&str>, Vec<&str>) = COLUMNS.into_iter().filter(|(key, _)| ran.output[0].get(key).is_some()).unzip();
    let rows = html! {
        @for row in all.iter().take(PREVIEW_ROWS) {
            tr { @for (key, title) in keys.iter().zip(&titles) { td.n[title.starts_with('#')] { (cell(&row[key])) } } }
        }
    };
    html! {
        .preview {
            h3 { "Preview " span.muted { "Nothing is changed yet." } }
            @for note in ran.notes.iter().take(ROWS) { (notice("warn", note)) }
            (table(&titles, rows))
            @if all.len() > PREVIEW_ROWS { small { "And " (count(all.len() - PREVIEW_ROWS, "more row")) "." } }
            (differences(&ran.output[0]))
        }
    }
}

/// `undo` is the address and the command that take the change back.
pub(super) fn done(change: &Change, ran: &Ran, shown: &str, undo: Option<(String, String)>) -> Markup {
    let (first, placed) = (&ran.output[0], &ran.output["placed"][0]);
    let is_drain = change.aftermath == Aftermath::Drained;
    html! {
        section.verdict.done.(if is_drain { "info" } else { "good" }) role="status" {
            h2 {
                @if placed.is_object() { "Sent to partition " (cell(&placed["partition"])) " at offset " (cell(&placed["offset"])) }
                @else if first["status"].is_string() && first["principal"].is_null() && !is_drain {
                    (cell(&first["name"])) ": " (cell(&first["status"]))
                }
                @else { (change.title) ": done" }
            }
            (differences(first))
            @for note in ran.notes.iter().take(5).filter(|_| !is_drain) { p { (sentence(note)) } }
            @if let Some((address, line)) = undo {
                small { "Done by " code { (shown) } }
                .undo { a.button href=(address) { "Undo" } (command(&line)) }
            } @else { (command(shown)) }
        }
    }
}
