//! The cluster's schema registry: its subjects, those of a topic, and one version with its text, references and changes.

use coreline_registry::{Deleted, Guid, SchemaType, Subject, SubjectVersion, TextFormat, Version};
use coreline_reports::decode::SchemaId;
use coreline_reports::embed::SchemaError;
use coreline_schema::json::is_valid;
use maud::{Markup, PreEscaped, html};

use super::diff::{self, Line};
use super::topics;
use crate::layout::{Page, Section};
use crate::limits::{ROWS, SCHEMA_BYTES_SHOWN};
use crate::params::link;
use crate::parts::{NONE, badge, card, empty, figures, filter, known, name, notice, number, paged, passes_filter, table, time};
use crate::records::{bytes, json};
use crate::reply::{Reply, Trouble};
use crate::site::Visit;
use crate::sorting::{self, Column, Rank, Sorting};

const COLUMNS: &[Column] = &[
    ("name", "Subject"),
    ("format", "Format"),
    ("versions", "#Versions"),
    ("latest", "#Latest"),
    ("id", "#Id"),
    ("level", "Compatibility"),
];
const VIEWS: &[(&str, &str)] = &[("schema", "Schema"), ("changes", "Changes")];

fn how_to_register(visit: &Visit<'_>) -> String {
    let port = match visit.site.options.has_http {
        true => "set `schema.registry.url` of a producer to this node's `http.listen`",
        false => "start a node with `--http-listen 127.0.0.1:8081`, and set `schema.registry.url` of a producer to that address",
    };
    format!("Run `coreline schema register SUBJECT FILE`. Or {port}.")
}

impl From<SchemaError> for Trouble {
    fn from(error: SchemaError) -> Trouble {
        Trouble::new(error.code().map_or(502, |code| code.http_status()), error.to_string())
    }
}

/// The page of the schema that a record names.
pub(super) fn address(id: SchemaId) -> String {
    match id {
        SchemaId::Id(id) => link("/schema", &[("id", &id.to_string())]),
        SchemaId::Guid(guid) => link("/schema", &[("guid", &Guid(guid).to_string())]),
    }
}

fn version_address(subject: &str, version: i32) -> String {
    link("/schema", &[("subject", subject), ("version", &version.to_string())])
}

fn title(format: SchemaType) -> &'static str {
    match format {
        SchemaType::Avro => "Avro",
        SchemaType::Protobuf => "Protobuf",
        SchemaType::Json => "JSON Schema",
    }
}

fn other_registry(visit: &Visit<'_>) -> Markup {
    let why = "These are the schemas of this cluster. Records are decoded by another registry: see `console.schema.registry.url`.";
    html! { div { @if visit.site.options.schemas.has_other_registry() { (notice("info", why)) } } }
}

pub(super) fn list(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let deleted = Deleted::from_flags(visit.params.has("deleted"), false);
    let mut all = visit.kafka()?.schemas().subjects("", deleted)?;
    let level = visit.kafka()?.schemas().config(None, true).ok().and_then(|config| config.compatibility);
    let mode = visit.kafka()?.schemas().mode(None, true).ok();
    let totals = figures(&[
        ("Subjects", number(all.len() as i64)),
        ("Versions", number(all.iter().map(|subject| i64::from(subject.version_count)).sum())),
        ("Compatibility", known(level)),
        ("Mode", known(mode)),
    ]);
    let is_empty = all.is_empty();
    all.retain(|subject| passes_filter(visit, &subject.name));
    let more = html! {
        (sorting::kept(visit))
        label.check { input type="checkbox" name="deleted" checked[visit.params.has("deleted")]; "Deleted subjects" }
    };
    let body = html! {
        (other_registry(visit))
        (totals)
        .card {
            (filter(visit, "Filter subjects", more))
            @if is_empty { (empty("No schemas yet", &how_to_register(visit))) }
            @else if all.is_empty() {
                (empty("No subject has that in its name", "Try fewer letters. Subjects that you may not describe are not listed."))
            } @else { (listing(visit, &mut all)?) }
        }
    };
    Ok(Page::new(Section::Schemas, "Schemas", body))
}

