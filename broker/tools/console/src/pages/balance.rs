//! What `coreline cluster balance --status` shows: the load of the nodes, the balancer's moves with their reasons, and why nothing moves.

use std::time::Duration;

use coreline_balancer::{Mode, MoveStatus, NodeStatus, Settings, percent};
use coreline_reports::cluster::{balance, nodes};
use coreline_reports::embed::{NodeRow, show_bytes};
use coreline_wire::acl::Operation;
use maud::{Markup, html};

use super::overview;
use crate::layout::{Page, Section};
use crate::params::link;
use crate::parts::{NONE, badge, card, command, duration, figures, known, name, notice, number, sentence, table, topic_link};
use crate::reply::Trouble;
use crate::site::Visit;

const TITLES: &[&str] = &["Node", "State", "#Replicas", "#Preferred leaders", "#Busy", "#Busiest shard", "Disks"];

/// The status is that of the controller's last sample, so the nodes' states are read beside it.
pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let status = balance::fetch(visit.kafka()?)?;
    let (present, state) = nodes::read(visit.kafka()?)?;
    let sample = |node: &NodeRow| status.nodes.iter().find(|sample| sample.node == node.id);
    let has_changed = |node: &&NodeRow| sample(node).is_some_and(|sample| sample.state != "down") != (node.state == "live");
    let changed = present.iter().find(has_changed).filter(|_| !status.nodes.is_empty());
    let window = Duration::from_millis(status.window_ms);
    let interval = Settings { mode: Mode::Advise, window, leaders_return: false }.interval();
    let [window, interval] = [window, interval].map(|time| duration(i64::try_from(time.as_millis()).unwrap_or(i64::MAX)));
    let body = html! {
        @if let Some(node) = changed {
            section.verdict.warn {
                h2 { "Node " (node.id) " is " (node.state) " now, which the last sample does not know" }
                p.muted { "By that sample: " (sentence(&status.summary)) }
            }
        } @else { section.verdict.info { h2 { (sentence(&status.summary)) } } }
        div { @for note in &status.notes { (notice("warn", &note.sentence())) } }
        @if !status.nodes.is_empty() {
            (figures(&[("Mode", status.mode.clone()), ("Window", window), ("A sample every", interval)]))
            (card("Load", html! {
                (table(TITLES, html! { @for node in &present { (row(node, sample(node))) } }))
                p.footnote {
                    "The state is the present one; numbers and moves are those of the last sample. "
                    "A node is the preferred leader also while it is down or drained. The Overview shows who leads now."
                }
            }))
        }
        @if !status.moves.is_empty() { (card("Moves", moves(&status.moves))) }
        (command("coreline cluster balance --status"))
    };
    let page = Page::new(Section::Overview, "Balance", body);
    // Each refresh would add a refusal to the audit log.
    Ok(if visit.offers.cluster.has(Operation::DescribeConfigs) { page.live(state.partitions.len()) } else { page })
}

fn row(node: &NodeRow, sample: Option<&NodeStatus>) -> Markup {
    let load = sample.filter(|_| node.state == "live");
    let (mean, max) = load.and_then(NodeStatus::busy_mean_and_max).unzip();
    // What only the balancer knows.
    let standing = load.map(|sample| sample.state.as_str()).filter(|state| ["slow", "cordoned"].contains(state));
    html! { tr {
        td { a href=(link("/node", &[("node", &node.id.to_string())])) { "Node " (node.id) } }
        td { (overview::badges(node)) @if let Some(standing) = standing { (badge("warn", standing)) } }
        td.n { (known(sample.map(|sample| number(sample.replicas as i64)))) }
        td.n { (known(sample.map(|sample| number(sample.leaders as i64)))) }
        td.n { (known(mean.map(percent))) }
        td.n { (known(max.map(percent))) }
        td.name { @for disk in load.iter().flat_map(|sample| &sample.disks) { div { (disk.describe()) " " small { (name(&disk.path)) } } } }
    } }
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
