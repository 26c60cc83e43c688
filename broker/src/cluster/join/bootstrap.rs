//! Decides what an empty node does after it has asked every address of `--join`. Pure.
//!
//! It founds a cluster only if all of them answer that they are empty: one that is silent may hold a cluster that is only switched off.

use std::collections::BTreeSet;

/// What a node at an address of the list has said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Neighbour {
    pub(super) incarnation: [u8; 16],
    /// Empty if it belongs to no cluster.
    pub(super) cluster_id: String,
    /// It has a node id.
    pub(super) numbered: bool,
    /// The process at the first address of its own list, if that has answered it.
    pub(super) first: Option<[u8; 16]>,
}

/// The next step of an empty node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Join the cluster with this id.
    Join(String),
    Found,
    /// Ask again; the sentence says why.
    Wait(String),
    /// The list can never work; the sentence says why.
    GiveUp(String),
}

/// `answers` has each address of the list in its order, with the answer or the reason why there is none.
pub(super) fn decide(own: [u8; 16], answers: &[(String, Result<Neighbour, String>)]) -> Step {
    let answered = || answers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?)));
    let mut members = answered().filter(|(_, node)| !node.cluster_id.is_empty());
    if let Some((address, node)) = members.next() {
        return match members.find(|(_, other)| other.cluster_id != node.cluster_id) {
            Some((other, _)) => {
                Step::GiveUp(format!("{address} and {other} belong to different clusters: name only one of them in --join"))
            }
            None => Step::Join(node.cluster_id.clone()),
        };
    }
    let silent: Vec<String> =
        answers.iter().filter_map(|(address, answer)| Some(format!("{address} ({})", answer.as_ref().err()?))).collect();
    if !silent.is_empty() {
        return Step::Wait(format!("waiting for {}: a new cluster is founded when all nodes of --join answer", silent.join(", ")));
    }
    let Some((first_address, first)) =
        answered().next().filter(|_| count(answers) > 1 || answered().all(|(_, node)| node.incarnation != own))
    else {
        return Step::GiveUp(
            "--join names only this node, and its data directory is empty: name the others too, add --cluster-id, or omit --join".into(),
        );
    };
    if first.incarnation != own {
        return Step::Wait(format!("waiting for {first_address}, the first node of --join, to found the cluster"));
    }
    match answered().find(|(_, node)| node.first != Some(own)) {
        Some((address, _)) => Step::Wait(format!("waiting for {address} to reach this node as the first one of its --join")),
        None => Step::Found,
    }
}

/// True if all nodes before this one in the list that answer have their node id, so that ids follow the order of `--join`.
pub(super) fn is_next(own: [u8; 16], answers: &[(String, Result<Neighbour, String>)]) -> bool {
    answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()).take_while(|node| node.incarnation != own).all(|node| node.numbered)
}

/// The number of different nodes that have answered.
pub(super) fn count(answers: &[(String, Result<Neighbour, String>)]) -> usize {
    answers.iter().filter_map(|(_, answer)| Some(answer.as_ref().ok()?.incarnation)).collect::<BTreeSet<_>>().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node `id` of `cluster` that names `first`.
    fn node(id: u8, cluster: &str, first: u8) -> (String, Result<Neighbour, String>) {
        (
            format!("n{id}"),
            Ok(Neighbour { incarnation: [id; 16], cluster_id: cluster.into(), numbered: !cluster.is_empty(), first: Some([first; 16]) }),
        )
    }

    fn silent(id: u8) -> (String, Result<Neighbour, String>) {
        (format!("n{id}"), Err("refused".into()))
    }

    fn waits(own: u8, answers: &[(String, Result<Neighbour, String>)], part: &str) {
        let step = decide([own; 16], answers);
        assert!(matches!(&step, Step::Wait(why) if why.contains(part)), "{step:?}");
    }

    #[test]
    fn only_the_first_founds_and_only_when_all_are_empty_and_agree() {
        let all = [node(1, "", 1), node(2, "", 1), node(3, "", 1)];
        assert_eq!(decide([1; 16], &all), Step::Found);
        waits(2, &all, "n1, the first node");
        waits(4, &all, "n1, the first node");
        waits(4, &all[..1], "n1, the first node");
        waits(1, &[node(1, "", 1), node(2, "", 1), silent(3)], "n3 (refused)");
        waits(1, &[node(1, "", 1), node(2, "", 2)], "n2 to reach this node");
    }

    #[test]
    fn one_member_is_enough_to_join() {
        assert_eq!(decide([1; 16], &[node(1, "", 1), silent(2), node(3, "c", 1)]), Step::Join("c".into()));
    }

    #[test]
    fn nodes_register_in_the_order_of_the_list() {
        let answers = [node(1, "c", 1), silent(2), node(3, "", 1), node(4, "", 1)];
        assert_eq!([3, 4].map(|own| is_next([own; 16], &answers)), [true, false]);
    }

    #[test]
    fn lists_that_cannot_work_are_refused() {
        assert!(matches!(decide([1; 16], &[node(1, "", 1), node(1, "", 1)]), Step::GiveUp(why) if why.contains("only this node")));
        assert!(matches!(decide([1; 16], &[node(2, "c", 2), node(3, "d", 2)]), Step::GiveUp(why) if why.contains("n2 and n3")));
    }
}