/// The subjects that serializers name after a topic: `TOPIC-key`, `TOPIC-value` and `TOPIC-RECORD`.
pub(super) fn of_topic(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let topic = topics::named(visit)?;
    let prefix = format!("{}-", topic.name);
    let mut all = visit.kafka()?.schemas().subjects(&prefix, Deleted::Hidden)?;
    // `orders-eu-value` belongs to another topic than `orders`, and no record has a dash in its name.
    all.retain(|subject| subject.name.strip_prefix(&prefix).is_some_and(|rest| !rest.contains('-')));
    let body = html! {
        (other_registry(visit))
        .card {
            @if all.is_empty() { (empty("No subject is named after this topic", &format!("Serializers use `{prefix}value` and `{prefix}key`."))) }
            @else { (listing(visit, &mut all)?) }
        }
    };
    topics::frame(visit, &topic, false, body)
}

fn listing(visit: &Visit<'_>, all: &mut [Subject]) -> Result<Markup, Trouble> {
    let sorting = Sorting::of(visit, COLUMNS)?;
    sorting.apply(all, |subject| match sorting.by {
        "format" => Rank::Text(title(subject.schema_type)),
        "versions" => Rank::Number(subject.version_count.into()),
        "latest" => Rank::Number(subject.latest_version.into()),
        "id" => Rank::Number(subject.latest_id.into()),
        "level" => Rank::Text(subject.compatibility.name()),
        _ => Rank::Text(&subject.name),
    });
    let (shown, pager) = paged(visit, "page", all)?;
    let rows = html! {
        @for subject in shown { tr {
            td.name {
                a href=(version_address(&subject.name, subject.latest_version)) { (name(&subject.name)) }
                @if subject.is_deleted { " " (badge("warn", "deleted")) }
            }
            td.tight { (title(subject.schema_type)) }
            td.n { (subject.version_count) }
            td.n { (subject.latest_version) }
            td.n { (subject.latest_id) }
            td { (subject.compatibility) }
        } }
    };
    Ok(html! { (sorting.table(visit, rows)) (pager) })
}

/// The version that the request names: by its id, by its GUID, or by subject and number.
fn named(visit: &mut Visit<'_>) -> Result<SubjectVersion, Trouble> {
    let params = visit.params;
    let mut registry = visit.kafka()?.schemas();
    let invalid = |error: coreline_registry::RegistryError| Trouble::input(error.message);
    Ok(if params.has("id") {
        let id = i32::try_from(params.number("id")?).map_err(|_| Trouble::input("The id is larger than any schema's."))?;
        registry.by_id(id, None, TextFormat::Stored)?
    } else if params.has("guid") {
        registry.by_guid(params.get("guid").parse().map_err(invalid)?, TextFormat::Stored)?
    } else if params.has("version") {
        registry.version(params.need("subject")?, params.get("version").parse().map_err(invalid)?, Deleted::Included, TextFormat::Stored)?
    } else {
        registry.version(params.need("subject")?, Version::Latest, Deleted::Hidden, TextFormat::Stored)?
    })
}

pub(super) fn one(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let shown = named(visit)?;
    let view = visit.params.choice("view", VIEWS)?;
    let subject = shown.subject.as_str();
    let mut registry = visit.kafka()?.schemas();
    let versions = registry.versions(subject, Deleted::Included)?;
    let live = registry.versions(subject, Deleted::Hidden).unwrap_or_default();
    let level = registry.config(Some(subject), true).ok().and_then(|config| config.compatibility);
    let mode = registry.mode(Some(subject), true).ok();
    let before = versions.iter().copied().rfind(|version| *version < shown.version);
    let text = match before.filter(|_| view == "changes") {
        Some(before) => changes(&registry.version(subject, Version::Number(before), Deleted::Included, TextFormat::Stored)?, &shown),
        None => html! { pre data-part="Schema" { samp { (PreEscaped(lines(&shown.schema.text).join("\n"))) } } },
    };
    let users = registry.referenced_by(subject, Version::Number(shown.version)).unwrap_or_default();
    let twins = registry.versions_of_id(shown.id, Deleted::Hidden).unwrap_or_default();
    let twins: Vec<_> = twins.iter().filter(|key| key.subject != subject).take(ROWS).collect();
    let own = version_address(subject, shown.version);
    let body = html! {
        (other_registry(visit))
        @if shown.is_deleted { (notice("warn", "This version is deleted. Records with its id can still be read.")) }
        (figures(&[
            ("Format", title(shown.schema.schema_type).to_owned()),
            ("Version", shown.version.to_string()),
            ("Id", shown.id.to_string()),
            ("Compatibility", known(level)),
            ("Mode", known(mode)),
        ]))
        (version_tabs(&shown, &versions, &live))
        .card { .detail {
            .actions {
                @if before.is_some() {
                    nav.switch aria-label="Show as" {
                        @for (value, title) in VIEWS { a href=(link(&own, &[("view", value)])) aria-current=[(*value == view).then_some("true")] { (title) } }
                    }
                }
                a.button.small href=(own.replacen("/schema", "/schema/download", 1)) { "Download" }
            }
            (text)
            @if shown.schema.text.len() > SCHEMA_BYTES_SHOWN { (notice("info", "Only the first 64 KiB are shown. The download has everything.")) }
            @for (heading, object) in [("Metadata", &shown.schema.metadata), ("Rules", &shown.schema.rule_set)] {
                @if let Some(object) = object { h3 { (heading) } pre { samp { (PreEscaped(lines(object).join("\n"))) } } }
            }
            p.muted {
                "GUID " (known(shown.guid)) " · registered "
                @if shown.registered_ms > 0 { (time(shown.registered_ms)) " UTC" } @else { (NONE) }
            }
        } }
        @if !shown.schema.references.is_empty() { (card("References", references(&shown))) }
        @if !users.is_empty() {
            (card("Referenced by", html! { p.links { @for id in users.iter().take(ROWS) { a href=(address(SchemaId::Id(*id))) { "id " (id) } } } }))
        }
        @if !twins.is_empty() {
            (card("The same schema in other subjects", html! {
                p.links { @for key in twins { a href=(version_address(&key.subject, key.version)) { (name(&key.subject)) ", version " (key.version) } } }
            }))
        }
    };
    Ok(Page::new(Section::Schemas, subject, body))
}

