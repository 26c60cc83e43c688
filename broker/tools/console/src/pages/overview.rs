//! The first page: the cluster's health with next steps, its nodes and disks, moves, and open transactions.

use coreline_health::activity::Subject;
use coreline_health::health::{Health, State};
use coreline_reports::cluster::{health, nodes};
use coreline_reports::embed::{NodeRow, Partial, activity, show_bytes};
use coreline_reports::now_ms;
use coreline_text::figures::list;
use maud::{Markup, html};

use super::{stopping, trends, troubleshooting};
use crate::layout::{Page, Section};
use crate::params::link;
use crate::parts::{
    NONE, action, at_least, badge, card, count, duration, empty, figures, known, left_out, name, number, or_notice, paged, sentence, table,
    topic_link,
};
use crate::reply::Trouble;
use crate::site::Visit;
use crate::{locked, outage};

pub(super) fn page(visit: &mut Visit<'_>) -> Result<Page, Trouble> {
    let health = health::look(visit.kafka()?)?;
    // Each refresh would add refusals to the audit log.
    if health.refused {
        let body = html! {
            (verdict(&health)) (card("Open transactions", or_notice(transactions(visit)))) p {
                a.button href="/topics" { "Go to your topics" }
            }
        };
        return Ok(Page::new(Section::Overview, "Overview", body));
    }
    let cluster = nodes::read(visit.kafka()?).map_err(Trouble::from);
    let activity = activity::fetch(visit.kafka()?, &Subject::Node).map_err(Trouble::from);
    let actions = html! { @if let Ok(activity) = &activity { span.muted { "Cluster id " code { (name(&activity.cluster_id)) } } } };
    let body = html! {
        (verdict(&health))
        (or_notice(cluster.and_then(|(rows, state)| Ok(html! {
            (stopping::verdicts(visit, &rows, &rows, &state)) (totals(visit, &rows, &state, health.controller)) (nodes(visit, &rows)?) (moves(visit, &state)?)
        }))))
        @if !health.unwell.is_empty() { (unwell(visit, &health)?) }
        (or_notice(activity.map(|activity| trends::traffic(&activity))))
        (card("Open transactions", or_notice(transactions(visit))))
    };
    Ok(Page { actions, ..Page::new(Section::Overview, "Overview", body).live(health.partitions) })
}

fn verdict(health: &Health) -> Markup {
    let findings = [("bad", "problem", &health.problems), ("warn", "not known", &health.unknown), ("info", "note", &health.notes)];
    let (tone, title) = match health.state() {
        "healthy" => ("good", "The cluster is healthy"),
        "unknown" => ("warn", "The cluster's health is unknown"),
        _ => ("bad", "The cluster is not healthy"),
    };
    html! {
        section.verdict.(tone) {
            h2 { (title) }
            @if health.healthy { p.muted { "Every node answers, and every partition has a leader and all its replicas in sync." } }
            @for (tone, kind, all) in findings {
                @for finding in all {
                    .finding { (badge(tone, kind)) div {
                        p { (sentence(&finding.what)) }
                        p.muted {
                            "Next: " (sentence(finding.next.trim_end_matches('.'))) "."
                            @if !finding.see.is_empty() { " See " (troubleshooting::link(&finding.see)) "." }
                        }
                    } }
                }
            }
        }
    }
}

/// Metadata name a controller also while there is none, so that comes from health.
fn totals(visit: &Visit<'_>, rows: &[NodeRow], state: &State, controller: Option<i32>) -> Markup {
    let topics = state.partitions.iter().filter(|p| p.name.1 == 0 && !p.internal).count();
    let stored = rows.iter().filter_map(|row| row.bytes).sum();
    html! {
        (figures(&[
            ("Live nodes", format!("{} of {}", rows.iter().filter(|row| row.state == "live").count(), rows.len())),
            ("Controller", controller.map_or_else(|| "none".to_owned(), |id| format!("node {id}"))),
            ("Topics", number(topics as i64)),
            ("Partitions", number(state.partitions.iter().filter(|p| !p.internal).count() as i64)),
            ("Stored, with replicas", at_least(stored, rows.iter().all(|row| row.bytes.is_some()), show_bytes)),
        ]))
        @if topics == 0 {
            .card.empty {
                strong { "No topics yet" }
                p { "Create one, or point a Kafka client at " code { (known(rows.first().map(|row| &row.address))) } "." }
                (action(visit, "primary", "Create topic", "create-topic", &[]))
            }
        }
    }
}

fn nodes(visit: &Visit<'_>, all: &[NodeRow]) -> Result<Markup, Trouble> {
    let (shown, pager) = paged(visit, "nodes", all)?;
    let rows = html! {
        @for node in shown { tr {
            td.tight { a href=(link("/node", &[("node", &node.id.to_string())])) { "Node " (node.id) } }
            td.tight { (name(&node.address)) @if let Some(rack) = &node.rack { small { "rack " (name(rack)) } } }
            td { (badges(node)) }
            td { (known(node.quorum)) }
            td.n { (number(node.leaders as i64)) }
            td.n { (number(node.replicas as i64)) }
            td.n { (known(node.bytes.map(show_bytes))) }
            td.tight { (disk(node)) }
            @let (label, change) = if node.drained { ("Resume", "resume-node") } else { ("Drain", "drain-node") };
            td.n { @if all.len() > 1 || node.drained { (action(visit, "small", label, change, &[("node", &node.id.to_string())])) } }
        } }
    };
    Ok(card(
        "Nodes",
        html! { (table(&["Node", "Address", "State", "Quorum", "#Leaders", "#Replicas", "#Size", "Disk", ""], rows)) (pager) },
    ))
}

