//! What the nodes do for the latency objective, in sentences. Pure.

use std::collections::BTreeMap;

use coreline_text::figures::{list, show_bytes};

use super::samples::NodeSamples;

/// The late followers, then the nodes that pace their background work.
pub(super) fn notes(nodes: &[NodeSamples]) -> Vec<String> {
    let all = || nodes.iter().filter_map(|node| Some((node.node, node.objective.as_ref()?)));
    let mut judges: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    for (node, objective) in all() {
        objective.slow_followers.iter().for_each(|follower| judges.entry(*follower).or_default().push(node));
    }
    let slow = judges.into_iter().map(|(follower, leaders)| {
        format!("Node {follower} is often late as a follower, as seen from node {}. Batches are committed without it.", list(&leaders))
    });
    let paced = all().filter_map(|(node, objective)| {
        let budget = show_bytes(i64::try_from(objective.budget_bytes_per_s?).unwrap_or(i64::MAX));
        Some(match objective.is_out_of_reach {
            true => format!(
                "Node {node} has missed the objective for a minute with background work at its floors, so the cause is elsewhere. \
                 It paces that work by its usual p99 instead, now at {budget}/s."
            ),
            false => format!("Node {node} limits its background work to {budget}/s for the objective."),
        })
    });
    slow.chain(paced).collect()
}

#[cfg(test)]
mod tests {
    use super::super::samples::{Api, NodeObjective};
    use super::super::{Samples, analyze};
    use super::*;

    #[test]
    fn slow_followers_and_an_objective_out_of_reach_are_said_for_produce_only() {
        let at_ease = NodeObjective { objective_us: 5_000, slow_followers: [3].into(), ..NodeObjective::default() };
        let pressed = NodeObjective { budget_bytes_per_s: Some(4 << 20), is_out_of_reach: true, ..at_ease.clone() };
        let node = |(node, objective)| NodeSamples { node, objective, ..NodeSamples::default() };
        let samples = Samples { nodes: [(1, Some(at_ease)), (2, Some(pressed)), (3, None)].map(node).into(), missing: Vec::new() };
        let report = analyze(&samples, Api::Produce);
        assert_eq!((report.objective_us, report.notes.len()), (Some(5_000), 2));
        assert!(report.notes[0].starts_with("Node 3 is often late as a follower, as seen from node 1,2."));
        assert!(report.notes[1].starts_with("Node 2 has missed") && report.notes[1].contains("the cause is elsewhere"));
        let of_fetch = analyze(&samples, Api::Fetch);
        assert_eq!((of_fetch.objective_us, of_fetch.notes.len()), (None, 0));
    }
}