/// The newest first. Of many versions only those around the shown one, which lead to the others.
fn version_tabs(shown: &SubjectVersion, versions: &[i32], live: &[i32]) -> Markup {
    const NEAR: usize = 5;
    let place = versions.iter().position(|version| *version == shown.version).unwrap_or(0);
    let is_listed = |index: usize| index.abs_diff(place) <= NEAR || index == 0 || index + 1 == versions.len();
    html! {
        nav.tabs aria-label="Versions" {
            @for (_, version) in versions.iter().enumerate().rev().filter(|(index, _)| is_listed(*index)) {
                a href=(version_address(&shown.subject, *version)) aria-current=[(*version == shown.version).then_some("page")] {
                    @if live.contains(version) { "Version " (version) } @else { s title="Deleted" { "Version " (version) } }
                }
            }
        }
    }
}

fn references(shown: &SubjectVersion) -> Markup {
    let rows = html! {
        @for reference in shown.schema.references.iter().take(4 * ROWS) { tr {
            td.name.mono { (name(&reference.name)) }
            td.name { a href=(version_address(&reference.subject, reference.version)) { (name(&reference.subject)) } }
            td.n { (reference.version) }
        } }
    };
    table(&["Name", "Subject", "#Version"], rows)
}

/// The lines of a text as markup, JSON indented. No element spans two lines.
fn lines(text: &str) -> Vec<String> {
    let shown = bytes::cut(text.as_bytes(), SCHEMA_BYTES_SHOWN);
    let markup = if is_valid(text.as_bytes()) { json::indented(shown) } else { bytes::text(shown) };
    markup.0.lines().map(str::to_owned).collect()
}

fn changes(before: &SubjectVersion, shown: &SubjectVersion) -> Markup {
    let (old, new) = (lines(&before.schema.text), lines(&shown.schema.text));
    let compared = diff::compare(&old, &new);
    html! {
        p.muted {
            @if old == new { "The text shown is the same as in version " (before.version) ". References, metadata or rules may differ." }
            @else { "Changes since version " (before.version) "." }
        }
        pre.diff data-part="Changes" { samp {
            @for line in compared {
                @match line {
                    Line::Kept(text) => span { "  " (PreEscaped(text)) "\n" },
                    Line::Removed(text) => del { "- " (PreEscaped(text)) "\n" },
                    Line::Added(text) => ins { "+ " (PreEscaped(text)) "\n" },
                }
            }
        } }
    }
}

pub(super) fn download(visit: &mut Visit<'_>) -> Result<Reply, Trouble> {
    let version = named(visit)?;
    let extension = match version.schema.schema_type {
        SchemaType::Avro => "avsc",
        SchemaType::Protobuf => "proto",
        SchemaType::Json => "json",
    };
    // A subject may have any character, so the file is named by the id.
    Ok(Reply::download(&format!("schema-{}.{extension}", version.id), version.schema.text.into_bytes()))
}
