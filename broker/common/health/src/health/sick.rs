//! What health says about a node that the controller finds sick, or that an operator has set aside. Pure.

use super::{Facts, Finding, Node, Symptom, links};

/// The verdict on a sick node.
#[derive(Debug)]
pub struct Probation {
    /// The part and the evidence, as a clause about the node.
    pub reason: String,
    /// False if verdicts are only advice.
    pub is_enforced: bool,
}

/// The finding on a node that is sick or set aside. It takes the place of those on its replicas that are out of sync.
pub(super) fn of_node(facts: &Facts, node: &Node) -> Option<Finding> {
    let id = node.id;
    let probation = facts.probations.get(&id);
    if node.fenced {
        // The verdict is older than the end of a process, so it counts only while the node shows signs of life.
        let withdrawn = probation.filter(|_| facts.following.contains(&id)).map(|probation| {
            let what = format!("node {id} runs, but is fenced: {}", probation.reason);
            Symptom::SickNode.finding(what, "read its log and the kernel's. It returns by itself when that ends; otherwise restart it")
        });
        return withdrawn.or_else(|| links::of_fenced(facts, id, &node.address));
    }
    match probation {
        Some(Probation { reason, is_enforced: true }) => Some(Symptom::SickNode.finding(
            format!("node {id} is on probation, because {reason}"),
            "other replicas do its work where they can. Remove the cause; it returns by itself when it has been sound for a while",
        )),
        Some(Probation { reason, is_enforced: false }) => Some(Symptom::SickNode.finding(
            format!("node {id} is sick: {reason}"),
            format!("broker.probation.enable is false, so nothing moves; `coreline cluster drain {id} --now` sets it aside"),
        )),
        None => facts.drained_now.contains(&id).then(|| {
            let what = format!("node {id} is drained with --now, and is kept out of the ISRs that can spare it");
            Symptom::Maintenance.finding(what, format!("`coreline cluster resume {id}` lets it return"))
        }),
    }
}
