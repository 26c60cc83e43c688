//! What health says of `min.insync.racks` and `leader.racks`. Pure.

use std::collections::BTreeSet;

use super::judge::some_of;
use super::{Facts, Finding, Placed, Symptom};

pub(super) fn problems(facts: &Facts) -> Vec<Finding> {
    let can_recover = |p: &&Placed| {
        let racks = p.target().iter().filter_map(|id| facts.state.find(*id)?.rack.as_ref());
        BTreeSet::from_iter(racks).len() >= facts.min_racks[&p.name]
    };
    let short = facts.state.partitions.iter().filter(|p| facts.min_racks.contains_key(&p.name));
    let (behind, misplaced): (Vec<&Placed>, Vec<&Placed>) = short.partition(can_recover);
    let kinds = [
        (behind, "racks in sync", "bring the missing replicas back; lowering min.insync.racks accepts writes in fewer racks"),
        (misplaced, "racks with a replica", "check each node's broker.rack; `coreline topic replicas` and `cluster balance` add racks"),
    ];
    let finding = |(partitions, what, next): (Vec<&Placed>, &str, &str)| {
        Symptom::TooFewRacks
            .finding(format!("too few {what} for {}: producers with acks=all are refused", some_of(facts, &partitions)), next)
    };
    kinds.into_iter().filter(|(partitions, ..)| !partitions.is_empty()).map(finding).collect()
}

pub(super) fn notes(facts: &Facts) -> Vec<Finding> {
    let note = |rack: &String| {
        let what = format!("leader.racks names the rack '{rack}', which no node has");
        Symptom::TooFewRacks.finding(what, "`coreline cluster nodes` shows the racks; correct the setting of the topic or of all brokers")
    };
    facts.unknown_racks.iter().map(note).collect()
}
