//! Who is connected: the list of `coreline client list`, by client or by connection, with the usual mistakes.

use coreline_reports::clients::{Client, Mistake, Order, Question, ago, fetch, unknown};
use coreline_reports::embed::show_bytes;
use coreline_reports::latency::show_us;
use maud::{Markup, html};

use crate::changes::line::Line;
use crate::layout::{Page, Section};
use crate::limits::ROWS;
use crate::parts::{NONE, badge, command, empty, known, name, notice, number, rate, sentence, topic_link};
use crate::reply::Trouble;
use crate::site::Visit;

const VIEWS: &[(&str, &str)] = &[("clients", "Clients"), ("connections", "Connections")];
/// The value of the field `sort`, the title of its column, and its order. The nodes sort, because they send only their first rows.
const COLUMNS: [(&str, &str, Order); 9] = [
    ("name", "Client", Order::Name),
    ("in", "#In/s", Order::In),
    ("out", "#Out/s", Order::Out),
    ("requests", "#Requests/s", Order::Requests),
    ("", "#Records/batch", Order::Bytes),
    ("throttled", "#Throttled", Order::Throttled),
    ("errors", "#Errors", Order::Errors),
    ("open", "#Open", Order::Open),
    ("closed", "#Closed", Order::Closed),
];
const MISTAKES_SHOWN: usize = 5;

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let params = visit.params;
    let sortable = COLUMNS.iter().filter(|column| !column.0.is_empty()).map(|column| (column.0, ""));
    let (view, sort) = (params.choice("view", VIEWS)?, params.choice("sort", &Vec::from_iter([("", "")].into_iter().chain(sortable)))?);
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let mut question = Question {
        topic: given(params.get("topic").trim()),
        client_id: given(params.get("client")),
        user: given(params.get("user")),
        by_connection: view == "connections",
        order: COLUMNS.iter().find(|column| column.0 == sort).map_or(Order::Bytes, |column| column.2),
        rows: ROWS,
    };
    let mut found = fetch(visit.kafka()?, &question, None)?;
    // It may have gone since the link to its connections was made.
    let has_gone = question.by_connection && question.client_id.is_some() && found.clients.is_empty();
    if has_gone {
        question.by_connection = false;
        found = fetch(visit.kafka()?, &question, None)?;
    }
    let line = Line::new("client list").flag("connections", question.by_connection).option("sort", sort);
    let line =
        line.option("topic", params.get("topic").trim()).option("client", params.get("client")).option("of-user", params.get("user"));
    let body = html! {
        div {
            @for node in &found.missing { (notice("warn", &format!("Left out: {}.", unknown(node)))) }
            @if has_gone && !found.clients.is_empty() { (notice("info", "This client has no open connection. These are the figures that it has left.")) }
            @for one in found.mistakes.iter().take(MISTAKES_SHOWN) { (mistake(visit, one)) }
            @if found.mistakes.len() > MISTAKES_SHOWN {
                (notice("warn", &format!("`coreline client list --json` has {} more.", found.mistakes.len() - MISTAKES_SHOWN)))
            }
        }
        .card {
            (narrowing(visit))
            @if !found.clients.is_empty() { (listing(visit, &found.clients, sort, question.by_connection)) }
            @else if found.missing.is_empty() { (empty("No client fits", "Check the spelling. A `*` at the end of a client id matches any text.")) }
            @else { (empty("No client is known", "The nodes that are left out may have some.")) }
            @if found.more > 0 { .pager { span { "And at least " (number(found.more as i64)) " more. Filter, or sort by another column." } } }
        }
        p.muted {
            "Rates are those of the last 15 to 30 s. Clients that have gone stay for 15 minutes."
            @if question.topic.is_some() { " Bytes are those of this topic, and the rest those of the connections that use it." }
            @for note in &found.notes { " " (note) }
        }
        (command(&line.shown()))
    };
    let actions = html! {
        nav.switch aria-label="view" {
            @for (value, title) in VIEWS { a href=(visit.here(&[("view", value)])) aria-current=[(*value == view).then_some("true")] { (title) } }
        }
    };
    Ok(Page { actions, ..Page::new(Section::Clients, "Clients", body).live(found.more / 4) })
}