pub(super) fn badges(node: &NodeRow) -> Markup {
    html! {
        (badge(if node.state == "live" { "good" } else { "bad" }, node.state))
        @if node.drained { (badge("warn", "drained")) }
        @if node.leaving { (badge("warn", "leaving")) }
        @if node.disk_full { (badge("bad", "disk full")) }
        @if node.out_of_sync > 0 { (badge("warn", &format!("{} out of sync", node.out_of_sync))) }
    }
}

pub(super) fn disk(node: &NodeRow) -> Markup {
    html! {
        @if let Some((free, total)) = node.volume {
            progress.bad[free < total / 10] value=(total - free) max=(total) aria-label="Used space" {}
            small { (show_bytes(free)) " free of " (show_bytes(total)) }
        } @else { (NONE) }
    }
}

fn moves(visit: &Visit<'_>, state: &State) -> Result<Markup, Trouble> {
    let all: Vec<_> = state.partitions.iter().filter_map(|p| Some((p, p.moving_to.as_ref()?))).collect();
    let (shown, pager) = paged(visit, "moves", &all)?;
    let rows = html! {
        @for (p, to) in shown {
            tr { td { (topic_link(&p.name.0)) } td.n { (p.name.1) } td { (list(&p.replicas)) } td { (list(to)) } td { (list(&p.in_sync)) } }
        }
    };
    let body = match all.is_empty() {
        true if state.nodes.len() == 1 => return Ok(html! {}),
        true => empty("No partition is moving", "`coreline cluster balance` spreads replicas evenly over the nodes."),
        false => html! { (table(&["Topic", "#Partition", "From", "To", "In sync"], rows)) (pager) },
    };
    Ok(card("Moves", html! { (body) .pager { a.button href="/balance" { "Load and balancing" } } }))
}

fn unwell(visit: &Visit<'_>, health: &Health) -> Result<Markup, Trouble> {
    let mut worst_first = Vec::from_iter(&health.unwell);
    // The sort is stable, and keeps the order of names.
    worst_first.sort_by_key(|p| (p.leader.is_some(), p.problem == "under-replicated"));
    let (shown, pager) = paged(visit, "unwell", &worst_first)?;
    let rows = html! {
        @for p in shown { tr {
            td { (topic_link(&p.topic)) } td.n { (p.partition) }
            td { (badge("bad", &p.problem)) } td { (known(p.leader)) } td { (list(&p.missing)) }
        } }
    };
    Ok(card("Partitions with problems", html! { (table(&["Topic", "#Partition", "Problem", "Leader", "Missing"], rows)) (pager) }))
}

fn transactions(visit: &mut Visit<'_>) -> Result<Markup, Trouble> {
    let Partial { found: mut all, left_out: missing } = visit.kafka()?.reachable_transactions(|_| true)?;
    all.retain(|one| one.started_ms.is_some());
    all.sort_by_key(|one| one.started_ms);
    let gap = "Transactions may be missing, because `__transaction_state` has gaps";
    let missing = html! { (left_out(&missing, "transactions")) (outage::leaderless(visit, gap, |topic| topic == "__transaction_state")?) };
    if all.is_empty() {
        return Ok(match () {
            () if !missing.0.is_empty() => missing,
            () if hides_transactions(visit)? => empty("None that you may see", "Transactions that you may not describe are not listed."),
            () => empty("No transaction is open", "If a reader is stuck anyway, try `coreline transaction list --hanging`."),
        });
    }
    let (shown, pager) = paged(visit, "transactions", &all)?;
    let rows = html! {
        @for one in shown { tr {
            td.name { (name(&one.id)) }
            td { (badge("info", &one.state)) }
            td {
                @if let Some((topic, index)) = one.partitions.first() { (topic_link(topic)) ":" (index) }
                @if one.partitions.len() > 1 { " and " (count(one.partitions.len() - 1, "other")) }
            }
            td.n { (known(one.started_ms.map(|started| duration(now_ms().saturating_sub(started))))) }
            td.n { (duration(one.timeout_ms.into())) }
            td.n { (action(visit, "small danger", "Abort", "abort-transaction", &[("id", &one.id)])) }
        } }
    };
    Ok(html! { (missing) (table(&["Transactional id", "State", "Partitions", "#Open for", "#Timeout", ""], rows)) (pager) })
}

/// A live page asks only once, so that it does not fill the audit log with refusals.
fn hides_transactions(visit: &mut Visit<'_>) -> Result<bool, Trouble> {
    if !visit.request.is_refresh {
        let hides = visit.kafka()?.hides_transactions()?;
        locked(&visit.session.seen).are_transactions_hidden = hides;
    }
    Ok(locked(&visit.session.seen).are_transactions_hidden)
}
