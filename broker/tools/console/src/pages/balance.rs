//! What `coreline cluster balance --status` shows: the load of the nodes, the balancer's moves with their reasons, and why nothing moves.

use coreline_balancer::{MoveStatus, NodeStatus, percent};
use coreline_reports::cluster::balance;
use coreline_reports::embed::show_bytes;
use maud::{Markup, html};

use crate::layout::{Page, Section};
use crate::params::link;
use crate::parts::{NONE, badge, card, command, duration, figures, known, name, notice, number, sentence, table, topic_link};
use crate::reply::Trouble;
use crate::site::Visit;

/// The page loads again after so many milliseconds.
const REFRESH_MS: usize = 5_000;

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let status = balance::fetch(visit.kafka()?)?;
    let body = html! {
        section.verdict.info { h2 { (sentence(&status.summary)) } }
        div { @for note in &status.notes { (notice("warn", &note.sentence())) } }
        @if !status.nodes.is_empty() {
            (figures(&[("Mode", status.mode.clone()), ("Window", duration(i64::try_from(status.window_ms).unwrap_or(i64::MAX)))]))
            (card("Load", html! {
                (nodes(&status.nodes))
                p.footnote { "A node is the preferred leader also while it is down or drained. The Overview shows who leads now." }
            }))
        }
        @if !status.moves.is_empty() { (card("Moves", moves(&status.moves))) }
        (command("coreline cluster balance --status"))
    };
    Ok(Page { refresh_ms: Some(REFRESH_MS), ..Page::new(Section::Overview, "Balance", body) })
}

fn nodes(all: &[NodeStatus]) -> Markup {
    let rows = html! {
        @for node in all { tr {
            td { a href=(link("/node", &[("node", &node.node.to_string())])) { "Node " (node.node) } }
            td { (badge(if node.state == "live" { "good" } else { "warn" }, &node.state)) }
            td.n { (number(node.replicas as i64)) }
            td.n { (number(node.leaders as i64)) }
            td.n { (known(node.busy_mean_and_max().map(|(mean, _)| percent(mean)))) }
            td.n { (known(node.busy_mean_and_max().map(|(_, max)| percent(max)))) }
            td.name { @for disk in &node.disks { div { (disk.describe()) " " small { (name(&disk.path)) } } } }
        } }
    };
    table(&["Node", "State", "#Replicas", "#Preferred leaders", "#Busy", "#Busiest shard", "Disks"], rows)
}

fn moves(all: &[MoveStatus]) -> Markup {
    let rows = html! {
        @for one in all { tr {
            td { (badge(if one.state == "done" { "good" } else { "info" }, &one.state)) }
            td { (one.kind) }
            td.name { @if let Some(topic) = &one.topic { (topic_link(topic)) ":" (one.partition) } @else { (NONE) } }
            td.name { (name(&one.from)) }
            td.name { (name(&one.to)) }
            td.n { (show_bytes(i64::try_from(one.bytes).unwrap_or(i64::MAX))) }
            td.name { (name(&one.reason)) }
        } }
    };
    table(&["State", "Move", "Partition", "From", "To", "#To copy", "Reason"], rows)
}
