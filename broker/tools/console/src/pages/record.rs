//! One record with key, value and headers as JSON, text or hex, and its downloads. The list of records shows the same below a row.

use std::io::Write;

use coreline_reports::cluster::allowed::Allowed;
use coreline_reports::decode::{Reading, Readings, show_schema};
use coreline_reports::embed::{Fetched, Partition, Topic, show_bytes, write_json};
use coreline_schema::json::is_valid;
use maud::{Markup, html};

use super::topics::ID_FIELD;
use super::{explanation, schemas, topics};
use crate::layout::{Page, Section};
use crate::limits::{ROWS, VALUE_BYTES_SHOWN};
use crate::outlet::Download;
use crate::params::{Params, link};
use crate::parts::{action, count, name, notice, table, time, topic_link};
use crate::records::{bytes, fate, json, reader, sieve};
use crate::reply::{Reply, Trouble};
use crate::site::Visit;

const VIEWS: &[(&str, &str)] = &[("auto", "Auto"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex")];
const PARTS: &[(&str, &str)] = &[("value", "Download value"), ("key", "Download key"), ("json", "Download as JSON")];

pub(super) fn partition(topic: &Topic, index: i64) -> Result<Partition, Trouble> {
    let (name, count) = (&topic.name, topic.partitions.len() as i64);
    match (0..count).contains(&index) {
        true => Ok((name.clone(), index as i32)),
        false => Err(Trouble::input(format!("Topic '{name}' has no partition {index}, only 0 to {}.", count - 1))),
    }
}

/// The page of a record of a list, read as the list reads it.
pub(super) fn address(params: &Params, partition: i32, offset: i64) -> String {
    let place = [("topic", params.get("topic")), ("partition", &partition.to_string()), ("offset", &offset.to_string())];
    let forms = sieve::FORM_FIELDS.map(|field| (field, Some(params.get(field)).filter(|form| *form != "auto").unwrap_or_default()));
    link("/record", &[&place[..], &forms, &[(ID_FIELD, params.get(ID_FIELD))]].concat())
}

/// The partition and offset that the request names.
pub(crate) fn named(visit: &mut Visit<'_>) -> Result<(Partition, i64), Trouble> {
    Ok((partition(&topics::named(visit)?, visit.params.number("partition")?)?, visit.params.number("offset")?))
}

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let (at, view, mut content) = (named(visit)?, visit.params.choice("view", VIEWS)?, html! {});
    let mut decoder = sieve::decoder(visit, &at.0.0, matches!(view, "auto" | "json"))?;
    let has_links = !visit.site.options.schemas.has_other_registry();
    let mut has_producer = false;
    reader::one(visit.kafka()?, &at, &mut |record| {
        has_producer = record.producer_id >= 0;
        content = show(record, &decoder.one(record), view, has_links);
        Ok(())
    })?;
    let fate = if has_producer { fate::uncommitted(visit.kafka()?, &at.0, [at.1].into())?.remove(&at.1) } else { None };
    visit.offers.topic = Allowed::on_topic(visit.kafka()?, &at.0.0);
    // Who may not write here may still resend to another topic.
    let target = if visit.offers.has("produce") { at.0.0.as_str() } else { "" };
    let own = ["topic", "partition", "offset", ID_FIELD].map(|field| (field, visit.params.get(field)));
    let explained = explanation::part(visit, &at);
    let body = html! {
        .card { .detail {
            .actions {
                nav.switch aria-label="Show as" {
                    @for (value, title) in VIEWS {
                        a href=(visit.here(&[("view", value)])) aria-current=[(*value == view).then_some("true")] { (title) }
                    }
                }
                a.button.small href=(visit.here(&[("view", "")])) { "Link" }
                @for (part, title) in PARTS { a.button.small href=(link(&link("/record/download", &own), &[("part", part)])) { (title) } }
                @if fate.is_none() { (action(visit, "small", "Resend", "resend", &[own[0], own[1], own[2], ("target", target), own[3]])) }
                nav.switch aria-label="Delay" { a href=(visit.here(&[("explain", "1")])) { "Why was it late?" } }
            }
            (explained)
            @if let Some(fate) = fate { (notice("warn", fate.explanation())) }
            (content)
        } }
    };
    Ok(Page::new(Section::Topics, &format!("Record {} of {}:{}", at.1, at.0.0, at.0.1), body))
}

/// With `has_links`, schemas are those of the cluster's registry, which have pages.
fn show(record: &Fetched<'_>, [key, value]: &Readings, view: &str, has_links: bool) -> Markup {
    let share = VALUE_BYTES_SHOWN / record.headers.len().clamp(1, ROWS);
    let headers = html! {
        @for (header, value) in record.headers.iter().take(ROWS) { tr {
            td.mono.name { (name(header)) }
            td.mono.name { @if let Some(value) = value { (bytes::line(value, share)) } @else { em { "null" } } }
        } }
    };
    html! {
        (block("Key", record.key, key, view, has_links))
        (block("Value", record.value, value, view, has_links))
        @if !record.headers.is_empty() { (table(&["Header", "Value"], headers)) }
        @if record.headers.len() > ROWS { (notice("info", &format!("The download has all {}.", count(record.headers.len(), "header")))) }
        p.muted {
            (topic_link(record.topic)) ", partition " (record.partition) ", offset " (record.offset)
            " · " @if record.append_time { "appended " } @else { "created " } (time(record.timestamp)) " UTC (" (record.timestamp) ")"
            @if record.producer_id >= 0 { " · producer " (record.producer_id) ", epoch " (record.producer_epoch) }
        }
    }
}

fn block(title: &str, stored: Option<&[u8]>, reading: &Reading, view: &str, has_links: bool) -> Markup {
    let Some(stored) = stored else { return html! { h3 { (title) " " em { "null" } } } };
    let whole = reading.text().map_or(stored, str::as_bytes);
    let shown = bytes::cut(whole, VALUE_BYTES_SHOWN);
    let (kind, content) = match view {
        _ if reading.text().is_some() => ("JSON", json::indented(shown)),
        "auto" | "json" if is_valid(whole) => ("JSON", json::indented(shown)),
        "json" => ("not JSON", bytes::text(shown)),
        "auto" if str::from_utf8(shown).is_err() => ("not UTF-8", html! { (bytes::dump(shown)) }),
        "auto" if reading.doubt().is_some() && bytes::is_binary(shown) => ("hex", html! { (bytes::dump(shown)) }),
        "hex" => ("hex", html! { (bytes::dump(shown)) }),
        _ => ("text", bytes::text(shown)),
    };
    html! {
        h3 {
            (title) " " span.muted {
                (show_bytes(stored.len() as i64)) ", " @if let Reading::Decoded { source, .. } = reading { (source) } @else { (kind) }
                @if let Some(id) = reading.schema() {
                    ", " @if has_links { a href=(schemas::address(id)) { (show_schema(id)) } } @else { (show_schema(id)) }
                }
            }
        }
        @if let Some(why) = reading.doubt() {
            p.notice.warn { @if reading.text().is_some() { "It may also have a schema: " } @else { "Not decoded: " } (bytes::line(why.as_bytes(), 1_000)) }
        } @else if *reading == Reading::Unknown {
            p.muted { "Not decoded: it is binary and names no schema. A file in " code { "console.schema.dir" } " can supply one." }
        }
        // A line end directly after <pre> would be dropped.
        pre.dump[matches!(kind, "hex" | "not UTF-8")] data-part=(title) { samp { (content) } }
        @if shown.len() < whole.len() {
            @let all = if reading.text().is_some() { "`coreline consume --decode` prints" } else { "The download has" };
            (notice("info", &format!("Only the first 16 KiB are shown. {all} everything.")))
        }
    }
}

pub(super) fn download(visit: &mut Visit<'_>) -> Result<Reply, Trouble> {
    let at = named(visit)?;
    let part = visit.params.choice("part", PARTS)?;
    let mut download = Download::new(visit.outlet, &format!("{}-{}-{}.{part}", at.0.0, at.0.1, at.1));
    let written = reader::one(visit.kafka()?, &at, &mut |record| {
        let wanted = match part {
            "json" => return write_line(record, &mut download),
            "key" => record.key,
            _ => record.value,
        };
        let wanted = wanted.ok_or_else(|| Trouble::new(404, format!("The {part} of this record is null.")))?;
        download.announce(wanted.len());
        Ok(download.write_all(wanted)?)
    });
    download.finish(written)
}

/// Writes a record's line of `coreline consume --json`.
pub(super) fn write_line(record: &Fetched<'_>, out: &mut impl Write) -> Result<(), Trouble> {
    write_json(record, out).map_err(|why| Trouble::new(500, why))
}