fn narrowing(visit: &Visit<'_>) -> Markup {
    let params = visit.params;
    let fields = [("client", "Client id", "All client ids"), ("user", "User", "All users"), ("topic", "Topic", "All topics")];
    html! {
        form.toolbar role="search" action="/clients" {
            @for field in ["view", "sort"].into_iter().filter(|field| params.has(field)) {
                input type="hidden" name=(field) value=(params.get(field));
            }
            @for (field, label, all) in fields {
                input name=(field) value=(params.get(field)) placeholder=(all) aria-label=(label) spellcheck="false";
            }
            button { "Filter" }
            @if fields.iter().any(|field| params.has(field.0)) { a.button href=(visit.here(&fields.map(|field| (field.0, "")))) { "Show all" } }
        }
    }
}

/// Only `next` is the product's own text. Backticks in the rest must not make something look like a command.
fn mistake(visit: &Visit<'_>, Mistake { user, client_id, address, what, next, .. }: &Mistake) -> Markup {
    html! {
        p.notice.warn { strong { (client_link(visit, client_id)) } " (" (name(user)) " at " (name(address)) ") " (name(what)) ". Next: " (sentence(next)) "." }
    }
}

fn client_link(visit: &Visit<'_>, id: &str) -> Markup {
    html! {
        @if id.is_empty() { "No client id" }
        @else { a href=(visit.here(&[("client", id), ("view", "connections")])) title="Show its connections" { (name(id)) } }
    }
}

fn listing(visit: &Visit<'_>, clients: &[Client], sort: &str, by_connection: bool) -> Markup {
    html! {
        .scroll { table {
            thead { tr {
                @for (field, title, _) in &COLUMNS[..COLUMNS.len() - if by_connection { 2 } else { 0 }] {
                    @let (is_number, title, is_chosen) = (title.starts_with('#'), title.trim_start_matches('#'), !sort.is_empty() && *field == sort);
                    th.n[is_number] scope="col" aria-sort=[is_chosen.then_some(if is_number { "descending" } else { "ascending" })] {
                        @if field.is_empty() { (title) } @else { a href=(visit.here(&[("sort", if is_chosen { "" } else { *field })])) { (title) } }
                    }
                }
                @if by_connection { th scope="col" { "Where" } }
                th scope="col" { "Topics" }
            } }
            tbody { @for client in clients { (row(visit, client)) } }
        } }
    }
}

fn row(visit: &Visit<'_>, client: &Client) -> Markup {
    let (rates, total) = (&client.per_second, &client.total);
    html! { tr {
        td.name {
            (client_link(visit, &client.client_id))
            @if client.connections == 0 { " " (badge("info", &format!("gone {}", ago(client.last_ms)))) }
            small { (name(&client.user)) " at " (name(&client.show_address())) @if let Some(software) = &client.software { ", " (name(software)) } }
            @if let Some(error) = &client.last_error { small { "Last error: " (name(&error.show())) ", " (ago(error.at_ms)) } }
        }
        @for bytes in [rates.bytes_in, rates.bytes_out] { td.n { (show_bytes(bytes.round() as i64)) } }
        td.n { (rate(rates.requests)) }
        td.n { (known(client.records_per_batch().map(rate))) }
        td.n { (known((total.throttle_ms > 0).then(|| show_us(total.throttle_ms.saturating_mul(1_000))))) }
        td.n { (number(total.errors as i64)) }
        @if let Some(connection) = &client.connection {
            td.tight { "node " (connection.node) ", shard " (connection.shard) small { (name(&connection.listener)) ", opened " (ago(client.since_ms)) } }
        } @else {
            td.n { (number(client.connections as i64)) }
            td.n { (number(total.closed_connections as i64)) }
        }
        td.name {
            @for (place, topic) in client.topics.iter().enumerate() { @if place > 0 { ", " } (topic_link(topic)) }
            @if client.has_more_topics { " …" } @else if client.topics.is_empty() { (NONE) }
        }
    } }
}
