//! What an answer does not cover: nodes, shards and disks without load, and a node or stream that is worse than the whole. Pure.

use coreline_text::figures::list;
use coreline_text::visible::harmless;

use super::nodes::{self, named};
use crate::objective::{Objective, Outcome};
use crate::result::RunResult;
use crate::result::figures::metric;
use crate::result::validity::{NOTE_ON_DEFAULTS, NOTE_ON_LOAD, NOTE_ON_PART};
use crate::stages::sampled::Sampled;

/// The nodes that led a partition and got no measured record, although others did.
fn passed_over(result: &RunResult) -> Vec<i32> {
    let measured = &result.measured.nodes;
    let leaders = result.target.leaders.iter().filter(|(node, led)| **led > 0 && !measured.is_empty() && !measured.contains_key(node));
    leaders.map(|(node, _)| *node).collect()
}

/// Whether some partitions may get no records by design.
fn is_keyed(result: &RunResult) -> bool {
    let is_skewed = result.settings.get("producers.partition_shares").is_some_and(|shares| shares != "[]");
    is_skewed
        || !result.streams.is_empty()
        || result.settings.get("producers.partitioner").is_some_and(|partitioner| partitioner == "keyed")
}

/// Why a run that was meant to load a node proves nothing.
pub(super) fn doubt(result: &RunResult) -> Option<String> {
    let nodes = Some(passed_over(result)).filter(|nodes| !nodes.is_empty() && !is_keyed(result) && result.failure.is_none())?;
    Some(format!("{} led a partition and got no measured record. Use a longer run or a higher rate", named(&nodes)))
}

/// From what the client knows. `terms` are the outcomes of the objective's.
pub(super) fn notes(result: &RunResult, objective: &Objective, terms: &[Outcome]) -> Vec<String> {
    // A part of the load is a reason of the answer.
    let bears = |note: &&String| note.starts_with(NOTE_ON_DEFAULTS) || note.contains(NOTE_ON_LOAD) && !note.contains(NOTE_ON_PART);
    let mut notes: Vec<String> = result.verdict.notes.iter().filter(bears).cloned().collect();
    let mut unloaded: Vec<i32> = result.target.leaders.iter().filter(|(_, led)| **led == 0).map(|(node, _)| *node).collect();
    unloaded.extend(passed_over(result).into_iter().filter(|_| is_keyed(result)));
    unloaded.retain(|node| !result.measured.nodes.contains_key(node));
    if !unloaded.is_empty() {
        notes.push(format!("the answer does not cover {}, which led no partition with records of the run", named(&unloaded)));
    }
    for (term, _) in objective.terms.iter().zip(terms).filter(|(_, outcome)| outcome.met) {
        let own = result.part(term.stream.as_deref());
        let of_nodes = own.measured.nodes.iter().filter(|_| own.measured.nodes.len() > 1).map(|(node, all)| (format!("node {node}"), all));
        let of_streams = own.streams.iter().map(|(name, stream)| (format!("the stream {name}"), &stream.measured.latency));
        for (part, latency) in of_streams.chain(of_nodes) {
            let own = term.figure.latency().and_then(|which| nodes::figure_of(latency.get(&metric(which))?, term.figure));
            if let Some(ns) = own.filter(|ns| !term.comparison.holds(*ns, term.value)) {
                notes.push(format!("{term} holds for all records together, but those of {part} have {}", term.figure.show(ns)));
            }
        }
    }
    notes
}

/// From what the nodes tell.
pub(super) fn of_samples(result: &RunResult, sampled: &Sampled) -> Vec<String> {
    let mut notes = Vec::new();
    let down: Vec<i32> =
        sampled.samples.missing.iter().map(|it| it.node).filter(|node| !result.target.leaders.contains_key(node)).collect();
    if !down.is_empty() {
        notes.push(format!("the answer does not cover {}, which was down", named(&down)));
    }
    for node in &sampled.samples.nodes {
        let idle: Vec<i32> = (0..).zip(&node.shards).filter(|(_, shard)| shard.bands.is_empty()).map(|(number, _)| number).collect();
        if (1..node.shards.len()).contains(&idle.len()) {
            let shards = if idle.len() == 1 { "shard" } else { "shards" };
            notes.push(format!("{shards} {} of node {} had no request of the run; raise topic.partitions", list(&idle), node.node));
        }
    }
    let dirs = sampled.unused_dirs.iter();
    notes.extend(dirs.map(|(node, dir)| format!("the disk {} of node {node} had no replica of the run's topic", harmless(dir))));
    notes
}
