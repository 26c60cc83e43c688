//! What health says of the defaults that decide which records stay, and of files whose values do not apply. Pure.
//!
//! Nodes that differ are only a note: a change of every node's file passes through that state, and waits for health at each step.

use std::collections::BTreeMap;

use coreline_text::figures::{count, list};

use super::judge::{conditions, shown};
use super::{Facts, Finding, Symptom, UnequalDefault};

pub(super) fn problems(facts: &Facts) -> Vec<Finding> {
    let Some(first) = facts.compacted_tiers.first().map(|topic| shown(facts, topic)) else { return Vec::new() };
    let topics = count(facts.compacted_tiers.len(), "tiered topic");
    let what = format!("log.cleanup.policy has compact, which cannot apply to {topics} such as {first}: nothing there is compacted");
    vec![Symptom::Defaults.finding(what, "`coreline topic alter TOPIC --set cleanup.policy=delete` lets retention apply")]
}

pub(super) fn notes(facts: &Facts) -> Vec<Finding> {
    let unknown = (!facts.unknown_defaults.is_empty()).then(|| {
        let nodes = list(&facts.unknown_defaults);
        let what = format!("the retention of node {nodes} is not known, so the others do not apply the built-in default of 7 days");
        Symptom::Defaults.finding(what, "finish the upgrade, or choose one with `coreline config set broker all log.retention.ms=...`")
    });
    facts.unequal_defaults.iter().map(of_unequal).chain(unknown).chain(of_unapplied(facts)).collect()
}

/// One note for all nodes that say the same.
fn of_unapplied(facts: &Facts) -> Vec<Finding> {
    let mut nodes: BTreeMap<&(String, String), Vec<i32>> = BTreeMap::new();
    for (id, own) in conditions(facts) {
        for note in &own.unapplied {
            nodes.entry(note).or_default().push(id);
        }
    }
    nodes.into_iter().map(|((what, next), ids)| Symptom::Defaults.finding(format!("on node {}, {what}", list(&ids)), next)).collect()
}

fn of_unequal(UnequalDefault { name, applied, nodes }: &UnequalDefault) -> Finding {
    let values = Vec::from_iter(nodes.iter().map(|(value, nodes)| format!("'{value}' on node {}", list(nodes))));
    let what = format!("the nodes differ in {name} ({}): all apply '{applied}', which keeps most", values.join("; "));
    Symptom::Defaults.finding(what, "give all nodes the same value; the value of a node stops counting when that node is removed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::{Condition, Report, State, judge};

    #[test]
    fn unequal_nodes_are_named_and_a_tier_that_cannot_expire_is_a_problem() {
        let state = State::sample(&["", "", ""], &[&[1, 2, 3]]);
        let reports = state.nodes.iter().map(|node| (node.id, Report::Given(Condition::default()))).collect();
        let nodes = [("-1".to_owned(), vec![1]), ("5".to_owned(), vec![2])].into();
        let unequal_defaults = vec![UnequalDefault { name: "log.retention.ms".into(), applied: "-1".into(), nodes }];
        let mut facts = Facts { state, reports, unequal_defaults, unknown_defaults: vec![3], ..Facts::default() };
        let health = judge(&facts);
        assert!(health.healthy, "{health:?}");
        assert!(health.notes[0].what.contains("log.retention.ms ('-1' on node 1; '5' on node 2): all apply '-1'"), "{health:?}");
        assert!(health.notes[1].what.contains("retention of node 3 is not known"), "{health:?}");
        facts.compacted_tiers.push("secret".into());
        facts.hidden.insert("secret".into());
        assert!(judge(&facts).problems[0].what.contains("1 tiered topic such as (hidden)"));
    }
}
