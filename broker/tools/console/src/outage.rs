//! Names the nodes because of which a page fails or lacks something, and the next step.

use coreline_client::metadata::Topics;
use coreline_reports::cluster::state::{self, Node};
use coreline_reports::embed::{LeftOut, TopicPartition};
use coreline_text::figures::list;
use maud::{Markup, html};

use crate::parts::{count, notice};
use crate::reply::Trouble;
use crate::site::Visit;

const NEXT: &str = "The Overview has the next step.";

fn nodes(visit: &mut Visit<'_>) -> Vec<Node> {
    visit.kafka().ok().and_then(|client| state::registered(client).ok()).unwrap_or_default()
}

/// `node 2`, `nodes 2,3`.
fn named(ids: &[i32]) -> String {
    format!("node{} {}", if ids.len() == 1 { "" } else { "s" }, list(ids))
}

/// A client's errors have only addresses, or just the code of a missing leader.
pub(crate) fn explained(visit: &mut Visit<'_>, trouble: Trouble) -> Trouble {
    if !matches!(trouble.status, 400 | 502) {
        return trouble;
    }
    let (nodes, why) = (nodes(visit), trouble.why.trim_end_matches('.'));
    let down = Vec::from_iter(nodes.iter().filter(|node| node.fenced).map(|node| node.id));
    let why = match nodes.iter().find(|node| why.contains(&format!("{}: ", node.address))) {
        Some(node) => format!("Node {} does not answer ({why}). {NEXT}", node.id),
        None if trouble.status == 502 && !down.is_empty() => format!("{why}. The cluster lacks {}. {NEXT}", named(&down)),
        None => return trouble,
    };
    Trouble { why, ..trouble }
}

/// The sentences on a node whose part a list lacks.
pub(crate) fn silent(what: &str, LeftOut { node, why }: &LeftOut) -> String {
    format!("The {what} of node {node} are left out: {why}. {NEXT}")
}

/// The sentences on those of the partitions that have no leader, if there are any.
pub(crate) fn without_leader<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Option<String> {
    let lost = Vec::from_iter(partitions.filter(|p| p.leader < 0));
    let mut holders = Vec::from_iter(lost.iter().flat_map(|p| p.replicas.iter().copied()));
    holders.sort_unstable();
    holders.dedup();
    (!lost.is_empty()).then(|| format!("{} on {} without a leader. {NEXT}", count(lost.len(), "partition"), named(&holders)))
}

/// A notice that begins with `gap`, if some of these topics lack leaders because nodes are down.
pub(crate) fn leaderless(visit: &mut Visit<'_>, gap: &str, is_wanted: impl Fn(&str) -> bool) -> Result<Markup, Trouble> {
    if nodes(visit).iter().all(|node| !node.fenced) {
        return Ok(html! {});
    }
    // A question by name would put a refusal into the audit log, if the user may not describe that topic.
    let topics = visit.kafka()?.metadata(Topics::All)?.topics;
    let lost = without_leader(topics.iter().filter(|topic| is_wanted(&topic.name)).flat_map(|topic| &topic.partitions));
    Ok(html! { @if let Some(lost) = lost { (notice("warn", &format!("{gap}: {lost}"))) } })
}
