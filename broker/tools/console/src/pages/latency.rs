//! Why requests are slow: the report of `coreline cluster latency` with its heat map, stages, shards and slowest requests.

use coreline_reports::embed::show_time;
use coreline_reports::latency::{
    Api, INTERVAL_MS, KEPT_MS, Report, Scope, ShardRow, SlowRow, Window, analyze, fetch, scope_note, show_share, show_us,
};
use coreline_reports::now_ms;
use maud::{Markup, html};

use super::charts::{self, clock};
use crate::changes::line::Line;
use crate::layout::{Page, Section};
use crate::parts::{NONE, badge, card, command, count, empty, figures, known, name, notice, number, rate, sentence, table, topic_link};
use crate::records::bytes;
use crate::reply::Trouble;
use crate::site::Visit;

const APIS: &[(&str, &str)] = &[("produce", "Produce"), ("fetch", "Fetch")];
const SPANS: &[(&str, &str)] = &[("5m", "5 min"), ("1m", "1 min"), ("15m", "15 min")];
/// The slowest requests before the user asks for all.
const SLOWEST_SHOWN: usize = 10;

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let params = visit.params;
    let (api, span) = (params.choice("api", APIS)?, params.choice("last", SPANS)?);
    let [at, node] = ["at", "node"].map(|field| params.has(field).then(|| params.number(field)).transpose());
    let (at, node) = (at?, node?);
    if at.is_some_and(|at| !(now_ms() - KEPT_MS - INTERVAL_MS..now_ms() + KEPT_MS).contains(&at)) {
        return Err(Trouble::new(404, "That time is not within the last 15 minutes, which is what nodes keep."));
    }
    let last_ms = span.trim_end_matches('m').parse().unwrap_or(1) * 60_000;
    let (whole, left_out) = report(visit, Window { last_ms, until_ms: None }, node)?;
    let until_ms = at.map(|at| at + INTERVAL_MS);
    let moment = at.map(|_| report(visit, Window { last_ms: INTERVAL_MS, until_ms }, node)).transpose()?;
    let shown = moment.as_ref().map_or(&whole, |moment| &moment.0);
    let line = Line::new("cluster latency").option("api", api).option("last", if at.is_some() { "5s" } else { span });
    let line = line.option("until", &until_ms.map(show_time).unwrap_or_default()).option("node", params.get("node"));
    let line = line.option("topic", params.get("topic").trim()).option("client", params.get("client"));
    let body = html! {
        (narrowing(visit))
        div { @for why in &left_out { (notice("warn", why)) } }
        (summary(shown, !scope(visit).is_everything()))
        @if whole.requests > 0 {
            (card("Requests by time and latency", charts::heat_map(&whole.heat_map, whole.objective_us, at, &|at| visit.here(&[("at", &at.to_string())]))))
        }
        @if shown.requests > 0 {
            (card("Where the time went", charts::stacks(&shown.stacks)))
            (card("Nodes and shards", grid(visit, shown)))
        }
        @if !shown.slowest.is_empty() { (card("Slowest requests", slowest(visit, &shown.slowest))) }
        (command(&line.shown()))
    };
    let actions = html! {
        @if let Some(at) = at { a.button href=(visit.here(&[("at", "")])) title="Show the whole time" { "5 s from " (clock(at)) " ×" } }
        @if let Some(node) = node { a.button href=(visit.here(&[("node", "")])) title="Show all nodes" { "Node " (node) " ×" } }
        @for (field, chosen, menu) in [("api", api, APIS), ("last", span, &[SPANS[1], SPANS[0], SPANS[2]])] {
            nav.switch aria-label=(field) {
                @for (value, title) in menu {
                    a href=(visit.here(&[(field, value)])) aria-current=[(*value == chosen).then_some("true")] { (title) }
                }
            }
        }
    };
    Ok(Page { actions, refresh_ms: at.is_none().then_some(INTERVAL_MS as usize), ..Page::new(Section::Latency, "Latency", body) })
}

fn scope(visit: &Visit<'_>) -> Scope {
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    Scope { topic: given(visit.params.get("topic").trim()), client: given(visit.params.get("client")) }
}

/// It is not sent while the user types, because each question makes the nodes count another scope.
fn narrowing(visit: &Visit<'_>) -> Markup {
    let params = visit.params;
    html! {
        form.card.toolbar role="search" action="/latency" {
            @for field in ["api", "last", "node"].into_iter().filter(|field| params.has(field)) {
                input type="hidden" name=(field) value=(params.get(field));
            }
            input name="topic" value=(params.get("topic")) placeholder="All topics" aria-label="Topic" spellcheck="false";
            input name="client" value=(params.get("client")) placeholder="All client ids" aria-label="Client id" spellcheck="false";
            button { "Filter" }
            @if !scope(visit).is_everything() { a.button href=(visit.here(&[("topic", ""), ("client", "")])) { "Show all" } }
        }
    }
}

