//! One node: its state, version, disk and traffic, the partitions that it holds, and its settings.

use coreline_client::configs::{self, Resource};
use coreline_health::activity::Subject;
use coreline_health::health::State;
use coreline_reports::cluster::nodes;
use coreline_reports::embed::{NodeRow, activity, show_bytes};
use coreline_reports::now_ms;
use coreline_text::figures::list;
use maud::{Markup, html};

use super::{overview, stopping, topics, trends};
use crate::layout::{Page, Section};
use crate::params::link;
use crate::parts::{
    NONE, action, badge, card, duration, empty, figures, filter, known, name, notice, number, paged, passes_filter, table, tabs, time,
    topic_link,
};
use crate::reply::Trouble;
use crate::site::Visit;

const TABS: &[(&str, &str)] = &[("/node", "Status"), ("/node/partitions", "Partitions"), ("/node/settings", "Settings")];

/// The node that the request names, the others, and the state of their cluster.
fn named(visit: &mut Visit<'_>) -> Result<(NodeRow, Vec<NodeRow>, State), Trouble> {
    let id = visit.params.number("node")?;
    let (mut rows, state) = nodes::read(visit.kafka()?)?;
    let place = rows.iter().position(|row| i64::from(row.id) == id);
    Ok((rows.remove(place.ok_or_else(|| Trouble::new(404, format!("There is no node {id} in this cluster.")))?), rows, state))
}

fn frame(visit: &Visit<'_>, node: &NodeRow, state: &State, body: Markup) -> Page {
    let id = node.id.to_string();
    let own = [("node", id.as_str())];
    let head = figures(&[
        ("State", node.state.to_owned()),
        ("Quorum", known(node.quorum)),
        ("Leaders", number(node.leaders as i64)),
        ("Replicas", number(node.replicas as i64)),
        ("Size", known(node.bytes.map(show_bytes))),
    ]);
    let (label, change) = if node.drained { ("Resume", "resume-node") } else { ("Drain", "drain-node") };
    let actions = html! {
        a.button href=(link("/latency", &own)) { "Latency" }
        @if state.nodes.len() > 1 || node.drained { (action(visit, "", label, change, &own)) }
    };
    Page { actions, ..Page::new(Section::Overview, &format!("Node {id}"), html! { (head) (tabs(visit, TABS, &own)) (body) }) }
}

pub(super) fn status(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let (node, others, state) = named(visit)?;
    let mut activity = activity::fetch(visit.kafka()?, &Subject::Node)?;
    activity.nodes.retain(|one| one.node == node.id);
    activity.missing.retain(|one| one.node == node.id);
    let own = activity.nodes.first();
    let started = own.map(|own| format!("{} UTC, {} ago", time(own.started_ms), duration(now_ms() - own.started_ms)));
    let facts = html! {
        dl.facts {
            div { dt { "State" } dd { (overview::badges(&node)) } }
            div { dt { "Address" } dd { (name(&node.address)) } }
            div { dt { "Rack" } dd { (name(node.rack.as_deref().unwrap_or(NONE))) } }
            div { dt { "Version" } dd { (name(&known(own.map(|own| &own.version)))) } }
            div { dt { "Commit" } dd.mono { (name(&known(own.and_then(|own| own.commit.as_ref())))) } }
            div { dt { "I/O mode" } dd { (name(&known(own.and_then(|own| own.io.as_ref())))) } }
            div { dt { "Started" } dd { (known(started)) } }
            div { dt { "Cluster id" } dd.mono { (name(&activity.cluster_id)) } }
            div { dt { "Metadata entries behind" } dd { (known(node.metadata_lag.map(number))) } }
            div { dt { "Disk" } dd { (overview::disk(&node)) } }
        }
    };
    let body = html! {
        (stopping::verdicts(visit, std::slice::from_ref(&node), &others, &state))
        (card("About", facts))
        @if own.is_some() { (trends::traffic(&activity)) }
        @else if activity.missing.is_empty() { (notice("warn", "The node is down, so its version and its traffic are not known.")) }
        @else { div { (trends::left_out(&activity)) } }
    };
    Ok(frame(visit, &node, &state, body).live(state.partitions.len()))
}

pub(super) fn partitions(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let (node, _, state) = named(visit)?;
    let mut all: Vec<_> = state.partitions.iter().filter(|p| p.is_on(node.id) && passes_filter(visit, &p.name.0)).collect();
    all.sort_by_key(|p| (p.in_sync.contains(&node.id), p.internal));
    let (shown, pager) = paged(visit, "page", &all)?;
    let rows = html! {
        @for p in shown { tr {
            td.name { (topic_link(&p.name.0)) }
            td.n { (p.name.1) }
            td {
                @if p.leader == Some(node.id) { (badge("info", "leader")) }
                @else if p.in_sync.contains(&node.id) { (badge("plain", "follower")) }
                @else { (badge("warn", "out of sync")) }
            }
            td { (list(&p.replicas)) }
        } }
    };
    let body = html! {
        .card {
            (filter(visit, "Filter topics", own_field(&node)))
            @if shown.is_empty() { (empty("No partitions here", "Topics that you may not describe are not listed.")) }
            @else { (table(&["Topic", "#Partition", "Role", "Replicas"], rows)) (pager) }
        }
    };
    Ok(frame(visit, &node, &state, body))
}

pub(super) fn settings(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let (node, _, state) = named(visit)?;
    let is_down = node.state != "live";
    let mut all = if node.state == "silent" { Vec::new() } else { configs::describe(visit.kafka()?, &Resource::Broker(node.id), None)? };
    all.retain(|row| passes_filter(visit, &row.name));
    all.sort_by_key(|row| row.source == "default");
    let (shown, pager) = paged(visit, "page", &all)?;
    let rows = html! {
        @for row in shown { tr {
            td.mono { (name(&row.name)) }
            td.name {
                @if row.sensitive { em { "hidden" } } @else { span.mono { (name(row.value.as_deref().unwrap_or_default())) } }
                @if let Some(words) = topics::readable(row) { span.muted { " · " (words) } }
            }
            td { @if row.source == "default" { span.muted { "default" } } @else { (badge("info", row.source)) } }
        } }
    };
    let body = html! {
        @if is_down && !shown.is_empty() { (notice("warn", "The node is down, so only the settings that the cluster stores for it are known.")) }
        .card {
            (filter(visit, "Filter settings", own_field(&node)))
            @if shown.is_empty() && is_down { (empty("The node is down", "Only the node knows the settings of its file. The Overview has the next step.")) }
            @else if shown.is_empty() { (empty("No setting has that in its name", "`coreline config --docs` explains every setting.")) }
            @else { (table(&["Setting", "Value", "Set by"], rows)) (pager) }
        }
    };
    Ok(frame(visit, &node, &state, body))
}

fn own_field(node: &NodeRow) -> Markup {
    html! { input type="hidden" name="node" value=(node.id); }
}