/// The report, and a sentence for each node or time that is not in it.
fn report(visit: &mut Visit<'_>, window: Window, only: Option<i64>) -> Result<(Report, Vec<String>), Trouble> {
    let scope = scope(visit);
    let mut samples = fetch(visit.kafka()?, window, &scope)?;
    let is_wanted = |node: i32| only.is_none_or(|only| only == i64::from(node));
    samples.nodes.retain(|one| is_wanted(one.node));
    samples.missing.retain(|one| is_wanted(one.node));
    if samples.nodes.is_empty() && samples.missing.is_empty() {
        return Err(Trouble::new(404, format!("There is no node {} in this cluster.", known(only))));
    }
    let left_out =
        samples.missing.iter().map(|one| format!("Node {} is left out: {}.", one.node, one.why)).chain(scope_note(&samples)).collect();
    Ok((analyze(&samples, if visit.params.get("api") == "fetch" { Api::Fetch } else { Api::Produce }), left_out))
}

fn at_most(us: Option<u64>) -> String {
    us.map_or_else(|| NONE.to_owned(), |us| format!("≤ {}", show_us(us)))
}

fn summary(report: &Report, is_narrowed: bool) -> Markup {
    let Some(verdict) = &report.verdict else {
        let next = match is_narrowed {
            true => "The nodes count them from now on. Check the spelling if none appear.",
            false => "Start a client or `coreline-bench`, or choose a longer time. Nodes keep 15 minutes.",
        };
        let when = if is_narrowed { "counted yet" } else { "in this time" };
        return html! { .card { (empty(&format!("No {} requests {when}", report.api.name()), next)) } };
    };
    let all = report.percentiles;
    let mut shown = vec![
        ("Requests", number(report.requests as i64)),
        ("p50", at_most(all.p50_us)),
        (if all.p99_us.is_some() { "p99" } else { "p99, from 100 requests" }, at_most(all.p99_us)),
        (if all.p999_us.is_some() { "p99.9" } else { "p99.9, from 1,000 requests" }, at_most(all.p999_us)),
        ("Slowest", at_most(all.max_us)),
    ];
    shown.extend(report.objective_us.map(|us| ("Objective for the p99", show_us(us))));
    html! {
        // It has a client id, whose backticks must not make something look like a command.
        section.verdict.info { h2 { (bytes::line(verdict.sentence.as_bytes(), 1_000)) } p.muted { "Next: " (sentence(&verdict.next)) } }
        div { @for note in &report.notes { (notice("warn", note)) } }
        (figures(&shown))
    }
}

fn grid(visit: &Visit<'_>, report: &Report) -> Markup {
    let blamed = report.verdict.as_ref().filter(|_| report.shards.len() > 1).map(|verdict| (verdict.node, verdict.shard));
    html! {
        @for shards in report.shards.chunk_by(|a, b| a.node == b.node) {
            .node {
                a href=(visit.here(&[("node", &shards[0].node.to_string())])) { "Node " (shards[0].node) }
                .shards { @for row in shards { .shard.blamed[blamed == Some((row.node, row.shard))] { (shard(row)) } } }
            }
        }
    }
}

fn shard(row: &ShardRow) -> Markup {
    html! {
        small { "Shard " (row.shard) " · " (rate(row.rate)) "/s · " (count(row.requests as usize, "request")) }
        strong {
            @if row.requests == 0 { "No requests" }
            @else if row.percentiles.p99_us.is_none() { "slowest " (at_most(row.percentiles.max_us)) }
            @else { "p99 " (at_most(row.percentiles.p99_us)) }
        }
        @if row.silent { (badge("bad", "does not respond")) }
        (charts::legend(row.largest.as_slice()))
        small { "busy " (show_share(row.busy)) ", waits for its CPU " (show_share(row.cpu_wait)) }
        @for pause in row.pauses.iter().take(2) {
            small {
                (count(pause.count as usize, "pause")) " up to " (show_us(pause.longest_us)) " in " (pause.task) " (" (pause.cause) ")"
            }
        }
    }
}

fn slowest(visit: &Visit<'_>, all: &[SlowRow]) -> Markup {
    let shown = if visit.params.has("all") { all.len() } else { SLOWEST_SHOWN };
    let rows = html! {
        @for SlowRow { node, request, stages, .. } in all.iter().take(shown) { tr {
            td { (clock(request.at_ms)) }
            td.n { strong { (show_us(request.total_us)) } }
            td.tight { "node " (node) ", shard " (request.shard) @if let Some(id) = request.follower { small { "follower " (id) } } }
            td.name { @if let Some(topic) = &request.topic { (topic_link(topic)) ":" (known(request.partition)) } @else { (NONE) } }
            td.name {
                @if let Some(client) = &request.client {
                    a href=(visit.here(&[("client", client), ("at", "")])) title="Show only this client" { (name(client)) }
                } @else { (NONE) }
                small { @for part in [&request.user, &request.address].into_iter().flatten() { (name(part)) " " } }
            }
            td.stages { (charts::bar(stages)) (charts::legend(&stages[..stages.len().min(2)])) }
        } }
    };
    html! {
        (table(&["Ended (UTC)", "#Took", "Where", "Partition", "Client", "Stages"], rows))
        @if shown < all.len() { .pager { span {} a.button.small href=(visit.here(&[("all", "1")])) { "Show all " (all.len()) } } }
    }
}
